//! The wire layer of Amazon SNS: requests, attributes, policies, and the notifications that subscribers receive.
//!
//! Source: Amazon SNS API Reference and Developer Guide.

pub mod access_policy;
pub mod attributes;
pub mod delivery_policy;
pub mod filter;
#[cfg(feature = "fuzz")]
pub mod fuzz;
pub mod generated;
pub mod hosts;
pub mod message;
pub mod names;
pub mod notification;
pub mod webhook_url;

pub use generated::Operation;

use crate::state::TopicRefusal;
use generated::errors;
use stator_aws::query::{Parameters, QueryError};
use std::fmt::Display;

/// Parses a request's raw query string and form-encoded body. The error for an unsupported action names it.
pub fn parse_request(query: &str, body: &[u8]) -> Result<(Operation, Parameters), QueryError> {
    // The SubscribeURL and the UnsubscribeURL of a notification have no version.
    let parameters = if body.is_empty() && !query.contains("Version=") {
        Parameters::parse(&format!("{query}&Version={}", Operation::VERSION), body)?
    } else {
        Parameters::parse(query, body)?
    };
    let action = parameters.action(Operation::VERSION)?;
    let operation = Operation::from_action(action).ok_or_else(|| {
        QueryError::invalid_action(format!(
            "Stator does not support the SNS action {action}. It has no SMS, mobile push or data protection."
        ))
    })?;
    Ok((operation, parameters))
}

/// Returns the `InvalidParameter` error of a parameter, in AWS's format.
pub fn invalid(parameter: &str, reason: impl Display) -> QueryError {
    QueryError(errors::INVALID_PARAMETER.response(format!("Invalid parameter: {parameter} Reason: {reason}")))
}

/// Returns the error for a change that the catalog has refused, or would refuse.
pub fn refusal_error(refusal: TopicRefusal) -> QueryError {
    let exception = match refusal {
        TopicRefusal::NoSuchTopic | TopicRefusal::NoSuchSubscription => errors::NOT_FOUND,
        TopicRefusal::Conflict => errors::CONCURRENT_ACCESS,
        TopicRefusal::TooManyTopics | TopicRefusal::TooLarge => errors::TOPIC_LIMIT_EXCEEDED,
        TopicRefusal::TooManySubscriptions => errors::SUBSCRIPTION_LIMIT_EXCEEDED,
        TopicRefusal::TooManyFilterPolicies => errors::FILTER_POLICY_LIMIT_EXCEEDED,
        TopicRefusal::TooManyTags => errors::TAG_LIMIT_EXCEEDED,
    };
    QueryError(exception.response(refusal.to_string()))
}

/// Returns the start of a client's text, for an error message.
fn quote(text: &str) -> &str {
    text.char_indices().nth(256).map_or(text, |(end, _)| text.split_at(end).0)
}
