//! The server side of a link. It authenticates the caller, passes each request to its handler, and sends the responses
//! back.
//!
//! Guarantees:
//!
//! - No message from an unauthenticated node reaches a handler.
//! - A request whose deadline has passed is not started.
//! - At most `handlers_max` handlers run per link. Further requests wait at the caller.
//! - A started handler runs to completion, even if the link closes.
//! - A handler that waits or panics does not affect the other requests of its batch.

use crate::{
    hello::{Caller, HandshakeError, PROBE_LANE},
    join::{Admission, unauthenticated_address},
    lane::{CONNECT_TIMEOUT, Lane, service_from_number},
    link::detach_small_bodies,
    network::LocalNode,
    probe::IN_USE,
    processes::Session,
    queue::{Queue, QueueBounds, queue},
    shared::SHARED_PREFIX,
};
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, future, stream};
use stator_environment::Service;
use stator_item::NodeId;
use stator_proto::link::{Batch, Frame, frame::Kind, link_server};
use std::{
    mem,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Response, Status, Streaming};

/// Maximum number of requests that share a task. It is small, so that a large batch still uses several threads.
const SHARED_TASK_REQUESTS_MAX: usize = 8;
/// A larger request gets its own task, because decoding it would delay the others.
const SHARED_TASK_BODY_BYTES_MAX: usize = 16 << 10;

/// Implements the gRPC `Link` service, which serves calls from other nodes of the cluster.
pub(crate) struct LinkService {
    pub local: Arc<LocalNode>,
    pub admission: Arc<dyn Admission>,
}

#[tonic::async_trait]
impl link_server::Link for LinkService {
    type OpenStream = Pin<Box<dyn Stream<Item = Result<Batch, Status>> + Send>>;

    async fn open(&self, request: Request<Streaming<Batch>>) -> Result<Response<Self::OpenStream>, Status> {
        let local = &self.local;
        let caller = request.extensions().get::<Caller>().cloned().unwrap_or(Caller::Unauthenticated(None));
        let may_be_shared = matches!(caller, Caller::Region(..)) && !local.shared.read().is_empty();
        if !matches!(caller, Caller::ClusterNode(..)) && !may_be_shared {
            if matches!(caller, Caller::Region(..)) {
                return Err(not_in_shared_cluster());
            }
            // Reject the caller before reading any of its messages.
            local.metrics.refused_peers.inc();
            let reason = "the caller must present a certificate of this cluster";
            self.admission.on_refused(reason, unauthenticated_address(&request));
            return Err(Status::permission_denied(reason));
        }
        let mut incoming = request.into_inner();
        let first = local.environment.timeout(CONNECT_TIMEOUT, incoming.message()).await;
        let first = first
            .ok_or_else(|| Status::deadline_exceeded("timed out waiting for the connecting node's handshake"))??;
        let hello = first.and_then(|batch| batch.hello);
        let hello = hello
            .ok_or_else(|| Status::failed_precondition("the connecting node did not start with a handshake message"))?;
        let local = &match local.shared_member(&hello.cluster_id, &caller) {
            Some(member) => member,
            // The node's member of a shared cluster may not have started yet, which is no reason for a warning.
            None if may_be_shared || hello.cluster_id.starts_with(SHARED_PREFIX) => return Err(not_in_shared_cluster()),
            None => local.clone(),
        };
        if hello.lane == PROBE_LANE {
            let answer = self.answer_probe(local, &hello, &caller)?;
            return Ok(Response::new(Box::pin(stream::iter([Ok(answer)]))));
        }
        if local.links_are_suspended.load(Ordering::SeqCst) {
            return Err(Status::unavailable("the node is starting"));
        }
        let lane = Lane::from_number(hello.lane).ok_or_else(|| {
            Status::failed_precondition(
                "the connecting node asked for an unknown connection type: check that the nodes run compatible \
                 releases",
            )
        })?;
        let session = local.trust(&hello, &caller).map_err(|error| self.refuse(&hello.cluster_id, error))?;
        local.learn_address(&hello);

        let from = NodeId(hello.node_id);
        let handlers_max = local.limits.handlers_max_of(lane);
        let bounds = QueueBounds {
            frames_max: handlers_max,
            bytes_max: usize::MAX,
            batch_bytes_max: local.limits.batch_bytes_max,
        };
        let clock = local.environment.clock.clone();
        let (answers, batches) = queue(bounds, lane, clock, local.metrics.lane(lane).clone());
        let permits = Arc::new(Semaphore::new(handlers_max));
        let receive = ReceiveTask { local: local.clone(), from, lane, answers, permits, session };
        local.environment.tasks.spawn("answer link", Box::pin(receive.run(incoming)));

        let own = local.handshake().hello(from, lane);
        let own = Batch { hello: Some(own), ..Batch::default() };
        let local = local.clone();
        let batches = batches.map(move |batch| local.stamp(batch));
        Ok(Response::new(Box::pin(stream::once(future::ready(own)).chain(batches).map(Ok))))
    }
}

fn not_in_shared_cluster() -> Status {
    Status::permission_denied(
        "a node of a linked region may call only the cross-region API, and the shared clusters that run on this node",
    )
}

impl LinkService {
    fn answer_probe(
        &self,
        local: &LocalNode,
        hello: &stator_proto::link::Hello,
        caller: &Caller,
    ) -> Result<Batch, Status> {
        // `--join` may name the node itself, as when all nodes share one configuration.
        if hello.process_id == local.identity.process {
            return Err(Status::failed_precondition(
                "the node connected to its own address: --join must also name another node",
            ));
        }
        let verified = !local.links_are_suspended.load(Ordering::SeqCst);
        local.would_trust(hello, caller).map_err(|error| match error {
            // Two processes use this node's id. This process is still starting, and it may be the one whose data
            // directory is a copy. So it must not block the other process.
            HandshakeError::InUse(node) if node == local.identity.node && !verified => {
                Status::unavailable("the node is starting")
            }
            error => self.refuse(&hello.cluster_id, error),
        })?;
        let (hello, peer_addresses) = (Some(local.handshake().probe()), local.addresses.addresses());
        Ok(Batch { hello, peer_addresses, verified, ..Batch::default() })
    }

    /// Converts a handshake error into a gRPC status. The codes for [`HandshakeError::Stale`] and
    /// [`HandshakeError::Removed`] mean that the calling node must stop.
    fn refuse(&self, cluster: &str, error: HandshakeError) -> Status {
        let text = error.to_string();
        // Do not report `InUse` (another process is connected as the same node), which is normal for a moment after a
        // machine has lost power. The calling node logs it.
        if !matches!(error, HandshakeError::InUse(_)) {
            self.local.metrics.refused_peers.inc();
            tracing::warn!(cluster, "a node was refused: {error}");
            self.admission.on_refused(&text, None);
        }
        match error {
            HandshakeError::Unauthenticated(_) => Status::permission_denied(text),
            HandshakeError::Mismatch(_) => Status::failed_precondition(text),
            HandshakeError::InUse(_) => Status::new(IN_USE, text),
            HandshakeError::Stale { .. } => Status::already_exists(text),
            HandshakeError::Removed(_) => Status::not_found(text),
        }
    }
}

/// The task that reads the incoming requests of one link.
struct ReceiveTask {
    local: Arc<LocalNode>,
    from: NodeId,
    lane: Lane,
    answers: Queue,
    permits: Arc<Semaphore>,
    session: Session,
}

impl ReceiveTask {
    async fn run(self, mut incoming: Streaming<Batch>) {
        let mut closed = pin!(async {
            tokio::select! {
                biased;
                () = self.session.revoked.cancelled() => {}
                () = self.local.stop.cancelled() => {}
            }
        });
        let metrics = self.local.metrics.lane(self.lane);
        loop {
            let received = tokio::select! {
                biased;
                () = &mut closed => return,
                received = incoming.message() => received,
            };
            // Stop reading when the caller closes the link for any reason. Requests already received are still handled,
            // even if their responses cannot be delivered.
            let Ok(Some(mut batch)) = received else { return };
            let arrived = self.local.environment.clock.elapsed();
            self.session.record_batch(batch.generation, arrived);
            let bytes = detach_small_bodies(&mut batch.frames);
            metrics.received_bytes.inc_by(bytes as u64);
            metrics.received_frames.inc_by(batch.frames.len() as u64);
            let mut sharing = Vec::new();
            for frame in batch.frames {
                let permit = if let Ok(permit) = self.permits.clone().try_acquire_owned() {
                    permit
                } else {
                    // Start the collected requests before waiting, because they may hold all the permits.
                    self.spawn_handlers(mem::take(&mut sharing));
                    tokio::select! {
                        biased;
                        () = &mut closed => return,
                        permit = self.permits.clone().acquire_owned() => permit.expect("the semaphore is never closed"),
                    }
                };
                let request = AdmittedRequest { frame, arrived, permit };
                if request.may_share_task() {
                    sharing.push(request);
                } else {
                    self.spawn_handlers(vec![request]);
                }
                if sharing.len() == SHARED_TASK_REQUESTS_MAX {
                    self.spawn_handlers(mem::take(&mut sharing));
                }
            }
            self.spawn_handlers(sharing);
        }
    }

    /// Spawns one task that handles these requests concurrently. Each response is queued as soon as it is ready.
    fn spawn_handlers(&self, requests: Vec<AdmittedRequest>) {
        if requests.is_empty() {
            return;
        }
        let (local, answers, from) = (self.local.clone(), self.answers.clone(), self.from);
        let work = async move {
            // The panic hook logs a panic, and the call then times out.
            let responding = future::join_all(
                requests
                    .into_iter()
                    .map(|request| AssertUnwindSafe(request.respond(&local, from, &answers)).catch_unwind()),
            );
            responding.await;
        };
        self.local.environment.tasks.spawn("answer", Box::pin(work));
    }
}

/// A received request that counts against the link's limit on concurrent handlers.
struct AdmittedRequest {
    frame: Frame,
    /// The monotonic time at which the request's batch arrived.
    arrived: Duration,
    permit: OwnedSemaphorePermit,
}

impl AdmittedRequest {
    /// Small forwarded commands share a task. This saves spawns and thread wakeups, and the responses that are ready at
    /// once go back in one batch.
    fn may_share_task(&self) -> bool {
        self.frame.service == Service::Forward as u32 && self.frame.body.len() <= SHARED_TASK_BODY_BYTES_MAX
    }

    async fn respond(self, local: &LocalNode, from: NodeId, answers: &Queue) {
        let AdmittedRequest { frame, arrived, permit } = self;
        let call = frame.call;
        // Skip a request whose deadline passed while it was queued, because the caller is no longer waiting.
        if local.environment.clock.elapsed() < arrived.saturating_add(Duration::from_millis(frame.deadline_ms)) {
            let answer = answer(local, from, frame).await;
            answers.push(response_frame(call, answer)).await;
        }
        drop(permit);
    }
}

async fn answer(local: &LocalNode, from: NodeId, frame: Frame) -> Result<Bytes, String> {
    if frame.kind() != Kind::Request {
        return Err("the frame is not a request".to_owned());
    }
    let service = service_from_number(frame.service).ok_or_else(|| format!("service {} is unknown", frame.service))?;
    let handler =
        local.handler(service).ok_or_else(|| format!("no handler is registered for the {service:?} service yet"))?;
    let answer = handler.handle(from, frame.body).await?;
    let bytes_max = local.limits.body_bytes_max;
    if answer.len() > bytes_max {
        return Err(format!("the response has {} bytes, which exceeds the limit of {bytes_max}", answer.len()));
    }
    Ok(answer)
}

fn response_frame(call: u64, answer: Result<Bytes, String>) -> Frame {
    let (kind, body) = match answer {
        Ok(body) => (Kind::Answer, body),
        Err(reason) => (Kind::Refusal, Bytes::from(reason)),
    };
    Frame { call, kind: kind as i32, service: 0, deadline_ms: 0, body }
}
