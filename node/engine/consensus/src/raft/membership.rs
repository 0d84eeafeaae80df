//! The members of a group, and their quorums.

use crate::{
    LogPosition, Member, Members,
    encoding::{Entry, Payload},
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, ReplicaId};
use std::collections::{BTreeMap, BTreeSet};

/// A group's membership as stored in the state machine, the log and snapshots.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    /// The position of the entry that established the membership. It is `None` inside that entry.
    pub(crate) position: Option<LogPosition>,
    /// One set of voters, or two during a membership change (joint consensus).
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// Maps the replica ID of each voter and learner to its node ID.
    pub(crate) nodes: BTreeMap<u64, u64>,
}

impl MembershipRecord {
    pub(crate) fn new(voters: &[Member], learners: &[Member]) -> MembershipRecord {
        MembershipRecord {
            position: None,
            voters: vec![voters.iter().map(|(replica, _)| replica.0).collect()],
            nodes: voters.iter().chain(learners).map(|(replica, node)| (replica.0, node.0)).collect(),
        }
    }

    /// Returns this membership as established by the entry at `position`.
    pub(crate) fn at(&self, position: LogPosition) -> MembershipRecord {
        MembershipRecord { position: Some(position), ..self.clone() }
    }

    /// Returns whether every voter has a node and no voter set is empty.
    pub(crate) fn is_valid(&self) -> bool {
        self.voters.iter().all(|set| !set.is_empty() && set.iter().all(|voter| self.nodes.contains_key(voter)))
    }

    pub(crate) fn member(&self, replica: u64) -> Option<Member> {
        self.nodes.get(&replica).map(|node| (ReplicaId(replica), NodeId(*node)))
    }

    /// Returns whether `replica` is in any voter set.
    pub(crate) fn is_voter(&self, replica: u64) -> bool {
        self.voters.iter().any(|set| set.contains(&replica))
    }

    pub(crate) fn is_sole_voter(&self, replica: u64) -> bool {
        matches!(self.voters.as_slice(), [set] if set.len() == 1 && set.contains(&replica))
    }

    pub(crate) fn members(&self) -> Members {
        let all = self.nodes.iter().map(|(replica, node)| (ReplicaId(*replica), NodeId(*node)));
        let (voters, learners) = all.partition(|(replica, _)| self.is_voter(replica.0));
        Members { voters, learners, position: self.position, changing: self.voters.len() > 1 }
    }

    /// Returns the highest value that a majority of each voter set has reached, or `None` if there are no voters.
    pub(crate) fn quorum_value<T: Ord + Copy>(&self, value_of: impl Fn(u64) -> T) -> Option<T> {
        // The quadratic search allocates nothing, and a set has only a few voters.
        let majority_value = |set: &BTreeSet<u64>| {
            let values = || set.iter().map(|voter| value_of(*voter));
            values().filter(|value| 2 * values().filter(|other| other >= value).count() > set.len()).max()
        };
        self.voters.iter().map(majority_value).min().flatten()
    }

    pub(crate) fn is_quorum(&self, replicas: &BTreeSet<u64>) -> bool {
        self.quorum_value(|voter| replicas.contains(&voter)) == Some(true)
    }

    /// Takes one step towards the voters `goal`. Removed voters become learners.
    ///
    /// The result always shares a voter set with this membership, so any quorums of the two intersect.
    pub(crate) fn step_towards(&mut self, goal: &BTreeSet<u64>) {
        let kept = if self.voters.contains(goal) { None } else { self.voters.pop() };
        self.voters = kept.into_iter().chain([goal.clone()]).collect();
    }
}

/// The membership of the state machine, and those in the log entries after it.
pub(super) struct Memberships {
    applied: MembershipRecord,
    /// In log order.
    unapplied: Vec<MembershipRecord>,
}

impl Memberships {
    pub(super) fn new(applied: MembershipRecord) -> Memberships {
        Memberships { applied, unapplied: Vec::new() }
    }

    /// Returns the membership as of the entries below `end`, which must include the applied ones.
    pub(super) fn before(&self, end: u64) -> &MembershipRecord {
        self.unapplied[..self.count_before(end)].last().unwrap_or(&self.applied)
    }

    fn count_before(&self, end: u64) -> usize {
        self.unapplied.partition_point(|membership| super::end_of(membership.position) <= end)
    }

    pub(super) fn append(&mut self, entry: &Entry) {
        if let Payload::Membership(membership) = &entry.payload {
            self.unapplied.push(membership.at(entry.position));
        }
    }

    /// Forgets the memberships of the entries from `end` on.
    pub(super) fn truncate(&mut self, end: u64) {
        self.unapplied.truncate(self.count_before(end));
    }

    pub(super) fn on_applied(&mut self, index: u64) {
        let count = self.count_before(index.saturating_add(1));
        if let Some(last) = self.unapplied.drain(..count).next_back() {
            self.applied = last;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn record(voters: Vec<BTreeSet<u64>>) -> MembershipRecord {
        MembershipRecord { position: None, voters, nodes: (0..6).map(|id| (id, id)).collect() }
    }

    fn any_voters() -> impl Strategy<Value = BTreeSet<u64>> {
        prop::collection::btree_set(0..6u64, 1..=5)
    }

    proptest! {
        #[test]
        fn quorum_value_is_the_lowest_median_of_the_voter_sets(
            sets in prop::collection::vec(any_voters(), 1..=2),
            values in prop::array::uniform6(0..4u64),
        ) {
            let median = |set: &BTreeSet<u64>| {
                let mut sorted: Vec<u64> = set.iter().map(|voter| values[*voter as usize]).collect();
                sorted.sort_unstable();
                sorted[(sorted.len() - 1) / 2]
            };
            let expected = sets.iter().map(median).min();
            prop_assert_eq!(record(sets).quorum_value(|voter| values[voter as usize]), expected);
        }

        #[test]
        fn voter_change_takes_at_most_two_steps_and_never_allows_disjoint_quorums(
            sets in prop::collection::vec(any_voters(), 1..=2),
            goal in any_voters(),
        ) {
            let mut membership = record(sets);
            for _ in 0..2 {
                let before = membership.clone();
                membership.step_towards(&goal);
                for bits in 0..64 {
                    let (some, others) = (0..6).partition(|id| bits >> id & 1 == 1);
                    prop_assert!(!(before.is_quorum(&some) && membership.is_quorum(&others)));
                }
            }
            prop_assert_eq!(membership.voters, [goal]);
        }
    }

    #[test]
    fn truncating_the_log_restores_the_previous_membership() {
        let mut memberships = Memberships::new(record(vec![[1].into()]));
        for index in [3, 5] {
            let payload = Payload::Membership(record(vec![[index].into()]));
            memberships.append(&Entry { position: LogPosition { term: 1, index }, payload });
        }
        assert!(memberships.before(3).is_sole_voter(1) && memberships.before(6).is_sole_voter(5));
        memberships.on_applied(3);
        memberships.truncate(5);
        assert!(memberships.before(u64::MAX).is_sole_voter(3));
    }
}
