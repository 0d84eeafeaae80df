//! Throughput limits: the account's quotas, the frequency of capacity decreases, and the frequency of switches to
//! on-demand billing.
//!
//! Sources: Amazon DynamoDB Developer Guide, "Service, account, and table quotas" and "Considerations when switching
//! capacity modes". The error messages are DynamoDB's.

use super::date;
use crate::{CapacityUpdate, Catalog, CatalogRefusal, Stamp, TABLE_UNITS_MAX, Throughput};
use stator_item::TableId;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// DynamoDB rejects a capacity above this number of units as an invalid value, instead of as an exceeded quota.
const UNITS_MAX: u64 = 1_000_000_000_000;
/// The number of capacity decreases per UTC day that need no waiting time. Each further decrease must be at least an
/// hour after the previous one.
const DECREASES_MAX: u64 = 4;
/// Maximum number of switches of a table from provisioned to on-demand billing in any 24 hours.
pub(super) const SWITCHES_MAX: usize = 4;

/// The table, or the named index, whose throughput is being checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Resource<'a> {
    Table,
    Index(&'a str),
}

/// Checks throughput against the account's quotas. Holds the region name because the error messages include it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quotas<'a> {
    region: &'a str,
    table_units_max: u64,
}

/// Returns the maximum read units, and the maximum write units, per second of one table or index. This is the highest
/// setting of any node, so that all nodes agree while they are restarted with a new one.
pub fn table_units_max(catalog: &Catalog) -> u64 {
    catalog.joined_nodes().filter_map(|node| node.info.table_units_max).max().unwrap_or(TABLE_UNITS_MAX)
}

impl Catalog {
    pub(super) fn quotas(&self) -> Quotas<'_> {
        let region = self.identity.as_ref().map_or("", |identity| identity.region.as_str());
        Quotas { region, table_units_max: table_units_max(self) }
    }
}

impl Quotas<'_> {
    pub fn check_update(&self, resource: Resource<'_>, update: &CapacityUpdate) -> Result<(), CatalogRefusal> {
        self.check_provisioned(resource, update.throughput.unwrap_or_default())?;
        self.check_on_demand(resource, update.on_demand_limits())?;
        self.check_warm(resource, update.warm_throughput())
    }

    pub fn check_provisioned(&self, resource: Resource<'_>, throughput: Throughput) -> Result<(), CatalogRefusal> {
        let capacities = [("ReadCapacityUnits", throughput.read_units), ("WriteCapacityUnits", throughput.write_units)];
        let Some((name, units)) = capacities.into_iter().find(|(_, units)| *units > self.table_units_max) else {
            return Ok(());
        };
        if units > UNITS_MAX {
            let of = if let Resource::Index(index) = resource { format!(" for index {index}") } else { String::new() };
            return Err(CatalogRefusal::Invalid(format!("Given value {units} for {name} is out of bounds{of}")));
        }
        let (of, per) = match resource {
            Resource::Table => (String::new(), "table"),
            Resource::Index(index) => (format!(" for index {index}"), "index"),
        };
        Err(CatalogRefusal::LimitExceeded(format!(
            "The requested {name}{of}, {units}, is above the per {per} maximum for the account in {}. Per {per} \
             maximum: {}. Refer to the Amazon DynamoDB Developer Guide for current limits and how to \
             request higher limits.",
            self.region, self.table_units_max
        )))
    }

    pub fn check_warm(&self, resource: Resource<'_>, warm: Throughput) -> Result<(), CatalogRefusal> {
        self.check_other(resource, "WarmThroughput", ["ReadUnitsPerSecond", "WriteUnitsPerSecond"], warm)
    }

    pub fn check_on_demand(&self, resource: Resource<'_>, limits: Throughput) -> Result<(), CatalogRefusal> {
        self.check_other(resource, "OnDemandThroughput", ["MaxReadRequestUnits", "MaxWriteRequestUnits"], limits)
    }

    fn check_other(
        &self,
        resource: Resource<'_>,
        member: &str,
        names: [&str; 2],
        throughput: Throughput,
    ) -> Result<(), CatalogRefusal> {
        let units = [throughput.read_units, throughput.write_units];
        let quotas = ["TableMaxReadCapacityUnits", "TableMaxWriteCapacityUnits"];
        let exceeded = names.into_iter().zip(quotas).zip(units).find(|(_, units)| *units > self.table_units_max);
        let Some(((name, quota), _)) = exceeded else { return Ok(()) };
        let of = match resource {
            Resource::Table => "table".to_owned(),
            Resource::Index(index) => format!("index {index}"),
        };
        Err(CatalogRefusal::LimitExceeded(format!(
            "Subscriber limit exceeded: Requested {name} for {member} for {of} exceeds {quota} of the account in \
             region {}",
            self.region
        )))
    }

    /// Refuses a switch to on-demand billing if the table has switched too often in the last 24 hours. `switches` holds
    /// the times of earlier switches, in milliseconds since 1970.
    pub fn check_switch(&self, switches: &[u64], at: &Stamp) -> Result<(), CatalogRefusal> {
        let recent: Vec<u64> = switches.iter().copied().filter(|then| at.now_ms < then + DAY_MS).collect();
        let (Some(first), Some(last)) = (recent.first(), recent.last()) else { return Ok(()) };
        if recent.len() < SWITCHES_MAX {
            return Ok(());
        }
        Err(CatalogRefusal::LimitExceeded(format!(
            "Subscriber limit exceeded: Update to PayPerRequest mode are limited to {SWITCHES_MAX} times in 1 day(s). \
             Last update at {}. Next update can be made at {}",
            date::short(*last),
            date::short(first + DAY_MS)
        )))
    }
}

impl Catalog {
    pub(super) fn record_on_demand_switch(&mut self, table: TableId, at: &Stamp) {
        let switches = self.per_table.on_demand_switches.entry(table).or_default();
        switches.push(at.now_ms);
        let excess = switches.len().saturating_sub(SWITCHES_MAX);
        switches.drain(..excess);
    }
}

/// Returns the number of capacity decreases in the current UTC day, including this one. Fails if another decrease is
/// not allowed yet.
pub(super) fn count_decrease(last_ms: Option<u64>, today: u64, at: &Stamp) -> Result<u64, CatalogRefusal> {
    let is_today = |last_ms: &u64| last_ms / DAY_MS == at.now_ms / DAY_MS;
    let Some(last_ms) = last_ms.filter(is_today) else { return Ok(1) };
    if today < DECREASES_MAX || at.now_ms >= last_ms + HOUR_MS {
        return Ok(today.saturating_add(1));
    }
    let next_ms = (last_ms + HOUR_MS).min((last_ms / DAY_MS + 1) * DAY_MS);
    Err(CatalogRefusal::LimitExceeded(format!(
        "Subscriber limit exceeded: Provisioned throughput decreases are limited within a given UTC day. After the \
         first {DECREASES_MAX} decreases, each subsequent decrease in the same UTC day can be performed at most once \
         every 3600 seconds. Number of decreases today: {today}. Last decrease at {}. Next decrease can be made at {}",
        date::long(last_ms),
        date::long(next_ms)
    )))
}
