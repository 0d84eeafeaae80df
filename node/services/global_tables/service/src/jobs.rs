//! Starts the background tasks of global tables, and lists their unfinished work so that stalls can be detected.

use crate::{
    AntiEntropySettings,
    consumer::{Regions, pause::paused},
    controllers::{anti_entropy, replicas::Replicas},
};
use prometheus_client::registry::Registry;
use stator_catalog::{Catalog, GlobalTable, ReplicaStatus, TableDescription, anti_entropy::is_replicated};
use stator_cluster::progress::{PendingWork, WorkId, WorkKind};
use stator_faults_service::Faults;
use stator_jobs::{Jobs, Scan, WorkSource, describe};
use stator_partition::cursors;
use std::sync::Arc;

/// The settings of replication between regions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobSettings {
    /// Maximum bytes that are read for one batch to another region. Applies to change records, and to items while a
    /// partition is copying all its data.
    pub region_batch_bytes: u64,
    pub anti_entropy: AntiEntropySettings,
}

impl Default for JobSettings {
    fn default() -> JobSettings {
        JobSettings { region_batch_bytes: 1 << 20, anti_entropy: AntiEntropySettings::default() }
    }
}

/// Starts the jobs that manage a table's replicas in other regions, replicate writes to them and compare them.
pub fn start_jobs(jobs: &mut Jobs, settings: &JobSettings, faults: Option<Arc<Faults>>, registry: &mut Registry) {
    let node = &jobs.node;
    node.run("replicas", Replicas::new(node, jobs.poll_interval, registry).run());
    anti_entropy::start(jobs, settings.anti_entropy, registry);
    jobs.run_consumer(Regions::new(node, settings, faults.clone(), registry));
    jobs.monitor(RegionWork { faults });
}

struct RegionWork {
    faults: Option<Arc<Faults>>,
}

impl WorkSource for RegionWork {
    fn in_catalog(&self, catalog: &Catalog, pending: &mut Vec<PendingWork>) {
        for (table, global) in catalog.regions().tables().filter(|(table, _)| is_replicated(catalog, *table)) {
            let Some(pass) = catalog.anti_entropy.tables.get(&table).and_then(|passes| passes.running.as_ref()) else {
                continue;
            };
            let id = WorkId::new(WorkKind::AntiEntropy, (u128::from(table.0) << 64) | u128::from(pass.number));
            let name = format!("anti-entropy pass over {}", describe(catalog, table));
            pending.push(PendingWork::new(id, name).at(pass.step).waiting_if(are_replicas_changing(global)));
        }
    }

    fn in_partition(&self, scan: &mut Scan) {
        if let Some(table) = scan.catalog.table_by_id(scan.state.table()) {
            regions(scan, table, self.faults.as_deref());
        }
    }
}

/// Returns whether a regional replica of the global table is being added or removed.
pub fn are_replicas_changing(global: &GlobalTable) -> bool {
    global.replicas.values().any(|replica| {
        matches!(
            replica.status,
            ReplicaStatus::Creating | ReplicaStatus::Deleting { .. } | ReplicaStatus::Disassociating
        )
    })
}

fn regions(scan: &mut Scan, table: &TableDescription, faults: Option<&Faults>) {
    let regions = scan.catalog.regions();
    let Some((own, global)) = regions.own().zip(regions.table(table.id)) else { return };
    for region in global.partners(own) {
        let Some((cursor, replica)) = cursors::region(scan.state, region).zip(global.replicas.get(&region)) else {
            continue;
        };
        let unit = u128::from(region.0);
        let name = |work: &str| format!("{work} of table {} to region {}", table.name, replica.region);
        let is_paused = paused(faults, scan.catalog, (table.id, region)).is_some();
        let feed = scan.log(WorkKind::RegionFeed, unit, cursor.processed.0, || name("replication"));
        scan.pending.extend(feed.map(|feed| feed.paused_if(is_paused)));
        if let Some(row_key) = cursor.copied_to {
            scan.pending.push(scan.work(WorkKind::RegionCopy, unit, name("copy")).at(row_key).paused_if(is_paused));
        }
    }
}
