//! Prevents a copied or rolled-back data directory from rejoining its cluster. The transport crate implements the
//! check.
//!
//! The `incarnations` file records the processes that have run on this directory, the latest process seen for each
//! other node, and whether the cluster has rejected this directory.

use crate::{error::ServerError, identity::IdentityFile};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stator_catalog::CatalogRefusal;
use stator_cluster::{ChangeError, ClusterError, admin::text};
use stator_item::NodeId;
use stator_transport::{Incarnation, TonicNetwork};
use std::{
    collections::BTreeMap,
    convert::Infallible,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{sleep, timeout},
};

const FILE: &str = "incarnations";
/// Maximum number of past incarnations (process starts) that a node stores and sends in each handshake.
const HISTORY_MAX: usize = 256;
/// Interval at which the generation, a durable counter that peers remember, is incremented. A rollback to a disk
/// snapshot older than this interval is detected.
const GENERATION_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which a node that is waiting for its cluster searches for peers at new addresses.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// The contents of the `incarnations` file.
#[derive(Default, Serialize, Deserialize)]
struct IncarnationsFile {
    /// The reason why the cluster rejected this data directory, if it did.
    refusal: Option<String>,
    /// The processes (incarnations) that have run as this node, oldest first. The last entry is the running process.
    own: Vec<Entry>,
    /// The latest known incarnation (process start) of each other node, by node ID.
    peers: BTreeMap<String, Entry>,
}

/// The stored form of an [`Incarnation`]. TOML has no unsigned integers, so the random process ID is stored as a signed
/// one.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Entry {
    start: u64,
    process: i64,
    generation: u64,
}

impl From<Incarnation> for Entry {
    fn from(Incarnation { start_counter, process_id, generation }: Incarnation) -> Entry {
        Entry { start: start_counter, process: process_id.cast_signed(), generation }
    }
}

impl From<Entry> for Incarnation {
    fn from(Entry { start, process, generation }: Entry) -> Incarnation {
        Incarnation { start_counter: start, process_id: process.cast_unsigned(), generation }
    }
}

/// A running node's handle to its `incarnations` file.
pub struct Incarnations {
    data: PathBuf,
    node: NodeId,
    file: IdentityFile<IncarnationsFile>,
    /// The file's contents, locked during writes. `None` once the node has stopped, because another process may then
    /// own the file.
    stored: Mutex<Option<IncarnationsFile>>,
}

impl Incarnations {
    /// Durably records a new process start and returns the earlier starts. Fails if the cluster ever rejected this data
    /// directory.
    pub fn record_start(
        data: &Path,
        node: NodeId,
        (start, process): (u64, u64),
    ) -> Result<(Incarnations, Vec<Incarnation>), ServerError> {
        let file = IdentityFile::<IncarnationsFile>::at(data.join(FILE));
        let mut stored = file.load()?.unwrap_or_default();
        if let Some(reason) = stored.refusal {
            return Err(ServerError::StaleDirectory { path: text::path(data), node: node.0, reason });
        }
        stored.own.retain(|earlier| earlier.start < start);
        stored.own.drain(..stored.own.len().saturating_sub(HISTORY_MAX));
        let history = stored.own.iter().copied().map(Incarnation::from).collect();
        stored.own.push(Entry { start, process: process.cast_signed(), generation: 0 });
        file.save(&stored)?;
        Ok((Incarnations { data: data.to_owned(), node, file, stored: Mutex::new(Some(stored)) }, history))
    }

    /// Increments the generation (the counter that reveals disk rollbacks) and saves it with the latest known process
    /// of each peer. Returns the new generation once it is durable, or `None` if the node has stopped.
    fn advance(&self, peers: BTreeMap<NodeId, Incarnation>) -> Result<Option<u64>, ServerError> {
        let mut stored = self.stored.lock();
        let Some(stored) = stored.as_mut() else { return Ok(None) };
        let Some(own) = stored.own.last_mut() else { return Ok(None) };
        own.generation += 1;
        let generation = own.generation;
        stored.peers = peers.into_iter().map(|(node, incarnation)| (node.to_string(), incarnation.into())).collect();
        self.file.save(stored)?;
        Ok(Some(generation))
    }

    /// Records that the cluster rejected this data directory. Later starts then fail too, even if they reach only nodes
    /// that do not know that the directory was rolled back.
    fn refuse(&self, reason: String) -> ServerError {
        if let Some(stored) = self.stored.lock().as_mut() {
            stored.refusal = Some(reason.clone());
            if let Err(error) = self.file.save(stored) {
                tracing::error!("{}", ServerError::from(error).explain());
            }
        }
        ServerError::StaleDirectory { path: text::path(&self.data), node: self.node.0, reason }
    }
}

/// Keeps the `incarnations` file in sync with the network layer until dropped. Drop it before unlocking the data
/// directory.
pub struct RollbackGuard {
    incarnations: Arc<Incarnations>,
    network: Arc<TonicNetwork>,
    task: Option<JoinHandle<()>>,
}

impl RollbackGuard {
    /// Creates the guard. Call this before the network starts listening.
    ///
    /// A cache-only (accelerator) node does not save the latest known process of each peer to disk. So if its cluster
    /// is rolled back, that node does not have to be rolled back too.
    pub fn new(incarnations: Arc<Incarnations>, network: Arc<TonicNetwork>, is_accelerator: bool) -> RollbackGuard {
        network.suspend_links();
        for (node, entry) in incarnations.stored.lock().iter().flat_map(|stored| &stored.peers) {
            if let Ok(node) = node.parse() {
                network.restore_incarnation(NodeId(node), (*entry).into());
            }
        }
        let task = (!is_accelerator).then(|| tokio::spawn(advance_periodically(incarnations.clone(), network.clone())));
        RollbackGuard { incarnations, network, task }
    }

    /// Checks that no reachable node rejects this process as outdated, then runs `start`. Meanwhile searches for nodes
    /// whose addresses have changed. `seeds` are addresses to try in addition to the known ones.
    pub async fn admit<T>(
        &self,
        seeds: &[String],
        start: impl Future<Output = Result<T, ServerError>>,
    ) -> Result<T, ServerError> {
        let verified = self.network.verify_start(seeds).await;
        verified.map_err(|reason| self.classify(ServerError::Stopped(reason)))?;
        tokio::select! {
            biased;
            started = start => started.map_err(|error| self.classify(error)),
            never = self.discover_periodically(seeds) => match never {},
        }
    }

    async fn discover_periodically(&self, seeds: &[String]) -> Infallible {
        loop {
            sleep(DISCOVERY_INTERVAL).await;
            self.network.discover(seeds).await;
        }
    }

    /// If the error was caused by an outdated data directory, saves the rejection on disk, so that later starts fail
    /// too. Returns other errors unchanged.
    pub fn classify(&self, error: ServerError) -> ServerError {
        match error {
            ServerError::Stopped(reason) if self.network.is_stale() => self.incarnations.refuse(reason),
            ServerError::Cluster(ClusterError::Change(ChangeError::Refused(
                refusal @ CatalogRefusal::DirectoryRolledBack { .. },
            ))) => self.incarnations.refuse(refusal.to_string()),
            error => error,
        }
    }
}

impl Drop for RollbackGuard {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
        *self.incarnations.stored.lock() = None;
    }
}

async fn advance_periodically(incarnations: Arc<Incarnations>, network: Arc<TonicNetwork>) {
    loop {
        // Write the `incarnations` file when a peer has restarted, or when it is time to increment the counter that
        // reveals disk rollbacks.
        let _ = timeout(GENERATION_INTERVAL, network.new_incarnation()).await;
        let (incarnations, peers) = (incarnations.clone(), network.incarnations());
        // A single node has no peer that could detect a rollback, so skip the write.
        if peers.is_empty() {
            continue;
        }
        match spawn_blocking(move || incarnations.advance(peers)).await {
            Ok(Ok(Some(generation))) => network.set_generation(generation),
            Ok(Err(error)) => tracing::warn!(
                "cannot save the counter that detects an outdated copy of this node's data directory: {}",
                error.explain()
            ),
            Ok(Ok(None)) | Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record_start(data: &Path, start: u64) -> Result<(Incarnations, Vec<Incarnation>), ServerError> {
        Incarnations::record_start(data, NodeId(2), (start, u64::MAX - start))
    }

    #[test]
    fn recording_a_node_start_returns_the_saved_history_of_earlier_starts() {
        let data = tempfile::tempdir().expect("create a temporary directory");
        let (first, history) = record_start(data.path(), 1).expect("first start in a new directory");
        assert!(history.is_empty());
        let peer = Incarnation { start_counter: 3, process_id: u64::MAX, generation: 9 };
        assert_eq!(first.advance([(NodeId(1), peer)].into()).expect("write the file"), Some(1));

        let (second, history) = record_start(data.path(), 2).expect("second start");
        assert_eq!(history, [Incarnation { start_counter: 1, process_id: u64::MAX - 1, generation: 1 }]);
        assert_eq!(second.stored.lock().as_ref().map(|stored| stored.peers["1"].into()), Some(peer));
    }

    #[test]
    fn start_fails_with_the_same_error_once_the_cluster_has_rejected_the_data_directory() {
        let data = tempfile::tempdir().expect("create a temporary directory");
        let refusal = record_start(data.path(), 1)
            .expect("first start in a new directory")
            .0
            .refuse("node 1 knows better".to_owned());
        assert!(refusal.to_string().contains("`stator nodes remove 2`"), "{refusal}");
        for start in 2..4 {
            let error = record_start(data.path(), start).map(drop).expect_err("refused");
            assert_eq!((error.to_string(), error.exit_code()), (refusal.to_string(), 78));
        }
    }
}
