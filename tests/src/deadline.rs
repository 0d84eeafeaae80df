//! Helpers that poll for a condition until a timeout.

use std::{
    fmt::Display,
    thread,
    time::{Duration, Instant},
};

/// Timeout for everything that a test waits for. It is generous, because these tests check behavior, not speed.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls `poll` until it returns a value. Panics after [`TEST_TIMEOUT`].
pub fn eventually<T>(description: impl Display, poll: impl FnMut() -> Option<T>) -> T {
    within(TEST_TIMEOUT, description, poll)
}

/// Like [`eventually`], but with a custom timeout.
pub fn within<T>(timeout: Duration, description: impl Display, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out after {timeout:?} waiting for {description}");
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns whether `STATOR_SLOW_TESTS=1` is set, which makes tests use their full durations and sizes.
pub fn is_slow_allowed() -> bool {
    std::env::var("STATOR_SLOW_TESTS").is_ok_and(|value| value == "1")
}
