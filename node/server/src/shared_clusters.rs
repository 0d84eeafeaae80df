//! The disk and the network of this node in the shared clusters of strongly consistent global tables.
//!
//! ```text
//! DATA/shared/CLUSTER/member       the `MemberRecord`
//! DATA/shared/CLUSTER/STORAGE/     log/, rows/ and incarnations, as in the data directory itself
//! ```

use crate::{
    assembly::NETWORK_STOP_TIMEOUT,
    error::ServerError,
    flush::{flush, flush_periodically},
    identity::IdentityFile,
    incarnations::{Incarnations, RollbackGuard},
    membership::set_peers,
    node_settings::NodeSettings,
};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_catalog::Catalog;
use stator_environment::{BoxFuture, Network, RaftLog, Rows};
use stator_global_tables_service::{
    Links,
    strong::{self, MemberError, MemberHost, MemberRecord, MemberStore, OpenMember},
};
use stator_item::NodeId;
use stator_storage::{FileLog, LogMetrics, RocksRows};
use stator_transport::{Identity, SHARED_PREFIX, TonicNetwork};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};
use tokio::task::{JoinHandle, block_in_place};

const FOLDER: &str = "shared";
const RECORD_FILE: &str = "member";
pub const LOG_FOLDER: &str = "log";
pub const ROWS_FOLDER: &str = "rows";
/// Each shared cluster gets this fraction of the node's budgets. Four of them take half.
const BUDGET_DIVISOR: usize = 8;

/// The storage of all shared clusters in one data directory.
pub struct SharedClusters {
    folder: PathBuf,
    settings: stator_storage::Settings,
    /// The memory of one cluster's storage and requests, in bytes. It is taken from the cache of `own_rows`.
    memory_bytes: i64,
    own_rows: Arc<RocksRows>,
    own_network: Arc<TonicNetwork>,
    /// The address that the node advertises to other nodes.
    address: String,
    open: Mutex<Vec<Weak<Store>>>,
}

/// The open storage and network of the node in one shared cluster.
pub struct Store {
    pub folder: PathBuf,
    pub rows: Arc<RocksRows>,
    pub log: Arc<FileLog>,
    node: NodeId,
    network: Arc<TonicNetwork>,
    _rollback_guard: RollbackGuard,
    flusher: JoinHandle<()>,
    /// The rows that [`SharedClusters::memory_bytes`] was charged to, and that number.
    charge: (Arc<RocksRows>, i64),
}

impl SharedClusters {
    /// Makes the node take part in the strongly consistent global tables of its region. This costs nothing until the
    /// region has one.
    pub fn start(
        node_settings: &NodeSettings,
        links: &Links,
        (network, rows): (&Arc<TonicNetwork>, &Arc<RocksRows>),
        registry: &mut Registry,
    ) -> Arc<SharedClusters> {
        let (all, storage) = (node_settings.all_settings(), node_settings.storage.clone());
        let mut settings =
            strong::Settings { consensus: all.consensus, replica: all.replica, cluster: all.cluster, jobs: all.jobs };
        settings.replica.effects_bytes_max /= BUDGET_DIVISOR;
        settings.cluster.forwarded_bytes_max /= BUDGET_DIVISOR;
        settings.consensus.log_bytes_max /= 2;
        let storage = stator_storage::Settings {
            memory_bytes: node_settings.memory_budget().storage / BUDGET_DIVISOR as u64,
            table_files_max: storage.table_files_max / BUDGET_DIVISOR,
            ..storage
        };
        let catalog = links.node().catalog();
        let host = Arc::new(SharedClusters {
            folder: node_settings.data.join(FOLDER),
            memory_bytes: storage.memory_bytes.cast_signed(),
            settings: storage.for_disk(&node_settings.data),
            own_rows: rows.clone(),
            own_network: network.clone(),
            address: catalog.node(links.node().id()).map(|own| own.info.peer_address.clone()).unwrap_or_default(),
            open: Mutex::default(),
        });
        stator_global_tables_service::start_strong_tables(links, host.clone(), settings, registry);
        host
    }

    /// Returns the stores that are open.
    pub fn stores(&self) -> Vec<Arc<Store>> {
        self.open.lock().iter().filter_map(Weak::upgrade).collect()
    }

    fn cluster_folder(&self, cluster: u128) -> PathBuf {
        self.folder.join(format!("{cluster:032x}"))
    }

    fn record_file(&self, cluster: u128) -> IdentityFile<MemberRecord> {
        IdentityFile::at(self.cluster_folder(cluster).join(RECORD_FILE))
    }

    /// Opens the storage and records this start in it. Blocks on the disk.
    fn open_store(&self, member: &OpenMember) -> Result<Store, MemberError> {
        let failed = |error: &dyn std::error::Error| MemberError::Failed(error.to_string());
        let (parent, record) = (self.cluster_folder(member.cluster), &member.record);
        let folder = parent.join(format!("{:08x}", record.storage));
        let (log_path, rows_path) = (folder.join(LOG_FOLDER), folder.join(ROWS_FOLDER));
        let prepare = || {
            subfolders(&parent)?.iter().filter(|other| **other != folder).try_for_each(fs::remove_dir_all)?;
            [&folder, &log_path, &rows_path].into_iter().try_for_each(|path| create_folder(path))
        };
        prepare().map_err(|error| failed(&error))?;
        let (node, process) = (member.node, member.environment.random.next_u64());
        let (incarnations, history) =
            Incarnations::record_start(&folder, node, (record.starts, process)).map_err(classify)?;
        let damaged = |error: stator_environment::DiskError| MemberError::of_storage(error.to_string());
        let log =
            FileLog::open(&log_path, &self.settings, LogMetrics::new(&mut Registry::default())).map_err(damaged)?;
        let (log, rows) = (Arc::new(log), Arc::new(RocksRows::open(&rows_path, &self.settings).map_err(damaged)?));
        let failure = member.failure.clone();
        log.on_failure(Box::new(move |error| {
            failure.send_replace(Some(format!("cannot write the Raft log: {error}")));
        }));
        let (cluster, address) = (format!("{SHARED_PREFIX}{:032x}", member.cluster), self.address.clone());
        let identity = Identity { cluster, node, start: record.starts, process, history, address };
        let network = self.own_network.shared(identity, member.environment.clone(), member.regions.clone());
        let network = Arc::new(network.map_err(|error| failed(&error))?);
        record.contacts.iter().for_each(|(node, address)| network.register_peer(*node, address));
        self.own_rows.charge_memory(self.memory_bytes);
        Ok(Store {
            _rollback_guard: RollbackGuard::new(Arc::new(incarnations), network.clone(), false),
            flusher: tokio::spawn(flush_periodically(rows.clone(), member.failure.clone())),
            charge: (self.own_rows.clone(), self.memory_bytes),
            folder,
            rows,
            log,
            node,
            network,
        })
    }
}

fn classify(error: ServerError) -> MemberError {
    match error {
        ServerError::StaleDirectory { reason, .. } => MemberError::Outdated(reason),
        ServerError::Identity(damaged @ crate::identity::IdentityError::Damaged { .. }) => {
            MemberError::Outdated(damaged.to_string())
        }
        error => MemberError::Failed(error.explain()),
    }
}

/// Returns the folders of all stores in a data directory, also of those that are closed.
pub fn store_folders(data: &Path) -> io::Result<Vec<PathBuf>> {
    let clusters = subfolders(&data.join(FOLDER))?;
    Ok(clusters.iter().map(|cluster| subfolders(cluster)).collect::<io::Result<Vec<_>>>()?.concat())
}

/// Returns the folders in `folder`, which need not exist.
fn subfolders(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => {
            let paths = entries?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
            Ok(paths.into_iter().filter(|path| path.is_dir()).collect())
        }
    }
}

/// Creates a folder so that it survives a power cut.
fn create_folder(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

impl MemberHost for SharedClusters {
    fn clusters(&self) -> Vec<u128> {
        let id = |folder: PathBuf| u128::from_str_radix(folder.file_name()?.to_str()?, 16).ok();
        subfolders(&self.folder).unwrap_or_default().into_iter().filter_map(id).collect()
    }

    fn load(&self, cluster: u128) -> Result<Option<MemberRecord>, String> {
        match self.record_file(cluster).load() {
            // The node then joins as a new one, as it does with any other damaged file.
            Err(crate::identity::IdentityError::Damaged { .. }) => Ok(None),
            loaded => loaded.map_err(|error| ServerError::from(error).explain()),
        }
    }

    fn save(&self, cluster: u128, record: &MemberRecord) -> Result<(), String> {
        let created = create_folder(&self.folder).and_then(|()| create_folder(&self.cluster_folder(cluster)));
        created.map_err(|error| format!("cannot create {}: {error}", self.folder.display()))?;
        self.record_file(cluster).save(record).map_err(|error| ServerError::from(error).explain())
    }

    fn delete(&self, cluster: u128) -> Result<(), String> {
        // The record goes first, so that a crash cannot leave a known node with part of its data.
        let folder = self.cluster_folder(cluster);
        let deleted = match fs::remove_file(folder.join(RECORD_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ if !folder.exists() => Ok(()),
            _ => File::open(&folder).and_then(|it| it.sync_all()).and_then(|()| fs::remove_dir_all(&folder)),
        };
        deleted.map_err(|error| format!("{}: {error}", folder.display()))
    }

    fn open(&self, member: OpenMember) -> BoxFuture<'_, Result<Arc<dyn MemberStore>, MemberError>> {
        Box::pin(async move {
            let store = Arc::new(block_in_place(|| self.open_store(&member))?);
            self.open.lock().retain(|store| store.strong_count() > 0);
            self.open.lock().push(Arc::downgrade(&store));
            match store.network.verify_start(&member.seeds).await {
                Ok(()) => Ok(store as Arc<dyn MemberStore>),
                Err(reason) => {
                    store.close().await;
                    Err(MemberError::Outdated(reason))
                }
            }
        })
    }
}

impl MemberStore for Store {
    fn parts(&self) -> (Arc<dyn Network>, Arc<dyn Rows>, Arc<dyn RaftLog>) {
        (self.network.clone(), self.rows.clone(), self.log.clone())
    }

    fn set_nodes(&self, catalog: &Catalog) {
        set_peers(&self.network, catalog, self.node);
    }

    fn discover(&self, seeds: Vec<String>) -> BoxFuture<'_, ()> {
        Box::pin(async move { _ = self.network.discover(&seeds).await })
    }

    fn refusal(&self) -> BoxFuture<'_, String> {
        Box::pin(self.network.wait_for_fatal_refusal())
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.network.stop(NETWORK_STOP_TIMEOUT).await;
            // The Raft log has everything, so a failure only makes the next start slower.
            _ = flush(&self.rows, RocksRows::flush).await;
        })
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.flusher.abort();
        self.charge.0.charge_memory(-self.charge.1);
    }
}
