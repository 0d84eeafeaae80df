//! The leader's side of a snapshot transfer.

use super::{CHUNK_TIMEOUT, outgoing::Progress};
use crate::{
    LogPosition, Member, SnapshotSource,
    adapter::Entry,
    encoding::{VoteRecord, encode},
    replica::Replica,
    send::{self, AppendKind},
    wire::{
        ChunkKind, Request, RequestBody, Response, SnapshotBody, SnapshotHead, SnapshotRequest, SnapshotResponse,
        encode_append, encode_chunk,
    },
};
use bytes::Bytes;
use stator_environment::{DiskError, NetworkError, Priority, Service};
use stator_format::decode;
use stator_mutants::Mutant;
use std::{sync::Arc, time::Duration};

/// Log entries are sent between two snapshot chunks only if at least this many are pending.
const ENTRIES_MIN: u64 = 64;
/// Maximum attempts per snapshot message, so that one broken connection does not waste all chunks sent so far.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A snapshot is a repair if fewer than this many voters are responding.
const HEALTHY_VOTERS_MIN: usize = 3;
/// A voter counts as responding for this long after its last response.
const RESPONDING_FOR: Duration = Duration::from_secs(5);

pub(crate) enum SendError {
    HigherVote(VoteRecord),
    /// The transfer may be retried.
    Failed(String),
    Disk(DiskError),
}

type SendResult<T> = Result<T, SendError>;

fn failed(reason: impl ToString) -> SendError {
    SendError::Failed(reason.to_string())
}

/// Brings a follower at least to `position`, which this leader has applied.
///
/// openraft takes a success for an acknowledgement that extends the lease, so the transfer ends with an append.
pub(crate) async fn send(replica: &Replica, to: Member, vote: VoteRecord, position: LogPosition) -> SendResult<()> {
    let mut sender = Sender { replica, to, vote, transfer: replica.node.environment.random.next_u64(), bytes: 0 };
    // openraft does not know of the entries that were sent with the last snapshot. It asks for another if they have
    // been purged, although the follower lacks only later ones.
    if let Some(progress) = replica.outgoing.installed(to.0, replica.node.now()) {
        sender.bytes = progress.bytes;
        if sender.append(progress.last.min(position), position).await? {
            return Ok(());
        }
        sender.bytes = 0;
    }
    sender.offer(position).await?;
    if sender.append(position, position).await? { Ok(()) } else { Err(failed("the receiver has lost the snapshot")) }
}

fn no_snapshot_error() -> SendError {
    failed("there is no snapshot to send, because no entry has been applied yet")
}

struct Sender<'a> {
    replica: &'a Replica,
    to: Member,
    vote: VoteRecord,
    transfer: u64,
    /// Total size of the chunks that the receiver has acknowledged, in bytes.
    bytes: u64,
}

impl Sender<'_> {
    /// Offers a snapshot, and takes one only if the receiver accepts, because a receiver may be unreachable for long.
    async fn offer(&mut self, position: LogPosition) -> SendResult<()> {
        let offer = encode(&self.request(SnapshotBody::Offer { position }));
        let answer = self.replica.node.call(self.to.1, Service::Snapshot, offer, CHUNK_TIMEOUT).await;
        match decode(&answer.map_err(failed)?).map_err(failed)? {
            SnapshotResponse::HigherVote(higher) => Err(SendError::HigherVote(higher)),
            SnapshotResponse::UpToDate => Ok(()),
            SnapshotResponse::Continue => self.send_state(self.replica.pin().map_err(SendError::Disk)?).await,
        }
    }

    async fn send_state(&mut self, source: Arc<dyn SnapshotSource>) -> SendResult<()> {
        let (node, applied) = (&self.replica.node, source.applied());
        let position = applied.position.ok_or_else(no_snapshot_error)?;
        let mut last = position;
        let measured = source.clone();
        let bytes = node.environment.blocking(move || measured.bytes()).await.unwrap_or_default();
        let mut chunk_kind = ChunkKind::First(SnapshotHead { position, membership: applied.membership, bytes });
        let mut cursor: Option<Bytes> = None;
        for number in 0.. {
            self.record_progress(last, false);
            // Send the remaining log entries before the final, empty snapshot chunk. The receiver wiped its log for the
            // snapshot, and must regain every entry that it acknowledged earlier.
            let is_end = number > 0 && cursor.is_none();
            if number > 0 && !stator_mutants::is(Mutant::PurgeDuringSnapshot) {
                self.send_entries(&mut last, if is_end { 1 } else { ENTRIES_MIN }).await?;
            }
            let (source, from, bytes_max) = (source.clone(), cursor.take(), node.settings.snapshot_chunk_bytes);
            let read = move || if is_end { Ok((source.empty_chunk(), None)) } else { source.chunk(from, bytes_max) };
            let read = node.environment.blocking(read).await.ok_or_else(|| failed("this node is shutting down"))?;
            let (chunk, next) = read.map_err(SendError::Disk)?;
            node.environment.throttle(chunk.len(), self.priority()).await;
            node.metrics.snapshot_sent_bytes.inc_by(chunk.len() as u64);
            let chunk_kind = std::mem::replace(&mut chunk_kind, ChunkKind::Middle);
            let request = self.request(SnapshotBody::Chunk { transfer: self.transfer, number, chunk_kind });
            let answer = self.call(encode_chunk(&request, is_end, &chunk)).await;
            // Only the response may have been lost, so let the next attempt check before it wipes the receiver again.
            let answer = answer.inspect_err(|_| self.record_progress(last, is_end)).map_err(failed)?;
            self.bytes += chunk.len() as u64;
            match (decode(&answer).map_err(failed)?, is_end) {
                (SnapshotResponse::HigherVote(higher), _) => return Err(SendError::HigherVote(higher)),
                (SnapshotResponse::UpToDate, true) => break,
                (SnapshotResponse::Continue, false) => cursor = next,
                (answer, _) => return Err(failed(format!("unexpected response {answer:?}"))),
            }
        }
        self.record_progress(last, true);
        node.metrics.snapshots_sent.inc();
        Ok(())
    }

    /// Sends the committed entries after `last` up to `goal` as ordinary appends, or one empty append if there are
    /// none. Returns `false` if they have been purged or the receiver lacks `last`.
    async fn append(&self, mut last: LogPosition, goal: LogPosition) -> SendResult<bool> {
        loop {
            // `last` may be from an earlier term of this leader, and have been replaced since.
            let log = self.replica.log();
            if last != goal && log.position_at(last.index).map_err(SendError::Disk)? != Some(last) {
                return Ok(false);
            }
            let entries = self.entries_after(last, goal.index + 1)?;
            let next = entries.last().map_or(last, |entry| entry.log_id.into());
            let (previous, entries_count) = (Some(last), entries.len() as u32);
            let no_vote_ms = self.replica.node.timing().no_vote().as_millis() as u64;
            let body =
                RequestBody::Append { previous, committed: Some(goal), entries_count, no_vote_ms, is_pipelined: false };
            let header = Request { to: self.to.0.0, vote: self.vote, body };
            match send::append(self.replica, self.to.1, (AppendKind::CatchUp, 0), header, entries).await {
                Some(Response::Appended) if next == last => return Ok(last == goal),
                Some(Response::Appended) => last = next,
                Some(Response::HigherVote(higher)) => return Err(SendError::HigherVote(higher)),
                Some(_) => return Ok(false),
                None => return Err(failed("the append was refused or has timed out")),
            }
            self.record_progress(last, true);
        }
    }

    /// Returns `Repair` if the group lacks a working voter, and `Normal` if the snapshot only moves a replica.
    fn priority(&self) -> Priority {
        let now = self.replica.node.now();
        let healthy_voters = self.replica.read(|raft| {
            let is_recent = |at: Duration| now < at + RESPONDING_FOR;
            let responding = raft.followers().filter(|follower| follower.acknowledged_at.is_some_and(is_recent));
            let others = responding.map(|follower| follower.id).filter(|id| *id != self.to.0.0);
            others.chain([self.replica.id.0]).filter(|id| raft.is_voter(*id)).count()
        });
        if healthy_voters < Some(HEALTHY_VOTERS_MIN) { Priority::Repair } else { Priority::Normal }
    }

    /// Sends the log entries after `last`, until fewer than `at_least` remain.
    async fn send_entries(&self, last: &mut LogPosition, at_least: u64) -> SendResult<()> {
        let end = self.replica.log().last().map_err(SendError::Disk)?.unwrap_or_default().index;
        self.replica.instance().map_err(failed)?;
        while last.index + at_least <= end {
            let entries = self.entries_after(*last, u64::MAX)?;
            let sent = entries
                .last()
                .ok_or_else(|| failed("entries written during the snapshot were purged before they could be sent"))?;
            let body = SnapshotBody::Entries { transfer: self.transfer, previous: *last, count: entries.len() as u32 };
            self.call(encode_append(&self.request(body), &entries)).await.map_err(failed)?;
            *last = sent.log_id.into();
            self.record_progress(*last, false);
        }
        Ok(())
    }

    /// Returns the first entries after `last` and before the index `end`, or an empty list if they have been purged.
    fn entries_after(&self, last: LogPosition, end: u64) -> SendResult<Vec<Entry>> {
        let log = self.replica.log();
        let entries = log.read(last.index + 1, end).map_err(SendError::Disk)?;
        // Check the term after reading the entries. A new leader's vote is saved before its entries, so an unchanged
        // term proves that the entries are from this leader's log.
        match log.summary().map_err(SendError::Disk)?.vote {
            Some(vote) if vote.term == self.vote.term => Ok(entries),
            _ => Err(failed("another replica has become the leader")),
        }
    }

    fn record_progress(&self, last: LogPosition, is_installed: bool) {
        let progress = Progress { last, is_installed, bytes: self.bytes };
        self.replica.outgoing.record(self.to.0, progress, self.replica.node.now());
    }

    fn request(&self, body: SnapshotBody) -> SnapshotRequest {
        SnapshotRequest { to: self.to.0.0, vote: self.vote, body }
    }

    async fn call(&self, message: Bytes) -> Result<Bytes, NetworkError> {
        let node = &self.replica.node;
        let attempt = || node.call(self.to.1, Service::Snapshot, message.clone(), CHUNK_TIMEOUT);
        for _ in 1..ATTEMPTS_MAX {
            match attempt().await {
                answer @ (Ok(_) | Err(NetworkError::Refused(..))) => return answer,
                Err(_) => node.environment.sleep(RETRY_DELAY).await,
            }
        }
        attempt().await
    }
}
