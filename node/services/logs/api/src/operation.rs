//! The operations of the Logs API. Each parses its request body and builds its response body.

mod events;
mod groups;
mod streams;

pub use events::{EventSearch, FilterLogEvents, GetLogEvents, StreamPage};
pub use groups::{CreateLogGroup, DescribeLogGroups, GroupReference, PutRetentionPolicy, RETENTION_DAYS};
pub use streams::{DeleteLogStream, DescribeLogStreams, STREAMS_MAX};

use crate::error_table::LogsError;
use stator_dynamodb_api::operation::logs_operation;

/// A supported operation of the Logs API.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Operation {
    /// Creates a log group.
    CreateLogGroup,
    /// Deletes a log group with its streams and events.
    DeleteLogGroup,
    /// Deletes a log stream with its events.
    DeleteLogStream,
    /// Removes a log group's retention period, so that its events no longer expire.
    DeleteRetentionPolicy,
    /// Lists log groups.
    DescribeLogGroups,
    /// Lists the streams of a log group.
    DescribeLogStreams,
    /// Searches the events of a log group's streams.
    FilterLogEvents,
    /// Reads the events of one log stream.
    GetLogEvents,
    /// Sets a log group's retention period.
    PutRetentionPolicy,
}

impl Operation {
    /// All supported operations, with their names in the `X-Amz-Target` header.
    pub const ALL: [(&'static str, Operation); 9] = [
        ("CreateLogGroup", Operation::CreateLogGroup),
        ("DeleteLogGroup", Operation::DeleteLogGroup),
        ("DeleteLogStream", Operation::DeleteLogStream),
        ("DeleteRetentionPolicy", Operation::DeleteRetentionPolicy),
        ("DescribeLogGroups", Operation::DescribeLogGroups),
        ("DescribeLogStreams", Operation::DescribeLogStreams),
        ("FilterLogEvents", Operation::FilterLogEvents),
        ("GetLogEvents", Operation::GetLogEvents),
        ("PutRetentionPolicy", Operation::PutRetentionPolicy),
    ];

    /// Returns the operation that an `X-Amz-Target` header names.
    pub fn from_target(target: &str) -> Result<Operation, LogsError> {
        let name = logs_operation(target).ok_or(LogsError::UnknownOperation)?;
        if name == "StartLiveTail" {
            // Return a specific error, because clients that use StartLiveTail do not fall back to another operation.
            return Err(LogsError::invalid("The operation StartLiveTail is not supported yet"));
        }
        let found = Operation::ALL.iter().find(|(known, _)| *known == name);
        found.map(|(_, operation)| *operation).ok_or(LogsError::UnknownOperation)
    }
}
