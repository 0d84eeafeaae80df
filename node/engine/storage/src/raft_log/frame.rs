//! The format of a log segment file: a header, followed by one frame per batch. Frames are aligned to eight bytes.
//!
//! Frame checksums are CRC32C, seeded with the log's random salt. Foreign bytes, such as an item that contains a copy
//! of another log, are therefore never mistaken for a frame of this log.
//!
//! In an encrypted segment, only the bodies of frames are encrypted. Their checksums cover the ciphertext, so a torn
//! write is recognized in the same way as in a plain segment.

use stator_encryption::{FileId, KeyId};
use stator_environment::DiskError;

/// The newest segment format version that this program can read.
pub(crate) const FORMAT_VERSION: u8 = 2;
const PLAIN_FORMAT: u8 = 1;
const ENCRYPTED_FORMAT: u8 = 2;
pub(crate) const SEGMENT_HEADER_BYTES: usize = 64;
pub(crate) const FRAME_HEADER_BYTES: usize = 32;
const SEGMENT_MAGIC: &[u8; 8] = b"STATORLG";
const FRAME_MAGIC: u32 = 0x5374_6652;
const ALIGNMENT: usize = 8;

const _: () = assert!(SEGMENT_HEADER_BYTES.is_multiple_of(ALIGNMENT), "frames must be aligned to eight bytes");
const _: () = assert!(FRAME_HEADER_BYTES.is_multiple_of(ALIGNMENT), "frames must be aligned to eight bytes");

/// The header at the start of a segment file. Its position and checksum are the same in every format version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentHeader {
    pub number: u32,
    /// A random seed for frame checksums, shared by all segments of a log.
    pub salt: u32,
    /// Sequence number of the first write batch in the segment. All earlier batches were durable when the segment was
    /// created.
    pub first_batch: u64,
    /// The durable length of the file before its first frame was written. 0 if the file was not preallocated and grows
    /// with each write. That is the case on a file system without `fallocate`.
    pub reserved_bytes: u64,
    /// Identifies the segment's key. `None` if the segment is not encrypted.
    pub file_id: Option<FileId>,
}

impl SegmentHeader {
    pub fn encode(self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        bytes[0..8].copy_from_slice(SEGMENT_MAGIC);
        bytes[8] = PLAIN_FORMAT;
        if let Some(FileId { key, salt }) = self.file_id {
            bytes[8] = ENCRYPTED_FORMAT;
            bytes[20..24].copy_from_slice(&key.0.to_le_bytes());
            bytes[40..60].copy_from_slice(&salt);
        }
        bytes[12..16].copy_from_slice(&self.salt.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.number.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.first_batch.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.reserved_bytes.to_le_bytes());
        let checksum = crc32c::crc32c(&bytes[..60]);
        bytes[60..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8], file: &str) -> Result<SegmentHeader, DiskError> {
        let damaged = |problem: &str| DiskError::Damaged(format!("{problem} of log segment {file}"));
        let header = bytes.get(..SEGMENT_HEADER_BYTES).ok_or_else(|| damaged("truncated header"))?;
        if &header[0..8] != SEGMENT_MAGIC || u32_at(header, 60) != crc32c::crc32c(&header[..60]) {
            return Err(damaged("checksum mismatch in the header"));
        }
        if header[8] > FORMAT_VERSION {
            let reason = format!(
                "log segment {file} has format {}, but this program only supports up to {FORMAT_VERSION}: start a \
                 newer stator",
                header[8]
            );
            return Err(DiskError::Failed { action: "open the Raft log", reason });
        }
        Ok(SegmentHeader {
            number: u32_at(header, 16),
            salt: u32_at(header, 12),
            first_batch: u64_at(header, 24),
            reserved_bytes: u64_at(header, 32),
            file_id: (header[8] == ENCRYPTED_FORMAT).then(|| FileId {
                key: KeyId(u32_at(header, 20)),
                salt: header[40..60].try_into().expect("the slice should be as long as a salt"),
            }),
        })
    }
}

/// The header that precedes the records of one batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FrameHeader {
    pub batch: u64,
    /// The last batch that was durable before this frame was written. An invalid frame at or below that batch number is
    /// therefore corruption and not a torn write.
    pub synced: u64,
    pub body_bytes: u32,
    body_checksum: u32,
}

impl FrameHeader {
    pub fn decode(bytes: &[u8], salt: u32) -> Option<FrameHeader> {
        let header = bytes.get(..FRAME_HEADER_BYTES)?;
        if u32_at(header, 0) != FRAME_MAGIC || u32_at(header, 28) != crc32c::crc32c_append(salt, &header[..28]) {
            return None;
        }
        Some(FrameHeader {
            body_bytes: u32_at(header, 4),
            batch: u64_at(header, 8),
            synced: u64_at(header, 16),
            body_checksum: u32_at(header, 24),
        })
    }

    /// Returns the records that follow the header, or `None` if they are incomplete or fail the checksum.
    pub fn body<'a>(&self, bytes: &'a [u8], salt: u32) -> Option<&'a [u8]> {
        let body = bytes.get(FRAME_HEADER_BYTES..)?.get(..self.body_bytes as usize)?;
        (crc32c::crc32c_append(salt, body) == self.body_checksum).then_some(body)
    }

    /// Returns the size of the whole frame in bytes, including the header and the alignment padding.
    pub fn frame_bytes(&self) -> usize {
        (FRAME_HEADER_BYTES + self.body_bytes as usize).next_multiple_of(ALIGNMENT)
    }
}

/// Returns the size in bytes that `buffer` will have after [`seal`].
pub(crate) fn sealed_bytes(buffer: &[u8]) -> usize {
    buffer.len().next_multiple_of(ALIGNMENT)
}

/// Turns `buffer` into a frame by filling in the header and adding alignment padding. `buffer` must hold space for the
/// header, followed by the records.
pub(crate) fn seal(buffer: &mut Vec<u8>, salt: u32, batch: u64, synced: u64) {
    let body = &buffer[FRAME_HEADER_BYTES..];
    let body_bytes = u32::try_from(body.len()).expect("the batch size limit should be far below 4 GB");
    let body_checksum = crc32c::crc32c_append(salt, body);
    let header = &mut buffer[..FRAME_HEADER_BYTES];
    header[0..4].copy_from_slice(&FRAME_MAGIC.to_le_bytes());
    header[4..8].copy_from_slice(&body_bytes.to_le_bytes());
    header[8..16].copy_from_slice(&batch.to_le_bytes());
    header[16..24].copy_from_slice(&synced.to_le_bytes());
    header[24..28].copy_from_slice(&body_checksum.to_le_bytes());
    let checksum = crc32c::crc32c_append(salt, &header[..28]);
    header[28..32].copy_from_slice(&checksum.to_le_bytes());
    let frame_bytes = sealed_bytes(buffer);
    buffer.resize(frame_bytes, 0);
}

/// Returns whether `bytes` contains the header of a frame that was written after `batch` became durable. `bytes` must
/// start at an offset that is a multiple of eight.
pub(crate) fn proves_durable(bytes: &[u8], salt: u32, batch: u64) -> bool {
    let mut rest = bytes;
    while rest.len() >= FRAME_HEADER_BYTES {
        if FrameHeader::decode(rest, salt).is_some_and(|header| header.synced >= batch) {
            return true;
        }
        rest = &rest[ALIGNMENT..];
    }
    false
}

/// Whether `segment`, whose valid frames end at `end`, stops in the middle of a frame.
pub(crate) fn ends_inside_frame(segment: &[u8], end: usize, salt: u32) -> bool {
    let rest = segment.get(end..).unwrap_or_default();
    match FrameHeader::decode(rest, salt) {
        Some(header) => header.frame_bytes() > rest.len(),
        None if rest.is_empty() => !end.is_multiple_of(ALIGNMENT),
        None => rest.len() < FRAME_HEADER_BYTES && rest.iter().any(|byte| *byte != 0),
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("the slice should be four bytes long"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("the slice should be eight bytes long"))
}
