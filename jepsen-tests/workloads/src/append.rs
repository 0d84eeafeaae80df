//! The `append` workload: clients append to lists, and each append returns the whole list. The history must be strictly
//! serializable.

use crate::{
    checking::{item, text},
    client::{Answer, BoxFuture, Consistency, Expression, Failure, Operation, Shape, Value},
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
};
use stator_cycles::{Isolation, Step, Transaction, TransactionOutcome, check};
use std::collections::BTreeMap;

pub struct Appends {
    table: String,
    keys: Keys,
}

impl Appends {
    pub fn new(table: String) -> Appends {
        Appends { table, keys: Keys::new(4, 100) }
    }

    fn append(&self, key: u64, value: i64) -> Operation {
        let values = [(":none", Value::List(Vec::new())), (":new", Value::List(vec![value]))];
        let update = Expression::new("SET l = list_append(if_not_exists(l, :none), :new)", values);
        Operation::Update { table: self.table.clone(), key: key_item(key), update, condition: None }
    }

    fn read(&self, key: u64) -> Operation {
        Operation::Get { table: self.table.clone(), key: key_item(key), consistency: Consistency::Strong }
    }
}

fn key_item(key: u64) -> crate::Item {
    item([("pk", format!("list {key}").into())])
}

impl Workload for Appends {
    fn name(&self) -> &'static str {
        "append"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::Hash)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            let operation = if session.below(3) == 0 { self.read(key) } else { self.append(key, value) };
            // Ignore the result, because it is already recorded in the history for the checker.
            let _ = session.call(operation).await;
        })
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { self.keys.read_used(session, |key| vec![self.read(key)]).await })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        let (mut transactions, mut event_indexes, mut keys) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (at, event) in history.iter().enumerate() {
            if let Some(transaction) = transaction(event, &mut keys) {
                transactions.push(transaction);
                event_indexes.push(at);
            }
        }
        for anomaly in check(&transactions).iter().filter(|anomaly| Isolation::StrictSerializable.forbids(anomaly)) {
            let witnesses = anomaly.transactions.iter().map(|index| event_indexes[*index]).collect();
            result.add_violation("appends are strictly serializable", anomaly.to_string(), witnesses);
        }
        result
    }
}

/// Converts an event to a transaction for the cycle checker. `keys` numbers the lists in order of first appearance.
fn transaction(event: &Event, keys: &mut BTreeMap<String, u64>) -> Option<Transaction> {
    let (Operation::Get { key, .. } | Operation::Update { key, .. }) = &event.operation else { return None };
    let fresh = keys.len() as u64;
    let key = *keys.entry(text(key, "pk")?.to_owned()).or_insert(fresh);
    let mut steps = Vec::new();
    if let Operation::Update { update, .. } = &event.operation {
        let new = update.values.get(":new").and_then(Value::list)?;
        steps.extend(new.iter().map(|value| Step::Append { key, value: *value as u64 }));
    }
    let outcome = match event.answer() {
        Some(Answer::Item(seen) | Answer::Written(seen)) => {
            let list = seen.as_ref().and_then(|item| item.get("l")?.list()).unwrap_or_default();
            steps.push(Step::Read { key, list: list.iter().map(|value| *value as u64).collect() });
            TransactionOutcome::Committed
        }
        _ if event.is_unknown() => TransactionOutcome::Unknown,
        _ => TransactionOutcome::Aborted,
    };
    let (started, ended) = (event.started_us, event.effective_by_us());
    Some(Transaction { process: event.client, steps, outcome, started, ended })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_valid, assert_violation, event, failed, unknown};

    fn appends() -> Appends {
        Appends::new("t".to_owned())
    }

    fn list_item(list: &[i64]) -> Option<crate::Item> {
        Some(item([("pk", "list 1".into()), ("l", list.to_vec().into())]))
    }

    fn append(value: i64, list: &[i64]) -> (Operation, Answer) {
        (appends().append(1, value), Answer::Written(list_item(list)))
    }

    fn read(list: &[i64]) -> (Operation, Answer) {
        (appends().read(1), Answer::Item(list_item(list)))
    }

    #[test]
    fn strictly_serializable_appends_are_accepted() {
        assert_valid(
            &appends(),
            &[event(0, 9, append(1, &[1])), event(5, 15, append(2, &[1, 2])), event(20, 29, read(&[1, 2]))],
        );
        assert_valid(&appends(), &[unknown(0, append(1, &[]).0), event(10, 19, read(&[])), event(20, 29, read(&[1]))]);
        assert_valid(&appends(), &[failed(0, 9, append(1, &[]).0), event(10, 19, read(&[]))]);
    }

    #[test]
    fn lost_duplicated_or_reordered_appends_and_stale_reads_are_violations() {
        assert_violation(&appends(), &[event(0, 9, append(1, &[1])), event(10, 19, append(2, &[2]))]);
        assert_violation(&appends(), &[event(0, 9, append(1, &[1])), event(10, 19, read(&[1, 1]))]);
        assert_violation(
            &appends(),
            &[event(0, 9, append(1, &[1])), event(0, 9, append(2, &[2, 1])), event(10, 19, read(&[1, 2]))],
        );
        assert_violation(&appends(), &[event(0, 9, append(1, &[1])), event(10, 19, read(&[]))]);
        assert_violation(&appends(), &[failed(0, 9, append(1, &[]).0), event(10, 19, read(&[1]))]);
    }
}
