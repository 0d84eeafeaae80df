//! Stops clients' writes to a table or replica that is being deleted. A node with an outdated copy of the catalog would
//! otherwise acknowledge writes after the cut of the last backup, or after the last check that the other regions have
//! everything.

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

/// No `Replicate` is newer than this version, so none can lift a permanent fence.
pub(super) const FINAL_VERSION: u64 = u64::MAX;

/// Makes the partition refuse clients' writes. Since cluster format 5.
///
/// Returns whether the partition is drained: it has no intents, so every acknowledged write is in its change log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FenceWrites {
    /// Until the next [`Replicate`](super::Replicate), because the deletion of a replica can be taken back. Refused as
    /// `Unavailable` unless `version` is that of the partition's last `Replicate`.
    UntilReplicate { version: u64 },
    /// For a table that is DELETING in the catalog, whether or not it has replicas.
    Permanently,
}

answered!(FenceWrites, Drained(bool));

impl Write for FenceWrites {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        if reading.is_closed() {
            return Ok(turn.refused(Refusal::NoSuchTable));
        }
        let known = reading.replicas_version();
        let change = match *self {
            FenceWrites::UntilReplicate { version } if known != Some(version) => {
                return Ok(turn.refused(Refusal::Unavailable("the table's replicas have changed".to_owned())));
            }
            FenceWrites::UntilReplicate { .. } => (!reading.is_fenced()).then_some(RegionsChange::Fence),
            FenceWrites::Permanently => (known != Some(FINAL_VERSION)).then_some(RegionsChange::FencePermanently),
        };
        let effects = change.map(|change| Effects { parts: vec![PartChange::Regions(change)], ..Effects::default() });
        Ok((effects, turn.timestamp, Ok(Reply::Drained(!reading.has_intents()))))
    }
}
