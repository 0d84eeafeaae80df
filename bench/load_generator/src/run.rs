//! Runs a benchmark: creates the tables, then runs every workload against every database in each round.

use super::{
    args::BenchArgs,
    calibration,
    load::load,
    pace::{Pacer, Schedule},
    peer::Peer,
    report::{CpuUsed, Measurement, Report, Stats, summarise, table},
    streams::StreamState,
    tables,
    tally::{Progress, Tally, Window},
    worker::{self, MeasurementContext},
};
use crate::Error;
use parking_lot::Mutex;
use stator_environment::os;
use std::{
    fs::File,
    io::{BufWriter, IsTerminal, Write, stderr, stdout},
    path::Path,
    process::ExitCode,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};
use tokio::{runtime, task::JoinSet};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the benchmark. Prints the report to stdout and progress to stderr. Creates its own Tokio runtimes, so it must
/// not be called from within one.
pub fn run(args: BenchArgs) -> ExitCode {
    let print = |report: Report| {
        let written = write!(stdout(), "{}", table(&report.summary)).and_then(|()| stdout().flush());
        written.map_err(Error::io("write the report"))
    };
    match measure_all(&args).and_then(print) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("stator bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs all measurements requested on the command line, and writes the JSON file if one was requested.
pub(super) fn measure_all(args: &BenchArgs) -> Result<Report, Error> {
    args.check()?;
    // This runtime is for discovery, table setup and loading. Measurements use their own runtimes.
    let control = runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(Error::io("start a runtime"))?;
    let peers = control.block_on(Peer::all(args))?;
    let mut result = control.block_on(prepare(args, &peers)).and_then(|()| rounds(args, &peers, &control));
    if !args.keep {
        let removed = control.block_on(remove(args, &peers));
        result = result.and_then(|measurements| removed.map(|()| measurements));
    }
    let measurements = result?;
    let report = Report {
        connections: args.connections,
        items: args.items,
        item_bytes: args.item_bytes,
        duration_s: args.duration.as_secs_f64(),
        warmup_s: args.warmup.as_secs_f64(),
        rate: args.rate,
        summary: summarise(&measurements),
        measurements,
    };
    if let Some(path) = &args.json {
        let text = serde_json::to_string_pretty(&report).expect("names and numbers always serialize to JSON");
        std::fs::write(path, text + "\n").map_err(Error::io(format!("write {}", path.display())))?;
    }
    Ok(report)
}

async fn prepare(args: &BenchArgs, peers: &[Peer]) -> Result<(), Error> {
    if args.reuse {
        return Ok(());
    }
    for peer in peers {
        for table in peer.tables_for(&args.workloads) {
            print_status(&format!("loading {} items of {} bytes into {}", args.items, args.item_bytes, peer.name));
            tables::create(peer, table).await?;
            load(peer, table, args.items, args.connections).await?;
        }
    }
    Ok(())
}

async fn remove(args: &BenchArgs, peers: &[Peer]) -> Result<(), Error> {
    for peer in peers {
        for table in peer.tables_for(&args.workloads) {
            tables::delete(peer, table).await?;
        }
    }
    Ok(())
}

fn rounds(args: &BenchArgs, peers: &[Peer], control: &runtime::Runtime) -> Result<Vec<Measurement>, Error> {
    let mut measurements = Vec::new();
    let schedule = args.rate.map(Schedule::new);
    for round in 0..args.rounds {
        for &workload in &args.workloads {
            // Rotate the order of the databases in each round, so that the same one is not always first.
            for ctx in 0..peers.len() {
                let Some(peer) = peers.get((ctx + round as usize) % peers.len()) else { continue };
                if !peer.supports(workload) {
                    continue;
                }
                let streaming = control.block_on(StreamState::start(peer, workload))?;
                let started = Instant::now();
                let window = window(args, started);
                let work = Arc::new(MeasurementContext {
                    peer: peer.clone(),
                    workload,
                    items: args.items,
                    streaming,
                    window,
                    pace: schedule.clone().map(|schedule| Pacer::new(schedule, started)),
                    progress: Progress::new(started),
                });
                let measurement = measure(args, round, &work)?;
                if let Some(example) = &measurement.error_example {
                    print_status(&format!("{} errors, for example: {example}", measurement.failed));
                }
                measurements.push(measurement);
            }
        }
    }
    Ok(measurements)
}

fn window(args: &BenchArgs, started: Instant) -> Window {
    let from = started + args.warmup;
    Window { from, until: from + args.duration }
}

/// Measures one workload against one database.
fn measure(args: &BenchArgs, round: u64, work: &Arc<MeasurementContext>) -> Result<Measurement, Error> {
    let threads = (0..args.threads).map(|number| start(args, number, work)).collect::<Result<Vec<_>, _>>()?;
    let pacer = match work.pace.clone() {
        None => None,
        Some(pace) => Some(spawn("pacer", {
            let until = work.window.until;
            move || pace.drive(until)
        })?),
    };
    let calibration_thread = spawn("calibration", {
        let window = work.window;
        move || calibration::measure_us(window)
    })?;
    let label = format!("round {} of {}: {} on {}", round + 1, args.rounds, work.workload.name(), work.peer.name);
    wait_with_progress(&label, work, work.window.from);
    let before = cpu_used(&work.peer)?;
    wait_with_progress(&label, work, work.window.until);
    let after = cpu_used(&work.peer)?;

    let panicked = |thread_name| Error::Arguments(format!("{thread_name} panicked; see the message above"));
    let mut tally = new_tally(args);
    for thread in threads {
        tally.add(thread.join().map_err(|_| panicked("a load generator thread"))??);
    }
    if let Some(pacer) = pacer {
        pacer.join().map_err(|_| panicked("the pacer thread"))?;
    }
    if let (Some(path), Some(each)) = (&args.latencies, &tally.samples_us) {
        append(path, each, work).map_err(Error::io(format!("write {}", path.display())))?;
    }
    let cpu = CpuUsed {
        server_us: after.server_us.zip(before.server_us).map(|(after, before)| after.saturating_sub(before)),
        generator_us: after.generator_us.saturating_sub(before.generator_us),
        stolen_us: after.stolen_us.saturating_sub(before.stolen_us),
    };
    let calibration_us = calibration_thread.join().map_err(|_| panicked("the calibration thread"))?;
    let gap_max = work.progress.gap_max(&work.window);
    let stats = Stats::new(&tally.latency_us, args.duration, gap_max, cpu, calibration_us);
    let not_started = work.pace.as_ref().map_or(0, Pacer::backlog);
    let (per_second, p99) = (stats.operations_per_second, stats.latency_us_p99 / 1_000.0);
    print_status(&format!("{label}: {per_second:.0} operations/s, p99 {p99:.2} ms"));
    Ok(Measurement::new(round, work.workload, &work.peer.name, tally, not_started, stats))
}

fn new_tally(args: &BenchArgs) -> Tally {
    if args.latencies.is_some() { Tally::with_samples() } else { Tally::new() }
}

fn append(path: &Path, each: &[(u64, u64)], work: &MeasurementContext) -> std::io::Result<()> {
    let mut file = BufWriter::new(File::options().create(true).append(true).open(path)?);
    for (ended_us, latency_us) in each {
        writeln!(file, "{ended_us} {latency_us} {} {}", work.workload.name(), work.peer.name)?;
    }
    file.flush()
}

fn cpu_used(peer: &Peer) -> Result<CpuUsed, Error> {
    let of_process =
        |pid: &u32| os::cpu_time_of(*pid).map_err(Error::io(format!("read the CPU time of process {pid}")));
    let server: Duration = peer.pids.iter().map(of_process).sum::<Result<_, _>>()?;
    let stolen = os::steal_time().map_err(Error::io("read the CPU steal time"))?;
    let [server_us, generator_us, stolen_us] = [server, os::cpu_time(), stolen].map(|time| time.as_micros() as u64);
    Ok(CpuUsed { server_us: (!peer.pids.is_empty()).then_some(server_us), generator_us, stolen_us })
}

/// Starts one load generator thread, with its own runtime and its share of the connections.
fn start(
    args: &BenchArgs,
    number: u64,
    work: &Arc<MeasurementContext>,
) -> Result<JoinHandle<Result<Tally, Error>>, Error> {
    let (connections, threads) = (args.connections, args.threads);
    let workers: Vec<u64> = (0..connections).filter(|worker| worker % threads == number).collect();
    let shared = work.clone();
    let tally = Arc::new(Mutex::new(new_tally(args)));
    spawn("generator", move || {
        let runtime =
            runtime::Builder::new_current_thread().enable_all().build().map_err(Error::io("start a runtime"))?;
        runtime.block_on(async {
            let mut tasks = JoinSet::new();
            if let Some(streaming) = shared.streaming.as_ref().filter(|_| number == 0) {
                for follower in streaming.followers(&shared.peer) {
                    tasks.spawn(streaming.clone().follow(follower, shared.window.until));
                }
            }
            for number in workers {
                tasks.spawn(worker::work(shared.clone(), number, tally.clone()));
            }
            tasks.join_all().await
        });
        let mut total = Tally::new();
        std::mem::swap(&mut total, &mut *tally.lock());
        Ok(total)
    })
}

fn spawn<T: Send + 'static>(name: &str, body: impl FnOnce() -> T + Send + 'static) -> Result<JoinHandle<T>, Error> {
    thread::Builder::new().name(name.into()).spawn(body).map_err(Error::io("start a thread"))
}

/// Waits until `until`. If stderr is a terminal, updates a progress line once per second.
fn wait_with_progress(label: &str, work: &MeasurementContext, until: Instant) {
    let (mut counted, terminal) = (work.progress.counts().0, stderr().is_terminal());
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        thread::sleep(left.min(PROGRESS_INTERVAL));
        let (done, failed) = work.progress.counts();
        if terminal && left >= PROGRESS_INTERVAL {
            eprint!("\r\x1b[K{label}: {} operations/s, {failed} errors", done - counted);
            let _ = stderr().flush(); // a delayed progress line is harmless
        }
        counted = done;
    }
}

/// Prints a line to stderr, overwriting the progress line.
fn print_status(text: &str) {
    if stderr().is_terminal() {
        eprintln!("\r\x1b[K{text}");
    } else {
        eprintln!("{text}");
    }
}
