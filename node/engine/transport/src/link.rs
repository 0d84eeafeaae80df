//! The client side of a link, which is one stream to another node. A closed link is never reopened. A new link replaces
//! it.
//!
//! No request is sent before both sides are authenticated. A call ends at its deadline at the latest, and immediately
//! if the link closes.

use crate::{
    dial::dial,
    hello::Caller,
    lane::{CONNECT_TIMEOUT, Lane},
    network::{LocalNode, Message},
    pending::{Failure, LinkEnd, PendingCalls, RegisterError},
    processes::Session,
    queue::{Batches, PushError, Queue, QueueBounds, QueuedFrame, queue},
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, future, stream};
use prometheus_client::metrics::gauge::Gauge;
use stator_environment::NetworkError;
use stator_item::NodeId;
use stator_proto::link::{Batch, Frame, frame::Kind, link_client::LinkClient};
use std::{pin::pin, sync::Arc};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

/// Bodies below this size are always copied, because a copy costs less than keeping even the smallest receive buffer
/// alive.
const SMALL_BODY_BYTES: usize = 4 << 10;

pub(crate) struct Link {
    queue: Queue,
    pending: Arc<PendingCalls>,
    stop: CancellationToken,
}

impl Link {
    /// Starts opening a link in the background. Calls may be made immediately, and are queued until the link is
    /// established.
    pub fn start(local: &Arc<LocalNode>, to: NodeId, address: &str, lane: Lane) -> Link {
        let limits = &local.limits;
        let bounds = QueueBounds {
            frames_max: limits.calls_max,
            bytes_max: limits.queue_bytes_max,
            batch_bytes_max: limits.batch_bytes_max,
        };
        let clock = local.environment.clock.clone();
        let (queue, batches) = queue(bounds, lane, clock, local.metrics.lane(lane).clone());
        let pending = Arc::new(PendingCalls::default());
        let stop = local.stop.child_token();
        let run = LinkTask {
            local: local.clone(),
            to,
            lane,
            address: address.to_owned(),
            pending: pending.clone(),
            stop: stop.clone(),
        };
        local.environment.tasks.spawn("link", Box::pin(run.run(batches)));
        Link { queue, pending, stop }
    }

    /// Returns why and when the link closed, or `None` if it has not closed.
    pub fn ended(&self) -> Option<LinkEnd> {
        self.pending.ended()
    }

    /// Closes the link, which fails all its pending calls.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Sends a message and waits for the answer.
    pub async fn call(&self, local: &LocalNode, message: Message) -> Result<Bytes, NetworkError> {
        let Message { to, service, body, deadline } = message;
        let metrics = local.metrics.lane(Lane::of(service));
        let started_at = local.environment.clock.elapsed();
        let (call, answer) = match self.pending.register(local.limits.calls_max) {
            Ok(entered) => entered,
            Err(RegisterError::Ended(end)) => return Err(NetworkError::NotSent(to, end.reason)),
            Err(RegisterError::Full) => {
                metrics.overloads.inc();
                return Err(NetworkError::Overloaded(to));
            }
        };
        metrics.calls.inc();
        let mut guard = CallGuard { pending: &self.pending, calls: &metrics.calls, call, is_completed: false };
        // `deadline_ms` is set to the remaining time when the frame is sent.
        let frame = Frame { call, kind: Kind::Request as i32, service: service as u32, deadline_ms: 0, body };
        let queued = self.queue.try_push(QueuedFrame { frame, due: Some(started_at + deadline) });
        // Even if the send queue is closed, wait for the call's result: the queue closes just before pending calls are
        // failed with the actual reason.
        match queued {
            Err(PushError::Full) => {
                metrics.overloads.inc();
                Err(NetworkError::Overloaded(to))
            }
            Ok(()) | Err(PushError::Closed) => match local.environment.timeout(deadline, answer).await {
                Some(result) => {
                    guard.is_completed = true;
                    metrics.call_seconds.observe((local.environment.clock.elapsed() - started_at).as_secs_f64());
                    match result {
                        Ok(Ok(body)) => Ok(body),
                        Ok(Err(Failure::Refused(reason))) => Err(NetworkError::Refused(to, reason)),
                        Ok(Err(Failure::Lost(reason))) => Err(NetworkError::Unreachable(to, reason)),
                        Ok(Err(Failure::NotSent(reason))) => Err(NetworkError::NotSent(to, reason)),
                        Err(_) => Err(NetworkError::Unreachable(to, "the link was dropped".to_owned())),
                    }
                }
                None => {
                    metrics.timeouts.inc();
                    Err(NetworkError::TimedOut(to))
                }
            },
        }
    }
}

/// Guard for a pending call. Dropping it unregisters the call, however the caller stopped waiting.
struct CallGuard<'a> {
    pending: &'a PendingCalls,
    calls: &'a Gauge,
    call: u64,
    is_completed: bool,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.calls.dec();
        if !self.is_completed {
            self.pending.cancel(self.call);
        }
    }
}

/// The background task that opens a link and receives its responses.
struct LinkTask {
    local: Arc<LocalNode>,
    to: NodeId,
    lane: Lane,
    address: String,
    pending: Arc<PendingCalls>,
    stop: CancellationToken,
}

impl LinkTask {
    async fn run(self, batches: Batches) {
        let clock = self.local.environment.clock.clone();
        let opened = tokio::select! {
            biased;
            () = self.stop.cancelled() => Err("the link was closed by this node".to_owned()),
            opened = self.local.environment.timeout(CONNECT_TIMEOUT, self.open(batches)) =>
                opened.unwrap_or_else(|| Err("the connection attempt timed out".to_owned())),
        };
        let (reason, uptime) = match opened {
            Ok((incoming, session)) => {
                let since = clock.elapsed();
                self.local.metrics.lane(self.lane).connects.inc();
                tracing::debug!(node = %self.to, lane = self.lane.name(), "connected");
                let reason = self.receive(incoming, session).await;
                (reason, Some(clock.elapsed() - since))
            }
            Err(reason) => (reason, None),
        };
        self.local.metrics.lane(self.lane).disconnects.inc();
        tracing::debug!(node = %self.to, lane = self.lane.name(), reason, "link ended");
        self.pending.end(LinkEnd { reason, at: clock.elapsed(), uptime });
    }

    /// Connects, performs the handshake in both directions, and starts sending the queued batches.
    async fn open(&self, batches: Batches) -> Result<(Streaming<Batch>, Session), String> {
        let target = self.local.tls_target(self.to)?;
        let channel = dial(target, &self.address).await.map_err(|error| error_chain(&error))?;
        let hello = self.local.handshake().hello(self.to, self.lane);
        let (open_gate, gate) = oneshot::channel::<Batches>();
        let hello = Batch { hello: Some(hello), ..Batch::default() };
        let behind_gate = gate.map(|batches| stream::iter(batches.ok()).flatten()).flatten_stream();
        let local = self.local.clone();
        let outgoing = stream::once(future::ready(hello)).chain(behind_gate.map(move |batch| local.stamp(batch)));

        let mut client = LinkClient::new(channel).max_decoding_message_size(self.local.limits.message_bytes_max());
        let mut incoming = client.open(outgoing).await.map_err(|status| self.handle_status(status))?.into_inner();
        let first = incoming.message().await.map_err(|status| self.handle_status(status))?;
        let theirs = first.and_then(|batch| batch.hello).ok_or("the node did not send a hello message")?;
        if theirs.node_id != self.to.0 {
            return Err(format!("a different node (node {}) is listening at {}", theirs.node_id, self.address));
        }
        let session = self.local.trust(&theirs, &Caller::Dialed).map_err(|error| error.to_string())?;
        open_gate.send(batches).map_err(|_| "the stream closed during the handshake".to_owned())?;
        Ok((incoming, session))
    }

    /// Delivers responses to their callers until the link closes. Returns the reason why it closed.
    async fn receive(&self, mut incoming: Streaming<Batch>, session: Session) -> String {
        let metrics = self.local.metrics.lane(self.lane);
        let mut stopped = pin!(self.stop.cancelled());
        let mut revoked = pin!(session.revoked.cancelled());
        loop {
            let received = tokio::select! {
                biased;
                () = &mut stopped => return "the link was closed by this node".to_owned(),
                () = &mut revoked => return "the node has restarted or was removed".to_owned(),
                received = incoming.message() => received,
            };
            match received {
                Ok(Some(mut batch)) => {
                    session.record_batch(batch.generation, self.local.environment.clock.elapsed());
                    let bytes = detach_small_bodies(&mut batch.frames);
                    metrics.received_bytes.inc_by(bytes as u64);
                    metrics.received_frames.inc_by(batch.frames.len() as u64);
                    self.pending.complete(batch.frames);
                }
                Ok(None) => return "the remote node closed the link".to_owned(),
                Err(status) => return self.handle_status(status),
            }
        }
    }

    /// Returns the text of the peer's error status. Also records the status if it means that this node must stop.
    fn handle_status(&self, status: Status) -> String {
        self.local.record_refusal(&status);
        error_chain(&status)
    }
}

/// Copies small bodies, and bodies that are a small part of their batch, out of the receive buffer. Otherwise one
/// retained body would keep the whole buffer alive. Returns the total size of the bodies in bytes.
pub(crate) fn detach_small_bodies(frames: &mut [Frame]) -> usize {
    let bytes: usize = frames.iter().map(|frame| frame.body.len()).sum();
    for frame in frames {
        if frame.body.len() < (bytes / 4).max(SMALL_BODY_BYTES) {
            frame.body = Bytes::copy_from_slice(&frame.body);
        }
    }
    bytes
}

/// Formats an error and its causes as one line.
pub(crate) fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = match error.downcast_ref::<Status>() {
        Some(status) => status.message().to_owned(),
        None => error.to_string(),
    };
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}
