//! The shards of merged partitions.
//!
//! A listed shard has only one parent, so two cannot merge. Instead, a merged partition's shard has a *range* of keys
//! for each parent. The Streams API lists each range as a shard, which has only the records of its keys. Stator's own
//! consumers wait for all predecessors of a partition, and so read the whole shard.

use super::{Shard, ShardId};
use crate::SequenceNumber;
use serde::{Deserialize, Serialize};
use stator_item::KeyPosition;
use std::ops::RangeInclusive;

/// The part of a shard that continues one listed shard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShardRange {
    /// The keys of its records.
    pub span: RangeInclusive<KeyPosition>,
    /// The listed shard that has the earlier records of these keys.
    pub parent: ShardId,
}

impl Shard {
    /// Returns the open shard that continues the given keys of each parent. Its id has `tail`, and a time of at least
    /// `now_ms`. Returns `None` without a parent.
    pub fn child(
        parents: &[(&Shard, RangeInclusive<KeyPosition>)],
        (now_ms, tail): (u64, u32),
        starting: SequenceNumber,
    ) -> Option<Shard> {
        let mut ranges = Vec::new();
        for (parent, inherited) in parents {
            for (id, span) in parent.listed_ranges() {
                let span = *span.start().max(inherited.start())..=*span.end().min(inherited.end());
                ranges.extend((!span.is_empty()).then_some(ShardRange { span, parent: id }));
            }
        }
        let parent = if ranges.len() == 1 { ranges.remove(0).parent } else { parents.first()?.0.id };
        let first_ms = parents.iter().map(|(parent, _)| parent.id.created_ms + 1).fold(now_ms, u64::max);
        let id = ShardId { created_ms: first_ms + ranges.len() as u64, tail };
        Some(Shard { id, parent: Some(parent), starting, closed: None, ranges })
    }

    /// Returns the id and the keys of each listed shard. The ids of ranges come just before the shard's own, so that
    /// a listing that has stopped among them resumes at this shard.
    fn listed_ranges(&self) -> Vec<(ShardId, RangeInclusive<KeyPosition>)> {
        if self.ranges.is_empty() {
            return vec![(self.id, KeyPosition::MIN..=KeyPosition::MAX)];
        }
        let times = self.id.created_ms.saturating_sub(self.ranges.len() as u64)..;
        let ids = times.map(|created_ms| ShardId { created_ms, ..self.id });
        self.ranges.iter().zip(ids).map(|(range, id)| (id, range.span.clone())).collect()
    }

    /// Returns the shards that the Streams API lists for this one, sorted by id.
    pub fn listed(&self) -> Vec<Shard> {
        let parents = self.ranges.iter().map(|range| Some(range.parent)).chain([self.parent]);
        let listed = self.listed_ranges().into_iter().zip(parents);
        listed.map(|((id, _), parent)| Shard { id, parent, ranges: Vec::new(), ..*self }).collect()
    }

    /// Returns the keys whose records a reader of `id` gets, or `None` unless it names this shard or a range of it.
    pub fn span_of(&self, id: ShardId) -> Option<RangeInclusive<KeyPosition>> {
        if id == self.id {
            return Some(KeyPosition::MIN..=KeyPosition::MAX);
        }
        self.listed_ranges().into_iter().find(|(listed, _)| *listed == id).map(|(_, span)| span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_item::Token;

    fn child(parents: &[(&Shard, RangeInclusive<u64>)], tail: u32) -> Shard {
        let span = |range: &RangeInclusive<u64>| Token(*range.start()).start()..=Token(*range.end()).end();
        let parents: Vec<_> = parents.iter().map(|(parent, range)| (*parent, span(range))).collect();
        Shard::child(&parents, (0, tail), SequenceNumber(1)).unwrap()
    }

    fn ids(shard: &Shard) -> Vec<Option<ShardId>> {
        shard.listed().iter().map(|listed| Some(listed.id)).collect()
    }

    fn parents(shard: &Shard) -> Vec<Option<ShardId>> {
        assert!(shard.listed().iter().all(|listed| listed.parent < Some(listed.id)));
        shard.listed().iter().map(|listed| listed.parent).collect()
    }

    #[test]
    fn every_listed_shard_has_one_parent_through_a_merge_a_rollover_and_a_split() {
        let id = ShardId { created_ms: 5, tail: 1 };
        let root = Shard { id, parent: None, starting: SequenceNumber(1), closed: None, ranges: Vec::new() };
        let (left, right) = (child(&[(&root, 0..=9)], 2), child(&[(&root, 10..=19)], 3));
        assert_eq!((left.listed(), parents(&right)), (vec![left.clone()], ids(&root)));

        let merged = child(&[(&left, 0..=9), (&right, 10..=19)], 4);
        assert_eq!(parents(&merged), [ids(&left), ids(&right)].concat());
        let rolled = child(&[(&merged, 0..=19)], 4);
        assert_eq!(parents(&rolled), ids(&merged));
        let second = rolled.listed()[1].id;
        assert_eq!((rolled.span_of(second), merged.span_of(second)), (Some(Token(10).start()..=Token(19).end()), None));

        assert_eq!(parents(&child(&[(&rolled, 0..=14)], 5)), ids(&rolled));
        let last = child(&[(&rolled, 15..=19)], 6);
        assert_eq!((last.parent, last.ranges), (Some(second), Vec::new()));
    }
}
