//! Sends the messages of one round, and passes the responses back to their replicas.

use crate::{
    LogPosition, Member, batch,
    encoding::{VoteRecord, encode, entry_term},
    log_store::damaged,
    node::Node,
    raft::{Append, AppendKind, Message},
    replica::Replica,
    snapshot,
    wire::{Request, RequestBody, Response, encode_append},
};
use bytes::Bytes;
use stator_environment::{DiskError, NetworkError, Service};
use stator_format::decode;
use stator_item::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The appends of one round, by destination.
#[derive(Default)]
pub(crate) struct Outgoing {
    entries: BTreeMap<NodeId, Vec<Batch>>,
    /// Heartbeats have their own batches, because the response to entries waits for the receiver's disk.
    heartbeats: BTreeMap<NodeId, Vec<Batch>>,
}

/// Appends of different groups that share one message.
#[derive(Default)]
struct Batch {
    appends: Vec<(Arc<Replica>, Append)>,
    messages: Vec<Bytes>,
    bytes: usize,
}

impl Outgoing {
    /// Adds a message to a batch, or starts sending it if it cannot share one.
    pub(crate) fn add(&mut self, replica: &Arc<Replica>, message: Message) {
        let (node, replica) = (&replica.node, replica.clone());
        match message {
            Message::Request { to, vote, body } => node.spawn("raft request", request(replica, to, vote, body)),
            Message::Snapshot(snapshot) => node.spawn("raft snapshot", snapshot::send(replica, snapshot)),
            Message::Append(append) if append.kind == AppendKind::CatchUp || needs_disk(&replica, &append) => {
                node.spawn("raft catch-up", catch_up(replica, append));
            }
            Message::Append(mut append) => {
                let Some(message) = load(&replica, &mut append) else { return };
                let to = append.to.1;
                let joins_entries = append.kind == AppendKind::Entries
                    || append.kind == AppendKind::CommitNotice && self.entries.contains_key(&to);
                let batches = if joins_entries { &mut self.entries } else { &mut self.heartbeats };
                let batches = batches.entry(to).or_default();
                let fits = |batch: &mut Batch| {
                    batch.messages.len() < batch::MESSAGES_MAX
                        && batch.bytes + message.len() <= node.settings.append_bytes_max
                };
                let mut batch = batches.pop_if(fits).unwrap_or_default();
                batch.push(replica, append, message);
                batches.push(batch);
            }
        }
    }

    pub(crate) fn send(self, node: &Arc<Node>) {
        for (to, batches) in self.entries {
            for batch in batches {
                node.metrics.append_batches.inc();
                let timeout = node.settings.append_timeout(batch.bytes);
                node.spawn("raft appends", batch.deliver(node.clone(), to, timeout));
            }
        }
        let timeout = Duration::from_millis(node.settings.heartbeat_ms);
        for (to, batches) in self.heartbeats {
            for batch in batches {
                node.spawn("raft heartbeats", batch.deliver(node.clone(), to, timeout));
            }
        }
    }
}

impl Batch {
    fn push(&mut self, replica: Arc<Replica>, append: Append, message: Bytes) {
        self.bytes += message.len();
        self.appends.push((replica, append));
        self.messages.push(message);
    }

    async fn deliver(self, node: Arc<Node>, to: NodeId, timeout: Duration) {
        let Batch { appends, mut messages, .. } = self;
        let is_single = appends.len() == 1;
        let message = messages.pop_if(|_| is_single).unwrap_or_else(|| batch::join(&messages));
        drop(messages);
        let responses = match node.call(to, Service::Raft, message, timeout).await {
            Ok(response) if is_single => vec![response],
            Ok(joined) => batch::split(joined).filter(|responses| responses.len() == appends.len()).unwrap_or_default(),
            Err(_) => Vec::new(),
        };
        for (index, (replica, append)) in appends.iter().enumerate() {
            let response: Option<Response> = responses.get(index).and_then(|response| decode(response).ok());
            if let Some(Response::HigherVote(vote)) = response {
                replica.update(|raft, now| raft.observe(vote, now));
            }
            _ = replica.lead(|leading, now| leading.on_append_response(append, response.as_ref(), now));
        }
    }
}

/// Returns whether the append's entries, or the position before them, have to be read from the disk.
fn needs_disk(replica: &Replica, Append { previous, indexes, .. }: &Append) -> bool {
    previous.is_none() && indexes.start > 0
        || !indexes.is_empty() && !replica.node.log.is_cached(replica.id, indexes.start)
}

/// Sends one append on its own.
async fn catch_up(replica: Arc<Replica>, mut append: Append) {
    let (node, to, may_block) = (replica.node.clone(), append.to.1, needs_disk(&replica, &append));
    let load_batch = move || {
        let (message, mut batch) = (load(&replica, &mut append)?, Batch::default());
        batch.push(replica, append, message);
        Some(batch)
    };
    let batch = if may_block { node.environment.blocking(load_batch).await.flatten() } else { load_batch() };
    if let Some(batch) = batch {
        let timeout = node.settings.append_timeout(batch.bytes);
        batch.deliver(node, to, timeout).await;
    }
}

/// Returns the encoded message of an append. If its entries are no longer available, reports it as failed instead.
fn load(replica: &Arc<Replica>, append: &mut Append) -> Option<Bytes> {
    let entries = if append.kind.is_heartbeat() { Ok(Some(Vec::new())) } else { read_entries(replica, append) };
    // Check the vote after the read. Only a follower's log is truncated, so the entries are from this leader's log.
    let instance = replica.read(|raft| (raft.vote() == append.vote).then(|| raft.instance())).flatten()?;
    let Some(entries) = entries.map_err(|error| replica.fail_instance(instance, error.to_string())).ok()? else {
        _ = replica.lead(|leading, now| leading.on_append_response(append, None, now));
        return None;
    };
    if !entries.is_empty() {
        replica.node.metrics.appends.inc();
    }
    // The cast is safe, because `append_bytes_max` bounds the number of entries.
    let (previous, committed, entries_count) = (append.previous, append.committed, entries.len() as u32);
    let body = RequestBody::Append { previous, committed, entries_count };
    Some(encode_append(&Request { to: append.to.0.0, vote: append.vote, body }, &entries))
}

/// Reads the encoded entries of an append, and sets its positions. Returns `None` if they have just been purged.
fn read_entries(replica: &Replica, append: &mut Append) -> Result<Option<Vec<Bytes>>, DiskError> {
    let (log, start) = (replica.log(), append.indexes.start);
    if append.previous.is_none() {
        append.previous = start.checked_sub(1).map(|index| log.position_at(index)).transpose()?.flatten();
    }
    let entries = log.read_encoded(start, append.indexes.end)?;
    append.last = match entries.last() {
        Some(last) => {
            Some(LogPosition { term: entry_term(last).map_err(damaged)?, index: start + entries.len() as u64 - 1 })
        }
        None => append.previous,
    };
    let is_complete = append.previous.is_some() == (start > 0) && entries.is_empty() == append.indexes.is_empty();
    Ok(is_complete.then_some(entries))
}

/// Sends a request other than an append. Lost requests are not retried, because a timer repeats the attempt.
async fn request(replica: Arc<Replica>, (to, to_node): Member, vote: VoteRecord, body: RequestBody) {
    let (node, sent_at) = (&replica.node, replica.node.now());
    let (is_probe, is_pre_vote) =
        (matches!(body, RequestBody::Inquire { .. }), matches!(body, RequestBody::PreVote { .. }));
    let settings = &node.settings;
    let timeout = if is_probe { Duration::from_millis(settings.heartbeat_ms) } else { settings.message_timeout() };
    match node.call(to_node, Service::Raft, encode(&Request { to: to.0, vote, body }), timeout).await {
        Ok(_) | Err(NetworkError::Refused(..)) if is_probe => {
            _ = replica.lead(|leading, now| leading.on_probe_response(to.0, vote, sent_at, now));
        }
        Ok(response) => {
            if let Ok(Response::Voted { vote: theirs, granted, .. }) = decode(&response) {
                replica.update(|raft, now| raft.on_vote_response(to.0, (vote, is_pre_vote), (theirs, granted), now));
            }
        }
        Err(_) => {}
    }
}
