//! Manages the replicas of global tables. The catalog leader sends each table's partitions the list of regions to
//! replicate to, and exchanges the replica list with those regions until all agree.
//!
//! The exchange never stops. It repeats with exponential backoff even if the region responded, because the region may
//! have updates of its own. Every step is idempotent, so a new catalog leader starts by sending everything once.

use crate::ShareError;
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_catalog::{
    Catalog, Change, GlobalTable, GlobalTableChange, ReplicaStatus, TableDescription, TableStatus,
    global_table::{self, is_disassociating, is_leaving},
    recovery::recovery_epoch,
};
use stator_changelog::SequenceNumber;
use stator_cluster::{Node, PartitionOutcome};
use stator_commands::{
    Refusal,
    regions::{DescribeRegionFeeds, FenceWrites, RegionFeedStatus, Replicate},
};
use stator_environment::{Backoff, InFlight, Register};
use stator_item::{PartitionId, RegionId, TableId};
use stator_jobs::{broadcast, broadcast_with_retired, watch_catalog};
use stator_mutants::Mutant;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// The delays before an unchanged replica list is sent to a region again.
const RESEND_BACKOFF: Backoff = Backoff::from_millis(1_000, 30_000);
/// Time within which a healthy node learns that a table is being deleted and rejects writes to it. Writes through
/// lagging nodes are stopped by [`FenceWrites`].
const PROPAGATION_DELAY: Duration = Duration::from_secs(2);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent tasks that update regions or partitions. It is high because a task for an unreachable
/// region takes seconds.
const IN_FLIGHT_MAX: usize = 256;

pub(crate) struct Replicas {
    node: Arc<Node>,
    poll_interval: Duration,
    /// The running tasks by table and region. A task for a remote region sends it the table's replica list. The task
    /// for the local region updates the table's partitions.
    in_flight: Arc<InFlight<(TableId, RegionId)>>,
    state: Mutex<LeaderState>,
    messages_failed: Counter,
}

/// The updates that this node has sent since it became the catalog leader.
#[derive(Default)]
struct LeaderState {
    partitions: BTreeMap<TableId, Receivers>,
    regions: BTreeMap<(TableId, RegionId), SentState>,
    leaving: BTreeMap<TableId, Departure>,
    /// The last logged reason why each table cannot adopt another region's settings.
    sync_errors: BTreeMap<TableId, String>,
}

/// The progress of the local replica in leaving a global table. It is deleted or becomes a standalone table once the
/// other regions have received its writes.
#[derive(Clone)]
struct Departure {
    /// When the replica started to leave the global table, on this node's monotonic clock.
    since: Duration,
    /// The sequence number of each partition's last change when the replica started to become a standalone table
    /// (disassociation). The table keeps accepting writes, so the other regions only need to catch up to these numbers.
    last_changes: Option<BTreeMap<PartitionId, SequenceNumber>>,
}

/// One partition's answer to [`DescribeRegionFeeds`], or `None` if the partition is closed.
type Feeds = PartitionOutcome<Option<Vec<RegionFeedStatus>>>;

/// The replication configuration that a table's partitions have acknowledged.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Receivers {
    /// The version of the [`GlobalTable`] that was sent to the partitions, and the [`recovery_epoch`] at that time.
    version: (u64, u64),
    /// The regions that have received the initial copy of the table's items.
    backfilled: BTreeSet<RegionId>,
}

/// The global table state last sent to a region, and when to resend it, on this node's monotonic clock.
#[derive(Clone, PartialEq, Eq, Debug)]
struct SentState {
    global: GlobalTable,
    wait: Duration,
    resend_at: Duration,
}

impl Replicas {
    pub fn new(node: &Arc<Node>, poll_interval: Duration, registry: &mut Registry) -> Arc<Replicas> {
        let registry = registry.sub_registry_with_prefix("stator_replicas");
        Arc::new(Replicas {
            node: node.clone(),
            poll_interval,
            in_flight: InFlight::new(IN_FLIGHT_MAX),
            state: Mutex::default(),
            messages_failed: registry.metric(
                "messages_failed",
                "Messages about global tables that failed to reach another region or were rejected",
            ),
        })
    }

    /// Reconciles global tables while this node is the catalog leader. Runs until the node stops.
    pub async fn run(self: Arc<Replicas>) {
        watch_catalog(&self.node, self.poll_interval, || {
            if self.node.leads_catalog() {
                self.start_all(&self.node.catalog());
            } else {
                *self.state.lock() = LeaderState::default();
            }
        })
        .await;
    }

    fn start_all(self: &Arc<Replicas>, catalog: &Catalog) {
        let Some(own) = catalog.regions().own() else { return };
        self.state.lock().prune(catalog);
        let now = self.node.environment().clock.elapsed();
        for (id, global) in catalog.regions().tables() {
            let Some(table) = catalog.table_by_id(id) else { continue };
            let needs_settings_sync = self.can_sync_settings(catalog, table);
            let version = (global.version(), recovery_epoch(catalog));
            let known = self.state.lock().partitions.get(&id).filter(|known| known.version == version).cloned();
            let is_serving = matches!(table.status, TableStatus::Active | TableStatus::Updating);
            let is_changing = leaves(global, own) || !creating(global, own).is_empty();
            if is_serving && (known.is_none() || is_changing || needs_settings_sync) {
                self.start_task(table, own, own, global);
            }
            // Update the local partitions before the other regions, so that they stop replicating to a region before
            // that region is asked to delete its table.
            if is_serving && known.is_none() {
                continue;
            }
            let to_send = with_backfilled_active(global, &known.map(|known| known.backfilled).unwrap_or_default());
            for (region, _) in global.others(own) {
                let before = self.state.lock().regions.get(&(id, region)).cloned();
                if let Some(next) = next_send(before.as_ref(), &to_send, now)
                    && self.start_task(table, own, region, &to_send)
                {
                    self.state.lock().regions.insert((id, region), next);
                }
            }
        }
    }

    /// Starts a task that updates a remote region or, for the local region, the table's partitions. Returns `false` if
    /// one is already running.
    fn start_task(
        self: &Arc<Replicas>,
        table: &Arc<TableDescription>,
        own: RegionId,
        region: RegionId,
        global: &GlobalTable,
    ) -> bool {
        let (replicas, table, global) = (self.clone(), table.clone(), global.clone());
        let key = (table.id, region);
        let work = async move {
            if region == own {
                if let Err(refusal) = replicas.update_partitions(&table, own, global).await {
                    tracing::debug!(
                        table = table.name, %refusal, "could not update the partitions of a global table; will retry"
                    );
                }
                replicas.sync_settings(&table).await;
            } else {
                replicas.sync_region(&table, region, global).await;
            }
        };
        self.in_flight.spawn(&*self.node.environment().tasks, "replicas", key, work)
    }

    async fn update_partitions(
        &self,
        table: &TableDescription,
        own: RegionId,
        global: GlobalTable,
    ) -> Result<(), Refusal> {
        let version = (global.version(), recovery_epoch(&self.node.catalog()));
        let known = self.state.lock().partitions.get(&table.id).filter(|known| known.version == version).cloned();
        if known.is_none() {
            for replicate in replicate_commands(&global, own) {
                broadcast_with_retired(&self.node, table.id, &replicate).await?;
            }
        }
        // Save the partitions' acknowledgement of the new replica list now, before waiting for any other region. The
        // list is sent to other regions only after this has been saved.
        let mut backfilled = known.map(|known| known.backfilled).unwrap_or_default();
        self.state.lock().partitions.insert(table.id, Receivers { version, backfilled: backfilled.clone() });
        let creating = creating(&global, own);
        // Only an ACTIVE replica may mark a new replica as ACTIVE, because one that is still being backfilled may
        // itself lack items.
        if !creating.is_empty() && global.has_status(own, &ReplicaStatus::Active) {
            let feeds = broadcast_with_retired(&self.node, table.id, &DescribeRegionFeeds).await?;
            for region in creating {
                if !all_feeds(
                    stator_mutants::first_only(&feeds, Mutant::ActivateAfterFirstPartition),
                    region,
                    |(_, feed)| feed.is_backfilled,
                ) {
                    backfilled.remove(&region);
                } else if !backfilled.contains(&region) && self.prepare_activation(table, region, &global).await {
                    backfilled.insert(region);
                }
            }
            self.state.lock().partitions.insert(table.id, Receivers { version, backfilled });
        }
        if leaves(&global, own) { self.leave(table.id, own, &global).await } else { Ok(()) }
    }

    /// Runs the steps required before a backfilled replica becomes ACTIVE. Returns `false` if they must be retried.
    async fn prepare_activation(&self, table: &TableDescription, region: RegionId, global: &GlobalTable) -> bool {
        let prepared = async {
            // Send the global table's state to the region first. If the table is empty, the backfill sent no messages,
            // so the region may not have created its replica yet.
            crate::share(&self.node, region, table, global.clone()).await?;
            // If the replica was deleted and recreated, notify all regions. A region that missed both events would
            // otherwise not copy its own writes to the new replica.
            if is_recreated(global, region) {
                crate::share_with_all(&self.node, table.id).await?;
            }
            crate::copy_policy(&self.node, region, table.id).await
        };
        let prepared: Result<(), ShareError> = prepared.await;
        if let Err(error) = &prepared {
            self.messages_failed.inc();
            tracing::warn!(table = table.name, %region, %error,
                "a new global table replica has received all items, but cannot be made ACTIVE yet; will retry"
            );
            self.node.environment().sleep(RESEND_BACKOFF.min).await;
        }
        prepared.is_ok()
    }

    /// Returns whether the table can adopt settings that were changed in another region. Logs incompatible settings
    /// once.
    fn can_sync_settings(&self, catalog: &Catalog, table: &TableDescription) -> bool {
        let reason = match global_table::can_sync_settings(catalog, table.id, self.node.environment().clock.wall_ms()) {
            Ok(can) => {
                self.state.lock().sync_errors.remove(&table.id);
                return can;
            }
            Err(refusal) => refusal.to_string(),
        };
        let before = self.state.lock().sync_errors.insert(table.id, reason.clone());
        if before.as_ref() != Some(&reason) {
            let table = &table.name;
            tracing::warn!(table, "cannot apply the settings of the table's replica in another region: {reason}");
        }
        false
    }

    async fn sync_settings(&self, table: &TableDescription) {
        if !self.can_sync_settings(&self.node.catalog(), table) {
            return;
        }
        let sync_settings = GlobalTableChange::SyncSettings { table: table.id, partitions: None, avoid: Vec::new() };
        let changed =
            self.node.change(Change::GlobalTable(Box::new(sync_settings)), self.node.deadline(CHANGE_TIMEOUT)).await;
        match changed {
            Ok(_) => tracing::info!(table = table.name, "applied a settings change from another region"),
            Err(error) => {
                tracing::debug!(table = table.name, %error, "could not apply a settings change from another region")
            }
        }
    }

    /// Deletes the local replica, or turns it into a standalone table, once the other regions have received its writes.
    async fn leave(&self, table: TableId, own: RegionId, global: &GlobalTable) -> Result<(), Refusal> {
        let now = self.node.environment().clock.elapsed();
        let new_departure = || Departure { since: now, last_changes: None };
        let leaving = self.state.lock().leaving.entry(table).or_insert_with(new_departure).clone();
        if now < leaving.since + PROPAGATION_DELAY {
            return Ok(());
        }
        if global.is_deleting(own) {
            let drained =
                broadcast(&self.node, table, &FenceWrites::UntilReplicate { version: global.version() }).await?;
            if drained.contains(&Some(false)) {
                return Ok(());
            }
        }
        let feeds = broadcast_with_retired(&self.node, table, &DescribeRegionFeeds).await?;
        let last_changes = leaving.last_changes.unwrap_or_else(|| last_changes(&feeds));
        // A partition that was started later has only later changes.
        let is_caught_up = |(partition, feed): (PartitionId, &RegionFeedStatus)| {
            feed.has(last_changes.get(&partition).copied().unwrap_or_default())
        };
        let is_delivered = global.receivers(own).all(|region| {
            all_feeds(stator_mutants::first_only(&feeds, Mutant::LeaveAfterFirstPartition), region, is_caught_up)
        });
        if global.has_status(own, &ReplicaStatus::Disassociating) {
            let since = leaving.since;
            self.state.lock().leaving.insert(table, Departure { since, last_changes: Some(last_changes) });
        }
        if !is_delivered || awaits_deleting_replica(global, own) {
            return Ok(());
        }
        if let Err(error) = self.share_before_leaving(table, own, global).await {
            self.messages_failed.inc();
            self.node.environment().sleep(RESEND_BACKOFF.min).await;
            return Err(Refusal::Unavailable(error.to_string()));
        }
        if self.node.catalog().regions().table(table).is_some_and(|now| now.version() != global.version()) {
            return Ok(());
        }
        let change = Change::GlobalTable(Box::new(GlobalTableChange::Leave { table }));
        let changed = self.node.change(change, self.node.deadline(CHANGE_TIMEOUT)).await;
        changed.map(|_| ()).map_err(|error| Refusal::Unavailable(error.to_string()))
    }

    /// Exchanges the replica list with every region that must respond before the local replica may leave the global
    /// table.
    async fn share_before_leaving(
        &self,
        table: TableId,
        own: RegionId,
        global: &GlobalTable,
    ) -> Result<(), ShareError> {
        // Another region may know of a replica that is unknown here and that also needs this region's writes.
        crate::share_with_all(&self.node, table).await?;
        let catalog = self.node.catalog();
        let Some(description) = catalog.table_by_id(table) else { return Ok(()) };
        if global.receivers(own).next().is_none() {
            return Ok(());
        }
        // Before the local replica leaves the global table, a region whose replica is being deleted must respond too.
        // If that region is down, the local one may hold the only copy of its last writes. Do not wait for that
        // deletion to finish, because two replicas that leave at once would deadlock.
        let deleting: Vec<RegionId> = global.partners(own).filter(|region| global.is_deleting(*region)).collect();
        for region in deleting {
            crate::share(&self.node, region, description, global.clone()).await?;
        }
        Ok(())
    }

    async fn sync_region(&self, table: &TableDescription, region: RegionId, global: GlobalTable) {
        let status = |catalog: &Catalog| {
            let replica = catalog.regions().tables().find(|(id, _)| *id == table.id)?.1.replicas.get(&region)?;
            Some(replica.clone())
        };
        let before = status(&self.node.catalog());
        if let Err(error) = crate::share(&self.node, region, table, global).await {
            self.messages_failed.inc();
            tracing::debug!(table = table.name, %region, %error, "could not send the replica list to a region");
        }
        let after = status(&self.node.catalog());
        if let Some(replica) = after.filter(|after| Some(after) != before.as_ref()) {
            let (table, region) = (&table.name, &replica.region);
            match &replica.status {
                ReplicaStatus::Failed(reason) => tracing::warn!(table, region, "could not create a replica: {reason}"),
                status => tracing::info!(table, region, ?status, "replica status changed"),
            }
        }
    }
}

impl LeaderState {
    fn prune(&mut self, catalog: &Catalog) {
        self.partitions.retain(|table, _| catalog.table_by_id(*table).is_some());
        self.regions.retain(|(table, _), _| catalog.table_by_id(*table).is_some());
        self.leaving.retain(|table, _| is_leaving(catalog, *table) || is_disassociating(catalog, *table));
        self.sync_errors.retain(|table, _| catalog.regions().table(*table).is_some());
    }
}

/// Returns the remote regions whose replicas are being created.
fn creating(global: &GlobalTable, own: RegionId) -> Vec<RegionId> {
    let is_creating = global.others(own).filter(|(_, replica)| replica.status == ReplicaStatus::Creating);
    is_creating.map(|(region, _)| region).collect()
}

/// Returns the commands, in order, that tell the table's partitions which regions to replicate to. The last command has
/// the current list of regions.
///
/// A replica that was deleted and recreated needs a new copy of all items, but the partitions may have missed its
/// deletion. So an extra first command omits that replica's region. Partitions that have already applied the last
/// command ignore both commands.
fn replicate_commands(global: &GlobalTable, own: RegionId) -> Vec<Replicate> {
    let (version, region) = (global.version(), own);
    let to: BTreeSet<RegionId> = global.partners(own).collect();
    let before: BTreeSet<RegionId> = to.iter().filter(|region| !is_recreated(global, **region)).copied().collect();
    // Treat every region that has left the global table as if it had failed with undelivered writes. Even after an
    // orderly departure the remaining regions can differ, because replication from it to each of them stopped at a
    // different write.
    let has_left =
        |region: &RegionId| global.has_status(*region, &ReplicaStatus::Gone) || is_recreated(global, *region);
    let lost: BTreeSet<RegionId> =
        global.replicas.keys().copied().filter(has_left).chain(global.lost.clone()).collect();
    let replicate = |version, to| Replicate { version, region, to, lost: lost.clone() };
    let restarts = before != to;
    // The first of the two commands temporarily removes recreated replicas from the list of regions to replicate to. If
    // the list became empty, partitions would keep no tombstones until the second command. But a new replica may
    // already have the items that are deleted in between, and needs their tombstones. So list the local region as a
    // placeholder. Nothing is sent to it.
    let before = if before.is_empty() { BTreeSet::from([own]) } else { before };
    let first = restarts.then(|| replicate(version - 1, before));
    first.into_iter().chain([replicate(version, to)]).collect()
}

/// Whether a replica is being created in a region that had one before.
fn is_recreated(global: &GlobalTable, region: RegionId) -> bool {
    global.replicas.get(&region).is_some_and(|replica| replica.status == ReplicaStatus::Creating && replica.version > 1)
}

/// Returns whether the local replica is leaving the global table, by being deleted or by becoming a standalone table.
fn leaves(global: &GlobalTable, own: RegionId) -> bool {
    global.is_deleting(own) || global.has_status(own, &ReplicaStatus::Disassociating)
}

/// Returns whether the local replica must wait for another replica's deletion before it becomes a standalone table. The
/// other replica may have undelivered writes, which this region would reject afterwards.
fn awaits_deleting_replica(global: &GlobalTable, own: RegionId) -> bool {
    global.has_status(own, &ReplicaStatus::Disassociating)
        && global.partners(own).any(|region| global.is_deleting(region))
}

/// Returns whether every partition replicates to `region` with a status that satisfies `predicate`, which also gets the
/// partition's id. A retired partition is ignored if the region joined after it retired.
fn all_feeds(feeds: &[Feeds], region: RegionId, predicate: impl Fn((PartitionId, &RegionFeedStatus)) -> bool) -> bool {
    feeds.iter().all(|feeds| match feeds.outcome.iter().flatten().find(|feed| feed.region == region) {
        Some(feed) => predicate((feeds.partition, feed)),
        None => feeds.is_retired,
    })
}

/// Returns the sequence number of each partition's last change.
fn last_changes(feeds: &[Feeds]) -> BTreeMap<PartitionId, SequenceNumber> {
    let last = |feeds: &Feeds| feeds.outcome.iter().flatten().map(|feed| feed.last_change).max();
    feeds.iter().map(|feeds| (feeds.partition, last(feeds).unwrap_or_default())).collect()
}

/// Returns the global table state to send to other regions, with backfilled replicas marked ACTIVE. The local catalog
/// adopts that status only from the region's own response, so that no replica is reported ACTIVE before it serves
/// requests.
fn with_backfilled_active(global: &GlobalTable, backfilled: &BTreeSet<RegionId>) -> GlobalTable {
    let mut to_send = global.clone();
    for (region, replica) in &mut to_send.replicas {
        if replica.status == ReplicaStatus::Creating && backfilled.contains(region) {
            replica.status = ReplicaStatus::Active;
        }
    }
    to_send
}

/// Decides whether to send the global table state to a region now. A changed state is sent immediately, and an
/// unchanged one with exponential backoff.
fn next_send(before: Option<&SentState>, global: &GlobalTable, now: Duration) -> Option<SentState> {
    let wait = match before.filter(|before| before.global == *global) {
        Some(before) if now < before.resend_at => return None,
        Some(before) => RESEND_BACKOFF.after(before.wait),
        None => RESEND_BACKOFF.min,
    };
    Some(SentState { global: global.clone(), wait, resend_at: now + wait })
}

#[cfg(test)]
mod tests;
