//! Discovers all nodes of a cluster from any one of them, and selects among them round-robin.
//!
//! [`Endpoints::next`] never blocks and always returns a node. A node that was reported as failed is skipped until it
//! answers a discovery request, unless all nodes have failed. Nodes that join are found within one refresh interval,
//! and nodes that leave are removed. If the server does not support discovery, the given addresses are used. At most
//! 256 nodes are tracked.

use crate::{
    Address, Error,
    discovery::{NODES_MAX, fetch_nodes},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::task::JoinSet;

/// Recommended default interval for refreshing the node list.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The nodes of a cluster. Cheap to clone. Background discovery stops when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Endpoints(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    seeds: Vec<Address>,
    /// Whether a refresh adds and removes nodes, or only finds out which are alive.
    discovers: bool,
    /// Never empty. At least one node is always marked as alive.
    nodes: Mutex<Vec<Node>>,
    turn: AtomicUsize,
}

#[derive(Clone, Debug)]
struct Node {
    address: Address,
    is_alive: bool,
}

impl Endpoints {
    /// Fetches the node list from the seed nodes, then refreshes it every `refresh_interval` in a task on the caller's
    /// runtime.
    pub async fn discover(seeds: Vec<Address>, refresh_interval: Duration) -> Result<Endpoints, Error> {
        let endpoints = Endpoints::new(seeds, true)?;
        endpoints.0.refresh().await?;
        tokio::spawn(refresh_periodically(Arc::downgrade(&endpoints.0), refresh_interval));
        Ok(endpoints)
    }

    /// Uses exactly the given nodes, and checks every `refresh_interval` which of them respond, in a task on the
    /// caller's runtime. So a node that has failed is used again once it is back.
    pub fn with_health_checks(seeds: Vec<Address>, refresh_interval: Duration) -> Result<Endpoints, Error> {
        let endpoints = Endpoints::fixed(seeds)?;
        tokio::spawn(refresh_periodically(Arc::downgrade(&endpoints.0), refresh_interval));
        Ok(endpoints)
    }

    /// Uses exactly the given nodes, without discovery. Each is considered alive until it is reported as failed.
    pub fn fixed(seeds: Vec<Address>) -> Result<Endpoints, Error> {
        Endpoints::new(seeds, false)
    }

    fn new(seeds: Vec<Address>, discovers: bool) -> Result<Endpoints, Error> {
        if seeds.is_empty() || seeds.len() > NODES_MAX {
            return Err(Error::Arguments(format!("expected 1 to {NODES_MAX} addresses, got {}", seeds.len())));
        }
        let nodes = seeds.iter().cloned().map(|address| Node { address, is_alive: true }).collect();
        Ok(Endpoints(Arc::new(Shared { seeds, discovers, nodes: Mutex::new(nodes), turn: AtomicUsize::new(0) })))
    }

    /// Returns the next live node in round-robin order.
    #[allow(clippy::should_implement_trait)] // an endless, shared round-robin is not an iterator
    pub fn next(&self) -> Address {
        let ctx = self.0.turn.fetch_add(1, Ordering::Relaxed);
        let nodes = self.0.nodes.lock();
        let live_count = nodes.iter().filter(|node| node.is_alive).count();
        let mut candidates = nodes.iter().filter(|node| node.is_alive);
        candidates.nth(ctx % live_count.max(1)).expect("at least one node is always marked as alive").address.clone()
    }

    /// Marks a node as failed, so that it is skipped until it responds to a refresh. If all nodes have failed, all are
    /// marked as alive again, because there is no better choice.
    pub fn report_failure(&self, address: &Address) {
        let mut nodes = self.0.nodes.lock();
        nodes.iter_mut().filter(|node| node.address == *address).for_each(|node| node.is_alive = false);
        revive_if_all_failed(&mut nodes);
    }

    /// Returns the listed node with the address `host:port`, whether or not it is alive.
    pub(crate) fn find(&self, text: &str) -> Option<Address> {
        self.0.nodes.lock().iter().find(|node| node.address.as_str() == text).map(|node| node.address.clone())
    }

    /// Returns whether the node is listed and considered alive.
    pub fn is_alive(&self, address: &Address) -> bool {
        self.0.nodes.lock().iter().any(|node| node.is_alive && node.address == *address)
    }

    /// Returns the nodes that are currently considered alive.
    pub fn live_nodes(&self) -> Vec<Address> {
        self.0.nodes.lock().iter().filter(|node| node.is_alive).map(|node| node.address.clone()).collect()
    }
}

async fn refresh_periodically(shared: Weak<Shared>, interval: Duration) {
    loop {
        tokio::time::sleep(interval.max(REFRESH_INTERVAL_MIN)).await;
        let Some(shared) = shared.upgrade() else { return };
        if let Err(error) = shared.refresh().await {
            tracing::debug!(%error, "no node responded to discovery; keeping the previous node list");
        }
    }
}

impl Shared {
    /// Fetches the node list from all known nodes in parallel. If none responds, returns an error and keeps the current
    /// list.
    async fn refresh(&self) -> Result<(), Error> {
        let mut known: Vec<Address> = self.nodes.lock().iter().map(|node| node.address.clone()).collect();
        for seed in &self.seeds {
            if !known.contains(seed) {
                known.push(seed.clone());
            }
        }
        let mut requests = JoinSet::new();
        for address in known.iter().take(2 * NODES_MAX).cloned() {
            requests.spawn(async move { (fetch_nodes(&address).await, address) });
        }
        let (mut answers, mut last_error) = (BTreeMap::new(), None);
        while let Some(finished) = requests.join_next().await {
            match finished {
                Ok((Ok(answer), address)) => drop(answers.insert(address, answer.filter(|_| self.discovers))),
                Ok((Err(error), _)) => last_error = Some(error),
                Err(_) => {}
            }
        }
        if answers.is_empty() {
            let addresses = known.iter().map(Address::as_str).collect::<Vec<_>>().join(", ");
            let reason = last_error.map_or_else(|| "discovery was aborted".to_owned(), |error| error.to_string());
            return Err(Error::NoNode { addresses, reason });
        }
        *self.nodes.lock() = merged(&known, &answers);
        Ok(())
    }
}

/// Merges the node lists. A node is included if at least half of the received lists contain it. If no node qualifies,
/// all known nodes are kept. Known nodes that did not respond are marked as failed, and newly discovered nodes as
/// alive.
fn merged(known: &[Address], answers: &BTreeMap<Address, Option<Vec<Address>>>) -> Vec<Node> {
    let lists: Vec<&Vec<Address>> = answers.values().flatten().collect();
    let mut votes: BTreeMap<&Address, usize> = BTreeMap::new();
    for list in &lists {
        let mut list: Vec<&Address> = list.iter().collect();
        list.sort_unstable();
        list.dedup();
        list.into_iter().for_each(|address| *votes.entry(address).or_default() += 1);
    }
    let mut named: Vec<&Address> =
        votes.into_iter().filter(|(_, count)| count * 2 >= lists.len()).map(|(address, _)| address).collect();
    if named.is_empty() {
        named = known.iter().collect();
    }
    named.truncate(NODES_MAX);
    let living = |address: &Address| answers.contains_key(address) || !known.contains(address);
    let mut nodes: Vec<Node> =
        named.into_iter().map(|address| Node { address: address.clone(), is_alive: living(address) }).collect();
    revive_if_all_failed(&mut nodes);
    nodes
}

fn revive_if_all_failed(nodes: &mut [Node]) {
    if nodes.iter().all(|node| !node.is_alive) {
        nodes.iter_mut().for_each(|node| node.is_alive = true);
    }
}

#[cfg(test)]
mod tests;
