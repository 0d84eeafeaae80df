//! The fuzzing entry point for Logs API requests.

use crate::{LogsError, generated::*, operation::*};
use stator_aws::model::Input;

/// Parses a request body as the operation that `target` names, and discards the result.
pub fn parse_any(target: &str, body: &[u8]) -> Result<(), LogsError> {
    match operation_of(target)? {
        Operation::CreateLogGroup => check_new_group(&Input::parse(body)?),
        Operation::DeleteLogGroup => Ok(DeleteLogGroupRequest::parse(body).map(drop)?),
        Operation::DeleteLogStream => Ok(DeleteLogStreamRequest::parse(body).map(drop)?),
        Operation::DeleteRetentionPolicy => Ok(DeleteRetentionPolicyRequest::parse(body).map(drop)?),
        Operation::DescribeLogGroups => DescribeLogGroups::parse(body).map(drop),
        Operation::DescribeLogStreams => DescribeLogStreams::parse(body).map(drop),
        Operation::FilterLogEvents => FilterLogEvents::parse(body).map(drop),
        Operation::GetLogEvents => GetLogEvents::parse(body).map(drop),
        Operation::PutRetentionPolicy => retention_days(&Input::parse(body)?).map(drop),
    }
}
