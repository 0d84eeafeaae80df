//! The background work of encryption on a running node: it rewrites the files that are plain or have an old data key,
//! rotates keys, and reports the node's status to the catalog.

use super::{
    CatalogFiles, files,
    master_key::{check_rotation, seal_keys},
    old_keys,
};
use crate::{
    access_key, audit, credentials, discards, identity, objects,
    settings::encryption::EncryptionSettings,
    shared_clusters::{self, LOG_FOLDER, ROWS_FOLDER, SharedClusters},
};
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use stator_admin::EncryptionControl;
use stator_audit::Audit;
use stator_backup_model::archive::Folder;
use stator_catalog::{
    Catalog, Change,
    encryption::{EncryptedNodes, EncryptionReport, EncryptionStatus},
};
use stator_cluster::{Deadline, Node, admin::CATALOG_TIMEOUT};
use stator_cluster_backup_service::{SCHEDULES, SNAPSHOTS, file as metadata_file};
use stator_encryption::{Backlog, Encryption, KeyFile, KeyId};
use stator_environment::{BoxFuture, Priority, Rows};
use stator_proto::admin::{NodeEncryption, node_encryption::State};
use stator_storage::{FileLog, RocksRows, read_key_file, save_key_file};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{Mutex, Notify, watch};
use tower::BoxError;

/// Interval between checks while other threads replace files, and between reports to the catalog.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks while only plain exports and backups remain, which can take weeks.
const OBJECTS_POLL_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(10);
const KEY_REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The size of the pieces in which rewritten bytes are charged to the budget for background I/O.
const THROTTLE_BYTES: usize = 1 << 20;
/// The value of a size's gauge until the files have been measured, because 0 means that the work is complete.
const NOT_MEASURED: i64 = -1;

stator_environment::metrics! {
    struct Metrics in "stator_encryption" {
        enabled: Gauge => "1 if the node encrypts its files, otherwise 0",
        plain_bytes: Gauge => "Size of the files that are not encrypted yet, in bytes; -1 until it is measured",
        old_key_bytes: Gauge => "Size of the files that still have an older data key, in bytes; -1 until measured",
        old_keys: Gauge => "Number of earlier data keys that the key file still has, apart from those of the audit log",
        rewritten_bytes: Counter => "Size of the files that were rewritten with the current data key, in bytes",
        rotations: Counter => "Rotations of the master key or the data key",
        errors: Counter => "Failed rotations and failed attempts to rewrite a file",
    }
}

/// The components whose files are encrypted.
pub(crate) struct RewriterDeps {
    pub data: PathBuf,
    pub log_path: PathBuf,
    pub settings: EncryptionSettings,
    pub encryption: Encryption,
    pub node: Arc<Node>,
    pub rows: Arc<RocksRows>,
    pub log: Arc<FileLog>,
    pub shared: Arc<SharedClusters>,
    pub audit: Arc<Audit>,
}

impl RewriterDeps {
    fn catalog_files(&self) -> CatalogFiles {
        CatalogFiles { rows: self.rows.clone(), log: self.log.clone(), log_path: self.log_path.clone() }
    }
}

pub(crate) struct Rewriter {
    deps: RewriterDeps,
    metrics: Metrics,
    /// The latest measurement, with the data key that was current when it began.
    measured: watch::Sender<Option<(KeyId, Backlog)>>,
    /// The latest result of [`Rewriter::plain_object_bytes`].
    object_bytes: parking_lot::Mutex<Option<u64>>,
    /// The data keys that were old at the start. Only these can be removed, because RocksDB keeps its manifest open.
    removable_keys: BTreeSet<KeyId>,
    /// Held while the key file is changed.
    rotating: Mutex<()>,
    rotated: Notify,
}

/// The result of one step of rewriting.
enum Step {
    /// A file of this size was rewritten.
    Rewrote(u64),
    /// Outdated files remain, but none can be rewritten now.
    Waiting,
    /// Only plain exports and backups remain. They are never rewritten.
    PlainObjects,
    Done,
}

impl Rewriter {
    /// Starts the background tasks, which stop when the node closes.
    pub fn start(deps: RewriterDeps, registry: &mut Registry) -> Arc<Rewriter> {
        let (metrics, measured) = (Metrics::new(registry), watch::Sender::new(None));
        metrics.enabled.set(i64::from(deps.encryption.is_on()));
        if deps.encryption.is_on() {
            metrics.plain_bytes.set(NOT_MEASURED);
            metrics.old_key_bytes.set(NOT_MEASURED);
        }
        let removable_keys = deps.encryption.keys().map(|keys| keys.old_file_keys()).unwrap_or_default();
        metrics.old_keys.set(removable_keys.len() as i64);
        deps.node.run("secret erasure", deps.catalog_files().run(deps.node.clone()));
        let rewriter = Arc::new(Rewriter {
            removable_keys,
            deps,
            metrics,
            measured,
            object_bytes: Default::default(),
            rotating: Mutex::new(()),
            rotated: Notify::new(),
        });
        rewriter.deps.node.run("encryption", rewriter.clone().rewrite_files());
        rewriter.deps.node.run("encryption status", rewriter.clone().report_status());
        rewriter
    }

    async fn rewrite_files(self: Arc<Self>) {
        let environment = self.deps.node.environment().clone();
        while let Some(key) = self.deps.encryption.current_key() {
            let rewriter = self.clone();
            let step = environment.blocking(move || rewriter.step(key).map_err(|error| error.to_string())).await;
            match step {
                None => return,
                Some(Ok(Step::Rewrote(bytes))) => {
                    self.metrics.rewritten_bytes.inc_by(bytes);
                    for _ in 0..bytes.div_ceil(THROTTLE_BYTES as u64) {
                        environment.throttle(THROTTLE_BYTES, Priority::Normal).await;
                    }
                }
                Some(Ok(Step::Waiting)) => environment.sleep(POLL_INTERVAL).await,
                Some(Ok(Step::PlainObjects)) => {
                    self.remove_unused_keys().await;
                    environment.timeout(OBJECTS_POLL_INTERVAL, self.rotated.notified()).await;
                }
                Some(Ok(Step::Done)) => {
                    tracing::info!(data_key = %key, "all files are encrypted with the current data key");
                    if self.remove_unused_keys().await {
                        self.rotated.notified().await;
                    } else {
                        environment.timeout(KEY_REMOVAL_RETRY_DELAY, self.rotated.notified()).await;
                    }
                }
                Some(Err(error)) => {
                    self.metrics.errors.inc();
                    tracing::warn!(error, "cannot rewrite a file with the current data key; trying again");
                    environment.sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Removes the data keys that no file uses. Returns whether no removable key remains.
    async fn remove_unused_keys(&self) -> bool {
        let RewriterDeps { data, settings, encryption, .. } = &self.deps;
        let Some(master) = settings.master.as_ref().filter(|_| !self.removable_keys.is_empty()) else { return true };
        let (_guard, files) = (self.rotating.lock().await, self.deps.catalog_files());
        match old_keys::remove_unused((data, &files), (master, encryption), &self.removable_keys).await {
            Ok(0) => {}
            Ok(count) => tracing::info!(count, "removed the data keys that no file uses any more"),
            Err(error) => {
                self.metrics.errors.inc();
                tracing::warn!(%error, "cannot remove the unused data keys; trying again");
            }
        }
        self.count_old_keys().is_disjoint(&self.removable_keys)
    }

    /// Updates the metric of the old data keys, and returns them.
    fn count_old_keys(&self) -> BTreeSet<KeyId> {
        let old = self.deps.encryption.keys().map(|keys| keys.old_file_keys()).unwrap_or_default();
        self.metrics.old_keys.set(old.len() as i64);
        old
    }

    /// Measures the outdated files, and rewrites one of them. Blocks on the disk.
    fn step(&self, key: KeyId) -> Result<Step, BoxError> {
        let RewriterDeps { data, encryption, rows, log, audit: audit_log, .. } = &self.deps;
        let names = [identity::FILE, audit::KEY_FILE, access_key::ROOT_FILE, discards::FILE];
        for path in names.map(|name| data.join(name)).into_iter().chain(credentials::paths(data)) {
            files::rewrite(&path, encryption).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        let mut backlog = self.measure()?;
        let is_rewritten = backlog.is_empty();
        // An archive can have very many files, so do not list it again for each rewritten file.
        let cached = self.object_bytes.lock().filter(|_| !is_rewritten);
        let object_bytes = cached.map_or_else(|| self.plain_object_bytes(), Ok)?;
        *self.object_bytes.lock() = Some(object_bytes);
        backlog.plain_bytes += object_bytes;
        self.metrics.plain_bytes.set(backlog.plain_bytes.cast_signed());
        self.metrics.old_key_bytes.set(backlog.old_key_bytes.cast_signed());
        self.measured.send_replace(Some((key, backlog)));
        if is_rewritten {
            return Ok(if object_bytes == 0 { Step::Done } else { Step::PlainObjects });
        }
        if rows.is_nearly_full() {
            return Err("the disk is nearly full".into());
        }
        log.rewrite_outdated_segments();
        let stores = self.deps.shared.stores();
        stores.iter().for_each(|store| store.log.rewrite_outdated_segments());
        let mut rewritten = audit_log.rewrite_outdated_file()?;
        for rows in std::iter::once(rows).chain(stores.iter().map(|store| &store.rows)) {
            if rewritten.is_none() {
                rewritten = rows.rewrite_outdated_file()?;
            }
        }
        Ok(rewritten.map_or(Step::Waiting, Step::Rewrote))
    }

    /// Returns the size of the exports and the unencrypted backups in the data directory's default folders.
    fn plain_object_bytes(&self) -> io::Result<u64> {
        let (data, catalog) = (&self.deps.data, self.deps.node.catalog());
        let archive = objects::default_archive_folder(data);
        let mut bytes = folder_bytes(&objects::default_buckets(data))?;
        bytes += plain_metadata_bytes(&archive.join(SNAPSHOTS))? + plain_metadata_bytes(&archive.join(SCHEDULES))?;
        // Include dropped chains, because their files may not be deleted yet.
        for chain in catalog.archive.chains.values().filter(|chain| chain.key.is_none()) {
            let folder = Folder::new(&chain.table_name, chain.id);
            bytes += folder_bytes(&archive.join(folder.data()))?;
        }
        Ok(bytes)
    }

    /// Returns the size of the outdated files that the node can rewrite.
    fn measure(&self) -> Result<Backlog, BoxError> {
        let RewriterDeps { log_path, encryption, .. } = &self.deps;
        let mut parts =
            vec![self.deps.rows.backlog()?, FileLog::backlog(log_path, encryption)?, self.deps.audit.backlog()?];
        let stores = self.deps.shared.stores();
        for folder in shared_clusters::store_folders(&self.deps.data)? {
            parts.push(FileLog::backlog(&folder.join(LOG_FOLDER), encryption)?);
            parts.push(match stores.iter().find(|store| store.folder == folder) {
                Some(store) => store.rows.backlog()?,
                None => old_keys::backlog(&folder.join(ROWS_FOLDER), encryption)?,
            });
        }
        Ok(Backlog {
            plain_bytes: parts.iter().map(|part| part.plain_bytes).sum(),
            old_key_bytes: parts.iter().map(|part| part.old_key_bytes).sum(),
        })
    }

    /// Returns the report that the catalog should have, or `None` until the files have been measured.
    fn report(&self) -> Option<EncryptionReport> {
        let status = if self.deps.settings.has_encrypted_disks {
            Some(EncryptionStatus::Enabled)
        } else if self.deps.encryption.is_on() {
            let (_, backlog) = (*self.measured.borrow())?;
            Some(if backlog.plain_bytes == 0 { EncryptionStatus::Enabled } else { EncryptionStatus::Updating })
        } else {
            None
        };
        Some(EncryptionReport { node: self.deps.node.id(), status })
    }

    /// Corrects the catalog whenever its entry for this node is wrong.
    async fn report_status(self: Arc<Self>) {
        let (node, mut measured) = (&self.deps.node, self.measured.subscribe());
        loop {
            let is_open = match self.report() {
                Some(report) => tokio::select! {
                    is_open = correct_catalog(node, report) => is_open,
                    changed = measured.changed() => changed.is_ok(),
                },
                None => measured.changed().await.is_ok(),
            };
            if !is_open {
                return;
            }
        }
    }

    async fn rotate_keys(&self, data_key: bool) -> Result<(), String> {
        let RewriterDeps { data, settings, encryption, rows, .. } = &self.deps;
        let _guard = self.rotating.try_lock().map_err(|_| "another rotation is in progress: try again")?;
        let (Some(master), Some(keys)) = (&settings.master, encryption.keys()) else {
            return Err("this node does not encrypt its data: start it with --master-key".to_owned());
        };
        let stored = tokio::task::block_in_place(|| read_key_file(data)).ok().flatten();
        let stored = stored.and_then(|bytes| KeyFile::decode(&bytes).ok());
        check_rotation(master, stored.as_ref(), data_key).await?;
        let keys = if data_key { keys.rotated() } else { keys };
        let file = seal_keys(master, &keys).await.map_err(|error| format!("no key was changed. {error}"))?;
        // Nothing is awaited from here on, so a caller that disconnects cannot separate the steps.
        tokio::task::block_in_place(|| {
            if data_key && rows.is_nearly_full() {
                return Err("the disk is too full to rewrite the files: free some space".to_owned());
            }
            save_key_file(data, &file.encode()).map_err(|error| error.to_string())
        })?;
        encryption.set_keys(keys);
        self.count_old_keys();
        self.rotated.notify_one();
        tracing::info!(%master, data_key, "rotated the encryption keys");
        Ok(())
    }
}

/// Waits until the catalog differs from `report`, and then proposes it. Returns `false` if the node is closing.
async fn correct_catalog(node: &Node, report: EncryptionReport) -> bool {
    let differs = move |catalog: &Catalog| {
        catalog.identity().is_some() && EncryptionStatus::of_node(catalog, report.node) != report.status
    };
    if !node.wait_for_catalog(differs, Deadline(Duration::MAX)).await {
        return false;
    }
    if let Err(error) = node.change(Change::of::<EncryptedNodes>(report), node.deadline(CATALOG_TIMEOUT)).await {
        tracing::warn!(%error, "cannot record the node's encryption in the catalog; trying again");
    }
    node.environment().sleep(POLL_INTERVAL).await;
    true
}

impl EncryptionControl for Rewriter {
    fn status(&self) -> NodeEncryption {
        let (current, measured) = (self.deps.encryption.current_key(), *self.measured.borrow());
        let backlog = measured.filter(|(key, _)| Some(*key) == current).map(|(_, backlog)| backlog);
        let state = match current {
            None if self.deps.settings.has_encrypted_disks => State::EncryptedDisks,
            None => State::Off,
            Some(_) if backlog.is_some_and(|backlog| backlog.is_empty()) => State::Encrypted,
            Some(_) => State::Rewriting,
        };
        let Backlog { plain_bytes, old_key_bytes } = backlog.unwrap_or_default();
        let data_key = current.map(|key| key.to_string()).unwrap_or_default();
        NodeEncryption { state: state.into(), plain_bytes, old_key_bytes, data_key }
    }

    fn rotate(&self, data_key: bool) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let rotated = self.rotate_keys(data_key).await;
            let counter = if rotated.is_ok() { &self.metrics.rotations } else { &self.metrics.errors };
            counter.inc();
            rotated
        })
    }
}

/// Returns the size of the unencrypted snapshots or schedule files in `folder`, which need not exist.
fn plain_metadata_bytes(folder: &Path) -> io::Result<u64> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        entries => entries?,
    };
    let mut bytes = 0;
    for entry in entries {
        let file = match File::open(entry?.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let (metadata, mut start) = (file.metadata()?, Vec::new());
        if metadata.is_file() {
            file.take(metadata_file::START_BYTES).read_to_end(&mut start)?;
        }
        if metadata_file::is_plain(&start) {
            bytes += metadata.len();
        }
    }
    Ok(bytes)
}

/// Returns the size of all files below `folder`, which need not exist. Does not follow links inside it.
fn folder_bytes(folder: &Path) -> io::Result<u64> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        entries => entries?,
    };
    let mut bytes = 0;
    for entry in entries {
        let entry = entry?;
        let metadata = entry.metadata()?;
        bytes += if metadata.is_dir() { folder_bytes(&entry.path())? } else { metadata.len() };
    }
    Ok(bytes)
}
