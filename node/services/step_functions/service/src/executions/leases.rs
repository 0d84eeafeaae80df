//! Leases record which runner is calling each running task, so that no other node calls it until that runner is gone.
//!
//! They only avoid repeated calls. The state version of each commit makes sure that one result is taken.

use serde::{Deserialize, Serialize};
use stator_step_functions_model::language::{Task, TaskId};
use std::time::Duration;

/// The duration of a lease. After a node has died, its tasks wait at most this long for another.
const LEASE_MS: u64 = 10_000;
/// The age at which a lease is renewed. The rest leaves time for the election of a leader.
pub(super) const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Lease {
    /// The random id of the runner.
    pub owner: u64,
    pub until_ms: u64,
    pub tasks: Vec<TaskId>,
}

impl Lease {
    /// Returns the remaining time. A lease from a clock that was ahead has none, or it would block its tasks for long.
    fn remaining_ms(&self, now_ms: u64) -> u64 {
        Some(self.until_ms.saturating_sub(now_ms)).filter(|remaining_ms| *remaining_ms <= 2 * LEASE_MS).unwrap_or(0)
    }

    fn time_to_renewal(&self, now_ms: u64) -> Duration {
        (Duration::from_millis(self.remaining_ms(now_ms)) + RENEWAL_INTERVAL)
            .saturating_sub(Duration::from_millis(LEASE_MS))
    }
}

/// Returns whether the lease of `owner` includes a task.
pub(super) fn holds(leases: &[Lease], owner: u64, task: TaskId) -> bool {
    leases.iter().any(|lease| lease.owner == owner && lease.tasks.contains(&task))
}

/// Removes the expired leases of other runners, and returns their number.
pub(super) fn remove_expired(leases: &mut Vec<Lease>, owner: u64, now_ms: u64) -> usize {
    let before = leases.len();
    leases.retain(|lease| lease.owner == owner || lease.remaining_ms(now_ms) > 0);
    before - leases.len()
}

/// Gives `owner` the running tasks that no other runner has and that `accept` allows, and renews its lease if that is
/// due. Returns whether a task is left without a runner.
pub(super) fn assign(
    leases: &mut Vec<Lease>,
    (owner, now_ms): (u64, u64),
    running: &[Task],
    mut accept: impl FnMut(&Task) -> bool,
) -> bool {
    let old = leases.iter().position(|lease| lease.owner == owner).map(|index| leases.remove(index));
    leases.retain_mut(|lease| {
        lease.tasks.retain(|id| running.iter().any(|task| task.id == *id));
        !lease.tasks.is_empty()
    });
    let free = running.iter().filter(|task| !leases.iter().any(|lease| lease.tasks.contains(&task.id)));
    let (own, left): (Vec<&Task>, Vec<&Task>) = free.partition(|task| accept(task));
    if !own.is_empty() {
        let kept = old.filter(|lease| !lease.time_to_renewal(now_ms).is_zero());
        let until_ms = kept.map_or(now_ms + LEASE_MS, |lease| lease.until_ms);
        leases.push(Lease { owner, until_ms, tasks: own.iter().map(|task| task.id).collect() });
    }
    !left.is_empty()
}

/// Returns the time at which the first lease ends.
pub(super) fn first_end_ms(leases: &[Lease], now_ms: u64) -> Option<u64> {
    leases.iter().map(|lease| now_ms + lease.remaining_ms(now_ms)).min()
}

/// Returns the time until `owner` must renew its lease, or check whether its tasks have ended.
pub(super) fn time_to_renewal(leases: &[Lease], owner: u64, now_ms: u64) -> Duration {
    let own = leases.iter().find(|lease| lease.owner == owner);
    own.map_or(RENEWAL_INTERVAL, |lease| lease.time_to_renewal(now_ms).min(RENEWAL_INTERVAL))
}
