//! Checks whether a history of concurrent operations on one object is linearizable.
//!
//! The algorithm is Wing and Gong's search with Lowe's memoization ("Testing for linearizability", 2017). It tries
//! every operation that may come next, caches the visited pairs of (linearized operations, state), and backtracks when
//! no operation is legal. An operation with an unknown outcome may take effect at any time after it started, or never.

pub mod collection;
mod history;
pub mod register;
mod search;

pub use history::{History, Operation, OperationId};
pub use search::{Verdict, check};

/// The sequential specification of an object.
pub trait Model {
    /// An operation together with its observed result.
    type Call;
    /// The object's state between two operations.
    type State: Clone + Eq + std::hash::Hash;

    /// Returns the object's state before the first operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after `call`, or `None` if the call's observed result is impossible in `state`. A call without
    /// a result is legal in any state.
    fn step(&self, state: &Self::State, call: &Self::Call) -> Option<Self::State>;
}
