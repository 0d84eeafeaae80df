//! `stator nodes`: who belongs to the cluster.

use super::connection::{Channel, change_failed, reach, told};
use crate::{
    error::ServerError,
    settings::{AnyTarget, cluster::NodesCommand},
    show,
};
use stator_proto::admin::{ListNodesRequest, Node, RemoveNodeRequest, admin_client::AdminClient};
use std::time::{Duration, Instant};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The command ends if no replica has moved for this long. The node goes on leaving.
const STANDSTILL_MAX: Duration = Duration::from_secs(3_600);

pub async fn run(command: NodesCommand, target: AnyTarget) -> Result<(), ServerError> {
    let mut admin = reach(&target).await?;
    match command {
        NodesCommand::List => {
            let nodes = admin.list_nodes(ListNodesRequest {}).await.map_err(told)?.into_inner().nodes;
            show::nodes(&nodes);
        }
        NodesCommand::Remove { id, no_wait } => remove(&mut admin, id, no_wait).await?,
    }
    Ok(())
}

async fn remove(admin: &mut AdminClient<Channel>, id: u64, no_wait: bool) -> Result<(), ServerError> {
    let reply = admin.remove_node(RemoveNodeRequest { id }).await.map_err(change_failed)?.into_inner();
    let (mut last_said, mut since) = (String::new(), Instant::now());
    loop {
        let nodes = match admin.list_nodes(ListNodesRequest {}).await {
            Err(_) if reply.is_own => {
                show::line(&format!(
                    "node {id} has ended; `stator nodes list` at another one shows whether it is removed"
                ));
                return Ok(());
            }
            listed => listed.map_err(told)?.into_inner().nodes,
        };
        let Some(node) = nodes.iter().find(|node| node.id == id) else {
            tell_removed(id, &nodes, last_said.is_empty() && reply.replicas_lost > 0);
            return Ok(());
        };
        let said = progress(node, &nodes);
        if said != last_said {
            show::line(&said);
            (last_said, since) = (said, Instant::now());
        }
        if no_wait {
            return Ok(());
        }
        if since.elapsed() > STANDSTILL_MAX {
            return Err(ServerError::Administration(format!(
                "node {id} is still leaving: `stator status` says what is wrong"
            )));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn progress(leaving: &Node, nodes: &[Node]) -> String {
    let Node { id, replicas, .. } = leaving;
    match nodes.iter().find(|node| !node.alive && !node.accelerator) {
        Some(silent) => format!("node {id} is leaving; that may wait until node {} is started or removed", silent.id),
        None => format!("node {id} is leaving, and ends by itself when its replicas ({replicas}) are elsewhere"),
    }
}

fn tell_removed(id: u64, nodes: &[Node], has_lost_replicas: bool) {
    let more = match nodes.iter().filter(|node| !node.accelerator && !node.leaving).count() {
        1 => "; all data is on one node now",
        2 => "; two nodes are left, and the cluster stops if either fails: let a third one join",
        _ if has_lost_replicas => "; its replicas are made anew on other nodes",
        _ => "",
    };
    show::line(&format!("node {id} is removed{more}"));
}
