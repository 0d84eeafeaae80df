//! What an operator may choose. One definition serves flags, environment (`STATOR_...`) and the TOML file: see [`mod@file`].

pub mod accelerator;
pub mod anti_entropy;
pub mod archive;
pub mod audit;
pub mod authority;
pub mod backups;
pub mod cluster;
pub mod file;
pub mod functions;
pub mod help;
pub mod join_secret;
pub mod regions;
pub mod secret;
pub mod size;
pub mod status;
pub mod tables;
#[cfg(test)]
mod tests;
pub mod time;
mod values;

use crate::error::ServerError;
use accelerator::AcceleratorSettings;
use clap::{Args, FromArgMatches, Parser, Subcommand, ValueEnum};
use functions::FunctionSettings;
use size::Size;
use stator_format::CLUSTER_FORMAT;
pub use status::AnyTarget;
use std::{ffi::OsString, net::SocketAddr, path::PathBuf};
use time::Ago;
use values::{account_id, address, host_and_port, lifetime, origin, region};

/// With the commit and its date, where they are known, and the kind of build.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("STATOR_BUILD"), ")");

/// A self-hosted, replicated DynamoDB.
#[derive(Parser, Debug)]
#[command(name = "stator", version = VERSION, max_term_width = 80, arg_required_else_help = true, subcommand_required = true)]
#[command(
    after_help = "Begin with `stator dev`: it says how DynamoDB's clients find it.\n`stator demo` shows what a cluster does when a node dies."
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    /// Three nodes and a busy shop on one screen: kill a node, and watch
    Demo(crate::commands::demo::DemoArgs),
    /// One node on this machine, for development: any credentials, or none
    Dev(Box<DevSettings>),
    /// One node of a cluster; alone it is a whole cluster
    Start(Box<StartSettings>),
    /// A node that joins a cluster only to answer reads from memory, beside the applications that ask; takes what `start` takes
    #[command(after_help = help::ACCELERATOR_EXAMPLES, after_long_help = help::START_MORE)]
    Accelerator(Box<StartSettings>),
    /// Access keys: who may call the API
    Keys {
        #[command(subcommand)]
        command: cluster::KeysCommand,
        #[command(flatten)]
        target: Target,
    },
    /// The nodes of the cluster
    Nodes {
        #[command(subcommand)]
        command: cluster::NodesCommand,
        #[command(flatten)]
        target: AnyTarget,
    },
    /// Starts anew from the surviving nodes when a majority is lost for good; without --lost it only says what that may lose
    Recover(cluster::RecoverSettings),
    /// Creates a separate cluster from a snapshot or copy of one node's data directory
    Clone(cluster::CloneSettings),
    /// Links with other clusters, each a region
    Regions {
        #[command(subcommand)]
        command: regions::RegionsCommand,
        #[command(flatten)]
        target: Target,
    },
    /// Prints a new join secret, with which nodes on other machines, or of other users, may join
    JoinSecret {
        #[command(subcommand)]
        command: Option<join_secret::JoinSecretCommand>,
        #[command(flatten)]
        wanted: join_secret::JoinSecretSettings,
        #[command(flatten)]
        target: Target,
    },
    /// The certificate authority by which nodes prove themselves to each other, and how far its renewal is
    Authority {
        #[command(subcommand)]
        command: Option<authority::AuthorityCommand>,
        #[command(flatten)]
        target: Target,
        /// For programs
        #[arg(long)]
        json: bool,
    },
    /// Whether the cluster is well, what to do if not, and what it is made of
    Status(status::StatusSettings),
    /// Writes a table with point-in-time recovery to files: DynamoDB JSON, Ion or Parquet
    Export(Box<crate::commands::export::ExportArgs>),
    #[command(flatten)]
    Backups(backups::BackupsCommand),
    /// The audit log: who did what
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Which keys of a table or global index are asked for most, while it has Contributor Insights enabled
    Insights {
        table: String,
        /// One of the table's global indexes instead of the table itself
        #[arg(long, value_name = "NAME")]
        index: Option<String>,
        #[command(flatten)]
        target: AnyTarget,
        /// Keys of each list
        #[arg(long, default_value = "10", value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=100))]
        top: u64,
        /// For programs
        #[arg(long)]
        json: bool,
    },
    /// What a function has printed, on whichever node it ran
    #[command(after_help = help::LOGS_MORE, arg_required_else_help = true)]
    Logs {
        function: String,
        #[command(flatten)]
        target: AnyTarget,
        /// Go on with what it prints until this is interrupted
        #[arg(long, short)]
        follow: bool,
        /// From how long ago on: a number and s, m, h or d
        #[arg(long, default_value = "10m", value_name = "TIME")]
        since: Ago,
        /// Only what a filter pattern of CloudWatch Logs lets through
        #[arg(long, default_value = "", hide_default_value = true, value_name = "PATTERN")]
        filter: String,
    },
    /// Which tables are answered from memory, and what is promised of that
    Tables {
        #[command(subcommand)]
        command: tables::TablesCommand,
        #[command(flatten)]
        target: Target,
    },
    /// The records of a table's stream as they come, a line of JSON each, as GetRecords shows them
    Tail {
        table: String,
        #[command(flatten)]
        target: AnyTarget,
        /// Where to begin: latest, beginning, or the token with which another tail ended
        #[arg(long, default_value = "latest", value_name = "PLACE")]
        from: String,
        /// End after so many records
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
    },
    /// Puts the records of local files into a table: CSV, JSON Lines, DynamoDB JSON or Ion
    Import(crate::commands::import::ImportArgs),
    /// Reads all data of a node that is stopped, and tells what is wrong with it
    Check(crate::commands::check::CheckArgs),
    /// Measures nodes under load, and other systems beside them
    Bench(Box<stator_client::bench::BenchArgs>),
}

/// Which running node is asked.
#[derive(Args, Debug)]
pub struct Target {
    /// The data directory of a node that runs on this machine [default: that of `stator dev`]
    #[arg(long, env = "STATOR_DATA", value_name = "DIR", global = true)]
    pub data: Option<PathBuf>,
}

#[derive(Args, Debug)]
#[command(after_help = help::DEV_EXAMPLES, after_long_help = help::DEV_MORE)]
pub struct DevSettings {
    /// Where the data is kept between two starts [default: ~/.local/share/stator, or stator in $XDG_DATA_HOME]
    #[arg(long, env = "STATOR_DATA", value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Keep the data in a temporary directory and remove it at the end
    #[arg(long, env = "STATOR_EPHEMERAL")]
    pub ephemeral: bool,
    /// Where clients reach the node; loopback only
    #[arg(long, env = "STATOR_LISTEN", default_value = "127.0.0.1:8000", value_name = "HOST:PORT", value_parser = address)]
    pub listen: SocketAddr,
    /// A further name by which clients call this node; web pages cannot take it unless it is given here
    #[arg(long, env = "STATOR_ALLOW_HOST", value_name = "NAME", value_delimiter = ',')]
    pub allow_host: Vec<String>,
    #[command(flatten)]
    pub browsers: Browsers,
    #[command(flatten)]
    pub accelerator: AcceleratorSettings,
    /// Memory that the node may use, without its functions; grows only with use
    #[arg(long, env = "STATOR_MEMORY", default_value = "512MiB", value_name = "SIZE")]
    pub memory: Size,
    #[command(flatten)]
    pub capacity: Capacity,
    #[command(flatten)]
    pub expiry: Expiry,
    #[command(flatten)]
    pub archive: archive::ArchiveSettings,
    #[command(flatten)]
    pub functions: FunctionSettings,
    #[command(flatten)]
    pub place: Place,
    #[command(flatten)]
    pub logs: Logs,
    #[command(flatten)]
    pub audit: audit::AuditSettings,
    #[command(flatten)]
    pub source: Source,
}

#[derive(Args, Debug)]
#[command(after_help = help::START_EXAMPLES, after_long_help = help::START_MORE)]
pub struct StartSettings {
    /// Where the data is kept; made if it is missing
    #[arg(long, env = "STATOR_DATA", value_name = "DIR", help_heading = "Data")]
    pub data: PathBuf,
    /// Memory that the node may use, without its functions; a limit below 512MiB can be exceeded [default: half of the
    /// machine's]
    #[arg(long, env = "STATOR_MEMORY", value_name = "SIZE", help_heading = "Data")]
    pub memory: Option<Size>,
    /// With less free disk space, writes but deletes are refused [default: 1GiB, or a quarter of a smaller disk]
    #[arg(long, env = "STATOR_DISK_RESERVE", value_name = "SIZE", help_heading = "Data")]
    pub disk_reserve: Option<Size>,
    /// Threads that serve; one is enough where several nodes share few cores [default: as many as cores, at least 2]
    #[arg(long, env = "STATOR_THREADS", value_name = "COUNT", help_heading = "Data", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: Option<u16>,
    /// When a write is acknowledged: on the disks of a quorum, or in the memory of their operating systems, which loses
    /// acknowledged writes when machines crash together
    #[arg(long, env = "STATOR_DURABILITY", default_value = "strict", help_heading = "Data")]
    pub durability: Durability,
    /// Partitions of a new table [default: as many as DynamoDB would give it, on one node 1]
    #[arg(long, env = "STATOR_PARTITIONS", value_name = "COUNT", help_heading = "Data", value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub partitions: Option<u64>,
    /// Most tables of the cluster, and most deleted tables that keep their streams; give all nodes the same
    /// [default: 2500, as DynamoDB, and 1000]
    #[arg(long, env = "STATOR_TABLES_MAX", value_name = "COUNT", help_heading = "Data", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub tables_max: Option<u64>,

    /// Where clients reach it
    #[arg(long, env = "STATOR_LISTEN", default_value = "127.0.0.1:8000", value_name = "HOST:PORT", help_heading = "Clients", value_parser = address)]
    pub listen: SocketAddr,
    /// The same as clients see it [default: as --listen; if that is 0.0.0.0, the machine's name]
    #[arg(long, env = "STATOR_ADVERTISE", value_name = "HOST:PORT", help_heading = "Clients")]
    pub advertise: Option<String>,
    /// Serve HTTPS with this certificate chain (PEM); goes with --tls-key
    #[arg(long, env = "STATOR_TLS_CERT", value_name = "FILE", help_heading = "Clients")]
    pub tls_cert: Option<PathBuf>,
    /// The key of that certificate (PEM)
    #[arg(long, env = "STATOR_TLS_KEY", value_name = "FILE", help_heading = "Clients")]
    pub tls_key: Option<PathBuf>,
    /// Serve plain HTTP beyond loopback: where nobody else sees the traffic, or where a proxy speaks HTTPS with clients
    #[arg(long, env = "STATOR_INSECURE_HTTP", help_heading = "Clients")]
    pub insecure_http: bool,
    /// The id of the cluster's first access key [default: the first start makes a key, and shows it]
    #[arg(long, env = "STATOR_ROOT_ACCESS_KEY", value_name = "ID", help_heading = "Clients", value_parser = secret::access_key_id)]
    pub root_access_key: Option<String>,
    /// A file with the secret of that key
    #[arg(long, env = "STATOR_ROOT_SECRET_KEY_FILE", value_name = "FILE", help_heading = "Clients")]
    pub root_secret_key_file: Option<PathBuf>,
    /// Serve /metrics at this address only, over plain HTTP [default: beside the API, to everybody who reaches it]
    #[arg(long, env = "STATOR_METRICS_LISTEN", value_name = "HOST:PORT", help_heading = "Clients", value_parser = address)]
    pub metrics_listen: Option<SocketAddr>,
    /// Tell everybody the hosts of the living nodes at /localnodes, as client libraries of Alternator ask; give all nodes one port
    #[arg(long, env = "STATOR_LOCALNODES", help_heading = "Clients")]
    pub localnodes: bool,
    #[command(flatten)]
    pub browsers: Browsers,
    #[command(flatten)]
    pub accelerator: AcceleratorSettings,

    /// Where other nodes reach this one
    ///
    /// They speak mutual TLS, on loopback, too.
    #[arg(long, env = "STATOR_PEER_LISTEN", default_value = "127.0.0.1:8100", value_name = "HOST:PORT", help_heading = "Cluster", value_parser = address)]
    pub peer_listen: SocketAddr,
    /// The same as the other nodes see it [default: as --peer-listen; if that is 0.0.0.0, the machine's name]
    #[arg(long, env = "STATOR_PEER_ADVERTISE", value_name = "HOST:PORT", help_heading = "Cluster")]
    pub peer_advertise: Option<String>,
    /// Join the cluster of the node whose --peer-listen this is
    ///
    /// A node that has joined already uses it to find its cluster after addresses have changed.
    #[arg(long, env = "STATOR_JOIN", value_name = "HOST:PORT", help_heading = "Cluster", value_parser = host_and_port)]
    pub join: Option<String>,
    /// A file with what `stator join-secret` printed; not needed where the same user runs that node on this machine
    #[arg(long, env = "STATOR_JOIN_SECRET_FILE", value_name = "FILE", help_heading = "Cluster")]
    pub join_secret_file: Option<PathBuf>,
    /// The node's failure domain, such as a rack: replicas of a partition go to different ones
    #[arg(
        long,
        env = "STATOR_ZONE",
        default_value = "",
        hide_default_value = true,
        value_name = "NAME",
        help_heading = "Cluster"
    )]
    pub zone: String,
    /// Has the node speak this older format: tests play old programs with it
    #[arg(
        long,
        env = "STATOR_FORMAT",
        hide = true,
        default_value_t = CLUSTER_FORMAT,
        value_parser = clap::value_parser!(u32).range(..=i64::from(CLUSTER_FORMAT))
    )]
    pub format: u32,
    /// Has the node end with its parent, the process of this number: `stator demo` leaves no nodes behind
    #[arg(long, env = "STATOR_PARENT", hide = true, value_name = "PID")]
    pub parent: Option<i32>,
    #[command(flatten)]
    pub capacity: Capacity,
    #[command(flatten)]
    pub expiry: Expiry,
    #[command(flatten)]
    pub anti_entropy: anti_entropy::AntiEntropy,
    #[command(flatten)]
    pub archive: archive::ArchiveSettings,
    #[command(flatten)]
    pub functions: FunctionSettings,
    #[command(flatten)]
    pub place: Place,
    #[command(flatten)]
    pub logs: Logs,
    #[command(flatten)]
    pub audit: audit::AuditSettings,
    #[command(flatten)]
    pub source: Source,
}

/// Which web pages may call.
#[derive(Args, Debug)]
pub struct Browsers {
    /// Web pages that may call from a browser, such as `https://app.example`; * for all [default: dev: those of this machine; start: none]
    #[arg(long, env = "STATOR_ALLOW_ORIGIN", value_name = "ORIGIN", help_heading = "Clients", value_delimiter = ',', value_parser = origin)]
    pub allow_origin: Vec<String>,
}

/// How tables are held to their capacity.
#[derive(Args, Debug)]
pub struct Capacity {
    /// Whether requests beyond a table's capacity are throttled as DynamoDB does, or only counted; give all nodes the same
    #[arg(long, env = "STATOR_THROTTLING", default_value = "count", help_heading = "Capacity")]
    pub throttling: Throttling,
    /// Stream records that one partition may keep before its writes are throttled; give all nodes the same
    #[arg(long, env = "STATOR_STREAM_QUOTA", default_value = "16GiB", value_name = "SIZE", help_heading = "Capacity")]
    #[arg(value_parser = size::stream_quota)]
    pub stream_quota: Size,
}

/// How items expire.
#[derive(Args, Debug)]
pub struct Expiry {
    /// How often time to live of a table may be enabled or disabled: once an hour as in DynamoDB, or at any time
    #[arg(long, env = "STATOR_TTL_CHANGES", default_value = "hourly", help_heading = "Time to live")]
    pub ttl_changes: TtlChanges,
}

/// What stands in ARNs. Fixed at a cluster's first start.
#[derive(Args, Debug)]
pub struct Place {
    /// The region in ARNs; fixed at the first start [default: us-east-1]
    #[arg(long, env = "STATOR_REGION", value_name = "NAME", help_heading = "ARNs", value_parser = region)]
    pub region: Option<String>,
    /// The account in ARNs; fixed at the first start [default: 000000000000]
    #[arg(long, env = "STATOR_ACCOUNT_ID", value_name = "12 DIGITS", help_heading = "ARNs", value_parser = account_id)]
    pub account_id: Option<String>,
}

#[derive(Args, Debug)]
pub struct Logs {
    /// How logs are written to the standard error output
    #[arg(long, env = "STATOR_LOG", default_value = "text", value_name = "FORMAT", help_heading = "Logs")]
    pub log: LogFormat,
    /// error, warn, info, debug or trace, also by module: `info,stator_cluster=debug` [default: info; dev: warn]
    #[arg(long, env = "STATOR_LOG_LEVEL", value_name = "LEVEL", help_heading = "Logs")]
    pub log_level: Option<String>,
}

#[derive(Args, Debug)]
pub struct Source {
    /// A TOML file of settings, each named like its flag: `peer-listen = "10.0.0.1:8100"`. Flags and environment come first
    #[arg(long, env = "STATOR_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum LogFormat {
    Text,
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum Throttling {
    Enforce,
    Count,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum TtlChanges {
    Hourly,
    Unlimited,
}

impl From<Throttling> for stator_replica::Throttling {
    fn from(throttling: Throttling) -> stator_replica::Throttling {
        match throttling {
            Throttling::Enforce => stator_replica::Throttling::Enforce,
            Throttling::Count => stator_replica::Throttling::Count,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum Durability {
    Strict,
    Relaxed,
}

impl From<Durability> for stator_storage::Durability {
    fn from(durability: Durability) -> stator_storage::Durability {
        match durability {
            Durability::Strict => stator_storage::Durability::Strict,
            Durability::Relaxed => stator_storage::Durability::Relaxed,
        }
    }
}

/// Reads the command line, what of the environment belongs to it, and the file that either names.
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
        dev.ephemeral = file::beats(matches, "ephemeral", "data").map_err(ServerError::Usage)?;
    }
    Ok(cli)
}

/// The subcommand and its `--config`, if it has one. Whatever else may be wrong is told when all is read.
fn settings_file(arguments: &[OsString]) -> Option<(String, PathBuf)> {
    let matches = help::definition().ignore_errors(true).try_get_matches_from(arguments).ok()?;
    let (subcommand, matches) = matches.subcommand()?;
    let path = matches.try_get_one::<PathBuf>("config").ok()??;
    Some((subcommand.to_owned(), path.clone()))
}

/// The data directory that is named, else the one place of this user: wherever one is, it is the same data.
pub fn data_directory(named: Option<PathBuf>) -> Result<PathBuf, ServerError> {
    let user_data = || {
        let chosen = std::env::var_os("XDG_DATA_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
        chosen.or_else(|| std::env::home_dir().filter(|home| home.is_absolute()).map(|home| home.join(".local/share")))
    };
    named.or_else(|| user_data().map(|folder| folder.join("stator"))).ok_or_else(|| {
        ServerError::Usage(
            "this user has no home directory: say where the data is, with --data or STATOR_DATA".to_owned(),
        )
    })
}

/// Half of the memory that this process may have: the machine's, or what its container is given.
pub fn memory_default() -> Size {
    let machine = rustix::system::sysinfo();
    let machine = (machine.totalram as u64).saturating_mul(u64::from(machine.mem_unit));
    let container = std::fs::read_to_string("/sys/fs/cgroup/memory.max").ok();
    let container = container.and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX);
    Size(machine.min(container) / 2)
}
