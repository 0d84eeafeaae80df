//! A partition's tokens, epoch and replicas.

use serde::{Deserialize, Serialize};
use stator_item::{NodeId, PartitionId, ReplicaId, TableId, Token};

/// Tokens from `first` to `last`, both included.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TokenRange {
    pub first: Token,
    pub last: Token,
}

impl TokenRange {
    /// Every token.
    pub const ALL: TokenRange = TokenRange { first: Token(0), last: Token(u64::MAX) };

    pub fn contains(&self, token: Token) -> bool {
        self.first <= token && token <= self.last
    }

    /// The `number`th of `count` ranges of about equal size that cover all tokens without overlap (0 <= number < count).
    pub fn slice(number: u64, count: u64) -> TokenRange {
        debug_assert!(number < count, "a slice beyond the last");
        let cut = |n: u64| ((u128::from(n) << 64) / u128::from(count.max(1))) as u64;
        let last = if number + 1 >= count { u64::MAX } else { cut(number + 1) - 1 };
        TokenRange { first: Token(cut(number)), last: Token(last) }
    }

    /// The tokens in both, if any.
    pub fn intersection(&self, other: &TokenRange) -> Option<TokenRange> {
        let (first, last) = (self.first.max(other.first), self.last.min(other.last));
        (first <= last).then_some(TokenRange { first, last })
    }
}

/// What a replica does in its group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    /// Votes, and counts for the quorum.
    Voter,
    /// Receives the log, but does not vote.
    Learner,
}

/// One replica of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    pub replica: ReplicaId,
    pub node: NodeId,
    pub role: Role,
}

/// The replicas that vote, each with its node.
pub fn voters(members: &[Member]) -> impl Iterator<Item = (ReplicaId, NodeId)> {
    members.iter().filter(|member| member.role == Role::Voter).map(|member| (member.replica, member.node))
}

/// The replicas that do not.
pub fn learners(members: &[Member]) -> impl Iterator<Item = (ReplicaId, NodeId)> {
    members.iter().filter(|member| member.role == Role::Learner).map(|member| (member.replica, member.node))
}

/// Where a partition is: all that routing needs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionDescription {
    pub id: PartitionId,
    pub table: TableId,
    pub tokens: TokenRange,
    /// Grows with every split, merge or change of replicas.
    pub epoch: u64,
    pub members: Vec<Member>,
}

/// Proposed members of a partition: present ones to keep, with their new roles, and nodes that get new replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MembershipProposal {
    pub partition: PartitionId,
    /// The partition's epoch when the proposal was made.
    pub epoch: u64,
    pub keep: Vec<Member>,
    pub add: Vec<(NodeId, Role)>,
}

/// The members that a partition will have, unless the plan is reversed. Their nodes may already open the replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MembershipPlan {
    /// The partition's epoch, and one more for each reversal. The plan ends with the next epoch, so no epoch ever stands for two targets.
    pub epoch: u64,
    pub members: Vec<Member>,
}

impl MembershipPlan {
    /// Whether the group is to go back to the members that the partition has.
    pub fn is_reversed(&self, partition: &PartitionDescription) -> bool {
        self.epoch.abs_diff(partition.epoch) % 2 == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_cover_all_tokens_once() {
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
    fn both_ends_belong_to_a_range() {
        let range = |first, last| TokenRange { first: Token(first), last: Token(last) };
        assert_eq!([2, 3, 5, 6].map(|token| range(3, 5).contains(Token(token))), [false, true, true, false]);
        for (other, common) in [(range(0, 2), None), (range(0, 3), Some(range(3, 3))), (range(4, 9), Some(range(4, 5)))]
        {
            assert_eq!([range(3, 5).intersection(&other), other.intersection(&range(3, 5))], [common; 2]);
        }
    }
}
