//! Commands for the partition as a whole: set or update the table description, close the partition, and forget old
//! command ids. All are idempotent, because the values that they set only increase.

use crate::{
    command::{Answer, Read, Write, impl_ask},
    effects::{Effects, StateChange},
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::Parts,
    reply::{Refusal, Reply},
    rows::{ReadError, ReadRows},
    state::{PartitionState, ReadState},
};
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;

/// Closes the partition of a deleted table. The partition deletes its rows and refuses further requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Close;

/// Advances the low-water mark. The partition may forget the ids of commands that started before it, and rejects client
/// writes that old.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AdvanceLowWaterMark {
    /// The new low-water mark: the wall-clock part of a start timestamp, in milliseconds since the Unix epoch.
    pub start_ms: u64,
}

/// Reads a start timestamp that the partition would not reject as too old: the latest start timestamp of any remembered
/// command, or the low-water mark if that is later. Requires cluster format 3.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShowLatestStartTs;

// A table description from the catalog is itself a command. It has no effect unless its version is newer than the
// partition's.
impl_ask!(TableDescription, Done);
impl_ask!(Close, Done);
impl_ask!(AdvanceLowWaterMark, Done);
impl_ask!(ShowLatestStartTs, StartTs(u64));

impl Write for TableDescription {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if reader.is_closed() {
            return Ok(ctx.refused(Refusal::NoSuchTable));
        }
        let own = reader.state().table();
        if self.id != own && self.global_index_by_id(own).is_none() {
            return Ok(ctx.refused(Refusal::Invalid("the description belongs to another table".to_owned())));
        }
        let is_newer = reader.description().is_none_or(|known| known.version < self.version);
        Ok(changed(ctx, is_newer.then(|| StateChange::Describe(Box::new(self.clone())))))
    }
}

impl Write for Close {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if reader.is_closed() {
            return Ok(changed(ctx, None));
        }
        match Parts::check_close(reader) {
            Ok(()) => Ok(changed(ctx, Some(StateChange::Close))),
            Err(refusal) => Ok(ctx.refused(refusal)),
        }
    }
}

impl Write for AdvanceLowWaterMark {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let is_higher = self.start_ms > reader.low_water_mark_ms();
        Ok(changed(ctx, is_higher.then_some(StateChange::AdvanceLowWaterMark { start_ms: self.start_ms })))
    }
}

impl Read for ShowLatestStartTs {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        read.latest_start_ms = state.remembered.latest_start_ms();
    }

    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        Ok(Ok(Reply::StartTs(state.latest_start_ms.unwrap_or(0).max(state.progress.low_water_mark_ms))))
    }
}

fn changed(ctx: &EvalContext<'_>, change: Option<StateChange>) -> Outcome {
    let effects = change.map(|change| Effects { state: Some(change), ..Effects::default() });
    (effects, ctx.timestamp, Ok(Reply::Done))
}
