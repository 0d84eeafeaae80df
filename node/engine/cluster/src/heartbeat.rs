//! Tracks the liveness, faults (such as a full disk) and clocks of other nodes. Each node sends heartbeats to all
//! others, with one message per node rather than per Raft group.

use crate::{
    catalog::{Answer, CatalogClient, Message, decode, encode},
    clock::Reading,
    host::Host,
    metrics::Metrics,
    settings::Settings,
};
use parking_lot::Mutex;
use stator_catalog::AcceleratorView;
use stator_environment::Service;
use stator_item::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Maximum age of a usable reading of another node's clock. Clock drift is negligible over this time.
const CLOCK_SAMPLE_AGE_MAX: Duration = Duration::from_secs(10);

/// A heartbeat with a longer round trip measures the peer's clock too imprecisely to adjust the cluster time.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);

/// A starting node waits this long for the clocks of a majority, and then trusts its own.
const CLUSTER_TIME_TIMEOUT: Duration = Duration::from_secs(5);

/// For this long after a node is removed from the cluster, the local Raft groups are repeatedly notified that the node
/// is dead. The removed node stops itself once it learns of the removal.
const REMOVED_NOTIFY_PERIOD: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
struct LastSeen {
    /// The time of the node's last heartbeat response, on this node's monotonic clock.
    at: Duration,
    is_reported_dead: bool,
    clock: Option<ClockSample>,
}

/// The clock reading from another node's heartbeat response.
#[derive(Clone, Copy)]
struct ClockSample {
    reading: Reading,
    round_trip: Duration,
    /// The time at which the response arrived, on this node's monotonic clock.
    at: Duration,
}

impl ClockSample {
    /// Returns a lower bound for the peer's clocks at the time `now`, or `None` if the reading is too old.
    fn at(self, now: Duration) -> Option<Reading> {
        let since = now.saturating_sub(self.at);
        (since < CLOCK_SAMPLE_AGE_MAX).then(|| self.reading.later(since))
    }
}

/// Builds this node's heartbeat response.
pub(crate) fn answer(host: &Host) -> Answer {
    let (catalog, accelerator) = (host.client.copy.catalog(), host.accelerators.own());
    let (revision, Reading { machine_ms: wall_ms, cluster_ms }) =
        (catalog.revision(), host.clock.read_for_comparison());
    let (impairments, full_streams) = (host.impairments.of(host.node), host.balance.streams.full_on(host.node));
    let disk = host.impairments.disk(host.node);
    Answer::Heartbeat { revision, wall_ms, cluster_ms, accelerator, impairments, full_streams, disk }
}

/// Sends heartbeats to all other nodes and records when each one last responded.
pub(crate) struct Heartbeats {
    pub client: Arc<CatalogClient>,
    host: Arc<Host>,
    pub metrics: Arc<Metrics>,
    pub settings: Settings,
    seen: Mutex<BTreeMap<NodeId, LastSeen>>,
    /// Recently removed nodes, with the monotonic time at which this node noticed each removal.
    removed: Mutex<BTreeMap<NodeId, Duration>>,
}

impl Heartbeats {
    pub fn new(host: Arc<Host>, metrics: Arc<Metrics>) -> Heartbeats {
        let (client, settings) = (host.client.clone(), host.settings.clone());
        Heartbeats { client, host, metrics, settings, seen: Mutex::default(), removed: Mutex::default() }
    }

    /// After a lost connection, a distant node needs further round trips before it can respond.
    fn dead_after(&self) -> Duration {
        self.settings.dead_after + self.client.distance.get()
    }

    /// Returns the nodes that responded to a recent heartbeat, plus this node.
    pub fn alive(&self) -> BTreeSet<NodeId> {
        let now = self.client.environment.clock.elapsed();
        let seen = self.seen.lock();
        let recent = seen.iter().filter(|(_, seen)| now.saturating_sub(seen.at) < self.dead_after());
        recent.map(|(node, _)| *node).chain([self.client.node]).collect()
    }

    /// Waits until `node` is considered dead.
    pub async fn wait_until_dead(&self, node: NodeId) {
        while self.alive().contains(&node) {
            self.client.environment.sleep(self.settings.heartbeat_interval).await;
        }
    }

    /// Estimates the current wall-clock time of each recently seen node other than this one, in milliseconds
    /// since 1970.
    pub fn clocks(&self) -> Vec<u64> {
        let now = self.client.environment.clock.elapsed();
        self.seen.lock().values().filter_map(|seen| Some(seen.clock?.at(now)?.machine_ms)).collect()
    }

    /// Returns the time since each other node last responded to a heartbeat.
    pub fn last_seen_ago(&self) -> BTreeMap<NodeId, Duration> {
        let now = self.client.environment.clock.elapsed();
        self.seen.lock().iter().map(|(node, seen)| (*node, now.saturating_sub(seen.at))).collect()
    }

    /// Sends heartbeats periodically until the node stops.
    pub async fn run(self: Arc<Heartbeats>) {
        loop {
            let others = self.others();
            self.forget_all_but(&others);
            for node in others {
                let heartbeats = self.clone();
                let ask = async move { heartbeats.send_heartbeat(node).await };
                self.client.environment.tasks.spawn("heartbeat", Box::pin(ask));
            }
            self.update_distance();
            self.report_dead_nodes();
            self.update_cluster_time();
            let before = self.client.environment.clock.elapsed();
            self.client.environment.sleep(self.settings.heartbeat_interval).await;
            let slept = self.client.environment.clock.elapsed().saturating_sub(before);
            self.discount_pause(slept.saturating_sub(2 * self.settings.heartbeat_interval));
        }
    }

    fn update_distance(&self) {
        let (client, was_near) = (&self.client, self.client.distance.get().is_zero());
        let distance = client.distance.update(&client.copy.catalog(), client.node);
        self.host.deps.groups.set_distance(distance);
        self.metrics.zone_distance_seconds.set(distance.as_secs_f64());
        match (was_near, distance.is_zero()) {
            (true, false) => tracing::info!(?distance, "another zone is distant; timeouts follow its round trip"),
            (false, true) => tracing::info!("all zones are near again"),
            _ => {}
        }
    }

    /// Extends the heartbeat timeouts of the other nodes by `pause`, a time during which this process was starved or
    /// suspended. It could not receive their responses during that time.
    fn discount_pause(&self, pause: Duration) {
        if !pause.is_zero() {
            let mut seen = self.seen.lock();
            let now = self.client.environment.clock.elapsed();
            for seen in seen.values_mut().filter(|seen| !seen.is_reported_dead) {
                // A response may have been processed since the pause ended, and must not move into the future.
                seen.at = now.min(seen.at + pause);
            }
        }
    }

    fn forget_all_but(&self, others: &[NodeId]) {
        let now = self.client.environment.clock.elapsed();
        let mut seen = self.seen.lock();
        let gone = seen.extract_if(.., |node, _| !others.contains(node));
        let gone = gone.inspect(|(node, _)| self.clear_reported_state(*node));
        self.removed.lock().extend(gone.map(|(node, _)| (node, now)));
        for node in others {
            // A node that has just joined counts as alive until it has had time to respond.
            seen.entry(*node).or_insert(LastSeen { at: now, is_reported_dead: false, clock: None });
        }
    }

    /// Waits for the cluster time, so that a starting node whose clock is wrong does not take stored data as expired.
    pub async fn compare_clocks(&self) {
        let responses = futures::future::join_all(self.others().into_iter().map(|node| self.send_heartbeat(node)));
        let (environment, clock) = (&self.client.environment, &self.host.clock);
        environment.timeout(ROUND_TRIP_MAX, responses).await;
        self.update_cluster_time();
        let comparison = async {
            while !clock.has_cluster_time() && !environment.clock.is_synchronized() {
                environment.sleep(self.settings.heartbeat_interval).await;
            }
        };
        if environment.timeout(CLUSTER_TIME_TIMEOUT, comparison).await.is_none() && !clock.has_cluster_time() {
            tracing::warn!("too few nodes respond to compare clocks; using this machine's clock until they do");
            clock.use_machine_clock();
        }
    }

    fn others(&self) -> Vec<NodeId> {
        self.client.copy.catalog().joined_nodes().map(|node| node.id).filter(|node| *node != self.client.node).collect()
    }

    async fn send_heartbeat(&self, node: NodeId) {
        let (client, sent_at) = (&self.client, self.client.environment.clock.elapsed());
        let reply = client.network.call(node, Service::Catalog, encode(&Message::Heartbeat), self.dead_after()).await;
        let answer = reply.ok().and_then(|bytes| decode(&bytes));
        let Some(Answer::Heartbeat { revision, wall_ms, cluster_ms, accelerator, impairments, full_streams, disk }) =
            answer
        else {
            return;
        };
        let at = client.environment.clock.elapsed();
        client.distance.record(node, at.saturating_sub(sent_at));
        let clock = Some(ClockSample {
            reading: Reading { machine_ms: wall_ms, cluster_ms },
            round_trip: at.saturating_sub(sent_at),
            at,
        });
        // Record the revision first, so that it is known by the time the node counts as alive.
        client.copy.record_reported(revision);
        let before = self.seen.lock().insert(node, LastSeen { at, is_reported_dead: false, clock });
        if before.is_some_and(|before| before.is_reported_dead) {
            tracing::info!(%node, "a node that was considered dead is responding again");
        }
        self.host.accelerators.record_address(node, accelerator);
        self.host.impairments.record(node, Some(impairments));
        self.host.balance.streams.set_full_on(node, full_streams);
        self.host.impairments.update_disk(node, |known| *known = disk);
        self.update_cluster_time();
    }

    /// Sets the cluster time from the clocks of the storage nodes, if a majority of them have usable readings.
    /// Otherwise the cluster time keeps advancing unadjusted.
    fn update_cluster_time(&self) {
        let (catalog, clock) = (self.client.copy.catalog(), &self.host.clock);
        let nodes: Vec<NodeId> = AcceleratorView(&catalog).storage_nodes().map(|node| node.id).collect();
        if nodes == [self.client.node] {
            return clock.use_machine_clock();
        }
        let (seen, now) = (self.seen.lock(), clock.machine.elapsed());
        // A starting node also uses slow responses, because its own clock may be wrong by far more.
        let needs_time = !self.client.environment.clock.is_synchronized();
        let reading = |node: &NodeId| {
            if *node == self.client.node {
                return Some(clock.read_for_comparison());
            }
            let seen = seen.get(node)?.clock.filter(|seen| needs_time || seen.round_trip <= ROUND_TRIP_MAX)?;
            Some(seen.at(now)?.later(seen.round_trip / 2))
        };
        let readings: Vec<Reading> = nodes.iter().filter_map(reading).collect();
        if 2 * readings.len() > nodes.len() {
            clock.set_from_readings(&readings);
        }
    }

    fn clear_reported_state(&self, node: NodeId) {
        self.host.accelerators.record_address(node, None);
        self.host.impairments.record(node, None);
        self.host.balance.streams.set_full_on(node, BTreeSet::new());
    }

    /// Notifies the local Raft groups of dead nodes, because quiescent groups cannot detect a dead node themselves.
    fn report_dead_nodes(&self) {
        let now = self.client.environment.clock.elapsed();
        let mut dead = Vec::new();
        let mut seen = self.seen.lock();
        for (node, seen) in seen.iter_mut() {
            if !seen.is_reported_dead && now.saturating_sub(seen.at) >= self.dead_after() {
                seen.is_reported_dead = true;
                dead.push(*node);
            }
        }
        self.metrics.nodes_alive.set(1 + seen.values().filter(|seen| !seen.is_reported_dead).count() as i64);
        drop(seen);
        for node in dead {
            tracing::warn!(%node, "a node has stopped responding to heartbeats and is considered dead");
            self.host.deps.groups.node_is_dead(node);
            self.clear_reported_state(node);
        }
        // Keep reporting removed nodes as dead, because a removed node may still lead Raft groups for a while and
        // quiesce them again.
        let mut removed = self.removed.lock();
        removed.retain(|_, at| now.saturating_sub(*at) < REMOVED_NOTIFY_PERIOD);
        removed.keys().for_each(|node| self.host.deps.groups.node_is_dead(*node));
    }
}

#[cfg(test)]
mod tests;
