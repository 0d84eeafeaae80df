//! Keeps a region from expiring items of a global table by an outdated time to live setting.
//!
//! Time to live can be disabled in any region, and a deletion cannot be undone. So a node needs a lease to delete: it
//! notes which seconds have expired, and then asks every other region for the table's settings. The lease covers only
//! those seconds. An item that expires after time to live was disabled anywhere is therefore never deleted. While a
//! region does not answer, the table's items do not expire.

use parking_lot::Mutex;
use stator_catalog::global_table;
use stator_cluster::Node;
use stator_environment::InFlight;
use stator_item::{PartitionId, TableId};
use stator_mutants::{Mutant, is};
use stator_partition::{PartitionState, expiry::Window};
use stator_replica::Replica;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// A lease ends after this time, because items can be written with a second that has already passed.
const LEASE: Duration = Duration::from_secs(5);
/// The age at which a lease is renewed, if items are due.
const RENEW_AFTER: Duration = Duration::from_secs(1);
/// The pause after a region did not answer.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Tables whose leases are renewed at once.
const RENEWALS_MAX: usize = 64;

/// What a pass over a partition may do.
pub(super) enum Permission {
    /// Delete the items that expired in this window.
    Delete(Window),
    /// Only count the expired items, so that the lag shows in metrics and in `stator status`.
    Count,
    /// Nothing until the next look.
    Wait,
}

/// The result of the last attempt to get a table's lease.
struct Attempt {
    /// On the node's elapsed clock.
    ended_at: Duration,
    /// `None`: a region did not answer.
    granted: Option<Window>,
    /// The partitions whose expired items were counted since a failed attempt.
    counted: BTreeSet<PartitionId>,
}

/// The leases of one node.
pub(super) struct ExpiryLeases {
    node: Arc<Node>,
    attempts: Mutex<BTreeMap<TableId, Attempt>>,
    renewing: Arc<InFlight<TableId>>,
}

impl ExpiryLeases {
    pub fn new(node: &Arc<Node>) -> Arc<ExpiryLeases> {
        Arc::new(ExpiryLeases { node: node.clone(), attempts: Mutex::default(), renewing: InFlight::new(RENEWALS_MAX) })
    }

    /// Whether a pass over `replica` has anything to do now. Starts the renewal of the table's lease if that is due.
    pub fn is_ready(self: &Arc<ExpiryLeases>, replica: &Replica, expired: Window) -> bool {
        !matches!(self.check(replica, expired), Permission::Wait)
    }

    /// The permission for a pass that begins now. A partition is counted only once after each failed attempt.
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

    /// Decides on a pass over `replica`, where `expired` is the window by this cluster's clocks. Never waits: a lease
    /// is renewed in the background, so that an unreachable region does not hold up other tables.
    fn check(self: &Arc<ExpiryLeases>, replica: &Replica, expired: Window) -> Permission {
        let table = replica.table_id();
        // The lease is read first: the catalog that is read afterwards then has all that the regions answered.
        let by_lease = self.by_lease(table, replica.description().id);
        let catalog = self.node.catalog();
        let read = |state: &PartitionState| {
            let attribute = state.description().and_then(|table| table.expiry_attribute());
            let is_current = attribute.is_some_and(|attribute| global_table::expires_by(&catalog, table, attribute));
            (is_current, state.regions().next().is_some())
        };
        let Some((true, sends_to_regions)) = replica.applied(read) else { return Permission::Wait };
        if catalog.regions().table(table).is_none() {
            // This node's catalog may be older than the partition.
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

    /// The permission that the table's last attempt gives, and whether another attempt is due.
    fn by_lease(&self, table: TableId, partition: PartitionId) -> (Permission, bool) {
        let attempts = self.attempts.lock();
        let Some(attempt) = attempts.get(&table) else { return (Permission::Wait, true) };
        let age = self.node.environment().clock.elapsed().saturating_sub(attempt.ended_at);
        match attempt.granted {
            Some(window) if age < LEASE => (Permission::Delete(window), age >= RENEW_AFTER),
            Some(_) => (Permission::Wait, true),
            None if !attempt.counted.contains(&partition) => (Permission::Count, age >= RETRY_AFTER),
            None => (Permission::Wait, age >= RETRY_AFTER),
        }
    }

    async fn renew(self: Arc<ExpiryLeases>, table: TableId, expired: Window) {
        let shared = stator_regions::share_with_all(&self.node, table).await;
        let (catalog, ended_at) = (self.node.catalog(), self.node.environment().clock.elapsed());
        let attempt = Attempt { ended_at, granted: shared.is_ok().then_some(expired), counted: BTreeSet::new() };
        let mut attempts = self.attempts.lock();
        let was_paused = attempts.insert(table, attempt).is_some_and(|before| before.granted.is_none());
        attempts.retain(|table, _| catalog.regions().table(*table).is_some());
        let Some(table) = catalog.table_by_id(table).map(|table| &table.name) else { return };
        match shared {
            Ok(()) if was_paused => tracing::info!(table, "all regions answer again, so expiry continues"),
            Err(error) if !was_paused => tracing::warn!(table, %error, "expiry is paused until all regions answer"),
            Ok(()) | Err(_) => {}
        }
    }
}
