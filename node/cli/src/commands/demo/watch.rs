//! Polls a demo cluster's status, as `stator status` does, and reports changes as events.

use super::{
    board::Board,
    cluster::{Cluster, Node, POLL_INTERVAL, START_TIMEOUT},
    faults::Fault,
};
use stator_admin::{Health, HealthStatus};
use stator_proto::admin::StatusReply;
use std::{cell::RefCell, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of a status request. It is short because a request may hang on a node that has just failed, whereas the next
/// request skips that node.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The last status is no longer shown after this long without a response.
const STALE_AFTER: Duration = Duration::from_secs(3);

/// Polls the cluster's status forever and updates the demo's state.
pub async fn run(cluster: &Cluster<'_>, board: &RefCell<Board>) {
    let mut answered = Instant::now();
    loop {
        record_exits(cluster, &mut board.borrow_mut());
        let queried = node_to_query(cluster, board);
        let answer = async { timeout(STATUS_TIMEOUT, queried?.status()).await.ok()?.ok() };
        match answer.await {
            Some(status) => {
                answered = Instant::now();
                record_status(&mut board.borrow_mut(), cluster.number, &status);
            }
            None if queried.is_some() && answered.elapsed() < STALE_AFTER => {}
            None => {
                let health_status = HealthStatus::unknown("the cluster is not reporting its status".to_owned());
                board.borrow_mut().regions[cluster.number].health_status = Some(health_status);
            }
        }
        sleep(STATUS_INTERVAL).await;
    }
}

/// Reports nodes that exited although the demo did not kill them, for example because the user did so from another
/// terminal.
fn record_exits(cluster: &Cluster<'_>, board: &mut Board) {
    let started = board.regions[cluster.number].nodes.len();
    for (index, node) in cluster.all_nodes().take(started).enumerate() {
        let fault = &mut board.regions[cluster.number].nodes[index].fault;
        if node.has_exited() && fault.replace(Fault::Killed) != Some(Fault::Killed) {
            board.add_event(format!("node {} of {} has exited: press r to restart it", index + 1, cluster.region));
        }
    }
}

/// Picks a node without an injected fault to query, preferring one that the cluster considers alive.
pub fn node_to_query<'c>(cluster: &'c Cluster<'_>, board: &RefCell<Board>) -> Option<&'c Node> {
    let board = board.borrow();
    let nodes = cluster.all_nodes().zip(&board.regions[cluster.number].nodes);
    let unaffected = nodes.filter(|(_, state)| state.fault.is_none());
    unaffected.min_by_key(|(_, state)| !state.is_alive).map(|(node, _)| node)
}

fn record_status(board: &mut Board, region: usize, status: &StatusReply) {
    let (region, mut events) = (&mut board.regions[region], Vec::new());
    let partitions = || status.partitions.iter().filter(|partition| !partition.retired);
    for (state, id) in region.nodes.iter_mut().zip(1..) {
        let is_alive = status.nodes.iter().any(|node| node.id == id && node.alive);
        let leads = partitions().filter(|partition| partition.leader == id).count() as u64;
        let replicas = partitions().flat_map(|partition| &partition.replicas).filter(|replica| replica.node == id);
        match (state.is_alive, is_alive) {
            (true, false) if state.fault.is_some() => {
                events.push(format!("the other nodes detected that node {id} is down"))
            }
            (_, true) if state.is_joining => events.push(format!("node {id} has joined: replicas move to it")),
            (false, true) if region.health_status.is_some() => {
                events.push(format!("node {id} is back and catching up"))
            }
            _ => {}
        }
        (state.is_alive, state.leads, state.replicas) = (is_alive, leads, replicas.count() as u64);
        state.is_joining &= !is_alive;
    }
    let health_status = HealthStatus::of(status, &|words| format!("`stator {words}`"));
    let is_all_led = partitions().all(|partition| partition.leader != 0);
    let is_node_down = region.nodes.iter().any(|node| !node.is_alive && !node.is_joining);
    let has_failed_over = is_node_down && is_all_led && health_status.health == Health::Degraded;
    if has_failed_over && !region.has_failed_over {
        let others = if region.nodes.len() == 3 { "the other two nodes" } else { "the other nodes" };
        events.push(format!("{others} now lead all partitions"));
    }
    match (region.health_status.as_ref().map(|before| before.health), health_status.health) {
        (Some(before), now) if before == now => {}
        (_, Health::Unavailable) => {
            events.push("no majority: orders wait instead of being stored on only one disk".to_owned())
        }
        (_, Health::Healthy) if region.was_healthy => events.push("the cluster is healthy again".to_owned()),
        _ => {}
    }
    region.partitions = partitions().count();
    region.was_healthy |= health_status.health == Health::Healthy;
    (region.health_status, region.has_failed_over) = (Some(health_status), has_failed_over);
    // Log no events while the cluster is still forming, because changes in its status are expected then.
    if region.was_healthy {
        events.into_iter().for_each(|event| board.add_event_unless_repeated(event));
    }
}

/// Waits until all clusters are healthy, or until the start timeout. An unrelated problem, such as a nearly full disk,
/// may keep a cluster degraded.
pub async fn until_healthy(board: &RefCell<Board>) {
    while board.borrow().now() < START_TIMEOUT && !board.borrow().regions.iter().all(|region| region.was_healthy) {
        sleep(POLL_INTERVAL).await;
    }
}
