//! The server's side: queues events and supervises the child process.

use crate::functions::{
    CPU_TIME_MAX, Output, RunError,
    overruns::Overruns,
    protocol::{self, PAYLOAD_BYTES_MAX, Reply, Request, WORKER_ARGUMENT},
};
use bytes::Bytes;
use prometheus_client::{
    metrics::{
        counter::Counter,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use stator_environment::{Environment, FairPool, Holder};
use std::{io, net::IpAddr, process::Stdio, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
    sync::{Mutex, oneshot},
};

const QUEUE_BYTES_MAX: usize = 16 << 20;
/// Added to the size of each queued event, so that the number of small events is bounded too.
const QUEUE_ENTRY_BYTES: usize = 4 << 10;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// The child limits its own processor time. This deadline only detects a stuck child, so it allows for a busy machine.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Limits the rate of process starts and warnings while every run fails.
const RESTART_DELAY: Duration = Duration::from_millis(100);

stator_environment::metrics! {
    #[derive(Clone)]
    struct Metrics in "stator_javascript" {
        cpu_seconds: Histogram = Histogram::new(exponential_buckets(0.000_1, 2.0, 10))
            => "Processor time of runs of CloudFront Functions",
        errors: Counter => "Runs in which the code was invalid, threw an exception or exceeded a limit",
        throttles: Counter => "Events refused because of the queue, or because their function keeps overrunning",
        process_starts: Counter => "Starts of the child process",
        process_failures: Counter => "Runs in which the child process did not start, exited or missed its deadline",
    }
}

/// A node's JavaScript runtime. Dropping it kills the child process.
pub struct Engine {
    environment: Environment,
    metrics: Metrics,
    queue_bytes: FairPool,
    /// The right to use the child process. Functions take turns, so a slow one delays another by only one run.
    turn: FairPool,
    supervisor: Arc<Mutex<Supervisor>>,
}

impl Engine {
    /// Registers the metrics. The child process starts with the first run.
    pub fn new(environment: Environment, registry: &mut Registry) -> Arc<Engine> {
        let metrics = Metrics::new(registry);
        let overruns = Overruns::default();
        let supervisor =
            Supervisor { environment: environment.clone(), metrics: metrics.clone(), child: None, overruns };
        let supervisor = Arc::new(Mutex::new(supervisor));
        Arc::new(Engine {
            environment,
            metrics,
            queue_bytes: FairPool::new(QUEUE_BYTES_MAX),
            turn: FairPool::taking_turns(1),
            supervisor,
        })
    }

    /// Calls the function `handler` of `code` with an event. Returns within ten seconds, and is safe to cancel.
    ///
    /// `viewer` is the address that the event came from, or `None` for a test.
    pub async fn run(&self, name: &str, viewer: Option<IpAddr>, code: &Bytes, event_json: Bytes) -> Reply {
        let reply = self.enqueue(name, viewer, code.clone(), event_json).await;
        if let Ok(Output { duration, .. }) | Err(RunError::Function { duration, .. }) = &reply {
            self.metrics.cpu_seconds.observe(duration.as_secs_f64());
        }
        match &reply {
            Err(RunError::Function { .. }) => _ = self.metrics.errors.inc(),
            Err(RunError::Throttled) => _ = self.metrics.throttles.inc(),
            _ => {}
        }
        reply
    }

    async fn enqueue(&self, name: &str, viewer: Option<IpAddr>, code: Bytes, event_json: Bytes) -> Reply {
        // New code gets a new count of overruns, so that a repair takes effect at once. So does each viewer, because
        // a costly request must not get the others refused.
        let (function, source) = (Holder::of(name), Holder::of(&(name, &code, viewer)));
        let bytes = code.len() + event_json.len();
        if bytes > PAYLOAD_BYTES_MAX {
            let message = format!("the code and the event exceed the limit of {PAYLOAD_BYTES_MAX} bytes");
            return Err(RunError::Function { message, logs: Vec::new(), duration: Duration::ZERO });
        }
        let _queued = self.queue_bytes.try_take(function, bytes + QUEUE_ENTRY_BYTES).ok_or(RunError::Throttled)?;
        let turn = self.environment.timeout(QUEUE_TIMEOUT, self.turn.take(function, 1)).await;
        let (turn, supervisor) = (turn.ok_or(RunError::Throttled)?, self.supervisor.clone());
        let (sender, receiver) = oneshot::channel();
        // A separate task completes the exchange, so that a cancelled caller leaves no partial frame in the pipes.
        let exchange = async move {
            let (_turn, mut supervisor) = (turn, supervisor.lock().await);
            let reply = supervisor.run_unless_throttled(source, &code, &event_json).await;
            let has_failed = matches!(reply, Err(RunError::Unavailable(_)));
            let _ = sender.send(reply);
            if has_failed {
                supervisor.environment.sleep(RESTART_DELAY).await;
            }
        };
        self.environment.tasks.spawn("javascript", Box::pin(exchange));
        receiver.await.map_err(|_| RunError::Unavailable("the node is stopping".to_owned()))?
    }
}

struct Supervisor {
    environment: Environment,
    metrics: Metrics,
    child: Option<Child>,
    overruns: Overruns,
}

impl Supervisor {
    async fn run_unless_throttled(&mut self, source: Holder, code: &[u8], event_json: &[u8]) -> Reply {
        if self.overruns.is_throttled(source, self.environment.clock.elapsed()) {
            return Err(RunError::Throttled);
        }
        let reply = self.run(code, event_json).await;
        let is_overrun = match &reply {
            Err(RunError::Function { duration, .. }) => *duration >= CPU_TIME_MAX,
            // The kernel kills the process during a run that the interpreter cannot interrupt.
            Err(RunError::Unavailable(_)) => true,
            Ok(_) | Err(RunError::Throttled) => false,
        };
        self.overruns.record(source, is_overrun, self.environment.clock.elapsed());
        reply
    }

    async fn run(&mut self, code: &[u8], event_json: &[u8]) -> Reply {
        let environment = self.environment.clone();
        let request = Request { code, event_json, now_ms: environment.clock.wall_ms() };
        let reason = match environment.timeout(REPLY_TIMEOUT, self.exchange(&request)).await {
            Some(Ok(Err(RunError::Unavailable(reason)))) => reason,
            Some(Ok(reply)) => return reply,
            Some(Err(error)) => error.to_string(),
            None => "the child process did not reply in time".to_owned(),
        };
        self.child = None;
        self.metrics.process_failures.inc();
        tracing::warn!(?reason, "the JavaScript runtime failed; the next event restarts it");
        Err(RunError::Unavailable(reason))
    }

    async fn exchange(&mut self, request: &Request<'_>) -> io::Result<Reply> {
        let child = self.running_child()?;
        let (input, output) = child.stdin.as_mut().zip(child.stdout.as_mut()).ok_or(io::ErrorKind::BrokenPipe)?;
        let frame = protocol::encode(request)?;
        input.write_all(&frame).await?;
        let Ok(length) = output.read_u32().await else {
            let status = child.wait().await?;
            return Err(io::Error::other(format!("the child process exited ({status})")));
        };
        let mut body = protocol::body_buffer(length)?;
        output.read_exact(&mut body).await?;
        protocol::decode_reply(&body)
    }

    fn running_child(&mut self) -> io::Result<&mut Child> {
        if let Some(mut child) = self.child.take()
            && child.try_wait()?.is_none()
        {
            return Ok(self.child.insert(child));
        }
        let mut command = Command::from(stator_environment::child_process::command(WORKER_ARGUMENT)?);
        let child = command.kill_on_drop(true).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        self.metrics.process_starts.inc();
        Ok(self.child.insert(child))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn run_with_a_full_queue_is_throttled() {
        let engine = Engine::new(Environment::system(), &mut Registry::default());
        let _queued = engine.queue_bytes.try_take(Holder::of("f"), QUEUE_BYTES_MAX);
        assert!(matches!(engine.run("f", None, &Bytes::new(), Bytes::from("{}")).await, Err(RunError::Throttled)));
        assert_eq!((engine.metrics.throttles.get(), engine.metrics.process_starts.get()), (1, 0));
    }
}
