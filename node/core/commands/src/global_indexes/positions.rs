//! Change log positions by range of keys. They are not kept by partition id, so that they stay valid when the
//! partitions of the table or of the index split and merge.

use serde::{Deserialize, Serialize};
use stator_catalog::KeySpan;
use stator_changelog::SequenceNumber;
use stator_item::KeyPosition;
use std::collections::BTreeMap;

/// A value for every key. Each *step* sets the value from its key up to the next step. Keys before the first step
/// have the default value. No step repeats the value before it, so equal maps have equal steps.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SpanMap<V>(BTreeMap<KeyPosition, V>);

/// A position in one table partition's change log, for each key of a global index.
pub type Positions = SpanMap<SequenceNumber>;

/// The [`Positions`] that an index partition has reached, for each key of the table. The positions of the index
/// partition's own keys differ only after a merge, because its sources may have received different batches.
pub type Received = SpanMap<Positions>;

stator_format::first_version!(1, Positions => "positions of a source");

impl<V: Clone + Default + PartialEq> SpanMap<V> {
    /// Returns the value of a key.
    pub fn get(&self, key: KeyPosition) -> V {
        self.0.range(..=key).next_back().map(|(_, value)| value.clone()).unwrap_or_default()
    }

    /// Returns whether all keys have the default value.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Divides `span` into the longest ranges with one value each, in key order.
    pub fn ranges(&self, span: KeySpan) -> Vec<(KeySpan, V)> {
        let (mut ranges, mut current) = (Vec::new(), (span, self.get(span.first)));
        for (first, value) in self.0.range(span.first..=span.last).filter(|(first, _)| **first > span.first) {
            current.0.last = first.previous().unwrap_or(span.first);
            ranges.push(std::mem::replace(&mut current, (KeySpan { first: *first, ..span }, value.clone())));
        }
        ranges.push(current);
        ranges
    }

    /// Changes the values of `span`.
    pub fn update(&mut self, span: KeySpan, mut change: impl FnMut(&mut V)) {
        let mut ranges = self.ranges(span);
        ranges.iter_mut().for_each(|(_, value)| change(value));
        let following = span.last.next().map(|first| (first, self.get(first)));
        let mut previous = span.first.previous().map(|last| self.get(last)).unwrap_or_default();
        for (first, value) in ranges.into_iter().map(|(range, value)| (range.first, value)).chain(following) {
            if value == previous {
                self.0.remove(&first);
            } else {
                self.0.insert(first, value.clone());
                previous = value;
            }
        }
    }

    /// Returns the steps that an [`update`](SpanMap::update) of `span` may change or remove.
    pub fn steps(&self, span: KeySpan) -> impl Iterator<Item = (KeyPosition, &V)> {
        self.0.range(span.first..=span.last.next().unwrap_or(span.last)).map(|(first, value)| (*first, value))
    }

    /// Restores a step that [`steps`](SpanMap::steps) has returned.
    pub fn load_step(&mut self, first: KeyPosition, value: V) {
        self.0.insert(first, value);
    }
}

impl Positions {
    /// Raises the positions of `span` that are below `to`.
    pub fn raise(&mut self, span: KeySpan, to: SequenceNumber) {
        self.update(span, |position| *position = to.max(*position));
    }

    /// Returns the lowest position among `span`.
    pub fn lowest(&self, span: KeySpan) -> SequenceNumber {
        self.ranges(span).into_iter().map(|(_, position)| position).min().unwrap_or_default()
    }

    /// Returns the highest position among `span`.
    pub fn highest(&self, span: KeySpan) -> SequenceNumber {
        self.ranges(span).into_iter().map(|(_, position)| position).max().unwrap_or_default()
    }
}

impl Received {
    /// Returns the positions in the change log of the table partition `source`, whose feed began after `start`.
    ///
    /// Each is the highest of all keys in `source`. The successors of a split or merge continue the sequence numbers
    /// of their predecessors, so a late delivery of a predecessor is stale as soon as any successor has delivered.
    pub fn of_source(&self, source: KeySpan, start: SequenceNumber) -> Positions {
        let mut highest = Positions::default();
        highest.raise(KeySpan::ALL, start);
        for (_, positions) in self.ranges(source) {
            positions.ranges(KeySpan::ALL).into_iter().for_each(|(span, to)| highest.raise(span, to));
        }
        highest
    }

    /// Returns whether the index's keys `own` have reached `position` for every key in `source`.
    pub fn has_reached(&self, source: KeySpan, own: KeySpan, position: SequenceNumber) -> bool {
        self.ranges(source).iter().all(|(_, positions)| positions.lowest(own) >= position)
    }

    /// Returns the positions of two merged index partitions. The right one has the keys `of_right`.
    pub fn merge(left: &Received, right: &Received, of_right: KeySpan) -> Received {
        let mut merged = left.clone();
        for (source, positions) in right.ranges(KeySpan::ALL) {
            for (span, position) in positions.ranges(of_right) {
                merged.update(source, |merged| merged.update(span, |old| *old = position));
            }
        }
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};
    use stator_item::Token;

    /// The lowest and the highest tokens, so that updates touch both ends.
    const TOKENS: [u64; 8] = [0, 1, 2, 3, u64::MAX - 3, u64::MAX - 2, u64::MAX - 1, u64::MAX];

    proptest! {
        #[test]
        fn updates_change_exactly_their_range_and_leave_no_redundant_step(
            updates in vec((0..8usize, 0..8usize, 0..3u8), 0..12),
        ) {
            let (mut map, mut model) = (SpanMap::<u8>::default(), [0; 8]);
            for (one, other, value) in updates {
                let (first, last) = (one.min(other), one.max(other));
                let span = KeySpan::of_tokens(Token(TOKENS[first]), Token(TOKENS[last]));
                let mut stored = map.clone();
                map.steps(span).for_each(|(first, _)| _ = stored.0.remove(&first));
                map.update(span, |old| *old = value);
                model[first..=last].fill(value);
                prop_assert_eq!(TOKENS.map(|token| map.get(Token(token).end())), model);
                let values: Vec<u8> = [0].into_iter().chain(map.0.values().copied()).collect();
                prop_assert!(values.windows(2).all(|pair| pair[0] != pair[1]));
                map.steps(span).for_each(|(first, value)| stored.load_step(first, *value));
                prop_assert_eq!(&stored, &map);
            }
        }
    }
}
