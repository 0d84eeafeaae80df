//! The transaction state that the leader evaluates commands against: the applied state plus the changes in log entries
//! that are not yet applied.

use super::{Intent, ReplacedItem};
use crate::evaluate::EvalReader;
use bytes::Bytes;
use stator_commands::transactions::{Decision, TransactionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

impl EvalReader<'_> {
    /// Returns the intent on the item with this row key, if any.
    pub fn intent(&mut self, row_key: &[u8]) -> Option<Arc<Intent>> {
        match self.in_flight().transactions.intent(row_key) {
            Some((intent, entry)) => {
                self.depend_on(*entry);
                intent.clone()
            }
            None => self.state().parts.transactions.intent(row_key).cloned(),
        }
    }

    /// Returns whether any intent remains after all previously evaluated commands.
    pub(crate) fn has_intents(&mut self) -> bool {
        let in_flight = &self.in_flight().transactions;
        let mut is_any_in_flight = false;
        for (_, (intent, entry)) in in_flight.intents() {
            self.depend_on(*entry);
            is_any_in_flight |= intent.is_some();
        }
        let mut applied = self.state().parts.transactions.intent_row_keys();
        is_any_in_flight || applied.any(|row_key| in_flight.intent(row_key).is_none())
    }

    /// Returns the current value of an item with an intent, if the leader has it cached.
    pub fn replaced(&self, row_key: &[u8]) -> Option<ReplacedItem> {
        self.in_flight().transactions.replaced(row_key).cloned()
    }

    /// Returns the intents of a transaction, by row key.
    pub fn intents_of(&mut self, transaction: TransactionId) -> BTreeMap<Bytes, Arc<Intent>> {
        let state = &self.state().parts.transactions;
        let applied = state.intents_of(transaction);
        let mut intents: BTreeMap<Bytes, Arc<Intent>> =
            applied.filter_map(|row_key| Some((row_key.clone(), state.intent(row_key)?.clone()))).collect();
        for (row_key, (intent, entry)) in self.in_flight().transactions.intents() {
            match intent {
                Some(intent) if intent.transaction == transaction => {
                    intents.insert(row_key.clone(), intent.clone());
                }
                // An unapplied log entry removes this intent, and another transaction may already have a new intent on
                // the item.
                Some(_) | None if intents.remove(row_key).is_some() => {}
                Some(_) | None => continue,
            }
            self.depend_on(*entry);
        }
        intents
    }

    /// Returns the transaction's decision, if one is recorded.
    pub fn decision(&mut self, transaction: TransactionId) -> Option<Decision> {
        let in_flight = &self.in_flight().transactions;
        if let Some(entry) = in_flight.aborted(transaction) {
            self.depend_on(entry);
            return Some(Decision::Aborted);
        }
        if let Some((committed, entry)) = in_flight.committed(transaction) {
            self.depend_on(*entry);
            return committed.clone().map(Decision::Committed);
        }
        let state = &self.state().parts.transactions;
        let aborted = || state.is_aborted(transaction).then_some(Decision::Aborted);
        state.committed(transaction).cloned().map(Decision::Committed).or_else(aborted)
    }

    /// Returns whether any commit record remains after all previously evaluated commands.
    pub fn has_commits(&mut self) -> bool {
        let in_flight: Vec<_> = self.in_flight().transactions.committed_all().collect();
        let mut forgotten = BTreeSet::new();
        for (transaction, (committed, entry)) in in_flight {
            self.depend_on(*entry);
            match committed {
                Some(_) => return true,
                None => forgotten.insert(transaction),
            };
        }
        self.state().parts.transactions.committed_all().any(|transaction| !forgotten.contains(&transaction))
    }
}
