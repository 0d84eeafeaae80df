//! The two tasks that drive all Raft groups of a node: one runs rounds, and one sends heartbeats.
//!
//! A round serves every replica that has log writes or messages waiting. Their entries share one sync, and their
//! appends share one message for each peer. Nothing in a round waits for the disk, the network or a state machine, so a
//! slow group delays no other.

use crate::{
    check_quorum,
    commit_notices::CommitNotices,
    encoding::encode,
    failover,
    node::Node,
    send::{AppendKind, Outgoing, Part},
    wire::Request,
};
use stator_environment::Environment;
use stator_item::{NodeId, PartitionId};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{sync::mpsc, task::yield_now};

/// A task that has yielded waits for its own thread, even if another one is idle and this one runs a long task.
const YIELD_TIMEOUT: Duration = Duration::from_millis(1);
/// Replicas do not campaign once a log write has waited this long, because they could not save their vote.
const CAMPAIGNS_PAUSED_AFTER: Duration = Duration::from_secs(10);

/// Work for the next round.
pub(crate) enum Event {
    /// A replica has written entries that wait for a sync.
    Written,
    Append(Part),
    /// An append that only has a new commit position, and may be delayed.
    CommitNotice(PartitionId, NodeId, Request),
}

/// The driver's queue. A leader has a bounded pipeline of appends and one heartbeat in flight for each follower, and
/// `unsynced_bytes_max` bounds the writes.
pub(crate) type Events = mpsc::UnboundedSender<Event>;

/// Runs rounds until the node is dropped.
pub(crate) async fn run_rounds(
    node: Weak<Node>,
    environment: Arc<Environment>,
    mut queue: mpsc::UnboundedReceiver<Event>,
) {
    let (mut events, mut notices) = (Vec::new(), CommitNotices::new());
    loop {
        let receive = queue.recv_many(&mut events, usize::MAX);
        let count = match notices.due_at() {
            Some(at) => environment.timeout(at.saturating_sub(environment.clock.elapsed()), receive).await,
            None => Some(receive.await),
        };
        let Some(node) = node.upgrade().filter(|_| count != Some(0)) else { return };
        // A lone write has nothing to wait for. Heartbeats wait in any case, because a tick starts many.
        let is_heartbeat = |event: &Event| matches!(event, Event::Append(Part { kind: AppendKind::Heartbeat, .. }));
        if !events.is_empty() && (node.unsynced.is_busy() || events.iter().any(is_heartbeat)) {
            // Let the other runnable tasks add their entries first, so that those join this round. An entry passes two
            // of openraft's tasks, and with only one yield a put needs up to 30 % more messages and syncs.
            let yield_twice = async {
                yield_now().await;
                yield_now().await;
            };
            environment.timeout(YIELD_TIMEOUT, yield_twice).await;
            events.extend((0..queue.len()).map_while(|_| queue.try_recv().ok()));
        }
        run_round(&node, &mut events, &mut notices);
    }
}

fn run_round(node: &Arc<Node>, events: &mut Vec<Event>, notices: &mut CommitNotices<(NodeId, Request)>) {
    let (mut outgoing, mut needs_sync) = (Outgoing::default(), false);
    let (now, bytes_max) = (node.now(), node.settings.append_bytes_max);
    for event in events.drain(..) {
        match event {
            Event::Written => needs_sync = true,
            Event::Append(part) => {
                if part.kind == AppendKind::Entries {
                    notices.cancel(part.receiver);
                }
                outgoing.add(part, bytes_max);
            }
            Event::CommitNotice(partition, to, notice) => {
                notices.delay(notice.to, (to, notice), now);
                // Nodes act on the catalog: a new table's groups cannot elect their leaders until the others know it.
                if partition == PartitionId::CATALOG {
                    notices.make_due(now);
                }
            }
        }
    }
    if needs_sync {
        node.log.start_sync();
    }
    for (receiver, (to, notice)) in notices.take_due(outgoing.has_entries(), now) {
        let kind = if outgoing.has_entries_for(to) { AppendKind::Entries } else { AppendKind::Heartbeat };
        outgoing.add(Part { to, receiver, kind, message: encode(&notice), bytes_ahead: 0, reply: None }, bytes_max);
    }
    outgoing.send(node);
}

/// Ticks the replicas that are not quiescent, until the node is dropped. The heartbeats of one tick share a round.
pub(crate) async fn run_ticks(node: Weak<Node>) {
    while let Some(alive) = node.upgrade() {
        let disk_hangs = alive.unsynced.has_waited(CAMPAIGNS_PAUSED_AFTER);
        failover::record_tick(&alive);
        for replica in alive.active_replicas() {
            failover::tick(&replica, !disk_hangs && replica.leases.may_vote());
            check_quorum::send_heartbeats(&replica);
        }
        let (environment, heartbeat) = (alive.environment.clone(), alive.timing().heartbeat());
        drop(alive);
        environment.sleep(heartbeat).await;
    }
}
