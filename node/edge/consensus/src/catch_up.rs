//! Whether a follower has caught up with its leader: only then may it answer reads.

use std::time::Duration;

/// A follower has caught up if it has applied what was committed at most this long before it last heard its leader.
const LAG_MAX: Duration = Duration::from_secs(2);

/// Times are on the elapsed clock.
#[derive(Default)]
pub(crate) struct CatchUp {
    /// An index that the leader has told as committed, and when. It stays until it is applied, as a busy leader is always a little ahead.
    goal: Option<(u64, Duration)>,
    /// When the last goal that was reached had been told.
    reached: Option<Duration>,
    /// The last index that was told, and when.
    heard: Option<(u64, Duration)>,
}

impl CatchUp {
    pub(crate) fn hear(&mut self, committed: u64, applied: u64, now: Duration) {
        self.reached = self.current_as_of(applied);
        self.heard = Some((committed, now));
        if self.goal.is_none_or(|(goal, _)| goal <= applied) {
            self.goal = self.heard;
        }
    }

    pub(crate) fn is_done(&self, applied: u64) -> bool {
        self.current_as_of(applied).zip(self.heard).is_some_and(|(current, (_, heard))| heard <= current + LAG_MAX)
    }

    /// When the leader last told what is committed.
    pub(crate) fn heard_at(&self) -> Option<Duration> {
        self.heard.map(|(_, at)| at)
    }

    fn current_as_of(&self, applied: u64) -> Option<Duration> {
        let applied = [self.heard, self.goal].into_iter().flatten().find(|(index, _)| *index <= applied);
        applied.map(|(_, at)| at).or(self.reached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_may_be_a_little_behind_but_not_for_long() {
        let mut follower = CatchUp::default();
        assert!(!follower.is_done(5), "it has heard nobody");
        for (second, committed, applied, is_done) in [
            (0, 100, 5, false),
            (1, 110, 60, false),
            (2, 120, 100, true),
            (3, 130, 125, true),
            (4, 140, 125, true),
            (5, 150, 125, false),
            (6, 150, 150, true),
            // It was cut off.
            (60, 900, 150, false),
        ] {
            follower.hear(committed, applied, Duration::from_secs(second));
            assert_eq!(follower.is_done(applied), is_done, "second {second}");
        }
        assert!(follower.is_done(900));
    }
}
