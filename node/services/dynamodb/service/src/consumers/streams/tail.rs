//! Tails a whole stream for clients of Stator's own API. Each partition has a reader that long-polls for records.
//!
//! Guarantees: a tail returns every record after its start position exactly once, in order within each partition. A
//! client that stops reading does not delay other tails, and holds at most [`READS_MAX`] batches plus one record per
//! partition in memory.

mod reader;

use futures::{StreamExt, TryStreamExt, stream};
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use reader::Reader;
use stator_catalog::{Catalog, StreamDescription};
use stator_changelog::{SequenceNumber, ShardId};
use stator_cluster::{Deadline, Node, PartitionClient, Tables};
use stator_commands::{Refusal, streams::StreamRecord};
use stator_dynamodb_api::operation::streams::StreamPosition;
use stator_environment::{Environment, Register};
use stator_item::{PartitionId, TableId};
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// Maximum number of batches, of up to 1 MB each, buffered for one client.
pub const READS_MAX: usize = 4;
/// Maximum number of clients per node that concurrently follow (tail) a stream.
pub const TAILS_MAX: i64 = 64;
/// Timeout for fetching the latest catalog from the catalog leader.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);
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
    records_left: u64,
    reads: mpsc::Receiver<Result<TailRead, TailError>>,
    _open: OpenTailGuard,
}

impl Tail {
    /// Starts tailing the table's latest stream, even if the stream is disabled or the table is deleted. The tail ends
    /// after `records_max` records or at the end of the stream.
    pub async fn start(deps: &TailDeps, table: &str, from: TailFrom, records_max: u64) -> Result<Tail, TailError> {
        let open = OpenTailGuard::acquire(&deps.tails)?;
        let clock = &deps.environment.clock;
        let catalog = deps.tables.newest(Deadline(clock.elapsed() + CATALOG_TIMEOUT)).await;
        let (table, stream) = find(&catalog, table, &from, clock.wall_ms())?;
        let reader = |partition| Reader { deps: deps.clone(), table, stream: stream.label, partition };
        let partitions = catalog.partitions().filter(|partition| partition.table == table);
        let partitions: Vec<PartitionId> = partitions.map(|partition| partition.id).collect();
        let next = match from {
            TailFrom::Position(position) => position.next,
            TailFrom::Beginning => partitions.into_iter().map(|partition| (partition, SequenceNumber(0))).collect(),
            TailFrom::Latest => {
                let ends = stream::iter(partitions).map(|partition| reader(partition).end());
                ends.buffer_unordered(END_LOOKUPS_MAX).try_collect().await?
            }
        };
        let (sender, reads) = mpsc::channel(READS_MAX);
        for (partition, next) in &next {
            let reading = reader(*partition).run(*next, sender.clone());
            deps.environment.tasks.spawn("tail", Box::pin(reading));
        }
        let position = StreamPosition { table, stream: stream.label, next };
        Ok(Tail { stream, position, records_left: records_max, reads, _open: open })
    }

    /// Returns the position after the records returned so far, from which another tail can resume.
    pub fn position(&self) -> &StreamPosition {
        &self.position
    }

    /// Returns the next batch of records, or `None` at the end. Cancel-safe: dropping the future loses no records.
    pub async fn next(&mut self) -> Option<Result<TailRead, TailError>> {
        if self.records_left == 0 {
            return None;
        }
        let read = self.reads.recv().await?.map(|mut read| {
            read.records.truncate(usize::try_from(self.records_left).unwrap_or(usize::MAX));
            self.records_left -= read.records.len() as u64;
            if let Some(last) = read.records.last() {
                self.position.next.insert(read.partition, last.sequence.next());
            }
            read
        });
        Some(read)
    }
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
        let is_valid =
            position.next.keys().all(|id| catalog.partition(*id).is_some_and(|found| found.table == position.table));
        return found.filter(|_| is_valid).map(|(owner, stream)| (owner.id, *stream)).ok_or(TailError::OtherStream);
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
