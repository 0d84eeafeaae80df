//! Multi-region scenarios: scripted faults after which the expected contents of every region are known.

pub(crate) mod anti_entropy;
pub(crate) mod divergence;
pub(crate) mod rules;
pub(crate) mod splits;
pub(crate) mod two_regions;

use super::{INITIAL_ITEMS, NAMES, Regions, SIX_HOURS_MS, run_with, run_with_settings};
use crate::{
    faults::heal,
    replicas::rows_of,
    scenarios::{
        ScenarioResult,
        api_client::number,
        consumers::{backlog, check_drained, check_drained_after_transfers, with_partitions},
        sweep::{abandon_intent, location_of},
    },
};
use serde_json::{Value as Json, json};
use stator_catalog::{Change, RegionChange};
use stator_commands::regions::MERGE_ITEMS_MAX;
use stator_dynamodb_model::api::Operation;
use stator_environment::{DiskError, Family};
use stator_item::{NodeId, TableId};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Enough time for every node to complete a handshake with every region, even if a message is lost, and to try to send
/// its pending changes.
const SYNC_TIME: Duration = Duration::from_secs(15);
const FIRST: NodeId = NodeId(1);
const DAY_MS: i64 = 24 * 3_600_000;

impl Regions {
    /// Sends a request for the test table to a region, and retries until it succeeds.
    async fn send_until_ok(&self, region: usize, operation: Operation, mut body: Json) -> Result<(), String> {
        body["TableName"] = "table".into();
        self.retry_until(region, (operation, body), |status, _| (status == 200).then_some(())).await
    }

    async fn put(&self, region: usize, pk: &str, value: Json) -> Result<(), String> {
        self.send_until_ok(region, Operation::PutItem, json!({"Item": {"pk": {"S": pk}, "v": value}})).await
    }

    /// Waits until the item has the given value in each of `regions`. A null value means that the item is absent.
    async fn await_value(&self, regions: impl IntoIterator<Item = usize>, pk: &str, value: Json) -> Result<(), String> {
        for region in regions {
            let get = json!({"TableName": "table", "Key": {"pk": {"S": pk}}, "ConsistentRead": true});
            let has_value =
                |status: u16, response: &Json| (status == 200 && response["Item"]["v"] == value).then_some(());
            self.retry_until(region, (Operation::GetItem, get), has_value)
                .await
                .map_err(|error| format!("{pk}: {error}"))?;
        }
        Ok(())
    }

    fn cut(&self, one: usize, other: usize) {
        self.links.cut(self.clusters[one].site.region_id(), self.clusters[other].site.region_id());
    }

    async fn delete(&self, region: usize, pk: &str) -> Result<(), String> {
        self.send_until_ok(region, Operation::DeleteItem, json!({"Key": {"pk": {"S": pk}}})).await
    }

    fn table(&self, region: usize) -> Result<TableId, String> {
        let catalog = self.clusters[region].newest_catalog();
        Ok(catalog.and_then(|catalog| Some(catalog.table("table")?.id)).ok_or("the table does not exist")?)
    }

    /// Counts the table's items and tombstones that are stored on the first node of a region.
    fn rows(&self, region: usize) -> Result<usize, String> {
        let (cluster, table) = (&self.clusters[region], self.table(region)?);
        Ok(rows_of(&*cluster.rows(FIRST).ok_or("the node has no disk")?, Family::Items, &[table.0]).len())
    }

    /// Measures the median latency of a write in the first region.
    async fn write_latency(&self) -> Result<Duration, String> {
        let mut times = Vec::new();
        for value in 0..21 {
            let started = Instant::now();
            self.put(0, "timed", number(value)).await?;
            times.push(started.elapsed());
        }
        times.sort_unstable();
        Ok(times[times.len() / 2])
    }

    /// Advances all clocks by a day. Restarts the nodes, because they distrust a clock that jumps while they run.
    async fn advance_one_day(&self) {
        for cluster in &self.clusters {
            for node in cluster.nodes() {
                cluster.kill(node);
                cluster.jump(node, DAY_MS);
            }
            heal(cluster);
        }
        sleep(SYNC_TIME).await;
    }

    /// Returns the REMOVE records in the table's stream in a region.
    async fn removals(&self, region: usize) -> Result<Vec<Json>, String> {
        let ask = |operation, body| {
            self.retry_until(region, (operation, body), |status, response| (status == 200).then(|| response.clone()))
        };
        let table = ask(Operation::DescribeTable, json!({"TableName": "table"})).await?;
        let arn = &table["Table"]["LatestStreamArn"];
        let stream = ask(Operation::DescribeStream, json!({"StreamArn": arn})).await?;
        let mut records = Vec::new();
        for shard in stream["StreamDescription"]["Shards"].as_array().into_iter().flatten() {
            let from = json!({"StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"});
            let iterator = ask(Operation::GetShardIterator, from).await?;
            let read = ask(Operation::GetRecords, json!({"ShardIterator": iterator["ShardIterator"]})).await?;
            records.extend(read["Records"].as_array().into_iter().flatten().cloned());
        }
        records.retain(|record| record["eventName"] == "REMOVE");
        Ok(records)
    }

    /// Waits until all writes have reached all regions, and the senders have recorded that.
    async fn await_replication(&self) -> Result<(), String> {
        for cluster in &self.clusters {
            check_drained(cluster).await.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    async fn create_global_table(&self) -> Result<(), String> {
        self.create_table().await?;
        self.create_replicas().await?;
        sleep(SYNC_TIME).await;
        Ok(())
    }
}

pub(crate) fn clock_ahead(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_global_table().await?;
        regions.clusters[1].jump(FIRST, SIX_HOURS_MS);
        // The region's partitions keep assigning future timestamps to writes even after the region's clock is
        // corrected.
        for pk in ["ahead", "set right"] {
            regions.cut(1, 0);
            regions.cut(1, 2);
            regions.put(1, pk, number(1)).await?;
            // Wait before the second write, so that it is later on every clock. Simulated clocks start with their
            // machines, and so can be seconds apart even without a fault.
            sleep(SYNC_TIME).await;
            regions.put(0, pk, number(2)).await?;
            regions.links.heal_all();
            regions.await_value(0..3, pk, number(2)).await?;
            regions.clusters[1].reset_clocks();
        }
        Ok(())
    })
}

pub(crate) fn cannot_apply(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_global_table().await?;
        let receiver = &regions.clusters[1];
        receiver.fail_disk(FIRST, &DiskError::Full { action: "write" });
        regions.put(0, "full disk", number(1)).await?;
        regions.await_value([2], "full disk", number(1)).await?;
        sleep(SYNC_TIME).await;
        receiver.kill(FIRST);
        receiver.start(FIRST).await?;
        regions.await_value([1], "full disk", number(1)).await?;

        regions.links.upgrade(regions.clusters[0].site.region_id());
        regions.put(0, "upgraded", number(1)).await?;
        sleep(SYNC_TIME).await;
        regions.await_value([1], "upgraded", Json::Null).await?;
        regions.links.heal_all();
        regions.await_value(0..3, "upgraded", number(1)).await?;

        let indexed_items = regions.await_equal_items().await?;
        regions.cut(1, 0);
        regions.cut(1, 2);
        regions.add_index(1).await?;
        regions.put(0, "wrong", json!({"S": "text"})).await?;
        sleep(SYNC_TIME).await;
        regions.links.heal_all();
        regions.await_value(0..3, "wrong", json!({"S": "text"})).await?;
        regions.await_equal_settings(&indexed_items).await?;

        regions.cut(1, 0);
        regions.cut(1, 2);
        regions
            .send_until_ok(1, Operation::UpdateTable, json!({"OnDemandThroughput": {"MaxWriteRequestUnits": 1}}))
            .await?;
        // Applying these writes takes more write capacity units than the receiving region accrues while the scenario
        // waits.
        let values = json!({":one": number(1), ":text": {"S": "x".repeat(300_000)}});
        let keys = ["a", "b", "c", "d"];
        for pk in keys.iter().chain(&keys) {
            let add = json!({
                "Key": {"pk": {"S": pk}}, "UpdateExpression": "ADD v :one SET t = :text",
                "ExpressionAttributeValues": values,
            });
            regions.send_until_ok(2, Operation::UpdateItem, add).await?;
        }
        regions.links.heal_all();
        for pk in keys {
            regions.await_value(0..3, pk, number(2)).await?;
        }
        Ok(())
    })
}

pub(crate) fn table_recreated(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_table().await?;
        let write = async {
            for at in 0..INITIAL_ITEMS {
                regions.put(0, &format!("before-{at}"), number(1)).await?;
                sleep(Duration::from_millis(300)).await;
            }
            Ok(())
        };
        let kill = async {
            for (region, node) in [(1, 1), (0, 1), (2, 1), (0, 2), (0, 3)] {
                sleep(Duration::from_millis(200 + seed % 8 * 150)).await;
                regions.clusters[region].kill(NodeId(node));
                regions.clusters[region].start(NodeId(node)).await?;
            }
            Ok(())
        };
        tokio::try_join!(regions.create_replicas(), write, kill)?;
        for at in 0..INITIAL_ITEMS {
            regions.await_value(0..3, &format!("before-{at}"), number(1)).await?;
        }

        sleep(SYNC_TIME).await;
        regions.cut(1, 0);
        regions.cut(1, 2);
        regions.put(1, "late", number(1)).await?;
        regions.send_until_ok(0, Operation::DeleteTable, json!({})).await?;
        sleep(SYNC_TIME).await;
        regions.links.heal_all();
        regions.create_table().await?;
        regions.await_value([2], "late", number(1)).await?;
        sleep(SYNC_TIME).await;
        regions.await_value([0], "late", Json::Null).await?;
        regions.await_value(1..3, "before-0", number(1)).await
    })
}

pub(crate) fn leaves(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_global_table().await?;
        let is_global = || {
            let catalog = regions.clusters[0].newest_catalog().unwrap_or_default();
            catalog.table("table").is_some_and(|table| catalog.regions().table(table.id).is_some())
        };
        regions.send_until_ok(0, Operation::UpdateTable, json!({"DisassociationProtectionEnabled": false})).await?;
        sleep(SYNC_TIME).await;
        regions.cut(0, 2);
        // After this write, only one partition has unsent changes.
        regions.put(0, "last", number(1)).await?;
        let stays = seed % 2 == 1;
        if stays {
            let leave = json!({"RegionName": NAMES[0], "DisassociationMode": "WAIT_FOR_REPLICATION"});
            regions
                .send_until_ok(0, Operation::UpdateTable, json!({"ReplicaUpdates": [{"Disassociate": leave}]}))
                .await?;
        } else {
            regions.send_until_ok(0, Operation::DeleteTable, json!({})).await?;
        }
        sleep(SYNC_TIME).await;
        if !is_global() {
            return Err("a replica left although another region is missing its last write".to_owned());
        }
        regions.links.heal_all();
        let deadline = Instant::now() + 4 * SYNC_TIME;
        while is_global() {
            if Instant::now() > deadline {
                return Err("the replica never left the global table".to_owned());
            }
            if stays {
                regions.put(0, "busy", number((deadline - Instant::now()).as_millis())).await?;
            } else {
                sleep(Duration::from_millis(100)).await;
            }
        }
        regions.await_value(usize::from(!stays)..3, "last", number(1)).await
    })
}

pub(crate) fn isolated(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_global_table().await?;
        let before = regions.write_latency().await?;
        regions.cut(2, 0);
        regions.cut(2, 1);
        regions.put(2, "before-0", number(1)).await?;
        regions.put(2, "only away", number(1)).await?;
        regions.delete(2, "before-1").await?;
        for day in 1..=7 {
            regions.advance_one_day().await;
            // Delete on the first day, so that the tombstone must be kept for the remaining six days.
            if day == 1 {
                regions.delete(0, "before-0").await?;
            }
            regions.put(0, &format!("day {day}"), number(day)).await?;
            regions.await_value([1], &format!("day {day}"), number(day)).await?;
        }
        let meanwhile = regions.write_latency().await?;
        // Allow a higher write latency, because the leader may have moved to another node, which adds two network hops.
        if meanwhile > 3 * before {
            return Err(format!("a write takes {meanwhile:?} while a region is isolated, but took {before:?} before"));
        }
        regions.links.heal_all();
        regions.await_value(0..3, "only away", number(1)).await?;
        for day in 1..=7 {
            regions.await_value([2], &format!("day {day}"), number(day)).await?;
        }
        let items = regions.await_equal_items().await?;
        match ["before-0", "before-1"].into_iter().find(|deleted| items.contains_key(*deleted)) {
            Some(deleted) => Err(format!("deleted item {deleted} has reappeared")),
            None => Ok(()),
        }
    })
}

pub(crate) fn item_expires(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_global_table().await?;
        let time_to_live = json!({"TimeToLiveSpecification": {"Enabled": true, "AttributeName": "v"}});
        regions.send_until_ok(0, Operation::UpdateTimeToLive, time_to_live).await?;
        regions.clusters[1].jump(FIRST, -SIX_HOURS_MS);
        sleep(SYNC_TIME).await;
        let clock = regions.clusters[0].environment(FIRST).ok_or("the first node is down")?.clock;
        let soon = number((clock.wall_ms() / 1_000 + SYNC_TIME.as_secs()) as usize);
        regions.put(1, "expiring", soon.clone()).await?;
        regions.await_value(0..3, "expiring", soon).await?;
        regions.await_value(0..3, "expiring", Json::Null).await?;
        sleep(SYNC_TIME).await;
        let mut is_ttl_delete = Vec::new();
        for (region, name) in NAMES.iter().enumerate() {
            let removals = regions.removals(region).await?;
            let [removal] = &removals[..] else {
                return Err(format!("expected one REMOVE record in the stream of {name}, found {removals:?}"));
            };
            is_ttl_delete.push(removal.get("userIdentity").is_some());
        }
        if !matches!(is_ttl_delete[..], [true, false, _] | [_, false, true]) {
            return Err(format!("the wrong regions report the deletion as a TTL expiry: {is_ttl_delete:?}"));
        }
        Ok(())
    })
}

pub(crate) fn lost(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_global_table().await?;
        regions.cut(2, 1);
        regions.put(2, "last", number(1)).await?;
        regions.await_value([0], "last", number(1)).await?;
        regions.clusters[2].kill(FIRST);
        let delete = json!({"ReplicaUpdates": [{"Delete": {"RegionName": NAMES[2]}}]});
        regions.send_until_ok(0, Operation::UpdateTable, delete).await?;
        sleep(SYNC_TIME).await;
        for cluster in &regions.clusters[..2] {
            let node = cluster.node(FIRST).ok_or("the first node is down")?;
            let unlink = Change::Region(Box::new(RegionChange::Unlink { id: regions.clusters[2].site.region_id() }));
            node.change(unlink, node.deadline(SYNC_TIME)).await.map_err(|error| error.to_string())?;
        }
        regions.await_value([1], "last", number(1)).await
    })
}

pub(crate) fn tombstones(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_global_table().await?;
        let rows_before = regions.rows(1)?;
        regions.cut(2, 0);
        regions.cut(2, 1);
        regions.put(2, "before-0", number(1)).await?;
        sleep(Duration::from_secs(1)).await;
        for at in 0..INITIAL_ITEMS {
            regions.delete(0, &format!("before-{at}")).await?;
        }
        sleep(3 * SYNC_TIME).await;
        if regions.rows(1)? != rows_before {
            return Err("a tombstone was dropped before all regions had received it".to_owned());
        }
        regions.links.heal_all();
        // Keep writing, because a write makes a partition announce a new replication watermark (the time up to which it
        // has sent all writes).
        for _ in 0..20 {
            for (region, at) in (0..3).flat_map(|region| (0..8).map(move |at| (region, at))) {
                regions.put(region, &format!("later-{at}"), number(at)).await?;
            }
            sleep(SYNC_TIME).await;
            if regions.rows(1)? == rows_before - INITIAL_ITEMS + 8 {
                let items = regions.await_equal_items().await?;
                return if items.len() == 8 { Ok(()) } else { Err(format!("deleted items reappeared: {items:?}")) };
            }
        }
        Err(format!("tombstones were not dropped: {} rows remain, {rows_before} before", regions.rows(1)?))
    })
}

pub(crate) fn queue_overflow(seed: u64) -> ScenarioResult {
    let mut settings = with_partitions(1);
    settings.replica.mailbox_commands_max = 1;
    run_with_settings(seed, &settings, async |regions| {
        regions.create_global_table().await?;
        regions.cut(1, 2);
        // These items fit in one replication message, but are too large for the receiving partition to apply in one
        // command.
        for pk in 0..MERGE_ITEMS_MAX + 20 {
            regions.put(1, &pk.to_string(), number(1)).await?;
        }
        regions.put(1, "last", number(1)).await?;
        regions.links.heal_all();
        // Limit the wait, because each lost message halves the sender's congestion window. After minutes of retries,
        // the messages would be small enough for one command, and would no longer overflow the queue.
        let arrived = timeout(2 * SYNC_TIME, regions.await_value([2], "last", number(1))).await;
        arrived.map_err(|_| "replication stalled on a message that overflows the partition's queue".to_owned())?
    })
}

pub(crate) fn catches_up(seed: u64) -> ScenarioResult {
    const PKS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    run_with_settings(seed, &with_partitions(1), async |regions| {
        regions.create_table().await?;
        let large = json!({"S": "x".repeat(150_000)});
        for pk in PKS {
            regions.put(0, pk, large.clone()).await?;
        }
        regions.create_replicas().await?;
        regions.await_replication().await?;
        for pk in PKS {
            regions.await_value(1..3, pk, large.clone()).await?;
        }

        // All items arrive in one message, which the second region can apply only in part, because transactions lock
        // two of the items. One stays locked longer than the other.
        let receiver = &regions.clusters[1];
        let table = regions.table(1)?;
        for pk in ["b", "e"] {
            abandon_intent(receiver, location_of(table, pk), (table, pk)).await;
            sleep(Duration::from_secs(1)).await;
        }
        regions.cut(0, 2);
        let puts = PKS.map(|pk| json!({"Put": {"TableName": "table", "Item": {"pk": {"S": pk}, "v": number(1)}}}));
        let transaction = (Operation::TransactWriteItems, json!({"TransactItems": puts}));
        regions.retry_until(0, transaction, |status, _| (status == 200).then_some(())).await?;
        for pk in PKS {
            regions.await_value([1], pk, number(1)).await?;
        }
        sleep(SYNC_TIME).await;
        let behind = backlog(&regions.clusters[0], "regions");
        if behind.count != PKS.len() as u64 || behind.oldest_ms.is_none() {
            return Err(format!("one region is missing {} changes, but the reported backlog is {behind:?}", PKS.len()));
        }
        regions.links.heal_all();
        regions.await_replication().await?;
        check_drained_after_transfers(&regions.clusters[0], regions.table(0)?).await.map_or(Ok(()), Err)?;
        regions.await_equal_items().await.map(drop)
    })
}

pub(crate) fn go_idle(seed: u64) -> ScenarioResult {
    run_with_settings(seed, &with_partitions(1), async |regions| {
        regions.create_global_table().await?;
        let write_everywhere = async || {
            for region in 0..3 {
                regions.put(region, "before-0", number(region)).await?;
            }
            Ok::<(), String>(())
        };
        // These writes make each region announce its replication watermark (the time up to which it has sent all
        // writes) immediately, and then not again for a while.
        write_everywhere().await?;
        sleep(Duration::from_secs(2)).await;
        regions.delete(0, "before-1").await?;
        // A watermark lags by one write: saving the progress of one write raises the lower bound of new versions, and
        // the next write reports that bound.
        for _ in 0..2 {
            sleep(Duration::from_secs(2)).await;
            write_everywhere().await?;
        }
        sleep(4 * SYNC_TIME).await;
        let rows = [regions.rows(0)?, regions.rows(1)?, regions.rows(2)?];
        if rows == [INITIAL_ITEMS - 1; 3] { Ok(()) } else { Err(format!("{rows:?} of {INITIAL_ITEMS} rows are left")) }
    })
}
