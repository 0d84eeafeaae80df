//! Reads the shards of one partition in order, for a stream tail.

use super::{TailDeps, TailError, TailRead};
use stator_catalog::{Catalog, PartitionDescription, StreamLabel};
use stator_changelog::{SequenceNumber, Shard, ShardId};
use stator_cluster::{Deadline, RECORD_WAIT_MAX};
use stator_commands::{
    Ask, Refusal,
    streams::{DescribeShards, FindRecord, RECORDS_MAX, ReadShard, ShardPosition, ShardRecords},
};
use stator_dynamodb_model::api::operation::streams::NextRead;
use stator_item::{PartitionId, TableId};
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// Timeout for a request to a partition, including any time without a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay before polling again after a response without new records.
const POLL_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of shards to list. No partition reaches it, because old shards are dropped.
const SHARDS_MAX: u64 = 1_000;

/// A message from a reader to its tail. Every event but `Read` is the reader's last.
pub(super) enum Event {
    Read(TailRead),
    /// The stream has ended, and all records of the partition are read.
    Ended,
    /// All records of the retired partition are read. Each successor comes with its first sequence number.
    Retired {
        partition: PartitionId,
        successors: Vec<(PartitionDescription, SequenceNumber)>,
    },
    /// The retired partition was deleted before any record was read. `catalog` has its descendants.
    Deleted {
        partition: PartitionId,
        catalog: Arc<Catalog>,
    },
    Failed(TailError),
}

pub(super) type Events = mpsc::Sender<Event>;

pub(super) struct Reader {
    pub deps: TailDeps,
    pub table: TableId,
    pub stream: StreamLabel,
    pub partition: PartitionId,
}

impl Reader {
    /// Reads records until the partition's last shard ends or the `Tail` that receives them is dropped.
    pub async fn run(self, next: SequenceNumber, events: Events) {
        tokio::select! {
            biased;
            () = events.closed() => {}
            outcome = self.read_all(next, &events) => {
                // Sending fails only if the receiver, the client's `Tail`, was dropped.
                let _ = events.send(outcome.unwrap_or_else(Event::Failed)).await;
            }
        }
    }

    /// Returns the partition's id and the position after its last record.
    pub async fn end(self) -> Result<(PartitionId, SequenceNumber), TailError> {
        // A partition that has not learned of the stream yet has no records in it.
        let Some(last) = self.shards().await?.pop() else { return Ok((self.partition, SequenceNumber(0))) };
        let find = FindRecord { stream: self.stream, shard: last.id, position: ShardPosition::End };
        let end = self.ask(find).await.map_err(|refusal| self.failed(refusal))?;
        Ok((self.partition, end))
    }

    async fn read_all(&self, mut next: SequenceNumber, events: &Events) -> Result<Event, TailError> {
        loop {
            // The list of shards is final only if the stream was disabled, or the partition retired, before the
            // listing.
            let is_enabled = self.is_enabled();
            let listed = async {
                let successors = self.deps.partition_client.successors_of(self.partition, self.deadline()).await;
                Ok((successors.map_err(|refusal| self.failed(refusal))?, self.shards().await?))
            };
            let (successors, shards) = match listed.await {
                Err(TailError::Unavailable(_, Refusal::Retired { .. })) => return self.deleted(next).await,
                listed => listed?,
            };
            match NextRead::find(next, &shards) {
                NextRead::At(shard, from) => next = self.read_shard(shard, from, events).await?,
                NextRead::Trimmed => return Err(TailError::Trimmed),
                NextRead::Exhausted if !successors.is_empty() => return self.retired(successors, next).await,
                // The catalog marks a stream as enabled before the partition opens it, and as disabled only after the
                // partition closes it. So while the catalog shows the stream as enabled, more shards may appear.
                NextRead::Exhausted if is_enabled => self.pause().await,
                NextRead::Exhausted => return Ok(Event::Ended),
            }
        }
    }

    /// Returns the event that continues the tail in the successors. Their sequence numbers continue at `next`.
    async fn retired(&self, successors: Vec<PartitionDescription>, next: SequenceNumber) -> Result<Event, TailError> {
        let mut starts = Vec::new();
        for successor in successors {
            // A successor without shards gets no position, because it is deleted soon after it retires in turn.
            let reader = Reader { deps: self.deps.clone(), partition: successor.id, ..*self };
            let has_shards = next != SequenceNumber(0) && !reader.shards().await?.is_empty();
            starts.push((successor, if has_shards { next } else { SequenceNumber(0) }));
        }
        Ok(Event::Retired { partition: self.partition, successors: starts })
    }

    async fn deleted(&self, next: SequenceNumber) -> Result<Event, TailError> {
        // The partition's shards have expired before this reader reached their end.
        if next != SequenceNumber(0) {
            return Err(TailError::Trimmed);
        }
        // If the catalog still lists the partition, the tail starts another reader for it.
        self.pause().await;
        Ok(Event::Deleted { partition: self.partition, catalog: self.deps.tables.newest(self.deadline()).await })
    }

    /// Reads a shard to its end. Returns the position after the last record.
    async fn read_shard(
        &self,
        shard: ShardId,
        mut next: SequenceNumber,
        events: &Events,
    ) -> Result<SequenceNumber, TailError> {
        let mut is_behind = true;
        loop {
            // Before reading a full batch, reserve space for it in the queue to the client. While long-polling, reserve
            // nothing, because other partitions may need the space, and request only one record.
            let slot = if is_behind { Some(reserve_slot(events).await) } else { None };
            let (records_max, wait) = if is_behind { (RECORDS_MAX, Duration::ZERO) } else { (1, RECORD_WAIT_MAX) };
            let (wait_ms, started) = (wait.as_millis() as u64, self.elapsed());
            let read = ReadShard { stream: self.stream, shard, from: next, records_max, wait_ms };
            let ShardRecords { records, next: next_position } = match self.ask(read).await {
                Ok(read) => *read,
                // The shard was dropped in the meantime. The caller lists the remaining shards.
                Err(Refusal::NoSuchShard | Refusal::Trimmed | Refusal::Retired { .. }) => {
                    self.pause().await;
                    return Ok(next);
                }
                Err(refusal) => return Err(self.failed(refusal)),
            };
            is_behind = !records.is_empty();
            if !is_behind && next_position.is_some() && self.elapsed() < started + wait {
                // The partition answered immediately instead of waiting for new records, because too many reads are
                // already waiting there.
                self.pause().await;
            }
            if let Some(last) = records.last() {
                next = last.sequence.next();
                let slot = match slot {
                    Some(slot) => slot,
                    None => self::reserve_slot(events).await,
                };
                slot.send(Event::Read(TailRead { shard, records, partition: self.partition }));
            }
            if next_position.is_none() {
                return Ok(next);
            }
        }
    }

    async fn shards(&self) -> Result<Vec<Shard>, TailError> {
        let show = DescribeShards { stream: self.stream, after: None, shards_max: SHARDS_MAX };
        self.ask(show).await.map_err(|refusal| self.failed(refusal))
    }

    /// Sends a command to the partition's leader, following leader changes.
    async fn ask<A: Ask>(&self, command: A) -> Result<A::Answer, Refusal> {
        self.deps.partition_client.ask_partition(self.partition, command, self.deadline()).await
    }

    fn deadline(&self) -> Deadline {
        Deadline(self.elapsed() + REQUEST_TIMEOUT)
    }

    fn elapsed(&self) -> Duration {
        self.deps.environment.clock.elapsed()
    }

    async fn pause(&self) {
        self.deps.environment.sleep(POLL_DELAY).await;
    }

    /// Returns whether the stream is enabled according to this node's copy of the catalog.
    fn is_enabled(&self) -> bool {
        let catalog = self.deps.tables.catalog();
        catalog.stream_of(self.table, self.stream, 0).is_some_and(|(_, stream)| stream.is_enabled())
    }

    fn failed(&self, refusal: Refusal) -> TailError {
        TailError::Unavailable(self.partition, refusal)
    }
}

/// Reserves space for one batch in the queue to the client. Never returns if the client's `Tail` was dropped, because
/// `run` then cancels this reader.
async fn reserve_slot(events: &Events) -> mpsc::Permit<'_, Event> {
    match events.reserve().await {
        Ok(slot) => slot,
        Err(_) => std::future::pending().await,
    }
}
