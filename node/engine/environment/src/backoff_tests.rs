use crate::Backoff;
use std::{collections::BTreeSet, time::Duration};

const BACKOFF: Backoff = Backoff::from_millis(100, 5_000);

#[test]
fn backoff_doubles_exactly_up_to_the_maximum_and_never_ends() {
    let mut previous = Duration::ZERO;
    for (retries, expected) in (0..).zip([100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000].map(Duration::from_millis)) {
        assert_eq!((BACKOFF.delay(retries), BACKOFF.after(previous)), (expected, expected));
        previous = expected;
    }
    assert_eq!(BACKOFF.delay(u32::MAX), BACKOFF.max);
}

#[test]
fn backoff_with_jitter_is_between_half_and_all_of_the_delay_and_repeats_for_a_seed() {
    for retries in [0, 1, 5, 6, u32::MAX] {
        let delays = || (0..200).map(|seed| BACKOFF.delay_with_jitter(retries, seed));
        let full = BACKOFF.delay(retries);
        assert!(delays().all(|delay| (full / 2..=full).contains(&delay)), "{retries}");
        assert!(delays().collect::<BTreeSet<_>>().len() > 40, "{retries}");
        assert!(delays().eq(delays()));
    }
}

#[test]
fn backoff_with_extreme_bounds_stays_within_the_maximum() {
    let bounds = [Duration::ZERO, Duration::from_micros(1_700), Duration::MAX];
    for backoff in bounds.iter().flat_map(|&min| bounds.map(|max| Backoff { min, max })) {
        let delays = [backoff.delay(0), backoff.after(Duration::MAX), backoff.delay_with_jitter(u32::MAX, 1)];
        assert!(delays.iter().all(|delay| *delay <= backoff.max), "{backoff:?}");
    }
}
