//! The function calls and on-failure reports that the batching state machine asks its caller to perform.

use crate::trigger::discard::Discard;
use bytes::Bytes;
use stator_item::Lineage;

/// An action that the caller of [`Batches::poll`](super::Batches::poll) must perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Invoke the function and pass the result to [`Batches::call_finished`](super::Batches::call_finished).
    Call {
        /// The index of the record queue that the batch comes from. Pass it to `call_finished` with the result.
        lane: usize,
        /// The invocation's payload, in JSON.
        event: Bytes,
        /// The number of records in the payload.
        records: usize,
        /// The chain of requests that led to this invocation, by which a recursive loop is detected.
        lineage: Lineage,
    },
    /// Report discarded records to the on-failure destination, if any, and then call
    /// [`Batches::report_finished`](super::Batches::report_finished).
    Report {
        /// The index of the record queue that the discarded records come from. Pass it to `report_finished`.
        lane: usize,
        /// The discarded records and the reason.
        discard: Discard,
    },
}
