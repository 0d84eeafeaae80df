//! Blocks client writes to a table or global table replica that is being deleted. Otherwise, a node with a stale
//! catalog could acknowledge writes that the final backup misses, or that come after the final check that the other
//! regions have all writes.

use super::RegionsChange;
use crate::{
    command::Write,
    effects::Effects,
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::PartChange,
};
use stator_commands::{Refusal, Reply, regions::FenceWrites};
use stator_rows::ReadError;

/// The highest version of a table's region list. No `Replicate` command can be newer, so none can lift a permanent
/// block on writes.
pub(super) const FINAL_VERSION: u64 = u64::MAX;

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
