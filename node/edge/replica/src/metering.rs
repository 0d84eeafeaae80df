//! Capacity on this node: counts what clients consume, and throttles requests above the capacity of their table.
//!
//! The leader decides for its partition. It admits a command before it carries it out, and charges it when its cost is known. A write is
//! charged after its evaluation and before its effects are packed. So a throttled write has no effect, and at most one command exceeds the
//! capacity. Reads are charged when they were answered.
//!
//! A request over several partitions pays nothing until it can no longer be throttled. Otherwise its first commands
//! would use up the capacity that its last ones need, at every retry. So a `Prepare` is charged at the commit, and
//! reads are admitted once (see `stator_partition::admission`).
//!
//! A repeated attempt is always admitted: the first one may have had its effect, and "throttled" means that nothing was done.

use crate::{
    metrics::Metrics,
    request::{Consistency, Request},
};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use stator_catalog::{TableDescription, TokenRange};
use stator_item::{PartitionId, TableId};
use stator_partition::{
    Command, Refusal, Reply, Throttle, Throttled,
    capacity::{CapacityKind, Cost, Units},
    evaluate::Attempt,
    throttle::{Loan, Pool},
    transactions::TransactionId,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// What a node does about requests beyond a table's capacity.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Throttling {
    /// Only counts what is consumed.
    #[default]
    Count,
    /// Refuses them, as DynamoDB does.
    Enforce,
}

/// Asks other nodes for capacity for a pool of a table or index that is empty here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CapacityRequest {
    pub rows: TableId,
    pub pool: Pool,
    pub wanted: Loan,
}

/// The capacity of a table or index that clients have consumed on one node since its start, in half units.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ConsumedHalves {
    pub read: u64,
    pub write: u64,
}

/// The capacity of a table or index on this node.
struct Meter {
    read_halves: AtomicU64,
    write_halves: AtomicU64,
    throttle: Mutex<Throttle>,
}

impl Meter {
    fn new(rows: TableId) -> Meter {
        let throttle = Mutex::new(Throttle::new(rows));
        Meter { read_halves: AtomicU64::new(0), write_halves: AtomicU64::new(0), throttle }
    }

    fn count(&self, way: CapacityKind, units: Units) {
        let halves = match way {
            CapacityKind::Read => &self.read_halves,
            CapacityKind::Write => &self.write_halves,
        };
        halves.fetch_add(units.halves(), Ordering::Relaxed);
    }
}

/// The capacities of all tables and indexes on this node.
pub struct Meters {
    throttling: Throttling,
    metrics: Arc<Metrics>,
    meters: RwLock<BTreeMap<TableId, Arc<Meter>>>,
    /// Rises whenever a request is throttled.
    refused: watch::Sender<u64>,
}

impl Meters {
    pub fn new(throttling: Throttling, metrics: Arc<Metrics>) -> Arc<Meters> {
        let meters = RwLock::new(BTreeMap::new());
        Arc::new(Meters { throttling, metrics, meters, refused: watch::Sender::new(0) })
    }

    /// Whether requests above a table's capacity are refused.
    pub fn enforces(&self) -> bool {
        self.throttling == Throttling::Enforce
    }

    fn meter(&self, rows: TableId) -> Arc<Meter> {
        if let Some(meter) = self.meters.read().get(&rows) {
            return meter.clone();
        }
        self.meters.write().entry(rows).or_insert_with(|| Arc::new(Meter::new(rows))).clone()
    }

    /// Removes deleted tables and indexes.
    pub fn retain(&self, is_there: impl Fn(TableId) -> bool) {
        if self.meters.read().keys().all(|rows| is_there(*rows)) {
            return;
        }
        self.meters.write().retain(|rows, _| is_there(*rows));
    }

    /// The consumed capacity of each table and index on this node.
    pub fn consumed(&self) -> BTreeMap<TableId, ConsumedHalves> {
        let meters = self.meters.read();
        let of = |meter: &Meter| ConsumedHalves {
            read: meter.read_halves.load(Ordering::Relaxed),
            write: meter.write_halves.load(Ordering::Relaxed),
        };
        meters.iter().map(|(rows, meter)| (*rows, of(meter))).collect()
    }

    /// Changes whenever a request is throttled.
    pub fn refused(&self) -> watch::Receiver<u64> {
        self.refused.subscribe()
    }

    /// Requests for the pools that have throttled since the last call, at most `at_most`. The others come when they throttle again.
    pub fn take_requests(&self, at_most: usize) -> Vec<CapacityRequest> {
        let meters: Vec<_> = self.meters.read().iter().map(|(rows, meter)| (*rows, meter.clone())).collect();
        let of = |(rows, meter): (TableId, Arc<Meter>)| {
            let wanting = meter.throttle.lock().take_wanting();
            wanting.into_iter().map(move |(pool, wanted)| CapacityRequest { rows, pool, wanted })
        };
        meters.into_iter().flat_map(of).take(at_most).collect()
    }

    /// Takes capacity that partitions here do not use out of a pool, for another node. It is not put back if the answer is lost.
    pub fn lend(&self, table: &TableDescription, request: CapacityRequest, now: Duration) -> Loan {
        let Some(meter) = self.meters.read().get(&request.rows).cloned() else { return Loan::default() };
        meter.throttle.lock().lend(table, request.pool, request.wanted, now)
    }

    /// A partition of one of the table's global indexes has no capacity left for the time `full_for`. Until then, writes of the table that
    /// change this partition are throttled here.
    pub fn note_full(&self, (table, index): (TableId, TableId), tokens: TokenRange, full_for: Duration, now: Duration) {
        if self.enforces() && !full_for.is_zero() {
            self.meter(table).throttle.lock().note_full(index, tokens, now + full_for, now);
        }
    }

    /// Adds capacity of another node to a pool.
    pub fn borrow(&self, rows: TableId, pool: Pool, loan: Loan) {
        self.meter(rows).throttle.lock().borrow(pool, loan);
    }
}

/// The capacity of one partition.
pub(crate) struct Metering {
    partition: PartitionId,
    meters: Arc<Meters>,
    meter: Arc<Meter>,
    /// The version of the table's description from which this leader last set the pools' rates.
    rates_version: Mutex<Option<u64>>,
    /// The cost of each transaction that this leader has prepared, until its `Finish`. Bounded, as each has intents.
    prepared: Mutex<BTreeMap<TransactionId, Cost>>,
}

impl Metering {
    pub fn new(meters: Arc<Meters>, partition: PartitionId, rows: TableId) -> Metering {
        let meter = meters.meter(rows);
        Metering { partition, meters, meter, rates_version: Mutex::default(), prepared: Mutex::default() }
    }

    pub fn enforces(&self) -> bool {
        self.meters.enforces()
    }

    /// The partition is led on this node from now on.
    pub fn lead(&self, tokens: TokenRange, now: Duration) {
        if self.enforces() {
            self.meter.throttle.lock().lead(self.partition, tokens, now);
        }
    }

    /// Sets the pools' rates, unless this leader has already done so for this version of the description.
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

    /// Whether the command may be carried out. `table` is the partition's table as its log describes it, if its capacity is enforced.
    pub fn admit(
        &self,
        request: &Request,
        table: Option<&TableDescription>,
        now: Duration,
    ) -> Result<(), Box<Throttled>> {
        let Some((way, table)) = request.command.capacity_kind().zip(table) else { return Ok(()) };
        if request.attempt == Attempt::Repeated {
            return Ok(());
        }
        let admitted = match &*request.command {
            Command::AdmittedRead(_) => self.meter.throttle.lock().admit_to_partition(self.partition, table, way, now),
            _ => self.meter.throttle.lock().admit(self.partition, table, way, now),
        };
        admitted.map_err(|throttled| self.refuse(throttled))
    }

    /// Takes the capacity that the command consumed. Refused if a global index has none left for the write: then nothing is taken, and the
    /// write must not have its effects.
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
            let prepared = self.prepared.lock().remove(&finish.transaction);
            if let Some(cost) = prepared.filter(|_| finish.committed.is_some()) {
                self.consume(CapacityKind::Write, &cost, table, now);
            }
        }
        let Some(way) = request.command.capacity_kind() else { return Ok(()) };
        let cost = Cost::of(&request.command, outcome, request.consistency == Consistency::Strong);
        if let Some(table) = table {
            if request.attempt == Attempt::First {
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
        self.consume(way, &cost, table, now);
        Ok(())
    }

    /// Counts the cost and, if the table's capacity is enforced, takes it from the buckets.
    fn consume(&self, way: CapacityKind, cost: &Cost, table: Option<&TableDescription>, now: Duration) {
        if let Some(table) = table {
            self.meter.throttle.lock().charge(self.partition, table, (way, cost), now);
        }
        self.meter.count(way, cost.own);
        for entry in &cost.entries {
            self.meters.meter(entry.index).count(CapacityKind::Write, entry.units);
        }
    }

    /// Takes the capacity that a delivery consumed in a partition of a global index. The answer says for how long the partition is full.
    pub fn receive(&self, outcome: &mut Result<Reply, Refusal>, table: Option<&TableDescription>, now: Duration) {
        if let (Ok(Reply::Delivered(delivered)), Some(table)) = (outcome, table) {
            delivered.full_for = self.meter.throttle.lock().receive(self.partition, table, delivered.units, now);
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
