//! Nodes are lost for good, and with them the majorities of groups: the catalog takes note of the replicas from which these began anew.

use crate::{
    Accelerated, Catalog, CatalogRefusal, Member, Outcome, PartitionDescription, Role, Stamp, TableStatus,
    decommission, placement::ReplicaPlacer,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Recoveries that are remembered.
const RECOVERIES_MAX: usize = 16;
/// More ids of one kind than the changes that a surviving replica of the catalog lacks can have given out.
const IDS_SKIPPED: u64 = 1_000_000;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recover {
    pub lost: BTreeSet<NodeId>,
    /// The groups without a majority. `None`: no replica has survived, and an empty partition takes its place.
    pub groups: BTreeMap<PartitionId, Option<Survivor>>,
    /// The newest revision that any surviving node has known. The surviving replica of the catalog may not have come so far.
    pub known_revision: u64,
}

/// The replica from which a group begins anew.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Survivor {
    pub member: Member,
    /// It has all writes up to this time at least, in milliseconds since 1970; 0: not known.
    pub written_ms: u64,
}

/// The record of a recovery.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recovery {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    pub lost: BTreeSet<NodeId>,
    /// Whether the catalog itself began anew.
    pub of_catalog: bool,
    /// By the name of the table.
    pub losses: BTreeMap<String, Loss>,
}

/// What a table may have lost. Partitions of its global indexes are not counted.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Loss {
    /// Partitions that began anew from one replica.
    pub restarted: u64,
    /// The earliest [`Survivor::written_ms`] of these.
    pub written_ms: u64,
    /// Partitions of which nothing was left.
    pub emptied: u64,
    /// Global indexes that may no longer agree with the table.
    pub indexes: BTreeSet<String>,
    /// Whether the table has replicas in other regions, which may no longer agree with it either.
    pub is_global: bool,
}

/// The latest recoveries of the cluster, the last one last.
pub fn recoveries(catalog: &Catalog) -> &[Recovery] {
    &catalog.recoveries
}

impl Recover {
    /// What it would cost.
    pub fn record(&self, catalog: &Catalog, at_ms: u64) -> Recovery {
        let mut losses: BTreeMap<String, Loss> = BTreeMap::new();
        for (partition, survivor) in &self.groups {
            let Some(owner) = catalog.partition(*partition).map(|partition| partition.table) else { continue };
            let Some(table) = catalog.owning_table(owner) else { continue };
            let loss = losses.entry(table.name.clone()).or_default();
            let indexes = table.global_indexes.iter().filter(|index| owner == table.id || owner == index.id);
            loss.indexes.extend(indexes.map(|index| index.name.clone()));
            loss.is_global |= catalog.global_tables.contains_key(&owner);
            match survivor {
                _ if owner != table.id => {}
                Some(Survivor { written_ms, .. }) => {
                    loss.written_ms = if loss.restarted == 0 { *written_ms } else { loss.written_ms.min(*written_ms) };
                    loss.restarted += 1;
                }
                None => loss.emptied += 1,
            }
        }
        Recovery { at_ms, lost: self.lost.clone(), of_catalog: self.groups.contains_key(&PartitionId::CATALOG), losses }
    }

    pub(crate) fn make(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let survives = |node: NodeId| !self.lost.contains(&node) && Accelerated(catalog).stores(node);
        if !catalog.joined_nodes().any(|node| survives(node.id))
            || self.groups.get(&PartitionId::CATALOG) == Some(&None)
        {
            return Err(CatalogRefusal::BadPlan(PartitionId::CATALOG));
        }
        if catalog.recoveries.len() >= RECOVERIES_MAX {
            catalog.recoveries.remove(0);
        }
        catalog.recoveries.push(self.record(catalog, at.now_ms));
        // Copies of the catalog only go forward, and ids are never used again.
        if self.known_revision > catalog.revision {
            catalog.revision = self.known_revision;
            let ids = &mut catalog.last_ids;
            [&mut ids.table.0, &mut ids.partition.0, &mut ids.replica.0].into_iter().for_each(|id| *id += IDS_SKIPPED);
        }
        crate::archive::recovered(catalog, at);
        crate::import::recovered(catalog);
        // Every survivor is needed now.
        catalog.leaving.clear();
        self.lost.iter().for_each(|node| decommission::remove(catalog, *node));
        let mut placer = ReplicaPlacer::of(catalog, &[]);
        for (id, survivor) in self.groups {
            let Some(former) = catalog.partitions.remove(&id) else { continue };
            let epoch = catalog.plans.remove(&id).map_or(former.epoch, |plan| plan.epoch) + 1;
            catalog.lost_replicas.retain(|lost| former.members.iter().all(|member| member.replica != *lost));
            match survivor {
                Some(Survivor { member, .. }) => {
                    let members = vec![Member { role: Role::Voter, ..member }];
                    let partition = Arc::new(PartitionDescription { epoch, members, ..*former });
                    catalog.routing.put(&partition);
                    catalog.partitions.insert(id, partition);
                }
                None => placer.add_partition(catalog, former.table, former.tokens, id.0),
            }
            describe_again(catalog, &former);
        }
        Ok(Outcome::Done)
    }
}

/// The partition may lack its table's description. That of an updating table is brought to all of its partitions.
fn describe_again(catalog: &mut Catalog, partition: &PartitionDescription) {
    let active = catalog.owning_table(partition.table).filter(|table| table.status == TableStatus::Active);
    if let Some(table) = active.map(|table| table.id).and_then(|id| catalog.tables.get_mut(&id)) {
        let table = Arc::make_mut(table);
        table.status = TableStatus::Updating;
        table.version += 1;
    }
}
