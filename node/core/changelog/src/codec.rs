//! The storage encoding of a change record. The sequence number is part of the row key, so it is not encoded here.
//!
//! Layout, with sizes in bytes: version (1) | kind (1) | writer (1) | origin (1) | timestamp (16) | creation time (8) |
//! flags for the images present (1) | images. If both images are present, they are the length of the new image (4), the
//! new image, and the old image as its [delta] from the new one.
//!
//! Decoding an encoded record returns the same record. Invalid bytes return an error and never cause a panic.

use crate::{
    delta,
    record::{ChangeKind, ChangeRecord, ChangedBy},
    sequence::SequenceNumber,
};
use bytes::Bytes;
use stator_item::{Lineage, Timestamp};

/// The format version of the change records that this release writes.
pub const RECORD_VERSION: u8 = 5;

/// Size of the fields before the creation time. `HEADER_BYTES` adds the creation time and the image flags.
const PREFIX_BYTES: usize = 1 + 1 + 1 + 1 + Timestamp::BYTES;
const HEADER_BYTES: usize = PREFIX_BYTES + 8 + 1;
const OLD_IMAGE: u8 = 1;
const NEW_IMAGE: u8 = 2;

/// An error from decoding a change record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordError {
    /// The record was written by a newer release. The reader must stop instead of guessing the format.
    #[error("change record version {0} is not supported by this release")]
    UnknownVersion(u8),
    /// The bytes are corrupt. The string describes the defect.
    #[error("the change record is corrupt: {0}")]
    Damaged(&'static str),
}

/// Returns the approximate size in bytes of a decoded record. Pages are limited by this size, because the stored size
/// may be only half of it.
pub fn record_bytes(record: &ChangeRecord) -> usize {
    match (&record.old_image, &record.new_image) {
        (Some(old), Some(new)) => HEADER_BYTES + 4 + old.len() + new.len(),
        (old, new) => HEADER_BYTES + old.as_ref().or(new.as_ref()).map_or(0, Bytes::len),
    }
}

/// Encodes a change record for storage, without its sequence number.
pub fn encode_record(record: &ChangeRecord) -> Vec<u8> {
    let (old, new) = (record.old_image.as_deref(), record.new_image.as_deref());
    let mut out = Vec::with_capacity(record_bytes(record) + delta::STEP_BYTES);
    out.extend_from_slice(&[RECORD_VERSION, kind_tag(record.kind), writer_tag(record.by), record.origin]);
    out.extend_from_slice(&record.timestamp.to_bytes());
    out.extend_from_slice(&record.created_ms.to_be_bytes());
    if let ChangedBy::Function(lineage) = record.by {
        let lineage = lineage.to_bytes();
        out.push(lineage.len() as u8);
        out.extend_from_slice(&lineage);
    }
    out.push(if old.is_some() { OLD_IMAGE } else { 0 } | if new.is_some() { NEW_IMAGE } else { 0 });
    if let (Some(old), Some(new)) = (old, new) {
        let new_bytes =
            u32::try_from(new.len()).expect("an image is an item, and the item size limit is far below u32::MAX");
        out.extend_from_slice(&new_bytes.to_be_bytes());
        out.extend_from_slice(new);
        delta::encode(new, old, &mut out);
    } else {
        out.extend_from_slice(old.or(new).unwrap_or_default());
    }
    out
}

/// Decodes a stored change record. The caller passes `sequence`, which is stored in the row key.
pub fn decode_record(sequence: SequenceNumber, stored: &[u8]) -> Result<ChangeRecord, RecordError> {
    const TRUNCATED: RecordError = RecordError::Damaged("it is truncated");
    let version = *stored.first().ok_or(TRUNCATED)?;
    if version != RECORD_VERSION {
        return Err(RecordError::UnknownVersion(version));
    }
    let (head, rest) = stored.split_first_chunk::<PREFIX_BYTES>().ok_or(TRUNCATED)?;
    let [_, kind, by, origin, timestamp @ ..] = *head;
    let (created_ms, rest) = rest.split_first_chunk::<8>().ok_or(TRUNCATED)?;
    let (by, rest) = read_writer(by, rest).ok_or(RecordError::Damaged("its writer is invalid"))?;
    let (&present, images) = rest.split_first().ok_or(TRUNCATED)?;
    let (old_image, new_image) = match present {
        0 => return Err(RecordError::Damaged("it has neither an old nor a new image")),
        OLD_IMAGE => (Some(Bytes::copy_from_slice(images)), None),
        NEW_IMAGE => (None, Some(Bytes::copy_from_slice(images))),
        3 => {
            let (new_bytes, images) = images.split_first_chunk::<4>().ok_or(TRUNCATED)?;
            let (new, old) = images.split_at_checked(u32::from_be_bytes(*new_bytes) as usize).ok_or(TRUNCATED)?;
            let old = delta::decode(new, old).ok_or(RecordError::Damaged("its old image is invalid"))?;
            (Some(old.into()), Some(Bytes::copy_from_slice(new)))
        }
        _ => return Err(RecordError::Damaged("its image flags are invalid")),
    };
    let kind = kind_from_tag(kind).ok_or(RecordError::Damaged("its change kind is unknown"))?;
    let fits = match ChangeKind::between(old_image.as_ref(), new_image.as_ref()) {
        Some(ChangeKind::Insert) => kind == ChangeKind::Insert,
        between => kind == ChangeKind::Touch || between == Some(kind),
    };
    if !fits {
        return Err(RecordError::Damaged("its change kind does not match its images"));
    }
    Ok(ChangeRecord {
        sequence,
        kind,
        by,
        timestamp: Timestamp::from_bytes(timestamp),
        created_ms: u64::from_be_bytes(*created_ms),
        origin,
        old_image,
        new_image,
    })
}

/// Returns the byte that encodes a change kind. These tags are persisted, so never reuse one.
fn kind_tag(kind: ChangeKind) -> u8 {
    match kind {
        ChangeKind::Insert => 1,
        ChangeKind::Modify => 2,
        ChangeKind::Remove => 3,
        ChangeKind::Touch => 4,
    }
}

fn kind_from_tag(tag: u8) -> Option<ChangeKind> {
    match tag {
        1 => Some(ChangeKind::Insert),
        2 => Some(ChangeKind::Modify),
        3 => Some(ChangeKind::Remove),
        4 => Some(ChangeKind::Touch),
        _ => None,
    }
}

/// Returns the byte that encodes who made a change: a client, TTL expiry or a Lambda function. These tags are
/// persisted, so never reuse one.
fn writer_tag(by: ChangedBy) -> u8 {
    match by {
        ChangedBy::Client => 0,
        ChangedBy::TimeToLive => 1,
        ChangedBy::Function(_) => 2,
    }
}

/// Returns the writer with this tag, and the bytes after its lineage.
fn read_writer(tag: u8, bytes: &[u8]) -> Option<(ChangedBy, &[u8])> {
    match tag {
        0 => Some((ChangedBy::Client, bytes)),
        1 => Some((ChangedBy::TimeToLive, bytes)),
        2 => {
            let (length, rest) = bytes.split_first()?;
            let (lineage, rest) = rest.split_at_checked(usize::from(*length))?;
            Some((ChangedBy::Function(Lineage::from_bytes(lineage)?), rest))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn record(old: Option<Vec<u8>>, new: Option<Vec<u8>>, origin: u8) -> ChangeRecord {
        ChangeRecord {
            sequence: SequenceNumber(77),
            kind: ChangeKind::between(old.as_ref(), new.as_ref()).unwrap_or(ChangeKind::Remove),
            by: match origin {
                1 => ChangedBy::TimeToLive,
                visits => (0..visits).fold(Lineage::NONE, |all, index| all.visit(&(index % 9).to_string())).into(),
            },
            timestamp: Timestamp { wall_ms: 1_700_000_000_000, counter: 3, node: 9 },
            created_ms: 1_700_000_000_123,
            origin,
            old_image: old.map(Bytes::from),
            new_image: new.map(Bytes::from),
        }
    }

    proptest! {
        #[test]
        fn record_encoding_round_trips(
            old in any::<Option<Vec<u8>>>(),
            new in any::<Option<Vec<u8>>>(),
            origin in any::<u8>(),
        ) {
            prop_assume!(old.is_some() || new.is_some());
            let record = record(old, new, origin);
            prop_assert_eq!(decode_record(record.sequence, &encode_record(&record)), Ok(record));
        }

        #[test]
        fn decoding_arbitrary_bytes_round_trips_or_returns_error(
            mut bytes in proptest::collection::vec(any::<u8>(), 0..64),
            known in any::<bool>(),
        ) {
            if let (Some(first), true) = (bytes.first_mut(), known) {
                *first = RECORD_VERSION;
            }
            if let Ok(record) = decode_record(SequenceNumber(1), &bytes) {
                prop_assert_eq!(decode_record(record.sequence, &encode_record(&record)), Ok(record));
            }
        }
    }

    #[test]
    fn decoding_a_version_only_change_record_fails_if_it_has_no_old_image() {
        let touch = |old, new| ChangeRecord { kind: ChangeKind::Touch, ..record(old, new, 0) };
        let read = |record: &ChangeRecord| decode_record(record.sequence, &encode_record(record));
        for touch in [touch(Some(vec![1]), None), touch(Some(vec![1]), Some(vec![1]))] {
            assert_eq!(read(&touch), Ok(touch));
        }
        assert!(read(&touch(None, Some(vec![1]))).is_err());
    }

    #[test]
    fn decoding_newer_version_returns_unknown_version_error() {
        let mut bytes = encode_record(&record(Some(vec![1]), None, 0));
        bytes[0] = 9;
        assert_eq!(decode_record(SequenceNumber(1), &bytes), Err(RecordError::UnknownVersion(9)));
    }
}
