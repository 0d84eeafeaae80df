//! What `stator tables` takes.

use clap::{Subcommand, ValueEnum};
use stator_proto::admin;

#[derive(Subcommand, Debug)]
pub enum TablesCommand {
    /// Lists the tables, and what is promised of answers from memory
    List {
        /// For programs
        #[arg(long)]
        json: bool,
    },
    /// Has reads of a table over HTTP answered from memory, as those of DAX clients always are; with --promise, sets only that
    Accelerate {
        /// The table's name
        table: String,
        /// How old an answer may be [default for a new table: fresh]
        #[arg(long)]
        promise: Option<Promise>,
        /// Only for DAX clients: reads over HTTP ask the partitions
        #[arg(long)]
        only_dax: bool,
    },
    /// Deletes the sets of attribute names that DAX clients have defined, to free their quota. Items are not changed.
    /// Restart all DAX clients afterwards
    ClearAttributeLists,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum Promise {
    /// After a write was acknowledged everybody sees it, on every node
    Fresh,
    /// At most 300 ms old; writes wait for nothing
    Bounded,
    /// Strongly consistent reads are answered from memory, too
    Strong,
    /// Up to five minutes old, as with AWS: for tests of applications that will run there
    Dax,
}

impl From<Promise> for admin::Promise {
    fn from(promise: Promise) -> admin::Promise {
        match promise {
            Promise::Fresh => admin::Promise::Fresh,
            Promise::Bounded => admin::Promise::Bounded,
            Promise::Strong => admin::Promise::Strong,
            Promise::Dax => admin::Promise::Dax,
        }
    }
}
