//! Shared by the tasks of one replica: its applied state, and notices of applied entries.
//!
//! Guarantees: the state and the rows change together under the state's lock. So a task that holds the lock for reading sees both at the
//! same applied position. Only [`machine`](crate::machine) writes here.

use crate::{
    effects_memory::EffectsMemory, metering::Metering, metrics::Metrics, region_clocks::RegionClocks, replica::Parts,
    request::Request, request_tokens::RequestTokens, rows, rows::ViewedRows, settings::Settings,
    snapshot::state_ranges, watchers::Watchers,
};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use stator_catalog::{PartitionDescription, SystemTable, TableDescription};
use stator_changelog::SequenceNumber;
use stator_consensus::{Applied, LogPosition};
use stator_environment::{DiskError, Environment, Family, KeyRange, Rows};
use stator_item::{PartitionId, RegionId, ReplicaId, TableId};
use stator_partition::{
    Attempt, PartitionState,
    effects::EntryNumber,
    keys,
    rows::{ReadError, every_items_bounds},
};
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};
use tokio::sync::{Notify, watch};

/// Says that an entry was applied here.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Notice {
    /// The term it was evaluated in, and the number it would have.
    pub term: u64,
    pub number: EntryNumber,
    pub had_effect: bool,
}

/// The position of the replica's state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Progress {
    pub position: Option<LogPosition>,
    /// The term of the last entry; a leader evaluates and answers strong reads only once it is its own.
    pub term: u64,
}

/// The indexes and other regions that a partition feeds, and how far its change log has come.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Feeding {
    pub indexes: Vec<TableId>,
    /// Each with the number of its last copy.
    pub regions: Vec<(RegionId, u64)>,
    /// 0 where nobody reads it.
    pub last_change: SequenceNumber,
    /// The time of the latest cut for the archive, in milliseconds since 1970.
    pub cut_ms: u64,
    /// The replica was closed: no further news will come.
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
    pub flushes: Arc<Notify>,
    description: PartitionDescription,
    pub state: RwLock<PartitionState>,
    pub progress: watch::Sender<Progress>,
    pub feeding: watch::Sender<Feeding>,
    /// No item expires here before this second since 1970; 0 if that is not known. Without it a leader would read rows of thousands of idle
    /// partitions again and again.
    pub no_expiry_before_s: Arc<AtomicU64>,
    /// Reads of streams that wait for a record.
    pub waiting_reads: AtomicUsize,
    /// Caches that are told of writes, while this replica leads.
    pub watchers: Watchers,
    membership: Mutex<Bytes>,
    notices: Mutex<Vec<Notice>>,
    /// Set when the rows cannot be read any more: the node stops.
    failure: Arc<watch::Sender<Option<String>>>,
    /// A snapshot is being installed, or was only partly installed: the replica answers nothing.
    installing: AtomicBool,
    /// The rows could not be written, so the state in memory must not be served.
    broken: AtomicBool,
    /// Set before the rows may be dropped. Readers look at it after they have read.
    closed: AtomicBool,
    pub request_tokens: RequestTokens,
    pub effects_memory: Arc<EffectsMemory>,
}

impl Shared {
    /// Loads the stored state of the partition, or begins with an empty one.
    pub fn open(description: PartitionDescription, replica: ReplicaId, parts: &Parts) -> Result<Shared, DiskError> {
        let fresh = PartitionState::new(description.id, description.table, description.tokens);
        let shared = Shared {
            partition: description.id,
            replica,
            rows: parts.rows.clone(),
            environment: parts.environment.clone(),
            settings: parts.settings.clone(),
            metrics: parts.metrics.clone(),
            metering: Metering::new(parts.meters.clone(), description.id, description.table),
            region_clocks: parts.region_clocks.clone(),
            flushes: parts.flushes.clone(),
            description,
            state: RwLock::new(fresh),
            progress: watch::Sender::new(Progress::default()),
            feeding: watch::Sender::new(Feeding::default()),
            no_expiry_before_s: Arc::default(),
            waiting_reads: AtomicUsize::new(0),
            watchers: Watchers::default(),
            membership: Mutex::new(Bytes::new()),
            notices: Mutex::new(Vec::new()),
            failure: parts.failure.clone(),
            installing: AtomicBool::new(false),
            broken: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            request_tokens: RequestTokens::new(parts.request_tokens.clone()),
            effects_memory: parts.effects_memory.clone(),
        };
        shared.reload()?;
        Ok(shared)
    }

    /// The partition as the catalog had it when the replica was opened.
    pub fn description(&self) -> &PartitionDescription {
        &self.description
    }

    /// Reads the state from its rows, as after a restart or a snapshot.
    pub fn reload(&self) -> Result<(), DiskError> {
        let marked = self.rows.get(Family::State, &keys::installing_key(self.partition))?.is_some();
        if marked {
            self.set_installing();
            return Ok(());
        }
        let view = ViewedRows(self.rows.view()?);
        let loaded = PartitionState::load(self.partition, &view).map_err(damaged)?;
        let applied = match self.rows.get(Family::State, &keys::applied_key(self.partition))? {
            Some(stored) => crate::machine::decode_applied(&stored)?,
            None => Applied::default(),
        };
        let mut state = self.state.write();
        if let Some(loaded) = loaded {
            *state = loaded;
        }
        self.no_expiry_before_s.store(0, Ordering::Release);
        self.tell_feeding(&state);
        self.request_tokens.set(state.requests_count());
        self.request_tokens.hold_all(self.environment.clock.elapsed());
        self.set_applied(applied);
        self.installing.store(false, Ordering::Release);
        Ok(())
    }

    pub fn applied(&self) -> Applied {
        // A replica whose snapshot broke off has no state: the leader will send another.
        if self.is_installing() {
            return Applied::default();
        }
        Applied { position: self.progress.borrow().position, membership: self.membership.lock().clone() }
    }

    pub fn set_applied(&self, applied: Applied) {
        *self.membership.lock() = applied.membership;
        let term = applied.position.map_or(0, |position| position.term);
        self.progress.send_replace(Progress { position: applied.position, term });
    }

    /// Tells consumers about new changes, and about the indexes and regions that the partition feeds.
    pub fn tell_feeding(&self, state: &PartitionState) {
        self.feeding.send_if_modified(|told| {
            let is_read = state.is_feeding()
                || state.has_streams()
                || state.regions().next().is_some()
                || !state.archive().chains.is_empty();
            let last_change = if is_read { state.last_change() } else { SequenceNumber(0) };
            let same = told.last_change == last_change
                && told.cut_ms == state.archive().cut_ms
                && told.indexes.iter().copied().eq(state.feeds())
                && told.regions.iter().copied().eq(state.regions());
            if !same {
                told.last_change = last_change;
                told.cut_ms = state.archive().cut_ms;
                told.indexes = state.feeds().collect();
                told.regions = state.regions().collect();
            }
            !same
        });
    }

    /// The table, as applied, if its capacity is enforced. That of system tables is not.
    pub fn limiting_table(&self) -> Option<Arc<TableDescription>> {
        let table = if self.metering.enforces() { self.state.read().description().cloned() } else { None };
        table.filter(|table| !SystemTable::is_name(&table.name))
    }

    /// Whether only the leader may answer a read, even an eventual one, as it has to count the consumed capacity. Not for repeated
    /// attempts: the leader did not answer the first one.
    pub fn is_for_leader(&self, request: &Request) -> bool {
        self.metering.enforces() && request.attempt == Attempt::First && request.command.capacity_kind().is_some()
    }

    pub fn is_installing(&self) -> bool {
        self.installing.load(Ordering::Acquire)
    }

    pub fn set_installing(&self) {
        self.installing.store(true, Ordering::Release);
    }

    /// The disk cannot be read: the replica answers no more, and the node stops.
    pub fn fail(&self, error: &dyn std::error::Error) {
        if !self.broken.swap(true, Ordering::AcqRel) {
            tracing::error!(partition = %self.partition, %error, "the partition's rows cannot be read; the node must stop");
        }
        self.failure.send_replace(Some(format!("the rows of partition {} cannot be read: {error}", self.partition)));
    }

    pub fn set_broken(&self) {
        self.broken.store(true, Ordering::Release);
    }

    pub fn set_closed(&self) {
        self.closed.store(!stator_mutants::is(stator_mutants::Mutant::ReadDroppedRows), Ordering::SeqCst);
    }

    /// Why this state cannot be used now. `None`: it can.
    pub fn unusable(&self) -> Option<&'static str> {
        if self.broken.load(Ordering::Acquire) {
            Some("its disk failed")
        } else if self.closed.load(Ordering::SeqCst) {
            Some("it is closed")
        } else if self.is_installing() {
            Some("it receives a snapshot")
        } else {
            None
        }
    }

    /// Keeps notices of applied entries for the leader's task. There are at most as many as entries in flight; a follower keeps none.
    pub fn notify(&self, news: Vec<Notice>, wanted: bool) {
        let mut notices = self.notices.lock();
        if wanted {
            notices.extend(news);
        } else {
            notices.clear();
        }
    }

    pub fn take_notices(&self) -> Vec<Notice> {
        std::mem::take(&mut *self.notices.lock())
    }

    /// The ranges of rows that a snapshot consists of.
    pub fn snapshot_ranges(&self) -> Vec<(Family, KeyRange)> {
        let items = self.state.read().items_bounds();
        let items = items.iter().map(|bounds| (Family::Items, rows::range(bounds)));
        items.chain(state_ranges(self.partition)).collect()
    }

    /// Every range in which the partition can have rows, also if its table is not known.
    pub fn every_range(&self) -> Vec<(Family, KeyRange)> {
        every_range(&self.description)
    }
}

/// Every range in which a partition can have rows.
pub(crate) fn every_range(description: &PartitionDescription) -> Vec<(Family, KeyRange)> {
    let items = every_items_bounds(description.table, description.tokens);
    items.iter().map(|bounds| (Family::Items, rows::range(bounds))).chain(state_ranges(description.id)).collect()
}

/// Turns unreadable rows into an error of the disk, so that the node stops instead of continuing without them.
pub(crate) fn damaged(error: ReadError) -> DiskError {
    match error {
        ReadError::Rows(source) => match source.downcast::<DiskError>() {
            Ok(disk) => *disk,
            Err(other) => DiskError::Damaged(other.to_string()),
        },
        other => DiskError::Damaged(other.to_string()),
    }
}

#[cfg(test)]
mod tests;
