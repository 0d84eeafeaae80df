//! Verifies the segments of an open log.

use super::{
    FileLog, State,
    frame::{FRAME_HEADER_BYTES, FrameHeader, SEGMENT_HEADER_BYTES, SegmentHeader},
};
use crate::error::io_error;
use stator_environment::{DiskError, Files, StoredFile};
use std::{fs::File, io, os::unix::fs::FileExt, sync::Arc};

const READ_BYTES: u64 = 1 << 20;

impl Files for FileLog {
    fn list(&self) -> Result<Vec<StoredFile>, DiskError> {
        let state = self.shared.state.lock();
        let segments = state.index.segments.iter();
        Ok(segments.map(|(number, segment)| StoredFile { number: u64::from(*number), bytes: segment.bytes }).collect())
    }

    fn verify(&self, number: u64) -> Result<bool, DiskError> {
        let Ok(number) = u32::try_from(number) else { return Ok(true) };
        let state = self.shared.state.lock();
        let Some(segment) = state.index.segments.get(&number) else { return Ok(true) };
        let (file, bytes) = (Arc::clone(&segment.file), segment.bytes);
        drop(state);
        let checked = check_frames(&file, bytes);
        let mut state = self.shared.state.lock();
        match checked {
            Ok(None) => Ok(true),
            _ if !state.index.segments.contains_key(&number) => Ok(true),
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(io_error("verify the Raft log", &error)),
            Ok(Some(_)) | Err(_) => {
                let reason = checked.ok().flatten().map(|at| format!("checksum mismatch at byte {at}"));
                state.record_damage(number, reason.as_deref().unwrap_or("the file is truncated"));
                state.is_reclaim_requested = true;
                self.shared.wake.notify_one();
                Ok(false)
            }
        }
    }

    fn may_have_damage(&self) -> bool {
        let state = self.shared.state.lock();
        state.index.segments.keys().next().is_some_and(|oldest| state.damaged_segment >= Some(*oldest))
    }
}

impl State {
    pub(super) fn record_damage(&mut self, segment: u32, reason: &str) {
        if self.damaged_segment < Some(segment) {
            tracing::error!(segment, reason, "a segment of the Raft log is damaged; replacing it");
            self.damaged_segment = Some(segment);
        }
    }
}

/// Returns the offset of the first damaged header or frame in the first `bytes` of a segment. The checksums cover the
/// ciphertext, so this needs no key.
fn check_frames(file: &File, bytes: u64) -> io::Result<Option<u64>> {
    let mut buffer = vec![0; SEGMENT_HEADER_BYTES];
    file.read_exact_at(&mut buffer, 0)?;
    let Ok(SegmentHeader { salt, .. }) = SegmentHeader::decode(&buffer, "") else { return Ok(Some(0)) };
    // The buffer holds the bytes from the offset `at` on.
    let mut at = SEGMENT_HEADER_BYTES as u64;
    buffer.clear();
    while at < bytes {
        let from = at + buffer.len() as u64;
        let (kept, more) = (buffer.len(), (bytes - from).min(READ_BYTES) as usize);
        buffer.resize(kept + more, 0);
        file.read_exact_at(&mut buffer[kept..], from)?;
        let mut rest = &buffer[..];
        while rest.len() >= FRAME_HEADER_BYTES {
            let Some(frame) = FrameHeader::decode(rest, salt) else { return Ok(Some(at)) };
            let Some(next) = rest.get(frame.frame_bytes()..) else { break };
            if frame.body(rest, salt).is_none() {
                return Ok(Some(at));
            }
            (at, rest) = (at + frame.frame_bytes() as u64, next);
        }
        if more == 0 {
            return Ok(Some(at));
        }
        buffer.drain(..buffer.len() - rest.len());
    }
    Ok(None)
}
