//! Raft log recovery: replays all segments in order, and distinguishes a torn write from corruption.
//!
//! Batches are numbered consecutively, and each frame records the last batch that was durable when it was written. A
//! later frame header or a later segment can therefore prove that a batch was once durable. An invalid or missing frame
//! with such proof is corruption, and the log fails to open. Without proof, it is a write that was never acknowledged
//! and marks the end of the log, however much garbage follows.
//!
//! Valid frames without proof may exist only in the page cache, because the previous process may have exited after a
//! failed sync. Their pages then count as clean, and no later sync writes them. Recovery therefore writes these frames
//! again.

use super::{
    frame::{self, FRAME_HEADER_BYTES, FrameHeader, SEGMENT_HEADER_BYTES, SegmentHeader},
    index::{Index, Segment},
    marker,
    record::{self, Change, ReplayedRecord},
    replica_index::Location,
    segment,
};
use crate::error::file_error;
use stator_encryption::{Encryption, FileCipher};
use stator_environment::DiskError;
use stator_item::ReplicaId;
use std::{collections::VecDeque, fs::File, path::Path, sync::Arc};

/// The state of the log as read from disk at startup.
#[derive(Default)]
pub(crate) struct RecoveredLog {
    pub index: Index,
    /// Header of the newest segment, or `None` if the log is new.
    pub last_header: Option<SegmentHeader>,
    /// The number of the next batch.
    pub next_batch: u64,
    /// The last frames of the newest segment, which may not be durable yet.
    tail: Option<Tail>,
}

/// The frames at the end of a segment that are not proven to be durable by a later frame.
struct Tail {
    file: Arc<File>,
    at: usize,
    frames: Vec<u8>,
}

impl RecoveredLog {
    /// Rewrites and syncs the log's tail, so that the recovered state survives another crash. Call this before acting
    /// on that state.
    pub fn make_durable(&self) -> Result<(), DiskError> {
        let Some(Tail { file, at, frames }) = &self.tail else { return Ok(()) };
        segment::rewrite(file, *at as u64, frames)?;
        segment::close(file, (at + frames.len()) as u64)
    }
}

pub(crate) fn recover(directory: &Path, encryption: &Encryption) -> Result<RecoveredLog, DiskError> {
    let mut recovered = RecoveredLog { next_batch: 1, ..RecoveredLog::default() };
    let segments = segment::list(directory)?;
    marker::check(directory, &segments)?;
    segment::remove_prepared(directory)?;
    for (position, (number, path)) in segments.iter().enumerate() {
        let (file, segment::Contents { bytes, hole_at }) =
            segment::read(path).map_err(|error| file_error("read a log segment", path, &error))?;
        let header = check_header(&recovered, *number, path, &bytes)?;
        let cipher = header.file_id.map(|id| encryption.open_cipher(id).map(Arc::new)).transpose();
        let cipher = cipher.map_err(|error| DiskError::Failed {
            action: "open the Raft log",
            reason: format!("{}: {error}", path.display()),
        })?;
        recovered.last_header = Some(header);
        recovered.next_batch = header.first_batch;
        let file = Arc::new(file);
        let segment = Segment {
            file: Arc::clone(&file),
            path: path.clone(),
            cipher: cipher.clone(),
            bytes: bytes.len() as u64,
            live_bytes: 0,
            released_at: 0,
        };
        recovered.index.segments.insert(*number, segment);
        let FrameOffsets { unproven, end } = replay_segment(&mut recovered, header, cipher.as_deref(), &bytes, path)?;
        if let Some(segment) = recovered.index.segments.get_mut(number) {
            segment.bytes = end as u64;
        }
        // Only the newest segment can have a torn tail, because each older one was closed before its successor was
        // created. Corruption in an older segment makes the next segment's header check fail, and is left on disk as
        // evidence.
        if position + 1 == segments.len() {
            check_length(header, &bytes, path, end)?;
            if bytes.get(end..hole_at).unwrap_or_default().iter().any(|byte| *byte != 0) {
                check_tail(&recovered, header, &bytes[end..], path, end)?;
            }
            let frames = bytes.get(unproven..end).unwrap_or_default().to_vec();
            recovered.tail = Some(Tail { file, at: unproven, frames });
        }
    }
    recovered.index.finish_replay()?;
    Ok(recovered)
}

/// Decodes a segment's header, and checks that the segment continues exactly where the previous one ended.
fn check_header(recovered: &RecoveredLog, number: u32, path: &Path, bytes: &[u8]) -> Result<SegmentHeader, DiskError> {
    let header = SegmentHeader::decode(bytes, &path.display().to_string())?;
    let fits = match recovered.last_header {
        None => header.first_batch > 0,
        Some(before) => header.salt == before.salt && header.first_batch == recovered.next_batch,
    };
    if header.number != number || !fits {
        return Err(DiskError::Damaged(format!(
            "log segment {} starts with batch {}, but batch {} was expected: durable batches are missing",
            path.display(),
            header.first_batch,
            recovered.next_batch
        )));
    }
    Ok(header)
}

/// Two byte offsets in a segment: the start of the valid frames that may not be durable yet, and the end of all valid
/// frames.
struct FrameOffsets {
    unproven: usize,
    end: usize,
}

/// Replays a segment's frames into the index, stopping at the first invalid frame.
fn replay_segment(
    recovered: &mut RecoveredLog,
    header: SegmentHeader,
    cipher: Option<&FileCipher>,
    bytes: &[u8],
    path: &Path,
) -> Result<FrameOffsets, DiskError> {
    let mut at = SEGMENT_HEADER_BYTES;
    let (mut unproven, mut plain) = (VecDeque::new(), Vec::<u8>::new());
    while let Some(rest) = bytes.get(at..) {
        let Some(frame) = FrameHeader::decode(rest, header.salt) else { break };
        let Some(body) = frame.body(rest, header.salt).filter(|_| frame.batch == recovered.next_batch) else { break };
        let body_at = at + FRAME_HEADER_BYTES;
        // Decrypt a copy, because the tail of the log is written again from `bytes`.
        let body = match cipher {
            None => body,
            Some(cipher) => {
                body.clone_into(&mut plain);
                cipher.apply(body_at as u64, &mut plain);
                plain.as_slice()
            }
        };
        let index = &mut recovered.index;
        record::decode(body, |replica, replayed| replay_record(index, header.number, body_at, replica, replayed))
            .map_err(|error| DiskError::Damaged(format!("{error}, in {} near byte {at}", path.display())))?;
        while unproven.pop_front_if(|(batch, _)| *batch <= frame.synced).is_some() {}
        unproven.push_back((frame.batch, at));
        recovered.next_batch += 1;
        at += frame.frame_bytes();
    }
    let end = at.min(bytes.len());
    Ok(FrameOffsets { unproven: unproven.front().map_or(end, |(_, at)| *at), end })
}

fn replay_record(index: &mut Index, segment: u32, body_at: usize, replica: ReplicaId, replayed: ReplayedRecord) {
    match replayed {
        ReplayedRecord::Entries { first, spans } => {
            let locations: Vec<Location> =
                spans.iter().map(|(at, bytes)| location(segment, body_at + at, *bytes)).collect();
            index.replay(replica, first, &locations);
        }
        ReplayedRecord::Other(change) if index.is_stale_purge(replica, &change) => {}
        ReplayedRecord::Other(Change::Vote(vote)) => {
            index.vote(replica, vote);
            index.vote_written(replica, segment);
        }
        ReplayedRecord::Other(Change::Purge(through, mark)) => {
            index.purge(replica, 0, through, mark);
            index.mark_written(replica, segment);
        }
        ReplayedRecord::Other(Change::Truncate(above)) => index.truncate(replica, 0, above),
        ReplayedRecord::Other(Change::Remove) => index.remove(replica, 0),
        ReplayedRecord::Other(Change::Entries { .. }) => {
            unreachable!("entry records are always decoded as ReplayedRecord::Entries")
        }
    }
}

pub(crate) fn location(segment: u32, offset: usize, bytes: usize) -> Location {
    let fits = |count: usize| u32::try_from(count).expect("a segment should be smaller than 4 GB");
    Location { segment, offset: fits(offset), bytes: fits(bytes) }
}

/// Checks the length of a preallocated segment file. A crash does not shorten such a file, so a short one may have lost
/// acknowledged batches.
///
/// The exception is `segment::close`, which shortens the newest segment before the next one exists. It always cuts
/// between two frames, so only a file that ends inside a frame is refused.
fn check_length(header: SegmentHeader, bytes: &[u8], path: &Path, end: usize) -> Result<(), DiskError> {
    if (bytes.len() as u64) < header.reserved_bytes && frame::ends_inside_frame(bytes, end, header.salt) {
        return Err(DiskError::Damaged(format!(
            "log segment {} is truncated at byte {}: restore the complete file, or replace this node",
            path.display(),
            bytes.len()
        )));
    }
    Ok(())
}

/// Checks that the bytes after the last valid frame of the newest segment are a torn write, and not a corrupted durable
/// batch.
fn check_tail(
    recovered: &RecoveredLog,
    header: SegmentHeader,
    unread: &[u8],
    path: &Path,
    end: usize,
) -> Result<(), DiskError> {
    if frame::proves_durable(unread, header.salt, recovered.next_batch) {
        return Err(DiskError::Damaged(format!(
            "log segment {} is corrupt at byte {end} (batch {}): later batches follow, so this is not a torn write",
            path.display(),
            recovered.next_batch
        )));
    }
    tracing::warn!(segment = %path.display(), byte = end, "cut an unfinished write off the end of the Raft log");
    Ok(())
}
