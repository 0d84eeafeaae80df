//! A strongly consistent global table in three regions, with a workload whose clients run in all of them.
//!
//! The checkers know nothing of regions: the whole history must be that of one table in one cluster.

pub(crate) mod scenarios;

use super::{NAMES, Regions, region_site};
use crate::{
    client::{Client, POLL_INTERVAL, POLLS_MAX, retry_until, retry_until_ok},
    cluster::Cluster,
    faults::{heal, while_healing},
    network::{NetworkConditions, SimulatedNetwork},
    replicas::integrity_errors,
    resize::propose,
    run::WorkloadRun,
    world::{Rng, World},
};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use stator_assembly::AllSettings;
use stator_catalog::{Catalog, Change, PartitionDescription, ResizeChange, Role};
use stator_cluster::Node;
use stator_dynamodb_model::api::Operation;
use stator_workloads::{ClientContext, Session, create_tables};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

/// The name under which a run lists this part.
pub const NAME: &str = "strong-table";
/// The workloads that need nothing that such a table refuses.
const WORKLOADS: [&str; 5] = ["register", "counter", "append", "unique", "set"];
const CLIENTS: u64 = 4;
/// The number of partitions at which the shared table is no longer split.
const PARTITIONS_MAX: usize = 4;

pub(crate) struct StrongTable {
    regions: Regions,
    pub run: Arc<WorkloadRun>,
    table: String,
    /// Whether the last region is only a witness.
    has_witness: bool,
    rng: Mutex<Rng>,
}

impl StrongTable {
    /// Prepares two more regions beside `home`. The seed chooses the workload.
    pub fn beside(home: &Arc<Cluster>, settings: &AllSettings, context: Arc<dyn ClientContext>) -> StrongTable {
        let (mut rng, links) = (Rng::new(home.world.with_rng(Rng::next_u64)), home.site.links.clone());
        let mut clusters = vec![home.clone()];
        for region in 1..NAMES.len() {
            let (world, site) = (World::new(rng.next_u64(), false), region_site(region, &links));
            let network = SimulatedNetwork::new(world.clone(), NetworkConditions::default());
            clusters.push(Cluster::at_site(site, world, network, settings.clone(), Duration::from_secs(5)));
        }
        StrongTable::new(Regions { clusters, links }, rng, context)
    }

    fn new(regions: Regions, mut rng: Rng, context: Arc<dyn ClientContext>) -> StrongTable {
        let name = WORKLOADS[rng.below(WORKLOADS.len() as u64) as usize];
        let workload = stator_workloads::by_name(name, "strong-").expect("a known workload");
        let table = workload.tables().remove(0).0;
        let run = Arc::new(WorkloadRun { workload, history: Arc::default(), context });
        StrongTable { regions, run, table, has_witness: rng.chance(300), rng: Mutex::new(rng) }
    }

    /// Starts the other regions, and runs the workload from before `faults` begins until it ends. Half of the runs
    /// create the table during the faults, and half end it afterwards.
    pub async fn run_during(&self, faults: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        for cluster in &self.regions.clusters[1..] {
            for _ in 0..if self.below(5) == 0 { 3 } else { 1 } {
                cluster.add(1.0).await?;
            }
        }
        self.regions.link().await?;
        self.create_local_table().await?;
        if self.below(2) == 0 {
            self.make_strong().await?;
        }
        let over = AtomicBool::new(false);
        let faults = async {
            let result = faults.await;
            over.store(true, Ordering::Relaxed);
            result
        };
        let clients = async {
            self.make_strong().await?;
            self.run_clients(&over).await;
            Ok(())
        };
        let healing = async {
            self.inject_faults(&over, 1).await;
            self.heal_forever().await
        };
        tokio::select! {
            biased;
            done = async { tokio::try_join!(faults, clients)?; self.check(self.below(2) == 0).await } => done,
            never = healing => never,
        }
    }

    fn below(&self, end: u64) -> u64 {
        self.rng.lock().below(end)
    }

    /// Returns the regions that have a replica.
    fn replicas(&self) -> &[Arc<Cluster>] {
        &self.regions.clusters[..if self.has_witness { 2 } else { 3 }]
    }

    async fn create_local_table(&self) -> Result<(), String> {
        let home = &self.regions.clusters[0];
        let client = Client { cluster: home.clone(), number: 0, node: None };
        create_tables(&client, &*home.world, &self.run.workload.tables()).await
    }

    /// Returns the UpdateTable request that creates or deletes both other regions.
    fn update_request(&self, action: &str, others: [usize; 2]) -> Json {
        let mut request = json!({"TableName": self.table, "ReplicaUpdates": []});
        for region in others {
            let member = if self.has_witness && region == 2 { "GlobalTableWitnessUpdates" } else { "ReplicaUpdates" };
            let mut updates = request[member].as_array().cloned().unwrap_or_default();
            updates.push(json!({action: {"RegionName": NAMES[region]}}));
            request[member] = updates.into();
        }
        if action == "Create" {
            request["MultiRegionConsistency"] = json!("STRONG");
        }
        request
    }

    async fn describe(&self, cluster: &Cluster) -> Result<Option<Json>, String> {
        let found = |status: u16, response: &Json| match status {
            200 => Some(Some(response["Table"].clone())),
            _ => response["__type"].as_str()?.ends_with("ResourceNotFoundException").then_some(None),
        };
        retry_until(cluster, (Operation::DescribeTable, json!({"TableName": self.table})), found).await
    }

    /// Requests the other regions, again after each failed creation, until the table is active in all of them.
    async fn make_strong(&self) -> Result<(), String> {
        let (home, mut last) = (&self.regions.clusters[0], None);
        for _ in 0..POLLS_MAX {
            let mut described = Vec::new();
            for cluster in self.replicas() {
                described.push(self.describe(cluster).await?.unwrap_or_default());
            }
            let statuses = |table: &Json| {
                let replicas = table["Replicas"].as_array().into_iter().flatten();
                replicas.map(|replica| replica["ReplicaStatus"].clone()).collect::<Vec<_>>()
            };
            let is_active = |table: &Json| {
                table["TableStatus"] == "ACTIVE" && statuses(table) == vec![json!("ACTIVE"); self.replicas().len() - 1]
            };
            if described.iter().all(is_active) {
                return Ok(());
            }
            if statuses(&described[0]).iter().all(|status| status == "CREATION_FAILED") {
                let (node, request) = (self.below(5) as usize, self.update_request("Create", [1, 2]));
                last = crate::client::ask(home, node, Operation::UpdateTable, &request).await;
            }
            sleep(2 * POLL_INTERVAL).await;
        }
        let table = self.describe(home).await?.unwrap_or_default();
        Err(format!("the table never became strongly consistent: {table}. Last response: {last:?}{}", self.state()))
    }

    fn session(&self, number: u64, region: usize) -> Session {
        let client = Arc::new(Client { cluster: self.replicas()[region].clone(), number, node: None });
        Session { number, client, context: self.run.context.clone(), history: self.run.history.clone() }
    }

    async fn run_clients(&self, over: &AtomicBool) {
        let client = async |number: u64| {
            let session = self.session(1 + number, number as usize % self.replicas().len());
            // The faults may end before the table exists.
            for step in 0.. {
                if step >= 5 && over.load(Ordering::Relaxed) {
                    break;
                }
                self.run.workload.run_step(&session).await;
                sleep(Duration::from_millis(self.below(150))).await;
            }
        };
        futures::future::join_all((0..CLIENTS).map(client)).await;
    }

    /// Returns the nodes that run in the table's shared cluster, each with the shared table's name.
    fn members(&self) -> Vec<(Arc<Node>, String)> {
        let of_region = |cluster: &Arc<Cluster>| {
            let of_node = |id| {
                let table = cluster.node(id)?.catalog().table(&self.table)?.id;
                cluster.strong_tables(id)?.shared_table(table).ok()
            };
            cluster.nodes().into_iter().filter_map(of_node).collect::<Vec<_>>()
        };
        self.replicas().iter().flat_map(of_region).collect()
    }

    /// Returns a running member of the shared cluster, and the shared table's partitions as it knows them.
    fn shared_partitions(&self) -> Option<(Arc<Node>, Vec<Arc<PartitionDescription>>)> {
        let (member, name) = self.members().into_iter().max_by_key(|(member, _)| member.catalog().revision())?;
        let catalog = member.catalog();
        let partitions = catalog.routing().partitions(catalog.table(&name)?.id).cloned().collect();
        Some((member, partitions))
    }

    fn split(&self) {
        let Some((member, mut partitions)) = self.shared_partitions() else { return };
        if (1..PARTITIONS_MAX).contains(&partitions.len()) {
            let source = partitions.swap_remove(self.below(partitions.len() as u64) as usize);
            let Some(cut) = source.span.middle() else { return };
            propose(member, Change::Resize(ResizeChange::PlanSplit { partition: source.id, epoch: source.epoch, cut }));
        }
    }

    fn isolate(&self, region: usize) {
        let (links, clusters) = (&self.regions.links, &self.regions.clusters);
        let others = clusters.iter().filter(|other| other.site.region != NAMES[region]);
        others.for_each(|other| links.cut(clusters[region].site.region_id(), other.site.region_id()));
    }

    /// Until `over` is set, splits the shared table, cuts links, and crashes the regions from `first_region` on.
    async fn inject_faults(&self, over: &AtomicBool, first_region: usize) {
        let (links, clusters) = (&self.regions.links, &self.regions.clusters);
        while !over.load(Ordering::Relaxed) {
            let (one, other) = (self.below(3) as usize, self.below(3) as usize);
            let cluster = &clusters[one.max(first_region)];
            match self.below(8) {
                0 => self.isolate(one),
                1 => links.cut(clusters[one].site.region_id(), clusters[other].site.region_id()),
                2 => cluster.nodes().into_iter().for_each(|node| cluster.crash(node)),
                3 => cluster.kill(cluster.nodes()[other % cluster.nodes().len()]),
                4 => cluster.stop(cluster.nodes()[other % cluster.nodes().len()]).await,
                _ => {}
            }
            self.split();
            sleep(Duration::from_millis(200 + self.below(6_000))).await;
            links.heal_all();
            clusters[first_region..].iter().for_each(heal);
            sleep(Duration::from_millis(self.below(3_000))).await;
        }
    }

    async fn heal_forever(&self) -> Result<(), String> {
        loop {
            self.regions.clusters.iter().for_each(heal);
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Does the final reads in every region, and checks that the replica tables converge. With `ends_table`, one region
    /// then deletes the others, and must keep every item.
    async fn check(&self, ends_table: bool) -> Result<(), String> {
        for (region, cluster) in self.replicas().iter().enumerate() {
            let (session, mut polls) = (self.session(CLIENTS + 1, region), 0..POLLS_MAX / 4);
            while let Err(failure) = self.run.workload.final_reads(&session).await {
                polls
                    .next()
                    .ok_or_else(|| format!("no final reads in {}: {failure:?}{}", cluster.site.region, self.state()))?;
                sleep(POLL_INTERVAL).await;
            }
        }
        let items = self.await_equal_items().await?;
        self.check_voters()?;
        if ends_table {
            let kept = self.below(self.replicas().len() as u64) as usize;
            self.end(kept).await?;
            if self.scan(&self.regions.clusters[kept], true).await? != items {
                return Err(format!("{} has other items than the table had before it ended", NAMES[kept]));
            }
        }
        for cluster in &self.regions.clusters[1..] {
            let is_intact = async {
                while !integrity_errors(cluster).is_empty() {
                    sleep(POLL_INTERVAL).await;
                }
                Ok(())
            };
            let damaged = |_| format!("rows in {} are damaged: {:?}", cluster.site.region, integrity_errors(cluster));
            while_healing(cluster, is_intact).await.map_err(damaged)?;
        }
        Ok(())
    }

    async fn scan(&self, cluster: &Cluster, is_consistent: bool) -> Result<BTreeSet<String>, String> {
        let (mut items, mut scan) =
            (BTreeSet::new(), json!({"TableName": self.table, "ConsistentRead": is_consistent}));
        loop {
            let mut page = retry_until_ok(cluster, Operation::Scan, scan.clone()).await?;
            items.extend(page["Items"].as_array().into_iter().flatten().map(Json::to_string));
            match page["LastEvaluatedKey"].take() {
                Json::Null => return Ok(items),
                key => scan["ExclusiveStartKey"] = key,
            }
        }
    }

    /// Waits until each replica table has the items of the shared table, and returns them.
    async fn await_equal_items(&self) -> Result<BTreeSet<String>, String> {
        let mut difference = String::new();
        'polls: for _ in 0..POLLS_MAX / 2 {
            sleep(POLL_INTERVAL).await;
            let items = self.scan(&self.regions.clusters[0], true).await?;
            for cluster in self.replicas() {
                if let Some(item) = self.scan(cluster, false).await?.symmetric_difference(&items).next() {
                    difference = format!("the replica table in {} differs in {item:.200}", cluster.site.region);
                    continue 'polls;
                }
            }
            return Ok(items);
        }
        Err(format!("{difference}{}", self.state()))
    }

    /// Fails if a region has half of a partition's votes, so that the other two could not go on without it.
    fn check_voters(&self) -> Result<(), String> {
        let (member, partitions) = self.shared_partitions().ok_or("no node runs in the shared cluster")?;
        for partition in partitions {
            let zones = voter_zones(&member.catalog(), &partition);
            // While a replica moves within its region, both copies may vote.
            if member.catalog().plan(partition.id).is_none() && BTreeSet::from_iter(&zones).len() != NAMES.len() {
                return Err(format!("partition {} of the shared table has its voters in {zones:?}", partition.id));
            }
        }
        Ok(())
    }

    /// Deletes the other regions through `kept`, and waits until they are gone.
    async fn end(&self, kept: usize) -> Result<(), String> {
        let (others, cluster) = ([(kept + 1) % 3, (kept + 2) % 3], &self.regions.clusters[kept]);
        for _ in 0..POLLS_MAX {
            let mut left = Vec::new();
            for region in others {
                left.extend(self.describe(&self.regions.clusters[region]).await?);
            }
            let own = self.describe(cluster).await?.ok_or("the table is gone in the region that keeps it")?;
            if left.is_empty() && own["Replicas"].is_null() {
                return Ok(());
            }
            let request = self.update_request("Delete", others);
            crate::client::ask(cluster, self.below(5) as usize, Operation::UpdateTable, &request).await;
            sleep(POLL_INTERVAL).await;
        }
        Err(format!("the other replicas were never deleted through {}{}", NAMES[kept], self.state()))
    }

    /// Describes each node's view of the table, for the report of a failure.
    fn state(&self) -> String {
        let mut lines = vec![String::new()];
        for (cluster, id) in self.regions.clusters.iter().flat_map(|it| it.nodes().into_iter().map(move |id| (it, id)))
        {
            let Some((node, tables)) = cluster.node(id).zip(cluster.strong_tables(id)) else { continue };
            let strong = node.catalog().regions().strong().clone();
            let phases: Vec<_> = strong.tables.values().map(|table| &table.phase).collect();
            lines.push(format!("{} node {id}: {phases:?} {:?}", cluster.site.region, tables.warnings()));
            for member in strong.clusters.keys().filter_map(|cluster| tables.member(*cluster)) {
                let catalog = member.catalog();
                let voters: Vec<_> = catalog.partitions().map(|it| (it.id, voter_zones(&catalog, it))).collect();
                let records = catalog.section::<stator_global_tables_service::strong::state::Records>();
                let stages: Vec<_> = records.0.values().map(|record| &record.stage).collect();
                lines.push(format!("  as {}, sees {:?}: {stages:?} {voters:?}", member.id(), member.alive()));
            }
        }
        lines.join("\n")
    }

    /// Shuts down the other regions, and returns the panics of their nodes.
    pub fn shut_down(&self) -> Vec<String> {
        let others = &self.regions.clusters[1..];
        others.iter().for_each(|cluster| cluster.shut_down());
        others.iter().flat_map(|cluster| cluster.world.panics()).collect()
    }
}

fn voter_zones(catalog: &Catalog, partition: &PartitionDescription) -> Vec<String> {
    let voters = partition.members.iter().filter(|member| member.role == Role::Voter);
    voters.filter_map(|member| Some(catalog.node(member.node)?.info.zone.clone())).collect()
}
