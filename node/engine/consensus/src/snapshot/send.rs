//! The leader's side of a snapshot transfer.

use super::{CHUNK_TIMEOUT, outgoing::Progress};
use crate::{
    LogPosition, Member, SnapshotSource,
    encoding::{VoteRecord, encode, entry_term},
    log_store::damaged,
    raft::{Raft, Snapshot},
    replica::Replica,
    wire::{ChunkKind, SnapshotBody, SnapshotHead, SnapshotRequest, SnapshotResponse, encode_append, encode_chunk},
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

/// The result of a snapshot transfer that has not failed.
enum Sent {
    /// The receiver's state has reached `position`, and it was sent the log entries from there to `last`.
    Installed {
        position: LogPosition,
        last: LogPosition,
    },
    HigherVote(VoteRecord),
}

enum SendError {
    /// The transfer may be retried.
    Failed(String),
    Disk(DiskError),
}

type SendResult<T> = Result<T, SendError>;

fn failed(reason: impl ToString) -> SendError {
    SendError::Failed(reason.to_string())
}

/// Sends a snapshot, and reports the result to the leader.
pub(crate) async fn send(replica: Arc<Replica>, Snapshot { to, vote, cancelled }: Snapshot) {
    let Some(instance) = replica.read(Raft::instance) else { return };
    let transfer = replica.node.environment.random.next_u64();
    let mut sender = Sender { replica: &replica, to, vote, transfer, bytes: 0 };
    let sent = tokio::select! {
        biased;
        _ = cancelled => return,
        sent = sender.offer() => sent,
    };
    let installed = match sent {
        Ok(Sent::Installed { position, last }) => Some((position, last)),
        Ok(Sent::HigherVote(higher)) => {
            replica.update(|raft, now| raft.observe(higher, now));
            None
        }
        Err(SendError::Disk(error)) => return replica.fail_instance(instance, error.to_string()),
        Err(SendError::Failed(reason)) => {
            tracing::debug!(replica = replica.id.0, to = to.0.0, reason, "failed to send a snapshot; will retry");
            None
        }
    };
    _ = replica.lead(|leading, _| leading.on_snapshot_result(to.0.0, vote, installed));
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
    async fn offer(&mut self) -> SendResult<Sent> {
        let position = self.replica.read(Raft::applied).flatten().ok_or_else(no_snapshot_error)?;
        let offer = encode(&self.request(SnapshotBody::Offer { position }));
        let answer = self.replica.node.call(self.to.1, Service::Snapshot, offer, CHUNK_TIMEOUT).await;
        match decode(&answer.map_err(failed)?).map_err(failed)? {
            SnapshotResponse::HigherVote(higher) => Ok(Sent::HigherVote(higher)),
            SnapshotResponse::UpToDate => Ok(Sent::Installed { position, last: position }),
            SnapshotResponse::Continue => self.send_state(self.replica.gate.pin().map_err(SendError::Disk)?).await,
        }
    }

    async fn send_state(&mut self, source: Arc<dyn SnapshotSource>) -> SendResult<Sent> {
        let (node, applied) = (&self.replica.node, source.applied());
        let position = applied.position.ok_or_else(no_snapshot_error)?;
        let mut last = position;
        let mut chunk_kind = ChunkKind::First(SnapshotHead { position, membership: applied.membership });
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
            let answer = self.call(encode_chunk(&request, is_end, &chunk)).await.map_err(failed)?;
            self.bytes += chunk.len() as u64;
            match (decode(&answer).map_err(failed)?, is_end) {
                (SnapshotResponse::HigherVote(higher), _) => return Ok(Sent::HigherVote(higher)),
                (SnapshotResponse::UpToDate, true) => break,
                (SnapshotResponse::Continue, false) => cursor = next,
                (answer, _) => return Err(failed(format!("unexpected response {answer:?}"))),
            }
        }
        self.record_progress(last, true);
        node.metrics.snapshots_sent.inc();
        Ok(Sent::Installed { position, last })
    }

    /// Returns `Repair` if the group lacks a working voter, and `Normal` if the snapshot only moves a replica.
    fn priority(&self) -> Priority {
        let now = self.replica.node.now();
        let healthy_voters = self.replica.read(|raft| {
            let is_recent = |at: Duration| now < at + RESPONDING_FOR;
            let responding = raft.followers().filter(|(_, follower)| follower.acknowledged_at.is_some_and(is_recent));
            let others = responding.map(|(id, _)| *id).filter(|id| *id != self.to.0.0);
            others.chain([self.replica.id.0]).filter(|id| raft.membership().is_voter(*id)).count()
        });
        if healthy_voters < Some(HEALTHY_VOTERS_MIN) { Priority::Repair } else { Priority::Normal }
    }

    /// Sends the log entries after `last`, until fewer than `at_least` remain.
    async fn send_entries(&self, last: &mut LogPosition, at_least: u64) -> SendResult<()> {
        let end = self.replica.read(Raft::last).flatten().ok_or_else(|| failed("the replica has stopped"))?.index;
        while last.index + at_least <= end {
            let entries = self.entries_after(*last)?;
            let sent = entries
                .last()
                .ok_or_else(|| failed("entries written during the snapshot were purged before they could be sent"))?;
            let term = entry_term(sent).map_err(damaged).map_err(SendError::Disk)?;
            let body = SnapshotBody::Entries { transfer: self.transfer, previous: *last, count: entries.len() as u32 };
            self.call(encode_append(&self.request(body), &entries)).await.map_err(failed)?;
            *last = LogPosition { term, index: last.index + entries.len() as u64 };
            self.record_progress(*last, false);
        }
        Ok(())
    }

    /// Returns the encoded entries after `last` in this leader's log, or an empty list if they have been purged.
    fn entries_after(&self, last: LogPosition) -> SendResult<Vec<Bytes>> {
        let log = self.replica.log();
        let entries = log.read_encoded(last.index + 1, u64::MAX).map_err(SendError::Disk)?;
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
