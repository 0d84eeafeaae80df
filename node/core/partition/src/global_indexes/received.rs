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
use stator_commands::{
    EntryNumber,
    global_indexes::{Positions, Received, TokenMap},
};
use stator_format::{Record, first_version};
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

first_version!(1, DeliveryReceipt => "delivery receipt");

/// An index partition's position in the change log of each table partition. A position never decreases.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SourcePositions(pub(crate) Received);

/// Changes the values of `tokens` in a map that has one state row for each step, under `tag | prefix | token`.
pub(super) fn update_stored<V: Clone + Default + PartialEq, R: Record>(
    map: &mut TokenMap<V>,
    (tokens, change): (TokenRange, impl FnMut(&mut V)),
    (tag, prefix): (u8, &[u8]),
    record: impl Fn(&V) -> R,
    at: &mut ApplyContext<'_>,
) {
    let key = |first: Token| [prefix, &first.0.to_be_bytes()].concat();
    let mut before: BTreeMap<Token, V> = map.steps(tokens).map(|(first, value)| (first, value.clone())).collect();
    map.update(tokens, change);
    for (first, value) in map.steps(tokens) {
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
        self.0.load_step(Token(number(rest)?), stored(value)?);
        Ok(())
    }

    fn for_reads(&self) {}

    fn apply(&mut self, DeliveryReceipt { source, up_to }: DeliveryReceipt, at: &mut ApplyContext<'_>) {
        let raise = |positions: &mut Positions| positions.raise(TokenRange::ALL, up_to);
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
        SourcePositions(Received::merge(&left.0, &right.0, at.right.tokens))
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        for (first, positions) in self.0.steps(TokenRange::ALL) {
            at.put(tag::RECEIVED, &first.0.to_be_bytes(), positions);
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
    /// Returns the positions for the table's tokens in `source`, including batches that are not applied yet.
    pub fn received(&mut self, source: TokenRange) -> Received {
        let mut received = Received::default();
        for (tokens, positions) in self.state().parts.received.0.ranges(source) {
            received.update(tokens, |copy| copy.clone_from(&positions));
        }
        for (entry, receipt) in &self.in_flight().received.0 {
            if let Some(tokens) = receipt.source.intersection(&source) {
                self.depend_on(*entry);
                received.update(tokens, |positions| positions.raise(TokenRange::ALL, receipt.up_to));
            }
        }
        received
    }
}
