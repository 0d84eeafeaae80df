//! Applies a batch of changes (a delivery) in an index partition, if the batch continues from the last change that the
//! partition has received.

use super::{DeliveryReceipt, entry::IndexRow};
use crate::{
    capacity::Units,
    command::{Write, impl_ask},
    effects::{CountChange, Effects, RowWrite},
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::PartChange,
    reply::{Refusal, Reply},
    rows::ReadError,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{TableDescription, TokenRange};
use stator_changelog::SequenceNumber;
use stator_item::{IndexNumber, TableId, key, row};
use stator_mutants::{Mutant, is};
use std::{collections::BTreeMap, time::Duration};

/// A batch of index row changes from one table partition (the source) to one index partition. It contains all changes
/// in (`after`, `up_to`] that belong to the index partition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Delivery {
    /// The global index that the rows belong to.
    pub index: TableId,
    /// The token range of the table partition that sent the delivery.
    pub source: TokenRange,
    /// The table partition's last change record before it learned of the index. An index partition that has received
    /// nothing from this table partition starts at this change log position.
    pub start_sequence: SequenceNumber,
    /// The delivery covers the source's change records after this one.
    pub after: SequenceNumber,
    /// The last change record that the delivery covers.
    pub up_to: SequenceNumber,
    /// The changed index rows, in the order of their change records.
    pub changes: Vec<IndexRow>,
    /// Index rows from the backfill, which reflect the items at `up_to` or later.
    pub page: Vec<IndexRow>,
}

/// An index partition's reply to a [`Delivery`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DeliveryReply {
    /// The index partition has all changes of the source up to this record.
    pub up_to: SequenceNumber,
    /// The write capacity that the changes consumed, excluding backfill rows. Only set on the node that evaluated the
    /// delivery.
    #[serde(skip)]
    pub units: Units,
    /// How long the index partition's hard throughput limit stays exhausted. Meanwhile, table writes that would affect
    /// this index partition are refused.
    pub full_for: Duration,
}

impl DeliveryReply {
    fn at_position(up_to: SequenceNumber) -> DeliveryReply {
        DeliveryReply { up_to, ..DeliveryReply::default() }
    }
}

impl_ask!(Delivery, Delivered(DeliveryReply));

impl Write for Delivery {
    fn rows_needed(&self, _table: &TableDescription) -> Vec<Vec<u8>> {
        self.changes.iter().chain(&self.page).map(|row| row.key.to_vec()).collect()
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let (effects, reply) = evaluate_delivery(self, reader)?;
        Ok((effects, ctx.timestamp, reply))
    }
}

/// Evaluates a batch of index changes. The reply contains the last change record that the index partition now has from
/// the sending table partition. If that record is before `after`, changes are missing, and if it is past `up_to`, the
/// batch was stale. In both cases nothing is written.
fn evaluate_delivery(
    delivery: &Delivery,
    reader: &mut EvalReader<'_>,
) -> Result<(Option<Effects>, Result<Reply, Refusal>), ReadError> {
    if let Err(refusal) = check(delivery, reader) {
        return Ok((None, Err(refusal)));
    }
    let known = reader.received(delivery.source).unwrap_or(delivery.start_sequence);
    let is_gap = delivery.after > known && !is(Mutant::ApplyDeliveryAfterGap);
    let is_late = delivery.up_to < known && !is(Mutant::ApplyDeliveryTwice);
    let has_nothing_new = delivery.up_to == known && delivery.page.is_empty() && !is(Mutant::ApplyDeliveryTwice);
    if is_gap || is_late || has_nothing_new {
        return Ok((None, Ok(Reply::Delivered(DeliveryReply::at_position(known)))));
    }
    let is_new = |row: &&IndexRow| row.sequence > known || is(Mutant::ApplyDeliveryTwice);
    let changes: Vec<&IndexRow> = delivery.changes.iter().filter(is_new).collect();
    let (count, units) = count(&changes, &delivery.page, reader)?;
    let up_to = delivery.up_to.max(known);
    let effects = Effects {
        rows: changes
            .into_iter()
            .chain(&delivery.page)
            .map(|row| RowWrite { key: row.key.clone(), value: row.value.clone() })
            .collect(),
        counts: if count == CountChange::default() { Vec::new() } else { vec![count] },
        parts: vec![PartChange::SourcePositions(DeliveryReceipt { source: delivery.source, up_to })],
        ..Effects::default()
    };
    Ok((Some(effects), Ok(Reply::Delivered(DeliveryReply { units, ..DeliveryReply::at_position(up_to) }))))
}

fn check(delivery: &Delivery, reader: &mut EvalReader<'_>) -> Result<(), Refusal> {
    if reader.is_closed() {
        return Err(Refusal::NoSuchTable);
    }
    let state = reader.state();
    let known = reader.description().and_then(|table| table.global_index_by_id(state.table()));
    match known {
        None => return Err(Refusal::Unavailable("the index is being created".to_owned())),
        Some(index) if index.id != delivery.index => {
            return Err(Refusal::Invalid("the delivery is for another index".to_owned()));
        }
        Some(_) => {}
    }
    for row in delivery.changes.iter().chain(&delivery.page) {
        match key::row_key_token(&row.key) {
            Ok((index, _)) if index != delivery.index => {
                return Err(Refusal::Invalid("a delivered row belongs to another index".to_owned()));
            }
            Ok((_, token)) if state.tokens().contains(token) => {}
            Ok(_) => return Err(Refusal::StaleEpoch { current: state.epoch() }),
            Err(error) => return Err(Refusal::Invalid(format!("a delivered row has an invalid row key: {error}"))),
        }
    }
    Ok(())
}

/// Returns the change in entry count and bytes that these rows cause, and the write capacity that `changes` consume.
/// Both are computed from the rows stored in this partition, not from the source's view of them.
fn count(
    changes: &[&IndexRow],
    page: &[IndexRow],
    reader: &mut EvalReader<'_>,
) -> Result<(CountChange, Units), ReadError> {
    let entry_bytes = |row: &Bytes| Ok::<u64, ReadError>(row::split_row(row)?.item_bytes as u64);
    let signed = |bytes: u64| i64::try_from(bytes).expect("an item's size fits in an i64");
    let mut count = CountChange { index: IndexNumber::ITEMS, ..CountChange::default() };
    let mut units = Units::ZERO;
    let mut latest: BTreeMap<&Bytes, Option<&Bytes>> = BTreeMap::new();
    for (at, row) in changes.iter().copied().chain(page).enumerate() {
        let before = match latest.insert(&row.key, row.value.as_ref()) {
            Some(before) => before.cloned(),
            None => reader.row(&row.key)?,
        };
        let old_bytes = before.as_ref().map(entry_bytes).transpose()?;
        let new_bytes = row.value.as_ref().map(entry_bytes).transpose()?;
        count.items += i64::from(new_bytes.is_some()) - i64::from(old_bytes.is_some());
        let (old_bytes, new_bytes) = (old_bytes.unwrap_or(0), new_bytes.unwrap_or(0));
        count.bytes += signed(new_bytes) - signed(old_bytes);
        if at < changes.len() {
            units += Units::of_write(old_bytes, new_bytes);
        }
    }
    Ok((count, units))
}
