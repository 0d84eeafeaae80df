//! Reading one item.

use super::{Get, Got, item_row_key};
use crate::{
    command::{Answer, Read},
    insights::AskedKey,
    reply::Reply,
    rows::{ReadError, ReadRow, ReadRows},
    state::{PartitionState, ReadState},
    transactions::{Intended, IntendedChange},
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_expression::Projection;
use stator_item::{row, size};
use stator_mutants::Mutant;

impl Read for Get {
    const IS_LEADERS: bool = false;

    fn keys(&self) -> Vec<AskedKey> {
        vec![AskedKey::of_item(&self.key)]
    }

    fn is_metered(&self) -> bool {
        true
    }

    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        read.note_intents(state, [&self.key]);
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        self.read_live(state, rows)
    }
}

impl Get {
    /// Answers from rows that may be later than the state. The reply holds if the state [is current](ReadState::is_current) afterwards:
    /// then no entry between the two has moved or removed the partition's rows.
    pub fn read_live(&self, state: &ReadState, rows: &dyn ReadRow) -> Answer {
        match state.table_with([&self.key]) {
            Ok(table) => got(self, table, state, rows).map(Ok),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

/// One item, or both that it may be.
fn got(get: &Get, table: &TableDescription, state: &ReadState, rows: &dyn ReadRow) -> Result<Reply, ReadError> {
    let old = self::get(get, table, rows)?;
    // Rows may be later than the intents. Whatever was written since was current while this was read.
    let intent = if state.parts.transactions.intents.is_empty() {
        None
    } else {
        state.parts.transactions.intents.get(&item_row_key(table, &get.key))
    };
    let Some(intent) = intent.filter(|_| !stator_mutants::is(Mutant::ReadThroughIntent)) else {
        return Ok(Reply::Got(old));
    };
    let new = match &intent.change {
        IntendedChange::Keep => return Ok(Reply::Got(old)),
        IntendedChange::Put(item) => got_item(get, item.clone(), size::item_size_encoded(item)?)?,
        IntendedChange::Delete => Got::default(),
    };
    Ok(Reply::Intended(Box::new(Intended { transaction: intent.transaction, home: intent.home, old, new })))
}

fn get(get: &Get, table: &TableDescription, rows: &dyn ReadRow) -> Result<Got, ReadError> {
    match rows.get(&item_row_key(table, &get.key))? {
        Some(stored) => {
            let row = row::split_row(&stored)?;
            Ok(got_item(get, stored.slice_ref(row.encoded_item), row.item_bytes)?)
        }
        None => Ok(Got::default()),
    }
}

/// An item, as the command wants it.
pub(crate) fn got_item(get: &Get, encoded: Bytes, item_bytes: usize) -> Result<Got, ReadError> {
    let item = match &get.projection {
        None => encoded,
        Some(projection) => projected(projection, &encoded)?,
    };
    Ok(Got { item: Some(item), read_bytes: item_bytes as u64 })
}

pub(crate) fn projected(projection: &Projection, encoded: &[u8]) -> Result<Bytes, ReadError> {
    Ok(row::item_encoding(&projection.project(&row::decode_item_shallow(encoded)?)).into())
}
