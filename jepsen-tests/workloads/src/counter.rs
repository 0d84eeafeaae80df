//! The `counter` workload: clients increment counters with `ADD n 1` and retry only after definite failures. A counter
//! must include each acknowledged increment exactly once, and each increment with an unknown outcome at most once.

use crate::{
    checking::{item, number, text},
    client::{Answer, BoxFuture, Consistency, Expression, Failure, Operation, Shape},
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
};
use std::collections::BTreeMap;

/// Maximum attempts per increment.
const TRIES_MAX: u32 = 5;

pub struct Counters {
    table: String,
    keys: Keys,
}

impl Counters {
    pub fn new(table: String) -> Counters {
        Counters { table, keys: Keys::new(3, 400) }
    }

    fn add(&self, key: u64) -> Operation {
        let update = Expression::new("ADD n :one", [(":one", 1.into())]);
        Operation::Update { table: self.table.clone(), key: key_item(key), update, condition: None }
    }

    fn read(&self, key: u64) -> Operation {
        Operation::Get { table: self.table.clone(), key: key_item(key), consistency: Consistency::Strong }
    }
}

fn key_item(key: u64) -> crate::Item {
    item([("pk", format!("counter {key}").into())])
}

impl Workload for Counters {
    fn name(&self) -> &'static str {
        "counter"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::Hash)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, _) = self.keys.choose(session);
            if session.below(4) == 0 {
                // Ignore the result, because it is already recorded in the history for the checker.
                let _ = session.call(self.read(key)).await;
                return;
            }
            for _ in 0..TRIES_MAX {
                if !matches!(session.call(self.add(key)).await, Err(Failure::Definite(_))) {
                    return;
                }
            }
        })
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { self.keys.read_used(session, |key| vec![self.read(key)]).await })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        for (name, counter) in counters(history) {
            counter.check(&name, &mut result);
        }
        result
    }
}

/// A counter value returned by a read or an increment.
#[derive(Clone, Copy)]
struct Observation {
    at: usize,
    started_us: u64,
    ended_us: u64,
    count: i64,
    /// Whether the value was returned by an increment, and therefore includes that increment.
    is_increment: bool,
}

/// The observed values and attempted increments of one counter.
#[derive(Default)]
struct Counter {
    observations: Vec<Observation>,
    /// Start times of all increments that may have taken effect.
    increment_starts_us: Vec<u64>,
}

fn counters(history: &[Event]) -> BTreeMap<String, Counter> {
    let mut counters: BTreeMap<String, Counter> = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        let (Operation::Get { key, .. } | Operation::Update { key, .. }) = &event.operation else { continue };
        let counter = counters.entry(text(key, "pk").unwrap_or_default().to_owned()).or_default();
        let is_increment = event.operation.is_write();
        if is_increment && (event.answer().is_some() || event.is_unknown()) {
            counter.increment_starts_us.push(event.started_us);
        }
        if let (Some(Answer::Item(seen) | Answer::Written(seen)), Some(ended_us)) = (event.answer(), event.ended_us) {
            let count = seen.as_ref().and_then(|item| number(item, "n")).unwrap_or(0);
            counter.observations.push(Observation { at, started_us: event.started_us, ended_us, count, is_increment });
        }
    }
    counters
}

impl Counter {
    fn check(mut self, name: &str, result: &mut CheckResult) {
        self.check_once(name, result);
        self.check_order(name, result);
        self.increment_starts_us.sort_unstable();
        for observation in &self.observations {
            let started = self.increment_starts_us.partition_point(|started| *started <= observation.ended_us) as i64;
            if observation.count > started {
                let explanation =
                    format!("{name} was {} when only {started} increments had started", observation.count);
                result.add_violation("an increment is applied at most once", explanation, vec![observation.at]);
            }
        }
    }

    /// Checks that no two increments returned the same counter value.
    fn check_once(&self, name: &str, result: &mut CheckResult) {
        let mut returned: BTreeMap<i64, usize> = BTreeMap::new();
        for observation in self.observations.iter().filter(|observation| observation.is_increment) {
            if let Some(other) = returned.insert(observation.count, observation.at) {
                let explanation = format!("two increments of {name} both returned {}", observation.count);
                result.add_violation("an acknowledged increment is not lost", explanation, vec![other, observation.at]);
            }
        }
    }

    /// Checks that the counter never decreases in real-time order, and that an increment returns more than any earlier
    /// operation. Together with `check_once`, this implies that every read sees all acknowledged increments.
    fn check_order(&self, name: &str, result: &mut CheckResult) {
        let (mut by_start, mut by_end) = (self.observations.clone(), self.observations.clone());
        by_start.sort_by_key(|observation| observation.started_us);
        by_end.sort_by_key(|observation| observation.ended_us);
        let (mut ended, mut most): (usize, Option<Observation>) = (0, None);
        for observation in by_start {
            while let Some(before) = by_end.get(ended).filter(|before| before.ended_us < observation.started_us) {
                most = most.filter(|most| most.count >= before.count).or(Some(*before));
                ended += 1;
            }
            let Some(most) = most else { continue };
            if observation.count < most.count || observation.is_increment && observation.count == most.count {
                let explanation = format!("{name} was {}, and later {}", most.count, observation.count);
                result.add_violation(
                    "an acknowledged increment is not lost",
                    explanation,
                    vec![most.at, observation.at],
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_valid, assert_violation, event, failed, unknown};

    fn counters() -> Counters {
        Counters::new("t".to_owned())
    }

    fn counter_item(count: i64) -> Option<crate::Item> {
        Some(item([("pk", "counter 1".into()), ("n", count.into())]))
    }

    fn add(count: i64) -> (Operation, Answer) {
        (counters().add(1), Answer::Written(counter_item(count)))
    }

    fn read(count: i64) -> (Operation, Answer) {
        (counters().read(1), Answer::Item(if count == 0 { None } else { counter_item(count) }))
    }

    #[test]
    fn correct_counter_values_are_accepted() {
        assert_valid(
            &counters(),
            &[event(0, 9, read(0)), event(0, 9, add(1)), event(0, 9, add(2)), event(10, 19, read(2))],
        );
        // An increment without a response may take effect immediately, later, or never.
        let lost = unknown(0, counters().add(1));
        assert_valid(&counters(), &[lost.clone(), event(10, 19, add(2)), event(20, 29, read(2))]);
        assert_valid(&counters(), &[lost.clone(), event(10, 19, add(1)), event(20, 29, read(1))]);
        assert_valid(&counters(), &[lost, event(10, 19, add(1)), event(20, 29, read(1)), event(30, 39, read(2))]);
    }

    #[test]
    fn lost_or_duplicated_increments_are_violations() {
        assert_violation(&counters(), &[event(0, 9, add(1)), event(10, 19, add(1))]);
        assert_violation(&counters(), &[event(0, 9, add(1)), event(10, 19, read(0))]);
        assert_violation(&counters(), &[event(0, 9, add(1)), event(10, 19, read(2))]);
        assert_violation(&counters(), &[event(0, 9, add(2))]);
        assert_violation(&counters(), &[failed(0, 9, counters().add(1)), event(10, 19, read(1))]);
        assert_violation(&counters(), &[unknown(0, counters().add(1)), event(10, 19, read(2))]);
        assert_violation(
            &counters(),
            &[event(0, 9, add(1)), event(0, 9, add(2)), event(10, 19, read(2)), event(20, 29, read(1))],
        );
    }
}
