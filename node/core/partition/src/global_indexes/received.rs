//! An index partition's position in the change log of each table partition (source). It fences off stale and duplicate
//! deliveries.

use crate::{
    evaluate::EvalReader,
    keys::tag,
    parts::{self, ApplyContext, Merge, Part, Split, stored},
};
use serde::{Deserialize, Serialize};
use stator_catalog::{KeySpan, PartitionDescription};
use stator_changelog::SequenceNumber;
use stator_commands::{
    EntryNumber,
    global_indexes::{Positions, Received, SpanMap},
};
use stator_format::{Record, first_version};
use stator_item::KeyPosition;
use stator_rows::ReadError;
use std::collections::{BTreeMap, VecDeque};

/// A state change that advances an index partition's position in the change log of one table partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeliveryReceipt {
    /// The table partition's span.
    pub source: KeySpan,
    /// The last change record that the index partition has received from that table partition.
    pub up_to: SequenceNumber,
}

first_version!(1, DeliveryReceipt => "delivery receipt");

/// An index partition's position in the change log of each table partition. A position never decreases.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SourcePositions(pub(crate) Received);

/// Changes the values of `span` in a map that has one state row for each step, under `tag | prefix | position`.
pub(super) fn update_stored<V: Clone + Default + PartialEq, R: Record>(
    map: &mut SpanMap<V>,
    (span, change): (KeySpan, impl FnMut(&mut V)),
    (tag, prefix): (u8, &[u8]),
    record: impl Fn(&V) -> R,
    at: &mut ApplyContext<'_>,
) {
    let key = |first: KeyPosition| [prefix, &first.to_bytes()[..]].concat();
    let mut before: BTreeMap<KeyPosition, V> = map.steps(span).map(|(first, value)| (first, value.clone())).collect();
    map.update(span, change);
    for (first, value) in map.steps(span) {
        if before.remove(&first).as_ref() != Some(value) {
            at.put(tag, &key(first), &record(value));
        }
    }
    before.into_keys().for_each(|first| at.delete(tag, &key(first)));
}

impl Part for SourcePositions {
    const TAGS: &'static [u8] = &[tag::RECEIVED];
    type Change = DeliveryReceipt;
    type InFlight = InFlight;
    type Read = ();

    fn load_row(&mut self, _tag: u8, rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        self.0.load_step(KeyPosition::from_bytes(rest), stored(value)?);
        Ok(())
    }

    fn for_reads(&self) {}

    fn apply(&mut self, DeliveryReceipt { source, up_to }: DeliveryReceipt, at: &mut ApplyContext<'_>) {
        let raise = |positions: &mut Positions| positions.raise(KeySpan::ALL, up_to);
        update_stored(&mut self.0, (source, raise), (tag::RECEIVED, &[]), Positions::clone, at);
    }

    fn close(&mut self, at: &mut ApplyContext<'_>) {
        at.delete_below(tag::RECEIVED, None);
        *self = SourcePositions::default();
    }

    fn split(&self, _at: &Split) -> (SourcePositions, SourcePositions) {
        (self.clone(), self.clone())
    }

    /// Each half keeps its own positions. The higher one would skip changes that the other half lacks, and the lower
    /// one would let an old change overwrite a newer row.
    fn merge(left: &SourcePositions, right: &SourcePositions, at: &Merge) -> SourcePositions {
        SourcePositions(Received::merge(&left.0, &right.0, at.right.span))
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        for (first, positions) in self.0.steps(KeySpan::ALL) {
            at.put(tag::RECEIVED, &first.to_bytes(), positions);
        }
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
    /// Returns the positions for the table's keys in `source`, including batches that are not applied yet.
    pub fn received(&mut self, source: KeySpan) -> Received {
        let mut received = Received::default();
        for (span, positions) in self.state().parts.received.0.ranges(source) {
            received.update(span, |copy| copy.clone_from(&positions));
        }
        for (entry, receipt) in &self.in_flight().received.0 {
            if let Some(span) = receipt.source.intersection(&source) {
                self.depend_on(*entry);
                received.update(span, |positions| positions.raise(KeySpan::ALL, receipt.up_to));
            }
        }
        received
    }
}
