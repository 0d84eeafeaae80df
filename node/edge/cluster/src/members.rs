//! Changes of one group's members and leader, on the node that leads it.

use crate::{
    catalog::{Answer, wake},
    host::{learners, voters},
};
use stator_catalog::Member;
use stator_consensus::{ConsensusError, Group};
use stator_item::NodeId;
use std::{collections::BTreeSet, time::Duration};

/// How long the transfer of one leadership may take that a node wants to be rid of.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);

/// Changes the members of a group. Safe to repeat.
pub(crate) async fn change_members(group: &Group, members: &[Member], within: Duration) -> Answer {
    if let Err(answer) = wake(group, within).await {
        return answer;
    }
    let voters: Vec<_> = voters(members).collect();
    let learners: Vec<_> = learners(members).collect();
    answer(group.change_members(&voters, &learners, within).await)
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
