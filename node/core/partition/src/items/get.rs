//! Implements `Get`, which reads a single item.

use crate::{
    command::{Answer, Read},
    state::{PartitionState, ReadState},
    transactions::IntendedChange,
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_commands::{
    Reply,
    items::{Get, GetReply, projected},
    transactions::IntentRead,
};
use stator_item::{row, size};
use stator_mutants::Mutant;
use stator_rows::{ReadError, ReadRow, ReadRows, items::item_row_key};

impl Read for Get {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        read.copy_intents(state, [&self.key]);
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        state.get_live(self, rows)
    }
}

impl ReadState {
    /// Reads the item from rows that may be newer than this state. The reply is valid only if the state [is still
    /// current](ReadState::is_current) afterwards, which proves that no Raft entry has moved or removed the partition's
    /// rows in between.
    pub fn get_live(&self, get: &Get, rows: &dyn ReadRow) -> Answer {
        match self.table_with([&get.key]) {
            Ok(table) => get_with_intent(get, table, self, rows).map(Ok),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

/// Returns the item, or both its old and new value if a transaction intent would change it.
fn get_with_intent(
    get: &Get,
    table: &TableDescription,
    state: &ReadState,
    rows: &dyn ReadRow,
) -> Result<Reply, ReadError> {
    let old = self::get(get, table, rows)?;
    // The stored item may be newer than this read's copy of the transaction intents. This is safe because any newer
    // value was current at some point during this read.
    let intent = if state.parts.transactions.intents.is_empty() {
        None
    } else {
        state.parts.transactions.intents.get(&item_row_key(table, &get.key))
    };
    let Some(intent) = intent.filter(|_| !stator_mutants::is(Mutant::ReadIgnoresIntent)) else {
        return Ok(Reply::Get(old));
    };
    let new = match &intent.change {
        IntendedChange::Keep => return Ok(Reply::Get(old)),
        IntendedChange::Put(item) => build_get_reply(get, item.clone(), size::item_size_encoded(item)?)?,
        IntendedChange::Delete => GetReply::default(),
    };
    Ok(Reply::Intended(Box::new(IntentRead { transaction: intent.transaction, home: intent.home, old, new })))
}

fn get(get: &Get, table: &TableDescription, rows: &dyn ReadRow) -> Result<GetReply, ReadError> {
    match rows.get(&item_row_key(table, &get.key))? {
        Some(stored) => {
            let row = row::split_row(&stored)?;
            Ok(build_get_reply(get, stored.slice_ref(row.encoded_item), row.item_bytes)?)
        }
        None => Ok(GetReply::default()),
    }
}

/// Builds the reply to a `Get` from an encoded item, applying the command's projection.
pub(crate) fn build_get_reply(get: &Get, encoded: Bytes, item_bytes: usize) -> Result<GetReply, ReadError> {
    let item = match &get.projection {
        None => encoded,
        Some(projection) => projected(projection, &encoded)?,
    };
    Ok(GetReply { item: Some(item), read_bytes: item_bytes as u64 })
}
