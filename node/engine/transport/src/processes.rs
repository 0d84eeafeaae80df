//! Decides which process is accepted as a given node.
//!
//! Raft is safe only if a node never forgets a vote or a log entry, so a process on a copied or rolled-back data
//! directory must be refused. Each process is an [`Incarnation`] of its node, and this node remembers the latest one
//! that it has seen. A new process is accepted only if
//!
//! - its history contains that incarnation, at the last seen generation or a later one (as a PostgreSQL standby
//!   checks the timeline history of a new primary), and
//! - that incarnation is no longer connected.
//!
//! A crash cannot break the first condition, because a node makes each incarnation and generation durable before it
//! sends them. Restarting a rolled-back directory cannot repair it either, because process ids are random.

use crate::hello::HandshakeError;
use parking_lot::Mutex;
use stator_item::NodeId;
use stator_proto::link::{Hello, Incarnation};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// A process that has sent nothing for this long counts as dead even if a link to it is still open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// The latest process of each other node.
pub(crate) struct Processes {
    own: NodeId,
    nodes: Mutex<BTreeMap<NodeId, NodeState>>,
    /// Notified when a new process was accepted.
    pub accepted: Notify,
}

#[derive(Default)]
struct NodeState {
    /// The lowest start counter (number of times the node has started) that is accepted, as recorded in the catalog.
    start_min: u64,
    process: Option<Arc<Mutex<Process>>>,
    removed: bool,
    /// Cancelled when the process is superseded or its node removed.
    revoked: CancellationToken,
}

struct Process {
    incarnation: Incarnation,
    open_links: usize,
    /// The monotonic time of the last message from the process.
    last_seen_at: Duration,
}

/// One open link with an accepted process.
pub(crate) struct Session {
    process: Arc<Mutex<Process>>,
    /// Cancelled when the link must be closed.
    pub revoked: CancellationToken,
}

impl Session {
    /// Records when a message batch from the process arrived, and the batch's generation, a counter that reveals a
    /// rolled-back data directory.
    pub fn record_batch(&self, generation: u64, now: Duration) {
        let mut process = self.process.lock();
        process.incarnation.generation = process.incarnation.generation.max(generation);
        process.last_seen_at = now;
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.process.lock().open_links -= 1;
    }
}

impl Processes {
    pub fn new(own: NodeId) -> Processes {
        Processes { own, nodes: Mutex::default(), accepted: Notify::new() }
    }

    /// Checks whether [`Processes::accept`] would succeed now, without recording anything.
    pub fn check(&self, hello: &Hello, now: Duration) -> Result<(), HandshakeError> {
        let nodes = self.nodes.lock();
        nodes.get(&NodeId(hello.node_id)).map_or(Ok(()), |state| state.check(hello, self.own, now))
    }

    /// Registers an open stream with the sender of an authenticated handshake message, and closes the streams of that
    /// node's previous process.
    pub fn accept(&self, hello: &Hello, now: Duration) -> Result<Session, HandshakeError> {
        let mut nodes = self.nodes.lock();
        let state = nodes.entry(NodeId(hello.node_id)).or_default();
        state.check(hello, self.own, now)?;
        let process = match state.process.clone().filter(|known| known.lock().is_sender_of(hello)) {
            Some(known) => known,
            None => {
                let Hello { start_counter, process_id, generation, .. } = *hello;
                self.accepted.notify_one();
                state.replace(Incarnation { start_counter, process_id, generation })
            }
        };
        process.lock().open_links += 1;
        let session = Session { process, revoked: state.revoked.clone() };
        session.record_batch(hello.generation, now);
        Ok(session)
    }

    /// Called after this node restarts, to restore its saved record of the latest process (incarnation) of the peer
    /// `node`.
    pub fn restore(&self, node: NodeId, incarnation: Incarnation) {
        self.nodes.lock().entry(node).or_default().replace(incarnation);
    }

    /// Returns the latest known process (incarnation) of each node that has not been removed.
    pub fn incarnations(&self) -> BTreeMap<NodeId, Incarnation> {
        let nodes = self.nodes.lock();
        let members = nodes.iter().filter(|(_, state)| !state.removed);
        members.filter_map(|(node, state)| Some((*node, state.process.as_ref()?.lock().incarnation))).collect()
    }

    /// Refuses all processes of `node` whose start counter is below `start_min`.
    pub fn require_start(&self, node: NodeId, start_min: u64) {
        let mut nodes = self.nodes.lock();
        let state = nodes.entry(node).or_default();
        state.start_min = state.start_min.max(start_min);
        if state.process.as_ref().is_some_and(|known| known.lock().incarnation.start_counter < start_min) {
            state.revoked.cancel();
        }
    }

    /// Refuses the node permanently. This is safe because node ids are never reused.
    pub fn remove(&self, node: NodeId) {
        let mut nodes = self.nodes.lock();
        let state = nodes.entry(node).or_default();
        state.removed = true;
        state.revoked.cancel();
    }
}

impl NodeState {
    fn check(&self, hello: &Hello, witness: NodeId, now: Duration) -> Result<(), HandshakeError> {
        let node = NodeId(hello.node_id);
        if self.removed {
            return Err(HandshakeError::Removed(node));
        }
        if hello.start_counter < self.start_min {
            return Err(HandshakeError::Stale { node, witness });
        }
        match self.process.as_ref().map(|known| known.lock()) {
            Some(known) if known.is_sender_of(hello) => Ok(()),
            Some(known) if !descends_from(hello, &known.incarnation) => Err(HandshakeError::Stale { node, witness }),
            Some(known) if known.open_links > 0 && now < known.last_seen_at + IDLE_TIMEOUT => {
                Err(HandshakeError::InUse(node))
            }
            _ => Ok(()),
        }
    }

    fn replace(&mut self, incarnation: Incarnation) -> Arc<Mutex<Process>> {
        std::mem::take(&mut self.revoked).cancel();
        let process = Process { incarnation, open_links: 0, last_seen_at: Duration::ZERO };
        self.process.insert(Arc::new(Mutex::new(process))).clone()
    }
}

impl Process {
    fn is_sender_of(&self, hello: &Hello) -> bool {
        (self.incarnation.start_counter, self.incarnation.process_id) == (hello.start_counter, hello.process_id)
    }
}

/// Returns whether the sender's data directory contains everything that the process `known` had written.
///
/// The sender lists its earlier starts, except very old ones. If `known` is not listed, only the start counters are
/// compared.
///
/// If `known` has a generation (which reveals rollbacks) and the sender has no list, the sender's data directory has
/// lost the file with both.
fn descends_from(hello: &Hello, known: &Incarnation) -> bool {
    let recorded = hello.history.iter().find(|earlier| earlier.start_counter == known.start_counter);
    hello.start_counter > known.start_counter
        && (known.generation == 0 || !hello.history.is_empty())
        && recorded.is_none_or(|own| own.process_id == known.process_id && own.generation >= known.generation)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);
    const STALE: Result<(), HandshakeError> = Err(HandshakeError::Stale { node: NODE, witness: NodeId(1) });
    const NOW: Duration = Duration::from_secs(100);

    /// Builds a handshake message from a node's history: the start counter, process id and generation counter of each
    /// of its processes. The last process is the sender.
    fn hello(incarnations: &[(u64, u64, u64)]) -> Hello {
        let all = incarnations.iter();
        let mut history: Vec<_> = all
            .map(|&(start_counter, process_id, generation)| Incarnation { start_counter, process_id, generation })
            .collect();
        let Incarnation { start_counter, process_id, generation } =
            history.pop().expect("the list should contain at least the sender");
        Hello { node_id: NODE.0, start_counter, process_id, generation, history, ..Hello::default() }
    }

    /// Returns what a restarted node remembers about its peer. Before the restart, it saw the peer's fifth start, and
    /// the peer's generation (the counter that reveals disk rollbacks) was 7.
    fn restarted_witness() -> Processes {
        let before = Processes::new(NodeId(1));
        before.accept(&hello(&[(5, 50, 0)]), NOW).expect("the first process should be accepted").record_batch(7, NOW);
        let after = Processes::new(NodeId(1));
        before.incarnations().into_iter().for_each(|(node, incarnation)| after.restore(node, incarnation));
        after
    }

    #[test]
    fn node_is_accepted_if_its_data_directory_was_not_rolled_back() {
        for (incarnations, case) in [
            (&[(5, 50, 6)][..], "the same process, whose hello arrives after a later batch"),
            (&[(5, 50, 7), (6, 60, 0)], "a restart"),
            (&[(5, 50, 8), (6, 60, 0)], "a crash before the last generation was sent"),
            (&[(5, 50, 7), (7, 70, 0), (8, 80, 0)], "restarts that the checking node missed"),
            (&[(900, 9, 0), (901, 10, 0)], "more restarts than the history holds"),
        ] {
            assert_eq!(restarted_witness().check(&hello(incarnations), NOW), Ok(()), "{case}");
        }
    }

    #[test]
    fn process_on_rolled_back_data_directory_is_refused_even_after_restarts() {
        for (incarnations, case) in [
            (&[(4, 41, 0)][..], "a copy from two starts ago"),
            (&[(4, 40, 3), (5, 51, 0)], "a copy from before the last start"),
            (&[(4, 40, 3), (5, 51, 99), (6, 61, 0), (7, 71, 0)], "the same copy, started again and again"),
            (&[(5, 50, 6), (6, 61, 0)], "a snapshot of the running node"),
        ] {
            assert_eq!(restarted_witness().check(&hello(incarnations), NOW), STALE, "{case}");
        }
    }

    #[test]
    fn node_without_a_history_is_refused_only_if_it_had_a_generation() {
        let (processes, without_history) = (Processes::new(NodeId(1)), hello(&[(6, 60, 0)]));
        drop(processes.accept(&hello(&[(5, 50, 0)]), NOW));
        assert_eq!(processes.check(&without_history, NOW), Ok(()), "a node that had no generation should be accepted");
        assert_eq!(
            restarted_witness().check(&without_history, NOW),
            STALE,
            "a node that has lost its history should be refused"
        );
    }

    #[test]
    fn copied_data_directory_is_refused_both_while_the_original_is_connected_and_afterwards() {
        let (processes, copy) = (Processes::new(NodeId(1)), hello(&[(5, 50, 7), (6, 61, 0)]));
        let original = processes.accept(&hello(&[(5, 50, 7)]), NOW).expect("the first process should be accepted");
        assert_eq!(processes.accept(&copy, NOW).map(drop), Err(HandshakeError::InUse(NODE)));
        original.record_batch(8, NOW);
        assert!(!original.revoked.is_cancelled());
        drop(original);
        assert_eq!(processes.check(&copy, NOW), STALE);
    }

    #[test]
    fn restarted_peer_is_accepted_once_its_old_connections_are_closed_or_idle() {
        let (processes, restart) = (Processes::new(NodeId(1)), hello(&[(5, 50, 7), (6, 60, 0)]));
        drop(processes.accept(&hello(&[(5, 50, 7)]), NOW));
        assert_eq!(processes.check(&restart, NOW), Ok(()));
        let half_open = processes
            .accept(&hello(&[(5, 50, 7)]), NOW)
            .expect("the old process should still be accepted, because a check records nothing");
        let session = processes
            .accept(&restart, NOW + IDLE_TIMEOUT)
            .expect("the restart should be accepted once the old link is idle, as after a power loss");
        assert!(half_open.revoked.is_cancelled() && !session.revoked.is_cancelled());
    }
}
