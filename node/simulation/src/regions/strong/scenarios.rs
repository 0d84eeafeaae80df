//! Scenarios with a strongly consistent global table. The first region has three nodes, and the others one each.

use super::{NAMES, PARTITIONS_MAX, StrongTable};
use crate::{
    client::{POLL_INTERVAL, POLLS_MAX, ask, retry_until_ok},
    faults::heal,
    regions::{Regions, run_with_settings},
    run::check_workload,
    scenarios::{ScenarioResult, consumers::with_partitions},
    world::Rng,
};
use futures::FutureExt;
use serde_json::json;
use stator_assembly::AllSettings;
use stator_dynamodb_model::api::Operation;
use stator_item::NodeId;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// The time within which two regions must take writes again after the loss of the third.
const FAILOVER_TIME: Duration = Duration::from_secs(10);

fn run(seed: u64, scenario: impl AsyncFnOnce(&mut StrongTable) -> Result<(), String>) -> ScenarioResult {
    run_with(seed, &AllSettings::default(), scenario)
}

/// Runs `scenario` with an ordinary table, and then checks the history of its workload.
fn run_with(
    seed: u64,
    settings: &AllSettings,
    scenario: impl AsyncFnOnce(&mut StrongTable) -> Result<(), String>,
) -> ScenarioResult {
    run_with_settings(seed, settings, async |regions| {
        let regions = Regions { clusters: regions.clusters.clone(), links: regions.links.clone() };
        let context = regions.clusters[0].world.clone();
        let mut table = StrongTable::new(regions, Rng::new(seed), context);
        table.create_local_table().await?;
        scenario(&mut table).await?;
        let mut violations = Vec::new();
        check_workload(&table.run, &mut violations, &mut Default::default());
        violations.into_iter().next().map_or(Ok(()), Err)
    })
}

impl StrongTable {
    /// Runs the workload's clients for as long as `work` takes.
    async fn with_clients(&self, work: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        let over = AtomicBool::new(false);
        let work = async {
            let result = work.await;
            over.store(true, Ordering::Relaxed);
            result
        };
        tokio::join!(work, self.run_clients(&over)).0
    }

    /// Waits until a write through `region` succeeds, and returns how long that took.
    async fn await_write(&self, region: usize) -> Result<Duration, String> {
        let (started, cluster) = (Instant::now(), &self.regions.clusters[region]);
        let schema = &self.describe(cluster).await?.ok_or("the table is gone")?;
        let defined = schema["AttributeDefinitions"].as_array().into_iter().flatten();
        let key = defined.map(|it| {
            let kind = it["AttributeType"].as_str().unwrap_or_default();
            (it["AttributeName"].as_str().unwrap_or_default().to_owned(), json!({kind: "987654321"}))
        });
        let delete = json!({"TableName": self.table, "Key": serde_json::Map::from_iter(key)});
        retry_until_ok(cluster, Operation::DeleteItem, delete).await.map_err(|error| error + &self.state())?;
        Ok(started.elapsed())
    }

    fn heal(&self) {
        self.regions.links.heal_all();
        self.regions.clusters.iter().for_each(heal);
    }
}

/// Each region in turn is isolated and then crashes, while the shared table splits. The others must go on each time.
pub fn failover(seed: u64) -> ScenarioResult {
    run(seed, async |table| {
        table.make_strong().await?;
        let faults = async {
            for (region, is_crash) in (0..NAMES.len()).flat_map(|region| [(region, false), (region, true)]) {
                let cluster = &table.regions.clusters[region];
                table.split();
                sleep(Duration::from_millis(table.below(1_500))).await;
                match is_crash {
                    true => cluster.nodes().into_iter().for_each(|node| cluster.crash(node)),
                    false => table.isolate(region),
                }
                let took = table.await_write(usize::from(region == 0)).await?;
                if took > FAILOVER_TIME {
                    return Err(format!("no write succeeded for {took:?} without {}", NAMES[region]));
                }
                table.heal();
                table.await_write(region.min(table.replicas().len() - 1)).await?;
                sleep(Duration::from_secs(6)).await;
            }
            Ok(())
        };
        table.with_clients(faults).await?;
        table.check(true).await
    })
}

/// Random faults hit all three regions, from before the table is created.
pub fn random_faults(seed: u64) -> ScenarioResult {
    run(seed, async |table| {
        let over = AtomicBool::new(false);
        let work = async {
            let created = table.make_strong().await;
            if created.is_ok() {
                _ = table.with_clients(sleep(Duration::from_secs(25)).map(Ok)).await;
            }
            over.store(true, Ordering::Relaxed);
            created
        };
        tokio::join!(work, table.inject_faults(&over, 0)).0?;
        table.check(true).await
    })
}

/// Only the first region and the witness have some writes. Then the first region is lost for good.
pub fn witness(seed: u64) -> ScenarioResult {
    run(seed, async |table| {
        table.has_witness = true;
        table.make_strong().await?;
        let clusters = &table.regions.clusters;
        table.isolate(1);
        table.with_clients(async { table.await_write(0).await.map(drop) }).await?;
        clusters[0].nodes().into_iter().for_each(|node| clusters[0].crash(node));
        table.regions.links.heal_all();
        table.await_write(1).await?;
        // The checker finds an acknowledged write that these reads miss.
        table.run.workload.final_reads(&table.session(9, 1)).await.map_err(|failure| format!("{failure:?}"))?;
        // A region that is down for long keeps its vote, so that no other gets a majority.
        sleep(Duration::from_secs(900)).await;
        table.check_voters()
    })
}

/// A region fails just after the request. The table must become an ordinary one again, and a later request must work.
pub fn failed_creation(seed: u64) -> ScenarioResult {
    run(seed, async |table| {
        let (clusters, request) = (&table.regions.clusters, table.update_request("Create", [1, 2]));
        retry_until_ok(&clusters[0], Operation::UpdateTable, request).await?;
        sleep(Duration::from_millis(table.below(300))).await;
        let failing = 1 + table.below(2) as usize;
        clusters[failing].crash(NodeId(1));
        let mut polls = 0..POLLS_MAX;
        loop {
            let own = table.describe(&clusters[0]).await?.unwrap_or_default();
            let is_over = own["TableStatus"] == "ACTIVE" && own["Replicas"][0]["ReplicaStatus"] == "CREATION_FAILED";
            if is_over && table.describe(&clusters[3 - failing]).await?.is_none() {
                break;
            }
            polls.next().ok_or_else(|| format!("the creation did not end: {own}{}", table.state()))?;
            sleep(POLL_INTERVAL).await;
        }
        table.await_write(0).await?;
        table.heal();
        table.make_strong().await?;
        table.with_clients(async { Ok(()) }).await?;
        table.check(false).await
    })
}

/// A region loses its data of the shared cluster. It must join again and vote, so that another region can fail.
pub fn lost_data(seed: u64) -> ScenarioResult {
    run(seed, async |table| {
        table.make_strong().await?;
        let clusters = &table.regions.clusters;
        let faults = async {
            sleep(Duration::from_secs(2)).await;
            clusters[1].crash(NodeId(1));
            clusters[1].remove_shared_data(NodeId(1));
            table.heal();
            table.await_write(1).await?;
            sleep(Duration::from_secs(30)).await;
            table.isolate(2 * table.below(2) as usize);
            table.await_write(1).await?;
            table.heal();
            Ok(())
        };
        table.with_clients(faults).await?;
        table.check(true).await
    })
}

/// Two regions are lost. The third must refuse writes and strong reads, and serve eventual reads, until it detaches.
pub fn detach(seed: u64) -> ScenarioResult {
    run(seed, async |table| {
        table.make_strong().await?;
        table.with_clients(async { Ok(()) }).await?;
        let (items, home) = (table.await_equal_items().await?, &table.regions.clusters[0]);
        let tables = home.strong_tables(NodeId(1)).ok_or("the first node is down")?;
        let id = home.newest_catalog().and_then(|it| Some(it.table(&table.table)?.id)).ok_or("the table is gone")?;
        if tables.detach(id).await.is_ok() {
            return Err("a table was detached although all regions answer".to_owned());
        }
        table.regions.clusters[1..].iter().for_each(|cluster| cluster.crash(NodeId(1)));
        sleep(Duration::from_secs(5)).await;
        let scan = json!({"TableName": table.table, "ConsistentRead": true});
        if let Some((200, _)) = ask(home, 0, Operation::Scan, &scan).await {
            return Err("a region answered a strongly consistent read alone".to_owned());
        }
        let eventual = table.scan(home, false).await?;
        tables.detach(id).await?;
        table.await_write(0).await?;
        match eventual == items && table.scan(home, true).await? == items {
            true => Ok(()),
            false => Err("the last region has lost items".to_owned()),
        }
    })
}

/// The table ends while each replica table has one partition with a queue of one command, and the shared table has
/// several. So the requests for all shared partitions do not fit into that queue together.
pub fn short_queue(seed: u64) -> ScenarioResult {
    let mut settings = with_partitions(1);
    settings.replica.mailbox_commands_max = 1;
    run_with(seed, &settings, async |table| {
        table.make_strong().await?;
        let mut polls = 0..POLLS_MAX;
        while table.shared_partitions().is_none_or(|(_, partitions)| partitions.len() < PARTITIONS_MAX) {
            polls.next().ok_or_else(|| format!("the shared table did not split{}", table.state()))?;
            table.split();
            sleep(POLL_INTERVAL).await;
        }
        table.with_clients(async { Ok(()) }).await?;
        table.check(true).await
    })
}
