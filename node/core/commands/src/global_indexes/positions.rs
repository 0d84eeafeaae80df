//! Change log positions by range of tokens. They are not kept by partition id, so that they stay valid when the
//! partitions of the table or of the index split and merge.

use serde::{Deserialize, Serialize};
use stator_catalog::TokenRange;
use stator_changelog::SequenceNumber;
use stator_item::Token;
use std::collections::BTreeMap;

/// A value for every token. Each *step* sets the value from its token up to the next step. Tokens before the first step
/// have the default value. No step repeats the value before it, so equal maps have equal steps.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TokenMap<V>(BTreeMap<Token, V>);

/// A position in one table partition's change log, for each token of a global index.
pub type Positions = TokenMap<SequenceNumber>;

/// The [`Positions`] that an index partition has reached, for each token of the table. The positions of the index
/// partition's own tokens differ only after a merge, because its sources may have received different batches.
pub type Received = TokenMap<Positions>;

stator_format::first_version!(1, Positions => "positions of a source");

impl<V: Clone + Default + PartialEq> TokenMap<V> {
    /// Returns the value of a token.
    pub fn get(&self, token: Token) -> V {
        self.0.range(..=token).next_back().map(|(_, value)| value.clone()).unwrap_or_default()
    }

    /// Returns whether all tokens have the default value.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Divides `tokens` into the longest ranges with one value each, in token order.
    pub fn ranges(&self, tokens: TokenRange) -> Vec<(TokenRange, V)> {
        let (mut ranges, mut current) = (Vec::new(), (tokens, self.get(tokens.first)));
        for (first, value) in self.0.range(tokens.first..=tokens.last).filter(|(first, _)| **first > tokens.first) {
            current.0.last = Token(first.0 - 1);
            ranges.push(std::mem::replace(&mut current, (TokenRange { first: *first, ..tokens }, value.clone())));
        }
        ranges.push(current);
        ranges
    }

    /// Changes the values of `tokens`.
    pub fn update(&mut self, tokens: TokenRange, mut change: impl FnMut(&mut V)) {
        let mut ranges = self.ranges(tokens);
        ranges.iter_mut().for_each(|(_, value)| change(value));
        let following = tokens.last.0.checked_add(1).map(|first| (Token(first), self.get(Token(first))));
        let mut previous = tokens.first.0.checked_sub(1).map(|last| self.get(Token(last))).unwrap_or_default();
        for (first, value) in ranges.into_iter().map(|(range, value)| (range.first, value)).chain(following) {
            if value == previous {
                self.0.remove(&first);
            } else {
                self.0.insert(first, value.clone());
                previous = value;
            }
        }
    }

    /// Returns the steps that an [`update`](TokenMap::update) of `tokens` may change or remove.
    pub fn steps(&self, tokens: TokenRange) -> impl Iterator<Item = (Token, &V)> {
        self.0.range(tokens.first..=Token(tokens.last.0.saturating_add(1))).map(|(first, value)| (*first, value))
    }

    /// Restores a step that [`steps`](TokenMap::steps) has returned.
    pub fn load_step(&mut self, first: Token, value: V) {
        self.0.insert(first, value);
    }
}

impl Positions {
    /// Raises the positions of `tokens` that are below `to`.
    pub fn raise(&mut self, tokens: TokenRange, to: SequenceNumber) {
        self.update(tokens, |position| *position = to.max(*position));
    }

    /// Returns the lowest position among `tokens`.
    pub fn lowest(&self, tokens: TokenRange) -> SequenceNumber {
        self.ranges(tokens).into_iter().map(|(_, position)| position).min().unwrap_or_default()
    }

    /// Returns the highest position among `tokens`.
    pub fn highest(&self, tokens: TokenRange) -> SequenceNumber {
        self.ranges(tokens).into_iter().map(|(_, position)| position).max().unwrap_or_default()
    }
}

impl Received {
    /// Returns the positions in the change log of the table partition `source`, whose feed began after `start`.
    ///
    /// Each is the highest of all tokens in `source`. The successors of a split or merge continue the sequence numbers
    /// of their predecessors, so a late delivery of a predecessor is stale as soon as any successor has delivered.
    pub fn of_source(&self, source: TokenRange, start: SequenceNumber) -> Positions {
        let mut highest = Positions::default();
        highest.raise(TokenRange::ALL, start);
        for (_, positions) in self.ranges(source) {
            positions.ranges(TokenRange::ALL).into_iter().for_each(|(tokens, to)| highest.raise(tokens, to));
        }
        highest
    }

    /// Returns whether the index's tokens `own` have reached `position` for every token in `source`.
    pub fn has_reached(&self, source: TokenRange, own: TokenRange, position: SequenceNumber) -> bool {
        self.ranges(source).iter().all(|(_, positions)| positions.lowest(own) >= position)
    }

    /// Returns the positions of two merged index partitions. The right one has the tokens `of_right`.
    pub fn merge(left: &Received, right: &Received, of_right: TokenRange) -> Received {
        let mut merged = left.clone();
        for (source, positions) in right.ranges(TokenRange::ALL) {
            for (tokens, position) in positions.ranges(of_right) {
                merged.update(source, |merged| merged.update(tokens, |old| *old = position));
            }
        }
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    /// The lowest and the highest tokens, so that updates touch both ends.
    const TOKENS: [u64; 8] = [0, 1, 2, 3, u64::MAX - 3, u64::MAX - 2, u64::MAX - 1, u64::MAX];

    proptest! {
        #[test]
        fn updates_change_exactly_their_range_and_leave_no_redundant_step(
            updates in vec((0..8usize, 0..8usize, 0..3u8), 0..12),
        ) {
            let (mut map, mut model) = (TokenMap::<u8>::default(), [0; 8]);
            for (one, other, value) in updates {
                let (first, last) = (one.min(other), one.max(other));
                let tokens = TokenRange { first: Token(TOKENS[first]), last: Token(TOKENS[last]) };
                let mut stored = map.clone();
                map.steps(tokens).for_each(|(first, _)| _ = stored.0.remove(&first));
                map.update(tokens, |old| *old = value);
                model[first..=last].fill(value);
                prop_assert_eq!(TOKENS.map(|token| map.get(Token(token))), model);
                let values: Vec<u8> = [0].into_iter().chain(map.0.values().copied()).collect();
                prop_assert!(values.windows(2).all(|pair| pair[0] != pair[1]));
                map.steps(tokens).for_each(|(first, value)| stored.load_step(first, *value));
                prop_assert_eq!(&stored, &map);
            }
        }
    }
}
