//! Receives a snapshot, on a follower.

use super::PIECE_DEADLINE;
use crate::{
    Applied, ConsensusError, LogPosition, SnapshotSink,
    encoding::{VoteRecord, encode},
    node::Node,
    raft_types::position,
    replica::{Core, Replica, applied_of},
    runtime,
    wire::{
        Place, SnapshotBody, SnapshotHead, SnapshotRequest, SnapshotResponse, decode_entries, decode_snapshot_request,
        head_is_valid, split_piece,
    },
};
use bytes::Bytes;
use stator_environment::{BoxFuture, DiskError, Handler};
use stator_item::{NodeId, ReplicaId};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

/// A snapshot of which some pieces have come.
pub(crate) struct Incoming {
    transfer: u64,
    next: u64,
    applied: Applied,
    /// The last entry that has come, in the snapshot or after it.
    last: LogPosition,
    sink: Box<dyn SnapshotSink>,
    /// The vote of the leader that sends it.
    vote: VoteRecord,
    /// When its last piece came, on the elapsed clock.
    heard_at: Duration,
}

impl Incoming {
    /// Whether the snapshot was given up, as another message of `leader` shows.
    pub(crate) fn broke_off(&self, leader: VoteRecord, now: Duration) -> bool {
        self.vote != leader || now > self.heard_at + IDLE_MAX
    }
}

/// After this time without a piece the sender has to begin again. Long enough for its second attempt at a piece.
const IDLE_MAX: Duration = PIECE_DEADLINE.saturating_mul(2);

const NOT_NEXT: &str = "this is not what comes next of the snapshot";

pub(crate) struct SnapshotMessages(pub(crate) Weak<Node>);

impl Handler for SnapshotMessages {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let Some(node) = self.0.upgrade() else {
            return Box::pin(std::future::ready(Err("the node is closing".to_owned())));
        };
        Box::pin(runtime::scope(node.environment.clone(), async move { Ok(encode(&answer(&node, body).await?)) }))
    }
}

async fn answer(node: &Node, body: Bytes) -> Result<SnapshotResponse, String> {
    let (request, rest) = decode_snapshot_request(&body).map_err(|error| error.to_string())?;
    let Some(replica) = node.replica(ReplicaId(request.to)) else {
        return Err(format!("replica {} is not open here", request.to));
    };
    let mut incoming = replica.incoming.lock().await;
    let SnapshotRequest { vote, body, .. } = request;
    match body {
        SnapshotBody::Offer { position } => judge(&replica, vote, position),
        SnapshotBody::Entries { transfer, previous, count } => {
            let current = incoming.as_mut().filter(|current| current.transfer == transfer).ok_or(NOT_NEXT)?;
            take_entries(&replica, current, (previous, count), rest).await?;
            Ok(SnapshotResponse::Wanted)
        }
        // The answer to the piece was lost.
        SnapshotBody::Piece { transfer, number, .. }
            if incoming.as_ref().is_some_and(|current| current.transfer == transfer && number < current.next) =>
        {
            Ok(SnapshotResponse::Wanted)
        }
        SnapshotBody::Piece { transfer, number, place } => {
            let (last, piece) = split_piece(rest).map_err(|error| error.to_string())?;
            if let Place::First(head) = place {
                match judge(&replica, vote, head.position)? {
                    SnapshotResponse::Wanted => {}
                    answer => return Ok(answer),
                }
                *incoming = None;
                *incoming = Some(begin(&replica, vote, transfer, head).await?);
            }
            let current = incoming.take_if(|current| current.transfer == transfer && current.next == number);
            let current = take_piece(&replica, current.ok_or(NOT_NEXT)?, piece).await?;
            if !last {
                *incoming = Some(current);
                return Ok(SnapshotResponse::Wanted);
            }
            finish(&replica, current).await?;
            Ok(SnapshotResponse::Has)
        }
    }
}

/// Whether to take a snapshot of this leader at this position.
fn judge(replica: &Replica, vote: VoteRecord, position: LogPosition) -> Result<SnapshotResponse, String> {
    if !vote.elected {
        return Err("only a leader sends snapshots".to_owned());
    }
    let log = replica.log().summary().map_err(|error| error.to_string())?;
    if let Some(mine) = log.vote
        && mine.term > vote.term
    {
        return Ok(SnapshotResponse::HigherVote(mine));
    }
    if replica.is_installing() {
        // A log cannot begin before what was purged of it.
        let behind = log.purged.is_some_and(|(index, _)| index > position.index);
        return if behind {
            Err("the snapshot is older than the last one".to_owned())
        } else {
            Ok(SnapshotResponse::Wanted)
        };
    }
    match replica.look(applied_of) {
        Some(applied) if applied >= Some(position) => Ok(SnapshotResponse::Has),
        Some(_) => Ok(SnapshotResponse::Wanted),
        None => Err("the replica is closed".to_owned()),
    }
}

/// Stops the core and wipes log and state.
async fn begin(
    replica: &Arc<Replica>,
    vote: VoteRecord,
    transfer: u64,
    head: SnapshotHead,
) -> Result<Incoming, String> {
    if !head_is_valid(&head) {
        return Err("the snapshot's members make no sense".to_owned());
    }
    if !replica.is_installing() {
        replica.stop(Core::Installing).await;
    }
    // The core may have promised a leader not to vote.
    replica.begin_no_vote_time();
    let log = replica.log();
    let begun = async {
        let summary = log.summary()?;
        log.begin_install(head.position)?;
        // Saving a vote waits for the disk, which makes the mark before it durable as well.
        let kept = summary.vote.filter(|mine| mine.term == vote.term && mine.elected).unwrap_or(vote);
        log.save_vote_record(kept).await?;
        let state = replica.state.clone();
        blocking(replica, move || state.install()).await
    };
    match begun.await {
        Ok(sink) => {
            let applied = Applied { position: Some(head.position), membership: head.membership };
            Ok(Incoming { transfer, next: 0, applied, last: head.position, sink, vote, heard_at: replica.node.now() })
        }
        Err(error) => Err(give_up(replica, &error)),
    }
}

async fn take_piece(replica: &Replica, mut current: Incoming, piece: Bytes) -> Result<Incoming, String> {
    current.next += 1;
    current.heard_at = replica.node.now();
    replica.begin_no_vote_time();
    blocking(replica, move || current.sink.chunk(piece).map(|()| current)).await.map_err(|error| error.to_string())
}

/// Adds entries to the log behind the snapshot's position. The core that starts over the snapshot finds them there.
async fn take_entries(
    replica: &Replica,
    current: &mut Incoming,
    (previous, count): (LogPosition, u32),
    entries: Bytes,
) -> Result<(), String> {
    let entries = decode_entries(Some(previous), count, entries).map_err(|error| error.to_string())?;
    let last = entries.last().map_or(previous, |entry| position(&entry.log_id));
    current.heard_at = replica.node.now();
    // The answer to these entries was lost.
    if last <= current.last {
        return Ok(());
    }
    if previous != current.last {
        return Err(NOT_NEXT.to_owned());
    }
    current.last = last;
    replica.log().append_durably(entries).await.map_err(|error| give_up(replica, &error))
}

/// Makes the new state durable and starts a core over it.
async fn finish(replica: &Arc<Replica>, whole: Incoming) -> Result<(), String> {
    let Some(position) = whole.applied.position else { return Err("the snapshot has no position".to_owned()) };
    if let Err(error) = blocking(replica, move || whole.sink.finish(whole.applied)).await {
        return Err(give_up(replica, &error));
    }
    replica.log().purge_applied(position);
    match replica.start().await {
        Ok(()) => {
            replica.node.metrics.snapshots_received.inc();
            Ok(())
        }
        Err(ConsensusError::Disk(error)) => Err(give_up(replica, &error)),
        Err(error) => Err(error.to_string()),
    }
}

/// Writes and flushes of a snapshot take long, and must not hold up the tasks that serve clients.
async fn blocking<T: Send + 'static>(
    replica: &Replica,
    work: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
) -> Result<T, DiskError> {
    replica.node.environment.on_disk("install a snapshot", work).await
}

/// A disk that fails here fails for good: the node has to stop.
fn give_up(replica: &Replica, error: &DiskError) -> String {
    replica.fail(error.to_string());
    error.to_string()
}
