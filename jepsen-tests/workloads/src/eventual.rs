//! The `eventual` workload: eventually consistent reads must return values that were written, and their staleness is
//! measured. After a few seconds without writes or faults, they must not be stale at all.

use crate::{
    checking::{item, number, text},
    client::{Answer, BoxFuture, Consistency, Failure, Operation, Shape},
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
};
use std::collections::BTreeMap;

pub struct Eventual {
    table: String,
    keys: Keys,
    /// Maximum staleness of a read in milliseconds. If `None`, staleness is only measured.
    staleness_ms_max: Option<f64>,
}

impl Eventual {
    pub fn new(table: String) -> Eventual {
        Eventual { table, keys: Keys::new(3, 200), staleness_ms_max: None }
    }

    /// Creates the workload with a limit on the staleness of reads, in milliseconds.
    pub fn bounded(table: String, staleness_ms_max: f64) -> Eventual {
        Eventual { staleness_ms_max: Some(staleness_ms_max), ..Eventual::new(table) }
    }

    fn write(&self, key: u64, value: i64) -> Operation {
        let mut item = key_item(key);
        item.insert("v".to_owned(), value.into());
        Operation::Put { table: self.table.clone(), item, condition: None }
    }

    fn read(&self, key: u64, consistency: Consistency) -> Operation {
        Operation::Get { table: self.table.clone(), key: key_item(key), consistency }
    }
}

fn key_item(key: u64) -> crate::Item {
    item([("pk", format!("page {key}").into())])
}

impl Workload for Eventual {
    fn name(&self) -> &'static str {
        "eventual"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::Hash)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            let operation = match session.below(3) {
                0 => self.write(key, value),
                _ => self.read(key, Consistency::Eventual),
            };
            // Ignore the result, because it is already recorded in the history for the checker.
            let _ = session.call(operation).await;
        })
    }

    fn convergence_reads(&self) -> Vec<Operation> {
        self.keys.used().into_iter().map(|key| self.read(key, Consistency::Eventual)).collect()
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            // A strongly consistent read wakes the partition's Raft group if it is quiescent (idle), so that replicas
            // that were down catch up.
            let reads = |key| vec![self.read(key, Consistency::Strong), self.read(key, Consistency::Eventual)];
            self.keys.read_used(session, reads).await
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let (mut result, mut ages_ms) = (CheckResult::default(), Vec::new());
        let writes = writes(history);
        for (at, event) in history.iter().enumerate() {
            let (Operation::Get { key, .. }, Some(Answer::Item(seen))) = (&event.operation, event.answer()) else {
                continue;
            };
            let of_key = text(key, "pk").and_then(|key| writes.get(key));
            let writes = of_key.map_or(&[][..], Vec::as_slice);
            // A read that finds no item is stale if a write was acknowledged before it. Measure the staleness from the
            // first acknowledgement.
            let age = match seen.as_ref().map(|item| number(item, "v").unwrap_or(-1)) {
                None => staleness_ms(writes, None, event),
                Some(value) => {
                    let write = writes.iter().find(|write| write.value == value);
                    match write.filter(|write| event.ended_us.is_none_or(|ended| write.started_us <= ended)) {
                        Some(write) => staleness_ms(writes, Some(write), event),
                        None => {
                            let explanation = format!("read the value {value}, which was never written");
                            result.add_violation(
                                "an eventually consistent read returns a written value",
                                explanation,
                                vec![at],
                            );
                            continue;
                        }
                    }
                }
            };
            // Only the reads from `convergence_reads` have a nonzero `group`. They are sent after a period without
            // writes or faults, so they must not be stale.
            let staleness_ms_max = if event.group > 0 { Some(0.0) } else { self.staleness_ms_max };
            if let Some(most) = staleness_ms_max.filter(|most| age > *most) {
                let explanation = format!("read {seen:?}, which was stale by {age} ms (the limit is {most} ms)");
                result.add_violation("reads stay within the staleness limit", explanation, vec![at]);
            }
            ages_ms.push(age);
        }
        measure(ages_ms, &mut result);
        result
    }
}

struct Write {
    value: i64,
    started_us: u64,
    /// Time at which the write was acknowledged, or `None` if it never was.
    ended_us: Option<u64>,
}

fn writes(history: &[Event]) -> BTreeMap<&str, Vec<Write>> {
    let mut writes: BTreeMap<&str, Vec<Write>> = BTreeMap::new();
    for event in history.iter().filter(|event| event.answer().is_some() || event.is_unknown()) {
        let Operation::Put { item, .. } = &event.operation else { continue };
        let (Some(key), Some(value)) = (text(item, "pk"), number(item, "v")) else { continue };
        let ended_us = event.effective_by_us();
        writes.entry(key).or_default().push(Write { value, started_us: event.started_us, ended_us });
    }
    writes
}

/// Returns a lower bound on a read's staleness: the milliseconds between the overwrite of the returned value and the
/// start of the read.
fn staleness_ms(writes: &[Write], seen: Option<&Write>, read: &Event) -> f64 {
    let is_later = |write: &&Write| seen.is_none_or(|seen| seen.ended_us.is_some_and(|ended| write.started_us > ended));
    let overwritten_us = writes.iter().filter(is_later).filter_map(|write| write.ended_us).min();
    let age_us = overwritten_us.map_or(0, |overwritten| read.started_us.saturating_sub(overwritten));
    age_us as f64 / 1_000.0
}

fn measure(mut ages_ms: Vec<f64>, result: &mut CheckResult) {
    ages_ms.sort_by(f64::total_cmp);
    let stale = ages_ms.iter().filter(|age| **age > 0.0).count();
    let at =
        |per_mille: usize| ages_ms.get(ages_ms.len().saturating_sub(1) * per_mille / 1_000).copied().unwrap_or(0.0);
    result.stats.insert("eventual_reads".to_owned(), ages_ms.len() as f64);
    result.stats.insert("stale_reads".to_owned(), stale as f64);
    result.stats.insert("staleness_p99_ms".to_owned(), at(990));
    result.stats.insert("staleness_max_ms".to_owned(), at(1_000));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_valid, assert_violation, event, failed, unknown};

    fn eventual() -> Eventual {
        Eventual::new("t".to_owned())
    }

    fn write(value: i64) -> (Operation, Answer) {
        (eventual().write(1, value), Answer::Written(None))
    }

    fn read(value: i64) -> (Operation, Answer) {
        let mut item = key_item(1);
        item.insert("v".to_owned(), value.into());
        (eventual().read(1, Consistency::Eventual), Answer::Item(Some(item)))
    }

    #[test]
    fn stale_reads_are_accepted_and_measured() {
        let history = [event(0, 9, write(1)), event(10, 19, write(2)), event(5_019, 5_029, read(1))];
        assert_valid(&eventual(), &history);
        let result = eventual().check(&history);
        assert_eq!(result.stats["stale_reads"], 1.0);
        assert_eq!(result.stats["staleness_max_ms"], 5.0);
        assert_valid(&eventual(), &[unknown(0, write(1).0), event(10, 19, read(1))]);
    }

    #[test]
    fn stale_read_after_a_quiet_period_is_a_violation() {
        let quiet = |value| Event { group: 1, ..event(30, 39, read(value)) };
        let history = |value| [event(0, 9, write(1)), event(10, 19, write(2)), unknown(20, write(3).0), quiet(value)];
        assert_violation(&eventual(), &history(1));
        assert_valid(&eventual(), &history(2));
        assert_valid(&eventual(), &history(3));
    }

    #[test]
    fn read_of_a_value_never_written_is_a_violation() {
        assert_violation(&eventual(), &[event(0, 9, read(1))]);
        assert_violation(&eventual(), &[event(0, 9, read(1)), event(10, 19, write(1))]);
        assert_violation(&eventual(), &[failed(0, 9, write(1).0), event(10, 19, read(1))]);
    }
}
