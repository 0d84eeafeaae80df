//! Completes pending changes to event source mappings. Every step is idempotent, so a new catalog leader can safely
//! repeat it.

use stator_catalog::Change;
use stator_cluster::Node;
use stator_commands::{
    Refusal,
    triggers::{DescribeTrigger, StartTrigger, TriggerChange},
};
use stator_environment::InFlight;
use stator_jobs::{broadcast_with_retired, change_catalog, watch_catalog};
use stator_lambda_model::state::{LambdaCatalog, MappingChange, MappingState, TableMapping};
use std::{sync::Arc, time::Duration};

/// Returns whether the mapping has a change that its table's partitions have not completed yet.
pub(crate) fn is_changing(mapping: &TableMapping) -> bool {
    !matches!(mapping.state, MappingState::Enabled | MappingState::Disabled)
}

/// Reconciles pending changes while this node is the catalog leader. Runs until the node stops.
pub(crate) async fn run(node: Arc<Node>, poll_interval: Duration) {
    let in_flight = InFlight::new(usize::MAX);
    watch_catalog(&node, poll_interval, || {
        if !node.leads_catalog() {
            return;
        }
        for mapping in node.catalog().table_mappings().iter().filter(is_changing) {
            let (id, leader) = (mapping.id, node.clone());
            let round = async move {
                if let Err(refusal) = advance(&leader, &mapping).await {
                    tracing::debug!(mapping = %id, %refusal, "could not complete a pending change; will retry");
                }
            };
            in_flight.spawn(&*node.environment().tasks, "lifecycle", id, round);
        }
    })
    .await;
}

/// Applies an event source mapping's pending state to all partitions of its table, then records completion in the
/// catalog. That includes the retired partitions, which still have stream records.
async fn advance(node: &Node, mapping: &TableMapping) -> Result<(), Refusal> {
    let (id, stream, starting) = (mapping.id, mapping.source.stream, mapping.source.starting);
    match mapping.state {
        MappingState::Creating => {
            let is_disabled = !mapping.enabled;
            let begin = StartTrigger { mapping: id, stream, starting, is_disabled };
            broadcast_with_retired(node, mapping.source.table, &begin).await?;
        }
        MappingState::Deleting => {
            broadcast_with_retired(node, mapping.source.table, &TriggerChange::End { mapping: id }).await?;
        }
        // Each partition's leader sees in the catalog that the mapping is being disabled, finishes its invocations, and
        // then marks the mapping as disabled in the partition.
        MappingState::Disabling => {
            let triggers = broadcast_with_retired(node, mapping.source.table, &DescribeTrigger { mapping: id }).await?;
            if !triggers.into_iter().filter_map(|answer| answer.outcome).flatten().all(|trigger| trigger.is_disabled) {
                return Ok(());
            }
        }
        MappingState::Enabling | MappingState::Updating | MappingState::Enabled | MappingState::Disabled => {}
    }
    let ready = MappingChange::Ready { id, version: mapping.version };
    change_catalog(node, Change::from(ready)).await
}
