//! DynamoDB's errors, with the HTTP status, exception type and message of each.

/// Expands to the `__type` of a DynamoDB exception: its name with DynamoDB's namespace.
#[macro_export]
macro_rules! dynamodb {
    ($name:literal) => {
        concat!("com.amazonaws.dynamodb.v20120810#", $name)
    };
}

mod catalog;
mod wire;
mod wording;

pub use wording::InvalidValue;

use bytes::Bytes;
use stator_aws::{Error, ErrorResponse, arn::Owner};
use stator_commands::{
    Refusal,
    capacity::{Limit, Throttled},
    transactions::{CancellationReason, CancellationReasons},
};
use stator_expression::ExpressionError;

/// An API error. The variants correspond to DynamoDB's exceptions.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum ApiError {
    /// The body is not JSON, or a request field has the wrong type. There is no message if the body could not be parsed
    /// at all.
    #[error("the request could not be read: {0:?}")]
    Serialization(Option<String>),
    /// `ValidationException`, with its message.
    #[error("{0}")]
    Validation(String),
    /// A `ValidationException` about an attribute value. Its wording depends on the operation.
    #[error("{0}")]
    InvalidValue(InvalidValue),
    /// `X-Amz-Target` names no supported operation.
    #[error("no such operation")]
    UnknownOperation,
    /// The condition expression was false. `item` is the current item in the item encoding, if the client requested it.
    #[error("the conditional request failed")]
    ConditionFailed {
        /// The current item, or `None` if it does not exist or was not requested.
        item: Option<Bytes>,
    },
    /// A PartiQL INSERT found an existing key. `item` is the current item, if the client requested it.
    #[error("an item with this key already exists")]
    DuplicateItem {
        /// The current item in the item encoding, or `None` if it was not requested.
        item: Option<Bytes>,
    },
    /// The write would exceed the size limit of an item collection.
    #[error("the item collection is full")]
    CollectionFull,
    /// A transaction was cancelled. Holds a cancellation reason for each of its items, in order.
    #[error("the transaction is cancelled")]
    TransactionCanceled(CancellationReasons),
    /// A non-transactional write hit an item that is part of a transaction in progress.
    #[error("a transaction is in progress on the item")]
    TransactionConflict,
    /// An earlier request with the same client request token is still in progress.
    #[error("a request with the same token is still in progress")]
    TransactionInProgress,
    /// The client request token was already used for a different request.
    #[error("the request token was used for another request")]
    IdempotentParameterMismatch,
    /// `ResourceNotFoundException`, with its message.
    #[error("{0}")]
    ResourceNotFound(String),
    /// `GlobalTableNotFoundException`, returned by the legacy (2017) global tables operations.
    #[error("{0}")]
    GlobalTableNotFound(String),
    /// An exception defined by a crate that depends on this one, such as the backup API's exceptions.
    #[error("{}", .0.message.as_deref().unwrap_or_default())]
    Other(Box<ErrorResponse>),
    /// The resource has no policy, or its policy does not have the expected revision. Holds the details.
    #[error("{POLICY_NOT_FOUND}: {0}")]
    PolicyNotFound(String),
    /// `ResourceInUseException`, with its message.
    #[error("{0}")]
    ResourceInUse(String),
    /// `LimitExceededException`, with its message.
    #[error("{0}")]
    LimitExceeded(String),
    /// `AccessDeniedException`, with its message.
    #[error("{0}")]
    AccessDenied(String),
    /// The request was throttled because the server cannot accept it now. It had no effect.
    #[error("{0}")]
    Throttled(String),
    /// The request exceeded the capacity of a table or index. It had no effect.
    #[error("the capacity is exceeded")]
    ThroughputExceeded(Box<Throttled>),
    /// An internal server error. The request may or may not have taken effect.
    #[error("{0}")]
    Internal(String),
    /// The service is temporarily unavailable. The request had no effect.
    #[error("{0}")]
    Unavailable(String),
    /// The shard iterator has expired.
    #[error("the shard iterator is too old")]
    ExpiredIterator(String),
    /// The requested stream records are no longer retained.
    #[error("the stream records are no longer retained")]
    TrimmedDataAccess,
    /// An authentication error, or an error in receiving the request. Create this variant only through `From`, which
    /// maps the other errors common to all AWS services to their own variants.
    #[error(transparent)]
    Common(Error),
}

impl ApiError {
    /// Returns a `ValidationException` with this message.
    pub fn validation(text: impl Into<String>) -> ApiError {
        ApiError::Validation(text.into())
    }

    /// Returns whether this is an authentication or authorization error.
    pub fn is_auth_error(&self) -> bool {
        matches!(self, ApiError::AccessDenied(_)) || matches!(self, ApiError::Common(error) if error.is_auth_error())
    }

    /// Returns the error response. `owner` supplies the region and account of ARNs. If it is `None`, fields that
    /// contain ARNs are omitted.
    pub fn into_response(self, owner: Option<&Owner>) -> ErrorResponse {
        match self {
            ApiError::ThroughputExceeded(throttled) => throughput_exceeded(&throttled, owner),
            error => error.into(),
        }
    }

    /// Returns the error of item operations for a missing table: "Requested resource not found".
    pub fn no_such_table() -> ApiError {
        ApiError::ResourceNotFound("Requested resource not found".into())
    }

    /// Returns the error of table operations for a missing table. The message includes the table's name.
    pub fn table_not_found(name: &str) -> ApiError {
        ApiError::ResourceNotFound(format!("Requested resource not found: Table: {name} not found"))
    }

    /// Returns the error of tag operations for a missing resource. The message includes the ARN.
    pub fn tagged_not_found(resource_arn: &str) -> ApiError {
        ApiError::ResourceNotFound(format!("Requested resource not found: ResourceArn: {resource_arn} not found"))
    }

    /// Returns the error for a server bug or an unknown outcome. SDKs retry the request.
    pub fn internal() -> ApiError {
        Error::internal().into()
    }

    /// Returns the error for a temporary failure that had no effect. SDKs retry the request.
    pub fn unavailable() -> ApiError {
        Error::unavailable().into()
    }

    /// Returns whether a batch operation reports items that hit this error as unprocessed, for the client to retry,
    /// instead of failing as a whole.
    pub fn is_unprocessed(&self) -> bool {
        matches!(
            self,
            ApiError::Throttled(_)
                | ApiError::ThroughputExceeded(_)
                | ApiError::Unavailable(_)
                | ApiError::Internal(_)
                | ApiError::TransactionConflict
        )
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        match error {
            Error::Serialization(text) => ApiError::Serialization(text),
            Error::Validation(text) => ApiError::Validation(text),
            Error::AccessDenied(text) => ApiError::AccessDenied(text),
            Error::Throttled(text) => ApiError::Throttled(text),
            Error::Internal(text) => ApiError::Internal(text),
            Error::Unavailable(text) => ApiError::Unavailable(text),
            Error::UnknownOperation => ApiError::UnknownOperation,
            error => ApiError::Common(error),
        }
    }
}

impl From<ExpressionError> for ApiError {
    fn from(error: ExpressionError) -> ApiError {
        ApiError::Validation(error.to_string())
    }
}

fn disk_full(node: &str) -> ApiError {
    ApiError::Throttled(format!(
        "The disk of node {node} is nearly full. Reads and deletes still work. Other writes are rejected until disk \
         space is freed"
    ))
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> ApiError {
        match refusal {
            Refusal::ConditionFailed { old_item } => ApiError::ConditionFailed { item: old_item },
            Refusal::Invalid(text) => ApiError::Validation(text),
            Refusal::CollectionFull => ApiError::CollectionFull,
            Refusal::NoSuchTable => ApiError::no_such_table(),
            Refusal::TransactionConflict => ApiError::TransactionConflict,
            Refusal::Cancelled(reasons) => ApiError::TransactionCanceled(reasons),
            Refusal::TokenMismatch => ApiError::IdempotentParameterMismatch,
            Refusal::TransactionInProgress => ApiError::TransactionInProgress,
            Refusal::TransactionTooLarge => ApiError::validation(TRANSACTION_TOO_LARGE),
            // The transaction coordinator handles `TooLargeForOne` itself, so that error should never reach a client.
            Refusal::TooLargeForOne => ApiError::internal(),
            Refusal::Throttled(throttled) => ApiError::ThroughputExceeded(throttled),
            Refusal::Overloaded => ApiError::Throttled(
                "The request was throttled because the partition has too much work waiting. Retry it later.".into(),
            ),
            Refusal::DiskFull(node) => disk_full(&node.to_string()),
            Refusal::RegionDiskFull(region, node) => disk_full(&format!("{node} in region {region}")),
            Refusal::ChangeLogFull => ApiError::Throttled(INDEX_PROVISIONED.into()),
            Refusal::StreamFull => ApiError::Throttled(
                "The table's stream has reached its disk quota. Writes are accepted again as records expire after 24 \
                 hours, or at once if the stream is disabled. `stator status` has other remedies"
                    .into(),
            ),
            Refusal::NoSuchShard => {
                ApiError::ResourceNotFound("Requested resource not found: Shard does not exist".into())
            }
            // The reason may name the archive's location, which is not for clients. The node logs it.
            Refusal::ArchiveUnreadable(_) => ApiError::Internal(
                "The stream records are in the cluster's archive, which is unavailable or has lost their file. Later \
                 records can still be read. An operator finds the cause with `stator status`"
                    .into(),
            ),
            Refusal::Trimmed => ApiError::TrimmedDataAccess,
            Refusal::StaleEpoch { .. }
            | Refusal::Retired { .. }
            | Refusal::NotLeader { .. }
            | Refusal::StrongTable
            | Refusal::Unavailable(_) => ApiError::unavailable(),
            Refusal::TooOld | Refusal::DeadlinePassed => ApiError::internal(),
        }
    }
}

/// HTTP status and non-JSON body for a request that does not use the DynamoDB protocol (wrong method, path or content
/// type).
pub const WRONG_PROTOCOL_RESPONSE: (u16, &str) = (404, "<UnknownOperationException/>\n");

const CONDITION_FAILED: &str = "The conditional request failed";
const DUPLICATE: &str = "Duplicate primary key exists in table";
const COLLECTION_FULL: &str = "Collection size exceeded.";
const CONFLICT: &str = "Transaction is ongoing for the item";
const THROTTLED: &str = "Throughput exceeds the current capacity of your table or index. DynamoDB is automatically \
                         scaling your table or index so please try again shortly. If exceptions persist, check if you \
                         have a hot key: \
                         https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/bp-partition-key-design.html";
const INDEX_THROTTLED: &str = "Throughput exceeds the current capacity for one or more global secondary indexes. \
                               DynamoDB is automatically scaling your index so please try again shortly.";
const PROVISIONED: &str = "The level of configured provisioned throughput for the table was exceeded. Consider \
                           increasing your provisioning level with the UpdateTable API.";
const INDEX_PROVISIONED: &str = "The level of configured provisioned throughput for one or more global secondary \
                                 indexes of the table was exceeded. Consider increasing your provisioning level for \
                                 the under-provisioned global secondary indexes with the UpdateTable API";
const ON_DEMAND_MAXIMUM: &str = "Throughput exceeds the maximum OnDemandThroughput configured on table or index";
const POLICY_NOT_FOUND: &str = "Resource-based policy not found for the provided ResourceArn";
const TRANSACTION_TOO_LARGE: &str = "The transaction's aggregate item size cannot exceed 4 MB";
const TRIMMED: &str = "The operation attempted to read past the oldest stream record in a shard.";
const IN_PROGRESS: &str = "Transaction from previous request is still in progress";
const TOKEN_MISMATCH: &str = "Different payload was used with the same idempotency token";

/// Returns the `Code` field of a transaction's cancellation reason.
pub fn reason_code(reason: Option<&CancellationReason>) -> &'static str {
    match reason {
        None => "None",
        Some(CancellationReason::ConditionFailed { .. }) => "ConditionalCheckFailed",
        Some(CancellationReason::Duplicate { .. }) => "DuplicateItem",
        Some(CancellationReason::Conflict) => "TransactionConflict",
        Some(CancellationReason::CollectionFull) => "ItemCollectionSizeLimitExceeded",
        Some(CancellationReason::Invalid(_)) => "ValidationError",
        Some(CancellationReason::Throttled) => "ThrottlingError",
        Some(CancellationReason::ProvisionedThroughputExceeded) => "ProvisionedThroughputExceeded",
    }
}

/// Returns the `Message` field of a transaction's cancellation reason.
pub fn reason_message(reason: &CancellationReason) -> &str {
    match reason {
        CancellationReason::ConditionFailed { .. } => CONDITION_FAILED,
        CancellationReason::Duplicate { .. } => DUPLICATE,
        CancellationReason::Conflict => CONFLICT,
        CancellationReason::CollectionFull => COLLECTION_FULL,
        CancellationReason::Invalid(text) => text,
        CancellationReason::Throttled => THROTTLED,
        CancellationReason::ProvisionedThroughputExceeded => PROVISIONED,
    }
}

impl From<ApiError> for ErrorResponse {
    fn from(error: ApiError) -> ErrorResponse {
        match error {
            ApiError::Common(error) => error.into(),
            ApiError::Serialization(message) => Error::Serialization(message).into(),
            ApiError::Validation(text) => Error::Validation(text).into(),
            ApiError::InvalidValue(invalid) => Error::Validation(invalid.to_string()).into(),
            ApiError::UnknownOperation => Error::UnknownOperation.into(),
            ApiError::ConditionFailed { item } => {
                wire::with_item(bad_request(dynamodb!("ConditionalCheckFailedException"), CONDITION_FAILED), item)
            }
            ApiError::DuplicateItem { item } => {
                wire::with_item(bad_request(dynamodb!("DuplicateItemException"), DUPLICATE), item)
            }
            ApiError::CollectionFull => {
                bad_request(dynamodb!("ItemCollectionSizeLimitExceededException"), COLLECTION_FULL)
            }
            ApiError::TransactionCanceled(reasons) => transaction_canceled(reasons),
            ApiError::TransactionConflict => bad_request(dynamodb!("TransactionConflictException"), CONFLICT),
            ApiError::TransactionInProgress => capitalized(dynamodb!("TransactionInProgressException"), IN_PROGRESS),
            ApiError::IdempotentParameterMismatch => {
                capitalized(dynamodb!("IdempotentParameterMismatchException"), TOKEN_MISMATCH)
            }
            ApiError::ResourceNotFound(text) => bad_request(dynamodb!("ResourceNotFoundException"), text),
            ApiError::GlobalTableNotFound(text) => bad_request(dynamodb!("GlobalTableNotFoundException"), text),
            ApiError::Other(response) => *response,
            ApiError::PolicyNotFound(_) => bad_request(dynamodb!("PolicyNotFoundException"), error.to_string()),
            ApiError::ResourceInUse(text) => bad_request(dynamodb!("ResourceInUseException"), text),
            ApiError::LimitExceeded(text) => bad_request(dynamodb!("LimitExceededException"), text),
            ApiError::AccessDenied(text) => Error::AccessDenied(text).into(),
            ApiError::Throttled(text) => Error::Throttled(text).into(),
            ApiError::ThroughputExceeded(throttled) => throughput_exceeded(&throttled, None),
            ApiError::Internal(text) => Error::Internal(text).into(),
            ApiError::Unavailable(text) => Error::Unavailable(text).into(),
            ApiError::ExpiredIterator(text) => bad_request(dynamodb!("ExpiredIteratorException"), text),
            ApiError::TrimmedDataAccess => bad_request(dynamodb!("TrimmedDataAccessException"), TRIMMED),
        }
    }
}

fn bad_request(type_name: &'static str, message: impl Into<String>) -> ErrorResponse {
    ErrorResponse::new(400, type_name, message)
}

/// Like [`bad_request`], for exceptions whose message has the key `Message`.
fn capitalized(type_name: &'static str, message: impl Into<String>) -> ErrorResponse {
    bad_request(type_name, message).capitalized()
}

fn transaction_canceled(reasons: CancellationReasons) -> ErrorResponse {
    let codes: Vec<&str> = reasons.iter().map(|reason| reason_code(reason.as_ref())).collect();
    let text =
        format!("Transaction cancelled, please refer cancellation reasons for specific reasons [{}]", codes.join(", "));
    let mut response = capitalized(dynamodb!("TransactionCanceledException"), text);
    wire::write_reasons(&reasons, response.leading_member("CancellationReasons"));
    response
}

fn throughput_exceeded(throttled: &Throttled, owner: Option<&Owner>) -> ErrorResponse {
    let (type_name, text) = match (throttled.is_on_demand, throttled.limit, &throttled.index) {
        (false, _, None) => (dynamodb!("ProvisionedThroughputExceededException"), PROVISIONED),
        (false, _, Some(_)) => (dynamodb!("ProvisionedThroughputExceededException"), INDEX_PROVISIONED),
        (true, Limit::OnDemandMaximum, _) => (ErrorResponse::THROTTLING, ON_DEMAND_MAXIMUM),
        (true, Limit::Provisioned | Limit::Partition, None) => (ErrorResponse::THROTTLING, THROTTLED),
        (true, Limit::Provisioned | Limit::Partition, Some(_)) => (ErrorResponse::THROTTLING, INDEX_THROTTLED),
    };
    let mut response = bad_request(type_name, text);
    if let Some(owner) = owner {
        wire::add_throttling_reasons(&mut response, throttled, owner);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::CapacityKind;

    #[test]
    fn throttling_message_differs_for_global_index_and_table() {
        let text = |index: Option<&str>, is_on_demand| {
            let throttled = Throttled {
                table: "music".to_owned(),
                index: index.map(str::to_owned),
                kind: CapacityKind::Write,
                limit: Limit::Partition,
                is_on_demand,
                entry: None,
            };
            ErrorResponse::from(ApiError::ThroughputExceeded(Box::new(throttled))).message.unwrap_or_default()
        };
        let several = "one or more global secondary indexes";
        for is_on_demand in [true, false] {
            assert!(text(Some("by_title"), is_on_demand).contains(several));
            assert!(!text(None, is_on_demand).contains(several));
        }
        assert!(text(None, true).ends_with("check if you have a hot key: https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/bp-partition-key-design.html"));
    }

    /// Checks each error's namespace, HTTP status and the case of the `message` key, because clients depend on all
    /// three.
    #[test]
    fn errors_are_rendered_with_the_expected_status_type_and_message() {
        let text = || "why".to_owned();
        let dynamodb =
            |name: &str, text: &str| format!(r#"{{"__type":"com.amazonaws.dynamodb.v20120810#{name}",{text}}}"#);
        let service = |name: &str, text: &str| format!(r#"{{"__type":"com.amazon.coral.service#{name}"{text}}}"#);
        for (error, status, expected) in [
            (ApiError::Serialization(None), 400, service("SerializationException", "")),
            (
                ApiError::Serialization(Some("say \"a\"".into())),
                400,
                service("SerializationException", r#","Message":"say \"a\"""#),
            ),
            (ApiError::UnknownOperation, 400, service("UnknownOperationException", "")),
            (ApiError::ResourceNotFound(text()), 400, dynamodb("ResourceNotFoundException", r#""message":"why""#)),
            (
                ApiError::GlobalTableNotFound(text()),
                400,
                dynamodb("GlobalTableNotFoundException", r#""message":"why""#),
            ),
            (
                ApiError::PolicyNotFound(text()),
                400,
                dynamodb("PolicyNotFoundException", &format!(r#""message":"{POLICY_NOT_FOUND}: why""#)),
            ),
            (ApiError::ResourceInUse(text()), 400, dynamodb("ResourceInUseException", r#""message":"why""#)),
            (ApiError::LimitExceeded(text()), 400, dynamodb("LimitExceededException", r#""message":"why""#)),
            (
                Error::MissingAuthenticationToken.into(),
                400,
                service(
                    "MissingAuthenticationTokenException",
                    r#","message":"Request is missing Authentication Token""#,
                ),
            ),
            (
                Error::IncompleteSignature(text()).into(),
                400,
                service("IncompleteSignatureException", r#","message":"why""#),
            ),
            (
                Error::UnrecognizedClient.into(),
                400,
                service(
                    "UnrecognizedClientException",
                    r#","message":"The security token included in the request is invalid.""#,
                ),
            ),
            (
                Error::DummyAccessKey.into(),
                400,
                service(
                    "UnrecognizedClientException",
                    concat!(
                        r#","message":"The security token included in the request is invalid. "#,
                        r#"Made-up credentials are for `stator dev` only. "#,
                        r#"Create an access key with `stator keys create --data DIR`""#,
                    ),
                ),
            ),
            (
                Error::UnexpectedSessionToken.into(),
                400,
                service(
                    "UnrecognizedClientException",
                    concat!(
                        r#","message":"The security token included in the request is invalid. "#,
                        r#"The access key has no session token: unset AWS_SESSION_TOKEN""#,
                    ),
                ),
            ),
            (Error::InvalidSignature(text()).into(), 400, service("InvalidSignatureException", r#","message":"why""#)),
            (ApiError::AccessDenied(text()), 400, service("AccessDeniedException", r#","Message":"why""#)),
            (
                ApiError::Throttled(text()),
                400,
                r#"{"__type":"com.amazon.coral.availability#ThrottlingException","message":"why"}"#.into(),
            ),
            (
                ApiError::Unavailable(text()),
                503,
                r#"{"__type":"com.amazon.coral.availability#ServiceUnavailableException","message":"why"}"#.into(),
            ),
            (ApiError::ExpiredIterator(text()), 400, dynamodb("ExpiredIteratorException", r#""message":"why""#)),
            (
                ApiError::TrimmedDataAccess,
                400,
                dynamodb("TrimmedDataAccessException", &format!(r#""message":"{TRIMMED}""#)),
            ),
            (Error::RequestTooLarge.into(), 413, service("RequestEntityTooLargeException", "")),
            (
                Error::RequestTimeout.into(),
                503,
                service(
                    "RequestTimeoutException",
                    r#","message":"The request's body did not arrive in time. Retry the request.""#,
                ),
            ),
        ] {
            let wire = ErrorResponse::from(error);
            let mut out = Vec::new();
            wire.write_json(&mut out);
            assert_eq!((wire.status, String::from_utf8_lossy(&out).into_owned()), (status, expected));
        }
    }
}
