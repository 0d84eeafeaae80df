//! Data shared by the tasks of one replica: its applied state, and notices of applied entries.
//!
//! Guarantees: the state and the rows change together under the state lock, so a task that holds the read lock sees
//! both at the same applied position. Only the Raft state machine modifies them.

use crate::{
    claims::{Claim, ItemRange, StoredReplica, state_ranges},
    damaged,
    disk_reads::DiskReads,
    effects_memory::EffectsMemory,
    messages::MessageState,
    metering::Metering,
    metrics::Metrics,
    region_clocks::RegionClocks,
    replica::ReplicaDeps,
    request::Request,
    request_tokens::RequestTokens,
    resize::Retirement,
    rows::{self, ViewedRows},
    settings::Settings,
    vector_codes::ReplicaCodes,
    watchers::Watchers,
};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use stator_catalog::{PartitionDescription, SystemTable, TableDescription};
use stator_changelog::SequenceNumber;
use stator_commands::EntryNumber;
use stator_consensus::{Applied, LogPosition};
use stator_environment::{DiskError, Environment, Family, KeyRange, Rows};
use stator_item::{PartitionId, RegionId, ReplicaId, TableId};
use stator_partition::{Attempt, PartitionState, keys};
use stator_rows::ReadError;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};
use tokio::sync::watch;

/// Notifies the leader task that an entry was applied on this replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppliedNotice {
    /// The Raft term in which the leader created the log entry, which may differ from the term in which it was
    /// committed.
    pub term: u64,
    pub number: EntryNumber,
    pub had_effect: bool,
}

/// The log position up to which the replica has applied entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Progress {
    pub position: Option<LogPosition>,
    /// The term of the last applied entry. A leader evaluates commands and serves strong reads only once this is its
    /// own term.
    pub term: u64,
}

/// The latest sequence number of a partition's change log, and the indexes and regions that consume that log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChangeFeedStatus {
    pub indexes: Vec<TableId>,
    /// The regions that receive the partition's changes, each with the id of the latest full copy of the items to that
    /// region.
    pub regions: Vec<(RegionId, u64)>,
    /// The sequence number of the last change, or 0 if the change log has no consumers.
    pub last_change: SequenceNumber,
    /// The Unix time in milliseconds of the latest backup barrier, a command that marks a consistent point in
    /// time for backups.
    pub barrier_ms: u64,
    /// Whether the partition was split or merged, so that its change log gets no more records.
    pub is_retired: bool,
    /// Whether the replica was closed, so that no further updates will come.
    pub closed: bool,
}

pub(crate) struct Shared {
    pub partition: PartitionId,
    pub replica: ReplicaId,
    pub rows: Arc<dyn Rows>,
    pub environment: Environment,
    pub settings: Settings,
    pub metrics: Arc<Metrics>,
    pub metering: Metering,
    pub region_clocks: Arc<RegionClocks>,
    description: PartitionDescription,
    pub state: RwLock<PartitionState>,
    pub progress: watch::Sender<Progress>,
    pub feed_status: watch::Sender<ChangeFeedStatus>,
    pub due: DueTimes,
    pub waiting_reads: WaitingReads,
    /// The caches that receive invalidations while this replica leads.
    pub watchers: Watchers,
    apply_results: ApplyResults,
    health: Health,
    pub request_tokens: RequestTokens,
    pub effects_memory: Arc<EffectsMemory>,
    pub retirement: Retirement,
}

/// Lower bounds of the times at which the partition has work. They save leaders from repeatedly scanning thousands of
/// idle partitions.
#[derive(Default)]
pub(crate) struct DueTimes {
    /// No item of the partition expires before this Unix time in seconds, or 0 if unknown.
    pub no_expiry_before_s: Arc<AtomicU64>,
    pub messages: MessageState,
}

/// The reads that cannot be answered at once.
pub(crate) struct WaitingReads {
    /// The node's queues of reads that missed the block cache.
    pub for_disk: DiskReads,
    /// The number of this replica's stream reads that are waiting for a record.
    pub for_records: AtomicUsize,
}

/// Data that applying log entries produces besides the partition's state.
#[derive(Default)]
struct ApplyResults {
    /// The encoded Raft membership as of the last applied entry.
    membership: Mutex<Bytes>,
    /// Notifications of applied log entries that the leader task has not processed yet.
    notices: Mutex<Vec<AppliedNotice>>,
    vector_codes: ReplicaCodes,
}

/// The conditions under which the replica serves no requests.
struct Health {
    /// Set to the reason when rows can no longer be read, which stops the node.
    failure: Arc<watch::Sender<Option<String>>>,
    /// Set while a snapshot is being installed or is only partly installed. The replica then serves no requests.
    installing: AtomicBool,
    /// Set after a disk error, because the in-memory state may no longer match the rows and must not be served.
    broken: AtomicBool,
    /// Set when the replica is closed, before its rows may be deleted. Readers check this flag after reading.
    closed: AtomicBool,
}

impl Shared {
    /// Loads the stored state of the partition, or starts with an empty state.
    pub fn open(
        description: PartitionDescription,
        replica: ReplicaId,
        deps: &ReplicaDeps,
    ) -> Result<Shared, DiskError> {
        let claim = Claim::Active(ItemRange::of(&description));
        Shared::open_with(description, replica, deps, claim)
    }

    /// Like `open`, but a replica without stored state gets `new_claim`.
    pub fn open_with(
        description: PartitionDescription,
        replica: ReplicaId,
        deps: &ReplicaDeps,
        new_claim: Claim,
    ) -> Result<Shared, DiskError> {
        let claim =
            StoredReplica::read(&*deps.rows, description.id, new_claim)?.map_or(new_claim, |stored| stored.claim);
        deps.claims.insert(description.id, StoredReplica { id: Some(replica), claim });
        let fresh = PartitionState::new(description.id, description.table, description.span);
        let shared = Shared {
            partition: description.id,
            replica,
            rows: deps.rows.clone(),
            environment: deps.environment.clone(),
            settings: deps.settings.clone(),
            metrics: deps.metrics.clone(),
            metering: Metering::new(deps.meters.clone(), description.id, description.table),
            region_clocks: deps.region_clocks.clone(),
            description,
            state: RwLock::new(fresh),
            progress: watch::Sender::new(Progress::default()),
            feed_status: watch::Sender::new(ChangeFeedStatus::default()),
            due: DueTimes::default(),
            waiting_reads: WaitingReads { for_disk: deps.disk_reads.clone(), for_records: AtomicUsize::new(0) },
            watchers: Watchers::default(),
            apply_results: ApplyResults::default(),
            health: Health {
                failure: deps.failure.clone(),
                installing: AtomicBool::new(false),
                broken: AtomicBool::new(false),
                closed: AtomicBool::new(false),
            },
            request_tokens: RequestTokens::default(),
            effects_memory: deps.effects_memory.clone(),
            retirement: Retirement::new(deps.claims.clone()),
        };
        shared.reload()?;
        Ok(shared)
    }

    /// Returns the partition's description from when the replica was opened.
    pub fn description(&self) -> &PartitionDescription {
        &self.description
    }

    pub fn vector_codes(&self) -> &ReplicaCodes {
        &self.apply_results.vector_codes
    }

    /// Loads the in-memory state from the stored rows, after a restart or a snapshot installation.
    pub fn reload(&self) -> Result<(), DiskError> {
        let is_partly_installed = self.rows.get(Family::State, &keys::installing_key(self.partition))?.is_some();
        if is_partly_installed {
            self.set_installing();
            return Ok(());
        }
        let view = ViewedRows(self.rows.view()?);
        let loaded = PartitionState::load(self.partition, &view).map_err(damaged)?;
        let applied = match self.rows.get(Family::State, &keys::applied_key(self.partition))? {
            Some(stored) => crate::state_machine::decode_applied(&stored)?,
            None => Applied::default(),
        };
        let mut state = self.state.write();
        if let Some(loaded) = loaded {
            *state = loaded;
        }
        self.due.no_expiry_before_s.store(0, Ordering::Release);
        self.due.messages.reset();
        self.vector_codes().clear();
        self.retirement.follow(&state);
        self.publish_feed_status(&state);
        self.request_tokens.set(state.has_requests());
        self.request_tokens.hold_all(self.environment.clock.elapsed());
        self.set_applied(applied);
        self.health.installing.store(false, Ordering::Release);
        Ok(())
    }

    pub fn applied(&self) -> Applied {
        // A replica with a partly installed snapshot has no state. The leader will send another snapshot.
        if self.is_installing() {
            return Applied::default();
        }
        Applied { position: self.progress.borrow().position, membership: self.apply_results.membership.lock().clone() }
    }

    pub fn set_applied(&self, applied: Applied) {
        *self.apply_results.membership.lock() = applied.membership;
        let term = applied.position.map_or(0, |position| position.term);
        self.progress.send_replace(Progress { position: applied.position, term });
    }

    /// Notifies the change log's consumers if its latest sequence number, or the set of indexes and regions that
    /// consume it, has changed.
    pub fn publish_feed_status(&self, state: &PartitionState) {
        self.feed_status.send_if_modified(|status| {
            let is_read = state.feeds().next().is_some()
                || state.has_streams()
                || state.regions().next().is_some()
                || stator_partition::destination::of(state).cursor.is_some()
                || !state.archive().chains.is_empty();
            let last_change = if is_read { state.last_change() } else { SequenceNumber(0) };
            let same = status.last_change == last_change
                && status.is_retired == self.retirement.is_retired()
                && status.barrier_ms == state.archive().barrier_ms
                && status.indexes.iter().copied().eq(state.feeds())
                && status.regions.iter().copied().eq(state.regions());
            if !same {
                status.last_change = last_change;
                status.is_retired = self.retirement.is_retired();
                status.barrier_ms = state.archive().barrier_ms;
                status.indexes = state.feeds().collect();
                status.regions = state.regions().collect();
            }
            !same
        });
    }

    /// Returns the applied table description if the table's capacity is enforced. System tables are never throttled.
    pub fn enforced_table(&self) -> Option<Arc<TableDescription>> {
        let table = if self.metering.enforces() { self.state.read().description().cloned() } else { None };
        table.filter(|table| !SystemTable::is_name(&table.name))
    }

    /// Returns whether a read, even an eventually consistent one, must go to the leader so that its capacity is charged
    /// there. Retries are exempt, because the leader did not answer the first attempt.
    pub fn requires_leader(&self, request: &Request) -> bool {
        self.metering.enforces() && request.attempt == Attempt::First && request.command.capacity_kind().is_some()
    }

    /// Returns whether a valid leader lease is enough for a strong read. Call this after reading the lease.
    pub fn may_use_lease(&self) -> bool {
        self.settings.lease_reads
            && (!self.retirement.is_retiring() || stator_mutants::is(stator_mutants::Mutant::KeepLeaseWhileRetiring))
    }

    pub fn is_installing(&self) -> bool {
        self.health.installing.load(Ordering::Acquire)
    }

    pub fn set_installing(&self) {
        self.health.installing.store(true, Ordering::Release);
    }

    /// Handles a disk read error: the replica stops serving requests, and the node shuts down. A damaged file fails
    /// only this read. The rows have recorded it, and the node repairs it.
    pub fn fail(&self, error: &(dyn std::error::Error + 'static)) {
        let cause = if let Some(ReadError::Rows(source)) = error.downcast_ref() { &**source } else { error };
        if let Some(DiskError::DamagedFile(_)) = cause.downcast_ref() {
            return tracing::warn!(partition = %self.partition, %error, "a read needs a damaged file");
        }
        if !self.health.broken.swap(true, Ordering::AcqRel) {
            tracing::error!(
                partition = %self.partition,
                %error,
                "the partition's rows cannot be read; the node must stop"
            );
        }
        self.health
            .failure
            .send_replace(Some(format!("the rows of partition {} cannot be read: {error}", self.partition)));
    }

    pub fn set_broken(&self) {
        self.health.broken.store(true, Ordering::Release);
    }

    pub fn set_closed(&self) {
        self.health.closed.store(!stator_mutants::is(stator_mutants::Mutant::ReadDroppedRows), Ordering::SeqCst);
    }

    pub fn is_closed(&self) -> bool {
        self.health.closed.load(Ordering::SeqCst)
    }

    /// Returns the reason why the replica's state cannot be used now, or `None` if it is usable.
    pub fn unusable(&self) -> Option<&'static str> {
        if self.health.broken.load(Ordering::Acquire) {
            Some("the replica's disk has failed")
        } else if self.is_closed() {
            Some("the replica is closed")
        } else if self.is_installing() {
            Some("the replica is installing a snapshot")
        } else {
            None
        }
    }

    /// Queues notices of applied entries for the leader task. The queue is bounded by the number of entries in flight,
    /// and is empty on a follower.
    pub fn notify(&self, applied: Vec<AppliedNotice>, is_leading: bool) {
        let mut notices = self.apply_results.notices.lock();
        if is_leading {
            notices.extend(applied);
        } else {
            notices.clear();
        }
    }

    pub fn take_notices(&self) -> Vec<AppliedNotice> {
        std::mem::take(&mut *self.apply_results.notices.lock())
    }

    /// Returns the key ranges that make up a snapshot.
    pub fn snapshot_ranges(&self, state: &PartitionState) -> Vec<(Family, KeyRange)> {
        let items = state.items_bounds();
        let items = items.iter().map(|bounds| (Family::Items, rows::range(bounds)));
        items.chain(state_ranges(self.partition)).collect()
    }

    /// Returns the item rows that this replica may write and delete.
    pub fn claimed_items(&self) -> Option<ItemRange> {
        self.retirement.claims.of(self.partition).active()
    }

    /// Returns all key ranges that a snapshot replaces, even if the table description is unknown.
    pub fn every_range(&self) -> Vec<(Family, KeyRange)> {
        self.claimed_items().into_iter().flat_map(ItemRange::key_ranges).chain(state_ranges(self.partition)).collect()
    }
}

#[cfg(test)]
mod tests;
