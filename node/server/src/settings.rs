//! The flags of `stator dev` and `stator start`. Each can also be set by a `STATOR_...` variable or in a TOML file.

pub mod accelerator;
pub mod acme;
pub mod anti_entropy;
pub mod archive;
pub mod audit;
pub mod balancing;
pub mod encryption;
pub mod events;
pub mod functions;
pub mod secret;
pub mod time;
pub mod usage;
pub mod user_pools;
pub mod values;
pub mod web;

use crate::error::ServerError;
use accelerator::AcceleratorSettings;
use clap::{Args, ValueEnum};
use functions::FunctionSettings;
use stator_cluster::admin::Size;
use stator_format::{CLUSTER_FORMAT, CLUSTER_FORMAT_MAX};
use std::{net::SocketAddr, path::PathBuf};
use values::{account_id, address, host_and_port, origin, region};

#[derive(Args, Debug)]
pub struct DevSettings {
    /// Data directory [default: ~/.local/share/stator, or $XDG_DATA_HOME/stator]
    #[arg(long, env = "STATOR_DATA", value_name = "DIR", help_heading = "Data")]
    pub data: Option<PathBuf>,
    /// Use a temporary data directory and delete it on exit
    #[arg(long, env = "STATOR_EPHEMERAL", help_heading = "Data")]
    pub ephemeral: bool,
    /// Address to serve clients on; loopback only
    #[arg(long, env = "STATOR_LISTEN", default_value = "127.0.0.1:8000", value_name = "HOST:PORT")]
    #[arg(help_heading = "Clients", value_parser = address)]
    pub listen: SocketAddr,
    /// Require access keys and enforce IAM policies
    #[arg(long, env = "STATOR_ENFORCE_POLICIES", help_heading = "Clients")]
    pub enforce_policies: bool,
    /// Additional host name that clients may use for this node; unlisted names are rejected, to keep web pages out
    #[arg(long, env = "STATOR_ALLOW_HOST", value_name = "NAME", value_delimiter = ',', help_heading = "Clients")]
    pub allow_host: Vec<String>,
    #[command(flatten)]
    pub browsers: CorsSettings,
    #[command(flatten)]
    pub accelerator: AcceleratorSettings,
    /// Memory limit for the node, excluding functions; allocated only as needed
    #[arg(long, env = "STATOR_MEMORY", default_value = "512MiB", value_name = "SIZE", help_heading = "Data")]
    #[arg(value_parser = values::size)]
    pub memory: Size,
    #[command(flatten)]
    pub capacity: Capacity,
    #[command(flatten)]
    pub expiry: Expiry,
    #[command(flatten)]
    pub encryption: encryption::EncryptionArgs,
    #[command(flatten)]
    pub archive: archive::ArchiveSettings,
    #[command(flatten)]
    pub functions: FunctionSettings,
    #[command(flatten)]
    pub events: events::EventSettings,
    #[command(flatten)]
    pub web: web::WebSettings,
    #[command(flatten)]
    pub arn: ArnSettings,
    #[command(flatten)]
    pub logs: Logs,
    #[command(flatten)]
    pub audit: audit::AuditSettings,
    #[command(flatten)]
    pub source: ConfigFileArgs,
}

#[derive(Args, Debug)]
pub struct StartSettings {
    /// Data directory; created if missing
    #[arg(long, env = "STATOR_DATA", value_name = "DIR", help_heading = "Data")]
    pub data: PathBuf,
    /// Memory limit for the node, excluding functions; a limit below 512MiB can be exceeded [default: half of the
    /// machine's memory]
    #[arg(long, env = "STATOR_MEMORY", value_name = "SIZE", help_heading = "Data")]
    #[arg(value_parser = values::size)]
    pub memory: Option<Size>,
    /// Number of worker threads; one is enough if several nodes share few cores [default: number of cores, at least 2]
    #[arg(long, env = "STATOR_THREADS", value_name = "COUNT")]
    #[arg(help_heading = "Data", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: Option<u16>,
    /// Number of partitions for a new table, below which no table is merged [default: 1, or as its capacity needs]
    #[arg(long, env = "STATOR_PARTITIONS", value_name = "COUNT")]
    #[arg(help_heading = "Data", value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub partitions: Option<u64>,
    /// Maximum number of tables, and of deleted tables whose streams are retained; use the same value on all nodes
    /// [default: 2500 as in DynamoDB, and 1000]
    #[arg(long, env = "STATOR_TABLES_MAX", value_name = "COUNT")]
    #[arg(help_heading = "Data", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub tables_max: Option<u64>,
    #[command(flatten)]
    pub storage: StorageArgs,
    #[command(flatten)]
    pub clients: ClientArgs,
    #[command(flatten)]
    pub browsers: CorsSettings,
    #[command(flatten)]
    pub accelerator: AcceleratorSettings,
    #[command(flatten)]
    pub cluster: ClusterArgs,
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
    pub events: events::EventSettings,
    #[command(flatten)]
    pub arn: ArnSettings,
    #[command(flatten)]
    pub logs: Logs,
    #[command(flatten)]
    pub audit: audit::AuditSettings,
    #[command(flatten)]
    pub source: ConfigFileArgs,
}

/// Settings of the files in the data directory.
#[derive(Args, Debug)]
pub struct StorageArgs {
    /// Reject writes other than deletes below this much free disk space [default: 1GiB, or a quarter of a smaller disk]
    #[arg(long, env = "STATOR_DISK_RESERVE", value_name = "SIZE", help_heading = "Data")]
    #[arg(value_parser = values::size)]
    pub disk_reserve: Option<Size>,
    /// When to acknowledge a write: once a quorum has it on disk (strict), or in the OS page cache (relaxed, which
    /// loses acknowledged writes if machines crash together)
    #[arg(long, env = "STATOR_DURABILITY", default_value = "strict", help_heading = "Data")]
    pub durability: Durability,
    #[command(flatten)]
    pub encryption: encryption::EncryptionArgs,
}

impl From<&StorageArgs> for stator_storage::Settings {
    fn from(arguments: &StorageArgs) -> stator_storage::Settings {
        stator_storage::Settings {
            reserve_bytes: arguments.disk_reserve.map(|size| size.0),
            durability: arguments.durability.into(),
            ..Default::default()
        }
    }
}

/// Settings of the client port.
#[derive(Args, Debug)]
pub struct ClientArgs {
    /// Address for clients
    #[arg(long, env = "STATOR_LISTEN", default_value = "127.0.0.1:8000", value_name = "HOST:PORT")]
    #[arg(help_heading = "Clients", value_parser = address)]
    pub listen: SocketAddr,
    /// Address advertised to clients [default: --listen, with the host name in place of 0.0.0.0]
    #[arg(long, env = "STATOR_ADVERTISE", value_name = "HOST:PORT", help_heading = "Clients")]
    pub advertise: Option<String>,
    /// Serve HTTPS with this certificate chain (PEM); requires --tls-key
    #[arg(long, env = "STATOR_TLS_CERT", value_name = "FILE", help_heading = "HTTPS and credentials")]
    pub tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert (PEM)
    #[arg(long, env = "STATOR_TLS_KEY", value_name = "FILE", help_heading = "HTTPS and credentials")]
    pub tls_key: Option<PathBuf>,
    /// Allow plain HTTP on non-loopback addresses, for private networks or behind a proxy that terminates TLS
    #[arg(long, env = "STATOR_INSECURE_HTTP", help_heading = "HTTPS and credentials")]
    pub insecure_http: bool,
    /// ID of the cluster's root access key [default: generated and shown on first start]
    #[arg(long, env = "STATOR_ROOT_ACCESS_KEY", value_name = "ID")]
    #[arg(help_heading = "HTTPS and credentials", value_parser = secret::access_key_id)]
    pub root_access_key: Option<String>,
    /// File containing the secret of the root access key
    #[arg(long, env = "STATOR_ROOT_SECRET_KEY_FILE", value_name = "FILE", help_heading = "HTTPS and credentials")]
    pub root_secret_key_file: Option<PathBuf>,
    /// Reject all requests after this long without contact to a majority of the cluster, because keys may have been
    /// revoked; at least 5s, or off
    #[arg(long, env = "STATOR_ISOLATION_TIMEOUT", default_value = "60s", value_name = "DURATION")]
    #[arg(help_heading = "Clients")]
    pub isolation_timeout: time::IsolationTimeout,
    /// Serve /metrics only at this address, over plain HTTP [default: on the API port, without authentication]
    #[arg(long, env = "STATOR_METRICS_LISTEN", value_name = "HOST:PORT")]
    #[arg(help_heading = "Clients", value_parser = address)]
    pub metrics_listen: Option<SocketAddr>,
    /// List live nodes at /localnodes, unauthenticated, for Alternator client libraries; use the same port on all nodes
    #[arg(long, env = "STATOR_LOCALNODES", help_heading = "Clients")]
    pub localnodes: bool,
    /// Do not serve the web console at /console/
    #[arg(long, env = "STATOR_NO_CONSOLE", help_heading = "Clients")]
    pub no_console: bool,
    /// Let `stator faults` inject faults into the requests of clients; for test clusters, on all nodes
    #[arg(long, env = "STATOR_ALLOW_FAULTS", help_heading = "Clients")]
    pub allow_faults: bool,
    /// Also trust these CAs (PEM) for OpenID Connect issuers and --web-upstream-hosts
    #[arg(long, env = "STATOR_OIDC_CA_FILE", value_name = "FILE", help_heading = "HTTPS and credentials")]
    pub oidc_ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub web: web::WebSettings,
}

/// Settings for communication with other nodes.
#[derive(Args, Debug)]
pub struct ClusterArgs {
    /// Address for other nodes
    ///
    /// Nodes always use mutual TLS, even on loopback.
    #[arg(long, env = "STATOR_PEER_LISTEN", default_value = "127.0.0.1:8100", value_name = "HOST:PORT")]
    #[arg(help_heading = "Cluster", value_parser = address)]
    pub peer_listen: SocketAddr,
    /// Address advertised to other nodes [default: --peer-listen, with the host name in place of 0.0.0.0]
    #[arg(long, env = "STATOR_PEER_ADVERTISE", value_name = "HOST:PORT", help_heading = "Cluster")]
    pub peer_advertise: Option<String>,
    /// Join the cluster through a node's --peer-listen address
    ///
    /// A node that has already joined uses this address to find its cluster after addresses have changed.
    #[arg(long, env = "STATOR_JOIN", value_name = "HOST:PORT", help_heading = "Cluster", value_parser = host_and_port)]
    pub join: Option<String>,
    /// File containing the output of `stator join-secret`; not needed to join a local node run by the same user
    #[arg(long, env = "STATOR_JOIN_SECRET_FILE", value_name = "FILE", help_heading = "Cluster")]
    pub join_secret_file: Option<PathBuf>,
    /// The node's failure domain, such as a rack; a partition's replicas are placed in different zones
    #[arg(
        long,
        env = "STATOR_ZONE",
        default_value = "",
        hide_default_value = true,
        value_name = "NAME",
        help_heading = "Cluster"
    )]
    pub zone: String,
    /// Most bytes per second for moving replicas, backups and restores; the node uses less while they slow down writes
    /// [default: 256MiB]
    #[arg(long, env = "STATOR_BACKGROUND_RATE", value_name = "SIZE", help_heading = "Cluster")]
    #[arg(value_parser = values::background_rate)]
    pub background_rate: Option<Size>,
    /// Let the balancer ignore how full this node's disk is, because the other nodes use the same disk
    #[arg(long, env = "STATOR_SHARED_DISK", help_heading = "Cluster")]
    pub shared_disk: bool,
    /// Report this cluster format, so that tests can simulate the next release (needs debug assertions)
    #[arg(
        long,
        env = "STATOR_FORMAT",
        hide = true,
        default_value_t = CLUSTER_FORMAT,
        value_parser = clap::value_parser!(u32).range(i64::from(CLUSTER_FORMAT)..=i64::from(CLUSTER_FORMAT_MAX))
    )]
    pub format: u32,
    /// Exit when the parent process with this PID exits, so that `stator demo` leaves no nodes behind
    #[arg(long, env = "STATOR_PARENT", hide = true, value_name = "PID")]
    pub parent: Option<i32>,
    /// Make retention periods and background schedules this many times shorter, for the endurance test
    #[arg(long, env = "STATOR_TIME_SCALE", hide = true, default_value = "1", value_name = "FACTOR")]
    pub time_scale: std::num::NonZeroU32,
    #[command(flatten)]
    pub balancing: balancing::Balancing,
}

/// Settings for cross-origin requests (CORS) from web pages.
#[derive(Args, Debug)]
pub struct CorsSettings {
    /// Origins allowed to call from a browser, such as `https://app.example`; * for all [default: local origins for
    /// dev, none for start]
    #[arg(long, env = "STATOR_ALLOW_ORIGIN", value_name = "ORIGIN")]
    #[arg(help_heading = "Clients", value_delimiter = ',', value_parser = origin)]
    pub allow_origin: Vec<String>,
}

/// Settings for enforcing table capacity.
#[derive(Args, Debug)]
pub struct Capacity {
    /// Throttle requests that exceed a table's capacity as DynamoDB does, or only count them; use the same value on all
    /// nodes
    #[arg(long, env = "STATOR_THROTTLING", default_value = "count", help_heading = "Capacity")]
    pub throttling: Throttling,
    /// Maximum read or write capacity of a table or index; the highest value of any node applies [default: 40000 as in
    /// DynamoDB]
    #[arg(long, env = "STATOR_TABLE_CAPACITY_MAX", value_name = "UNITS", help_heading = "Capacity")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub table_capacity_max: Option<u64>,
    /// Disk space for the stream records on this node, at which the tables with the largest streams are throttled
    /// [default: half of the disk]
    #[arg(long, env = "STATOR_STREAM_QUOTA", value_name = "SIZE", help_heading = "Capacity")]
    #[arg(value_parser = values::quota)]
    pub stream_quota: Option<Size>,
}

/// Settings for item expiry (time to live).
#[derive(Args, Debug)]
pub struct Expiry {
    /// How often a table's time to live may be enabled or disabled: once an hour as in DynamoDB, or without limit
    #[arg(long, env = "STATOR_TTL_CHANGES", default_value = "hourly", help_heading = "Time to live")]
    pub ttl_changes: TtlChanges,
}

/// The region and account ID used in ARNs. They are fixed when the cluster is created.
#[derive(Args, Debug)]
pub struct ArnSettings {
    /// Region in ARNs; fixed on first start [default: us-east-1]
    #[arg(long, env = "STATOR_REGION", value_name = "NAME", help_heading = "ARNs", value_parser = region)]
    pub region: Option<String>,
    /// Account ID in ARNs; fixed on first start [default: 000000000000]
    #[arg(long, env = "STATOR_ACCOUNT_ID", value_name = "12 DIGITS", help_heading = "ARNs", value_parser = account_id)]
    pub account_id: Option<String>,
}

#[derive(Args, Debug)]
pub struct Logs {
    /// Format of the logs written to stderr
    #[arg(long, env = "STATOR_LOG", default_value = "text", value_name = "FORMAT", help_heading = "Logs")]
    pub log: LogFormat,
    /// Log level: error, warn, info, debug or trace; also per module, as in `info,stator_cluster=debug` [default: info;
    /// dev: warn]
    #[arg(long, env = "STATOR_LOG_LEVEL", value_name = "LEVEL", help_heading = "Logs")]
    pub log_level: Option<String>,
}

#[derive(Args, Debug)]
pub struct ConfigFileArgs {
    /// TOML settings file with keys named after flags, such as `listen = "127.0.0.1:8001"`. Flags and environment
    /// variables take precedence
    #[arg(long, env = "STATOR_CONFIG", value_name = "FILE", help_heading = "Settings file")]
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

/// Returns the given data directory, or else the user's default one, which does not depend on the working directory.
pub fn data_directory(named: Option<PathBuf>) -> Result<PathBuf, ServerError> {
    let user_data = || {
        let chosen = std::env::var_os("XDG_DATA_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
        chosen.or_else(|| std::env::home_dir().filter(|home| home.is_absolute()).map(|home| home.join(".local/share")))
    };
    named.or_else(|| user_data().map(|folder| folder.join("stator"))).ok_or_else(|| {
        ServerError::Usage(
            "this user has no home directory: specify the data directory with --data or STATOR_DATA".to_owned(),
        )
    })
}

/// Returns half of the memory available to this process: the machine's RAM or the container's limit, whichever is
/// lower.
pub fn memory_default() -> Size {
    let machine = stator_environment::os::machine_memory_bytes();
    let container = stator_environment::os::container_memory_bytes().unwrap_or(u64::MAX);
    Size(machine.min(container) / 2)
}
