//! A node's settings for the balancer. Those of the catalog's current leader apply.

use super::values::positive_time;
use clap::{Args, ValueEnum};
use stator_balancer::{Mode, Settings};
use stator_cluster::admin::Size;
use std::time::Duration;

const HEADING: &str = "Balancing (use the same values on all nodes)";

/// Settings for moving, splitting and merging partitions.
#[derive(Args, Debug)]
pub struct Balancing {
    /// Move replicas and split and merge partitions automatically (all), only move replicas (moves), or neither (off)
    #[arg(long, env = "STATOR_BALANCE", default_value = "all", value_name = "MODE", help_heading = HEADING)]
    pub balance: BalanceMode,
    /// Rebuild the replicas of a node on other nodes once it has been down for this long, or `never`
    #[arg(long, env = "STATOR_REPLACE_AFTER", default_value = "10m", value_name = "TIME", help_heading = HEADING)]
    #[arg(value_parser = delay)]
    pub replace_after: Delay,
    /// Interval between measurements of the load; a hot partition splits after 12, and a moved replica stays for 60
    #[arg(long, env = "STATOR_BALANCE_INTERVAL", default_value = "10s", value_name = "TIME", help_heading = HEADING)]
    #[arg(value_parser = interval)]
    pub balance_interval: Duration,
    /// Balance the load only while some node uses at least this percentage of its CPU
    #[arg(long, env = "STATOR_BALANCE_CPU", default_value = "30", value_name = "PERCENT", help_heading = HEADING)]
    #[arg(value_parser = clap::value_parser!(u8).range(..=100))]
    pub balance_cpu: u8,
    /// Split a partition whose items exceed this size
    #[arg(long, env = "STATOR_SPLIT_SIZE", default_value = "1GiB", value_name = "SIZE", help_heading = HEADING)]
    #[arg(value_parser = split_size)]
    pub split_size: Size,
    /// Split a partition whose load per second exceeds this; a read counts 1 and a write 3
    #[arg(long, env = "STATOR_SPLIT_LOAD", default_value = "50000", value_name = "UNITS", help_heading = HEADING)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub split_load: u64,
    /// Merge neighbouring partitions once they have been small and cold for this long
    #[arg(long, env = "STATOR_MERGE_AFTER", default_value = "24h", value_name = "TIME", help_heading = HEADING)]
    #[arg(value_parser = positive_time)]
    pub merge_after: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum BalanceMode {
    All,
    Moves,
    Off,
}

/// A waiting time. `None` waits forever.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delay(Option<Duration>);

impl From<Balancing> for Settings {
    fn from(flags: Balancing) -> Settings {
        Settings {
            mode: match flags.balance {
                BalanceMode::All => Mode::All,
                BalanceMode::Moves => Mode::Moves,
                BalanceMode::Off => Mode::Off,
            },
            interval: flags.balance_interval,
            replace_after: flags.replace_after.0,
            busy_cpu_percent: flags.balance_cpu,
            split_bytes: flags.split_size.0,
            split_load: flags.split_load,
            merge_after: flags.merge_after,
            ..Settings::automatic()
        }
    }
}

fn delay(text: &str) -> Result<Delay, String> {
    if text == "never" { Ok(Delay(None)) } else { positive_time(text).map(|time| Delay(Some(time))) }
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = positive_time(text)?;
    if interval > Duration::from_secs(3_600) { Err("the interval must be at most 1h".to_owned()) } else { Ok(interval) }
}

fn split_size(text: &str) -> Result<Size, String> {
    let size: Size = text.parse()?;
    if size.0 < 1 << 10 { Err("the size must be at least 1KiB".to_owned()) } else { Ok(size) }
}
