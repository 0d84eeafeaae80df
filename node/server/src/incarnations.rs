//! Keeps a copied or rolled-back data directory out of its cluster. The rule is in `transport/src/processes.rs`.
//!
//! The file `incarnations` holds the processes that have run on this directory, the latest process that was heard of
//! each other node, and the cluster's refusal of this directory, if there was one. It is separate from the file
//! `identity` so that the previous release can still read that.

use crate::{error::ServerError, identity::IdentityFile, show};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stator_catalog::CatalogRefusal;
use stator_cluster::{ChangeError, ClusterError};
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
/// Incarnations that a directory remembers and sends with every hello.
const HISTORY_MAX: usize = 256;
/// How often the generation rises. A snapshot that is older than this is recognized as one.
const GENERATION_EVERY: Duration = Duration::from_secs(2);
/// How often a node that waits for its cluster looks for nodes at new addresses.
const DISCOVER_EVERY: Duration = Duration::from_secs(1);

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    /// Why the cluster has refused this directory.
    refusal: Option<String>,
    /// The oldest first. The last one is the running process.
    own: Vec<Entry>,
    /// By node id.
    peers: BTreeMap<String, Entry>,
}

/// An [`Incarnation`]. TOML has no unsigned integers, so the random id is stored as a signed one.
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

/// The file of a running node.
pub struct Incarnations {
    data: PathBuf,
    node: NodeId,
    file: IdentityFile<Stored>,
    /// Locked while the file is written. `None` once the node has stopped, as another process may own the file then.
    stored: Mutex<Option<Stored>>,
}

impl Incarnations {
    /// Records a new process durably, and returns the processes before it. Fails if the directory was ever refused.
    pub fn begin(
        data: &Path,
        node: NodeId,
        (start, process): (u64, u64),
    ) -> Result<(Incarnations, Vec<Incarnation>), ServerError> {
        let file = IdentityFile::<Stored>::at(data.join(FILE));
        let mut stored = file.load()?.unwrap_or_default();
        if let Some(reason) = stored.refusal {
            return Err(ServerError::StaleDirectory { path: show::path(data), node: node.0, reason });
        }
        stored.own.retain(|earlier| earlier.start < start);
        stored.own.drain(..stored.own.len().saturating_sub(HISTORY_MAX));
        let history = stored.own.iter().copied().map(Incarnation::from).collect();
        stored.own.push(Entry { start, process: process.cast_signed(), generation: 0 });
        file.save(&stored)?;
        Ok((Incarnations { data: data.to_owned(), node, file, stored: Mutex::new(Some(stored)) }, history))
    }

    /// Stores the next generation with the incarnations of the other nodes. Returns it once it is durable.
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

    /// Records a refusal, so that later starts fail even if they reach only nodes that know no better.
    fn refuse(&self, reason: String) -> ServerError {
        if let Some(stored) = self.stored.lock().as_mut() {
            stored.refusal = Some(reason.clone());
            if let Err(error) = self.file.save(stored) {
                tracing::error!("{}", ServerError::from(error).explain());
            }
        }
        ServerError::StaleDirectory { path: show::path(&self.data), node: self.node.0, reason }
    }
}

/// Keeps the file and the network in step until it is dropped. Drop it before the data directory is unlocked.
pub struct RollbackGuard {
    incarnations: Arc<Incarnations>,
    network: Arc<TonicNetwork>,
    task: Option<JoinHandle<()>>,
}

impl RollbackGuard {
    /// Call it before the network listens. A node that `stores_nothing` is no witness across restarts, so that it
    /// need not be rolled back together with its cluster.
    pub fn new(incarnations: Arc<Incarnations>, network: Arc<TonicNetwork>, stores_nothing: bool) -> RollbackGuard {
        network.suspend_links();
        for (node, entry) in incarnations.stored.lock().iter().flat_map(|stored| &stored.peers) {
            if let Ok(node) = node.parse() {
                network.restore_incarnation(NodeId(node), (*entry).into());
            }
        }
        let task = (!stores_nothing).then(|| tokio::spawn(advance_often(incarnations.clone(), network.clone())));
        RollbackGuard { incarnations, network, task }
    }

    /// Runs `start` once no reachable node objects to this process, and meanwhile looks for nodes that have moved.
    /// `seeds` are addresses to try beside the known ones.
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
            never = self.discover_often(seeds) => match never {},
        }
    }

    async fn discover_often(&self, seeds: &[String]) -> Infallible {
        loop {
            sleep(DISCOVER_EVERY).await;
            self.network.discover(seeds).await;
        }
    }

    /// Makes the error that ends the node permanent, if its cause is an outdated data directory.
    pub fn classify(&self, error: ServerError) -> ServerError {
        match error {
            ServerError::Stopped(reason) if self.network.is_stale() => self.incarnations.refuse(reason),
            ServerError::Cluster(ClusterError::Change(ChangeError::Refused(
                refusal @ CatalogRefusal::DirectorySetBack { .. },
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

async fn advance_often(incarnations: Arc<Incarnations>, network: Arc<TonicNetwork>) {
    loop {
        // Either outcome is a reason to write.
        let _ = timeout(GENERATION_EVERY, network.new_incarnation()).await;
        let (incarnations, peers) = (incarnations.clone(), network.incarnations());
        // A single node has no witness, so it need not write.
        if peers.is_empty() {
            continue;
        }
        match spawn_blocking(move || incarnations.advance(peers)).await {
            Ok(Ok(Some(generation))) => network.set_generation(generation),
            Ok(Err(error)) => tracing::warn!("a rollback of a data directory may go unnoticed: {}", error.explain()),
            Ok(Ok(None)) | Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(data: &Path, start: u64) -> Result<(Incarnations, Vec<Incarnation>), ServerError> {
        Incarnations::begin(data, NodeId(2), (start, u64::MAX - start))
    }

    #[test]
    fn begin_returns_the_earlier_starts_with_their_last_generation() {
        let data = tempfile::tempdir().expect("a directory");
        let (first, history) = begin(data.path(), 1).expect("a new directory");
        assert!(history.is_empty());
        let peer = Incarnation { start_counter: 3, process_id: u64::MAX, generation: 9 };
        assert_eq!(first.advance([(NodeId(1), peer)].into()).expect("written"), Some(1));

        let (second, history) = begin(data.path(), 2).expect("a restart");
        assert_eq!(history, [Incarnation { start_counter: 1, process_id: u64::MAX - 1, generation: 1 }]);
        assert_eq!(second.stored.lock().as_ref().map(|stored| stored.peers["1"].into()), Some(peer));
    }

    #[test]
    fn begin_after_a_refusal_fails_with_the_same_advice() {
        let data = tempfile::tempdir().expect("a directory");
        let refusal = begin(data.path(), 1).expect("a new directory").0.refuse("node 1 knows better".to_owned());
        assert!(refusal.to_string().contains("`stator nodes remove 2`"), "{refusal}");
        for start in 2..4 {
            let error = begin(data.path(), start).map(drop).expect_err("refused");
            assert_eq!((error.to_string(), error.exit_code()), (refusal.to_string(), 78));
        }
    }
}
