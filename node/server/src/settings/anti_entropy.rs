//! A node's anti-entropy settings.

use super::values::positive_time;
use clap::Args;
use stator_cluster::admin::Size;
use stator_global_tables_service::AntiEntropySettings;
use std::time::Duration;

/// Minimum for `--verify-rate`. At a lower rate, the pause after reading a single page would make the comparison look
/// stalled.
const RATE_MIN: Size = Size(256 << 10);

/// Settings for comparing global tables between regions.
#[derive(Args, Debug)]
pub struct AntiEntropy {
    /// Interval between comparisons of each global table across its regions; use the same value on all nodes
    #[arg(long, env = "STATOR_VERIFY_INTERVAL", default_value = "24h", value_name = "TIME")]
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

fn rate(text: &str) -> Result<Size, String> {
    let rate: Size = text.parse()?;
    if rate < RATE_MIN { Err(format!("the rate must be at least {RATE_MIN}")) } else { Ok(rate) }
}
