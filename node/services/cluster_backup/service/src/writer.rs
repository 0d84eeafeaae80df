//! Writes a snapshot to the archive whenever the cluster's metadata has changed, and deletes expired snapshots.

mod resolved;
mod scans;

use crate::{
    CODE_TIMEOUT,
    files::{self, UnusedFiles},
    metrics::Metrics,
    state::{
        ClusterBackup, Snapshot, file,
        layout::{CODE, SnapshotName, code_key},
        scans::{Scanned, ScannedFiles},
    },
    stored_code,
};
use bytes::Bytes;
use stator_backup_service::{Archive, ArchiveError};
use stator_catalog::Catalog;
use stator_cluster::Node;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{Mutex, RwLock, watch};

/// The pause after a comparison of the metadata. It bounds the work while the catalog changes often.
const PAUSE: Duration = Duration::from_millis(100);
/// The pause after a write grows by a millisecond for each this many bytes, which limits snapshots to about 1 MB/s.
const BYTES_PER_MS: u64 = 1_000;
/// How often a node checks whether it has become the catalog's leader, and how soon it retries after an error.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);

/// Returns whether the cluster's metadata is backed up. That starts with the first backup of a table, like the
/// archive's lease. A partly restored cluster is not backed up, because its snapshot would look complete.
pub(crate) fn is_backed_up(catalog: &Catalog) -> bool {
    uses_archive(catalog) && catalog.section::<ClusterBackup>().restore.is_none()
}

pub(crate) fn uses_archive(catalog: &Catalog) -> bool {
    !catalog.archive.chains.is_empty() || !catalog.archive.schedules.is_empty()
}

type Scans = BTreeMap<Scanned, ScannedFiles>;

struct Writer {
    node: Arc<Node>,
    archive: Arc<Archive>,
    metrics: Metrics,
    /// Held while a snapshot is made or unused files are deleted, so that no new snapshot needs a deleted file.
    lock: Mutex<()>,
    /// Shared by the scans, and exclusive while unused files are deleted. It is taken before `lock`.
    scan_lock: RwLock<()>,
    /// The results of the last scans since this node became the catalog's leader.
    scanned: watch::Sender<Scans>,
    /// The size of the last snapshot that this node wrote.
    snapshot_bytes: AtomicU64,
    /// The time of the last snapshot that this node wrote, in milliseconds since 1970.
    snapshot_ms: AtomicU64,
}

/// The latest snapshot in the archive.
#[derive(Default)]
struct Latest {
    at_ms: u64,
    /// `None` if there is no snapshot, or if it is unreadable or has another key, so that a new one is needed.
    snapshot: Option<Arc<Snapshot>>,
    /// Empty if there is no snapshot, or if it is unreadable.
    scans: Scans,
}

fn scans_of(snapshot: &Snapshot) -> Scans {
    Scanned::ALL.into_iter().map(|kind| (kind, snapshot.scanned(kind).clone())).collect()
}

pub(crate) async fn run(node: Arc<Node>, archive: Arc<Archive>, metrics: Metrics) {
    let (lock, scan_lock, scanned, snapshot_bytes, snapshot_ms) = Default::default();
    let writer = Writer { node, archive, metrics, lock, scan_lock, scanned, snapshot_bytes, snapshot_ms };
    let scans = futures::future::join_all(Scanned::ALL.map(|kind| writer.scan_periodically(kind)));
    futures::future::join4(writer.write_changes(), scans, writer.resolve_periodically(), writer.expire_periodically())
        .await;
}

impl Writer {
    fn is_active(&self) -> bool {
        self.node.leads_catalog() && is_backed_up(&self.node.catalog())
    }

    async fn write_changes(&self) {
        let environment = self.node.environment();
        // `failing_since_ms` is the time of the first change that could not be written.
        let (mut latest, mut compared, mut failing_since_ms) = (None::<Latest>, None, None::<u64>);
        loop {
            let (catalog, now_ms) = (self.node.catalog(), environment.clock.wall_ms());
            let revision = catalog.revision();
            let scanned = Vec::from_iter(self.scanned.borrow().iter().map(|(kind, files)| (*kind, files.keys.clone())));
            let inputs = Some((revision, scanned));
            if !self.is_active() {
                (latest, compared, failing_since_ms) = (None, None, None);
                self.scanned.send_replace(Scans::new());
            } else if compared != inputs {
                let since_ms = *failing_since_ms.get_or_insert(now_ms);
                match self.write_if_changed(&mut latest, catalog, (since_ms, now_ms)).await {
                    Ok(bytes) => {
                        (compared, failing_since_ms) = (inputs, None);
                        environment.sleep(PAUSE + Duration::from_millis(bytes / BYTES_PER_MS)).await;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot write the cluster's metadata to the archive; will retry");
                        self.archive.record_failure(&error);
                        // The failed write may have taken effect, so list the snapshots again.
                        latest = None;
                        environment.sleep(POLL_INTERVAL).await;
                        continue;
                    }
                }
            }
            let has_changed = |catalog: &Catalog| catalog.revision() != revision;
            self.node.wait_for_catalog(has_changed, self.node.deadline(POLL_INTERVAL)).await;
        }
    }

    /// Writes a snapshot of `catalog` unless it equals the latest one. Returns the size of the new snapshot, or 0.
    async fn write_if_changed(
        &self,
        latest: &mut Option<Latest>,
        catalog: Arc<Catalog>,
        (since_ms, now_ms): (u64, u64),
    ) -> Result<u64, ArchiveError> {
        let (environment, key_id) = (self.node.environment(), self.archive.store.keys.key_id());
        let previous = match latest.take() {
            Some(previous) => previous,
            None => self.read_latest().await?,
        };
        let (has_key, stored) = (key_id.is_some(), previous.snapshot.clone());
        let _writing = self.lock.lock().await;
        let [schedules, users, objects] = Scanned::ALL.map(|kind| {
            let may_exist = catalog.system_table(kind.table()).is_some();
            if kind.has_secrets() && !has_key {
                return ScannedFiles::next(None, None, may_exist);
            }
            ScannedFiles::next(previous.scans.get(&kind), self.scanned.borrow().get(&kind), may_exist)
        });
        let capture = move || {
            let snapshot =
                Snapshot { schedules, users, objects, has_resolved_times: true, ..Snapshot::capture(&catalog) };
            let snapshot = if has_key { snapshot } else { snapshot.without_secrets() };
            Ok((stored.as_deref() != Some(&snapshot)).then(|| (Bytes::from(snapshot.encode()), snapshot)))
        };
        let Some((content, snapshot)) = files::blocking(environment, "the metadata", capture).await? else {
            *latest = Some(previous);
            return Ok(0);
        };
        self.archive.check_encryption()?;
        self.archive.check_writable().await?;
        let mut needed = match key_id {
            Some(key_id) => self.write_code(&snapshot, key_id).await?,
            None => BTreeSet::new(),
        };
        needed.extend(Scanned::ALL.iter().flat_map(|kind| snapshot.scanned(*kind).keys.iter().cloned()));
        let (at_ms, bytes) = (now_ms.max(previous.at_ms.saturating_add(1)), content.len() as u64);
        let name = SnapshotName { at_ms, since_ms, previous_ms: previous.at_ms };
        self.put(&name.key(), content, needed).await?;
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
        self.snapshot_ms.store(at_ms, Ordering::Relaxed);
        self.metrics.metadata_snapshots.inc();
        tracing::debug!(at_ms, bytes, "wrote the cluster's metadata to the archive");
        *latest = Some(Latest { at_ms, scans: scans_of(&snapshot), snapshot: Some(Arc::new(snapshot)) });
        Ok(bytes)
    }

    async fn read_latest(&self) -> Result<Latest, ArchiveError> {
        let store = &self.archive.store;
        self.archive.check().await?;
        let Some(name) = files::snapshot_names(store).await?.pop() else { return Ok(Latest::default()) };
        let (snapshot, key_id) = match files::read_snapshot(store, self.node.environment(), name).await {
            Err(error) if error.is_permanent() => return Ok(Latest { at_ms: name.at_ms, ..Latest::default() }),
            read => read?,
        };
        let scans = scans_of(&snapshot);
        let snapshot = (key_id.as_deref() == store.keys.key_id()).then(|| Arc::new(snapshot));
        Ok(Latest { at_ms: name.at_ms, snapshot, scans })
    }

    /// Writes the snapshot's zip files that the archive lacks. Returns the object keys of all its zip files.
    async fn write_code(&self, snapshot: &Snapshot, key_id: &str) -> Result<BTreeSet<String>, ArchiveError> {
        let needed: BTreeMap<String, [u8; 32]> =
            snapshot.code().iter().map(|code| (code_key(code, key_id), code.sha256)).collect();
        let (stored, source) = (files::keys(&self.archive.store, CODE).await?, stored_code(&self.node));
        for (key, sha256) in &needed {
            if stored.contains(key) {
                continue;
            }
            // If the cluster has lost the code, the snapshot is still written, and `verify` and a restore report it.
            match source.read(*sha256, self.node.deadline(CODE_TIMEOUT)).await? {
                Some(zip) => self.put(key, zip, BTreeSet::new()).await?,
                None => tracing::warn!(file = %key, "cannot back up the code of a function, because it is not stored"),
            }
        }
        Ok(needed.into_keys().collect())
    }

    async fn put(&self, key: &str, content: Bytes, needed: BTreeSet<String>) -> Result<(), ArchiveError> {
        let environment = self.node.environment();
        let (name, keys, random) = (key.to_owned(), self.archive.store.keys.clone(), environment.random.clone());
        let seal = move || file::seal(&name, &content, needed, &keys, |bytes| random.fill(bytes));
        let sealed = files::blocking(environment, key, seal).await?;
        self.check_may_write().await?;
        self.archive.store.objects.put(key, sealed).await?;
        Ok(())
    }

    async fn expire_periodically(&self) {
        loop {
            self.node.environment().sleep(self.archive.settings.time_scale.shorten(EXPIRY_INTERVAL)).await;
            if self.is_active()
                && let Err(error) = self.expire().await
            {
                self.archive.record_failure(&error);
            }
        }
    }

    async fn expire(&self) -> Result<(), ArchiveError> {
        let store = &self.archive.store;
        let names = files::snapshot_names(store).await?;
        let expired = files::expired_snapshots(&names, &self.node.catalog(), self.node.environment().clock.wall_ms());
        if expired.is_empty() {
            return Ok(());
        }
        for name in &expired {
            self.delete(&name.key()).await?;
        }
        // Search without the lock first, because that may read thousands of headers.
        let mut unused = UnusedFiles::find(store).await?;
        let _deleting = (self.scan_lock.write().await, self.lock.lock().await);
        unused.update(store).await?;
        // No snapshot may name the files of the last scans yet.
        let scanned = self.scanned.borrow().clone();
        scanned.values().flat_map(|scanned| &scanned.keys).for_each(|key| _ = unused.keys.remove(key));
        for key in &unused.keys {
            self.delete(key).await?;
        }
        tracing::info!(snapshots = expired.len(), other_files = unused.keys.len(), "deleted expired metadata files");
        Ok(())
    }

    async fn delete(&self, key: &str) -> Result<(), ArchiveError> {
        self.check_may_write().await?;
        Ok(self.archive.store.objects.delete(key).await?)
    }

    /// Checks the lease and the leadership. A former leader still has the lease, and the next leader would not notice
    /// that a late snapshot has become the latest.
    async fn check_may_write(&self) -> Result<(), ArchiveError> {
        self.archive.check_writable().await?;
        self.check_active()
    }

    fn check_active(&self) -> Result<(), ArchiveError> {
        if self.is_active() { Ok(()) } else { Err(ArchiveError::NotYet("this node no longer leads the catalog")) }
    }
}
