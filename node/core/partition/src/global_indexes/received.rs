//! An index partition's position in the change log of each table partition (source). It fences off stale and duplicate
//! deliveries.

use crate::{
    evaluate::EvalReader,
    keys::tag,
    parts::{self, ApplyContext, Part, Split, number, stored},
};
use serde::{Deserialize, Serialize};
use stator_catalog::TokenRange;
use stator_changelog::SequenceNumber;
use stator_commands::EntryNumber;
use stator_format::first_version;
use stator_item::Token;
use stator_rows::ReadError;
use std::collections::{BTreeMap, VecDeque};

/// A state change that advances an index partition's position in the change log of one table partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeliveryReceipt {
    /// The table partition's range of partition key hashes.
    pub source: TokenRange,
    /// The last change record that the index partition has received from that table partition.
    pub up_to: SequenceNumber,
}

first_version!(1, DeliveryReceipt => "delivery receipt", ReceivedUpTo => "position of a source");

/// An index partition's position in the change log of each table partition. Table partitions are identified by their
/// range of partition key hashes (tokens).
///
/// Guarantees: ranges do not overlap, and a position never decreases. When a table partition splits, each new range
/// starts at the position of the old range.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SourcePositions {
    /// One entry for each table partition, keyed by the start of its hash range. The value holds the end of that range
    /// and the last change record received from the partition.
    by_first: BTreeMap<Token, ReceivedUpTo>,
}

/// The stored position in one table partition's change log. The row key holds the first partition key hash (token) of
/// that partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReceivedUpTo {
    /// The last partition key hash of the table partition.
    pub last: Token,
    /// The last change record received from the table partition.
    pub up_to: SequenceNumber,
}

impl SourcePositions {
    /// Returns the last change record received from a table partition, or `None` if nothing has been received from it.
    pub fn position(&self, source: TokenRange) -> Option<SequenceNumber> {
        let (_, known) = self.by_first.range(..=source.first).next_back()?;
        (source.last <= known.last).then_some(known.up_to)
    }

    /// Records that the changes of the table partition with the hash range `source` have been received up to `up_to`.
    /// Returns each hash range whose stored position changed, identified by its first partition key hash (token).
    fn receive(&mut self, source: TokenRange, up_to: SequenceNumber) -> Vec<(Token, ReceivedUpTo)> {
        let around = self.by_first.range(..=source.first).next_back().map(|(first, known)| (*first, *known));
        let mut changed = vec![(source.first, ReceivedUpTo { last: source.last, up_to })];
        if let Some((first, known)) = around.filter(|(_, known)| source.last <= known.last) {
            debug_assert!(known.up_to <= up_to, "a position must never decrease");
            let before = source.first.0.checked_sub(1).filter(|before| *before >= first.0);
            let behind = source.last.0.checked_add(1).filter(|behind| *behind <= known.last.0);
            changed.extend(before.map(|last| (first, ReceivedUpTo { last: Token(last), ..known })));
            changed.extend(behind.map(|first| (Token(first), known)));
        }
        self.by_first.extend(changed.iter().copied());
        changed
    }

    /// Returns each known range of the table with its last received change record, in token order.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (TokenRange, SequenceNumber)> {
        self.by_first.iter().map(|(first, known)| (TokenRange { first: *first, last: known.last }, known.up_to))
    }

    /// Returns whether no batch of changes has been received from any table partition.
    pub fn is_empty(&self) -> bool {
        self.by_first.is_empty()
    }
}

impl Part for SourcePositions {
    const TAGS: &'static [u8] = &[tag::RECEIVED];
    type Change = DeliveryReceipt;
    type InFlight = InFlight;
    type Read = ();

    fn load_row(&mut self, _tag: u8, rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        self.by_first.insert(Token(number(rest)?), stored(value)?);
        Ok(())
    }

    fn for_reads(&self) {}

    fn apply(&mut self, DeliveryReceipt { source, up_to }: DeliveryReceipt, at: &mut ApplyContext<'_>) {
        for (first, known) in self.receive(source, up_to) {
            at.put(tag::RECEIVED, &first.0.to_be_bytes(), &known);
        }
    }

    fn close(&mut self, at: &mut ApplyContext<'_>) {
        at.delete_below(tag::RECEIVED, None);
        self.by_first.clear();
    }

    /// Both halves of a split index partition keep all change log positions, because the positions refer to the table's
    /// partitions, which this split does not affect.
    fn split(&self, _at: &Split) -> (SourcePositions, SourcePositions) {
        (self.clone(), self.clone())
    }
}

/// The batches of index changes that the leader has accepted but not yet applied, in Raft log order.
#[derive(Debug, Default)]
pub struct InFlight(VecDeque<(EntryNumber, DeliveryReceipt)>);

impl parts::InFlight<DeliveryReceipt> for InFlight {
    fn add(&mut self, entry: EntryNumber, change: &DeliveryReceipt) {
        self.0.push_back((entry, *change));
    }

    fn release(&mut self, applied: EntryNumber) {
        while self.0.pop_front_if(|(entry, _)| *entry <= applied).is_some() {}
    }
}

impl InFlight {
    /// Returns the change log position and the Raft entry of the newest unapplied batch of changes from a table
    /// partition, or from its parent before a split.
    fn position(&self, source: TokenRange) -> Option<(SequenceNumber, EntryNumber)> {
        let covers = |range: &TokenRange| range.first <= source.first && source.last <= range.last;
        let (entry, newest) = self.0.iter().rev().find(|(_, received)| covers(&received.source))?;
        Some((newest.up_to, *entry))
    }
}

impl EvalReader<'_> {
    /// Returns the last change record received from a table partition, including batches that are not applied yet.
    pub fn received(&mut self, source: TokenRange) -> Option<SequenceNumber> {
        match self.in_flight().received.position(source) {
            Some((up_to, entry)) => {
                self.depend_on(entry);
                Some(up_to)
            }
            None => self.state().parts.received.position(source),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: u64, last: u64) -> TokenRange {
        TokenRange { first: Token(first), last: Token(last) }
    }

    #[test]
    fn index_remembers_which_changes_it_received_after_the_table_partition_splits() {
        let mut received = SourcePositions::default();
        assert_eq!(received.position(range(0, 99)), None);
        assert_eq!(received.receive(range(0, 99), SequenceNumber(5)).len(), 1);
        assert_eq!(received.position(range(0, 99)), Some(SequenceNumber(5)));
        for (part, changed) in [(range(50, 99), 2), (range(10, 19), 3)] {
            assert_eq!(received.position(part), Some(SequenceNumber(5)));
            assert_eq!(received.receive(part, SequenceNumber(8)).len(), changed);
            assert_eq!(received.position(part), Some(SequenceNumber(8)));
        }
        for (part, up_to) in [(range(0, 9), 5), (range(20, 49), 5), (range(60, 70), 8), (range(10, 12), 8)] {
            assert_eq!(received.position(part), Some(SequenceNumber(up_to)), "{part:?}");
        }
        assert_eq!(received.position(range(0, 19)), None, "the sub-ranges of this range have different positions");
        assert_eq!(received.position(range(90, 100)), None);
    }
}
