//! Creates and deletes shared tables as their records demand. Runs on the leader of a shared cluster's catalog.
//!
//! Every step may be repeated or arrive late, because each global table has its own shared table and name.

use super::{
    CREATION_TIMEOUT, REQUEST_TIMEOUT, StrongTables,
    messages::{Request, Response},
    state::{Record, RecordChange, Records, Stage},
};
use futures::future::join_all;
use parking_lot::Mutex;
use stator_catalog::{
    BillingSpec, Catalog, Change, KeySpan, PartitionDescription, TableDescription, TableSpec, TableStatus, voters,
};
use stator_changelog::SequenceNumber;
use stator_cluster::Node;
use stator_commands::{
    Refusal,
    regions::{DescribeRegionFeeds, FenceWrites, Replicate},
    strong_tables::{Applied, ChangeBatch, Continuation, NO_REGION, RestartCopy},
};
use stator_environment::InFlight;
use stator_item::{PartitionId, RegionId, TableId};
use stator_jobs::{broadcast, broadcast_with_retired, change_catalog, watch_catalog};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a removal waits for the replica tables that are deleted, so that their streams get the last changes too.
const LAST_CHANGES_TIMEOUT: Duration = Duration::from_secs(10);
const IN_FLIGHT_MAX: usize = 64;
/// The number of partitions for which a replica table is asked at once whether it has their changes.
const CONFIRMATIONS_MAX: usize = 32;

/// What this node knows about a table since it leads the catalog.
#[derive(Clone)]
struct Known {
    stage: Stage,
    /// When the stage was first seen, on the monotonic clock.
    since: Duration,
    /// The regions for which all partitions are known to keep their changes.
    receivers: Option<BTreeSet<RegionId>>,
}

struct Controller {
    tables: Arc<StrongTables>,
    shared: Arc<Node>,
    known: Mutex<BTreeMap<u128, Known>>,
}

pub(super) async fn run(tables: Arc<StrongTables>, shared: Arc<Node>) {
    let controller = Arc::new(Controller { tables, shared: shared.clone(), known: Mutex::default() });
    let (in_flight, tasks) = (InFlight::new(IN_FLIGHT_MAX), &*shared.environment().tasks);
    watch_catalog(&shared, POLL_INTERVAL, || {
        let (catalog, leads) = (shared.catalog(), shared.leads_catalog());
        let records = &catalog.section::<Records>().0;
        controller.known.lock().retain(|group, _| leads && records.contains_key(group));
        if !leads {
            return;
        }
        for record in records.values().filter(|record| controller.has_work(record)) {
            let (controller, record, name) = (controller.clone(), record.clone(), record.shared_name());
            in_flight.spawn(tasks, "shared table", name, async move {
                if let Err(refusal) = controller.advance(&record).await {
                    tracing::debug!(table = record.spec.name, %refusal, "cannot change a shared table yet; will retry");
                }
            });
        }
        // A former leader's request can create a table after its record has ended.
        let is_live = |record: &&Arc<Record>| !matches!(record.stage, Stage::Removed(_));
        let names: BTreeSet<String> = records.values().filter(is_live).map(|record| record.shared_name()).collect();
        for table in catalog.tables().filter(|it| it.status == TableStatus::Active && !names.contains(&it.name)) {
            let (shared, delete) = (shared.clone(), Change::DeleteTable { name: table.name.clone() });
            in_flight.spawn(tasks, "shared table", table.name.clone(), async move {
                _ = change_catalog(&shared, delete).await;
            });
        }
    })
    .await;
}

impl Controller {
    fn known(&self, record: &Record) -> Known {
        let (mut all, since) = (self.known.lock(), self.shared.environment().clock.elapsed());
        let new = || Known { stage: record.stage.clone(), since, receivers: None };
        let known = all.entry(record.group).or_insert_with(new);
        if known.stage != record.stage {
            *known = new();
        }
        known.clone()
    }

    fn has_work(&self, record: &Record) -> bool {
        match record.stage {
            Stage::Active(_) => self.known(record).receivers != Some(record.replicas()),
            Stage::Removed(_) => false,
            Stage::Creating | Stage::Prepared(_) | Stage::Removing(_) => true,
        }
    }

    async fn advance(&self, record: &Record) -> Result<(), Refusal> {
        let (shared, catalog, group) = (&*self.shared, self.shared.catalog(), record.group);
        let waited = shared.environment().clock.elapsed().saturating_sub(self.known(record).since);
        let change = match (&record.stage, catalog.table(&record.shared_name())) {
            // The region that got the request gives up first, unless it is down.
            (Stage::Creating | Stage::Prepared(_), _) if waited > 2 * CREATION_TIMEOUT => {
                RecordChange::Abort(group, "The table's regions did not all answer in time.".to_owned()).into()
            }
            (Stage::Creating, None) if is_ready_for_tables(shared, &catalog, record) => create(record),
            (Stage::Creating, Some(table)) if is_spread(&catalog, table) => {
                self.set_receivers(record, table.id).await?;
                RecordChange::Prepare(group, table.id).into()
            }
            (Stage::Active(table), _) => return self.set_receivers(record, *table).await,
            (Stage::Removing(_), None) => RecordChange::FinishRemoval(group).into(),
            (Stage::Removing(removal), Some(table)) if table.status == TableStatus::Active => {
                if removal.failure.is_none() {
                    let mut regions = record.replicas();
                    regions.retain(|region| *region == removal.remaining || waited < LAST_CHANGES_TIMEOUT);
                    broadcast(shared, table.id, &FenceWrites::Permanently).await?;
                    let (backlog, receiver) = (Backlog::of(shared, table.id).await?, (removal.remaining, group));
                    if !regions.iter().all(|region| backlog.has_delivered(&backlog, *region))
                        || !backlog.is_confirmed(&self.tables, shared, receiver).await
                    {
                        return Ok(());
                    }
                }
                Change::DeleteTable { name: table.name.clone() }
            }
            _ => return Ok(()),
        };
        change_catalog(shared, change).await
    }

    /// Makes the table's partitions keep their changes for exactly the regions that have a replica table.
    async fn set_receivers(&self, record: &Record, table: TableId) -> Result<(), Refusal> {
        let to = record.replicas();
        // Regions only ever leave.
        let version = (1 + record.regions.len() - to.len()) as u64;
        let replicate = Replicate { version, region: NO_REGION, to: to.clone(), lost: BTreeSet::new() };
        broadcast_with_retired(&self.shared, table, &replicate).await?;
        self.known.lock().entry(record.group).and_modify(|known| known.receivers = Some(to));
        Ok(())
    }
}

fn create(record: &Record) -> Change {
    let plain = TableSpec::plain(&record.shared_name(), "", BillingSpec::OnDemand { throughput: None });
    let table = Box::new(TableSpec { key: record.spec.key.clone(), ..plain });
    Change::CreateTable { table, partitions: Some(record.partitions), tables_max: None, avoid: Vec::new() }
}

/// Returns whether every region has a running node, and the catalog outlasts the loss of any region.
fn is_ready_for_tables(shared: &Node, catalog: &Catalog, record: &Record) -> bool {
    record.regions.values().all(|region| has_live_node(shared, &region.name))
        && catalog.partition(PartitionId::CATALOG).is_some_and(|partition| outlasts_any_region(catalog, partition))
}

/// Returns whether the shared cluster has a responsive storage node in the named region.
pub(super) fn has_live_node(shared: &Node, region: &str) -> bool {
    let (catalog, alive) = (shared.catalog(), shared.alive());
    let mut nodes = stator_catalog::AcceleratorView(&catalog).storage_nodes();
    nodes.any(|node| node.info.zone == region && alive.contains(&node.id))
}

fn is_spread(catalog: &Catalog, table: &TableDescription) -> bool {
    table.status == TableStatus::Active
        && catalog.routing().partitions(table.id).all(|partition| outlasts_any_region(catalog, partition))
}

/// Returns whether the voters outside any one region are a majority.
fn outlasts_any_region(catalog: &Catalog, partition: &PartitionDescription) -> bool {
    let zone = |(_, node)| catalog.node(node).map(|node| node.info.zone.as_str());
    let zones: Vec<_> = voters(&partition.members).map(zone).collect();
    zones.iter().all(|lost| 2 * zones.iter().filter(|zone| *zone != lost).count() > zones.len())
}

/// The change logs of a shared table, by partition and by the region that receives them.
pub(super) struct Backlog(BTreeMap<(PartitionId, RegionId), Feed>);

struct Feed {
    span: KeySpan,
    /// The last change that the replica table is known to have, or `None` while it gets a copy.
    received: Option<SequenceNumber>,
    last_change: SequenceNumber,
}

impl Backlog {
    pub async fn of(shared: &Node, table: TableId) -> Result<Backlog, Refusal> {
        let mut backlog = BTreeMap::new();
        for answer in broadcast_with_retired(shared, table, &DescribeRegionFeeds).await? {
            let span = shared.catalog().partition(answer.partition).ok_or(Refusal::DeadlinePassed)?.span;
            for feed in answer.outcome.ok_or(Refusal::NoSuchTable)? {
                let (received, last_change) = (feed.is_backfilled.then_some(feed.cursor), feed.last_change);
                backlog.insert((answer.partition, feed.region), Feed { span, received, last_change });
            }
        }
        Ok(Backlog(backlog))
    }

    fn feeds_to(&self, region: RegionId) -> impl Iterator<Item = (&(PartitionId, RegionId), &Feed)> {
        self.0.iter().filter(move |((_, to), _)| *to == region)
    }

    /// Returns whether `region` has every change that existed at the time of `earlier`. A partition that was started
    /// later has only later changes, and one that was deleted since has delivered all of its own.
    pub fn has_delivered(&self, earlier: &Backlog, region: RegionId) -> bool {
        let end = |key| earlier.0.get(key).map(|feed| feed.last_change).unwrap_or_default();
        self.feeds_to(region).all(|(key, feed)| feed.received >= Some(end(key)))
    }

    /// Asks a replica table whether it still has these changes, which were all delivered: its region may have been
    /// rolled back since. Starts a copy for each partition whose changes it lacks.
    pub async fn is_confirmed(&self, tables: &StrongTables, shared: &Node, (region, group): (RegionId, u128)) -> bool {
        let confirm = |(partition, span, up_to): (PartitionId, KeySpan, SequenceNumber)| async move {
            let continuation = Continuation::After(up_to);
            let empty = ChangeBatch { span, continuation, up_to, changes: Vec::new(), page: None };
            let response = tables.ask(region, Request::Changes(group, empty), REQUEST_TIMEOUT).await;
            if matches!(response, Ok(Response::Applied(Applied::Gap))) {
                tables.metrics.copies.inc();
                let (client, deadline) = (shared.partition_client(), shared.deadline(REQUEST_TIMEOUT));
                _ = client.ask_partition(partition, RestartCopy { region }, deadline).await;
            }
            response.map(|response| matches!(response, Response::Applied(Applied::All)))
        };
        let feeds: Vec<_> = self.feeds_to(region).map(|(key, feed)| (key.0, feed.span, feed.last_change)).collect();
        let mut is_confirmed = true;
        for feeds in feeds.chunks(CONFIRMATIONS_MAX) {
            let outcomes = join_all(feeds.iter().copied().map(confirm).collect::<Vec<_>>()).await;
            for (feed, outcome) in feeds.iter().zip(outcomes) {
                // Requests that arrive together can overload one partition each time, so repeat a failed one alone.
                let outcome = if outcome.is_ok() { outcome } else { confirm(*feed).await };
                let Ok(has_changes) = outcome else { return false };
                is_confirmed &= has_changes;
            }
        }
        is_confirmed
    }
}
