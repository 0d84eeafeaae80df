//! The operations of the Logs API. Each parses its request body and builds its response body.

mod events;
mod groups;
mod streams;

pub use events::{EventSearch, FilterLogEvents, GetLogEvents, StreamPage};
pub use groups::{DescribeLogGroups, RETENTION_DAYS, check_new_group, retention_days};
pub use streams::{DescribeLogStreams, STREAMS_MAX};

use crate::{LogsError, Operation};

/// Returns the operation that an `X-Amz-Target` header names, or the error for an unsupported one.
pub fn operation_of(target: &str) -> Result<Operation, LogsError> {
    if target.strip_prefix(Operation::TARGET_PREFIX) == Some("StartLiveTail") {
        // Return a specific error, because clients that use StartLiveTail do not fall back to another operation.
        return Err(LogsError::invalid("The operation StartLiveTail is not supported yet"));
    }
    Operation::from_target(target).ok_or(LogsError::UnknownOperation)
}
