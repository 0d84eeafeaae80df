//! Handles Raft messages from other replicas.

use crate::{
    LogPosition, batch,
    encoding::{Entry, VoteRecord, encode},
    leader_search,
    node::Node,
    quiescence::{self, AppendHeader},
    raft::{Raft, Reply},
    replica::Replica,
    snapshot,
    wire::{Request, RequestBody, Response, decode_entries, decode_request},
};
use bytes::Bytes;
use futures::future::join_all;
use stator_environment::{BoxFuture, Handler};
use stator_item::{NodeId, ReplicaId};
use stator_mutants::Mutant;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

const STOPPED: &str = "the replica has stopped";
/// Interval at which the target of a leadership transfer checks whether the leader's last entries have arrived.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(crate) struct RaftHandler(pub(crate) Weak<Node>);

impl Handler for RaftHandler {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let Some(node) = self.0.upgrade() else {
            return Box::pin(std::future::ready(Err("the node is shutting down".to_owned())));
        };
        Box::pin(async move {
            let Some(messages) = batch::split(body.clone()) else { return answer(&node, body, false).await };
            let answers = messages.into_iter().map(async |message| answer(&node, message, true).await);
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
    // A heartbeat that waits for the disk must not delay the other responses of its batch. Any other message needs a
    // timeout too, because waiting messages would use up the transport's capacity while the disk hangs.
    let timeout = match is_batched && rest.is_empty() {
        true => Duration::from_millis(node.settings.heartbeat_ms / 2),
        false => 2 * node.settings.message_timeout(),
    };
    let response = async {
        if replica.is_installing() {
            return Box::pin(snapshot::answer_installing(&replica, &request)).await;
        }
        let Reply { response, durable } = answer_running(&replica, &request, rest).await?;
        if let Some(durable) = durable {
            durable.await.map_err(|_| STOPPED)?;
        }
        Ok(response)
    };
    let response = node.environment.timeout(timeout, response).await.ok_or("the replica did not respond in time")??;
    Ok(encode(&response))
}

async fn answer_running(replica: &Arc<Replica>, request: &Request, rest: Bytes) -> Result<Reply, String> {
    let vote = request.vote;
    let response = match request.body {
        RequestBody::Append { previous, committed, entries_count } => {
            let entries = decode_entries(previous, entries_count, rest).map_err(|error| error.to_string())?;
            return append(replica, AppendHeader { vote, committed, entries_count }, previous, &entries);
        }
        RequestBody::Vote { last, for_transfer } => {
            // A restarted replica refuses to vote for a while, even for a leadership transfer, because before the
            // restart it may have acknowledged a different leader whose lease is still valid.
            // Check this under the replica's lock, because the replica may be starting right now.
            let vote = |raft: &mut Raft, now| {
                refuse_early_votes(replica).map(|()| raft.on_vote(vote, last, for_transfer, now))
            };
            let reply = replica.update(vote).ok_or(STOPPED)??;
            // The vote request may have deposed the group's leader, and the candidate may still lose the election. This
            // replica must therefore search for a leader itself.
            if replica.quiescence.is_quiescent() {
                leader_search::forget_leader(replica);
            }
            return Ok(reply);
        }
        RequestBody::PreVote { last } => {
            refuse_early_votes(replica)?;
            let now = replica.node.now();
            replica.read(|raft| raft.on_pre_vote(vote, last, now))
        }
        RequestBody::MayCampaign { last } => {
            refuse_early_votes(replica)?;
            wake_successor(replica);
            let own = replica.read(Raft::last);
            own.map(|own| if own >= last { Response::MayCampaign } else { Response::TransferRefused })
        }
        RequestBody::Transfer { target, last } => Some(Box::pin(answer_transfer(replica, vote, target, last)).await?),
        RequestBody::Quiesce { last } => Some(quiescence::quiesce(replica, vote, last)),
        RequestBody::Inquire { last } => leader_search::answer(replica, vote, last),
    };
    Ok(Reply { response: response.ok_or(STOPPED)?, durable: None })
}

fn append(
    replica: &Arc<Replica>,
    header: AppendHeader,
    previous: Option<LogPosition>,
    entries: &[Entry],
) -> Result<Reply, String> {
    let AppendHeader { vote, committed, .. } = header;
    if !vote.elected {
        return Err("the sender of the append is not an elected leader".to_owned());
    }
    // Refused entries still count as a heartbeat, so that this replica knows where to send commands.
    let unsynced = &replica.node.unsynced;
    let is_refused = !entries.is_empty() && (unsynced.is_stalled() || unsynced.is_full());
    let entries = if is_refused { &[] } else { entries };
    let append =
        |raft: &mut Raft, now| (raft.on_append(vote, (previous, entries), committed, now), raft.applied(), now);
    let (reply, applied, now) = replica.update(append).ok_or(STOPPED)?;
    let reply = reply.map_err(|error| error.to_string()).inspect_err(|reason| replica.fail(reason.clone()))?;
    if !matches!(reply.response, Response::HigherVote(_)) {
        // Use the leader's commit index only once it points to an entry of the leader's own term. Until then, a new
        // leader does not know which entries are committed.
        if let Some(committed) = committed.filter(|committed| committed.term == vote.term) {
            let applied = applied.map_or(0, |applied| applied.index);
            replica.catch_up.lock().record_commit_index(committed.index, applied, now);
        }
        quiescence::received_append(replica, &header);
    }
    if is_refused && reply.response == Response::Appended {
        return Err("the append was rejected because the disk is stalled or too many log writes are pending".to_owned());
    }
    Ok(reply)
}

async fn answer_transfer(
    replica: &Arc<Replica>,
    leader: VoteRecord,
    target: u64,
    last: Option<LogPosition>,
) -> Result<Response, String> {
    refuse_early_votes(replica)?;
    if target == replica.id.0 {
        wake_successor(replica);
    }
    let node = &replica.node;
    let deadline = node.now() + Duration::from_millis(node.settings.election_ms_min);
    while node.now() < deadline {
        let transfer =
            |raft: &mut Raft, now| refuse_early_votes(replica).map(|()| raft.on_transfer(leader, target, last, now));
        if let Some(response) = replica.update(transfer).ok_or(STOPPED)?? {
            return Ok(response);
        }
        node.environment.sleep(TRANSFER_POLL_INTERVAL).await;
    }
    Ok(Response::TransferRefused)
}

/// Wakes the target of a leadership transfer. The old leader no longer sends heartbeats, so the target's Raft timers
/// must run, in case a message of the transfer is lost.
fn wake_successor(replica: &Arc<Replica>) {
    if !stator_mutants::is(Mutant::SuccessorStaysQuiescent) {
        quiescence::wake(replica);
    }
}

pub(crate) fn refuse_early_votes(replica: &Replica) -> Result<(), String> {
    if replica.may_vote() { Ok(()) } else { Err("the replica has just started and does not vote yet".to_owned()) }
}
