//! Replicates writes on global tables to other regions. Each partition that this node leads has one sender task
//! (session) per region.

mod forwarded;
pub(crate) mod pause;
mod sender;
mod window;

use crate::JobSettings;
use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, histogram::Histogram},
    registry::Registry,
};
use sender::{SendError, send};
use stator_catalog::Catalog;
use stator_cluster::Node;
use stator_environment::Register;
use stator_faults_service::Faults;
use stator_item::{RegionId, TableId};
use stator_jobs::{Consumer, PartitionLeader};
use std::{collections::BTreeMap, sync::Arc};
use window::SendWindow;

pub(crate) struct Regions {
    node: Arc<Node>,
    batch_bytes: u64,
    faults: Option<Arc<Faults>>,
    /// The congestion window for each remote region, shared by the replication senders of all partitions on this node.
    windows: Mutex<BTreeMap<RegionId, Arc<SendWindow>>>,
    items_sent: Counter,
    replication_seconds: Histogram,
}

impl Regions {
    pub fn new(
        node: &Arc<Node>,
        settings: &JobSettings,
        faults: Option<Arc<Faults>>,
        registry: &mut Registry,
    ) -> Arc<Regions> {
        let registry = registry.sub_registry_with_prefix("stator_regions");
        Arc::new(Regions {
            node: node.clone(),
            batch_bytes: settings.region_batch_bytes,
            faults,
            windows: Mutex::default(),
            items_sent: registry.metric("items_sent", "Items of global tables acknowledged by other regions"),
            replication_seconds: registry.metric_of(
                "replication_seconds",
                "Time from the oldest write in a batch until the other region acknowledged it",
                Histogram::new([0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0, 300.0]),
            ),
        })
    }
}

impl Consumer for Regions {
    const NAME: &'static str = crate::REPLICATION_CONSUMER;
    type Unit = RegionId;
    type Error = SendError;

    fn unit_id(region: RegionId) -> u128 {
        region.0.into()
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<RegionId>> {
        let Some(own) = catalog.regions().own() else { return BTreeMap::new() };
        catalog.regions().tables().map(|(table, global)| (table, global.partners(own).collect())).collect()
    }

    async fn serve(self: &Arc<Regions>, leader: &mut PartitionLeader, region: RegionId) -> Result<(), SendError> {
        while leader.is_leader() {
            // The catalog lists a new replica region before the partition knows about it.
            if leader.sends_to(region) {
                send(self, leader, region).await?;
            } else {
                leader.clear_backlog();
                leader.changed().await;
            }
        }
        Ok(())
    }
}
