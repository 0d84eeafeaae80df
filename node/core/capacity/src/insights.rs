//! Contributor Insights: the most accessed and most throttled keys of a table or global index.
//!
//! Each list is a space-saving sketch (Metwally, Agrawal, El Abbadi: "Efficient Computation of Frequent and Top-k
//! Elements in Data Streams", 2005), so its memory is bounded regardless of the number of keys. The counts are requests
//! in the current and the previous hour. Writes to a global index are counted on the table's partition, which knows
//! their index keys and whether they were throttled.

mod sketch;

#[cfg(test)]
mod tests;

pub use sketch::{KEYS_MAX, KeyCount};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sketch::Sketch;
use stator_catalog::{InsightsMode, TableDescription};
use stator_commands::{
    Command, Refusal, Reply,
    admission::AdmittedRead,
    caches::Load,
    items::{Delete, Get, Page, PageRange, Put, UpdateItem, WriteReply},
    transactions::{TransactGet, TransactionWrite},
};
use stator_item::{Key, KeyPart, TableId};
use stator_rows::global_index::parse_row_key;
use std::time::Duration;

/// Length of the time window in which requests are counted. The counts of a finished window are kept for one more
/// window.
const WINDOW: Duration = Duration::from_secs(3_600);

/// The key that a request accesses: the primary key of an item, or a key of a global index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct AccessedKey {
    /// The partition key. For a global index it has up to four parts.
    pub hash: Vec<KeyPart>,
    /// The sort key. Empty if the request covers the whole partition key, or if the schema has no sort key.
    pub range: Vec<KeyPart>,
}

impl AccessedKey {
    /// Returns the keys that `command` accesses in its table or index. Empty if it targets no specific key, such as a
    /// Scan.
    pub fn of(command: &Command) -> Vec<AccessedKey> {
        let of_item =
            |key: &Key| AccessedKey { hash: vec![key.hash.clone()], range: key.range.iter().cloned().collect() };
        let of_writes = |writes: &[TransactionWrite]| writes.iter().map(|write| of_item(write.key())).collect();
        let of_page = |page: &Page| match &page.range {
            PageRange::Hash { hash, .. } => vec![AccessedKey { hash: vec![hash.clone()], range: Vec::new() }],
            PageRange::Compound { hash, .. } => vec![AccessedKey { hash: hash.clone(), range: Vec::new() }],
            PageRange::Span(_) => Vec::new(),
        };
        // The second round of a transactional read only rechecks item versions. Report no keys for it, because the
        // first round already counted them.
        let of_gets = |read: &TransactGet| {
            if read.versions_only { Vec::new() } else { read.gets.iter().map(|get| of_item(&get.key)).collect() }
        };
        match command {
            Command::Put(Put { key, .. })
            | Command::Update(UpdateItem { key, .. })
            | Command::Delete(Delete { key, .. })
            | Command::Get(Get { key, .. }) => vec![of_item(key)],
            Command::Page(page) => of_page(page),
            Command::WriteWithIndexes(indexed) => vec![of_item(indexed.write.key())],
            Command::TransactOne(one) => of_writes(&one.writes),
            Command::Prepare(prepare) => of_writes(&prepare.writes),
            Command::TransactGet(read) => of_gets(read),
            Command::Load(load) => match &**load {
                Load::Item(get) => vec![of_item(&get.key)],
                Load::Page(page) => of_page(page),
            },
            Command::AdmittedRead(read) => match &**read {
                AdmittedRead::Page { page, .. } => of_page(page),
                AdmittedRead::TransactGet(read) => of_gets(read),
            },
            _ => Vec::new(),
        }
    }

    /// Extracts the index key from the row key of a global index entry. Returns `None` if the index no longer exists or
    /// the row key is malformed.
    pub fn of_entry(table: &TableDescription, index: TableId, row_key: &[u8]) -> Option<AccessedKey> {
        let index = table.global_index_by_id(index)?;
        let (mut hash, _) = parse_row_key(table, index, row_key).ok()?;
        let range = hash.split_off(index.hash.len());
        Some(AccessedKey { hash, range })
    }
}

/// Returns the row keys of the global index entries that a command wrote, or whose write was throttled. These keys are
/// available only on the node that evaluated the command.
pub fn entries(outcome: &Result<Reply, Refusal>) -> impl Iterator<Item = &Bytes> {
    let (written, throttled): (&[WriteReply], _) = match outcome {
        Ok(Reply::Written(written)) => (std::slice::from_ref(written), None),
        Ok(Reply::Transacted(transacted)) => (&transacted.written, None),
        Ok(Reply::Prepared(prepared)) => (&prepared.written, None),
        Err(Refusal::Throttled(throttled)) => (&[], throttled.entry.as_ref()),
        _ => (&[], None),
    };
    written.iter().flat_map(|written| &written.global_writes).map(|write| &write.row_key).chain(throttled)
}

/// The outcome of a request for a key, as Contributor Insights counts it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccessOutcome {
    /// The request reached the data, even if its condition failed.
    Accessed,
    /// The request was refused because of throttling or overload.
    Throttled,
}

impl AccessOutcome {
    /// Classifies a command's outcome. Returns `None` if the command was refused for a reason other than capacity, a
    /// failed condition or a cancelled transaction.
    pub fn of(outcome: &Result<Reply, Refusal>) -> Option<AccessOutcome> {
        match outcome {
            Err(Refusal::Overloaded | Refusal::Throttled(_)) => Some(AccessOutcome::Throttled),
            Ok(_) | Err(Refusal::ConditionFailed { .. } | Refusal::Cancelled(_)) => Some(AccessOutcome::Accessed),
            Err(_) => None,
        }
    }
}

/// A ranking of keys in a table or index. DynamoDB's rule names call these `PKC`, `SKC`, `PKT` and `SKT`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum List {
    /// The most accessed partition keys (`PKC`).
    AccessedPartitionKeys,
    /// The most accessed combinations of partition key and sort key (`SKC`).
    AccessedItems,
    /// The most throttled partition keys (`PKT`).
    ThrottledPartitionKeys,
    /// The most throttled combinations of partition key and sort key (`SKT`).
    ThrottledItems,
}

/// A key and its request count in one Contributor Insights list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Contributor {
    /// The list in which the key was counted.
    pub list: List,
    /// The counted key. Its sort key is empty in the lists of partition keys.
    pub key: AccessedKey,
    /// The estimated number of requests for the key.
    pub counted: KeyCount,
}

/// Request counts by partition key and, for requests with a sort key, by full key.
#[derive(Debug, Default)]
struct Requests {
    partition_keys: Sketch<Vec<KeyPart>>,
    items: Sketch<AccessedKey>,
}

impl Requests {
    fn count(&mut self, key: &AccessedKey) {
        self.partition_keys.count(&key.hash);
        if !key.range.is_empty() {
            self.items.count(key);
        }
    }

    fn report(&self, [hashes, items]: [List; 2], contributors: &mut Vec<Contributor>) {
        let of_hash = |(hash, counted): (&Vec<KeyPart>, KeyCount)| {
            let key = AccessedKey { hash: hash.clone(), range: Vec::new() };
            Contributor { list: hashes, key, counted }
        };
        contributors.extend(self.partition_keys.counted().map(of_hash));
        let of_item = |(key, counted): (&AccessedKey, KeyCount)| Contributor { list: items, key: key.clone(), counted };
        contributors.extend(self.items.counted().map(of_item));
    }
}

#[derive(Debug, Default)]
struct Counts {
    accessed: Requests,
    throttled: Requests,
}

/// The request counts that one node keeps for a table or index while Contributor Insights is enabled for it.
#[derive(Debug)]
pub struct Insights {
    mode: InsightsMode,
    /// Start of the current one-hour counting window, on the node's monotonic clock.
    window_start: Duration,
    current: Counts,
    previous: Counts,
}

impl Insights {
    /// Creates empty counts. The first window starts at `elapsed`, a reading of the node's monotonic clock.
    pub fn new(mode: InsightsMode, elapsed: Duration) -> Insights {
        Insights { mode, window_start: elapsed, current: Counts::default(), previous: Counts::default() }
    }

    /// Returns whether all accessed keys are counted, or only throttled ones.
    pub fn mode(&self) -> InsightsMode {
        self.mode
    }

    /// Counts a request for a key.
    pub fn count(&mut self, key: &AccessedKey, access: AccessOutcome, elapsed: Duration) {
        self.rotate_window(elapsed);
        match access {
            AccessOutcome::Throttled => self.current.throttled.count(key),
            AccessOutcome::Accessed if self.mode == InsightsMode::AccessedAndThrottledKeys => {
                self.current.accessed.count(key)
            }
            AccessOutcome::Accessed => {}
        }
    }

    fn rotate_window(&mut self, elapsed: Duration) {
        let age = elapsed.saturating_sub(self.window_start);
        if age >= WINDOW {
            let ended = std::mem::take(&mut self.current);
            self.previous = if age < 2 * WINDOW { ended } else { Counts::default() };
            self.window_start = elapsed;
        }
    }

    /// Returns the request count of each key. A key that was counted in both the current and the previous one-hour
    /// window appears twice.
    pub fn report(&mut self, elapsed: Duration) -> Vec<Contributor> {
        self.rotate_window(elapsed);
        let mut contributors = Vec::new();
        for counts in [&self.current, &self.previous] {
            counts.accessed.report([List::AccessedPartitionKeys, List::AccessedItems], &mut contributors);
            counts.throttled.report([List::ThrottledPartitionKeys, List::ThrottledItems], &mut contributors);
        }
        contributors
    }
}

/// Sums the counts reported by the nodes and returns up to `limit` top keys per list, ordered by list and then by
/// descending count.
pub fn top(contributors: impl IntoIterator<Item = Contributor>, limit: usize) -> Vec<Contributor> {
    let mut sums = std::collections::BTreeMap::<(List, AccessedKey), KeyCount>::new();
    for Contributor { list, key, counted } in contributors {
        let sum = sums.entry((list, key)).or_default();
        sum.requests = sum.requests.saturating_add(counted.requests);
        sum.max_error = sum.max_error.saturating_add(counted.max_error);
    }
    let mut all: Vec<Contributor> =
        sums.into_iter().map(|((list, key), counted)| Contributor { list, key, counted }).collect();
    all.sort_by_key(|contributor| (contributor.list, std::cmp::Reverse(contributor.counted.requests)));
    let mut rank = (None, 0);
    all.retain(|contributor| {
        rank = if rank.0 == Some(contributor.list) { (rank.0, rank.1 + 1) } else { (Some(contributor.list), 1) };
        rank.1 <= limit
    });
    all
}
