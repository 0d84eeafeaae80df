//! The format of the bytes in the store.
//!
//! A *blob* holds the bytes of one PutObject or one part, and never changes. It is cut into *segments*, each of which
//! is an object of the store. A segment is a sequence of *frames*: 64 KiB encrypted with AES-256-GCM, and their tag.
//! Each blob has its own key, and a frame's nonce is its number in the blob, so no frame is valid anywhere else.

use crate::BucketId;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Prk},
};
use serde::{Deserialize, Serialize};
use std::{fmt, ops::Range};

pub(crate) const FRAME_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;
const SEALED_FRAME_BYTES: usize = FRAME_BYTES + TAG_BYTES;

/// Names the prefix of the store under which one cluster writes and deletes.
pub(crate) type Writer = [u8; 8];

/// An object's random key, from which the keys of its blobs are derived.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DataKey(pub [u8; 32]);

impl fmt::Debug for DataKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DataKey(..)")
    }
}

/// Says where an object's bytes are, and how to decrypt them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Content {
    pub data_key: DataKey,
    pub blobs: Vec<Blob>,
}

/// Its encoding has at most 30 bytes, so that 10,000 parts fit into one row.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub writer: Writer,
    pub id: [u8; 16],
    pub size: u64,
    pub frames_per_segment: u8,
}

impl Blob {
    pub fn id(&self) -> u128 {
        u128::from_be_bytes(self.id)
    }

    /// Returns the number of the object's bytes in each segment but the last.
    pub fn segment_bytes(&self) -> u64 {
        u64::from(self.frames_per_segment.max(1)) * FRAME_BYTES as u64
    }

    pub fn segment_key(&self, bucket: BucketId, segment: u64) -> String {
        segment_key(self.writer, bucket, self.id(), segment)
    }
}

pub(crate) fn writer_prefix(writer: Writer) -> String {
    format!("{}/", hex::encode(writer))
}

/// The folder with the id's first byte keeps the folders of a file system small.
pub(crate) fn segment_key(writer: Writer, bucket: BucketId, blob: u128, segment: u64) -> String {
    format!("{}{bucket:032x}/{:02x}/{blob:032x}-{segment}", writer_prefix(writer), blob >> 120)
}

/// Returns the bucket, the blob and the segment that a key names, or `None` if [`segment_key`] returns no such key.
pub(crate) fn parse_segment_key(writer: Writer, key: &str) -> Option<(BucketId, u128, u64)> {
    let mut names = key.split('/');
    let bucket = u128::from_str_radix(names.nth(1)?, 16).ok()?;
    let (blob, segment) = names.nth(1)?.split_once('-')?;
    let (blob, segment) = (u128::from_str_radix(blob, 16).ok()?, segment.parse().ok()?);
    (segment_key(writer, bucket, blob, segment) == key).then_some((bucket, blob, segment))
}

/// Returns the stored size of `bytes` bytes that start at a frame.
pub(crate) fn sealed_size(bytes: u64) -> u64 {
    bytes + bytes.div_ceil(FRAME_BYTES as u64) * TAG_BYTES as u64
}

/// The bytes of a segment before encryption, with room for the tag after each frame.
pub(crate) struct PlainSegment {
    buffer: Vec<u8>,
    size: usize,
}

impl PlainSegment {
    pub fn with_capacity(bytes: usize) -> PlainSegment {
        PlainSegment { buffer: Vec::with_capacity(sealed_size(bytes as u64) as usize), size: 0 }
    }

    pub fn size(&self) -> usize {
        self.size
    }

    pub fn extend(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let filled = self.size % FRAME_BYTES;
            if filled == 0 && self.size > 0 {
                self.buffer.extend_from_slice(&[0; TAG_BYTES]);
            }
            let (now, later) = bytes.split_at(bytes.len().min(FRAME_BYTES - filled));
            self.buffer.extend_from_slice(now);
            (self.size, bytes) = (self.size + now.len(), later);
        }
    }

    pub fn frames(&self) -> impl Iterator<Item = &[u8]> {
        self.buffer.chunks(SEALED_FRAME_BYTES).map(|frame| &frame[..frame.len().min(FRAME_BYTES)])
    }
}

/// Encrypts and decrypts the frames of one blob.
pub(crate) struct Cipher(LessSafeKey);

impl Cipher {
    pub fn new(data_key: &DataKey, blob: &Blob) -> Cipher {
        let (secret, info) = (Prk::new_less_safe(HKDF_SHA256, &data_key.0), [&blob.id[..]]);
        let key = secret.expand(&info, &AES_256_GCM).expect("HKDF can derive 32 bytes");
        Cipher(LessSafeKey::new(UnboundKey::from(key)))
    }

    /// Encrypts a segment that is not empty, and that starts at `offset` in the blob.
    pub fn seal(&self, offset: u64, segment: PlainSegment) -> Vec<u8> {
        let mut buffer = segment.buffer;
        buffer.extend_from_slice(&[0; TAG_BYTES]);
        for (frame, number) in buffer.chunks_mut(SEALED_FRAME_BYTES).zip(offset / FRAME_BYTES as u64..) {
            let (bytes, tag) = frame.split_at_mut(frame.len() - TAG_BYTES);
            let sealed = self.0.seal_in_place_separate_tag(nonce(number), Aad::empty(), bytes);
            tag.copy_from_slice(sealed.expect("AES-GCM can encrypt 64 KiB").as_ref());
        }
        buffer
    }

    /// Decrypts the whole frames that hold the bytes `range` of the blob. Returns `None` if they are damaged.
    pub fn open(&self, range: Range<u64>, mut buffer: Vec<u8>) -> Option<Vec<u8>> {
        let size = range.end - range.start;
        if buffer.len() as u64 != sealed_size(size) {
            return None;
        }
        for (index, number) in (0..(size as usize).div_ceil(FRAME_BYTES)).zip(range.start / FRAME_BYTES as u64..) {
            // Each frame moves over the tags of the earlier ones.
            let end = buffer.len().min((index + 1) * SEALED_FRAME_BYTES);
            let frame = &mut buffer[index * FRAME_BYTES..end];
            self.0.open_within(nonce(number), Aad::empty(), frame, index * TAG_BYTES..).ok()?;
        }
        buffer.truncate(size as usize);
        Some(buffer)
    }
}

fn nonce(frame: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&frame.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cipher(id: u8) -> Cipher {
        Cipher::new(&DataKey([7; 32]), &Blob { writer: [0; 8], id: [id; 16], size: 0, frames_per_segment: 4 })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn sealed_segment_opens_only_unchanged_and_at_its_own_position(
            size in prop_oneof![1..3 * FRAME_BYTES, Just(FRAME_BYTES), Just(2 * FRAME_BYTES), Just(FRAME_BYTES + 1)],
            chunk in 1_000..100_000_usize,
            damaged: prop::sample::Index,
        ) {
            let bytes = Vec::from_iter((0..size).map(|at| (at % 251) as u8));
            let mut segment = PlainSegment::with_capacity(size);
            bytes.chunks(chunk).for_each(|chunk| segment.extend(chunk));
            prop_assert!(Vec::from_iter(segment.frames()).concat() == bytes);
            let (start, size) = (4 * FRAME_BYTES as u64, size as u64);
            let mut sealed = cipher(1).seal(start, segment);
            prop_assert!(cipher(1).open(start..start + size, sealed.clone()) == Some(bytes));
            prop_assert!(cipher(1).open(0..size, sealed.clone()).is_none());
            prop_assert!(cipher(2).open(start..start + size, sealed.clone()).is_none());
            prop_assert!(cipher(1).open(start..start + size, sealed[1..].to_vec()).is_none());
            *damaged.get_mut(&mut sealed) ^= 1;
            prop_assert!(cipher(1).open(start..start + size, sealed).is_none());
        }

        #[test]
        fn segment_key_is_parsed_only_in_its_exact_form(writer: Writer, bucket: u128, blob: u128, segment: u64) {
            let key = segment_key(writer, bucket, blob, segment);
            prop_assert_eq!(parse_segment_key(writer, &key), Some((bucket, blob, segment)));
            prop_assert_eq!(parse_segment_key(writer, &format!("{key}/more")), None);
        }
    }
}
