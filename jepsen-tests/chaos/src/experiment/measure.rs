//! Turns the history of a run into the numbers that the report compares.

use super::{key_value::Analysis, metrics::Conflicts, warnings::warnings};
use crate::{
    load::FINAL_READER,
    record::RunRecord,
    timeline::quantile,
    verdict::{Verdict, checks, worst},
};
use stator_experiment::Run;
use stator_workloads::{Answer, Consistency, Event, Operation};
use std::time::Duration;

const SECOND_US: u64 = 1_000_000;
/// A write that takes longer counts as time without service.
const SERVED_WITHIN_US: u64 = SECOND_US;

pub const WITHOUT_SERVICE: &str = "Time without service (s)";
pub const LOST_INSERTS: &str = "Lost inserts";
pub const LOST_UPDATES: &str = "Keys that lost their latest update";

/// What a run has collected beside its record.
pub struct Observed {
    /// The start of the measurement, on the history's clock.
    pub from: Duration,
    pub duration: Duration,
    /// The site of each client of a workload.
    pub sites: Vec<usize>,
    pub conflicts: Conflicts,
    /// The CPU time of this process during the measurement.
    pub cpu_seconds: f64,
    /// How long a client that was ready to run waited for a thread, on average.
    pub scheduling_delay: Duration,
    pub analysis: Option<Analysis>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Write,
    StrongRead,
    EventualRead,
}

impl Kind {
    pub const ALL: [Kind; 3] = [Kind::Write, Kind::StrongRead, Kind::EventualRead];

    /// Returns `None` for operations that neither read nor write items.
    fn of(operation: &Operation) -> Option<Kind> {
        use Operation::{BatchGet, BatchWrite, Delete, Get, Page, Put, TransactGet, TransactWrite, Update};
        match operation.plain() {
            Put { .. } | Update { .. } | Delete { .. } | TransactWrite { .. } | BatchWrite { .. } => Some(Kind::Write),
            Get { consistency: Consistency::Eventual, .. } | Page { consistency: Consistency::Eventual, .. } => {
                Some(Kind::EventualRead)
            }
            Get { .. } | Page { .. } | TransactGet { .. } | BatchGet { .. } => Some(Kind::StrongRead),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        ["Writes", "Strong reads", "Eventual reads"][self as usize]
    }

    /// Returns the name of the row with the median latency.
    pub fn median(self) -> String {
        format!("{}: p50 (ms)", self.name())
    }
}

/// A request that was under way during the measurement.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub site: usize,
    pub kind: Kind,
    /// Counted from the start of the measurement.
    pub ended_us: u64,
    pub latency_us: u64,
    pub has_succeeded: bool,
    pub staleness_us: Option<u64>,
}

impl Request {
    /// Returns 0 for a request that started during the warm-up.
    fn started_us(&self) -> u64 {
        self.ended_us.saturating_sub(self.latency_us)
    }
}

/// One number of the summary.
#[derive(Clone, PartialEq, Debug)]
pub struct Row {
    /// Includes the unit.
    pub measure: String,
    /// `None` if the number covers all sites.
    pub site: Option<String>,
    pub value: f64,
}

/// A value for each second of the measurement.
pub struct Series {
    /// The name of its column in `seconds.csv`, and of its plot's file.
    pub name: &'static str,
    pub title: &'static str,
    pub is_logarithmic: bool,
    pub values: Vec<Option<f64>>,
}

pub struct Measured {
    pub label: String,
    pub verdict: Verdict,
    pub sites: Vec<String>,
    pub requests: Vec<Request>,
    pub rows: Vec<Row>,
    pub series: Vec<Series>,
    /// The start and the end of each fault in seconds, and its description.
    pub faults: Vec<(f64, f64, String)>,
    /// Sentences that say why the numbers may mislead.
    pub warnings: Vec<String>,
}

/// Returns whether the database has served the request. It has also if a condition was false.
pub fn has_succeeded(event: &Event) -> bool {
    match event.answer() {
        None | Some(Answer::NoSuchTable | Answer::NoSuchIndex | Answer::Conflict) => false,
        Some(Answer::Cancelled(codes)) => codes.iter().any(|code| code == "ConditionalCheckFailed"),
        Some(_) => true,
    }
}

pub fn measure(run: &Run, record: &RunRecord, observed: Observed) -> Measured {
    let (from_us, duration_us) = (observed.from.as_micros() as u64, (observed.duration.as_micros() as u64).max(1));
    let request = |(at, event): (usize, &Event)| {
        Some(Request {
            site: observed.sites[event.client as usize % observed.sites.len()],
            kind: Kind::of(&event.operation).filter(|_| event.client != FINAL_READER)?,
            ended_us: event.ended_us?.checked_sub(from_us).filter(|_| event.started_us < from_us + duration_us)?,
            latency_us: event.ended_us?.saturating_sub(event.started_us),
            has_succeeded: has_succeeded(event),
            staleness_us: observed.analysis.as_ref().and_then(|analysis| analysis.staleness_us.get(&at).copied()),
        })
    };
    let requests: Vec<Request> = record.events.iter().enumerate().filter_map(request).collect();
    let sites: Vec<String> = run.settings.sites().into_iter().map(|site| site.name).collect();
    let mut summary = Summary { sites: &sites, requests: &requests, duration_us, rows: Vec::new() };
    summary.latency(run.settings.network.round_trip.0);
    summary.service();
    summary.staleness();
    summary.add("Conflicts", observed.conflicts.values().copied().reduce(|sum, more| sum + more));
    let lost = observed.analysis.as_ref().and_then(|analysis| analysis.lost.as_ref());
    let mix = run.settings.workload.key_value;
    summary.add(LOST_INSERTS, lost.filter(|_| mix.inserts > 0).map(|lost| lost.inserts.len() as f64));
    summary.add(LOST_UPDATES, lost.filter(|_| mix.updates > 0).map(|lost| lost.updates.len() as f64));
    summary.add("CPU of the clients and links (% of a core)", Some(1e8 * observed.cpu_seconds / duration_us as f64));
    summary.add("Scheduling delay of the clients (ms)", Some(observed.scheduling_delay.as_secs_f64() * 1e3));
    let rows = summary.rows;
    let seconds = |at_us: u64| at_us.saturating_sub(from_us).min(duration_us) as f64 / 1e6;
    let faults = record.faults.iter();
    Measured {
        label: run.label.clone(),
        verdict: worst(&checks(record)),
        series: series(&requests, &observed.conflicts, duration_us.div_ceil(SECOND_US) as usize),
        faults: faults.map(|one| (seconds(one.started_us), seconds(one.healed_us), one.description.clone())).collect(),
        warnings: warnings(&run.settings, record, &requests, observed.duration, observed.scheduling_delay),
        sites,
        requests,
        rows,
    }
}

struct Summary<'a> {
    sites: &'a [String],
    requests: &'a [Request],
    duration_us: u64,
    rows: Vec<Row>,
}

impl Summary<'_> {
    fn add(&mut self, measure: &str, value: Option<f64>) {
        self.rows.extend(value.map(|value| Row { measure: measure.to_owned(), site: None, value }));
    }

    /// Adds a row for each site, or one without a site if there is only one.
    fn add_sites(&mut self, measure: &str, value: impl Fn(&[Request]) -> Option<f64>) {
        for (at, name) in self.sites.iter().enumerate() {
            let own: Vec<Request> = self.requests.iter().filter(|request| request.site == at).copied().collect();
            let site = (self.sites.len() > 1).then(|| name.clone());
            self.rows.extend(value(&own).map(|value| Row { measure: measure.to_owned(), site, value }));
        }
    }

    fn add_total_and_sites(&mut self, measure: &str, value: impl Fn(&[Request]) -> Option<f64>) {
        if self.sites.len() > 1 {
            self.add(measure, value(self.requests));
        }
        self.add_sites(measure, value);
    }

    fn latency(&mut self, round_trip: Duration) {
        for kind in Kind::ALL {
            let (name, seconds) = (kind.name(), self.duration_us as f64 / 1e6);
            let own = self.requests.iter().filter(|request| request.kind == kind);
            let counts = |request: &Request| request.has_succeeded && request.ended_us < self.duration_us;
            let successes = own.map(|request| u32::from(counts(request))).reduce(|sum, more| sum + more);
            self.add(&format!("{name} per second"), successes.map(|count| f64::from(count) / seconds));
            self.add_total_and_sites(&kind.median(), |requests| latency_ms(requests, kind, 50));
            if !round_trip.is_zero() {
                let in_round_trips =
                    |own: &[Request]| Some(latency_ms(own, kind, 50)? / 1e3 / round_trip.as_secs_f64());
                self.add_sites(&format!("{name}: p50 (round trips)"), in_round_trips);
            }
            self.add_total_and_sites(&format!("{name}: p99 (ms)"), |requests| latency_ms(requests, kind, 99));
        }
    }

    fn service(&mut self) {
        let end_us = self.duration_us;
        self.add_total_and_sites("Failed requests (%)", |own| percent(own.iter().map(|one| !one.has_succeeded)));
        self.add_sites(WITHOUT_SERVICE, |own| Some(without_service_us(own, end_us)? as f64 / 1e6));
        self.add_sites("Longest time between writes (s)", |own| Some(longest_gap_us(own, end_us)? as f64 / 1e6));
    }

    fn staleness(&mut self) {
        for kind in [Kind::StrongRead, Kind::EventualRead] {
            let reads = self.requests.iter().filter(|request| request.kind == kind);
            let ages_us: Vec<u64> = reads.filter_map(|read| read.staleness_us).collect();
            self.add(&format!("{}: stale (%)", kind.name()), percent(ages_us.iter().map(|age_us| *age_us > 0)));
            let most_ms = ages_us.into_iter().max().map(|age_us| age_us as f64 / 1e3);
            self.add(&format!("{}: highest staleness (ms)", kind.name()), most_ms);
        }
    }
}

fn percent(flags: impl Iterator<Item = bool>) -> Option<f64> {
    let (all, set) = flags.fold((0_u32, 0), |(all, set), flag| (all + 1, set + u32::from(flag)));
    (all > 0).then(|| 100.0 * f64::from(set) / f64::from(all))
}

/// Returns a percentile of the latency of the successful requests of one kind.
fn latency_ms(requests: &[Request], kind: Kind, percentile: usize) -> Option<f64> {
    let successes = requests.iter().filter(|request| request.kind == kind && request.has_succeeded);
    let mut latencies: Vec<u64> = successes.map(|request| request.latency_us).collect();
    latencies.sort_unstable();
    (!latencies.is_empty()).then(|| quantile(&latencies, percentile) as f64 / 1e3)
}

/// Returns the times before `end_us` at which writes succeeded, in order. `None` if there is no write at all.
fn acknowledgements_us(requests: &[Request], end_us: u64) -> Option<Vec<u64>> {
    let mut writes = requests.iter().filter(|request| request.kind == Kind::Write).peekable();
    writes.peek()?;
    let successes = writes.filter(|write| write.has_succeeded).map(|write| write.ended_us);
    let mut times: Vec<u64> = successes.filter(|time| *time < end_us).collect();
    times.sort_unstable();
    Some(times)
}

fn longest_gap_us(requests: &[Request], end_us: u64) -> Option<u64> {
    let times = [vec![0], acknowledgements_us(requests, end_us)?, vec![end_us]].concat();
    times.windows(2).map(|pair| pair[1] - pair[0]).max()
}

/// Returns the time in which some write was waiting that failed or was slow. After a failure, that lasts at least until
/// a write succeeds.
fn without_service_us(requests: &[Request], end_us: u64) -> Option<u64> {
    let successes = acknowledgements_us(requests, end_us)?;
    let is_unserved = |write: &&Request| !write.has_succeeded || write.latency_us > SERVED_WITHIN_US;
    let interval = |write: &Request| {
        let next_success = successes.get(successes.partition_point(|time| *time < write.started_us()));
        (write.started_us(), write.ended_us.max(next_success.copied().unwrap_or(end_us)).min(end_us))
    };
    let writes = requests.iter().filter(|request| request.kind == Kind::Write);
    let mut intervals: Vec<(u64, u64)> = writes.filter(is_unserved).map(interval).collect();
    intervals.sort_unstable();
    let (mut total_us, mut counted_until_us) = (0, 0);
    for (from_us, to_us) in intervals {
        total_us += to_us.saturating_sub(from_us.max(counted_until_us));
        counted_until_us = counted_until_us.max(to_us);
    }
    Some(total_us)
}

/// A request counts in the second in which it ended.
fn series(requests: &[Request], conflicts: &Conflicts, seconds: usize) -> Vec<Series> {
    let mut by_second: Vec<Vec<Request>> = vec![Vec::new(); seconds];
    for request in requests {
        if let Some(second) = by_second.get_mut((request.ended_us / SECOND_US) as usize) {
            second.push(*request);
        }
    }
    let of = |value: &dyn Fn(&[Request]) -> Option<f64>| by_second.iter().map(|second| value(second)).collect();
    let median = |kind| of(&|second| latency_ms(second, kind, 50));
    let count = |counts: fn(&Request) -> bool| of(&|second| Some(second.iter().copied().filter(counts).count() as f64));
    let staleness = of(&|second| second.iter().filter_map(|read| read.staleness_us).max().map(|us| us as f64 / 1e3));
    let conflicts = (0..seconds).map(|second| conflicts.get(&second).copied()).collect();
    let all: [(_, _, _, Vec<Option<f64>>); 7] = [
        ("write-ms", "Latency of writes: p50 (ms)", true, median(Kind::Write)),
        ("strong-read-ms", "Latency of strong reads: p50 (ms)", true, median(Kind::StrongRead)),
        ("eventual-read-ms", "Latency of eventual reads: p50 (ms)", true, median(Kind::EventualRead)),
        ("writes", "Successful writes per second", false, count(|one| one.kind == Kind::Write && one.has_succeeded)),
        ("failures", "Failed requests per second", false, count(|request| !request.has_succeeded)),
        ("staleness-ms", "Staleness of reads: highest (ms)", false, staleness),
        ("conflicts", "Conflicts per second", false, conflicts),
    ];
    all.map(|(name, title, is_logarithmic, values)| Series { name, title, is_logarithmic, values }).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the start and the end of each write in tenths of a second, and whether it succeeded. The run has 100.
    fn tenths(measure: fn(&[Request], u64) -> Option<u64>, writes: &[(u64, u64, bool)]) -> Option<u64> {
        let write = |&(from, to, has_succeeded): &(u64, u64, bool)| {
            let (ended_us, latency_us) = (to * 100_000, (to - from) * 100_000);
            Request { site: 0, kind: Kind::Write, ended_us, latency_us, has_succeeded, staleness_us: None }
        };
        measure(&writes.iter().map(write).collect::<Vec<_>>(), 10 * SECOND_US).map(|time_us| time_us / 100_000)
    }

    #[test]
    fn time_without_service_is_the_union_of_slow_and_failed_writes() {
        let time = |writes: &[(u64, u64, bool)]| tenths(without_service_us, writes);
        assert_eq!(time(&[]), None);
        assert_eq!(time(&[(0, 9, true), (50, 51, true)]), Some(0));
        assert_eq!(time(&[(10, 40, true), (20, 45, true), (30, 31, true)]), Some(35));
        assert_eq!(time(&[(10, 11, false), (20, 21, false), (30, 32, true)]), Some(22));
        assert_eq!(time(&[(0, 1, true), (90, 91, false), (95, 140, true)]), Some(10));
    }

    #[test]
    fn writes_that_fail_or_succeed_after_the_end_are_reported_as_zero_per_second() {
        let write = Request {
            site: 0,
            kind: Kind::Write,
            ended_us: 1,
            latency_us: 1,
            has_succeeded: false,
            staleness_us: None,
        };
        let late = Request { ended_us: 2 * SECOND_US, has_succeeded: true, ..write };
        let mut summary = Summary { sites: &[], requests: &[write, late], duration_us: SECOND_US, rows: Vec::new() };
        summary.latency(Duration::ZERO);
        assert_eq!(summary.rows, [Row { measure: "Writes per second".to_owned(), site: None, value: 0.0 }]);
    }

    #[test]
    fn missing_table_and_transaction_conflict_are_failures_but_a_false_condition_is_not() {
        let succeeds = |answer| {
            let (operation, outcome) = (Operation::DescribeTable { table: "t".to_owned() }, Some(Ok(answer)));
            has_succeeded(&Event {
                client: 0,
                group: 0,
                operation,
                started_us: 0,
                ended_us: Some(1),
                outcome,
                latest_s: None,
            })
        };
        let cancelled = |code: &str| Answer::Cancelled(vec!["None".to_owned(), code.to_owned()]);
        assert!(succeeds(Answer::ConditionFailed) && succeeds(cancelled("ConditionalCheckFailed")));
        assert!(!succeeds(Answer::NoSuchTable) && !succeeds(cancelled("TransactionConflict")));
    }

    #[test]
    fn longest_time_between_writes_includes_the_end_of_the_run() {
        assert_eq!(tenths(longest_gap_us, &[(0, 10, true), (10, 65, true), (20, 30, false)]), Some(55));
        assert_eq!(tenths(longest_gap_us, &[(0, 10, true), (10, 150, true)]), Some(90));
    }
}
