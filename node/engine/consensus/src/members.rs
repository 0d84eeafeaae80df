//! Membership changes and leadership transfers.

use crate::{
    ConsensusError, LogPosition, Member,
    encoding::{VoteRecord, encode},
    leader_search, maintenance, quiescence,
    raft_types::{MembershipRecord, Types, member},
    replica::{Replica, Running, applied_of, fatal_error, leader_of, leadership},
    wire::{Request, RequestBody, Response},
};
use futures::future::join_all;
use openraft::{
    ChangeMembers, RaftMetrics, ServerState,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    raft::Precondition,
    vote::leader_id_std::CommittedLeaderId,
};
use stator_environment::{BoxFuture, Service};
use stator_format::decode;
use stator_item::{NodeId, ReplicaId};
use stator_mutants::Mutant;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Maximum number of entries by which a member may lag when it is promoted to voter or receives leadership.
const CAUGHT_UP_ENTRIES: u64 = 100;

/// Polling interval for openraft state that has no change notification.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Interval at which a new voter is asked how far it has applied the log.
const APPLIED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fetches the index of the last entry that the group's replica on a node has applied, or `None` if that is unknown.
pub(crate) type AppliedIndexOn<'a> = dyn Fn(NodeId) -> BoxFuture<'static, Option<u64>> + Sync + 'a;

/// Returns the running openraft instance for a leader-only operation. Fails with `NotLeader` if the instance was
/// dropped to save memory, because leaders never drop theirs.
pub(crate) fn running(replica: &Replica) -> Result<Running, ConsensusError> {
    replica.running().ok_or_else(|| match replica.with_metrics(leader_of) {
        Some(leader) => ConsensusError::NotLeader { leader },
        None => ConsensusError::Stopped,
    })
}

fn write_error(error: RaftError<Types, ClientWriteError<Types>>) -> ConsensusError {
    match error {
        RaftError::Fatal(fatal) => fatal_error(&fatal),
        RaftError::APIError(ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to)) => {
            ConsensusError::NotLeader { leader: member(to.leader_id, to.leader_node) }
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => ConsensusError::Busy,
        RaftError::APIError(error) => ConsensusError::Refused(error.to_string()),
    }
}

fn check_leads(replica: &Replica, running: &Running) -> Result<(), ConsensusError> {
    running.with_metrics(|metrics| match leadership(replica.id, metrics).leads {
        true => Ok(()),
        false => Err(ConsensusError::NotLeader { leader: leader_of(metrics) }),
    })
}

/// Implements [`crate::Group::change_members`].
pub(crate) async fn change(
    replica: &Arc<Replica>,
    term: u64,
    voters: &[Member],
    learners: &[Member],
    applied_on: &AppliedIndexOn<'_>,
) -> Result<(), ConsensusError> {
    let running = running(replica)?;
    check_leads(replica, &running)?;
    quiescence::wake(replica, &running);
    let voter_ids: BTreeSet<u64> = voters.iter().map(|(replica, _)| replica.0).collect();
    let desired: BTreeMap<u64, u64> =
        voters.iter().chain(learners).map(|(replica, node)| (replica.0, node.0)).collect();
    if !voter_ids.contains(&replica.id.0) {
        return transfer_before_leaving(replica, &voter_ids).await;
    }
    let before = committed_members(replica, &running, term).await?;
    // The `true` argument below makes openraft keep removed voters as learners, because the requested `learners` may
    // include them.
    let propose = async |change: ChangeMembers<u64, u64>| {
        let in_term = Precondition::CommittedLeaderId { committed_leader_id: CommittedLeaderId::new(term) };
        running.raft.change_membership_if(change, true, [in_term]).await.map(drop).map_err(write_error)
    };
    for (id, node) in desired.iter().filter(|(id, _)| !before.nodes.contains_key(*id)) {
        maintenance::prevent_replay(replica, &running).await;
        propose(ChangeMembers::AddNodes([(*id, *node)].into())).await?;
    }
    let new_voters: Vec<u64> =
        voter_ids.iter().copied().filter(|id| !before.voters.iter().all(|set| set.contains(id))).collect();
    wait_until_caught_up(replica, &running, &new_voters).await?;
    for id in &new_voters {
        wait_until_applied(replica, &running, NodeId(desired[id]), applied_on).await?;
    }
    if before.voters.len() != 1 || !before.voters.contains(&voter_ids) {
        let _guard = replica.voter_change_lock.lock().await;
        if !has_reachable_majority(replica, &running, voters).await && !stator_mutants::is(Mutant::ChangeToDeadVoters) {
            return Err(ConsensusError::Refused(
                "cannot change voters: no majority of the new voters is reachable".to_owned(),
            ));
        }
        propose(ChangeMembers::ReplaceAllVoters(voter_ids)).await?;
    }
    let extra: BTreeSet<u64> = before.nodes.into_keys().filter(|id| !desired.contains_key(id)).collect();
    if !extra.is_empty() {
        propose(ChangeMembers::RemoveNodes(extra)).await?;
    }
    Ok(())
}

/// Waits until no membership change is pending and returns the committed membership. A cancelled call may have left a
/// change in the log, or in the Raft core's queue, where the metrics do not show it.
async fn committed_members(
    replica: &Replica,
    running: &Running,
    term: u64,
) -> Result<MembershipRecord, ConsensusError> {
    loop {
        check_leads(replica, running)?;
        let query = running.raft.with_raft_state(|state| {
            let members = &state.membership_state;
            (
                state.vote_ref().leader_id.term,
                MembershipRecord::of(members.effective()),
                MembershipRecord::of(members.committed()),
            )
        });
        let (now, last, committed) = query.await.map_err(|fatal| fatal_error(&fatal))?;
        if now != term {
            return Err(ConsensusError::NotLeader { leader: None });
        }
        if last.position == committed.position {
            return Ok(last);
        }
        replica.node.environment.sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether a majority of `voters` responds right now. The caller's liveness information is seconds old. Once a
/// change's first entry is appended, the group needs that majority, even to undo the change.
async fn has_reachable_majority(replica: &Replica, running: &Running, voters: &[Member]) -> bool {
    let vote = running.with_metrics(|metrics| VoteRecord::of(&metrics.vote));
    let answers = voters.iter().map(async |&(to, node)| {
        to == replica.id || leader_search::ask(replica, vote, LogPosition { term: 0, index: 0 }, to, node).await.is_ok()
    });
    2 * join_all(answers).await.into_iter().filter(|has_answered| *has_answered).count() > voters.len()
}

/// Transfers leadership to one of the remaining voters, because this leader is being removed. The new leader must then
/// make the membership change.
async fn transfer_before_leaving(replica: &Arc<Replica>, staying: &BTreeSet<u64>) -> Result<(), ConsensusError> {
    for to in staying {
        match transfer(replica, ReplicaId(*to)).await {
            Ok(()) => return Err(ConsensusError::NotLeader { leader: replica.with_metrics(leader_of).flatten() }),
            Err(ConsensusError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Err(ConsensusError::Refused(
        "the leader is being removed, but no remaining voter can take over leadership now".to_owned(),
    ))
}

/// Waits until `members` have replicated almost all entries that the log had when the call started.
async fn wait_until_caught_up(replica: &Replica, running: &Running, members: &[u64]) -> Result<(), ConsensusError> {
    let goal = running.with_metrics(|metrics| metrics.last_log_index.unwrap_or(0)).saturating_sub(CAUGHT_UP_ENTRIES);
    loop {
        check_leads(replica, running)?;
        let reached = running.with_metrics(|metrics| {
            let matched = |id: &u64| metrics.replication.as_ref()?.get(id)?.as_ref().map(|matched| matched.index);
            members.iter().all(|id| *id == replica.id.0 || matched(id).is_some_and(|index| index >= goal))
        });
        if reached {
            return Ok(());
        }
        replica.node.environment.sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the replica on `node` has applied almost all entries that this leader had applied when the call started.
/// A replica that does not respond is not waited for, because a reversed change may have to restore a dead voter.
async fn wait_until_applied(
    replica: &Replica,
    running: &Running,
    node: NodeId,
    applied_on: &AppliedIndexOn<'_>,
) -> Result<(), ConsensusError> {
    let goal = replica.applied_index().saturating_sub(CAUGHT_UP_ENTRIES);
    while goal > 0 && applied_on(node).await.is_some_and(|applied| applied < goal) {
        replica.node.environment.sleep(APPLIED_POLL_INTERVAL).await;
        check_leads(replica, running)?;
    }
    Ok(())
}

/// Implements [`crate::Group::transfer`].
pub(crate) async fn transfer(replica: &Arc<Replica>, to: ReplicaId) -> Result<(), ConsensusError> {
    let running = running(replica)?;
    check_leads(replica, &running)?;
    if to == replica.id {
        return Ok(());
    }
    quiescence::wake(replica, &running);
    let Ok(guard) = replica.voter_change_lock.try_lock() else {
        return Err(ConsensusError::Refused("a voter change or another leadership transfer is in progress".to_owned()));
    };
    let guard = Some(guard).filter(|_| !stator_mutants::is(Mutant::TransferDuringMembershipChange));
    // Check that the target can win the election. openraft never cancels a transfer, so a failed one leaves the group
    // without a leader until the next election.
    let ready = running.with_metrics(|metrics| {
        let is_voter = MembershipRecord::of(&metrics.membership_config).voters.iter().all(|set| set.contains(&to.0));
        let matched = metrics.replication.as_ref().and_then(|matched| matched.get(&to.0).cloned().flatten());
        is_voter
            && matched.is_some()
            && matched.map(|matched| matched.index + CAUGHT_UP_ENTRIES) >= metrics.last_log_index
    });
    if !ready || !may_campaign(replica, &running, to).await {
        let reason = "the transfer target must be a voter that is nearly up to date and able to campaign";
        return Err(ConsensusError::Refused(reason.to_owned()));
    }
    let term = running.with_metrics(|metrics| metrics.current_term);
    replica.record_transfer(term);
    // From here on, this leader grants no new leases to caching nodes. Wait for the existing ones to expire.
    replica.node.environment.sleep(replica.cache_lease_remaining()).await;
    running.raft.trigger().transfer_leader(to.0).await.map_err(|fatal| fatal_error(&fatal))?;
    drop(guard);
    let mut leadership = replica.leadership.subscribe();
    loop {
        let now = *leadership.borrow_and_update();
        match now.leader {
            Some((leader, _)) if leader == to => return Ok(()),
            Some(leader) if now.term > term => return Err(ConsensusError::NotLeader { leader: Some(leader) }),
            _ => leadership.changed().await.map_err(|_| ConsensusError::Stopped)?,
        }
    }
}

/// Returns whether the voter `to` responds and is allowed to campaign. A replica that has just started may not campaign
/// yet.
async fn may_campaign(replica: &Replica, running: &Running, to: ReplicaId) -> bool {
    let (node, vote, last) = running.with_metrics(|metrics| {
        let node = metrics.membership_config.get_node(&to.0).copied();
        (node, VoteRecord::of(&metrics.vote), applied_of(metrics))
    });
    let Some(node) = node else { return false };
    let request = Request { to: to.0, vote, body: RequestBody::MayCampaign { last } };
    let answer =
        replica.node.call(NodeId(node), Service::Raft, encode(&request), replica.node.settings.message_timeout());
    answer.await.is_ok_and(|answer| decode(&answer) == Ok(Response::MayCampaign))
}

/// Returns whether this replica is the leader and the only voter.
pub(crate) fn leads_alone(id: ReplicaId, metrics: &RaftMetrics<Types>) -> bool {
    metrics.state == ServerState::Leader
        && metrics.membership_config.voter_ids().all(|voter| voter == id.0)
        && metrics.committed_membership_config.voter_ids().all(|voter| voter == id.0)
}
