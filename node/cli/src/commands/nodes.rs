//! `stator nodes`: lists and removes the nodes of the cluster, and sets the maintenance hold.

use super::connection::{call_failed, change_failed, connect_any};
use crate::{
    args::{AnyTarget, cluster::NodesCommand},
    output,
};
use stator_admin::client::Channel;
use stator_cluster::admin::{Size, text};
use stator_proto::admin::{
    Drain, HoldNodesRequest, ListNodesReply, ListNodesRequest, Node, RemoveNodeRequest, admin_client::AdminClient,
};
use stator_server::error::ServerError;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between progress lines while only the bytes left change.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);
/// The command stops waiting if no replica has moved for this long. The node's removal continues in the background.
const STALL_TIMEOUT: Duration = Duration::from_secs(3_600);

pub async fn run(command: NodesCommand, target: AnyTarget) -> Result<(), ServerError> {
    let mut admin = connect_any(&target).await?;
    match command {
        NodesCommand::List => {
            let reply = admin.list_nodes(ListNodesRequest {}).await.map_err(call_failed)?.into_inner();
            output::nodes(&reply.nodes);
            reply.hold_until_ms.into_iter().for_each(print_hold);
        }
        NodesCommand::Remove { id, no_wait } => remove(&mut admin, id, no_wait).await?,
        NodesCommand::Hold { duration } => hold(&mut admin, duration).await?,
        NodesCommand::Release => hold(&mut admin, Duration::ZERO).await?,
    }
    Ok(())
}

async fn hold(admin: &mut AdminClient<Channel>, duration: Duration) -> Result<(), ServerError> {
    let request = HoldNodesRequest { duration_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX) };
    match admin.hold_nodes(request).await.map_err(change_failed)?.into_inner().until_ms {
        Some(until_ms) => print_hold(until_ms),
        None => output::line("the hold is released"),
    }
    Ok(())
}

fn print_hold(until_ms: u64) {
    output::line(&format!(
        "on hold until {}: dead nodes are not replaced and nothing is balanced; `stator nodes release` ends the hold",
        text::timestamp(until_ms)
    ));
}

async fn remove(admin: &mut AdminClient<Channel>, id: u64, no_wait: bool) -> Result<(), ServerError> {
    let reply = admin.remove_node(RemoveNodeRequest { id }).await.map_err(change_failed)?.into_inner();
    let (mut last_message, mut last_bytes, mut since) = (String::new(), None, Instant::now());
    loop {
        let ListNodesReply { nodes, drains, .. } = match admin.list_nodes(ListNodesRequest {}).await {
            Err(_) if reply.is_self => {
                output::line(&format!(
                    "node {id} has stopped; run `stator nodes list` on another node to check that it was removed"
                ));
                return Ok(());
            }
            listed => listed.map_err(call_failed)?.into_inner(),
        };
        let Some(node) = nodes.iter().find(|node| node.id == id) else {
            print_removed(id, &nodes, last_message.is_empty() && reply.replicas_lost > 0);
            return Ok(());
        };
        let (message, drain) = (progress(node, &nodes), drains.iter().find(|drain| drain.node == id));
        let bytes_left = drain.map(|drain| drain.bytes_left);
        if message != last_message || bytes_left != last_bytes && since.elapsed() >= PRINT_INTERVAL {
            output::line(&format!("{message}{}", drain.map(remaining).unwrap_or_default()));
            (last_message, last_bytes, since) = (message, bytes_left, Instant::now());
        }
        if no_wait {
            return Ok(());
        }
        if since.elapsed() > STALL_TIMEOUT {
            return Err(ServerError::Administration(format!(
                "node {id} is still leaving and has made no progress: run `stator status` to see why"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn progress(leaving: &Node, nodes: &[Node]) -> String {
    let Node { id, replicas, .. } = leaving;
    match nodes.iter().find(|node| !node.alive && !node.accelerator) {
        Some(unresponsive) => {
            format!("node {id} is leaving; this may be blocked until node {} is restarted or removed", unresponsive.id)
        }
        None => format!("node {id} is leaving, and will stop once its replicas ({replicas}) have moved to other nodes"),
    }
}

fn remaining(drain: &Drain) -> String {
    match (Size(drain.bytes_left), drain.seconds_left) {
        (Size(0), _) => String::new(),
        (size, None) => format!("; {size} left"),
        (size, Some(seconds)) => format!("; {size} and about {} left", text::duration(seconds.saturating_mul(1_000))),
    }
}

fn print_removed(id: u64, nodes: &[Node], has_lost_replicas: bool) {
    let more = match nodes.iter().filter(|node| !node.accelerator && !node.leaving).count() {
        1 => "; all data is on one node now",
        2 => "; two nodes are left, and the cluster stops if either fails: add a third node",
        _ if has_lost_replicas => "; its replicas will be rebuilt on other nodes",
        _ => "",
    };
    output::line(&format!("node {id} is removed{more}"));
}
