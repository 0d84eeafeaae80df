//! The work that splits and merges leave to the leaders of partitions.

use stator_catalog::Resizes;
use stator_cluster::{Node, resize::cancel_or_complete};
use stator_commands::resize::{Phase, Resize};
use stator_environment::InFlight;
use stator_partition::resize::{has_estimated_counts, phase};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a partition may stay prepared before its leader cancels the plan. Its Raft log grows meanwhile, so it must
/// not depend on a catalog that may have no majority.
const PREPARED_TIMEOUT: Duration = Duration::from_secs(30);

/// Corrects estimated counts and ends overdue plans, until the node stops.
pub(crate) async fn run(node: Arc<Node>) {
    let environment = node.environment();
    let (recounts, overdue) = (InFlight::new(1), InFlight::new(usize::MAX));
    let mut prepared_since = BTreeMap::new();
    loop {
        environment.sleep(INTERVAL).await;
        let (now, earlier) = (environment.clock.elapsed(), std::mem::take(&mut prepared_since));
        for replica in node.replicas() {
            let Some((phase, is_estimated)) =
                replica.applied(|state| (phase(state).clone(), has_estimated_counts(state)))
            else {
                continue;
            };
            // Most replicas need nothing, and each further read of an idle one misses the CPU's cache.
            if !is_estimated && !matches!(phase, Phase::Prepared(_)) {
                continue;
            }
            let (partition, leads) = (replica.description().id, replica.leadership().leads);
            if let Phase::Prepared(plan) = phase {
                let since = earlier.get(&(partition, plan.id())).copied().unwrap_or(now);
                prepared_since.insert((partition, plan.id()), since);
                // After `stator recover`, the catalog may know of a retirement that is not in this replica's log.
                let has_missed_retirement = Resizes(&node.catalog()).is_retired(partition);
                if leads && (has_missed_retirement || now >= since + PREPARED_TIMEOUT) {
                    let node = node.clone();
                    overdue.spawn(&*environment.tasks, "end resize", partition, async move {
                        let ended = match has_missed_retirement {
                            true => replica.ask(Resize::Retire(plan.id())).await.map(drop),
                            false => cancel_or_complete(&node, &plan).await.map(drop),
                        };
                        if let Err(refusal) = ended {
                            tracing::warn!(%partition, %refusal, "could not end an overdue split or merge; will retry");
                        }
                    });
                }
            } else if leads {
                recounts.spawn(&*environment.tasks, "recount", partition, async move {
                    if let Err(refusal) = replica.recount().await {
                        tracing::debug!(%partition, %refusal, "could not count a partition's items; will retry");
                    }
                });
            }
        }
    }
}
