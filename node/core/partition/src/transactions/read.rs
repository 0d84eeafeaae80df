//! Reads that must not show half of a transaction.

use super::{
    Decision, IntendedChange, Intent, ItemVersion, ShowDecision, TRANSACTION_BYTES_MAX, TransactGet, TransactGot,
};
use crate::{
    command::{Answer, Read},
    effects::EntryNumber,
    insights::AskedKey,
    items::{Get, Got, got_item, item_row_key},
    reply::{Refusal, Reply},
    rows::{ReadError, ReadRow, ReadRows},
    state::{PartitionState, ReadState},
};
use stator_catalog::TableDescription;
use stator_item::{Key, row};
use stator_mutants::Mutant;
use std::{collections::BTreeMap, sync::Arc};

/// What a strong read takes of transactions.
#[derive(Clone, Debug, Default)]
pub struct ReadTransactions {
    /// Intents on the items that it asks for, by row key.
    pub intents: BTreeMap<Vec<u8>, Arc<Intent>>,
    /// The decision that it asks for.
    pub decision: Option<Decision>,
    /// Whether any intent stands, if it asks for that.
    pub has_intents: bool,
    /// The versions that the items have if they are not there, by row key.
    pub last_deletes: BTreeMap<Vec<u8>, EntryNumber>,
}

impl ReadState {
    /// Takes the intents that stand on these items.
    pub(crate) fn note_intents<'k>(&mut self, state: &PartitionState, keys: impl IntoIterator<Item = &'k Key>) {
        let transactions = &state.parts.transactions;
        let Some(table) = self.description.clone().filter(|_| transactions.has_intents()) else { return };
        for row_key in keys.into_iter().map(|key| item_row_key(&table, key)) {
            if let Some(intent) = transactions.intent(&row_key) {
                self.parts.transactions.intents.insert(row_key, intent.clone());
            }
        }
    }
}

impl Read for ShowDecision {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        let transactions = &state.parts.transactions;
        let aborted = transactions.is_aborted(self.transaction).then_some(Decision::Aborted);
        let committed = transactions.committed(self.transaction).cloned().map(Decision::Committed);
        read.parts.transactions.decision = committed.or(aborted);
    }

    /// A decision outlives its table, as others may still ask for it.
    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        let decision = state.parts.transactions.decision.clone();
        Ok(Ok(decision.map_or(Reply::Undecided, Reply::Decided)))
    }
}

impl Read for TransactGet {
    /// The second look belongs to the first, and is paid for with it.
    fn keys(&self) -> Vec<AskedKey> {
        if self.versions_only { Vec::new() } else { self.gets.iter().map(|get| AskedKey::of_item(&get.key)).collect() }
    }

    fn is_metered(&self) -> bool {
        !self.versions_only
    }

    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        read.note_intents(state, self.gets.iter().map(|get| &get.key));
        let Some(table) = state.description() else { return };
        for row_key in self.gets.iter().map(|get| item_row_key(table, &get.key)) {
            let last_delete = state.last_delete(&row_key);
            read.parts.transactions.last_deletes.insert(row_key, last_delete);
        }
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match state.table_with(self.gets.iter().map(|get| &get.key)) {
            Ok(table) => get(self, table, state, rows),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

/// Items with their versions. State and rows are of the same moment.
fn get(command: &TransactGet, table: &TableDescription, state: &ReadState, rows: &dyn ReadRow) -> Answer {
    let one = |get: &Get| -> Result<Option<TransactGot>, ReadError> {
        let row_key = item_row_key(table, &get.key);
        let is_written =
            state.parts.transactions.intents.get(&row_key).is_some_and(|intent| intent.change != IntendedChange::Keep);
        if is_written && !stator_mutants::is(Mutant::TransactGetThroughIntent) {
            return Ok(None);
        }
        let Some(stored) = rows.get(&row_key)? else {
            let last_delete =
                state.parts.transactions.last_deletes.get(&row_key).unwrap_or(&state.progress.last_delete);
            let last_delete = if stator_mutants::is(Mutant::MissingAsEver) { 0 } else { last_delete.0 };
            let version = ItemVersion::Missing { last_delete };
            return Ok(Some(TransactGot { version, got: Got::default() }));
        };
        let row = row::split_row(&stored)?;
        let got = match command.versions_only {
            true => Got::default(),
            false => got_item(get, stored.slice_ref(row.encoded_item), row.item_bytes)?,
        };
        Ok(Some(TransactGot { version: ItemVersion::Item(row.header.written), got }))
    };
    let (mut items, mut bytes) = (Vec::with_capacity(command.gets.len()), 0);
    for get in &command.gets {
        let item = one(get)?;
        bytes += item.as_ref().map_or(0, |item| item.got.read_bytes);
        // The coordinator would refuse it, too, but only after up to 40 MB were in memory.
        if bytes > TRANSACTION_BYTES_MAX {
            return Ok(Err(Refusal::TransactionTooLarge));
        }
        items.push(item);
    }
    Ok(Ok(Reply::TransactGot(items)))
}
