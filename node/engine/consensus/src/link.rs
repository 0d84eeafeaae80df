//! Implements openraft's network traits. Each message to another replica is one call on the node's network.

use crate::{
    check_quorum, commit_notices,
    encoding::{VoteRecord, encode},
    heartbeats,
    node::Node,
    raft_types::{RaftVote, Types, log_id, position},
    snapshot,
    state::LockedStateMachine,
    wire::{Request, RequestBody, Response, encode_append},
};
use bytes::Bytes;
use futures::{FutureExt, Stream};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{RPCOption, RPCTypes, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderError,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use stator_environment::Service;
use stator_format::decode;
use stator_item::{NodeId, ReplicaId};
use std::{
    future::Future,
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

/// Factory for the links from one replica to the other members of its group.
pub(crate) struct LinkFactory {
    /// A weak reference, so that an openraft instance that is shutting down does not keep its node alive.
    node: Weak<Node>,
    from: ReplicaId,
}

impl LinkFactory {
    pub(crate) fn new(node: &Arc<Node>, from: ReplicaId) -> LinkFactory {
        LinkFactory { node: Arc::downgrade(node), from }
    }

    fn link(&self, target: u64, node: u64, kind: MessageKind) -> Link {
        Link { node: self.node.clone(), from: self.from, to: ReplicaId(target), to_node: NodeId(node), kind }
    }
}

impl RaftNetworkFactory<Types> for LinkFactory {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &u64) -> Link {
        self.link(target, *node, MessageKind::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &u64) -> Link {
        self.link(target, *node, MessageKind::Heartbeats)
    }
}

/// The kind of messages that a link carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MessageKind {
    Entries,
    Heartbeats,
}

/// The connection from one replica to another.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) node: Weak<Node>,
    pub(crate) from: ReplicaId,
    pub(crate) to: ReplicaId,
    pub(crate) to_node: NodeId,
    kind: MessageKind,
}

type RpcResult<T> = Result<T, RPCError<Types>>;

fn unreachable(reason: impl ToString) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

/// Returns the error for a response whose type does not match the request.
fn unexpected(response: &Response) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(format!("unexpected response {response:?}")))
}

impl Link {
    pub(crate) fn node(&self) -> RpcResult<Arc<Node>> {
        self.node.upgrade().ok_or_else(|| unreachable("this node is shutting down"))
    }

    fn request(&self, vote: &RaftVote, body: RequestBody) -> Request {
        Request { to: self.to.0, vote: VoteRecord::of(vote), body }
    }

    async fn call(&self, action: RPCTypes, message: Bytes, deadline: Duration) -> RpcResult<Response> {
        let node = self.node()?;
        let answer = match self.kind {
            MessageKind::Entries => node.call(self.to_node, Service::Raft, message, deadline).await,
            MessageKind::Heartbeats => heartbeats::send(&node, self.to_node, message).await,
        };
        let answer = answer.map_err(|error| match error {
            stator_environment::NetworkError::TimedOut(_) => {
                RPCError::Timeout(Timeout { action, id: self.from.0, target: self.to.0, timeout: deadline })
            }
            error => unreachable(error),
        })?;
        decode(&answer).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    async fn request_vote(
        &self,
        action: RPCTypes,
        vote: &RaftVote,
        body: RequestBody,
    ) -> RpcResult<VoteResponse<Types>> {
        let deadline = self.node()?.settings.message_timeout();
        match self.call(action, encode(&self.request(vote, body)), deadline).await? {
            Response::Voted { vote, granted, last } => {
                Ok(VoteResponse { vote: vote.vote(), vote_granted: granted, last_log_id: last.map(log_id) })
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Implements check-quorum. If no majority responds to this leader, sends only a reachability probe instead of the
    /// append, and returns an error.
    async fn check_quorum(&self, node: &Node, vote: &RaftVote) -> RpcResult<()> {
        let Some(replica) = node.replica(self.from).filter(|replica| check_quorum::has_failed(replica)) else {
            return Ok(());
        };
        check_quorum::probe(&replica, self.to, self.to_node, VoteRecord::of(vote)).await;
        match check_quorum::has_failed(&replica) {
            true => Err(unreachable("the leader has had no response from a majority within the election timeout")),
            false => Ok(()),
        }
    }

    /// Requests a full log purge because the receiver needs a snapshot. openraft sends a snapshot only if the entries
    /// that the receiver lacks have been purged.
    fn purge_for_snapshot(&self) -> RPCError<Types> {
        if let Some(replica) = self.node.upgrade().and_then(|node| node.replica(self.from)) {
            replica.purge_all.store(true, Ordering::Relaxed);
        }
        unreachable("the receiver has an incomplete snapshot and needs a new one")
    }
}

impl commit_notices::Append for AppendEntriesRequest<Types> {
    fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Arc<LockedStateMachine>;

    // Keep only one append in flight per follower. Pipelining would gain little, because entries that arrive in the
    // meantime are batched into the next append. Also, responses to two identical appends would be indistinguishable,
    // so the lease could start from the wrong send time.
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<StreamAppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        match self.node() {
            Ok(node) => {
                let requests = Box::pin(commit_notices::coalesce(requests, node.environment.clone()));
                stream_append_sequential(self, requests, option)
            }
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<Types>> {
        let node = self.node()?;
        self.check_quorum(&node, &request.vote).await?;
        let body = RequestBody::Append {
            previous: request.prev_log_id.as_ref().map(position),
            committed: request.leader_commit.as_ref().map(position),
            // The cast is safe, because openraft's `max_payload_entries` bounds the count.
            entries_count: request.entries.len() as u32,
        };
        let message = encode_append(&self.request(&request.vote, body), &request.entries);
        let deadline = match request.entries.is_empty() {
            true => option.hard_ttl(),
            false => node.settings.append_timeout(message.len()),
        };
        match self.call(RPCTypes::AppendEntries, message, deadline).await? {
            Response::Appended => Ok(AppendEntriesResponse::Success),
            // Ignore a log conflict if the append starts at the first entry, because reporting that conflict would
            // crash openraft.
            Response::Conflict if request.prev_log_id.is_some() => Ok(AppendEntriesResponse::Conflict),
            Response::HigherVote(vote) => Ok(AppendEntriesResponse::HigherVote(vote.vote())),
            Response::NeedsSnapshot => Err(self.purge_for_snapshot()),
            other => Err(unexpected(&other)),
        }
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _option: RPCOption) -> RpcResult<VoteResponse<Types>> {
        let last = request.last_log_id.as_ref().map(position);
        let body = RequestBody::Vote { last, for_transfer: request.leadership_transfer };
        self.request_vote(RPCTypes::Vote, &request.vote, body).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, _option: RPCOption) -> RpcResult<VoteResponse<Types>> {
        let body = RequestBody::PreVote { last: request.last_log_id.as_ref().map(position) };
        self.request_vote(RPCTypes::Vote, &request.vote, body).await
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: SnapshotOf<Types, Arc<LockedStateMachine>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = snapshot::send(self, VoteRecord::of(&vote), snapshot);
        futures::select_biased! {
            closed = Box::pin(cancel).fuse() => Err(StreamingError::Closed(closed)),
            sent = Box::pin(sent).fuse() => Ok(SnapshotResponse::new(sent?.vote())),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        let last = request.last_log_id().map(position);
        let body = RequestBody::Transfer { target: *request.to_node_id(), last };
        let message = encode(&self.request(request.from_leader(), body));
        let deadline = self.node()?.settings.message_timeout();
        match self.call(RPCTypes::TransferLeader, message, deadline).await? {
            Response::Transferring => Ok(Ok(())),
            Response::TransferRefused => {
                Ok(Err(TransferLeaderError::LogNotFlushed { expected: request.last_log_id().copied(), actual: None }))
            }
            other => Err(unexpected(&other)),
        }
    }
}
