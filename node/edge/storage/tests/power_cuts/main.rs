//! The real log and the real rows under a recorded disk.
//!
//! Each test runs itself once more under `strace` (`trace`), replays the record on a model of a file system (`disk`), and after each
//! step opens what a power cut may leave (`explorer`). That must be the state after a prefix of the calls, with all that were
//! acknowledged. `STATOR_POWER_CUTS_ROUNDS=100` tries more workloads than the first.

#![cfg(target_os = "linux")]

mod disk;
mod explorer;
mod folder;
mod log;
#[cfg(feature = "rocksdb")]
mod rows;
mod store;
mod trace;

use explorer::{Plan, explore};
use log::{RelaxedLog, StrictLog};

const BUSY_LOG: Plan = Plan { calls: 200, seeded_cuts: 3, restarts: 5 };

#[test]
fn a_first_start_may_end_anywhere() {
    let plan = Plan { calls: 0, seeded_cuts: 1, restarts: usize::MAX };
    explore::<StrictLog>("a_first_start_may_end_anywhere", plan);
}

#[test]
fn a_strict_log_keeps_all_that_was_done() {
    let tally = explore::<StrictLog>("a_strict_log_keeps_all_that_was_done", BUSY_LOG);
    assert!(tally.is_none_or(|tally| tally.files_removed >= 5), "the workload lets too few segments go");
}

#[test]
fn a_relaxed_log_keeps_all_up_to_a_vote_or_a_removal() {
    let tally = explore::<RelaxedLog>("a_relaxed_log_keeps_all_up_to_a_vote_or_a_removal", BUSY_LOG);
    assert!(tally.is_none_or(|tally| tally.files_removed >= 5), "the workload lets too few segments go");
}

#[cfg(feature = "rocksdb")]
#[test]
fn rows_keep_whole_batches_up_to_the_last_flush() {
    let plan = Plan { calls: 11, seeded_cuts: 1, restarts: 1 };
    explore::<rows::NodeRows>("rows_keep_whole_batches_up_to_the_last_flush", plan);
}
