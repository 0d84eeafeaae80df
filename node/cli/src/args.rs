//! The command line. One definition covers flags, `STATOR_...` environment variables and the TOML file ([`mod@file`]).

pub mod anti_entropy;
pub mod audit;
pub mod backups;
pub mod ca;
pub mod cluster;
pub mod encryption;
pub mod file;
pub mod help;
pub mod join_secret;
pub mod regions;
pub mod status;
pub mod tables;
#[cfg(test)]
mod tests;

pub use crate::common::target::{AnyTarget, Target};

use clap::{FromArgMatches, Parser, Subcommand};
use stator_server::{
    error::ServerError,
    settings::{DevSettings, StartSettings, functions::RuntimesDirectory, time::Ago},
};
use std::{ffi::OsString, path::PathBuf};

/// The version string, with the build type and, if known, the commit and its date.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("STATOR_BUILD"), ")");

/// A self-hosted, replicated DynamoDB.
#[derive(Parser, Debug)]
#[command(name = "stator", version = VERSION, max_term_width = 80)]
#[command(arg_required_else_help = true, subcommand_required = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    /// Run an interactive demo: three nodes under a shop workload, where you can kill nodes and watch
    Demo(crate::demo::DemoArgs),
    /// Run a local development node that accepts any credentials
    #[command(after_help = help::DEV_EXAMPLES, after_long_help = help::DEV_MORE)]
    Dev(Box<DevSettings>),
    /// Run a cluster node; a single node is a complete cluster
    #[command(after_help = help::START_EXAMPLES, after_long_help = help::START_MORE)]
    Start(Box<StartSettings>),
    /// Run a cache-only node next to your applications; takes the same options as `start`
    #[command(after_help = help::ACCELERATOR_EXAMPLES, after_long_help = help::START_MORE)]
    Accelerator(Box<StartSettings>),
    /// Manage access keys for the API
    Keys {
        #[command(subcommand)]
        command: cluster::KeysCommand,
        #[command(flatten)]
        target: Target,
    },
    /// Explain a policy decision, or suggest a policy from the audit log
    #[command(subcommand)]
    Iam(crate::commands::iam::IamCommand),
    /// List or remove cluster nodes, or keep them from being replaced during maintenance
    Nodes {
        #[command(subcommand)]
        command: cluster::NodesCommand,
        #[command(flatten)]
        target: AnyTarget,
    },
    /// Recover from the surviving nodes after a majority is permanently lost; without --lost, only show what may be
    /// lost
    Recover(cluster::RecoverSettings),
    /// Create a separate cluster from a snapshot or copy of one node's data directory
    Clone(cluster::CloneSettings),
    /// Manage links to clusters in other regions
    Regions {
        #[command(subcommand)]
        command: regions::RegionsCommand,
        #[command(flatten)]
        target: Target,
    },
    /// Create a join secret, which lets nodes on other machines or of other users join
    JoinSecret {
        #[command(subcommand)]
        command: Option<join_secret::JoinSecretCommand>,
        #[command(flatten)]
        options: join_secret::JoinSecretSettings,
        #[command(flatten)]
        target: Target,
    },
    /// Show the certificate authority (CA) that authenticates nodes, and the progress of a CA rotation
    Ca {
        #[command(subcommand)]
        command: Option<ca::CaCommand>,
        #[command(flatten)]
        target: Target,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show cluster health, advice on any problems, and an overview of nodes and tables
    Status(status::StatusSettings),
    /// Export a table that has point-in-time recovery enabled to DynamoDB JSON, Ion or Parquet files
    Export(Box<crate::commands::export::ExportArgs>),
    #[command(flatten)]
    Backups(backups::BackupsCommand),
    /// Rotate the keys that encrypt a node's data directory
    Encryption {
        #[command(subcommand)]
        command: encryption::EncryptionCommand,
        #[command(flatten)]
        target: Target,
    },
    /// Verify or print the audit log
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Show the most accessed keys of a table or global index that has Contributor Insights enabled
    Insights {
        /// Name of the table
        table: String,
        /// Show this global index instead of the table
        #[arg(long, value_name = "NAME")]
        index: Option<String>,
        #[command(flatten)]
        target: AnyTarget,
        /// Number of keys to show in each list
        #[arg(long, default_value = "10", value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=100))]
        top: u64,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show the requests, capacity units and GB-seconds of tables and functions, and what they would cost
    Usage(crate::commands::usage::UsageArgs),
    /// Test your application against throttling, lost replies, stale reads and other faults
    Faults(Box<crate::commands::faults::FaultsArgs>),
    /// Show a function's log output from all nodes
    #[command(after_help = help::LOGS_MORE, arg_required_else_help = true)]
    Logs {
        /// Name of the function
        function: String,
        #[command(flatten)]
        target: AnyTarget,
        /// Keep printing new output until interrupted
        #[arg(long, short)]
        follow: bool,
        /// How far back to start, such as 90m, 1h30m or 2d
        #[arg(long, default_value = "10m", value_name = "TIME")]
        since: Ago,
        /// Show only events that match this CloudWatch Logs filter pattern
        #[arg(long, default_value = "", hide_default_value = true, value_name = "PATTERN")]
        filter: String,
    },
    /// Install the interpreters and libraries that functions run on, on this machine
    Runtimes {
        #[command(subcommand)]
        command: crate::commands::runtimes::RuntimesCommand,
        #[command(flatten)]
        directory: RuntimesDirectory,
    },
    /// Split or merge a table's partitions, and configure its cache
    Tables {
        #[command(subcommand)]
        command: tables::TablesCommand,
        #[command(flatten)]
        target: Target,
    },
    /// Show the URLs of APIs, custom domains, functions and distributions
    #[command(after_help = "Unlike `stator status`, this command needs a Stator access key even with --data. Set \
                            AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. `stator dev` accepts any key.")]
    Apis {
        #[command(flatten)]
        target: AnyTarget,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// List state machines, or print one as a graph
    #[command(after_help = "Unlike `stator status`, this command needs a Stator access key even with --data. Set \
                            AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. `stator dev` accepts any key.")]
    Workflows(crate::commands::workflows::WorkflowsArgs),
    /// Send the object events of buckets to functions, queues, topics and EventBridge
    #[command(after_help = "Unlike `stator status`, these commands need a Stator access key even with --data. Set \
                            AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. `stator dev` accepts any key.")]
    Buckets {
        #[command(subcommand)]
        command: crate::commands::buckets::BucketsCommand,
        #[command(flatten)]
        target: AnyTarget,
    },
    /// Print a table's stream records as they arrive, one JSON line each, in GetRecords format
    Tail {
        /// Name of the table
        table: String,
        #[command(flatten)]
        target: AnyTarget,
        /// Where to start: latest, beginning, or the resume token printed by an earlier tail
        #[arg(long, default_value = "latest", value_name = "POSITION")]
        from: String,
        /// Exit after this many records
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
    },
    /// Import local CSV, JSON Lines, DynamoDB JSON or Ion files into a table
    Import(crate::commands::import::ImportArgs),
    /// Copy a table from AWS or another DynamoDB endpoint, and follow its changes until the cut-over
    Migrate(Box<crate::commands::migrate::MigrateArgs>),
    /// Check all data of a stopped node and report any problems
    Check(crate::commands::check::CheckArgs),
    /// Benchmark Stator, or other systems for comparison
    Bench(Box<stator_load_generator::BenchArgs>),
}

/// Parses the settings from the command line, the environment, and the settings file that either of them names.
pub fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<Cli, ServerError> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let mut command = help::definition();
    if let Some((subcommand, path)) = settings_file(&arguments) {
        command = file::with_file(command, &subcommand, &path).map_err(ServerError::Usage)?;
    }
    let matches = command.try_get_matches_from(arguments)?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    if let (Command::Dev(dev), Some((_, matches))) = (&mut cli.command, matches.subcommand())
        && dev.ephemeral
    {
        dev.ephemeral = file::takes_precedence(matches, "ephemeral", "data").map_err(ServerError::Usage)?;
    }
    Ok(cli)
}

/// Returns the subcommand and its `--config` path, if set. Other argument errors are ignored here and reported by the
/// full parse.
fn settings_file(arguments: &[OsString]) -> Option<(String, PathBuf)> {
    let matches = help::definition().ignore_errors(true).try_get_matches_from(arguments).ok()?;
    let (subcommand, matches) = matches.subcommand()?;
    let path = matches.try_get_one::<PathBuf>("config").ok()??;
    Some((subcommand.to_owned(), path.clone()))
}
