//! Blocks client writes to a table or replica that is being deleted. Otherwise, a node with a stale catalog could
//! acknowledge writes after the final backup's barrier, or after the final check that the other regions have all
//! writes.

use super::RegionsChange;
use crate::{
    command::{Write, impl_ask},
    effects::Effects,
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::PartChange,
    reply::{Refusal, Reply},
    rows::ReadError,
};
use serde::{Deserialize, Serialize};

/// No `Replicate` is newer than this version, so none can lift a permanent fence.
pub(super) const FINAL_VERSION: u64 = u64::MAX;

/// Makes the partition refuse client writes. Requires cluster format 5.
///
/// Returns whether the partition is drained: it has no intents, so every acknowledged write is in its change log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FenceWrites {
    /// Blocks writes until the next [`Replicate`](super::Replicate), because a replica's deletion can be cancelled.
    /// Refused as `Unavailable` unless `version` matches the partition's latest `Replicate`.
    UntilReplicate { version: u64 },
    /// Blocks writes permanently. Used for a table that is `DELETING` in the catalog, whether or not it has replicas.
    Permanently,
}

impl_ask!(FenceWrites, Drained(bool));

impl Write for FenceWrites {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if reader.is_closed() {
            return Ok(ctx.refused(Refusal::NoSuchTable));
        }
        let known = reader.replicas_version();
        let change = match *self {
            FenceWrites::UntilReplicate { version } if known != Some(version) => {
                return Ok(ctx.refused(Refusal::Unavailable("the table's replicas have changed".to_owned())));
            }
            FenceWrites::UntilReplicate { .. } => (!reader.is_fenced()).then_some(RegionsChange::Fence),
            FenceWrites::Permanently => (known != Some(FINAL_VERSION)).then_some(RegionsChange::FencePermanently),
        };
        let effects = change.map(|change| Effects { parts: vec![PartChange::Regions(change)], ..Effects::default() });
        Ok((effects, ctx.timestamp, Ok(Reply::Drained(!reader.has_intents()))))
    }
}
