//! Schedules for regions: troubles after which it is known what every region has to have.

pub(crate) mod anti_entropy;
pub(crate) mod divergence;
pub(crate) mod two_regions;

use super::{BEFORE, HOURS_MS, NAMES, Regions, play_with, play_with_settings};
use crate::{
    faults::heal,
    replicas::rows_of,
    schedules::{
        Played,
        asking::number,
        consumers::{backlog, unrest, unrest_after_hand_overs, with_partitions},
        sweep::{abandon, place},
    },
};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::{Change, RegionChange};
use stator_environment::{DiskError, Family};
use stator_item::{NodeId, TableId};
use stator_jobs::AllSettings;
use stator_partition::regions::MERGE_ITEMS_MAX;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Every node has met every region in that time, though a message is lost, and has tried to send what it has.
const A_WHILE: Duration = Duration::from_secs(15);
const FIRST: NodeId = NodeId(1);
const DAY_MS: i64 = 24 * 3_600_000;

impl Regions {
    /// Asks until the region has done it to the table.
    async fn done(&self, region: usize, operation: Operation, mut body: Json) -> Result<(), String> {
        body["TableName"] = "table".into();
        self.until(region, (operation, body), |status, _| (status == 200).then_some(())).await
    }

    async fn put(&self, region: usize, pk: &str, value: Json) -> Result<(), String> {
        self.done(region, Operation::PutItem, json!({"Item": {"pk": {"S": pk}, "v": value}})).await
    }

    /// Waits until these regions have the item so.
    async fn have(&self, regions: impl IntoIterator<Item = usize>, pk: &str, value: Json) -> Result<(), String> {
        for region in regions {
            let get = json!({"TableName": "table", "Key": {"pk": {"S": pk}}, "ConsistentRead": true});
            let is_so = |status: u16, said: &Json| (status == 200 && said["Item"]["v"] == value).then_some(());
            self.until(region, (Operation::GetItem, get), is_so).await.map_err(|error| format!("{pk}: {error}"))?;
        }
        Ok(())
    }

    fn cut(&self, one: usize, other: usize) {
        self.lines.cut(self.clusters[one].place.region_id(), self.clusters[other].place.region_id());
    }

    async fn delete(&self, region: usize, pk: &str) -> Result<(), String> {
        self.done(region, Operation::DeleteItem, json!({"Key": {"pk": {"S": pk}}})).await
    }

    fn table(&self, region: usize) -> Result<TableId, String> {
        let catalog = self.clusters[region].newest_catalog();
        Ok(catalog.and_then(|catalog| Some(catalog.table("table")?.id)).ok_or("it has no table")?)
    }

    /// Items and tombstones of the table, as the first node of a region stores them.
    fn rows(&self, region: usize) -> Result<usize, String> {
        let (cluster, table) = (&self.clusters[region], self.table(region)?);
        Ok(rows_of(&*cluster.rows(FIRST).ok_or("it has no disk")?, Family::Items, &[table.0]).len())
    }

    /// The median time of a write in the first region.
    async fn write_time(&self) -> Result<Duration, String> {
        let mut times = Vec::new();
        for value in 0..21 {
            let begun = Instant::now();
            self.put(0, "timed", number(value)).await?;
            times.push(begun.elapsed());
        }
        times.sort_unstable();
        Ok(times[times.len() / 2])
    }

    /// A day goes by at once. Nodes start anew, as they do not believe a clock that jumps while they run.
    async fn pass_a_day(&self) {
        for cluster in &self.clusters {
            for node in cluster.nodes() {
                cluster.kill(node);
                cluster.jump(node, DAY_MS);
            }
            heal(cluster);
        }
        sleep(A_WHILE).await;
    }

    /// The records of deletions in a region's stream of the table.
    async fn removals(&self, region: usize) -> Result<Vec<Json>, String> {
        let ask = |operation, body| {
            self.until(region, (operation, body), |status, said| (status == 200).then(|| said.clone()))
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

    /// Waits until all regions have all that was written, and the senders know it.
    async fn come_to_rest(&self) -> Result<(), String> {
        for cluster in &self.clusters {
            unrest(cluster).await.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    async fn make_global_table(&self) -> Result<(), String> {
        self.make_table().await?;
        self.make_replicas().await?;
        sleep(A_WHILE).await;
        Ok(())
    }
}

pub(crate) fn ahead(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        regions.clusters[1].jump(FIRST, HOURS_MS);
        // Its partitions' own time stays ahead when its clock is set right.
        for pk in ["ahead", "set right"] {
            regions.cut(1, 0);
            regions.cut(1, 2);
            regions.put(1, pk, number(1)).await?;
            // Simulated clocks begin with their machines, and so are seconds apart anyway.
            sleep(A_WHILE).await;
            regions.put(0, pk, number(2)).await?;
            regions.lines.mend_all();
            regions.have(0..3, pk, number(2)).await?;
            regions.clusters[1].set_clocks_right();
        }
        Ok(())
    })
}

pub(crate) fn hindered(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        let receiver = &regions.clusters[1];
        receiver.fail_disk(FIRST, &DiskError::Full { action: "write" });
        regions.put(0, "full disk", number(1)).await?;
        regions.have([2], "full disk", number(1)).await?;
        sleep(A_WHILE).await;
        receiver.kill(FIRST);
        receiver.start(FIRST).await?;
        regions.have([1], "full disk", number(1)).await?;

        regions.lines.upgrade(regions.clusters[0].place.region_id());
        regions.put(0, "upgraded", number(1)).await?;
        sleep(A_WHILE).await;
        regions.have([1], "upgraded", Json::Null).await?;
        regions.lines.mend_all();
        regions.have(0..3, "upgraded", number(1)).await?;

        let fitting = regions.equal_items().await?;
        regions.cut(1, 0);
        regions.cut(1, 2);
        regions.add_index(1).await?;
        regions.put(0, "unfit", json!({"S": "text"})).await?;
        sleep(A_WHILE).await;
        regions.lines.mend_all();
        regions.have(0..3, "unfit", json!({"S": "text"})).await?;
        regions.equal_settings(&fitting).await?;

        regions.cut(1, 0);
        regions.cut(1, 2);
        regions.done(1, Operation::UpdateTable, json!({"OnDemandThroughput": {"MaxWriteRequestUnits": 1}})).await?;
        // More units than the receiver has in all the time for which it is waited.
        let values = json!({":one": number(1), ":text": {"S": "x".repeat(300_000)}});
        let keys = ["a", "b", "c", "d"];
        for pk in keys.iter().chain(&keys) {
            let add = json!({"Key": {"pk": {"S": pk}}, "UpdateExpression": "ADD v :one SET t = :text", "ExpressionAttributeValues": values});
            regions.done(2, Operation::UpdateItem, add).await?;
        }
        regions.lines.mend_all();
        for pk in keys {
            regions.have(0..3, pk, number(2)).await?;
        }
        Ok(())
    })
}

pub(crate) fn comes_and_goes(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_table().await?;
        let write = async {
            for at in 0..BEFORE {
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
        tokio::try_join!(regions.make_replicas(), write, kill)?;
        for at in 0..BEFORE {
            regions.have(0..3, &format!("before-{at}"), number(1)).await?;
        }

        sleep(A_WHILE).await;
        regions.cut(1, 0);
        regions.cut(1, 2);
        regions.put(1, "late", number(1)).await?;
        regions.done(0, Operation::DeleteTable, json!({})).await?;
        sleep(A_WHILE).await;
        regions.lines.mend_all();
        regions.make_table().await?;
        regions.have([2], "late", number(1)).await?;
        sleep(A_WHILE).await;
        regions.have([0], "late", Json::Null).await?;
        regions.have(1..3, "before-0", number(1)).await
    })
}

pub(crate) fn leaves(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        let is_global = || {
            let catalog = regions.clusters[0].newest_catalog().unwrap_or_default();
            catalog.table("table").is_some_and(|table| catalog.regions().table(table.id).is_some())
        };
        regions.done(0, Operation::UpdateTable, json!({"DisassociationProtectionEnabled": false})).await?;
        sleep(A_WHILE).await;
        regions.cut(0, 2);
        // Only one partition has something left to send.
        regions.put(0, "last", number(1)).await?;
        let stays = seed % 2 == 1;
        if stays {
            let leave = json!({"RegionName": NAMES[0], "DisassociationMode": "WAIT_FOR_REPLICATION"});
            regions.done(0, Operation::UpdateTable, json!({"ReplicaUpdates": [{"Disassociate": leave}]})).await?;
        } else {
            regions.done(0, Operation::DeleteTable, json!({})).await?;
        }
        sleep(A_WHILE).await;
        if !is_global() {
            return Err("a replica has left while a region lacks its last write".to_owned());
        }
        regions.lines.mend_all();
        let by = Instant::now() + 4 * A_WHILE;
        while is_global() {
            if Instant::now() > by {
                return Err("a replica never leaves".to_owned());
            }
            if stays {
                regions.put(0, "busy", number((by - Instant::now()).as_millis())).await?;
            } else {
                sleep(Duration::from_millis(100)).await;
            }
        }
        regions.have(usize::from(!stays)..3, "last", number(1)).await
    })
}

pub(crate) fn away(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        let before = regions.write_time().await?;
        regions.cut(2, 0);
        regions.cut(2, 1);
        regions.put(2, "before-0", number(1)).await?;
        regions.put(2, "only away", number(1)).await?;
        regions.delete(2, "before-1").await?;
        for day in 1..=7 {
            regions.pass_a_day().await;
            // On the first day, so that the tombstone has to outlast the others.
            if day == 1 {
                regions.delete(0, "before-0").await?;
            }
            regions.put(0, &format!("day {day}"), number(day)).await?;
            regions.have([1], &format!("day {day}"), number(day)).await?;
        }
        let meanwhile = regions.write_time().await?;
        // Another node may lead by now, which costs two messages more.
        if meanwhile > 3 * before {
            return Err(format!("a write takes {meanwhile:?} while a region is away, and took {before:?}"));
        }
        regions.lines.mend_all();
        regions.have(0..3, "only away", number(1)).await?;
        for day in 1..=7 {
            regions.have([2], &format!("day {day}"), number(day)).await?;
        }
        let items = regions.equal_items().await?;
        match ["before-0", "before-1"].into_iter().find(|deleted| items.contains_key(*deleted)) {
            Some(deleted) => Err(format!("{deleted} was deleted, and is back")),
            None => Ok(()),
        }
    })
}

pub(crate) fn expires(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        let time_to_live = json!({"TimeToLiveSpecification": {"Enabled": true, "AttributeName": "v"}});
        regions.done(0, Operation::UpdateTimeToLive, time_to_live).await?;
        regions.clusters[1].jump(FIRST, -HOURS_MS);
        sleep(A_WHILE).await;
        let clock = regions.clusters[0].environment(FIRST).ok_or("the first node is down")?.clock;
        let soon = number((clock.wall_ms() / 1_000 + A_WHILE.as_secs()) as usize);
        regions.put(1, "expiring", soon.clone()).await?;
        regions.have(0..3, "expiring", soon).await?;
        regions.have(0..3, "expiring", Json::Null).await?;
        sleep(A_WHILE).await;
        let mut has_noticed = Vec::new();
        for (region, name) in NAMES.iter().enumerate() {
            let removals = regions.removals(region).await?;
            let [removal] = &removals[..] else { return Err(format!("the stream of {name} has {removals:?}")) };
            has_noticed.push(removal.get("userIdentity").is_some());
        }
        if !matches!(has_noticed[..], [true, false, _] | [_, false, true]) {
            return Err(format!("the regions that say that they expired the item: {has_noticed:?}"));
        }
        Ok(())
    })
}

pub(crate) fn lost(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        regions.cut(2, 1);
        regions.put(2, "last", number(1)).await?;
        regions.have([0], "last", number(1)).await?;
        regions.clusters[2].kill(FIRST);
        let delete = json!({"ReplicaUpdates": [{"Delete": {"RegionName": NAMES[2]}}]});
        regions.done(0, Operation::UpdateTable, delete).await?;
        sleep(A_WHILE).await;
        for cluster in &regions.clusters[..2] {
            let node = cluster.node(FIRST).ok_or("the first node is down")?;
            let unlink = Change::Region(Box::new(RegionChange::Unlink { id: regions.clusters[2].place.region_id() }));
            node.change(unlink, node.deadline(A_WHILE)).await.map_err(|error| error.to_string())?;
        }
        regions.have([1], "last", number(1)).await
    })
}

pub(crate) fn tombstones(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        let standing = regions.rows(1)?;
        regions.cut(2, 0);
        regions.cut(2, 1);
        regions.put(2, "before-0", number(1)).await?;
        sleep(Duration::from_secs(1)).await;
        for at in 0..BEFORE {
            regions.delete(0, &format!("before-{at}")).await?;
        }
        sleep(3 * A_WHILE).await;
        if regions.rows(1)? != standing {
            return Err("a tombstone has gone that a region does not have yet".to_owned());
        }
        regions.lines.mend_all();
        // A partition says that nothing older will come when it is written to.
        for _ in 0..20 {
            for (region, at) in (0..3).flat_map(|region| (0..8).map(move |at| (region, at))) {
                regions.put(region, &format!("later-{at}"), number(at)).await?;
            }
            sleep(A_WHILE).await;
            if regions.rows(1)? == standing - BEFORE + 8 {
                let items = regions.equal_items().await?;
                return if items.len() == 8 { Ok(()) } else { Err(format!("what was deleted is back: {items:?}")) };
            }
        }
        Err(format!("tombstones stay: {} rows, of {standing} before", regions.rows(1)?))
    })
}

pub(crate) fn overflows(seed: u64) -> Played {
    let mut settings = AllSettings::default();
    settings.replica.mailbox_commands_max = 1;
    play_with_settings(seed, &settings, async |regions| {
        regions.make_global_table().await?;
        regions.cut(1, 2);
        // They fit in one message, but not in one command.
        for pk in 0..MERGE_ITEMS_MAX + 20 {
            regions.put(1, &pk.to_string(), number(1)).await?;
        }
        regions.put(1, "last", number(1)).await?;
        regions.lines.mend_all();
        regions.have([2], "last", number(1)).await
    })
}

pub(crate) fn catches_up(seed: u64) -> Played {
    const PKS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    play_with_settings(seed, &with_partitions(1), async |regions| {
        regions.make_table().await?;
        let large = json!({"S": "x".repeat(150_000)});
        for pk in PKS {
            regions.put(0, pk, large.clone()).await?;
        }
        regions.make_replicas().await?;
        regions.come_to_rest().await?;
        for pk in PKS {
            regions.have(1..3, pk, large.clone()).await?;
        }

        // All items come in one message, of which the second region can take only some. One is held for longer than the other.
        let receiver = &regions.clusters[1];
        let table = regions.table(1)?;
        for pk in ["b", "e"] {
            abandon(receiver, place(table, pk), (table, pk)).await;
            sleep(Duration::from_secs(1)).await;
        }
        regions.cut(0, 2);
        let puts = PKS.map(|pk| json!({"Put": {"TableName": "table", "Item": {"pk": {"S": pk}, "v": number(1)}}}));
        let transaction = (Operation::TransactWriteItems, json!({"TransactItems": puts}));
        regions.until(0, transaction, |status, _| (status == 200).then_some(())).await?;
        for pk in PKS {
            regions.have([1], pk, number(1)).await?;
        }
        sleep(A_WHILE).await;
        let behind = backlog(&regions.clusters[0], "regions");
        if behind.count != PKS.len() as u64 || behind.oldest_ms.is_none() {
            return Err(format!("one region lacks {} changes, and {behind:?} is said to wait", PKS.len()));
        }
        regions.lines.mend_all();
        regions.come_to_rest().await?;
        unrest_after_hand_overs(&regions.clusters[0], regions.table(0)?).await.map_or(Ok(()), Err)?;
        regions.equal_items().await.map(drop)
    })
}

pub(crate) fn fall_silent(seed: u64) -> Played {
    play_with_settings(seed, &with_partitions(1), async |regions| {
        regions.make_global_table().await?;
        let write_everywhere = async || {
            for region in 0..3 {
                regions.put(region, "before-0", number(region)).await?;
            }
            Ok::<(), String>(())
        };
        // Watermarks are told at once, and then not for a while.
        write_everywhere().await?;
        sleep(Duration::from_secs(2)).await;
        regions.delete(0, "before-1").await?;
        sleep(Duration::from_secs(3)).await;
        write_everywhere().await?;
        sleep(4 * A_WHILE).await;
        let rows = [regions.rows(0)?, regions.rows(1)?, regions.rows(2)?];
        if rows == [BEFORE - 1; 3] { Ok(()) } else { Err(format!("of {BEFORE} rows {rows:?} are left")) }
    })
}
