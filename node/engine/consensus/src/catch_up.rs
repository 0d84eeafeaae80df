//! Tracks whether a follower has caught up with its leader. A follower may serve reads only after it has caught up.

use std::time::Duration;

/// Maximum lag of a caught-up follower: it must have applied every entry that was committed this long before its last
/// contact with the leader.
const LAG_MAX: Duration = Duration::from_secs(2);

/// Tracks a follower's lag behind the leader's commit index. All times are on the node's monotonic clock.
#[derive(Default)]
pub(crate) struct CatchUp {
    /// The commit index that the follower is working towards, and when the leader reported it. The goal is kept until
    /// it is applied, because a busy leader's latest commit index is always slightly ahead.
    goal: Option<(u64, Duration)>,
    /// The time at which the leader reported the last `goal` that the follower has reached.
    reached: Option<Duration>,
    /// The latest commit index that the leader reported, and the time of that report.
    last_seen: Option<(u64, Duration)>,
}

impl CatchUp {
    pub(crate) fn record_commit_index(&mut self, committed: u64, applied: u64, now: Duration) {
        self.reached = self.current_as_of(applied);
        self.last_seen = Some((committed, now));
        if self.goal.is_none_or(|(goal, _)| goal <= applied) {
            self.goal = self.last_seen;
        }
    }

    pub(crate) fn is_done(&self, applied: u64) -> bool {
        self.current_as_of(applied)
            .zip(self.last_seen)
            .is_some_and(|(current, (_, last_seen))| last_seen <= current + LAG_MAX)
    }

    /// Returns when the leader last reported its commit index.
    pub(crate) fn last_seen_at(&self) -> Option<Duration> {
        self.last_seen.map(|(_, at)| at)
    }

    fn current_as_of(&self, applied: u64) -> Option<Duration> {
        let applied = [self.last_seen, self.goal].into_iter().flatten().find(|(index, _)| *index <= applied);
        applied.map(|(_, at)| at).or(self.reached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follower_counts_as_caught_up_only_while_its_lag_is_short() {
        let mut follower = CatchUp::default();
        assert!(!follower.is_done(5), "a follower without leader contact must not count as caught up");
        for (second, committed, applied, is_done) in [
            (0, 100, 5, false),
            (1, 110, 60, false),
            (2, 120, 100, true),
            (3, 130, 125, true),
            (4, 140, 125, true),
            (5, 150, 125, false),
            (6, 150, 150, true),
            // The follower was isolated for almost a minute.
            (60, 900, 150, false),
        ] {
            follower.record_commit_index(committed, applied, Duration::from_secs(second));
            assert_eq!(follower.is_done(applied), is_done, "second {second}");
        }
        assert!(follower.is_done(900));
    }
}
