//! Evaluates write commands: computes their changes (effects) and replies. Runs on the leader, one command at a time.
//!
//! Guarantees:
//! - A command sees the results of all commands evaluated before it, whether they are applied or not.
//! - Evaluation itself changes no state.
//! - A retry changes nothing while the command's id is stored for deduplication.
//! - [`EvalResult::based_on`] is the newest unapplied Raft entry that the reply depends on.

mod reader;
#[cfg(test)]
mod tests;

pub use reader::EvalReader;

use crate::{
    effects::{DedupRecord, Effects},
    overlay::Overlay,
    parts::PartChange,
    state::PartitionState,
};
use serde::{Deserialize, Serialize};
use stator_commands::{Command, CommandId, EntryNumber, Refusal, RefusalKind, Reply, codec::encode_outcome};
use stator_item::Timestamp;
use stator_rows::{ReadError, ReadRow};

/// Whether an earlier attempt of the command may have reached the partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Attempt {
    /// No earlier attempt of this command can take effect.
    First,
    /// A retry. Its outcome is recorded even if it changes nothing. Otherwise a delayed first attempt could take effect
    /// after the caller was notified that the command had no effect.
    Repeated,
}

/// One attempt of a command, with the metadata needed to deduplicate retries.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The command's id, which is the same in every attempt.
    pub id: CommandId,
    /// The command's start timestamp, which is the same in every attempt.
    pub start_ts: Timestamp,
    /// Whether this is the first attempt or a retry.
    pub attempt: Attempt,
    /// The command to evaluate.
    pub command: &'a Command,
}

/// The state, rows and limits against which a command is evaluated. The state and rows may be out of date, but only if
/// `overlay` still holds every change that was applied since they were read.
#[derive(Clone, Copy)]
pub struct Base<'a> {
    /// The partition's applied state.
    pub state: &'a PartitionState,
    /// The changes that the leader has computed but not yet applied.
    pub overlay: &'a Overlay,
    /// The partition's applied rows.
    pub rows: &'a dyn ReadRow,
    /// Whether the table has used up its share of the stream quota on one of the partition's nodes. Writes that would
    /// add a stream record are then refused.
    pub is_stream_full: bool,
    /// Maximum row size in bytes. Evaluation fails with [`ReadError::AboveLimit`] before it decodes a larger row.
    pub row_bytes_max: usize,
}

/// The clock readings and the node id from which a command's timestamp is built.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    /// This node's wall clock, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// The time on which the regions of a global table agree, in milliseconds since the Unix epoch. `None` if no other
    /// region's clock is known.
    pub regions_ms: Option<u64>,
    /// This node's id, as it appears in timestamps.
    pub node: u32,
}

/// The result of evaluating a command.
#[derive(Clone, PartialEq, Debug)]
pub struct EvalResult {
    /// The changes to replicate. If `None`, the reply counts as a strongly consistent read, so the leader must hold a
    /// valid lease.
    pub effects: Option<Effects>,
    /// The timestamp for the command's changes, later than all earlier timestamps of the partition. Discarded if the
    /// command changes nothing.
    pub timestamp: Timestamp,
    /// The reply or refusal for the caller.
    pub reply: Result<Reply, Refusal>,
    /// The newest unapplied Raft entry that the reply depends on. The reply must wait until that entry is applied. If
    /// the command changes anything, the reply waits for the command's own entry instead.
    pub based_on: Option<EntryNumber>,
}

/// Computes the changes and the reply of a [write command](Command::is_write), without applying the changes.
pub fn evaluate(call: &Call<'_>, base: &Base<'_>, now: Now) -> Result<EvalResult, ReadError> {
    let mut reader = EvalReader::new(base, now.regions_ms);
    let timestamp = reader.last_timestamp().next(now.wall_ms, now.node);
    let skips_dedup = stator_mutants::is(stator_mutants::Mutant::SkipDeduplication);
    let (effects, timestamp, reply) = match reader.earlier_outcome(call.start_ts, call.id)?.filter(|_| !skips_dedup) {
        Some(outcome) => (None, timestamp, outcome),
        None => {
            let ctx = EvalContext { call, now, timestamp };
            let (mut effects, timestamp, reply) = ctx.evaluate(&mut reader)?;
            effects.iter_mut().for_each(|effects| reader.mark_backdated(effects, timestamp));
            (ctx.add_dedup_record(effects, &reply), timestamp, reply)
        }
    };
    debug_assert!(
        effects.is_none() || timestamp > base.state.last_timestamp(),
        "a partition's timestamps must increase"
    );
    Ok(EvalResult { effects, timestamp, reply, based_on: reader.based_on() })
}

/// A command's changes, the timestamp of those changes, and its reply.
pub(crate) type Outcome = (Option<Effects>, Timestamp, Result<Reply, Refusal>);

/// The context in which one command is evaluated: the attempt, the current time and the assigned timestamp.
pub(crate) struct EvalContext<'a> {
    pub call: &'a Call<'a>,
    pub now: Now,
    pub timestamp: Timestamp,
}

impl EvalContext<'_> {
    fn evaluate(&self, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if let Err(refusal) = crate::resize::admit(&reader.state().resize.phase, self.call.command) {
            return Ok(self.refused(refusal));
        }
        if self.call.start_ts.wall_ms < reader.low_water_mark_ms() && self.call.command.is_deduplicated() {
            return Ok(self.refused(Refusal::TooOld));
        }
        // The table is being deleted in this region. Use a retryable error, because the deletion may be cancelled, and
        // a delayed attempt of this write can then still be applied.
        if self.call.command.is_client_write() && reader.is_fenced() {
            return Ok(self.refused(Refusal::Unavailable("the table is being deleted in this region".to_owned())));
        }
        if self.call.command.is_client_write() && reader.follows_shared_table() {
            return Ok(self.refused(Refusal::StrongTable));
        }
        self.dispatch(reader)
    }

    pub fn refused(&self, refusal: Refusal) -> Outcome {
        (None, self.timestamp, Err(refusal))
    }

    /// Builds the outcome of a command that replies `Done` and makes at most one change to the state of a subsystem,
    /// such as streams.
    pub fn done(&self, change: Result<Option<PartChange>, Refusal>) -> Outcome {
        match change {
            Ok(change) => {
                let effects = change.map(|change| Effects { parts: vec![change], ..Effects::default() });
                (effects, self.timestamp, Ok(Reply::Done))
            }
            Err(refusal) => self.refused(refusal),
        }
    }

    /// Adds a deduplication record to the command's changes, if one is needed to keep a retry from taking effect.
    fn add_dedup_record(&self, effects: Option<Effects>, reply: &Result<Reply, Refusal>) -> Option<Effects> {
        let decided = reply.as_ref().err().is_none_or(|refusal| refusal.kind() == RefusalKind::Final);
        let repeated = self.call.attempt == Attempt::Repeated && decided;
        if !self.call.command.is_deduplicated() || effects.is_none() && !repeated {
            return effects;
        }
        let Call { id, start_ts, .. } = *self.call;
        let dedup_record = Some(DedupRecord { id, start_ts, outcome: encode_outcome(reply).into() });
        Some(Effects { dedup_record, ..effects.unwrap_or_default() })
    }
}
