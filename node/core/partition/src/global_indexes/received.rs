//! An index partition's position in the change log of each table partition (source). It fences off stale and duplicate
//! deliveries.

use crate::{
    evaluate::EvalReader,
    keys::tag,
    parts::{self, ApplyContext, Merge, Part, Split, number, stored},
};
use serde::{Deserialize, Serialize};
use stator_catalog::{PartitionDescription, TokenRange};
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
/// Guarantees: ranges do not overlap, and a position never decreases. A table partition's position is the highest of
/// all ranges that overlap it. The successors of a split or merge continue the sequence numbers of their predecessors,
/// so a late delivery of a predecessor is stale as soon as any successor has delivered a change.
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
    /// Returns the last change record received from a table partition, its predecessors or its successors, or `None`
    /// if there is none.
    pub fn position(&self, source: TokenRange) -> Option<SequenceNumber> {
        self.overlapping(source).map(|(_, known)| known.up_to).max()
    }

    fn overlapping(&self, source: TokenRange) -> impl Iterator<Item = (Token, ReceivedUpTo)> {
        let not_after = self.by_first.range(..=source.last).rev();
        not_after.take_while(move |(_, known)| known.last >= source.first).map(|(first, known)| (*first, *known))
    }

    fn put(&mut self, first: Token, known: ReceivedUpTo, at: &mut ApplyContext<'_>) {
        at.put(tag::RECEIVED, &first.0.to_be_bytes(), &known);
        self.by_first.insert(first, known);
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

    /// Replaces the positions of all tokens in `source`. Known ranges keep their parts outside `source`.
    fn apply(&mut self, DeliveryReceipt { source, up_to }: DeliveryReceipt, at: &mut ApplyContext<'_>) {
        for (first, known) in self.overlapping(source).collect::<Vec<_>>() {
            debug_assert!(known.up_to <= up_to, "a position must never decrease");
            if first < source.first {
                self.put(first, ReceivedUpTo { last: Token(source.first.0 - 1), ..known }, at);
            } else if first > source.first {
                self.by_first.remove(&first);
                at.delete(tag::RECEIVED, &first.0.to_be_bytes());
            }
            if known.last > source.last {
                self.put(Token(source.last.0 + 1), known, at);
            }
        }
        self.put(source.first, ReceivedUpTo { last: source.last, up_to }, at);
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

    /// Returns no positions: only index partitions have any, and the catalog never merges those.
    fn merge(left: &SourcePositions, right: &SourcePositions, _at: &Merge) -> SourcePositions {
        debug_assert!(left.is_empty() && right.is_empty(), "index partitions must not be merged");
        SourcePositions::default()
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        self.by_first.iter().for_each(|(first, known)| at.put(tag::RECEIVED, &first.0.to_be_bytes(), known));
    }

    fn retire(&mut self, at: &mut ApplyContext<'_>, _successors: &[PartitionDescription]) {
        self.close(at);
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

impl EvalReader<'_> {
    /// Like [`SourcePositions::position`], including batches that are not applied yet.
    pub fn received(&mut self, source: TokenRange) -> Option<SequenceNumber> {
        let mut position = self.state().parts.received.position(source);
        for (entry, receipt) in &self.in_flight().received.0 {
            if receipt.source.intersection(&source).is_some() {
                self.depend_on(*entry);
                position = position.max(Some(receipt.up_to));
            }
        }
        position
    }
}
