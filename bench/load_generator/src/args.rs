//! Command-line arguments of `stator bench`.

// Square brackets in the help texts mark optional parts. They are not doc links.
#![allow(rustdoc::broken_intra_doc_links)]

use super::{
    request::{ITEM_BYTES_MAX, ITEM_BYTES_MIN, Identity},
    workload::{BATCH_ITEMS, COLLECTION_ITEMS, Workload},
};
use crate::Error;
use std::{path::PathBuf, time::Duration};

const _: () = assert!(COLLECTION_ITEMS >= BATCH_ITEMS, "the minimum value of --items must fill at least one batch");
const CONNECTIONS_MAX: u64 = 10_000;

/// Benchmark a cluster: throughput, latency and CPU time per operation.
///
/// Creates and loads its own tables, and deletes them afterwards.
#[derive(Clone, Debug, clap::Args)]
pub struct BenchArgs {
    /// Seed nodes, from which the other nodes are discovered
    #[arg(long, value_name = "URL", value_delimiter = ',', default_value = "http://127.0.0.1:8000")]
    pub endpoints: Vec<String>,

    /// Use only the nodes given by --endpoints
    #[arg(long)]
    pub no_discovery: bool,

    /// Send each request for a single partition key directly to a node of its partition. Each of the --connections
    /// then connects to every node, but still has one request in flight. With --no-discovery, list every node in
    /// --endpoints
    #[arg(long)]
    pub route_by_partition: bool,

    /// Access key ID for signing requests
    #[arg(long, value_name = "KEY", env = "AWS_ACCESS_KEY_ID", default_value = "dummy")]
    pub access_key: String,

    /// Secret access key for signing requests
    #[arg(long, value_name = "SECRET", env = "AWS_SECRET_ACCESS_KEY", default_value = "dummy", hide_env_values = true)]
    pub secret_key: String,

    /// Session token for signing requests with temporary credentials
    #[arg(long, value_name = "TOKEN", env = "AWS_SESSION_TOKEN", hide_env_values = true)]
    pub session_token: Option<String>,

    /// Region to sign requests for
    #[arg(long, env = "AWS_REGION", default_value = "us-east-1")]
    pub region: String,

    /// Workloads to run, one after another
    #[arg(long, value_name = "WORKLOAD", value_delimiter = ',', default_value = "put,get,strong-get,query")]
    pub workloads: Vec<Workload>,

    /// Number of connections, each with one request in flight
    #[arg(long, value_name = "N", default_value_t = 64)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=CONNECTIONS_MAX))]
    pub connections: u64,

    /// Number of load generator threads
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=256))]
    pub threads: u64,

    /// Number of items to load
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(COLLECTION_ITEMS..=100_000_000_000))]
    pub items: u64,

    /// Item size in bytes as DynamoDB computes it, including the key and attribute names
    #[arg(long, value_name = "BYTES", default_value_t = 1_024, value_parser = item_bytes)]
    pub item_bytes: usize,

    /// Send a unique ClientRequestToken with each transaction, as SDKs do
    #[arg(long)]
    pub request_tokens: bool,

    /// Measurement time for each workload
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    pub duration: Duration,

    /// Warm-up time before each workload is measured
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration)]
    pub warmup: Duration,

    /// Run an open loop with this many operations per second. Operations are scheduled at random times, and latency is
    /// measured from the scheduled time (default: closed loop)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub rate: Option<u64>,

    /// Repeat all measurements this many times, alternating between the compared databases, and report medians
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    pub rounds: u64,

    /// Also benchmark another database for comparison: etcd=URL[,URL] or [NAME:]dynamodb=URL[,URL]; may be repeated
    #[arg(long, value_name = "PEER")]
    pub compare: Vec<String>,

    /// Add a replica of every table in this region, which must be linked with the benchmarked region
    #[arg(long, value_name = "REGION=URL[,URL]")]
    pub replica: Option<String>,

    /// Server processes whose CPU time is measured: PID[,PID], or PEER=PID[,PID]; may be repeated
    #[arg(long, value_name = "PIDS")]
    pub pids: Vec<String>,

    /// Prefix of the table names (PREFIX-items, PREFIX-collections, ...). Existing tables with these names are replaced
    #[arg(long, value_name = "PREFIX", default_value = "stator-bench", value_parser = table_prefix)]
    pub table_prefix: String,

    /// Keep the tables after the benchmark
    #[arg(long)]
    pub keep: bool,

    /// Use the tables of an earlier run with --keep and the same --items, instead of replacing them
    #[arg(long)]
    pub reuse: bool,

    /// Append one line per measured operation to this file: end time (µs since the Unix epoch), latency (µs), workload
    /// and database
    #[arg(long, value_name = "FILE")]
    pub latencies: Option<PathBuf>,

    /// Write all measurements and medians to this file as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

impl BenchArgs {
    pub(super) fn identity(&self) -> Identity {
        Identity {
            access_key: self.access_key.clone(),
            secret_key: self.secret_key.clone(),
            session_token: self.session_token.clone().filter(|token| !token.is_empty()),
            region: self.region.clone(),
        }
    }

    /// Validates the constraints that clap does not check, mostly those between several options.
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.duration.is_zero() {
            return Err(Error::Arguments("--duration must be greater than zero".into()));
        }
        if self.connections < self.threads {
            return Err(Error::Arguments("--connections must be at least --threads".into()));
        }
        if self.workloads.iter().any(|workload| self.workloads.iter().filter(|other| *other == workload).count() > 1) {
            return Err(Error::Arguments("--workloads lists a workload twice; use --rounds to repeat it".into()));
        }
        if self.workloads.contains(&Workload::ReplicationLatency) && self.replica.is_none() {
            return Err(Error::Arguments("the workload replication-latency needs --replica REGION=URL".into()));
        }
        Ok(())
    }
}

fn item_bytes(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(bytes) if (ITEM_BYTES_MIN..=ITEM_BYTES_MAX).contains(&bytes) => Ok(bytes),
        _ => Err(format!("the item size must be from {ITEM_BYTES_MIN} to {ITEM_BYTES_MAX} bytes")),
    }
}

/// Parses a duration such as `10s`, `500ms` or `2m`, up to one day. A number without a unit means seconds.
fn duration(text: &str) -> Result<Duration, String> {
    let duration = text.parse().map(Duration::from_secs).or_else(|_| humantime::parse_duration(text)).ok();
    let duration = duration.filter(|duration| *duration <= Duration::from_secs(86_400));
    duration.ok_or_else(|| "expected a duration such as 10s, 500ms or 2m, of at most one day".into())
}

fn table_prefix(text: &str) -> Result<String, String> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    match (1..=200).contains(&text.len()) && text.bytes().all(fits) {
        true => Ok(text.to_owned()),
        false => Err("expected 1 to 200 characters: letters, digits, '-', '_' or '.'".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        bench: BenchArgs,
    }

    fn parse_args(line: &str) -> Option<BenchArgs> {
        Program::try_parse_from(line.split(' ')).ok().map(|program| program.bench).filter(|args| args.check().is_ok())
    }

    #[test]
    fn valid_command_lines_are_parsed_and_invalid_ones_rejected() {
        let args = parse_args("bench").expect("every option has a default");
        assert_eq!((args.connections, args.item_bytes, args.workloads.len()), (64, 1_024, 4));
        let args =
            parse_args("bench --workloads ycsb-a,batch-get --duration 500ms --warmup 0 --rate 10 --endpoints a:1,b:2")
                .expect("all options are valid");
        assert_eq!(args.workloads, [Workload::YcsbA, Workload::BatchGet]);
        assert_eq!((args.duration, args.warmup), (Duration::from_millis(500), Duration::ZERO));
        assert_eq!((args.rate, args.endpoints.len()), (Some(10), 2));
        for line in [
            "bench --workloads putt",
            "bench --workloads put,put",
            "bench --workloads replication-latency",
            "bench --duration 0s",
            "bench --duration 1x",
            "bench --duration 2000m",
            "bench --items 99",
            "bench --item-bytes 63",
            "bench --item-bytes 409601",
            "bench --rate 0",
            "bench --connections 1 --threads 2",
            "bench --table-prefix a/b",
        ] {
            assert!(parse_args(line).is_none(), "{line}");
        }
    }
}
