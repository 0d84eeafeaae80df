//! The receiver's end: a delivery is taken if it joins on to what is here, and becomes rows.

use super::{Receive, entry::IndexRow};
use crate::{
    capacity::Units,
    command::{Write, answered},
    effects::{CountChange, Effects, RowWrite},
    evaluate::{Outcome, Reading, Turn},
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

/// Changes of an index's rows that come from one source: all of those in (`after`, `up_to`] that concern this receiver.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub index: TableId,
    /// The tokens of the table's partition that it comes from.
    pub source: TokenRange,
    /// The last record there before the index was known: who has nothing of the source yet stands there.
    pub begun: SequenceNumber,
    pub after: SequenceNumber,
    pub up_to: SequenceNumber,
    /// In the order of their records.
    pub changes: Vec<IndexRow>,
    /// Rows of a backfill, as they stand at `up_to` or later.
    pub page: Vec<IndexRow>,
}

/// What an index's partition answers to a delivery.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Delivered {
    /// Up to there everything of the source is here.
    pub up_to: SequenceNumber,
    /// What the changes cost, a backfill apart. Known where they were taken.
    #[serde(skip)]
    pub units: Units,
    /// So long the partition's hard limit has nothing left: writes that would come to it are refused meanwhile.
    pub full_for: Duration,
}

impl Delivered {
    fn nothing(up_to: SequenceNumber) -> Delivered {
        Delivered { up_to, ..Delivered::default() }
    }
}

answered!(Delivery, Delivered(Delivered));

impl Write for Delivery {
    fn rows_needed(&self, _table: &TableDescription) -> Vec<Vec<u8>> {
        self.changes.iter().chain(&self.page).map(|row| row.key.to_vec()).collect()
    }

    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let (effects, reply) = take(self, reading)?;
        Ok((effects, turn.timestamp, reply))
    }
}

/// What a delivery changes here, if anything, and up to where everything of its source is here then. A sender that reads less
/// than its `after` has left a gap; one that reads more than its `up_to` was late, and nothing was taken.
fn take(
    delivery: &Delivery,
    reading: &mut Reading<'_>,
) -> Result<(Option<Effects>, Result<Reply, Refusal>), ReadError> {
    if let Err(refusal) = check(delivery, reading) {
        return Ok((None, Err(refusal)));
    }
    let known = reading.received(delivery.source).unwrap_or(delivery.begun);
    let is_gap = delivery.after > known && !is(Mutant::TakeDeliveryAcrossGap);
    let is_late = delivery.up_to < known && !is(Mutant::TakeDeliveryTwice);
    let says_nothing = delivery.up_to == known && delivery.page.is_empty() && !is(Mutant::TakeDeliveryTwice);
    if is_gap || is_late || says_nothing {
        return Ok((None, Ok(Reply::Delivered(Delivered::nothing(known)))));
    }
    let is_new = |row: &&IndexRow| row.sequence > known || is(Mutant::TakeDeliveryTwice);
    let changes: Vec<&IndexRow> = delivery.changes.iter().filter(is_new).collect();
    let (count, units) = count(&changes, &delivery.page, reading)?;
    let up_to = delivery.up_to.max(known);
    let effects = Effects {
        rows: changes
            .into_iter()
            .chain(&delivery.page)
            .map(|row| RowWrite { key: row.key.clone(), value: row.value.clone() })
            .collect(),
        counts: if count == CountChange::default() { Vec::new() } else { vec![count] },
        parts: vec![PartChange::Received(Receive { source: delivery.source, up_to })],
        ..Effects::default()
    };
    Ok((Some(effects), Ok(Reply::Delivered(Delivered { units, ..Delivered::nothing(up_to) }))))
}

fn check(delivery: &Delivery, reading: &mut Reading<'_>) -> Result<(), Refusal> {
    if reading.is_closed() {
        return Err(Refusal::NoSuchTable);
    }
    let state = reading.state();
    let known = reading.description().and_then(|table| table.global_index_by_id(state.table()));
    match known {
        None => return Err(Refusal::Unavailable("the index is being made".to_owned())),
        Some(index) if index.id != delivery.index => {
            return Err(Refusal::Invalid("the delivery is for another index".to_owned()));
        }
        Some(_) => {}
    }
    for row in delivery.changes.iter().chain(&delivery.page) {
        match key::row_key_token(&row.key) {
            Ok((index, _)) if index != delivery.index => {
                return Err(Refusal::Invalid("a delivered row is another index's".to_owned()));
            }
            Ok((_, token)) if state.tokens().contains(token) => {}
            Ok(_) => return Err(Refusal::StaleEpoch { current: state.epoch() }),
            Err(error) => return Err(Refusal::Invalid(format!("a delivered row has no row key: {error}"))),
        }
    }
    Ok(())
}

/// How many entries and bytes come with these rows, and what the changes cost. What is there counts, not what the source thinks
/// to be there.
fn count(
    changes: &[&IndexRow],
    page: &[IndexRow],
    reading: &mut Reading<'_>,
) -> Result<(CountChange, Units), ReadError> {
    let entry_bytes = |row: &Bytes| Ok::<u64, ReadError>(row::split_row(row)?.item_bytes as u64);
    let signed = |bytes: u64| i64::try_from(bytes).expect("an item's size is small");
    let mut count = CountChange { index: IndexNumber::ITEMS, ..CountChange::default() };
    let mut units = Units::ZERO;
    let mut latest: BTreeMap<&Bytes, Option<&Bytes>> = BTreeMap::new();
    for (at, row) in changes.iter().copied().chain(page).enumerate() {
        let before = match latest.insert(&row.key, row.value.as_ref()) {
            Some(before) => before.cloned(),
            None => reading.row(&row.key)?,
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
