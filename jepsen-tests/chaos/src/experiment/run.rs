//! One run of an experiment, from the first process to its measurements.

use super::{
    key_value::KeyValue,
    measure::{Measured, Observed, measure},
    metrics::{Conflicts, Sampler},
    schedule::Schedule,
    topology,
    warnings::scheduling_delay,
};
use crate::{
    arguments::RunArgs,
    cluster::{Cluster, HEALTHY_TIMEOUT, Plan},
    error::Error,
    load::Load,
    process::own_cpu_seconds,
    record::{Ending, FinalChecks, RunRecord},
    regions::client_of,
    setup::{Setup, Stop, unless_stopped},
};
use stator_experiment::{Cache, Consistency, FaultKind, KEY_VALUE, Run, Settings};
use stator_links::Links;
use stator_workloads::{Client, Workload};
use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

/// What all runs of an experiment have in common.
pub struct Runner<'a> {
    pub arguments: &'a RunArgs,
    pub program: PathBuf,
    pub seed: u64,
    /// The command line that repeats the experiment.
    pub command: String,
}

/// Formats an entry of `[cluster.flags]` for `stator start`. Returns `None` for a flag that is switched off.
pub fn flag(name: &str, value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::Boolean(is_on) => is_on.then(|| format!("--{name}")),
        toml::Value::String(text) => Some(format!("--{name}={text}")),
        other => Some(format!("--{name}={other}")),
    }
}

impl Runner<'_> {
    pub async fn run(&self, run: &Run, stop: &Stop) -> Result<(RunRecord, Measured), Error> {
        let links = Links::new(self.seed);
        links.set_rules(topology::rules(&run.settings, &[]));
        let mut record = RunRecord { command: self.command.clone(), seed: self.seed, ..RunRecord::default() };
        let setup = self.setup(&run.settings);
        let mut clusters = unless_stopped(stop, setup.start(&links, &mut record.notes)).await?;
        let mut load = Load::new(&clusters, self.seed, None).await?;
        let result = execute(run, &mut clusters, &mut load, record, stop).await;
        if !setup.keep {
            load.delete_external_resources().await;
        }
        result
    }

    fn setup(&self, settings: &Settings) -> Setup {
        let cluster = &settings.cluster;
        let mut arguments = Plan::arguments(settings.table.partitions);
        for (name, value) in &cluster.flags {
            arguments.retain(|argument| !argument.starts_with(&format!("--{name}=")));
            arguments.extend(flag(name, value));
        }
        let plan = |(region_index, region): (usize, &String)| Plan {
            program: self.program.clone(),
            arguments: arguments.clone(),
            nodes: cluster.nodes,
            region: settings.system.is_none().then(|| region.clone()),
            region_index,
            zones: cluster.zones.clone(),
            has_five_replicas: settings.table.replicas == 5,
            clocks: settings.faults.iter().any(|fault| fault.kind == FaultKind::Clock),
            ..Plan::default()
        };
        let plans = cluster.regions.iter().enumerate().map(plan).collect();
        Setup { plans, system: settings.system.clone(), key: self.arguments.key(), keep: self.arguments.keep }
    }
}

async fn execute(
    run: &Run,
    clusters: &mut [Cluster],
    load: &mut Load,
    mut record: RunRecord,
    stop: &Stop,
) -> Result<(RunRecord, Measured), Error> {
    let settings = &run.settings;
    let key_value = Arc::new(KeyValue::new(&load.prefix, settings));
    let tables = unless_stopped(stop, create_tables(settings, clusters, load, &key_value)).await?;
    let (sites, clients): (Vec<usize>, Vec<Arc<dyn Client>>) = clients(settings, clusters).await?.into_iter().unzip();
    let driver = load.start(&clients, settings.workload.rate);
    let warm_up = async {
        tokio::time::sleep(settings.warm_up.0).await;
        Ok(())
    };
    unless_stopped(stop, warm_up).await?;

    let (from, cpu_before) = (Instant::now(), own_cpu_seconds());
    let has_conflicts = clusters.len() > 1 && settings.table.consistency == Consistency::Eventual;
    let sampler = has_conflicts.then(|| Sampler::start(clusters));
    let mut schedule = Schedule::new(settings, clusters, tables, load.context.started, record.seed);
    let timeline = async {
        schedule.run(from, stop).await;
        // Writes after the end would hide what the faults that last until then have done.
        driver.stop();
    };
    let scheduling_delay = scheduling_delay(timeline).await;
    let (duration, cpu_seconds) = (from.elapsed().min(settings.duration.0), own_cpu_seconds() - cpu_before);
    let (faults, findings) = schedule.finish().await;

    record.ending = if *stop.borrow() { Ending::Interrupted } else { Ending::AsPlanned };
    (record.faults, record.final_checks) = (faults, Some(FinalChecks { findings, ..FinalChecks::default() }));
    load.finish(clusters, driver, &mut record).await;
    // Regions that were disconnected until the end find their conflicts only now.
    let conflicts = match sampler {
        Some(sampler) => sampler.end().await,
        None => Conflicts::new(),
    };
    let record = load.check(clusters, record).await;
    let has_key_value = settings.workload.names.iter().any(|name| name == KEY_VALUE);
    let analysis = has_key_value.then(|| key_value.analyze(&record.events));
    let from = from - load.context.started;
    let observed = Observed { from, duration, sites, conflicts, cpu_seconds, scheduling_delay, analysis };
    let measured = measure(run, &record, observed);
    Ok((record, measured))
}

/// Creates the workloads' tables with the settings of `[table]`, and returns their names.
async fn create_tables(
    settings: &Settings,
    clusters: &[Cluster],
    load: &mut Load,
    key_value: &Arc<KeyValue>,
) -> Result<Vec<String>, Error> {
    if let Some(system) = &settings.system {
        for name in &settings.workload.names {
            load.regions.first().require_operations(&system.name, name).await?;
        }
    }
    let mut tables = Vec::new();
    for name in &settings.workload.names {
        let workload: Arc<dyn Workload> = if name == KEY_VALUE { key_value.clone() } else { load.workload(name)? };
        tables.extend(load.add(&clusters[0], workload).await?);
    }
    for table in &tables {
        load.regions.replicate(table, settings.table.consistency).await?;
        for cluster in clusters {
            if settings.table.cache != Cache::Off {
                cluster.accelerate(table, &format!("{:?}", settings.table.cache).to_lowercase())?;
            }
            if cluster.plan.has_five_replicas {
                add_replicas(cluster, table).await?;
            }
        }
    }
    for cluster in clusters {
        cluster.wait_healthy(HEALTHY_TIMEOUT).await?;
    }
    Ok(tables)
}

/// Gives a table five replicas, and waits until each of its partitions has them.
async fn add_replicas(cluster: &Cluster, table: &str) -> Result<(), Error> {
    cluster.administer(0, &["tables", "replicas", table, "5"])?;
    let deadline = Instant::now() + HEALTHY_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(partitions) = cluster.status().unwrap_or_default()["partitions"].as_array() {
            let mut own = partitions.iter().filter(|partition| partition["table"] == table);
            if own.all(|partition| partition["replicas"].as_array().is_some_and(|replicas| replicas.len() == 5)) {
                return Ok(());
            }
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Err(Error::Cluster(format!("{table} does not have five replicas after {} s", HEALTHY_TIMEOUT.as_secs())))
}

/// Returns the clients of each workload, each with the index of its site.
async fn clients(settings: &Settings, clusters: &[Cluster]) -> Result<Vec<(usize, Arc<dyn Client>)>, Error> {
    let mut clients = Vec::new();
    for (at, site) in settings.sites().into_iter().enumerate() {
        let indexes: Vec<usize> = site.nodes.iter().map(|node| node.index).collect();
        // Discovery would also find the nodes of other zones.
        let discovers = settings.system.is_none() && settings.cluster.zones.is_empty();
        let client: Arc<dyn Client> = client_of(&clusters[site.nodes[0].region], &indexes, discovers).await?;
        clients.extend(std::iter::repeat_n((at, client), site.clients));
    }
    Ok(clients)
}
