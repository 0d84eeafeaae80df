//! The operations of the Logs API. Each parses its request body and builds its response body.

mod events;
mod groups;
mod streams;
mod tags;

pub use events::{EventSearch, FilterLogEvents, GetLogEvents, StreamPage};
pub use groups::{DescribeLogGroups, RETENTION_DAYS, check_new_group, retention_days};
pub use streams::{DescribeLogStreams, STREAMS_MAX};
pub use tags::{changed_tags, tagged_group};

use crate::api::{LogsError, Operation};

/// Returns the operation that an `X-Amz-Target` header names, or the error for an unsupported one.
pub fn operation_of(target: &str) -> Result<Operation, LogsError> {
    // Name these operations in the error, because users call them through `aws logs` or Terraform without knowing it.
    if let Some(name @ ("AssociateKmsKey" | "StartLiveTail")) = target.strip_prefix(Operation::TARGET_PREFIX) {
        return Err(LogsError::invalid(format!("The operation {name} is not supported yet")));
    }
    Operation::from_target(target).ok_or(LogsError::UnknownOperation)
}
