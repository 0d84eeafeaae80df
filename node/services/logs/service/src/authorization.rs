//! The IAM actions and resources of the Logs API.
//!
//! AWS authorizes most operations on `log-group:NAME:log-stream:`, which is why policies name a group as
//! `log-group:NAME:*`. Source: CloudWatch Logs User Guide, "CloudWatch Logs resources and operations".

use stator_aws::{Error, arn::Owner};
use stator_gateway::{Action, Call};
use stator_logs_api::{Operation, group_name_of};

const SERVICE: &str = "logs";

/// Authorizes a request of the Logs API.
pub(crate) fn authorize(operation: Operation, call: &Call<'_>) -> Result<(), Error> {
    let action = Action { service: SERVICE, name: operation.name() };
    let fields: &[&str] = match operation {
        Operation::DescribeLogGroups => return call.authorize(action, &stream_arn(&call.gateway.owner()?, "", "")),
        Operation::ListTagsForResource | Operation::TagResource | Operation::UntagResource => {
            let arn =
                |owner: &Owner, group: &str| owner.arn(SERVICE, format_args!("log-group:{}", group_name_of(group)));
            return call.authorize_fields(action, &["resourceArn"], arn);
        }
        Operation::DescribeLogStreams | Operation::FilterLogEvents | Operation::GetLogEvents => {
            &["logGroupName", "logGroupIdentifier"]
        }
        Operation::PutLogGroupDeletionProtection => &["logGroupIdentifier"],
        Operation::CreateLogGroup
        | Operation::DeleteLogGroup
        | Operation::DeleteLogStream
        | Operation::DeleteRetentionPolicy
        | Operation::ListTagsLogGroup
        | Operation::PutRetentionPolicy
        | Operation::TagLogGroup
        | Operation::UntagLogGroup => &["logGroupName"],
    };
    let is_on_stream = matches!(operation, Operation::DeleteLogStream | Operation::GetLogEvents);
    let stream = if is_on_stream { call.string_field("logStreamName")?.unwrap_or_default() } else { String::new() };
    call.authorize_fields(action, fields, |owner, group| stream_arn(owner, group_name_of(group), &stream))
}

/// Authorizes a search of the log group named `group`, as `logs:FilterLogEvents`.
///
/// # Errors
/// `AccessDenied`.
pub fn authorize_search(call: &Call<'_>, group: &str) -> Result<(), Error> {
    let action = Action { service: SERVICE, name: Operation::FilterLogEvents.name() };
    call.authorize(action, &stream_arn(&call.gateway.owner()?, group, ""))
}

fn stream_arn(owner: &Owner, group: &str, stream: &str) -> String {
    owner.arn(SERVICE, format_args!("log-group:{group}:log-stream:{stream}"))
}
