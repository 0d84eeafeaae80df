//! The part that each member of a source plays in a split or merge.

use crate::{catalog::Answer, host::Host};
use stator_catalog::{PartitionDescription, ResizePlan, Resizes};
use stator_item::PartitionId;
use stator_partition::resize::phase;
use stator_replica::Claim;
use std::time::Duration;

/// How long a member waits for the plan to reach its catalog copy and its replica.
const PLAN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a retired replica delays its refusals while the successors elect their leaders.
const REFUSAL_DELAY_MAX: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// Ensures that this node can build and start the plan's successors from the source's log alone, even after a crash.
pub(crate) async fn get_ready(host: &Host, source: PartitionId, plan: PartitionId) -> Answer {
    let environment = &host.deps.environment;
    let prepared = async {
        loop {
            match prepared_plan(host, source, plan) {
                Some(plan) => return plan,
                None => environment.sleep(POLL_INTERVAL).await,
            }
        }
    };
    let Some(plan) = environment.timeout(PLAN_TIMEOUT, prepared).await else {
        return Answer::Failed(format!("its replica of partition {source} or its catalog is behind"));
    };
    let ready = async {
        let members = plan.successors.iter().flat_map(|successor| &successor.members);
        // Keep the successors from opening meanwhile, or a late request could overwrite a real vote.
        let guard = host.reconcile_lock.lock().await;
        for member in members.filter(|member| member.node == host.node) {
            host.deps.groups.create_log(member.replica).await.map_err(|error| error.to_string())?;
        }
        drop(guard);
        // This flush also shortens the one for which clients wait, before the successors start.
        let rows = host.deps.rows.clone();
        environment.on_disk("flush the rows", move || rows.flush()).await.map_err(|error| error.to_string())
    };
    ready.await.map_or_else(Answer::Failed, |()| Answer::Done)
}

/// Returns the plan if this node's catalog copy has it, and its replica has applied `Prepare`.
fn prepared_plan(host: &Host, source: PartitionId, id: PartitionId) -> Option<ResizePlan> {
    let is_prepared =
        host.replica(source)?.applied(|state| phase(state).is_prepared_for(id) || phase(state).is_retired())?;
    Resizes(&host.client.copy.catalog()).plan_of(source).filter(|plan| is_prepared && plan.id() == id).cloned()
}

pub(crate) async fn has_released_rows(host: &Host, partition: PartitionId) -> Answer {
    // Wait for a running build, because it releases the claim before the successors are durable.
    let _guard = host.reconcile_lock.lock().await;
    match host.deps.claims.of(partition) {
        Claim::None => Answer::Done,
        Claim::Active(_) | Claim::Final(_) => Answer::Failed("the successors are not built yet".to_owned()),
    }
}

/// Waits briefly until the local successors of a pending plan know their leaders, so that the caller's next attempt
/// succeeds instead of backing off. `deadline` is on the monotonic clock.
pub(crate) async fn wait_for_successors(host: &Host, successors: &[PartitionDescription], deadline: Duration) {
    let environment = &host.deps.environment;
    let until = deadline.min(environment.clock.elapsed() + REFUSAL_DELAY_MAX);
    let is_starting = |successor: &PartitionDescription| {
        Resizes(&host.client.copy.catalog()).planned(successor.id).is_some()
            && host.replica(successor.id).is_none_or(|replica| replica.leadership().leader.is_none())
    };
    while successors.iter().any(is_starting) && environment.clock.elapsed() + POLL_INTERVAL < until {
        environment.sleep(POLL_INTERVAL).await;
    }
}
