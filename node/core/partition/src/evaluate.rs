//! Evaluation: a command becomes effects and a reply. Runs on the leader, for one command after the other.
//!
//! Guarantees: what is read is what all commands evaluated before have left (applied rows under the overlay), and nothing
//! is changed; a command that is remembered has no second effect; [`Evaluated::based_on`] names the newest entry in flight
//! that anything in the reply was read from.

mod reading;
#[cfg(test)]
mod tests;

pub use reading::Reading;

use crate::{
    codec,
    command::{Command, CommandId},
    effects::{Effects, EntryNumber, Remembered},
    overlay::Overlay,
    parts::PartChange,
    reply::{Refusal, RefusalKind, Reply},
    rows::{ReadError, ReadRow},
    state::PartitionState,
};
use serde::{Deserialize, Serialize};
use stator_item::Timestamp;

/// Whether an earlier attempt of the command may have come through.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Attempt {
    First,
    /// The outcome is remembered even if nothing changes: else the first attempt, arriving late, might still have an effect
    /// after the caller was told that there was none.
    Repeated,
}

/// A command in its turn.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The same in every attempt, like the birth.
    pub id: CommandId,
    pub birth: Timestamp,
    pub attempt: Attempt,
    pub command: &'a Command,
}

/// What a command is evaluated on. The state and the rows may be older than the overlay's begin only if the overlay still
/// holds every effect applied since they were read.
#[derive(Clone, Copy)]
pub struct Base<'a> {
    pub state: &'a PartitionState,
    pub overlay: &'a Overlay,
    pub rows: &'a dyn ReadRow,
    /// Writes are refused once the partition keeps this many bytes for streams. Above zero. Only the leader checks it,
    /// so nodes may differ.
    pub stream_quota_bytes: u64,
    /// Evaluation ends with [`ReadError::AboveLimit`] before it decodes a larger row.
    pub row_bytes_max: usize,
}

/// This node's wall clock and its id in timestamps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    pub wall_ms: u64,
    /// The time on which the regions of a global table agree; `None`: no other region's clock is known.
    pub regions_ms: Option<u64>,
    pub node: u32,
}

/// What came of a command.
#[derive(Clone, PartialEq, Debug)]
pub struct Evaluated {
    /// `None`: nothing changes, and the reply is a strong read, for which the leader needs its lease.
    pub effects: Option<Effects>,
    /// Above all timestamps of the partition. Meant for the effects; lost without them.
    pub timestamp: Timestamp,
    pub reply: Result<Reply, Refusal>,
    /// The reply must not be sent before this entry is applied (with effects: before their own is).
    pub based_on: Option<EntryNumber>,
}

/// Evaluates a command that [may change something](Command::is_write).
pub fn evaluate(call: &Call<'_>, base: &Base<'_>, now: Now) -> Result<Evaluated, ReadError> {
    let mut reading = Reading::new(base, now.regions_ms);
    let timestamp = reading.last_timestamp().next(now.wall_ms, now.node);
    let forgets = stator_mutants::is(stator_mutants::Mutant::ForgetIds);
    let (effects, timestamp, reply) = match reading.remembered(call.birth, call.id)?.filter(|_| !forgets) {
        Some(outcome) => (None, timestamp, outcome),
        None => {
            let turn = Turn { call, now, timestamp };
            let (mut effects, timestamp, reply) = turn.evaluate(&mut reading)?;
            effects.iter_mut().for_each(|effects| reading.mark_backdated(effects, timestamp));
            (turn.remember(effects, &reply), timestamp, reply)
        }
    };
    debug_assert!(effects.is_none() || timestamp > base.state.last_timestamp(), "a partition's timestamps only rise");
    Ok(Evaluated { effects, timestamp, reply, based_on: reading.based_on() })
}

/// Effects, the timestamp they were made at, and the reply.
pub(crate) type Outcome = (Option<Effects>, Timestamp, Result<Reply, Refusal>);

/// One command's turn.
pub(crate) struct Turn<'a> {
    pub call: &'a Call<'a>,
    pub now: Now,
    pub timestamp: Timestamp,
}

impl Turn<'_> {
    fn evaluate(&self, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        // The cluster's own commands may come again, so it does not matter that their ids are forgotten.
        if self.call.birth.wall_ms < reading.mark_ms() && self.call.command.is_clients_write() {
            return Ok(self.refused(Refusal::TooOld));
        }
        // Not a final refusal: a replica's deletion may be taken back, and then a late attempt can still be applied.
        if self.call.command.is_clients_write() && reading.is_fenced() {
            return Ok(self.refused(Refusal::Unavailable("the table is being deleted in this region".to_owned())));
        }
        self.call.command.evaluate(self, reading)
    }

    pub fn refused(&self, refusal: Refusal) -> Outcome {
        (None, self.timestamp, Err(refusal))
    }

    /// The outcome of a command that changes what a feature remembers, or nothing, and is answered `Done`.
    pub fn done(&self, change: Result<Option<PartChange>, Refusal>) -> Outcome {
        match change {
            Ok(change) => {
                let effects = change.map(|change| Effects { parts: vec![change], ..Effects::default() });
                (effects, self.timestamp, Ok(Reply::Done))
            }
            Err(refusal) => self.refused(refusal),
        }
    }

    /// Adds what keeps a repeat of this command from having another effect.
    fn remember(&self, effects: Option<Effects>, reply: &Result<Reply, Refusal>) -> Option<Effects> {
        let decided = reply.as_ref().err().is_none_or(|refusal| refusal.kind() == RefusalKind::Final);
        let repeated = self.call.attempt == Attempt::Repeated && decided;
        if !self.call.command.is_clients_write() || effects.is_none() && !repeated {
            // Commands of our own change nothing when they come again: cursors, marks and versions only rise.
            return effects;
        }
        let Call { id, birth, .. } = *self.call;
        let remembered = Some(Remembered { id, birth, outcome: codec::encode_outcome(reply).into() });
        Some(Effects { remembered, ..effects.unwrap_or_default() })
    }
}
