//! The record of one run, which the console draws: statistics for each second, events, faults and the verdict.
//!
//! Methods take the time on the clock of the [`Board`](super::board::Board). Recorded times are relative to the start
//! of the run. The record no longer changes once it has a verdict.

use super::{
    board::{OrderStats, Region},
    faults::Fault,
};
use std::{
    collections::VecDeque,
    mem,
    time::{Duration, SystemTime},
};

const EVENTS_KEPT: usize = 5_000;
/// The number of faults in one run. Further faults are refused, because the console shows all faults of a run.
pub const FAULTS_MAX: usize = 500;

pub struct Timeline {
    /// The number of the run, starting at 1.
    pub run: u64,
    /// The start of the run, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    started: Duration,
    pub regions: Vec<RegionTimeline>,
    /// The latest events, oldest first.
    pub events: VecDeque<Event>,
    pub faults: Vec<FaultInterval>,
    pub verdict: Option<Verdict>,
}

#[derive(Default)]
pub struct RegionTimeline {
    pub total: OrderStats,
    /// The number of conflicts in earlier runs.
    pub earlier_conflicts: u64,
    /// One entry for each complete second. The demo's time limit bounds their number.
    pub seconds: Vec<Second>,
    /// The statistics and latencies of the orders that have ended in the current second.
    current: OrderStats,
    latencies: Vec<Duration>,
}

pub struct Second {
    pub stats: OrderStats,
    /// The median latency of the orders that ended in this second, or zero if none did.
    pub median: Duration,
    pub lag: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    Fault,
    Heal,
    Election,
    Health,
    Node,
    Error,
    Info,
}

pub struct Event {
    pub id: u64,
    pub at: Duration,
    pub kind: EventKind,
    pub message: String,
}

pub struct FaultInterval {
    pub fault: Fault,
    /// The id of the node in the first region, or `None` for the link between the regions.
    pub node: Option<usize>,
    pub from: Duration,
    pub until: Option<Duration>,
}

pub struct Verdict {
    pub at: Duration,
    pub passed: bool,
    pub text: String,
}

impl Timeline {
    pub fn new(run: u64, now: Duration, regions: &[Region]) -> Timeline {
        let regions = regions
            .iter()
            .map(|region| RegionTimeline { earlier_conflicts: region.replication.conflicts, ..Default::default() });
        Timeline {
            run,
            started_ms: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            started: now,
            regions: regions.collect(),
            events: VecDeque::new(),
            faults: Vec::new(),
            verdict: None,
        }
    }

    /// Returns the length of the run so far. It stops growing at the verdict.
    pub fn elapsed(&self, now: Duration) -> Duration {
        self.verdict.as_ref().map_or(now.saturating_sub(self.started), |verdict| verdict.at)
    }

    /// Records every second that has ended by `now`. An order that is still pending counts as slow in every second of
    /// its wait.
    pub fn complete_seconds(&mut self, now: Duration, regions: &[Region]) {
        let complete = self.elapsed(now).as_secs();
        for (timeline, region) in self.regions.iter_mut().zip(regions) {
            for second in timeline.seconds.len() as u64..complete {
                let end = self.started + Duration::from_secs(second + 1);
                let (mut stats, mut latencies) = (mem::take(&mut timeline.current), mem::take(&mut timeline.latencies));
                stats.slowest = stats.slowest.max(region.longest_wait(end));
                latencies.sort_unstable();
                let median = latencies.get(latencies.len() / 2).copied().unwrap_or_default();
                timeline.seconds.push(Second { stats, median, lag: region.replication.lag(end) });
            }
        }
    }

    /// Adds one order to the current second. Call [`Timeline::complete_seconds`] first.
    pub fn add_order(&mut self, region: usize, order: OrderStats) {
        let region = &mut self.regions[region];
        region.total.add(order);
        region.current.add(order);
        region.latencies.push(order.slowest);
    }

    pub fn add_event(&mut self, now: Duration, kind: EventKind, message: String) {
        if self.verdict.is_none() {
            let (id, at) = (self.events.back().map_or(0, |last| last.id + 1), self.elapsed(now));
            self.events.push_back(Event { id, at, kind, message });
            self.events.drain(..self.events.len().saturating_sub(EVENTS_KEPT));
        }
    }

    /// Ends the intervals of the faults that are not in `active`, and starts one for each new fault.
    pub fn set_faults(&mut self, now: Duration, mut active: Vec<(Fault, Option<usize>)>) {
        if self.verdict.is_some() {
            return;
        }
        let at = self.elapsed(now);
        for interval in self.faults.iter_mut().filter(|interval| interval.until.is_none()) {
            match active.iter().position(|fault| *fault == (interval.fault, interval.node)) {
                Some(index) => _ = active.remove(index),
                None => interval.until = Some(at),
            }
        }
        let started = active.into_iter().map(|(fault, node)| FaultInterval { fault, node, from: at, until: None });
        self.faults.extend(started);
        self.faults.truncate(FAULTS_MAX);
    }

    /// Ends the run, unless it has already ended. The end is rounded up, so that the last orders are in a second too.
    pub fn end(&mut self, now: Duration, passed: bool, text: String) {
        let at = Duration::from_secs(self.elapsed(now).as_secs_f64().ceil() as u64);
        self.verdict.get_or_insert(Verdict { at, passed, text });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn complete_seconds_leaves_no_gaps_and_stops_at_the_verdict() {
        let regions = [Region::default()];
        let mut timeline = Timeline::new(2, seconds(10), &regions);
        for latency in [9, 1, 2] {
            timeline.add_order(0, OrderStats { orders: 1, slowest: seconds(latency), ..OrderStats::default() });
        }
        timeline.end(Duration::from_millis(12_100), true, String::new());
        timeline.complete_seconds(seconds(60), &regions);
        let recorded = timeline.regions[0].seconds.iter();
        let recorded: Vec<_> =
            recorded.map(|it| (it.stats.orders, it.median.as_secs(), it.stats.slowest.as_secs())).collect();
        assert_eq!(recorded, [(3, 2, 9), (0, 0, 0), (0, 0, 0)]);
    }

    #[test]
    fn set_faults_ends_only_the_intervals_of_faults_that_are_gone() {
        let mut timeline = Timeline::new(1, seconds(10), &[]);
        timeline.set_faults(seconds(11), vec![(Fault::Killed, Some(2)), (Fault::LinkSlow, None)]);
        timeline.set_faults(seconds(12), vec![(Fault::Killed, Some(2)), (Fault::LinkCut, None)]);
        let intervals: Vec<_> = timeline.faults.iter().map(|it| (it.fault, it.from.as_secs(), it.until)).collect();
        assert_eq!(
            intervals,
            [(Fault::Killed, 1, None), (Fault::LinkSlow, 1, Some(seconds(2))), (Fault::LinkCut, 2, None)]
        );
    }
}
