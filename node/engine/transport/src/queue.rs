//! The send queue of one link.
//!
//! The queue is bounded in frames and bytes, and preserves order. All queued frames are sent as one batch, up to the
//! maximum batch size. A request whose deadline passes in the queue is not sent.
//!
//! Each batch has a fixed cost of two flushes, two system calls and four task wakeups. So the queue of forwarded
//! commands yields once before it builds a batch, which lets other ready tasks add frames. The other lanes send at
//! once, because their senders already combine messages.

use crate::{lane::Lane, metrics::LaneMetrics};
use futures::Stream;
use stator_environment::Clock;
use stator_proto::link::{Batch, Frame};
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::sync::mpsc;

/// Approximate size of a frame in bytes, excluding its body.
const FRAME_OVERHEAD_BYTES: usize = 32;

/// A queued frame. For a request, `due` is its deadline on the monotonic clock.
pub(crate) struct QueuedFrame {
    pub frame: Frame,
    pub due: Option<Duration>,
}

/// The reason why a frame could not be queued.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PushError {
    Full,
    Closed,
}

/// The producer side of a link's send queue.
#[derive(Clone)]
pub(crate) struct Queue {
    sender: mpsc::Sender<QueuedFrame>,
    bytes: Arc<AtomicUsize>,
    bytes_max: usize,
}

/// The consumer side of a link's send queue: a stream of batches.
pub(crate) struct Batches {
    receiver: mpsc::Receiver<QueuedFrame>,
    bytes: Arc<AtomicUsize>,
    batch_bytes_max: usize,
    lane: Lane,
    clock: Arc<dyn Clock>,
    metrics: LaneMetrics,
    /// Whether the stream has already yielded to other tasks, to let them add frames to the next batch.
    has_yielded: bool,
}

/// The size limits of a send queue.
pub(crate) struct QueueBounds {
    pub frames_max: usize,
    pub bytes_max: usize,
    pub batch_bytes_max: usize,
}

/// Creates a send queue, and returns its producer and consumer sides.
pub(crate) fn queue(bounds: QueueBounds, lane: Lane, clock: Arc<dyn Clock>, metrics: LaneMetrics) -> (Queue, Batches) {
    let (sender, receiver) = mpsc::channel(bounds.frames_max.max(1));
    let bytes = Arc::new(AtomicUsize::new(0));
    let queue = Queue { sender, bytes: bytes.clone(), bytes_max: bounds.bytes_max };
    (
        queue,
        Batches { receiver, bytes, batch_bytes_max: bounds.batch_bytes_max, lane, clock, metrics, has_yielded: false },
    )
}

impl Queue {
    /// Queues a frame, or fails immediately if the queue is full or closed.
    pub fn try_push(&self, queued: QueuedFrame) -> Result<(), PushError> {
        let length = queued.frame.body.len();
        let before = self.bytes.fetch_add(length, Ordering::Relaxed);
        // An empty queue accepts a body above the byte limit, which otherwise could never be sent.
        let outcome = if before > 0 && before + length > self.bytes_max {
            Err(PushError::Full)
        } else {
            self.sender.try_send(queued).map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => PushError::Full,
                mpsc::error::TrySendError::Closed(_) => PushError::Closed,
            })
        };
        if outcome.is_err() {
            self.bytes.fetch_sub(length, Ordering::Relaxed);
        }
        outcome
    }

    /// Waits for free space and queues a frame. Drops the frame if the link has closed.
    pub async fn push(&self, frame: Frame) {
        let length = frame.body.len();
        self.bytes.fetch_add(length, Ordering::Relaxed);
        if self.sender.send(QueuedFrame { frame, due: None }).await.is_err() {
            self.bytes.fetch_sub(length, Ordering::Relaxed);
        }
    }
}

impl Batches {
    /// Writes the time left until its deadline into the frame, and returns the frame. Returns `None` if the deadline
    /// has passed.
    fn stamp(&self, queued: QueuedFrame, now: Duration) -> Option<Frame> {
        let mut frame = queued.frame;
        if let Some(due) = queued.due {
            let left = due.saturating_sub(now);
            if left.is_zero() {
                return None;
            }
            // Round the remaining time up, because zero would mean that the deadline has passed.
            frame.deadline_ms = left.as_micros().div_ceil(1000) as u64;
        }
        Some(frame)
    }
}

impl Stream for Batches {
    type Item = Batch;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Batch>> {
        if self.lane == Lane::Forward && !self.has_yielded && !self.receiver.is_empty() {
            self.has_yielded = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.has_yielded = false;
        let (mut frames, mut batch_bytes, mut body_bytes) = (Vec::new(), 0, 0);
        let mut now = None;
        while batch_bytes < self.batch_bytes_max {
            let queued = match self.receiver.poll_recv(context) {
                Poll::Ready(Some(queued)) => queued,
                _ if !frames.is_empty() => break,
                none => {
                    ready!(none);
                    return Poll::Ready(None);
                }
            };
            let length = queued.frame.body.len();
            self.bytes.fetch_sub(length, Ordering::Relaxed);
            let now = *now.get_or_insert_with(|| self.clock.elapsed());
            if let Some(frame) = self.stamp(queued, now) {
                frames.push(frame);
                body_bytes += length;
                batch_bytes += length + FRAME_OVERHEAD_BYTES;
            }
        }
        self.metrics.sent_batches.inc();
        self.metrics.sent_frames.inc_by(frames.len() as u64);
        self.metrics.sent_bytes.inc_by(body_bytes as u64);
        Poll::Ready(Some(Batch { frames, ..Batch::default() }))
    }
}
