//! Anti-entropy options, both for a node and for `stator regions verify` and `stator regions resolve`.

use super::{size::Size, time};
use clap::{ArgGroup, Args, ValueEnum};
use stator_controllers::AntiEntropySettings;
use std::time::Duration;

/// Minimum for `--verify-rate`. At a lower rate, the pause after reading a single page would make the comparison look
/// stalled.
const RATE_MIN: Size = Size(256 << 10);

const EXIT_STATUSES: &str = "Exit status:
  0  the regions are equal
  1  the pass did not complete
  3  differences were found, and all are repaired
  4  some differences must be resolved manually";

/// Settings for comparing global tables between regions.
#[derive(Args, Debug)]
pub struct AntiEntropy {
    /// Interval between comparisons of each global table across its regions; use the same value on all nodes
    #[arg(long, alias = "verify-every", env = "STATOR_VERIFY_INTERVAL", default_value = "24h", value_name = "TIME")]
    #[arg(help_heading = "Global tables", value_parser = positive_time)]
    pub verify_interval: Duration,
    /// Bytes per second that global table comparisons read in each region; use the same value on all nodes
    #[arg(long, env = "STATOR_VERIFY_RATE", default_value = "16MiB", value_name = "SIZE")]
    #[arg(help_heading = "Global tables", value_parser = rate)]
    pub verify_rate: Size,
}

impl From<AntiEntropy> for AntiEntropySettings {
    fn from(AntiEntropy { verify_interval, verify_rate }: AntiEntropy) -> AntiEntropySettings {
        AntiEntropySettings {
            interval: verify_interval,
            bytes_per_second: verify_rate.0,
            pass_at_startup: true,
            ..AntiEntropySettings::default()
        }
    }
}

#[derive(Args, Debug)]
#[command(after_help = EXIT_STATUSES)]
pub struct Verify {
    pub table: String,
    /// Keep or delete, in all regions, every item that cannot be repaired automatically [default: only report such
    /// items]
    #[arg(long, value_name = "CHOICE")]
    pub resolve: Option<Choice>,
    /// Stop waiting if the comparison makes no progress for this long; it continues in the background
    #[arg(long, default_value = "2m", value_name = "TIME", value_parser = positive_time)]
    pub timeout: Duration,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("items").required(true).args(["ids", "all"])))]
pub struct Resolve {
    pub table: String,
    pub choice: Choice,
    /// IDs of the items, as shown by `stator regions differences`
    #[arg(value_name = "ID")]
    pub ids: Vec<String>,
    /// Resolve all items shown by `stator regions differences`
    #[arg(long)]
    pub all: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Choice {
    /// Copy the item to all regions
    Keep,
    /// Delete the item in all regions
    Delete,
}

fn positive_time(text: &str) -> Result<Duration, String> {
    let time = time::duration(text)?;
    if time.is_zero() { Err("the duration must be greater than zero".to_owned()) } else { Ok(time) }
}

fn rate(text: &str) -> Result<Size, String> {
    let rate: Size = text.parse()?;
    if rate < RATE_MIN { Err(format!("the rate must be at least {RATE_MIN}")) } else { Ok(rate) }
}
