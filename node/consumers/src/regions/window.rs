//! Congestion control for the link to one region.
//!
//! All partitions of a node share one connection to a region. If each sent a full batch at once on a slow link, every
//! batch would time out in the queue. So the bytes in flight are limited by a window. As in TCP Vegas, the window
//! follows the queueing delay: the round trip of a message minus the shortest round trip seen.

use parking_lot::Mutex;
use stator_environment::REGION_BODY_BYTES_MAX;
use std::time::Duration;
use tokio::sync::Notify;

const WINDOW_BYTES_MIN: usize = 16 << 10;
const WINDOW_BYTES_INITIAL: usize = 128 << 10;
const WINDOW_BYTES_MAX: usize = 16 << 20;
/// Most bytes of items in one message. A batch can have more than the link takes, as it may hold two items of the
/// largest encoding beyond its limits. The rest of the message is for its header.
const MESSAGE_BYTES_MAX: usize = REGION_BODY_BYTES_MAX / 4 * 3;
/// The window grows while the queueing delay is below the first, and shrinks when it is above the second.
const DELAY_LOW: Duration = Duration::from_secs(1);
const DELAY_HIGH: Duration = Duration::from_secs(2);

/// Limits the bytes that this node has in flight to one region.
#[derive(Default)]
pub(super) struct SendWindow {
    /// Senders wait here in order of arrival, so that small messages cannot starve a large one.
    queue: tokio::sync::Mutex<()>,
    released: Notify,
    state: Mutex<State>,
}

struct State {
    window_bytes: usize,
    in_flight_bytes: usize,
    /// The shortest round trip seen.
    base_delay: Duration,
}

impl Default for State {
    fn default() -> State {
        State { window_bytes: WINDOW_BYTES_INITIAL, in_flight_bytes: 0, base_delay: Duration::MAX }
    }
}

/// The right to send one message. Its bytes count as in flight until it is dropped.
pub(super) struct Permit<'a> {
    window: &'a SendWindow,
    /// The number of items in the message.
    pub count: usize,
    pub bytes: usize,
    /// Whether the window held this message back. Only then does a quick answer show that a larger one is needed.
    was_limited: bool,
}

impl SendWindow {
    /// Waits for room for the first of some items, given their sizes in bytes. The permit covers at least one item and,
    /// beyond that, at most half the window, so that a message that gets no answer does not block all others.
    pub async fn acquire(&self, sizes: &[usize]) -> Permit<'_> {
        let _first_in_queue = self.queue.lock().await;
        let mut has_waited = false;
        loop {
            if let Some(permit) = self.try_acquire(sizes, has_waited) {
                return permit;
            }
            has_waited = true;
            self.released.notified().await;
        }
    }

    fn try_acquire(&self, sizes: &[usize], has_waited: bool) -> Option<Permit<'_>> {
        let mut state = self.state.lock();
        let (bytes_max, mut count, mut bytes) = (MESSAGE_BYTES_MAX.min(state.window_bytes / 2), 0, 0);
        while let Some(size) = sizes.get(count).filter(|size| count == 0 || bytes + **size <= bytes_max) {
            (count, bytes) = (count + 1, bytes + size);
        }
        if state.in_flight_bytes > 0 && state.in_flight_bytes + bytes > state.window_bytes {
            return None;
        }
        state.in_flight_bytes += bytes;
        let was_limited = has_waited || count < sizes.len() || bytes > bytes_max;
        Some(Permit { window: self, count, bytes, was_limited })
    }
}

impl Permit<'_> {
    /// The message was answered after `round_trip`.
    pub fn answered(&self, round_trip: Duration) {
        let mut state = self.window.state.lock();
        state.base_delay = state.base_delay.min(round_trip);
        let delay = round_trip - state.base_delay;
        if delay < DELAY_LOW && self.was_limited {
            state.window_bytes = WINDOW_BYTES_MAX.min(state.window_bytes + self.bytes);
        } else if delay > DELAY_HIGH {
            state.window_bytes = WINDOW_BYTES_MIN.max(state.window_bytes / 2);
        }
        // The smallest window causes no queue, so this delay belongs to the link itself.
        if state.window_bytes == WINDOW_BYTES_MIN && self.bytes <= WINDOW_BYTES_MIN {
            state.base_delay = round_trip;
        }
    }

    /// The message timed out, or its connection broke. A window that is much larger than the message would need many
    /// timeouts to matter, so it is first cut to the message's size.
    pub fn lost(&self) {
        let mut state = self.window.state.lock();
        state.window_bytes = WINDOW_BYTES_MIN.max(state.window_bytes.min(self.bytes.max(WINDOW_BYTES_INITIAL)) / 2);
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.window.state.lock().in_flight_bytes -= self.bytes;
        self.window.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const BACKLOG: [usize; 1_024] = [1_024; 1_024];

    fn acquire<'a>(window: &'a SendWindow, sizes: &[usize]) -> Permit<'a> {
        window.acquire(sizes).now_or_never().expect("there is room")
    }

    /// Sends 50 messages over a link with this latency and bandwidth. Returns the size of the last.
    fn settle(window: &SendWindow, latency: Duration, bytes_per_s: usize) -> usize {
        let send = || {
            let permit = acquire(window, &BACKLOG);
            permit.answered(latency + Duration::from_secs_f64(permit.bytes as f64 / bytes_per_s as f64));
            permit.bytes
        };
        (0..50).fold(0, |_, _| send())
    }

    #[test]
    fn the_message_size_follows_the_bandwidth_whatever_the_latency() {
        let window = SendWindow::default();
        assert_eq!(settle(&window, Duration::from_millis(1), 100 << 20), 1 << 20);
        let slow = settle(&window, Duration::from_millis(1), 64 << 10);
        assert!((32 << 10..=160 << 10).contains(&slow), "{slow}");
        assert_eq!(settle(&window, Duration::from_secs(3), 100 << 20), 1 << 20);
    }

    #[test]
    fn message_fits_the_link_however_large_the_window_is() {
        let window = SendWindow::default();
        window.state.lock().window_bytes = WINDOW_BYTES_MAX;
        let permit = acquire(&window, &[1_000_000, 1_600_000, 250_000, 1_600_000]);
        assert_eq!(permit.count, 3);
    }

    #[test]
    fn a_lost_message_is_followed_by_a_smaller_one() {
        let window = SendWindow::default();
        settle(&window, Duration::ZERO, 100 << 20);
        acquire(&window, &BACKLOG).lost();
        assert_eq!(acquire(&window, &BACKLOG).bytes, 256 << 10);
    }

    #[test]
    fn an_item_larger_than_the_window_waits_for_an_idle_link_and_is_not_overtaken() {
        let (window, large) = (SendWindow::default(), [400 << 10, 1]);
        let first = acquire(&window, &[1]);
        let mut waiting = Box::pin(window.acquire(&large));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(window.acquire(&[1]).now_or_never().is_none());
        drop(first);
        assert_eq!(waiting.now_or_never().map(|permit| permit.count), Some(1));
    }
}
