//! The errors with which a distribution answers.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use stator_api_gateway_service::listener::{Body, BodyError, UpstreamError};
use stator_cloudfront_model::{
    events::{RequestError, ValidationError},
    state::EventType,
};

/// The viewer sees the text only if the status is 4xx. Other texts are for the distribution's log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("{0}")]
    Forbidden(&'static str),
    #[error("{}: the function failed: {reason}", .event_type.name())]
    Execution { event_type: EventType, reason: String },
    #[error("{}: {error}", .event_type.name())]
    Validation { event_type: EventType, error: ValidationError },
    #[error("{0}")]
    Unavailable(String),
    #[error("the request to the origin failed: {0}")]
    Origin(String),
    #[error("the origin did not respond within its OriginReadTimeout")]
    OriginTimeout,
}

impl Error {
    /// Returns the status, and the label `reason` of the metric.
    pub fn classify(&self) -> (StatusCode, &'static str) {
        match self {
            Error::Request(RequestError::Invalid(_)) => (StatusCode::BAD_REQUEST, "request"),
            Error::Request(RequestError::TooLarge) => (StatusCode::PAYLOAD_TOO_LARGE, "request"),
            Error::Forbidden(_) => (StatusCode::FORBIDDEN, "request"),
            Error::Execution { .. } => (StatusCode::SERVICE_UNAVAILABLE, "execution"),
            Error::Validation { .. } => (StatusCode::BAD_GATEWAY, "validation"),
            Error::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            Error::Origin(_) => (StatusCode::BAD_GATEWAY, "origin"),
            Error::OriginTimeout => (StatusCode::GATEWAY_TIMEOUT, "origin"),
        }
    }

    pub fn response(&self) -> Response<Body> {
        let (status, _) = self.classify();
        let text = if status.is_client_error() { format!("{self}\n") } else { format!("{status}\n") };
        let mut response = Response::new(Body::from(Bytes::from(text)));
        *response.status_mut() = status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        response.headers_mut().insert("x-cache", HeaderValue::from_static("Error from cloudfront"));
        response
    }
}

impl From<BodyError> for Error {
    fn from(error: BodyError) -> Error {
        match error {
            BodyError::TooLarge => RequestError::TooLarge.into(),
            BodyError::OverBudget => Error::Unavailable(error.to_string()),
            BodyError::Timeout | BodyError::Incomplete(_) => RequestError::Invalid("The body is incomplete").into(),
        }
    }
}

impl From<UpstreamError> for Error {
    fn from(error: UpstreamError) -> Error {
        match error {
            UpstreamError::NotAllowed(reason) | UpstreamError::Failed(reason) => Error::Origin(reason),
            UpstreamError::Overloaded => Error::Unavailable(error.to_string()),
            UpstreamError::Timeout => Error::OriginTimeout,
            UpstreamError::RequestBody(error) => error.into(),
        }
    }
}

impl From<http::Error> for Error {
    fn from(error: http::Error) -> Error {
        Error::Origin(error.to_string())
    }
}
