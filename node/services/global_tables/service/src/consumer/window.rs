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
/// Maximum bytes of items in one message to another region, leaving space for the header. A batch of changes may need
/// several messages, because it can exceed its own size limit by two items of the maximum size.
const MESSAGE_BYTES_MAX: usize = REGION_BODY_BYTES_MAX / 4 * 3;
/// The congestion window grows while the queueing delay is below `DELAY_LOW`, and shrinks when it is above
/// `DELAY_HIGH`.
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

/// A permit to send one message. The message's bytes count as in flight until the permit is dropped.
pub(super) struct Permit<'a> {
    window: &'a SendWindow,
    /// The number of items in the message.
    pub count: usize,
    pub bytes: usize,
    /// Whether the congestion window delayed or shortened this message. Only then does a fast response justify a larger
    /// window.
    was_limited: bool,
}

impl SendWindow {
    /// Waits until the congestion window has space for at least the first item. `sizes` holds the items' sizes in
    /// bytes, in order. The returned permit covers one or more items from the start of that list. A permit for several
    /// items takes at most half the window, so that one unanswered message does not block all others.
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
    /// Adjusts the window after the message was acknowledged with the given round-trip time.
    pub fn on_ack(&self, round_trip: Duration) {
        let mut state = self.window.state.lock();
        state.base_delay = state.base_delay.min(round_trip);
        let delay = round_trip - state.base_delay;
        if delay < DELAY_LOW && self.was_limited {
            state.window_bytes = WINDOW_BYTES_MAX.min(state.window_bytes + self.bytes);
        } else if delay > DELAY_HIGH {
            state.window_bytes = WINDOW_BYTES_MIN.max(state.window_bytes / 2);
        }
        // The smallest congestion window causes no queueing, so this round trip is the network's base latency.
        if state.window_bytes == WINDOW_BYTES_MIN && self.bytes <= WINDOW_BYTES_MIN {
            state.base_delay = round_trip;
        }
    }

    /// Halves the send window after a timeout or a broken connection. If the window is much larger than the lost
    /// message, it is first reduced to the message's size. Otherwise it would take many timeouts before the window
    /// limits sending.
    pub fn on_loss(&self) {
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
        window.acquire(sizes).now_or_never().expect("the window should have free space")
    }

    /// Sends 50 messages over a simulated link with the given latency and bandwidth. Returns the size of the last
    /// message.
    fn converge(window: &SendWindow, latency: Duration, bytes_per_s: usize) -> usize {
        let send = || {
            let permit = acquire(window, &BACKLOG);
            permit.on_ack(latency + Duration::from_secs_f64(permit.bytes as f64 / bytes_per_s as f64));
            permit.bytes
        };
        (0..50).fold(0, |_, _| send())
    }

    #[test]
    fn replication_messages_shrink_on_low_bandwidth_but_not_on_high_latency() {
        let window = SendWindow::default();
        assert_eq!(converge(&window, Duration::from_millis(1), 100 << 20), 1 << 20);
        let slow = converge(&window, Duration::from_millis(1), 64 << 10);
        assert!((32 << 10..=160 << 10).contains(&slow), "{slow}");
        assert_eq!(converge(&window, Duration::from_secs(3), 100 << 20), 1 << 20);
    }

    #[test]
    fn message_size_limit_applies_even_with_the_largest_congestion_window() {
        let window = SendWindow::default();
        window.state.lock().window_bytes = WINDOW_BYTES_MAX;
        let permit = acquire(&window, &[1_000_000, 1_600_000, 250_000, 1_600_000]);
        assert_eq!(permit.count, 3);
    }

    #[test]
    fn message_loss_reduces_the_next_message_size() {
        let window = SendWindow::default();
        converge(&window, Duration::ZERO, 100 << 20);
        acquire(&window, &BACKLOG).on_loss();
        assert_eq!(acquire(&window, &BACKLOG).bytes, 256 << 10);
    }

    #[test]
    fn item_larger_than_congestion_window_is_sent_in_order_once_nothing_is_in_flight() {
        let (window, large) = (SendWindow::default(), [400 << 10, 1]);
        let first = acquire(&window, &[1]);
        let mut waiting = Box::pin(window.acquire(&large));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(window.acquire(&[1]).now_or_never().is_none());
        drop(first);
        assert_eq!(waiting.now_or_never().map(|permit| permit.count), Some(1));
    }
}
