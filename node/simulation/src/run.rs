//! Runs one seed: a cluster grows, suffers faults while clients work, heals, and is then checked.

use crate::{
    archive::{leftovers, record_failures},
    balancer,
    client::Client,
    client_context::RunClientContext,
    cluster::Cluster,
    cross_feature::{self, CrossFeature},
    drain::await_drained,
    events::{self, Events},
    faults::{Kind, PlannedFault, heal, inject_faults, while_healing},
    limits::{limit_throughput, remove_limit},
    mix::Mix,
    network::{NetworkConditions, SimulatedNetwork},
    regions::{
        remote_region::RemoteRegion,
        strong::{self, StrongTable},
    },
    replicas::{compare, differences, dump_state, integrity_errors},
    resize::{await_resizes, force_resizes},
    round_trip::round_trip,
    side_workloads::{self, OptionalWorkloads},
    successors::{promote_recovered_replicas, rotate_all_leaders},
    swarm::mix,
    workflows::{self, Workflows},
    world::{World, runtime},
};
use futures::FutureExt;
use parking_lot::Mutex;
use stator_assembly::AllSettings;
use stator_catalog::{Acceleration, AcceleratorChange, Change, ConsistencyLevel};
use stator_workloads::{ClientContext, Counts, History, Session, Workload, check_history, create_tables};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Time after all faults are healed within which all data must be readable and all replicas equal.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// Time without faults or requests after which no replica may return stale values. Allows for several slow elections.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// The settings of a run, apart from its seed.
#[derive(Clone, Debug)]
pub struct RunSettings {
    /// Number of nodes. `None` lets the seed choose.
    pub nodes_count: Option<usize>,
    /// Puts the nodes in three zones with this round trip. Otherwise only some seeds have zones.
    pub zone_round_trip: Option<Duration>,
    /// The workloads to run. If empty, the seed chooses them.
    pub workloads: Vec<&'static str>,
    /// Whether to serve reads of all tables from the cache. Otherwise only some seeds do that.
    pub is_accelerated: bool,
    /// How long faults are injected, in simulated time.
    pub fault_duration: Duration,
    /// The kinds of faults to inject. If empty, the seed chooses them.
    pub kinds: Vec<Kind>,
    /// Indexes of the seed's faults to inject. `None` injects all of them.
    pub only_faults: Option<Vec<usize>>,
    /// Whether partitions are split, merged and moved at random moments while faults are injected.
    pub forces_resizes: bool,
    pub keep_trace: bool,
    pub cluster: AllSettings,
}

impl Default for RunSettings {
    fn default() -> RunSettings {
        RunSettings {
            nodes_count: None,
            zone_round_trip: None,
            workloads: Vec::new(),
            is_accelerated: false,
            fault_duration: Duration::from_secs(30),
            kinds: Vec::new(),
            only_faults: None,
            forces_resizes: true,
            keep_trace: false,
            cluster: AllSettings::default(),
        }
    }
}

/// The result of a simulation run.
#[derive(Clone, PartialEq, Debug)]
pub struct Outcome {
    pub seed: u64,
    /// The reasons why the run failed. Empty if all checks passed.
    pub violations: Vec<String>,
    pub workloads: Vec<&'static str>,
    pub faults: Vec<PlannedFault>,
    pub counts: Counts,
    /// The checkers' measurements, keyed by workload and measurement name.
    pub stats: BTreeMap<String, f64>,
    pub simulated: Duration,
    /// The event trace, if it was recorded. It is identical in every run of the same seed.
    pub trace: Vec<String>,
}

/// Runs the simulation for one seed, and returns the result.
pub fn run(seed: u64, settings: &RunSettings) -> Outcome {
    runtime(seed).block_on(simulate(seed, settings))
}

/// Runs `simulate` on a cluster with a reliable network and no random faults, then shuts the cluster down.
pub fn run_reliable<F: Future>(seed: u64, settings: AllSettings, test: impl FnOnce(Arc<Cluster>) -> F) -> F::Output {
    runtime(seed).block_on(async {
        let cluster = Cluster::reliable(seed, settings);
        let outcome = test(cluster.clone()).await;
        cluster.shut_down();
        outcome
    })
}

/// Number of client session IDs that are reserved for each workload.
const SESSIONS_MAX: u64 = 100;
/// ID of the client session that reads all data at the end of a run.
const LAST_READER: u64 = SESSIONS_MAX - 1;

/// ID of the client session that writes in the second (remote) region.
const REMOTE_WRITER: u64 = SESSIONS_MAX - 2;

/// A workload with the history of its clients' operations.
pub(crate) struct WorkloadRun {
    pub workload: Box<dyn Workload>,
    pub history: Arc<History>,
    pub context: Arc<dyn ClientContext>,
}

async fn simulate(seed: u64, settings: &RunSettings) -> Outcome {
    let world = World::new(seed, settings.keep_trace);
    let mut mix = mix(seed, settings);
    if let Some(only) = &settings.only_faults {
        mix.faults = only.iter().filter_map(|at| mix.faults.get(*at).copied()).collect();
    }
    let context = Arc::new(RunClientContext::new(world.clone(), &mix));
    let workloads: Vec<Arc<WorkloadRun>> = mix
        .workloads
        .iter()
        .filter_map(|name| stator_workloads::by_name(name, ""))
        .map(|workload| Arc::new(WorkloadRun { workload, history: Arc::default(), context: context.clone() }))
        .collect();
    let network = SimulatedNetwork::new(world.clone(), NetworkConditions::default());
    mix.zone_round_trip.inspect(|round_trip| network.set_zones(*round_trip));
    let cluster = Cluster::with_flushes(world.clone(), network, mix.main_cluster(), mix.flush_max);
    let failures = Arc::<Mutex<_>>::default();
    if let Some(setup) = &mix.archive {
        world.trace_event(|| format!("{setup:?}"));
        *cluster.stores.setup.lock() = setup.clone();
        tokio::spawn(record_failures(cluster.clone(), mix.is_time_steady(), failures.clone()));
    }
    let mut remote = None;
    let strong = mix.has(strong::NAME).then(|| StrongTable::beside(&cluster, &mix.cluster, context.clone()));
    let cross = mix.has(cross_feature::NAME).then(|| CrossFeature::new(&cluster, &mix, context));
    let events = mix.has(events::NAME).then(|| Events::new(&cluster, &mix));
    let orders = mix.has(workflows::NAME).then(|| Workflows::new(&cluster, &mix));
    let optional = OptionalWorkloads::new(&cluster, &mix);
    let result = async {
        prepare(&cluster, &mix, &workloads).await?;
        if let Some(table) = workloads.iter().find_map(|running| running.workload.global_table())
            && mix.has_remote_region
        {
            remote = Some(RemoteRegion::start(&cluster, table, mix.cluster.clone()).await?);
        }
        let faults = optional.around(run_clients(&cluster, &mix, &workloads, remote.as_ref()).boxed_local());
        side_workloads::run_during(faults, events.as_ref(), orders.as_ref(), (cross.as_ref(), strong.as_ref())).await?;
        final_checks(&cluster, &mix, &workloads, remote.as_ref()).await
    };
    let result = result.await;
    let mut violations: Vec<String> = failures.lock().iter().cloned().chain(result.err()).collect();
    violations.extend(world.panics());
    violations.extend(remote.iter().flat_map(RemoteRegion::shut_down));
    violations.extend(cross.iter().flat_map(CrossFeature::shut_down));
    violations.extend(strong.iter().flat_map(StrongTable::shut_down));
    let workloads: Vec<_> = workloads.iter().chain(strong.iter().map(|strong| &strong.run)).collect();
    let (mut counts, mut stats) = (Counts::default(), BTreeMap::new());
    let others = cross.iter().map(CrossFeature::counts).chain(events.iter().map(|events| events.counts()));
    let others = others.chain(orders.iter().map(|orders| orders.counts())).chain(optional.counts());
    for of in workloads.iter().map(|running| running.history.counts()).chain(others) {
        counts.succeeded += of.succeeded;
        counts.failed += of.failed;
        counts.unknown += of.unknown;
    }
    workloads.iter().for_each(|running| check_workload(running, &mut violations, &mut stats));
    if violations.is_empty() && counts.succeeded == 0 {
        violations.push("no operation succeeded, so nothing was checked".to_owned());
    }
    cluster.shut_down();
    let (simulated, trace) = (world.now(), world.trace_lines());
    let Mix { workloads, faults, .. } = mix;
    Outcome { seed, violations, workloads, faults, counts, stats, simulated, trace }
}

/// Checks a workload's history, and adds the resulting violations and measurements to those of the run.
pub(crate) fn check_workload(running: &WorkloadRun, violations: &mut Vec<String>, stats: &mut BTreeMap<String, f64>) {
    let name = running.workload.name();
    let events = running.history.events();
    let checked = check_history(&*running.workload, &events);
    for violation in checked.violations {
        let seconds = |us: u64| us as f64 / 1e6;
        let witnesses = violation.witnesses.iter().filter_map(|at| events.get(*at)).map(|event| {
            let (began, ended) = (seconds(event.started_us), seconds(event.ended_us.unwrap_or(event.started_us)));
            format!("  {began:.6}..{ended:.6} client {}: {:?} -> {:?}", event.client, event.operation, event.outcome)
        });
        let lines = [format!("{name}: violated: {}: {}", violation.property, violation.explanation)];
        violations.push(lines.into_iter().chain(witnesses).collect::<Vec<_>>().join("\n"));
    }
    violations.extend(checked.undecided.into_iter().map(|why| format!("{name}: undecided: {why}")));
    stats.extend(checked.stats.into_iter().map(|(stat, value)| (format!("{name} {stat}"), value)));
}

/// Starts the first node, and creates the workloads' tables.
async fn prepare(cluster: &Arc<Cluster>, mix: &Mix, workloads: &[Arc<WorkloadRun>]) -> Result<(), String> {
    cluster.add(*mix.clock_rates.first().unwrap_or(&1.0)).await?;
    for running in workloads {
        let client = Client { cluster: cluster.clone(), number: 0, node: None };
        create_tables(&client, &*cluster.world, &running.workload.tables()).await?;
        for (table, level) in running.workload.cached_tables() {
            accelerate(cluster, table, cache_level(level)).await?;
        }
    }
    for table in tables(workloads) {
        if let Some(units) = mix.limit {
            limit_throughput(cluster, &table, units).await?;
        }
        if mix.is_accelerated {
            // Use the cache consistency level `strong`, so that strongly consistent reads keep their guarantee when
            // served from the cache.
            accelerate(cluster, table, ConsistencyLevel::Strong).await?;
        }
    }
    Ok(())
}

fn tables(workloads: &[Arc<WorkloadRun>]) -> impl Iterator<Item = String> {
    workloads.iter().flat_map(|running| running.workload.tables()).map(|(table, _)| table)
}

/// Runs the clients while the cluster grows and faults are injected, then heals the cluster.
async fn run_clients(
    cluster: &Arc<Cluster>,
    mix: &Mix,
    workloads: &[Arc<WorkloadRun>],
    remote: Option<&RemoteRegion>,
) -> Result<(), String> {
    let (world, over) = (&cluster.world, Arc::new(AtomicBool::new(false)));
    let mut clients = Vec::new();
    for (at, running) in workloads.iter().enumerate() {
        for number in 0..mix.clients_each {
            let session = session(cluster, running, at, 1 + number);
            clients.push(tokio::spawn(run_session(running.clone(), session, world.clone(), over.clone())));
        }
    }
    let archived = workloads.iter().find_map(|running| running.workload.archived_table());
    let trip = archived.map(|table| tokio::spawn(round_trip(cluster.clone(), table)));
    let local = async {
        let result = grow_and_inject_faults(cluster, mix).await;
        over.store(true, Ordering::Relaxed);
        result
    };
    let writer = async {
        let global = workloads.iter().enumerate().find(|(_, running)| running.workload.global_table().is_some());
        let Some((remote, (at, running))) = remote.zip(global) else { return Ok(()) };
        remote.run_writer(&*running.workload, session(cluster, running, at, REMOTE_WRITER), &over).await
    };
    tokio::try_join!(local, writer)?;
    for client in clients {
        client.await.map_err(|error| format!("a client task failed: {error}"))?;
    }
    for table in tables(workloads).filter(|_| mix.limit.is_some()) {
        while_healing(cluster, remove_limit(cluster, &table)).await?;
    }
    if let Some(trip) = trip {
        let ended = async { trip.await.map_err(|error| format!("the round trip task failed: {error}"))? };
        while_healing(cluster, ended).await?;
    }
    Ok(())
}

async fn grow_and_inject_faults(cluster: &Arc<Cluster>, mix: &Mix) -> Result<(), String> {
    let resizing = mix.forces_resizes.then(|| tokio::spawn(force_resizes(cluster.clone())));
    let limiting = mix.balancer.is_some().then(|| tokio::spawn(balancer::limit_partitions(cluster.clone())));
    // Add the other nodes under load, as would happen in production.
    for rate in mix.clock_rates.iter().skip(1) {
        cluster.add(*rate).await?;
    }
    let favouring = mix.promotes_recovered_replicas.then(|| tokio::spawn(promote_recovered_replicas(cluster.clone())));
    inject_faults(cluster.clone(), &mix.faults).await;
    favouring.iter().chain(&resizing).chain(&limiting).for_each(|task| task.abort());
    cluster.world.trace_event(|| "healing all faults".to_owned());
    heal(cluster);
    // Reset the clocks, so that work scheduled by wall time does not wait for hours.
    cluster.reset_clocks();
    if mix.balancer.is_some() {
        balancer::suspend(cluster).await?;
    }
    Ok(())
}

/// Runs the final checks: reads all data once more, and compares replicas and regions.
async fn final_checks(
    cluster: &Arc<Cluster>,
    mix: &Mix,
    workloads: &[Arc<WorkloadRun>],
    remote: Option<&RemoteRegion>,
) -> Result<(), String> {
    // Compare the replicas before the other checks, because some replica state is short-lived and may be gone
    // afterwards.
    await_resizes(cluster, false).await?;
    check_divergence(cluster)?;
    read_after_idle(cluster, workloads).await;
    // Wait for the regions to converge first, because the final reads assume that no write is in flight.
    if let Some(remote) = remote {
        remote.await_equal_items().await?;
    }
    let has_unfinished =
        !unfinished(cluster).is_empty() || cluster.nodes().iter().any(|id| cluster.node(*id).is_none());
    final_reads(cluster, workloads).await?;
    // A transaction's stream records are complete only once the transaction has finished, so repeat the final reads if
    // any transaction was unfinished. A node that is still starting may hold such a transaction.
    if has_unfinished {
        await_convergence(cluster, workloads).await?;
        final_reads(cluster, workloads).await?;
    }
    if mix.rotates_leaders {
        if let Err(stuck) = rotate_all_leaders(cluster, RECOVERY_TIME).await {
            return Err(format!("{stuck}\n{}", dump_state(cluster).await));
        }
        final_reads(cluster, workloads).await?;
    }
    await_idle_archive(cluster, mix).await?;
    await_resizes(cluster, true).await?;
    await_convergence(cluster, workloads).await?;
    if let Some(remote) = remote {
        remote.await_equal_items().await?;
        remote.check().await?;
    }
    match integrity_errors(cluster).as_slice() {
        [] => await_drained(cluster).await,
        found => Err(format!("rows are damaged: {}", found.join("; "))),
    }
}

/// Waits until no backup work is in progress and the backup archive holds no unneeded data.
async fn await_idle_archive(cluster: &Arc<Cluster>, mix: &Mix) -> Result<(), String> {
    let deadline = cluster.world.now() + RECOVERY_TIME;
    while mix.archive.is_some()
        && let left @ [_, ..] = &leftovers(cluster, mix.is_time_steady())[..]
    {
        if cluster.world.now() > deadline {
            return Err(format!("the archive never became idle: {}\n{}", left.join("; "), dump_state(cluster).await));
        }
        heal(cluster);
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

fn cache_level(level: stator_workloads::CacheConsistency) -> ConsistencyLevel {
    match level {
        stator_workloads::CacheConsistency::Bounded => ConsistencyLevel::Bounded,
        stator_workloads::CacheConsistency::Fresh => ConsistencyLevel::Fresh,
        stator_workloads::CacheConsistency::Strong => ConsistencyLevel::Strong,
    }
}

/// Serves a table's reads from the cache, at the given consistency level.
pub(crate) async fn accelerate(cluster: &Cluster, table: String, level: ConsistencyLevel) -> Result<(), String> {
    let node = cluster.nodes().into_iter().find_map(|id| cluster.node(id)).ok_or("no node is up")?;
    let change = Change::Accelerator(AcceleratorChange::Accelerate {
        table,
        acceleration: Acceleration { consistency: level, is_for_http: true },
    });
    node.change(change, node.deadline(Duration::from_secs(30))).await.map(|_| ()).map_err(|error| error.to_string())
}

fn session(cluster: &Arc<Cluster>, running: &WorkloadRun, at: usize, number: u64) -> Session {
    let number = number + SESSIONS_MAX * at as u64;
    Session {
        number,
        client: Arc::new(Client { cluster: cluster.clone(), number, node: None }),
        context: running.context.clone(),
        history: running.history.clone(),
    }
}

async fn run_session(running: Arc<WorkloadRun>, session: Session, world: Arc<World>, over: Arc<AtomicBool>) {
    while !over.load(Ordering::Relaxed) {
        running.workload.run_step(&session).await;
        let pause = world.with_rng(|rng| rng.between(Duration::ZERO, Duration::from_millis(60)));
        tokio::time::sleep(pause).await;
    }
}

/// Lists, for each node, the partitions that have unfinished transactions.
fn unfinished(cluster: &Cluster) -> Vec<String> {
    let nodes = cluster.nodes().into_iter().filter_map(|id| Some((id, cluster.node(id)?)));
    let waiting = nodes.map(|(id, node)| (id, node.unfinished_transactions()));
    waiting.filter(|(_, partitions)| !partitions.is_empty()).map(|(id, p)| format!("node {id}: {p:?}")).collect()
}

fn check_divergence(cluster: &Cluster) -> Result<(), String> {
    match compare(cluster).diverged.as_slice() {
        [] => Ok(()),
        diverged => Err(format!("replicas differ after applying the same entries: {}", diverged.join("; "))),
    }
}

/// Does eventually consistent reads on each node after an idle period, before a strong read wakes any Raft group.
async fn read_after_idle(cluster: &Arc<Cluster>, workloads: &[Arc<WorkloadRun>]) {
    for (at, running) in workloads.iter().enumerate() {
        let reads = running.workload.convergence_reads();
        if reads.is_empty() {
            continue;
        }
        // A sync that started on a hanging disk continues after healing, so wait for it to end.
        let deadline = cluster.world.now() + RECOVERY_TIME;
        let is_syncing = |id| cluster.disk(id, |disk| disk.log.waiting() > 0) == Some(true);
        for id in cluster.nodes() {
            while is_syncing(id) && cluster.world.now() < deadline {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        tokio::time::sleep(IDLE_TIME).await;
        let (anywhere, group) = (session(cluster, running, at, LAST_READER), running.history.new_group());
        for node in cluster.nodes() {
            let client = Arc::new(Client { cluster: cluster.clone(), number: anywhere.number, node: Some(node) });
            let session = Session { client, ..anywhere.clone() };
            for read in &reads {
                // The result can be ignored, because the workload client records it in the operation history that is
                // checked later.
                let _ = session.call_in(group, read.clone()).await;
            }
        }
    }
}

/// Does each workload's final reads. After healing, every acknowledged write must be readable.
async fn final_reads(cluster: &Arc<Cluster>, workloads: &[Arc<WorkloadRun>]) -> Result<(), String> {
    let world = &cluster.world;
    for (at, running) in workloads.iter().enumerate() {
        let session = session(cluster, running, at, LAST_READER);
        // If a table has backups, the final reads restore up to ten tables from hundreds of tiny files, which is slow.
        let within = if running.workload.archived_table().is_some() { 3 * RECOVERY_TIME } else { RECOVERY_TIME };
        let deadline = world.now() + within;
        while let Err(failure) = running.workload.final_reads(&session).await {
            if world.now() > deadline {
                let name = running.workload.name();
                return Err(format!(
                    "{name}: the final reads did not succeed within {within:?} after healing: {failure:?}\n{}",
                    dump_state(cluster).await
                ));
            }
            heal(cluster);
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
    Ok(())
}

/// Waits until all replicas are equal and no transaction is unfinished.
async fn await_convergence(cluster: &Arc<Cluster>, workloads: &[Arc<WorkloadRun>]) -> Result<(), String> {
    let world = &cluster.world;
    let (deadline, mut woken_at) = (world.now() + RECOVERY_TIME, world.now());
    loop {
        let (differences, unfinished) = (differences(cluster), unfinished(cluster));
        if differences.is_empty() && unfinished.is_empty() {
            return Ok(());
        }
        check_divergence(cluster)?;
        if world.now() > deadline {
            let state = dump_state(cluster).await;
            return Err(match differences.is_empty() {
                true => format!("transactions never finished: {}\n{state}", unfinished.join("; ")),
                false => format!("replicas differ: {}\n{state}", differences.join("; ")),
            });
        }
        // Heal the cluster again, because a node with a failed disk may have stopped only now. A restarted replica
        // catches up once its Raft group is no longer quiescent.
        heal(cluster);
        // Wake the quiescent Raft groups only once per second. Usually replicas differ only by a log entry in flight,
        // so a short wait suffices.
        if world.now() > woken_at + Duration::from_secs(1) {
            for (at, running) in workloads.iter().enumerate() {
                let _ = running.workload.final_reads(&session(cluster, running, at, LAST_READER)).await;
            }
            woken_at = world.now();
        }
        tokio::time::sleep(Duration::from_millis(130)).await;
    }
}
