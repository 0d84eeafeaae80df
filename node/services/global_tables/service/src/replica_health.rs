//! Finds `ACTIVE` and `CREATING` replicas that do not accept this region's writes, for `stator status` and the log.
//!
//! Every node checks the errors of its own replication senders. A table without writes sends nothing, so the catalog
//! leader also probes each `ACTIVE` replica with an empty batch.

use crate::{
    links::Links,
    merge::NO_REPLICA,
    messages::{Answer, Message},
    sharing::share,
};
use futures::future::join_all;
use stator_catalog::{Catalog, GlobalTable, ReplicaStatus, global_table};
use stator_environment::RegionError;
use stator_item::{RegionId, TableId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The name of the change log consumer that replicates a partition's writes to other regions. Each partition runs one
/// instance of it per region.
pub const REPLICATION_CONSUMER: &str = "regions";
/// Advice to the operator if another region lacks its replica of a table. It starts with "That region", so the text
/// before it must name the region.
pub(crate) const MISSING_REPLICA_ADVICE: &str = "That region was probably rolled back to an older disk. If it has a \
    table of the same name, save the items that you need and delete that table. Then delete the replica and create \
    it again with `aws dynamodb update-table --replica-updates`. See \
    docs/services/global-tables.md#a-replica-does-not-accept-writes";

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum duration of a failure before it is reported. Elections and restarts in the other region cause shorter
/// failures.
const REPORT_AFTER: Duration = Duration::from_secs(15);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_PROBES_MAX: usize = 8;
const ERROR_CHARS_MAX: usize = 300;

/// A table's replica in another region.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ReplicaKey {
    table: TableId,
    region: RegionId,
    /// The replica's `TableReplica::version`. It is part of the key so that a re-created replica does not inherit a
    /// failure.
    version: u64,
}

struct Failure {
    /// The monotonic time at which the failure started.
    since: Duration,
    error: String,
    is_reported: bool,
}

/// The replicas in other regions that did not accept writes in this node's last health check.
#[derive(Default)]
pub(crate) struct ReplicaFailures(BTreeMap<ReplicaKey, Failure>);

impl ReplicaFailures {
    /// Records the errors of one health check of the remote replicas. Returns the replicas whose failure has just
    /// lasted long enough to be reported, with their errors.
    fn update(&mut self, errors: BTreeMap<ReplicaKey, String>, now: Duration) -> Vec<(ReplicaKey, String)> {
        let (before, mut newly_reported) = (std::mem::take(&mut self.0), Vec::new());
        for (key, error) in errors {
            let (since, was_reported) = before.get(&key).map_or((now, false), |old| (old.since, old.is_reported));
            let error: String = error.chars().take(ERROR_CHARS_MAX).collect();
            let is_reported = now >= since + REPORT_AFTER;
            if is_reported && !was_reported {
                newly_reported.push((key, error.clone()));
            }
            self.0.insert(key, Failure { since, error, is_reported });
        }
        newly_reported
    }

    fn reported(&self) -> impl Iterator<Item = (ReplicaKey, &str)> {
        self.0.iter().filter(|(_, failure)| failure.is_reported).map(|(key, failure)| (*key, failure.error.as_str()))
    }
}

impl Links {
    /// Checks the replicas in other regions for as long as the node runs. Call it once.
    pub fn watch_replicas(self: &Arc<Links>) {
        let links = self.clone();
        self.node().run("replica health", async move {
            loop {
                links.node().environment().sleep(CHECK_INTERVAL).await;
                links.check_replicas().await;
            }
        });
    }

    /// Returns one `problem: advice` line for each replica that keeps failing. Other nodes may see other failing
    /// replicas.
    pub fn replica_warnings(&self, catalog: &Catalog) -> Vec<String> {
        let failures = self.replica_failures.lock();
        failures.reported().filter_map(|(key, error)| warning(catalog, key, error)).collect()
    }

    async fn check_replicas(&self) {
        let (node, catalog) = (self.node(), self.node().catalog());
        let mut errors = self.sender_errors(&catalog);
        if node.leads_catalog() {
            for keys in self.active_replicas(&catalog).chunks(CONCURRENT_PROBES_MAX) {
                let refusals = join_all(keys.iter().map(|key| self.probe(&catalog, *key))).await;
                errors.extend(refusals.into_iter().flatten());
            }
        }
        let now = node.environment().clock.elapsed();
        let mut failures = self.replica_failures.lock();
        for (key, error) in failures.update(errors, now) {
            if let Some(text) = warning(&catalog, key, &error) {
                tracing::warn!("{text}");
            }
        }
        self.metrics.failing_replicas.set(failures.reported().count() as i64);
    }

    /// Returns the `ReplicaKey` of a remote replica if it should accept replicated writes now. Returns `None` for an
    /// unreachable region, which gets a single warning for all its tables.
    fn expected_replica(&self, catalog: &Catalog, table: TableId, region: RegionId) -> Option<ReplicaKey> {
        let is_reachable = !self.unreachable.lock().contains_key(&catalog.regions().with_id(region)?.name);
        receiving_replica(catalog, table, region).filter(|_| is_reachable)
    }

    fn active_replicas(&self, catalog: &Catalog) -> Vec<ReplicaKey> {
        let mut keys = Vec::new();
        for (table, global) in catalog.regions().tables() {
            let active = global.replicas.keys().filter(|region| global.has_status(**region, &ReplicaStatus::Active));
            keys.extend(active.filter_map(|region| self.expected_replica(catalog, table, *region)));
        }
        keys
    }

    /// Returns the latest replication errors of the partitions that this node leads.
    fn sender_errors(&self, catalog: &Catalog) -> BTreeMap<ReplicaKey, String> {
        let mut errors = BTreeMap::new();
        for partition in self.node().replicas() {
            for (unit, error) in partition.backlogs.errors(REPLICATION_CONSUMER) {
                let Ok(region) = u32::try_from(unit).map(RegionId) else { continue };
                if let Some(key) = self.expected_replica(catalog, partition.table_id(), region) {
                    errors.insert(key, error);
                }
            }
        }
        errors
    }

    /// Probes a replica with an empty batch of items. Returns the reason if the region refuses the batch.
    async fn probe(&self, catalog: &Catalog, key: ReplicaKey) -> Option<(ReplicaKey, String)> {
        let (global, description) = (catalog.regions().table(key.table)?, catalog.table_by_id(key.table)?);
        let empty = Message::Merge { group: global.group, items: Vec::new() };
        let reason = match self.ask(key.region, &empty, PROBE_TIMEOUT).await {
            Ok(Answer::Refused(reason)) | Err(RegionError::Refused(_, reason)) => reason,
            Ok(_) | Err(_) => return None,
        };
        if reason == NO_REPLICA {
            // A region that was offline may refuse the probe only because it missed the creation of the local replica.
            // Send that region the table's metadata now, so that the next probe succeeds and the operator is not
            // advised to delete the table there. On error, the next check retries.
            let _ = share(self.node(), key.region, description, GlobalTable::clone(global)).await;
        }
        Some((key, reason))
    }
}

/// Returns the `ReplicaKey` of the replica in `region` if it is active or being created. Returns `None` while the local
/// replica is backfilling, because other regions may not know of it yet.
fn receiving_replica(catalog: &Catalog, table: TableId, region: RegionId) -> Option<ReplicaKey> {
    let replica = catalog.regions().table(table)?.replicas.get(&region)?;
    let is_receiving = matches!(replica.status, ReplicaStatus::Active | ReplicaStatus::Creating)
        && !global_table::is_backfilling(catalog, table);
    is_receiving.then_some(ReplicaKey { table, region, version: replica.version })
}

/// Returns the warning for a failing replica, or `None` if the replica has been deleted since the failure.
fn warning(catalog: &Catalog, key: ReplicaKey, error: &str) -> Option<String> {
    let (table, region) = (catalog.table_by_id(key.table)?, catalog.regions().with_id(key.region)?);
    let is_current = receiving_replica(catalog, key.table, key.region) == Some(key);
    let is_creating = catalog.regions().table(key.table)?.has_status(key.region, &ReplicaStatus::Creating);
    let text = if is_creating { creating_warning_text } else { warning_text };
    is_current.then(|| text(&table.name, &region.name, error))
}

fn creating_warning_text(table: &str, region: &str, error: &str) -> String {
    format!(
        "the new replica of table {table} in region {region} is not receiving items: {error}. Run `stator status` there"
    )
}

fn warning_text(table: &str, region: &str, error: &str) -> String {
    let problem = format!("the replica of table {table} in region {region} does not accept writes");
    if error.contains(NO_REPLICA) {
        format!("{problem}: that region has no replica of the table. {MISSING_REPLICA_ADVICE}")
    } else {
        format!("{problem}: {error}. The writes are queued in this region. Run `stator status` in that region")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: ReplicaKey = ReplicaKey { table: TableId(1), region: RegionId(2), version: 1 };

    /// Simulates one health check. Returns the number of replicas that are newly reported as failing, and the total
    /// number reported as failing.
    fn check(failures: &mut ReplicaFailures, failing: &[ReplicaKey], seconds: u64) -> (usize, usize) {
        let errors = failing.iter().map(|key| (*key, "refused".to_owned())).collect();
        (failures.update(errors, Duration::from_secs(seconds)).len(), failures.reported().count())
    }

    #[test]
    fn persistent_replica_failure_is_logged_once_and_reported_until_a_health_check_succeeds() {
        let mut failures = ReplicaFailures::default();
        let counts = [0, 10, 15, 20].map(|seconds| check(&mut failures, &[KEY], seconds));
        assert_eq!(counts, [(0, 0), (0, 0), (1, 1), (0, 1)]);
        assert_eq!(check(&mut failures, &[], 25), (0, 0));
        assert_eq!(
            check(&mut failures, &[KEY], 30),
            (0, 0),
            "a new failure should not be reported before the delay has passed"
        );
    }

    #[test]
    fn recreated_replica_does_not_inherit_the_failure_of_the_deleted_replica() {
        let mut failures = ReplicaFailures::default();
        check(&mut failures, &[KEY], 0);
        assert_eq!(check(&mut failures, &[ReplicaKey { version: 3, ..KEY }], 60), (0, 0));
    }

    #[test]
    fn warning_advises_recreating_a_failing_replica_only_if_its_region_no_longer_has_it() {
        let missing =
            warning_text("orders", "eu-west-1", &format!("the remote region rejected the items: {NO_REPLICA}"));
        assert!(missing.starts_with("the replica of table orders in region eu-west-1 does not accept writes: "));
        assert!(missing.ends_with(MISSING_REPLICA_ADVICE));
        let other = warning_text("orders", "eu-west-1", "the disk is full");
        assert!(other.contains("the disk is full") && !other.contains("delete"), "{other}");
    }
}
