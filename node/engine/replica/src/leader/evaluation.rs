//! A leader evaluates commands ahead of the applied state. An `Evaluation` holds the resulting writes (effects) that
//! are not applied yet, and the replies that wait for those writes. Each new evaluation starts from the applied state.
//!
//! Guarantees: a reply is sent only after all log entries that it depends on are applied. When an evaluation ends, its
//! pending replies become retryable errors, even if their entries are committed later.

use crate::{
    effects_memory::{self, Reservation},
    mailbox::QueuedCommand,
    rows::{LiveRows, is_not_in_memory},
    shared::{AppliedNotice, Shared},
};
use bytes::Bytes;
use stator_commands::{Command, CommandId, EntryNumber, Refusal, Reply};
use stator_environment::MaxReadTier;
use stator_item::Timestamp;
use stator_mutants::Mutant;
use stator_partition::{
    PartitionState, codec,
    evaluate::{Attempt, Base, Call, EvalResult, Now, evaluate},
    overlay::Overlay,
    pack::Pack,
};
use stator_rows::ReadError;
use std::{collections::VecDeque, sync::atomic::Ordering, time::Duration};
use tokio::sync::oneshot;

/// Size limit of a row that counts as small. A write to a larger row can take milliseconds, because the row may have
/// thousands of values to decode and measure.
const SMALL_ROW_BYTES_MAX: usize = 16 << 10;

/// A reply that has not been sent yet.
pub(super) struct PendingReply {
    reply: Result<Reply, Refusal>,
    reply_to: oneshot::Sender<Result<Reply, Refusal>>,
    /// The entry that must be applied before the reply is sent, or `None` if the reply depends on no in-flight entry.
    after: Option<EntryNumber>,
}

impl PendingReply {
    fn send(self) {
        // Sending fails if the caller has stopped waiting because its deadline passed.
        let _ = self.reply_to.send(self.reply);
    }

    pub fn unavailable(self, reason: &'static str) {
        let _ = self.reply_to.send(Err(Refusal::Unavailable(reason.to_owned())));
    }
}

/// The outcome of evaluating one command on the leader, before its writes are proposed to Raft.
pub(super) enum EvaluationOutcome {
    /// The reply has been sent, or will be sent once the command's writes are applied.
    Handled,
    /// The command changes nothing, so its reply is a strong read and needs confirmed leadership.
    NeedsLease(Box<PendingReply>),
    /// The command was not evaluated, because a row that it needs is not in memory.
    NeedsRows(Box<QueuedCommand>),
    /// The command was not evaluated, because it needs a large row and the current batch has used up its time budget.
    Deferred(Box<QueuedCommand>),
}

/// A log entry that is being built or has been proposed, and is not yet applied.
struct InFlight {
    number: EntryNumber,
    answers: Vec<PendingReply>,
    /// Memory reserved for the log entry's writes. Released when the entry is applied or the evaluation ends.
    reservations: Vec<Reservation>,
}

pub(super) struct Evaluation {
    overlay: Overlay,
    pack: Pack,
    /// The unapplied log entries, ordered by number. The last one may still be accepting the writes of further
    /// commands.
    in_flight: VecDeque<InFlight>,
    /// The lowest start timestamp among the commands evaluated since the last call of `take_lowest_start_ms`, excluding
    /// commands refused as too old.
    lowest_start_ms: Option<u64>,
}

impl Evaluation {
    /// Starts evaluating commands from the applied state, with no pending writes. `last_assigned` is the highest log
    /// entry number assigned in the Raft term.
    pub fn new(term: u64, state: &PartitionState, last_assigned: EntryNumber) -> Evaluation {
        Evaluation {
            overlay: Overlay::new(term, state, last_assigned),
            pack: Pack::default(),
            in_flight: VecDeque::new(),
            lowest_start_ms: None,
        }
    }

    pub fn term(&self) -> u64 {
        self.overlay.term()
    }

    pub fn last_number(&self) -> EntryNumber {
        self.overlay.last_number()
    }

    pub fn has_capacity(&self, entries_max: usize) -> bool {
        self.in_flight.len() < entries_max && !self.overlay.is_full()
    }

    /// Returns whether every write that the leader has evaluated is already applied.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns and resets the lowest start timestamp (in ms) among the commands since the last call. Each timestamp
    /// comes from the clock of the node that first received the command.
    pub fn take_lowest_start_ms(&mut self) -> Option<u64> {
        self.lowest_start_ms.take()
    }

    pub fn is_entry_full(&self) -> bool {
        self.pack.is_full()
    }

    /// Evaluates a command on top of all earlier ones, and adds its writes to the current log entry. Once the monotonic
    /// clock reaches `slice_end`, a command that needs a large row is deferred.
    pub fn evaluate(&mut self, shared: &Shared, queued: QueuedCommand, slice_end: Duration) -> EvaluationOutcome {
        let QueuedCommand { request, reply_to, read_tier } = queued;
        let now = shared.environment.clock.elapsed();
        if request.deadline <= now {
            return refuse(reply_to, Refusal::DeadlinePassed);
        }
        let table = shared.enforced_table();
        let admitted = shared.metering.admit(&request, table.as_deref(), now);
        if let Err(throttled) = &admitted
            && !request.command.has_request_token()
            && !stator_mutants::is(Mutant::ThrottleTooLate)
        {
            // Replying that a command was throttled needs no leader lease: the command had no effect, even if another
            // replica is the leader by now.
            return refuse(reply_to, Refusal::Throttled(throttled.clone()));
        }
        let call =
            Call { id: request.id, start_ts: request.start_ts, attempt: request.attempt, command: &request.command };
        let row_bytes_max = if now < slice_end { usize::MAX } else { SMALL_ROW_BYTES_MAX };
        let mut evaluated = match self.call(shared, &call, request.epoch, read_tier, row_bytes_max) {
            Ok(evaluated) => evaluated,
            Err(ReadError::AboveLimit) => {
                return EvaluationOutcome::Deferred(Box::new(QueuedCommand { request, reply_to, read_tier }));
            }
            Err(error) if is_not_in_memory(&error) => {
                return EvaluationOutcome::NeedsRows(Box::new(QueuedCommand { request, reply_to, read_tier }));
            }
            Err(error) => {
                shared.fail(&error);
                return refuse(reply_to, Refusal::Unavailable("the partition's rows cannot be read".to_owned()));
            }
        };
        if !matches!(evaluated.reply, Err(Refusal::TooOld)) {
            let start_ms = request.start_ts.wall_ms;
            self.lowest_start_ms = Some(self.lowest_start_ms.map_or(start_ms, |lowest| lowest.min(start_ms)));
        }
        if let Err(throttled) = &admitted
            && !refers_to_earlier_request(&evaluated.reply)
            && !stator_mutants::is(Mutant::ThrottleTooLate)
        {
            // Returning here discards the evaluated writes, so the throttled command changes nothing.
            return refuse(reply_to, Refusal::Throttled(throttled.clone()));
        }
        let Ok(reservation) = effects_memory::reserve(shared, &request.command, evaluated.effects.as_ref()) else {
            return refuse(reply_to, Refusal::Overloaded);
        };
        let is_paid = is_already_charged(request.attempt, &evaluated);
        if !is_paid && let Err(throttled) = shared.metering.charge(&request, &evaluated.reply, table.as_deref(), now) {
            return refuse(reply_to, Refusal::Throttled(throttled));
        }
        shared.metering.charge_delivery(&mut evaluated.reply, table.as_deref(), now);
        let Some(effects) = evaluated.effects else {
            let answer = PendingReply { reply: evaluated.reply, reply_to, after: evaluated.based_on };
            return EvaluationOutcome::NeedsLease(Box::new(answer));
        };
        shared.watchers.invalidate(shared.partition, self.pack.number(&self.overlay), &effects);
        self.pack.add(effects, evaluated.timestamp, &mut self.overlay);
        if let Some(reservation) = reservation {
            self.in_flight_entry(self.overlay.last_entry()).reservations.push(reservation);
        }
        let reply = admitted.map_err(Refusal::Throttled).and(evaluated.reply);
        self.reply_when_applied(PendingReply { reply, reply_to, after: Some(self.overlay.last_entry()) });
        EvaluationOutcome::Handled
    }

    /// Evaluates a command issued by the replica itself, and discards the reply.
    pub fn evaluate_own(&mut self, shared: &Shared, id: CommandId, start_ts: Timestamp, command: &Command) {
        let epoch = shared.state.read().epoch();
        let call = Call { id, start_ts, attempt: Attempt::First, command };
        match self.call(shared, &call, epoch, MaxReadTier::Disk, usize::MAX) {
            Ok(EvalResult { effects: Some(effects), timestamp, .. }) => {
                self.pack.add(effects, timestamp, &mut self.overlay);
                self.in_flight_entry(self.overlay.last_entry());
            }
            Ok(_) => {}
            Err(error) => shared.fail(&error),
        }
    }

    fn call(
        &self,
        shared: &Shared,
        call: &Call<'_>,
        epoch: u64,
        read_tier: MaxReadTier,
        row_bytes_max: usize,
    ) -> Result<EvalResult, ReadError> {
        shared.metrics.evaluated();
        let state = shared.state.read();
        if epoch < state.epoch() {
            return Ok(EvalResult {
                effects: None,
                timestamp: state.last_timestamp(),
                reply: Err(Refusal::StaleEpoch { current: state.epoch() }),
                based_on: None,
            });
        }
        // Read the leader's pending writes first, and the stored rows second. A write stops being pending only once it
        // is in the rows, so no write can be missed.
        let base = Base {
            state: &state,
            overlay: &self.overlay,
            rows: &LiveRows { rows: &*shared.rows, read_tier },
            is_stream_full: shared.metering.is_stream_full.load(Ordering::Relaxed),
            row_bytes_max,
        };
        let clock = &*shared.environment.clock;
        let regions_ms = state.regions().next().and_then(|_| shared.region_clocks.agreed_ms(clock));
        let now = Now { wall_ms: clock.wall_ms(), regions_ms, node: shared.replica.0 as u32 };
        evaluate(call, &base, now)
    }

    /// Sends a reply once the entries that it depends on are applied, or immediately if they already are.
    pub fn reply_when_applied(&mut self, answer: PendingReply) {
        let Some(number) = answer.after else { return answer.send() };
        if number > self.overlay.applied_entry() && !stator_mutants::is(stator_mutants::Mutant::ReplyBeforeApplied) {
            self.in_flight_entry(number).answers.push(answer);
        } else {
            answer.send();
        }
    }

    fn in_flight_entry(&mut self, number: EntryNumber) -> &mut InFlight {
        let at = self.in_flight.partition_point(|entry| entry.number < number);
        if self.in_flight.get(at).is_none_or(|entry| entry.number != number) {
            self.in_flight.insert(at, InFlight { number, answers: Vec::new(), reservations: Vec::new() });
        }
        &mut self.in_flight[at]
    }

    /// Closes the current log entry and returns its encoding, or `None` if no command has added writes to it.
    pub fn close_entry(&mut self) -> Option<Bytes> {
        let entry = self.pack.take(&self.overlay)?;
        Some(codec::encode_entry(&entry).into())
    }

    /// Sends the replies that waited for the applied log entries. Returns `false` if one of this leader's pending
    /// entries had no effect when applied, which invalidates all writes evaluated after it.
    pub fn on_applied(&mut self, notices: &[AppliedNotice]) -> bool {
        let term = self.term();
        for notice in notices.iter().filter(|notice| notice.term == term) {
            let Some(front) = self.in_flight.front() else { continue };
            if notice.number < front.number {
                continue;
            }
            if !notice.had_effect {
                return false;
            }
            self.overlay.release(notice.number);
            while let Some(entry) = self.in_flight.pop_front_if(|entry| entry.number <= notice.number) {
                // Release the memory before replying, so that it is available for the client's next write.
                drop(entry.reservations);
                entry.answers.into_iter().for_each(PendingReply::send);
            }
        }
        true
    }

    /// Discards the leader's pending writes, and fails all pending replies with a retryable error.
    pub fn abandon(self, reason: &'static str) {
        for answer in self.in_flight.into_iter().flat_map(|entry| entry.answers) {
            answer.unavailable(reason);
        }
    }
}

/// Replies with a refusal immediately, which completes the command.
fn refuse(reply_to: oneshot::Sender<Result<Reply, Refusal>>, refusal: Refusal) -> EvaluationOutcome {
    let _ = reply_to.send(Err(refusal));
    EvaluationOutcome::Handled
}

/// Returns whether another attempt of the command has already been charged capacity. That is true of a retry that
/// writes nothing. It is also true of a `Prepare` that succeeds without writing, which is a first attempt that arrived
/// after its retry.
fn is_already_charged(attempt: Attempt, evaluated: &EvalResult) -> bool {
    let is_duplicate = attempt == Attempt::Repeated || matches!(evaluated.reply, Ok(Reply::Prepared(_)));
    evaluated.effects.is_none() && is_duplicate
}

/// Returns whether the reply refers to an earlier request with the same request token. Such a reply must not be
/// replaced by a throttling error, which would wrongly imply that nothing was written.
fn refers_to_earlier_request(reply: &Result<Reply, Refusal>) -> bool {
    matches!(reply, Ok(Reply::Repeated(_)) | Err(Refusal::TokenMismatch | Refusal::TransactionInProgress))
}
