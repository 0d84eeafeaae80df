//! The interface through which all requests reach partitions. It routes commands, forwards them to leaders, and retries
//! them with the same id.

use bytes::Bytes;
use futures::future::join_all;
use stator_catalog::{Catalog, PartitionDescription, TableDescription};
use stator_commands::{Ask, Command, Refusal, Reply};
use stator_environment::BoxFuture;
use stator_item::{KeyPosition, NodeId, PartitionId, TableId, Timestamp};
use std::{sync::Arc, time::Duration};

pub use stator_replica::Consistency;

/// The time at which a request times out, on this node's monotonic clock. It is sent to other nodes as the remaining
/// duration.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Deadline(pub Duration);

/// Maximum time that a stream read waits for a new record (`ReadShard::wait_ms`). It is shorter than the timeout of one
/// attempt, so that the read finds a new leader quickly.
pub const RECORD_WAIT_MAX: Duration = Duration::from_millis(500);

/// How [`PartitionClient::submit_to`] sends a command.
#[derive(Clone, Copy, Debug)]
pub struct SubmitOptions {
    pub consistency: Consistency,
    /// The start timestamp of the command's transaction. `None` uses a new one.
    pub start_ts: Option<Timestamp>,
    pub deadline: Deadline,
    /// If set and the partition is retired, the same command with the same id goes to the successor that owns this
    /// position. The successor returns `StaleEpoch` if it neither remembers the id nor owns all the command's keys.
    pub follow: Option<KeyPosition>,
}

impl SubmitOptions {
    pub fn strong(deadline: Deadline) -> SubmitOptions {
        SubmitOptions { consistency: Consistency::Strong, start_ts: None, deadline, follow: None }
    }
}

/// Identifies one of the encoded replies that a cache keeps with an item or a page. The reply must depend only on this
/// key, the cached data and the table's schema. In particular, it must not depend on the caller.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ReplyKey<'a> {
    pub format: ReplyFormat,
    /// The body of the client's request.
    pub request: &'a [u8],
}

/// The protocol in which a reply to a client is encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplyFormat {
    Json,
    /// Holds the system table that defines the reply's attribute list ids. Clearing the lists replaces that table.
    Dax(Option<TableId>),
}

/// Sends commands to the partitions that hold a table's data.
///
/// The cluster's router implements this trait, and so does the DAX accelerator, which puts a cache in front of the
/// router.
pub trait PartitionClient: Send + Sync + 'static {
    /// Looks up a table by name. Checks with the catalog leader before it returns `None`.
    fn table<'a>(
        &'a self,
        name: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>>;

    /// Sends a command to the partition that holds `position` and waits for the reply. Routing
    /// errors are retried with the same command id until the deadline, so a write is never applied twice. After
    /// `DeadlinePassed`, the write may or may not have been applied. After `NotLeader`, it was not applied, because no
    /// replica accepted it before the deadline.
    fn submit(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>>;

    /// Returns the start timestamp for a command or transaction that starts now.
    fn new_start_ts(&self) -> Timestamp;

    /// Submits a command that belongs to a transaction, using the transaction's start timestamp instead of a new one.
    fn submit_with_start_ts(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>>;

    /// Sends a command that depends on a partition's range to the partition with this id, which may be retired.
    ///
    /// Unless `options.follow` is set, a split or merge ends the call with `Retired`, although an earlier attempt of a
    /// write may have been applied. For a partition that no longer exists, that refusal has no successors.
    fn submit_to(
        &self,
        partition: PartitionId,
        command: Command,
        options: SubmitOptions,
    ) -> BoxFuture<'_, Result<Reply, Refusal>>;

    /// Returns the partition that holds `position`. It takes into account the splits and merges
    /// that refusals have revealed, even if this node's catalog copy does not have them yet.
    fn partition_of(&self, table: TableId, position: KeyPosition) -> Option<Arc<PartitionDescription>>;

    /// Returns the table or global index of a partition. Like `partition_of`, it also knows the successors that only
    /// refusals have revealed. Clients that do not route commands themselves return `None`.
    fn table_of(&self, _partition: PartitionId) -> Option<TableId> {
        None
    }

    /// Returns the node that is expected to enforce the read capacity limit for the partition that holds
    /// `position`. Returns `None` if capacity is not enforced, or if some nodes do not support the commands of
    /// [`stator_commands::admission`] yet.
    fn admitting_node(&self, _table: TableId, _position: KeyPosition) -> Option<NodeId> {
        None
    }

    /// Returns the client for a Query or Scan of `table`, if another cluster serves it at this read consistency. The
    /// partitions of that client are the other cluster's.
    fn for_pages(&self, _table: TableId, _consistency: Consistency) -> Option<Arc<dyn PartitionClient>> {
        None
    }

    /// Whether a cache may serve the table's items and its Query and Scan pages at this read consistency. A cache hit
    /// consumes no capacity.
    fn caches_pages(&self, _table: TableId, _consistency: Consistency) -> bool {
        false
    }

    /// Returns the encoded reply to a client's read, if a cache may serve its `Get` or `Page` command now. `encode`
    /// builds the reply from the command's result, unless the cache has kept it from an earlier call with the same key.
    /// After `None`, submit the command as usual.
    fn cached_reply(
        &self,
        _read: (TableId, KeyPosition, &Command),
        _consistency: Consistency,
        _key: ReplyKey<'_>,
        _encode: &dyn Fn(Reply) -> Option<Vec<u8>>,
    ) -> Option<Bytes> {
        None
    }
}

impl dyn PartitionClient + '_ {
    /// [Submits](PartitionClient::submit) a command and extracts its typed answer from the reply.
    pub async fn ask<A: Ask>(
        &self,
        (table, position): (TableId, KeyPosition),
        command: A,
        consistency: Consistency,
        deadline: Deadline,
    ) -> Result<A::Answer, Refusal> {
        A::parse_outcome(self.submit(table, position, command.into(), consistency, deadline).await)
    }

    /// Sends a command to the leader of the partition with this id, and extracts its typed answer from the reply.
    pub async fn ask_partition<A: Ask>(
        &self,
        partition: PartitionId,
        command: A,
        deadline: Deadline,
    ) -> Result<A::Answer, Refusal> {
        A::parse_outcome(self.submit_to(partition, command.into(), SubmitOptions::strong(deadline)).await)
    }

    /// Sends the same command to the leader of each partition of a table or index. Returns the outcomes in the order of
    /// the partitions' keys. After `Retired`, repeat the round with a newer catalog.
    pub async fn ask_all<A: Ask + Clone>(
        &self,
        (catalog, table): (&Catalog, TableId),
        command: &A,
        deadline: Deadline,
    ) -> Vec<Result<A::Answer, Refusal>> {
        let partitions = catalog.routing().partitions(table);
        join_all(partitions.map(|partition| self.ask_partition(partition.id, command.clone(), deadline))).await
    }
}
