//! `stator-sim`: runs seeds, and replays one.

use clap::Parser;
use parking_lot::Mutex;
use stator_simulation::{
    faults::Kind,
    run::{Outcome, RunSettings, run},
    schedules::ALL,
    soak::{Record, describe, smallest},
    swarm::weight,
};
use std::{
    ops::Range,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// A simulation makes and drops tasks, messages and timers, and little else.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A soak ends after so many seeds have failed: more of them would show the same.
const SOAK_FINDS_MAX: usize = 50;

/// Runs whole clusters on simulated time, broken as the seed says, and checks that they keep their promises.
#[derive(Parser)]
#[command(name = "stator-sim", version)]
struct Arguments {
    /// How many seeds to run [default: 200; with each schedule 3; with --each or --weighted none].
    #[arg(long)]
    seeds: Option<u64>,
    /// Runs so many seeds of each workload alone, behind those that choose theirs.
    #[arg(long, conflicts_with_all = ["seed", "forever", "workloads", "schedules"])]
    each: Option<u64>,
    /// The same with so many seeds for each unit of a workload's weight: most of those that have found most.
    #[arg(long, conflicts_with_all = ["seed", "forever", "workloads", "schedules", "each"])]
    weighted: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Runs this seed alone.
    #[arg(long, conflicts_with_all = ["seeds", "first", "forever"])]
    seed: Option<u64>,
    /// Runs seeds until it is stopped or one fails.
    #[arg(long)]
    forever: bool,
    /// Goes on after seeds that fail, and keeps each in this folder with the fewest faults that show it, beside the record of all runs.
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["seed", "schedules"])]
    soak: Option<PathBuf>,
    /// With --seed: writes the trace to this file.
    #[arg(long, requires = "seed")]
    trace: Option<PathBuf>,
    /// Simulated seconds of faults in each run.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Nodes of each cluster [default: as the seed has it, most often three].
    #[arg(long)]
    nodes: Option<usize>,
    /// Workloads of each run [default: as the seed has it].
    #[arg(long, value_delimiter = ',', value_parser = workload_names())]
    workloads: Vec<String>,
    /// Kinds of faults of each run [default: as the seed has it].
    #[arg(long, value_delimiter = ',', value_enum)]
    kinds: Vec<Kind>,
    /// Only these of the seed's faults happen, by their numbers.
    #[arg(long, num_args = 0.., value_delimiter = ',', requires = "seed")]
    faults: Option<Vec<usize>>,
    /// What the nodes log, to standard error; for example debug, or warn,stator_consensus=trace.
    #[arg(long)]
    log: Option<String>,
    /// Plays the schedules of `schedules.rs` (or those named) instead of the swarm.
    #[arg(long, num_args = 0.., value_delimiter = ',', value_parser = schedule_names(), conflicts_with_all = ["seed", "forever"])]
    schedules: Option<Vec<String>>,
    /// Has the product make one mistake after the other (or those named), and fails if one survives its hunt.
    #[cfg(debug_assertions)]
    #[arg(long, num_args = 0.., value_delimiter = ',', conflicts_with_all = ["seed", "forever"])]
    mutants: Option<Vec<String>>,
    /// With --seed: has the product make this mistake, to show how the seed catches it.
    #[cfg(debug_assertions)]
    #[arg(long, value_name = "MUTANT", requires = "seed", value_parser = parse_mutant)]
    with_mutant: Option<stator_mutants::Mutant>,
    /// Runs at once; each is a thread of its own [default: the machine's cores].
    #[arg(long)]
    jobs: Option<usize>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(filter) = &arguments.log {
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).without_time().init();
    }
    let settings = RunSettings {
        torment: Duration::from_secs(arguments.seconds),
        nodes_count: arguments.nodes,
        workloads: named(&arguments.workloads),
        kinds: arguments.kinds.clone(),
        only_faults: arguments.faults.clone(),
        keep_lines: arguments.trace.is_some(),
        ..RunSettings::default()
    };
    // A panic of a node is a finding, told with the others.
    std::panic::set_hook(Box::new(|_| {}));
    let jobs = arguments.jobs.or_else(|| std::thread::available_parallelism().ok().map(usize::from)).unwrap_or(1);
    #[cfg(debug_assertions)]
    if let Some(names) = &arguments.mutants {
        return hunt_all(names, jobs);
    }
    if let Some(names) = &arguments.schedules {
        let seeds = arguments.first..arguments.first.saturating_add(arguments.seeds.unwrap_or(3));
        return play_all(names, &seeds.collect::<Vec<_>>(), jobs);
    }
    let record = run_all(batches(&arguments, &settings), jobs, &arguments);
    println!("{record}");
    if record.finds.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Seeds, and what their runs are made of beside them.
type Batch = (Range<u64>, RunSettings);

/// The runs that are asked for.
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
        batches.extend(known().map(|workload| (from_first(count(workload)), alone(workload))));
    }
    batches
}

/// Runs until all have passed or one has failed; a soak goes on then. Each run has a runtime of its own, so they do not touch one another.
fn run_all(batches: Vec<Batch>, jobs: usize, arguments: &Arguments) -> Record {
    let runs = batches.into_iter().flat_map(|(seeds, settings)| seeds.map(move |seed| (seed, settings.clone())));
    let (runs, record, begun) = (Mutex::new(runs), Mutex::new(Record::default()), Instant::now());
    let next = || {
        let finds_max = if arguments.soak.is_some() { SOAK_FINDS_MAX } else { 1 };
        let goes_on = record.lock().finds.len() < finds_max;
        goes_on.then(|| runs.lock().next())?
    };
    let work = || {
        #[cfg(debug_assertions)]
        stator_mutants::activate(arguments.with_mutant);
        while let Some((seed, settings)) = next() {
            let outcome = run(seed, &settings);
            let mut so_far = record.lock();
            so_far.add(&outcome);
            so_far.took = begun.elapsed();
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

/// Tells what failed, which of the faults matter, and how to see it again.
fn report(outcome: Outcome, settings: &RunSettings, arguments: &Arguments) {
    let described = describe(&outcome, settings);
    println!("{described}");
    if settings.only_faults.is_some() {
        return write_trace(arguments, &outcome);
    }
    println!("looking for the faults that matter ...");
    let (shrunk, outcome) = smallest(outcome, settings);
    println!("{shrunk}");
    write_trace(arguments, &outcome);
    if let Some(folder) = &arguments.soak {
        write(&folder.join(format!("seed-{}.txt", outcome.seed)), &format!("{described}\n{shrunk}"));
    }
}

/// Plays schedules, and tells how often the moment of each came about.
fn play_all(names: &[String], seeds: &[u64], jobs: usize) -> ExitCode {
    let wanted = ALL.iter().filter(|schedule| names.is_empty() || names.iter().any(|name| name == schedule.name));
    let mut is_sound = true;
    for schedule in wanted {
        let begun = Instant::now();
        let (next, moments, broken) = (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
        let work = || {
            while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                let played = (schedule.play)(*seed);
                moments.fetch_add(played.moments.into(), Ordering::Relaxed);
                for said in played.broken {
                    broken.fetch_add(1, Ordering::Relaxed);
                    println!("  seed {seed}: {said}");
                }
            }
        };
        std::thread::scope(|scope| (0..jobs.max(1)).for_each(|_| drop(scope.spawn(work))));
        let moments = moments.into_inner();
        println!("{}: {moments} moments, {:.1} s", schedule.name, begun.elapsed().as_secs_f64());
        is_sound &= moments > 0 && broken.into_inner() == 0;
    }
    if is_sound { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Hunts mutants, each in its own way, several at once, and tells what showed them.
#[cfg(debug_assertions)]
fn hunt_all(names: &[String], jobs: usize) -> ExitCode {
    use stator_mutants::Mutant;
    use stator_simulation::mutants::{Catch, hunt};
    let wanted = |mutant: &Mutant| names.is_empty() || names.iter().any(|name| name == mutant.name());
    let mutants: Vec<Mutant> = Mutant::ALL.iter().copied().filter(wanted).collect();
    let (next, survivors) = (AtomicU64::new(0), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while let Some(mutant) = mutants.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let begun = Instant::now();
                    let hunted = hunt(*mutant);
                    let took = begun.elapsed().as_secs_f64();
                    match hunted {
                        Ok(Catch { by, seed, tried, violation }) => {
                            println!("{}: {by}, seed {seed}, {tried} tried, {took:.1} s: {violation}", mutant.name());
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
    found.ok_or_else(|| "there is no such mutant: node/core/mutants lists them".to_owned())
}

fn write_trace(arguments: &Arguments, outcome: &Outcome) {
    if let Some(file) = &arguments.trace {
        write(file, &outcome.lines.join("\n"));
    }
}

fn write(file: &Path, text: &str) {
    let folder = file.parent().map_or(Ok(()), std::fs::create_dir_all);
    if let Err(error) = folder.and_then(|()| std::fs::write(file, format!("{text}\n"))) {
        eprintln!("{} cannot be written: {error}", file.display());
    }
}

/// All workloads that can be asked for.
fn known() -> impl Iterator<Item = &'static str> {
    stator_workloads::NAMES.into_iter().chain([stator_simulation::cross_feature::NAME])
}

/// What `--workloads` takes.
fn workload_names() -> clap::builder::PossibleValuesParser {
    known().collect::<Vec<_>>().into()
}

/// What `--schedules` takes.
fn schedule_names() -> clap::builder::PossibleValuesParser {
    ALL.iter().map(|schedule| schedule.name).collect::<Vec<_>>().into()
}

fn named(workloads: &[String]) -> Vec<&'static str> {
    known().filter(|name| workloads.iter().any(|given| given == name)).collect()
}
