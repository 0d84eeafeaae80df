//! Handles Raft messages from other replicas.

use crate::{
    LogPosition,
    adapter::{Entry, Instance},
    backpressure, batch,
    encoding::{VoteRecord, encode},
    leader_search,
    node::Node,
    quiescence::{self, AppendHeader},
    replica::{Replica, refuse_early_votes},
    settings::NO_VOTE_MAX,
    snapshot,
    wire::{Request, RequestBody, Response, decode_entries, decode_request},
};
use bytes::Bytes;
use futures::future::join_all;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest};
use stator_environment::{BoxFuture, Handler};
use stator_item::{NodeId, ReplicaId};
use stator_mutants::Mutant;
use std::{sync::Weak, time::Duration};

const STOPPED: &str = "the replica has stopped";

pub(crate) struct RaftHandler(pub(crate) Weak<Node>);

impl Handler for RaftHandler {
    fn handle(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let Some(node) = self.0.upgrade() else {
            return Box::pin(std::future::ready(Err("the node is shutting down".to_owned())));
        };
        node.contacts.record(from, node.now());
        Box::pin(async move {
            let Some(messages) = batch::split(body.clone()) else { return answer(&node, body, false).await };
            let answers = messages.into_iter().map(|message| answer(&node, message, true));
            let answers: Vec<Bytes> = join_all(answers).await.into_iter().map(Result::unwrap_or_default).collect();
            Ok(batch::join(&answers))
        })
    }
}

async fn answer(node: &Node, message: Bytes, is_batched: bool) -> Result<Bytes, String> {
    let (request, rest) = decode_request(&message).map_err(|error| error.to_string())?;
    let Some(replica) = node.replica(ReplicaId(request.to)) else {
        return Err(format!("replica {} is not open on this node", request.to));
    };
    // A restarted replica would not keep a longer period.
    if matches!(request.body, RequestBody::Append { no_vote_ms, .. } if Duration::from_millis(no_vote_ms) > NO_VOTE_MAX)
    {
        return Err("the leader relies on a longer no-vote period than this release supports".to_owned());
    }
    // A heartbeat that waits for the disk must not delay the other responses of its batch. Any other message needs a
    // timeout too, because waiting messages would use up the transport's capacity while the disk hangs.
    let timeout = match is_batched && rest.is_empty() {
        true => Duration::from_millis(node.settings.heartbeat_ms / 2),
        false => 2 * node.timing().message_timeout(),
    };
    let response = async {
        if replica.is_installing() {
            return Box::pin(snapshot::answer_installing(&replica, &request)).await;
        }
        let instance = replica.instance().map_err(|_| STOPPED)?;
        let response = answer_running(&replica, &instance, &request, rest).await?;
        // The log and the no-vote period may already belong to the next instance.
        if instance.context.is_stopped() { Err(STOPPED.to_owned()) } else { Ok(response) }
    };
    let response = node.environment.timeout(timeout, response).await.ok_or("the replica did not respond in time")??;
    Ok(encode(&response))
}

async fn answer_running(
    replica: &Replica,
    instance: &Instance,
    request: &Request,
    rest: Bytes,
) -> Result<Response, String> {
    let vote = request.vote;
    match request.body {
        RequestBody::Append { previous, committed, entries_count, no_vote_ms, is_pipelined } => {
            let entries = decode_entries(previous, entries_count, rest).map_err(|error| error.to_string())?;
            if is_pipelined {
                Box::pin(wait_for_predecessor(replica, instance, previous)).await?;
            }
            // A deposed leader gets no acknowledgement, and must not delay an election.
            if vote.term >= instance.read(|raft| raft.vote.term) {
                replica.leases.record_append(Duration::from_millis(no_vote_ms));
            }
            answer_append(replica, instance, AppendHeader { vote, committed, entries_count }, previous, entries).await
        }
        RequestBody::Vote { last, .. } | RequestBody::PreVote { last } => {
            Box::pin(answer_vote(replica, instance, request, last)).await
        }
        RequestBody::MayCampaign { last } => {
            refuse_early_votes(replica)?;
            wake_successor(replica);
            Ok(if instance.last() >= last { Response::MayCampaign } else { Response::TransferRefused })
        }
        RequestBody::Transfer { target, last } => {
            refuse_early_votes(replica)?;
            if target == replica.id.0 {
                wake_successor(replica);
            }
            let request = TransferLeaderRequest::new(vote.into(), target, last.map(Into::into));
            let result = Box::pin(instance.with_clock(instance.raft.handle_transfer_leader(request))).await;
            Ok(result.map_err(|_| STOPPED)?.map_or(Response::TransferRefused, |()| Response::Transferring))
        }
        RequestBody::Quiesce { last } => Ok(quiescence::quiesce(replica, vote, last)),
        RequestBody::Inquire { last } => Ok(leader_search::answer(replica, vote, last).ok_or(STOPPED)?),
        RequestBody::Term => Ok(Response::Term(instance.read(|raft| raft.vote.term))),
    }
}

/// Waits for the entries before a pipelined append, which has its own task and may have overtaken them. A conflict
/// would make the leader search this log. The wait is short, because other groups share the response.
async fn wait_for_predecessor(
    replica: &Replica,
    instance: &Instance,
    previous: Option<LogPosition>,
) -> Result<(), &'static str> {
    let timeout = Duration::from_millis(replica.node.settings.heartbeat_ms / 2);
    let arrived = replica.node.environment.timeout(timeout, instance.wait_until_written(previous)).await;
    arrived.flatten().ok_or("the entries before this append have not arrived")
}

async fn answer_append(
    replica: &Replica,
    instance: &Instance,
    header: AppendHeader,
    previous: Option<LogPosition>,
    mut entries: Vec<Entry>,
) -> Result<Response, String> {
    let AppendHeader { vote, committed, .. } = header;
    // Refused entries still count as a heartbeat, so that this replica knows where to send commands.
    let unsynced = &replica.node.unsynced;
    let is_refused = !entries.is_empty()
        && (unsynced.is_stalled() || unsynced.is_full() || backpressure::refuses(replica, &entries));
    if is_refused {
        entries.clear();
    }
    let response = append(instance, vote, (previous, entries), committed).await?;
    if !matches!(response, Response::HigherVote(_)) {
        // Use the leader's commit index only once it points to an entry of the leader's own term. Until then, a new
        // leader does not know which entries are committed.
        if let Some(committed) = committed.filter(|committed| committed.term == vote.term) {
            let applied = replica.applied_index();
            replica.catch_up.lock().record_commit_index(committed.index, applied, replica.node.now());
        }
        quiescence::received_append(replica, &header);
    }
    if is_refused && response == Response::Appended {
        return Err("the append was rejected because the disk is stalled or too many log writes are pending".to_owned());
    }
    Ok(response)
}

/// Passes an append to openraft, which responds once the vote and the entries are durable.
pub(crate) async fn append(
    instance: &Instance,
    vote: VoteRecord,
    (previous, entries): (Option<LogPosition>, Vec<Entry>),
    committed: Option<LogPosition>,
) -> Result<Response, String> {
    if !vote.elected || vote.candidate == *instance.raft.node_id() {
        return Err("the sender of the append is not an elected leader".to_owned());
    }
    let positions = previous.into_iter().chain(entries.iter().map(|entry| entry.log_id.into()));
    if !positions.map(|position| position.term).chain([vote.term]).is_sorted() {
        return Err("the terms of the append are out of order".to_owned());
    }
    let (prev_log_id, leader_commit) = (previous.map(Into::into), committed.map(Into::into));
    let request = AppendEntriesRequest { vote: vote.into(), prev_log_id, entries, leader_commit };
    Ok(match instance.raft.append_entries(request).await.map_err(|_| STOPPED)? {
        Ok(_) => Response::Appended,
        Err(AppendError::HigherVote(vote)) => Response::HigherVote(vote.into()),
        Err(AppendError::Conflict { hint, .. }) => {
            Response::Conflict { hint: hint.map(|hint| hint.log_ids.into_iter().map(Into::into).collect()) }
        }
    })
}

/// Handles a request for a vote or a pre-vote, from a candidate whose log ends at `last`.
async fn answer_vote(
    replica: &Replica,
    instance: &Instance,
    Request { vote, body, .. }: &Request,
    last: Option<LogPosition>,
) -> Result<Response, String> {
    // A restarted replica refuses to vote for a while, even for a leadership transfer, because before the restart it
    // may have acknowledged a different leader whose lease is still valid.
    refuse_early_votes(replica)?;
    let (own, for_transfer) =
        (instance.read(|raft| raft.vote), matches!(body, RequestBody::Vote { for_transfer: true, .. }));
    if vote.elected || vote.candidate == replica.id.0 || !replica.leases.may_grant(for_transfer) {
        return Ok(Response::Voted { vote: own, granted: false, last: instance.last() });
    }
    // A transfer means that the leases of all earlier terms have ended, whichever leader this replica knows.
    let leadership_transfer_from = for_transfer.then(|| own.into());
    let request = VoteRequest { vote: (*vote).into(), last_log_id: last.map(Into::into), leadership_transfer_from };
    let response = if matches!(body, RequestBody::PreVote { .. }) {
        instance.raft.pre_vote(request).await
    } else {
        instance.raft.vote(request).await
    };
    let response = response.map_err(|_| STOPPED)?;
    // Check again, because this replica may have renewed its lease and stepped down while the request was queued.
    let granted = response.vote_granted && replica.leases.may_grant(for_transfer);
    Ok(Response::Voted { vote: response.vote.into(), granted, last: response.last_log_id.map(Into::into) })
}

/// Wakes the target of a leadership transfer. The old leader no longer sends heartbeats, so the target's Raft timers
/// must run, in case a message of the transfer is lost.
fn wake_successor(replica: &Replica) {
    if !stator_mutants::is(Mutant::SuccessorStaysQuiescent) {
        quiescence::wake(replica);
    }
}
