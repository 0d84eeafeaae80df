//! The options of anti-entropy: those of a node, and those of `stator regions verify` and `resolve`.

use super::{size::Size, time};
use clap::{ArgGroup, Args, ValueEnum};
use stator_controllers::AntiEntropySettings;
use std::time::Duration;

/// With less, the wait after a single page would look like a stalled pass.
const RATE_MIN: Size = Size(256 << 10);

const EXIT_STATUSES: &str = "Exit status:
  0  the regions are equal
  1  the pass did not complete
  3  differences were found, and all are repaired
  4  differences wait for your choice";

/// How global tables are compared between regions.
#[derive(Args, Debug)]
pub struct AntiEntropy {
    /// How often each global table is compared between its regions; give all nodes the same
    #[arg(long, env = "STATOR_VERIFY_EVERY", default_value = "24h", value_name = "TIME")]
    #[arg(help_heading = "Global tables", value_parser = positive_time)]
    pub verify_every: Duration,
    /// How much these comparisons read per second in each region; give all nodes the same
    #[arg(long, env = "STATOR_VERIFY_RATE", default_value = "16MiB", value_name = "SIZE")]
    #[arg(help_heading = "Global tables", value_parser = rate)]
    pub verify_rate: Size,
}

impl From<AntiEntropy> for AntiEntropySettings {
    fn from(AntiEntropy { verify_every, verify_rate }: AntiEntropy) -> AntiEntropySettings {
        AntiEntropySettings {
            interval: verify_every,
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
    /// Keeps or deletes, in all regions, every item that this pass cannot decide [default: only reports them]
    #[arg(long, value_name = "CHOICE")]
    pub resolve: Option<Choice>,
    /// Stops waiting when the pass has made no progress for this long; the pass goes on
    #[arg(long, default_value = "2m", value_name = "TIME", value_parser = positive_time)]
    pub timeout: Duration,
    /// For programs
    #[arg(long)]
    pub json: bool,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("items").required(true).args(["ids", "all"])))]
pub struct Resolve {
    pub table: String,
    pub choice: Choice,
    /// The items, by the ids that `stator regions differences` shows
    #[arg(value_name = "ID")]
    pub ids: Vec<String>,
    /// All items that it shows
    #[arg(long)]
    pub all: bool,
    /// For programs
    #[arg(long)]
    pub json: bool,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Choice {
    /// Copies the item to all regions
    Keep,
    /// Deletes the item in all regions
    Delete,
}

fn positive_time(text: &str) -> Result<Duration, String> {
    let time = time::duration(text)?;
    if time.is_zero() { Err("it must be longer than zero".to_owned()) } else { Ok(time) }
}

fn rate(text: &str) -> Result<Size, String> {
    let rate: Size = text.parse()?;
    if rate < RATE_MIN { Err(format!("it must be at least {RATE_MIN}")) } else { Ok(rate) }
}
