//! Simulates a global table that is written in all its regions while links are cut, nodes crash and clocks are wrong.
//! After the faults heal and writes stop, all regions must have the same items, and a key that only one region writes
//! must have that region's last value.

pub(crate) mod anti_entropy;
pub(crate) mod faults;
pub(crate) mod remote_region;
pub mod strong;

use crate::{
    client::{POLL_INTERVAL, POLLS_MAX, ask, retry_until},
    cluster::{Cluster, Site},
    links::RegionLinks,
    network::{NetworkConditions, SimulatedNetwork},
    scenarios::ScenarioResult,
    world::{World, runtime},
};
use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_catalog::{Change, LinkOrigin, LinkedRegion, RegionChange};
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

pub(crate) const NAMES: [&str; 3] = ["us-east-1", "eu-west-1", "ap-south-1"];
/// How long the clients run, in simulated time.
const RUN_TIME: Duration = Duration::from_secs(20);
/// Number of keys that all regions write. `OWN_KEYS` is the number of keys that only one region writes.
const SHARED_KEYS: u64 = 3;
const OWN_KEYS: u64 = 2;
/// Number of items that are written before the table gets replicas.
const INITIAL_ITEMS: usize = 30;

/// Offset of a clock that is far ahead: six hours, in milliseconds.
const SIX_HOURS_MS: i64 = 6 * 3_600_000;

pub(crate) struct Regions {
    pub clusters: Vec<Arc<Cluster>>,
    pub links: Arc<RegionLinks>,
}

/// Returns the identity of the region with index 0, 1 or 2.
pub(crate) fn region_site(region: usize, links: &Arc<RegionLinks>) -> Site {
    Site { cluster_id: (region as u128 + 1) << 96 | 7, region: NAMES[region], links: links.clone() }
}

impl Regions {
    /// Starts and links three clusters. The first has three nodes, and the others have one node each.
    async fn start(seed: u64, settings: &AllSettings) -> Result<Regions, String> {
        let links = RegionLinks::new(World::new(seed, false));
        let mut clusters = Vec::new();
        for region in 0..NAMES.len() {
            let world = World::new(seed + ((region as u64 + 1) << 32), false);
            let network = SimulatedNetwork::new(world.clone(), NetworkConditions::default());
            let cluster =
                Cluster::at_site(region_site(region, &links), world, network, settings.clone(), Duration::from_secs(5));
            for _ in 0..if clusters.is_empty() { 3 } else { 1 } {
                cluster.add(1.0).await?;
            }
            clusters.push(cluster);
        }
        let regions = Regions { clusters, links };
        regions.link().await?;
        Ok(regions)
    }

    pub async fn link(&self) -> Result<(), String> {
        let linked = self.clusters.iter().map(|cluster| LinkedRegion {
            id: cluster.site.region_id(),
            cluster_id: cluster.site.cluster_id,
            name: cluster.site.region.to_owned(),
            ca_pem: "a certificate".to_owned(),
            ca_version: 0,
            contacts: vec!["somewhere:1".to_owned()],
            linked_ms: 0,
        });
        let linked: Vec<LinkedRegion> = linked.collect();
        for cluster in &self.clusters {
            let regions = linked.iter().filter(|region| region.id != cluster.site.region_id()).cloned().collect();
            let account_id = "000000000000".to_owned();
            let link = RegionChange::Link { regions, account_id, by: LinkOrigin::Operator };
            let node = cluster.node(NodeId(1)).ok_or("the first node is down")?;
            let change = Change::Region(Box::new(link));
            node.change(change, node.deadline(Duration::from_secs(30))).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Sends the request to each of a region's nodes in turn until `accept` accepts a response.
    async fn retry_until<T>(
        &self,
        region: usize,
        request: (Operation, Json),
        accept: impl Fn(u16, &Json) -> Option<T>,
    ) -> Result<T, String> {
        retry_until(&self.clusters[region], request, accept).await
    }

    /// Creates the table in the first region, and writes the initial items.
    async fn create_table(&self) -> Result<(), String> {
        let body = json!({
            "TableName": "table", "BillingMode": "PAY_PER_REQUEST",
            "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
            "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
        });
        let is_done = |status: u16, _: &Json| (status == 200).then_some(());
        self.retry_until(0, (Operation::CreateTable, crate::client::with_four_partitions(body)), is_done).await?;
        for number in 0..INITIAL_ITEMS {
            let item = json!({"pk": {"S": format!("before-{number}")}, "v": {"N": "0"}});
            self.retry_until(0, (Operation::PutItem, json!({"TableName": "table", "Item": item})), is_done).await?;
        }
        Ok(())
    }

    /// Creates a replica of the table in each of the other regions, and waits until they are active.
    async fn create_replicas(&self) -> Result<(), String> {
        for name in &NAMES[1..] {
            self.request_replica("table", name).await?;
            self.await_replica("table", name).await?;
        }
        Ok(())
    }

    /// Sends the first region a request to create a replica in `region`.
    pub async fn request_replica(&self, table: &str, region: &str) -> Result<(), String> {
        // An earlier attempt may have created the replica, but its response was lost.
        let is_done = |status: u16, response: &Json| {
            (status == 200 || response.to_string().contains("already existed")).then_some(())
        };
        let create = json!({"TableName": table, "ReplicaUpdates": [{"Create": {"RegionName": region}}]});
        self.retry_until(0, (Operation::UpdateTable, create), is_done).await
    }

    pub async fn await_replica(&self, table: &str, region: &str) -> Result<(), String> {
        let is_active = |_: u16, response: &Json| {
            let replicas = response["Table"]["Replicas"].as_array()?;
            let replica = replicas.iter().find(|replica| replica["RegionName"] == region)?;
            (replica["ReplicaStatus"] == "ACTIVE" && response["Table"]["TableStatus"] == "ACTIVE").then_some(())
        };
        self.retry_until(0, (Operation::DescribeTable, json!({"TableName": table})), is_active).await
    }

    /// Runs one client in a region. Returns the final value of each key that only this client writes, except where the
    /// outcome is unknown. 0 means that the item was deleted.
    async fn run_client(&self, region: usize, seed: u64) -> BTreeMap<String, u64> {
        let world = World::new(seed, false);
        let (mut left, mut number) = (BTreeMap::new(), 0);
        let deadline = tokio::time::Instant::now() + RUN_TIME;
        while tokio::time::Instant::now() < deadline {
            number += 1;
            let (at, kind, node, wait) =
                world.with_rng(|rng| (rng.below(SHARED_KEYS + OWN_KEYS), rng.below(10), rng.below(3), rng.below(400)));
            let is_own = at >= SHARED_KEYS;
            let pk = if is_own { format!("{region}-{at}") } else { format!("shared-{at}") };
            let key = json!({"pk": {"S": pk}});
            let value = json!({"N": number.to_string()});
            let (operation, body, final_value) = match kind {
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
            let response = ask(&self.clusters[region], node as usize, operation, &body).await;
            if is_own {
                match response {
                    Some((200, _)) => drop(left.insert(pk, Some(final_value))),
                    // The write was rejected and changed nothing.
                    Some((400, _)) => {}
                    // The outcome is unknown: the write may take effect, even later.
                    _ => drop(left.insert(pk, None)),
                }
            }
            tokio::time::sleep(Duration::from_millis(wait)).await;
        }
        left.into_iter().filter_map(|(pk, value)| Some((pk, value?))).collect()
    }

    /// Cuts links, kills nodes and makes clocks jump while the clients run.
    async fn inject_faults(&self, seed: u64) {
        let world = World::new(seed ^ 0xfa11, false);
        let deadline = tokio::time::Instant::now() + RUN_TIME;
        while tokio::time::Instant::now() < deadline {
            let (kind, region, other, wait) =
                world.with_rng(|rng| (rng.below(5), rng.below(3) as usize, rng.below(3) as usize, rng.below(3_000)));
            let (one, two) = (&self.clusters[region], &self.clusters[other]);
            match kind {
                0 if region != other => self.links.cut(one.site.region_id(), two.site.region_id()),
                1 => self.links.heal_all(),
                2 => {
                    let node = one.nodes()[other % one.nodes().len()];
                    one.kill(node);
                    drop(one.launch(node));
                }
                3 if other == 0 => one.nodes().into_iter().for_each(|node| one.jump(node, SIX_HOURS_MS)),
                _ => one.nodes().into_iter().for_each(|node| one.jump(node, (wait as i64 - 1_500) * 2)),
            }
            tokio::time::sleep(Duration::from_millis(500 + wait)).await;
        }
        self.links.heal_all();
        // Reset the clocks only for even seeds. With odd seeds, the regions must converge although their clocks stay
        // wrong.
        if seed.is_multiple_of(2) {
            self.clusters.iter().for_each(|cluster| cluster.reset_clocks());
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
        let is_there = |status: u16, response: &Json| {
            let is_known = response["message"].as_str().is_some_and(|text| text.contains("which already exists"));
            (status == 200 || is_known).then_some(())
        };
        self.retry_until(region, (Operation::UpdateTable, add), is_there).await
    }

    /// Adds an index and changes the table class several times, each time through a random region.
    async fn change_settings(&self, seed: u64) -> Result<(), String> {
        let world = World::new(seed ^ 0x5e7, false);
        let is_done = |status: u16, _: &Json| (status == 200).then_some(());
        let region = || world.with_rng(|rng| rng.below(3)) as usize;
        self.add_index(region()).await?;
        for class in ["STANDARD_INFREQUENT_ACCESS", "STANDARD", "STANDARD_INFREQUENT_ACCESS"] {
            let update = json!({"TableName": "table", "TableClass": class});
            self.retry_until(region(), (Operation::UpdateTable, update), is_done).await?;
        }
        Ok(())
    }

    /// Waits until all regions have the same table class, and the index in each region has all items.
    async fn await_equal_settings(&self, items: &BTreeMap<String, u64>) -> Result<(), String> {
        let class = |status: u16, response: &Json| {
            let table = &response["Table"];
            let is_active = table["TableStatus"] == "ACTIVE"
                && table["GlobalSecondaryIndexes"]
                    .as_array()
                    .is_some_and(|indexes| indexes[0]["IndexStatus"] == "ACTIVE");
            // DescribeTable omits the table class if it was never changed.
            let class = table["TableClassSummary"]["TableClass"].as_str().unwrap_or("STANDARD");
            (status == 200 && is_active).then(|| class.to_owned())
        };
        let mut classes = Vec::new();
        for _ in 0..POLLS_MAX {
            classes.clear();
            for region in 0..self.clusters.len() {
                let describe = (Operation::DescribeTable, json!({"TableName": "table"}));
                classes.push(self.retry_until(region, describe, class).await?);
            }
            if classes.iter().all(|class| *class == classes[0]) {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if classes.iter().any(|class| *class != classes[0]) {
            return Err(format!("the regions' table classes did not converge: {classes:?}"));
        }
        for region in 0..self.clusters.len() {
            let scan = json!({"TableName": "table", "IndexName": "by-value", "Select": "COUNT"});
            let has_all = |_: u16, response: &Json| (response["Count"] == items.len()).then_some(());
            self.retry_until(region, (Operation::Scan, scan), has_all).await?;
        }
        Ok(())
    }

    async fn items(&self, region: usize) -> Result<BTreeMap<String, u64>, String> {
        let scan = json!({"TableName": "table", "ConsistentRead": true});
        let items = |status: u16, response: &Json| {
            let items = response["Items"].as_array().filter(|_| status == 200)?;
            let of = |item: &Json| Some((item["pk"]["S"].as_str()?.to_owned(), item["v"]["N"].as_str()?.parse().ok()?));
            items.iter().map(of).collect::<Option<BTreeMap<_, _>>>()
        };
        self.retry_until(region, (Operation::Scan, scan), items).await
    }

    /// Waits until all regions have the same items, and returns those items.
    async fn await_equal_items(&self) -> Result<BTreeMap<String, u64>, String> {
        let mut found = Vec::new();
        for _ in 0..POLLS_MAX {
            found.clear();
            for region in 0..self.clusters.len() {
                found.push(self.items(region).await?);
            }
            if found.iter().all(|items| *items == found[0]) {
                return Ok(found.remove(0));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(format!("the regions' items did not converge: {found:?}"))
    }
}

/// Starts the regions, runs a scenario on them, and shuts them down. Fails if the scenario fails or a node panics.
async fn run_on_regions(
    seed: u64,
    settings: &AllSettings,
    scenario: impl AsyncFnOnce(&Regions) -> Result<(), String>,
) -> Result<(), String> {
    let regions = Regions::start(seed, settings).await?;
    let result = scenario(&regions).await;
    let panics = regions.clusters.iter().flat_map(|cluster| cluster.world.panics()).next();
    regions.clusters.iter().for_each(|cluster| cluster.shut_down());
    panics.map_or(result, Err)
}

async fn check_convergence(regions: &Regions, seed: u64) -> Result<(), String> {
    regions.create_table().await?;
    regions.create_replicas().await?;
    if regions.await_equal_items().await?.len() != INITIAL_ITEMS {
        return Err("the replicas are missing items that were written before their creation".to_owned());
    }
    let (one, two, three, (), set) = tokio::join!(
        regions.run_client(0, seed * 10 + 1),
        regions.run_client(1, seed * 10 + 2),
        regions.run_client(2, seed * 10 + 3),
        regions.inject_faults(seed),
        regions.change_settings(seed),
    );
    set?;
    let items = regions.await_equal_items().await?;
    regions.await_equal_settings(&items).await?;
    anti_entropy::await_passes(regions, "table").await?;
    let left: Vec<(String, u64)> = [one, two, three].into_iter().flatten().collect();
    if left.is_empty() {
        return Err("no client knows the final value of any key, so nothing was checked".to_owned());
    }
    for (pk, value) in left {
        let found = items.get(&pk).copied().unwrap_or(0);
        if found != value {
            return Err(format!("{pk} is {found} in all regions, but its only writer last wrote {value}"));
        }
    }
    Ok(())
}

/// Runs the scenario in which three regions write to a global table under random faults.
pub fn run(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| check_convergence(regions, seed).await)
}

fn run_with(seed: u64, scenario: impl AsyncFnOnce(&Regions) -> Result<(), String>) -> ScenarioResult {
    run_with_settings(seed, &AllSettings::default(), scenario)
}

fn run_with_settings(
    seed: u64,
    settings: &AllSettings,
    scenario: impl AsyncFnOnce(&Regions) -> Result<(), String>,
) -> ScenarioResult {
    let scenario =
        async |regions: &Regions| scenario(regions).await.and_then(|()| anti_entropy::check_no_differences(regions));
    ScenarioResult {
        checks: 1,
        violations: runtime(seed).block_on(run_on_regions(seed, settings, scenario)).err().into_iter().collect(),
    }
}
