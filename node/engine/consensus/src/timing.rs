//! The periods and timeouts of a node's Raft groups, which grow with the distance between the cluster's zones.

use crate::{Settings, settings::NO_VOTE_MAX};
use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Timing does not grow beyond this distance, so that two heartbeats fit in the longest no-vote period.
const DISTANCE_MAX: Duration = Duration::from_millis(500);
/// The time by which a heartbeat's round trip may exceed the distance without delaying the next heartbeat.
const HEARTBEAT_MARGIN: Duration = Duration::from_millis(10);

/// The round trip to the farthest zone, or zero if all zones are near.
#[derive(Default)]
pub(crate) struct Distance {
    current_us: AtomicU64,
    /// At most the lowest distance of the last `NO_VOTE_MAX`. A lease relies on appends from that time, and those have
    /// named the no-vote period of their own time. So the lease shrinks at once, but grows only later.
    for_lease_us: AtomicU64,
    /// The lowest distance since `for_lease_us` could last grow, and that time on the node's monotonic clock.
    lowest_since: Mutex<(u64, Duration)>,
}

impl Distance {
    pub(crate) fn set(&self, distance: Duration, now: Duration) {
        let distance_us = distance.min(DISTANCE_MAX).as_micros() as u64;
        let mut lowest_since = self.lowest_since.lock();
        let (lowest_us, since) = (lowest_since.0.min(distance_us), lowest_since.1);
        if now > since + NO_VOTE_MAX {
            self.for_lease_us.store(lowest_us, Ordering::SeqCst);
            // An append may still be getting the distance that is about to be replaced.
            *lowest_since = (distance_us.min(self.current_us.load(Ordering::SeqCst)), now);
        } else {
            self.for_lease_us.fetch_min(distance_us, Ordering::SeqCst);
            *lowest_since = (lowest_us, since);
        }
        self.current_us.store(distance_us, Ordering::SeqCst);
    }

    pub(crate) fn timing<'a>(&self, settings: &'a Settings) -> Timing<'a> {
        Timing { settings, distance: Duration::from_micros(self.current_us.load(Ordering::SeqCst)) }
    }

    /// Returns the length of a lease. Call this after reading the acknowledgement at which the lease starts.
    pub(crate) fn lease(&self, settings: &Settings) -> Duration {
        let distance = Duration::from_micros(self.for_lease_us.load(Ordering::SeqCst));
        let added = Timing { settings, distance }.no_vote().saturating_sub(settings.no_vote());
        Duration::from_millis(settings.lease_ms) + added / 2
    }
}

/// The settings' periods at one distance. At a distance of zero they equal the settings.
#[derive(Clone, Copy)]
pub(crate) struct Timing<'a> {
    settings: &'a Settings,
    pub(crate) distance: Duration,
}

impl Timing<'_> {
    /// Returns the interval between heartbeats. openraft sends a follower one at a time, and dates each from the time
    /// at which it was due, so a heartbeat that had to wait would renew less of the lease.
    pub(crate) fn heartbeat(self) -> Duration {
        let interval = Duration::from_millis(self.settings.heartbeat_ms);
        if self.distance.is_zero() { interval } else { interval.max(self.distance + HEARTBEAT_MARGIN) }
    }

    pub(crate) fn heartbeat_timeout(self) -> Duration {
        Duration::from_millis(self.settings.heartbeat_ms) + self.distance
    }

    /// Returns the no-vote period, in whole milliseconds. Half of it, the lease, must last until the response to the
    /// next heartbeat.
    pub(crate) fn no_vote(self) -> Duration {
        let added = Duration::from_millis(4 * self.distance.as_millis() as u64);
        NO_VOTE_MAX.min(self.settings.no_vote() + added)
    }

    pub(crate) fn quorum_timeout(self) -> Duration {
        Duration::from_millis(self.settings.quorum_timeout_ms) + 2 * self.distance
    }

    pub(crate) fn message_timeout(self) -> Duration {
        Duration::from_millis(self.settings.message_timeout_ms) + self.distance
    }

    /// Returns the timeout of an append of `bytes` bytes: the message timeout plus 250 ms per whole MiB. An entry
    /// cannot be split, so with a fixed timeout a large entry would be retried forever on a slow link.
    pub(crate) fn append_timeout(self, bytes: usize) -> Duration {
        self.message_timeout() + Duration::from_millis(250 * (bytes >> 20) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MS: Duration = Duration::from_millis(1);

    fn settled_at(distance_ms: u32) -> Distance {
        let distance = Distance::default();
        (0..20).for_each(|step| distance.set(distance_ms * MS, step * 250 * MS));
        distance
    }

    #[test]
    fn lease_lasts_until_the_next_heartbeat_is_answered_at_each_supported_distance() {
        let settings = Settings::default();
        for (distance_ms, expected_ms) in [(0, [250, 325, 650]), (80, [250, 485, 970]), (300, [310, 625, 1_250])] {
            let distance = settled_at(distance_ms);
            let (timing, lease) = (distance.timing(&settings), distance.lease(&settings));
            assert_eq!([timing.heartbeat(), lease, timing.no_vote()], expected_ms.map(|ms| ms * MS));
            assert!(lease > timing.heartbeat() + timing.distance);
        }
    }

    #[test]
    fn append_timeout_grows_with_the_size_of_the_message() {
        let settings = Settings::default();
        let timing = settled_at(0).timing(&settings);
        assert_eq!([1_000, 20 << 20].map(|bytes| timing.append_timeout(bytes)), [1_250 * MS, 6_250 * MS]);
    }

    proptest! {
        #[test]
        fn lease_is_at_most_half_of_each_no_vote_period_that_it_may_rely_on(
            changes in prop::collection::vec((0..1_500u32, prop_oneof![0..160u32, 0..900u32]), 1..40),
        ) {
            let (settings, distance, mut now) = (Settings::default(), Distance::default(), Duration::ZERO);
            let mut named_until = Vec::new();
            for (wait_ms, distance_ms) in changes {
                now += wait_ms * MS;
                named_until.push((distance.timing(&settings).no_vote(), now));
                distance.set(distance_ms * MS, now);
                let recent = named_until.iter().filter(|(_, until)| now <= *until + NO_VOTE_MAX).map(|named| named.0);
                for no_vote in recent.chain([distance.timing(&settings).no_vote()]) {
                    prop_assert!(2 * distance.lease(&settings) <= no_vote);
                }
            }
        }
    }
}
