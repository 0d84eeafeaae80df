//! The names and ARNs of streams, and the text of hash keys.

use crate::api::KinesisError;
use stator_aws::arn::{Arn, Owner};

/// Implements the model's pattern `[a-zA-Z0-9_.-]+`.
pub(crate) fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
}

/// Implements the model's pattern for hash keys: up to 39 digits without leading zeros.
pub(crate) fn is_decimal(text: &str) -> bool {
    let has_digits = (1..=39).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    has_digits && (text == "0" || !text.starts_with('0'))
}

/// Parses a hash key that has the model's pattern.
pub fn hash_key(member: &str, text: &str) -> Result<u128, KinesisError> {
    text.parse().map_err(|_| KinesisError::invalid(format!("{member} must be between 0 and 2^128 - 1.")))
}

/// Returns the ARN of the stream that a request's `StreamName` and `StreamARN` name. It is never that of a consumer.
///
/// # Errors
/// `InvalidArgumentException` if both are missing, or if they name different streams.
pub fn stream_arn(owner: &Owner, name: Option<&str>, arn: Option<&str>) -> Result<String, KinesisError> {
    let Some(arn) = arn else {
        let name = name.ok_or_else(|| KinesisError::invalid("The request must have a StreamName or a StreamARN."))?;
        return Ok(["arn:aws:kinesis:", &owner.region, ":", &owner.account_id, ":stream/", name].concat());
    };
    match Arn::parse(arn).and_then(|arn| arn.resource.strip_prefix("stream/")).filter(|in_arn| is_name(in_arn)) {
        Some(in_arn) if name.is_none_or(|name| name == in_arn) => Ok(arn.to_owned()),
        Some(_) => Err(KinesisError::invalid("StreamARN names another stream than the request's other parameters.")),
        None => Err(KinesisError::invalid(format!("{arn} is not the ARN of a stream."))),
    }
}
