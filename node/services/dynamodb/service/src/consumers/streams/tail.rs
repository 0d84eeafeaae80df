//! Tails a whole stream for clients of Stator's own API. Each partition has a reader that long-polls for records.
//!
//! Guarantees: a tail returns every record after its start position exactly once, in order within each partition, and
//! reads a retired partition to its end before its successors. A client that stops reading does not delay other tails,
//! and holds at most [`READS_MAX`] batches plus one record per partition in memory.

mod reader;

use super::known_partition;
use futures::{StreamExt, TryStreamExt, stream};
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use reader::{Event, Events, Reader};
use stator_catalog::{Catalog, PartitionDescription, Resizes, StreamDescription};
use stator_changelog::{SequenceNumber, ShardId};
use stator_cluster::{Deadline, Node, PartitionClient, Tables};
use stator_commands::{
    Refusal,
    streams::{DescribeShards, StreamRecord},
};
use stator_dynamodb_model::api::operation::streams::{StreamPosition, shard_partition};
use stator_environment::{Environment, Register};
use stator_item::{KeyPosition, PartitionId, TableId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// Maximum number of batches, of up to 1 MB each, buffered for one client.
pub const READS_MAX: usize = 4;
/// Maximum number of clients per node that concurrently follow (tail) a stream.
pub const TAILS_MAX: i64 = 64;
/// Timeout for fetching the latest catalog from the catalog leader.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for listing the first shard of each partition.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of partitions that are asked concurrently for the position of their last stream record.
const END_LOOKUPS_MAX: usize = 16;

/// The start position of a stream tail.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TailFrom {
    /// Start at the oldest retained record.
    Beginning,
    /// Start after the newest record.
    Latest,
    /// Resume at the stream position that an earlier reader reached.
    Position(StreamPosition),
}

/// An error that prevents a client from following (tailing) a stream, at the start or later.
#[derive(Debug, thiserror::Error)]
pub enum TailError {
    #[error("table {0} does not exist or has no stream; enable a stream with UpdateTable")]
    NoStream(String),
    #[error("the resume token belongs to another table or to a stream that no longer exists")]
    OtherStream,
    #[error("the records after that position have expired; a stream retains records for 24 hours")]
    Trimmed,
    #[error(
        "this node has reached its limit of {max} clients that follow a stream at once: close one, or use another \
         node", max = TAILS_MAX)]
    TooMany,
    #[error("partition {0} is unavailable: {1}")]
    Unavailable(PartitionId, Refusal),
    #[error(
        "this node does not know the stream or one of its partitions, and cannot reach the catalog's leader: retry, or \
         use another node"
    )]
    StaleCatalog,
}

/// The node components that a stream tail depends on.
#[derive(Clone)]
pub struct TailDeps {
    pub partition_client: Arc<dyn PartitionClient>,
    pub tables: Arc<dyn Tables>,
    pub environment: Environment,
    /// The number of clients that are following (tailing) a stream on this node.
    pub tails: Gauge,
}

impl TailDeps {
    pub fn new(node: &Arc<Node>, registry: &mut Registry) -> TailDeps {
        let registry = registry.sub_registry_with_prefix("stator_streams");
        let tails = registry.metric("tails", "Open stream tails on this node");
        TailDeps {
            partition_client: node.partition_client(),
            tables: node.clone(),
            environment: node.environment().clone(),
            tails,
        }
    }
}

/// A non-empty batch of records from one shard.
pub struct TailRead {
    pub shard: ShardId,
    pub records: Vec<StreamRecord>,
    partition: PartitionId,
}

/// A live reader of all records of a stream. Dropping it stops its per-partition readers.
pub struct Tail {
    pub stream: StreamDescription,
    position: StreamPosition,
    /// The last key and the id of each partition in `position`, by first key. The ranges do not overlap.
    ranges: BTreeMap<KeyPosition, (KeyPosition, PartitionId)>,
    /// The successors of merges that wait for a source, by id. Each has the sources that are read to their end, with
    /// the position after their last record. These stay in `position` and `ranges`, or a resumed tail would repeat
    /// them.
    merges: BTreeMap<PartitionId, (PartitionDescription, BTreeMap<PartitionId, SequenceNumber>)>,
    records_left: u64,
    deps: TailDeps,
    /// The number of readers that have not sent their last event.
    running: usize,
    sender: Events,
    events: mpsc::Receiver<Event>,
    _open: OpenTailGuard,
}

impl Tail {
    /// Starts tailing the table's latest stream, even if the stream is disabled or the table is deleted. The tail ends
    /// after `records_max` records or at the end of the stream.
    pub async fn start(deps: &TailDeps, table: &str, from: TailFrom, records_max: u64) -> Result<Tail, TailError> {
        let open = OpenTailGuard::acquire(&deps.tails)?;
        let catalog = fetch_catalog(deps, table, &from).await?;
        let (table, stream) = find(&catalog, table, &from, deps.environment.clock.wall_ms())?;
        let (sender, events) = mpsc::channel(READS_MAX);
        let mut tail = Tail {
            stream,
            position: StreamPosition { table, stream: stream.label, next: BTreeMap::new() },
            ranges: BTreeMap::new(),
            merges: BTreeMap::new(),
            records_left: records_max,
            deps: deps.clone(),
            running: 0,
            sender,
            events,
            _open: open,
        };
        let starts = match from {
            TailFrom::Position(position) => position.next,
            TailFrom::Beginning => BTreeMap::new(),
            TailFrom::Latest => {
                let readers: Vec<Reader> = catalog.routing().partitions(table).map(|one| tail.reader(one.id)).collect();
                stream::iter(readers).map(Reader::end).buffer_unordered(END_LOOKUPS_MAX).try_collect().await?
            }
        };
        let mut deleted = Vec::new();
        for (partition, next) in starts {
            match known_partition(&catalog, partition) {
                Some(partition) if partition.table == table => tail.follow(partition, next),
                Some(_) => return Err(TailError::OtherStream),
                None if next == SequenceNumber(0) => {}
                None => deleted.push((partition, next)),
            }
        }
        if !deleted.is_empty() {
            tail.follow_children(&catalog, deleted).await?;
        }
        tail.follow_remaining(&catalog);
        Ok(tail)
    }

    /// Returns the position after the records returned so far, from which another tail can resume.
    pub fn position(&self) -> &StreamPosition {
        &self.position
    }

    /// Returns the next batch of records, or `None` at the end. Cancel-safe: dropping the future loses no records.
    pub async fn next(&mut self) -> Option<Result<TailRead, TailError>> {
        while self.records_left > 0 && self.running > 0 {
            match self.events.recv().await? {
                Event::Read(read) => return Some(Ok(self.advance(read))),
                Event::Ended => {}
                Event::Retired { partition, successors } => {
                    if let [(merged, next)] = &successors[..] {
                        let (_, sources) = self.merges.entry(merged.id).or_insert((merged.clone(), BTreeMap::new()));
                        sources.insert(partition, *next);
                    } else {
                        self.forget(partition);
                        successors.iter().for_each(|(successor, next)| self.follow(successor, *next));
                    }
                }
                Event::Deleted { partition, catalog } => {
                    self.forget(partition);
                    self.follow_remaining(&catalog);
                }
                Event::Failed(error) => {
                    self.running -= 1;
                    return Some(Err(error));
                }
            }
            self.follow_merged();
            self.running -= 1;
        }
        None
    }

    fn advance(&mut self, mut read: TailRead) -> TailRead {
        read.records.truncate(usize::try_from(self.records_left).unwrap_or(usize::MAX));
        self.records_left -= read.records.len() as u64;
        if let Some(last) = read.records.last() {
            self.position.next.insert(read.partition, last.sequence.next());
        }
        read
    }

    fn reader(&self, partition: PartitionId) -> Reader {
        Reader { deps: self.deps.clone(), table: self.position.table, stream: self.stream.label, partition }
    }

    /// Starts reading a partition at `next`, unless it overlaps a partition that is being read.
    fn follow(&mut self, partition: &PartitionDescription, next: SequenceNumber) {
        let before = self.ranges.range(..=partition.span.last).next_back();
        if before.is_some_and(|(_, (last, _))| *last >= partition.span.first) {
            return;
        }
        self.ranges.insert(partition.span.first, (partition.span.last, partition.id));
        self.position.next.insert(partition.id, next);
        self.running += 1;
        let reading = self.reader(partition.id).run(next, self.sender.clone());
        self.deps.environment.tasks.spawn("tail", Box::pin(reading));
    }

    /// Starts reading the successors of merges whose tokens have no earlier records left.
    fn follow_merged(&mut self) {
        for (id, (merged, sources)) in std::mem::take(&mut self.merges) {
            let not_after = self.ranges.range(..=merged.span.last).rev().map(|(_, range)| range);
            let mut overlapping = not_after.take_while(|(last, _)| *last >= merged.span.first);
            if !overlapping.all(|(_, partition)| sources.contains_key(partition)) {
                self.merges.insert(id, (merged, sources));
                continue;
            }
            // Its sequence numbers continue after the higher end. Without both ends, start at its oldest record.
            let are_known = sources.len() == 2 && sources.values().all(|next| *next != SequenceNumber(0));
            let next = sources.values().copied().max().filter(|_| are_known).unwrap_or_default();
            sources.into_keys().for_each(|source| self.forget(source));
            self.follow(&merged, next);
        }
    }

    /// Continues from positions in partitions that have been deleted after a split. Fails unless both child shards
    /// start at the position, which proves that the partition had been read to its end.
    async fn follow_children(
        &mut self,
        catalog: &Catalog,
        deleted: Vec<(PartitionId, SequenceNumber)>,
    ) -> Result<(), TailError> {
        let first = DescribeShards { stream: self.stream.label, after: None, shards_max: 1 };
        let deadline = Deadline(self.deps.environment.clock.elapsed() + LIST_TIMEOUT);
        let outcomes =
            self.deps.partition_client.ask_with_retired((catalog, self.position.table), &first, deadline).await;
        // The partitions by the position that their first shard continues.
        let mut children: BTreeMap<(PartitionId, SequenceNumber), Vec<&PartitionDescription>> = BTreeMap::new();
        for listed in outcomes {
            let partition = listed.partition;
            let shards = listed.outcome.map_err(|refusal| TailError::Unavailable(partition, refusal))?;
            if let Some(shard) = shards.first()
                && let Some(parent) = shard.parent
                && let Some(child) = known_partition(catalog, partition)
            {
                children.entry((shard_partition(parent), shard.starting)).or_default().push(child);
            }
        }
        for (partition, next) in deleted {
            let both = children.remove(&(partition, next)).filter(|found| found.len() == 2);
            for child in both.ok_or(TailError::Trimmed)? {
                self.follow(child, next);
            }
        }
        Ok(())
    }

    /// Starts reading the oldest partition of each span that has no reader.
    fn follow_remaining(&mut self, catalog: &Catalog) {
        let table = self.position.table;
        for partition in Resizes(catalog).retired(table).chain(catalog.routing().partitions(table)) {
            self.follow(partition, SequenceNumber(0));
        }
    }

    fn forget(&mut self, partition: PartitionId) {
        self.position.next.remove(&partition);
        self.ranges.retain(|_, (_, id)| *id != partition);
    }
}

/// Returns the catalog with which a tail starts. A stale copy will do only if it has the stream and all partitions of
/// the start position, because a partition that the catalog lacks counts as deleted.
async fn fetch_catalog(deps: &TailDeps, table: &str, from: &TailFrom) -> Result<Arc<Catalog>, TailError> {
    let clock = &deps.environment.clock;
    let deadline = Deadline(clock.elapsed() + CATALOG_TIMEOUT);
    let catalog = deps.tables.newest(deadline).await;
    let has_partitions = match from {
        TailFrom::Position(position) => position.next.keys().all(|id| known_partition(&catalog, *id).is_some()),
        TailFrom::Beginning | TailFrom::Latest => true,
    };
    if has_partitions && find(&catalog, table, from, clock.wall_ms()).is_ok() {
        return Ok(catalog);
    }
    deps.tables.fresh(deadline).await.ok_or(TailError::StaleCatalog)
}

/// Returns the stream to tail and the id of its table, which may have been deleted.
fn find(
    catalog: &Catalog,
    table: &str,
    from: &TailFrom,
    now_ms: u64,
) -> Result<(TableId, StreamDescription), TailError> {
    if let TailFrom::Position(position) = from {
        let found = catalog.stream_of(position.table, position.stream, now_ms).filter(|(owner, _)| owner.name == table);
        return found.map(|(owner, stream)| (owner.id, *stream)).ok_or(TailError::OtherStream);
    }
    let streams = catalog.streams(now_ms).filter(|(owner, _)| owner.name == table);
    let latest = streams.max_by_key(|(_, stream)| stream.label).map(|(owner, stream)| (owner.id, *stream));
    latest.ok_or_else(|| TailError::NoStream(table.to_owned()))
}

/// Counts one client as following (tailing) a stream until the guard is dropped.
struct OpenTailGuard(Gauge);

impl OpenTailGuard {
    fn acquire(tails: &Gauge) -> Result<OpenTailGuard, TailError> {
        let before = tails.inc();
        let open = OpenTailGuard(tails.clone());
        if before < TAILS_MAX { Ok(open) } else { Err(TailError::TooMany) }
    }
}

impl Drop for OpenTailGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests;
