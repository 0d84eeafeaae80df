//! One seed, one run: a cluster grows, is broken while clients work, heals, and is judged.

use crate::{
    archive::{leftovers, note_failures},
    client::Client,
    cluster::Cluster,
    cross_feature::{self, CrossFeature},
    drain::drained,
    faults::{Kind, Planned, heal, torment, while_healing},
    limits::{lift, limit},
    network::{Weather, Wires},
    regions::neighbour::Neighbour,
    replicas::{compare, damage, differences},
    round_trip::round_trip,
    successors::{favour_returners, hand_round},
    surroundings::RunSurroundings,
    swarm::{Mix, mix},
    world::World,
};
use parking_lot::Mutex;
use stator_catalog::{Acceleration, AcceleratorChange, Change, Promise};
use stator_jobs::AllSettings;
use stator_workloads::{Counts, History, Session, Workload, judge, make_tables};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::runtime::{Builder, RngSeed, Runtime};

/// After all faults are healed everything must be readable, and replicas equal, within this time.
const HEALED_WITHIN: Duration = Duration::from_secs(60);

/// After so long without faults and requests no replica answers with an old value. Several elections fit into it, on slow clocks.
const QUIET: Duration = Duration::from_secs(10);

/// What a run is made of, beside its seed.
#[derive(Clone, Debug)]
pub struct RunSettings {
    /// `None`: as the seed has it.
    pub nodes_count: Option<usize>,
    /// None: those of the seed.
    pub workloads: Vec<&'static str>,
    /// Has all tables answered from memory, not only with some seeds.
    pub is_accelerated: bool,
    /// How long faults go on, in simulated time.
    pub torment: Duration,
    /// Kinds of faults; none: those of the seed.
    pub kinds: Vec<Kind>,
    /// Which of the seed's faults happen, by their places; `None`: all.
    pub only_faults: Option<Vec<usize>>,
    pub keep_lines: bool,
    pub cluster: AllSettings,
}

impl Default for RunSettings {
    fn default() -> RunSettings {
        RunSettings {
            nodes_count: None,
            workloads: Vec::new(),
            is_accelerated: false,
            torment: Duration::from_secs(30),
            kinds: Vec::new(),
            only_faults: None,
            keep_lines: false,
            cluster: AllSettings::default(),
        }
    }
}

/// What came of a run.
#[derive(Clone, PartialEq, Debug)]
pub struct Outcome {
    pub seed: u64,
    /// Why the run failed; empty where every check holds.
    pub violations: Vec<String>,
    pub workloads: Vec<&'static str>,
    pub faults: Vec<Planned>,
    pub counts: Counts,
    /// What was measured, by workload and name.
    pub figures: BTreeMap<String, f64>,
    pub simulated: Duration,
    /// All events, if they were kept: the same in every run of the seed.
    pub lines: Vec<String>,
}

/// Runs a seed to its end.
pub fn run(seed: u64, settings: &RunSettings) -> Outcome {
    runtime(seed).block_on(unfold(seed, settings))
}

/// One thread, whose time is simulated and whose choices come from the seed.
pub fn runtime(seed: u64) -> Runtime {
    Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime without I/O can always be made")
}

/// What comes of a cluster that nothing troubles but what `unfold` does to it. It is dissolved afterwards.
pub fn run_calm<F: Future>(seed: u64, settings: AllSettings, unfold: impl FnOnce(Arc<Cluster>) -> F) -> F::Output {
    runtime(seed).block_on(async {
        let cluster = Cluster::calm(seed, settings);
        let outcome = unfold(cluster.clone()).await;
        cluster.dissolve();
        outcome
    })
}

/// Numbers that the sessions of one workload may have.
const SESSIONS_MAX: u64 = 100;
/// Whose session reads everything once more.
const LAST_READER: u64 = SESSIONS_MAX - 1;

/// Whose session writes in another region.
const REMOTE_WRITER: u64 = SESSIONS_MAX - 2;

/// A workload with its history.
struct Running {
    workload: Box<dyn Workload>,
    history: Arc<History>,
    surroundings: Arc<RunSurroundings>,
}

async fn unfold(seed: u64, settings: &RunSettings) -> Outcome {
    let world = World::new(seed, settings.keep_lines);
    let mut mix = mix(seed, settings);
    if let Some(only) = &settings.only_faults {
        mix.faults = only.iter().filter_map(|at| mix.faults.get(*at).copied()).collect();
    }
    let surroundings = Arc::new(RunSurroundings::new(world.clone(), &mix));
    let workloads: Vec<Arc<Running>> = mix
        .workloads
        .iter()
        .filter_map(|name| stator_workloads::by_name(name, ""))
        .map(|workload| Arc::new(Running { workload, history: Arc::default(), surroundings: surroundings.clone() }))
        .collect();
    let wires = Wires::new(world.clone(), Weather::default());
    let cluster = Cluster::with_flushes(world.clone(), wires, mix.cluster.clone(), mix.flush_most);
    let failures = Arc::<Mutex<_>>::default();
    if let Some(setup) = &mix.archive {
        world.note(|| format!("{setup:?}"));
        *cluster.stores.setup.lock() = setup.clone();
        tokio::spawn(note_failures(cluster.clone(), mix.is_time_steady(), failures.clone()));
    }
    let mut neighbour = None;
    let crossing = mix.has(cross_feature::NAME).then(|| CrossFeature::new(&cluster, &mix, surroundings));
    let lived = async {
        prepare(&cluster, &mix, &workloads).await?;
        if let Some(table) = workloads.iter().find_map(|running| running.workload.global_table())
            && mix.has_neighbour
        {
            neighbour = Some(Neighbour::beside(&cluster, table, mix.cluster.clone()).await?);
        }
        match &crossing {
            Some(crossing) => crossing.run_beside(live(&cluster, &mix, &workloads, None)).await?,
            None => live(&cluster, &mix, &workloads, neighbour.as_ref()).await?,
        }
        look_back(&cluster, &mix, &workloads, neighbour.as_ref()).await
    };
    let lived = lived.await;
    let mut violations: Vec<String> = failures.lock().iter().cloned().chain(lived.err()).collect();
    violations.extend(world.panics());
    violations.extend(neighbour.iter().flat_map(Neighbour::dissolve));
    violations.extend(crossing.iter().flat_map(CrossFeature::dissolve));
    let (mut counts, mut figures) = (crossing.as_ref().map(CrossFeature::counts).unwrap_or_default(), BTreeMap::new());
    for running in &workloads {
        let of = running.history.counts();
        counts.succeeded += of.succeeded;
        counts.failed += of.failed;
        counts.unknown += of.unknown;
        condemn(running, &mut violations, &mut figures);
    }
    if violations.is_empty() && counts.succeeded == 0 {
        violations.push("no operation succeeded: nothing is known".to_owned());
    }
    cluster.dissolve();
    let (simulated, lines) = (world.now(), world.lines());
    let Mix { workloads, faults, .. } = mix;
    Outcome { seed, violations, workloads, faults, counts, figures, simulated, lines }
}

/// Judges a workload's history.
fn condemn(running: &Running, violations: &mut Vec<String>, figures: &mut BTreeMap<String, f64>) {
    let name = running.workload.name();
    let events = running.history.events();
    let judgement = judge(&*running.workload, &events);
    for violation in judgement.violations {
        let seconds = |us: u64| us as f64 / 1e6;
        let witnesses = violation.witnesses.iter().filter_map(|at| events.get(*at)).map(|event| {
            let (began, ended) = (seconds(event.started_us), seconds(event.ended_us.unwrap_or(event.started_us)));
            format!("  {began:.6}..{ended:.6} client {}: {:?} -> {:?}", event.client, event.operation, event.outcome)
        });
        let lines = [format!("{name}: not true: {}: {}", violation.promise, violation.explanation)];
        violations.push(lines.into_iter().chain(witnesses).collect::<Vec<_>>().join("\n"));
    }
    violations.extend(judgement.undecided.into_iter().map(|why| format!("{name}: undecided: {why}")));
    figures.extend(judgement.figures.into_iter().map(|(figure, value)| (format!("{name} {figure}"), value)));
}

/// Starts the first node, and makes the tables.
async fn prepare(cluster: &Arc<Cluster>, mix: &Mix, workloads: &[Arc<Running>]) -> Result<(), String> {
    cluster.add(*mix.clock_rates.first().unwrap_or(&1.0)).await?;
    for running in workloads {
        let client = Client { cluster: cluster.clone(), number: 0, node: None };
        make_tables(&client, &*cluster.world, &running.workload.tables()).await?;
        for (table, promise) in running.workload.promises() {
            accelerate(cluster, table, asked(promise)).await?;
        }
    }
    for table in tables(workloads) {
        if let Some(units) = mix.limit {
            limit(cluster, &table, units).await?;
        }
        if mix.is_accelerated {
            // What is strongly consistent stays so, from memory, too.
            accelerate(cluster, table, Promise::Strong).await?;
        }
    }
    Ok(())
}

fn tables(workloads: &[Arc<Running>]) -> impl Iterator<Item = String> {
    workloads.iter().flat_map(|running| running.workload.tables()).map(|(table, _)| table)
}

/// Clients work while the cluster grows and is broken; then it heals.
async fn live(
    cluster: &Arc<Cluster>,
    mix: &Mix,
    workloads: &[Arc<Running>],
    neighbour: Option<&Neighbour>,
) -> Result<(), String> {
    let (world, over) = (&cluster.world, Arc::new(AtomicBool::new(false)));
    let mut clients = Vec::new();
    for (at, running) in workloads.iter().enumerate() {
        for number in 0..mix.clients_each {
            let session = session(cluster, running, at, 1 + number);
            clients.push(tokio::spawn(work(running.clone(), session, world.clone(), over.clone())));
        }
    }
    let archived = workloads.iter().find_map(|running| running.workload.archived_table());
    let trip = archived.map(|table| tokio::spawn(round_trip(cluster.clone(), table)));
    let here = async {
        let broken = grow_and_break(cluster, mix).await;
        over.store(true, Ordering::Relaxed);
        broken
    };
    let there = async {
        let global = workloads.iter().enumerate().find(|(_, running)| running.workload.global_table().is_some());
        let Some((neighbour, (at, running))) = neighbour.zip(global) else { return Ok(()) };
        neighbour.work(&*running.workload, session(cluster, running, at, REMOTE_WRITER), &over).await
    };
    tokio::try_join!(here, there)?;
    for client in clients {
        client.await.map_err(|error| format!("a client ended: {error}"))?;
    }
    for table in tables(workloads).filter(|_| mix.limit.is_some()) {
        while_healing(cluster, lift(cluster, &table)).await?;
    }
    if let Some(trip) = trip {
        let ended = async { trip.await.map_err(|error| format!("the round trip ended: {error}"))? };
        while_healing(cluster, ended).await?;
    }
    Ok(())
}

async fn grow_and_break(cluster: &Arc<Cluster>, mix: &Mix) -> Result<(), String> {
    // The cluster grows under load, as one that is in use would.
    for rate in mix.clock_rates.iter().skip(1) {
        cluster.add(*rate).await?;
    }
    let favouring = mix.favours_returners.then(|| tokio::spawn(favour_returners(cluster.clone())));
    torment(cluster.clone(), &mix.faults).await;
    if let Some(favouring) = favouring {
        favouring.abort();
    }
    cluster.world.note(|| "everything heals".to_owned());
    heal(cluster);
    // What waits for its time does not wait for hours.
    cluster.set_clocks_right();
    Ok(())
}

/// Reads everything once more, and compares what has to be equal.
async fn look_back(
    cluster: &Arc<Cluster>,
    mix: &Mix,
    workloads: &[Arc<Running>],
    neighbour: Option<&Neighbour>,
) -> Result<(), String> {
    // Now, as what a replica remembers only for a while may be forgotten by the end.
    check_divergence(cluster)?;
    read_quietly(cluster, workloads).await;
    // Before the last reads, which count on nothing being on its way.
    if let Some(neighbour) = neighbour {
        neighbour.compare().await?;
    }
    let has_unfinished =
        !unfinished(cluster).is_empty() || cluster.nodes().iter().any(|id| cluster.node(*id).is_none());
    read_last(cluster, workloads).await?;
    // A stream has all records of a transaction only when that has ended. A node that still starts does not tell whether it has such a one.
    if has_unfinished {
        settle(cluster, workloads).await?;
        read_last(cluster, workloads).await?;
    }
    if mix.hands_round {
        if let Err(stuck) = hand_round(cluster, HEALED_WITHIN).await {
            return Err(format!("{stuck}\n{}", standing(cluster).await));
        }
        read_last(cluster, workloads).await?;
    }
    tidy(cluster, mix).await?;
    settle(cluster, workloads).await?;
    if let Some(neighbour) = neighbour {
        neighbour.compare().await?;
        neighbour.check().await?;
    }
    match damage(cluster).as_slice() {
        [] => drained(cluster).await,
        found => Err(format!("rows are damaged: {}", found.join("; "))),
    }
}

/// In the end the archive has nothing on its way, and nothing that nobody needs.
async fn tidy(cluster: &Arc<Cluster>, mix: &Mix) -> Result<(), String> {
    let tidy_by = cluster.world.now() + HEALED_WITHIN;
    while mix.archive.is_some()
        && let left @ [_, ..] = &leftovers(cluster, mix.is_time_steady())[..]
    {
        if cluster.world.now() > tidy_by {
            return Err(format!("the archive does not come to rest: {}\n{}", left.join("; "), standing(cluster).await));
        }
        heal(cluster);
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

fn asked(promise: stator_workloads::Promise) -> Promise {
    match promise {
        stator_workloads::Promise::Bounded => Promise::Bounded,
        stator_workloads::Promise::Fresh => Promise::Fresh,
        stator_workloads::Promise::Strong => Promise::Strong,
    }
}

/// Has a table's reads answered from memory.
pub(crate) async fn accelerate(cluster: &Cluster, table: String, promise: Promise) -> Result<(), String> {
    let node = cluster.nodes().into_iter().find_map(|id| cluster.node(id)).ok_or("no node is up")?;
    let change = Change::Accelerator(AcceleratorChange::Accelerate {
        table,
        acceleration: Acceleration { promise, is_for_http: true },
    });
    node.change(change, node.deadline(Duration::from_secs(30))).await.map(|_| ()).map_err(|error| error.to_string())
}

/// How every replica stands, as its node tells it: for whoever reads of a cluster that does not come back.
async fn standing(cluster: &Cluster) -> String {
    let mut lines = Vec::new();
    for id in cluster.nodes() {
        let Some(node) = cluster.node(id) else {
            lines.push(format!("  node {id} does not run"));
            continue;
        };
        lines.push(format!(
            "  node {id} knows the catalog's revision {}, ready: {}",
            node.catalog().revision(),
            node.is_ready()
        ));
        for replica in node.report_of(id).await.unwrap_or_default().replicas {
            lines.push(format!("  node {id} {replica:?}"));
        }
    }
    lines.join("\n")
}

fn session(cluster: &Arc<Cluster>, running: &Running, at: usize, number: u64) -> Session {
    let number = number + SESSIONS_MAX * at as u64;
    Session {
        number,
        client: Arc::new(Client { cluster: cluster.clone(), number, node: None }),
        surroundings: running.surroundings.clone(),
        history: running.history.clone(),
    }
}

async fn work(running: Arc<Running>, session: Session, world: Arc<World>, over: Arc<AtomicBool>) {
    while !over.load(Ordering::Relaxed) {
        running.workload.turn(&session).await;
        let pause = world.throw(|dice| dice.between(Duration::ZERO, Duration::from_millis(60)));
        tokio::time::sleep(pause).await;
    }
}

/// Partitions that wait for the end of a transaction, on any node.
fn unfinished(cluster: &Cluster) -> Vec<String> {
    let nodes = cluster.nodes().into_iter().filter_map(|id| Some((id, cluster.node(id)?)));
    let waiting = nodes.map(|(id, node)| (id, node.unfinished_transactions()));
    waiting.filter(|(_, partitions)| !partitions.is_empty()).map(|(id, p)| format!("node {id}: {p:?}")).collect()
}

fn check_divergence(cluster: &Cluster) -> Result<(), String> {
    match compare(cluster).diverged.as_slice() {
        [] => Ok(()),
        diverged => Err(format!("replicas differ that have applied the same: {}", diverged.join("; "))),
    }
}

/// Asks each node for what eventual reads see after a quiet time, before a strong read has woken any group.
async fn read_quietly(cluster: &Arc<Cluster>, workloads: &[Arc<Running>]) {
    for (at, running) in workloads.iter().enumerate() {
        let reads = running.workload.quiet_reads();
        if reads.is_empty() {
            continue;
        }
        // A sync that began on a hanging disk outlasts the healing, and so does the fault.
        let by = cluster.world.now() + HEALED_WITHIN;
        let is_syncing = |id| cluster.disk(id, |disk| disk.log.waiting() > 0) == Some(true);
        for id in cluster.nodes() {
            while is_syncing(id) && cluster.world.now() < by {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        tokio::time::sleep(QUIET).await;
        let (anywhere, group) = (session(cluster, running, at, LAST_READER), running.history.new_group());
        for node in cluster.nodes() {
            let client = Arc::new(Client { cluster: cluster.clone(), number: anywhere.number, node: Some(node) });
            let session = Session { client, ..anywhere.clone() };
            for read in &reads {
                // Its outcome is in the history.
                let _ = session.call_in(group, read.clone()).await;
            }
        }
    }
}

/// When all is healed, everything acknowledged can be read.
async fn read_last(cluster: &Arc<Cluster>, workloads: &[Arc<Running>]) -> Result<(), String> {
    let world = &cluster.world;
    for (at, running) in workloads.iter().enumerate() {
        let session = session(cluster, running, at, LAST_READER);
        // Its last reads restore up to ten tables, each in several passes over hundreds of tiny files.
        let within = if running.workload.archived_table().is_some() { 3 * HEALED_WITHIN } else { HEALED_WITHIN };
        let healed_by = world.now() + within;
        while let Err(failure) = running.workload.last_reads(&session).await {
            if world.now() > healed_by {
                let name = running.workload.name();
                return Err(format!(
                    "{name}: not all could be read within {within:?} after everything healed: {failure:?}\n{}",
                    standing(cluster).await
                ));
            }
            heal(cluster);
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
    Ok(())
}

/// In the end replicas are the same, and no transaction waits.
async fn settle(cluster: &Arc<Cluster>, workloads: &[Arc<Running>]) -> Result<(), String> {
    let world = &cluster.world;
    let (settled_by, mut woken_at) = (world.now() + HEALED_WITHIN, world.now());
    loop {
        let (differences, unfinished) = (differences(cluster), unfinished(cluster));
        if differences.is_empty() && unfinished.is_empty() {
            return Ok(());
        }
        check_divergence(cluster)?;
        if world.now() > settled_by {
            let standing = standing(cluster).await;
            return Err(match differences.is_empty() {
                true => format!("transactions have no end: {}\n{standing}", unfinished.join("; ")),
                false => format!("replicas differ: {}\n{standing}", differences.join("; ")),
            });
        }
        // A node whose disk failed last may have stopped only now. And a replica that starts hears what it missed when its group wakes.
        heal(cluster);
        // As a rule an entry is on its way, and a moment is enough.
        if world.now() > woken_at + Duration::from_secs(1) {
            for (at, running) in workloads.iter().enumerate() {
                let _ = running.workload.last_reads(&session(cluster, running, at, LAST_READER)).await;
            }
            woken_at = world.now();
        }
        tokio::time::sleep(Duration::from_millis(130)).await;
    }
}
