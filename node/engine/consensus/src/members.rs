//! Membership changes and leadership transfers.

use crate::{
    ConsensusError, Group, LogPosition, Member,
    adapter::{StoredMembership, View, named_leader},
    encoding::VoteRecord,
    leader_search, maintenance, quiescence,
    replica::Replica,
    wire::{RequestBody, Response},
};
use futures::future::join_all;
use openraft::{
    ChangeMembers, Precondition,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
};
use stator_environment::BoxFuture;
use stator_item::{NodeId, ReplicaId};
use stator_mutants::Mutant;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Maximum number of entries by which a member may lag when it is promoted to voter or receives leadership.
const CAUGHT_UP_ENTRIES: u64 = 100;

/// Polling interval for Raft state that has no change notification.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Interval at which a new voter is asked how far it has applied the log.
const APPLIED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Fetches the index of the last entry that the group's replica on a node has applied, or `None` if that is unknown.
pub(crate) type AppliedIndexOn<'a> = dyn Fn(NodeId) -> BoxFuture<'static, Option<u64>> + Sync + 'a;

/// Returns the error for an operation that this replica could not finish because it is not the leader.
pub(crate) fn not_leader(replica: &Replica) -> ConsensusError {
    replica.read(|raft| raft.leader()).map_or(ConsensusError::Stopped, |leader| ConsensusError::NotLeader { leader })
}

/// Calls `read` with the Raft state if this replica is the leader.
fn as_leader<T>(replica: &Replica, read: impl FnOnce(View<'_>) -> T) -> Result<T, ConsensusError> {
    replica.read(|raft| raft.leads().then(|| read(raft))).flatten().ok_or_else(|| not_leader(replica))
}

/// Implements [`crate::Group::change_members`].
pub(crate) async fn change(
    replica: &Arc<Replica>,
    term: u64,
    voters: &[Member],
    learners: &[Member],
    applied_on: &AppliedIndexOn<'_>,
) -> Result<(), ConsensusError> {
    as_leader(replica, |_| ())?;
    quiescence::wake(replica);
    let voter_ids: BTreeSet<u64> = voters.iter().map(|(replica, _)| replica.0).collect();
    let desired: BTreeMap<u64, u64> =
        voters.iter().chain(learners).map(|(replica, node)| (replica.0, node.0)).collect();
    if !voter_ids.contains(&replica.id.0) {
        return transfer_before_leaving(replica, &voter_ids).await;
    }
    let before = committed_members(replica, term).await?;
    for (id, node) in desired.iter().filter(|(id, _)| before.get_node(id).is_none()) {
        maintenance::prevent_replay(replica).await;
        propose(replica, term, ChangeMembers::AddNodes([(*id, *node)].into())).await?;
    }
    let new_voters: Vec<u64> =
        voter_ids.iter().copied().filter(|id| !before.get_joint_config().iter().all(|set| set.contains(id))).collect();
    wait_until_caught_up(replica, &new_voters).await?;
    for id in &new_voters {
        wait_until_applied(replica, NodeId(desired[id]), applied_on).await?;
    }
    let is_reached = |members: &StoredMembership| members.get_joint_config() == std::slice::from_ref(&voter_ids);
    if !is_reached(&before) {
        let _guard = replica.voter_change_lock.lock().await;
        if !has_reachable_majority(replica, voters).await && !stator_mutants::is(Mutant::ChangeToDeadVoters) {
            return Err(ConsensusError::Refused(
                "cannot change voters: no majority of the new voters is reachable".to_owned(),
            ));
        }
        while !is_reached(&committed_members(replica, term).await?) {
            propose(replica, term, ChangeMembers::ReplaceAllVoters(voter_ids.clone())).await?;
        }
    }
    let extra: BTreeSet<u64> = before.nodes().map(|(id, _)| *id).filter(|id| !desired.contains_key(id)).collect();
    if !extra.is_empty() {
        propose(replica, term, ChangeMembers::RemoveNodes(extra)).await?;
    }
    Ok(())
}

/// Makes a change if this replica is the leader of `term`, and waits until it is applied. Removed voters become
/// learners.
async fn propose(replica: &Arc<Replica>, term: u64, change: ChangeMembers<u64, u64>) -> Result<(), ConsensusError> {
    let (group, instance) = (Group(replica.clone()), replica.instance()?);
    // The group may have quiesced while the caller was waiting for a new member.
    group.keep_active();
    if group.needs_read_index() {
        group.read_index(replica.node.timing().message_timeout()).await?;
    }
    let in_term = Precondition::CommittedLeaderId { committed_leader_id: term.into() };
    let changed = Box::pin(instance.raft.change_membership_if(change, true, [in_term])).await;
    match changed.map_err(RaftError::into_api_error) {
        Ok(applied) => instance.wait_until_applied(applied.log_id.into()).await.ok_or(ConsensusError::Stopped),
        Err(Some(ClientWriteError::ForwardToLeader(error))) => {
            Err(ConsensusError::NotLeader { leader: named_leader(&error) })
        }
        Err(Some(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)))) => {
            Err(ConsensusError::Busy)
        }
        Err(Some(ClientWriteError::ChangeMembershipError(error))) => Err(ConsensusError::Refused(error.to_string())),
        Err(_) => Err(not_leader(replica)),
    }
}

/// Waits until the membership may change, and returns it. A cancelled call may have left a change in the log.
async fn committed_members(replica: &Arc<Replica>, term: u64) -> Result<StoredMembership, ConsensusError> {
    loop {
        match as_leader(replica, |raft| (raft.vote.term, raft.settled_membership().cloned()))? {
            (current, _) if current != term => return Err(ConsensusError::NotLeader { leader: None }),
            (_, Some(members)) => return Ok(members),
            (_, None) => replica.node.environment.sleep(POLL_INTERVAL).await,
        }
    }
}

/// Returns whether a majority of `voters` responds right now. The caller's liveness information is seconds old. Once a
/// change's first entry is appended, the group needs that majority, even to undo the change.
async fn has_reachable_majority(replica: &Replica, voters: &[Member]) -> bool {
    let vote = replica.read(|raft| raft.vote).unwrap_or_default();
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
            Ok(()) => return Err(not_leader(replica)),
            Err(ConsensusError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Err(ConsensusError::Refused(
        "the leader is being removed, but no remaining voter can take over leadership now".to_owned(),
    ))
}

/// Waits until `members` have replicated almost all entries that the log had when the call started.
async fn wait_until_caught_up(replica: &Replica, members: &[u64]) -> Result<(), ConsensusError> {
    let last = as_leader(replica, |raft| raft.last_index())?;
    let have_caught_up = |raft: View<'_>| members.iter().all(|id| *id == replica.id.0 || is_near(raft, *id, last));
    while !as_leader(replica, have_caught_up)? {
        replica.node.environment.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns whether `member` has replicated almost all entries up to `last`.
fn is_near(raft: View<'_>, member: u64, last: Option<u64>) -> bool {
    let matched = raft.followers().find(|follower| follower.id == member).and_then(|follower| follower.matched);
    matched.is_some_and(|matched| matched.index + CAUGHT_UP_ENTRIES >= last.unwrap_or_default())
}

/// Waits until the replica on `node` has applied almost all entries that this leader had applied when the call started.
/// A replica that does not respond is not waited for, because a reversed change may have to restore a dead voter.
async fn wait_until_applied(
    replica: &Replica,
    node: NodeId,
    applied_on: &AppliedIndexOn<'_>,
) -> Result<(), ConsensusError> {
    let goal = replica.applied_index().saturating_sub(CAUGHT_UP_ENTRIES);
    while goal > 0 && applied_on(node).await.is_some_and(|applied| applied < goal) {
        replica.node.environment.sleep(APPLIED_POLL_INTERVAL).await;
        as_leader(replica, |_| ())?;
    }
    Ok(())
}

/// Implements [`crate::Group::transfer`].
pub(crate) async fn transfer(replica: &Arc<Replica>, to: ReplicaId) -> Result<(), ConsensusError> {
    as_leader(replica, |_| ())?;
    if to == replica.id {
        return Ok(());
    }
    quiescence::wake(replica);
    let Ok(guard) = replica.voter_change_lock.clone().try_lock_owned() else {
        return Err(ConsensusError::Refused("a voter change or another leadership transfer is in progress".to_owned()));
    };
    let guard = Some(guard).filter(|_| !stator_mutants::is(Mutant::TransferDuringMembershipChange));
    // Check that the target can win the election. A transfer cannot be cancelled, so a failed one leaves the group
    // without a leader until the next election.
    let (vote, applied, target) = as_leader(replica, |raft| {
        let is_voter = raft.voter_sets().iter().all(|set| set.contains(&to.0));
        let target = raft.member(to.0).filter(|_| is_voter && is_near(raft, to.0, raft.last_index()));
        (raft.vote, raft.applied(), target)
    })?;
    match target {
        Some(target) if may_campaign(replica, vote, applied, target).await => {}
        _ => {
            let reason = "the transfer target must be a voter that is nearly up to date and able to campaign";
            return Err(ConsensusError::Refused(reason.to_owned()));
        }
    }
    let (term, leader) = (vote.term, replica.clone());
    // A transfer that stopped halfway would leave a leader without a lease for the rest of its term.
    let start = async move {
        let _guard = guard;
        leader.leases.record_transfer(term);
        // From here on, this leader grants no new leases to caching nodes. Wait for the existing ones to expire.
        leader.node.environment.sleep(leader.leases.cache_lease_remaining()).await;
        if as_leader(&leader, |raft| raft.vote.term)? == term {
            quiescence::wake(&leader);
            leader.instance()?.raft.trigger().transfer_leader(to.0).await.map_err(|_| ConsensusError::Stopped)?;
        }
        Ok(())
    };
    replica.node.complete("raft transfer", start).await.unwrap_or(Err(ConsensusError::Stopped))?;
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

/// Returns whether the voter `to` responds, has the entries up to `last` and is allowed to campaign. A replica that has
/// just started may not campaign yet.
async fn may_campaign(replica: &Replica, vote: VoteRecord, last: Option<LogPosition>, to: Member) -> bool {
    let answer =
        replica.node.request(to, vote, RequestBody::MayCampaign { last }, replica.node.timing().message_timeout());
    matches!(answer.await, Ok(Response::MayCampaign))
}
