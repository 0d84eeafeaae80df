//! The fake cluster's catalog, routing and fault injection.

use crate::MemoryPartitions;
use parking_lot::Mutex;
use stator_catalog::{
    Catalog, Change, ClusterIdentity, NodeInfo, Outcome, PartitionDescription, Secret, Stamp, TableDescription,
    TableStatus,
};
use stator_cluster::{CatalogPredicate, ChangeError, Consistency, Deadline, PartitionClient, SubmitOptions, Tables};
use stator_commands::{Command, Refusal, Reply};
use stator_environment::{BoxFuture, Clock, SystemClock};
use stator_item::{KeyPosition, PartitionId, TableId, Timestamp, Token};
use std::sync::Arc;
use tokio::sync::watch;

/// The ID of the root access key of [`FakeCluster::new`].
pub const ACCESS_KEY: &str = "AKIDSTATOR";
/// The secret of [`ACCESS_KEY`].
pub const SECRET: &str = "a secret of the tests";
/// The Unix time in milliseconds at which the catalog applies changes, unless a test passes another.
const NOW_MS: u64 = 1_000;

/// A command that was submitted to a [`FakeCluster`], with the arguments of the call.
pub struct PartitionRequest {
    pub table: TableId,
    pub position: KeyPosition,
    /// The partition that owns the command's position, or `None` if the table is not in the catalog.
    pub partition: Option<PartitionId>,
    pub command: Command,
    pub consistency: Consistency,
    /// The transaction start timestamp that the caller passed, or `None` if the caller let the cluster choose one.
    pub start_ts: Option<Timestamp>,
    pub deadline: Deadline,
}

/// The partitions behind a [`FakeCluster`].
pub trait Partitions: Send + Sync + 'static {
    /// Handles one command that was sent to a partition, and returns the response.
    fn answer(&self, request: PartitionRequest) -> impl Future<Output = Result<Reply, Refusal>> + Send;

    /// Called before a created or updated table becomes active.
    fn describe_table(&self, _catalog: &Catalog, _table: &TableDescription) {}

    /// Called before a deleted table is removed from the catalog.
    fn delete_table(&self, _table: TableId) {}

    /// Returns the start timestamp of a new transaction.
    fn new_start_ts(&self) -> Timestamp {
        Timestamp::MIN
    }

    /// Returns the partition that holds `position`.
    fn by_position(
        &self,
        catalog: &Catalog,
        table: TableId,
        position: KeyPosition,
    ) -> Option<Arc<PartitionDescription>> {
        catalog.routing().partition(table, position).cloned()
    }

    /// Returns the partition with this id.
    fn by_id(&self, catalog: &Catalog, id: PartitionId) -> Option<Arc<PartitionDescription>> {
        catalog.partition(id).cloned()
    }
}

/// The fault that the fake cluster injects into partition commands.
#[derive(Clone, PartialEq, Debug, Default)]
pub enum Fault {
    #[default]
    None,
    Refuse(Refusal),
    /// Writes take effect, and then fail as unavailable.
    LoseWriteReplies,
    Panic,
    /// Commands block until the test changes the injected fault.
    Wait,
}

/// An in-memory catalog and partitions, with fault injection.
pub struct FakeCluster<P = MemoryPartitions> {
    catalog: watch::Sender<Arc<Catalog>>,
    pub partitions: Arc<P>,
    /// The node's stale copy of the catalog, if the test simulates lag.
    stale_catalog: Mutex<Option<Arc<Catalog>>>,
    pub fault: watch::Sender<Fault>,
    /// Whether table creations, updates and deletions complete automatically.
    pub auto_complete: Mutex<bool>,
    /// Commands for these partition key hashes fail as unavailable.
    pub unavailable: Mutex<Vec<KeyPosition>>,
    /// If set, the next catalog change fails with this error.
    pub change_failure: Mutex<Option<ChangeError>>,
}

impl FakeCluster {
    /// Returns a cluster with in-memory partitions and the root access key [`ACCESS_KEY`].
    pub fn new() -> Arc<FakeCluster> {
        let cluster = FakeCluster::with_partitions(Arc::<MemoryPartitions>::default());
        let (id, secret) = (ACCESS_KEY.into(), Secret(SECRET.into()));
        let key = Change::CreateAccessKey { id, secret, description: String::new(), is_root: true };
        cluster.step(key).expect("the access key should be created");
        cluster
    }
}

impl<P: Partitions> FakeCluster<P> {
    /// Returns a cluster with one node and no tables.
    pub fn with_partitions(partitions: Arc<P>) -> Arc<FakeCluster<P>> {
        let mut catalog = Catalog::default();
        let node = NodeInfo {
            directory: 1,
            start_counter: 1,
            peer_address: "127.0.0.1:8100".into(),
            client_address: "127.0.0.1:8000".into(),
            zone: "a".into(),
            version: "0.1.0".into(),
            format: 1,
            ..NodeInfo::default()
        };
        let identity = ClusterIdentity {
            cluster_id: 7,
            region: "eu-central-1".into(),
            account_id: "000000000000".into(),
            authority: Secret(bytes::Bytes::from_static(b"ca")),
        };
        let initialize = Change::InitCluster { identity, node };
        catalog.step(initialize, &Stamp { now_ms: NOW_MS }).expect("the cluster should initialize");
        Arc::new(FakeCluster {
            catalog: watch::Sender::new(Arc::new(catalog)),
            partitions,
            stale_catalog: Mutex::default(),
            fault: watch::Sender::new(Fault::None),
            auto_complete: Mutex::new(true),
            unavailable: Mutex::default(),
            change_failure: Mutex::default(),
        })
    }

    fn step(&self, change: Change) -> Result<Outcome, ChangeError> {
        self.step_at(change, NOW_MS)
    }

    /// Applies one change to the catalog at the Unix time `now_ms`, without completing any table change that it starts.
    pub fn step_at(&self, change: Change, now_ms: u64) -> Result<Outcome, ChangeError> {
        let mut catalog = Catalog::clone(&self.catalog.borrow());
        let outcome = catalog.step(change, &Stamp { now_ms })?;
        self.catalog.send_replace(Arc::new(catalog));
        Ok(outcome)
    }

    /// Freezes the node's catalog copy, so that it stays stale until the node asks the leader.
    pub fn freeze_catalog(&self) {
        *self.stale_catalog.lock() = Some(self.catalog.borrow().clone());
    }

    /// Completes all pending table creations, updates and deletions, as a real cluster would.
    pub fn complete_table_changes(&self) {
        let catalog = self.catalog.borrow().clone();
        for table in catalog.tables() {
            let (id, version) = (table.id, table.version);
            let done = match table.status {
                TableStatus::Active => continue,
                TableStatus::Deleting => {
                    self.partitions.delete_table(id);
                    Change::TableDeleted { id }
                }
                TableStatus::Creating | TableStatus::Updating => {
                    self.partitions.describe_table(&catalog, table);
                    Change::TableReady { id, version }
                }
            };
            self.step(done).expect("the catalog change should succeed");
        }
    }

    async fn answer(&self, request: PartitionRequest) -> Result<Reply, Refusal> {
        let mut fault = self.fault.subscribe();
        let fault = fault.wait_for(|fault| *fault != Fault::Wait).await.map(|fault| fault.clone());
        match fault.expect("the fault channel should stay open") {
            Fault::Refuse(refusal) => return Err(refusal),
            Fault::Panic => panic!("panic injected by the test"),
            Fault::LoseWriteReplies if request.command.is_write() => {
                self.partitions.answer(request).await?;
                return Err(Refusal::Unavailable("the test has dropped the reply".to_owned()));
            }
            Fault::None | Fault::Wait | Fault::LoseWriteReplies => {}
        }
        if self.unavailable.lock().contains(&request.position) {
            return Err(Refusal::Unavailable("the test has made this position unavailable".to_owned()));
        }
        self.partitions.answer(request).await
    }

    fn partition(&self, table: TableId, position: KeyPosition) -> Option<PartitionId> {
        self.catalog().routing().partition(table, position).map(|partition| partition.id)
    }
}

impl<P: Partitions> PartitionClient for FakeCluster<P> {
    fn table<'a>(
        &'a self,
        name: &'a str,
        _deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        // Like a real node, ask the catalog leader for a table that the local copy lacks.
        Box::pin(async move {
            if self.catalog().table(name).is_none() {
                *self.stale_catalog.lock() = None;
            }
            Ok(self.catalog().table(name).cloned())
        })
    }

    fn submit(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let (partition, start_ts) = (self.partition(table, position), None);
        Box::pin(self.answer(PartitionRequest { table, position, partition, command, consistency, start_ts, deadline }))
    }

    fn new_start_ts(&self) -> Timestamp {
        self.partitions.new_start_ts()
    }

    fn submit_with_start_ts(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let (partition, consistency, start_ts) = (self.partition(table, position), Consistency::Strong, Some(start_ts));
        Box::pin(self.answer(PartitionRequest { table, position, partition, command, consistency, start_ts, deadline }))
    }

    fn submit_to(
        &self,
        partition: PartitionId,
        command: Command,
        options: SubmitOptions,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let SubmitOptions { consistency, start_ts, deadline, follow } = options;
        let Some(found) = self.partitions.by_id(&self.catalog(), partition) else {
            return Box::pin(async { Err(Refusal::Retired { successors: Vec::new() }) });
        };
        let (table, position, partition) = (found.table, follow.unwrap_or(found.span.first), Some(partition));
        Box::pin(self.answer(PartitionRequest { table, position, partition, command, consistency, start_ts, deadline }))
    }

    fn partition_of(&self, table: TableId, position: KeyPosition) -> Option<Arc<PartitionDescription>> {
        self.partitions.by_position(&self.catalog(), table, position)
    }
}

impl<P: Partitions> Tables for FakeCluster<P> {
    fn catalog(&self) -> Arc<Catalog> {
        self.stale_catalog.lock().clone().unwrap_or_else(|| self.catalog.borrow().clone())
    }

    fn newest(&self, _deadline: Deadline) -> BoxFuture<'_, Arc<Catalog>> {
        *self.stale_catalog.lock() = None;
        Box::pin(async move { self.catalog.borrow().clone() })
    }

    fn change(&self, change: Change, _deadline: Deadline) -> BoxFuture<'_, Result<Outcome, ChangeError>> {
        if let Some(failure) = self.change_failure.lock().take() {
            return Box::pin(async move { Err(failure) });
        }
        let change = match change {
            Change::CreateTable { table, avoid, .. } => {
                Change::CreateTable { table, partitions: Some(3), tables_max: None, avoid }
            }
            other => other,
        };
        let outcome = self.step(change);
        if *self.auto_complete.lock() {
            self.complete_table_changes();
        }
        Box::pin(async move { outcome })
    }

    fn wait_until_catalog<'a>(&'a self, condition: CatalogPredicate<'a>, deadline: Deadline) -> BoxFuture<'a, bool> {
        let left = deadline.0.saturating_sub(SystemClock.elapsed());
        Box::pin(async move {
            let mut changes = self.catalog.subscribe();
            tokio::time::timeout(left, changes.wait_for(|catalog| condition(catalog))).await.is_ok()
        })
    }

    fn fresh(&self, deadline: Deadline) -> BoxFuture<'_, Option<Arc<Catalog>>> {
        Box::pin(async move { Some(self.newest(deadline).await) })
    }

    fn leads(&self, _table: TableId, _token: Token) -> bool {
        true
    }
}
