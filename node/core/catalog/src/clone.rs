//! Turns a copy of a cluster's catalog into the catalog of a new, unrelated cluster (`stator clone`).
//!
//! Tables, functions, policies and access keys are kept. All background work that would affect external systems is
//! disabled, because the original cluster still does that work.

use crate::{
    Catalog, CatalogRefusal, ClusterIdentity, Mapping, MappingState, Outcome, ReplicaStatus, Secret, Stamp,
    SystemTable, TableDescription,
    archive::Inventory,
    export::{ExportChange, ExportProgress},
    import::{Failure, ImportChange, Step, bulk::BulkChange},
    loading,
    step::begin_deletion,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::RegionId;
use std::sync::Arc;

/// The failure message of exports, imports and bulk operations that were running in the original cluster when it was
/// cloned.
const JOB_ABORTED: &str = "The job was running when this cluster was cloned. It continues in the original cluster only";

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
        abort_jobs(catalog, at)?;
        forget_archive(catalog);
        unlink_regions(catalog, RegionId::of_cluster(original.cluster_id), RegionId::of_cluster(self.cluster_id));
        disable_mappings(catalog, at);
        // Delete the queue of function events. The next asynchronous invocation creates a new, empty queue.
        if let Some(queue) = catalog.system_table(SystemTable::FunctionEvents).cloned() {
            begin_deletion(catalog, TableDescription::clone(&queue));
        }
        catalog.identity = Some(ClusterIdentity { cluster_id: self.cluster_id, authority: self.authority, ..original });
        (catalog.ca_rotation, catalog.previous_ca) = (None, None);
        catalog.join_tokens.clear();
        catalog.leaving.clear();
        catalog.recoveries.clear();
        Ok(Outcome::Done)
    }
}

/// Fails all running jobs that read or write buckets. In practice this returns no error, because progress reports are
/// never refused.
fn abort_jobs(catalog: &mut Catalog, at: &Stamp) -> Result<(), CatalogRefusal> {
    let failure = || Some(Failure::new(Failure::INTERNAL, JOB_ABORTED));
    for id in catalog.exports.in_progress().map(|export| export.id).collect::<Vec<_>>() {
        let progress = ExportProgress::Failed { code: Failure::INTERNAL.to_owned(), message: JOB_ABORTED.to_owned() };
        ExportChange::Advance { id, progress }.apply(catalog, at)?;
    }
    for (id, worker) in catalog.imports.in_progress().map(|job| (job.id, job.worker)).collect::<Vec<_>>() {
        ImportChange::Step(id, Step::Finalize { worker, failure: failure() }).apply(catalog, at)?;
    }
    for (id, worker) in catalog.bulk_operations.in_progress().map(|job| (job.id, job.worker)).collect::<Vec<_>>() {
        BulkChange::Step(id, Step::Finalize { worker, failure: failure() }).apply(catalog, at)?;
        // End the job here, because a worker would first write a manifest to the bucket.
        BulkChange::Step(id, Step::End { worker, failure: failure() }).apply(catalog, at)?;
    }
    Ok(())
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
    catalog.regions.clear();
    catalog.region_tokens.clear();
    catalog.unlinked_regions.clear();
    catalog.former_replicas.clear();
    catalog.disassociable.clear();
    catalog.cancelled_replicas.clear();
    catalog.applied_overrides.clear();
    // Keep the global table entries: their version must keep increasing, or partitions would continue to retain changes
    // for other regions.
    for global in catalog.global_tables.values_mut().map(Arc::make_mut) {
        global.group ^= u128::from(own.0);
        global.replicas.values_mut().for_each(|replica| replica.status = ReplicaStatus::Gone);
        if let Some(replica) = global.replicas.remove(&original) {
            global.replicas.insert(own, replica);
        }
    }
}

fn disable_mappings(catalog: &mut Catalog, at: &Stamp) {
    for mapping in catalog.mappings.0.values_mut().filter(|mapping| mapping.enabled) {
        // An event source mapping that is still being created becomes disabled as soon as the partitions have its
        // starting position in the stream.
        let state = if mapping.has_started() { MappingState::Disabling } else { mapping.state };
        let (version, modified_ms) = (mapping.version + 1, at.now_ms);
        *mapping = Arc::new(Mapping { enabled: false, state, version, modified_ms, ..Mapping::clone(mapping) });
    }
}
