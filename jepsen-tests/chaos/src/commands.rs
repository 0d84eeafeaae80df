//! The subcommands of `stator-chaos`.

use crate::{
    arguments::{Cli, Command, known_workloads},
    drive::{WorkloadInstance, check_workload},
    elle,
    error::Error,
    experiment,
    faketime::ClockControl,
    fault::{Kind, Requirement},
    history_file,
    load::FINAL_READER,
    namespace, run,
};
use std::{path::Path, process::ExitCode};

const NO_FINAL_READS: &str =
    "the history ends before the final reads, so a write that seems lost may only be unread; repeat the run";

pub fn run(cli: Cli) -> Result<ExitCode, Error> {
    match cli.command {
        Command::Run(arguments) => match &arguments.experiment {
            Some(path) => experiment::run(path, &arguments),
            None => run::run(&arguments),
        },
        Command::Faults => {
            faults();
            Ok(ExitCode::SUCCESS)
        }
        Command::Workloads => {
            known_workloads().iter().for_each(|name| println!("{name}"));
            Ok(ExitCode::SUCCESS)
        }
        Command::Check { history } => check_history_file(&history),
        Command::Export { history, edn: _ } => {
            let read = read(&history)?;
            print!("{}", elle::edn(&read.events));
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn faults() {
    let clocks = ClockControl::library().err().map(|error| error.to_string());
    let compiler = std::process::Command::new("cc").arg("--version").output().is_err();
    for (kind, name, description) in Kind::all() {
        let unavailable = match kind.requirement() {
            Some(Requirement::Clocks) => clocks.clone(),
            Some(Requirement::Disks | Requirement::Power) if compiler => Some("needs the C compiler `cc`".to_owned()),
            _ => None,
        };
        println!(
            "{name:<16} {description}{}",
            unavailable.map(|reason| format!(" [unavailable: {reason}]")).unwrap_or_default()
        );
    }
    match namespace::unavailable_reason() {
        None => println!("\n--network namespaces is available on this machine"),
        Some(reason) => println!("\n--network namespaces is not available on this machine: {reason}"),
    }
}

fn read(path: &Path) -> Result<history_file::LoadedHistory, Error> {
    let read = history_file::read(path).map_err(Error::io(format!("read {}", path.display())))?;
    if read.malformed_lines > 0 {
        eprintln!("skipped {} malformed lines", read.malformed_lines);
    }
    Ok(read)
}

/// Checks a history file. Operations are assigned to workloads by their table names.
fn check_history_file(path: &Path) -> Result<ExitCode, Error> {
    let events = read(path)?.events;
    let mut counts = Vec::new();
    for name in known_workloads() {
        let marker = |table: &str| table.find(name).map(|at| table[..at].to_owned());
        let is_prefix = |prefix: &String| prefix.is_empty() || prefix.starts_with("chaos-");
        let Some(prefix) = events.iter().find_map(|event| marker(event.operation.table()).filter(is_prefix)) else {
            continue;
        };
        let Some(workload) = stator_workloads::by_name(name, &prefix) else { continue };
        let instance =
            WorkloadInstance { name: name.to_owned(), prefix: format!("{prefix}{name}"), workload: workload.into() };
        let mut result = check_workload(&instance, &events).result;
        let mut final_reads = events.iter().filter(|event| event.client == FINAL_READER);
        if !final_reads.any(|event| event.operation.table().starts_with(&instance.prefix)) {
            result.undecided.push(NO_FINAL_READS.to_owned());
            let possible =
                result.violations.drain(..).map(|found| format!("{}: {}", found.property, found.explanation));
            result.undecided.extend(possible);
        }
        println!("{name}: {} violations, {} undecided", result.violations.len(), result.undecided.len());
        for violation in &result.violations {
            println!("  {}: {}", violation.property, violation.explanation);
        }
        result.undecided.iter().for_each(|reason| println!("  undecided: {reason}"));
        result.stats.iter().for_each(|(name, value)| println!("  {name}: {value}"));
        counts.push((result.violations.len(), result.undecided.len()));
    }
    Ok(ExitCode::from(exit_code(&counts)))
}

/// Returns the exit code, given each checked workload's numbers of violations and undecided checks: 4 for any
/// violation, 3 if a check is undecided or no workload was checked, and 0 otherwise.
fn exit_code(counts: &[(usize, usize)]) -> u8 {
    let codes = counts.iter().map(|counts| match counts {
        (0, 0) => 0,
        (0, _) => 3,
        _ => 4,
    });
    codes.max().unwrap_or(3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_reflects_the_worst_check_result_regardless_of_workload_order() {
        let (valid, undecided, invalid) = ((0, 0), (0, 1), (1, 0));
        assert_eq!(exit_code(&[]), 3);
        assert_eq!(exit_code(&[valid, valid]), 0);
        assert_eq!(exit_code(&[undecided, valid]), 3);
        assert_eq!(exit_code(&[valid, undecided]), 3);
        assert_eq!(exit_code(&[invalid, undecided, valid]), 4);
        assert_eq!(exit_code(&[valid, undecided, invalid]), 4);
    }
}
