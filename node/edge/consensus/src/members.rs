//! Changes of a group's members and of its leader.

use crate::{
    ConsensusError, LogPosition, Member,
    encoding::{VoteRecord, encode},
    leader_search, quiescence,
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
use stator_environment::Service;
use stator_format::decode;
use stator_item::{NodeId, ReplicaId};
use stator_mutants::Mutant;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How many entries a new member may lack when it becomes a voter.
const CAUGHT_UP_ENTRIES: u64 = 100;

/// Between two looks at a state of openraft that has no event to wait for.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The core of a replica that may lead. A dormant replica has none, and is never the leader.
pub(crate) fn running(replica: &Replica) -> Result<Running, ConsensusError> {
    replica.running().ok_or_else(|| match replica.look(leader_of) {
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
    running.look(|metrics| match leadership(replica.id, metrics).leads {
        true => Ok(()),
        false => Err(ConsensusError::NotLeader { leader: leader_of(metrics) }),
    })
}

/// See [`crate::Group::change_members`].
pub(crate) async fn change(
    replica: &Arc<Replica>,
    term: u64,
    voters: &[Member],
    learners: &[Member],
) -> Result<(), ConsensusError> {
    let running = running(replica)?;
    check_leads(replica, &running)?;
    quiescence::wake(replica, &running);
    let voter_ids: BTreeSet<u64> = voters.iter().map(|(replica, _)| replica.0).collect();
    let wanted: BTreeMap<u64, u64> = voters.iter().chain(learners).map(|(replica, node)| (replica.0, node.0)).collect();
    if !voter_ids.contains(&replica.id.0) {
        return leave_lead(replica, &voter_ids).await;
    }
    let before = committed_members(replica, &running, term).await?;
    // `true` keeps former voters as learners, as `learners` may name them.
    let propose = async |change: ChangeMembers<u64, u64>| {
        let in_term = Precondition::CommittedLeaderId { committed_leader_id: CommittedLeaderId::new(term) };
        running.raft.change_membership_if(change, true, [in_term]).await.map(drop).map_err(write_error)
    };
    for (id, node) in wanted.iter().filter(|(id, _)| !before.nodes.contains_key(*id)) {
        propose(ChangeMembers::AddNodes([(*id, *node)].into())).await?;
    }
    let new_voters: Vec<u64> =
        voter_ids.iter().copied().filter(|id| !before.voters.iter().all(|set| set.contains(id))).collect();
    caught_up(replica, &running, &new_voters).await?;
    if before.voters.len() != 1 || !before.voters.contains(&voter_ids) {
        let _turn = replica.choosing_voters.lock().await;
        if !has_living_majority(replica, &running, voters).await && !stator_mutants::is(Mutant::ChangeToDeadVoters) {
            return Err(ConsensusError::Refused("too few of the future voters answer".to_owned()));
        }
        propose(ChangeMembers::ReplaceAllVoters(voter_ids)).await?;
    }
    let extra: BTreeSet<u64> = before.nodes.into_keys().filter(|id| !wanted.contains_key(id)).collect();
    if !extra.is_empty() {
        propose(ChangeMembers::RemoveNodes(extra)).await?;
    }
    Ok(())
}

/// The group's members, once no entry for others is on its way. A call that was given up may have left one in the log, or in the core's
/// queue, where metrics do not show it.
async fn committed_members(
    replica: &Replica,
    running: &Running,
    term: u64,
) -> Result<MembershipRecord, ConsensusError> {
    loop {
        check_leads(replica, running)?;
        let asked = running.raft.with_raft_state(|state| {
            let members = &state.membership_state;
            (
                state.vote_ref().leader_id.term,
                MembershipRecord::of(members.effective()),
                MembershipRecord::of(members.committed()),
            )
        });
        let (now, last, committed) = asked.await.map_err(|fatal| fatal_error(&fatal))?;
        if now != term {
            return Err(ConsensusError::NotLeader { leader: None });
        }
        if last.position == committed.position {
            return Ok(last);
        }
        replica.node.environment.sleep(LOOK_EVERY).await;
    }
}

/// Whether most of these voters answer now. From the first entry of a change on the group needs them, and that cannot be taken back
/// without them. The caller's knowledge of who is alive is seconds old.
async fn has_living_majority(replica: &Replica, running: &Running, voters: &[Member]) -> bool {
    let vote = running.look(|metrics| VoteRecord::of(&metrics.vote));
    let answers = voters.iter().map(async |&(to, node)| {
        to == replica.id || leader_search::ask(replica, vote, LogPosition { term: 0, index: 0 }, to, node).await.is_ok()
    });
    2 * join_all(answers).await.into_iter().filter(|has_answered| *has_answered).count() > voters.len()
}

/// A leader that is to leave transfers its leadership to a member that stays. The new leader then has to make the change.
async fn leave_lead(replica: &Arc<Replica>, staying: &BTreeSet<u64>) -> Result<(), ConsensusError> {
    for to in staying {
        match transfer(replica, ReplicaId(*to)).await {
            Ok(()) => return Err(ConsensusError::NotLeader { leader: replica.look(leader_of).flatten() }),
            Err(ConsensusError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Err(ConsensusError::Refused("the leader is to leave, and nobody can take over from it now".to_owned()))
}

/// Waits until these members have almost all entries that the log had at the beginning.
async fn caught_up(replica: &Replica, running: &Running, members: &[u64]) -> Result<(), ConsensusError> {
    let goal = running.look(|metrics| metrics.last_log_index.unwrap_or(0)).saturating_sub(CAUGHT_UP_ENTRIES);
    loop {
        check_leads(replica, running)?;
        let reached = running.look(|metrics| {
            let matched = |id: &u64| metrics.replication.as_ref()?.get(id)?.as_ref().map(|matched| matched.index);
            members.iter().all(|id| *id == replica.id.0 || matched(id).is_some_and(|index| index >= goal))
        });
        if reached {
            return Ok(());
        }
        replica.node.environment.sleep(LOOK_EVERY).await;
    }
}

/// See [`crate::Group::transfer`].
pub(crate) async fn transfer(replica: &Arc<Replica>, to: ReplicaId) -> Result<(), ConsensusError> {
    let running = running(replica)?;
    check_leads(replica, &running)?;
    if to == replica.id {
        return Ok(());
    }
    quiescence::wake(replica, &running);
    let Ok(turn) = replica.choosing_voters.try_lock() else {
        return Err(ConsensusError::Refused("the voters are changing, or another transfer begins".to_owned()));
    };
    let turn = Some(turn).filter(|_| !stator_mutants::is(Mutant::TransferBesideChange));
    // openraft never cancels a transfer, and the group has no leader until the next election. So the target must be able to win it.
    let ready = running.look(|metrics| {
        let is_voter = MembershipRecord::of(&metrics.membership_config).voters.iter().all(|set| set.contains(&to.0));
        let matched = metrics.replication.as_ref().and_then(|matched| matched.get(&to.0).cloned().flatten());
        is_voter
            && matched.is_some()
            && matched.map(|matched| matched.index + CAUGHT_UP_ENTRIES) >= metrics.last_log_index
    });
    if !ready || !may_stand(replica, &running, to).await {
        let reason = "the target is no voter that is nearly up to date and may stand for election";
        return Err(ConsensusError::Refused(reason.to_owned()));
    }
    let term = running.look(|metrics| metrics.current_term);
    replica.record_transfer(term);
    // From here on nothing more is lent.
    replica.node.environment.sleep(replica.lent()).await;
    running.raft.trigger().transfer_leader(to.0).await.map_err(|fatal| fatal_error(&fatal))?;
    drop(turn);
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

/// Whether the voter `to` answers and may campaign. One that has just started may not.
async fn may_stand(replica: &Replica, running: &Running, to: ReplicaId) -> bool {
    let (node, vote, last) = running.look(|metrics| {
        let node = metrics.membership_config.get_node(&to.0).copied();
        (node, VoteRecord::of(&metrics.vote), applied_of(metrics))
    });
    let Some(node) = node else { return false };
    let request = Request { to: to.0, vote, body: RequestBody::MayCampaign { last } };
    let answer =
        replica.node.call(NodeId(node), Service::Raft, encode(&request), replica.node.settings.message_deadline());
    answer.await.is_ok_and(|answer| decode(&answer) == Ok(Response::MayCampaign))
}

/// Whether this replica leads and is the only voter.
pub(crate) fn leads_alone(id: ReplicaId, metrics: &RaftMetrics<Types>) -> bool {
    metrics.state == ServerState::Leader
        && metrics.membership_config.voter_ids().all(|voter| voter == id.0)
        && metrics.committed_membership_config.voter_ids().all(|voter| voter == id.0)
}
