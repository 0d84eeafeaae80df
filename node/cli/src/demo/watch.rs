//! Polls a demo cluster's status, as `stator status` does, and reports changes as events.

use super::{
    board::Board,
    cluster::{Cluster, Node, POLL_INTERVAL, START_TIMEOUT},
    faults::Fault,
    timeline::EventKind,
};
use stator_admin::{Health, HealthStatus};
use stator_cluster::admin::text;
use stator_proto::admin::StatusReply;
use std::{cell::RefCell, collections::BTreeMap, mem, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of a status request. It is short because a request may hang on a node that has just failed, whereas the next
/// request skips that node.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The last status is no longer shown after this long without a response.
const STALE_AFTER: Duration = Duration::from_secs(3);
/// The cluster balances its leaders for about this long after it has created partitions.
const BALANCING_TIME: Duration = Duration::from_secs(10);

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
                record_elections(&mut board.borrow_mut(), cluster.number, &status);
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
            let (now, event) = (board.now(), format!("node {} of {} has exited", index + 1, cluster.region));
            board.add_terminal_message(format!("{event}: press r to restart it"));
            board.timeline.add_event(now, EventKind::Fault, event);
            board.record_faults();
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

/// Adds the leader changes in the first region to the timeline, as one event for each new leader. The terminal does not
/// get these events, because they would displace all others from its short list.
///
/// The leader changes that follow the creation of a table are left out, because they would look like failures.
fn record_elections(board: &mut Board, number: usize, status: &StatusReply) {
    let (now, region) = (board.now(), &mut board.regions[number]);
    let partitions = || status.partitions.iter().filter(|partition| !partition.retired);
    let is_creating = status.tables.iter().any(|table| table.status == "CREATING");
    if is_creating || partitions().any(|partition| !region.leaders.contains_key(&partition.id)) {
        region.balancing_until = now + BALANCING_TIME;
    }
    let has_fault = region.is_recovering || region.nodes.iter().any(|node| node.fault.is_some());
    let elected = update_leaders(&mut region.leaders, partitions().map(|partition| (partition.id, partition.leader)));
    if number == 0 && region.was_healthy && (has_fault || now >= region.balancing_until) {
        for (id, count) in elected {
            let event = format!("node {id} became the leader of {}", text::counted(count, "partitions"));
            board.timeline.add_event(now, EventKind::Election, event);
        }
    }
}

/// Updates `leaders` from pairs of partition and leader, in which 0 means no leader. Returns the number of partitions
/// that each node has taken over from another. The first leader of a new partition does not count.
fn update_leaders(leaders: &mut BTreeMap<u64, u64>, current: impl Iterator<Item = (u64, u64)>) -> BTreeMap<u64, u64> {
    let (before, mut elected) = (mem::take(leaders), BTreeMap::<u64, u64>::new());
    for (partition, leader) in current {
        let previous = before.get(&partition).copied().unwrap_or(0);
        if leader != 0 && previous != 0 && leader != previous {
            *elected.entry(leader).or_default() += 1;
        }
        leaders.insert(partition, if leader == 0 { previous } else { leader });
    }
    elected
}

fn record_status(board: &mut Board, region: usize, status: &StatusReply) {
    let cluster = if board.regions.len() > 1 { board.regions[region].name } else { "the cluster" };
    let has_link_fault = board.link_fault.is_some();
    let (region, mut events) = (&mut board.regions[region], Vec::new());
    let partitions = || status.partitions.iter().filter(|partition| !partition.retired);
    for (state, id) in region.nodes.iter_mut().zip(1..) {
        let is_alive = status.nodes.iter().any(|node| node.id == id && node.alive);
        let leads = partitions().filter(|partition| partition.leader == id).count() as u64;
        let replicas = partitions().flat_map(|partition| &partition.replicas).filter(|replica| replica.node == id);
        match (state.is_alive, is_alive) {
            (true, false) if state.fault.is_some() => {
                events.push((EventKind::Node, format!("the other nodes detected that node {id} is down")))
            }
            (_, true) if state.is_joining => {
                events.push((EventKind::Node, format!("node {id} has joined: replicas move to it")))
            }
            (false, true) if region.health_status.is_some() => {
                events.push((EventKind::Node, format!("node {id} is back and catching up")))
            }
            _ => {}
        }
        (state.is_alive, state.leads, state.replicas) = (is_alive, leads, replicas.count() as u64);
        state.is_joining &= !is_alive;
    }
    let mut health_status = HealthStatus::of(status, &|words| format!("`stator {words}`"));
    // Unlike `stator status`, the demo lists no warnings below the summary.
    health_status.summary = health_status.summary.replace(" more below)", " more)");
    let is_all_led = partitions().all(|partition| partition.leader != 0);
    let is_node_down = region.nodes.iter().any(|node| !node.is_alive && !node.is_joining);
    let has_failed_over = is_node_down && is_all_led && health_status.health == Health::Degraded;
    if has_failed_over && !region.has_failed_over {
        let others = if region.nodes.len() == 3 { "the other two nodes" } else { "the other nodes" };
        events.push((EventKind::Health, format!("{others} now lead all partitions")));
    }
    match (region.health_status.as_ref().map(|before| before.health), health_status.health) {
        (Some(before), now) if before == now => {}
        (_, Health::Unavailable) => {
            let event = "no majority: orders wait instead of being stored on only one disk";
            events.push((EventKind::Health, event.to_owned()))
        }
        (_, Health::Healthy) if region.is_recovering => {
            events.push((EventKind::Health, format!("{cluster} is healthy again")))
        }
        _ => {}
    }
    // A cluster is also degraded while a new table elects its first leaders, which is no failure.
    let has_failure = is_node_down || has_link_fault || health_status.health == Health::Unavailable;
    region.is_recovering =
        region.was_healthy && health_status.health != Health::Healthy && (region.is_recovering || has_failure);
    region.partitions = partitions().count();
    region.was_healthy |= health_status.health == Health::Healthy;
    (region.health_status, region.has_failed_over) = (Some(health_status), has_failed_over);
    // Log no events while the cluster is still forming, because changes in its status are expected then.
    if region.was_healthy {
        events.into_iter().for_each(|(kind, event)| board.add_event_unless_repeated(kind, event));
    }
}

/// Waits until all clusters are healthy, or until the start timeout. An unrelated problem, such as a nearly full disk,
/// may keep a cluster degraded.
pub async fn until_healthy(board: &RefCell<Board>) {
    while board.borrow().now() < START_TIMEOUT && !board.borrow().regions.iter().all(|region| region.was_healthy) {
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_proto::admin::{self, Partition, Replica, replica::Role};

    /// Returns the status of three nodes, with one partition for each of `leaders`.
    fn status_of(leaders: &[u64]) -> StatusReply {
        let voter = |node| Replica { node, role: Role::Voter.into(), lag: Some(0), ..Replica::default() };
        let replicas: Vec<Replica> = (1..=3).map(voter).collect();
        let mut status = StatusReply {
            nodes: (1..=3).map(|id| admin::Node { id, alive: true, ..admin::Node::default() }).collect(),
            catalog_leader: 1,
            catalog_replicas: replicas.clone(),
            ..StatusReply::default()
        };
        for (&leader, id) in leaders.iter().zip(1..) {
            let (table, replicas) = ("orders".to_owned(), replicas.clone());
            status.partitions.push(Partition { id, table, leader, replicas, ..Partition::default() });
        }
        status
    }

    fn healthy_board() -> Board {
        let mut board = Board::new([("here", 3)].into_iter(), String::new(), String::new());
        assert!(poll(&mut board, &status_of(&[1])).is_empty() && board.regions[0].was_healthy);
        board.regions[0].balancing_until = Duration::ZERO;
        board
    }

    /// Records a status, and returns the messages of the new events.
    fn poll(board: &mut Board, status: &StatusReply) -> Vec<String> {
        board.timeline.events.clear();
        record_elections(board, 0, status);
        record_status(board, 0, status);
        board.timeline.events.iter().map(|event| event.message.clone()).collect()
    }

    #[test]
    fn new_table_causes_no_election_and_no_recovery_but_a_killed_node_does() {
        let mut board = healthy_board();
        assert_eq!(poll(&mut board, &status_of(&[2])), ["node 2 became the leader of 1 partition"]);
        let mut starting = status_of(&[2, 0]);
        starting.warnings = vec!["first: wait".to_owned(), "second: wait".to_owned()];
        assert!(poll(&mut board, &starting).is_empty());
        assert!(board.regions[0].health_status.as_ref().is_some_and(|status| status.summary.ends_with(" more)")));
        assert!(poll(&mut board, &status_of(&[2, 2])).is_empty());
        assert!(poll(&mut board, &status_of(&[2, 3])).is_empty());

        board.regions[0].nodes[2].fault = Some(Fault::Killed);
        let mut degraded = status_of(&[2, 1]);
        degraded.nodes[2].alive = false;
        assert_eq!(poll(&mut board, &degraded)[0], "node 1 became the leader of 1 partition");
        board.regions[0].nodes[2].fault = None;
        let events = poll(&mut board, &status_of(&[2, 1]));
        assert_eq!(events, ["node 3 is back and catching up", "the cluster is healthy again"]);
    }

    #[test]
    fn update_leaders_counts_takeovers_across_a_poll_without_a_leader_but_not_new_partitions() {
        let mut leaders = BTreeMap::new();
        assert!(update_leaders(&mut leaders, [(10, 1), (11, 1), (12, 2)].into_iter()).is_empty());
        assert!(update_leaders(&mut leaders, [(10, 0), (11, 1), (12, 0)].into_iter()).is_empty());
        let elected = update_leaders(&mut leaders, [(10, 3), (11, 3), (12, 2), (13, 3)].into_iter());
        assert_eq!(elected, BTreeMap::from([(3, 2)]));
    }
}
