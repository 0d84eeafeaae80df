//! The system table with the shared state of throttles and quotas. An item is a set of named counters with a version.

use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_catalog::SystemTable;
use stator_cluster::{
    Deadline,
    system_tables::{SystemItems, number},
};
use stator_environment::Environment;
use stator_expression::{Comparator, Condition, Operand, Path, Test};
use stator_item::{Item, Number, TableId, Value};
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::Semaphore;

pub(super) const TABLE: SystemTable = SystemTable::declare("stator:api-limits", true, true);
/// The time to live of an item, and the number of daily counters in it.
pub(super) const RETENTION_DAYS: u64 = 124;
pub(super) const DAY_MS: u64 = 86_400_000;
/// Long enough for the election of a partition's leader.
pub(super) const UPDATE_TIMEOUT: Duration = Duration::from_secs(5);
/// Bounds the load that one node's public clients can put on the database.
const CONCURRENT_UPDATES_MAX: usize = 32;
/// The longest random pause after a conflict. It keeps two nodes from retrying in step.
const RETRY_DELAY_MS_MAX: u64 = 10;
const RANGE_KEY: &str = "counters";
const VERSION: &str = "version";

pub(super) type Counters = BTreeMap<String, u64>;

stator_environment::metrics! {
    struct Metrics in "stator_api_limits" {
        updates: Counter => "Attempts to lease tokens of a throttle or a quota, or to store usage",
        failed_updates: Counter => "Updates of a throttle or a quota that failed",
    }
}

/// The hash of the names that identify a limit. Unlike a route's path, it has a fixed size. It is stored as a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ItemId(u128);

impl ItemId {
    pub fn of(names: &[&str]) -> ItemId {
        ItemId(xxhash_rust::xxh3::xxh3_128(names.join("\0").as_bytes()))
    }

    fn hash_key(self) -> String {
        format!("{:032x}", self.0)
    }
}

/// A failed update, with the reason.
pub(super) enum UpdateError {
    NotApplied(String),
    /// The write was sent, and may have been applied.
    Indeterminate(String),
}

pub(super) struct Store {
    pub environment: Environment,
    items: SystemItems,
    permits: Semaphore,
    metrics: Metrics,
}

impl Store {
    pub fn new(environment: Environment, items: SystemItems, registry: &mut Registry) -> Store {
        Store { environment, items, permits: Semaphore::new(CONCURRENT_UPDATES_MAX), metrics: Metrics::new(registry) }
    }

    /// Returns the monotonic time.
    pub fn now(&self) -> Duration {
        self.environment.clock.elapsed()
    }

    /// Includes unreachable nodes, because they may still serve clients.
    pub fn node_count(&self) -> u64 {
        self.items.tables.catalog().joined_nodes().count().max(1) as u64
    }

    /// Applies `edit` to an item atomically, and runs it again after a conflict. Unchanged counters are not written.
    pub async fn update<T>(&self, id: ItemId, edit: impl FnMut(&mut Counters) -> T) -> Result<T, UpdateError> {
        self.metrics.updates.inc();
        let result = self.compare_and_swap(id, edit).await;
        if let Err(UpdateError::NotApplied(error) | UpdateError::Indeterminate(error)) = &result {
            self.metrics.failed_updates.inc();
            tracing::warn!(%error, "cannot update an API's throttle or quota; check the cluster with `stator status`");
        }
        result
    }

    async fn compare_and_swap<T>(
        &self,
        id: ItemId,
        mut edit: impl FnMut(&mut Counters) -> T,
    ) -> Result<T, UpdateError> {
        let Store { environment, items, .. } = self;
        let (deadline, hash_key) = (Deadline(self.now() + UPDATE_TIMEOUT), id.hash_key());
        let busy = || UpdateError::NotApplied("too many updates are in progress".to_owned());
        let _permit = environment.timeout(UPDATE_TIMEOUT, self.permits.acquire()).await.ok_or_else(busy)?;
        let table = items.table(TABLE, deadline).await.map_err(|error| UpdateError::NotApplied(error.to_string()))?;
        while self.now() < deadline.0 {
            let (stored, version) = read(items, table, id, deadline).await.map_err(UpdateError::NotApplied)?;
            let mut counters = stored.clone();
            let output = edit(&mut counters);
            if counters == stored {
                return Ok(output);
            }
            let expires_s = (environment.clock.wall_ms() + RETENTION_DAYS * DAY_MS) / 1_000;
            counters.insert(SystemTable::EXPIRES.to_owned(), expires_s);
            counters.insert(VERSION.to_owned(), version.unwrap_or(0) + 1);
            let item: Item = counters.into_iter().map(|(name, count)| (name, value(count))).collect();
            match items.put_if(table, (&hash_key, RANGE_KEY), item, Some(has_version(version)), deadline).await {
                Ok(true) => return Ok(output),
                Ok(false) => {}
                Err(error) => return Err(UpdateError::Indeterminate(error.to_string())),
            }
            environment.sleep(Duration::from_millis(1 + environment.random.next_u64() % RETRY_DELAY_MS_MAX)).await;
        }
        Err(busy())
    }
}

/// Returns an item's counters and its version. A missing item has neither.
pub(super) async fn read(
    items: &SystemItems,
    table: TableId,
    id: ItemId,
    deadline: Deadline,
) -> Result<(Counters, Option<u64>), String> {
    let item = items.get(table, (&id.hash_key(), RANGE_KEY), deadline).await;
    let item = item.map_err(|error| error.to_string())?.unwrap_or_default();
    let names = item.keys().filter(|name| ![VERSION, SystemTable::EXPIRES].contains(&name.as_str()));
    let counters = names.filter_map(|name| Some((name.clone(), number(&item, name)?))).collect();
    Ok((counters, number(&item, VERSION)))
}

fn value(count: u64) -> Value {
    Value::Number(Number::from_u64(count))
}

fn has_version(version: Option<u64>) -> Condition {
    let path = Path::attribute(VERSION);
    Condition::test(match version {
        Some(version) => Test::Compare(Comparator::Equal, Operand::Path(path), Operand::Value(value(version))),
        None => Test::NotExists(path),
    })
}
