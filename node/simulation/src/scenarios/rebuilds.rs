//! Scenarios in which a node gives up all its data, because it is damaged.

use super::{
    ScenarioResult,
    api_client::check_eq,
    context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES, run_scenario},
};
use crate::{cluster::rebuild::discard_data, replicas::differences};
use stator_assembly::AllSettings;
use stator_catalog::Catalog;
use stator_item::{NodeId, ReplicaId};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{sleep, timeout};

const PK: &str = "key 0";

fn replicas_on(catalog: &Catalog, node: NodeId) -> BTreeSet<ReplicaId> {
    let members = catalog.partitions().flat_map(|partition| &partition.members);
    members.filter(|member| member.node == node).map(|member| member.replica).collect()
}

/// Starts a node without data, and checks that it gets new replicas that are equal to the others.
async fn check_rebuilt(ctx: &mut ScenarioContext, node: NodeId, result: &mut ScenarioResult) {
    let former = replicas_on(&ctx.cluster.newest_catalog().expect("a node is up"), node);
    if ctx.restart(node, result).await {
        let is_replaced = |catalog: &Catalog| {
            let now = replicas_on(catalog, node);
            now.len() >= former.len() && now.is_disjoint(&former)
        };
        ctx.wait_for_catalog("new replicas", is_replaced).await;
        result.record(check_eq("value", ctx.read(node, PK, LONG_TIMEOUT).await, Some(ctx.last())));
        ctx.wait_stable(PK).await;
        ctx.wait_until(LONG_TIMEOUT, |ctx| differences(&ctx.cluster).is_empty()).await;
        result.record(differences(&ctx.cluster).pop());
    }
}

pub(super) fn each_node_in_turn(seed: u64) -> ScenarioResult {
    run_scenario(seed, AllSettings::default(), async |ctx| {
        let mut result = ScenarioResult::default();
        for node in TABLE_NODES {
            ctx.make_leader(ctx.partition_of(PK), node).await;
            result.record(ctx.check_writable(node, PK, LONG_TIMEOUT).await);
            result.record(discard_data(&ctx.cluster, node).await.err());
            check_rebuilt(ctx, node, &mut result).await;
        }
        result
    })
}

pub(super) fn needed_for_a_majority(seed: u64) -> ScenarioResult {
    run_scenario(seed, AllSettings::default(), async |ctx| {
        let (mut result, [damaged, behind, current]) = (ScenarioResult::default(), TABLE_NODES);
        ctx.grow_to_five().await;
        ctx.cluster.kill(behind);
        result.record(ctx.check_writable(damaged, PK, LONG_TIMEOUT).await);
        ctx.cluster.kill(current);
        ctx.restart(behind, &mut result).await;
        // The catalog has a majority, but the only running replica of the partition lacks the last write.
        let waited = timeout(Duration::from_secs(30), discard_data(&ctx.cluster, damaged)).await;
        result.record(check_eq("the answer while the node is needed", waited.ok(), None));
        ctx.restart(current, &mut result).await;
        result.record(discard_data(&ctx.cluster, damaged).await.err());
        // Neither may the empty node elect the one that is behind, nor may a second node give up its data.
        ctx.cluster.kill(current);
        ctx.restart(damaged, &mut result).await;
        sleep(Duration::from_secs(10)).await;
        let read = ctx.read(behind, PK, Duration::from_secs(5)).await;
        result.record(check_eq("the value without a majority", read, None));
        let waited = timeout(Duration::from_secs(30), discard_data(&ctx.cluster, current)).await;
        result.record(check_eq("the answer to the second node", waited.ok(), None));
        ctx.cluster.kill(current);
        ctx.restart(current, &mut result).await;
        let partition = ctx.partition_of(PK);
        let is_repaired = |catalog: &Catalog| {
            catalog.partition(partition).is_some_and(|it| it.members.iter().all(|one| !catalog.is_lost(one.replica)))
        };
        ctx.wait_for_catalog("the repair", is_repaired).await;
        result.record(check_eq("value", ctx.read(damaged, PK, LONG_TIMEOUT).await, Some(ctx.last())));
        result
    })
}
