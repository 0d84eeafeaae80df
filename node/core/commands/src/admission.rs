//! Commands that make a read over several partitions subject to one throttling check for the whole request.
//!
//! The sender first sends [`CheckCapacity`], which costs nothing, to the partitions' leaders. If no leader throttles
//! the check, the sender sends its reads as [`AdmittedRead`]. So a throttled request consumes no capacity, and an
//! admitted request is not throttled because of the capacity that its own first commands consumed.

use crate::{command::Command, items::Page, transactions::TransactGet};
use serde::{Deserialize, Serialize};

/// Checks whether a read would be throttled, without reading anything or consuming capacity. Replies `Reply::Done`.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct CheckCapacity;

/// A read that is exempt from throttling by the table's capacity. It still consumes capacity, and the partition's hard
/// limit applies. The reply is the same as for the wrapped read.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum AdmittedRead {
    /// Continues a Scan or a SELECT. The earlier commands of a Scan have already read `paid_bytes` and were charged for
    /// them. Its bytes are rounded up to capacity units once for the whole request, not per command, which matches its
    /// `ConsumedCapacity`. A read of a key range is charged in full.
    Page {
        /// The read to run.
        page: Box<Page>,
        /// The bytes that earlier commands of the request were charged for.
        paid_bytes: u64,
    },
    /// A transactional read of items. Must be sent as a strongly consistent read.
    TransactGet(TransactGet),
}

impl Command {
    /// Wraps a Query or Scan command in [`AdmittedRead::Page`], which exempts it from throttling by the table's
    /// capacity. Other commands are returned unchanged.
    pub fn into_admitted_page(self, paid_bytes: u64) -> Command {
        match self {
            Command::Page(page) => AdmittedRead::Page { page: Box::new(page), paid_bytes }.into(),
            other => other,
        }
    }
}
