//! Finds the reasons why the numbers of a run may not show what its file asks about.

use super::measure::{Request, has_succeeded};
use crate::{
    record::{Ending, RunRecord},
    sdk::REQUEST_TIMEOUT,
};
use stator_experiment::Settings;
use stator_workloads::{Event, Failure};
use std::{
    collections::BTreeMap,
    iter,
    pin::pin,
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
const SCHEDULING_DELAY_MAX: Duration = Duration::from_millis(5);
const SHARE_OF_RATE_MIN: f64 = 0.8;

/// Runs `work`, and returns how long a new task waited for a thread meanwhile, on average. Call it outside the
/// runtime's workers: they prefer their own queues, so a task that they have spawned would hardly notice an overload.
pub async fn scheduling_delay(work: impl Future<Output = ()>) -> Duration {
    let (mut work, mut tasks, mut samples, mut total) = (pin!(work), JoinSet::new(), 0, Duration::ZERO);
    loop {
        let spawned = Instant::now();
        tasks.spawn(async move { spawned.elapsed() });
        samples += 1;
        if tokio::time::timeout(SAMPLE_INTERVAL, &mut work).await.is_ok() {
            return (total + tasks.join_all().await.into_iter().sum::<Duration>()) / samples;
        }
        total += iter::from_fn(|| tasks.try_join_next()).flatten().sum::<Duration>();
    }
}

/// `requests` are those of a measurement that lasted `duration`, and `delay` is its [`scheduling_delay`].
pub fn warnings(
    settings: &Settings,
    record: &RunRecord,
    requests: &[Request],
    duration: Duration,
    delay: Duration,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if record.ending != Ending::AsPlanned {
        warnings.push("The clients stopped before the end of the run.".to_owned());
    }
    if delay > SCHEDULING_DELAY_MAX {
        warnings.push(format!(
            "stator-chaos is itself a bottleneck: its clients wait {} ms for a CPU, several times in each request. Use \
             fewer clients, a lower rate, an optimised build or an idle machine.",
            delay.as_millis()
        ));
    }
    let (rate, sent) = (settings.workload.rate, requests.len() as f64 / duration.as_secs_f64());
    if sent < SHARE_OF_RATE_MIN * rate as f64 {
        warnings.push(format!(
            "The clients sent {sent:.0} requests per second, not the {rate} of workload.rate, because each waits for \
             its response. More clients would show higher latencies, or more throughput."
        ));
    }
    let failures = requests.iter().filter(|request| !request.has_succeeded).count();
    let expected = if settings.faults.is_empty() { 0 } else { requests.len() / 2 };
    if failures > expected {
        let reason = most_common_failure(&record.events).unwrap_or_default();
        let mut warning = format!("{failures} of {} requests failed, most often with: {reason}.", requests.len());
        if settings.faults.is_empty() && reason.contains("timeout") {
            let seconds = REQUEST_TIMEOUT.as_secs();
            warning += &format!(" Use fewer clients than this machine can serve in {seconds} s.");
        }
        warnings.push(warning);
    }
    warnings
}

fn most_common_failure(events: &[Event]) -> Option<String> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for outcome in events.iter().filter(|event| !has_succeeded(event)).filter_map(|event| event.outcome.as_ref()) {
        let reason = match outcome {
            Ok(answer) => format!("{answer:?}"),
            Err(Failure::Definite(text) | Failure::Unknown(text) | Failure::InvalidResponse(text)) => text.clone(),
        };
        *counts.entry(reason).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(reason, _)| reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::measure::Kind;
    use stator_experiment::Experiment;
    use stator_workloads::Operation;

    /// Returns the warnings for one second at a rate of 10, in which some of the requests have timed out.
    fn found(faults: &str, successes: usize, failures: usize, delay_ms: u64) -> String {
        let file = format!("title = 't'\nduration = '1s'\nworkload.rate = 10\n{faults}");
        let settings = Experiment::parse(&file, |_| Ok(())).expect("valid").runs.remove(0).settings;
        let (kind, operation) = (Kind::Write, Operation::DescribeTable { table: "t".to_owned() });
        let request =
            |has_succeeded| Request { site: 0, kind, ended_us: 1, latency_us: 1, has_succeeded, staleness_us: None };
        let requests = [vec![request(true); successes], vec![request(false); failures]].concat();
        let outcome = Some(Err(Failure::Unknown("timeout".to_owned())));
        let event = Event { client: 0, group: 0, operation, started_us: 0, ended_us: Some(1), outcome, latest_s: None };
        let record = RunRecord { events: vec![event], ..RunRecord::default() };
        warnings(&settings, &record, &requests, Duration::from_secs(1), Duration::from_millis(delay_ms)).join("\n")
    }

    #[test]
    fn run_gets_a_warning_only_if_its_clients_are_late_or_too_few() {
        assert_eq!(found("", 9, 0, 2), "");
        assert!(found("", 9, 0, 30).contains("itself a bottleneck: its clients wait 30 ms"));
        assert!(found("", 7, 0, 2).contains("sent 7 requests per second, not the 10"));
    }

    #[test]
    fn failures_get_a_warning_with_their_reason_unless_faults_explain_them() {
        let fault = "fault = [{at = '0s', kind = 'kill', nodes = [1]}]";
        assert!(found("", 9, 1, 0).contains("1 of 10 requests failed, most often with: timeout. Use fewer clients"));
        assert_eq!(found(fault, 5, 5, 0), "");
        assert_eq!(found(fault, 0, 10, 0), "10 of 10 requests failed, most often with: timeout.");
    }

    #[tokio::test]
    async fn scheduling_delay_includes_the_time_in_which_other_work_holds_the_thread() {
        let work = async { std::thread::sleep(2 * SCHEDULING_DELAY_MAX) };
        assert!(scheduling_delay(work).await > SCHEDULING_DELAY_MAX);
    }
}
