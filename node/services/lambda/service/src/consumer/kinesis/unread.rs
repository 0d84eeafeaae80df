//! Counts the unread records that no later session of a mapping would notice: those of a shard that is gone, and those
//! that expire by a change of the mapping or of the retention, in a shard from which it has read nothing.

use super::{
    position::{self, REQUEST_TIMEOUT},
    runner::Runner,
    session::start_number,
};
use crate::consumer::function_name;
use stator_kinesis_model::state::{Shard, Stream};
use stator_lambda_model::state::{KinesisMapping, KinesisStart, LambdaCatalog};
use stator_messages::LogRange;
use stator_messaging::{Messages, MessagesError};
use std::{collections::BTreeSet, sync::Arc};

/// Starts the check after a change of the catalog. `before` and `now` are the indexes of the partition's shards.
pub(super) fn report(
    runner: &Runner,
    (old, stream): (KinesisMapping, Arc<Stream>),
    before: BTreeSet<u32>,
    now: &BTreeSet<u32>,
) {
    let catalog = runner.node().catalog();
    let Some(mapping) = catalog.kinesis_mappings().get(runner.id) else { return };
    let retention_ms = mapping.source.find(&catalog).map(|stream| stream.retention_ms());
    let is_changed = mapping.modified_ms != old.modified_ms || retention_ms < Some(stream.retention_ms());
    let shards = before.into_iter().map(|index| (index, !now.contains(&index)));
    let shards = Vec::from_iter(shards.filter(|(_, is_gone)| *is_gone || is_changed));
    if shards.is_empty() {
        return;
    }
    let triggers = runner.shared.triggers.clone();
    let count = async move {
        let (messages, mut count) = (&triggers.messages, 0);
        for (shard, is_gone) in shards.into_iter().filter_map(|(index, is_gone)| Some((stream.shard(index)?, is_gone)))
        {
            match has_lost_records(messages, &old, (&stream, shard), retention_ms.filter(|_| !is_gone)).await {
                Ok(has_lost) => count += u64::from(has_lost),
                Err(error) => tracing::warn!(mapping = %old.id, shard = shard.index, %error,
                    "cannot tell whether an event source mapping has missed records"),
            }
        }
        match retention_ms {
            None => messages.report_deleted(("function", function_name(&old.settings.function)), count),
            Some(_) => triggers.metrics.record_expired(&messages.environment, old.id, &old.settings, count),
        }
    };
    runner.node().environment().tasks.spawn("unread records", Box::pin(count));
}

/// `retention_ms` is the shard's new retention, or `None` if it is gone.
async fn has_lost_records(
    messages: &Messages,
    mapping: &KinesisMapping,
    (stream, shard): (&Stream, &Shard),
    retention_ms: Option<u64>,
) -> Result<bool, MessagesError> {
    let done = match position::load(messages, position::entity(mapping.id, stream, shard)).await? {
        (_, Some(saved)) => saved.progress.done.0,
        (0, None) => mapping.source.start.first_number(shard.index).saturating_sub(1),
        // The sweep has deleted the position.
        (_, None) => return Ok(false),
    };
    // In these cases the next session counts them.
    if retention_ms.is_some() && (done > 0 || matches!(mapping.source.start, KinesisStart::Latest(_))) {
        return Ok(false);
    }
    let from = start_number(mapping, done, stream.retention_ms()).max(done + 1);
    let range = LogRange { from, from_ms: 0, count_max: 1, bytes_max: 1 };
    let page = messages.read_log(stream.entity(shard), range, messages.deadline(REQUEST_TIMEOUT)).await?;
    // The shard may not have its new retention yet.
    let retained_ms = retention_ms.map_or(u64::MAX, |retention_ms| messages.age_ms().saturating_sub(retention_ms));
    Ok(page.expired_below > from || page.records.iter().any(|(_, record)| record.created_ms < retained_ms))
}
