//! The partition as a whole: its table's description comes, changes and goes, and old ids are forgotten. Each of these commands may come
//! twice: what they set only rises.

use crate::{
    command::{Answer, Read, Write, answered},
    effects::{Effects, StateChange},
    evaluate::{Outcome, Reading, Turn},
    parts::Parts,
    reply::{Refusal, Reply},
    rows::{ReadError, ReadRows},
    state::{PartitionState, ReadState},
};
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;

/// The table is deleted: the partition drops its rows and refuses everything from now on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Close;

/// Remembered ids of commands born before this (HLC wall milliseconds) may be forgotten.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RaiseMark {
    pub birth_ms: u64,
}

/// Asks for a birth that is not too old: the latest one that the partition remembers, or else its mark. Since cluster format 3.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShowLatestBirth;

// A description is sent by the catalog. Lower or equal versions change nothing.
answered!(TableDescription, Done);
answered!(Close, Done);
answered!(RaiseMark, Done);
answered!(ShowLatestBirth, Birth(u64));

impl Write for TableDescription {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        if reading.is_closed() {
            return Ok(turn.refused(Refusal::NoSuchTable));
        }
        let own = reading.state().table();
        if self.id != own && self.global_index_by_id(own).is_none() {
            return Ok(turn.refused(Refusal::Invalid("the description is another table's".to_owned())));
        }
        let is_newer = reading.description().is_none_or(|known| known.version < self.version);
        Ok(changed(turn, is_newer.then(|| StateChange::Describe(Box::new(self.clone())))))
    }
}

impl Write for Close {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        if reading.is_closed() {
            return Ok(changed(turn, None));
        }
        match Parts::check_close(reading) {
            Ok(()) => Ok(changed(turn, Some(StateChange::Close))),
            Err(refusal) => Ok(turn.refused(refusal)),
        }
    }
}

impl Write for RaiseMark {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let is_higher = self.birth_ms > reading.mark_ms();
        Ok(changed(turn, is_higher.then_some(StateChange::RaiseMark { birth_ms: self.birth_ms })))
    }
}

impl Read for ShowLatestBirth {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        read.latest_birth_ms = state.remembered.latest_birth_ms();
    }

    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        Ok(Ok(Reply::Birth(state.latest_birth_ms.unwrap_or(0).max(state.progress.mark_ms))))
    }
}

fn changed(turn: &Turn<'_>, change: Option<StateChange>) -> Outcome {
    let effects = change.map(|change| Effects { state: Some(change), ..Effects::default() });
    (effects, turn.timestamp, Ok(Reply::Done))
}
