//! The interface through which all requests reach partitions. It routes commands, forwards them to leaders, and retries
//! them with the same id.

use futures::future::join_all;
use stator_catalog::{Catalog, TableDescription, TokenRange};
use stator_commands::{Ask, Command, Refusal, Reply};
use stator_environment::BoxFuture;
use stator_item::{NodeId, TableId, Timestamp, Token};
use std::{sync::Arc, time::Duration};

pub use stator_replica::Consistency;

/// The time at which a request times out, on this node's monotonic clock. It is sent to other nodes as the remaining
/// duration.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Deadline(pub Duration);

/// Maximum time that a stream read waits for a new record (`ReadShard::wait_ms`). It is shorter than the timeout of one
/// attempt, so that the read finds a new leader quickly.
pub const RECORD_WAIT_MAX: Duration = Duration::from_millis(500);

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

    /// Sends a command to the partition that holds the partition key hash `token` and waits for the reply. Routing
    /// errors are retried with the same command id until the deadline, so a write is never applied twice. After
    /// `DeadlinePassed`, the write may or may not have been applied. After `NotLeader`, it was not applied, because no
    /// replica accepted it before the deadline.
    fn submit(
        &self,
        table: TableId,
        token: Token,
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
        token: Token,
        command: Command,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>>;

    /// Returns the key hash range of the partition that holds the partition key hash `token`. A result page that
    /// continues beyond this range needs another command.
    fn partition_tokens(&self, table: TableId, token: Token) -> Option<TokenRange>;

    /// Returns the node that is expected to enforce the read capacity limit for the partition that holds the key hash
    /// `token`. Returns `None` if capacity is not enforced, or if some nodes do not support the commands of
    /// [`stator_commands::admission`] yet.
    fn admitting_node(&self, _table: TableId, _token: Token) -> Option<NodeId> {
        None
    }

    /// Whether a cache may serve the table's Query and Scan pages at this read consistency. A cache hit consumes no
    /// capacity.
    fn caches_pages(&self, _table: TableId, _consistency: Consistency) -> bool {
        false
    }
}

impl dyn PartitionClient + '_ {
    /// [Submits](PartitionClient::submit) a command and extracts its typed answer from the reply.
    pub async fn ask<A: Ask>(
        &self,
        (table, token): (TableId, Token),
        command: A,
        consistency: Consistency,
        deadline: Deadline,
    ) -> Result<A::Answer, Refusal> {
        A::parse_outcome(self.submit(table, token, command.into(), consistency, deadline).await)
    }

    /// Sends the same command to the leader of each partition of a table or index. Returns the outcomes in the order of
    /// the partitions' key hash ranges.
    pub async fn ask_all<A: Ask + Clone>(
        &self,
        (catalog, table): (&Catalog, TableId),
        command: &A,
        deadline: Deadline,
    ) -> Vec<Result<A::Answer, Refusal>> {
        let targets = catalog.routing().partitions(table).map(|partition| (table, partition.tokens.first));
        join_all(targets.map(|target| self.ask(target, command.clone(), Consistency::Strong, deadline))).await
    }
}
