//! An evaluation: the effects that a leader has worked out since it last began on applied state, and the replies that wait for them.
//!
//! Guarantees: a reply is sent when everything that it was evaluated on is applied, and never before. When an evaluation ends, its
//! remaining replies are "try again", even if their entries are committed later.

use crate::{
    effects_memory::{self, Reservation},
    mailbox::Waiting,
    rows::{LiveRows, is_beyond_reach},
    settings::Settings,
    shared::{Notice, Shared},
};
use bytes::Bytes;
use stator_environment::Reach;
use stator_item::Timestamp;
use stator_mutants::Mutant;
use stator_partition::{
    Command, CommandId, PartitionState, Refusal, Reply, codec,
    effects::EntryNumber,
    evaluate::{Attempt, Base, Call, Evaluated, Now, evaluate},
    overlay::Overlay,
    pack::Pack,
    rows::ReadError,
};
use std::{collections::VecDeque, time::Duration};
use tokio::sync::oneshot;

/// A write to a larger row can take milliseconds, because the row may have thousands of values to decode and measure.
const SMALL_ROW_BYTES_MAX: usize = 16 << 10;

/// A reply that is not sent yet.
pub(super) struct Answer {
    reply: Result<Reply, Refusal>,
    reply_to: oneshot::Sender<Result<Reply, Refusal>>,
    /// Goes out once this entry is applied; `None`: it depends on nothing in flight.
    after: Option<EntryNumber>,
}

impl Answer {
    fn send(self) {
        // An error says that the caller has stopped waiting, as its deadline has passed.
        let _ = self.reply_to.send(self.reply);
    }

    pub fn unavailable(self, reason: &'static str) {
        let _ = self.reply_to.send(Err(Refusal::Unavailable(reason.to_owned())));
    }
}

/// What evaluating a command came to.
pub(super) enum Turn {
    /// The command is answered, or will be once its effects are applied.
    Taken,
    /// The command changes nothing, so its answer is a strong read and needs the lease.
    NeedsLease(Box<Answer>),
    /// The command was not evaluated, as a row that it needs is not in memory.
    NeedsRows(Box<Waiting>),
    /// The command was not evaluated, because it needs a large row and the batch's time slice is over.
    Deferred(Box<Waiting>),
}

/// An entry that is packed or proposed, and not yet applied.
struct InFlight {
    number: EntryNumber,
    answers: Vec<Answer>,
    /// Released when the entry is applied or the evaluation ends.
    reservations: Vec<Reservation>,
}

pub(super) struct Evaluation {
    overlay: Overlay,
    pack: Pack,
    /// In the order of their numbers; the last one may still be open.
    in_flight: VecDeque<InFlight>,
    /// The lowest birth among the commands since the last call of [`Evaluation::take_lowest_birth_ms`], without those refused as too old.
    lowest_birth_ms: Option<u64>,
}

impl Evaluation {
    /// Begins on applied state. `numbered` is the highest entry number given out in the term.
    pub fn new(term: u64, state: &PartitionState, numbered: EntryNumber) -> Evaluation {
        Evaluation {
            overlay: Overlay::new(term, state, numbered),
            pack: Pack::default(),
            in_flight: VecDeque::new(),
            lowest_birth_ms: None,
        }
    }

    pub fn term(&self) -> u64 {
        self.overlay.term()
    }

    pub fn last_number(&self) -> EntryNumber {
        self.overlay.last_number()
    }

    pub fn has_room(&self, settings: &Settings) -> bool {
        self.in_flight.len() < settings.entries_in_flight_max && !self.overlay.is_full()
    }

    /// Whether no entry is in flight.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// The lowest birth among the commands since the last call, by the clocks of the nodes that they came to first.
    pub fn take_lowest_birth_ms(&mut self) -> Option<u64> {
        self.lowest_birth_ms.take()
    }

    pub fn is_entry_full(&self) -> bool {
        self.pack.is_full()
    }

    /// Evaluates a command on top of all earlier ones, and packs its effects. From `slice_end` on, by the elapsed
    /// clock, a command that needs a large row is deferred.
    pub fn evaluate(&mut self, shared: &Shared, waiting: Waiting, slice_end: Duration) -> Turn {
        let Waiting { request, reply_to, reach } = waiting;
        let now = shared.environment.clock.elapsed();
        if request.deadline <= now {
            let _ = reply_to.send(Err(Refusal::DeadlinePassed));
            return Turn::Taken;
        }
        let table = shared.limiting_table();
        let admitted = shared.metering.admit(&request, table.as_deref(), now);
        if let Err(throttled) = &admitted
            && !request.command.has_request_token()
            && !stator_mutants::is(Mutant::ThrottleTooLate)
        {
            // This answer needs no lease: the command had no effect, even if another replica leads by now.
            let _ = reply_to.send(Err(Refusal::Throttled(throttled.clone())));
            return Turn::Taken;
        }
        let call = Call { id: request.id, birth: request.birth, attempt: request.attempt, command: &request.command };
        let row_bytes_max = if now < slice_end { usize::MAX } else { SMALL_ROW_BYTES_MAX };
        let mut evaluated = match self.call(shared, &call, request.epoch, reach, row_bytes_max) {
            Ok(evaluated) => evaluated,
            Err(ReadError::AboveLimit) => return Turn::Deferred(Box::new(Waiting { request, reply_to, reach })),
            Err(error) if is_beyond_reach(&error) => {
                return Turn::NeedsRows(Box::new(Waiting { request, reply_to, reach }));
            }
            Err(error) => {
                shared.fail(&error);
                let _ = reply_to.send(Err(Refusal::Unavailable("its rows cannot be read".to_owned())));
                return Turn::Taken;
            }
        };
        if !matches!(evaluated.reply, Err(Refusal::TooOld)) {
            let birth_ms = request.birth.wall_ms;
            self.lowest_birth_ms = Some(self.lowest_birth_ms.map_or(birth_ms, |lowest| lowest.min(birth_ms)));
        }
        if let Err(throttled) = &admitted
            && !tells_of_earlier_request(&evaluated.reply)
            && !stator_mutants::is(Mutant::ThrottleTooLate)
        {
            // The effects are dropped here, so the command did nothing.
            let _ = reply_to.send(Err(Refusal::Throttled(throttled.clone())));
            return Turn::Taken;
        }
        let Ok(reservation) = reserve_memory(shared, &request.command, &evaluated) else {
            let _ = reply_to.send(Err(Refusal::Overloaded));
            return Turn::Taken;
        };
        // A repeat that changes nothing was paid for by the first attempt. A `Prepare` that succeeds without effects
        // is a first attempt that its repeat has overtaken.
        let is_duplicate = request.attempt == Attempt::Repeated || matches!(evaluated.reply, Ok(Reply::Prepared(_)));
        let is_paid = evaluated.effects.is_none() && is_duplicate;
        if !is_paid && let Err(throttled) = shared.metering.charge(&request, &evaluated.reply, table.as_deref(), now) {
            let _ = reply_to.send(Err(Refusal::Throttled(throttled)));
            return Turn::Taken;
        }
        shared.metering.receive(&mut evaluated.reply, table.as_deref(), now);
        let Some(effects) = evaluated.effects else {
            let answer = Answer { reply: evaluated.reply, reply_to, after: evaluated.based_on };
            return Turn::NeedsLease(Box::new(answer));
        };
        shared.watchers.tell(shared.partition, self.pack.number(&self.overlay), &effects);
        self.pack.add(effects, evaluated.timestamp, &mut self.overlay);
        if let Some(reservation) = reservation {
            self.in_flight_entry(self.overlay.last_entry()).reservations.push(reservation);
        }
        let reply = admitted.map_err(Refusal::Throttled).and(evaluated.reply);
        self.hold(Answer { reply, reply_to, after: Some(self.overlay.last_entry()) });
        Turn::Taken
    }

    /// Evaluates a command of the replica itself. Its reply is dropped.
    pub fn evaluate_own(&mut self, shared: &Shared, id: CommandId, birth: Timestamp, command: &Command) {
        let epoch = shared.state.read().epoch();
        let call = Call { id, birth, attempt: Attempt::First, command };
        match self.call(shared, &call, epoch, Reach::Disk, usize::MAX) {
            Ok(Evaluated { effects: Some(effects), timestamp, .. }) => {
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
        reach: Reach,
        row_bytes_max: usize,
    ) -> Result<Evaluated, ReadError> {
        shared.metrics.evaluated();
        let state = shared.state.read();
        if epoch < state.epoch() {
            return Ok(Evaluated {
                effects: None,
                timestamp: state.last_timestamp(),
                reply: Err(Refusal::StaleEpoch { current: state.epoch() }),
                based_on: None,
            });
        }
        // Rows are read after the overlay. The overlay drops an effect only when it is in the rows, so every write is seen in one of them.
        let base = Base {
            state: &state,
            overlay: &self.overlay,
            rows: &LiveRows { rows: &*shared.rows, reach },
            stream_quota_bytes: shared.settings.stream_quota_bytes,
            row_bytes_max,
        };
        let clock = &*shared.environment.clock;
        let regions_ms = state.regions().next().and_then(|_| shared.region_clocks.agreed_ms(clock));
        let now = Now { wall_ms: clock.wall_ms(), regions_ms, node: shared.replica.0 as u32 };
        evaluate(call, &base, now)
    }

    /// Sends a reply once the entries that it was evaluated on are applied, or now if they are.
    pub fn hold(&mut self, answer: Answer) {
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

    /// Ends the open entry and encodes it. `None` if no effects were packed.
    pub fn close_entry(&mut self) -> Option<Bytes> {
        let entry = self.pack.take(&self.overlay)?;
        Some(codec::encode_entry(&entry).into())
    }

    /// Sends the replies that waited for these entries. `false`: an entry of this evaluation had no effect, so everything that was
    /// evaluated on top of it is void.
    pub fn on_applied(&mut self, notices: &[Notice]) -> bool {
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
                // Before the replies, so that the client's next write finds the room.
                drop(entry.reservations);
                entry.answers.into_iter().for_each(Answer::send);
            }
        }
        true
    }

    /// Ends the evaluation: all waiting replies become "try again".
    pub fn abandon(self, reason: &'static str) {
        for answer in self.in_flight.into_iter().flat_map(|entry| entry.answers) {
            answer.unavailable(reason);
        }
    }
}

/// Checks that the node has memory for the command's request token, and reserves memory for its effects.
fn reserve_memory(shared: &Shared, command: &Command, evaluated: &Evaluated) -> Result<Option<Reservation>, Refusal> {
    if lacks_room_for_token(shared, command, evaluated) {
        shared.metrics.overloaded();
        return Err(Refusal::Overloaded);
    }
    effects_memory::reserve(shared, command, evaluated.effects.as_ref())
}

/// Whether the command brings a new request token, and the node has no memory for more.
fn lacks_room_for_token(shared: &Shared, command: &Command, evaluated: &Evaluated) -> bool {
    command.has_request_token()
        && evaluated.effects.is_some()
        && !tells_of_earlier_request(&evaluated.reply)
        && shared.request_tokens.bytes_of_node() >= shared.settings.request_tokens_bytes_max
}

/// Whether the reply speaks of an earlier request with the same token. "Throttled" would then say that nothing was done, which is wrong.
fn tells_of_earlier_request(reply: &Result<Reply, Refusal>) -> bool {
    matches!(reply, Ok(Reply::Repeated(_)) | Err(Refusal::TokenMismatch | Refusal::TransactionInProgress))
}
