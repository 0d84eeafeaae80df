//! Which nodes are alive, what impairs them, and what their clocks show: each node asks all others, with one message for all groups.

use crate::{
    catalog::{ACCELERATOR_FORMAT, Answer, CatalogClient, Message, OPERATIONS_FORMAT, decode, encode},
    clock::Reading,
    host::Host,
    metrics::Metrics,
    settings::Settings,
};
use parking_lot::Mutex;
use stator_catalog::Accelerated;
use stator_environment::Service;
use stator_item::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// After this time the last answer about a node's clock is not used any more. Clocks drift little until then.
const CLOCK_KNOWN_FOR: Duration = Duration::from_secs(10);

/// An answer that took longer says too little about a clock to set the cluster's by it.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);

/// For how long after a node's removal the groups that it led are told that it is dead. The node ends by itself when it learns of it.
const REMOVED_FOR: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
struct Seen {
    /// When the node answered last, on this node's elapsed clock.
    at: Duration,
    is_told_dead: bool,
    clock: Option<ClockSeen>,
}

/// A node's answer about its clocks.
#[derive(Clone, Copy)]
struct ClockSeen {
    reading: Reading,
    round_trip: Duration,
    /// When it came, on this node's elapsed clock.
    at: Duration,
}

impl ClockSeen {
    /// What the clocks show now at least; `None` if the answer is too old.
    fn at(self, now: Duration) -> Option<Reading> {
        let since = now.saturating_sub(self.at);
        (since < CLOCK_KNOWN_FOR).then(|| self.reading.later(since))
    }
}

/// This node's answer to a heartbeat, in a form that all nodes read.
pub(crate) fn answer(host: &Host) -> Answer {
    let (catalog, accelerator) = (host.client.copy.catalog(), host.accelerators.own());
    let (revision, Reading { machine_ms: wall_ms, cluster_ms }) = (catalog.revision(), host.clock.read());
    match (catalog.format(), accelerator) {
        (OPERATIONS_FORMAT.., _) => Answer::Heartbeat {
            revision,
            wall_ms,
            cluster_ms,
            accelerator,
            impairments: host.impairments.of(host.node),
        },
        (ACCELERATOR_FORMAT.., Some(address)) => Answer::Accelerates { revision, wall_ms, address },
        _ => Answer::Alive { revision, wall_ms },
    }
}

/// Asks all other nodes whether they live, and remembers when each answered last.
pub(crate) struct Heartbeats {
    pub client: Arc<CatalogClient>,
    host: Arc<Host>,
    pub metrics: Arc<Metrics>,
    pub settings: Settings,
    seen: Mutex<BTreeMap<NodeId, Seen>>,
    /// Nodes that were removed lately, and when this node saw that.
    removed: Mutex<BTreeMap<NodeId, Duration>>,
}

impl Heartbeats {
    pub fn new(host: Arc<Host>, metrics: Arc<Metrics>) -> Heartbeats {
        let (client, settings) = (host.client.clone(), host.settings.clone());
        Heartbeats { client, host, metrics, settings, seen: Mutex::default(), removed: Mutex::default() }
    }

    /// Nodes heard of lately, this one included.
    pub fn alive(&self) -> BTreeSet<NodeId> {
        let now = self.client.environment.clock.elapsed();
        let seen = self.seen.lock();
        let lately = seen.iter().filter(|(_, seen)| now.saturating_sub(seen.at) < self.settings.dead_after);
        lately.map(|(node, _)| *node).chain([self.client.node]).collect()
    }

    /// Ends when the node counts as dead.
    pub async fn death_of(&self, node: NodeId) {
        while self.alive().contains(&node) {
            self.client.environment.sleep(self.settings.heartbeat_every).await;
        }
    }

    /// What the wall clocks of other nodes heard of lately show now, in milliseconds since 1970.
    pub fn clocks(&self) -> Vec<u64> {
        let now = self.client.environment.clock.elapsed();
        self.seen.lock().values().filter_map(|seen| Some(seen.clock?.at(now)?.machine_ms)).collect()
    }

    /// How long ago each other node was heard of.
    pub fn heard_ago(&self) -> BTreeMap<NodeId, Duration> {
        let now = self.client.environment.clock.elapsed();
        self.seen.lock().iter().map(|(node, seen)| (*node, now.saturating_sub(seen.at))).collect()
    }

    /// Runs for as long as the node does.
    pub async fn run(self: Arc<Heartbeats>) {
        loop {
            let others = self.others();
            self.forget_all_but(&others);
            for node in others {
                let heartbeats = self.clone();
                let ask = async move { heartbeats.ask(node).await };
                self.client.environment.tasks.spawn("heartbeat", Box::pin(ask));
            }
            self.tell_dead();
            self.agree_on_time();
            let before = self.client.environment.clock.elapsed();
            self.client.environment.sleep(self.settings.heartbeat_every).await;
            let slept = self.client.environment.clock.elapsed().saturating_sub(before);
            self.forgive(slept.saturating_sub(2 * self.settings.heartbeat_every));
        }
    }

    /// While this node was starved or paused it could not receive answers. So that time does not count as silence of the others.
    fn forgive(&self, still: Duration) {
        if !still.is_zero() {
            self.seen.lock().values_mut().filter(|seen| !seen.is_told_dead).for_each(|seen| seen.at += still);
        }
    }

    fn forget_all_but(&self, others: &[NodeId]) {
        let now = self.client.environment.clock.elapsed();
        let mut seen = self.seen.lock();
        let gone = seen.extract_if(.., |node, _| !others.contains(node));
        let gone = gone.inspect(|(node, _)| self.not_heard(*node));
        self.removed.lock().extend(gone.map(|(node, _)| (node, now)));
        for node in others {
            // A node that has just joined counts as alive until it has had time to answer.
            seen.entry(*node).or_insert(Seen { at: now, is_told_dead: false, clock: None });
        }
    }

    /// Asks all nodes at once, so that a node that starts knows the cluster's time before it serves.
    pub async fn compare_clocks(&self) {
        let asked = futures::future::join_all(self.others().into_iter().map(|node| self.ask(node)));
        self.client.environment.timeout(ROUND_TRIP_MAX, asked).await;
    }

    fn others(&self) -> Vec<NodeId> {
        self.client.copy.catalog().joined_nodes().map(|node| node.id).filter(|node| *node != self.client.node).collect()
    }

    async fn ask(&self, node: NodeId) {
        let (client, asked) = (&self.client, self.client.environment.clock.elapsed());
        let reply =
            client.network.call(node, Service::Catalog, encode(&Message::Heartbeat), self.settings.dead_after).await;
        let (revision, wall_ms, cluster_ms, accelerator, impairments) =
            match reply.ok().and_then(|bytes| decode(&bytes)) {
                Some(Answer::Alive { revision, wall_ms }) => (revision, wall_ms, None, None, BTreeSet::new()),
                Some(Answer::Accelerates { revision, wall_ms, address }) => {
                    (revision, wall_ms, None, Some(address), BTreeSet::new())
                }
                Some(Answer::Heartbeat { revision, wall_ms, cluster_ms, accelerator, impairments }) => {
                    (revision, wall_ms, cluster_ms, accelerator, impairments)
                }
                _ => return,
            };
        let at = client.environment.clock.elapsed();
        let clock = Some(ClockSeen {
            reading: Reading { machine_ms: wall_ms, cluster_ms },
            round_trip: at.saturating_sub(asked),
            at,
        });
        let before = self.seen.lock().insert(node, Seen { at, is_told_dead: false, clock });
        if before.is_some_and(|before| before.is_told_dead) {
            tracing::info!(%node, "a node that counted as dead is heard of again");
        }
        self.host.accelerators.heard(node, accelerator);
        self.host.impairments.heard(node, Some(impairments));
        client.copy.hear_of(revision);
        self.agree_on_time();
    }

    /// Sets the cluster's clock by those of the nodes that store data, if most of them are known. Else it runs on as it is.
    fn agree_on_time(&self) {
        let (catalog, clock) = (self.client.copy.catalog(), &self.host.clock);
        let nodes: Vec<NodeId> = Accelerated(&catalog).storing_nodes().map(|node| node.id).collect();
        if nodes == [self.client.node] {
            return clock.go_alone();
        }
        let (seen, now) = (self.seen.lock(), clock.machine.elapsed());
        let reading = |node: &NodeId| {
            if *node == self.client.node {
                return Some(clock.read());
            }
            let seen = seen.get(node)?.clock.filter(|seen| seen.round_trip <= ROUND_TRIP_MAX)?;
            Some(seen.at(now)?.later(seen.round_trip / 2))
        };
        let readings: Vec<Reading> = nodes.iter().filter_map(reading).collect();
        if 2 * readings.len() > nodes.len() {
            clock.agree(&readings);
        }
    }

    fn not_heard(&self, node: NodeId) {
        self.host.accelerators.heard(node, None);
        self.host.impairments.heard(node, None);
    }

    /// Tells the groups here which nodes are dead, as quiescent groups do not notice it by themselves.
    fn tell_dead(&self) {
        let now = self.client.environment.clock.elapsed();
        let mut dead = Vec::new();
        let mut seen = self.seen.lock();
        for (node, seen) in seen.iter_mut() {
            if !seen.is_told_dead && now.saturating_sub(seen.at) >= self.settings.dead_after {
                seen.is_told_dead = true;
                dead.push(*node);
            }
        }
        self.metrics.nodes_alive.set(1 + seen.values().filter(|seen| !seen.is_told_dead).count() as i64);
        drop(seen);
        for node in dead {
            tracing::warn!(%node, "a node was not heard of for too long and counts as dead");
            self.host.parts.groups.node_is_dead(node);
            self.not_heard(node);
        }
        // Repeated for each removed node: at first it may still lead, and make groups quiescent.
        let mut removed = self.removed.lock();
        removed.retain(|_, at| now.saturating_sub(*at) < REMOVED_FOR);
        removed.keys().for_each(|node| self.host.parts.groups.node_is_dead(*node));
    }
}

#[cfg(test)]
mod tests;
