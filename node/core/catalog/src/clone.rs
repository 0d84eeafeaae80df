//! Turns a copy of a cluster's catalog into the catalog of a new, unrelated cluster (`stator clone`).
//!
//! Tables, functions, policies and access keys are kept. All background work that would affect external systems is
//! disabled, because the original cluster still does that work.

use crate::{
    Catalog, CatalogRefusal, ClusterIdentity, Outcome, ReplicaStatus, Secret, Stamp, SystemTable, TableDescription,
    archive::Inventory, loading, section::Event, step::begin_deletion,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::RegionId;
use std::sync::Arc;

/// The identity of a cloned cluster. Its region and account id stay the same, because stored ARNs contain them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewIdentity {
    /// The clone's new random cluster id.
    pub cluster_id: u128,
    /// The clone's new certificate authority, in the format of [`ClusterIdentity::authority`].
    pub authority: Secret<Bytes>,
}

impl NewIdentity {
    pub(crate) fn apply(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let original = catalog.identity.clone().ok_or(CatalogRefusal::NotInitialised)?;
        if original.cluster_id == self.cluster_id {
            return Ok(Outcome::Unchanged);
        }
        if catalog.joined_nodes().count() > 1 {
            return Err(CatalogRefusal::Invalid("Only a single-node cluster can be given a new identity".to_owned()));
        }
        catalog.notify(Event::Cloned(at));
        forget_archive(catalog);
        unlink_regions(catalog, RegionId::of_cluster(original.cluster_id), RegionId::of_cluster(self.cluster_id));
        // The original cluster delivers the waiting messages and events. The clone creates empty tables on demand.
        let pending = [SystemTable::MESSAGES, SystemTable::API_CONNECTIONS, SystemTable::EXECUTIONS];
        for table in pending {
            if let Some(table) = catalog.system_table(table).cloned() {
                begin_deletion(catalog, TableDescription::clone(&table));
            }
        }
        catalog.identity = Some(ClusterIdentity { cluster_id: self.cluster_id, authority: self.authority, ..original });
        (catalog.ca.rotation, catalog.ca.previous) = (None, None);
        catalog.membership.join_tokens.clear();
        catalog.membership.leaving.clear();
        catalog.membership.recoveries.clear();
        Ok(Outcome::Done)
    }
}

/// Removes all backups, schedules and restores from the catalog. Their files belong to the original cluster and are not
/// touched.
fn forget_archive(catalog: &mut Catalog) {
    for table in catalog.archive.restores.keys().copied().collect::<Vec<_>>() {
        loading::abandon(catalog, table);
    }
    // Keep the last backup chain id, so that ids are not reused. Partitions ignore chain ids that they have seen
    // before.
    catalog.archive = Arc::new(Inventory { last_chain: catalog.archive.last_chain, ..Inventory::default() });
}

/// Removes all links to other regions, and turns every global table into a single-region table.
fn unlink_regions(catalog: &mut Catalog, original: RegionId, own: RegionId) {
    crate::step::strong_tables::leave_all(catalog, original);
    catalog.replication.regions.clear();
    catalog.replication.region_tokens.clear();
    catalog.replication.unlinked_regions.clear();
    catalog.replication.former_replicas.clear();
    catalog.replication.disassociable.clear();
    catalog.replication.cancelled_replicas.clear();
    catalog.replication.applied_overrides.clear();
    // Keep each global table's metadata, because its version must keep increasing. Otherwise partitions would ignore
    // the update and continue to retain changes for other regions.
    for global in catalog.replication.global_tables.values_mut().map(Arc::make_mut) {
        global.group ^= u128::from(own.0);
        global.replicas.values_mut().for_each(|replica| replica.status = ReplicaStatus::Gone);
        if let Some(replica) = global.replicas.remove(&original) {
            global.replicas.insert(own, replica);
        }
    }
}
