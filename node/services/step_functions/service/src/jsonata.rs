//! Evaluates JSONata in sandboxed child processes, because jsonata-core cannot limit its memory. An expression that
//! exceeds a limit ends only its child, and the next request starts another.
//!
//! The child is the same binary, whose `main` must call [`entry`] first.

mod process;
mod protocol;
mod worker;

pub use worker::entry;

use parking_lot::FairMutex;
use process::{Process, Stop};
use prometheus_client::{
    metrics::{
        counter::Counter,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use protocol::{CPU_TIME_MAX, MEMORY_BYTES_MAX};
use serde_json::Value;
use stator_step_functions_model::expressions::{
    ErrorKind,
    jsonata::{Failure, Jsonata, Request},
};
use std::{
    sync::mpsc::{self, Receiver, SyncSender},
    time::Duration,
};

/// With two, one slow expression delays no other, and the database keeps most of the processors and memory.
const PROCESSES: usize = 2;
/// Long, because a request that gives up fails an execution that may only have waited behind slow expressions.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
/// A child that took this long for a request is replaced, because its allocator may keep much of the memory.
const RETIRE_AFTER: Duration = Duration::from_millis(100);

stator_environment::metrics! {
    struct Metrics in "stator_jsonata" {
        cpu_seconds: Histogram = Histogram::new(exponential_buckets(0.000_1, 4.0, 8))
            => "Processor time for the JSONata expressions of one field",
        limits_exceeded: Counter => "Fields whose expressions exceeded the limit on time or memory",
        process_starts: Counter => "Starts of a child process",
        process_failures: Counter => "Times that a child process did not start, was killed or missed its deadline",
        queue_timeouts: Counter => "Fields that failed because no child process became free",
    }
}

/// A place for one child process. It is empty before its first request and after the child's end.
type Slot = Option<Process>;

/// A node's pool of child processes. Dropping it kills them.
pub struct Evaluators {
    metrics: Metrics,
    /// The lock is fair, so its waiters form the queue. Each is a blocking thread, which bounds their number.
    free: FairMutex<Receiver<Slot>>,
    release: SyncSender<Slot>,
}

impl Evaluators {
    /// Registers the metrics. The children start on demand.
    pub fn new(registry: &mut Registry) -> Evaluators {
        let (release, free) = mpsc::sync_channel(PROCESSES);
        while release.try_send(None).is_ok() {}
        Evaluators { metrics: Metrics::new(registry), free: FairMutex::new(free), release }
    }

    fn run(&self, slot: &mut Slot, request: &Request) -> Result<Vec<Value>, Failure> {
        let mut outcome = self.exchange(slot, request);
        // The child may have been killed while it was idle. Evaluation has no effects, so it is safe to repeat.
        if matches!(outcome, Err(Stop::Failed(_))) {
            outcome = self.exchange(slot, request);
        }
        let message = match outcome {
            Ok(reply) => {
                self.metrics.cpu_seconds.observe(reply.cpu_time.as_secs_f64());
                request.charge(reply.cpu_time);
                slot.take_if(|_| reply.cpu_time > RETIRE_AFTER);
                return reply.outcome;
            }
            Err(Stop::Failed(reason)) => return Err(unavailable(&reason)),
            Err(Stop::Timeout) => format!("Expression evaluation timeout: the limit is {CPU_TIME_MAX:?}."),
            Err(Stop::OutOfMemory) => format!("Memory limit exceeded: the limit is {} MiB.", MEMORY_BYTES_MAX >> 20),
        };
        self.metrics.limits_exceeded.inc();
        request.charge(CPU_TIME_MAX);
        let message = format!("threw an error during evaluation. {message}");
        Err(Failure { kind: ErrorKind::Query, expression: None, message })
    }

    /// Leaves the slot empty unless the child replies.
    fn exchange(&self, slot: &mut Slot, request: &Request) -> Result<protocol::Reply, Stop> {
        let start = || Process::start().inspect(|_| _ = self.metrics.process_starts.inc());
        let outcome = slot.take().map_or_else(start, Ok).and_then(|mut process| {
            let reply = process.exchange(request)?;
            *slot = Some(process);
            Ok(reply)
        });
        if let Err(Stop::Failed(reason)) = &outcome {
            self.metrics.process_failures.inc();
            tracing::warn!(?reason, "a JSONata process failed; the next request starts another");
        }
        outcome
    }
}

impl Jsonata for Evaluators {
    fn evaluate(&self, request: &Request) -> Result<Vec<Value>, Failure> {
        let slot = self.free.try_lock_for(QUEUE_TIMEOUT).and_then(|free| free.recv_timeout(QUEUE_TIMEOUT).ok());
        let Some(slot) = slot else {
            self.metrics.queue_timeouts.inc();
            return Err(unavailable("all JSONata processes of the node stayed busy for too long"));
        };
        let mut guard = SlotGuard { slot, release: &self.release };
        self.run(&mut guard.slot, request)
    }
}

/// Returns a slot to the pool, even after a panic.
struct SlotGuard<'a> {
    slot: Slot,
    release: &'a SyncSender<Slot>,
}

impl Drop for SlotGuard<'_> {
    fn drop(&mut self) {
        // The channel has room for all slots.
        let _ = self.release.try_send(self.slot.take());
    }
}

fn unavailable(reason: &str) -> Failure {
    Failure { kind: ErrorKind::Evaluator, expression: None, message: format!("could not be evaluated: {reason}.") }
}
