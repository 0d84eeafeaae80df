//! Stops clients' writes to a replica that is being deleted. A node with an outdated copy of the catalog would
//! otherwise acknowledge writes after the last check that the other regions have everything.

use super::RegionsChange;
use crate::{
    command::{Write, answered},
    effects::Effects,
    evaluate::{Outcome, Reading, Turn},
    parts::PartChange,
    reply::{Refusal, Reply},
    rows::ReadError,
};
use serde::{Deserialize, Serialize};

/// Makes the partition refuse clients' writes until the next [`Replicate`](super::Replicate), because a deletion can be
/// taken back. Since cluster format 5.
///
/// Returns whether the partition is drained: it has no intents, so every acknowledged write is in its change log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FenceWrites {
    /// Of the partition's last `Replicate`. With another version the command is refused as `Unavailable`.
    pub version: u64,
}

answered!(FenceWrites, Drained(bool));

impl Write for FenceWrites {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        if reading.is_closed() {
            return Ok(turn.refused(Refusal::NoSuchTable));
        }
        if reading.replicas_version() != Some(self.version) {
            return Ok(turn.refused(Refusal::Unavailable("the table's replicas have changed".to_owned())));
        }
        let parts = vec![PartChange::Regions(RegionsChange::Fence)];
        let effects = (!reading.is_fenced()).then(|| Effects { parts, ..Effects::default() });
        Ok((effects, turn.timestamp, Ok(Reply::Drained(!reading.has_intents()))))
    }
}
