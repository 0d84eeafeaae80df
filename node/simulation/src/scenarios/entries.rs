//! Scenarios with hand-built Raft logs that are possible in production but never arise in the simulation, where no
//! other task runs between computing a command's result and appending it to the log.

use super::ScenarioResult;
use stator_catalog::KeySpan;
use stator_commands::EntryNumber;
use stator_item::{PartitionId, TableId, Timestamp};
use stator_partition::{Effects, Entry, Outcome, PartitionState, apply, effects::StateChange};

const TERM: u64 = 4;

fn entry(number: u64, after: u64) -> Entry {
    let effects = Effects { state: Some(StateChange::AdvanceLowWaterMark { start_ms: 1 }), ..Effects::default() };
    Entry {
        term: TERM,
        number: EntryNumber(number),
        after: EntryNumber(after),
        timestamp: Timestamp { wall_ms: number, counter: 0, node: 0 },
        effects: vec![effects],
    }
}

/// Applies the entries `before` and then `last`, and checks that `last` has no effect.
fn has_no_effect(before: &[Entry], last: &Entry, log_term: u64) -> ScenarioResult {
    let mut state = PartitionState::new(PartitionId(2), TableId(2), KeySpan::ALL);
    let mut result = ScenarioResult::default();
    for entry in before {
        let outcome = apply(entry.clone(), TERM, &mut state).outcome;
        result.violations.extend((outcome != Outcome::HadEffect).then(|| format!("{entry:?} had no effect")));
    }
    let outcome = apply(last.clone(), log_term, &mut state).outcome;
    result.record((outcome != Outcome::NoEffect).then(|| format!("{last:?} had an effect in term {log_term}")));
    result
}

pub(super) fn other_term(_seed: u64) -> ScenarioResult {
    has_no_effect(&[entry(1, 0)], &entry(2, 1), TERM + 1)
}

pub(super) fn lost_predecessor(_seed: u64) -> ScenarioResult {
    has_no_effect(&[entry(1, 0)], &entry(3, 2), TERM)
}
