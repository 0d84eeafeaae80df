//! The `trigger` workload increments counters in a table whose stream triggers a function. The function must receive
//! every value, with first deliveries in order, despite function errors, leader crashes and changes to the event source
//! mapping.

use crate::{
    checking::{item, number, text},
    client::{Answer, BoxFuture, Consistency, Delivery, Expression, Failure, MappingOptions, Operation, Shape},
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
};
use std::collections::BTreeMap;

pub struct Triggers {
    table: String,
    keys: Keys,
}

impl Triggers {
    pub fn new(table: String) -> Triggers {
        Triggers { table, keys: Keys::new(6, 100) }
    }

    fn increment(&self, key: u64) -> Operation {
        let update = Expression::new("ADD v :one", [(":one", 1.into())]);
        Operation::Update { table: self.table.clone(), key: key_item(key), update, condition: None }
    }

    fn read(&self, key: u64) -> Operation {
        Operation::Get { table: self.table.clone(), key: key_item(key), consistency: Consistency::Strong }
    }
}

/// Builds a request that creates or updates the table's event source mapping with random settings.
pub(crate) fn configure_mapping(session: &Session, table: &str, enabled: bool) -> Operation {
    let mapping = MappingOptions {
        enabled,
        batch_size: 1 + session.below(12) as u32,
        parallelization: 1 + session.below(4) as u32,
        bisects: session.below(2) == 0,
    };
    Operation::Map { table: table.to_owned(), mapping }
}

pub(crate) async fn enable(session: &Session, table: &str) -> Result<(), Failure> {
    match session.call(configure_mapping(session, table, true)).await? {
        Answer::Mapped => Ok(()),
        other => Err(Failure::Unknown(format!("could not enable the event source mapping: {other:?}"))),
    }
}

/// Polls the function's deliveries until `is_complete` accepts them. This can take a while, because the function's
/// speed limits delivery and it sometimes fails.
pub(crate) async fn await_deliveries(
    session: &Session,
    table: &str,
    is_complete: impl Fn(&[Delivery]) -> bool,
) -> Result<(), Failure> {
    for _ in 0..40 {
        match session.call(Operation::Deliveries { table: table.to_owned() }).await? {
            Answer::Deliveries(deliveries) if is_complete(&deliveries) => return Ok(()),
            Answer::Deliveries(_) => session.context.sleep(std::time::Duration::from_millis(500)).await,
            other => return Err(Failure::Unknown(format!("expected a list of deliveries, got {other:?}"))),
        }
    }
    Err(Failure::Unknown("the function did not receive all records in time".to_owned()))
}

fn key_item(key: u64) -> crate::Item {
    item([("pk", format!("item {key}").into())])
}

impl Workload for Triggers {
    fn name(&self) -> &'static str {
        "trigger"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::Streamed)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            // Ignore the results, because they are already recorded in the history. The event source mapping is created
            // in the workload's first few steps and updated occasionally.
            let _ = match session.below(60) {
                0 => session.call(configure_mapping(session, &self.table, session.below(3) > 0)).await,
                _ if value <= 5 => session.call(configure_mapping(session, &self.table, true)).await,
                _ => session.call(self.increment(key)).await,
            };
        })
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            enable(session, &self.table).await?;
            let mut expected = BTreeMap::new();
            for key in self.keys.used() {
                if let Answer::Item(Some(found)) = session.call(self.read(key)).await? {
                    expected.insert(format!("item {key}"), number(&found, "v").unwrap_or_default());
                }
            }
            let is_complete = |deliveries: &[Delivery]| {
                let last = last_counts(deliveries);
                expected.iter().all(|(pk, count)| last.get(pk).is_some_and(|last| last >= count))
            };
            await_deliveries(session, &self.table, is_complete).await
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        for (at, event) in history.iter().enumerate() {
            if let Some(Answer::Deliveries(deliveries)) = event.answer() {
                check_order(at, deliveries, &mut result);
            }
        }
        check_counts(history, &mut result);
        result
    }
}

const ORDER: &str = "the first deliveries of an item's records to a function are in order and without gaps";
const WRITTEN: &str = "a function receives only written values";

/// Returns the highest delivered counter value of each item.
fn last_counts(deliveries: &[Delivery]) -> BTreeMap<String, i64> {
    let mut last = BTreeMap::new();
    for delivery in deliveries {
        let known = last.entry(delivery.pk.clone()).or_insert(delivery.v);
        *known = delivery.v.max(*known);
    }
    last
}

fn check_order(at: usize, deliveries: &[Delivery], result: &mut CheckResult) {
    let mut last: BTreeMap<&str, i64> = BTreeMap::new();
    for Delivery { pk, v } in deliveries {
        let known = last.entry(pk).or_default();
        if *v > *known + 1 {
            result.add_violation(ORDER, format!("{pk} jumped from {known} to {v}"), vec![at]);
        }
        *known = (*v).max(*known);
    }
}

/// Checks that no delivered counter value exceeds the number of increments that may have taken effect.
fn check_counts(history: &[Event], result: &mut CheckResult) {
    let mut started: BTreeMap<&str, i64> = BTreeMap::new();
    for event in history {
        if let Operation::Update { key, .. } = &event.operation
            && (event.answer().is_some() || event.is_unknown())
        {
            *started.entry(text(key, "pk").unwrap_or_default()).or_default() += 1;
        }
    }
    let mut all = history.iter().enumerate().filter_map(|(at, event)| match event.answer() {
        Some(Answer::Deliveries(deliveries)) => Some((at, last_counts(deliveries))),
        _ => None,
    });
    if let Some((at, last)) = all.next_back() {
        for (pk, count) in last {
            let most = started.get(pk.as_str()).copied().unwrap_or_default();
            if count > most {
                result.add_violation(WRITTEN, format!("{pk} reached {count} after only {most} writes"), vec![at]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_violation(deliveries: &[(&str, i64)]) -> bool {
        let deliveries: Vec<Delivery> =
            deliveries.iter().map(|(pk, v)| Delivery { pk: (*pk).to_owned(), v: *v }).collect();
        let mut result = CheckResult::default();
        check_order(0, &deliveries, &mut result);
        !result.is_valid()
    }

    #[test]
    fn duplicate_deliveries_are_allowed_but_gaps_are_violations() {
        assert!(!is_violation(&[("a", 1), ("b", 1), ("a", 2), ("a", 1), ("a", 2), ("a", 3)]));
        assert!(is_violation(&[("a", 1), ("a", 3), ("a", 2)]), "out-of-order deliveries should be a violation");
        assert!(is_violation(&[("a", 2)]), "a missing first record should be a violation");
    }
}
