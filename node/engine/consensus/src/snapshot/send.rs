//! The leader's side of a snapshot transfer.

use super::{CHUNK_TIMEOUT, outgoing::Progress};
use crate::{
    LogPosition, SnapshotSource,
    encoding::{VoteRecord, encode},
    link::Link,
    raft_types::{Entry, MembershipRecord, Types, position},
    replica::Replica,
    state::LockedStateMachine,
    wire::{
        ChunkKind, Request, RequestBody, Response, SnapshotBody, SnapshotHead, SnapshotRequest, SnapshotResponse,
        encode_append, encode_chunk,
    },
};
use bytes::Bytes;
use openraft::{
    StorageError,
    errors::{StreamingError, Unreachable},
    type_config::alias::SnapshotOf,
};
use stator_environment::{DiskError, NetworkError, Priority, Service};
use stator_format::decode;
use stator_mutants::Mutant;
use std::{io, sync::Arc, time::Duration};

/// Log entries are sent between two snapshot chunks only if at least this many are pending.
const ENTRIES_MIN: u64 = 64;
/// Maximum attempts per snapshot message, so that one broken connection does not waste all chunks sent so far.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A snapshot is a repair if fewer than this many voters are responding.
const HEALTHY_VOTERS_MIN: usize = 3;
/// A voter counts as responding for this long after its last response.
const RESPONDING_FOR: Duration = Duration::from_secs(5);

type SendResult<T> = Result<T, StreamingError<Types>>;

fn unreachable(reason: impl ToString) -> StreamingError<Types> {
    StreamingError::Unreachable(Unreachable::from_string(reason))
}

fn disk(error: DiskError) -> StreamingError<Types> {
    let error = io::Error::other(error);
    StreamingError::StorageError(StorageError::from_io_error(
        openraft::ErrorSubject::Snapshot(None),
        openraft::ErrorVerb::Read,
        error,
    ))
}

/// Sends a snapshot, so that the receiver's state reaches at least the log position of `snapshot`. Returns the
/// receiver's Raft vote.
pub(crate) async fn send(
    link: &Link,
    vote: VoteRecord,
    snapshot: SnapshotOf<Types, Arc<LockedStateMachine>>,
) -> SendResult<VoteRecord> {
    let node = link.node().map_err(unreachable)?;
    let replica = node.replica(link.from).ok_or_else(|| unreachable("the replica is closed"))?;
    let offered = snapshot.meta.last_log_id.as_ref().map(position).ok_or_else(no_snapshot_error)?;
    let mut sender = Sender { link, replica, vote, transfer: node.environment.random.next_u64(), bytes: 0 };
    let offer = encode(&sender.request(SnapshotBody::Offer { position: offered }));
    let answer = node.call(link.to_node, Service::Snapshot, offer, CHUNK_TIMEOUT).await;
    match decode(&answer.map_err(unreachable)?).map_err(unreachable)? {
        SnapshotResponse::HigherVote(higher) => Ok(higher),
        SnapshotResponse::UpToDate => Ok(vote),
        SnapshotResponse::Continue if sender.append_up_to(offered).await? => Ok(vote),
        SnapshotResponse::Continue => sender.send_state(snapshot.snapshot.pin().map_err(disk)?).await,
    }
}

fn no_snapshot_error() -> StreamingError<Types> {
    unreachable("there is no snapshot to send, because no entry has been applied yet")
}

struct Sender<'a> {
    link: &'a Link,
    replica: Arc<Replica>,
    vote: VoteRecord,
    transfer: u64,
    /// Total size of the chunks that the receiver has acknowledged, in bytes.
    bytes: u64,
}

impl Sender<'_> {
    async fn send_state(&mut self, source: Arc<dyn SnapshotSource>) -> SendResult<VoteRecord> {
        let (node, applied) = (&self.replica.node, source.applied());
        let mut last = applied.position.ok_or_else(no_snapshot_error)?;
        let mut chunk_kind = ChunkKind::First(SnapshotHead { position: last, membership: applied.membership });
        let mut cursor: Option<Bytes> = None;
        let mut accepts_entries = !stator_mutants::is(Mutant::PurgeDuringSnapshot);
        for number in 0.. {
            self.record_progress(last, false);
            // Send the remaining log entries before the final, empty snapshot chunk. The receiver wiped its log for the
            // snapshot, and must regain every entry that it acknowledged earlier.
            let is_end = number > 0 && cursor.is_none();
            if number > 0 && accepts_entries {
                accepts_entries = self.send_entries(&mut last, if is_end { 1 } else { ENTRIES_MIN }).await?;
            }
            let (source, from, bytes_max) = (source.clone(), cursor.take(), node.settings.snapshot_chunk_bytes);
            let read = move || if is_end { Ok((source.empty_chunk(), None)) } else { source.chunk(from, bytes_max) };
            let read =
                node.environment.blocking(read).await.ok_or_else(|| unreachable("this node is shutting down"))?;
            let (chunk, next) = read.map_err(disk)?;
            node.environment.throttle(chunk.len(), self.priority()).await;
            node.metrics.snapshot_sent_bytes.inc_by(chunk.len() as u64);
            let chunk_kind = std::mem::replace(&mut chunk_kind, ChunkKind::Middle);
            let request = self.request(SnapshotBody::Chunk { transfer: self.transfer, number, chunk_kind });
            let answer = self.call(encode_chunk(&request, is_end, &chunk)).await.map_err(unreachable)?;
            self.bytes += chunk.len() as u64;
            match (decode(&answer).map_err(unreachable)?, is_end) {
                (SnapshotResponse::HigherVote(higher), _) => return Ok(higher),
                (SnapshotResponse::UpToDate, true) => break,
                (SnapshotResponse::Continue, false) => cursor = next,
                (answer, _) => return Err(unreachable(format!("unexpected response {answer:?}"))),
            }
        }
        self.record_progress(last, true);
        node.metrics.snapshots_sent.inc();
        Ok(self.vote)
    }

    /// Returns `Repair` if the group lacks a working voter, and `Normal` if the snapshot only moves a replica.
    fn priority(&self) -> Priority {
        let now = self.replica.node.now();
        let healthy_voters = self.replica.with_metrics(|metrics| {
            let responded_at = |voter: u64| metrics.heartbeat.as_ref()?.get(&voter).copied().flatten();
            let is_responding = |voter| responded_at(voter).is_some_and(|at| now < at.into_inner().0 + RESPONDING_FOR);
            let voters = MembershipRecord::of(&metrics.membership_config).members().voters.into_keys();
            voters.filter(|id| *id == self.replica.id || (*id != self.link.to && is_responding(id.0))).count()
        });
        if healthy_voters < Some(HEALTHY_VOTERS_MIN) { Priority::Repair } else { Priority::Normal }
    }

    /// Sends the log entries after `last`, until fewer than `at_least` remain. Returns `false` if the receiver refuses
    /// entries during a snapshot, as releases with cluster format 2 do.
    async fn send_entries(&self, last: &mut LogPosition, at_least: u64) -> SendResult<bool> {
        // `log().last()` returns the log's end position even if all entries have been purged.
        let end = self.replica.log().last().map_err(disk)?.map_or(0, |end| end.index);
        while last.index + at_least <= end {
            let entries = self.entries_after(*last)?;
            let sent = entries.last().ok_or_else(|| {
                unreachable("entries written during the snapshot were purged before they could be sent")
            })?;
            let body = SnapshotBody::Entries { transfer: self.transfer, previous: *last, count: entries.len() as u32 };
            match self.call(encode_append(&self.request(body), &entries)).await {
                Ok(_) => *last = position(&sent.log_id),
                Err(NetworkError::Refused(..)) => return Ok(false),
                Err(error) => return Err(unreachable(error)),
            }
            self.record_progress(*last, false);
        }
        Ok(true)
    }

    /// Tries to bring the receiver to `goal` with appends instead of another snapshot. Returns `false` if a snapshot is
    /// needed.
    ///
    /// This works around openraft, which resumes replication at the position of the previous snapshot. If that position
    /// has been purged, openraft requests a new snapshot, even though the receiver's log is already further ahead.
    async fn append_up_to(&self, goal: LogPosition) -> SendResult<bool> {
        let progress = self.replica.outgoing.progress(self.link.to);
        let Some(Progress { mut last, .. }) =
            progress.filter(|known| known.is_installed && known.term == self.vote.term)
        else {
            return Ok(false);
        };
        loop {
            let entries = self.entries_after(last)?;
            if entries.is_empty() && last < goal {
                return Ok(false);
            }
            let body = RequestBody::Append {
                previous: Some(last),
                committed: Some(goal),
                entries_count: entries.len() as u32,
            };
            let message = encode_append(&Request { to: self.link.to.0, vote: self.vote, body }, &entries);
            let answer = self.replica.node.call(self.link.to_node, Service::Raft, message, CHUNK_TIMEOUT).await;
            if decode(&answer.map_err(unreachable)?) != Ok(Response::Appended) {
                return Ok(false);
            }
            last = entries.last().map_or(last, |sent| position(&sent.log_id));
            self.record_progress(last, true);
            if last >= goal {
                return Ok(true);
            }
        }
    }

    /// Returns the entries after `last` in this leader's log, or an empty list if they have been purged.
    fn entries_after(&self, last: LogPosition) -> SendResult<Vec<Entry>> {
        let log = self.replica.log();
        let entries = log.read(last.index + 1, u64::MAX).map_err(disk)?;
        // Check the term after reading the entries. A new leader's vote is saved before its entries, so an unchanged
        // term proves that the entries are from this leader's log.
        match log.summary().map_err(disk)?.vote {
            Some(vote) if vote.term == self.vote.term => Ok(entries),
            _ => Err(unreachable("another replica has become the leader")),
        }
    }

    fn record_progress(&self, last: LogPosition, is_installed: bool) {
        let progress = Progress { term: self.vote.term, last, is_installed, bytes: self.bytes };
        self.replica.outgoing.record(self.link.to, progress, self.replica.node.now());
    }

    fn request(&self, body: SnapshotBody) -> SnapshotRequest {
        SnapshotRequest { to: self.link.to.0, vote: self.vote, body }
    }

    async fn call(&self, message: Bytes) -> Result<Bytes, NetworkError> {
        let node = &self.replica.node;
        let attempt = || node.call(self.link.to_node, Service::Snapshot, message.clone(), CHUNK_TIMEOUT);
        for _ in 1..ATTEMPTS_MAX {
            match attempt().await {
                answer @ (Ok(_) | Err(NetworkError::Refused(..))) => return answer,
                Err(_) => node.environment.sleep(RETRY_DELAY).await,
            }
        }
        attempt().await
    }
}
