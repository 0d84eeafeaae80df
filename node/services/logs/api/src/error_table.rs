//! The errors of the Logs API. This is the only place that maps them to an HTTP status, an exception type and a
//! message.

use crate::pattern::PatternError;
use serde_json::json;
use stator_catalog::CatalogRefusal;
use stator_dynamodb_api::ApiError;
use stator_partition::Refusal;

/// An error response of the Logs API. The variants correspond to the API's exceptions.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum LogsError {
    /// An error that is common to all services, such as a wrong type, a violated constraint or a bad signature.
    #[error(transparent)]
    Shared(#[from] ApiError),
    /// An `InvalidParameterException` with this message.
    #[error("{0}")]
    InvalidParameter(String),
    /// A `ResourceNotFoundException` with this message.
    #[error("{0}")]
    ResourceNotFound(String),
    /// A `ResourceAlreadyExistsException` with this message.
    #[error("{0}")]
    ResourceAlreadyExists(String),
    /// A `LimitExceededException` with this message.
    #[error("{0}")]
    LimitExceeded(String),
    /// An `UnknownOperationException`: the request names no supported operation.
    #[error("no such operation")]
    UnknownOperation,
}

impl LogsError {
    /// Returns an `InvalidParameterException` with this message.
    pub fn invalid(text: impl Into<String>) -> LogsError {
        LogsError::InvalidParameter(text.into())
    }

    /// Returns the error for a log group that does not exist.
    pub fn no_such_group() -> LogsError {
        LogsError::ResourceNotFound("The specified log group does not exist.".to_owned())
    }

    /// Returns the error for a log stream that does not exist.
    pub fn no_such_stream() -> LogsError {
        LogsError::ResourceNotFound("The specified log stream does not exist.".to_owned())
    }

    /// Returns the error for creating a log group that already exists.
    pub fn group_exists() -> LogsError {
        LogsError::ResourceAlreadyExists("The specified log group already exists".to_owned())
    }

    pub(crate) fn bad_token() -> LogsError {
        LogsError::invalid("The specified nextToken is invalid.")
    }

    /// Returns the error for an internal failure or an unknown outcome. SDKs retry the request.
    pub fn internal() -> LogsError {
        LogsError::Shared(ApiError::internal())
    }
}

impl From<PatternError> for LogsError {
    fn from(error: PatternError) -> LogsError {
        LogsError::InvalidParameter(error.to_string())
    }
}

impl From<Refusal> for LogsError {
    fn from(refusal: Refusal) -> LogsError {
        LogsError::Shared(refusal.into())
    }
}

impl From<CatalogRefusal> for LogsError {
    fn from(refusal: CatalogRefusal) -> LogsError {
        LogsError::Shared(refusal.into())
    }
}

/// A Logs API error in the form in which it is sent to the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogsWireError {
    /// The HTTP status code.
    pub status: u16,
    /// The exception's name, sent as `__type`.
    pub type_name: &'static str,
    /// The error message. It is omitted from the body if empty.
    pub message: String,
}

impl From<LogsError> for LogsWireError {
    fn from(error: LogsError) -> LogsWireError {
        let wire = |status, type_name, message: String| LogsWireError { status, type_name, message };
        match error {
            LogsError::InvalidParameter(text) => wire(400, "InvalidParameterException", text),
            // The Logs API uses this type for constraint violations, which other services report as
            // `ValidationException`.
            LogsError::Shared(ApiError::Validation(text)) => wire(400, "InvalidParameterException", text),
            LogsError::Shared(ApiError::Throttled(_) | ApiError::ThroughputExceeded(_)) => {
                wire(400, "ThrottlingException", "Rate exceeded".to_owned())
            }
            LogsError::Shared(error) if error == ApiError::internal() || error == ApiError::unavailable() => {
                wire(500, "ServiceUnavailableException", "The service cannot complete the request.".to_owned())
            }
            LogsError::Shared(ApiError::Internal(text) | ApiError::Unavailable(text)) => {
                wire(500, "ServiceUnavailableException", text)
            }
            LogsError::Shared(error) => {
                let shared = stator_dynamodb_api::ErrorResponse::from(error);
                wire(shared.status, shared.short_name(), shared.message.clone().unwrap_or_default())
            }
            LogsError::ResourceNotFound(text) => wire(400, "ResourceNotFoundException", text),
            LogsError::ResourceAlreadyExists(text) => wire(400, "ResourceAlreadyExistsException", text),
            LogsError::LimitExceeded(text) => wire(400, "LimitExceededException", text),
            LogsError::UnknownOperation => wire(400, "UnknownOperationException", String::new()),
        }
    }
}

impl LogsWireError {
    /// Returns the JSON body of the error response.
    pub fn body(&self) -> Vec<u8> {
        let body = match self.message.as_str() {
            "" => json!({ "__type": self.type_name }),
            message => json!({ "__type": self.type_name, "message": message }),
        };
        body.to_string().into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_map_to_http_status_and_exception_type() {
        for (error, status, type_name) in [
            (LogsError::no_such_group(), 400, "ResourceNotFoundException"),
            (LogsError::group_exists(), 400, "ResourceAlreadyExistsException"),
            (LogsError::UnknownOperation, 400, "UnknownOperationException"),
            (ApiError::validation("why").into(), 400, "InvalidParameterException"),
            (ApiError::UnrecognizedClient.into(), 400, "UnrecognizedClientException"),
            (ApiError::Serialization(None).into(), 400, "SerializationException"),
            (Refusal::Overloaded.into(), 400, "ThrottlingException"),
            (Refusal::DeadlinePassed.into(), 500, "ServiceUnavailableException"),
        ] {
            let wire = LogsWireError::from(error);
            assert_eq!((wire.status, wire.type_name), (status, type_name));
            let body: serde_json::Value = serde_json::from_slice(&wire.body()).expect("JSON");
            assert_eq!(body["__type"], type_name);
        }
    }
}
