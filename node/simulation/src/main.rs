//! `stator-sim`: runs the simulation with many seeds, or replays a single seed.

use clap::Parser;
use parking_lot::Mutex;
use stator_simulation::{
    faults::Kind,
    run::{Outcome, RunSettings, run},
    scenarios,
    soak::{SoakSummary, describe, shrink_and_describe},
    swarm::weight,
};
use std::{
    ops::Range,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// A fast allocator, because the simulation spends most of its time creating and dropping tasks, messages and timers.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A soak test stops after this many seeds have failed, because further failures would likely show the same bugs.
const SOAK_FAILURES_MAX: usize = 50;

/// Run whole clusters on simulated time, inject faults chosen by a seed, and check the clusters' guarantees.
#[derive(Parser)]
#[command(name = "stator-sim", version)]
struct Arguments {
    /// Number of seeds to run [default: 200; 3 per scenario; 0 with --each or --weighted].
    #[arg(long)]
    seeds: Option<u64>,
    /// Also run each workload alone with this many seeds. These runs follow the ordinary runs, in which the seed
    /// selects the workloads.
    #[arg(long, conflicts_with_all = ["seed", "forever", "workloads", "scenarios"])]
    each: Option<u64>,
    /// Like --each, but multiply the number by each workload's weight. Workloads that have found more bugs weigh more.
    #[arg(long, conflicts_with_all = ["seed", "forever", "workloads", "scenarios", "each"])]
    weighted: Option<u64>,
    /// First seed to run.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only this seed.
    #[arg(long, conflicts_with_all = ["seeds", "first", "forever"])]
    seed: Option<u64>,
    /// Run seeds until one fails or the process is stopped.
    #[arg(long)]
    forever: bool,
    /// Continue after failures. Save each failing seed with its minimized faults in this folder, along with a summary
    /// of all runs.
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["seed", "scenarios"])]
    soak: Option<PathBuf>,
    /// Write the event trace to this file (requires --seed).
    #[arg(long, requires = "seed")]
    trace: Option<PathBuf>,
    /// Duration of fault injection in each run, in simulated seconds.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Number of nodes in each cluster [default: chosen by the seed, usually 3].
    #[arg(long)]
    nodes: Option<usize>,
    /// Put the nodes in three zones that are this many milliseconds apart by round trip [default: chosen by the seed].
    #[arg(long, value_name = "MS")]
    zones: Option<u64>,
    /// Workloads to run [default: chosen by the seed].
    #[arg(long, value_delimiter = ',', value_parser = workload_names())]
    workloads: Vec<String>,
    /// Kinds of faults to inject [default: chosen by the seed].
    #[arg(long, value_delimiter = ',', value_enum)]
    kinds: Vec<Kind>,
    /// Do not split, merge and move partitions, either at random or by the balancer. The tests of mutants run this way.
    #[arg(long)]
    no_resizes: bool,
    /// Inject only the seed's faults with these indexes.
    #[arg(long, num_args = 0.., value_delimiter = ',', requires = "seed")]
    faults: Option<Vec<usize>>,
    /// Filter for the nodes' logs on standard error, such as debug or warn,stator_consensus=trace.
    #[arg(long)]
    log: Option<String>,
    /// Run the named scripted scenarios (all if none are named) instead of random seeds.
    #[arg(
        long, num_args = 0.., value_delimiter = ',', value_parser = scenario_names(),
        conflicts_with_all = ["trace", "faults", "forever"]
    )]
    scenarios: Option<Vec<String>>,
    /// Enable the named mutants (all if none are named) one at a time, and fail if any of these deliberate bugs goes
    /// undetected.
    #[cfg(debug_assertions)]
    #[arg(long, num_args = 0.., value_delimiter = ',', conflicts_with_all = ["seed", "forever"])]
    mutants: Option<Vec<String>>,
    /// Enable this mutant, to show how the seed detects it (requires --seed).
    #[cfg(debug_assertions)]
    #[arg(long, value_name = "MUTANT", requires = "seed", value_parser = parse_mutant)]
    with_mutant: Option<stator_mutants::Mutant>,
    /// Number of parallel runs, each on its own thread [default: number of CPU cores].
    #[arg(long)]
    jobs: Option<usize>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(filter) = &arguments.log {
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).without_time().init();
    }
    let settings = RunSettings {
        fault_duration: Duration::from_secs(arguments.seconds),
        nodes_count: arguments.nodes,
        zone_round_trip: arguments.zones.map(Duration::from_millis),
        workloads: workloads_named(&arguments.workloads),
        kinds: arguments.kinds.clone(),
        only_faults: arguments.faults.clone(),
        forces_resizes: !arguments.no_resizes,
        keep_trace: arguments.trace.is_some(),
        ..RunSettings::default()
    };
    // Silence the panic hook, because node panics are reported together with the run's other failures.
    std::panic::set_hook(Box::new(|_| {}));
    let jobs = arguments.jobs.or_else(|| std::thread::available_parallelism().ok().map(usize::from)).unwrap_or(1);
    #[cfg(debug_assertions)]
    if let Some(names) = &arguments.mutants {
        return test_mutants(names, jobs);
    }
    if let Some(names) = &arguments.scenarios {
        return run_scenarios(names, jobs, &arguments);
    }
    let record = run_all(batches(&arguments, &settings), jobs, &arguments);
    println!("{record}");
    if record.failed_seeds.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// A range of seeds, and the settings for their runs.
type Batch = (Range<u64>, RunSettings);

/// Returns the batches of runs that the command line requests.
fn batches(arguments: &Arguments, settings: &RunSettings) -> Vec<Batch> {
    let from_first = |count: u64| arguments.first..arguments.first.saturating_add(count);
    let each = arguments.each.or(arguments.weighted);
    let seeds = match arguments.seed {
        Some(seed) => seed..seed.saturating_add(1),
        None if arguments.forever => arguments.first..u64::MAX,
        None => from_first(arguments.seeds.unwrap_or(if each.is_some() { 0 } else { 200 })),
    };
    let mut batches = vec![(seeds, settings.clone())];
    if let Some(each) = each {
        let count = |workload| each.saturating_mul(arguments.weighted.map_or(1, |_| weight(workload)));
        let alone = |workload| RunSettings { workloads: vec![workload], ..settings.clone() };
        batches.extend(all_workloads().map(|workload| (from_first(count(workload)), alone(workload))));
    }
    batches
}

/// Runs the seeds in parallel, and stops at the first failure unless this is a soak test. Each run has its own runtime,
/// so runs cannot affect each other.
fn run_all(batches: Vec<Batch>, jobs: usize, arguments: &Arguments) -> SoakSummary {
    let runs = batches.into_iter().flat_map(|(seeds, settings)| seeds.map(move |seed| (seed, settings.clone())));
    let (runs, record, started) = (Mutex::new(runs), Mutex::new(SoakSummary::default()), Instant::now());
    let next = || {
        let failures_max = if arguments.soak.is_some() { SOAK_FAILURES_MAX } else { 1 };
        let should_continue = record.lock().failed_seeds.len() < failures_max;
        should_continue.then(|| runs.lock().next())?
    };
    let work = || {
        #[cfg(debug_assertions)]
        stator_mutants::activate(arguments.with_mutant);
        while let Some((seed, settings)) = next() {
            let outcome = run(seed, &settings);
            let mut so_far = record.lock();
            so_far.add(&outcome);
            so_far.took = started.elapsed();
            if let Some(folder) = &arguments.soak {
                write(&folder.join("record.txt"), &so_far.to_string());
            }
            drop(so_far);
            match outcome.violations.is_empty() {
                true => write_trace(arguments, &outcome),
                false => report(outcome, &settings, arguments),
            }
        }
    };
    std::thread::scope(|scope| (0..jobs.max(1)).for_each(|_| drop(scope.spawn(work))));
    record.into_inner()
}

/// Prints a failed run's violations, the minimal faults that cause them, and the command to reproduce it.
fn report(outcome: Outcome, settings: &RunSettings, arguments: &Arguments) {
    let described = describe(&outcome, settings);
    println!("{described}");
    if settings.only_faults.is_some() {
        return write_trace(arguments, &outcome);
    }
    println!("minimizing the list of faults ...");
    let (shrunk, outcome) = shrink_and_describe(outcome, settings);
    println!("{shrunk}");
    write_trace(arguments, &outcome);
    if let Some(folder) = &arguments.soak {
        write(&folder.join(format!("seed-{}.txt", outcome.seed)), &format!("{described}\n{shrunk}"));
    }
}

/// Runs the named scenarios, or all if `names` is empty, and prints how often each one reached the situation that it
/// tests.
fn run_scenarios(names: &[String], jobs: usize, arguments: &Arguments) -> ExitCode {
    let range = arguments.first..arguments.first.saturating_add(arguments.seeds.unwrap_or(3));
    let seeds = arguments.seed.map_or_else(|| range.collect(), |seed| vec![seed]);
    let selected =
        scenarios::all().filter(|scenario| names.is_empty() || names.iter().any(|name| name == scenario.name));
    let mut all_passed = true;
    for scenario in selected {
        let started = Instant::now();
        let (next, checks, violations) = (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
        let work = || {
            #[cfg(debug_assertions)]
            stator_mutants::activate(arguments.with_mutant);
            while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                let result = (scenario.run)(*seed);
                checks.fetch_add(result.checks.into(), Ordering::Relaxed);
                for violation in result.violations {
                    violations.fetch_add(1, Ordering::Relaxed);
                    println!("  seed {seed}: {violation}");
                }
            }
        };
        std::thread::scope(|scope| (0..jobs.max(1)).for_each(|_| drop(scope.spawn(work))));
        let checks = checks.into_inner();
        println!("{}: {checks} checks, {:.1} s", scenario.name, started.elapsed().as_secs_f64());
        all_passed &= checks > 0 && violations.into_inner() == 0;
    }
    if all_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the mutant tests in parallel, and prints the workloads or scenario that caught each mutant.
#[cfg(debug_assertions)]
fn test_mutants(names: &[String], jobs: usize) -> ExitCode {
    use stator_mutants::Mutant;
    use stator_simulation::mutants::{Detection, test_mutant};
    let selected = |mutant: &Mutant| names.is_empty() || names.iter().any(|name| name == mutant.name());
    let unit_tested = [Mutant::OF_RESIZES, Mutant::OF_MESSAGES, Mutant::OF_WORKFLOWS].concat();
    let is_simulated = |mutant: &Mutant| !unit_tested.contains(mutant);
    let mutants: Vec<Mutant> = Mutant::ALL.iter().copied().filter(selected).filter(is_simulated).collect();
    let (next, survivors) = (AtomicU64::new(0), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while let Some(mutant) = mutants.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let started = Instant::now();
                    let result = test_mutant(*mutant);
                    let took = started.elapsed().as_secs_f64();
                    match result {
                        Ok(Detection { by, seed, tried, violation }) => {
                            println!(
                                "{}: caught by {by} with seed {seed} after {tried} runs, {took:.1} s: {violation}",
                                mutant.name()
                            );
                        }
                        Err(survived) => {
                            survivors.fetch_add(1, Ordering::Relaxed);
                            println!("{}: SURVIVED: {survived}", mutant.name());
                        }
                    }
                }
            });
        }
    });
    if mutants.is_empty() || survivors.into_inner() > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

#[cfg(debug_assertions)]
fn parse_mutant(name: &str) -> Result<stator_mutants::Mutant, String> {
    let found = stator_mutants::Mutant::ALL.iter().copied().find(|mutant| mutant.name() == name);
    found.ok_or_else(|| "unknown mutant. See node/core/mutants for the list".to_owned())
}

fn write_trace(arguments: &Arguments, outcome: &Outcome) {
    if let Some(file) = &arguments.trace {
        write(file, &outcome.trace.join("\n"));
    }
}

fn write(file: &Path, text: &str) {
    let folder = file.parent().map_or(Ok(()), std::fs::create_dir_all);
    if let Err(error) = folder.and_then(|()| std::fs::write(file, format!("{text}\n"))) {
        eprintln!("cannot write {}: {error}", file.display());
    }
}

/// Returns the names of all available workloads.
fn all_workloads() -> impl Iterator<Item = &'static str> {
    use stator_simulation::{buckets, cross_feature, events, regions::strong, user_pools, workflows};
    let own = [cross_feature::NAME, events::NAME, workflows::NAME, strong::NAME, buckets::NAME, user_pools::NAME];
    stator_workloads::NAMES.into_iter().chain(own)
}

/// Returns the parser for the values of `--workloads`.
fn workload_names() -> clap::builder::PossibleValuesParser {
    all_workloads().collect::<Vec<_>>().into()
}

/// Returns the parser for scenario names on the command line.
fn scenario_names() -> clap::builder::PossibleValuesParser {
    scenarios::all().map(|scenario| scenario.name).collect::<Vec<_>>().into()
}

fn workloads_named(workloads: &[String]) -> Vec<&'static str> {
    all_workloads().filter(|name| workloads.iter().any(|given| given == name)).collect()
}
