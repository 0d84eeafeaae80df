//! Executes a run with random faults, from starting the first process to writing the report.

use crate::{
    arguments::{NetworkChoice, RunArgs, workloads},
    cluster::{Cluster, Network, Plan, System, attached_system, read_system},
    error::Error,
    fault::{FaultName, Requirement},
    junit,
    load::{Load, describe},
    namespace,
    nemesis::Nemesis,
    observer::observe,
    process::stator_program,
    record::{Ending, FaultRecord, Observation, RunRecord},
    report,
    rng::SharedRng,
    setup::{Setup, Stop, number_from_clock, unless_stopped, with_signals},
    timeline::during,
    verdict::{checks, worst},
};
use stator_experiment::Consistency;
use stator_links::Links;
use stator_workloads::{client::Client, regions};
use std::{
    collections::BTreeSet,
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};
use tokio::task::JoinHandle;

/// Executes a run and writes the requested output files. The exit code reflects the verdict.
pub fn run(arguments: &RunArgs) -> Result<ExitCode, Error> {
    let seed = arguments.seed.unwrap_or_else(number_from_clock);
    let config = RunConfig::check(arguments, seed)?;
    if config.network == Network::Namespaces && !namespace::is_inside() {
        return namespace::run_inside();
    }
    let record = with_signals(async |stop| execute(arguments, &config, stop).await)?;
    report_results(arguments, &record)
}

/// The configuration of a run, validated before any process is started.
struct RunConfig {
    seed: u64,
    workloads: Vec<String>,
    network: Network,
    system: Option<System>,
    requirements: BTreeSet<Requirement>,
    /// Whether the run has a second cluster, linked with the first as another region.
    has_regions: bool,
}

impl RunConfig {
    /// Validates the arguments against this machine's capabilities before anything is started. Errors suggest an
    /// alternative.
    fn check(arguments: &RunArgs, seed: u64) -> Result<RunConfig, Error> {
        let workloads = workloads(&arguments.workload).map_err(Error::Usage)?;
        let requirements: BTreeSet<Requirement> =
            arguments.faults.iter().flat_map(|fault| fault.requirements()).collect();
        let system = match &arguments.system {
            Some(path) => Some(read_system(path)?),
            None if !arguments.endpoint.is_empty() => Some(attached_system(&arguments.endpoint)?),
            None => None,
        };
        let network = match arguments.network {
            NetworkChoice::Namespaces => Network::Namespaces,
            NetworkChoice::Auto | NetworkChoice::Proxies => Network::Proxies,
        };
        if let Some(system) = &system {
            RunConfig::check_external(system, &arguments.faults)?;
        }
        if requirements.contains(&Requirement::Command) != arguments.inject.is_some() {
            return Err(Error::Usage("--inject and the fault `command` in --faults need each other".to_owned()));
        }
        let has_regions = workloads.iter().any(|name| name == regions::NAME);
        RunConfig::check_regions(has_regions, system.is_none() && network == Network::Proxies, &requirements)?;
        if network == Network::Namespaces
            && !namespace::is_inside()
            && let Some(reason) = namespace::unavailable_reason()
        {
            return Err(Error::Usage(format!(
                "network namespaces are unavailable: {reason}; use --network proxies, which needs no privileges"
            )));
        }
        if network == Network::Namespaces && requirements.contains(&Requirement::ProxiedClients) {
            return Err(Error::Usage("the lost-reply fault needs --network proxies".to_owned()));
        }
        let has =
            |path: &Option<PathBuf>| path.as_ref().map(|path| path.parent().map(PathBuf::from).unwrap_or_default());
        for directory in [&arguments.report, &arguments.history, &arguments.junit].into_iter().filter_map(has) {
            if !directory.as_os_str().is_empty() && !directory.is_dir() {
                return Err(Error::Usage(format!("no such directory: {}", directory.display())));
            }
        }
        Ok(RunConfig { seed, workloads, network, system, requirements, has_regions })
    }

    fn check_external(system: &System, faults: &[FaultName]) -> Result<(), Error> {
        for fault in faults {
            let is_supported = fault.needs_only_an_endpoint() || (system.is_managed() && fault.is_process_fault());
            if !is_supported {
                let why = if system.is_managed() {
                    "only works with Stator clusters"
                } else {
                    "needs nodes that stator-chaos has started"
                };
                return Err(Error::Usage(format!("{fault} {why}; remove it from --faults")));
            }
        }
        Ok(())
    }

    /// Validates the options that concern regions. `can_start_second_cluster` is true if the harness can start a second
    /// cluster.
    fn check_regions(
        has_regions: bool,
        can_start_second_cluster: bool,
        requirements: &BTreeSet<Requirement>,
    ) -> Result<(), Error> {
        let refused = |why: &str| Err(Error::Usage(why.to_owned()));
        if !has_regions && requirements.contains(&Requirement::Regions) {
            return refused("partition-regions and slow-regions need a second region: add the regions workload");
        }
        if has_regions && !can_start_second_cluster {
            return refused("the regions workload starts two clusters of Stator and needs --network proxies");
        }
        if has_regions && requirements.contains(&Requirement::Clocks) {
            return refused("the regions workload needs accurate clocks, because the last writer wins");
        }
        Ok(())
    }

    fn setup(&self, arguments: &RunArgs) -> Result<Setup, Error> {
        let program = match &self.system {
            Some(_) => PathBuf::new(),
            None => stator_program(arguments.stator.as_deref())?,
        };
        let plan = |(region_index, region): (usize, Option<&str>)| Plan {
            program: program.clone(),
            arguments: Plan::arguments(4),
            nodes: usize::try_from(arguments.nodes).unwrap_or(3),
            region: region.map(str::to_owned),
            region_index,
            network: self.network,
            proxied_clients: self.requirements.contains(&Requirement::ProxiedClients),
            clocks: self.requirements.contains(&Requirement::Clocks),
            disks: self.requirements.contains(&Requirement::Disks),
            power: self.requirements.contains(&Requirement::Power),
            inject: arguments.inject.clone(),
            heal: arguments.heal.clone(),
            ..Plan::default()
        };
        let regions = if self.has_regions { regions::REGIONS.map(Some).to_vec() } else { vec![None] };
        let plans = regions.into_iter().enumerate().map(plan).collect();
        Ok(Setup { plans, system: self.system.clone(), key: arguments.key(), keep: arguments.keep })
    }
}

/// Samples the state of the first cluster until it is dropped.
struct Observer {
    task: JoinHandle<()>,
    seen: Arc<Mutex<Vec<Observation>>>,
}

impl Observer {
    /// Starts sampling. Returns `None` for an external database, whose state cannot be inspected.
    fn start(clusters: &[Cluster], started: Instant) -> Option<Observer> {
        let cluster = clusters.first().filter(|cluster| cluster.external.is_none())?;
        let seen: Arc<Mutex<Vec<Observation>>> = Arc::default();
        let on_event = {
            let seen = seen.clone();
            move |observation| seen.lock().unwrap_or_else(PoisonError::into_inner).push(observation)
        };
        let task = tokio::spawn(observe(cluster.plan.program.clone(), cluster.roster.clone(), started, on_event));
        Some(Observer { task, seen })
    }

    fn end(&self) -> Vec<Observation> {
        self.task.abort();
        std::mem::take(&mut *self.seen.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Starts the clusters, runs the workloads and faults, and performs the final checks. Shuts down as cleanly as possible
/// if a step fails.
async fn execute(arguments: &RunArgs, config: &RunConfig, stop: Stop) -> Result<RunRecord, Error> {
    let mut record = RunRecord {
        command: command(arguments, config.seed),
        seed: config.seed,
        faults_requested: arguments.faults.iter().map(ToString::to_string).collect(),
        ..RunRecord::default()
    };
    let (setup, links) = (config.setup(arguments)?, Links::new(config.seed));
    let mut clusters = unless_stopped(&stop, setup.start(&links, &mut record.notes)).await?;
    if clusters.iter().filter_map(|cluster| cluster.bridge.as_ref()).any(|bridge| !bridge.has_netem())
        && config.requirements.contains(&Requirement::Delay)
    {
        return Err(Error::Usage("delay: this kernel has no netem; use --network proxies".to_owned()));
    }
    let mut load = Load::new(&clusters, config.seed, arguments.history.as_deref()).await?;
    let result = async {
        unless_stopped(&stop, add_workloads(arguments, config, &clusters[0], &mut load, &mut record.notes)).await?;
        inject_faults(arguments, &mut clusters, &load, record, stop).await
    };
    let result = result.await;
    if !arguments.keep {
        load.delete_external_resources().await;
    }
    result
}

/// Creates the workloads' tables. `--workload all` leaves out the workloads that an external database cannot run.
async fn add_workloads(
    arguments: &RunArgs,
    config: &RunConfig,
    cluster: &Cluster,
    load: &mut Load,
    notes: &mut Vec<String>,
) -> Result<(), Error> {
    let mut supported = Vec::new();
    for name in &config.workloads {
        let checked = match &config.system {
            Some(system) => load.regions.first().require_operations(&system.name, name).await,
            None => Ok(()),
        };
        match checked {
            Ok(()) => supported.push(name),
            Err(Error::Usage(reason)) if !arguments.workload.contains(name) => {
                println!("skipped: {reason}");
                notes.push(format!("skipped: {reason}"));
            }
            Err(error) => return Err(error),
        }
    }
    for name in supported {
        for table in load.add(cluster, load.workload(name)?).await? {
            if name == regions::NAME {
                load.regions.replicate(&table, Consistency::Eventual).await?;
            }
        }
    }
    Ok(())
}

async fn inject_faults(
    arguments: &RunArgs,
    clusters: &mut [Cluster],
    load: &Load,
    mut record: RunRecord,
    stop: Stop,
) -> Result<RunRecord, Error> {
    let (seconds, seed, started) = (arguments.duration.as_secs(), record.seed, load.context.started);
    println!("{}: running workloads for {seconds} s, seed {seed}", describe(clusters));
    let client: Arc<dyn Client> = load.regions.clone();
    let driver = load.start(&vec![client; arguments.clients as usize], arguments.rate);
    let observer = Observer::start(clusters, started);
    let rng = SharedRng::new(seed);
    let mut nemesis = Nemesis { rng: &rng, started, ends: Instant::now() + arguments.duration, stop: stop.clone() };
    let on_event = |fault: &FaultRecord| {
        println!("{:>6.1} s  {}: {}", fault.started_us as f64 / 1e6, fault.name, fault.description);
    };
    record.faults = nemesis.run(clusters, &arguments.faults, on_event).await;
    record.ending = if *stop.borrow() { Ending::Interrupted } else { Ending::AsPlanned };
    record.observations = observer.map(|observer| observer.end()).unwrap_or_default();
    clusters.iter_mut().try_for_each(Cluster::heal_network)?;
    load.finish(clusters, driver, &mut record).await;
    Ok(load.check(clusters, record).await)
}

/// Returns the command line that repeats this run.
fn command(arguments: &RunArgs, seed: u64) -> String {
    let faults: Vec<String> = arguments.faults.iter().map(ToString::to_string).collect();
    let mut command = format!("stator-chaos run --workload {}", arguments.workload.join(","));
    if !faults.is_empty() {
        command.push_str(&format!(" --faults {}", faults.join(",")));
    }
    match (&arguments.system, &arguments.endpoint[..]) {
        (Some(path), _) => command.push_str(&format!(" --system {}", path.display())),
        (None, []) => command.push_str(&format!(" --nodes {}", arguments.nodes)),
        (None, urls) => command.push_str(&format!(" --endpoint {}", urls.join(","))),
    }
    for (option, text) in [("--inject", &arguments.inject), ("--heal", &arguments.heal)] {
        command.extend(text.as_ref().map(|text| format!(" {option} '{}'", text.replace('\'', "'\\''"))));
    }
    if arguments.network == NetworkChoice::Namespaces {
        command.push_str(" --network namespaces");
    }
    let (seconds, clients, rate) = (arguments.duration.as_secs(), arguments.clients, arguments.rate);
    command.push_str(&format!(" --duration {seconds}s --clients {clients} --rate {rate} --seed {seed}"));
    command
}

/// Writes the report files, prints the results, and returns the exit code.
fn report_results(arguments: &RunArgs, record: &RunRecord) -> Result<ExitCode, Error> {
    if let Some(path) = &arguments.report {
        report::write(record, path)?;
    }
    if let Some(path) = &arguments.junit {
        let written = junit::xml(record).and_then(|xml| std::fs::write(path, xml));
        written.map_err(Error::io(format!("write {}", path.display())))?;
    }
    for (index, fault) in record.faults.iter().enumerate() {
        let found = during(fault, record.faults.get(index + 1), record.duration_us, &record.events);
        println!("{}", report::line(fault, &found));
    }
    let checks = checks(record);
    report::print_checks(&checks);
    let verdict = worst(&checks);
    let counts = &record.counts;
    println!(
        "{verdict}: {} operations succeeded, {} had no effect, {} have an unknown outcome",
        counts.succeeded, counts.failed, counts.unknown
    );
    Ok(verdict.exit_code())
}
