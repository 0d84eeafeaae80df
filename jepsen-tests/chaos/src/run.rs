//! Executes a complete run, from starting the first process to writing the report.

use crate::{
    arguments::{NetworkChoice, RunArgs, workloads},
    cluster::{Cluster, Network, Plan, System},
    drive::{Driver, Pace, RealContext, WorkloadInstance, check_workload, session},
    error::Error,
    fault::{FaultName, Requirement},
    final_checks,
    history_file::HistoryFile,
    junit,
    leftovers::RunDirectory,
    namespace,
    nemesis::Nemesis,
    observer::observe,
    process::stator_program,
    record::{Ending, FaultRecord, FinalChecks, Observation, RunRecord},
    regions::{RegionClients, link},
    report,
    rng::SharedRng,
    sdk::AccessKey,
    timeline::during,
    verdict::{Verdict, checks, worst},
};
use stator_workloads::{CacheConsistency, client::Client, history::History, regions, workload::create_tables};
use std::{
    collections::BTreeSet,
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinHandle};

/// Time allowed for the final reads of all workloads.
const FINAL_READS_TIMEOUT: Duration = Duration::from_secs(90);
/// The number of the client that makes the final reads.
pub(crate) const FINAL_READER: u64 = 1_000_000;
/// Maximum number of workload steps per run, which amounts to a few gigabytes of history.
const STEPS_MAX: i64 = 2_000_000;

/// Executes a run and writes the requested output files. The exit code reflects the verdict.
pub fn run(arguments: &RunArgs) -> Result<ExitCode, Error> {
    let seed = arguments.seed.unwrap_or_else(seed_from_clock);
    let config = RunConfig::check(arguments, seed)?;
    if config.network == Network::Namespaces && !namespace::is_inside() {
        return namespace::run_inside();
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(Error::io("start the runtime"))?;
    let record = runtime.block_on(execute(arguments, config))?;
    // Do not wait long for blocked threads, such as one that queries a hung node.
    runtime.shutdown_timeout(Duration::from_secs(1));
    report_results(arguments, &record)
}

/// Derives a seed from the current time, so that it differs between runs.
fn seed_from_clock() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(1, |since| since.as_millis() as u64 % 1_000_000_000)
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
            Some(path) => Some(System::read(path)?),
            None if !arguments.endpoint.is_empty() => Some(System::attached(&arguments.endpoint)?),
            None => None,
        };
        let network = match arguments.network {
            NetworkChoice::Namespaces => Network::Namespaces,
            NetworkChoice::Auto | NetworkChoice::Proxies => Network::Proxies,
        };
        if let Some(system) = &system {
            RunConfig::check_external(system, &arguments.faults)?;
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
            let is_supported = fault.is_client_side() || (system.is_managed() && fault.is_process_fault());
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

    fn plan(&self, arguments: &RunArgs, region: Option<&'static str>) -> Result<Plan, Error> {
        let program = match &self.system {
            Some(_) => PathBuf::new(),
            None => stator_program(arguments.stator.as_deref())?,
        };
        let flags = ["start", "--memory", "128MiB", "--log-level", "info", "--partitions", "4"];
        // Faults last only seconds, so the balancer must act sooner than by default.
        let flags = flags.into_iter().chain(["--balance-interval", "1s"]);
        Ok(Plan {
            program,
            arguments: flags.map(str::to_owned).collect(),
            nodes: usize::try_from(arguments.nodes).unwrap_or(3),
            region,
            network: self.network,
            proxied_clients: self.requirements.contains(&Requirement::ProxiedClients),
            clocks: self.requirements.contains(&Requirement::Clocks),
            disks: self.requirements.contains(&Requirement::Disks),
            power: self.requirements.contains(&Requirement::Power),
            seed: self.seed,
        })
    }
}

/// Returns a flag that Ctrl-C sets. A second Ctrl-C exits the process immediately.
fn stop_on_ctrl_c() -> watch::Sender<bool> {
    let stop = watch::Sender::new(false);
    let sender = stop.clone();
    tokio::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            eprintln!(
                "interrupted: healing the cluster and checking the history so far; press Ctrl-C again to exit now"
            );
            sender.send_replace(true);
        }
        if tokio::signal::ctrl_c().await.is_ok() {
            std::process::exit(130);
        }
    });
    stop
}

/// Starts one cluster, or two linked clusters if the run needs regions.
async fn form_all(arguments: &RunArgs, config: &RunConfig, notes: &mut Vec<String>) -> Result<Vec<Cluster>, Error> {
    let mut clusters = Vec::new();
    let names = if config.has_regions { regions::REGIONS.map(Some).to_vec() } else { vec![None] };
    for region in names {
        clusters.push(form(arguments, config, region, notes).await?);
    }
    if let [home, remote] = &mut clusters[..] {
        link(home, remote)?;
    }
    Ok(clusters)
}

async fn form(
    arguments: &RunArgs,
    config: &RunConfig,
    region: Option<&'static str>,
    notes: &mut Vec<String>,
) -> Result<Cluster, Error> {
    let (directory, cleaned) = RunDirectory::create()?;
    notes.extend(cleaned);
    if arguments.keep {
        directory.keep()?;
        notes.push(format!("the nodes' files are kept in {}", directory.path().display()));
    }
    let plan = config.plan(arguments, region)?;
    let key = AccessKey { id: arguments.access_key.clone(), secret: arguments.secret_key.clone() };
    let cluster = match &config.system {
        Some(system) => Cluster::attach(plan, system.clone(), directory, key).await?,
        // Stator requires a root key in a specific format, so the command line's key is not used.
        None => Cluster::form(plan, directory, own_key()).await?,
    };
    if let Some(bridge) = &cluster.bridge
        && config.requirements.contains(&Requirement::Delay)
        && !bridge.has_netem()
    {
        return Err(Error::Usage("delay: this kernel has no netem; use --network proxies".to_owned()));
    }
    Ok(cluster)
}

fn own_key() -> AccessKey {
    AccessKey { id: "AKIACHAOSROOT0000001".to_owned(), secret: "chaos-root-secret-0123456789abcdefghijkl".to_owned() }
}

/// The workloads, client and history that put load on the cluster during the faults.
struct Load {
    instances: Vec<WorkloadInstance>,
    client: Arc<dyn Client>,
    context: Arc<RealContext>,
    history: Arc<History>,
    file: Option<Arc<HistoryFile>>,
}

/// Enables the accelerator (in-memory read cache) for a table, with the given consistency level.
fn accelerate(clusters: &[Cluster], table: &str, consistency: CacheConsistency) -> Result<(), Error> {
    let consistency = format!("{consistency:?}").to_lowercase();
    let accelerate = ["tables", "accelerate", table];
    for cluster in clusters {
        cluster.administer(0, &accelerate)?;
        cluster.administer(0, &[&accelerate[..], &["--consistency", &consistency]].concat())?;
    }
    Ok(())
}

impl Load {
    /// Creates the workloads' tables, without starting the clients.
    async fn prepare(
        arguments: &RunArgs,
        config: &RunConfig,
        clusters: &[Cluster],
        started: Instant,
    ) -> Result<Load, Error> {
        let client = RegionClients::of(clusters).await?;
        let context = Arc::new(RealContext { started, rng: SharedRng::new(config.seed ^ 0xc11e) });
        let file = arguments.history.as_deref().map(HistoryFile::create).transpose();
        let file = file.map_err(Error::io("write the history"))?.map(Arc::new);
        let history = Arc::new(match file.clone() {
            Some(file) => History::with_listener(move |line| file.write(line)),
            None => History::default(),
        });
        let instances = instances(config, config.system.is_some());
        for instance in &instances {
            let tables = instance.workload.tables();
            create_tables(&client, &*context, &tables).await.map_err(Error::Cluster)?;
            for (table, consistency) in instance.workload.cached_tables() {
                accelerate(clusters, &table, consistency)?;
            }
            if instance.name == regions::NAME {
                for (table, _) in tables {
                    client.replicate(&table).await?;
                }
            }
        }
        Ok(Load { instances, client: Arc::new(client), context, history, file })
    }

    fn start(&self, arguments: &RunArgs) -> Driver {
        let pace = Pace { clients: arguments.clients, steps_per_second: arguments.rate, steps_max: STEPS_MAX };
        Driver::start(&self.instances, pace, &self.client, &self.context, &self.history)
    }

    /// Runs the final reads of every workload, and returns the errors, if any. A failure in one workload does not skip
    /// the others, because without their final reads they would report acknowledged writes as lost.
    async fn final_reads(&self) -> Option<String> {
        let deadline = Instant::now() + FINAL_READS_TIMEOUT;
        let mut missing = Vec::new();
        for instance in &self.instances {
            let session = session(FINAL_READER, &self.client, &self.context, &self.history);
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
async fn execute(arguments: &RunArgs, config: RunConfig) -> Result<RunRecord, Error> {
    let stop = stop_on_ctrl_c();
    let mut notes = Vec::new();
    let mut clusters = form_all(arguments, &config, &mut notes).await?;
    let started = Instant::now();
    let load = Load::prepare(arguments, &config, &clusters, started).await?;
    println!(
        "{}: running workloads for {} s, seed {}",
        describe_clusters(&clusters),
        arguments.duration.as_secs(),
        config.seed
    );
    let driver = load.start(arguments);
    let observer = Observer::start(&clusters, started);
    let rng = SharedRng::new(config.seed);
    let mut nemesis = Nemesis { rng: &rng, started, ends: Instant::now() + arguments.duration, stop: stop.subscribe() };
    let on_event = |fault: &FaultRecord| {
        println!("{:>6.1} s  {}: {}", fault.started_us as f64 / 1e6, fault.name, fault.description);
    };
    let faults = nemesis.run(&mut clusters, &arguments.faults, on_event).await;
    let is_interrupted = *stop.borrow();
    if is_interrupted {
        notes.push("the run was interrupted; only the history up to that point was checked".to_owned());
    }
    let duration_us = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
    let mut results = FinalChecks::default();
    for cluster in &mut clusters {
        if let Err(error) = final_checks::heal_all(cluster).await {
            results.not_healthy = Some(cluster.with_region(error.to_string()));
        }
    }
    let is_full = driver.is_full();
    driver.finish().await;
    results.not_read = load.final_reads().await;
    let observations = observer.map(|observer| observer.end()).unwrap_or_default();
    let is_stator = config.system.is_none();
    if is_stator {
        final_checks::inspect(&mut clusters, &mut results).await;
    }
    let Load { instances, history, file, .. } = load;
    if let Some(Err(error)) = file.map(|file| file.close()) {
        notes.push(format!("the history file is incomplete: {error}"));
    }
    let events = history.events();
    let workload_results = instances.iter().map(|instance| check_workload(instance, &events));
    Ok(RunRecord {
        command: command(arguments, config.seed),
        seed: config.seed,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster: describe_clusters(&clusters),
        duration_us,
        ending: match (is_interrupted, is_full) {
            (true, _) => Ending::Interrupted,
            (false, true) => Ending::HistoryFull,
            (false, false) => Ending::AsPlanned,
        },
        counts: history.counts(),
        faults_requested: arguments.faults.iter().map(ToString::to_string).collect(),
        faults,
        observations,
        workload_results: workload_results.collect(),
        final_checks: (is_stator || results != FinalChecks::default()).then_some(results),
        notes,
        events,
    })
}

fn describe_clusters(clusters: &[Cluster]) -> String {
    let describe_one = |cluster: &Cluster| match (&cluster.external, cluster.plan.network) {
        (Some(system), _) => system.name.clone(),
        (None, Network::Proxies) => format!("{} Stator nodes behind proxies", cluster.members().len()),
        (None, Network::Namespaces) => format!("{} Stator nodes in network namespaces", cluster.members().len()),
    };
    clusters.iter().map(|cluster| cluster.with_region(describe_one(cluster))).collect::<Vec<_>>().join("; ")
}

/// Creates the run's workloads. On an external database, table names get a prefix that is unique to this run.
fn instances(config: &RunConfig, is_external: bool) -> Vec<WorkloadInstance> {
    let prefix = if is_external { format!("chaos-{}-", config.seed) } else { String::new() };
    let instance = |name: &String| {
        let workload = stator_workloads::by_name(name, &prefix)?;
        // On an external database, skip the workloads that test the consistency levels of Stator's read cache
        // (accelerator).
        if is_external && !workload.cached_tables().is_empty() {
            return None;
        }
        Some(WorkloadInstance { name: name.clone(), prefix: format!("{prefix}{name}"), workload: workload.into() })
    };
    config.workloads.iter().filter_map(instance).collect()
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
    for check in &checks {
        println!("{:<8} {}", check.verdict.to_string(), check.name);
        check.reasons.iter().for_each(|reason| println!("         {reason}"));
    }
    let verdict = worst(&checks);
    let counts = &record.counts;
    println!(
        "{verdict}: {} operations succeeded, {} had no effect, {} have an unknown outcome",
        counts.succeeded, counts.failed, counts.unknown
    );
    Ok(match verdict {
        Verdict::Valid => ExitCode::SUCCESS,
        Verdict::Unknown => ExitCode::from(3),
        Verdict::Invalid => ExitCode::from(4),
    })
}
