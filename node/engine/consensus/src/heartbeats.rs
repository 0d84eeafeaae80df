//! Batches the heartbeats of all groups that go to the same node.
//!
//! A heartbeat is sent immediately unless a batch was just sent to that node, in which case it waits briefly for the
//! next batch. This adds no latency with few groups, and bounds the message rate per node with thousands of active
//! groups. The delay does not extend a lease, because a lease starts when openraft creates the heartbeat.

use crate::node::Node;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use stator_environment::{NetworkError, Service};
use stator_item::NodeId;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::oneshot;

/// Minimum interval between two heartbeat batches to the same node.
const BATCH_INTERVAL: Duration = Duration::from_millis(5);

/// Maximum number of heartbeats in one batch.
const BATCH_SIZE_MAX: usize = 1_024;

/// Maximum number of heartbeats queued for one node. This is more than all groups of a node send in one
/// [`BATCH_INTERVAL`].
const WAITING_MAX: usize = 65_536;

type Answer = Result<Bytes, NetworkError>;

struct Heartbeat {
    message: Bytes,
    answer: oneshot::Sender<Answer>,
}

#[derive(Default)]
struct HeartbeatQueue {
    waiting: Vec<Heartbeat>,
    next_at: Duration,
    /// Whether a task is currently draining this queue.
    is_sending: bool,
}

/// The queued heartbeats, by destination node.
#[derive(Default)]
pub(crate) struct HeartbeatQueues(Mutex<BTreeMap<NodeId, HeartbeatQueue>>);

/// Sends a heartbeat, possibly batched with others, and returns the response.
pub(crate) async fn send(node: &Arc<Node>, to: NodeId, message: Bytes) -> Answer {
    let (answer, receiver) = oneshot::channel();
    {
        let mut queues = node.heartbeats.0.lock();
        let queue = queues.entry(to).or_default();
        if queue.waiting.len() >= WAITING_MAX {
            return Err(NetworkError::Overloaded(to));
        }
        queue.waiting.push(Heartbeat { message, answer });
        if !std::mem::replace(&mut queue.is_sending, true) {
            node.spawn("raft heartbeats", drain_queue(Arc::downgrade(node), to));
        }
    }
    let closed = || NetworkError::Unreachable(to, "this node is shutting down".to_owned());
    receiver.await.unwrap_or_else(|_| Err(closed()))
}

/// Sends the heartbeats queued for a node in batches, until the queue is empty.
async fn drain_queue(node: Weak<Node>, to: NodeId) {
    while let Some(node) = node.upgrade() {
        let wait = {
            let mut queues = node.heartbeats.0.lock();
            let queue = queues.entry(to).or_default();
            let now = node.now();
            if queue.waiting.is_empty() {
                queue.is_sending = false;
                return;
            }
            if now >= queue.next_at {
                queue.next_at = now + BATCH_INTERVAL;
                let count = queue.waiting.len().min(BATCH_SIZE_MAX);
                let batch = queue.waiting.drain(..count).collect();
                let sender = node.clone();
                node.spawn("raft heartbeats", async move { deliver(&sender, to, batch).await });
            }
            queue.next_at - now
        };
        node.environment.sleep(wait).await;
    }
}

async fn deliver(node: &Node, to: NodeId, batch: Vec<Heartbeat>) {
    let messages: Vec<Bytes> = batch.iter().map(|heartbeat| heartbeat.message.clone()).collect();
    let deadline = Duration::from_millis(node.settings.heartbeat_ms);
    let answers = match node.call(to, Service::Raft, join(&messages), deadline).await {
        Ok(body) => split(body).filter(|answers| answers.len() == batch.len()).ok_or_else(|| {
            NetworkError::Refused(to, "the batch of responses does not match the batch of heartbeats".to_owned())
        }),
        Err(error) => Err(error),
    };
    match answers {
        Ok(answers) => {
            for (heartbeat, answer) in batch.into_iter().zip(answers) {
                let none = || NetworkError::Refused(to, "the replica did not answer".to_owned());
                // Sending the response fails only if the heartbeat's sender has stopped waiting for it.
                _ = heartbeat.answer.send(if answer.is_empty() { Err(none()) } else { Ok(answer) });
            }
        }
        Err(error) => batch.into_iter().for_each(|heartbeat| _ = heartbeat.answer.send(Err(error.clone()))),
    }
}

/// First byte of a batch of messages. A single message starts with its format version instead.
const BATCH_TAG: u8 = 0x81;

/// Encodes several messages, or their responses, as one batch. An empty element stands for a missing response.
pub(crate) fn join(messages: &[Bytes]) -> Bytes {
    let mut joined = BytesMut::with_capacity(1 + messages.iter().map(|message| 4 + message.len()).sum::<usize>());
    joined.put_u8(BATCH_TAG);
    for message in messages {
        // The cast is safe, because a heartbeat is only a few dozen bytes long.
        joined.put_u32_le(message.len() as u32);
        joined.put_slice(message);
    }
    joined.freeze()
}

/// Decodes a batch into its messages. Returns `None` if the input is a single message or is malformed.
pub(crate) fn split(mut joined: Bytes) -> Option<Vec<Bytes>> {
    if joined.try_get_u8() != Ok(BATCH_TAG) {
        return None;
    }
    let mut messages = Vec::new();
    while !joined.is_empty() {
        let bytes = joined.try_get_u32_le().ok()? as usize;
        if bytes > joined.len() || messages.len() == BATCH_SIZE_MAX {
            return None;
        }
        messages.push(joined.split_to(bytes));
    }
    Some(messages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_round_trips_and_other_input_is_rejected() {
        let messages = vec![Bytes::from_static(b"one"), Bytes::new(), Bytes::from_static(b"three")];
        let joined = join(&messages);
        assert_eq!(split(joined.clone()), Some(messages));
        assert_eq!(split(joined.slice(..joined.len() - 1)), None);
        assert_eq!(split(Bytes::from_static(b"\x01single")), None);
        assert_eq!(split(Bytes::new()), None);
    }
}
