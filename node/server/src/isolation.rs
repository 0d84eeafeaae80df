//! Postpones the gateway's [`IsolationDeadline`] while this node is in contact with a majority of its cluster and
//! receives the catalog's changes.
//!
//! A start needs no special case: `Node::start` returns only after the node has committed a catalog change and received
//! it, so a restart cannot extend the life of an old catalog.

use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use stator_catalog::{AcceleratorView, Catalog, placement::has_majority};
use stator_cluster::{Node, newest_reported_revision};
use stator_gateway::IsolationDeadline;
use stator_item::{NodeId, PartitionId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A node that counts as alive has responded since this many checks ago. The checks take longer than the heartbeat
/// timeout of one second, and like that timeout they do not advance while the process is paused.
const HEARTBEAT_CHECKS: usize = 6;

/// Starts the task that maintains `deadline`. Without a `timeout`, the deadline never passes.
pub fn start(node: &Arc<Node>, deadline: Arc<IsolationDeadline>, timeout: Option<Duration>, registry: &mut Registry) {
    let metric = Gauge::default();
    let help = "1 while the node rejects requests because it has been isolated for --isolation-timeout";
    registry.register("stator_node_isolated", help, metric.clone());
    let Some(timeout) = timeout else { return };
    let now = node.environment().clock.elapsed();
    deadline.set(now.saturating_add(timeout));
    node.run("isolation", run(node.clone(), deadline, Monitor::new(timeout, now), metric));
}

async fn run(node: Arc<Node>, deadline: Arc<IsolationDeadline>, mut monitor: Monitor, metric: Gauge) {
    let (environment, mut was_isolated) = (node.environment(), false);
    loop {
        // Read the time first, so that a pause cannot make the contact look more recent than it is.
        let now = environment.clock.elapsed();
        // Read the revisions last, so that they include the reports of all nodes that count as alive.
        let contact = Contact::of(&node);
        let revisions = Revisions { reported: newest_reported_revision(&node), own: node.catalog().revision() };
        deadline.set(monitor.check(contact, revisions, now));
        let is_isolated = deadline.has_passed(now);
        metric.set(i64::from(is_isolated));
        match (was_isolated, is_isolated) {
            (false, true) => tracing::warn!(
                timeout_seconds = monitor.timeout.as_secs(),
                catalog_revision = revisions.own,
                newest_reported_revision = revisions.reported,
                "this node has reached no majority of its cluster, or has lacked catalog changes, for \
                 --isolation-timeout, and rejects all requests: restart the missing nodes or repair the network"
            ),
            (true, false) => tracing::info!("this node has reached a majority again, and accepts requests"),
            _ => {}
        }
        was_isolated = is_isolated;
        environment.sleep(CHECK_INTERVAL).await;
    }
}

/// The part of the cluster that responds to this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Contact {
    /// The node is a majority by itself, so it cannot miss a change.
    SingleNode,
    Majority,
    Minority,
}

impl Contact {
    fn of(node: &Node) -> Contact {
        let (catalog, alive) = (node.catalog(), node.alive());
        if includes_majority(&catalog, &BTreeSet::from([node.id()])) {
            Contact::SingleNode
        } else if includes_majority(&catalog, &alive) {
            Contact::Majority
        } else {
            Contact::Minority
        }
    }
}

/// Returns whether `alive` has a majority of the catalog's voters or of the storage nodes. The first covers a cluster
/// that still lists many lost nodes. The second keeps a large cluster serving while its catalog has no leader.
fn includes_majority(catalog: &Catalog, alive: &BTreeSet<NodeId>) -> bool {
    catalog.partition(PartitionId::CATALOG).is_some_and(|group| has_majority(catalog, &group.members, alive))
        || most_are_alive(AcceleratorView(catalog).storage_nodes().map(|node| node.id), alive)
}

fn most_are_alive(nodes: impl Iterator<Item = NodeId>, alive: &BTreeSet<NodeId>) -> bool {
    let (responsive, unresponsive): (Vec<_>, Vec<_>) = nodes.partition(|node| alive.contains(node));
    responsive.len() > unresponsive.len()
}

/// The revision of this node's copy of the catalog, and the newest one that another node has reported.
#[derive(Clone, Copy, Default)]
struct Revisions {
    own: u64,
    reported: u64,
}

/// Computes the deadline from periodic checks. All times are on the monotonic clock.
struct Monitor {
    timeout: Duration,
    /// The times of the latest checks, oldest first.
    checks: [Duration; HEARTBEAT_CHECKS],
    /// The node has been in contact with a majority at this time or later.
    last_contact: Duration,
    /// A reported revision that the copy must reach, and the value of `last_contact` when it was read. It stays fixed
    /// until it is reached, because the copy of a busy catalog may never have the newest revision.
    awaited: (u64, Duration),
    /// The copy has all changes that a majority had reported by this time.
    current_at: Duration,
}

impl Monitor {
    fn new(timeout: Duration, started: Duration) -> Monitor {
        let checks = [started; HEARTBEAT_CHECKS];
        Monitor { timeout, checks, last_contact: started, awaited: (0, started), current_at: started }
    }

    /// Records a check and returns the new deadline.
    fn check(&mut self, contact: Contact, revisions: Revisions, now: Duration) -> Duration {
        let oldest_check = std::mem::replace(&mut self.checks[0], now);
        self.checks.rotate_left(1);
        match contact {
            Contact::SingleNode => {
                (self.last_contact, self.awaited, self.current_at) = (now, (0, now), now);
                return Duration::MAX;
            }
            // Do not use `now`, because the other nodes still count as alive for a moment after a pause of any length.
            Contact::Majority => self.last_contact = self.last_contact.max(oldest_check),
            Contact::Minority => {}
        }
        let (awaited_revision, awaited_at) = self.awaited;
        if revisions.own >= awaited_revision {
            self.current_at = if revisions.own >= revisions.reported { self.last_contact } else { awaited_at };
            self.awaited = (revisions.reported, self.last_contact);
        }
        self.current_at.saturating_add(self.timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);
    const HOUR: Duration = Duration::from_secs(3_600);

    /// A node that started at the time zero.
    struct TestNode {
        monitor: Monitor,
        deadline: IsolationDeadline,
        revisions: Revisions,
        now: Duration,
    }

    impl TestNode {
        fn new() -> TestNode {
            let monitor = Monitor::new(TIMEOUT, Duration::ZERO);
            let (deadline, revisions) = (IsolationDeadline::default(), Revisions::default());
            TestNode { monitor, deadline, revisions, now: Duration::ZERO }
        }

        /// Runs for `seconds`, and returns the number of checks after which the node was isolated.
        fn run(&mut self, contact: Contact, seconds: usize) -> usize {
            let mut isolated = 0;
            for _ in 0..4 * seconds {
                self.now += CHECK_INTERVAL;
                self.deadline.set(self.monitor.check(contact, self.revisions, self.now));
                isolated += usize::from(self.is_isolated());
            }
            isolated
        }

        fn is_isolated(&self) -> bool {
            self.deadline.has_passed(self.now)
        }
    }

    #[test]
    fn node_in_a_minority_is_isolated_within_the_timeout_and_recovers_with_the_majority() {
        let mut node = TestNode::new();
        assert_eq!(node.run(Contact::Majority, 100), 0);
        assert_eq!(node.run(Contact::Minority, 58), 0);
        node.run(Contact::Minority, 1);
        assert!(node.is_isolated());
        assert_eq!(node.run(Contact::Majority, 1), 0);
    }

    #[test]
    fn node_whose_catalog_stays_behind_is_isolated_within_the_timeout_until_it_catches_up() {
        let mut node = TestNode::new();
        node.run(Contact::Majority, 10);
        node.revisions.reported = 1;
        assert_eq!(node.run(Contact::Majority, 58), 0);
        node.run(Contact::Majority, 1);
        assert!(node.is_isolated());
        node.revisions.own = 1;
        assert_eq!(node.run(Contact::Majority, 1), 0);
    }

    #[test]
    fn node_that_trails_a_busy_catalog_is_not_isolated() {
        let mut node = TestNode::new();
        for own in 0..200 {
            node.revisions = Revisions { own, reported: own + 5 };
            assert_eq!(node.run(Contact::Majority, 1), 0);
        }
    }

    #[test]
    fn isolated_node_that_reaches_a_majority_stays_isolated_until_it_has_the_missed_changes() {
        let mut node = TestNode::new();
        node.run(Contact::Minority, 100);
        node.revisions.reported = 1;
        assert_eq!(node.run(Contact::Majority, 10), 40);
        node.revisions.own = 1;
        assert_eq!(node.run(Contact::Majority, 1), 0);
    }

    #[test]
    fn paused_node_is_isolated_at_once_although_its_peers_still_count_as_alive() {
        let mut node = TestNode::new();
        node.run(Contact::Majority, 10);
        node.now += HOUR;
        assert!(node.is_isolated());
        assert_eq!(node.run(Contact::Majority, 1), 4);
        assert_eq!(node.run(Contact::Minority, 10), 40);
    }

    #[test]
    fn paused_node_accepts_requests_once_its_peers_have_responded_again() {
        let mut node = TestNode::new();
        node.run(Contact::Majority, 10);
        node.now += HOUR;
        assert_eq!(node.run(Contact::Majority, 10), HEARTBEAT_CHECKS);
    }

    #[test]
    fn single_node_is_never_isolated_until_the_cluster_grows() {
        let mut node = TestNode::new();
        node.run(Contact::SingleNode, 1);
        node.now += HOUR;
        assert!(!node.is_isolated());
        assert_eq!(node.run(Contact::SingleNode, 1) + node.run(Contact::Minority, 59), 0);
        node.run(Contact::Minority, 1);
        assert!(node.is_isolated());
    }

    #[test]
    fn majority_needs_more_than_half_of_the_storage_nodes() {
        let check = |count: u64, alive: &[u64]| {
            most_are_alive((1..=count).map(NodeId), &alive.iter().copied().map(NodeId).collect())
        };
        assert!(check(1, &[1]) && check(3, &[1, 3]) && check(5, &[3, 4, 5]));
        assert!(!check(2, &[1]) && !check(4, &[1, 2]) && !check(0, &[1]));
        assert!(!check(3, &[1, 8, 9]), "cache-only nodes do not count");
        assert!(!includes_majority(&Catalog::default(), &BTreeSet::from([NodeId(1)])));
    }
}
