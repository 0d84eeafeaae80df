//! The actions that batching asks its caller to perform.

use crate::discard::Discard;
use bytes::Bytes;

/// An action that the caller of [`Batches::poll`](super::Batches::poll) must perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Invoke the function and pass the result to [`Batches::call_finished`](super::Batches::call_finished).
    Call {
        /// The lane to report the result for.
        lane: usize,
        /// The invocation's payload, in JSON.
        event: Bytes,
        /// The number of records in the payload.
        records: usize,
        /// The number of invocations in the recursion chain, including this one.
        hops: u8,
    },
    /// Report discarded records to the on-failure destination, if any, and then call
    /// [`Batches::report_finished`](super::Batches::report_finished).
    Report {
        /// The lane to report completion for.
        lane: usize,
        /// The discarded records and the reason.
        discard: Discard,
    },
}
