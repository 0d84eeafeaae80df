//! Command-line arguments of `stator-chaos`.

use crate::{fault::FaultName, sdk::AccessKey};
use clap::{Args, Parser, Subcommand, ValueEnum};
use stator_workloads::regions;
use std::{path::PathBuf, time::Duration};

/// The options of `run` whose settings an experiment takes from its file.
const NOT_FOR_EXPERIMENTS: [&str; 14] = [
    "workload", "faults", "inject", "heal", "nodes", "duration", "clients", "rate", "report", "history", "junit",
    "network", "endpoint", "system",
];

/// Inject faults into a database and check the history that its clients observed
#[derive(Parser, Debug)]
#[command(name = "stator-chaos", version, max_term_width = 110, arg_required_else_help = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    /// Run an experiment file, or run workloads under random faults, and check the result
    Run(Box<RunArgs>),
    /// List the faults, and show which of them this machine supports
    Faults,
    /// List the workloads
    Workloads,
    /// Check the history of an earlier run, even if it is incomplete
    Check {
        /// History file written by `run --history`
        history: PathBuf,
    },
    /// Print a history of list or register operations for Elle and Knossos
    Export {
        /// History file written by `run --history`
        history: PathBuf,
        /// Print as EDN (the only supported format)
        #[arg(long, required = true)]
        edn: bool,
    },
}

/// Exit status: 0 if all checks pass, 1 if the run failed, 2 if the command line is invalid, 3 if the result is
/// unknown, 4 if a check found a violation.
#[derive(Args, Clone, Debug)]
pub struct RunArgs {
    /// An experiment file, which describes the cluster, the workloads and the faults in place of the options
    #[arg(value_name = "FILE.toml", conflicts_with_all = NOT_FOR_EXPERIMENTS)]
    pub experiment: Option<PathBuf>,
    /// Write the experiment's report, plots and CSV files to this folder [default: FILE-results]
    #[arg(long, value_name = "FOLDER", requires = "experiment", conflicts_with_all = NOT_FOR_EXPERIMENTS)]
    pub out: Option<PathBuf>,
    /// Workloads to run: one or more names, or `all`; see `stator-chaos workloads`
    #[arg(long, value_name = "NAMES", value_delimiter = ',', default_value = "register")]
    pub workload: Vec<String>,
    /// Faults to inject: names, or pairs of a membership or leadership change and another fault, such as join+kill; see
    /// `stator-chaos faults`
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = str::parse::<FaultName>)]
    pub faults: Vec<FaultName>,
    /// The shell command that injects the fault `command`. It gets the variables CHAOS_ENDPOINTS and CHAOS_PIDS
    #[arg(long, value_name = "COMMAND")]
    pub inject: Option<String>,
    /// The shell command that heals the fault `command`, a few seconds later
    #[arg(long, value_name = "COMMAND", requires = "inject")]
    pub heal: Option<String>,
    /// Number of nodes to start. The `regions` workload starts a second cluster of the same size
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=7))]
    pub nodes: u64,
    /// Duration of the run, such as 90s, 2m or 1h
    #[arg(long, default_value = "1m", value_name = "TIME", value_parser = duration)]
    pub duration: Duration,
    /// Number of clients per workload
    #[arg(long, default_value_t = 6, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=200))]
    pub clients: u64,
    /// Workload steps per second, in total across all clients
    #[arg(long, default_value_t = 200, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub rate: u64,
    /// Random seed for the fault schedule and the clients' operations
    #[arg(long, value_name = "NUMBER")]
    pub seed: Option<u64>,
    /// Write an HTML report to this file, and Porcupine's pictures of violations next to it
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Stream the history to this file as JSON lines
    #[arg(long, value_name = "FILE")]
    pub history: Option<PathBuf>,
    /// Write the check results to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// How the nodes are connected to each other
    #[arg(long, value_enum, default_value_t = NetworkChoice::Auto)]
    pub network: NetworkChoice,
    /// The binary under test [default: $STATOR_BINARY, or `stator` next to this program]
    #[arg(long, value_name = "FILE")]
    pub stator: Option<PathBuf>,
    /// Keep the nodes' directories and logs, and the tables in another database
    #[arg(long)]
    pub keep: bool,
    /// Use these running DynamoDB-compatible endpoints instead of starting nodes. Only the faults lost-reply and
    /// command are then available
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["nodes", "system", "stator", "network"])]
    pub endpoint: Vec<String>,
    /// Test another database, whose nodes are described in this TOML file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "stator", "network"])]
    pub system: Option<PathBuf>,
    /// Access key for another database
    #[arg(long, env = "AWS_ACCESS_KEY_ID", default_value = "chaos", value_name = "KEY")]
    pub access_key: String,
    /// Secret access key for another database
    #[arg(long, env = "AWS_SECRET_ACCESS_KEY", default_value = "chaos", hide_env_values = true, value_name = "SECRET")]
    pub secret_key: String,
}

impl RunArgs {
    pub fn key(&self) -> AccessKey {
        AccessKey { id: self.access_key.clone(), secret: self.secret_key.clone() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum NetworkChoice {
    /// The default choice, which is the same as `proxies`
    Auto,
    /// Network namespaces with nftables, and netem if the kernel supports it; nodes use TLS
    Namespaces,
    /// TCP proxies on loopback; works on any machine
    Proxies,
}

fn duration(text: &str) -> Result<Duration, String> {
    match text.parse().map(Duration::from_secs).or_else(|_| humantime::parse_duration(text)) {
        Ok(duration) if (1..=604_800).contains(&duration.as_secs()) => Ok(duration),
        Ok(_) => Err(format!("{text:?}: the duration must be between one second and one week")),
        Err(_) => Err(format!("invalid duration {text:?}: expected a value such as 90s, 2m or 1h")),
    }
}

/// Returns the names of all workloads.
pub fn known_workloads() -> Vec<&'static str> {
    [&stator_workloads::NAMES[..], &[regions::NAME]].concat()
}

/// Validates and deduplicates workload names. `all` expands to every workload that needs only one cluster.
pub fn workloads(names: &[String]) -> Result<Vec<String>, String> {
    let known = known_workloads();
    if names.iter().any(|name| name == "all") {
        return Ok(stator_workloads::NAMES.map(str::to_owned).to_vec());
    }
    let mut chosen: Vec<String> = Vec::new();
    for name in names {
        if !known.contains(&name.as_str()) {
            return Err(format!("unknown workload {name:?}; available: {}, all", known.join(", ")));
        }
        if !chosen.contains(name) {
            chosen.push(name.clone());
        }
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn cli_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn valid_durations_are_parsed_and_invalid_ones_rejected() {
        let seconds = |text| duration(text).map(|duration| duration.as_secs());
        let good = [("90s", 90), ("2m", 120), ("1h", 3_600), ("7", 7)];
        assert!(good.iter().all(|(text, expected)| seconds(text) == Ok(*expected)));
        for bad in ["", "s", "2x", "-1s", "0s", "500ms", "99999999999999999999s", "8000h"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn unknown_fault_and_workload_names_are_rejected() {
        let parse = |arguments: &[&str]| Cli::try_parse_from([&["stator-chaos", "run"], arguments].concat());
        assert!(parse(&["--faults", "kill,join+pause", "--duration", "2m"]).is_ok());
        let message = parse(&["--faults", "earthquake"]).expect_err("the fault does not exist").to_string();
        assert!(message.contains("unknown fault"), "{message}");
        assert!(parse(&["--endpoint", "http://a:1", "--nodes", "3"]).is_err());
        assert!(parse(&["a.toml", "--out", "b", "--seed", "1"]).is_ok());
        assert!(parse(&["a.toml", "--nodes", "3"]).is_err() && parse(&["--out", "b"]).is_err());
        assert!(workloads(&["nothing".to_owned()]).is_err_and(|message| message.contains("register")));
        assert_eq!(workloads(&["all".to_owned()]).map(|names| names.len()), Ok(stator_workloads::NAMES.len()));
    }
}
