//! All that the demo knows: what the shop was answered, what the nodes say, and what has happened. Times count from the shop's opening.

use super::{
    faults::Fault,
    shop::{self, CUSTOMERS},
};
use crate::commands::status::verdict::Verdict;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

const SECONDS_KEPT: u64 = 60;
const EVENTS_KEPT: usize = 100;
const WAYS_KEPT: usize = 4_096;

pub struct Board {
    opened: Instant,
    pub is_open: bool,
    pub regions: Vec<Region>,
    /// What was done to the line between the regions.
    pub line: Option<Fault>,
    /// In words.
    pub last_conflict: String,
    /// The oldest first. An output that tells each of them once takes them.
    pub events: VecDeque<(Duration, String)>,
    /// The file with the lines that a shell needs to call the cluster.
    pub access: String,
}

#[derive(Default)]
pub struct Region {
    pub name: &'static str,
    pub nodes: Vec<Node>,
    /// `None` until a node has answered.
    pub verdict: Option<Verdict>,
    /// Whether the cluster has formed.
    pub was_well: bool,
    /// Whether a node is gone, and others lead all partitions.
    pub is_taken_over: bool,
    pub partitions: usize,
    pub customers: Vec<Customer>,
    /// By the second in which the reply came.
    seconds: BTreeMap<u64, Figures>,
    pub total: Figures,
    pub abroad: Abroad,
}

#[derive(Default)]
pub struct Node {
    pub fault: Option<Fault>,
    /// As the node that was asked sees it.
    pub is_alive: bool,
    pub leads: u64,
}

#[derive(Default)]
pub struct Customer {
    pub name: String,
    /// Orders are numbered from 0. Those below this one were acknowledged, unless they have `failed`.
    ended: u64,
    failed: BTreeSet<u64>,
    waits_since: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Figures {
    pub orders: u64,
    pub errors: u64,
    pub retries: u64,
    /// From the first attempt to the last reply.
    pub slowest: Duration,
}

/// How a region's writes fare in the other one.
#[derive(Default)]
pub struct Abroad {
    /// Orders of the first customer that were not read there yet, and when each was acknowledged.
    pub under_way: BTreeMap<u64, Duration>,
    /// When such orders were acknowledged, and when they were read there; the latest last.
    pub ways: VecDeque<(Duration, Duration)>,
    /// Changes that wait for the other region, as the nodes count them.
    pub waiting: u64,
    /// Writes that were lost to later ones of this region.
    pub conflicts: u64,
}

impl Board {
    /// Of regions with their names and numbers of nodes.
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
            line: None,
            last_conflict: String::new(),
            events,
            access,
        };
        board.tell("the shop is open: each order is a transaction over two tables");
        board
    }

    pub fn now(&self) -> Duration {
        self.opened.elapsed()
    }

    pub fn tell(&mut self, event: impl Into<String>) {
        self.events.push_back((self.now(), event.into()));
        self.events.drain(..self.events.len().saturating_sub(EVENTS_KEPT));
    }

    /// Shows an event unless it would repeat the last line, as when a verdict changes back and forth unremarked.
    pub fn tell_unless_repeated(&mut self, event: String) {
        if self.events.back().is_none_or(|(_, last)| *last != event) {
            self.tell(event);
        }
    }

    pub fn close(&mut self) {
        self.is_open = false;
        self.tell("the shop closes: is every order there?");
    }

    /// Its number; `None` if the shop is closed.
    pub fn begin_order(&mut self, region: usize, customer: usize) -> Option<u64> {
        let now = self.is_open.then(|| self.now())?;
        let customer = &mut self.regions[region].customers[customer];
        customer.waits_since = Some(now);
        Some(customer.ended)
    }

    /// `failure`: what the last attempt was answered, if none has succeeded.
    pub fn end_order(&mut self, region: usize, number: usize, retries: u64, failure: Option<String>) {
        let (now, has_abroad) = (self.now(), self.regions.len() > 1);
        let Region { customers, seconds, total, abroad, .. } = &mut self.regions[region];
        let customer = &mut customers[number];
        let took = customer.waits_since.take().map_or(Duration::ZERO, |since| now - since);
        let (orders, errors) = (u64::from(failure.is_none()), u64::from(failure.is_some()));
        for figures in [seconds.entry(now.as_secs()).or_default(), total] {
            figures.add(Figures { orders, errors, retries, slowest: took });
        }
        seconds.retain(|second, _| second + SECONDS_KEPT > now.as_secs());
        if failure.is_some() {
            customer.failed.insert(customer.ended);
        } else if number == 0 && has_abroad {
            abroad.under_way.insert(customer.ended, now);
        }
        customer.ended += 1;
        // All customers fail together, and for one reason.
        if let Some(reason) = failure.filter(|_| number == 0) {
            self.tell(format!("orders fail: {reason}"));
        }
    }
}

impl Region {
    /// Of one second. A reply that is still awaited counts as slow in each second of the wait.
    pub fn second(&self, second: u64) -> Figures {
        let mut figures = self.seconds.get(&second).copied().unwrap_or_default();
        let waits = self.customers.iter().filter_map(|customer| customer.waits_since);
        let waited = waits.map(|since| Duration::from_secs(second + 1).saturating_sub(since)).max();
        figures.slowest = figures.slowest.max(waited.unwrap_or_default());
        figures
    }
}

impl Customer {
    pub fn was_acknowledged(&self, order: u64) -> bool {
        order < self.ended && !self.failed.contains(&order)
    }
}

impl Figures {
    pub fn add(&mut self, more: Figures) {
        self.orders += more.orders;
        self.errors += more.errors;
        self.retries += more.retries;
        self.slowest = self.slowest.max(more.slowest);
    }
}

impl Abroad {
    /// The other region has shown that order.
    pub fn arrived(&mut self, order: u64, now: Duration) {
        self.ways.extend(self.under_way.remove(&order).map(|written| (written, now)));
        self.ways.drain(..self.ways.len().saturating_sub(WAYS_KEPT));
    }

    /// How long the latest order took to get there, or the oldest is waiting.
    pub fn lag(&self, now: Duration) -> Duration {
        let latest = self.ways.back().map(|(written, read)| *read - *written);
        let oldest = self.under_way.values().next().map(|written| now - *written);
        latest.max(oldest).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tell_unless_repeated_drops_only_a_repeat_of_the_last_event() {
        let mut board = Board::new(std::iter::empty(), String::new());
        for event in ["well", "well", "gone", "well"] {
            board.tell_unless_repeated(event.to_owned());
        }
        let told: Vec<_> = board.events.iter().skip(1).map(|(_, event)| event).collect();
        assert_eq!(told, ["well", "gone", "well"]);
    }
}
