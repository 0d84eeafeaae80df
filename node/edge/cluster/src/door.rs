//! The one way from requests to partitions: routes commands, forwards them to leaders, and retries them with the same id.

use futures::future::join_all;
use stator_catalog::{Catalog, TableDescription, TokenRange};
use stator_environment::BoxFuture;
use stator_item::{NodeId, TableId, Timestamp, Token};
use stator_partition::{Ask, Command, Refusal, Reply};
use std::{sync::Arc, time::Duration};

pub use stator_replica::Consistency;

/// When to give up, on this node's elapsed clock. Between nodes it travels as time left.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Deadline(pub Duration);

/// How long a read may wait for a record of a stream (`ReadShard::wait_ms`). Less than one attempt of a command may take, so that the
/// read finds a new leader soon.
pub const RECORD_WAIT_MAX: Duration = Duration::from_millis(500);

/// Takes commands of one table to the partitions that hold them.
///
/// There are two: the cluster's own, and the accelerator before that.
pub trait Door: Send + Sync + 'static {
    /// The table of that name. Asks the catalog's leader before it says that there is none.
    fn table<'a>(
        &'a self,
        name: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>>;

    /// Sends a command to the partition of the token and waits for its reply. After routing errors it tries again until the deadline, with
    /// the same command id. So a write has its effect once or, after `DeadlinePassed`, at most once.
    /// After `NotLeader` it had no effect: no replica accepted it before the deadline.
    fn submit(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>>;

    /// The birth of a command or transaction that begins now.
    fn birth(&self) -> Timestamp;

    /// Submits a command of a transaction, which has the transaction's birth instead of its own.
    fn submit_born(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        birth: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>>;

    /// The tokens of the partition that holds `token`. A page that continues after them needs another command.
    fn partition_tokens(&self, table: TableId, token: Token) -> Option<TokenRange>;

    /// The node that probably admits the reads of the partition that holds `token`. `None` if capacity is not enforced,
    /// or if some nodes do not know the commands of [`stator_partition::admission`] yet.
    fn admitting_node(&self, _table: TableId, _token: Token) -> Option<NodeId> {
        None
    }

    /// Whether a cache may answer the table's pages of this consistency. A cache hit needs no capacity.
    fn caches_pages(&self, _table: TableId, _consistency: Consistency) -> bool {
        false
    }
}

impl dyn Door + '_ {
    /// [Submits](Door::submit) a command and takes its answer out of the reply.
    pub async fn ask<A: Ask>(
        &self,
        (table, token): (TableId, Token),
        command: A,
        consistency: Consistency,
        deadline: Deadline,
    ) -> Result<A::Answer, Refusal> {
        A::answered(self.submit(table, token, command.into(), consistency, deadline).await)
    }

    /// Asks the leaders of all partitions of a table or index the same. The outcomes are in the order of their tokens.
    pub async fn ask_all<A: Ask + Clone>(
        &self,
        (catalog, table): (&Catalog, TableId),
        command: &A,
        deadline: Deadline,
    ) -> Vec<Result<A::Answer, Refusal>> {
        let places = catalog.routing().partitions(table).map(|partition| (table, partition.tokens.first));
        join_all(places.map(|place| self.ask(place, command.clone(), Consistency::Strong, deadline))).await
    }
}
