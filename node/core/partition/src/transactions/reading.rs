//! What evaluation sees of transactions: the applied state under what is in flight.

use super::{Decision, Intent, RememberedRequest, Replaced, TransactionId};
use crate::evaluate::Reading;
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

impl Reading<'_> {
    /// The intent on the item with that row key.
    pub fn intent(&mut self, row_key: &[u8]) -> Option<Arc<Intent>> {
        match self.in_flight().transactions.intent(row_key) {
            Some((intent, entry)) => {
                self.saw(*entry);
                intent.clone()
            }
            None => self.state().parts.transactions.intent(row_key).cloned(),
        }
    }

    /// Whether any intent is left after the commands before this one.
    pub(crate) fn has_intents(&mut self) -> bool {
        let in_flight = &self.in_flight().transactions;
        let mut is_any_in_flight = false;
        for (_, (intent, entry)) in in_flight.intents() {
            self.saw(*entry);
            is_any_in_flight |= intent.is_some();
        }
        let mut applied = self.state().parts.transactions.intent_row_keys();
        is_any_in_flight || applied.any(|row_key| in_flight.intent(row_key).is_none())
    }

    /// The item below an intent, if it is known without reading it.
    pub fn replaced(&self, row_key: &[u8]) -> Option<Replaced> {
        self.in_flight().transactions.replaced(row_key).cloned()
    }

    /// The intents of a transaction, by row key.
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
                // Whoever took it away, another transaction's may stand there by now.
                Some(_) | None if intents.remove(row_key).is_some() => {}
                Some(_) | None => continue,
            }
            self.saw(*entry);
        }
        intents
    }

    /// What was decided of a transaction.
    pub fn decision(&mut self, transaction: TransactionId) -> Option<Decision> {
        let in_flight = &self.in_flight().transactions;
        if let Some(entry) = in_flight.aborted(transaction) {
            self.saw(entry);
            return Some(Decision::Aborted);
        }
        if let Some((committed, entry)) = in_flight.committed(transaction) {
            self.saw(*entry);
            return committed.clone().map(Decision::Committed);
        }
        let state = &self.state().parts.transactions;
        let aborted = || state.is_aborted(transaction).then_some(Decision::Aborted);
        state.committed(transaction).cloned().map(Decision::Committed).or_else(aborted)
    }

    /// Whether a commit stands that is not forgotten.
    pub fn has_commits(&mut self) -> bool {
        let in_flight: Vec<_> = self.in_flight().transactions.committed_all().collect();
        let mut forgotten = BTreeSet::new();
        for (transaction, (committed, entry)) in in_flight {
            self.saw(*entry);
            match committed {
                Some(_) => return true,
                None => forgotten.insert(transaction),
            };
        }
        self.state().parts.transactions.committed_all().any(|transaction| !forgotten.contains(&transaction))
    }

    /// What is remembered of a request token.
    pub fn request(&mut self, token: &str) -> Option<RememberedRequest> {
        match self.in_flight().transactions.request(token) {
            Some((request, entry)) => {
                self.saw(*entry);
                Some(request.clone())
            }
            None => self.state().parts.transactions.request(token).cloned(),
        }
    }
}
