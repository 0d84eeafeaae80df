//! The balancer's memory between rounds: load reports, averages, and the moves that it has recently made.

use crate::{
    Mode, Move, Reason, Settings,
    lost_nodes::LostNodes,
    moves::moves,
    report::{Load, LoadReport, LoadRequest, PartitionLoad},
    resize::LoadLimits,
    round::Round,
    settings::AVERAGED_MEASUREMENTS,
    status::{BalancerStatus, Drains, SpaceStatus},
    view::{ClusterView, PartitionStats},
};
use stator_backoff::Backoff;
use stator_catalog::{Catalog, hold::held_until, placement::target, resize::Resizes};
use stator_item::{NodeId, PartitionId, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The input of one round, as seen by the catalog's leader.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The time on the monotonic clock at which the reports were requested.
    pub now: Duration,
    /// The time in milliseconds since 1970.
    pub wall_ms: u64,
    /// The nodes that respond to heartbeats.
    pub alive: BTreeSet<NodeId>,
    /// The live nodes with a full or stalled disk, or a wrong clock.
    pub impaired: BTreeSet<NodeId>,
    /// The responses to [`Balancer::request`].
    pub reports: BTreeMap<NodeId, LoadReport>,
    /// For each pending membership change, the time since it last made progress.
    pub stalled_for: BTreeMap<PartitionId, Duration>,
}

/// The sum of the reports that a node has sent.
#[derive(Default)]
struct Reported {
    number: u64,
    led: BTreeMap<PartitionId, PartitionLoad>,
}

/// Decides the moves of a cluster. A new catalog leader starts with a new balancer, so all waiting periods restart.
///
/// In each round, the caller sends every live node a [`request`](Self::request), passes the responses to
/// [`round`](Self::round), starts the moves, and [`record`](Self::record)s each result.
pub struct Balancer {
    settings: Settings,
    view: ClusterView,
    reported: BTreeMap<NodeId, Reported>,
    lost_nodes: LostNodes,
    drains: Drains,
    space: SpaceStatus,
    measurements: u32,
    next_measurement: Duration,
    /// The catalog's revision in the last round.
    revision: u64,
    /// Whether the last round found nothing to do.
    is_idle: bool,
    hold_until_ms: Option<u64>,
}

impl Balancer {
    /// Creates a balancer that knows nothing about the cluster yet.
    pub fn new(settings: Settings) -> Balancer {
        Balancer {
            settings,
            view: ClusterView::default(),
            reported: BTreeMap::new(),
            lost_nodes: LostNodes::default(),
            drains: Drains::default(),
            space: SpaceStatus::default(),
            measurements: 0,
            next_measurement: Duration::ZERO,
            revision: 0,
            is_idle: false,
            hold_until_ms: None,
        }
    }

    /// Returns whether a round that starts at `now` measures the load.
    pub fn is_measurement_due(&self, now: Duration) -> bool {
        now >= self.next_measurement
    }

    /// Returns the request to send to `node` for a round that starts at `now`.
    pub fn request(&self, node: NodeId, now: Duration) -> LoadRequest {
        let after = self.reported.get(&node).map(|reported| reported.number);
        LoadRequest { after, measure: self.is_measurement_due(now), split_bytes: self.settings.split_bytes }
    }

    /// Returns the partition's leader as of the last round.
    pub fn leader(&self, partition: PartitionId) -> Option<NodeId> {
        self.view.leaders.get(&partition).copied()
    }

    /// Returns the nodes whose replicas are being replaced because they have been unresponsive for too long.
    pub fn presumed_lost(&self) -> &BTreeSet<NodeId> {
        &self.view.presumed_lost
    }

    /// Returns the moves to start now, most urgent first. Returns `None` without running the rules if nothing has
    /// changed since a round that found nothing to do, because they would dominate an idle cluster's CPU use.
    pub fn round(&mut self, catalog: &Catalog, observation: Observation) -> Option<Vec<Move>> {
        let is_measurement = self.is_measurement_due(observation.now);
        let is_new_catalog = std::mem::replace(&mut self.revision, catalog.revision()) != catalog.revision();
        let has_changed = self.observe(catalog, observation);
        if self.is_idle && !has_changed && !is_new_catalog && !is_measurement {
            return None;
        }
        self.update_partitions(catalog, is_measurement);
        if is_measurement {
            self.finish_measurement();
        }
        // Between measurements, balance only when the catalog has changed, which it does when a plan ends.
        let is_due = is_measurement || self.view.is_converging && is_new_catalog;
        let mode = if is_due && self.hold_until_ms.is_none() { self.settings.mode } else { Mode::Off };
        let round = Round::new(catalog, &self.view, &self.settings);
        let reclassified = if is_measurement { reclassified(&round) } else { Vec::new() };
        if is_measurement {
            self.space = SpaceStatus::of(&round);
        }
        let moves = moves(round, mode);
        for (id, is_hot, is_cold) in reclassified {
            let (stats, now) = (self.view.partitions.entry(id).or_default(), self.view.now);
            stats.hot_since = is_hot.then(|| stats.hot_since.unwrap_or(now));
            stats.cold_since = is_cold.then(|| stats.cold_since.unwrap_or(now));
        }
        let has_plans = catalog.plans().len() > 0 || Resizes(catalog).plans().next().is_some();
        if is_due {
            let is_balancing =
                |step: &Move| !matches!(step, Move::Leader { reason: Reason::Count | Reason::Origin, .. });
            self.view.is_converging = moves.iter().any(is_balancing) || self.view.is_converging && has_plans;
        }
        self.is_idle = moves.is_empty() && !has_plans;
        Some(moves)
    }

    /// Updates the state of the nodes. Returns whether anything has changed.
    fn observe(&mut self, catalog: &Catalog, observation: Observation) -> bool {
        let Observation { now, wall_ms, alive, mut impaired, reports, stalled_for } = observation;
        // A node that sent no report appears to lead no partition. Exclude it from balancing, or a single lost message
        // would move leaders to it. Moving the catalog leader also restarts all running jobs.
        impaired.extend(alive.iter().filter(|node| !reports.contains_key(node)));
        self.reported.retain(|node, _| reports.contains_key(node));
        self.view.resources.retain(|node, _| alive.contains(node));
        let mut has_changed = false;
        for (node, report) in reports {
            let reported = self.reported.entry(node).or_default();
            reported.number = report.number;
            self.view.resources.insert(node, report.resources);
            if report.is_delta {
                has_changed |= !report.led.is_empty() || !report.no_longer_led.is_empty();
                report.no_longer_led.iter().for_each(|partition| drop(reported.led.remove(partition)));
                reported.led.extend(report.led);
            } else {
                let led = report.led.into_iter().collect();
                has_changed |= reported.led != led;
                reported.led = led;
            }
        }
        let hold_until_ms = held_until(catalog, wall_ms);
        let delay = self.settings.replace_after.filter(|_| hold_until_ms.is_none());
        let presumed_lost = self.lost_nodes.update(catalog, &alive, now, delay);
        let view = &mut self.view;
        has_changed |= (&alive, &impaired, &presumed_lost, hold_until_ms)
            != (&view.alive, &view.impaired, &view.presumed_lost, self.hold_until_ms);
        (view.now, view.stalled_for, self.hold_until_ms) = (now, stalled_for, hold_until_ms);
        (view.alive, view.impaired, view.presumed_lost) = (alive, impaired, presumed_lost);
        has_changed
    }

    fn update_partitions(&mut self, catalog: &Catalog, is_measurement: bool) {
        let view = &mut self.view;
        let led = self.reported.iter().flat_map(|(node, reported)| reported.led.keys().map(move |id| (*id, *node)));
        view.leaders = led.collect();
        for (id, reported) in self.reported.values().flat_map(|reported| &reported.led) {
            let stats = view.partitions.entry(*id).or_default();
            (stats.bytes, stats.log, stats.size_cut) = (reported.bytes, reported.log, reported.size_cut);
            if is_measurement {
                add_measurement(stats, reported);
            }
        }
        let mut known = catalog.partitions().peekable();
        view.partitions.retain(|id, stats| {
            while known.next_if(|partition| partition.id < *id).is_some() {}
            let Some(partition) = known.next_if(|partition| partition.id == *id) else { return false };
            if let Some(next) = stats.next_leader {
                let is_member = target(catalog, partition).iter().any(|member| member.node == next);
                stats.next_leader = Some(next).filter(|_| is_member && view.leaders.get(id) != Some(&next));
            }
            true
        });
        // Successors inherit their predecessor's load until it is measured, or their nodes would seem to be idle.
        for id in Resizes(catalog).all_retired() {
            let Some(retired) = view.partitions.get_mut(&id) else { continue };
            let PartitionStats { load: Load { reads, writes }, log, origins, next_leader, cooldown, .. } =
                std::mem::take(retired);
            // The last report may still include the items, which belong to the successors now.
            *retired = PartitionStats { bytes: log.bytes, log, next_leader, cooldown, ..PartitionStats::default() };
            let successors = Resizes(catalog).successors(id);
            for successor in successors {
                let (stats, share) = (view.partitions.entry(*successor).or_default(), 1.0 / successors.len() as f64);
                if stats.measurements == 0 {
                    stats.load.reads += share * reads;
                    stats.load.writes += share * writes;
                }
                if stats.origins.is_empty() {
                    stats.origins = origins.clone();
                }
            }
        }
    }

    /// Schedules the next measurement, and decides whether load counts.
    fn finish_measurement(&mut self) {
        self.next_measurement = self.view.now + self.settings.interval;
        self.measurements = self.measurements.saturating_add(1);
        let busiest = self.view.resources.values().filter_map(|resources| resources.cpu_percent).max().unwrap_or(0);
        self.view.is_busy = self.settings.mode > Mode::Off
            && self.measurements > AVERAGED_MEASUREMENTS
            && busiest >= self.settings.busy_cpu_percent;
    }

    /// Records whether a move of the last round could be started. A successful move starts a cooldown, and a failed
    /// one an exponential backoff.
    pub fn record(&mut self, step: &Move, has_started: bool) {
        let partition = match step {
            // These are retried in every round, because the partition's safety or availability may depend on them.
            Move::Members(_) | Move::Leader { reason: Reason::Count, .. } => return,
            Move::Reverse { partition } => *partition,
            Move::Exchange(exchange) => exchange.proposal.partition,
            Move::Leader { partition, .. } | Move::Split { partition, .. } | Move::Merge { left: partition, .. } => {
                *partition
            }
        };
        let (now, period) = (self.view.now, self.settings.cooldown());
        let stats = self.view.partitions.entry(partition).or_default();
        let cooldown = &mut stats.cooldown;
        // A split or merge that succeeds retires the partition. So back off after each, in case it is cancelled.
        if !has_started || matches!(step, Move::Split { .. } | Move::Merge { .. }) {
            cooldown.retry = now + Backoff { min: self.settings.interval, max: period }.delay(cooldown.failures.min(6));
            cooldown.failures = cooldown.failures.saturating_add(1);
            return;
        }
        cooldown.failures = 0;
        match step {
            Move::Reverse { .. } => cooldown.retry = now + period,
            Move::Leader { reason: Reason::Load, .. } => cooldown.leader = now + period,
            Move::Leader { reason: Reason::Origin, .. } => stats.next_leader = None,
            Move::Exchange(exchange) => {
                cooldown.replicas.retain(|(_, until)| now < *until);
                cooldown.replicas.push((exchange.to, now + period));
                stats.next_leader = exchange.interim_leader.map(|_| exchange.to);
                if let Reason::Merge(other) = exchange.reason {
                    for id in [partition, other] {
                        self.view.partitions.entry(id).or_default().cooldown.merge = now + period;
                    }
                }
            }
            _ => {}
        }
    }

    /// Returns the state of the cluster as of the last round. `received` has the bytes that each new replica has
    /// received of its snapshot.
    pub fn status(&mut self, catalog: &Catalog, received: &BTreeMap<ReplicaId, u64>) -> BalancerStatus {
        let mut status = BalancerStatus::of(catalog, &self.view, &self.settings, received);
        (status.hold_until_ms, status.space) = (self.hold_until_ms, self.space.clone());
        self.drains.estimate(catalog, &mut status, self.view.now);
        status
    }
}

/// Returns the partitions that have started or stopped being hot or cold, each with whether it is hot and whether it is
/// cold now.
fn reclassified(round: &Round<'_>) -> Vec<(PartitionId, bool, bool)> {
    let limits = LoadLimits::of(round);
    let changed = round.groups.iter().filter_map(|group| {
        let (is_hot, is_cold) = (limits.is_hot(round, group), limits.are_cold(round, &[*group]));
        let before = (group.stats.hot_since.is_some(), group.stats.cold_since.is_some());
        ((is_hot, is_cold) != before).then_some((group.id(), is_hot, is_cold))
    });
    changed.collect()
}

/// Adds a measurement to the partition's exponential moving average. The first few are averaged with equal weights.
fn add_measurement(stats: &mut PartitionStats, reported: &PartitionLoad) {
    stats.origins.add(reported.origins.as_ref());
    let Some(rates) = reported.rates else { return };
    stats.measurements = (stats.measurements + 1).min(AVERAGED_MEASUREMENTS);
    let weight = 1.0 / f64::from(stats.measurements);
    stats.load.reads += weight * (rates.reads as f64 - stats.load.reads);
    stats.load.writes += weight * (rates.writes as f64 - stats.load.writes);
    (stats.is_throttled, stats.load_cut) = (reported.is_throttled, reported.load_cut);
    stats.dominant_key.clone_from(&reported.dominant_key);
}
