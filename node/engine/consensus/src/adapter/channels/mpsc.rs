//! A bounded queue with many senders and one receiver.

use super::monitor::{Monitor, Waiters};
use openraft::{
    OptionalSend,
    async_runtime::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError},
};
use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

/// An empty queue with room for more messages frees it, so that an idle replica keeps no memory from a burst.
const IDLE_CAPACITY_MAX: usize = 16;

pub(crate) struct MpscChannel;

struct Queue<T> {
    messages: VecDeque<T>,
    messages_max: usize,
    /// Whether the receiver or the last sender has been dropped.
    is_closed: bool,
}

/// Closes the channel when it is dropped. All senders share one.
struct Half<T>(Arc<Monitor<Queue<T>>>);

pub(crate) struct Sender<T>(Arc<Half<T>>);
pub(crate) struct WeakSender<T>(Weak<Half<T>>);
pub(crate) struct Receiver<T>(Half<T>);

impl Mpsc for MpscChannel {
    type Sender<T: OptionalSend> = Sender<T>;
    type Receiver<T: OptionalSend> = Receiver<T>;
    type WeakSender<T: OptionalSend> = WeakSender<T>;

    fn channel<T: OptionalSend>(messages_max: usize) -> (Sender<T>, Receiver<T>) {
        let queue = Arc::new(Monitor::new(Queue { messages: VecDeque::new(), messages_max, is_closed: false }));
        (Sender(Arc::new(Half(queue.clone()))), Receiver(Half(queue)))
    }

    fn buffer_size_range() -> std::ops::RangeInclusive<usize> {
        1..=usize::MAX
    }
}

impl<T> Queue<T> {
    fn pop(&mut self, waiters: &mut Waiters) -> Result<T, TryRecvError> {
        if let Some(message) = self.messages.pop_front() {
            waiters.wake_all();
            return Ok(message);
        }
        if self.messages.capacity() > IDLE_CAPACITY_MAX {
            self.messages = VecDeque::new();
        }
        Err(if self.is_closed { TryRecvError::Disconnected } else { TryRecvError::Empty })
    }
}

impl<T: Send> MpscSender<MpscChannel, T> for Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + Send {
        let mut message = Some(message);
        self.0.0.wait(move |queue, waiters| {
            let message = message.take_if(|_| queue.is_closed || queue.messages.len() < queue.messages_max)?;
            if queue.is_closed {
                return Some(Err(SendError(message)));
            }
            queue.messages.push_back(message);
            waiters.wake_all();
            Some(Ok(()))
        })
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(Arc::downgrade(&self.0))
    }
}

impl<T: Send> MpscWeakSender<MpscChannel, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        self.0.upgrade().map(Sender)
    }
}

impl<T: Send> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        self.0.0.wait(|queue, waiters| match queue.pop(waiters) {
            Err(TryRecvError::Empty) => None,
            result => Some(result.ok()),
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.0.with(Queue::pop)
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Sender(self.0.clone())
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        WeakSender(self.0.clone())
    }
}

impl<T> Drop for Half<T> {
    fn drop(&mut self) {
        self.0.with(|queue, waiters| {
            queue.is_closed = true;
            waiters.wake_all();
        });
    }
}

impl<T> Drop for Receiver<T> {
    /// Drops the unread messages, whose callers wait for a reply. They may contain senders, so the lock is not held.
    fn drop(&mut self) {
        let unread = self.0.0.with(|queue, _| {
            queue.is_closed = true;
            std::mem::take(&mut queue.messages)
        });
        drop(unread);
    }
}
