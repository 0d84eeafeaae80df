//! Arguments of `stator tables`.

use clap::{Subcommand, ValueEnum};
use stator_proto::admin;

#[derive(Subcommand, Debug)]
pub enum TablesCommand {
    /// List the tables and their cache consistency levels
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Serve a table's HTTP reads from the cache, as DAX reads always are; with --consistency, only set the consistency
    /// level
    Accelerate {
        /// The table's name
        table: String,
        /// Consistency level of cached reads, which limits how stale they can be [default for a new table: fresh]
        #[arg(long)]
        consistency: Option<CacheConsistency>,
        /// Use the cache only for DAX clients; HTTP reads go to the partitions
        #[arg(long)]
        only_dax: bool,
    },
    /// Delete the attribute name lists that DAX clients have defined, to free their quota. Items are not changed.
    /// Restart all DAX clients afterwards
    ClearAttributeLists,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
pub enum CacheConsistency {
    /// Reads on every node see all acknowledged writes
    Fresh,
    /// Reads are at most 300 ms stale; writes do not wait for caches
    Bounded,
    /// Strongly consistent reads are also served from the cache
    Strong,
    /// Reads are up to five minutes stale, as in AWS DAX; for testing applications that will run on AWS
    Dax,
}

impl From<CacheConsistency> for admin::ConsistencyLevel {
    fn from(consistency: CacheConsistency) -> admin::ConsistencyLevel {
        match consistency {
            CacheConsistency::Fresh => admin::ConsistencyLevel::Fresh,
            CacheConsistency::Bounded => admin::ConsistencyLevel::Bounded,
            CacheConsistency::Strong => admin::ConsistencyLevel::Strong,
            CacheConsistency::Dax => admin::ConsistencyLevel::Dax,
        }
    }
}
