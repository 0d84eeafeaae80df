//! Brings this region's replica tables in line with their records in the shared clusters, and reports back. Runs on the
//! leader of the region's catalog.
//!
//! The order of the steps keeps a table linearizable. Its own partitions refuse clients before the shared table takes
//! a write. They serve clients again only after the shared table has delivered everything and has been deleted.

use super::{
    CREATION_TIMEOUT, REQUEST_TIMEOUT, StrongTables,
    state::{self, Progress, Record, RecordChange, Records, Region, Stage},
};
use parking_lot::Mutex;
use stator_catalog::{
    Catalog, Change, GlobalTableChange, TableDescription, TableStatus,
    global_table::can_sync_settings,
    recovery::recovery_epoch,
    strong_table::{Phase, StrongTable, StrongTableChange, replica_spec},
};
use stator_cluster::{ChangeError, Deadline, Node};
use stator_commands::{Refusal, strong_tables::Follow};
use stator_environment::InFlight;
use stator_item::{RegionId, TableId};
use stator_jobs::{broadcast, change_catalog};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a table that is an ordinary one again still shows the replicas that other regions have not deleted yet.
const DELETION_WAIT: Duration = Duration::from_secs(10);
const IN_FLIGHT_MAX: usize = 64;
pub(super) const NOT_EMPTY: &str = "Only an empty table can become a global table with MultiRegionConsistency set to \
    STRONG. Create an empty table, add its replicas, and then copy the items into it.";

/// What this node knows about a replica table since it leads the catalog.
#[derive(Clone)]
struct Known {
    phase: Phase,
    /// When the phase was first seen, on the monotonic clock.
    since: Duration,
    /// The [`recovery_epoch`] in which all partitions were found to follow the shared table.
    follows_in: Option<u64>,
}

/// Everything that decides the next step for one global table.
struct View<'a> {
    own: RegionId,
    group: u128,
    catalog: &'a Catalog,
    /// The shared cluster's catalog, if this node has it.
    shared: Option<&'a Catalog>,
    /// How long the replica table has been in its phase.
    waited: Duration,
    /// Whether all its partitions follow the shared table.
    follows: bool,
}

#[derive(PartialEq, Debug)]
enum Step {
    /// Makes the partitions of this table follow the shared table.
    Follow(TableId),
    /// Makes them stop, and ends the table's phase.
    Unfollow(TableId),
    /// Creates the replica table.
    Join,
    Local(Change),
    Shared(RecordChange),
}

struct Controller {
    tables: Arc<StrongTables>,
    known: Mutex<BTreeMap<u128, Known>>,
}

pub(super) async fn run(tables: Arc<StrongTables>) {
    let (node, in_flight) = (tables.node.clone(), InFlight::new(IN_FLIGHT_MAX));
    let controller = Arc::new(Controller { tables, known: Mutex::default() });
    loop {
        let has_work = |catalog: &Catalog| *catalog.regions().strong() != Default::default();
        node.wait_for_catalog(has_work, Deadline(Duration::MAX)).await;
        let groups = if node.leads_catalog() { controller.groups() } else { BTreeSet::new() };
        controller.known.lock().retain(|group, _| groups.iter().any(|(_, other)| other == group));
        for (cluster, group) in groups {
            let shared = controller.tables.member(cluster).map(|member| member.catalog());
            if controller.next_step(group, shared.as_deref()).is_some() {
                let controller = controller.clone();
                in_flight.spawn(&*node.environment().tasks, "strong table", group, async move {
                    if let Err(refusal) = controller.advance(cluster, group).await {
                        tracing::debug!(%refusal, "cannot change a strongly consistent table yet; will retry");
                    }
                });
            }
        }
        node.environment().sleep(POLL_INTERVAL).await;
    }
}

impl Controller {
    /// Returns the shared cluster and the id of each table that either side knows.
    fn groups(&self) -> BTreeSet<(u128, u128)> {
        let catalog = self.tables.node.catalog();
        let mut groups: BTreeSet<_> =
            catalog.regions().strong().tables.values().map(|strong| (strong.cluster, strong.global.group)).collect();
        for (cluster, member) in self.tables.members.read().iter() {
            groups.extend(member.catalog().section::<Records>().0.keys().map(|group| (*cluster, *group)));
        }
        groups
    }

    fn next_step(&self, group: u128, shared: Option<&Catalog>) -> Option<Step> {
        let (catalog, now) = (&*self.tables.node.catalog(), self.tables.node.environment().clock.elapsed());
        let (mut waited, mut follows) = (Duration::ZERO, false);
        if let Some((_, strong)) = catalog.regions().strong().of_group(group) {
            let mut all = self.known.lock();
            let known = all.entry(group).or_insert(Known { phase: strong.phase.clone(), since: now, follows_in: None });
            if known.phase != strong.phase {
                (known.phase, known.since) = (strong.phase.clone(), now);
            }
            (waited, follows) = (now - known.since, known.follows_in == Some(recovery_epoch(catalog)));
        }
        View { own: self.tables.region(), group, catalog, shared, waited, follows }.next_step()
    }

    /// Takes the next step, as the leaders' versions of both catalogs demand it.
    async fn advance(&self, cluster: u128, group: u128) -> Result<(), Refusal> {
        let (node, member) = (&*self.tables.node, self.tables.member(cluster));
        let phase = || async move {
            let catalog = node.fresh_catalog(node.deadline(REQUEST_TIMEOUT)).await.ok_or(Refusal::DeadlinePassed)?;
            Ok::<_, Refusal>(catalog.regions().strong().of_group(group).map(|(_, strong)| strong.phase.clone()))
        };
        let (before, mut shared) = (phase().await?, None);
        if let Some(member) = &member {
            shared = member.fresh_catalog(member.deadline(REQUEST_TIMEOUT)).await;
        }
        // A later leader may have changed both catalogs meanwhile. A new phase must not meet an old record.
        if phase().await? != before {
            return Ok(());
        }
        match (self.next_step(group, shared.as_deref()), member, shared) {
            (Some(Step::Follow(table)), ..) => self.follow(table).await,
            (Some(Step::Unfollow(table)), ..) => unfollow(node, table).await,
            (Some(Step::Local(change)), ..) => change_catalog(node, change).await,
            (Some(Step::Shared(change)), Some(member), _) => change_catalog(&member, change.into()).await,
            (Some(Step::Join), Some(member), Some(shared)) => {
                let Some(record) = state::record(&shared, group) else { return Ok(()) };
                match node.change(self.join(cluster, record), node.deadline(REQUEST_TIMEOUT)).await {
                    Ok(_) => Ok(()),
                    Err(ChangeError::DeadlinePassed) => Err(Refusal::DeadlinePassed),
                    Err(ChangeError::Refused(refusal)) => {
                        tracing::warn!(table = record.spec.name, "cannot create a replica table: {refusal}");
                        let (own, name) = (self.tables.region(), self.tables.name_in(cluster, self.tables.region()));
                        let reason = format!("Region {}: {refusal}", name.unwrap_or_default());
                        change_catalog(&member, RecordChange::Leave(group, own, reason).into()).await
                    }
                }
            }
            _ => Ok(()),
        }
    }

    async fn follow(&self, table: TableId) -> Result<(), Refusal> {
        let (node, catalog) = (&*self.tables.node, self.tables.node.catalog());
        let Some(strong) = catalog.regions().strong().get(table) else { return Ok(()) };
        let group = strong.global.group;
        let drained = broadcast(node, table, &Follow { version: strong.follow_version, group: Some(group) }).await?;
        if drained.contains(&Some(false)) {
            return Ok(());
        }
        if strong.phase == Phase::Creating && !self.tables.is_empty(table).await? {
            let to = Phase::Ending(Some(NOT_EMPTY.to_owned()));
            return change_catalog(node, StrongTableChange::Advance { group, from: Phase::Creating, to }.into()).await;
        }
        self.known.lock().entry(group).and_modify(|known| known.follows_in = Some(recovery_epoch(&catalog)));
        Ok(())
    }

    fn join(&self, cluster: u128, record: &Record) -> Change {
        let (node, mut spec) = (&self.tables.node, record.spec.clone());
        let arn = |region| format!(":dynamodb:{}:", record.regions.get(&region).map_or("", |region| &region.name));
        let (from, to) = (arn(record.home), arn(self.tables.region()));
        spec.resource_policy = spec.resource_policy.map(|document| document.replace(&from, &to).into());
        let ((global, witness), follow_version) = (record.describe(), node.environment().clock.wall_ms());
        let strong = Box::new(StrongTable { cluster, global, witness, phase: Phase::Joining, follow_version });
        let (catalog, alive) = (node.catalog(), node.alive());
        let avoid = catalog.joined_nodes().map(|node| node.id).filter(|node| !alive.contains(node)).collect();
        StrongTableChange::Join { spec: Box::new(spec), strong, partitions: record.partitions, avoid }.into()
    }
}

async fn unfollow(node: &Node, table: TableId) -> Result<(), Refusal> {
    let catalog = node.catalog();
    let (Some(strong), Some(description)) = (catalog.regions().strong().get(table), catalog.table_by_id(table)) else {
        return Ok(());
    };
    let Phase::Ending(failure) = strong.phase.clone() else { return Ok(()) };
    broadcast(node, table, &Follow { version: strong.follow_version + 1, group: None }).await?;
    match &failure {
        Some(reason) => tracing::warn!(table = description.name, "cannot make the table strongly consistent: {reason}"),
        None => tracing::info!(table = description.name, "the table is no longer a strongly consistent global table"),
    }
    let (group, from) = (strong.global.group, strong.phase.clone());
    change_catalog(node, StrongTableChange::Advance { group, from, to: Phase::Ended(failure) }.into()).await
}

impl View<'_> {
    fn next_step(&self) -> Option<Step> {
        let record = self.shared.and_then(|shared| state::record(shared, self.group)).map(|record| &**record);
        let Some((id, strong)) = self.catalog.regions().strong().of_group(self.group) else {
            return self.without_table(record.filter(|record| record.has(self.own))?);
        };
        let table = self.catalog.table_by_id(id).filter(|table| table.status != TableStatus::Deleting)?;
        match (&strong.phase, record) {
            (Phase::Ending(_), _) => Some(Step::Unfollow(id)),
            (Phase::Ended(failure), Some(record)) if record.has(self.own) => {
                Some(self.leave(failure.clone().unwrap_or_else(|| "The table was detached.".to_owned())))
            }
            (Phase::Ended(failure), _) => {
                let is_done = record.is_none() || self.waited > DELETION_WAIT;
                (failure.is_none() && is_done).then(|| Step::Local(StrongTableChange::Forget(self.group).into()))
            }
            (Phase::Creating, _) if self.waited > CREATION_TIMEOUT => {
                Some(self.advance(strong, Phase::Ending(Some(timeout_reason(strong, record)))))
            }
            _ if !self.follows => Some(Step::Follow(id)),
            (_, Some(record)) if record.has(self.own) => {
                self.by_stage(table, strong, record).or_else(|| self.exchange(table, strong, record))
            }
            _ if self.shared.is_none() => None,
            (Phase::Creating, None) => Some(Step::Shared(RecordChange::Create(Box::new(self.new_record(id, strong)?)))),
            // The table has ended without this region, whose catalog must have been rolled back.
            (Phase::Joining, _) => Some(Step::Local(StrongTableChange::DeleteReplica(self.group).into())),
            _ => Some(self.advance(strong, Phase::Ending(None))),
        }
    }

    /// Returns the next step of a witness, or of a region that has not created its table or has deleted it.
    fn without_table(&self, record: &Record) -> Option<Step> {
        let region = record.regions.get(&self.own)?;
        let progress = match record.stage {
            Stage::Removing(_) | Stage::Removed(_) => return Some(self.leave(String::new())),
            Stage::Active(_) => Progress::Active,
            _ if record.home == self.own => return Some(self.leave("The table no longer exists.".to_owned())),
            Stage::Creating | Stage::Prepared(_) => Progress::Ready,
        };
        if !region.is_witness {
            return Some(Step::Join);
        }
        let (group, settings) = (self.group, Default::default());
        let report = RecordChange::Report { group, region: self.own, progress, is_protected: false, settings };
        (region.progress < progress).then_some(Step::Shared(report))
    }

    /// Returns the step that the record's stage demands of a replica table that follows the shared table.
    fn by_stage(&self, table: &TableDescription, strong: &StrongTable, record: &Record) -> Option<Step> {
        let end =
            |remaining: RegionId, failure: &Option<String>| match remaining == self.own || table.deletion_protection {
                true => self.advance(strong, Phase::Ending(failure.clone())),
                false => Step::Local(StrongTableChange::DeleteReplica(self.group).into()),
            };
        match (&record.stage, &strong.phase) {
            (Stage::Prepared(_), Phase::Creating) if record.awaited_regions().is_empty() => {
                Some(self.advance(strong, Phase::Activating))
            }
            (Stage::Prepared(_), Phase::Activating) => Some(Step::Shared(RecordChange::Activate(self.group))),
            (Stage::Active(shared), phase) if *phase != Phase::Active(*shared) => {
                Some(self.advance(strong, Phase::Active(*shared)))
            }
            (Stage::Removing(removal), _) if removal.failure.is_some() => {
                Some(end(removal.remaining, &removal.failure))
            }
            (Stage::Removed(removal), _) => Some(end(removal.remaining, &removal.failure)),
            _ => None,
        }
    }

    /// Returns a step that passes status or settings between the replica table and its record.
    fn exchange(&self, table: &TableDescription, strong: &StrongTable, record: &Record) -> Option<Step> {
        let (region, (global, witness)) = (record.regions.get(&self.own)?, record.describe());
        let progress = match strong.phase {
            Phase::Active(_) => Progress::Active,
            _ if table.status == TableStatus::Creating => Progress::Creating,
            _ => Progress::Ready,
        };
        let (is_protected, settings) = (table.deletion_protection, &strong.global.settings);
        if progress > region.progress
            || is_protected != region.is_protected
            || record.settings.clone().adopt_newer(settings)
        {
            let (group, region, settings) = (self.group, self.own, settings.clone());
            return Some(Step::Shared(RecordChange::Report { group, region, progress, is_protected, settings }));
        }
        if global.replicas != strong.global.replicas
            || witness != strong.witness
            || settings.clone().adopt_newer(&global.settings)
        {
            return Some(Step::Local(StrongTableChange::Update { global, witness }.into()));
        }
        let sync = GlobalTableChange::SyncSettings { table: table.id, partitions: None, avoid: Vec::new() };
        (can_sync_settings(self.catalog, table.id, 0) == Ok(true))
            .then(|| Step::Local(Change::GlobalTable(Box::new(sync))))
    }

    fn new_record(&self, table: TableId, strong: &StrongTable) -> Option<Record> {
        let region = |(id, name): (&RegionId, &String)| {
            let is_witness = !strong.global.replicas.contains_key(id);
            (*id, Region { name: name.clone(), is_witness, progress: Progress::Creating, is_protected: false })
        };
        Some(Record {
            group: self.group,
            spec: replica_spec(self.catalog, table)?,
            partitions: self.catalog.routing().partitions(table).count() as u64,
            home: self.own,
            regions: self
                .catalog
                .regions()
                .strong()
                .clusters
                .get(&strong.cluster)?
                .regions
                .iter()
                .map(region)
                .collect(),
            settings: strong.global.settings.clone(),
            stage: Stage::Creating,
        })
    }

    fn advance(&self, strong: &StrongTable, to: Phase) -> Step {
        Step::Local(StrongTableChange::Advance { group: self.group, from: strong.phase.clone(), to }.into())
    }

    fn leave(&self, reason: String) -> Step {
        Step::Shared(RecordChange::Leave(self.group, self.own, reason))
    }
}

fn timeout_reason(strong: &StrongTable, record: Option<&Record>) -> String {
    let awaited = record.map(Record::awaited_regions).filter(|awaited| !awaited.is_empty()).unwrap_or_else(|| {
        let others = strong.global.replicas.values().chain(&strong.witness);
        others
            .filter(|other| other.status != stator_catalog::ReplicaStatus::Active)
            .map(|it| it.region.as_str())
            .collect()
    });
    format!(
        "The table is still an ordinary table, because region {} was not ready within {} seconds. Check that every \
         node of the three regions can reach the peer addresses of all others, and try again.",
        awaited.join(" or "),
        CREATION_TIMEOUT.as_secs()
    )
}
