//! Shrinks a failing seed to the faults that are needed to reproduce the failure.

use crate::run::{Outcome, RunSettings, run};

/// Maximum number of simulation runs spent on shrinking.
const RUNS_MAX: usize = 80;

/// Removes faults as long as the seed still fails, starting with large groups of late faults. Returns the indexes of
/// the remaining faults and the outcome of the run with only those.
pub fn shrink(failing: Outcome, settings: &RunSettings) -> (Vec<usize>, Outcome) {
    let mut left: Vec<usize> = (0..failing.faults.len()).collect();
    let (mut smallest, mut runs) = (failing, 0);
    let mut step = left.len().div_ceil(2);
    while step > 0 && runs < RUNS_MAX {
        let mut end = left.len();
        while end > 0 && runs < RUNS_MAX {
            let start = end.saturating_sub(step);
            let mut without = left.clone();
            without.drain(start..end);
            let outcome = run(smallest.seed, &RunSettings { only_faults: Some(without.clone()), ..settings.clone() });
            runs += 1;
            if !outcome.violations.is_empty() {
                (left, smallest) = (without, outcome);
            }
            end = start.min(left.len());
        }
        step = if step == 1 { 0 } else { step.div_ceil(2) };
    }
    (left, smallest)
}
