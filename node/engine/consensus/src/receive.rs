//! Handles Raft messages from other replicas.

use crate::{
    Leadership, LogPosition,
    encoding::{VoteRecord, encode},
    heartbeats, leader_search,
    node::Node,
    quiescence::{self, AppendHeader},
    raft_types::{log_id, position},
    replica::{Replica, Running},
    runtime, snapshot,
    wire::{Request, RequestBody, Response, decode_entries, decode_request},
};
use bytes::Bytes;
use futures::future::join_all;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse};
use stator_environment::{BoxFuture, Handler};
use stator_item::{NodeId, ReplicaId};
use stator_mutants::Mutant;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

pub(crate) struct RaftHandler(pub(crate) Weak<Node>);

impl Handler for RaftHandler {
    fn handle(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let Some(node) = self.0.upgrade() else {
            return Box::pin(std::future::ready(Err("the node is shutting down".to_owned())));
        };
        Box::pin(runtime::scope(node.environment.clone(), async move {
            match heartbeats::split(body.clone()) {
                Some(messages) => Ok(answer_batch(&node, from, messages).await),
                None => Ok(encode(&answer(&node, from, body).await?)),
            }
        }))
    }
}

/// Handles a batch of heartbeats. A replica that is too slow gets an empty response, so that it does not delay the
/// responses of the others.
async fn answer_batch(node: &Node, from: NodeId, messages: Vec<Bytes>) -> Bytes {
    let timeout = Duration::from_millis(node.settings.heartbeat_ms / 2);
    let answers = messages.into_iter().map(|message| async {
        match node.environment.timeout(timeout, answer(node, from, message)).await {
            Some(Ok(response)) => encode(&response),
            Some(Err(_)) | None => Bytes::new(),
        }
    });
    heartbeats::join(&join_all(answers).await)
}

async fn answer(node: &Node, from: NodeId, body: Bytes) -> Result<Response, String> {
    let (request, rest) = decode_request(&body).map_err(|error| error.to_string())?;
    let Some(replica) = node.replica(ReplicaId(request.to)) else {
        return Err(format!("replica {} is not open on this node", request.to));
    };
    if replica.is_installing() {
        return snapshot::answer_installing(&replica, &request).await;
    }
    if let RequestBody::Inquire { last } = request.body {
        // A replica that has dropped its openraft instance is never the leader, so it can respond without starting a
        // new instance.
        let running = replica.running();
        let answer = running.map(|running| leader_search::answer(&replica, &running, request.vote, last));
        return Ok(answer.unwrap_or(Response::NotLeading));
    }
    let running = replica.ensure_core().await.map_err(|error| error.to_string())?;
    if let RequestBody::Append { committed, entries_count, .. } = request.body {
        let is_stalled = node.unsynced.is_stalled();
        record_leader_contact(&replica, (request.vote, from), committed, is_stalled);
        if entries_count > 0 && (is_stalled || node.unsynced.is_full()) {
            return Err(
                "the append was rejected because the disk is stalled or too many log writes are pending".to_owned()
            );
        }
    }
    // Use a timeout, because a Raft core that is blocked on the disk never responds, and the waiting messages would use
    // up the capacity for other messages.
    let answer = answer_running(&replica, &running, request, rest);
    let answer = node.environment.timeout(2 * node.settings.message_timeout(), answer).await;
    answer.unwrap_or_else(|| Err("the replica did not respond in time".to_owned()))
}

/// Records the leader and commit index from an append request, without waiting for the Raft core.
fn record_leader_contact(
    replica: &Replica,
    (vote, from): (VoteRecord, NodeId),
    committed: Option<LogPosition>,
    is_stalled: bool,
) {
    let known_term = replica.leadership.borrow().term;
    // Use the leader's commit index only once it points to an entry of the leader's own term. Until then, a new leader
    // does not know which entries are committed.
    if let Some(committed) = committed.filter(|committed| committed.term == vote.term && vote.term >= known_term) {
        let applied = replica.applied_index();
        replica.catch_up.lock().record_commit_index(committed.index, applied, replica.node.now());
    }
    // If the disk is stalled, publish the new leader directly. The Raft core reports a new leader only after saving the
    // vote, and until then commands would go to the old leader.
    if is_stalled && vote.term > known_term {
        replica.publish(Leadership { term: vote.term, leader: Some((ReplicaId(vote.candidate), from)), leads: false });
    }
}

async fn answer_running(
    replica: &Arc<Replica>,
    running: &Running,
    request: Request,
    rest: Bytes,
) -> Result<Response, String> {
    let vote = request.vote.vote();
    match request.body {
        RequestBody::Append { previous, committed, entries_count } => {
            let entries = decode_entries(previous, entries_count, rest).map_err(|error| error.to_string())?;
            let answer = append(
                running,
                AppendEntriesRequest {
                    vote,
                    prev_log_id: previous.map(log_id),
                    entries,
                    leader_commit: committed.map(log_id),
                },
            )
            .await?;
            // Wake the replica only after the Raft core has processed the append. An earlier tick would see an expired
            // election timeout and start an election.
            if !matches!(answer, Response::HigherVote(_)) {
                quiescence::received_append(
                    replica,
                    running,
                    AppendHeader { vote: request.vote, committed, entries_count },
                );
            }
            Ok(answer)
        }
        RequestBody::Vote { last, for_transfer } => {
            // A restarted replica refuses to vote for a while, even for a leadership transfer, because before the
            // restart it may have acknowledged a different leader whose lease is still valid.
            refuse_early_votes(replica)?;
            let request = VoteRequest { vote, last_log_id: last.map(log_id), leadership_transfer: for_transfer };
            answer_vote(replica, running, request).await
        }
        RequestBody::PreVote { last } => {
            refuse_early_votes(replica)?;
            let request = VoteRequest::new(vote, last.map(log_id));
            running.raft.pre_vote(request).await.map(voted).map_err(|error| error.to_string())
        }
        RequestBody::MayCampaign { last } => {
            refuse_early_votes(replica)?;
            wake_successor(replica, running);
            // openraft rejects a leadership transfer unless the running openraft instance wrote the last log entry
            // itself. Entries written before that instance started do not count.
            let written = running.raft.watch_log_progress().get().and_then(|point| point.last_log_id);
            let is_ready = written.as_ref().map(position) >= last;
            Ok(if is_ready { Response::MayCampaign } else { Response::TransferRefused })
        }
        RequestBody::Transfer { target, last } => {
            refuse_early_votes(replica)?;
            if target == replica.id.0 {
                wake_successor(replica, running);
            }
            let request = TransferLeaderRequest::new(vote, target, last.map(log_id));
            match running.raft.handle_transfer_leader(request).await {
                Ok(Ok(())) => Ok(Response::Transferring),
                Ok(Err(_)) => Ok(Response::TransferRefused),
                Err(error) => Err(error.to_string()),
            }
        }
        RequestBody::Quiesce { last } => Ok(quiescence::quiesce(replica, running, request.vote, last)),
        RequestBody::Inquire { last } => Ok(leader_search::answer(replica, running, request.vote, last)),
    }
}

async fn answer_vote(
    replica: &Arc<Replica>,
    running: &Running,
    request: VoteRequest<crate::raft_types::Types>,
) -> Result<Response, String> {
    let answer = running.raft.vote(request).await.map(voted).map_err(|error| error.to_string())?;
    // The vote request may have deposed the group's leader, and the candidate may still lose the election. This replica
    // must therefore search for a leader itself.
    if replica.quiescence.is_quiescent() {
        leader_search::forget_leader(replica);
    }
    Ok(answer)
}

/// Wakes the target of a leadership transfer. The old leader no longer sends heartbeats and never starts an election.
/// So the target's Raft timers must run, in case a message of the transfer is lost.
fn wake_successor(replica: &Replica, running: &Running) {
    if !stator_mutants::is(Mutant::SuccessorStaysQuiescent) {
        quiescence::wake(replica, running);
    }
}

async fn append(
    running: &Running,
    request: AppendEntriesRequest<crate::raft_types::Types>,
) -> Result<Response, String> {
    match running.raft.append_entries(request).await.map_err(|error| error.to_string())? {
        AppendEntriesResponse::Success => Ok(Response::Appended),
        AppendEntriesResponse::Conflict => Ok(Response::Conflict),
        AppendEntriesResponse::HigherVote(vote) => Ok(Response::HigherVote(VoteRecord::of(&vote))),
        AppendEntriesResponse::PartialSuccess(_) => Err("only some of the entries were appended".to_owned()),
    }
}

fn voted(response: VoteResponse<crate::raft_types::Types>) -> Response {
    let last: Option<LogPosition> = response.last_log_id.as_ref().map(position);
    Response::Voted { vote: VoteRecord::of(&response.vote), granted: response.vote_granted, last }
}

pub(crate) fn refuse_early_votes(replica: &Replica) -> Result<(), String> {
    if replica.may_vote() { Ok(()) } else { Err("the replica has just started and does not vote yet".to_owned()) }
}
