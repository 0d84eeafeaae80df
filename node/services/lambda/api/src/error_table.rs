//! The errors of the Lambda API. This is the only place that assigns each error its HTTP status, exception type and
//! message.

use serde_json::json;
use stator_catalog::{CatalogRefusal, FunctionRefusal};
use stator_dynamodb_api::{ApiError, arn::Owner};
use stator_partition::Refusal;

/// The `Reason` field of a `TooManyRequestsException`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ThrottleReason {
    /// The concurrency limit shared by all functions was reached.
    Region,
    /// The function's reserved concurrency was reached.
    Reserved,
    /// The limit on requests, shared by all callers, was reached.
    Caller,
}

impl ThrottleReason {
    fn name(self) -> &'static str {
        match self {
            ThrottleReason::Region => "ConcurrentInvocationLimitExceeded",
            ThrottleReason::Reserved => "ReservedFunctionConcurrentInvocationLimitExceeded",
            ThrottleReason::Caller => "CallerRateLimitExceeded",
        }
    }
}

/// An error of a Lambda API request. Most variants correspond to Lambda's exception types.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum LambdaError {
    /// An error whose message is the same in all AWS services, such as a type, constraint or signature error.
    #[error(transparent)]
    Shared(#[from] ApiError),
    /// The catalog rejected the change to a function.
    #[error(transparent)]
    Refused(#[from] FunctionRefusal),
    /// An `InvalidParameterValueException` with this message.
    #[error("{0}")]
    InvalidParameterValue(String),
    /// The payload or client context of an invocation is not valid JSON.
    #[error("{0}")]
    InvalidRequestContent(String),
    /// A `ResourceNotFoundException` with this message.
    #[error("{0}")]
    ResourceNotFound(String),
    /// A `ResourceConflictException` with this message.
    #[error("{0}")]
    ResourceConflict(String),
    /// A `ResourceInUseException` with this message.
    #[error("{0}")]
    ResourceInUse(String),
    /// The HTTP method and path match no operation.
    #[error("no such operation")]
    UnknownOperation,
    /// The request body of `operation` exceeds the limit of `bytes_max` bytes.
    #[error("the request exceeds the limit of {bytes_max} bytes")]
    EntityTooLarge { bytes_max: usize, operation: &'static str },
    /// The payload of an invocation has `bytes` bytes, which exceeds the limit of `bytes_max`.
    #[error("the payload of {bytes} bytes is too large")]
    PayloadTooLarge { bytes: usize, bytes_max: usize },
    /// The request was throttled.
    #[error("too many requests")]
    TooManyRequests(ThrottleReason),
    /// The invocation was stopped because the function is part of a recursive loop.
    #[error("{0}")]
    RecursiveInvocation(String),
    /// The function's runtime is not available here.
    #[error("{0}")]
    InvalidRuntime(String),
    /// The code package of a function version is invalid.
    #[error("{0}")]
    InvalidZipFile(String),
    /// An internal error. The request either had no effect, or its outcome is unknown.
    #[error("{0}")]
    Service(String),
    /// The node is shutting down and has aborted the invocation or not started it. This does not count as a function
    /// error.
    #[error("{0}")]
    Stopping(String),
}

impl LambdaError {
    /// Creates an `InvalidParameterValueException` with the given message.
    pub fn invalid(text: impl Into<String>) -> LambdaError {
        LambdaError::InvalidParameterValue(text.into())
    }

    /// Creates the generic error for an internal failure or an unknown outcome. AWS SDKs retry the request.
    pub fn internal() -> LambdaError {
        LambdaError::Service("An error occurred and the request cannot be processed.".to_owned())
    }

    /// Creates the error for an event source mapping that does not exist.
    pub fn no_such_mapping() -> LambdaError {
        LambdaError::ResourceNotFound("The resource you requested does not exist.".to_owned())
    }

    /// Creates the error for a function, version or alias that does not exist.
    pub fn no_such_function(name: &str, qualifier: Option<&str>) -> LambdaError {
        let qualifier = qualifier.map(str::to_owned);
        LambdaError::Refused(FunctionRefusal::NoSuchFunction { name: name.to_owned(), qualifier })
    }
}

impl From<CatalogRefusal> for LambdaError {
    fn from(refusal: CatalogRefusal) -> LambdaError {
        match refusal {
            CatalogRefusal::Function(refusal) => LambdaError::Refused(refusal),
            CatalogRefusal::NoSuchMapping(_) => LambdaError::no_such_mapping(),
            CatalogRefusal::MappingBusy(_) => {
                LambdaError::ResourceInUse("Cannot update the event source mapping because it is in use.".to_owned())
            }
            // This message is generic. CreateEventSourceMapping builds a more specific one that names the event source
            // and the function.
            CatalogRefusal::MappingExists(id) => LambdaError::ResourceConflict(format!(
                "The event source arn and function provided mapping already exists. Please update or delete the existing \
                 mapping with UUID {id}"
            )),
            other => LambdaError::Shared(other.into()),
        }
    }
}

impl From<Refusal> for LambdaError {
    fn from(refusal: Refusal) -> LambdaError {
        LambdaError::Shared(refusal.into())
    }
}

/// The HTTP response for a Lambda API error.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LambdaErrorResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The exception name, sent in the `x-amzn-ErrorType` header.
    pub type_name: String,
    /// The error message for the client.
    pub message: String,
    /// The response's `Reason` field, set only for throttling errors.
    pub reason: Option<&'static str>,
}

impl LambdaErrorResponse {
    fn new(status: u16, type_name: &str, message: impl Into<String>) -> LambdaErrorResponse {
        LambdaErrorResponse { status, type_name: type_name.to_owned(), message: message.into(), reason: None }
    }

    /// Builds the response for `error`. `owner` supplies the region and account for ARNs in the message.
    pub fn from_error(error: LambdaError, owner: &Owner) -> LambdaErrorResponse {
        match error {
            LambdaError::Shared(error) => shared_error_response(error),
            LambdaError::Refused(refusal) => refusal_response(refusal, owner),
            LambdaError::InvalidParameterValue(text) => {
                LambdaErrorResponse::new(400, "InvalidParameterValueException", text)
            }
            LambdaError::InvalidRequestContent(text) => {
                LambdaErrorResponse::new(400, "InvalidRequestContentException", text)
            }
            LambdaError::ResourceNotFound(text) => LambdaErrorResponse::new(404, "ResourceNotFoundException", text),
            LambdaError::ResourceConflict(text) => LambdaErrorResponse::new(409, "ResourceConflictException", text),
            LambdaError::ResourceInUse(text) => LambdaErrorResponse::new(400, "ResourceInUseException", text),
            LambdaError::UnknownOperation => LambdaErrorResponse::new(
                403,
                "AccessDeniedException",
                "Unable to determine service/operation name to be authorized",
            ),
            LambdaError::EntityTooLarge { bytes_max, operation } => LambdaErrorResponse::new(
                413,
                "RequestEntityTooLargeException",
                format!("Request must be smaller than {bytes_max} bytes for the {operation} operation"),
            ),
            LambdaError::PayloadTooLarge { bytes, bytes_max } => LambdaErrorResponse::new(
                413,
                "RequestTooLargeException",
                format!("{bytes} byte payload is too large for the Invoke operation (limit {bytes_max} bytes)"),
            ),
            LambdaError::TooManyRequests(reason) => LambdaErrorResponse {
                reason: Some(reason.name()),
                ..LambdaErrorResponse::new(429, "TooManyRequestsException", "Rate Exceeded.")
            },
            LambdaError::RecursiveInvocation(text) => {
                LambdaErrorResponse::new(400, "RecursiveInvocationException", text)
            }
            LambdaError::InvalidRuntime(text) => LambdaErrorResponse::new(502, "InvalidRuntimeException", text),
            LambdaError::InvalidZipFile(text) => LambdaErrorResponse::new(502, "InvalidZipFileException", text),
            LambdaError::Service(text) | LambdaError::Stopping(text) => {
                LambdaErrorResponse::new(500, "ServiceException", text)
            }
        }
    }

    /// Returns the `Type` field of the error response: `User` for a client error, `Service` for a server error.
    pub fn fault_type(&self) -> &'static str {
        if self.status < 500 { "User" } else { "Service" }
    }

    /// Returns the JSON body. Depending on the exception, Lambda's API model names the message field `message` or
    /// `Message`. Exceptions outside the model have no `Type` field.
    pub fn body(&self) -> Vec<u8> {
        let message = json!(self.message);
        let (blame, name) = match self.type_name.as_str() {
            "CodeStorageExceededException"
            | "InvalidParameterValueException"
            | "InvalidRequestContentException"
            | "PolicyLengthExceededException"
            | "PreconditionFailedException"
            | "RequestTooLargeException"
            | "ResourceConflictException"
            | "TooManyRequestsException" => (true, "message"),
            "InvalidRuntimeException"
            | "InvalidZipFileException"
            | "RecursiveInvocationException"
            | "ResourceInUseException"
            | "ResourceNotFoundException"
            | "ServiceException" => (true, "Message"),
            "AccessDeniedException" => (false, "Message"),
            _ => (false, "message"),
        };
        let reason = self.reason.map(|reason| format!(r#""Reason":"{reason}","#)).unwrap_or_default();
        let blame = if blame { format!(r#""Type":"{}","#, self.fault_type()) } else { String::new() };
        format!(r#"{{{reason}{blame}"{name}":{message}}}"#).into_bytes()
    }
}

fn refusal_response(refusal: FunctionRefusal, owner: &Owner) -> LambdaErrorResponse {
    let text = refusal.to_string();
    match refusal {
        FunctionRefusal::NoSuchFunction { name, qualifier } => LambdaErrorResponse::new(
            404,
            "ResourceNotFoundException",
            format!("Function not found: {}", owner.function_arn(&name, qualifier.as_deref())),
        ),
        FunctionRefusal::FunctionExists(name) => {
            LambdaErrorResponse::new(409, "ResourceConflictException", format!("Function already exist: {name}"))
        }
        FunctionRefusal::NoSuchAlias { function, alias } => LambdaErrorResponse::new(
            404,
            "ResourceNotFoundException",
            format!("Cannot find alias arn: {}", owner.function_arn(&function, Some(&alias))),
        ),
        FunctionRefusal::AliasExists { function, alias } => LambdaErrorResponse::new(
            409,
            "ResourceConflictException",
            format!("Alias already exists: {}", owner.function_arn(&function, Some(&alias))),
        ),
        FunctionRefusal::NotFound(text) => LambdaErrorResponse::new(404, "ResourceNotFoundException", text),
        FunctionRefusal::NoEventInvokeConfig { function, qualifier } => LambdaErrorResponse::new(
            404,
            "ResourceNotFoundException",
            format!(
                "The function {} doesn't have an EventInvokeConfig",
                owner.function_arn(&function, Some(&qualifier))
            ),
        ),
        FunctionRefusal::Conflict(text) => LambdaErrorResponse::new(409, "ResourceConflictException", text),
        FunctionRefusal::Invalid(text) => LambdaErrorResponse::new(400, "InvalidParameterValueException", text),
        FunctionRefusal::RevisionMismatch => LambdaErrorResponse::new(
            412,
            "PreconditionFailedException",
            "The Revision Id provided does not match the latest Revision Id. Call the GetFunction/GetAlias API to \
             retrieve the latest Revision Id",
        ),
        FunctionRefusal::CodeStorageFull { .. } => {
            LambdaErrorResponse::new(400, "CodeStorageExceededException", "Code storage limit exceeded.")
        }
        FunctionRefusal::ConfigurationsFull { .. } => {
            LambdaErrorResponse::new(400, "CodeStorageExceededException", text)
        }
        FunctionRefusal::PolicyFull { .. } => LambdaErrorResponse::new(
            400,
            "PolicyLengthExceededException",
            "The final policy size is bigger than the limit.",
        ),
        // Status 500 makes the client retry, which succeeds because the retry uploads the code again.
        FunctionRefusal::UploadTooOld => LambdaErrorResponse::new(500, "ServiceException", text),
    }
}

/// Builds the response for an error that is shared with the DynamoDB API, using Lambda's status code.
fn shared_error_response(error: ApiError) -> LambdaErrorResponse {
    let refuses_caller = error.is_auth_error();
    match error {
        ApiError::Throttled(_) | ApiError::ThroughputExceeded(_) => {
            return LambdaErrorResponse::from_error(
                LambdaError::TooManyRequests(ThrottleReason::Caller),
                &Owner { region: String::new(), account_id: String::new() },
            );
        }
        ApiError::Internal(text) | ApiError::Unavailable(text) => {
            return LambdaErrorResponse::new(500, "ServiceException", text);
        }
        ApiError::Serialization(None) => {
            return LambdaErrorResponse::new(
                400,
                "InvalidRequestContentException",
                "Could not parse request body into json",
            );
        }
        _ => {}
    }
    let response = stator_dynamodb_api::ErrorResponse::from(error);
    let status = if refuses_caller { 403 } else { response.status };
    LambdaErrorResponse::new(status, response.short_name(), response.message.clone().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_status_type_and_json_body_that_lambda_returns() {
        let owner = Owner { region: "us-east-1".into(), account_id: "000000000000".into() };
        let arn = "arn:aws:lambda:us-east-1:000000000000:function:f";
        let upper = |text: &str| format!(r#"{{"Type":"User","Message":"{text}"}}"#);
        let lower = |text: &str| format!(r#"{{"Type":"User","message":"{text}"}}"#);
        let plain = |text: &str| format!(r#"{{"message":"{text}"}}"#);
        for (error, status, type_name, body) in [
            (
                LambdaError::no_such_function("f", None),
                404,
                "ResourceNotFoundException",
                upper(&format!("Function not found: {arn}")),
            ),
            (
                LambdaError::no_such_function("f", Some("7")),
                404,
                "ResourceNotFoundException",
                upper(&format!("Function not found: {arn}:7")),
            ),
            (LambdaError::invalid("why"), 400, "InvalidParameterValueException", lower("why")),
            (
                FunctionRefusal::FunctionExists("f".into()).into(),
                409,
                "ResourceConflictException",
                lower("Function already exist: f"),
            ),
            (
                ApiError::UnrecognizedClient.into(),
                403,
                "UnrecognizedClientException",
                plain("The security token included in the request is invalid."),
            ),
            (ApiError::validation("why").into(), 400, "ValidationException", plain("why")),
            (
                LambdaError::EntityTooLarge { bytes_max: 69_905_067, operation: "CreateFunction" },
                413,
                "RequestEntityTooLargeException",
                plain("Request must be smaller than 69905067 bytes for the CreateFunction operation"),
            ),
            (
                LambdaError::TooManyRequests(ThrottleReason::Reserved),
                429,
                "TooManyRequestsException",
                r#"{"Reason":"ReservedFunctionConcurrentInvocationLimitExceeded","Type":"User","message":"Rate Exceeded."}"#
                    .to_owned(),
            ),
        ] {
            let response = LambdaErrorResponse::from_error(error, &owner);
            assert_eq!((response.status, response.type_name.as_str()), (status, type_name));
            assert_eq!(String::from_utf8_lossy(&response.body()), body);
        }
    }
}
