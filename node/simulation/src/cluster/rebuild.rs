//! Rebuilds a node whose data is damaged, as `stator start` does.

use super::Cluster;
use crate::disk::Disk;
use stator_cluster::disk::rebuild::{record, request};
use stator_item::NodeId;
use std::sync::Arc;

/// Kills the node and asks the cluster for a rebuild. Once that is confirmed, replaces the node's disk by an empty one.
/// The node stays down either way.
pub async fn discard_data(cluster: &Arc<Cluster>, id: NodeId) -> Result<(), String> {
    cluster.kill(id);
    let contacts: Vec<NodeId> = cluster.nodes().into_iter().filter(|other| *other != id).collect();
    let (start, clock) = {
        let mut machines = cluster.machines.lock();
        let machine = machines.get_mut(&id).ok_or("there is no such machine")?;
        machine.starts += 1;
        (cluster.node_start(id, machine.directory, machine.starts), machine.clock.clone())
    };
    let (_, environment) = cluster.world.start_incarnation(id, clock);
    let network = cluster.network.connect(id, environment.clone());
    let confirmed = request(&environment, &*network, &contacts, start).await;
    cluster.kill(id);
    let disk = Disk::new(cluster.world.clone(), cluster.flush_max);
    record(disk.rows.clone(), confirmed?).map_err(|error| error.to_string())?;
    cluster.machines.lock().get_mut(&id).ok_or("the machine was destroyed")?.disk = disk;
    Ok(())
}
