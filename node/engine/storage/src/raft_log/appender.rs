//! Appends frames to the active segment, in the way that makes the next sync cheapest. See "Storage" in
//! `docs/design/replication.md`.
//!
//! Each write covers whole blocks, so it repeats the end of the previous frame and ends with zeros. The repeated bytes
//! are the same, so a torn write cannot damage them.

use crate::settings::Durability;
use std::{fs::File, io, os::unix::fs::FileExt, path::Path, sync::Arc};

/// The alignment of a direct write. A segment's preallocated space must be a multiple of it.
pub(super) const BLOCK_BYTES: usize = 4 << 10;
/// The first write to a preallocated block also changes the file's metadata, which the sync must write too. So a small
/// frame writes zeros up to a multiple of this size, and the next frames only overwrite them.
const ZEROS_STEP_BYTES: u64 = 256 << 10;
/// A larger frame writes no such zeros, because they would cost more than they save.
const SMALL_FRAME_BYTES_MAX: usize = 32 << 10;
/// Capacity that the buffer retains between frames.
const BUFFER_BYTES_KEPT: usize = 1 << 20;

pub(super) struct Appender {
    /// The descriptor for syncs, and for writes through the page cache.
    pub file: Arc<File>,
    /// The descriptor for direct writes, unless the file system refuses them.
    pub direct: Option<File>,
    /// Whether every frame is synced. Otherwise frames go to the page cache as they are.
    is_synced: bool,
    /// The end of the last frame.
    offset: u64,
    /// The end of the blocks that were written, and of the preallocated ones.
    written_end: u64,
    reserved_end: u64,
    /// The bytes from the last block boundary to `offset`.
    partial_block: Vec<u8>,
    buffer: Vec<u8>,
}

impl Appender {
    /// Continues the segment at `path`, which has only its `header`, and room for `capacity` bytes.
    pub fn new(file: Arc<File>, path: &Path, header: &[u8], capacity: u64, durability: Durability) -> Appender {
        let is_synced = durability == Durability::Strict;
        Appender {
            file,
            direct: is_synced.then(|| stator_environment::os::open_for_direct_writes(path).ok()).flatten(),
            is_synced,
            offset: header.len() as u64,
            written_end: 0,
            reserved_end: capacity.next_multiple_of(BLOCK_BYTES as u64),
            partial_block: header.to_vec(),
            buffer: Vec::new(),
        }
    }

    /// Returns the offset of the next frame.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Writes a frame, which must fit in the segment. Nothing may be appended after an error.
    pub fn append(&mut self, frame: &[u8]) -> io::Result<()> {
        if self.is_synced { self.write_blocks(frame) } else { self.file.write_all_at(frame, self.offset) }?;
        self.offset += frame.len() as u64;
        Ok(())
    }

    fn write_blocks(&mut self, frame: &[u8]) -> io::Result<()> {
        let (start, used) = (self.offset - self.partial_block.len() as u64, self.partial_block.len() + frame.len());
        let mut end = start + used.next_multiple_of(BLOCK_BYTES) as u64;
        if end > self.written_end && frame.len() <= SMALL_FRAME_BYTES_MAX {
            end = end.max(end.next_multiple_of(ZEROS_STEP_BYTES).min(self.reserved_end));
        }
        let length = (end - start) as usize;
        self.buffer.clear();
        self.buffer.reserve(BLOCK_BYTES + length);
        let aligned = self.buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        self.buffer.resize(aligned, 0);
        self.buffer.extend_from_slice(&self.partial_block);
        self.buffer.extend_from_slice(frame);
        self.buffer.resize(aligned + length, 0);
        let blocks = &self.buffer[aligned..];
        match self.direct.as_ref().map(|direct| direct.write_all_at(blocks, start)) {
            Some(result) if !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput) => result?,
            // The disk has larger blocks, or the file system refuses direct writes only now.
            _ => {
                self.direct = None;
                self.file.write_all_at(blocks, start)?;
            }
        }
        blocks[used - used % BLOCK_BYTES..used].clone_into(&mut self.partial_block);
        self.written_end = self.written_end.max(end);
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    const CAPACITY: u64 = 600_001;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn segment_has_its_frames_and_then_zeros_with_or_without_direct_writes(
            lengths in vec(prop_oneof![1..100_usize, 4_000..4_200_usize, 30_000..70_000_usize], 1..40),
            is_direct: bool,
        ) {
            let (file, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
            let mut expected = vec![0xff; 64];
            let mut appender = Appender::new(Arc::new(file), &path, &expected, CAPACITY, Durability::Strict);
            appender.direct.take_if(|_| !is_direct);
            for (number, length) in (1..).zip(lengths) {
                if appender.offset() + length as u64 <= CAPACITY {
                    appender.append(&vec![number; length]).unwrap();
                    expected.resize(expected.len() + length, number);
                }
                // This read fills the page cache, as one for a lagging follower does.
                let stored = std::fs::read(&path).unwrap();
                let (frames, rest) = stored.split_at(expected.len());
                prop_assert!(frames == expected && rest == vec![0; rest.len()]);
                prop_assert!(stored.len() < CAPACITY as usize + BLOCK_BYTES);
            }
        }
    }
}
