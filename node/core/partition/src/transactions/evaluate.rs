//! Evaluates transaction commands. A single-partition transaction runs in one step. Any other uses two-phase commit: it
//! is prepared, decided, and then finished by applying or discarding its intents.
//!
//! Guarantees: within a partition, either all writes of a transaction produce row changes or intents, or none does. A
//! recorded commit or abort decision is never replaced. Only the transaction that owns an intent can write its item.

use super::{IntendedChange, Intent, RememberedRequest, ReplacedItem, TransactionChange, requests};
use crate::{
    command::Write,
    effects::{Effects, ItemEffects},
    evaluate::{EvalContext, EvalReader, Outcome},
    items::{
        WriteError,
        write::{self, Change, Images, PlannedWrite, Target, into_outcome},
    },
    pack::{COMMAND_BYTES_MAX, WRITE_BYTES_MAX},
    parts::PartChange,
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_commands::{
    Refusal, Reply,
    items::{WriteOptions, WriteReply},
    transactions::{
        CancellationReason, CancellationReasons, CommitRecord, Decide, Decision, DuplicateRequest, FORGET_AT_ONCE_MAX,
        Finish, FinishResult, Forget, ForgetRequests, Prepare, PrepareResult, PreparedParticipants, RequestToken,
        TRANSACTION_BYTES_MAX, TransactOne, TransactOneResult, TransactionId, TransactionWrite, Verdict,
    },
};
use stator_item::{KeyPosition, Timestamp, size::encoded_bytes_max};
use stator_mutants::Mutant;
use stator_rows::{
    ReadError,
    items::{Image, item_row_key, written_rows},
};
use std::sync::Arc;

/// Maximum size in bytes of the changes of a transaction that commits in one Raft log entry. A larger transaction uses
/// two-phase commit instead.
const ONE_ENTRY_BYTES_MAX: usize = 8 << 20;
/// Once the changes of a `Finish` command reach this size in bytes, it leaves the remaining intents for another log
/// entry.
const FINISH_BYTES_FULL: usize = 3 << 20;

const _: () = {
    assert!(ONE_ENTRY_BYTES_MAX <= COMMAND_BYTES_MAX, "a transaction in one partition must fit an entry");
    assert!(encoded_bytes_max(TRANSACTION_BYTES_MAX as usize) <= COMMAND_BYTES_MAX, "a prepare must fit an entry");
    assert!(FINISH_BYTES_FULL + WRITE_BYTES_MAX <= COMMAND_BYTES_MAX, "a finish must fit an entry");
};

/// Converts per-write cancellation reasons into the error that cancels the whole transaction.
impl From<CancellationReasons> for WriteError {
    fn from(reasons: CancellationReasons) -> WriteError {
        WriteError::Refused(Refusal::Cancelled(reasons))
    }
}

/// The evaluated writes of a transaction in this partition, all of which passed their condition checks.
struct Batch<'c, 't> {
    planned: Vec<PlannedWrite<'c, 't>>,
}

impl Write for TransactOne {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        let mut rows = written_rows(self.writes.iter().map(TransactionWrite::key), table);
        rows.extend(requests::rows_needed(table.id, home_of(self), self.request.as_ref()));
        rows
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        into_outcome(ctx, transact(ctx, reading, self))
    }
}

impl Write for Prepare {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        let mut rows = written_rows(self.writes.iter().map(TransactionWrite::key), table);
        rows.extend(requests::rows_needed(table.id, self.home.position, self.request.as_ref()));
        rows
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        into_outcome(ctx, prepare_intents(ctx, reading, self))
    }
}

/// Returns the position of the transaction's first item.
fn home_of(one: &TransactOne) -> KeyPosition {
    one.writes.first().map_or(KeyPosition::MIN, |write| write.key().position())
}

fn transact(ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>, one: &TransactOne) -> Result<Outcome, WriteError> {
    let home = home_of(one);
    if let Some(repeated) = check_request_token(reading, home, one.request.as_ref())? {
        return Ok((None, ctx.timestamp, Ok(Reply::Repeated(repeated))));
    }
    if let Some(others) = &one.others
        && let Some(decision) = existing_decision(reading, others.transaction)?
    {
        return Ok((None, ctx.timestamp, Ok(Reply::Decided(decision))));
    }
    let batch = plan_all(reading, &one.writes, one.request.as_ref())?;
    let above = |others: &PreparedParticipants| others.prepared.next(ctx.now.wall_ms, ctx.now.node);
    let timestamp = ctx.timestamp.max(one.others.as_ref().map_or(Timestamp::MIN, above));
    let version = match &one.others {
        Some(others) if stator_mutants::is(Mutant::CommitAtPrepare) => others.prepared.next(0, ctx.now.node),
        Some(_) | None => timestamp,
    };
    let (items, written) = batch.effects_of(reading, version)?;
    let mut effects = Effects { items, ..Effects::default() };
    if effects.bytes() > ONE_ENTRY_BYTES_MAX {
        return Err(Refusal::TooLargeForOne.into());
    }
    if let Some(request) = &one.request {
        let transaction = one.others.as_ref().map(|others| others.transaction);
        effects.parts.push(ctx.remember_request(request, transaction, home));
    }
    if let Some(PreparedParticipants { transaction, participants, .. }) = &one.others {
        let committed = CommitRecord { timestamp: version, participants: participants.clone() };
        let decision = Decision::Committed(committed);
        let decide = TransactionChange::Decide { transaction: *transaction, decision };
        effects.parts.push(PartChange::Transactions(decide));
    }
    let has_effects = !(effects.items.is_empty() && effects.parts.is_empty());
    let transacted = TransactOneResult { timestamp: version, written };
    Ok((has_effects.then_some(effects), timestamp, Ok(Reply::Transacted(transacted))))
}

/// Returns the transaction's recorded commit or abort decision, if any. Fails if there is none and the transaction can
/// no longer commit.
fn existing_decision(reading: &mut EvalReader<'_>, transaction: TransactionId) -> Result<Option<Decision>, Refusal> {
    let existing = reading.decision(transaction).filter(|_| !stator_mutants::is(Mutant::DecideTwice));
    if existing.is_none() && is_too_late(reading, transaction) {
        return Err(Refusal::TooOld);
    }
    Ok(existing)
}

/// Returns whether the transaction can never commit, because the partition is closed or the transaction is too old (it
/// started before the partition's low-water mark). Such a transaction needs no abort record.
fn is_too_late(reading: &mut EvalReader<'_>, transaction: TransactionId) -> bool {
    reading.is_closed() || transaction.start_ts.wall_ms < reading.low_water_mark_ms()
}

fn prepare_intents(
    ctx: &EvalContext<'_>,
    reading: &mut EvalReader<'_>,
    prepare: &Prepare,
) -> Result<Outcome, WriteError> {
    let request = prepare.request.as_ref().filter(|_| prepare.home.table == reading.state().table());
    if let Some(repeated) = check_request_token(reading, prepare.home.position, request)? {
        return Ok((None, ctx.timestamp, Ok(Reply::Repeated(repeated))));
    }
    if reading.state().parts.transactions.is_full() {
        return Err(Refusal::Overloaded.into());
    }
    let batch = plan_all(reading, &prepare.writes, prepare.request.as_ref())?;
    let timestamp = ctx.timestamp;
    // Discard the row changes, because rows are only written when the intents are resolved. They are computed here to
    // get the cost and to check item collection size limits.
    let (_, written) = batch.effects_of(reading, timestamp)?;
    let mut effects = Effects::default();
    for planned in &batch.planned {
        let change = match &planned.images.new {
            _ if planned.is_no_op(reading) => IntendedChange::Keep,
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
        let replaced = Some(ReplacedItem { version: planned.replaced, item: old });
        let add_intent = TransactionChange::AddIntent { row_key, intent: Box::new(intent), replaced };
        effects.parts.push(PartChange::Transactions(add_intent));
    }
    if !reading.state().parts.transactions.has_journal_capacity(effects.bytes()) {
        return Err(Refusal::Overloaded.into());
    }
    let prepared = PrepareResult { timestamp, written };
    Ok((Some(effects), timestamp, Ok(Reply::Prepared(prepared))))
}

/// If a transaction with this `ClientRequestToken` has already committed, returns the reply for the retry. Fails if the
/// token was used for a different request.
fn check_request_token(
    reading: &mut EvalReader<'_>,
    home: KeyPosition,
    request: Option<&RequestToken>,
) -> Result<Option<DuplicateRequest>, WriteError> {
    let Some(request) = request else { return Ok(None) };
    let Some(remembered) = remembered_request(reading, home, request)? else { return Ok(None) };
    if remembered.payload != request.payload {
        return Err(Refusal::TokenMismatch.into());
    }
    let unfinished = remembered.transaction.and_then(|transaction| match reading.decision(transaction) {
        Some(Decision::Committed(committed)) => Some((transaction, committed)),
        Some(Decision::Aborted) | None => None,
    });
    Ok(Some(DuplicateRequest { unfinished }))
}

/// Evaluates all writes of the transaction and collects the cancellation reason of every one that fails. Stops early if
/// the resulting items are too large for one command.
fn plan_all<'c, 't>(
    reading: &mut EvalReader<'t>,
    writes: &'c [TransactionWrite],
    request: Option<&RequestToken>,
) -> Result<Batch<'c, 't>, WriteError> {
    let mut batch = Batch { planned: Vec::with_capacity(writes.len()) };
    let mut bytes = 0;
    let mut reasons = CancellationReasons::with_capacity(writes.len());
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

/// Returns whether the conflicting intent belongs to another attempt of the same request.
fn is_own_request(reading: &mut EvalReader<'_>, write: &TransactionWrite, request: Option<&RequestToken>) -> bool {
    let Ok(table) = reading.table_for(write.key().position()) else { return false };
    let intent = reading.intent(&item_row_key(table, write.key()));
    request.is_some() && intent.is_some_and(|intent| intent.request.as_ref() == request)
}

impl Batch<'_, '_> {
    /// Returns the row changes for the modified items, and the result of each write.
    fn effects_of(
        &self,
        reading: &mut EvalReader<'_>,
        now: Timestamp,
    ) -> Result<(Vec<ItemEffects>, Vec<WriteReply>), WriteError> {
        let (mut items, mut written) = (Vec::new(), Vec::with_capacity(self.planned.len()));
        let mut reasons = vec![None; self.planned.len()];
        for (planned, reason) in self.planned.iter().zip(&mut reasons) {
            match planned.effects_of(reading, now) {
                Ok((effects, of_item)) => {
                    if let Some(effects) = effects {
                        reading.record_writes(&effects.rows);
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

/// Looks up a request token, which is valid until [`ForgetRequests`] removes it. Its age is not checked here, because
/// the wall clock may jump.
fn remembered_request(
    reading: &mut EvalReader<'_>,
    home: KeyPosition,
    request: &RequestToken,
) -> Result<Option<RememberedRequest>, ReadError> {
    // The rows under another partition's hash are in the same store, but this replica may see them in any state.
    if !reading.state().span().contains(home) || stator_mutants::is(Mutant::ForgetRequestTokens) {
        return Ok(None);
    }
    reading.request(home, &request.token)
}

impl EvalContext<'_> {
    fn remember_request(
        &self,
        request: &RequestToken,
        transaction: Option<TransactionId>,
        home: KeyPosition,
    ) -> PartChange {
        let (token, decided_ms) = (request.token.clone(), self.now.wall_ms);
        let request = RememberedRequest { payload: request.payload, transaction, decided_ms, claimant: None };
        PartChange::Transactions(TransactionChange::Remember { token, request, home })
    }
}

impl Write for Decide {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        match &self.verdict {
            Verdict::Commit { request, home, .. } => requests::rows_needed(table.id, *home, request.as_ref()),
            Verdict::Abort => Vec::new(),
        }
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        decide(ctx, reading, self)
    }
}

/// Records the proposed commit or abort decision, unless the transaction is already decided.
fn decide(ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>, decide: &Decide) -> Result<Outcome, ReadError> {
    let existing = reading.decision(decide.transaction).filter(|_| !stator_mutants::is(Mutant::DecideTwice));
    if let Some(decision) = existing {
        return Ok((None, ctx.timestamp, Ok(Reply::Decided(decision))));
    }
    let is_too_late = is_too_late(reading, decide.transaction);
    let (decision, timestamp, request) = match &decide.verdict {
        Verdict::Abort if is_too_late || stator_mutants::is(Mutant::ForgetAborts) => {
            return Ok((None, ctx.timestamp, Ok(Reply::Decided(Decision::Aborted))));
        }
        Verdict::Commit { .. } if is_too_late => return Ok(ctx.refused(Refusal::TooOld)),
        Verdict::Abort => (Decision::Aborted, ctx.timestamp, None),
        Verdict::Commit { prepared, participants, request, home } => {
            let later = prepared.next(ctx.now.wall_ms, ctx.now.node);
            let timestamp = ctx.timestamp.max(later);
            (
                Decision::Committed(CommitRecord { timestamp, participants: participants.clone() }),
                timestamp,
                request.as_ref().map(|request| (request, *home)),
            )
        }
    };
    let mut effects = Effects::default();
    if let Some((request, home)) = request {
        // Another transaction with the same request token may have committed since this one prepared.
        if let Some(other) = remembered_request(reading, home, request)? {
            let is_same = other.payload == request.payload;
            return Ok(ctx.refused(if is_same { Refusal::TransactionInProgress } else { Refusal::TokenMismatch }));
        }
        effects.parts.push(ctx.remember_request(request, Some(decide.transaction), home));
    }
    let change = TransactionChange::Decide { transaction: decide.transaction, decision: decision.clone() };
    effects.parts.push(PartChange::Transactions(change));
    Ok((Some(effects), timestamp, Ok(Reply::Decided(decision))))
}

impl Write for Finish {
    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        finish(ctx, reading, self)
    }
}

/// Applies the intents of committed transactions as row writes, and discards those of aborted ones.
fn finish(ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>, finish: &Finish) -> Result<Outcome, ReadError> {
    let mut intents = Vec::new();
    if !reading.is_closed() {
        for (transaction, committed) in &finish.transactions {
            intents.extend(reading.intents_of(*transaction).into_iter().map(|intent| (intent, *committed)));
        }
    }
    let mut effects = Effects::default();
    let (mut bytes, mut has_more) = (0, false);
    for ((row_key, intent), committed) in intents {
        if bytes >= FINISH_BYTES_FULL {
            has_more = !stator_mutants::is(Mutant::FinishFirstEntryOnly);
            break;
        }
        if let Some(version) = committed
            && let Some(item) = finish_intent(reading, &row_key, &intent, version)?
        {
            bytes += item.bytes();
            reading.record_writes(&item.rows);
            effects.items.push(item);
        }
        bytes += row_key.len();
        effects.parts.push(PartChange::Transactions(TransactionChange::RemoveIntent { row_key }));
    }
    let timestamp = finish.transactions.values().flatten().copied().fold(ctx.timestamp, Timestamp::max);
    let has_effects = !effects.parts.is_empty();
    Ok((has_effects.then_some(effects), timestamp, Ok(Reply::Finished(FinishResult { has_more }))))
}

/// Returns the row changes that apply one intent of a committed transaction, or `None` if the item stays unchanged.
fn finish_intent(
    reading: &mut EvalReader<'_>,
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
        Some(ReplacedItem { version, item }) => (version, item.map(Image::of_encoded).transpose()?),
        None => write::old_image(reading, row_key)?,
    };
    let version = reading.version(decided, replaced);
    let table = reading
        .description()
        .ok_or_else(|| ReadError::damaged("partition state", "it has intents but no table description"))?;
    let (row_key, options) = (row_key.to_vec(), &WriteOptions { by: intent.by, ..WriteOptions::default() });
    let target = Target { table, key: &intent.key, row_key, replaced, version, options, is_accepted: true };
    match (Images { old, new }).effects_of(target, reading) {
        Ok(of_item) => Ok(Some(ItemEffects { is_prepared: true, ..of_item.effects.into() })),
        Err(WriteError::Failed(error)) => Err(error),
        Err(WriteError::Refused(refusal)) => Err(ReadError::damaged("intent", refusal)),
    }
}

impl Write for Forget {
    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if self.transactions.len() > FORGET_AT_ONCE_MAX {
            return Ok(ctx.refused(Refusal::Invalid("too many commit records to drop in one command".to_owned())));
        }
        Ok(forget(ctx, reading, &self.transactions))
    }
}

fn forget(ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>, transactions: &[TransactionId]) -> Outcome {
    // Only commit records are dropped here. Abort records are dropped by age, once their transactions are too old to
    // commit.
    let mut is_kept =
        |transaction: &TransactionId| matches!(reading.decision(*transaction), Some(Decision::Committed(_)));
    let kept = transactions.iter().copied().filter(|transaction| is_kept(transaction));
    let changes = kept.map(|transaction| PartChange::Transactions(TransactionChange::Forget { transaction }));
    let effects = Effects { parts: changes.collect(), ..Effects::default() };
    let has_effects = !effects.parts.is_empty();
    (has_effects.then_some(effects), ctx.timestamp, Ok(Reply::Done))
}

impl Write for ForgetRequests {
    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        // The cutoff `before_ms` was chosen without the request tokens in unapplied log entries. Lower it so that those
        // tokens are kept: they are new, even if a clock jump makes them look old.
        let in_flight = reading.in_flight().transactions.requests_decided_ms();
        let change = TransactionChange::ForgetRequests { before_ms: in_flight.fold(self.before_ms, u64::min) };
        Ok(ctx.done(Ok(Some(PartChange::Transactions(change)))))
    }
}
