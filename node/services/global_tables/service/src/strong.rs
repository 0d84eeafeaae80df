//! Strongly consistent global tables. `docs/design/strong-tables.md` explains the design.
//!
//! The nodes of three regions form a *shared cluster* beside their own (`member`). It has a *shared table* for each
//! global table, which takes the writes and the strongly consistent reads (`client`). Its changes go in order to an
//! ordinary table in each region, the *replica table* (`sender`, `receiver`), which has the indexes, the stream and the
//! backups. A table's *record* in the shared cluster's catalog (`state`) says what each region has to do
//! (`region_controller`, `shared_controller`).

mod client;
mod health;
mod member;
pub mod messages;
mod receiver;
mod region_controller;
mod requests;
mod sender;
mod shared_controller;
pub mod state;
mod upkeep;

pub use member::{MemberError, MemberHost, MemberRecord, MemberStore, OpenMember};

use parking_lot::{Mutex, RwLock};
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use stator_catalog::NodeInfo;
use stator_cluster::Node;
use stator_environment::{Network, Service, Task};
use stator_item::{RegionId, TableId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// Timeout for a change or a refresh of either catalog, and for a small message to another region.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which the creation of a table is given up.
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);

stator_environment::metrics! {
    struct Metrics in "stator_strong_tables" {
        members_down: Gauge => "Shared clusters in which this node should take part, but does not",
        partitions_led: Gauge => "Partitions of shared tables that this node leads",
        lag_seconds: Gauge => "Longest time for which a replica table has taken none of the changes that wait for it",
        items_sent: Counter => "Changes and copied items that replica tables have acknowledged",
        copies: Counter => "Times that a replica table lacked changes, so that all items were copied to it",
    }
}

/// The settings of a node in a shared cluster.
#[derive(Clone, Debug)]
pub struct Settings {
    pub consensus: stator_consensus::Settings,
    pub replica: stator_replica::Settings,
    pub cluster: stator_cluster::Settings,
    pub jobs: stator_jobs::Settings,
}

/// One node's share in the strongly consistent global tables of its region.
pub struct StrongTables {
    /// The node in the region's own cluster.
    node: Arc<Node>,
    network: Arc<dyn Network>,
    host: Arc<dyn MemberHost>,
    settings: Settings,
    /// The same process as a node of each shared cluster, once it has started there.
    members: RwLock<BTreeMap<u128, Arc<Node>>>,
    /// Why this node is no running member of a shared cluster.
    problems: Mutex<BTreeMap<u128, String>>,
    backlogs: Mutex<health::Backlogs>,
    metrics: Metrics,
    stop: CancellationToken,
    supervisor: Mutex<Option<Task>>,
}

impl StrongTables {
    /// Makes `node` take part in its region's shared clusters, until [`StrongTables::close`].
    pub(crate) fn start(
        (node, network): (&Arc<Node>, &Arc<dyn Network>),
        host: Arc<dyn MemberHost>,
        mut settings: Settings,
        registry: &mut Registry,
    ) -> Arc<StrongTables> {
        // The replica tables have the capacity limits.
        settings.replica.throttling = stator_replica::Throttling::Count;
        // The successor of a merge skips sequence numbers, which the replica tables would take for missing changes.
        settings.jobs.balancer.merge_after = Duration::MAX;
        let tables = Arc::new(StrongTables {
            node: node.clone(),
            network: network.clone(),
            host,
            settings,
            members: RwLock::default(),
            problems: Mutex::default(),
            backlogs: Mutex::default(),
            metrics: Metrics::new(registry),
            stop: CancellationToken::new(),
            supervisor: Mutex::default(),
        });
        network.serve(Service::SharedClusters, Arc::new(messages::PeerHandler(tables.clone())));
        let supervisor = node.environment().tasks.spawn("shared clusters", Box::pin(member::supervise(tables.clone())));
        *tables.supervisor.lock() = Some(supervisor);
        node.run("strong tables", region_controller::run(tables.clone()));
        node.run("shared cluster upkeep", upkeep::run(tables.clone()));
        tables
    }

    /// Hands over this node's leaderships in the shared clusters, and closes its storage for them.
    pub async fn close(&self) {
        self.stop.cancel();
        let supervisor = self.supervisor.lock().take();
        if let Some(supervisor) = supervisor {
            supervisor.join().await;
        }
    }

    /// Returns this process's node in a shared cluster, if it has started.
    pub fn member(&self, cluster: u128) -> Option<Arc<Node>> {
        self.members.read().get(&cluster).cloned()
    }

    /// Returns this process's node in the shared cluster of the local table `table`, and the shared table's name there.
    pub fn shared_table(&self, table: TableId) -> Result<(Arc<Node>, String), String> {
        let catalog = self.node.catalog();
        let strong = catalog.regions().strong().get(table).ok_or("it is not a strongly consistent global table")?;
        let member = self.member(strong.cluster).ok_or("this node has not reached the table's other regions yet")?;
        let name = state::record(&member.catalog(), strong.global.group).map(|record| record.shared_name());
        Ok((member, name.ok_or("its shared table does not exist yet")?))
    }

    fn region(&self) -> RegionId {
        self.node.catalog().regions().own().expect("a node starts only in a cluster that has an identity")
    }
}

/// Returns the id that the node of a shared cluster has in its own region. [`MemberRecord::directory`] encodes it.
fn local_id(info: &NodeInfo) -> stator_item::NodeId {
    stator_item::NodeId((info.directory >> 64) as u64)
}
