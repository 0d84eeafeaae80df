//! The names, ARNs and URLs of queues.

use crate::{api::SqsError, state::FIFO_SUFFIX};
use stator_aws::arn::{Arn, Owner};

const NAME_BYTES_MAX: usize = 80;

/// Returns whether `text` has 1 to 80 letters, digits, hyphens and underscores, like a label or a batch entry's id.
pub(crate) fn is_identifier(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

fn is_queue_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && is_identifier(name.strip_suffix(FIFO_SUFFIX).unwrap_or(name))
}

/// Fails with `InvalidParameterValue` unless a queue can have this name.
pub fn check_queue_name(name: &str) -> Result<(), SqsError> {
    let rule = "A queue name must have 1 to 80 letters, digits, hyphens or underscores. That of a FIFO queue ends \
                with .fifo.";
    if is_queue_name(name) { Ok(()) } else { Err(SqsError::invalid(rule)) }
}

/// Returns a queue's ARN, such as `arn:aws:sqs:us-east-1:000000000000:orders`.
pub fn queue_arn(owner: &Owner, name: &str) -> String {
    ["arn:aws:sqs:", &owner.region, ":", &owner.account_id, ":", name].concat()
}

/// Returns the name in a queue's ARN, or `None` if the ARN is malformed or has another service, region or account.
pub fn queue_name_of_arn<'a>(owner: &Owner, arn: &'a str) -> Option<&'a str> {
    let Arn { partition, service, region, account_id, resource } = Arn::parse(arn)?;
    let is_ours = (partition, service) == ("aws", "sqs") && region == owner.region && account_id == owner.account_id;
    (is_ours && is_queue_name(resource)).then_some(resource)
}

/// Returns the last segment of a queue's URL. The rest is ignored, because clients reach a cluster under many names.
///
/// # Errors
/// `QueueDoesNotExist` if no queue can have that name.
pub fn queue_name_of_url(url: &str) -> Result<&str, SqsError> {
    url.trim_end_matches('/').rsplit('/').next().filter(|name| is_queue_name(name)).ok_or_else(SqsError::no_such_queue)
}
