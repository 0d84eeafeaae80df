//! Sends the appends of one round, and passes the responses back to their leaders.

use crate::{
    adapter::Entry,
    batch,
    driver::Event,
    node::Node,
    replica::Replica,
    wire::{Request, RequestBody, Response, encode_append},
};
use bytes::Bytes;
use stator_environment::Service;
use stator_format::decode;
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::oneshot;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum AppendKind {
    /// Shares a message with the entries of other groups.
    Entries,
    /// Shares a message only with other heartbeats, because the response to entries waits for the receiver's disk.
    Heartbeat,
    /// A probe or a retry. It is sent alone, because the follower may be slow to accept it.
    CatchUp,
}

/// One group's part of a message.
pub(crate) struct Part {
    pub(crate) to: NodeId,
    pub(crate) receiver: u64,
    pub(crate) kind: AppendKind,
    pub(crate) message: Bytes,
    /// The size of the group's earlier appends that are in flight to the receiver.
    pub(crate) bytes_ahead: usize,
    /// Is dropped if the append fails. A commit notice has none.
    pub(crate) reply: Option<oneshot::Sender<Response>>,
}

/// Sends an append with the next round, behind `bytes_ahead` bytes of earlier ones. Returns `None` if it was not sent,
/// was refused or has timed out.
pub(crate) async fn append(
    replica: &Replica,
    to: NodeId,
    (kind, bytes_ahead): (AppendKind, usize),
    header: Request,
    entries: Vec<Entry>,
) -> Option<Response> {
    let RequestBody::Append { no_vote_ms, .. } = header.body else { return None };
    if replica.check_quorum.has_failed(header.vote.term) {
        return None;
    }
    let (node, sent_at, (reply, response)) = (&replica.node, replica.node.now(), oneshot::channel());
    node.metrics.appends.inc_by(u64::from(!entries.is_empty()));
    let message = encode_append(&header, &entries);
    drop(entries);
    node.notify_driver(Event::Append(Part { to, receiver: header.to, kind, message, bytes_ahead, reply: Some(reply) }));
    let response = response.await.ok()?;
    if matches!(response, Response::Appended | Response::Conflict { .. }) {
        replica.leases.record_acknowledgement(sent_at, Duration::from_millis(no_vote_ms));
    }
    Some(response)
}

/// The messages of one round.
#[derive(Default)]
pub(crate) struct Outgoing(BTreeMap<(AppendKind, NodeId), Vec<Batch>>);

/// Appends of different groups that share one message.
#[derive(Default)]
struct Batch {
    messages: Vec<Bytes>,
    replies: Vec<Option<oneshot::Sender<Response>>>,
    bytes: usize,
    bytes_ahead: usize,
}

impl Outgoing {
    pub(crate) fn add(&mut self, Part { to, kind, message, bytes_ahead, reply, .. }: Part, bytes_max: usize) {
        let batches = self.0.entry((kind, to)).or_default();
        let count_max = if kind == AppendKind::CatchUp { 1 } else { batch::MESSAGES_MAX };
        let fits = |batch: &mut Batch| batch.messages.len() < count_max && batch.bytes + message.len() <= bytes_max;
        let mut batch = batches.pop_if(fits).unwrap_or_default();
        batch.bytes += message.len();
        batch.bytes_ahead = batch.bytes_ahead.max(bytes_ahead);
        batch.messages.push(message);
        batch.replies.push(reply);
        batches.push(batch);
    }

    pub(crate) fn has_entries(&self) -> bool {
        self.0.keys().any(|(kind, _)| *kind == AppendKind::Entries)
    }

    pub(crate) fn has_entries_for(&self, to: NodeId) -> bool {
        self.0.contains_key(&(AppendKind::Entries, to))
    }

    pub(crate) fn send(self, node: &Arc<Node>) {
        for ((kind, to), batches) in self.0 {
            for batch in batches {
                node.metrics.append_batches.inc_by(u64::from(kind == AppendKind::Entries));
                let timeout = match kind {
                    AppendKind::Heartbeat => node.timing().heartbeat_timeout(),
                    AppendKind::Entries | AppendKind::CatchUp => {
                        node.timing().append_timeout(batch.bytes_ahead + batch.bytes)
                    }
                };
                // Commit notices stay with the entries, whose packets they can share.
                let has_heartbeats = kind == AppendKind::Heartbeat && batch.replies.iter().any(Option::is_some);
                let service = if has_heartbeats { Service::RaftHeartbeats } else { Service::Raft };
                node.spawn("raft appends", batch.deliver(node.clone(), to, service, timeout));
            }
        }
    }
}

impl Batch {
    async fn deliver(self, node: Arc<Node>, to: NodeId, service: Service, timeout: Duration) {
        let Batch { mut messages, replies, .. } = self;
        let is_single = replies.len() == 1;
        let message = messages.pop_if(|_| is_single).unwrap_or_else(|| batch::join(&messages));
        drop(messages);
        let responses = match node.call(to, service, message, timeout).await {
            Ok(response) if is_single => vec![response],
            Ok(joined) => batch::split(joined).filter(|responses| responses.len() == replies.len()).unwrap_or_default(),
            Err(_) => Vec::new(),
        };
        for (reply, response) in replies.into_iter().zip(responses) {
            if let (Some(reply), Ok(response)) = (reply, decode(&response)) {
                // A send fails only if the leader has stopped.
                _ = reply.send(response);
            }
        }
    }
}
