//! Schedules for regions: troubles after which it is known what every region has to have.

use super::{BEFORE, HOURS_MS, NAMES, Regions, play_with};
use crate::schedules::Played;
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::{Change, RegionChange};
use stator_environment::DiskError;
use stator_item::NodeId;
use std::time::Duration;
use tokio::time::sleep;

/// Every node has met every region in that time, though a message is lost, and has tried to send what it has.
const A_WHILE: Duration = Duration::from_secs(15);
const FIRST: NodeId = NodeId(1);

fn number(value: usize) -> Json {
    json!({"N": value.to_string()})
}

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
