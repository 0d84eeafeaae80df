//! Tests the real Raft log and RocksDB row store against simulated power cuts.
//!
//! Each test reruns itself under `strace` (`trace`) and replays the system calls on a file system model (`disk`). After
//! each step, it opens the files that a power cut could leave (`explorer`). They must hold the state after a prefix of
//! the calls that includes all acknowledged calls. Set `STATOR_POWER_CUTS_ROUNDS=100` to try 100 workloads instead of
//! one.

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
use log::{EncryptedLog, RelaxedLog, StrictLog};

const BUSY_LOG: Plan = Plan { calls: 200, seeded_cuts: 3, restarts: 5 };

#[test]
fn first_start_recovers_from_crash_at_any_step() {
    let plan = Plan { calls: 0, seeded_cuts: 1, restarts: usize::MAX };
    explore::<StrictLog>("first_start_recovers_from_crash_at_any_step", plan);
}

#[test]
fn strict_durability_keeps_all_acknowledged_log_writes_after_power_cut() {
    let tally = explore::<StrictLog>("strict_durability_keeps_all_acknowledged_log_writes_after_power_cut", BUSY_LOG);
    assert!(tally.is_none_or(|tally| tally.files_removed >= 5), "the workload deleted too few log segments");
}

#[test]
fn power_cut_in_relaxed_mode_keeps_the_log_up_to_the_last_vote_or_replica_removal() {
    let tally = explore::<RelaxedLog>(
        "power_cut_in_relaxed_mode_keeps_the_log_up_to_the_last_vote_or_replica_removal",
        BUSY_LOG,
    );
    assert!(tally.is_none_or(|tally| tally.files_removed >= 5), "the workload deleted too few log segments");
}

#[cfg(feature = "rocksdb")]
#[test]
fn power_cut_loses_no_flushed_batch_of_rows_and_leaves_no_partial_batch() {
    let plan = Plan { calls: 11, seeded_cuts: 1, restarts: 1 };
    explore::<rows::NodeRows<false>>("power_cut_loses_no_flushed_batch_of_rows_and_leaves_no_partial_batch", plan);
}

#[test]
fn encrypted_log_keeps_all_acknowledged_writes_after_power_cut() {
    let plan = Plan { calls: 100, seeded_cuts: 2, restarts: 5 };
    explore::<EncryptedLog>("encrypted_log_keeps_all_acknowledged_writes_after_power_cut", plan);
}

#[cfg(feature = "rocksdb")]
#[test]
fn encrypted_rows_keep_all_flushed_batches_after_power_cut() {
    let plan = Plan { calls: 11, seeded_cuts: 1, restarts: 1 };
    explore::<rows::NodeRows<true>>("encrypted_rows_keep_all_flushed_batches_after_power_cut", plan);
}
