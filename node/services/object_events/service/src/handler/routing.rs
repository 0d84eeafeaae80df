//! Recognizes the requests for notifications. The other requests of S3 are for `stator-s3-service`.

use crate::state::{api, webhook};
use http::{Method, request};
use stator_aws::{ErrorResponse, rest};
use stator_gateway::signed_service;
use stator_s3_model::request::{bucket_and_key, checked_name};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    GetNotification,
    PutNotification,
    PutSource,
    ListBuckets,
    ReceiveEvents,
}

impl Operation {
    pub fn name(self) -> &'static str {
        match self {
            Operation::GetNotification => "GetBucketNotificationConfiguration",
            Operation::PutNotification => "PutBucketNotificationConfiguration",
            Operation::PutSource => "StatorPutBucketEventSource",
            Operation::ListBuckets => "StatorListBucketEvents",
            Operation::ReceiveEvents => "StatorReceiveObjectEvents",
        }
    }
}

pub(super) struct Routed {
    /// The operation, or the error for an invalid name.
    pub operation: Result<Operation, ErrorResponse>,
    /// The bucket's valid name, or an empty string if the operation has none.
    pub bucket: String,
}

/// Returns `None` if the request is for another service. `hosts` are the node's host names.
pub(super) fn route(head: &request::Parts, hosts: &[String]) -> Option<Routed> {
    if head.method == Method::POST && head.uri.path() == webhook::PATH {
        return Some(Routed { operation: Ok(Operation::ReceiveEvents), bucket: String::new() });
    }
    let query = head.uri.query().filter(|_| signed_service(head).is_none_or(|name| name == "s3"))?;
    let ((bucket, key), parameters) = (bucket_and_key(head, hosts), rest::query(query));
    let has = |name: &str| key.is_empty() && parameters.iter().any(|(other, _)| other == name);
    let operation = match (head.method.as_str(), bucket.is_empty()) {
        ("GET", false) if has("notification") => Operation::GetNotification,
        ("PUT", false) if has("notification") => Operation::PutNotification,
        ("PUT", false) if has(api::SUBRESOURCE) => Operation::PutSource,
        ("GET", true) if has(api::SUBRESOURCE) => {
            return Some(Routed { operation: Ok(Operation::ListBuckets), bucket: String::new() });
        }
        _ => return None,
    };
    Some(match checked_name(bucket) {
        Ok(bucket) => Routed { operation: Ok(operation), bucket },
        Err(error) => Routed { operation: Err(error), bucket: String::new() },
    })
}
