//! Helpers for building histories by hand in the checkers' tests.

use crate::{
    checking::check_history,
    client::{Answer, Failure, Operation},
    history::Event,
    workload::Workload,
};

/// Builds the event of an operation that got a response.
pub(crate) fn event(started_us: u64, ended_us: u64, (operation, answer): (Operation, Answer)) -> Event {
    // Use the start time as the client ID, so that events are ordered only by real time and not by process order.
    Event {
        client: started_us,
        group: 0,
        operation,
        started_us,
        ended_us: Some(ended_us),
        outcome: Some(Ok(answer)),
        latest_s: None,
    }
}

/// Builds the event of an operation with an unknown outcome.
pub(crate) fn unknown(started_us: u64, operation: Operation) -> Event {
    let outcome = Some(Err(Failure::Unknown("no answer".to_owned())));
    Event {
        client: started_us,
        group: 0,
        operation,
        started_us,
        ended_us: Some(started_us + 1),
        outcome,
        latest_s: None,
    }
}

/// Builds the event of an operation that definitely failed.
pub(crate) fn failed(started_us: u64, ended_us: u64, operation: Operation) -> Event {
    let outcome = Some(Err(Failure::Definite("throttled".to_owned())));
    Event { client: started_us, group: 0, operation, started_us, ended_us: Some(ended_us), outcome, latest_s: None }
}

/// Returns `event` with `latest_s` as the upper bound on the database's clocks, in Unix seconds.
pub(crate) fn with_latest_s(latest_s: i64, event: Event) -> Event {
    Event { latest_s: Some(latest_s), ..event }
}

#[track_caller]
pub(crate) fn assert_valid(workload: &dyn Workload, history: &[Event]) {
    let result = check_history(workload, history);
    assert!(result.is_valid(), "{result:#?}");
}

#[track_caller]
pub(crate) fn assert_violation(workload: &dyn Workload, history: &[Event]) {
    let result = check_history(workload, history);
    assert!(!result.violations.is_empty(), "{history:#?}");
    for violation in &result.violations {
        assert!(violation.witnesses.iter().all(|at| *at < history.len()), "{violation:?}");
    }
}
