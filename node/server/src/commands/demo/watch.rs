//! Asks a cluster how it is, as `stator status` does, and tells what has changed.

use super::{
    board::Board,
    cluster::{Cluster, LOOK_EVERY, Node, START_MAX},
    faults::Fault,
};
use crate::commands::status::verdict::{Health, Verdict};
use stator_proto::admin::StatusReply;
use std::{cell::RefCell, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const ASK_EVERY: Duration = Duration::from_millis(200);
/// A node waits for the reports of others, also of one that has just fallen silent. The next question does not.
pub const ANSWER_MAX: Duration = Duration::from_secs(1);
/// After so long without an answer, the last one is not shown any more.
const STALE_AFTER: Duration = Duration::from_secs(3);

/// For ever.
pub async fn run(cluster: &Cluster<'_>, board: &RefCell<Board>) {
    let mut answered = Instant::now();
    loop {
        note_ends(cluster, &mut board.borrow_mut());
        let asked = witness(cluster, board);
        let answer = async { timeout(ANSWER_MAX, asked?.status()).await.ok()?.ok() };
        match answer.await {
            Some(status) => {
                answered = Instant::now();
                note(&mut board.borrow_mut(), cluster.number, &status);
            }
            None if asked.is_some() && answered.elapsed() < STALE_AFTER => {}
            None => {
                let verdict = Verdict::unknown("the cluster does not say how it is".to_owned());
                board.borrow_mut().regions[cluster.number].verdict = Some(verdict);
            }
        }
        sleep(ASK_EVERY).await;
    }
}

/// Of nodes that no key has killed: the user may have, from another terminal.
fn note_ends(cluster: &Cluster<'_>, board: &mut Board) {
    for (index, node) in cluster.nodes.iter().enumerate() {
        let fault = &mut board.regions[cluster.number].nodes[index].fault;
        if node.has_ended() && fault.replace(Fault::Killed) != Some(Fault::Killed) {
            board.tell(format!("node {} of {} has ended: r starts it again", index + 1, cluster.region));
        }
    }
}

/// A node to which nothing was done; best one that the cluster has not missed lately.
pub fn witness<'c>(cluster: &'c Cluster<'_>, board: &RefCell<Board>) -> Option<&'c Node> {
    let board = board.borrow();
    let nodes = cluster.nodes.iter().zip(&board.regions[cluster.number].nodes);
    let whole = nodes.filter(|(_, shown)| shown.fault.is_none());
    whole.min_by_key(|(_, shown)| !shown.is_alive).map(|(node, _)| node)
}

fn note(board: &mut Board, region: usize, status: &StatusReply) {
    let (region, mut events) = (&mut board.regions[region], Vec::new());
    for (shown, id) in region.nodes.iter_mut().zip(1..) {
        let is_alive = status.nodes.iter().any(|node| node.id == id && node.alive);
        let leads = status.partitions.iter().filter(|partition| partition.leader == id).count() as u64;
        match (shown.is_alive, is_alive) {
            (true, false) if shown.fault.is_some() => events.push(format!("the others notice that node {id} is gone")),
            (false, true) if region.verdict.is_some() => events.push(format!("node {id} is back, and catches up")),
            _ => {}
        }
        (shown.is_alive, shown.leads) = (is_alive, leads);
    }
    let verdict = Verdict::of(status, &|words| format!("`stator {words}`"));
    let is_all_led = status.partitions.iter().all(|partition| partition.leader != 0);
    let is_missed = region.nodes.iter().any(|node| !node.is_alive);
    let is_taken_over = is_missed && is_all_led && verdict.health == Health::Degraded;
    if is_taken_over && !region.is_taken_over {
        events.push("the other two lead all partitions now".to_owned());
    }
    match (region.verdict.as_ref().map(|before| before.health), verdict.health) {
        (Some(before), now) if before == now => {}
        (_, Health::Unavailable) => events.push("no majority: orders wait, rather than be kept on one disk".to_owned()),
        (_, Health::Well) if region.was_well => events.push("all is well again".to_owned()),
        _ => {}
    }
    region.partitions = status.partitions.len();
    region.was_well |= verdict.health == Health::Well;
    (region.verdict, region.is_taken_over) = (Some(verdict), is_taken_over);
    // While a cluster forms, nothing of that is news.
    if region.was_well {
        events.into_iter().for_each(|event| board.tell_unless_repeated(event));
    }
}

/// Until all clusters have formed, or for as long as a start may take: something else may be amiss, such as a disk that is nearly full.
pub async fn until_well(board: &RefCell<Board>) {
    while board.borrow().now() < START_MAX && !board.borrow().regions.iter().all(|region| region.was_well) {
        sleep(LOOK_EVERY).await;
    }
}
