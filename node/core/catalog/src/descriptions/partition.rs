//! The description of a partition: its span of keys, its epoch and its replicas.

use serde::{Deserialize, Serialize};
use stator_item::{Bounds, IndexNumber, KeyPosition, NodeId, PartitionId, ReplicaId, TableId, Token, key};
use std::ops::RangeInclusive;

/// An inclusive range of positions. It may begin and end inside a token, between two items of one partition key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeySpan {
    /// The lowest position in the span.
    pub first: KeyPosition,
    /// The highest position in the span.
    pub last: KeyPosition,
}

impl KeySpan {
    /// The span of all keys.
    pub const ALL: KeySpan = KeySpan::of_tokens(Token::MIN, Token::MAX);

    /// Returns the span of the whole tokens from `first` to `last`.
    pub const fn of_tokens(first: Token, last: Token) -> KeySpan {
        KeySpan { first: first.start(), last: last.end() }
    }

    /// Divides all tokens into `count` spans of about equal size, and returns the one with the zero-based index
    /// `number`.
    pub fn slice(number: u64, count: u64) -> KeySpan {
        debug_assert!(number < count, "the slice index must be less than the slice count");
        let boundary = |n: u64| ((u128::from(n) << 64) / u128::from(count.max(1))) as u64;
        let last = if number + 1 >= count { u64::MAX } else { boundary(number + 1) - 1 };
        KeySpan::of_tokens(Token(boundary(number)), Token(last))
    }

    /// Returns whether the position lies in this span.
    pub fn contains(&self, position: KeyPosition) -> bool {
        self.first <= position && position <= self.last
    }

    /// Returns whether all positions of the token lie in this span.
    pub fn has_whole_token(&self, token: Token) -> bool {
        self.first <= token.start() && token.end() <= self.last
    }

    /// Returns the tokens that have a position in this span. A neighbouring span may share the first and the last.
    pub fn tokens(&self) -> RangeInclusive<Token> {
        self.first.token()..=self.last.token()
    }

    /// Returns the tokens that this span shares with no other, if it has any.
    pub fn whole_tokens(&self) -> Option<RangeInclusive<Token>> {
        let (first, last) = self.tokens().into_inner();
        let first = first.0.checked_add(u64::from(self.first != first.start()))?;
        let last = last.0.checked_sub(u64::from(self.last != last.end()))?;
        (first <= last).then_some(Token(first)..=Token(last))
    }

    /// Returns the number of [`tokens`](KeySpan::tokens).
    pub fn token_count(&self) -> u128 {
        u128::from(self.last.token().0.saturating_sub(self.first.token().0)) + 1
    }

    /// Returns the start of the upper half of the tokens, or `None` if there is only one.
    pub fn middle(&self) -> Option<KeyPosition> {
        let (first, last) = self.tokens().into_inner();
        (first < last).then(|| Token(first.0.midpoint(last.0) + 1).start())
    }

    /// Returns the part before `cut` and the part from `cut` on, or `None` if one would be empty.
    pub fn split_at(&self, cut: KeyPosition) -> Option<[KeySpan; 2]> {
        let last = cut.previous().filter(|_| self.first < cut && cut <= self.last)?;
        Some([KeySpan { last, ..*self }, KeySpan { first: cut, ..*self }])
    }

    /// Returns the overlap of the two spans, or `None` if they are disjoint.
    pub fn intersection(&self, other: &KeySpan) -> Option<KeySpan> {
        let (first, last) = (self.first.max(other.first), self.last.min(other.last));
        (first <= last).then_some(KeySpan { first, last })
    }

    /// Returns the key range of the span's rows under one index number of a table or global index.
    pub fn bounds(&self, table: TableId, index: IndexNumber) -> Bounds {
        key::position_bounds(table, index, &self.first, &self.last)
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

/// A partition's span and replicas, which is all the information needed to route a request to it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionDescription {
    /// The partition's id, which is never reused.
    pub id: PartitionId,
    /// The table or global index that the partition belongs to.
    pub table: TableId,
    /// The keys that the partition owns.
    pub span: KeySpan,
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
                let slice = KeySpan::slice(number, count);
                if number < 1_000 {
                    assert_eq!(u128::from(slice.first.token().0), next, "slice {number} of {count}");
                    next = u128::from(slice.last.token().0) + 1;
                }
                assert!(slice.first <= slice.last);
            }
            assert_eq!(KeySpan::slice(count - 1, count).last, KeyPosition::MAX);
        }
    }

    #[test]
    fn split_inside_a_token_leaves_it_to_both_sides() {
        let (span, cut) = (KeySpan::of_tokens(Token(3), Token(5)), KeyPosition::new(Token(4), b"m"));
        let [left, right] = span.split_at(cut).unwrap();
        let owners = [&b"lzz"[..], b"m", b"m\0a"].map(|key| right.contains(KeyPosition::new(Token(4), key)));
        assert_eq!((owners, left.last.next(), left.intersection(&right)), ([false, true, true], Some(cut), None));
        assert_eq!([3, 4].map(|token| left.has_whole_token(Token(token))), [true, false]);
        assert_eq!([left, right].map(|span| span.whole_tokens()), [3, 5].map(|own| Some(Token(own)..=Token(own))));
        assert_eq!((right.tokens(), right.middle()), (Token(4)..=Token(5), Some(Token(5).start())));
        assert_eq!([span.first, Token(6).start()].map(|cut| span.split_at(cut)), [None, None]);
    }

    #[test]
    fn hash_range_includes_both_ends() {
        let range = |first, last| KeySpan::of_tokens(Token(first), Token(last));
        assert_eq!([2, 3, 5, 6].map(|token| range(3, 5).contains(Token(token).end())), [false, true, true, false]);
        for (other, common) in [(range(0, 2), None), (range(0, 3), Some(range(3, 3))), (range(4, 9), Some(range(4, 5)))]
        {
            assert_eq!([range(3, 5).intersection(&other), other.intersection(&range(3, 5))], [common; 2]);
        }
    }
}
