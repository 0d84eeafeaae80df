//! Arguments of `stator tables`.

use clap::{Args, Subcommand, ValueEnum};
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
    /// Drop the stream records of a deleted table now, instead of 24 hours after its deletion
    DropStreams {
        /// The name that the table had
        #[arg(required_unless_present = "lost_archive")]
        table: Option<String>,
        /// Instead, give up the stream records in an archive that is lost, so that the cluster accepts an empty one
        #[arg(long, conflicts_with = "table")]
        lost_archive: bool,
    },
    /// Show or set the number of replicas of a table and its indexes
    Replicas {
        /// The table's name
        table: String,
        /// 3, or 5 to survive the loss of any two nodes
        count: Option<u32>,
    },
    /// Split partitions in the middle, and wait until that is done. Without options, splits the partition with the
    /// widest range of key hashes
    Split(SplitArgs),
    /// Merge adjacent partitions, and wait until that is done. Without options, merges the pair with the narrowest
    /// range of key hashes
    Merge(MergeArgs),
}

#[derive(Args, Debug)]
pub struct SplitArgs {
    /// The table's name
    pub table: String,
    /// Split this global or vector index instead of the table
    #[arg(long, value_name = "NAME")]
    pub index: Option<String>,
    /// Split this partition; `stator status --partitions` lists the ids
    #[arg(long, value_name = "ID", group = "selection")]
    pub partition: Option<u64>,
    /// Split the partition that holds this partition key: a string, a number, or a binary in Base64. Repeat the option
    /// if an index's partition key has several attributes
    #[arg(long, value_name = "VALUE", group = "selection", allow_negative_numbers = true)]
    pub key: Vec<String>,
    /// Keep splitting until there are at least this many partitions
    #[arg(long, group = "selection")]
    pub count: Option<u64>,
    /// For a strongly consistent global table: split the partitions that take its writes in all regions, instead of
    /// those of this region's replica
    #[arg(long, conflicts_with = "index")]
    pub shared: bool,
}

#[derive(Args, Debug)]
pub struct MergeArgs {
    /// The table's name
    pub table: String,
    /// Merge partitions of this global or vector index instead of the table
    #[arg(long, value_name = "NAME")]
    pub index: Option<String>,
    /// Merge this partition with the next one, or the last partition with the previous one
    #[arg(long, value_name = "ID", group = "selection")]
    pub partition: Option<u64>,
    /// Keep merging until there are at most this many partitions
    #[arg(long, group = "selection")]
    pub count: Option<u64>,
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
