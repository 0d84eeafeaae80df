//! Helpers shared by the checkers of all workloads.

use crate::{
    client::{Answer, Failure, Item, Value},
    history::Event,
    workload::{CheckResult, CheckedRegister, Workload},
};
use stator_linearizability::{
    History, Model, Verdict, check,
    register::{Call, Register},
};
use std::{collections::BTreeMap, fmt::Debug};

/// Step limit of the linearizability search for one key.
const CHECK_STEPS_MAX: u64 = 2_000_000;

/// Runs the workload's checker on `history`, and also reports responses that a correct database would never give.
pub fn check_history(workload: &dyn Workload, history: &[Event]) -> CheckResult {
    let mut result = workload.check(history);
    for (at, event) in history.iter().enumerate() {
        if let Some(Err(Failure::InvalidResponse(message))) = &event.outcome {
            result.add_violation("a valid request gets a valid response", message.clone(), vec![at]);
        }
        if event.answer() == Some(&Answer::InvalidItem) && !workload.writes_invalid_items() {
            result.add_violation(
                "a valid request gets a valid response",
                "a valid item was rejected".to_owned(),
                vec![at],
            );
        }
        if matches!(event.answer(), Some(Answer::NoSuchTable | Answer::TableInUse)) && !workload.changes_tables() {
            let explanation = format!("got {:?} for an active table", event.answer());
            result.add_violation("an active table exists", explanation, vec![at]);
        }
    }
    result
}

/// Per-object histories for the linearizability checker, keyed by object name. Each operation keeps the index of its
/// event in the full history.
pub(crate) struct PerObject<C> {
    objects: BTreeMap<String, (History<C>, Vec<usize>)>,
}

impl<C: Debug> PerObject<C> {
    pub fn new() -> PerObject<C> {
        PerObject { objects: BTreeMap::new() }
    }

    /// Adds an operation to an object's history. The caller must omit reads without a response, and operations that
    /// definitely failed.
    pub fn add(&mut self, object: &str, at: usize, event: &Event, call: C) {
        self.add_between(object, at, (event.started_us, event.effective_by_us()), call);
    }

    /// Adds an operation that took effect between `from_us` and `by_us`. Without `by_us`, it may take effect at any
    /// later time, or never.
    pub fn add_between(&mut self, object: &str, at: usize, (from_us, by_us): (u64, Option<u64>), call: C) {
        let (history, event_indexes) = self.objects.entry(object.to_owned()).or_default();
        match by_us {
            Some(by_us) => history.answered(call, from_us, by_us),
            None => history.unanswered(call, from_us),
        }
        event_indexes.push(at);
    }

    /// Checks that each object's history is linearizable, and reports failures as violations of `property`. Returns
    /// whether each is, in the order of their names, or `None` at the step limit.
    pub fn check<M: Model<Call = C>>(
        &self,
        model: &M,
        property: &'static str,
        result: &mut CheckResult,
    ) -> Vec<Option<bool>> {
        let mut verdicts = Vec::new();
        for (object, (history, event_indexes)) in &self.objects {
            verdicts.push(match check(model, history, CHECK_STEPS_MAX) {
                Verdict::Linearizable(_) => Some(true),
                Verdict::Unknown { steps } => {
                    result.undecided.push(format!("{property}: no result for {object} after {steps} search steps"));
                    None
                }
                Verdict::Violation { prefix, stuck } => {
                    let calls: Vec<String> =
                        stuck.iter().map(|id| format!("{:?}", history.operations[id.0].call)).collect();
                    let explanation = format!(
                        "{object}: linearized {} operations, but no candidate for the next one is legal: {}",
                        prefix.len(),
                        calls.join(" or ")
                    );
                    // Also report the last three linearized operations, because they produced the state in which the
                    // search got stuck.
                    let last = prefix.iter().rev().take(3).rev();
                    let witnesses = last.chain(&stuck).map(|id| event_indexes[id.0]).collect();
                    result.add_violation(property, explanation, witnesses);
                    Some(false)
                }
            });
        }
        verdicts
    }
}

impl PerObject<Call> {
    /// Like [`check`](Self::check), and also stores the histories in [`CheckResult::registers`].
    pub fn check_registers(self, property: &'static str, result: &mut CheckResult) {
        let verdicts = self.check(&Register, property, result);
        for ((key, (history, _)), is_linearizable) in self.objects.into_iter().zip(verdicts) {
            result.registers.push(CheckedRegister { key, history, is_linearizable });
        }
    }
}

pub(crate) fn text<'a>(item: &'a Item, name: &str) -> Option<&'a str> {
    item.get(name).and_then(Value::text)
}

pub(crate) fn number(item: &Item, name: &str) -> Option<i64> {
    item.get(name).and_then(Value::number)
}

/// Builds an item from attribute names and values.
pub(crate) fn item<const N: usize>(attributes: [(&str, Value); N]) -> Item {
    attributes.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
