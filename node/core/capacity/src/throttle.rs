//! Limits the capacity that the partitions led by one node may consume. Pure code: the time is an argument.
//!
//! Each node has one [`Throttle`] per table or global index. It tracks which of the partitions this node leads and
//! which share of the hash space (the tokens) they cover. A client command must be admitted before it runs, and is
//! charged afterwards, when its cost is known. A bucket may therefore go into debt, and admits nothing until the debt
//! is repaid. As a result, no command is too large for a full bucket.
//!
//! A command needs a positive balance in two kinds of bucket:
//!
//! - The *pool* of a capacity. It refills at this node's share of the table's units, which equals the share of the
//!   tokens led here, and saves unused units for [`BURST_SECONDS`]. All of the table's partitions led here share it, so
//!   a hot partition can use capacity that the others leave unused. Other nodes can [grant](Throttle::grant) unused
//!   capacity. A grant moves units from one pool to another, so all nodes together never exceed the table's capacity,
//!   even if messages are lost or delayed. The write pools of global indexes are kept with the table's pools, so a
//!   write is admitted once, at the table, and is never rejected later.
//! - The partition's own bucket. It enforces the hard limits [`PARTITION_READ_UNITS`] and [`PARTITION_WRITE_UNITS`],
//!   without burst. A partition that DynamoDB would have split into several gets their combined limit. A partition of a
//!   global index is charged when its writes [arrive](Throttle::receive). The sender learns how long that partition is
//!   over its limit, and [rejects](Throttle::record_full) table writes that would reach it during that time.
//!
//! A new bucket starts with one second of units and no savings, because the previous leader may have spent them.

mod bucket;
#[cfg(test)]
mod tests;

use crate::cost::{Cost, EntryCost};
use bucket::{Bucket, Rate};
use serde::{Deserialize, Serialize};
use stator_catalog::{
    Billing, CapacityKind, GlobalIndex, KeySpan, PARTITION_READ_UNITS, PARTITION_WRITE_UNITS, TableDescription,
    Throughput, partitions_needed,
};
use stator_commands::capacity::{Limit, Throttled, Units};
use stator_item::{KeyPosition, PartitionId, TableId, key};
use std::{collections::BTreeMap, time::Duration};

/// The number of seconds for which unused capacity is saved as burst capacity.
///
/// Source: Amazon DynamoDB Developer Guide, "Burst and adaptive capacity".
pub const BURST_SECONDS: u64 = 300;
/// The size of the hash space: the number of possible partition key hashes (tokens).
const TOKENS_COUNT: u128 = 1 << 64;

/// The maximum cost of one command: a 4 MB transaction, including its local index writes.
pub const COMMAND_UNITS_MAX: Units = Units::whole(65_536);

/// An amount of capacity, in nano-units, that one node requests from or grants to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CapacityGrant(u64);

impl CapacityGrant {
    /// Returns whether the amount is zero.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns how much of the needed capacity (`shortfall`) is still missing after other nodes have granted `granted`.
    pub fn remaining(shortfall: CapacityGrant, granted: CapacityGrant) -> CapacityGrant {
        CapacityGrant(shortfall.0.saturating_sub(granted.0))
    }
}

/// A read or write capacity that the partitions of a table or index share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Pool {
    /// The read capacity of the table or index.
    Read,
    /// The write capacity of the table or index.
    Write,
    /// The write capacity of the global index with this id. It is tracked by the base table's `Throttle`, not the
    /// index's.
    IndexWrite(TableId),
}

impl Pool {
    fn capacity_kind(self) -> CapacityKind {
        match self {
            Pool::Read => CapacityKind::Read,
            Pool::Write | Pool::IndexWrite(_) => CapacityKind::Write,
        }
    }
}

impl From<CapacityKind> for Pool {
    fn from(kind: CapacityKind) -> Pool {
        match kind {
            CapacityKind::Read => Pool::Read,
            CapacityKind::Write => Pool::Write,
        }
    }
}

/// The rate-limit buckets of a partition that this node leads, and the number of partition key hashes that it owns.
#[derive(Clone, Debug)]
struct LedPartition {
    tokens_count: u128,
    read: Option<Bucket>,
    write: Option<Bucket>,
}

impl LedPartition {
    fn bucket(&mut self, kind: CapacityKind) -> &mut Option<Bucket> {
        match kind {
            CapacityKind::Read => &mut self.read,
            CapacityKind::Write => &mut self.write,
        }
    }
}

/// The rate limiter for the partitions of one table or global index that this node leads.
#[derive(Clone, Debug)]
pub struct Throttle {
    resource_id: TableId,
    led: BTreeMap<PartitionId, LedPartition>,
    pools: BTreeMap<Pool, Bucket>,
    /// The capacity to request from other nodes, for each capacity pool that throttled a command since the last
    /// `take_shortfalls`.
    shortfalls: BTreeMap<Pool, CapacityGrant>,
    /// Global index partitions that are over their write limit. The key is the index id and the start of the
    /// partition's hash range. The value is the end of that range and the time until which writes are throttled.
    full: BTreeMap<(TableId, KeyPosition), (KeyPosition, Duration)>,
}

impl Throttle {
    /// Creates the throttle for the table or global index with the given id.
    pub fn new(resource_id: TableId) -> Throttle {
        Throttle {
            resource_id,
            led: BTreeMap::new(),
            pools: BTreeMap::new(),
            shortfalls: BTreeMap::new(),
            full: BTreeMap::new(),
        }
    }

    /// Registers that this node now leads `partition`, which increases the node's share of the capacity.
    pub fn lead(&mut self, partition: PartitionId, span: KeySpan, now: Duration) {
        let before = self.tokens_count();
        let tokens_count = span.token_count();
        self.led.insert(partition, LedPartition { tokens_count, read: None, write: None });
        self.rescale_pools(before, now);
    }

    /// Registers that this node no longer leads `partition`. The node loses that partition's share of the rate and of
    /// the burst limit.
    pub fn leave(&mut self, partition: PartitionId, now: Duration) {
        let before = self.tokens_count();
        self.led.remove(&partition);
        if self.led.is_empty() {
            self.pools.clear();
            self.shortfalls.clear();
            self.full.clear();
        }
        self.rescale_pools(before, now);
    }

    /// Sets the refill rates of all capacity pools from the table's description. Call this when the node becomes a
    /// partition's leader and when the description changes, so that burst capacity accrues even if no request arrives.
    pub fn set_rates(&mut self, table: &TableDescription, now: Duration) {
        let mut pools = vec![Pool::Read];
        if self.resource_id == table.id {
            pools.push(Pool::Write);
            pools.extend(table.global_indexes.iter().map(|index| Pool::IndexWrite(index.id)));
        }
        for pool in pools {
            if let Some((units, _)) = limit_of(table, self.resource_id, pool) {
                self.pool_bucket(units, pool, now);
            }
        }
    }

    /// Rescales the refill rates of all capacity pools after this node's share of the hash space changed. `before` is
    /// the previous share, as a number of partition key hashes.
    fn rescale_pools(&mut self, before: u128, now: Duration) {
        let after = self.tokens_count();
        for bucket in self.pools.values_mut() {
            bucket.refill(bucket.rate().scaled(after, before), BURST_SECONDS, now);
        }
    }

    /// Checks a client command against the partition's own throughput limit and the table's shared capacity. Fails if
    /// the command must be throttled.
    pub fn admit(
        &mut self,
        partition: PartitionId,
        table: &TableDescription,
        kind: CapacityKind,
        now: Duration,
    ) -> Result<(), Throttled> {
        if !self.led.contains_key(&partition) {
            // This node is about to lead the partition or has just stopped leading it, so throttling is up to the
            // actual leader.
            return Ok(());
        }
        self.admit_to_partition(partition, table, kind, now)?;
        self.admit_pool(table, Pool::from(kind), now)
    }

    /// Checks only the partition's own throughput limit. Used when the client's request has already passed the check of
    /// the table's capacity.
    pub fn admit_to_partition(
        &mut self,
        partition: PartitionId,
        table: &TableDescription,
        kind: CapacityKind,
        now: Duration,
    ) -> Result<(), Throttled> {
        if self.partition_bucket(partition, table, kind, now).is_some_and(|bucket| !bucket.is_open()) {
            return Err(self.throttled(table, Pool::from(kind), Limit::Partition));
        }
        Ok(())
    }

    /// Checks that a global index has write capacity for an index entry that a table write would change.
    pub fn admit_entry(&mut self, table: &TableDescription, entry: &EntryCost, now: Duration) -> Result<(), Throttled> {
        let pool = Pool::IndexWrite(entry.index);
        let admitted = if self.is_full(entry, now) {
            Err(self.throttled(table, pool, Limit::Partition))
        } else {
            self.admit_pool(table, pool, now)
        };
        admitted.map_err(|throttled| Throttled { entry: Some(entry.row_key.clone()), ..throttled })
    }

    fn is_full(&self, entry: &EntryCost, now: Duration) -> bool {
        let Ok((index, position)) = key::row_key_position(&entry.row_key) else { return false };
        let candidate = self.full.range(..=(index, position)).next_back();
        candidate.is_some_and(|((of, _), (last, until))| *of == index && position <= *last && now < *until)
    }

    /// Records that the global index partition covering `span` is over its write limit, so writes to it are throttled
    /// until `until`.
    pub fn record_full(&mut self, index: TableId, span: KeySpan, until: Duration, now: Duration) {
        self.full.insert((index, span.first), (span.last, until));
        self.full.retain(|_, (_, until)| now < *until);
    }

    /// Charges a global index partition for the index writes that it received. Returns how long the partition will now
    /// stay over its hard throughput limit. Never rejects the writes, because the table has already admitted them.
    pub fn receive(
        &mut self,
        partition: PartitionId,
        table: &TableDescription,
        units: Units,
        now: Duration,
    ) -> Duration {
        let Some(bucket) = self.partition_bucket(partition, table, CapacityKind::Write, now) else {
            return Duration::ZERO;
        };
        bucket.take(units);
        bucket.opens_in()
    }

    fn admit_pool(&mut self, table: &TableDescription, pool: Pool, now: Duration) -> Result<(), Throttled> {
        let Some((units, limit)) = limit_of(table, self.resource_id, pool) else { return Ok(()) };
        let bucket = self.pool_bucket(units, pool, now);
        if bucket.is_open() {
            return Ok(());
        }
        let shortfall = bucket.debt().saturating_add(Rate::per_second(units, TOKENS_COUNT).0);
        self.shortfalls.insert(pool, CapacityGrant(shortfall));
        Err(self.throttled(table, pool, limit))
    }

    /// Charges the buckets for the capacity that a command consumed. A bucket's debt is capped, but the cap is at least
    /// the cost of any single command.
    pub fn charge(
        &mut self,
        partition: PartitionId,
        table: &TableDescription,
        (kind, cost): (CapacityKind, &Cost),
        now: Duration,
    ) {
        if !self.led.contains_key(&partition) {
            return;
        }
        if let Some(bucket) = self.partition_bucket(partition, table, kind, now) {
            bucket.take(cost.own);
        }
        let entries = cost.entries.iter().map(|entry| (Pool::IndexWrite(entry.index), entry.units));
        for (pool, consumed) in std::iter::once((Pool::from(kind), cost.own)).chain(entries) {
            if let Some((units, _)) = limit_of(table, self.resource_id, pool) {
                self.pool_bucket(units, pool, now).take(consumed);
            }
        }
    }

    /// Returns the capacity pools that throttled a command since the last call, each with the capacity to request from
    /// other nodes.
    pub fn take_shortfalls(&mut self) -> BTreeMap<Pool, CapacityGrant> {
        std::mem::take(&mut self.shortfalls)
    }

    /// Removes up to `shortfall` unused capacity from `pool` and returns it, to be given to another node. The pool
    /// always keeps one second's worth of capacity.
    pub fn grant(
        &mut self,
        table: &TableDescription,
        pool: Pool,
        shortfall: CapacityGrant,
        now: Duration,
    ) -> CapacityGrant {
        match limit_of(table, self.resource_id, pool) {
            Some((units, _)) if !self.led.is_empty() => {
                CapacityGrant(self.pool_bucket(units, pool, now).grant(shortfall.0))
            }
            _ => CapacityGrant::default(),
        }
    }

    /// Adds capacity granted by another node to `pool`.
    pub fn accept_grant(&mut self, pool: Pool, grant: CapacityGrant) {
        if let Some(bucket) = self.pools.get_mut(&pool) {
            bucket.deposit(grant.0);
        }
    }

    fn tokens_count(&self) -> u128 {
        self.led.values().map(|led| led.tokens_count).sum::<u128>().min(TOKENS_COUNT)
    }

    fn pool_bucket(&mut self, units: u64, pool: Pool, now: Duration) -> &mut Bucket {
        let rate = Rate::per_second(units, self.tokens_count());
        let bucket = self.pools.entry(pool).or_insert_with(|| Bucket::new(rate, now));
        bucket.refill(rate, BURST_SECONDS, now);
        bucket
    }

    /// Returns the partition's hard-limit bucket, refilled up to `now`. Returns `None` if this node does not lead the
    /// partition or its index was deleted.
    fn partition_bucket(
        &mut self,
        partition: PartitionId,
        table: &TableDescription,
        kind: CapacityKind,
        now: Duration,
    ) -> Option<&mut Bucket> {
        let peak = peak_throughput(table, self.resource_id)?;
        let led = self.led.get_mut(&partition)?;
        let units = match kind {
            CapacityKind::Read => PARTITION_READ_UNITS,
            CapacityKind::Write => PARTITION_WRITE_UNITS,
        };
        // Add up the limits of all partitions that DynamoDB would use for the table. This partition gets a share in
        // proportion to its hash range.
        let all = Rate::per_second(units.saturating_mul(partitions_needed(peak)), led.tokens_count);
        let rate = all.max(Rate::per_second(units, TOKENS_COUNT));
        let bucket = led.bucket(kind).get_or_insert_with(|| Bucket::new(rate, now));
        bucket.refill(rate, 1, now);
        Some(bucket)
    }

    fn throttled(&self, table: &TableDescription, pool: Pool, limit: Limit) -> Throttled {
        let index = index_of(table, self.resource_id, pool).map(|index| index.name.clone());
        let is_on_demand = matches!(table.billing, Billing::OnDemand { .. });
        Throttled { table: table.name.clone(), index, kind: pool.capacity_kind(), limit, is_on_demand, entry: None }
    }
}

/// Returns the global index that the pool belongs to, or `None` if it is one of the table's own pools.
fn index_of(table: &TableDescription, resource_id: TableId, pool: Pool) -> Option<&GlobalIndex> {
    match pool {
        Pool::IndexWrite(index) => table.global_index_by_id(index),
        Pool::Read | Pool::Write => table.global_index_by_id(resource_id),
    }
}

fn peak_throughput(table: &TableDescription, resource_id: TableId) -> Option<Throughput> {
    if resource_id == table.id {
        return Some(table.billing.peak(table.warm_throughput));
    }
    table.global_index_by_id(resource_id).map(|index| index.billing.peak(index.warm_throughput))
}

/// Returns a capacity pool's limit in units per second and the kind of limit, or `None` if the pool is unlimited.
fn limit_of(table: &TableDescription, resource_id: TableId, pool: Pool) -> Option<(u64, Limit)> {
    let billing = match (index_of(table, resource_id, pool), pool) {
        (Some(index), _) => &index.billing,
        (None, Pool::Read | Pool::Write) if resource_id == table.id => &table.billing,
        // The global index was deleted.
        (None, _) => return None,
    };
    let of_kind = |throughput: &Throughput| match pool.capacity_kind() {
        CapacityKind::Read => throughput.read_units,
        CapacityKind::Write => throughput.write_units,
    };
    match billing {
        Billing::Provisioned { throughput, .. } => Some((of_kind(throughput), Limit::Provisioned)),
        Billing::OnDemand { throughput } => {
            let maximum = match (pool.capacity_kind(), throughput.unwrap_or_default()) {
                (CapacityKind::Read, maximum) => maximum.read_units_max,
                (CapacityKind::Write, maximum) => maximum.write_units_max,
            };
            maximum.map(|units| (units, Limit::OnDemandMaximum))
        }
    }
}
