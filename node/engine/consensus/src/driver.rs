//! The two tasks that drive all Raft groups of a node: one runs rounds, and one ticks the timers.
//!
//! A round serves every replica that has log writes or messages waiting. Their entries share one sync, and their
//! appends share one message for each peer. Nothing in a round waits for the disk, the network or a state machine, so a
//! slow group delays no other.

use crate::{
    commit_notices::CommitNotices,
    node::Node,
    raft::{AppendKind, Message},
    send::Outgoing,
};
use stator_environment::{DiskError, Environment};
use stator_item::ReplicaId;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::mpsc;

/// The timers of active replicas are checked this often in each heartbeat interval.
const TICKS_PER_HEARTBEAT: u32 = 5;
/// A task that has yielded waits for its own thread, even if another one is idle and this one runs a long task.
const YIELD_TIMEOUT: Duration = Duration::from_millis(1);
/// Replicas do not campaign once a log write has waited this long, because they could not save their vote.
const CAMPAIGNS_PAUSED_AFTER: Duration = Duration::from_secs(10);

pub(crate) enum Event {
    /// A replica has log writes or messages for the next round.
    Ready(ReplicaId),
    /// A log write has completed.
    Synced { replica: ReplicaId, instance: u64, write: u64, result: Result<(), DiskError> },
}

/// The driver's queue. It holds at most one event for each replica and one for each completed log write.
pub(crate) type Events = mpsc::UnboundedSender<Event>;

/// Runs rounds until the node is dropped.
pub(crate) async fn run_rounds(
    node: Weak<Node>,
    environment: Arc<Environment>,
    mut queue: mpsc::UnboundedReceiver<Event>,
) {
    let (mut events, mut ready, mut notices) = (Vec::new(), Vec::new(), CommitNotices::default());
    loop {
        let receive = queue.recv_many(&mut events, usize::MAX);
        let count = match notices.due_at() {
            Some(at) => environment.timeout(at.saturating_sub(environment.clock.elapsed()), receive).await,
            None => Some(receive.await),
        };
        let Some(node) = node.upgrade().filter(|_| count != Some(0)) else { return };
        events.drain(..).for_each(|event| handle(&node, event, &mut ready));
        if !ready.is_empty() {
            // Let the other runnable tasks propose their entries first, so that those join this round.
            environment.timeout(YIELD_TIMEOUT, tokio::task::yield_now()).await;
            for _ in 0..queue.len() {
                let Ok(event) = queue.try_recv() else { break };
                handle(&node, event, &mut ready);
            }
        }
        run_round(&node, &mut ready, &mut notices);
    }
}

fn handle(node: &Node, event: Event, ready: &mut Vec<ReplicaId>) {
    match event {
        Event::Ready(replica) => ready.push(replica),
        Event::Synced { replica, instance, write, result } => match (node.replica(replica), result) {
            (Some(replica), Ok(())) => replica.update_instance(instance, |raft, now| raft.on_synced(write, now)),
            (Some(replica), Err(error)) => replica.fail_instance(instance, error.to_string()),
            (None, _) => {}
        },
    }
}

fn run_round(node: &Arc<Node>, ready: &mut Vec<ReplicaId>, notices: &mut CommitNotices) {
    let (mut outgoing, mut messages) = (Outgoing::default(), Vec::new());
    let (has_ready_replicas, mut has_entries) = (!ready.is_empty(), false);
    for replica in ready.drain(..).filter_map(|id| node.replica(id)) {
        if replica.update(|raft, now| raft.take_messages(&mut messages, now)) == Some(true) {
            notices.delay(replica.id, node.now());
        }
        for message in messages.drain(..) {
            has_entries |= matches!(&message, Message::Append(append) if append.kind == AppendKind::Entries);
            outgoing.add(&replica, message);
        }
    }
    // Start the sync only after the loop. A replica that writes before its turn does not request another round.
    if has_ready_replicas {
        node.log.start_sync();
    }
    for replica in notices.take_due(has_entries, node.now()).into_iter().filter_map(|id| node.replica(id)) {
        _ = replica.lead(|leading, now| leading.take_commit_notices(&mut messages, now));
        messages.drain(..).for_each(|message| outgoing.add(&replica, message));
    }
    outgoing.send(node);
}

/// Ticks the replicas that are not quiescent, until the node is dropped. The heartbeats of one tick share a round.
pub(crate) async fn run_ticks(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        let disk_hangs = alive.unsynced.has_waited(CAMPAIGNS_PAUSED_AFTER);
        for replica in alive.active_replicas() {
            let may_campaign = !disk_hangs && replica.may_vote();
            replica.update(|raft, now| raft.tick(may_campaign, now));
        }
        let (environment, heartbeat) = (alive.environment.clone(), Duration::from_millis(alive.settings.heartbeat_ms));
        drop(alive);
        environment.sleep(heartbeat / TICKS_PER_HEARTBEAT).await;
    }
}
