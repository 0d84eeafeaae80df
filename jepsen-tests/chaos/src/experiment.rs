//! Runs an experiment file: one run on new clusters for each value of the varied setting, and a report that compares
//! them.

mod key_value;
mod measure;
mod metrics;
mod output;
mod plots;
mod run;
mod schedule;
mod topology;
mod warnings;

use crate::{
    arguments::RunArgs,
    error::Error,
    faketime::ClockControl,
    process::stator_program,
    report,
    setup::{INTERRUPTED, Stop, number_from_clock, with_signals},
    verdict::{Verdict, checks},
};
use measure::Measured;
use rustix::process::{Resource, getrlimit};
use stator_experiment::{Experiment, FaultKind, Invalid, Settings};
use std::{
    fs,
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
};

/// A client can have idle connections to several nodes, and a node gives only about a third of its files to clients.
const FILES_PER_CLIENT: u64 = 3;
const FILES_WITHOUT_CLIENTS: u64 = 512;

/// Validates the whole file, runs it, and writes the results. The exit code reflects the worst verdict.
pub fn run(path: &Path, arguments: &RunArgs) -> Result<ExitCode, Error> {
    let text = fs::read_to_string(path).map_err(Error::io(format!("read {}", path.display())))?;
    let program = stator_program(arguments.stator.as_deref());
    let experiment = Experiment::parse(&text, |settings| check_machine(settings, program.as_deref().ok()));
    let experiment = experiment.map_err(|error| Error::Usage(format!("{}:{error}", path.display())))?;
    let needs_program = experiment.runs.iter().any(|run| run.settings.system.is_none());
    let program = if needs_program { program? } else { PathBuf::new() };
    let name = path.file_stem().unwrap_or_default().display();
    let out = arguments.out.clone().unwrap_or_else(|| format!("{name}-results").into());
    if !out.is_dir() {
        // The folder is created for good only when there is a result.
        let created = fs::create_dir(&out).and_then(|()| fs::remove_dir(&out));
        created.map_err(Error::io(format!("create {}", out.display())))?;
    }
    let seed = arguments.seed.unwrap_or_else(number_from_clock);
    let command = format!("stator-chaos run {} --seed {seed}", path.display());
    let runner = run::Runner { arguments, program, seed, command };
    let mut results = Vec::new();
    let ending = with_signals(async |stop| run_all(&experiment, &runner, &out, &mut results, stop).await);
    if !results.is_empty() {
        output::write(&out, &experiment, &text, &runner.command, &results)?;
        println!("\n{}\nReport: {}", output::text(&results), out.join("report.html").display());
    }
    match ending {
        Ok(()) => Ok(results.iter().map(|run| run.verdict).max().unwrap_or(Verdict::Unknown).exit_code()),
        Err(Error::Interrupted) => Ok(ExitCode::from(INTERRUPTED)),
        Err(error) => Err(error),
    }
}

/// Adds the result of each run to `results`, so that an error or Ctrl-C does not discard the earlier ones.
async fn run_all(
    experiment: &Experiment,
    runner: &run::Runner<'_>,
    out: &Path,
    results: &mut Vec<Measured>,
    stop: Stop,
) -> Result<(), Error> {
    for (number, run) in (1..).zip(&experiment.runs) {
        let value = experiment.varied.as_ref().map(|setting| format!(": {setting} = {}", run.label));
        println!("Run {number} of {}{}", experiment.runs.len(), value.unwrap_or_default());
        let (record, measured) = runner.run(run, &stop).await?;
        record.notes.iter().for_each(|note| println!("{note}"));
        report::print_checks(&checks(&record));
        fs::create_dir_all(out).map_err(Error::io(format!("create {}", out.display())))?;
        report::write(&record, &out.join(format!("run-{number}.html")))?;
        results.push(measured);
        if *stop.borrow() {
            return Err(Error::Interrupted);
        }
    }
    Ok(())
}

/// Checks what the file alone cannot show: that this machine allows enough connections and can change clocks, and that
/// `program` takes the flags.
fn check_machine(settings: &Settings, program: Option<&Path>) -> Result<(), Invalid> {
    let clients = settings.sites().iter().map(|site| site.clients).sum::<usize>() * settings.workload.names.len();
    let needed = FILES_WITHOUT_CLIENTS + FILES_PER_CLIENT * clients as u64;
    if let Some(limit) = getrlimit(Resource::Nofile).maximum.filter(|limit| *limit < needed) {
        let message = format!(
            "{clients} clients need {needed} open files, but the limit is {limit}; use fewer, or raise `ulimit -Hn`"
        );
        return Err(Invalid { path: "workload.clients".to_owned(), message });
    }
    if let Some(at) = settings.faults.iter().position(|fault| fault.kind == FaultKind::Clock) {
        let path = format!("fault.{}.kind", at + 1);
        ClockControl::library().map_err(|error| Invalid { path, message: error.to_string() })?;
    }
    let Some(program) = program else { return Ok(()) };
    for (name, value) in &settings.cluster.flags {
        // A flag that is switched off is left out, but its name must still be right.
        let flag = run::flag(name, value).unwrap_or_else(|| format!("--{name}"));
        // With `--help`, the program parses the flags before it and starts nothing.
        let mut command = stator_launcher::command([program]);
        let output = command.args(["start", &flag, "--help"]).stdin(Stdio::null()).output();
        if let Some(output) = output.ok().filter(|output| !output.status.success()) {
            let printed = String::from_utf8_lossy(&output.stderr);
            let first_line = printed.lines().next().unwrap_or_default().trim_start_matches("error: ");
            let message = format!("`stator start` refuses it: {first_line}");
            return Err(Invalid { path: format!("cluster.flags.{name}"), message });
        }
    }
    Ok(())
}
