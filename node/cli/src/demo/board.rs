//! The demo's shared state: order results, node status and the event log. All times are relative to the start of the
//! demo's shop workload.

use super::{
    faults::Fault,
    shop::{self, CUSTOMERS},
    timeline::{EventKind, Timeline},
};
use stator_admin::HealthStatus;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

const SECONDS_KEPT: u64 = 60;
const EVENTS_KEPT: usize = 100;
const DELIVERIES_KEPT: usize = 4_096;

/// The state that the demo's workload, watchers and screen share.
pub struct Board {
    opened: Instant,
    pub phase: Phase,
    /// Whether the demo exits after the current check.
    pub is_quitting: bool,
    pub timeline: Timeline,
    pub regions: Vec<Region>,
    /// The fault injected into the link between the regions, if any.
    pub link_fault: Option<Fault>,
    /// A description of the latest write conflict between the regions.
    pub last_conflict: String,
    /// The terminal's messages with their times, oldest first. The log and JSON outputs drain this queue to print each
    /// message once.
    pub events: VecDeque<(Duration, String)>,
    /// Path of a shell file that sets the environment variables for accessing the cluster.
    pub access: String,
    /// The console's address, including the token.
    pub console: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The workload runs, but the clusters have not been healthy yet.
    Starting,
    Running,
    /// The workload is stopping, or the checker runs.
    Checking,
    /// The run has a verdict, and the workload waits for a new run.
    Finished,
}

#[derive(Default)]
pub struct Region {
    pub name: &'static str,
    pub nodes: Vec<Node>,
    /// The cluster's health, or `None` until a node has responded.
    pub health_status: Option<HealthStatus>,
    /// Whether the cluster has ever been healthy, which means that it has finished forming.
    pub was_healthy: bool,
    /// Whether a node is down and the other nodes now lead all partitions.
    pub has_failed_over: bool,
    /// Whether a fault or a failed node has made the cluster unhealthy, and it has not been healthy since.
    pub is_recovering: bool,
    /// The time until which leaders move because of new partitions.
    pub balancing_until: Duration,
    pub partitions: usize,
    /// The id of the last known leader's node, keyed by partition id.
    pub leaders: BTreeMap<u64, u64>,
    pub customers: Vec<Customer>,
    /// Order statistics, keyed by the second in which the response arrived.
    seconds: BTreeMap<u64, OrderStats>,
    /// Order statistics of all runs.
    pub total: OrderStats,
    pub replication: ReplicationStatus,
}

#[derive(Default)]
pub struct Node {
    pub fault: Option<Fault>,
    /// Whether the node is alive, according to the latest cluster status.
    pub is_alive: bool,
    /// Whether the user has added the node, and the cluster has not reported it as alive yet.
    pub is_joining: bool,
    /// The number of partitions of which the node has a replica, and the number of those that it leads.
    pub replicas: u64,
    pub leads: u64,
}

#[derive(Default)]
pub struct Customer {
    pub name: String,
    /// The number of finished orders. Orders are numbered from 0, and every finished order that is not in `failed` was
    /// acknowledged.
    finished: u64,
    failed: BTreeSet<u64>,
    waiting_since: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OrderStats {
    pub orders: u64,
    pub errors: u64,
    pub retries: u64,
    /// The highest order latency, from the first attempt to the final response.
    pub slowest: Duration,
}

/// How far a region's writes have been replicated to the other region.
#[derive(Default)]
pub struct ReplicationStatus {
    /// The first customer's orders that are not yet visible in the other region. Maps each order number to the time at
    /// which the order was acknowledged.
    pub in_flight: BTreeMap<u64, Duration>,
    /// For each replicated order, when it was acknowledged and when it was seen in the other region. Oldest first.
    pub deliveries: VecDeque<(Duration, Duration)>,
    /// The delay of the latest replicated order.
    latest_delay: Duration,
    /// The number of changes waiting to be sent to the other region, from the nodes' metrics.
    pub waiting: u64,
    /// The number of writes that lost a conflict to a later write of this region.
    pub conflicts: u64,
}

impl Board {
    /// Creates the initial state from the name and node count of each region.
    pub fn new(regions: impl Iterator<Item = (&'static str, usize)>, access: String, console: String) -> Board {
        let regions = regions.map(|(name, nodes)| Region {
            name,
            nodes: (0..nodes).map(|_| Node { is_alive: true, ..Node::default() }).collect(),
            customers: (0..CUSTOMERS)
                .map(|number| Customer { name: shop::customer(name, number), ..Customer::default() })
                .collect(),
            ..Region::default()
        });
        let regions: Vec<Region> = regions.collect();
        let mut board = Board {
            opened: Instant::now(),
            phase: Phase::Starting,
            is_quitting: false,
            timeline: Timeline::new(1, Duration::ZERO, &regions),
            regions,
            link_fault: None,
            last_conflict: String::new(),
            events: VecDeque::new(),
            access,
            console,
        };
        board.add_event(EventKind::Info, "the shop is open: each order is a transaction over two tables");
        board
    }

    pub fn now(&self) -> Duration {
        self.opened.elapsed()
    }

    /// Returns whether the workload may start new requests.
    pub fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Running)
    }

    /// Adds an event to both the timeline and the terminal.
    pub fn add_event(&mut self, kind: EventKind, event: impl Into<String>) {
        let (now, event): (Duration, String) = (self.now(), event.into());
        self.timeline.add_event(now, kind, event.clone());
        self.add_terminal_message(event);
    }

    pub fn add_terminal_message(&mut self, message: String) {
        self.events.push_back((self.now(), message));
        self.events.drain(..self.events.len().saturating_sub(EVENTS_KEPT));
    }

    /// Adds an event unless it equals the previous one, which can happen when the cluster's health flaps.
    pub fn add_event_unless_repeated(&mut self, kind: EventKind, event: String) {
        if self.events.back().is_none_or(|(_, last)| *last != event) {
            self.add_event(kind, event);
        }
    }

    pub fn complete_seconds(&mut self) {
        let now = self.now();
        self.timeline.complete_seconds(now, &self.regions);
    }

    /// Updates the timeline's fault intervals from the faults of the link and of the first region's nodes.
    pub fn record_faults(&mut self) {
        let nodes = self.regions[0].nodes.iter().zip(1_usize..).filter_map(|(node, id)| Some((node.fault?, Some(id))));
        let active: Vec<_> = nodes.chain(self.link_fault.map(|fault| (fault, None))).collect();
        let now = self.now();
        self.timeline.set_faults(now, active);
    }

    /// Stops the workload, after which the checker runs.
    pub fn close(&mut self) {
        if self.phase != Phase::Checking {
            self.phase = Phase::Checking;
            self.add_event(EventKind::Info, "the shop is closed: checking that no order was lost");
        }
    }

    /// Ends the run with the checker's verdict.
    pub fn finish(&mut self, passed: bool, text: String) {
        match passed {
            true => self.add_event(EventKind::Info, "the check passed: no order was lost"),
            false => self.add_event(EventKind::Error, "the check failed: the console shows the reason"),
        }
        let now = self.now();
        self.timeline.end(now, passed, text);
        self.phase = Phase::Finished;
    }

    /// Starts a new timeline and lets the workload resume. Customers keep their orders, so the next check covers all
    /// runs.
    pub fn start_new_run(&mut self) {
        self.timeline = Timeline::new(self.timeline.run + 1, self.now(), &self.regions);
        self.phase = Phase::Running;
        self.add_event(EventKind::Info, "you started a new run: the shop is open again");
    }

    /// Starts a customer's next order and returns its number, or `None` if the demo's shop workload has stopped.
    pub fn begin_order(&mut self, region: usize, customer: usize) -> Option<u64> {
        let now = self.is_open().then(|| self.now())?;
        let customer = &mut self.regions[region].customers[customer];
        customer.waiting_since = Some(now);
        Some(customer.finished)
    }

    /// Records the result of a customer's order. `failure` is the last error message if no attempt succeeded.
    pub fn end_order(&mut self, region: usize, number: usize, retries: u64, failure: Option<String>) {
        let (now, has_other_region) = (self.now(), self.regions.len() > 1);
        self.timeline.complete_seconds(now, &self.regions);
        let Region { customers, seconds, total, replication, .. } = &mut self.regions[region];
        let customer = &mut customers[number];
        let took = customer.waiting_since.take().map_or(Duration::ZERO, |since| now - since);
        let (orders, errors) = (u64::from(failure.is_none()), u64::from(failure.is_some()));
        let order = OrderStats { orders, errors, retries, slowest: took };
        seconds.entry(now.as_secs()).or_default().add(order);
        total.add(order);
        self.timeline.add_order(region, order);
        seconds.retain(|second, _| second + SECONDS_KEPT > now.as_secs());
        if failure.is_some() {
            customer.failed.insert(customer.finished);
        } else if number == 0 && has_other_region {
            replication.in_flight.insert(customer.finished, now);
        }
        customer.finished += 1;
        // Customers usually fail together and for the same reason.
        if let Some(reason) = failure {
            self.add_event_unless_repeated(EventKind::Error, format!("orders are failing: {reason}"));
        }
    }
}

impl Region {
    /// Returns the order statistics of one second. An order that is still pending counts as slow in every second of its
    /// wait.
    pub fn second(&self, second: u64) -> OrderStats {
        let mut stats = self.seconds.get(&second).copied().unwrap_or_default();
        stats.slowest = stats.slowest.max(self.longest_wait(Duration::from_secs(second + 1)));
        stats
    }

    /// Returns how long the oldest pending order had been waiting at the time `at`.
    pub fn longest_wait(&self, at: Duration) -> Duration {
        let waits = self.customers.iter().filter_map(|customer| customer.waiting_since);
        waits.map(|since| at.saturating_sub(since)).max().unwrap_or_default()
    }
}

impl Customer {
    pub fn was_acknowledged(&self, order: u64) -> bool {
        order < self.finished && !self.failed.contains(&order)
    }
}

impl OrderStats {
    pub fn add(&mut self, more: OrderStats) {
        self.orders += more.orders;
        self.errors += more.errors;
        self.retries += more.retries;
        self.slowest = self.slowest.max(more.slowest);
    }
}

impl ReplicationStatus {
    /// Records that `order` has become visible in the other region.
    pub fn arrived(&mut self, order: u64, now: Duration) {
        let Some(written) = self.in_flight.remove(&order) else { return };
        self.latest_delay = now - written;
        self.deliveries.push_back((written, now));
        self.deliveries.drain(..self.deliveries.len().saturating_sub(DELIVERIES_KEPT));
    }

    /// Returns the replication lag: the delay of the latest replicated order or the age of the oldest pending one,
    /// whichever is greater.
    pub fn lag(&self, now: Duration) -> Duration {
        let oldest = self.in_flight.values().next().map(|written| now.saturating_sub(*written));
        self.latest_delay.max(oldest.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn add_event_unless_repeated_drops_only_consecutive_duplicates() {
        let mut board = Board::new(std::iter::empty(), String::new(), String::new());
        for event in ["healthy", "healthy", "gone", "healthy"] {
            board.add_event_unless_repeated(EventKind::Health, event.to_owned());
        }
        let events: Vec<_> = board.events.iter().skip(1).map(|(_, event)| event).collect();
        assert_eq!(events, ["healthy", "gone", "healthy"]);
    }

    #[test]
    fn start_new_run_resets_the_timeline_but_continues_order_numbers_and_totals() {
        let mut board = Board::new([("here", 3)].into_iter(), String::new(), String::new());
        assert_eq!(board.begin_order(0, 0), Some(0));
        board.end_order(0, 0, 0, None);
        board.close();
        assert_eq!(board.begin_order(0, 0), None);
        board.finish(true, String::new());
        board.start_new_run();
        assert_eq!(board.begin_order(0, 0), Some(1));
        assert_eq!((board.regions[0].total.orders, board.timeline.regions[0].total.orders), (1, 0));
        assert!(board.timeline.run == 2 && board.timeline.verdict.is_none());
    }
}
