//! Prevents a region from expiring items of a global table under an outdated TTL setting.
//!
//! TTL can be disabled in any region, and a deletion cannot be undone, so a node needs a lease to delete. The node
//! records the window of expired timestamps and then fetches the table's settings from every other region. The lease
//! covers only that window. An item that expires after TTL was disabled in any region is therefore never deleted. While
//! a region is unreachable, the table's items do not expire.

use parking_lot::Mutex;
use stator_catalog::global_table;
use stator_cluster::Node;
use stator_environment::InFlight;
use stator_item::{PartitionId, TableId};
use stator_mutants::{Mutant, is};
use stator_partition::PartitionState;
use stator_replica::Replica;
use stator_rows::expiry::Window;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Lifetime of a lease for deleting a global table's expired items. It is limited because new items can be written with
/// an expiry time in the past.
const LEASE_DURATION: Duration = Duration::from_secs(5);
/// A node needs a lease to delete a global table's expired items. While there are expired items, it renews the lease
/// once it is this old.
const RENEW_AFTER: Duration = Duration::from_secs(1);
/// Delay before a lease is requested again after a region did not respond.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Maximum number of tables whose leases are renewed concurrently.
const RENEWALS_MAX: usize = 64;

/// The action that this node may take on a partition's expired items.
pub(super) enum Permission {
    /// Delete the items whose TTL timestamps are in this range.
    Delete(Window),
    /// Only count the expired items, so that the lag shows in metrics and in `stator status`.
    Count,
    /// Do nothing until the next poll.
    Wait,
}

/// The result of the last attempt to get a lease for deleting a table's expired items.
struct Attempt {
    /// When the attempt to get the lease ended, on the node's monotonic clock.
    ended_at: Duration,
    /// The range of TTL timestamps whose items the lease allows deleting, or `None` if a region did not respond.
    granted: Option<Window>,
    /// The partitions whose expired items have been counted for metrics since the lease attempt failed.
    counted: BTreeSet<PartitionId>,
}

/// This node's leases for deleting expired items of global tables.
pub(super) struct ExpiryLeases {
    node: Arc<Node>,
    attempts: Mutex<BTreeMap<TableId, Attempt>>,
    renewing: Arc<InFlight<TableId>>,
}

impl ExpiryLeases {
    pub fn new(node: &Arc<Node>) -> Arc<ExpiryLeases> {
        Arc::new(ExpiryLeases { node: node.clone(), attempts: Mutex::default(), renewing: InFlight::new(RENEWALS_MAX) })
    }

    /// Returns whether the expired items of `replica` may be deleted or counted now. Starts renewing the table's lease
    /// if that is due.
    pub fn is_ready(self: &Arc<ExpiryLeases>, replica: &Replica, expired: Window) -> bool {
        !matches!(self.check(replica, expired), Permission::Wait)
    }

    /// Returns what may now be done with a partition's expired items: delete them, only count them, or wait. After a
    /// failed attempt to renew the table's TTL lease, each partition may count its expired items only once.
    pub fn permission(self: &Arc<ExpiryLeases>, replica: &Replica, expired: Window) -> Permission {
        let (permission, table, partition) =
            (self.check(replica, expired), replica.table_id(), replica.description().id);
        if matches!(permission, Permission::Count)
            && let Some(attempt) = self.attempts.lock().get_mut(&table)
        {
            attempt.counted.insert(partition);
        }
        permission
    }

    /// Returns what this node may do with the expired items of `replica`. `expired` is the range of TTL timestamps that
    /// have expired by this cluster's clocks. Never blocks: leases are renewed in the background, so that an
    /// unreachable region does not delay other tables.
    fn check(self: &Arc<ExpiryLeases>, replica: &Replica, expired: Window) -> Permission {
        let table = replica.table_id();
        // Read the lease first and the catalog second. Granting a lease fetches the other regions' TTL settings into
        // the catalog, and this order ensures that those settings are seen.
        let by_lease = self.by_lease(table, replica.description().id);
        let catalog = self.node.catalog();
        let read = |state: &PartitionState| {
            let attribute = state.description().and_then(|table| table.expiry_attribute());
            let is_current = attribute.is_some_and(|attribute| global_table::expires_by(&catalog, table, attribute));
            (is_current, state.regions().next().is_some())
        };
        let Some((true, sends_to_regions)) = replica.applied(read) else { return Permission::Wait };
        if catalog.regions().table(table).is_none() {
            // This node's copy of the catalog may lag behind the partition's state.
            return if sends_to_regions { Permission::Wait } else { Permission::Delete(expired) };
        }
        if is(Mutant::ExpireWithoutLease) {
            return Permission::Delete(expired);
        }
        let (permission, needs_renewal) = by_lease;
        if needs_renewal {
            let renew = self.clone().renew(table, expired);
            self.renewing.spawn(&*self.node.environment().tasks, "expiry lease", table, renew);
        }
        match permission {
            // The clock may have been set back since the lease was granted.
            Permission::Delete(granted) if granted.last_s > expired.last_s => Permission::Delete(expired),
            permission => permission,
        }
    }

    /// Returns the action on expired items that the table's last lease request permits, and whether it is time to
    /// request the lease again.
    fn by_lease(&self, table: TableId, partition: PartitionId) -> (Permission, bool) {
        let attempts = self.attempts.lock();
        let Some(attempt) = attempts.get(&table) else { return (Permission::Wait, true) };
        let age = self.node.environment().clock.elapsed().saturating_sub(attempt.ended_at);
        match attempt.granted {
            Some(window) if age < LEASE_DURATION => (Permission::Delete(window), age >= RENEW_AFTER),
            Some(_) => (Permission::Wait, true),
            None if !attempt.counted.contains(&partition) => (Permission::Count, age >= RETRY_AFTER),
            None => (Permission::Wait, age >= RETRY_AFTER),
        }
    }

    async fn renew(self: Arc<ExpiryLeases>, table: TableId, expired: Window) {
        let shared = stator_global_tables_service::share_with_all(&self.node, table).await;
        let (catalog, ended_at) = (self.node.catalog(), self.node.environment().clock.elapsed());
        let attempt = Attempt { ended_at, granted: shared.is_ok().then_some(expired), counted: BTreeSet::new() };
        let mut attempts = self.attempts.lock();
        let was_paused = attempts.insert(table, attempt).is_some_and(|before| before.granted.is_none());
        attempts.retain(|table, _| catalog.regions().table(*table).is_some());
        let Some(table) = catalog.table_by_id(table).map(|table| &table.name) else { return };
        match shared {
            Ok(()) if was_paused => tracing::info!(table, "all regions are reachable again; TTL expiry resumed"),
            Err(error) if !was_paused => {
                tracing::warn!(table, %error,
                    "deletion of a global table's expired items (TTL) is paused until all regions are reachable"
                )
            }
            Ok(()) | Err(_) => {}
        }
    }
}
