//! The warnings and gauges of strongly consistent tables, from this node's own replicas in the shared clusters.

use super::{
    StrongTables, local_id, sender,
    state::{Records, Stage},
};
use stator_catalog::{
    Catalog, PartitionDescription, ReplicaStatus,
    global_table::can_sync_settings,
    strong_table::{Phase, StrongTable},
    voters,
};
use stator_cluster::{NoMajority, Node};
use stator_item::{PartitionId, RegionId};
use stator_partition::cursors::{self, Cursor};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How long changes may wait for a replica table, or a node may be silent, before the status reports it.
const WARNING_AFTER: Duration = Duration::from_secs(15);
const PAGE: &str = "docs/services/strong-tables.md#when-something-fails";

/// The partitions of shared tables whose changes wait for a replica table, by global table, region and partition.
#[derive(Default)]
pub(super) struct Backlogs(BTreeMap<(u128, RegionId, PartitionId), Backlog>);

struct Backlog {
    cursor: Cursor,
    /// When the cursor last moved, or the changes began to wait, on the monotonic clock.
    since: Duration,
    /// The table's name and the region's.
    names: (String, String),
    /// The sender's last error, if this node leads the partition.
    error: Option<String>,
}

impl StrongTables {
    /// Updates the backlogs and the gauges.
    pub(super) fn measure(&self) {
        let (now, members) = (self.node.environment().clock.elapsed(), self.members.read().clone());
        let mut backlogs = self.backlogs.lock();
        let (before, mut led) = (std::mem::take(&mut backlogs.0), 0);
        for member in members.values() {
            let catalog = member.catalog();
            let active = catalog.section::<Records>().0.values().filter_map(|record| match &record.stage {
                Stage::Active(table) => Some((*table, record)),
                Stage::Removing(removal) if removal.failure.is_none() => {
                    Some((catalog.table(&record.shared_name())?.id, record))
                }
                _ => None,
            });
            let active: BTreeMap<_, _> = active.collect();
            for replica in member.replicas() {
                let Some(record) = active.get(&replica.table_id()) else { continue };
                led += i64::from(replica.leadership().leads);
                for (id, region) in &record.regions {
                    let waiting = replica.applied(|state| {
                        let cursor = cursors::region(state, *id)?;
                        (cursor.processed < state.last_change() || cursor.copied_to.is_some()).then_some(cursor)
                    });
                    let Some(cursor) = waiting.flatten() else { continue };
                    let key = (record.group, *id, replica.description().id);
                    let since = before.get(&key).filter(|it| it.cursor == cursor).map_or(now, |it| it.since);
                    let errors = replica.backlogs.errors(sender::NAME).into_iter();
                    let error = errors.filter(|(unit, _)| *unit == u128::from(id.0)).map(|(_, error)| error).next();
                    let names = (record.spec.name.clone(), region.name.clone());
                    backlogs.0.insert(key, Backlog { cursor, since, names, error });
                }
            }
        }
        let lag = backlogs.0.values().map(|backlog| now - backlog.since).max().unwrap_or_default();
        self.metrics.lag_seconds.set(lag.as_secs().cast_signed());
        self.metrics.partitions_led.set(led);
        self.metrics.members_down.set(self.problems.lock().len() as i64);
    }

    /// Returns this node's warnings for `stator status`.
    pub fn warnings(&self) -> Vec<String> {
        let (id, catalog, now) = (self.node.id(), self.node.catalog(), self.node.environment().clock.elapsed());
        let mut warnings = BTreeSet::new();
        for (&cluster, regions) in &catalog.regions().strong().clusters {
            let names: Vec<&str> = regions.regions.values().map(String::as_str).collect();
            let has_table =
                catalog.regions().strong().tables.values().any(|it| it.cluster == cluster && !it.has_ended());
            let problems = match self.member(cluster) {
                Some(member) => cluster_problems(&member, &names),
                None => {
                    let problem = self.problems.lock().get(&cluster).filter(|_| has_table).cloned();
                    problem.map(|problem| format!("it is no running member: {problem}")).into_iter().collect()
                }
            };
            let text = |problem| format!("node {id}, in the shared cluster of {}: {problem}. {PAGE}", names.join(", "));
            warnings.extend(problems.into_iter().map(text));
        }
        for Backlog { since, names: (table, region), error, .. } in self.backlogs.lock().0.values() {
            if now - *since > WARNING_AFTER {
                let error = error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
                warnings.insert(format!(
                    "node {id}: the replica of table {table} in region {region} takes no changes, so its eventually \
                     consistent reads, indexes, stream and backups fall behind{error}. {PAGE}"
                ));
            }
        }
        let of_tables = failed_creations(&catalog).chain(refused_settings(&catalog)).chain(departures(&catalog));
        warnings.into_iter().chain(of_tables.filter(|_| self.node.leads_catalog())).collect()
    }
}

/// Returns what is wrong with a shared cluster that has tables, as its node `member` sees it.
fn cluster_problems(member: &Node, regions: &[&str]) -> Vec<String> {
    let catalog = member.catalog();
    if catalog.tables().len() == 0 {
        return Vec::new();
    }
    let silent = member.last_seen_ago().into_iter().filter(|(_, ago)| *ago > WARNING_AFTER);
    let silent = silent.filter_map(|(node, _)| catalog.node(node)).map(|node| {
        format!("node {} of {} does not answer at {}", local_id(&node.info), node.info.zone, node.info.peer_address)
    });
    let no_majority = NoMajority::seen_by(member).map(|_| {
        "no second region is reachable, so writes and strongly consistent reads of its tables fail".to_owned()
    });
    let alive = member.alive();
    let votes_in = |partition: &PartitionDescription, region: &str| {
        let mut live = voters(&partition.members).filter(|(_, node)| alive.contains(node));
        live.any(|(_, node)| catalog.node(node).is_some_and(|node| node.info.zone == region))
    };
    let without_vote = regions.iter().filter(|region| catalog.partitions().any(|it| !votes_in(it, region)));
    let without_vote = without_vote
        .map(|region| format!("{region} has no working voter in some partitions, so they need both other regions"));
    no_majority.into_iter().chain(silent).chain(without_vote).collect()
}

/// Returns a warning for each region that has left a table which the others still use.
fn departures(catalog: &Catalog) -> impl Iterator<Item = String> {
    let own = catalog.regions().own();
    let is_settled = move |it: &StrongTable| {
        matches!(it.phase, Phase::Active(_)) && own.and_then(|own| it.table_status(own)).is_none()
    };
    let tables = catalog.regions().strong().tables.iter().filter(move |(_, strong)| is_settled(strong));
    tables.filter_map(|(table, strong)| Some((catalog.table_by_id(*table)?, strong))).flat_map(|(table, strong)| {
        let gone = strong.global.replicas.values().filter(|replica| replica.status == ReplicaStatus::Gone);
        gone.map(|replica| {
            format!(
                "region {} has left the strongly consistent table {}, so a table of that name there has other items. \
                 End the table, and create it again if you need three regions. {PAGE}",
                replica.region, table.name
            )
        })
    })
}

fn refused_settings(catalog: &Catalog) -> impl Iterator<Item = String> {
    let active = catalog.regions().strong().tables.iter().filter(|(_, it)| matches!(it.phase, Phase::Active(_)));
    active.filter_map(|(table, _)| {
        let (refusal, name) = (can_sync_settings(catalog, *table, 0).err()?, &catalog.table_by_id(*table)?.name);
        Some(format!("table {name} cannot adopt a setting of another region, so change it there again: {refusal}"))
    })
}

fn failed_creations(catalog: &Catalog) -> impl Iterator<Item = String> {
    catalog.regions().strong().tables.iter().filter_map(|(table, strong)| {
        let (Phase::Ended(Some(reason)), Some(table)) = (&strong.phase, catalog.table_by_id(*table)) else {
            return None;
        };
        Some(format!(
            "the replicas of table {} are CREATION_FAILED: {reason} To clear this, create them again or delete them",
            table.name
        ))
    })
}
