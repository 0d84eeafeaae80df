//! Bounds the memory and the CPU time that executions take on one node, so that tables keep theirs. Each pool is
//! shared by state machine.

use super::{Error, time_left};
use stator_cluster::Deadline;
use stator_environment::{Environment, FairPool, Holder, Share};
use stator_step_functions_model::language::Json;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::sync::watch;

/// The most stored executions whose tasks a node runs at a time. One state machine gets half.
pub(super) const SLOTS: usize = if cfg!(test) { 32 } else { 2_048 };
/// The most jobs of one kind on blocking threads. Those threads also read the disk.
const THREADS: usize = 2;
/// The memory that a running task counts for, apart from its parameters.
const CALL_BYTES: usize = 32 << 10;
/// The size of one parsed JSON value, without its strings.
const VALUE_BYTES: usize = size_of::<serde_json::Value>();
/// The size of parsed JSON relative to its text, for an array of digits.
const PARSED_FACTOR: usize = VALUE_BYTES / 2;

/// Returns the memory of a call, which holds its parameters as text, parsed, and in a request.
pub(super) fn call_bytes(parameters: &Json) -> usize {
    let values = parameters.text().bytes().filter(|byte| matches!(byte, b',' | b':' | b'[' | b'{')).count();
    CALL_BYTES + 3 * parameters.text().len() + values * VALUE_BYTES
}

/// Returns the memory of a state with this stored size, if steps have parsed all its payloads.
pub(super) fn parsed_bytes(stored_bytes: usize) -> usize {
    stored_bytes.saturating_mul(PARSED_FACTOR)
}

pub(super) struct Capacity {
    /// For the tasks of stored executions.
    pub calls: FairPool,
    /// For their states between two steps. It is separate, so that large states take no memory from tasks.
    pub cached: FairPool,
    /// For states that are read for one step.
    pub loading: FairPool,
    /// For StartSyncExecution and TestState. It is separate, because tasks of stored executions may wait for those.
    pub in_memory: FairPool,
    pub threads: FairPool,
    /// For steps with JSONata. They are separate, because each expression may take a second.
    pub jsonata_threads: FairPool,
    /// A runner needs one to start tasks.
    pub slots: FairPool,
    has_stopped: AtomicBool,
    is_stopping: watch::Sender<bool>,
}

impl Capacity {
    pub fn new(memory_bytes: usize) -> Capacity {
        Capacity {
            calls: FairPool::new(memory_bytes / 8 * 3),
            cached: FairPool::new(memory_bytes / 4),
            loading: FairPool::new(memory_bytes / 8),
            in_memory: FairPool::new(memory_bytes / 4),
            slots: FairPool::new(SLOTS),
            has_stopped: false.into(),
            threads: FairPool::taking_turns(THREADS),
            jsonata_threads: FairPool::taking_turns(THREADS),
            is_stopping: watch::Sender::new(false),
        }
    }

    pub fn is_stopping(&self) -> bool {
        *self.is_stopping.borrow()
    }

    /// Returns whether the node no longer waits for its runners.
    pub fn has_stopped(&self) -> bool {
        self.has_stopped.load(Ordering::Relaxed)
    }

    pub async fn wait_until_stopping(&self) {
        drop(self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await);
    }

    /// Returns whether all runners have given up their slots within `time`.
    pub async fn shutdown(&self, environment: &Environment, time: Duration) -> bool {
        self.is_stopping.send_replace(true);
        let is_idle = environment.timeout(time, self.slots.wait_until_idle()).await.is_some();
        self.has_stopped.store(true, Ordering::Relaxed);
        is_idle
    }
}

/// Waits for a state machine's share of a pool.
pub(super) async fn reserve(
    environment: &Environment,
    (pool, amount): (&FairPool, usize),
    machine: Holder,
    by: Deadline,
) -> Result<Share, Error> {
    environment.timeout(time_left(environment, by), pool.take(machine, amount)).await.ok_or_else(overloaded)
}

pub(super) fn overloaded() -> Error {
    Error::Throttled("the node is busy with other executions: retry".to_owned())
}
