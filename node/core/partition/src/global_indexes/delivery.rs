//! Applies a batch of changes (a delivery) in an index partition, if the batch continues from the last change that the
//! partition has received.

use super::DeliveryReceipt;
use crate::{
    command::Write,
    effects::{CountChange, Effects},
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::PartChange,
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_commands::{
    Refusal, Reply,
    capacity::Units,
    global_indexes::{Delivery, DeliveryReply},
};
use stator_item::{IndexNumber, key, row};
use stator_mutants::{Mutant, is};
use stator_rows::{ReadError, RowWrite, global_index::IndexRow};
use std::collections::BTreeMap;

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
/// the sending table partition. If that record is before `after`, changes are missing, and nothing is written. If it is
/// past `up_to`, the page was ignored, and so were the changes, except for a half of a merged partition that lacked
/// them.
fn evaluate_delivery(
    delivery: &Delivery,
    reader: &mut EvalReader<'_>,
) -> Result<(Option<Effects>, Result<Reply, Refusal>), ReadError> {
    if let Err(refusal) = check(delivery, reader) {
        return Ok((None, Err(refusal)));
    }
    let (received, own) = (reader.received(delivery.source), reader.state().span());
    let known = received.of_source(delivery.source, delivery.start_sequence);
    let highest = known.highest(own);
    let repeats = is(Mutant::ApplyDeliveryTwice);
    // A page may be older than any change after `up_to`, so it must not overwrite one.
    let page = if delivery.up_to >= highest || repeats { &delivery.page[..] } else { &[] };
    let is_gap = delivery.after > highest && !is(Mutant::ApplyDeliveryAfterGap);
    let is_late = delivery.up_to < known.lowest(own);
    let has_nothing_new = page.is_empty() && received.has_reached(delivery.source, own, delivery.up_to);
    if is_gap || (is_late || has_nothing_new) && !repeats {
        return Ok((None, Ok(Reply::Delivered(DeliveryReply::at_position(highest)))));
    }
    let is_new =
        |row: &&IndexRow| key::row_key_position(&row.key).is_ok_and(|(_, position)| row.sequence > known.get(position));
    let changes: Vec<&IndexRow> = delivery.changes.iter().filter(|row| is_new(row) || repeats).collect();
    let (rows, count, units) = merge(&changes, page, reader)?;
    let (source, up_to) = (delivery.source, delivery.up_to);
    let effects = Effects {
        rows,
        counts: if count == CountChange::default() { Vec::new() } else { vec![count] },
        parts: vec![PartChange::SourcePositions(DeliveryReceipt { source, up_to })],
        ..Effects::default()
    };
    Ok((Some(effects), Ok(Reply::Delivered(DeliveryReply { units, ..DeliveryReply::at_position(up_to.max(highest)) }))))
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
        match key::row_key_position(&row.key) {
            Ok((index, _)) if index != delivery.index => {
                return Err(Refusal::Invalid("a delivered row belongs to another index".to_owned()));
            }
            Ok((_, position)) if state.span().contains(position) => {}
            Ok(_) => return Err(Refusal::StaleEpoch { current: state.epoch() }),
            Err(error) => return Err(Refusal::Invalid(format!("a delivered row has an invalid row key: {error}"))),
        }
    }
    Ok(())
}

/// Returns the last write of each row, the change in entry count and bytes, and the write capacity that `changes`
/// consume. Both are computed from the rows stored in this index partition, not from what the sender assumes.
fn merge(
    changes: &[&IndexRow],
    page: &[IndexRow],
    reader: &mut EvalReader<'_>,
) -> Result<(Vec<RowWrite>, CountChange, Units), ReadError> {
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
    let rows = latest.into_iter().map(|(key, value)| RowWrite { key: key.clone(), value: value.cloned() });
    Ok((rows.collect(), count, units))
}
