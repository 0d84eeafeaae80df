//! A node's way to the archive of its cluster: it cuts tables, and finds the files of a moment.

use crate::{ArchiveError, Point, Settings, Store, fork::ComparedChains, lease::LeaseObserver, metrics::Metrics};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_archive::{Folder, Keyring};
use stator_catalog::{
    Outcome,
    archive::{ArchiveChange, ChainChange, ChainId, Moment, SAFEGUARDS_FORMAT},
};
use stator_cluster::{Deadline, Door, Node, Tables};
use stator_environment::{Buckets, Environment, ObjectError, Objects};
use stator_item::TableId;
use stator_mutants::{Mutant, first_only};
use stator_partition::{
    Ask,
    archive::{ChainCursor, Cut, ShowArchive},
};
use std::{sync::Arc, time::Duration};

/// How long one command to all partitions, or one change of the catalog, may take.
const STEP_MAX: Duration = Duration::from_secs(5);
/// How long to wait between two looks at whether partitions are done: at first, and at most.
const LOOK_LEAST: Duration = Duration::from_millis(10);
const LOOK_MOST: Duration = Duration::from_secs(1);
/// For how long to look before the caller is told to come again.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Opens an archive that the operator names for one restore: a folder, or `s3://bucket/prefix`.
pub type OtherArchives = Arc<dyn Fn(&str) -> Result<Arc<dyn Objects>, ObjectError> + Send + Sync>;

/// What a node is given for its archive.
pub struct ArchiveParts {
    pub objects: Arc<dyn Objects>,
    /// Nobody has chosen the place, so it is one that only this node has.
    pub is_default: bool,
    pub keys: Keyring,
    pub others: OtherArchives,
    pub buckets: Arc<dyn Buckets>,
    pub settings: Settings,
}

pub struct Archive {
    pub store: Store,
    /// Where clients export to and import from.
    pub buckets: Arc<dyn Buckets>,
    pub settings: Settings,
    pub is_default: bool,
    others: OtherArchives,
    pub(crate) environment: Environment,
    pub(crate) door: Arc<dyn Door>,
    pub(crate) tables: Arc<dyn Tables>,
    /// The random id by which the lease lists this process.
    pub(crate) session: u64,
    pub(crate) lease: Mutex<LeaseObserver>,
    pub(crate) compared: Mutex<ComparedChains>,
    /// The last failure, and when it was on the elapsed clock.
    failure: Mutex<Option<(ArchiveError, Duration)>>,
}

impl Archive {
    pub fn new(node: &Arc<Node>, parts: ArchiveParts, registry: &mut Registry) -> Arc<Archive> {
        let ArchiveParts { objects, is_default, keys, others, buckets, settings } = parts;
        let environment = node.environment().clone();
        let store =
            Store { metrics: Metrics::new(registry), ..Store::new(objects, Arc::new(keys), environment.clone()) };
        let (door, tables, failure) = (node.door(), node.clone(), Mutex::default());
        let (session, lease) = (environment.random.next_u64(), Mutex::default());
        Arc::new(Archive {
            store,
            buckets,
            settings,
            is_default,
            others,
            environment,
            door,
            tables,
            session,
            lease,
            compared: Mutex::default(),
            failure,
        })
    }

    /// The store at another place, with this node's keys; `None`: the cluster's own.
    pub fn store_at(&self, location: Option<&str>) -> Result<Store, ArchiveError> {
        let objects = location.map_or_else(|| Ok(self.store.objects.clone()), |location| (self.others)(location))?;
        Ok(Store { objects, ..self.store.clone() })
    }

    /// Tells log, metrics and `stator status` of a failed attempt, if it is the archive's fault.
    pub fn note(&self, error: &ArchiveError) {
        if error.is_of_archive() {
            tracing::warn!(archive = self.store.objects.location(), %error, "the archive fails");
            self.store.metrics.failures.inc();
            *self.failure.lock() = Some((error.clone(), self.environment.clock.elapsed()));
        }
    }

    /// The last failure that was noted on this node, and how long ago.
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
        Deadline(self.environment.clock.elapsed() + STEP_MAX)
    }

    /// The answers of all partitions of a table or index, in the order of their tokens.
    pub async fn ask_all<A: Ask + Clone>(&self, table: TableId, command: &A) -> Result<Vec<A::Answer>, ArchiveError> {
        let outcomes = self.door.ask_all((&self.tables.catalog(), table), command, self.deadline()).await;
        if outcomes.is_empty() {
            return Err(stator_partition::Refusal::NoSuchTable.into());
        }
        Ok(outcomes.into_iter().collect::<Result<_, _>>()?)
    }

    /// A moment that has every write which was acknowledged before the call, and none that is begun after it.
    pub async fn cut_now(&self, table: TableId) -> Result<Moment, ArchiveError> {
        let now_ms = self.environment.clock.wall_ms();
        let sum = |sum: Moment, one: Moment| Moment {
            at_ms: sum.at_ms.max(one.at_ms),
            items: sum.items + one.items,
            bytes: sum.bytes + one.bytes,
        };
        let moment = self.ask_all(table, &Cut { at_ms: now_ms }).await?.into_iter().fold(Moment::default(), sum);
        // Some partition's timestamps were ahead of this node's clock.
        if moment.at_ms > now_ms {
            self.ask_all(table, &Cut { at_ms: moment.at_ms }).await?;
        }
        Ok(moment)
    }

    /// Looks again and again until `look` finds something. [`ArchiveError::NotYet`] with `what` after a while.
    pub(crate) async fn wait_for<T, F: Future<Output = Result<Option<T>, ArchiveError>>>(
        &self,
        what: &'static str,
        look: impl Fn() -> F,
    ) -> Result<T, ArchiveError> {
        let (mut wait, until) = (LOOK_LEAST, self.environment.clock.elapsed() + WAIT_MAX);
        while self.environment.clock.elapsed() < until {
            if let Some(found) = look().await? {
                return Ok(found);
            }
            self.environment.sleep(wait).await;
            wait = (wait * 3 / 2).min(LOOK_MOST);
        }
        Err(ArchiveError::NotYet(what))
    }

    /// Waits until every partition has stored its copy for an open chain, and all up to a cut. Returns how far each has come.
    pub async fn stored(
        &self,
        (table, chain): (TableId, ChainId),
        at_ms: u64,
    ) -> Result<Vec<ChainCursor>, ArchiveError> {
        let look = || async move {
            let statuses = self.ask_all(table, &ShowArchive).await?;
            let cursors: Option<Vec<_>> = statuses.into_iter().map(|mut status| status.chains.remove(&chain)).collect();
            let cursors = cursors.ok_or(ArchiveError::NotYet("the chain has just ended"))?;
            let is_stored = |cursor: &ChainCursor| cursor.copied_at().is_some() && cursor.log.settled_ms >= at_ms;
            Ok(first_only(&cursors, Mutant::RestoreByOnePartition).iter().all(is_stored).then_some(cursors))
        };
        self.wait_for("the table's items and changes are being stored", look).await
    }

    /// The files that have a moment of a chain. One that goes on is cut there first; if its files prove damaged, another one begins.
    pub async fn point(&self, id @ (table, chain): (TableId, ChainId), at_ms: u64) -> Result<Point, ArchiveError> {
        let known = || self.tables.catalog().archive.chain(table, chain).cloned();
        if known().is_some_and(|chain| chain.is_written()) {
            self.ask_all(table, &Cut { at_ms }).await?;
            self.stored(id, at_ms).await?;
        }
        let chain = known().ok_or_else(|| ArchiveError::Lost(format!("chain {chain} was deleted")))?;
        if !chain.is_copied() {
            let lost = |reason| ArchiveError::Lost(format!("the table was never copied whole, as {reason}"));
            return Err(chain.failure.as_ref().map_or(ArchiveError::NotYet("the table is being copied"), lost));
        }
        self.check().await?;
        self.check_own_history(&chain).await?;
        let folder = Folder::from(&*chain);
        let read = async { self.store.at(self.store.manifest(&folder.manifest(None)).await?, at_ms).await };
        match (read.await, &chain.failure) {
            // A broken chain lacks its last moments though its files may be sound. Why it broke is what the operator needs to know.
            (Err(error), Some(reason)) if error.is_damage() => {
                Err(ArchiveError::Lost(format!("the archive does not have that moment, as {reason}")))
            }
            (read, _) => self.break_if_damaged(id, read).await,
        }
    }

    /// Passes an outcome on. If it says that files of a chain are damaged, the chain is broken first: it would promise what it has not.
    pub async fn break_if_damaged<T>(
        &self,
        chain: (TableId, ChainId),
        outcome: Result<T, ArchiveError>,
    ) -> Result<T, ArchiveError> {
        if let Err(error) = &outcome
            && error.is_damage()
        {
            // The whole archive may be away for a moment, like a folder that is not mounted.
            self.check().await?;
            let reason = error.to_string();
            let is_known = self.tables.catalog().format() >= SAFEGUARDS_FORMAT;
            let change = if is_known { ChainChange::Damaged { reason } } else { ChainChange::Break { reason } };
            self.change_chain(chain, change).await?;
        }
        outcome
    }
}
