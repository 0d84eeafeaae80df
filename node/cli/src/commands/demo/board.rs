//! The demo's shared state: order results, node status and the event log. All times are relative to the start of the
//! demo's shop workload.

use super::{
    faults::Fault,
    shop::{self, CUSTOMERS},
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
    pub is_open: bool,
    pub regions: Vec<Region>,
    /// The fault injected into the link between the regions, if any.
    pub link_fault: Option<Fault>,
    /// A description of the latest write conflict between the regions.
    pub last_conflict: String,
    /// Event messages with their times, oldest first. The log and JSON outputs drain this queue to print each event
    /// once.
    pub events: VecDeque<(Duration, String)>,
    /// Path of a shell file that sets the environment variables for accessing the cluster.
    pub access: String,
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
    pub partitions: usize,
    pub customers: Vec<Customer>,
    /// Order statistics, keyed by the second in which the response arrived.
    seconds: BTreeMap<u64, OrderStats>,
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
    /// The number of changes waiting to be sent to the other region, from the nodes' metrics.
    pub waiting: u64,
    /// The number of writes that lost a conflict to a later write of this region.
    pub conflicts: u64,
}

impl Board {
    /// Creates the initial state from the name and node count of each region.
    pub fn new(regions: impl Iterator<Item = (&'static str, usize)>, access: String) -> Board {
        let regions = regions.map(|(name, nodes)| Region {
            name,
            nodes: (0..nodes).map(|_| Node { is_alive: true, ..Node::default() }).collect(),
            customers: (0..CUSTOMERS)
                .map(|number| Customer { name: shop::customer(name, number), ..Customer::default() })
                .collect(),
            ..Region::default()
        });
        let (opened, events) = (Instant::now(), VecDeque::new());
        let mut board = Board {
            opened,
            is_open: true,
            regions: regions.collect(),
            link_fault: None,
            last_conflict: String::new(),
            events,
            access,
        };
        board.add_event("the shop is open: each order is a transaction over two tables");
        board
    }

    pub fn now(&self) -> Duration {
        self.opened.elapsed()
    }

    pub fn add_event(&mut self, event: impl Into<String>) {
        self.events.push_back((self.now(), event.into()));
        self.events.drain(..self.events.len().saturating_sub(EVENTS_KEPT));
    }

    /// Adds an event unless it equals the previous one, which can happen when the cluster's health flaps.
    pub fn add_event_unless_repeated(&mut self, event: String) {
        if self.events.back().is_none_or(|(_, last)| *last != event) {
            self.add_event(event);
        }
    }

    pub fn close(&mut self) {
        self.is_open = false;
        self.add_event("the shop is closed: checking that no order was lost");
    }

    /// Starts a customer's next order and returns its number, or `None` if the demo's shop workload has stopped.
    pub fn begin_order(&mut self, region: usize, customer: usize) -> Option<u64> {
        let now = self.is_open.then(|| self.now())?;
        let customer = &mut self.regions[region].customers[customer];
        customer.waiting_since = Some(now);
        Some(customer.finished)
    }

    /// Records the result of a customer's order. `failure` is the last error message if no attempt succeeded.
    pub fn end_order(&mut self, region: usize, number: usize, retries: u64, failure: Option<String>) {
        let (now, has_other_region) = (self.now(), self.regions.len() > 1);
        let Region { customers, seconds, total, replication, .. } = &mut self.regions[region];
        let customer = &mut customers[number];
        let took = customer.waiting_since.take().map_or(Duration::ZERO, |since| now - since);
        let (orders, errors) = (u64::from(failure.is_none()), u64::from(failure.is_some()));
        for stats in [seconds.entry(now.as_secs()).or_default(), total] {
            stats.add(OrderStats { orders, errors, retries, slowest: took });
        }
        seconds.retain(|second, _| second + SECONDS_KEPT > now.as_secs());
        if failure.is_some() {
            customer.failed.insert(customer.finished);
        } else if number == 0 && has_other_region {
            replication.in_flight.insert(customer.finished, now);
        }
        customer.finished += 1;
        // Report only the first customer's failures, because all customers fail together and for the same reason.
        if let Some(reason) = failure.filter(|_| number == 0) {
            self.add_event(format!("orders are failing: {reason}"));
        }
    }
}

impl Region {
    /// Returns the order statistics of one second. An order that is still pending counts as slow in every second of its
    /// wait.
    pub fn second(&self, second: u64) -> OrderStats {
        let mut stats = self.seconds.get(&second).copied().unwrap_or_default();
        let waits = self.customers.iter().filter_map(|customer| customer.waiting_since);
        let waited = waits.map(|since| Duration::from_secs(second + 1).saturating_sub(since)).max();
        stats.slowest = stats.slowest.max(waited.unwrap_or_default());
        stats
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
        self.deliveries.extend(self.in_flight.remove(&order).map(|written| (written, now)));
        self.deliveries.drain(..self.deliveries.len().saturating_sub(DELIVERIES_KEPT));
    }

    /// Returns the replication lag: the delay of the latest replicated order or the age of the oldest pending one,
    /// whichever is greater.
    pub fn lag(&self, now: Duration) -> Duration {
        let latest = self.deliveries.back().map(|(written, read)| *read - *written);
        let oldest = self.in_flight.values().next().map(|written| now - *written);
        latest.max(oldest).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn add_event_unless_repeated_drops_only_consecutive_duplicates() {
        let mut board = Board::new(std::iter::empty(), String::new());
        for event in ["healthy", "healthy", "gone", "healthy"] {
            board.add_event_unless_repeated(event.to_owned());
        }
        let events: Vec<_> = board.events.iter().skip(1).map(|(_, event)| event).collect();
        assert_eq!(events, ["healthy", "gone", "healthy"]);
    }
}
