//! Changes of one group's members and leader, on the node that leads it.

use crate::{
    catalog::{Answer, wake},
    door::Deadline,
    host::Host,
};
use stator_catalog::{Member, learners, placement::target, voters};
use stator_consensus::{ConsensusError, Group};
use stator_item::NodeId;
use stator_mutants::Mutant;
use std::{collections::BTreeSet, time::Duration};

/// How long the transfer of one leadership may take that a node wants to be rid of.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);
/// How long the catalog's leader may take to confirm a plan.
const CONFIRM_MAX: Duration = Duration::from_secs(5);

/// Changes the members of a group. Safe to repeat, also late: a former leader of the catalog may ask for a plan that others have long
/// followed or reversed. So these members must be the target in the newest catalog. Later changes cannot overtake that look, as a leader
/// makes one change at a time, and none beyond its term.
pub(crate) async fn change_members(host: &Host, group: &Group, members: &[Member]) -> Answer {
    let within = host.settings.move_max;
    let mut leadership = group.leadership();
    let begun = *leadership.borrow_and_update();
    // A deposed leader may have the target already, and would report it though its successor has gone on. This also wakes the group.
    if let Err(error) = group.read_index(within).await
        && !stator_mutants::is(Mutant::ReportWhenDeposed)
    {
        return answer(Err(error));
    }
    if !begun.leads {
        return Answer::NotLeader { leader: begun.leader.map(|(_, node)| node) };
    }
    let Some(_turn) = host.changing.begin(group.partition()) else { return answer(Err(ConsensusError::Busy)) };
    let change = async {
        if !is_target(host, group, members).await && !stator_mutants::is(Mutant::FollowOldPlan) {
            return Answer::Failed("the catalog does not confirm these members".to_owned());
        }
        let (voters, learners): (Vec<_>, Vec<_>) = (voters(members).collect(), learners(members).collect());
        // Stop when the plan is reversed. A change that waits for a dead new member would otherwise block the change
        // back until its timeout, and by then the plan may point forward again.
        tokio::select! {
            biased;
            changed = group.change_members(begun.term, &voters, &learners, within) => answer(changed),
            () = target_changes(host, group, members), if !stator_mutants::is(Mutant::FollowOldPlan) => {
                Answer::Failed("the plan was reversed".to_owned())
            }
        }
    };
    tokio::select! {
        biased;
        _ = leadership.wait_for(|now| now.term != begun.term) => Answer::NotLeader { leader: None },
        answer = change => answer,
    }
}

async fn is_target(host: &Host, group: &Group, members: &[Member]) -> bool {
    let is_newest = host.client.refresh(Deadline(host.parts.environment.clock.elapsed() + CONFIRM_MAX)).await.is_ok();
    is_newest && is_target_in_copy(host, group, members)
}

/// Returns when this node's copy of the catalog no longer has `members` as the group's target.
async fn target_changes(host: &Host, group: &Group, members: &[Member]) {
    let mut revisions = host.client.copy.subscribe();
    while is_target_in_copy(host, group, members) && revisions.changed().await.is_ok() {}
}

fn is_target_in_copy(host: &Host, group: &Group, members: &[Member]) -> bool {
    let catalog = host.client.copy.catalog();
    catalog.partition(group.partition()).is_some_and(|partition| target(&catalog, partition) == members)
}

/// Transfers leadership to the member on that node, to spread leaders.
pub(crate) async fn hand_over(group: &Group, to: NodeId, within: Duration) -> Answer {
    if group.is_sending_snapshot() {
        return Answer::Failed("the next leader would have to begin a snapshot again".to_owned());
    }
    let Some((replica, _)) = group.members().voters.into_iter().find(|(_, node)| *node == to) else {
        return Answer::Failed("the node has no voter of this partition".to_owned());
    };
    if let Err(answer) = wake(group, within).await {
        return answer;
    }
    answer(group.transfer(replica, within).await)
}

/// Transfers leadership to a voter on any of these nodes, if one can take it.
pub(crate) async fn hand_over_to_any(group: Group, nodes: &BTreeSet<NodeId>) {
    let voters = group.members().voters.into_iter();
    let mut successors: Vec<_> =
        voters.filter(|(replica, node)| *replica != group.replica() && nodes.contains(node)).collect();
    // Not all groups go to the same node.
    let first = group.partition().0 as usize % successors.len().max(1);
    successors.rotate_left(first);
    for (successor, _) in successors {
        match group.transfer(successor, HAND_OVER_MAX).await {
            Err(ConsensusError::Refused(_)) => {}
            Ok(()) | Err(ConsensusError::NotLeader { .. }) => return,
            Err(error) => {
                return tracing::info!(partition = %group.partition(), %error, "leadership could not be handed over");
            }
        }
    }
}

pub(crate) fn answer(result: Result<(), ConsensusError>) -> Answer {
    match result {
        Ok(()) => Answer::Done,
        Err(ConsensusError::NotLeader { leader }) => Answer::NotLeader { leader: leader.map(|(_, node)| node) },
        Err(error) => Answer::Failed(error.to_string()),
    }
}

#[cfg(test)]
mod tests;
