//! Checks each register history again with porcupine-rs, so that a bug in our checker cannot hide a violation.
//!
//! The simulation uses only our checker: Porcupine's only limit is wall time, so a seed would not repeat.

use crate::record::Visualization;
use porcupine_rs::{CheckResult as Verdict, Model, Operation};
use stator_linearizability::{History, register::Call};
use stator_workloads::{CheckResult, CheckedRegister};
use std::{io, mem, time::Duration};

/// The time for one key, which usually takes a millisecond. It also bounds the memory of the search.
const TIMEOUT: Duration = Duration::from_secs(20);
/// After this many timeouts the other keys stay undecided. A long run has tens of thousands.
const TIMEOUTS_MAX: usize = 10;
const VISUALIZATIONS_MAX: usize = 10;
const AGREED: &str = "registers on which Porcupine agrees with our checker";

/// The specification of a register. It does not call our checker's model, so that they cannot share a bug.
#[derive(Clone)]
struct Register;

impl Model for Register {
    type State = Option<u64>;
    type Op = Call;
    type Metadata = ();

    fn init() -> Option<u64> {
        None
    }

    fn step(&value: &Option<u64>, call: &Call) -> (bool, Option<u64>) {
        match *call {
            Call::Read(seen) => (seen == value, value),
            Call::Write(written) => (true, written),
            Call::CompareAndSet { from, to, succeeded } if from == value => (succeeded != Some(false), to),
            Call::CompareAndSet { succeeded, .. } => (succeeded != Some(true), value),
        }
    }
}

/// Takes the registers out of `result` and checks them. Adds a violation if the checkers differ, and an undecided check
/// for a timeout. Returns pictures of the first histories that Porcupine rejects.
pub fn cross_check(result: &mut CheckResult) -> Vec<Visualization> {
    // `check_operations_info_timeout` would report a timeout as `Illegal`.
    compare(result, |operations| porcupine_rs::check_operations_timeout(operations, TIMEOUT))
}

fn compare(result: &mut CheckResult, check: impl Fn(&[Operation<Register>]) -> Verdict) -> Vec<Visualization> {
    let (mut visualizations, mut timeouts) = (Vec::new(), 0);
    // One call for each key, because Porcupine would start a thread for each at once, and give one verdict for all.
    for CheckedRegister { key, history, is_linearizable } in mem::take(&mut result.registers) {
        if timeouts == TIMEOUTS_MAX {
            result.undecided.push(format!("Porcupine skipped the other keys after {timeouts} timeouts"));
            break;
        }
        let operations = operations(history);
        let verdict = check(&operations);
        let mut disagree = |explanation: &str| {
            result.add_violation("both linearizability checkers agree", format!("{key}: {explanation}"), Vec::new());
        };
        match (is_linearizable, &verdict) {
            (Some(true), Verdict::Ok) | (Some(false), Verdict::Illegal) => {
                *result.stats.entry(AGREED.to_owned()).or_default() += 1.0;
            }
            (Some(true), Verdict::Illegal) => disagree("our checker accepts the history, but Porcupine rejects it"),
            (Some(false), Verdict::Ok) => disagree("our checker rejects the history, but Porcupine accepts it"),
            (None, Verdict::Illegal) => {
                let explanation = format!("{key}: Porcupine rejects the history");
                result.add_violation("an item is linearizable", explanation, Vec::new());
            }
            (None, Verdict::Ok) => result.undecided.push(format!("only Porcupine has a result for {key}: it is valid")),
            (_, Verdict::Unknown) => {
                timeouts += 1;
                result.undecided.push(format!("Porcupine has no result for {key} after {TIMEOUT:?}: lower --clients"));
            }
        }
        if verdict == Verdict::Illegal && visualizations.len() < VISUALIZATIONS_MAX {
            match visualize(&operations) {
                Ok(html) => visualizations.push(Visualization { key, html }),
                Err(error) => result.undecided.push(format!("Porcupine cannot draw {key}: {error}")),
            }
        }
    }
    visualizations
}

fn operations(history: History<Call>) -> Vec<Operation<Register>> {
    let time = |us: u64| i64::try_from(us).unwrap_or(i64::MAX);
    // The picture has a row for each client, on which a lost reply would cover all later operations. So each operation
    // gets the first free row as its client. The verdict does not depend on it.
    let mut row_ends: Vec<i64> = Vec::new();
    let operations = history.operations.into_iter().map(|operation| {
        // Without a reply, the operation can be ordered last, which is the same as having no effect.
        let (call_time, return_time) = (time(operation.started), operation.ended.map_or(i64::MAX, time));
        let row = row_ends.iter().position(|end| *end < call_time).unwrap_or(row_ends.len());
        match row_ends.get_mut(row) {
            Some(end) => *end = return_time,
            None => row_ends.push(return_time),
        }
        Operation { client_id: u32::try_from(row).ok(), call_time, return_time, op: operation.call, metadata: None }
    });
    operations.collect()
}

fn visualize(operations: &[Operation<Register>]) -> io::Result<String> {
    let mut html = Vec::new();
    porcupine_rs::visualize(&porcupine_rs::check_operations_info_timeout(operations, TIMEOUT).1, &mut html)?;
    String::from_utf8(html).map_err(io::Error::other)
}

#[cfg(test)]
mod tests;
