//! How triggers call functions.

use bytes::Bytes;
use stator_cluster::{Deadline, progress::PendingWork};
use stator_environment::BoxFuture;

/// Calls functions. Two real users: the service that runs them, and the simulation's closures.
pub trait Invoker: Send + Sync + 'static {
    /// Calls a function, an ARN that may name a version or alias, and waits for its answer. `hops`: calls in a row, this one included.
    /// Dropping the future ends the call.
    fn invoke<'a>(
        &'a self,
        function: &'a str,
        payload: Bytes,
        hops: u8,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Invoked, InvokeError>>;

    /// The first event of each asynchronous queue that this node works on. Empty for an invoker without queues.
    fn pending_events(&self, _deadline: Deadline) -> BoxFuture<'_, Vec<PendingWork>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

/// The answer of a function.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Invoked {
    Answered(Bytes),
    /// The function returned an error, crashed, or took too long. Has the error's JSON object.
    Failed {
        error: Bytes,
    },
}

/// Why a function was not called, or why its answer is not known.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvokeError {
    #[error("the function may not be called as often")]
    Throttled,
    #[error("the function is called in a loop")]
    Looped,
    #[error("there is no such function")]
    NoSuchFunction,
    #[error("the function cannot be called now: {0}")]
    Unavailable(String),
    #[error("the function has not answered in time")]
    DeadlinePassed,
    #[error("the node stops")]
    Stopping,
}
