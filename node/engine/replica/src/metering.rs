//! Counts the capacity that clients consume on this node, and throttles requests that exceed their table's capacity.
//!
//! Each leader throttles its own partition. It admits a command before executing it, and charges it once the cost is
//! known. A write is charged after evaluation and before its effects are packed. So a throttled write has no effect,
//! and at most one command exceeds the capacity. Reads are charged after they are executed.
//!
//! A request that spans several partitions is not charged until it can no longer be throttled. Otherwise, on every
//! retry, its first commands would use up the capacity that its last ones need. So a `Prepare` is charged at the
//! commit, and reads are admitted once (see `stator_partition::admission`).
//!
//! A retried command is always admitted, because its first attempt may have taken effect, and a throttling error
//! implies that nothing was done.

use crate::{
    load::LoadCounter,
    metrics::Metrics,
    request::{Consistency, Request},
};
use parking_lot::{Mutex, MutexGuard, RwLock};
use serde::{Deserialize, Serialize};
use stator_capacity::{
    Cost,
    throttle::{CapacityGrant, Pool, Throttle},
};
use stator_catalog::{CapacityKind, KeySpan, TableDescription};
use stator_commands::{
    Command, Refusal, Reply,
    capacity::{Limit, Throttled, Units},
    transactions::TransactionId,
};
use stator_item::{PartitionId, TableId};
use stator_partition::evaluate::Attempt;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// How a node handles requests that exceed a table's capacity.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Throttling {
    /// Counts the consumed capacity, but never throttles.
    #[default]
    Count,
    /// Throttles requests that exceed the capacity, as DynamoDB does.
    Enforce,
}

/// A request to other nodes for spare throughput capacity, because this node has used up its share for a table or
/// index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CapacityRequest {
    pub rows: TableId,
    pub pool: Pool,
    pub shortfall: CapacityGrant,
}

/// The capacity of a table or index that clients have consumed on one node since it started, in half capacity units.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ConsumedHalfUnits {
    pub read: u64,
    pub write: u64,
}

/// The usage of a table or index on one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TableUsage {
    /// The commands that consumed capacity. The entries that a write changes in a global index are not commands.
    pub requests: u64,
    pub consumed: ConsumedHalfUnits,
}

/// A counter has half units in its low 36 bits and requests above them, so that one atomic addition counts both.
const ONE_REQUEST: u64 = 1 << 36;
/// The number of deleted tables and indexes whose usage is kept for [`Meters::take_usage`].
const REMOVED_METERS_MAX: usize = 1024;

#[derive(Default)]
struct Totals {
    since_start: ConsumedHalfUnits,
    /// The usage since the last [`Meters::take_usage`].
    untaken: TableUsage,
}

/// The consumption counters and the throttle of one table or index on this node.
struct Meter {
    /// The counters since the last [`Meter::totals`]. See [`ONE_REQUEST`].
    reads: AtomicU64,
    writes: AtomicU64,
    totals: Mutex<Totals>,
    throttle: Mutex<Throttle>,
}

impl Meter {
    fn new(rows: TableId) -> Meter {
        let throttle = Mutex::new(Throttle::new(rows));
        Meter { reads: AtomicU64::new(0), writes: AtomicU64::new(0), totals: Mutex::default(), throttle }
    }

    fn count(&self, kind: CapacityKind, units: Units, is_request: bool) {
        let counter = match kind {
            CapacityKind::Read => &self.reads,
            CapacityKind::Write => &self.writes,
        };
        counter.fetch_add(units.halves() + u64::from(is_request) * ONE_REQUEST, Ordering::Relaxed);
    }

    /// Moves the counters into the totals, and returns those.
    fn totals(&self) -> MutexGuard<'_, Totals> {
        let mut totals = self.totals.lock();
        let (reads, writes) = (self.reads.swap(0, Ordering::Relaxed), self.writes.swap(0, Ordering::Relaxed));
        let Totals { since_start, untaken } = &mut *totals;
        untaken.requests += reads / ONE_REQUEST + writes / ONE_REQUEST;
        for consumed in [since_start, &mut untaken.consumed] {
            consumed.read += reads % ONE_REQUEST;
            consumed.write += writes % ONE_REQUEST;
        }
        totals
    }

    fn take_usage(&self) -> Option<TableUsage> {
        Some(std::mem::take(&mut self.totals().untaken)).filter(|usage| *usage != TableUsage::default())
    }
}

/// The capacity meters of all tables and indexes on this node.
pub struct Meters {
    throttling: Throttling,
    metrics: Arc<Metrics>,
    meters: RwLock<BTreeMap<TableId, Arc<Meter>>>,
    /// The untaken usage of the meters that were removed.
    removed: Mutex<Vec<(TableId, TableUsage)>>,
    /// Incremented whenever a request is throttled.
    refused: watch::Sender<u64>,
}

impl Meters {
    pub fn new(throttling: Throttling, metrics: Arc<Metrics>) -> Arc<Meters> {
        let meters = RwLock::new(BTreeMap::new());
        Arc::new(Meters { throttling, metrics, meters, removed: Mutex::default(), refused: watch::Sender::new(0) })
    }

    /// Returns whether requests that exceed a table's capacity are throttled.
    pub fn enforces(&self) -> bool {
        self.throttling == Throttling::Enforce
    }

    fn meter(&self, rows: TableId) -> Arc<Meter> {
        if let Some(meter) = self.meters.read().get(&rows) {
            return meter.clone();
        }
        self.meters.write().entry(rows).or_insert_with(|| Arc::new(Meter::new(rows))).clone()
    }

    /// Counts the cost of a request for the table `rows` that no replica of this cluster has served.
    pub fn count(&self, rows: TableId, kind: CapacityKind, cost: &Cost) {
        self.count_in(&self.meter(rows), kind, cost);
    }

    fn count_in(&self, meter: &Meter, kind: CapacityKind, cost: &Cost) {
        meter.count(kind, cost.own, cost.own.halves() > 0);
        for entry in &cost.entries {
            self.meter(entry.index).count(CapacityKind::Write, entry.units, false);
        }
    }

    /// Removes the meters of deleted tables and indexes.
    pub fn retain(&self, exists: impl Fn(TableId) -> bool) {
        if self.meters.read().keys().all(|rows| exists(*rows)) {
            return;
        }
        let mut removed = self.removed.lock();
        self.meters.write().retain(|rows, meter| {
            let stays = exists(*rows);
            if !stays && removed.len() < REMOVED_METERS_MAX {
                removed.extend(meter.take_usage().map(|usage| (*rows, usage)));
            }
            stays
        });
    }

    /// Returns the capacity consumed on this node by each table and index.
    pub fn consumed(&self) -> BTreeMap<TableId, ConsumedHalfUnits> {
        self.meters.read().iter().map(|(rows, meter)| (*rows, meter.totals().since_start)).collect()
    }

    /// Returns the tables and indexes that were used on this node since the last call, including those that have been
    /// deleted meanwhile. Does not affect [`Meters::consumed`].
    pub fn take_usage(&self) -> Vec<(TableId, TableUsage)> {
        let mut removed = self.removed.lock();
        let mut used = std::mem::take(&mut *removed);
        used.extend(self.meters.read().iter().filter_map(|(rows, meter)| Some((*rows, meter.take_usage()?))));
        used
    }

    /// Returns a receiver that is notified whenever a request is throttled.
    pub fn refused(&self) -> watch::Receiver<u64> {
        self.refused.subscribe()
    }

    /// Returns up to `at_most` requests that ask other nodes for spare capacity: one for each capacity pool that has
    /// throttled a client since the last call. If there are more such pools, the rest are skipped until they throttle
    /// again.
    pub fn take_requests(&self, at_most: usize) -> Vec<CapacityRequest> {
        let meters: Vec<_> = self.meters.read().iter().map(|(rows, meter)| (*rows, meter.clone())).collect();
        let of = |(rows, meter): (TableId, Arc<Meter>)| {
            let demand = meter.throttle.lock().take_shortfalls();
            demand.into_iter().map(move |(pool, shortfall)| CapacityRequest { rows, pool, shortfall })
        };
        meters.into_iter().flat_map(of).take(at_most).collect()
    }

    /// Removes unused capacity from a local pool and grants it to another node. The capacity is not restored if the
    /// response is lost.
    pub fn grant_capacity(&self, table: &TableDescription, request: CapacityRequest, now: Duration) -> CapacityGrant {
        let Some(meter) = self.meters.read().get(&request.rows).cloned() else { return CapacityGrant::default() };
        meter.throttle.lock().grant(table, request.pool, request.shortfall, now)
    }

    /// Records that a partition of a global index has no capacity left for the duration `full_for`. Until then, this
    /// node throttles table writes that would change that index partition.
    pub fn record_index_full(
        &self,
        (table, index): (TableId, TableId),
        span: KeySpan,
        full_for: Duration,
        now: Duration,
    ) {
        if self.enforces() && !full_for.is_zero() {
            self.meter(table).throttle.lock().record_full(index, span, now + full_for, now);
        }
    }

    /// Adds throughput capacity granted by another node to this node's share for a table or index.
    pub fn receive_grant(&self, rows: TableId, pool: Pool, grant: CapacityGrant) {
        self.meter(rows).throttle.lock().accept_grant(pool, grant);
    }
}

/// Returns `false` for a request that may already have taken effect.
fn may_throttle(request: &Request) -> bool {
    let is_served = matches!(&*request.command, Command::UseCapacity(usage) if usage.half_units.is_some());
    request.attempt == Attempt::First && !is_served
}

/// Throttles the commands of one partition, and charges them for the capacity that they consume.
pub(crate) struct Metering {
    partition: PartitionId,
    meters: Arc<Meters>,
    meter: Arc<Meter>,
    /// The version of the table description from which this leader last set the refill rates of the throttle's token
    /// buckets.
    rates_version: Mutex<Option<u64>>,
    /// The capacity cost of each transaction that this leader has prepared, kept until the transaction's `Finish`. The
    /// map is bounded, because each of these transactions holds intents.
    prepared: Mutex<BTreeMap<TransactionId, Cost>>,
    pub load: LoadCounter,
    /// Whether the table has used up its share of the stream quota on one of the partition's nodes.
    pub is_stream_full: AtomicBool,
}

impl Metering {
    pub fn new(meters: Arc<Meters>, partition: PartitionId, rows: TableId) -> Metering {
        let meter = meters.meter(rows);
        Metering {
            partition,
            meters,
            meter,
            rates_version: Mutex::default(),
            prepared: Mutex::default(),
            load: LoadCounter::default(),
            is_stream_full: AtomicBool::new(false),
        }
    }

    pub fn enforces(&self) -> bool {
        self.meters.enforces()
    }

    /// Registers that this node now leads the partition.
    pub fn lead(&self, span: KeySpan, now: Duration) {
        if self.enforces() {
            self.meter.throttle.lock().lead(self.partition, span, now);
        }
    }

    /// Sets the refill rates of the throttle's token buckets, unless this leader has already done so for this version
    /// of the table.
    pub fn set_rates(&self, table: &TableDescription, now: Duration) {
        let previous = self.rates_version.lock().replace(table.version);
        if previous != Some(table.version) {
            self.meter.throttle.lock().set_rates(table, now);
        }
    }

    pub fn leave(&self, now: Duration) {
        *self.rates_version.lock() = None;
        self.prepared.lock().clear();
        self.meter.throttle.lock().leave(self.partition, now);
    }

    /// Fails if the command must be throttled. `table` is the applied table description, or `None` if the table's
    /// capacity is not enforced.
    pub fn admit(
        &self,
        request: &Request,
        table: Option<&TableDescription>,
        now: Duration,
    ) -> Result<(), Box<Throttled>> {
        let Some((kind, table)) = request.command.capacity_kind().zip(table) else { return Ok(()) };
        if !may_throttle(request) {
            return Ok(());
        }
        let admitted = match &*request.command {
            Command::AdmittedRead(_) => self.meter.throttle.lock().admit_to_partition(self.partition, table, kind, now),
            _ => self.meter.throttle.lock().admit(self.partition, table, kind, now),
        };
        if admitted.as_ref().is_err_and(|throttled| throttled.limit == Limit::Partition) {
            self.load.record_throttled();
        }
        admitted.map_err(|throttled| self.refuse(throttled))
    }

    /// Charges the capacity that the command consumed. Fails if a global index has no capacity for the write. In that
    /// case nothing is charged, and the caller must discard the evaluated write.
    pub fn charge(
        &self,
        request: &Request,
        outcome: &Result<Reply, Refusal>,
        table: Option<&TableDescription>,
        now: Duration,
    ) -> Result<(), Box<Throttled>> {
        if let Command::Finish(finish) = &*request.command
            && table.is_some()
            && outcome.is_ok()
        {
            for (transaction, committed) in &finish.transactions {
                let prepared = self.prepared.lock().remove(transaction);
                if let Some(cost) = prepared.filter(|_| committed.is_some()) {
                    self.consume(CapacityKind::Write, &cost, table, now);
                }
            }
        }
        let Some(kind) = request.command.capacity_kind() else {
            outcome.iter().for_each(|reply| self.load.count_background(&request.command, reply));
            return Ok(());
        };
        let cost = Cost::of(&request.command, outcome, request.consistency == Consistency::Strong);
        self.load.count(&request.command, kind, cost.own);
        if let Some(table) = table {
            if may_throttle(request) {
                for entry in &cost.entries {
                    let admitted = self.meter.throttle.lock().admit_entry(table, entry, now);
                    admitted.map_err(|throttled| self.refuse(throttled))?;
                }
            }
            if let (Command::Prepare(prepare), Ok(Reply::Prepared(_))) = (&*request.command, outcome) {
                let mut prepared = self.prepared.lock();
                let sum = prepared.entry(prepare.transaction).or_default();
                sum.own += cost.own;
                sum.entries.extend(cost.entries);
                return Ok(());
            }
        }
        self.consume(kind, &cost, table, now);
        Ok(())
    }

    /// Counts the cost and, if the table's capacity is enforced, deducts it from the token buckets.
    fn consume(&self, kind: CapacityKind, cost: &Cost, table: Option<&TableDescription>, now: Duration) {
        if let Some(table) = table {
            self.meter.throttle.lock().charge(self.partition, table, (kind, cost), now);
        }
        self.meters.count_in(&self.meter, kind, cost);
    }

    /// Charges a global index partition for a batch of changes from its table, and records in the reply how long the
    /// partition will be out of capacity.
    pub fn charge_delivery(
        &self,
        outcome: &mut Result<Reply, Refusal>,
        table: Option<&TableDescription>,
        now: Duration,
    ) {
        if let (Ok(Reply::Delivered(delivered)), Some(table)) = (outcome, table) {
            delivered.full_for = self.meter.throttle.lock().receive(self.partition, table, delivered.units, now);
            if !delivered.full_for.is_zero() {
                self.load.record_throttled();
            }
        }
    }

    fn refuse(&self, throttled: Throttled) -> Box<Throttled> {
        self.meters.metrics.throttled(&throttled);
        self.meters.refused.send_modify(|count| *count = count.wrapping_add(1));
        Box::new(throttled)
    }
}

#[cfg(test)]
mod tests;
