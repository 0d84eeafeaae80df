//! Transactions: evaluated whole where they lie in one partition, else prepared, decided and finished.
//!
//! Guarantees: a transaction's writes in a partition have their effects or intents all together or not at all; a decision that
//! stands is never replaced; an intent's item is written by its own transaction alone.

use super::{
    CancellationReason, Cancelled, Committed, Decide, Decision, Elsewhere, FORGET_AT_ONCE_MAX, Finish, Finished,
    Forget, ForgetRequests, IntendedChange, Intent, Prepare, Prepared, RememberedRequest, Repeated, Replaced,
    RequestToken, TRANSACTION_BYTES_MAX, TransactOne, TransactedOne, TransactionChange, TransactionId,
    TransactionWrite, Verdict,
};
use crate::{
    command::Write,
    effects::{Effects, ItemEffects},
    evaluate::{Outcome, Reading, Turn},
    insights::AskedKey,
    items::{
        WriteOptions, Written,
        image::Image,
        item_row_key,
        write::{self, Change, Images, PlannedWrite, Target, WriteError, ended},
        written_rows,
    },
    pack::{COMMAND_BYTES_MAX, WRITE_BYTES_MAX},
    parts::PartChange,
    reply::{Refusal, Reply},
    rows::ReadError,
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_item::{Timestamp, size::encoded_bytes_max};
use stator_mutants::Mutant;
use std::{collections::BTreeMap, sync::Arc};

/// A transaction in one partition whose effects are larger is prepared instead.
const ONE_ENTRY_BYTES_MAX: usize = 8 << 20;
/// A finish goes on in another entry when its effects have reached this size.
const FINISH_BYTES_FULL: usize = 3 << 20;

const _: () = {
    assert!(ONE_ENTRY_BYTES_MAX <= COMMAND_BYTES_MAX, "a transaction in one partition must fit an entry");
    assert!(encoded_bytes_max(TRANSACTION_BYTES_MAX as usize) <= COMMAND_BYTES_MAX, "a prepare must fit an entry");
    assert!(FINISH_BYTES_FULL + WRITE_BYTES_MAX <= COMMAND_BYTES_MAX, "a finish must fit an entry");
};

/// Why a transaction has no effects here.
impl From<Cancelled> for WriteError {
    fn from(reasons: Cancelled) -> WriteError {
        WriteError::Refused(Refusal::Cancelled(reasons))
    }
}

/// Writes that may have their effects together.
struct Batch<'c, 't> {
    planned: Vec<PlannedWrite<'c, 't>>,
}

impl Write for TransactOne {
    const IS_CLIENTS: bool = true;

    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        written_rows(self.writes.iter().map(TransactionWrite::key), table)
    }

    fn keys(&self) -> Vec<AskedKey> {
        self.writes.iter().map(|write| AskedKey::of_item(write.key())).collect()
    }

    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        ended(turn, transact(turn, reading, self))
    }
}

impl Write for Prepare {
    const IS_CLIENTS: bool = true;

    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        written_rows(self.writes.iter().map(TransactionWrite::key), table)
    }

    fn keys(&self) -> Vec<AskedKey> {
        self.writes.iter().map(|write| AskedKey::of_item(write.key())).collect()
    }

    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        ended(turn, intend(turn, reading, self))
    }
}

fn transact(turn: &Turn<'_>, reading: &mut Reading<'_>, one: &TransactOne) -> Result<Outcome, WriteError> {
    if let Some(repeated) = repeated(reading, one.request.as_ref())? {
        return Ok((None, turn.timestamp, Ok(Reply::Repeated(repeated))));
    }
    if let Some(elsewhere) = &one.elsewhere
        && let Some(decision) = decided(reading, elsewhere.transaction)?
    {
        return Ok((None, turn.timestamp, Ok(Reply::Decided(decision))));
    }
    let batch = plan_all(reading, &one.writes, one.request.as_ref())?;
    let above = |elsewhere: &Elsewhere| elsewhere.prepared.next(turn.now.wall_ms, turn.now.node);
    let timestamp = turn.timestamp.max(one.elsewhere.as_ref().map_or(Timestamp::MIN, above));
    let version = match &one.elsewhere {
        Some(elsewhere) if stator_mutants::is(Mutant::CommitAtPrepare) => elsewhere.prepared.next(0, turn.now.node),
        Some(_) | None => timestamp,
    };
    let (items, written) = batch.effects_of(reading, version)?;
    let mut effects = Effects { items, ..Effects::default() };
    if effects.bytes() > ONE_ENTRY_BYTES_MAX {
        return Err(Refusal::TooLargeForOne.into());
    }
    if let Some(request) = &one.request {
        let transaction = one.elsewhere.as_ref().map(|elsewhere| elsewhere.transaction);
        effects.parts.push(turn.remember_request(request, transaction));
    }
    if let Some(Elsewhere { transaction, participants, .. }) = &one.elsewhere {
        let committed = Committed { timestamp: version, participants: participants.clone() };
        let decision = Decision::Committed(committed);
        let decide = TransactionChange::Decide { transaction: *transaction, decision };
        effects.parts.push(PartChange::Transactions(decide));
    }
    let has_effects = !(effects.items.is_empty() && effects.parts.is_empty());
    let transacted = TransactedOne { timestamp: version, written };
    Ok((has_effects.then_some(effects), timestamp, Ok(Reply::Transacted(transacted))))
}

/// The decision that stands. An error: nobody can commit the transaction any more.
fn decided(reading: &mut Reading<'_>, transaction: TransactionId) -> Result<Option<Decision>, Refusal> {
    let stands = reading.decision(transaction).filter(|_| !stator_mutants::is(Mutant::DecideTwice));
    if stands.is_none() && is_too_late(reading, transaction) {
        return Err(Refusal::TooOld);
    }
    Ok(stands)
}

/// Nothing can be committed any more: no record is needed of what is so for ever.
fn is_too_late(reading: &mut Reading<'_>, transaction: TransactionId) -> bool {
    reading.is_closed() || transaction.birth.wall_ms < reading.mark_ms()
}

fn intend(turn: &Turn<'_>, reading: &mut Reading<'_>, prepare: &Prepare) -> Result<Outcome, WriteError> {
    if let Some(repeated) = repeated(reading, prepare.request.as_ref())? {
        return Ok((None, turn.timestamp, Ok(Reply::Repeated(repeated))));
    }
    if reading.state().parts.transactions.is_full() {
        return Err(Refusal::Overloaded.into());
    }
    let batch = plan_all(reading, &prepare.writes, prepare.request.as_ref())?;
    let timestamp = turn.timestamp;
    // Their rows are made when it is finished. Here they show what it costs, and whether item collections have room.
    let (_, written) = batch.effects_of(reading, timestamp)?;
    let mut effects = Effects::default();
    for planned in &batch.planned {
        let change = match &planned.images.new {
            _ if planned.keeps_item(reading) => IntendedChange::Keep,
            Some(image) => IntendedChange::Put(image.encoded().clone()),
            None => IntendedChange::Delete,
        };
        let intent = Intent {
            transaction: prepare.transaction,
            home: prepare.home,
            key: planned.change.key().clone(),
            change,
            request: prepare.request.clone(),
            by: planned.change.options().by,
        };
        let row_key = Bytes::copy_from_slice(&planned.row_key);
        let old = planned.images.old.as_ref().map(|image| image.encoded().clone());
        let replaced = Some(Replaced { version: planned.replaced, item: old });
        let intend = TransactionChange::Intend { row_key, intent: Box::new(intent), replaced };
        effects.parts.push(PartChange::Transactions(intend));
    }
    if !reading.state().parts.transactions.has_room_in_journal(effects.bytes()) {
        return Err(Refusal::Overloaded.into());
    }
    let prepared = Prepared { timestamp, written };
    Ok((Some(effects), timestamp, Ok(Reply::Prepared(prepared))))
}

/// What a request is answered whose token is remembered.
fn repeated(reading: &mut Reading<'_>, request: Option<&RequestToken>) -> Result<Option<Repeated>, Refusal> {
    let Some(request) = request else { return Ok(None) };
    let Some(remembered) = remembered_request(reading, request) else {
        let has_room = reading.state().parts.transactions.has_room_for_requests();
        return if has_room { Ok(None) } else { Err(Refusal::Overloaded) };
    };
    if remembered.payload != request.payload {
        return Err(Refusal::TokenMismatch);
    }
    let unfinished = remembered.transaction.and_then(|transaction| match reading.decision(transaction) {
        Some(Decision::Committed(committed)) => Some((transaction, committed)),
        Some(Decision::Aborted) | None => None,
    });
    Ok(Some(Repeated { unfinished }))
}

/// Looks at all items. All reasons against the transaction are told at once, unless what it comes to is too large for one command.
fn plan_all<'c, 't>(
    reading: &mut Reading<'t>,
    writes: &'c [TransactionWrite],
    request: Option<&RequestToken>,
) -> Result<Batch<'c, 't>, WriteError> {
    let mut batch = Batch { planned: Vec::with_capacity(writes.len()) };
    let mut bytes = 0;
    let mut reasons = Cancelled::with_capacity(writes.len());
    for write in writes {
        match write::plan(reading, Change::of(write)) {
            Ok(planned) => {
                let left = planned.images.new.as_ref().filter(|_| !planned.images.are_equal());
                bytes += left.map_or(0, Image::size) as u64;
                batch.planned.push(planned);
                reasons.push(None);
            }
            Err(WriteError::Refused(Refusal::TransactionConflict)) if is_own_request(reading, write, request) => {
                return Err(Refusal::TransactionInProgress.into());
            }
            Err(WriteError::Refused(refusal)) => {
                let reason = CancellationReason::of(refusal)?;
                bytes += reason.bytes() as u64;
                reasons.push(Some(reason));
            }
            Err(failed) => return Err(failed),
        }
        if bytes > TRANSACTION_BYTES_MAX {
            return Err(Refusal::TooLargeForOne.into());
        }
    }
    if reasons.iter().any(Option::is_some) { Err(reasons.into()) } else { Ok(batch) }
}

/// Whether the intent in the way is of the same request, sent once more.
fn is_own_request(reading: &mut Reading<'_>, write: &TransactionWrite, request: Option<&RequestToken>) -> bool {
    let Ok(table) = reading.table_for(write.key().token()) else { return false };
    let intent = reading.intent(&item_row_key(table, write.key()));
    request.is_some() && intent.is_some_and(|intent| intent.request.as_ref() == request)
}

impl Batch<'_, '_> {
    /// Effects of the items that change, and what each write comes to.
    fn effects_of(
        &self,
        reading: &mut Reading<'_>,
        now: Timestamp,
    ) -> Result<(Vec<ItemEffects>, Vec<Written>), WriteError> {
        let (mut items, mut written) = (Vec::new(), Vec::with_capacity(self.planned.len()));
        let mut reasons = vec![None; self.planned.len()];
        for (planned, reason) in self.planned.iter().zip(&mut reasons) {
            match planned.effects_of(reading, now) {
                Ok((effects, of_item)) => {
                    if let Some(effects) = effects {
                        reading.wrote(&effects.rows);
                        items.push(effects.into());
                    }
                    written.push(of_item);
                }
                Err(WriteError::Refused(refusal)) => *reason = Some(CancellationReason::of(refusal)?),
                Err(failed) => return Err(failed),
            }
        }
        if reasons.iter().any(Option::is_some) { Err(reasons.into()) } else { Ok((items, written)) }
    }
}

/// A token counts until [`ForgetRequests`] removes it. Its age is not checked here, because the wall clock may jump.
fn remembered_request(reading: &mut Reading<'_>, request: &RequestToken) -> Option<RememberedRequest> {
    reading.request(&request.token).filter(|_| !stator_mutants::is(Mutant::ForgetRequestTokens))
}

impl Turn<'_> {
    fn remember_request(&self, request: &RequestToken, transaction: Option<TransactionId>) -> PartChange {
        let remembered = RememberedRequest { payload: request.payload, transaction, decided_ms: self.now.wall_ms };
        PartChange::Transactions(TransactionChange::Remember { token: request.token.clone(), request: remembered })
    }
}

impl Write for Decide {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        Ok(decide(turn, reading, self))
    }
}

/// Writes a decision where there is none.
fn decide(turn: &Turn<'_>, reading: &mut Reading<'_>, decide: &Decide) -> Outcome {
    let stands = reading.decision(decide.transaction).filter(|_| !stator_mutants::is(Mutant::DecideTwice));
    if let Some(decision) = stands {
        return (None, turn.timestamp, Ok(Reply::Decided(decision)));
    }
    let is_too_late = is_too_late(reading, decide.transaction);
    let (decision, timestamp, request) = match &decide.verdict {
        Verdict::Abort if is_too_late || stator_mutants::is(Mutant::ForgetAborts) => {
            return (None, turn.timestamp, Ok(Reply::Decided(Decision::Aborted)));
        }
        Verdict::Commit { .. } if is_too_late => return turn.refused(Refusal::TooOld),
        Verdict::Abort => (Decision::Aborted, turn.timestamp, None),
        Verdict::Commit { prepared, participants, request } => {
            let later = prepared.next(turn.now.wall_ms, turn.now.node);
            let timestamp = turn.timestamp.max(later);
            (
                Decision::Committed(Committed { timestamp, participants: participants.clone() }),
                timestamp,
                request.as_ref(),
            )
        }
    };
    let mut effects = Effects::default();
    if let Some(request) = request {
        // Another transaction of the same token may have been decided since this one prepared.
        if let Some(other) = remembered_request(reading, request) {
            let is_same = other.payload == request.payload;
            return turn.refused(if is_same { Refusal::TransactionInProgress } else { Refusal::TokenMismatch });
        }
        effects.parts.push(turn.remember_request(request, Some(decide.transaction)));
    }
    let change = TransactionChange::Decide { transaction: decide.transaction, decision: decision.clone() };
    effects.parts.push(PartChange::Transactions(change));
    (Some(effects), timestamp, Ok(Reply::Decided(decision)))
}

impl Write for Finish {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        finish(turn, reading, self)
    }
}

/// Makes rows of a transaction's intents, or takes them away.
fn finish(turn: &Turn<'_>, reading: &mut Reading<'_>, finish: &Finish) -> Result<Outcome, ReadError> {
    let intents = if reading.is_closed() { BTreeMap::new() } else { reading.intents_of(finish.transaction) };
    let mut effects = Effects::default();
    let (mut bytes, mut is_more) = (0, false);
    for (row_key, intent) in intents {
        if bytes >= FINISH_BYTES_FULL {
            is_more = !stator_mutants::is(Mutant::FinishFirstEntryOnly);
            break;
        }
        if let Some(version) = finish.committed
            && let Some(item) = finish_intent(reading, &row_key, &intent, version)?
        {
            bytes += item.bytes();
            reading.wrote(&item.rows);
            effects.items.push(item);
        }
        effects.parts.push(PartChange::Transactions(TransactionChange::Settle { row_key }));
    }
    let timestamp = finish.committed.map_or(turn.timestamp, |version| version.max(turn.timestamp));
    let has_effects = !effects.parts.is_empty();
    Ok((has_effects.then_some(effects), timestamp, Ok(Reply::Finished(Finished { is_more }))))
}

/// The effects of an intent whose transaction was committed.
fn finish_intent(
    reading: &mut Reading<'_>,
    row_key: &Bytes,
    intent: &Arc<Intent>,
    decided: Timestamp,
) -> Result<Option<ItemEffects>, ReadError> {
    let new = match &intent.change {
        IntendedChange::Keep => return Ok(None),
        IntendedChange::Put(item) => Some(Image::of_encoded(item.clone())?),
        IntendedChange::Delete => None,
    };
    let (replaced, old) = match reading.replaced(row_key) {
        Some(Replaced { version, item }) => (version, item.map(Image::of_encoded).transpose()?),
        None => write::old_image(reading, row_key)?,
    };
    let version = reading.version(decided, replaced);
    let table = reading
        .description()
        .ok_or_else(|| ReadError::damaged("partition state", "it has intents and no table's description"))?;
    let (row_key, options) = (row_key.to_vec(), &WriteOptions { by: intent.by, ..WriteOptions::default() });
    let target = Target { table, key: &intent.key, row_key, replaced, version, options, is_accepted: true };
    match (Images { old, new }).effects_of(target, reading) {
        Ok(of_item) => Ok(Some(ItemEffects { is_prepared: true, ..of_item.effects.into() })),
        Err(WriteError::Failed(error)) => Err(error),
        Err(WriteError::Refused(refusal)) => Err(ReadError::damaged("intent", refusal)),
    }
}

impl Write for Forget {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        if self.transactions.len() > FORGET_AT_ONCE_MAX {
            return Ok(turn.refused(Refusal::Invalid("a command forgets fewer transactions".to_owned())));
        }
        Ok(forget(turn, reading, &self.transactions))
    }
}

fn forget(turn: &Turn<'_>, reading: &mut Reading<'_>, transactions: &[TransactionId]) -> Outcome {
    // Aborts are forgotten by the mark.
    let mut is_kept =
        |transaction: &TransactionId| matches!(reading.decision(*transaction), Some(Decision::Committed(_)));
    let kept = transactions.iter().copied().filter(|transaction| is_kept(transaction));
    let changes = kept.map(|transaction| PartChange::Transactions(TransactionChange::Forget { transaction }));
    let effects = Effects { parts: changes.collect(), ..Effects::default() };
    let has_effects = !effects.parts.is_empty();
    (has_effects.then_some(effects), turn.timestamp, Ok(Reply::Done))
}

impl Write for ForgetRequests {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        // The sender knows only applied tokens. Those in flight are new, whatever the wall clock said.
        let in_flight = reading.in_flight().transactions.requests_decided_ms();
        let change = TransactionChange::ForgetRequests { before_ms: in_flight.fold(self.before_ms, u64::min) };
        Ok(turn.done(Ok(Some(PartChange::Transactions(change)))))
    }
}
