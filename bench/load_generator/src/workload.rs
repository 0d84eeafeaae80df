//! Benchmark workloads: their operations, operation mix and key distribution. This module does no I/O.

use clap::ValueEnum;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use rand_distr::Zipf;
use serde::Serialize;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Number of items in an item collection. The `query` workload reads a whole collection per request.
pub const COLLECTION_ITEMS: u64 = 100;
/// Number of items in a batch, which is the maximum that BatchWriteItem accepts.
pub const BATCH_ITEMS: u64 = 25;
/// Number of items per page in the `scan` workload.
pub const SCAN_ITEMS: u32 = 100;
/// Number of stream records per request in the `get-records` workload.
pub const RECORDS: u64 = 100;
/// Number of nearest neighbors that the `search` workload requests.
pub const NEAREST: u64 = 10;
/// Number of items in a transaction.
pub const TRANSACTION_ITEMS: usize = 3;

/// A benchmark workload. `get`, `query`, `scan` and `batch-get` use eventually consistent reads. The YCSB workloads use
/// strongly consistent reads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// PutItem of a random item
    Put,
    /// GetItem, eventually consistent
    Get,
    /// GetItem, strongly consistent
    StrongGet,
    /// Query of a collection of 100 items
    Query,
    /// Scan of 100 items, starting at a random item
    Scan,
    /// Scan of a 1 MB page, starting at a random item
    ScanPage,
    /// BatchWriteItem of 25 items
    BatchWrite,
    /// BatchGetItem of 25 items
    BatchGet,
    /// SearchVectors for the 10 nearest items, with 256-dimensional vectors
    Search,
    /// PutItem into a table with five global indexes that project all attributes
    PutIndexed,
    /// PutItem that changes the keys of two such indexes, in a table that also has a stream
    PutReindexed,
    /// PutItem into a table with a stream of new and old images
    PutStreamed,
    /// GetRecords of 100 records, restarting from the beginning at the end of the shard
    GetRecords,
    /// Stream latency: time from the PutItem reply until a long-polling GetRecords returns the record; one reader per
    /// shard
    StreamLatency,
    /// Replication latency: time from the PutItem reply until the replica (--replica) has the item
    ReplicationLatency,
    /// TransactWriteItems with three puts into three tables, and therefore three partitions
    Transact,
    /// TransactWriteItems with a put, an update and a conditional update of random items of one table
    TransactMixed,
    /// TransactWriteItems with three puts into one item collection, and therefore one partition
    TransactSinglePartition,
    /// 50 % reads, 50 % updates, with Zipf-distributed keys
    YcsbA,
    /// 95 % reads, 5 % updates
    YcsbB,
    /// Reads only
    YcsbC,
    /// 95 % reads of the newest items, 5 % inserts
    YcsbD,
    /// 95 % queries of 1 to 100 items, 5 % inserts
    YcsbE,
    /// 50 % reads, 50 % read-modify-write (a read and then a write of the same item)
    YcsbF,
}

/// The tables that the benchmark creates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Table {
    /// A table with only a partition key.
    Items,
    /// `Second` and `Third` have the same schema as `Items`. They are used for cross-table transactions.
    Second,
    Third,
    /// A table with a partition key and a sort key, holding collections of 100 items.
    Collections,
    /// A table with only a partition key, plus global indexes.
    Indexed,
    /// A table with only a partition key, plus a stream and global indexes whose keys change with each put.
    Reindexed,
    /// A table with a partition key, a vector attribute and a vector index over all items.
    Vectors,
    /// A table with only a partition key, plus a stream.
    Streamed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadConsistency {
    Eventual,
    Strong,
}

/// Whether a read must find its item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    /// The item was loaded beforehand, so a reply without it is an error.
    Always,
    /// The item may be missing, because its insert may still be in flight.
    Maybe,
}

/// One benchmark request, independent of the database's protocol. Its keys are given as integers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Call {
    Put {
        table: Table,
        key: u64,
    },
    Update {
        key: u64,
    },
    Get {
        key: u64,
        read: ReadConsistency,
        found: Presence,
    },
    /// A Scan of `limit` items. Without a limit, the page ends at 1 MB.
    Scan {
        from: u64,
        limit: Option<u32>,
    },
    /// A vector search for the items nearest to a random vector.
    Search,
    /// Writes `count` items with consecutive keys, starting at `first`.
    BatchWrite {
        table: Table,
        first: u64,
        count: u64,
    },
    BatchGet {
        first: u64,
        count: u64,
    },
    Query {
        collection: u64,
        limit: u64,
        read: ReadConsistency,
    },
    PutInCollection {
        collection: u64,
        sort: u64,
    },
    /// A transaction that puts one item into each of the tables `Items`, `Second` and `Third`.
    Transact {
        keys: [u64; TRANSACTION_ITEMS],
    },
    /// A transaction that puts the first item and updates the others, the last one with a condition.
    TransactMixed {
        keys: [u64; TRANSACTION_ITEMS],
    },
    TransactInCollection {
        collection: u64,
        sorts: [u64; TRANSACTION_ITEMS],
    },
    /// Loads `count` items into a collection, with consecutive sort keys starting at `first`.
    FillCollection {
        collection: u64,
        first: u64,
        count: u64,
    },
}

/// A benchmark operation, whose latency is measured as a whole: one request, or two consecutive requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Operation {
    pub first: Call,
    pub then: Option<Call>,
}

impl Workload {
    pub fn name(self) -> &'static str {
        match self {
            Workload::Put => "put",
            Workload::Get => "get",
            Workload::StrongGet => "strong-get",
            Workload::Query => "query",
            Workload::Scan => "scan",
            Workload::ScanPage => "scan-page",
            Workload::BatchWrite => "batch-write",
            Workload::BatchGet => "batch-get",
            Workload::Search => "search",
            Workload::PutIndexed => "put-indexed",
            Workload::PutReindexed => "put-reindexed",
            Workload::PutStreamed => "put-streamed",
            Workload::GetRecords => "get-records",
            Workload::StreamLatency => "stream-latency",
            Workload::ReplicationLatency => "replication-latency",
            Workload::Transact => "transact",
            Workload::TransactMixed => "transact-mixed",
            Workload::TransactSinglePartition => "transact-single-partition",
            Workload::YcsbA => "ycsb-a",
            Workload::YcsbB => "ycsb-b",
            Workload::YcsbC => "ycsb-c",
            Workload::YcsbD => "ycsb-d",
            Workload::YcsbE => "ycsb-e",
            Workload::YcsbF => "ycsb-f",
        }
    }

    pub fn tables(self) -> &'static [Table] {
        match self {
            Workload::Query | Workload::YcsbE | Workload::TransactSinglePartition => &[Table::Collections],
            Workload::Transact => &[Table::Items, Table::Second, Table::Third],
            Workload::PutIndexed => &[Table::Indexed],
            Workload::PutReindexed => &[Table::Reindexed],
            Workload::Search => &[Table::Vectors],
            Workload::PutStreamed | Workload::GetRecords | Workload::StreamLatency => &[Table::Streamed],
            _ => &[Table::Items],
        }
    }

    /// Returns whether a plain key-value store such as etcd can run this workload.
    pub fn needs_only_keys_and_values(self) -> bool {
        use Workload::{
            BatchGet, BatchWrite, GetRecords, PutIndexed, PutReindexed, PutStreamed, Query, ReplicationLatency, Scan,
            ScanPage, Search, StreamLatency, YcsbE,
        };
        let streams = matches!(self, PutStreamed | GetRecords | StreamLatency);
        let queries = matches!(self, Query | Scan | ScanPage | Search | YcsbE);
        !streams && !queries && !matches!(self, BatchWrite | BatchGet | PutIndexed | PutReindexed | ReplicationLatency)
    }
}

/// YCSB's skew: the probability of rank r is proportional to 1 / r^0.99.
const ZIPF_EXPONENT: f64 = 0.99;

/// Generates the operations of one worker.
#[derive(Clone, Debug)]
pub struct OperationGenerator {
    workload: Workload,
    items: u64,
    zipf: Zipf<f64>,
    random: SmallRng,
    /// The key (or sort key) of the next insert. Shared by all workers.
    next_insert: Arc<AtomicU64>,
}

impl OperationGenerator {
    /// Creates a generator for a table that was loaded with the keys `0..items`. `items` must be at least 100.
    pub fn new(workload: Workload, items: u64, next_insert: Arc<AtomicU64>, seed: u64) -> OperationGenerator {
        let ranks = if workload == Workload::YcsbE { items / COLLECTION_ITEMS } else { items };
        let zipf = Zipf::new(ranks.max(1) as f64, ZIPF_EXPONENT).expect("both parameters are positive and finite");
        OperationGenerator { workload, items, zipf, random: SmallRng::seed_from_u64(seed), next_insert }
    }

    pub fn next(&mut self) -> Operation {
        let any = self.random.random_range(0..self.items);
        let batch = self.random.random_range(0..self.items - BATCH_ITEMS + 1);
        let get = |key, read| Call::Get { key, read, found: Presence::Always };
        let first = match self.workload {
            // This value is only a placeholder, because the workers of the `ReplicationLatency` workload build their
            // own requests.
            Workload::Put | Workload::ReplicationLatency => Call::Put { table: Table::Items, key: any },
            Workload::PutIndexed => Call::Put { table: Table::Indexed, key: any },
            Workload::PutReindexed => Call::Put { table: Table::Reindexed, key: any },
            Workload::Search => Call::Search,
            // This value is only a placeholder, because the workers of the `GetRecords` and `StreamLatency` workloads
            // build their own requests.
            Workload::PutStreamed | Workload::GetRecords | Workload::StreamLatency => {
                Call::Put { table: Table::Streamed, key: any }
            }
            Workload::Transact => {
                // Use three distinct keys, because etcd stores all three tables in one key space.
                let third = self.items / TRANSACTION_ITEMS as u64;
                Call::Transact { keys: [0, 1, 2].map(|number| (any + number * third) % self.items) }
            }
            Workload::TransactMixed => {
                // Each key is from its own third of the items, because a transaction cannot name an item twice.
                let third = self.items / TRANSACTION_ITEMS as u64;
                Call::TransactMixed {
                    keys: [0, 1, 2].map(|number| number * third + self.random.random_range(0..third)),
                }
            }
            Workload::TransactSinglePartition => {
                let first = self.random.random_range(0..COLLECTION_ITEMS - TRANSACTION_ITEMS as u64 + 1);
                Call::TransactInCollection { collection: self.collection(), sorts: [first, first + 1, first + 2] }
            }
            Workload::Get => get(any, ReadConsistency::Eventual),
            Workload::StrongGet => get(any, ReadConsistency::Strong),
            Workload::Scan => Call::Scan { from: any, limit: Some(SCAN_ITEMS) },
            Workload::ScanPage => Call::Scan { from: any, limit: None },
            Workload::BatchWrite => Call::BatchWrite { table: Table::Items, first: batch, count: BATCH_ITEMS },
            Workload::BatchGet => Call::BatchGet { first: batch, count: BATCH_ITEMS },
            Workload::Query => {
                Call::Query { collection: self.collection(), limit: COLLECTION_ITEMS, read: ReadConsistency::Eventual }
            }
            Workload::YcsbA => self.read_or_update(50),
            Workload::YcsbB => self.read_or_update(95),
            Workload::YcsbC => get(self.popular(), ReadConsistency::Strong),
            Workload::YcsbD => self.read_latest_or_insert(),
            Workload::YcsbE => self.short_scan_or_insert(),
            Workload::YcsbF => {
                let key = self.popular();
                let then = (self.random.random_range(0..100) < 50).then_some(Call::Put { table: Table::Items, key });
                return Operation { first: get(key, ReadConsistency::Strong), then };
            }
        };
        Operation { first, then: None }
    }

    fn collection(&mut self) -> u64 {
        self.random.random_range(0..self.items / COLLECTION_ITEMS)
    }

    fn popular(&mut self) -> u64 {
        // Ranks start at 1.
        self.random.sample(self.zipf) as u64 - 1
    }

    fn read_or_update(&mut self, read_percent: u64) -> Call {
        let key = self.popular();
        match self.random.random_range(0..100) < read_percent {
            true => Call::Get { key, read: ReadConsistency::Strong, found: Presence::Always },
            false => Call::Update { key },
        }
    }

    fn read_latest_or_insert(&mut self) -> Call {
        if self.random.random_range(0..100) >= 95 {
            return Call::Put { table: Table::Items, key: self.next_insert.fetch_add(1, Ordering::Relaxed) };
        }
        let newest = self.next_insert.load(Ordering::Relaxed).saturating_sub(1);
        Call::Get { key: newest.saturating_sub(self.popular()), read: ReadConsistency::Strong, found: Presence::Maybe }
    }

    fn short_scan_or_insert(&mut self) -> Call {
        let collection = self.popular();
        if self.random.random_range(0..100) >= 95 {
            return Call::PutInCollection { collection, sort: self.next_insert.fetch_add(1, Ordering::Relaxed) };
        }
        Call::Query {
            collection,
            limit: 1 + self.random.random_range(0..COLLECTION_ITEMS),
            read: ReadConsistency::Strong,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    const ITEMS: u64 = 1_000;

    /// Generates operations and returns the percentage of each kind, keyed by the names of its calls.
    fn mix(workload: Workload) -> BTreeMap<String, u64> {
        let mut generator = OperationGenerator::new(workload, ITEMS, Arc::new(AtomicU64::new(ITEMS)), 3);
        let mut counts = BTreeMap::new();
        for _ in 0..20_000 {
            let operation = generator.next();
            let mut name = String::new();
            for call in std::iter::once(operation.first).chain(operation.then) {
                check_bounds(call);
                name.push_str(format!("{call:?}").split(' ').next().unwrap_or_default());
            }
            *counts.entry(name).or_default() += 1;
        }
        counts.into_iter().map(|(name, count): (_, u64)| (name, (count + 100) / 200)).collect()
    }

    fn check_bounds(call: Call) {
        let inserts_max = ITEMS + 20_000;
        match call {
            Call::Put { key, .. } | Call::Get { key, found: Presence::Maybe, .. } => assert!(key < inserts_max),
            Call::Update { key } | Call::Get { key, .. } | Call::Scan { from: key, .. } => assert!(key < ITEMS),
            Call::BatchWrite { first, count, .. } | Call::BatchGet { first, count } => assert!(first + count <= ITEMS),
            Call::Transact { keys: [one, two, three] } | Call::TransactMixed { keys: [one, two, three] } => {
                assert!(
                    one != two && one != three && two != three,
                    "etcd does not allow duplicate keys in a transaction"
                );
                assert!(one.max(two).max(three) < ITEMS);
            }
            Call::TransactInCollection { collection, sorts } => {
                assert!(collection < 10 && sorts.iter().all(|sort| *sort < COLLECTION_ITEMS));
            }
            Call::Query { collection, limit, .. } => assert!(collection < 10 && (1..=100).contains(&limit)),
            Call::PutInCollection { collection, sort } => assert!(collection < 10 && sort >= COLLECTION_ITEMS),
            Call::Search => {}
            Call::FillCollection { .. } => panic!("FillCollection is only used for loading"),
        }
    }

    #[test]
    fn workloads_have_the_specified_mix_and_use_keys_in_range() {
        let all = |name: &str| vec![(name.to_owned(), 100)];
        for (workload, name) in [
            (Workload::Put, "Put"),
            (Workload::Get, "Get"),
            (Workload::StrongGet, "Get"),
            (Workload::Query, "Query"),
            (Workload::Scan, "Scan"),
            (Workload::ScanPage, "Scan"),
            (Workload::PutIndexed, "Put"),
            (Workload::PutReindexed, "Put"),
            (Workload::Search, "Search"),
            (Workload::PutStreamed, "Put"),
            (Workload::Transact, "Transact"),
            (Workload::TransactMixed, "TransactMixed"),
            (Workload::TransactSinglePartition, "TransactInCollection"),
            (Workload::BatchWrite, "BatchWrite"),
            (Workload::BatchGet, "BatchGet"),
            (Workload::YcsbC, "Get"),
        ] {
            assert_eq!(mix(workload).into_iter().collect::<Vec<_>>(), all(name), "{workload:?}");
        }
        for (workload, often, percent, seldom) in [
            (Workload::YcsbA, "Get", 50, "Update"),
            (Workload::YcsbB, "Get", 95, "Update"),
            (Workload::YcsbD, "Get", 95, "Put"),
            (Workload::YcsbE, "Query", 95, "PutInCollection"),
            (Workload::YcsbF, "Get", 50, "GetPut"),
        ] {
            let mix = mix(workload);
            assert_eq!(mix.len(), 2, "{mix:?}");
            assert!(
                mix[often].abs_diff(percent) <= 1 && mix[seldom].abs_diff(100 - percent) <= 1,
                "{workload:?}: {mix:?}"
            );
        }
    }

    #[test]
    fn workload_names_match_between_command_line_and_report() {
        for workload in Workload::value_variants() {
            assert_eq!(
                workload.to_possible_value().map(|value| value.get_name().to_owned()),
                Some(workload.name().to_owned())
            );
        }
    }

    #[test]
    fn rank_frequencies_follow_the_zipf_distribution() {
        let (count, draws) = (1_000u64, 400_000u32);
        let mut generator = OperationGenerator::new(Workload::YcsbC, count, Arc::default(), 7);
        let mut seen = vec![0u32; count as usize];
        (0..draws).for_each(|_| seen[generator.popular() as usize] += 1);
        let zeta: f64 = (1..=count).map(|rank| (rank as f64).powf(-ZIPF_EXPONENT)).sum();
        let share = |ranks: std::ops::Range<usize>| f64::from(seen[ranks].iter().sum::<u32>()) / f64::from(draws);
        let expected = |ranks: std::ops::Range<usize>| {
            ranks.map(|rank| ((rank + 1) as f64).powf(-ZIPF_EXPONENT)).sum::<f64>() / zeta
        };
        for ranks in [0..1, 1..2, 2..10, 10..100, 100..1_000] {
            let (seen, expected) = (share(ranks.clone()), expected(ranks.clone()));
            assert!((seen / expected - 1.0).abs() < 0.03, "{ranks:?}: {seen} instead of {expected}");
        }
    }

    #[test]
    fn zipf_sampler_over_few_ranks_draws_every_rank() {
        for count in 1..4 {
            let mut generator = OperationGenerator::new(Workload::YcsbC, count, Arc::default(), 1);
            let seen: std::collections::BTreeSet<u64> = (0..1_000).map(|_| generator.popular()).collect();
            assert_eq!(seen, (0..count).collect());
        }
    }
}
