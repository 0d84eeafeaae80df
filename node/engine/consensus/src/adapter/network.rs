//! openraft's network traits. Appends join the node's [rounds](crate::driver), and other requests are sent alone.
//!
//! openraft does not cancel a request at its timeout, so each one has a deadline of ours.

use super::{Context, Types, pipeline::Pipeline, types::Vote};
use crate::{
    Member,
    driver::Event,
    encoding::VoteRecord,
    replica::Replica,
    send::{self, AppendKind},
    snapshot::{self, SendError},
    wire::{Request, RequestBody, Response},
};
use futures::{Stream, StreamExt, stream};
use openraft::{
    LogIdOptionExt, RaftNetworkFactory, RaftNetworkV2,
    alias::SnapshotOf,
    base::{BoxFuture, BoxStream},
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use stator_environment::DiskError;
use stator_item::{NodeId, ReplicaId};
use std::sync::{Arc, atomic::Ordering};

pub(super) type Append = AppendEntriesRequest<Types>;
pub(super) type RpcResult<T> = Result<T, RPCError<Types>>;

pub(super) struct Links(pub(super) Arc<Context>);

/// Sends one replica's requests to another member.
pub(super) struct Link {
    context: Arc<Context>,
    to: Member,
    is_for_heartbeats: bool,
    /// The vote of the last append, if that has failed.
    failed: Mutex<Option<Vote>>,
}

/// Returns the error after which openraft waits for a heartbeat interval before it retries.
fn unreachable<E: From<Unreachable<Types>>>(reason: impl ToString) -> E {
    Unreachable::from_string(reason).into()
}

impl RaftNetworkFactory<Types> for Links {
    type Network = Link;

    async fn new_client(&mut self, id: u64, node: &u64) -> Link {
        Link {
            context: self.0.clone(),
            to: (ReplicaId(id), NodeId(*node)),
            is_for_heartbeats: false,
            failed: Mutex::default(),
        }
    }

    async fn new_heartbeat_client(&mut self, id: u64, node: &u64) -> Link {
        Link { is_for_heartbeats: true, ..self.new_client(id, node).await }
    }
}

impl Link {
    fn replica(&self) -> Result<Arc<Replica>, Unreachable<Types>> {
        self.context.replica().ok_or_else(|| unreachable("the replica has stopped"))
    }

    pub(super) fn is_distant(&self) -> bool {
        !self.context.node.timing().distance.is_zero()
    }

    fn header(&self, append: &Append, is_pipelined: bool) -> Request {
        let (previous, committed) = (append.prev_log_id.map(Into::into), append.leader_commit.map(Into::into));
        let (entries_count, no_vote) = (append.entries.len() as u32, self.context.node.timing().no_vote());
        let no_vote_ms = no_vote.as_millis() as u64;
        let body = RequestBody::Append { previous, committed, entries_count, no_vote_ms, is_pipelined };
        Request { to: self.to.0.0, vote: append.vote.into(), body }
    }

    /// Sends an append behind `bytes_ahead` bytes of entries that are in flight. The first of a stream may be a probe.
    pub(super) async fn append(
        &self,
        append: Append,
        is_first: bool,
        bytes_ahead: usize,
    ) -> RpcResult<AppendResult<Types>> {
        let (replica, previous, last) = (self.replica()?, append.prev_log_id, append.last_log_id());
        // openraft postpones a purge while a follower is being sent those entries, so a slow one could fill the disk.
        if !append.entries.is_empty() && previous.next_index() < self.context.purge_end.load(Ordering::Relaxed) {
            return Err(unreachable("the entries are being purged"));
        }
        let kind = match is_first {
            _ if self.is_for_heartbeats => AppendKind::Heartbeat,
            true => AppendKind::CatchUp,
            false => AppendKind::Entries,
        };
        let header = self.header(&append, bytes_ahead > 0);
        match (send::append(&replica, self.to.1, (kind, bytes_ahead), header, append.entries).await, previous) {
            (Some(Response::Appended), _) => Ok(Ok(last)),
            (Some(Response::Conflict { hint }), Some(log_id)) => {
                let hint = hint.map(|hint| ConflictHint::new(hint.into_iter().map(Into::into).collect()));
                Ok(Err(AppendError::Conflict { log_id, hint }))
            }
            (Some(Response::HigherVote(vote)), _) => Ok(Err(AppendError::HigherVote(higher_vote(&replica, vote)))),
            (Some(Response::NeedsSnapshot), _) if !self.is_for_heartbeats => {
                Box::pin(replica.instance().map_err(unreachable::<RPCError<_>>)?.force_snapshots()).await;
                Err(unreachable("the follower needs a snapshot"))
            }
            _ => Err(unreachable("the append was refused or has timed out")),
        }
    }

    pub(super) fn send_commit_notice(&self, append: &Append, is_pipelined: bool) {
        let notice = Event::CommitNotice(self.context.partition, self.to.1, self.header(append, is_pipelined));
        self.context.node.notify_driver(notice);
    }

    pub(super) fn record_result(&self, vote: Vote, has_failed: bool) {
        *self.failed.lock() = (has_failed && !self.is_for_heartbeats).then_some(vote);
    }

    /// Returns whether the follower responds again after a failure. Until then no entries are read for it.
    async fn is_reachable(&self) -> bool {
        let failed = *self.failed.lock();
        let (Some(vote), Ok(replica)) = (failed, self.replica()) else { return true };
        let empty = self.header(&Append { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None }, false);
        send::append(&replica, self.to.1, (AppendKind::CatchUp, 0), empty, Vec::new()).await.is_some()
    }

    async fn request_vote(&self, vote: Vote, body: RequestBody) -> RpcResult<VoteResponse<Types>> {
        let (replica, node) = (self.replica()?, &self.context.node);
        // A candidate votes for itself, so the no-vote period applies.
        if !replica.leases.may_grant(matches!(body, RequestBody::Vote { for_transfer: true, .. })) {
            return Err(unreachable("a lease may still be valid"));
        }
        match node.request(self.to, vote.into(), body, node.timing().message_timeout()).await {
            Ok(Response::Voted { vote, granted, last }) => {
                Ok(VoteResponse::new(Vote::from(vote), last.map(Into::into), granted))
            }
            _ => Err(unreachable("the vote request was refused or has timed out")),
        }
    }
}

/// Converts the vote in a response. openraft would take office without an election if it named this replica as elected.
fn higher_vote(replica: &Replica, vote: VoteRecord) -> Vote {
    VoteRecord { elected: vote.elected && vote.candidate != replica.id.0, ..vote }.into()
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = ();

    async fn append_entries(&mut self, append: Append, _: RPCOption) -> RpcResult<AppendResult<Types>> {
        self.append(append, true, 0).await
    }

    fn stream_append<'s, S: Stream<Item = Append> + Send + Unpin + 'static>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<Types>>>>> {
        Box::pin(async move {
            if !self.is_reachable().await {
                return Err(unreachable("the follower does not respond"));
            }
            let responses = stream::unfold(Pipeline::new(self, requests), |mut pipeline| async move {
                Some((pipeline.next_response().await?, pipeline))
            });
            Ok(responses.boxed())
        })
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> RpcResult<VoteResponse<Types>> {
        let (last, for_transfer) = (request.last_log_id.map(Into::into), request.leadership_transfer_from.is_some());
        self.request_vote(request.vote, RequestBody::Vote { last, for_transfer }).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> RpcResult<VoteResponse<Types>> {
        let (node, voted_at) = (&self.context.node, *self.context.voted_at.lock());
        // Votes wait for the voters' disks but pre-votes do not, so an early retry would always start a new term.
        if voted_at.is_some_and(|at| node.now() < at + node.timing().quorum_timeout()) {
            return Err(unreachable("an election is in progress"));
        }
        self.request_vote(request.vote, RequestBody::PreVote { last: request.last_log_id.map(Into::into) }).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        let (node, vote) = (&self.context.node, VoteRecord::from(*request.from_leader()));
        // openraft may have been elected again before it took the call from its queue.
        if !self.replica()?.leases.is_transferring(vote.term) {
            return Err(unreachable("the leases of this term have not been given up"));
        }
        let (target, last) = (*request.to_node_id(), request.last_log_id().map(|last| (*last).into()));
        let body = RequestBody::Transfer { target, last };
        match node.request(self.to, vote, body, node.timing().message_timeout()).await {
            Ok(Response::Transferring) => Ok(Ok(())),
            _ => Err(unreachable("the transfer was refused or has timed out")),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, ()>,
        cancelled: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let replica = self.replica()?;
        let position = snapshot.meta.last_log_id.expect("a snapshot should have a position").into();
        let sent = tokio::select! {
            biased;
            closed = cancelled => return Err(closed.into()),
            sent = Box::pin(snapshot::send(&replica, self.to, vote.into(), position)) => sent,
        };
        let reason = match sent {
            Ok(()) => return Ok(SnapshotResponse::new(vote)),
            // openraft takes any other vote for an acknowledgement.
            Err(SendError::HigherVote(higher)) if higher.term > vote.leader_id.term => {
                return Ok(SnapshotResponse::new(higher_vote(&replica, higher)));
            }
            Err(SendError::HigherVote(other)) => format!("unexpected vote {other:?}"),
            Err(SendError::Failed(reason)) => reason,
            // The node transfers the leadership once it has verified the file.
            Err(SendError::Disk(DiskError::DamagedFile(reason))) => reason,
            Err(SendError::Disk(error)) => {
                self.context.fail(&error);
                error.to_string()
            }
        };
        tracing::debug!(replica = replica.id.0, to = self.to.0.0, reason, "failed to send a snapshot; will retry");
        Err(unreachable(reason))
    }
}
