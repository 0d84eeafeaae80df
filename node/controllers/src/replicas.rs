//! Replicas in other regions: the catalog's leader tells a global table's partitions which regions get what is written in them, and those
//! regions what is known of the table's replicas, until all know the same.
//!
//! Nothing is given up: a region is told again after growing waits, whether it answers or not, as it may have news itself. Every step may be
//! done again, so a new leader of the catalog begins by telling everything once.

use crate::{lifecycle::tell_all, settings::Settings};
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_catalog::{
    Catalog, Change, GlobalTable, GlobalTableChange, ReplicaStatus, TableDescription, TableStatus,
    global_table::{self, REPLICA_DELETION_FORMAT, is_disassociating, is_leaving},
};
use stator_changelog::SequenceNumber;
use stator_cluster::Node;
use stator_environment::{InFlight, Register};
use stator_item::{RegionId, TableId};
use stator_mutants::Mutant;
use stator_partition::{
    Refusal,
    regions::{FenceWrites, RegionFeedStatus, Replicate, ShowRegionFeeds},
};
use stator_regions::ShareError;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Until a region is told the same again: after the first time, and at most.
const WAIT_LEAST: Duration = Duration::from_secs(1);
const WAIT_MOST: Duration = Duration::from_secs(30);
/// Within this time a healthy node has heard that a table is to go, and lets nobody write to it. Writes through other
/// nodes are stopped by [`FenceWrites`].
const HEARD_WITHIN: Duration = Duration::from_secs(2);
const CHANGE_MAX: Duration = Duration::from_secs(5);
/// Tasks at once. One that waits for a region that is away takes seconds.
const IN_FLIGHT_MAX: usize = 256;

pub(crate) struct Replicas {
    node: Arc<Node>,
    look_every: Duration,
    /// By table and region; the own region stands for the table's partitions.
    in_flight: Arc<InFlight<(TableId, RegionId)>>,
    memory: Mutex<Memory>,
    messages_failed: Counter,
}

/// What this node has told since it leads the catalog.
#[derive(Default)]
struct Memory {
    partitions: BTreeMap<TableId, Receivers>,
    regions: BTreeMap<(TableId, RegionId), Told>,
    leaving: BTreeMap<TableId, Leaving>,
    /// Why tables do not take over what another region has set, as the log was told.
    hindered: BTreeMap<TableId, String>,
}

/// A table that goes, or leaves its group, once other regions have what was written here.
#[derive(Clone)]
struct Leaving {
    /// On this node's elapsed clock.
    since: Duration,
    /// The last change of each partition when it began. Tables that stay take writes all the time, so these are all that the others have to have.
    last_changes: Option<Vec<SequenceNumber>>,
}

/// What the partitions of a table know.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Receivers {
    /// Of the [`GlobalTable`].
    version: u64,
    /// Regions that have everything that was there when they became receivers.
    filled: BTreeSet<RegionId>,
}

/// What a region was told last of a table, and when it is told again, on this node's elapsed clock.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Told {
    global: GlobalTable,
    wait: Duration,
    again: Duration,
}

impl Replicas {
    pub fn new(node: &Arc<Node>, settings: &Settings, registry: &mut Registry) -> Arc<Replicas> {
        let registry = registry.sub_registry_with_prefix("stator_replicas");
        Arc::new(Replicas {
            node: node.clone(),
            look_every: settings.look_every,
            in_flight: InFlight::new(IN_FLIGHT_MAX),
            memory: Mutex::default(),
            messages_failed: registry
                .metric("messages_failed", "Messages about global tables that another region did not take"),
        })
    }

    /// Runs for as long as the node does; works only while this node leads the catalog.
    pub async fn run(self: Arc<Replicas>) {
        let mut changes = self.node.catalog_changes();
        loop {
            if self.node.leads_catalog() {
                self.begin_all(&self.node.catalog());
            } else {
                *self.memory.lock() = Memory::default();
            }
            if let Some(Err(_)) = self.node.environment().timeout(self.look_every, changes.changed()).await {
                return;
            }
        }
    }

    fn begin_all(self: &Arc<Replicas>, catalog: &Catalog) {
        let Some(own) = catalog.regions().own() else { return };
        self.memory.lock().forget_gone(catalog);
        let now = self.node.environment().clock.elapsed();
        for (id, global) in catalog.regions().tables() {
            let Some(table) = catalog.table_by_id(id) else { continue };
            let follows = self.can_follow(catalog, table);
            let known =
                self.memory.lock().partitions.get(&id).filter(|known| known.version == global.version()).cloned();
            let is_there = matches!(table.status, TableStatus::Active | TableStatus::Updating);
            let is_under_way = leaves(global, own) || !creating(global, own).is_empty();
            if is_there && (known.is_none() || is_under_way || follows) {
                self.begin(table, own, own, global);
            }
            // Partitions first: a region that is told to delete its table gets nothing more from them.
            if is_there && known.is_none() {
                continue;
            }
            let told = with_filled(global, &known.map(|known| known.filled).unwrap_or_default());
            for (region, _) in global.others(own) {
                let before = self.memory.lock().regions.get(&(id, region)).cloned();
                if let Some(next) = next(before.as_ref(), &told, now)
                    && self.begin(table, own, region, &told)
                {
                    self.memory.lock().regions.insert((id, region), next);
                }
            }
        }
    }

    /// Starts a task that tells a region, or the table's own partitions. `false`: one is under way.
    fn begin(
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
                if let Err(refusal) = replicas.tell_partitions(&table, own, global).await {
                    tracing::debug!(table = table.name, %refusal, "partitions of a global table cannot be told now");
                }
                replicas.follow(&table).await;
            } else {
                replicas.tell_region(&table, region, global).await;
            }
        };
        self.in_flight.spawn(&*self.node.environment().tasks, "replicas", key, work)
    }

    async fn tell_partitions(
        &self,
        table: &TableDescription,
        own: RegionId,
        global: GlobalTable,
    ) -> Result<(), Refusal> {
        let version = global.version();
        let known = self.memory.lock().partitions.get(&table.id).filter(|known| known.version == version).cloned();
        if known.is_none() {
            for replicate in replicates(&global, own) {
                tell_all(&self.node, table.id, &replicate).await?;
            }
        }
        // Recorded before other regions are called, because they are told nothing until then.
        let mut filled = known.map(|known| known.filled).unwrap_or_default();
        self.memory.lock().partitions.insert(table.id, Receivers { version, filled: filled.clone() });
        let creating = creating(&global, own);
        // A region that is being filled itself may lack what others have.
        if !creating.is_empty() && global.is(own, &ReplicaStatus::Active) {
            let feeds = tell_all(&self.node, table.id, &ShowRegionFeeds).await?;
            for region in creating {
                if !all_feeds(
                    stator_mutants::first_only(&feeds, Mutant::ActivateByOnePartition),
                    region,
                    |(_, feed)| feed.is_filled,
                ) {
                    filled.remove(&region);
                } else if !filled.contains(&region) && self.prepare_activation(table, region, &global).await {
                    filled.insert(region);
                }
            }
            self.memory.lock().partitions.insert(table.id, Receivers { version, filled });
        }
        if leaves(&global, own) { self.leave(table.id, own, &global).await } else { Ok(()) }
    }

    /// Does what has to happen before a filled replica is called ACTIVE. `false`: it has to be tried again.
    async fn prepare_activation(&self, table: &TableDescription, region: RegionId, global: &GlobalTable) -> bool {
        let prepared = async {
            // An empty table is copied without any message, so the region may not have created its table yet.
            stator_regions::share(&self.node, region, table, global.clone()).await?;
            // A region that missed both the deletion and the creation would not copy its writes to the new table.
            if is_made_again(global, region) {
                stator_regions::share_with_all(&self.node, table.id).await?;
            }
            stator_regions::copy_policy(&self.node, region, table.id).await
        };
        let prepared: Result<(), ShareError> = prepared.await;
        if let Err(error) = &prepared {
            self.messages_failed.inc();
            tracing::warn!(table = table.name, %region, %error, "a new replica has all items, but cannot be activated");
            self.node.environment().sleep(WAIT_LEAST).await;
        }
        prepared.is_ok()
    }

    /// Whether there is something to take over that another region has set. What does not fit the table is told once.
    fn can_follow(&self, catalog: &Catalog, table: &TableDescription) -> bool {
        let hindrance = match global_table::can_follow(catalog, table.id, self.node.environment().clock.wall_ms()) {
            Ok(can) => {
                self.memory.lock().hindered.remove(&table.id);
                return can;
            }
            Err(refusal) => refusal.to_string(),
        };
        let before = self.memory.lock().hindered.insert(table.id, hindrance.clone());
        if before.as_ref() != Some(&hindrance) {
            let table = &table.name;
            tracing::warn!(
                table,
                "the table differs from its replica in another region, whose settings do not fit: {hindrance}"
            );
        }
        false
    }

    async fn follow(&self, table: &TableDescription) {
        if !self.can_follow(&self.node.catalog(), table) {
            return;
        }
        let follow = GlobalTableChange::Follow { table: table.id, partitions: None, avoid: Vec::new() };
        let changed = self.node.change(Change::GlobalTable(Box::new(follow)), self.node.deadline(CHANGE_MAX)).await;
        match changed {
            Ok(_) => tracing::info!(table = table.name, "the table follows a change that was made in another region"),
            Err(error) => tracing::debug!(table = table.name, %error, "a change of another region cannot be made now"),
        }
    }

    /// Has the table go, or leave its group, once the other regions have what was written in it.
    async fn leave(&self, table: TableId, own: RegionId, global: &GlobalTable) -> Result<(), Refusal> {
        let now = self.node.environment().clock.elapsed();
        let begun = || Leaving { since: now, last_changes: None };
        let leaving = self.memory.lock().leaving.entry(table).or_insert_with(begun).clone();
        if now < leaving.since + HEARD_WITHIN {
            return Ok(());
        }
        if global.is_deleting(own) && self.node.catalog().format() >= REPLICA_DELETION_FORMAT {
            let drained =
                tell_all(&self.node, table, &FenceWrites::UntilReplicate { version: global.version() }).await?;
            if drained.contains(&Some(false)) {
                return Ok(());
            }
        }
        let feeds = tell_all(&self.node, table, &ShowRegionFeeds).await?;
        let last_changes = leaving.last_changes.unwrap_or_else(|| last_changes(&feeds));
        let has_it = |(place, feed): (usize, &RegionFeedStatus)| {
            feed.has(last_changes.get(place).copied().unwrap_or(feed.last_change))
        };
        let is_delivered = global
            .receivers(own)
            .all(|region| all_feeds(stator_mutants::first_only(&feeds, Mutant::LeaveByOnePartition), region, has_it));
        if global.is(own, &ReplicaStatus::Disassociating) {
            let since = leaving.since;
            self.memory.lock().leaving.insert(table, Leaving { since, last_changes: Some(last_changes) });
        }
        if !is_delivered || awaits_deleting_replica(global, own) {
            return Ok(());
        }
        if let Err(error) = self.share_before_leaving(table, own, global).await {
            self.messages_failed.inc();
            self.node.environment().sleep(WAIT_LEAST).await;
            return Err(Refusal::Unavailable(error.to_string()));
        }
        if self.node.catalog().regions().table(table).is_some_and(|now| now.version() != global.version()) {
            return Ok(());
        }
        let change = Change::GlobalTable(Box::new(GlobalTableChange::Leave { table }));
        let changed = self.node.change(change, self.node.deadline(CHANGE_MAX)).await;
        changed.map(|_| ()).map_err(|error| Refusal::Unavailable(error.to_string()))
    }

    /// Exchanges the list of replicas with every region that has to answer before this one may leave.
    async fn share_before_leaving(
        &self,
        table: TableId,
        own: RegionId,
        global: &GlobalTable,
    ) -> Result<(), ShareError> {
        // Another region may know a replica that this one does not, and which needs this region's writes, too.
        stator_regions::share_with_all(&self.node, table).await?;
        let catalog = self.node.catalog();
        let Some(description) = catalog.table_by_id(table) else { return Ok(()) };
        if global.receivers(own).next().is_none() {
            return Ok(());
        }
        // A deleting region that does not answer may be dead, and this one may have the only copy of its last writes.
        // An answer is enough: waiting until it has gone would block two replicas that leave at once.
        let deleting: Vec<RegionId> = global.partners(own).filter(|region| global.is_deleting(*region)).collect();
        for region in deleting {
            stator_regions::share(&self.node, region, description, global.clone()).await?;
        }
        Ok(())
    }

    async fn tell_region(&self, table: &TableDescription, region: RegionId, global: GlobalTable) {
        let status = |catalog: &Catalog| {
            let replica = catalog.regions().tables().find(|(id, _)| *id == table.id)?.1.replicas.get(&region)?;
            Some(replica.clone())
        };
        let before = status(&self.node.catalog());
        if let Err(error) = stator_regions::share(&self.node, region, table, global).await {
            self.messages_failed.inc();
            tracing::debug!(table = table.name, %region, %error, "a region did not take what is known of a table");
        }
        let after = status(&self.node.catalog());
        if let Some(replica) = after.filter(|after| Some(after) != before.as_ref()) {
            let (table, region) = (&table.name, &replica.region);
            match &replica.status {
                ReplicaStatus::Failed(reason) => tracing::warn!(table, region, "a replica cannot be created: {reason}"),
                status => tracing::info!(table, region, ?status, "a replica has changed"),
            }
        }
    }
}

impl Memory {
    fn forget_gone(&mut self, catalog: &Catalog) {
        self.partitions.retain(|table, _| catalog.table_by_id(*table).is_some());
        self.regions.retain(|(table, _), _| catalog.table_by_id(*table).is_some());
        self.leaving.retain(|table, _| is_leaving(catalog, *table) || is_disassociating(catalog, *table));
        self.hindered.retain(|table, _| catalog.regions().table(*table).is_some());
    }
}

/// Regions whose replicas are being made.
fn creating(global: &GlobalTable, own: RegionId) -> Vec<RegionId> {
    let is_creating = global.others(own).filter(|(_, replica)| replica.status == ReplicaStatus::Creating);
    is_creating.map(|(region, _)| region).collect()
}

/// What partitions are told, one after the other. A replica that is made again gets everything again: so they first hear that it went, which
/// nobody may have told them. Those that know the second already take neither.
fn replicates(global: &GlobalTable, own: RegionId) -> Vec<Replicate> {
    let (version, region) = (global.version(), own);
    let to: BTreeSet<RegionId> = global.partners(own).collect();
    let before: BTreeSet<RegionId> = to.iter().filter(|region| !is_made_again(global, **region)).copied().collect();
    // Even after an orderly departure the others can differ, because each sender stopped at another write.
    let has_left = |region: &RegionId| global.is(*region, &ReplicaStatus::Gone) || is_made_again(global, *region);
    let lost: BTreeSet<RegionId> =
        global.replicas.keys().copied().filter(has_left).chain(global.lost.clone()).collect();
    let replicate = |version, to| Replicate { version, region, to, lost: lost.clone() };
    let restarts = before != to;
    // An empty set would make partitions drop their tombstones and write none until the second command, although the
    // new replica may have the deleted items already. So this region stands in as a receiver. Nothing is sent to it.
    let before = if before.is_empty() { BTreeSet::from([own]) } else { before };
    let first = restarts.then(|| replicate(version - 1, before));
    first.into_iter().chain([replicate(version, to)]).collect()
}

/// Whether a replica is being created in a region that had one before.
fn is_made_again(global: &GlobalTable, region: RegionId) -> bool {
    global.replicas.get(&region).is_some_and(|replica| replica.status == ReplicaStatus::Creating && replica.version > 1)
}

/// Whether this region's replica is to go, or to leave the group.
fn leaves(global: &GlobalTable, own: RegionId) -> bool {
    global.is_deleting(own) || global.is(own, &ReplicaStatus::Disassociating)
}

/// Whether a disassociation has to wait for a replica that is being deleted. That replica may have writes that it has
/// not delivered, and this region would refuse them once it has left.
fn awaits_deleting_replica(global: &GlobalTable, own: RegionId) -> bool {
    global.is(own, &ReplicaStatus::Disassociating) && global.partners(own).any(|region| global.is_deleting(region))
}

/// Whether that is so of what all partitions, by their places, have sent to a region.
fn all_feeds(
    feeds: &[Option<Vec<RegionFeedStatus>>],
    region: RegionId,
    is_so: impl Fn((usize, &RegionFeedStatus)) -> bool,
) -> bool {
    feeds
        .iter()
        .enumerate()
        .all(|(place, feeds)| feeds.iter().flatten().any(|feed| feed.region == region && is_so((place, feed))))
}

/// The last change of each partition.
fn last_changes(feeds: &[Option<Vec<RegionFeedStatus>>]) -> Vec<SequenceNumber> {
    let last = |feeds: &Option<Vec<RegionFeedStatus>>| feeds.iter().flatten().map(|feed| feed.last_change).max();
    feeds.iter().map(|feeds| last(feeds).unwrap_or_default()).collect()
}

/// What regions are told: replicas that have everything are ACTIVE. The catalog here takes that from the answer of the region itself, so that
/// nobody calls a table ACTIVE that does not serve yet.
fn with_filled(global: &GlobalTable, filled: &BTreeSet<RegionId>) -> GlobalTable {
    let mut told = global.clone();
    for (region, replica) in &mut told.replicas {
        if replica.status == ReplicaStatus::Creating && filled.contains(region) {
            replica.status = ReplicaStatus::Active;
        }
    }
    told
}

/// What a region is to be told now, if anything: news at once, and the same again after growing waits.
fn next(before: Option<&Told>, global: &GlobalTable, now: Duration) -> Option<Told> {
    let wait = match before.filter(|before| before.global == *global) {
        Some(before) if now < before.again => return None,
        Some(before) => WAIT_MOST.min(before.wait * 2),
        None => WAIT_LEAST,
    };
    Some(Told { global: global.clone(), wait, again: now + wait })
}

#[cfg(test)]
mod tests;
