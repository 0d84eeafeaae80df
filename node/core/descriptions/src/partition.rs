//! The description of a partition: its range of partition key hashes, its epoch and its replicas.

use serde::{Deserialize, Serialize};
use stator_item::{NodeId, PartitionId, ReplicaId, TableId, Token};

/// An inclusive range of tokens (partition key hashes).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TokenRange {
    /// The lowest partition key hash in the range.
    pub first: Token,
    /// The highest partition key hash in the range.
    pub last: Token,
}

impl TokenRange {
    /// The range that contains all partition key hashes.
    pub const ALL: TokenRange = TokenRange { first: Token(0), last: Token(u64::MAX) };

    /// Returns whether the partition key hash (token) lies in this range.
    pub fn contains(&self, token: Token) -> bool {
        self.first <= token && token <= self.last
    }

    /// Splits the space of partition key hashes into `count` non-overlapping ranges of about equal size, and returns
    /// the range with the zero-based index `number`.
    pub fn slice(number: u64, count: u64) -> TokenRange {
        debug_assert!(number < count, "the slice index must be less than the slice count");
        let boundary = |n: u64| ((u128::from(n) << 64) / u128::from(count.max(1))) as u64;
        let last = if number + 1 >= count { u64::MAX } else { boundary(number + 1) - 1 };
        TokenRange { first: Token(boundary(number)), last: Token(last) }
    }

    /// Returns the overlap of the two hash ranges, or `None` if they are disjoint.
    pub fn intersection(&self, other: &TokenRange) -> Option<TokenRange> {
        let (first, last) = (self.first.max(other.first), self.last.min(other.last));
        (first <= last).then_some(TokenRange { first, last })
    }
}

/// A replica's role in its Raft group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    /// The replica votes and counts towards the quorum.
    Voter,
    /// The replica receives the Raft log but does not vote.
    Learner,
}

/// One replica of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The replica's id, which is never reused.
    pub replica: ReplicaId,
    /// The node that hosts the replica.
    pub node: NodeId,
    /// Whether the replica is a voter or a learner.
    pub role: Role,
}

/// Returns the voting replicas among `members`, each with its node.
pub fn voters(members: &[Member]) -> impl Iterator<Item = (ReplicaId, NodeId)> {
    members.iter().filter(|member| member.role == Role::Voter).map(|member| (member.replica, member.node))
}

/// Returns the non-voting replicas among `members`, each with its node.
pub fn learners(members: &[Member]) -> impl Iterator<Item = (ReplicaId, NodeId)> {
    members.iter().filter(|member| member.role == Role::Learner).map(|member| (member.replica, member.node))
}

/// A partition's hash range and replicas, which is all the information needed to route a request to it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionDescription {
    /// The partition's id, which is never reused.
    pub id: PartitionId,
    /// The table or global index that the partition belongs to.
    pub table: TableId,
    /// The range of partition key hashes that the partition owns.
    pub tokens: TokenRange,
    /// A version number that increases with every split, merge or membership change.
    pub epoch: u64,
    /// The members of the partition's Raft group.
    pub members: Vec<Member>,
}

/// A proposed membership change of a partition: the current members to keep, and the nodes that get new replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MembershipProposal {
    /// The partition to change.
    pub partition: PartitionId,
    /// The partition's epoch when the proposal was made.
    pub epoch: u64,
    /// The current members to keep, with their new roles.
    pub keep: Vec<Member>,
    /// The nodes that get new replicas, with their roles.
    pub add: Vec<(NodeId, Role)>,
}

/// A membership change plan: the Raft members that a partition will have unless the change is reversed (rolled back).
/// The nodes of these members may already open the new replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MembershipPlan {
    /// The plan's epoch: the partition's epoch plus the number of times that this membership change was reversed. When
    /// the change completes, the partition's epoch becomes this value plus one. This ensures that no epoch refers to
    /// two different target memberships.
    pub epoch: u64,
    /// The Raft members that the partition will have after the change.
    pub members: Vec<Member>,
}

impl MembershipPlan {
    /// Returns whether the membership change is being rolled back, so that the Raft group must return to the
    /// partition's current members.
    pub fn is_reversed(&self, partition: &PartitionDescription) -> bool {
        self.epoch.abs_diff(partition.epoch) % 2 == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splitting_the_hash_space_covers_every_hash_exactly_once() {
        for count in [1u64, 2, 3, 4, 7, 1_000, 1_000_000] {
            let mut next = 0u128;
            for number in (0..count.min(1_000)).chain(count.saturating_sub(3).max(1_000)..count) {
                let slice = TokenRange::slice(number, count);
                if number < 1_000 {
                    assert_eq!(u128::from(slice.first.0), next, "slice {number} of {count}");
                    next = u128::from(slice.last.0) + 1;
                }
                assert!(slice.first <= slice.last);
            }
            assert_eq!(TokenRange::slice(count - 1, count).last, Token(u64::MAX));
        }
    }

    #[test]
    fn hash_range_includes_both_ends() {
        let range = |first, last| TokenRange { first: Token(first), last: Token(last) };
        assert_eq!([2, 3, 5, 6].map(|token| range(3, 5).contains(Token(token))), [false, true, true, false]);
        for (other, common) in [(range(0, 2), None), (range(0, 3), Some(range(3, 3))), (range(4, 9), Some(range(4, 5)))]
        {
            assert_eq!([range(3, 5).intersection(&other), other.intersection(&range(3, 5))], [common; 2]);
        }
    }
}
