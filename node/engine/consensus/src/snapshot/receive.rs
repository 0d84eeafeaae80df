//! The follower's side of a snapshot transfer.

use super::CHUNK_TIMEOUT;
use crate::{
    Applied, ConsensusError, LogPosition, SnapshotSink,
    encoding::{VoteRecord, decode_membership, encode},
    log_store::LogSummary,
    node::Node,
    replica::{Core, Replica},
    wire::{
        ChunkKind, SnapshotBody, SnapshotHead, SnapshotRequest, SnapshotResponse, decode_entries,
        decode_snapshot_request, head_is_valid, split_chunk,
    },
};
use bytes::Bytes;
use stator_environment::{BoxFuture, DiskError, Handler, Priority};
use stator_item::{NodeId, ReplicaId};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

/// A snapshot that has been partly received.
pub(crate) struct IncomingSnapshot {
    transfer: u64,
    next: u64,
    applied: Applied,
    /// Position of the last entry received, either as part of the snapshot or after it.
    last: LogPosition,
    sink: Box<dyn SnapshotSink>,
    /// The vote of the leader that is sending the snapshot.
    vote: VoteRecord,
    /// When the last message of this transfer arrived, on the node's monotonic clock.
    last_received_at: Duration,
}

impl IncomingSnapshot {
    /// Returns whether the snapshot transfer was abandoned: it came from a leader other than `leader`, or has been idle
    /// for too long.
    pub(crate) fn is_abandoned(&self, leader: VoteRecord, now: Duration) -> bool {
        self.vote != leader || now > self.last_received_at + IDLE_TIMEOUT
    }
}

/// Time without a chunk after which the sender must restart the snapshot. It is long enough for one retry of a chunk.
const IDLE_TIMEOUT: Duration = CHUNK_TIMEOUT.saturating_mul(2);

/// How long a replica refuses snapshots after one did not fit on the disk. Every attempt costs a transfer and flushes.
const FULL_DISK_RETRY_DELAY: Duration = Duration::from_secs(10);

const SHUTTING_DOWN: &str = "the node is shutting down";
const OUT_OF_ORDER: &str = "the snapshot message is out of order or belongs to another transfer";

pub(crate) struct SnapshotHandler(pub(crate) Weak<Node>);

impl Handler for SnapshotHandler {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let Some(node) = self.0.upgrade() else {
            return Box::pin(std::future::ready(Err(SHUTTING_DOWN.to_owned())));
        };
        Box::pin(async move {
            let (request, rest) = decode_snapshot_request(&body).map_err(|error| error.to_string())?;
            let chunk_bytes = matches!(request.body, SnapshotBody::Chunk { .. }).then_some(rest.len());
            // Use a task, because this future is dropped if the sender gives up. The replica's lock would then be
            // released while a blocking thread still writes rows, and the next installation could overtake it.
            let receiver = node.clone();
            let answered = node.complete("snapshot message", async move { answer(&receiver, request, rest).await });
            let response = answered.await.ok_or(SHUTTING_DOWN)??;
            // A late response slows the sender down. Only the sender knows whether this is a repair, and it applies the
            // lower limit if it is not.
            if let (Some(bytes), SnapshotResponse::Continue) = (chunk_bytes, &response) {
                node.environment.throttle(bytes, Priority::Repair).await;
            }
            Ok(encode(&response))
        })
    }
}

async fn answer(node: &Node, request: SnapshotRequest, rest: Bytes) -> Result<SnapshotResponse, String> {
    let Some(replica) = node.replica(ReplicaId(request.to)) else {
        return Err(format!("replica {} is not open on this node", request.to));
    };
    let mut incoming = replica.incoming.lock().await;
    let SnapshotRequest { vote, body, .. } = request;
    match body {
        SnapshotBody::Offer { position } => check_offer(&replica, vote, position),
        SnapshotBody::Entries { transfer, previous, count } => {
            let current = incoming.as_mut().filter(|current| current.transfer == transfer).ok_or(OUT_OF_ORDER)?;
            append_entries(&replica, current, (previous, count), rest).await?;
            Ok(SnapshotResponse::Continue)
        }
        // This chunk is a retry, because the response to it was lost.
        SnapshotBody::Chunk { transfer, number, .. }
            if incoming.as_ref().is_some_and(|current| current.transfer == transfer && number < current.next) =>
        {
            Ok(SnapshotResponse::Continue)
        }
        SnapshotBody::Chunk { transfer, number, chunk_kind } => {
            let (last, chunk) = split_chunk(rest).map_err(|error| error.to_string())?;
            if let ChunkKind::First(head) = chunk_kind {
                match check_offer(&replica, vote, head.position)? {
                    SnapshotResponse::Continue => {}
                    answer => return Ok(answer),
                }
                *incoming = None;
                *incoming = Some(start_install(&replica, vote, transfer, head).await?);
            }
            let current = incoming.take_if(|current| current.transfer == transfer && current.next == number);
            let current = write_chunk(&replica, current.ok_or(OUT_OF_ORDER)?, chunk).await?;
            if !last {
                *incoming = Some(current);
                return Ok(SnapshotResponse::Continue);
            }
            finish(&replica, current).await?;
            Ok(SnapshotResponse::UpToDate)
        }
    }
}

/// Decides whether to accept a snapshot at `position` from the leader with this `vote`.
fn check_offer(replica: &Replica, vote: VoteRecord, position: LogPosition) -> Result<SnapshotResponse, String> {
    if !vote.elected {
        return Err("the sender of the snapshot is not an elected leader".to_owned());
    }
    let log = replica.log().summary().map_err(|error| error.to_string())?;
    if let Some(own) = log.vote
        && own.term > vote.term
    {
        return Ok(SnapshotResponse::HigherVote(own));
    }
    if replica.node.snapshots_refused_until.lock().get(&replica.id).is_some_and(|until| replica.node.now() < *until) {
        return Err("the disk is too full for the snapshot, or has a damaged file".to_owned());
    }
    if replica.is_installing() {
        // Reject a snapshot that is older than the purged position, because the log cannot restart before it.
        let behind = log.purged.is_some_and(|(index, _)| index > position.index);
        return if behind {
            Err("the snapshot is older than the position up to which the log is purged".to_owned())
        } else {
            Ok(SnapshotResponse::Continue)
        };
    }
    match replica.read(|raft| raft.applied()) {
        Some(applied) if applied >= Some(position) => Ok(SnapshotResponse::UpToDate),
        Some(_) => Ok(SnapshotResponse::Continue),
        None => Err("the replica is closed".to_owned()),
    }
}

/// Starts a snapshot installation: stops the Raft instance and wipes the log and the state.
async fn start_install(
    replica: &Arc<Replica>,
    vote: VoteRecord,
    transfer: u64,
    head: SnapshotHead,
) -> Result<IncomingSnapshot, String> {
    if !head_is_valid(&head) {
        return Err("the snapshot has an invalid membership record".to_owned());
    }
    let is_voter = decode_membership(&head.membership).is_ok_and(|it| it.voter_ids().any(|id| id == replica.id.0));
    let is_discarded = is_voter && replica.is_installing();
    let (log, state) = (replica.log(), replica.state.clone());
    let reserved = blocking(replica, move || state.reserve(head.bytes, is_discarded)).await;
    let reservation = reserved.map_err(|error| fail_installation(replica, &error))?;
    // The replica may have voted or purged entries since the offer's check.
    let is_needed = |stored: LogSummary| {
        stored.vote.unwrap_or_default().term <= vote.term && stored.applied_mark() < Some(head.position)
    };
    if !replica.is_installing() && !replica.stop_if(Core::Installing, || log.summary().is_ok_and(is_needed)) {
        return Err("the snapshot has become outdated".to_owned());
    }
    // Delay voting as after a restart, because the Raft instance may have acknowledged a leader's lease.
    replica.leases.start_no_vote_period();
    let started = async {
        let summary = log.summary()?;
        log.begin_install(head.position)?;
        // Saving the vote syncs the log, which also persists the marker that flags the snapshot installation as
        // incomplete.
        let kept = summary.vote.filter(|own| own.term == vote.term && own.elected).unwrap_or(vote);
        log.save_vote_durably(kept).await
    };
    started.await.map_err(|error| fail_replica(replica, &error))?;
    let state = replica.state.clone();
    match blocking(replica, move || state.install()).await {
        Ok(mut sink) => {
            reservation.into_iter().for_each(|reservation| sink.use_reservation(reservation));
            let applied = Applied { position: Some(head.position), membership: head.membership };
            Ok(IncomingSnapshot {
                transfer,
                next: 0,
                applied,
                last: head.position,
                sink,
                vote,
                last_received_at: replica.node.now(),
            })
        }
        Err(error) => Err(fail_installation(replica, &error)),
    }
}

async fn write_chunk(
    replica: &Replica,
    mut current: IncomingSnapshot,
    chunk: Bytes,
) -> Result<IncomingSnapshot, String> {
    current.next += 1;
    current.last_received_at = replica.node.now();
    replica.leases.start_no_vote_period();
    replica.node.metrics.snapshot_received_bytes.inc_by(chunk.len() as u64);
    blocking(replica, move || current.sink.chunk(chunk).map(|()| current)).await.map_err(|error| match error {
        DiskError::Full { .. } | DiskError::DamagedFile(_) => fail_installation(replica, &error),
        // A chunk that cannot be decoded must not stop the node.
        _ => error.to_string(),
    })
}

/// Appends entries that follow the snapshot's position to the log, where the Raft instance finds them after the
/// installation.
async fn append_entries(
    replica: &Replica,
    current: &mut IncomingSnapshot,
    (previous, count): (LogPosition, u32),
    entries: Bytes,
) -> Result<(), String> {
    let entries = decode_entries(Some(previous), count, entries).map_err(|error| error.to_string())?;
    let last = entries.last().map_or(previous, |entry| entry.log_id.into());
    current.last_received_at = replica.node.now();
    // These entries are a retry, because the response to them was lost.
    if last <= current.last {
        return Ok(());
    }
    if previous != current.last {
        return Err(OUT_OF_ORDER.to_owned());
    }
    current.last = last;
    replica.log().append_durably(&entries).await.map_err(|error| fail_replica(replica, &error))
}

/// Completes the installation: makes the new state durable and starts a Raft instance on it.
async fn finish(replica: &Arc<Replica>, snapshot: IncomingSnapshot) -> Result<(), String> {
    let Some(position) = snapshot.applied.position else { return Err("the snapshot has no position".to_owned()) };
    snapshot.sink.validate().map_err(|error| error.to_string())?;
    if let Err(error) = blocking(replica, move || snapshot.sink.finish(snapshot.applied)).await {
        return Err(fail_installation(replica, &error));
    }
    let log = replica.log();
    log.purge_applied(position);
    // Saving the vote syncs the removal of the marker. A replica that restarted with the marker would vote as if it
    // lacked the entries after the snapshot, so it must not acknowledge them before.
    let synced = async { log.save_vote_durably(log.summary()?.vote.unwrap_or_default()).await };
    synced.await.map_err(|error| fail_replica(replica, &error))?;
    match replica.start().await {
        Ok(()) => {
            replica.node.metrics.snapshots_received.inc();
            Ok(())
        }
        Err(ConsensusError::Disk(error)) => Err(fail_replica(replica, &error)),
        Err(error) => Err(error.to_string()),
    }
}

/// Runs snapshot disk I/O on a blocking thread, so that slow writes and flushes do not delay the tasks that serve
/// clients.
async fn blocking<T: Send + 'static>(
    replica: &Replica,
    work: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
) -> Result<T, DiskError> {
    replica.node.environment.on_disk("install a snapshot", work).await
}

/// Handles an error of the state machine, and returns its message. A full disk or a damaged file fails only this
/// transfer, because the marker in the log keeps the replica waiting for the next one.
fn fail_installation(replica: &Replica, error: &DiskError) -> String {
    let (node, now) = (&replica.node, replica.node.now());
    match error {
        DiskError::Full { .. } => {
            tracing::warn!(replica = replica.id.0, %error, "a snapshot does not fit: free up disk space; will retry");
            node.metrics.snapshots_without_space.inc();
        }
        DiskError::DamagedFile(_) => {
            tracing::warn!(replica = replica.id.0, %error, "a snapshot waits for the removal of a damaged file");
        }
        _ => return fail_replica(replica, error),
    }
    let mut refused = node.snapshots_refused_until.lock();
    refused.retain(|_, until| now < *until);
    refused.insert(replica.id, now + FULL_DISK_RETRY_DELAY);
    error.to_string()
}

/// Reports a disk error during the installation as a fatal failure, which stops the node. Returns the error message.
fn fail_replica(replica: &Replica, error: &DiskError) -> String {
    replica.fail(error.to_string());
    error.to_string()
}
