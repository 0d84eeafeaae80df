//! Test fixture: a gateway on a real listener, backed by an in-memory cluster.

use super::partitions::Partition;
use crate::{Authentication, Gateway, GatewayDeps, Port, Settings};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_catalog::{
    Catalog, Change, ClusterIdentity, NodeInfo, Outcome, Secret, Stamp, TableDescription, TableStatus, TokenRange,
};
use stator_cluster::{Accelerators, CatalogPredicate, ChangeError, Consistency, Deadline, PartitionClient, Tables};
use stator_environment::{BoxFuture, Environment};
use stator_item::{NodeId, TableId, Timestamp, Token};
use stator_lambda_service::{Functions, Logs};
use stator_partition::{Command, Refusal, Reply};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

pub const ACCESS_KEY: &str = "AKIDSTATOR";
pub const SECRET: &str = "a secret of the tests";

/// The fault that the fake cluster injects into partition commands.
#[derive(Clone, PartialEq, Debug, Default)]
pub enum Fault {
    #[default]
    None,
    Refuse(Refusal),
    Panic,
    /// Commands block until the test changes the injected fault.
    Wait,
}

/// An in-memory catalog and partitions, with fault injection.
pub struct FakeCluster {
    catalog: watch::Sender<Arc<Catalog>>,
    partitions: Mutex<Vec<(TableId, Partition)>>,
    /// The node's stale copy of the catalog, if the test simulates lag.
    stale_catalog: Mutex<Option<Arc<Catalog>>>,
    pub fault: watch::Sender<Fault>,
    /// Whether table creations, updates and deletions complete automatically.
    pub auto_complete: Mutex<bool>,
    /// Commands for these partition key tokens fail as unavailable.
    pub unavailable: Mutex<Vec<Token>>,
}

impl FakeCluster {
    pub fn new() -> Arc<FakeCluster> {
        let mut catalog = Catalog::default();
        let node = NodeInfo {
            directory: 1,
            start_counter: 1,
            peer_address: "127.0.0.1:8100".into(),
            client_address: "127.0.0.1:8000".into(),
            zone: "a".into(),
            version: "0.1.0".into(),
            format: 2,
        };
        let identity = ClusterIdentity {
            cluster_id: 7,
            region: "eu-central-1".into(),
            account_id: "000000000000".into(),
            authority: Secret(bytes::Bytes::from_static(b"ca")),
        };
        let (id, secret) = (ACCESS_KEY.into(), Secret(SECRET.into()));
        let key = Change::CreateAccessKey { id, secret, description: String::new(), is_root: true };
        for change in [Change::InitCluster { identity, node }, key] {
            catalog.step(change, &Stamp { now_ms: 1_000 }).expect("the catalog change should succeed");
        }
        Arc::new(FakeCluster {
            catalog: watch::Sender::new(Arc::new(catalog)),
            partitions: Mutex::default(),
            stale_catalog: Mutex::default(),
            fault: watch::Sender::new(Fault::None),
            auto_complete: Mutex::new(true),
            unavailable: Mutex::default(),
        })
    }

    fn step(&self, change: Change) -> Result<Outcome, ChangeError> {
        let mut catalog = Catalog::clone(&self.catalog.borrow());
        let outcome = catalog.step(change, &Stamp { now_ms: 1_000 })?;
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
                    self.partitions.lock().retain(|(table, _)| *table != id);
                    Change::TableDeleted { id }
                }
                TableStatus::Creating | TableStatus::Updating => {
                    self.describe(&catalog, table);
                    Change::TableReady { id, version }
                }
            };
            self.step(done).expect("the catalog change should succeed");
        }
    }

    fn describe(&self, catalog: &Catalog, table: &TableDescription) {
        let mut partitions = self.partitions.lock();
        if !partitions.iter().any(|(id, _)| *id == table.id) {
            for partition in catalog.partitions().filter(|partition| partition.table == table.id) {
                partitions.push((table.id, Partition::new(partition.id, table.id, partition.tokens)));
            }
        }
        for (_, partition) in partitions.iter_mut().filter(|(id, _)| *id == table.id) {
            partition
                .answer(&Command::Describe(Box::new(table.clone())))
                .expect("the partition should accept the table description");
        }
    }

    async fn answer(&self, table: TableId, token: Token, command: Command) -> Result<Reply, Refusal> {
        let mut fault = self.fault.subscribe();
        let fault = fault.wait_for(|fault| *fault != Fault::Wait).await.map(|fault| fault.clone());
        match fault.expect("the fault channel should stay open") {
            Fault::Refuse(refusal) => return Err(refusal),
            Fault::Panic => panic!("panic injected by the test"),
            Fault::None | Fault::Wait => {}
        }
        if self.unavailable.lock().contains(&token) {
            return Err(Refusal::Unavailable("the test has made this token unavailable".to_owned()));
        }
        let mut partitions = self.partitions.lock();
        let holds = |(id, partition): &&mut (TableId, Partition)| *id == table && partition.tokens().contains(token);
        let (_, partition) = partitions.iter_mut().find(holds).ok_or(Refusal::NoSuchTable)?;
        partition.answer(&command)
    }
}

impl PartitionClient for FakeCluster {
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
        token: Token,
        command: Command,
        _consistency: Consistency,
        _deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        Box::pin(self.answer(table, token, command))
    }

    fn new_start_ts(&self) -> Timestamp {
        Timestamp::MIN
    }

    fn submit_with_start_ts(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        _start_ts: Timestamp,
        _deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        Box::pin(self.answer(table, token, command))
    }

    fn partition_tokens(&self, table: TableId, token: Token) -> Option<TokenRange> {
        self.catalog().routing().partition(table, token).map(|partition| partition.tokens)
    }
}

impl Tables for FakeCluster {
    fn catalog(&self) -> Arc<Catalog> {
        self.stale_catalog.lock().clone().unwrap_or_else(|| self.catalog.borrow().clone())
    }

    fn newest(&self, _deadline: Deadline) -> BoxFuture<'_, Arc<Catalog>> {
        *self.stale_catalog.lock() = None;
        Box::pin(async move { self.catalog.borrow().clone() })
    }

    fn change(&self, change: Change, _deadline: Deadline) -> BoxFuture<'_, Result<Outcome, ChangeError>> {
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
        let left = deadline.0.saturating_sub(Environment::system().clock.elapsed());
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

/// A running gateway under test, with its address and fake cluster.
pub struct Edge {
    pub gateway: Arc<Gateway>,
    pub address: SocketAddr,
    pub cluster: Arc<FakeCluster>,
    pub shutdown: CancellationToken,
    pub serving: JoinHandle<()>,
    pub ready: watch::Sender<bool>,
}

/// Returns gateway settings with authentication disabled.
pub fn no_auth() -> Settings {
    Settings { authentication: Authentication::Anyone, ..Settings::default() }
}

impl Edge {
    pub async fn start(settings: Settings) -> Edge {
        Edge::start_with(settings, Port::Clients(None)).await
    }

    pub async fn start_with(settings: Settings, port: Port) -> Edge {
        Edge::serve(FakeCluster::new(), None, settings, port).await
    }

    /// Starts a gateway on an existing fake cluster, optionally with a Lambda backend.
    pub async fn serve(
        cluster: Arc<FakeCluster>,
        functions: Option<Arc<Functions>>,
        settings: Settings,
        port: Port,
    ) -> Edge {
        let ready = watch::Sender::new(true);
        let is_ready = ready.subscribe();
        let (partition_client, tables, registry) = (cluster.clone(), cluster.clone(), &mut Registry::default());
        let logs = Logs::new(
            partition_client,
            tables,
            Environment::system(),
            stator_lambda_service::Settings::default(),
            registry,
        );
        let gateway = Gateway::new(GatewayDeps {
            environment: Environment::system(),
            partition_client: cluster.clone(),
            dax_partition_client: cluster.clone(),
            statement_partition_client: cluster.clone(),
            accelerators: Accelerators::new(NodeId(1)),
            tables: cluster.clone(),
            ready: Arc::new(move || if *is_ready.borrow() { Ok(()) } else { Err("the test says so".into()) }),
            registry: Arc::new(Mutex::new(Registry::default())),
            settings,
            functions,
            logs: Some(logs),
            archive: None,
            links: None,
            alive: None,
            administrator: None,
            audit: None,
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binding a local port should succeed");
        let address = listener.local_addr().expect("the listener should have an address");
        let shutdown = CancellationToken::new();
        let serving = tokio::spawn(gateway.clone().serve(listener, port, shutdown.clone()));
        Edge { gateway, address, cluster, shutdown, serving, ready }
    }
}

/// Awaits `future`, and fails the test if it takes more than 20 seconds.
pub async fn with_timeout<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(Duration::from_secs(20), future).await.expect("the test timed out after 20 seconds")
}
