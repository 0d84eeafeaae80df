//! A node's handle to its cluster's backup archive. It applies write barriers to tables (commands after which all
//! writes get later timestamps), and finds the files needed to restore a point in time.

use crate::{
    ArchiveError, RestorePoint, Settings, Store,
    fork::ComparedChains,
    lease::LeaseObserver,
    metrics::Metrics,
    remote::RemoteArchives,
    resizes::{Answers, ask_routed},
};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_backup_model::archive::{Folder, Keyring, TemporaryFiles};
use stator_catalog::{
    Catalog, JobId, Outcome,
    archive::{ArchiveChange, Chain, ChainChange, ChainId, PointInTime},
};
use stator_cluster::{Deadline, Node, PartitionClient, Tables};
use stator_commands::{
    Ask,
    archive::{ArchiveBarrier, ChainCursor, DescribeArchive},
};
use stator_environment::{Backoff, Bucket, Buckets, Environment, ObjectError, Objects};
use stator_global_tables_service::strong::StrongTables;
use stator_item::TableId;
use stator_mutants::{Mutant, first_only};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

/// How far the clock of the node that creates a bucket may be ahead of that of the node that starts a job.
const CLOCK_OFFSET_MS_MAX: u64 = 500;
/// Timeout for one command to all partitions of a table, or for one catalog change.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The intervals for polling the partitions' progress.
const POLL_BACKOFF: Backoff = Backoff::from_millis(10, 1_000);
/// How long to poll before returning [`ArchiveError::NotYet`], after which the caller must retry.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

/// Opens another archive that the operator specified for a restore: a directory or `s3://bucket/prefix`.
pub type ArchiveOpener = Arc<dyn Fn(&str) -> Result<Arc<dyn Objects>, ObjectError> + Send + Sync>;

/// The dependencies and settings from which a node's [`Archive`] is built.
pub struct ArchiveDeps {
    pub objects: Arc<dyn Objects>,
    /// Whether the operator configured no location, so that the archive is local to this node.
    pub is_default: bool,
    pub keys: Keyring,
    pub open_other: ArchiveOpener,
    pub buckets: Arc<dyn Buckets>,
    pub temporary: TemporaryFiles,
    pub settings: Settings,
}

pub struct Archive {
    pub store: Store,
    /// The buckets that clients export to and import from.
    pub buckets: Arc<dyn Buckets>,
    pub settings: Settings,
    pub is_default: bool,
    open_other: ArchiveOpener,
    pub(crate) remote: Arc<RemoteArchives>,
    pub(crate) environment: Environment,
    pub(crate) partition_client: Arc<dyn PartitionClient>,
    pub(crate) tables: Arc<dyn Tables>,
    /// Makes backups and exports of a strongly consistent global table wait for the writes of its other regions.
    pub strong_tables: OnceLock<Arc<StrongTables>>,
    /// The random id that identifies this process in the archive's lease file.
    pub(crate) session: u64,
    pub(crate) lease: Mutex<LeaseObserver>,
    pub(crate) compared: Mutex<ComparedChains>,
    /// The last archive failure and its time on the monotonic clock.
    failure: Mutex<Option<(ArchiveError, Duration)>>,
}

/// Opens the bucket of an export, import or bulk operation. The job was authorized when it started, so it must not
/// use a bucket that the cluster has created since, which may have another owner and policy.
pub(crate) fn open_bucket(archive: &Archive, bucket: &Bucket, job: JobId) -> Result<Arc<dyn Objects>, ObjectError> {
    let (objects, catalog) = (archive.buckets.open(bucket)?, archive.tables.catalog());
    match catalog.section::<stator_s3_model::state::Buckets>().get(&bucket.name) {
        Some(own) if own.created_ms > job.created_ms.saturating_add(CLOCK_OFFSET_MS_MAX) => {
            Err(ObjectError::NoSuchBucket(format!("the bucket {} was created after the request", bucket.name)))
        }
        _ => Ok(objects),
    }
}

impl Archive {
    pub fn new(node: &Arc<Node>, deps: ArchiveDeps, registry: &mut Registry) -> Arc<Archive> {
        let ArchiveDeps { objects, is_default, keys, open_other, buckets, temporary, settings } = deps;
        let environment = node.environment().clone();
        let store = Store {
            metrics: Metrics::new(registry),
            temporary,
            ..Store::new(objects, Arc::new(keys), environment.clone())
        };
        let (partition_client, tables, failure) = (node.partition_client(), node.clone(), Mutex::default());
        let (session, lease) = (environment.random.next_u64(), Mutex::default());
        Arc::new(Archive {
            store,
            buckets,
            settings,
            is_default,
            open_other,
            remote: RemoteArchives::new(node.clone()),
            environment,
            partition_client,
            tables,
            strong_tables: OnceLock::new(),
            session,
            lease,
            compared: Mutex::default(),
            failure,
        })
    }

    /// Returns the store at `location` with this node's encryption keys, or the cluster's own store for `None`.
    pub fn store_at(&self, location: Option<&str>) -> Result<Store, ArchiveError> {
        let objects =
            location.map_or_else(|| Ok(self.store.objects.clone()), |location| (self.open_other)(location))?;
        Ok(Store { objects, ..self.store.clone() })
    }

    /// Reports an error in the log, the metrics and `stator status`, if the archive caused it.
    pub fn record_failure(&self, error: &ArchiveError) {
        if error.is_archive_fault() {
            tracing::warn!(archive = self.store.objects.location(), %error, "archive operation failed");
            self.store.metrics.failures.inc();
            *self.failure.lock() = Some((error.clone(), self.environment.clock.elapsed()));
        }
    }

    /// Returns the last archive failure on this node and how long ago it occurred.
    pub fn last_failure(&self) -> Option<(ArchiveError, Duration)> {
        let now = self.environment.clock.elapsed();
        self.failure.lock().clone().map(|(error, at)| (error, now.saturating_sub(at)))
    }

    pub async fn change(&self, change: ArchiveChange) -> Result<Outcome, ArchiveError> {
        Ok(self.tables.change(change.into(), self.deadline()).await?)
    }

    pub async fn change_chain(
        &self,
        (table, chain): (TableId, ChainId),
        change: ChainChange,
    ) -> Result<(), ArchiveError> {
        self.change(ArchiveChange::Chain(table, chain, change)).await.map(drop)
    }

    pub(crate) fn deadline(&self) -> Deadline {
        Deadline(self.environment.clock.elapsed() + REQUEST_TIMEOUT)
    }

    /// Sends a command to all partitions of a table or index. Returns their responses in the order of their key hash
    /// ranges. A partition that has been split or merged is replaced by its successors.
    pub async fn ask_all<A: Ask + Clone>(&self, table: TableId, command: &A) -> Result<Vec<A::Answer>, ArchiveError> {
        let (_, answers) = ask_routed(self, table, command, None).await?;
        Ok(answers.into_iter().map(|(_, answer)| answer).collect())
    }

    /// Returns a timestamp that is at or after every write to the table acknowledged before the call, and before every
    /// write that starts after the call returns. Sends a write barrier command to all partitions to ensure this.
    pub async fn barrier_now(&self, table: TableId) -> Result<PointInTime, ArchiveError> {
        if let Some(tables) = self.strong_tables.get()
            && !tables.catch_up(table, self.deadline()).await
        {
            return Err(ArchiveError::NotYet(
                "the table's replica in this region is not known to have all writes: see `stator status`",
            ));
        }
        let now_ms = self.environment.clock.wall_ms();
        let sum = |sum: PointInTime, one: PointInTime| PointInTime {
            at_ms: sum.at_ms.max(one.at_ms),
            items: sum.items + one.items,
            bytes: sum.bytes + one.bytes,
        };
        let barrier =
            self.ask_all(table, &ArchiveBarrier { at_ms: now_ms }).await?.into_iter().fold(PointInTime::default(), sum);
        // A partition's write timestamps were ahead of this node's clock. Send the barrier again with that later
        // timestamp, so that every partition gives new writes a timestamp after it.
        if barrier.at_ms > now_ms {
            self.ask_all(table, &ArchiveBarrier { at_ms: barrier.at_ms }).await?;
        }
        Ok(barrier)
    }

    /// Calls `poll` with backoff until it returns a value. On timeout, returns [`ArchiveError::NotYet`] with `message`.
    pub(crate) async fn wait_for<T, F: Future<Output = Result<Option<T>, ArchiveError>>>(
        &self,
        message: &'static str,
        poll: impl Fn() -> F,
    ) -> Result<T, ArchiveError> {
        let (mut wait, until) = (POLL_BACKOFF.min, self.environment.clock.elapsed() + POLL_TIMEOUT);
        while self.environment.clock.elapsed() < until {
            if let Some(found) = poll().await? {
                return Ok(found);
            }
            self.environment.sleep(wait).await;
            wait = POLL_BACKOFF.after(wait);
        }
        Err(ArchiveError::NotYet(message))
    }

    /// Waits until every partition has uploaded its base snapshot and all changes up to `at_ms` to a backup chain that
    /// is still being written. Returns each partition's upload progress, and the catalog that routes to them.
    ///
    /// Retired partitions need no check, because their successors upload nothing until they have finished.
    pub async fn wait_until_archived(
        &self,
        (table, chain): (TableId, ChainId),
        at_ms: u64,
    ) -> Result<(Arc<Catalog>, Answers<ChainCursor>), ArchiveError> {
        let poll = || async move {
            let (catalog, statuses) = ask_routed(self, table, &DescribeArchive, None).await?;
            let cursors = statuses.into_iter().map(|(one, mut status)| Some((one, status.chains.remove(&chain)?)));
            let cursors: Answers<ChainCursor> =
                cursors.collect::<Option<_>>().ok_or(ArchiveError::NotYet("the backup chain has just ended"))?;
            let is_stored = first_only(&cursors, Mutant::RestoreAfterFirstPartition)
                .iter()
                .all(|(_, cursor)| cursor.snapshot_consistent_at().is_some() && cursor.log.resolved_ms >= at_ms);
            Ok(is_stored.then_some((catalog, cursors)))
        };
        self.wait_for("the table's items and changes are still being archived", poll).await
    }

    /// Returns a backup chain once its files can be read for a restore to `at_ms`. If the chain is still being written,
    /// first makes all new writes get later timestamps and waits until all earlier changes are archived.
    pub(crate) async fn archived_chain(
        &self,
        id @ (table, chain): (TableId, ChainId),
        at_ms: u64,
    ) -> Result<Arc<Chain>, ArchiveError> {
        let known = || self.tables.catalog().archive.chain(table, chain).cloned();
        if known().is_some_and(|chain| chain.is_active()) {
            self.ask_all(table, &ArchiveBarrier { at_ms }).await?;
            self.wait_until_archived(id, at_ms).await?;
        }
        let chain = known().ok_or_else(|| ArchiveError::Lost(format!("backup chain {chain} was deleted")))?;
        if !chain.has_base_snapshot() {
            let lost =
                |reason| ArchiveError::Lost(format!("the table's base snapshot was never completed, because {reason}"));
            return Err(chain
                .failure
                .as_ref()
                .map_or(ArchiveError::NotYet("the table's base snapshot is still being written"), lost));
        }
        self.check().await?;
        self.check_own_history(&chain).await?;
        Ok(chain)
    }

    /// Returns the files needed to restore a backup chain to `at_ms`, once they are archived. If they are damaged,
    /// marks the chain as broken so that a new one starts.
    pub async fn restore_point(&self, id: (TableId, ChainId), at_ms: u64) -> Result<RestorePoint, ArchiveError> {
        let chain = self.archived_chain(id, at_ms).await?;
        let folder = Folder::from(&*chain);
        let read = async { self.store.at(self.store.manifest(&folder.manifest(None)).await?, at_ms).await };
        match (read.await, &chain.failure) {
            // A broken backup chain lacks its last changes even if its files are intact, so report why it broke instead
            // of reporting damaged files.
            (Err(error), Some(reason)) if error.is_damage() => {
                Err(ArchiveError::Lost(format!("the archive does not cover that time, because {reason}")))
            }
            (read, _) => self.break_if_damaged(id, read).await,
        }
    }

    /// Returns `outcome` unchanged. If `outcome` reports damaged files, first marks the backup chain as broken, so that
    /// the catalog stops offering times that cannot be restored.
    pub async fn break_if_damaged<T>(
        &self,
        chain: (TableId, ChainId),
        outcome: Result<T, ArchiveError>,
    ) -> Result<T, ArchiveError> {
        if let Err(error) = &outcome
            && error.is_damage()
        {
            // Before treating files as damaged, check that the archive itself is available: its directory may just be
            // unmounted.
            self.check().await?;
            self.change_chain(chain, ChainChange::Damaged { reason: error.to_string() }).await?;
        }
        outcome
    }
}
