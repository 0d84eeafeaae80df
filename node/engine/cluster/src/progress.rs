//! Tracks unfinished background work, and detects work that has stalled (`docs/operations/configuration.md`, "Stalled
//! work").
//!
//! The monitor in `stator_jobs` lists the work items for which this node is responsible, each with a value (its
//! position) that changes when the work advances. An item is stalled when its position has not changed for
//! [`WorkKind::stall_limit`]. That time is measured on the node's monotonic clock, from when this node first saw the
//! item.

mod kind;
#[cfg(test)]
mod tests;

pub use kind::{CONCURRENT_EXPORTS_MAX, CONCURRENT_RESTORES_MAX, WorkKind};

use parking_lot::Mutex;
use stator_catalog::JobId;
use stator_item::PartitionId;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

/// Maximum number of samples of a log's end position that are kept per work item, to estimate the age of its oldest
/// unprocessed record. At the limit, every second sample is dropped.
const LOG_SAMPLES_MAX: usize = 32;

/// Identifies an item of work on one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WorkId {
    pub kind: WorkKind,
    /// `None` if the work does not belong to one partition.
    pub partition: Option<PartitionId>,
    /// Distinguishes work items of the same kind, for example by the id of an index.
    pub unit: u128,
}

impl WorkId {
    pub fn new(kind: WorkKind, unit: u128) -> WorkId {
        WorkId { kind, partition: None, unit }
    }

    pub fn in_partition(kind: WorkKind, partition: PartitionId, unit: u128) -> WorkId {
        WorkId { kind, partition: Some(partition), unit }
    }

    pub fn of_job(kind: WorkKind, job: JobId) -> WorkId {
        WorkId::new(kind, (u128::from(job.created_ms) << 32) | u128::from(job.number))
    }
}

/// The state of a background work item, ordered by how much operator attention it needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum WorkState {
    /// A user has disabled the work.
    Paused,
    /// The work is waiting for a scheduled retry or for other work. It counts as stalled in only two cases: no node
    /// runs the work that it depends on ([`PendingWork::depends_on`]), or its idle time ([`PendingWork::idle_for`])
    /// exceeds the stall limit.
    Waiting,
    Running,
    Stalled,
}

/// How the age of a background work item is determined.
#[derive(Clone, Copy, Debug)]
enum AgeSource {
    FirstSeen,
    /// The work is a log that ends at `last` and is processed up to `processed`. Its age is that of the first
    /// unprocessed record.
    Log {
        processed: u64,
        last: u64,
    },
    Known(Duration),
}

/// The state of one unfinished background work item at the time of a check.
#[derive(Clone, Debug)]
pub struct PendingWork {
    id: WorkId,
    name: String,
    position: u64,
    state: WorkState,
    age: AgeSource,
    idle_min: Duration,
    dependencies: &'static [WorkKind],
    is_unreadable: bool,
}

impl PendingWork {
    /// Creates a running work item. `name` is shown to operators, such as "backfill of index orders/by-date". It is
    /// also a metric label value, so it must not contain quotes. Items with the same kind and name are reported as one.
    pub fn new(id: WorkId, name: String) -> PendingWork {
        PendingWork {
            id,
            name,
            position: 0,
            state: WorkState::Running,
            age: AgeSource::FirstSeen,
            idle_min: Duration::ZERO,
            dependencies: &[],
            is_unreadable: false,
        }
    }

    /// Creates a placeholder for a work item whose state could not be read. Its last known state, if any, stays in
    /// effect.
    pub fn unreadable(id: WorkId) -> PendingWork {
        PendingWork { is_unreadable: true, ..PendingWork::new(id, String::new()) }
    }

    /// Sets a value that tracks the work's progress. The value must change exactly when the work advances.
    pub fn at(self, position: impl Hash) -> PendingWork {
        let mut hasher = DefaultHasher::new();
        position.hash(&mut hasher);
        PendingWork { position: hasher.finish(), ..self }
    }

    /// Sets the position of a log consumer that has processed the log up to `processed`, while the log ends at `last`.
    pub fn in_log(self, processed: u64, last: u64) -> PendingWork {
        PendingWork { position: processed, age: AgeSource::Log { processed, last }, ..self }
    }

    /// Sets the age of work that has its own timestamp. The age is only displayed, and never makes the work count as
    /// stalled.
    pub fn with_age(self, age: Duration) -> PendingWork {
        PendingWork { age: AgeSource::Known(age), ..self }
    }

    /// Reports that the work's own state shows no progress for at least `idle_min`. This applies even if the value that
    /// tracks its progress changes. `idle_min` is used to detect stalled work, so it must not be measured with the wall
    /// clock.
    pub fn idle_for(self, idle_min: Duration) -> PendingWork {
        PendingWork { idle_min, ..self }
    }

    pub fn waiting_if(self, is_waiting: bool) -> PendingWork {
        if is_waiting { PendingWork { state: WorkState::Waiting, ..self } } else { self }
    }

    /// Declares the kinds of background work that this work item waits for. Time spent waiting counts towards a stall
    /// only while no node runs any of these kinds. With an empty list, waiting never counts.
    pub fn depends_on(self, dependencies: &'static [WorkKind]) -> PendingWork {
        PendingWork { dependencies, ..self }
    }

    fn is_waiting_for_work(&self) -> bool {
        self.state == WorkState::Waiting && !self.dependencies.is_empty()
    }

    pub fn paused_if(self, is_paused: bool) -> PendingWork {
        if is_paused { PendingWork { state: WorkState::Paused, ..self } } else { self }
    }
}

/// A summary of all work items with the same kind and name. Each field holds the worst value among those items.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WorkReport {
    pub kind: WorkKind,
    pub name: String,
    pub state: WorkState,
    /// The age of the oldest unfinished part of the work.
    pub age: Duration,
    /// The time since the work last advanced.
    pub idle: Duration,
}

/// The observation history of one work item. Times are on the node's monotonic clock.
struct TrackedWork {
    work: PendingWork,
    first_seen: Duration,
    advanced_at: Duration,
    has_started: bool,
    /// Whether [`Progress::advance`] was called since this work item was last checked.
    has_heartbeat: bool,
    /// Samples of the log's end position, each with the time at which it was first seen. A sample is kept until the
    /// consumer reaches that position.
    log_samples: VecDeque<(u64, Duration)>,
}

impl TrackedWork {
    fn new(work: PendingWork, now: Duration) -> TrackedWork {
        let log_samples = VecDeque::new();
        TrackedWork { work, first_seen: now, advanced_at: now, has_started: false, has_heartbeat: false, log_samples }
    }

    /// Records a new observation of the work item, and returns whether the item has advanced.
    fn observe(&mut self, work: PendingWork, idle_kinds: &BTreeSet<WorkKind>, now: Duration) -> bool {
        let has_advanced = std::mem::take(&mut self.has_heartbeat) || work.position != self.work.position;
        let should_advance = work.state == WorkState::Running
            || (work.is_waiting_for_work() && work.dependencies.iter().all(|kind| idle_kinds.contains(kind)));
        self.has_started |= has_advanced;
        if has_advanced || !should_advance {
            self.advanced_at = now;
        }
        if let AgeSource::Log { processed, last } = work.age {
            self.sample_log(processed, last, now);
        }
        self.work = work;
        has_advanced
    }

    fn sample_log(&mut self, processed: u64, last: u64, now: Duration) {
        self.log_samples.retain(|(end, _)| *end > processed);
        if self.log_samples.len() >= LOG_SAMPLES_MAX {
            self.log_samples = self.log_samples.iter().copied().step_by(2).collect();
        }
        if self.log_samples.back().is_none_or(|(end, _)| *end < last) {
            self.log_samples.push_back((last, now));
        }
    }

    fn report(&self, now: Duration) -> WorkReport {
        let (kind, idle) = (self.work.id.kind, now.saturating_sub(self.advanced_at).max(self.work.idle_min));
        let age = match self.work.age {
            AgeSource::FirstSeen => now.saturating_sub(self.first_seen),
            AgeSource::Log { .. } => now.saturating_sub(self.log_samples.front().map_or(now, |(_, seen)| *seen)),
            AgeSource::Known(age) => age,
        };
        let state = if idle > kind.stall_limit() { WorkState::Stalled } else { self.work.state };
        WorkReport { kind, name: self.work.name.clone(), state, age, idle }
    }
}

/// The unfinished background work of one node.
#[derive(Default)]
pub struct Progress {
    tracked: Mutex<BTreeMap<WorkId, TrackedWork>>,
    reports: Mutex<Vec<WorkReport>>,
    idle_kinds: Mutex<BTreeSet<WorkKind>>,
}

impl Progress {
    /// Replaces the list of unfinished work. `now` is on the node's monotonic clock.
    pub fn update(&self, pending: Vec<PendingWork>, now: Duration) {
        let idle_kinds = self.idle_kinds.lock().clone();
        let mut tracked = self.tracked.lock();
        let mut before = std::mem::take(&mut *tracked);
        let mut healthy_kinds = BTreeSet::new();
        let mut waiting: BTreeMap<WorkKind, usize> = BTreeMap::new();
        for mut work in pending {
            let id = work.id;
            if work.is_unreadable {
                let Some(known) = before.get(&id) else { continue };
                work = known.work.clone();
            }
            if work.state == WorkState::Waiting {
                *waiting.entry(id.kind).or_default() += 1;
            }
            let mut item = before.remove(&id).unwrap_or_else(|| TrackedWork::new(work.clone(), now));
            if item.observe(work, &idle_kinds, now) {
                healthy_kinds.insert(id.kind);
            }
            tracked.insert(id, item);
        }
        // A work item that is no longer listed has finished, which counts as progress for that kind of work.
        healthy_kinds.extend(before.keys().map(|id| id.kind));
        healthy_kinds.extend(waiting.into_iter().filter_map(|(kind, count)| kind.is_blocked_by(count).then_some(kind)));
        for (id, item) in tracked.iter_mut() {
            if id.kind.is_queued() && !item.has_started && healthy_kinds.contains(&id.kind) {
                item.advanced_at = now;
            }
        }
        *self.reports.lock() = merge(tracked.values().map(|item| item.report(now)));
    }

    /// Records that a work item has advanced, although the value that tracks its progress is unchanged. Does nothing if
    /// the item is not tracked yet.
    pub fn advance(&self, id: WorkId) {
        if let Some(item) = self.tracked.lock().get_mut(&id) {
            item.has_heartbeat = true;
        }
    }

    /// Returns whether any local work item depends on background work that may run on other nodes. If so, call
    /// [`Progress::set_idle_kinds`].
    pub fn is_waiting_for_work(&self) -> bool {
        self.tracked.lock().values().any(|item| item.work.is_waiting_for_work())
    }

    /// Sets the kinds of work that no node of the cluster is running. Pass an empty set if that is not known.
    pub fn set_idle_kinds(&self, kinds: BTreeSet<WorkKind>) {
        *self.idle_kinds.lock() = kinds;
    }

    /// Returns the unfinished work as of the last update: stalled work first, and the oldest first within each state.
    pub fn reports(&self) -> Vec<WorkReport> {
        self.reports.lock().clone()
    }
}

/// Combines reports of the same kind and name, and sorts them as [`Progress::reports`] does.
pub fn merge(reports: impl IntoIterator<Item = WorkReport>) -> Vec<WorkReport> {
    let mut by_name: BTreeMap<(WorkKind, String), WorkReport> = BTreeMap::new();
    for report in reports {
        let (state, age, idle) = (report.state, report.age, report.idle);
        let worst = by_name.entry((report.kind, report.name.clone())).or_insert(report);
        (worst.state, worst.age, worst.idle) = (worst.state.max(state), worst.age.max(age), worst.idle.max(idle));
    }
    let mut merged: Vec<WorkReport> = by_name.into_values().collect();
    merged.sort_by_key(|report| Reverse((report.state, report.age)));
    merged
}
