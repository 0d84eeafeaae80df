//! The workloads of a run: creates their tables, starts their clients, and checks their history.

use crate::{
    cluster::{Cluster, Network},
    drive::{Driver, Pace, RealContext, WorkloadInstance, check_workload, session},
    error::Error,
    final_checks,
    history_file::HistoryFile,
    record::{Ending, FinalChecks, RunRecord},
    regions::RegionClients,
    rng::SharedRng,
    setup::number_from_clock,
};
use stator_workloads::{Workload, client::Client, history::History, restore, workload::create_tables};
use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

/// Time allowed for the final reads of all workloads.
const FINAL_READS_TIMEOUT: Duration = Duration::from_secs(90);
/// The number of the client that makes the final reads.
pub const FINAL_READER: u64 = 1_000_000;
/// Maximum number of workload steps per run, which amounts to a few gigabytes of history.
const STEPS_MAX: i64 = 2_000_000;

pub struct Load {
    pub regions: Arc<RegionClients>,
    pub context: Arc<RealContext>,
    /// The start of all table names. On an external database it is unique to this run, and otherwise empty.
    pub prefix: String,
    instances: Vec<WorkloadInstance>,
    history: Arc<History>,
    file: Option<Arc<HistoryFile>>,
}

impl Load {
    /// Connects to the clusters. The history's times count from here.
    pub async fn new(clusters: &[Cluster], seed: u64, history_path: Option<&Path>) -> Result<Load, Error> {
        let file = history_path.map(HistoryFile::create).transpose();
        let file = file.map_err(Error::io("write the history"))?.map(Arc::new);
        let history = Arc::new(match file.clone() {
            Some(file) => History::with_listener(move |line| file.write(line)),
            None => History::default(),
        });
        let is_external = clusters.iter().any(|cluster| cluster.external.is_some());
        let unique = format!("chaos-{}-{}-", std::process::id(), number_from_clock());
        Ok(Load {
            regions: Arc::new(RegionClients::of(clusters).await?),
            context: Arc::new(RealContext { started: Instant::now(), rng: SharedRng::new(seed ^ 0xc11e) }),
            prefix: if is_external { unique } else { String::new() },
            instances: Vec::new(),
            history,
            file,
        })
    }

    /// Adds a workload, and creates its tables in `cluster`, which is the first region. Returns their names.
    pub async fn add(&mut self, cluster: &Cluster, workload: Arc<dyn Workload>) -> Result<Vec<String>, Error> {
        let tables = workload.tables();
        let cached_tables = workload.cached_tables();
        let name = workload.name().to_owned();
        self.instances.push(WorkloadInstance { prefix: format!("{}{name}", self.prefix), name, workload });
        create_tables(&*self.regions, &*self.context, &tables).await.map_err(Error::Cluster)?;
        for (table, level) in cached_tables {
            cluster.accelerate(&table, &format!("{level:?}").to_lowercase())?;
        }
        Ok(tables.into_iter().map(|(table, _)| table).collect())
    }

    /// Creates one of the workloads that the simulation also runs.
    pub fn workload(&self, name: &str) -> Result<Arc<dyn Workload>, Error> {
        let workload = stator_workloads::by_name(name, &self.prefix).map(Arc::from);
        workload.ok_or_else(|| Error::Usage(format!("unknown workload {name:?}")))
    }

    /// Runs each workload on each of `clients`. The history's client `n` uses `clients[n % clients.len()]`.
    pub fn start(&self, clients: &[Arc<dyn Client>], steps_per_second: u64) -> Driver {
        let pace = Pace { steps_per_second, steps_max: STEPS_MAX };
        Driver::start(&self.instances, pace, clients, &self.context, &self.history)
    }

    /// Waits until the clusters are healthy, stops the clients, and makes the final reads. The caller must have healed
    /// the network.
    pub async fn finish(&self, clusters: &mut [Cluster], driver: Driver, record: &mut RunRecord) {
        record.duration_us = u64::try_from(self.context.started.elapsed().as_micros()).unwrap_or(u64::MAX);
        record.cluster = describe(clusters);
        let results = record.final_checks.get_or_insert_default();
        for cluster in clusters.iter_mut().filter(|cluster| !cluster.is_destroyed()) {
            if let Err(error) = final_checks::heal_nodes(cluster).await {
                results.not_healthy = Some(cluster.with_region(error.to_string()));
            }
        }
        if record.ending == Ending::Interrupted {
            record.notes.push("the run was interrupted; only the history up to that point was checked".to_owned());
        } else if driver.is_full() {
            record.ending = Ending::HistoryFull;
        }
        driver.finish().await;
        results.not_read = self.final_reads().await;
    }

    /// Stops and inspects the nodes, checks the history, and completes `record`. Call it after [`Load::finish`].
    pub async fn check(&self, clusters: &mut [Cluster], mut record: RunRecord) -> RunRecord {
        let mut results = record.final_checks.take().unwrap_or_default();
        let is_stator = clusters.iter().all(|cluster| cluster.external.is_none());
        if is_stator {
            final_checks::inspect(clusters, &mut results).await;
        }
        if let Some(Err(error)) = self.file.as_ref().map(|file| file.close()) {
            record.notes.push(format!("the history file is incomplete: {error}"));
        }
        let events = self.history.events();
        RunRecord {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            counts: self.history.counts(),
            workload_results: self.instances.iter().map(|instance| check_workload(instance, &events)).collect(),
            final_checks: (is_stator || results != FinalChecks::default()).then_some(results),
            events,
            ..record
        }
    }

    /// Runs the final reads of every workload, and returns the errors, if any. A failure in one workload does not skip
    /// the others, because without their final reads they would report acknowledged writes as lost.
    async fn final_reads(&self) -> Option<String> {
        let deadline = Instant::now() + FINAL_READS_TIMEOUT;
        let session = session(FINAL_READER, self.regions.clone(), &self.context, &self.history);
        let mut missing = Vec::new();
        for instance in &self.instances {
            while let Err(error) = instance.workload.final_reads(&session).await {
                if Instant::now() >= deadline {
                    missing.push(format!("{}: {error:?}", instance.name));
                    break;
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
        (!missing.is_empty()).then(|| missing.join("; "))
    }

    /// Deletes what this run has created in an external database.
    pub async fn delete_external_resources(&self) {
        if self.prefix.is_empty() || self.instances.is_empty() {
            return;
        }
        let client = self.regions.first();
        for WorkloadInstance { name, prefix: table, .. } in &self.instances {
            let (resources, deleted) = match name.as_str() {
                "trigger" => ("trigger, function and role", client.delete_trigger(table).await),
                restore::NAME => ("backups", client.delete_backups(table).await),
                _ => continue,
            };
            if let Err(failure) = deleted {
                eprintln!("warning: delete the {resources} of {table} yourself: {failure:?}");
            }
        }
        if let Err(error) = client.delete_tables(&self.prefix).await {
            eprintln!("warning: delete the tables whose names start with {} yourself: {error}", self.prefix);
        }
    }
}

pub fn describe(clusters: &[Cluster]) -> String {
    let describe_one = |cluster: &Cluster| match (&cluster.external, cluster.plan.network) {
        (Some(system), _) => system.name.clone(),
        (None, Network::Proxies) => format!("{} Stator nodes behind proxies", cluster.plan.nodes),
        (None, Network::Namespaces) => format!("{} Stator nodes in network namespaces", cluster.plan.nodes),
    };
    clusters.iter().map(|cluster| cluster.with_region(describe_one(cluster))).collect::<Vec<_>>().join("; ")
}
