//! Arguments of `stator regions verify` and `stator regions resolve`.

use clap::{ArgGroup, Args, ValueEnum};
use stator_server::settings::values::positive_time;
use std::time::Duration;

const EXIT_STATUSES: &str = "Exit status:
  0  the regions are equal
  1  the comparison did not complete
  3  differences were found, and all are repaired
  4  some differences must be resolved manually";

#[derive(Args, Debug)]
#[command(after_help = EXIT_STATUSES)]
pub struct Verify {
    /// Name of the global table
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
    /// Name of the global table
    pub table: String,
    /// Whether to keep or delete the items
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
