//! The interface through which triggers call functions.

use bytes::Bytes;
use stator_cluster::{Deadline, progress::PendingWork};
use stator_environment::BoxFuture;

/// Calls functions for triggers. Implemented by the function service and by the simulation.
pub trait Invoker: Send + Sync + 'static {
    /// Calls a function and waits for its response. `function` is an ARN, optionally with a version or alias. `hops` is
    /// the length of the chain of calls, including this one. Dropping the future aborts the call.
    fn invoke<'a>(
        &'a self,
        function: &'a str,
        payload: Bytes,
        hops: u8,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<InvokeOutcome, InvokeError>>;

    /// Returns the first event of each asynchronous queue that this node processes. The default implementation has no
    /// queues and returns nothing.
    fn pending_events(&self, _deadline: Deadline) -> BoxFuture<'_, Vec<PendingWork>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

/// The response or error that a function returned to a trigger.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InvokeOutcome {
    Succeeded(Bytes),
    /// The function returned an error, crashed or timed out. `error` is the JSON error object.
    Failed {
        error: Bytes,
    },
}

/// An error that prevented a function call or left its outcome unknown.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvokeError {
    #[error("the function call was throttled")]
    Throttled,
    #[error("the function call was stopped as a recursive loop")]
    RecursiveLoop,
    #[error("the function does not exist")]
    NoSuchFunction,
    #[error("the function is temporarily unavailable: {0}")]
    Unavailable(String),
    #[error("the function did not respond before the deadline")]
    DeadlinePassed,
    #[error("the node is shutting down")]
    Stopping,
}
