//! A table in several regions, written in all of them while lines are cut, nodes die and clocks are wrong. Healed and quiet, every region
//! has the same items, and what only one region writes is as that one left it.

pub(crate) mod anti_entropy;
pub(crate) mod neighbour;
pub(crate) mod troubles;

use crate::{
    client::{LOOK_EVERY, LOOKS_MAX, ask, until},
    cluster::{Cluster, Place},
    lines::Lines,
    network::{Weather, Wires},
    run::runtime,
    schedules::Played,
    world::World,
};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::{Change, Introduction, LinkedRegion, RegionChange};
use stator_item::NodeId;
use stator_jobs::AllSettings;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

pub(crate) const NAMES: [&str; 3] = ["us-east-1", "eu-west-1", "ap-south-1"];
/// How long clients work, in simulated time.
const WORK: Duration = Duration::from_secs(20);
/// Keys that every region writes, and keys of each region alone.
const SHARED: u64 = 3;
const OWN: u64 = 2;
/// Items that are there before the table has replicas.
const BEFORE: usize = 30;

/// By how much a clock is ahead that is very wrong.
const HOURS_MS: i64 = 6 * 3_600_000;

pub(crate) struct Regions {
    pub clusters: Vec<Arc<Cluster>>,
    pub lines: Arc<Lines>,
}

/// Of the first region, the second or the third.
pub(crate) fn place(region: usize, lines: &Arc<Lines>) -> Place {
    Place { cluster_id: (region as u128 + 1) << 96 | 7, region: NAMES[region], lines: lines.clone() }
}

impl Regions {
    /// Linked clusters, the first of three nodes, the others of one.
    async fn grow(seed: u64, settings: &AllSettings) -> Result<Regions, String> {
        let lines = Lines::new(World::new(seed, false));
        let mut clusters = Vec::new();
        for region in 0..NAMES.len() {
            let world = World::new(seed + ((region as u64 + 1) << 32), false);
            let wires = Wires::new(world.clone(), Weather::default());
            let mut settings = settings.clone();
            // What is needed no more goes while there is still something to go wrong.
            settings.consumers.tombstones_look_every = Duration::from_secs(1);
            let cluster = Cluster::at(place(region, &lines), world, wires, settings, Duration::from_secs(5));
            for _ in 0..if clusters.is_empty() { 3 } else { 1 } {
                cluster.add(1.0).await?;
            }
            clusters.push(cluster);
        }
        let regions = Regions { clusters, lines };
        regions.link().await?;
        Ok(regions)
    }

    pub async fn link(&self) -> Result<(), String> {
        let linked = self.clusters.iter().map(|cluster| LinkedRegion {
            id: cluster.place.region_id(),
            cluster_id: cluster.place.cluster_id,
            name: cluster.place.region.to_owned(),
            authority_pem: "a certificate".to_owned(),
            authority_version: 0,
            contacts: vec!["somewhere:1".to_owned()],
            linked_ms: 0,
        });
        let linked: Vec<LinkedRegion> = linked.collect();
        for cluster in &self.clusters {
            let regions = linked.iter().filter(|region| region.id != cluster.place.region_id()).cloned().collect();
            let account_id = "000000000000".to_owned();
            let link = RegionChange::Link { regions, account_id, by: Introduction::Operator };
            let node = cluster.node(NodeId(1)).ok_or("the first node is down")?;
            let change = Change::Region(Box::new(link));
            node.change(change, node.deadline(Duration::from_secs(30))).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Asks a region's nodes one after the other until one says what is wanted.
    async fn until<T>(
        &self,
        region: usize,
        request: (Operation, Json),
        wanted: impl Fn(u16, &Json) -> Option<T>,
    ) -> Result<T, String> {
        until(&self.clusters[region], request, wanted).await
    }

    /// Makes the table in the first region, with some items.
    async fn make_table(&self) -> Result<(), String> {
        let body = json!({
            "TableName": "table", "BillingMode": "PAY_PER_REQUEST",
            "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
            "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
        });
        let is_done = |status: u16, _: &Json| (status == 200).then_some(());
        self.until(0, (Operation::CreateTable, body), is_done).await?;
        for number in 0..BEFORE {
            let item = json!({"pk": {"S": format!("before-{number}")}, "v": {"N": "0"}});
            self.until(0, (Operation::PutItem, json!({"TableName": "table", "Item": item})), is_done).await?;
        }
        Ok(())
    }

    /// Gives it a replica in each of the other regions.
    async fn make_replicas(&self) -> Result<(), String> {
        for name in &NAMES[1..] {
            self.begin_replica("table", name).await?;
            self.await_replica("table", name).await?;
        }
        Ok(())
    }

    /// Asks the first region for a replica in another.
    pub async fn begin_replica(&self, table: &str, region: &str) -> Result<(), String> {
        // The answer to an attempt that has made it may be lost.
        let is_done =
            |status: u16, said: &Json| (status == 200 || said.to_string().contains("already existed")).then_some(());
        let create = json!({"TableName": table, "ReplicaUpdates": [{"Create": {"RegionName": region}}]});
        self.until(0, (Operation::UpdateTable, create), is_done).await
    }

    pub async fn await_replica(&self, table: &str, region: &str) -> Result<(), String> {
        let is_active = |_: u16, said: &Json| {
            let replicas = said["Table"]["Replicas"].as_array()?;
            let replica = replicas.iter().find(|replica| replica["RegionName"] == region)?;
            (replica["ReplicaStatus"] == "ACTIVE" && said["Table"]["TableStatus"] == "ACTIVE").then_some(())
        };
        self.until(0, (Operation::DescribeTable, json!({"TableName": table})), is_active).await
    }

    /// One client of a region. Returns how it left the keys that nobody else writes, as far as it is sure of that; 0: without an item.
    async fn work(&self, region: usize, seed: u64) -> BTreeMap<String, u64> {
        let world = World::new(seed, false);
        let (mut left, mut number) = (BTreeMap::new(), 0);
        let until = tokio::time::Instant::now() + WORK;
        while tokio::time::Instant::now() < until {
            number += 1;
            let (at, kind, node, wait) =
                world.throw(|dice| (dice.below(SHARED + OWN), dice.below(10), dice.below(3), dice.below(400)));
            let is_own = at >= SHARED;
            let pk = if is_own { format!("{region}-{at}") } else { format!("shared-{at}") };
            let key = json!({"pk": {"S": pk}});
            let value = json!({"N": number.to_string()});
            let (operation, body, leaves) = match kind {
                0..=5 => {
                    let item = json!({"pk": {"S": pk}, "v": value});
                    (Operation::PutItem, json!({"TableName": "table", "Item": item}), number)
                }
                6 => {
                    let put = json!({"Put": {"TableName": "table", "Item": {"pk": {"S": pk}, "v": value}}});
                    let also = json!({"Put": {"TableName": "table", "Item": {"pk": {"S": "shared-also"}, "v": value}}});
                    (Operation::TransactWriteItems, json!({"TransactItems": [put, also]}), number)
                }
                _ => (Operation::DeleteItem, json!({"TableName": "table", "Key": key}), 0),
            };
            let said = ask(&self.clusters[region], node as usize, operation, &body).await;
            if is_own {
                match said {
                    Some((200, _)) => drop(left.insert(pk, Some(leaves))),
                    // It was refused, and has changed nothing.
                    Some((400, _)) => {}
                    // It may have its effect, even later.
                    _ => drop(left.insert(pk, None)),
                }
            }
            tokio::time::sleep(Duration::from_millis(wait)).await;
        }
        left.into_iter().filter_map(|(pk, value)| Some((pk, value?))).collect()
    }

    /// Cuts lines, kills nodes and sets clocks wrong while clients work.
    async fn torment(&self, seed: u64) {
        let world = World::new(seed ^ 0xfa11, false);
        let until = tokio::time::Instant::now() + WORK;
        while tokio::time::Instant::now() < until {
            let (kind, region, other, wait) =
                world.throw(|dice| (dice.below(5), dice.below(3) as usize, dice.below(3) as usize, dice.below(3_000)));
            let (one, two) = (&self.clusters[region], &self.clusters[other]);
            match kind {
                0 if region != other => self.lines.cut(one.place.region_id(), two.place.region_id()),
                1 => self.lines.mend_all(),
                2 => {
                    let node = one.nodes()[other % one.nodes().len()];
                    one.kill(node);
                    drop(one.launch(node));
                }
                3 if other == 0 => one.nodes().into_iter().for_each(|node| one.jump(node, HOURS_MS)),
                _ => one.nodes().into_iter().for_each(|node| one.jump(node, (wait as i64 - 1_500) * 2)),
            }
            tokio::time::sleep(Duration::from_millis(500 + wait)).await;
        }
        self.lines.mend_all();
        // In the other half of the seeds regions have to become equal by clocks that stay wrong.
        if seed.is_multiple_of(2) {
            self.clusters.iter().for_each(|cluster| cluster.set_clocks_right());
        }
    }

    async fn add_index(&self, region: usize) -> Result<(), String> {
        let index = json!({"Create": {
            "IndexName": "by-value",
            "KeySchema": [{"AttributeName": "v", "KeyType": "HASH"}],
            "Projection": {"ProjectionType": "ALL"},
        }});
        let attributes = json!([{"AttributeName": "v", "AttributeType": "N"}]);
        let add =
            json!({"TableName": "table", "AttributeDefinitions": attributes, "GlobalSecondaryIndexUpdates": [index]});
        let is_there = |status: u16, said: &Json| {
            let is_known = said["message"].as_str().is_some_and(|text| text.contains("Duplicate index name"));
            (status == 200 || is_known).then_some(())
        };
        self.until(region, (Operation::UpdateTable, add), is_there).await
    }

    /// Changes settings of the table in some of its regions.
    async fn set(&self, seed: u64) -> Result<(), String> {
        let world = World::new(seed ^ 0x5e7, false);
        let is_done = |status: u16, _: &Json| (status == 200).then_some(());
        let region = || world.throw(|dice| dice.below(3)) as usize;
        self.add_index(region()).await?;
        for class in ["STANDARD_INFREQUENT_ACCESS", "STANDARD", "STANDARD_INFREQUENT_ACCESS"] {
            let update = json!({"TableName": "table", "TableClass": class});
            self.until(region(), (Operation::UpdateTable, update), is_done).await?;
        }
        Ok(())
    }

    /// Waits until the table is the same in all regions, and its index has all items there.
    async fn equal_settings(&self, items: &BTreeMap<String, u64>) -> Result<(), String> {
        let class = |status: u16, said: &Json| {
            let table = &said["Table"];
            let is_settled = table["TableStatus"] == "ACTIVE"
                && table["GlobalSecondaryIndexes"]
                    .as_array()
                    .is_some_and(|indexes| indexes[0]["IndexStatus"] == "ACTIVE");
            // One that was never changed is not shown.
            let class = table["TableClassSummary"]["TableClass"].as_str().unwrap_or("STANDARD");
            (status == 200 && is_settled).then(|| class.to_owned())
        };
        let mut classes = Vec::new();
        for _ in 0..LOOKS_MAX {
            classes.clear();
            for region in 0..self.clusters.len() {
                let describe = (Operation::DescribeTable, json!({"TableName": "table"}));
                classes.push(self.until(region, describe, class).await?);
            }
            if classes.iter().all(|class| *class == classes[0]) {
                break;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        if classes.iter().any(|class| *class != classes[0]) {
            return Err(format!("the regions keep different classes: {classes:?}"));
        }
        for region in 0..self.clusters.len() {
            let scan = json!({"TableName": "table", "IndexName": "by-value", "Select": "COUNT"});
            let has_all = |_: u16, said: &Json| (said["Count"] == items.len()).then_some(());
            self.until(region, (Operation::Scan, scan), has_all).await?;
        }
        Ok(())
    }

    async fn items(&self, region: usize) -> Result<BTreeMap<String, u64>, String> {
        let scan = json!({"TableName": "table", "ConsistentRead": true});
        let items = |status: u16, said: &Json| {
            let items = said["Items"].as_array().filter(|_| status == 200)?;
            let of = |item: &Json| Some((item["pk"]["S"].as_str()?.to_owned(), item["v"]["N"].as_str()?.parse().ok()?));
            items.iter().map(of).collect::<Option<BTreeMap<_, _>>>()
        };
        self.until(region, (Operation::Scan, scan), items).await
    }

    /// The items of all regions, once they are equal.
    async fn equal_items(&self) -> Result<BTreeMap<String, u64>, String> {
        let mut found = Vec::new();
        for _ in 0..LOOKS_MAX {
            found.clear();
            for region in 0..self.clusters.len() {
                found.push(self.items(region).await?);
            }
            if found.iter().all(|items| *items == found[0]) {
                return Ok(found.remove(0));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(format!("the regions never become equal: {found:?}"))
    }
}

/// Runs a seed, and looks whether everything is as it must be.
async fn unfold(
    seed: u64,
    settings: &AllSettings,
    judge: impl AsyncFnOnce(&Regions) -> Result<(), String>,
) -> Result<(), String> {
    let regions = Regions::grow(seed, settings).await?;
    let judged = judge(&regions).await;
    let panics = regions.clusters.iter().flat_map(|cluster| cluster.world.panics()).next();
    regions.clusters.iter().for_each(|cluster| cluster.dissolve());
    panics.map_or(judged, Err)
}

async fn judge(regions: &Regions, seed: u64) -> Result<(), String> {
    regions.make_table().await?;
    regions.make_replicas().await?;
    if regions.equal_items().await?.len() != BEFORE {
        return Err("a replica lacks what was there before it".to_owned());
    }
    let (one, two, three, (), set) = tokio::join!(
        regions.work(0, seed * 10 + 1),
        regions.work(1, seed * 10 + 2),
        regions.work(2, seed * 10 + 3),
        regions.torment(seed),
        regions.set(seed),
    );
    set?;
    let items = regions.equal_items().await?;
    regions.equal_settings(&items).await?;
    anti_entropy::await_passes(regions, "table").await?;
    let left: Vec<(String, u64)> = [one, two, three].into_iter().flatten().collect();
    if left.is_empty() {
        return Err("no client is sure of anything: nothing is known".to_owned());
    }
    for (pk, value) in left {
        let found = items.get(&pk).copied().unwrap_or(0);
        if found != value {
            return Err(format!("{pk} is {found} everywhere, and its own region left it as {value}"));
        }
    }
    Ok(())
}

/// The seed's run as a schedule.
pub fn play(seed: u64) -> Played {
    play_with(seed, async |regions| judge(regions, seed).await)
}

fn play_with(seed: u64, judge: impl AsyncFnOnce(&Regions) -> Result<(), String>) -> Played {
    play_with_settings(seed, &AllSettings::default(), judge)
}

fn play_with_settings(
    seed: u64,
    settings: &AllSettings,
    judge: impl AsyncFnOnce(&Regions) -> Result<(), String>,
) -> Played {
    let judge =
        async |regions: &Regions| judge(regions).await.and_then(|()| anti_entropy::check_no_differences(regions));
    Played { moments: 1, broken: runtime(seed).block_on(unfold(seed, settings, judge)).err().into_iter().collect() }
}
