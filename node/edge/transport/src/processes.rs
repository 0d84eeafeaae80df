//! Decides which process may speak for another node.
//!
//! Raft is safe only if a node never forgets a vote or a log entry, so a process on a copied or rolled-back data
//! directory must be kept out. Each process is an [`Incarnation`] of its node, and this node remembers the latest one
//! that it has heard. A new process is accepted only if
//!
//! - its history contains that incarnation, at the generation last heard or a later one (as a PostgreSQL standby
//!   checks the timeline history of a new primary), and
//! - that incarnation is no longer connected.
//!
//! A crash cannot break the first condition, because a node makes each incarnation and generation durable before it
//! sends them. Restarting a rolled-back directory cannot repair it either, because process ids are random.

use crate::hello::Mistrust;
use parking_lot::Mutex;
use stator_item::NodeId;
use stator_proto::link::{Hello, Incarnation};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// A process that has sent nothing for this long counts as dead even if a link to it is still open.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The latest process of each other node.
pub(crate) struct Processes {
    own: NodeId,
    nodes: Mutex<BTreeMap<NodeId, Heard>>,
    /// Notified when a new process was accepted.
    pub accepted: Notify,
}

#[derive(Default)]
struct Heard {
    /// The start counter that the catalog has.
    start_min: u64,
    process: Option<Arc<Mutex<Process>>>,
    removed: bool,
    /// Cancelled when the process is superseded or its node removed.
    trusted: CancellationToken,
}

struct Process {
    incarnation: Incarnation,
    open_links: usize,
    /// On the elapsed clock.
    heard_at: Duration,
}

/// One open link with an accepted process.
pub(crate) struct Session {
    process: Arc<Mutex<Process>>,
    /// Cancelled when the link must be closed.
    pub trusted: CancellationToken,
}

impl Session {
    /// Records a batch that has arrived at `now`, on the elapsed clock.
    pub fn heard(&self, generation: u64, now: Duration) {
        let mut process = self.process.lock();
        process.incarnation.generation = process.incarnation.generation.max(generation);
        process.heard_at = now;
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

    /// Whether [`Processes::accept`] would succeed now. Records nothing.
    pub fn check(&self, hello: &Hello, now: Duration) -> Result<(), Mistrust> {
        let nodes = self.nodes.lock();
        nodes.get(&NodeId(hello.node_id)).map_or(Ok(()), |heard| heard.check(hello, self.own, now))
    }

    /// Opens a session with the sender of an authenticated hello, and closes those of its predecessor.
    pub fn accept(&self, hello: &Hello, now: Duration) -> Result<Session, Mistrust> {
        let mut nodes = self.nodes.lock();
        let heard = nodes.entry(NodeId(hello.node_id)).or_default();
        heard.check(hello, self.own, now)?;
        let process = match heard.process.clone().filter(|known| known.lock().is_sender_of(hello)) {
            Some(known) => known,
            None => {
                let Hello { start_counter, process_id, generation, .. } = *hello;
                self.accepted.notify_one();
                heard.replace(Incarnation { start_counter, process_id, generation })
            }
        };
        process.lock().open_links += 1;
        let session = Session { process, trusted: heard.trusted.clone() };
        session.heard(hello.generation, now);
        Ok(session)
    }

    /// Restores an incarnation that an earlier process of this node has heard.
    pub fn restore(&self, node: NodeId, incarnation: Incarnation) {
        self.nodes.lock().entry(node).or_default().replace(incarnation);
    }

    /// The latest incarnation of each node that was heard and not removed.
    pub fn incarnations(&self) -> BTreeMap<NodeId, Incarnation> {
        let nodes = self.nodes.lock();
        let members = nodes.iter().filter(|(_, heard)| !heard.removed);
        members.filter_map(|(node, heard)| Some((*node, heard.process.as_ref()?.lock().incarnation))).collect()
    }

    /// No process of `node` with a lower start counter is spoken with from now on.
    pub fn require_start(&self, node: NodeId, start_min: u64) {
        let mut nodes = self.nodes.lock();
        let heard = nodes.entry(node).or_default();
        heard.start_min = heard.start_min.max(start_min);
        if heard.process.as_ref().is_some_and(|known| known.lock().incarnation.start_counter < start_min) {
            heard.trusted.cancel();
        }
    }

    /// The node is not spoken with ever again: ids are never given out twice.
    pub fn remove(&self, node: NodeId) {
        let mut nodes = self.nodes.lock();
        let heard = nodes.entry(node).or_default();
        heard.removed = true;
        heard.trusted.cancel();
    }
}

impl Heard {
    fn check(&self, hello: &Hello, witness: NodeId, now: Duration) -> Result<(), Mistrust> {
        let node = NodeId(hello.node_id);
        if self.removed {
            return Err(Mistrust::Removed(node));
        }
        if hello.start_counter < self.start_min {
            return Err(Mistrust::Stale { node, witness });
        }
        match self.process.as_ref().map(|known| known.lock()) {
            Some(known) if known.is_sender_of(hello) => Ok(()),
            Some(known) if !descends_from(hello, &known.incarnation) => Err(Mistrust::Stale { node, witness }),
            Some(known) if known.open_links > 0 && now < known.heard_at + SILENCE_MAX => Err(Mistrust::InUse(node)),
            _ => Ok(()),
        }
    }

    fn replace(&mut self, incarnation: Incarnation) -> Arc<Mutex<Process>> {
        std::mem::take(&mut self.trusted).cancel();
        let process = Process { incarnation, open_links: 0, heard_at: Duration::ZERO };
        self.process.insert(Arc::new(Mutex::new(process))).clone()
    }
}

impl Process {
    fn is_sender_of(&self, hello: &Hello) -> bool {
        (self.incarnation.start_counter, self.incarnation.process_id) == (hello.start_counter, hello.process_id)
    }
}

/// Whether the sender's data directory has everything that `known` had written. The history lacks starts that were
/// long ago or by an older release; then only the start counter decides. But only this release has generations, and it
/// always leaves a history, so a sender without one is a copy from before the upgrade or was downgraded.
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
    const STALE: Result<(), Mistrust> = Err(Mistrust::Stale { node: NODE, witness: NodeId(1) });
    const NOW: Duration = Duration::from_secs(100);

    /// From start counter, process id and generation of each incarnation; the last one is the sender.
    fn hello(incarnations: &[(u64, u64, u64)]) -> Hello {
        let all = incarnations.iter();
        let mut history: Vec<_> = all
            .map(|&(start_counter, process_id, generation)| Incarnation { start_counter, process_id, generation })
            .collect();
        let Incarnation { start_counter, process_id, generation } = history.pop().expect("there is a sender");
        Hello { node_id: NODE.0, start_counter, process_id, generation, history, ..Hello::default() }
    }

    /// Has heard start 5 up to generation 7, and has restarted since.
    fn restarted_witness() -> Processes {
        let before = Processes::new(NodeId(1));
        before.accept(&hello(&[(5, 50, 0)]), NOW).expect("the first one").heard(7, NOW);
        let after = Processes::new(NodeId(1));
        before.incarnations().into_iter().for_each(|(node, incarnation)| after.restore(node, incarnation));
        after
    }

    #[test]
    fn a_process_on_an_intact_directory_is_accepted() {
        for (incarnations, case) in [
            (&[(5, 50, 6)][..], "the same process, with a hello that a later batch overtook"),
            (&[(5, 50, 7), (6, 60, 0)], "a restart"),
            (&[(5, 50, 8), (6, 60, 0)], "a crash before the last generation was sent"),
            (&[(5, 50, 7), (7, 70, 0), (8, 80, 0)], "restarts that the witness missed"),
            (&[(900, 9, 0), (901, 10, 0)], "more restarts than the history holds"),
        ] {
            assert_eq!(restarted_witness().check(&hello(incarnations), NOW), Ok(()), "{case}");
        }
    }

    #[test]
    fn a_process_on_a_rolled_back_directory_is_refused_however_often_it_starts() {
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
    fn a_process_without_history_is_accepted_only_until_its_node_was_upgraded() {
        let (processes, without_history) = (Processes::new(NodeId(1)), hello(&[(6, 60, 0)]));
        drop(processes.accept(&hello(&[(5, 50, 0)]), NOW));
        assert_eq!(processes.check(&without_history, NOW), Ok(()), "a restart or upgrade of the previous release");
        assert_eq!(restarted_witness().check(&without_history, NOW), STALE, "a copy from before the upgrade");
    }

    #[test]
    fn a_fresh_copy_waits_while_the_original_is_connected_and_then_becomes_stale() {
        let (processes, copy) = (Processes::new(NodeId(1)), hello(&[(5, 50, 7), (6, 61, 0)]));
        let original = processes.accept(&hello(&[(5, 50, 7)]), NOW).expect("the first one");
        assert_eq!(processes.accept(&copy, NOW).map(drop), Err(Mistrust::InUse(NODE)));
        original.heard(8, NOW);
        assert!(!original.trusted.is_cancelled());
        drop(original);
        assert_eq!(processes.check(&copy, NOW), STALE);
    }

    #[test]
    fn a_restart_is_accepted_once_the_links_of_its_predecessor_are_closed_or_silent() {
        let (processes, restart) = (Processes::new(NodeId(1)), hello(&[(5, 50, 7), (6, 60, 0)]));
        drop(processes.accept(&hello(&[(5, 50, 7)]), NOW));
        assert_eq!(processes.check(&restart, NOW), Ok(()));
        let half_open = processes.accept(&hello(&[(5, 50, 7)]), NOW).expect("a check records nothing");
        let session = processes.accept(&restart, NOW + SILENCE_MAX).expect("the machine lost power");
        assert!(half_open.trusted.is_cancelled() && !session.trusted.is_cancelled());
    }
}
