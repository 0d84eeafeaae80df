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
    global_table::{self, is_disassociating, is_leaving},
};
use stator_changelog::SequenceNumber;
use stator_cluster::Node;
use stator_environment::{InFlight, Register};
use stator_item::{RegionId, TableId};
use stator_partition::{
    Refusal,
    regions::{RegionFeedStatus, Replicate, ShowRegionFeeds},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Until a region is told the same again: after the first time, and at most.
const WAIT_LEAST: Duration = Duration::from_secs(1);
const WAIT_MOST: Duration = Duration::from_secs(30);
/// Within this time every node has heard that a table is to go, and lets nobody write to it.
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
        let is_known = self.memory.lock().partitions.get(&table.id).is_some_and(|known| known.version == version);
        if !is_known {
            for replicate in replicates(&global, own) {
                tell_all(&self.node, table.id, &replicate).await?;
            }
        }
        let creating = creating(&global, own);
        let mut filled = BTreeSet::new();
        // A region that is being filled itself may lack what others have.
        if !creating.is_empty() && global.is(own, &ReplicaStatus::Active) {
            let feeds = tell_all(&self.node, table.id, &ShowRegionFeeds).await?;
            filled.extend(creating.into_iter().filter(|region| all_feeds(&feeds, *region, |(_, feed)| feed.is_filled)));
        }
        self.memory.lock().partitions.insert(table.id, Receivers { version, filled });
        if leaves(&global, own) { self.leave(table.id, own, &global).await } else { Ok(()) }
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
        let feeds = tell_all(&self.node, table, &ShowRegionFeeds).await?;
        let last_changes = leaving.last_changes.unwrap_or_else(|| last_changes(&feeds));
        let has_it = |(place, feed): (usize, &RegionFeedStatus)| {
            feed.has(last_changes.get(place).copied().unwrap_or(feed.last_change))
        };
        if !global.receivers(own).all(|region| all_feeds(&feeds, region, has_it)) {
            if global.is(own, &ReplicaStatus::Disassociating) {
                let since = leaving.since;
                self.memory.lock().leaving.insert(table, Leaving { since, last_changes: Some(last_changes) });
            }
            return Ok(());
        }
        let change = Change::GlobalTable(Box::new(GlobalTableChange::Leave { table }));
        let changed = self.node.change(change, self.node.deadline(CHANGE_MAX)).await;
        changed.map(|_| ()).map_err(|error| Refusal::Unavailable(error.to_string()))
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
            tracing::info!(table = table.name, region = replica.region, status = ?replica.status, "a replica has changed");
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
    let is_made_again = |region: &RegionId| {
        let replica = global.replicas.get(region);
        replica.is_some_and(|replica| replica.status == ReplicaStatus::Creating && replica.version > 1)
    };
    let before: BTreeSet<RegionId> = to.iter().filter(|region| !is_made_again(region)).copied().collect();
    let replicate = |version, to| Replicate { version, region, to, lost: global.lost.clone() };
    let first = (before != to).then(|| replicate(version - 1, before));
    first.into_iter().chain([replicate(version, to)]).collect()
}

/// Whether this region's replica is to go, or to leave the group.
fn leaves(global: &GlobalTable, own: RegionId) -> bool {
    global.is_deleting(own) || global.is(own, &ReplicaStatus::Disassociating)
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
mod tests {
    use super::*;
    use stator_catalog::{TableReplica, global_table::settings::SharedSettings};

    fn global(replicas: &[(u32, ReplicaStatus)]) -> GlobalTable {
        let replica = |(region, status): &(u32, ReplicaStatus)| {
            (RegionId(*region), TableReplica::new(format!("r{region}"), status.clone()))
        };
        GlobalTable {
            group: 1,
            replicas: replicas.iter().map(replica).collect(),
            settings: SharedSettings::default(),
            lost: BTreeSet::new(),
        }
    }

    #[test]
    fn news_is_told_at_once_and_the_same_again_after_growing_waits() {
        let table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Creating)]);
        let (mut told, mut at) = (None, Vec::new());
        for second in 0..120 {
            if let Some(next) = next(told.as_ref(), &table, Duration::from_secs(second)) {
                told = Some(next);
                at.push(second);
            }
        }
        assert_eq!(at, [0, 1, 3, 7, 15, 31, 61, 91]);
        let news = with_filled(&table, &BTreeSet::from([RegionId(2)]));
        let next = next(told.as_ref(), &news, Duration::from_secs(92)).expect("it is news");
        assert_eq!((next.wait, next.again), (WAIT_LEAST, Duration::from_secs(93)));
    }

    #[test]
    fn a_replica_that_is_made_again_gets_everything_again() {
        let own = RegionId(1);
        let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Active), (3, ReplicaStatus::Creating)]);
        let receivers = |table: &GlobalTable| -> Vec<_> {
            let told = replicates(table, own).into_iter();
            told.map(|replicate| (replicate.version, replicate.to.into_iter().map(|region| region.0).collect()))
                .collect()
        };
        let first: Vec<(u64, Vec<u32>)> = receivers(&table);
        assert_eq!(first, [(table.version(), vec![2, 3])]);
        let known = table.version();
        // It went, and nobody has told the partitions.
        table.replicas.get_mut(&RegionId(3)).expect("it is there").version = 3;
        assert_eq!(receivers(&table), [(table.version() - 1, vec![2]), (table.version(), vec![2, 3])]);
        assert!(table.version() - 1 > known);
    }

    #[test]
    fn partitions_hear_of_their_own_region_and_of_lost_ones() {
        let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Active)]);
        table.lost.insert(RegionId(3));
        // Only one that is being made again is left out at first.
        table.replicas.get_mut(&RegionId(2)).expect("it is there").version = 3;
        let (version, to, lost) = (table.version(), BTreeSet::from([RegionId(2)]), table.lost.clone());
        assert_eq!(replicates(&table, RegionId(1)), [Replicate { version, region: RegionId(1), to, lost }]);
    }

    #[test]
    fn each_partition_has_to_send_up_to_its_own_last_change() {
        let feed = |last| RegionFeedStatus {
            region: RegionId(2),
            is_filled: true,
            cursor: SequenceNumber(1),
            last_change: SequenceNumber(last),
            lacks_from_ms: None,
        };
        let feeds = [Some(vec![feed(5), feed(7)]), Some(vec![feed(3)])];
        let last = last_changes(&feeds);
        assert_eq!(last, [SequenceNumber(7), SequenceNumber(3)]);
        assert!(all_feeds(&feeds, RegionId(2), |(place, feed)| feed.last_change == last[place]));
    }

    #[test]
    fn a_replica_is_active_when_all_partitions_have_sent_everything() {
        let feed = |region, is_filled| RegionFeedStatus {
            region: RegionId(region),
            is_filled,
            cursor: SequenceNumber(5),
            last_change: SequenceNumber(6),
            lacks_from_ms: None,
        };
        for (feeds, expected) in [
            (vec![Some(vec![feed(2, true)]), Some(vec![feed(2, true), feed(3, false)])], true),
            (vec![Some(vec![feed(2, true)]), Some(vec![feed(2, false)])], false),
            (vec![Some(vec![feed(2, true)]), Some(vec![feed(3, true)])], false),
            (vec![Some(vec![feed(2, true)]), None], false),
        ] {
            assert_eq!(all_feeds(&feeds, RegionId(2), |(_, feed)| feed.is_filled), expected, "{feeds:?}");
        }
        let table = global(&[
            (1, ReplicaStatus::Active),
            (2, ReplicaStatus::Creating),
            (3, ReplicaStatus::Deleting { here: false }),
        ]);
        assert_eq!(creating(&table, RegionId(1)), [RegionId(2)]);
        let told = with_filled(&table, &BTreeSet::from([RegionId(2), RegionId(3)]));
        assert_eq!(
            told,
            global(&[
                (1, ReplicaStatus::Active),
                (2, ReplicaStatus::Active),
                (3, ReplicaStatus::Deleting { here: false })
            ])
        );
    }
}
