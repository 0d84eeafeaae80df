//! The `register` workload: reads, writes, conditional writes and deletes of single items, which must be linearizable
//! per key.
//!
//! Each key is retired after a bounded number of operations, because the checker's cost grows with the number of
//! overlapping operations.

use crate::{
    checking::{PerObject, item, number, text},
    client::{Answer, BoxFuture, Consistency, Expression, Failure, Operation, Shape, Value},
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
};
use stator_linearizability::register::Call;
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

pub struct Registers {
    table: String,
    keys: Keys,
    /// The last value seen for each key. Conditional writes expect this value, so that they often succeed.
    last_seen: Mutex<BTreeMap<u64, Option<i64>>>,
}

impl Registers {
    pub fn new(table: String) -> Registers {
        Registers { table, keys: Keys::new(4, 60), last_seen: Mutex::default() }
    }

    fn read(&self, key: u64) -> Operation {
        Operation::Get { table: self.table.clone(), key: key_item(key), consistency: Consistency::Strong }
    }

    fn put(&self, key: u64, value: i64, condition: Option<Expression>) -> Operation {
        let mut item = key_item(key);
        item.insert("v".to_owned(), value.into());
        Operation::Put { table: self.table.clone(), item, condition }
    }
}

fn key_item(key: u64) -> crate::Item {
    item([("pk", format!("register {key}").into())])
}

/// Returns the condition that the item has `value`, or that it does not exist if `value` is `None`.
fn holds(value: Option<i64>) -> Expression {
    match value {
        None => Expression::new("attribute_not_exists(pk)", []),
        Some(value) => Expression::new("v = :v", [(":v", value.into())]),
    }
}

impl Workload for Registers {
    fn name(&self) -> &'static str {
        "register"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::Hash)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            let likely = self.last_seen.lock().unwrap_or_else(PoisonError::into_inner).get(&key).copied().flatten();
            let table = self.table.clone();
            let (operation, then) = match session.below(20) {
                0..10 => (self.read(key), None),
                10..15 => (self.put(key, value, None), Some(value)),
                15..19 => (self.put(key, value, Some(holds(likely))), Some(value)),
                _ => (Operation::Delete { table, key: key_item(key), condition: None }, None),
            };
            let now = match self.keys.call_or_read(session, key, operation, self.read(key)).await {
                Ok(Answer::Item(item)) => item.and_then(|item| number(&item, "v")),
                Ok(Answer::Written(_)) => then,
                _ => return,
            };
            self.last_seen.lock().unwrap_or_else(PoisonError::into_inner).insert(key, now);
        })
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { self.keys.read_used(session, |key| vec![self.read(key)]).await })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        let mut registers = PerObject::new();
        for (at, event) in history.iter().enumerate() {
            if let Some((object, call)) = call(event) {
                registers.add(object, at, event, call);
            }
        }
        registers.check_registers("an item is linearizable", &mut result);
        result
    }
}

/// Converts an event to a register's name and an operation on that register. Returns `None` if the event carries no
/// information.
pub(crate) fn call(event: &Event) -> Option<(&str, Call)> {
    if event.answer().is_none() && !event.is_unknown() {
        return None;
    }
    let unsigned = |value: Option<&Value>| value.and_then(Value::number).and_then(|value| u64::try_from(value).ok());
    match (&event.operation, event.answer()) {
        (Operation::Get { key, consistency: Consistency::Strong, .. }, Some(Answer::Item(seen))) => {
            Some((text(key, "pk")?, Call::Read(seen.as_ref().and_then(|item| unsigned(item.get("v"))))))
        }
        (Operation::Put { item, condition: None, .. }, _) => {
            Some((text(item, "pk")?, Call::Write(unsigned(item.get("v")))))
        }
        (Operation::Put { item, condition: Some(condition), .. }, answer) => {
            let succeeded = answer.map(|answer| matches!(answer, Answer::Written(_)));
            let (from, to) = (unsigned(condition.values.get(":v")), unsigned(item.get("v")));
            Some((text(item, "pk")?, Call::CompareAndSet { from, to, succeeded }))
        }
        (Operation::Delete { key, condition: None, .. }, _) => Some((text(key, "pk")?, Call::Write(None))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_valid, assert_violation, event, unknown};

    fn registers() -> Registers {
        Registers::new("t".to_owned())
    }

    fn read(seen: Option<i64>) -> (Operation, Answer) {
        let seen = seen.map(|value| item([("pk", "register 1".into()), ("v", value.into())]));
        (registers().read(1), Answer::Item(seen))
    }

    fn write(value: i64) -> (Operation, Answer) {
        (registers().put(1, value, None), Answer::Written(None))
    }

    #[test]
    fn linearizable_history_is_accepted() {
        let swap = registers().put(1, 8, Some(holds(Some(7))));
        assert_valid(
            &registers(),
            &[
                event(0, 9, read(None)),
                event(10, 19, write(7)),
                event(20, 29, (swap.clone(), Answer::Written(None))),
                event(30, 39, (swap, Answer::ConditionFailed)),
                event(40, 49, read(Some(8))),
            ],
        );
        // A write without a response may take effect late, or never.
        assert_valid(&registers(), &[unknown(0, write(7).0), event(10, 19, read(None)), event(20, 29, read(Some(7)))]);
    }

    #[test]
    fn stale_reads_and_lost_writes_are_violations() {
        assert_violation(&registers(), &[event(0, 9, write(7)), event(10, 19, read(None))]);
        assert_violation(&registers(), &[event(0, 9, write(7)), event(10, 19, write(8)), event(20, 29, read(Some(7)))]);
        let swap = registers().put(1, 8, Some(holds(Some(7))));
        assert_violation(&registers(), &[event(0, 9, write(6)), event(10, 19, (swap, Answer::Written(None)))]);
    }

    #[test]
    fn missing_table_and_invalid_response_are_violations() {
        assert_violation(&registers(), &[event(0, 9, (registers().read(1), Answer::NoSuchTable))]);
        let mut invalid = unknown(0, registers().read(1));
        invalid.outcome = Some(Err(Failure::InvalidResponse("400".to_owned())));
        assert_violation(&registers(), &[invalid]);
    }
}
