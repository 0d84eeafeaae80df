//! Bounds the memory and the CPU time that executions take on one node, so that tables keep theirs.

use super::{Error, time_left};
use stator_cluster::Deadline;
use stator_environment::Environment;
use stator_step_functions_model::language::Json;
use std::{sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// The most stored executions whose tasks a node runs at a time.
pub(super) const SLOTS: u32 = if cfg!(test) { 16 } else { 1_024 };
/// The most jobs of one kind on blocking threads. Those threads also read the disk.
const THREADS: usize = 2;
/// The memory that a running task counts for, apart from its parameters.
const CALL_BYTES: usize = 32 << 10;
/// The size of one parsed JSON value, without its strings.
const VALUE_BYTES: usize = size_of::<serde_json::Value>();
/// The size of parsed JSON relative to its text, for an array of digits.
const PARSED_FACTOR: usize = VALUE_BYTES / 2;

pub(super) type Permit = OwnedSemaphorePermit;

/// An amount of memory, counted in KiB.
pub(super) struct Budget {
    free: Arc<Semaphore>,
    /// A larger request gets this much, so that it can succeed.
    request_max: usize,
}

impl Budget {
    fn new(bytes: usize) -> Budget {
        Budget { free: Arc::new(Semaphore::new(bytes >> 10)), request_max: bytes >> 11 }
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from((bytes >> 10).min(self.request_max).max(1)).unwrap_or(u32::MAX)
    }

    /// Reserves memory, if it is free.
    pub fn try_reserve(&self, bytes: usize) -> Option<Permit> {
        self.free.clone().try_acquire_many_owned(self.permits(bytes)).ok()
    }

    /// Waits for memory.
    pub async fn reserve(&self, environment: &Environment, bytes: usize, by: Deadline) -> Result<Permit, Error> {
        acquire(environment, &self.free, self.permits(bytes), by).await
    }
}

/// Returns the memory of a call, which holds its parameters as text, parsed, and in a request.
pub(super) fn call_bytes(parameters: &Json) -> usize {
    let values = parameters.text().bytes().filter(|byte| matches!(byte, b',' | b':' | b'[' | b'{')).count();
    CALL_BYTES + 3 * parameters.text().len() + values * VALUE_BYTES
}

/// Returns the memory of a state with this stored size, if steps have parsed all its payloads.
pub(super) fn parsed_bytes(stored_bytes: usize) -> usize {
    stored_bytes.saturating_mul(PARSED_FACTOR)
}

/// A share of the blocking threads.
pub(super) struct Threads(Arc<Semaphore>);

impl Threads {
    pub async fn run<T: Send + 'static>(
        &self,
        environment: &Environment,
        by: Deadline,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let permit = acquire(environment, &self.0, 1, by).await?;
        // The job holds the permit, because it keeps running if its caller is dropped.
        let with_permit = move || {
            let _permit = permit;
            job()
        };
        environment.blocking(with_permit).await.ok_or_else(|| Error::Unavailable("the node is stopping".to_owned()))
    }
}

pub(super) struct Capacity {
    /// For the tasks of stored executions.
    pub calls: Budget,
    /// For their states between two steps. It is separate, so that large states take no memory from tasks.
    pub cached: Budget,
    /// For states that are read for one step.
    pub loading: Budget,
    /// For StartSyncExecution and TestState. It is separate, because tasks of stored executions may wait for those.
    pub in_memory: Budget,
    pub threads: Threads,
    /// For steps with JSONata. They are separate, because each expression may take a second.
    pub jsonata_threads: Threads,
    slots: Arc<Semaphore>,
    is_stopping: watch::Sender<bool>,
}

impl Capacity {
    pub fn new(memory_bytes: usize) -> Capacity {
        Capacity {
            calls: Budget::new(memory_bytes / 8 * 3),
            cached: Budget::new(memory_bytes / 4),
            loading: Budget::new(memory_bytes / 8),
            in_memory: Budget::new(memory_bytes / 4),
            slots: Arc::new(Semaphore::new(SLOTS as usize)),
            threads: Threads(Arc::new(Semaphore::new(THREADS))),
            jsonata_threads: Threads(Arc::new(Semaphore::new(THREADS))),
            is_stopping: watch::Sender::new(false),
        }
    }

    /// Takes the slot that a runner needs to start tasks, if one is free and no other runner waits for it.
    pub fn try_take_slot(&self) -> Option<Permit> {
        self.slots.clone().try_acquire_owned().ok()
    }

    pub async fn take_slot(&self, environment: &Environment, by: Deadline) -> Option<Permit> {
        acquire(environment, &self.slots, 1, by).await.ok()
    }

    pub fn has_running_tasks(&self) -> bool {
        self.slots.available_permits() < SLOTS as usize
    }

    pub fn is_stopping(&self) -> bool {
        *self.is_stopping.borrow()
    }

    /// Returns whether the node no longer waits for its runners.
    pub fn has_stopped(&self) -> bool {
        self.slots.is_closed()
    }

    pub async fn wait_until_stopping(&self) {
        drop(self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await);
    }

    /// Returns whether all runners have given up their slots within `time`.
    pub async fn shutdown(&self, environment: &Environment, time: Duration) -> bool {
        self.is_stopping.send_replace(true);
        let is_idle = environment.timeout(time, self.slots.acquire_many(SLOTS)).await.is_some();
        self.slots.close();
        is_idle
    }
}

async fn acquire(environment: &Environment, from: &Arc<Semaphore>, count: u32, by: Deadline) -> Result<Permit, Error> {
    let permit = environment.timeout(time_left(environment, by), from.clone().acquire_many_owned(count)).await;
    permit.and_then(Result::ok).ok_or_else(overloaded)
}

pub(super) fn overloaded() -> Error {
    Error::Throttled("the node is busy with other executions: retry".to_owned())
}
