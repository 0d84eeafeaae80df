//! The wall clock by which a node works: its machine's, unless that differs from the median of the cluster's.
//!
//! Signatures, births of commands, timestamps and ages all go by it. So one wrong clock harms nobody, not even in the moment in which it
//! jumps: the cluster's time is kept as an offset from the elapsed clock, which cannot jump.

use stator_environment::Clock;
use stator_mutants::Mutant;
use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

/// The machine's clock is used while it is this near to the cluster's, which heartbeats measure only roughly.
const TOLERANCE_MS: u64 = 500;
/// A clock that is further off counts as wrong.
const WRONG_FROM_MS: u64 = 5_000;
const UNKNOWN: i64 = i64::MIN;

pub(crate) struct ClusterClock {
    pub machine: Arc<dyn Clock>,
    /// The cluster's time less the elapsed time, in milliseconds.
    offset_ms: AtomicI64,
}

/// The clocks of one node, in milliseconds since 1970.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    pub machine_ms: u64,
    /// The cluster's time, if the node knows it.
    pub cluster_ms: Option<u64>,
}

impl Reading {
    pub fn later(self, by: Duration) -> Reading {
        let later = |ms: u64| ms.saturating_add(by.as_millis() as u64);
        Reading { machine_ms: later(self.machine_ms), cluster_ms: self.cluster_ms.map(later) }
    }

    pub fn is_wrong(self) -> bool {
        self.cluster_ms.is_some_and(|cluster_ms| cluster_ms.abs_diff(self.machine_ms) >= WRONG_FROM_MS)
    }
}

impl ClusterClock {
    pub fn new(machine: Arc<dyn Clock>) -> Arc<ClusterClock> {
        Arc::new(ClusterClock { machine, offset_ms: AtomicI64::new(UNKNOWN) })
    }

    pub fn read(&self) -> Reading {
        let offset_ms = Some(self.offset_ms.load(Ordering::Relaxed)).filter(|offset_ms| *offset_ms != UNKNOWN);
        let cluster_ms = offset_ms.map(|offset_ms| self.elapsed_ms().saturating_add_signed(offset_ms));
        Reading { machine_ms: self.machine.wall_ms(), cluster_ms }
    }

    /// Takes what the clocks of a majority of the nodes show now.
    pub fn agree(&self, readings: &[Reading]) {
        let so_far = self.read().cluster_ms.or_else(|| readings.iter().find_map(|reading| reading.cluster_ms));
        if let Some(median_ms) = median(readings.iter().map(|reading| reading.machine_ms).collect(), so_far)
            && !stator_mutants::is(Mutant::TrustOwnClock)
        {
            self.offset_ms.store(median_ms.wrapping_sub(self.elapsed_ms()) as i64, Ordering::Relaxed);
        }
    }

    /// There are no other clocks to compare with.
    pub fn go_alone(&self) {
        self.offset_ms.store(UNKNOWN, Ordering::Relaxed);
    }

    fn elapsed_ms(&self) -> u64 {
        self.machine.elapsed().as_millis() as u64
    }
}

/// Of two clocks in the middle, the one that has not jumped away from the time `so_far`; else the earlier, as nothing expires by that.
fn median(mut clocks: Vec<u64>, so_far: Option<u64>) -> Option<u64> {
    clocks.sort_unstable();
    let middle = clocks.get(clocks.len().checked_sub(1)? / 2..=clocks.len() / 2)?;
    middle.iter().copied().min_by_key(|clock| clock.abs_diff(so_far.unwrap_or(0)))
}

impl Clock for ClusterClock {
    fn wall_ms(&self) -> u64 {
        let Reading { machine_ms, cluster_ms } = self.read();
        cluster_ms.filter(|cluster_ms| cluster_ms.abs_diff(machine_ms) > TOLERANCE_MS).unwrap_or(machine_ms)
    }

    fn elapsed(&self) -> Duration {
        self.machine.elapsed()
    }

    fn real_duration(&self, duration: Duration) -> Duration {
        self.machine.real_duration(duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{SECOND, TestClock, sleep};

    #[test]
    fn one_clock_does_not_decide() {
        assert_eq!(median(vec![900, 51, 50], Some(900)), Some(51));
        assert_eq!(median(vec![900, 50], Some(49)), Some(50));
        assert_eq!(median(vec![1, 50], Some(49)), Some(50));
        assert_eq!(median(vec![900, 50], None), Some(50));
        assert_eq!(median(vec![], Some(49)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_of_the_cluster_runs_on_and_takes_the_place_of_a_clock_that_is_off() {
        let machine = TestClock::new();
        let (right, clock) = (machine.twin(), ClusterClock::new(machine.clone()));
        clock.agree(&[clock.read()]);
        sleep(SECOND).await;
        for (off_ms, is_used, is_wrong) in
            [(500, true, false), (501, false, false), (4_999, false, false), (5_000, false, true)]
        {
            for ahead_ms in [off_ms, -off_ms] {
                machine.set_ahead(ahead_ms);
                let expected_ms = if is_used { machine.wall_ms() } else { right.wall_ms() };
                assert_eq!((clock.wall_ms(), clock.read().is_wrong()), (expected_ms, is_wrong), "{ahead_ms}");
            }
        }
        clock.go_alone();
        assert_eq!((clock.wall_ms(), clock.read().is_wrong()), (machine.wall_ms(), false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_tie_goes_by_the_time_so_far_here_or_else_on_another_node() {
        let clock = ClusterClock::new(TestClock::new());
        let agreed = |readings: [(u64, Option<u64>); 2]| {
            clock.agree(&readings.map(|(machine_ms, cluster_ms)| Reading { machine_ms, cluster_ms }.later(SECOND)));
            clock.read().cluster_ms
        };
        assert_eq!(agreed([(100, None), (900, Some(800))]), Some(1_900));
        assert_eq!(agreed([(100, Some(100)), (950, None)]), Some(1_950));
    }
}
