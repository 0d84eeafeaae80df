//! Intents, decisions and request tokens of one partition.
//!
//! Bounds: intents by their bytes ([`INTENTS_BYTES_MAX`]), request tokens by count ([`REQUESTS_MAX`]), both asked for before more
//! are taken; aborts by age and count, through the mark; commits by the intents that they belong to.

#[cfg(test)]
mod tests;

use super::{
    Committed, Decision, IntendedChange, Intent, Place, REQUEST_AGE_MS_MAX, ReadTransactions, RememberedRequest,
    TransactionChange, TransactionId, TransactionsInFlight,
    journal::{Journal, Name, Open, StoredRow},
};
use crate::{
    effects::EntryNumber,
    evaluate::Reading,
    keys::tag,
    parts::{Applying, Part, Split, number, stored},
    reply::Refusal,
    rows::ReadError,
    state::{PartitionState, REMEMBERED_AGE_MS_MAX, REMEMBERED_COUNT_MAX},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_changelog::SequenceNumber;
use stator_format::first_version;
use stator_item::{TableId, key};
use stator_mutants::Mutant;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

/// Intents of one partition above which nothing more is prepared.
pub(crate) const INTENTS_BYTES_MAX: usize = 64 << 20;
/// Request tokens of one partition above which no request with a token is taken: to forget one early would break its promise.
pub(crate) const REQUESTS_MAX: usize = 1 << 19;

/// Something that the partition has to see the end of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unfinished {
    /// A transaction has intents here; `place` is that of one of their items.
    Intent { transaction: TransactionId, home: Place, place: Place },
    /// A commit that not all participants are known to have applied.
    Committed { transaction: TransactionId, committed: Committed },
}

impl Unfinished {
    pub fn transaction(&self) -> TransactionId {
        match self {
            Unfinished::Intent { transaction, .. } | Unfinished::Committed { transaction, .. } => *transaction,
        }
    }

    /// The places whose partitions have to answer before it can end.
    pub fn waits_for(&self) -> &[Place] {
        match self {
            Unfinished::Intent { home, .. } => std::slice::from_ref(home),
            Unfinished::Committed { committed, .. } => &committed.participants,
        }
    }
}

/// All is in the row's key.
#[derive(Serialize, Deserialize)]
struct Aborted;

first_version!(1, Aborted => "aborted transaction");

/// What a partition knows of transactions.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Transactions {
    open: Open,
    journal: Journal,
    /// The row keys of each transaction's intents.
    of_transaction: BTreeMap<TransactionId, BTreeSet<Bytes>>,
    intents_bytes: usize,
    aborted: BTreeSet<TransactionId>,
    requests: BTreeMap<String, RememberedRequest>,
    requests_by_age: BTreeSet<(u64, String)>,
}

impl Transactions {
    pub fn intent(&self, row_key: &[u8]) -> Option<&Arc<Intent>> {
        self.open.intents.get(row_key)
    }

    pub fn has_intents(&self) -> bool {
        !self.open.intents.is_empty()
    }

    /// The row keys of all intents.
    pub(crate) fn intent_row_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.open.intents.keys()
    }

    /// The row keys of a transaction's intents.
    pub fn intents_of(&self, transaction: TransactionId) -> impl Iterator<Item = &Bytes> {
        self.of_transaction.get(&transaction).into_iter().flatten()
    }

    pub fn is_full(&self) -> bool {
        self.intents_bytes >= INTENTS_BYTES_MAX
    }

    /// Whether intents of `bytes` can be added without making a journal row too large for a snapshot.
    pub(crate) fn has_room_in_journal(&self, bytes: usize) -> bool {
        self.journal.has_room(&self.open, bytes)
    }

    pub fn has_room_for_requests(&self) -> bool {
        self.requests.len() < REQUESTS_MAX
    }

    pub fn committed(&self, transaction: TransactionId) -> Option<&Committed> {
        self.open.committed.get(&transaction)
    }

    pub fn is_aborted(&self, transaction: TransactionId) -> bool {
        self.aborted.contains(&transaction)
    }

    /// Commits that are not forgotten.
    pub fn committed_all(&self) -> impl Iterator<Item = TransactionId> {
        self.open.committed.keys().copied()
    }

    pub fn request(&self, token: &str) -> Option<&RememberedRequest> {
        self.requests.get(token)
    }

    /// Whether anything waits for the end of a transaction.
    pub fn is_settled(&self) -> bool {
        self.open.intents.is_empty() && self.open.committed.is_empty()
    }

    /// What waits for the end of a transaction, the oldest first.
    pub fn unfinished(&self, table: TableId) -> impl Iterator<Item = Unfinished> {
        let committed = self.open.committed.iter().map(|(transaction, committed)| Unfinished::Committed {
            transaction: *transaction,
            committed: committed.clone(),
        });
        let intents = self.of_transaction.iter().filter_map(move |(transaction, row_keys)| {
            let intent = self.open.intents.get(row_keys.first()?)?;
            let place = Place { table, token: intent.key.token() };
            Some(Unfinished::Intent { transaction: *transaction, home: intent.home, place })
        });
        committed.chain(intents)
    }

    /// Request tokens that were decided before this millisecond can be forgotten now, and some were.
    pub fn requests_due(&self, now_ms: u64) -> Option<u64> {
        let (oldest_ms, _) = self.requests_by_age.first()?;
        let before_ms = now_ms.checked_sub(REQUEST_AGE_MS_MAX)?;
        // Not for each by itself.
        let is_due = oldest_ms.saturating_add(REQUEST_AGE_MS_MAX / 60) < before_ms;
        is_due.then_some(before_ms)
    }

    fn load_journal(&mut self, entry: EntryNumber, row: StoredRow) -> Result<(), ReadError> {
        let StoredRow { ended, intents, committed } = row;
        // Of what began in rows that are gone nothing is known.
        for name in ended {
            match name {
                Name::Intent(_, row_key) => drop(self.settle(&row_key)),
                Name::Commit(transaction) => drop(self.open.committed.remove(&transaction)),
            }
        }
        let begun_intents = intents.iter().map(|(row_key, intent)| Name::Intent(intent.transaction, row_key.clone()));
        let begun_commits = committed.iter().map(|(transaction, _)| Name::Commit(*transaction));
        self.journal.load_row(entry, begun_intents.chain(begun_commits).collect());
        self.open.committed.extend(committed);
        for (row_key, intent) in intents {
            if stator_mutants::is(Mutant::DropIntentsAtRestart) {
                break;
            }
            if self.open.intents.contains_key(&row_key) {
                return Err(ReadError::damaged("state row", "an item has two intents"));
            }
            self.intend(row_key, Arc::new(intent));
        }
        Ok(())
    }

    fn intend(&mut self, row_key: Bytes, intent: Arc<Intent>) {
        self.intents_bytes += intent.bytes() + row_key.len();
        self.of_transaction.entry(intent.transaction).or_default().insert(row_key.clone());
        let replaced = self.open.intents.insert(row_key, intent);
        assert!(replaced.is_none(), "an item has one intent at a time");
    }

    fn settle(&mut self, row_key: &Bytes) -> Option<Arc<Intent>> {
        let intent = self.open.intents.remove(row_key)?;
        self.intents_bytes -= intent.bytes() + row_key.len();
        if let Some(row_keys) = self.of_transaction.get_mut(&intent.transaction) {
            row_keys.remove(row_key);
            if row_keys.is_empty() {
                self.of_transaction.remove(&intent.transaction);
            }
        }
        Some(intent)
    }

    fn remember(&mut self, token: String, request: RememberedRequest) -> Option<RememberedRequest> {
        self.requests_by_age.insert((request.decided_ms, token.clone()));
        let decided_ms = request.decided_ms;
        let former = self.requests.insert(token.clone(), request).filter(|former| former.decided_ms != decided_ms)?;
        self.requests_by_age.remove(&(former.decided_ms, token));
        Some(former)
    }
}

impl Part for Transactions {
    const TAGS: &'static [u8] = &[tag::JOURNAL, tag::ABORTED, tag::REQUEST];
    type Change = TransactionChange;
    type InFlight = TransactionsInFlight;
    type Read = ReadTransactions;

    fn load_row(&mut self, tag: u8, rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        let damaged = || ReadError::damaged("state row", "its key has another form");
        match tag {
            tag::JOURNAL => self.load_journal(EntryNumber(number(rest)?), stored(value)?),
            tag::ABORTED => {
                stored::<Aborted>(value)?;
                self.aborted.insert(TransactionId::from_bytes(rest).ok_or_else(damaged)?);
                Ok(())
            }
            _ => {
                let (decided_ms, token) = rest.split_first_chunk::<8>().ok_or_else(damaged)?;
                let token = String::from_utf8(token.to_vec()).map_err(|_| damaged())?;
                let request: RememberedRequest = stored(value)?;
                if request.decided_ms != u64::from_be_bytes(*decided_ms) {
                    let another = "a request token stands under another time than its own";
                    return Err(ReadError::damaged("state row", another));
                }
                self.remember(token, request);
                Ok(())
            }
        }
    }

    fn loaded(&mut self) {
        self.journal.loaded(&self.open);
    }

    /// What a read needs of them, it takes itself (`Read::prepare`).
    fn for_reads(&self) -> ReadTransactions {
        ReadTransactions::default()
    }

    fn apply(&mut self, change: TransactionChange, at: &mut Applying<'_>) {
        match change {
            TransactionChange::Intend { row_key, intent, .. } => {
                self.journal.begin(Name::Intent(intent.transaction, row_key.clone()));
                self.intend(row_key, intent.into());
            }
            TransactionChange::Settle { row_key } => {
                let intent = self.settle(&row_key).expect("an intent is settled once");
                self.journal.end(Name::Intent(intent.transaction, row_key));
            }
            TransactionChange::Decide { transaction, decision: Decision::Committed(committed) } => {
                self.journal.begin(Name::Commit(transaction));
                self.open.committed.insert(transaction, committed);
            }
            TransactionChange::Decide { transaction, decision: Decision::Aborted } => {
                at.put(tag::ABORTED, &transaction.to_bytes(), &Aborted);
                self.aborted.insert(transaction);
            }
            TransactionChange::Forget { transaction } => {
                self.open.committed.remove(&transaction);
                self.journal.end(Name::Commit(transaction));
            }
            TransactionChange::Remember { token, request } => {
                at.put(tag::REQUEST, &request_key(request.decided_ms, &token), &request);
                if let Some(former) = self.remember(token.clone(), request) {
                    at.delete(tag::REQUEST, &request_key(former.decided_ms, &token));
                }
            }
            TransactionChange::ForgetRequests { before_ms } => {
                let kept = self.requests_by_age.split_off(&(before_ms, String::new()));
                for (_, token) in mem::replace(&mut self.requests_by_age, kept) {
                    self.requests.remove(&token);
                }
                at.delete_below(tag::REQUEST, Some(&request_key(before_ms, "")));
            }
        }
    }

    /// Decisions stay: others may still ask for them.
    fn close(&mut self, at: &mut Applying<'_>) {
        at.delete_below(tag::JOURNAL, None);
        at.delete_below(tag::REQUEST, None);
        let open = Open { committed: mem::take(&mut self.open.committed), ..Open::default() };
        *self = Transactions { open, aborted: mem::take(&mut self.aborted), ..Transactions::default() };
        self.journal.begin_anew(&self.open);
    }

    /// Forgets the aborts of transactions born below it: no command of theirs is taken any more.
    fn raise_mark(&mut self, birth_ms: u64, at: &mut Applying<'_>) {
        let mark = TransactionId::first_of(birth_ms);
        let kept = self.aborted.split_off(&mark);
        let forgotten = mem::replace(&mut self.aborted, kept);
        if !forgotten.is_empty() {
            at.delete_below(tag::ABORTED, Some(&mark.to_bytes()));
        }
    }

    /// Writes what the entry has begun and ended.
    fn end_entry(&mut self, entry: EntryNumber, at: &mut Applying<'_>) {
        self.journal.close_row(entry, &self.open, at);
    }

    /// Transactions have records of their own, and need none of the change log.
    fn passed(&self) -> Option<SequenceNumber> {
        None
    }

    /// Because too many or too old aborts are kept.
    fn mark_due(&self, now_ms: u64) -> Option<u64> {
        if self.aborted.len() > REMEMBERED_COUNT_MAX {
            let middle = self.aborted.iter().nth(self.aborted.len() / 4);
            return middle.and_then(|transaction| transaction.birth.wall_ms.checked_add(1));
        }
        let oldest = self.aborted.first()?.birth.wall_ms;
        let too_old = oldest.saturating_add(2 * REMEMBERED_AGE_MS_MAX) <= now_ms;
        too_old.then(|| now_ms - REMEMBERED_AGE_MS_MAX)
    }

    fn prepared_item(&self, row_key: &[u8]) -> Option<&Bytes> {
        match &self.open.intents.get(row_key)?.change {
            IntendedChange::Put(item) => Some(item),
            IntendedChange::Keep | IntendedChange::Delete => None,
        }
    }

    /// Who prepared for a commit elsewhere must still learn of it; no further one is decided once the table is gone.
    ///
    /// A stream outlives its table and must have all records of a transaction, so its table also waits for intents.
    fn check_close(reading: &mut Reading<'_>) -> Result<(), Refusal> {
        if reading.has_commits() {
            return Err(Refusal::Unavailable("a transaction that was decided here is not finished".to_owned()));
        }
        if reading.description().is_some_and(|table| table.stream().is_some()) && reading.has_intents() {
            return Err(Refusal::Unavailable("a transaction that was prepared here is not finished".to_owned()));
        }
        Ok(())
    }

    /// Each intent goes with its item. Decisions and tokens are asked for by the token of a transaction's first item, which they do not
    /// bear: both have them, and forget them as always.
    fn split(&self, at: &Split) -> (Transactions, Transactions) {
        let half = |is_its: &dyn Fn(&Bytes) -> bool| {
            let mut half = Transactions {
                open: Open { committed: self.open.committed.clone(), ..Open::default() },
                aborted: self.aborted.clone(),
                requests: self.requests.clone(),
                requests_by_age: self.requests_by_age.clone(),
                ..Transactions::default()
            };
            for (row_key, intent) in self.open.intents.iter().filter(|(row_key, _)| is_its(row_key)) {
                half.intend(row_key.clone(), intent.clone());
            }
            half.journal.begin_anew(&half.open);
            half
        };
        let is_right = |row_key: &Bytes| key::row_key_token(row_key).is_ok_and(|(_, token)| token >= at.token);
        (half(&|row_key| !is_right(row_key)), half(&is_right))
    }
}

/// A request token: by time, so that what is forgotten together lies together.
fn request_key(decided_ms: u64, token: &str) -> Vec<u8> {
    [&decided_ms.to_be_bytes()[..], token.as_bytes()].concat()
}

impl PartitionState {
    /// What waits here for the end of a transaction, the oldest first.
    pub fn unfinished_transactions(&self) -> impl Iterator<Item = Unfinished> {
        self.parts.transactions.unfinished(self.progress.table)
    }

    /// Whether no transaction waits here for its end.
    pub fn is_settled(&self) -> bool {
        self.parts.transactions.is_settled()
    }

    /// How many request tokens are remembered.
    pub fn requests_count(&self) -> usize {
        self.parts.transactions.requests.len()
    }

    /// Request tokens that were decided before this millisecond should be forgotten now.
    pub fn requests_due(&self, now_ms: u64) -> Option<u64> {
        self.parts.transactions.requests_due(now_ms)
    }
}
