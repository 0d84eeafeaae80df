//! Scenarios for restores that build their partitions from files on single voters.

use super::fixture::{ArchiveFixture, StepResult, ensure, ensure_eq, small_settings, with_fixture};
use crate::{
    replicas,
    scenarios::{
        ScenarioResult,
        api_client::{attributes, change, create_test_table, keys, number, poll_until, request_ok},
        context::LONG_TIMEOUT,
    },
    stores::StoreFault,
};
use serde_json::{Value as Json, json};
use stator_backup_service::Settings;
use stator_catalog::{
    Change, PartitionDescription, TableStatus,
    archive::{ArchiveChange, RestoreChange},
    loading::{self, Build, BuildChange},
};
use stator_dynamodb_model::api::Operation as Api;
use stator_environment::{Direction, Family, KeyRange};
use stator_item::{IndexNumber, NodeId, TableId};
use std::{ops::ControlFlow, sync::Arc};

const SOURCE: &str = "indexed";
const TARGET: &str = "built";
const ITEMS: usize = 40;

/// The steps of one partition's restore, in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Step {
    Created,
    Sealed,
    /// Some items are ingested, and others are still to be read.
    Ingesting,
    Described,
    Reported,
    Replicating,
    Replicated,
}

/// Returns settings under which a build ingests many small files.
fn settings() -> Settings {
    Settings { batch_bytes: 100, fold_bytes_max: 2_000, file_bytes: 64, ..small_settings() }
}

/// Creates a table with a local and a global index, and returns the ARN of its backup.
async fn back_up_indexed_table(fixture: &mut ArchiveFixture<'_>) -> StepResult<Json> {
    let all = json!({"ProjectionType": "ALL"});
    let index = |name: &str, key: &[&str]| json!([{"IndexName": name, "KeySchema": keys(key), "Projection": all}]);
    let table = json!({
        "TableName": SOURCE, "KeySchema": keys(&["pk", "sk"]),
        "AttributeDefinitions": attributes(&[("pk", "N"), ("sk", "N"), ("n", "N")]),
        "LocalSecondaryIndexes": index("local", &["pk", "n"]), "GlobalSecondaryIndexes": index("global", &["n"]),
    });
    create_test_table(fixture.ctx, table).await;
    for item in 0..ITEMS {
        let item = json!({"pk": number(item % 13), "sk": number(item), "n": number(ITEMS - item)});
        request_ok(fixture.ctx, Api::PutItem, json!({"TableName": SOURCE, "Item": item})).await;
    }
    let mut backup =
        request_ok(fixture.ctx, Api::CreateBackup, json!({"TableName": SOURCE, "BackupName": SOURCE})).await;
    let arn = backup["BackupDetails"]["BackupArn"].take();
    fixture.wait_available(arn.as_str().unwrap_or_default()).await?;
    Ok(arn)
}

/// Returns the restored table's partitions in token order.
fn partitions(fixture: &ArchiveFixture<'_>) -> Vec<Arc<PartitionDescription>> {
    let catalog = fixture.catalog();
    catalog.table(TARGET).into_iter().flat_map(|table| catalog.routing().partitions(table.id)).cloned().collect()
}

/// Returns the latest step that the restore of a partition has reached.
fn step_of(fixture: &ArchiveFixture<'_>, partition: &PartitionDescription) -> Step {
    let (catalog, cluster, builder) = (fixture.catalog(), &fixture.ctx.cluster, partition.members[0].node);
    let replica = cluster.node(builder).and_then(|node| node.locator().replica(partition.id));
    let state = replica.and_then(|one| one.applied(|state| (state.last_entry().0 > 0, state.description().is_some())));
    let (start, end) = partition.span.bounds(partition.table, IndexNumber::ITEMS);
    let (range, mut has_rows) = (KeyRange { start: start.into(), end: end.map(Into::into) }, false);
    if let Some(view) = cluster.rows(builder).and_then(|rows| rows.view().ok()) {
        drop(view.scan(Family::Items, &range, Direction::Forward, &mut |_, _| {
            has_rows = true;
            ControlFlow::Break(())
        }));
    }
    match state {
        _ if catalog.partition(partition.id).is_some_and(|now| now.members.len() > 1) => Step::Replicated,
        _ if catalog.plan(partition.id).is_some() => Step::Replicating,
        _ if !loading::is_building(&catalog, partition.id) => Step::Reported,
        Some((_, true)) => Step::Described,
        _ if has_rows => Step::Ingesting,
        Some((true, _)) => Step::Sealed,
        Some(_) | None => Step::Created,
    }
}

/// Starts a restore, and returns its first partition as soon as that has reached `step`.
async fn restore_until(fixture: &ArchiveFixture<'_>, arn: &Json, step: Step) -> StepResult<Arc<PartitionDescription>> {
    // A node that has just restarted must count as responsive, or the restore would not build its partitions.
    let (cluster, nodes) = (&fixture.ctx.cluster, fixture.ctx.cluster.nodes());
    let sees_all = |id: &NodeId| cluster.node(*id).is_some_and(|node| node.alive().len() == nodes.len());
    fixture.wait_until("heartbeats", |_| nodes.iter().all(sees_all)).await?;
    let restore = json!({"BackupArn": arn, "TargetTableName": TARGET});
    request_ok(fixture.ctx, Api::RestoreTableFromBackup, restore).await;
    let first = partitions(fixture).into_iter().next().ok_or("the restored table has no partition")?;
    ensure_eq("the replicas of a new partition", first.members.len(), 1)?;
    let is_reached = fixture.ctx.wait_until(LONG_TIMEOUT, |_| step_of(fixture, &first) >= step).await;
    ensure(is_reached, || format!("the restore did not reach {step:?}: {:?}", fixture.catalog().archive.restores))?;
    Ok(first)
}

/// Waits until the restored table is ACTIVE, and checks its voters, its items and its indexes.
async fn check_restored(fixture: &ArchiveFixture<'_>) -> StepResult {
    let is_active = |fixture: &ArchiveFixture<'_>| {
        fixture.catalog().table(TARGET).is_some_and(|table| table.status == TableStatus::Active)
    };
    fixture.wait_until("the restored table", is_active).await?;
    let replicas_count = partitions(fixture).iter().map(|partition| partition.members.len()).min();
    ensure_eq("the fewest replicas of an ACTIVE table's partition", replicas_count, Some(3))?;
    let scan = |table| json!({"TableName": table, "ConsistentRead": true});
    let expected = request_ok(fixture.ctx, Api::Scan, scan(SOURCE)).await;
    let found = request_ok(fixture.ctx, Api::Scan, scan(TARGET)).await;
    ensure_eq("the restored items", &found["Items"], &expected["Items"])?;
    for index in ["local", "global"] {
        let scan = json!({"TableName": TARGET, "IndexName": index});
        poll_until(fixture.ctx, Api::Scan, scan, |page| page["Count"] == ITEMS).await;
    }
    Ok(())
}

/// Checks that all replicas are equal and intact, which needs all nodes to be up, and deletes the restored table.
async fn check_replicas_and_delete(fixture: &ArchiveFixture<'_>) -> StepResult {
    let cluster = &fixture.ctx.cluster;
    let is_settled = |_: &ArchiveFixture<'_>| {
        let found = replicas::compare(cluster);
        found.lagging.is_empty() || !found.diverged.is_empty()
    };
    fixture.wait_until("replicas that have caught up", is_settled).await?;
    let problems = [replicas::compare(cluster).diverged, replicas::integrity_errors(cluster)].concat();
    ensure(problems.is_empty(), || problems.join("; "))?;
    request_ok(fixture.ctx, Api::DeleteTable, json!({"TableName": TARGET})).await;
    fixture.wait_until("the deletion of the table", |fixture| fixture.catalog().table(TARGET).is_none()).await
}

pub(crate) fn builder_crashes(seed: u64) -> ScenarioResult {
    use Step::*;
    with_fixture(seed, Settings { builder_timeout: LONG_TIMEOUT, ..settings() }, async |fixture| {
        let arn = back_up_indexed_table(fixture).await?;
        for step in [Replicated, Created, Sealed, Ingesting, Described, Reported, Replicating] {
            let partition = restore_until(fixture, &arn, step).await?;
            let builder = partition.members[0].node;
            fixture.ctx.cluster.crash(builder);
            fixture.ctx.cluster.start(builder).await?;
            let checks = async {
                check_restored(fixture).await?;
                ensure_eq("the partition after a restart", partitions(fixture)[0].id, partition.id)?;
                check_replicas_and_delete(fixture).await
            };
            checks.await.map_err(|error| format!("after a crash at {step:?}: {error}"))?;
        }
        Ok(())
    })
}

/// Crashes the builder of a restore's first partition at `step`, and checks that the restore completes without it.
/// Returns the builder.
async fn restore_without_builder(fixture: &mut ArchiveFixture<'_>, arn: &Json, step: Step) -> StepResult<NodeId> {
    let partition = restore_until(fixture, arn, step).await?;
    let builder = partition.members[0].node;
    fixture.ctx.cluster.crash(builder);
    check_restored(fixture).await.map_err(|error| format!("after the builder died at {step:?}: {error}"))?;
    ensure(partitions(fixture)[0].id != partition.id, || format!("the partition was kept at {step:?}"))?;
    Ok(builder)
}

pub(crate) fn builder_dies(seed: u64) -> ScenarioResult {
    with_fixture(seed, settings(), async |fixture| {
        let arn = back_up_indexed_table(fixture).await?;
        // With three nodes the restore must continue through the Raft log. With four, another node builds again.
        for is_grown in [false, true] {
            if is_grown {
                fixture.ctx.cluster.add(1.0).await?;
            }
            for step in [Step::Ingesting, Step::Reported] {
                let builder = restore_without_builder(fixture, &arn, step).await?;
                // The builder still has rows of the former partition, in the same key ranges as those of the new one.
                fixture.ctx.cluster.start(builder).await?;
                check_replicas_and_delete(fixture).await?;
            }
        }
        let builder = restore_without_builder(fixture, &arn, Step::Ingesting).await?;
        fixture.ctx.cluster.destroy(builder);
        fixture.ctx.cluster.remove(builder).await?;
        check_restored(fixture).await
    })
}

pub(crate) fn cancelled_build(seed: u64) -> ScenarioResult {
    with_fixture(seed, Settings { builder_timeout: LONG_TIMEOUT, ..settings() }, async |fixture| {
        let arn = back_up_indexed_table(fixture).await?;
        let partition = restore_until(fixture, &arn, Step::Ingesting).await?;
        let cluster = &fixture.ctx.cluster;
        cluster.crash(partition.members[0].node);
        let node = cluster.nodes().into_iter().find_map(|id| cluster.node(id)).ok_or("no node is running")?;
        let cancel = RestoreChange::Fail { table: partition.table, reason: "cancelled".to_owned() };
        change(&node, ArchiveChange::Restore(cancel).into()).await;
        let is_deleted = fixture.ctx.wait_until(LONG_TIMEOUT, |_| node.catalog().table(TARGET).is_none()).await;
        ensure(is_deleted, || "the table was not deleted while its builder was down".to_owned())?;
        cluster.start(partition.members[0].node).await.map(drop)
    })
}

/// Crashes the builder of an unfinished partition, reports the build as complete, and restarts the builder. The cluster
/// is then in the same state as after a rollback of the builder's data.
pub(super) async fn lose_complete_build(
    fixture: &ArchiveFixture<'_>,
    partition: &PartitionDescription,
    to_change: impl FnOnce(BuildChange) -> Change,
) -> StepResult {
    let (cluster, builder) = (&fixture.ctx.cluster, partition.members[0].node);
    cluster.crash(builder);
    let node = cluster.nodes().into_iter().find_map(|id| cluster.node(id)).ok_or("no node is running")?;
    let build = Build { is_complete: true, ..Build::default() };
    change(&node, to_change(BuildChange::Report { partition: partition.id, build, bytes_expected: 0 })).await;
    cluster.start(builder).await
}

pub(crate) fn restore_loses_build(seed: u64) -> ScenarioResult {
    with_fixture(seed, Settings { builder_timeout: LONG_TIMEOUT, ..settings() }, async |fixture| {
        let arn = back_up_indexed_table(fixture).await?;
        let partition = restore_until(fixture, &arn, Step::Created).await?;
        let table = partition.table;
        let to_change = |report| Change::from(ArchiveChange::Restore(RestoreChange::Build { table, change: report }));
        lose_complete_build(fixture, &partition, to_change).await?;
        fixture.wait_until("the deletion of the table", |fixture| fixture.catalog().table(TARGET).is_none()).await?;
        let failure = fixture.catalog().archive.restores.get(&table).and_then(|restore| restore.failure.clone());
        let is_explained = failure.as_ref().is_some_and(|reason| reason.contains("older data"));
        ensure(is_explained, || format!("the restore ended with {failure:?}"))
    })
}

pub(crate) fn full_builder(seed: u64) -> ScenarioResult {
    with_fixture(seed, settings(), async |fixture| {
        let arn = back_up_indexed_table(fixture).await?;
        fixture.ctx.cluster.add(1.0).await?;
        let partition = restore_until(fixture, &arn, Step::Created).await?;
        let builder = partition.members[0].node;
        fixture.ctx.cluster.disk(builder, |disk| disk.rows.set_nearly_full(true));
        let is_built_elsewhere = |fixture: &ArchiveFixture<'_>| {
            let first = partitions(fixture)[0].id;
            first != partition.id && !loading::is_building(&fixture.catalog(), first)
        };
        fixture.wait_until("a build on another node", is_built_elsewhere).await?;
        // The index's backfill waits for room on all of its nodes.
        fixture.ctx.cluster.disk(builder, |disk| disk.rows.set_nearly_full(false));
        check_restored(fixture).await?;
        check_replicas_and_delete(fixture).await
    })
}

pub(crate) fn interrupted_build(seed: u64) -> ScenarioResult {
    with_fixture(seed, settings(), async |fixture| {
        let arn = back_up_indexed_table(fixture).await?;
        // Fail one late read, so that the second attempt writes over rows of the first.
        let mut reads = 0;
        fixture.stores.inject_faults(move |call| {
            reads += usize::from(call.key.contains("/copy-"));
            (reads == ITEMS / 3 && call.key.contains("/copy-")).then_some(StoreFault::Unavailable)
        });
        restore_until(fixture, &arn, Step::Created).await?;
        check_restored(fixture).await?;
        check_replicas_and_delete(fixture).await
    })
}

pub(crate) fn builders_keep_filling(seed: u64) -> ScenarioResult {
    with_fixture(seed, Settings { replacements_max: 1, ..settings() }, async |fixture| {
        let arn = back_up_indexed_table(fixture).await?;
        fixture.ctx.cluster.add(1.0).await?;
        fixture.stores.inject_faults(|call| call.key.contains("/copy-").then_some(StoreFault::Unavailable));
        let table = restore_until(fixture, &arn, Step::Created).await?.table;
        fill_builders(fixture, table).await?;
        let failure = fixture.catalog().archive.restores.get(&table).and_then(|restore| restore.failure.clone());
        let is_explained = failure.as_ref().is_some_and(|reason| reason.contains("was built 2 times"));
        ensure(is_explained, || format!("the restore ended with {failure:?}"))
    })
}

/// Keeps the disk of the node that builds the table's first partition full, until the table has no builds.
pub(super) async fn fill_builders(fixture: &ArchiveFixture<'_>, table: TableId) -> StepResult {
    let cluster = &fixture.ctx.cluster;
    let has_ended = |fixture: &ArchiveFixture<'_>| {
        let catalog = fixture.catalog();
        let first = catalog.routing().partitions(table).next().filter(|one| loading::is_building(&catalog, one.id));
        let builder = first.map(|partition| partition.members[0].node);
        for node in cluster.nodes() {
            cluster.disk(node, |disk| disk.rows.set_nearly_full(Some(node) == builder));
        }
        builder.is_none()
    };
    fixture.wait_until("the end of the builds", has_ended).await?;
    fixture.stores.heal();
    Ok(())
}
