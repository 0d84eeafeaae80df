//! Recognizes the requests of S3, which must have the bucket in their path.

use crate::state::{api, webhook};
use http::{Method, request};
use stator_aws::{ErrorResponse, rest};
use stator_gateway::signed_service;

const BUCKET_BYTES_MAX: usize = 255;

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
    /// The operation, or the error for one that is not supported.
    pub operation: Result<Operation, ErrorResponse>,
    /// The bucket's valid name, or an empty string if the operation has none or is not supported.
    pub bucket: String,
}

/// Returns `None` if the request is for another service. An unsigned request must name a supported operation.
pub(super) fn route(head: &request::Parts) -> Option<Routed> {
    let (service, path, query) = (signed_service(head), head.uri.path(), head.uri.query().unwrap_or_default());
    if head.method == Method::POST && path == webhook::PATH {
        return Some(Routed { operation: Ok(Operation::ReceiveEvents), bucket: String::new() });
    }
    if service.map_or(query.is_empty(), |name| name != "s3") {
        return None;
    }
    let path = path.strip_prefix('/').unwrap_or(path);
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let parameters = rest::query(query);
    let has = |name: &str| key.is_empty() && parameters.iter().any(|(other, _)| other == name);
    let operation = match (head.method.as_str(), bucket.is_empty()) {
        ("GET", false) if has("notification") => Operation::GetNotification,
        ("PUT", false) if has("notification") => Operation::PutNotification,
        ("PUT", false) if has(api::SUBRESOURCE) => Operation::PutSource,
        ("GET", true) if has(api::SUBRESOURCE) => Operation::ListBuckets,
        (_, true) if has("notification") => {
            return service.and(refusal("The bucket must be in the path. Configure path-style addressing."));
        }
        _ => {
            return service.and(refusal(&format!(
                "This request is not supported: {} /{path:.200}. Stator stores no objects, and serves only S3's \
                 bucket notification configurations. Set AWS_ENDPOINT_URL_S3 to your object store for the application \
                 only, not for deployment tools.",
                head.method
            )));
        }
    };
    // The name becomes part of an ARN, in which `*` would be a wildcard. The store checks the rest.
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    if bucket.len() > BUCKET_BYTES_MAX || !bucket.bytes().all(is_allowed) {
        let error = ErrorResponse::new(400, "InvalidBucketName", "The specified bucket is not valid.");
        return Some(Routed { operation: Err(error), bucket: String::new() });
    }
    Some(Routed { operation: Ok(operation), bucket: bucket.to_owned() })
}

/// The status is 400 instead of S3's 501, because operators are alerted to server errors.
fn refusal(message: &str) -> Option<Routed> {
    Some(Routed { operation: Err(ErrorResponse::new(400, "NotImplemented", message)), bucket: String::new() })
}
