//! The errors that the gateway itself returns to clients.
//!
//! Source: API Gateway Developer Guide, "Gateway response types".

use crate::protocol::EndpointKind;
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use serde_json::Value;
use std::borrow::Cow;

/// The reason why the gateway answers in place of the backend. `Display` gives the reason for logs, and clients get
/// [`GatewayError::message`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum GatewayError {
    /// Holds the message for the client.
    #[error("{0}")]
    BadRequest(&'static str),
    #[error("The API, the stage or the function URL does not exist")]
    UnknownEndpoint,
    #[error("No route matches the method and the path")]
    NoRoute,
    #[error("The route needs a signed request")]
    MissingAuthenticationToken,
    /// Holds the message for the client.
    #[error("{0}")]
    InvalidSignature(String),
    #[error("The session of the signature has expired")]
    ExpiredToken,
    #[error("The token or another identity source is missing or invalid")]
    Unauthorized,
    /// Holds the reason why a JWT was rejected. The client sees it, so it must not quote the token.
    #[error("{0}")]
    InvalidToken(String),
    /// Holds the message for the client.
    #[error("{0}")]
    AccessDenied(String),
    #[error("The authorizer failed: {0}")]
    AuthorizerFailure(String),
    #[error("The authorizer is misconfigured: {0}")]
    AuthorizerConfiguration(String),
    #[error("The API key is missing, disabled or in no usage plan of the stage")]
    InvalidApiKey,
    /// Holds the names of the missing parameters.
    #[error("Missing required request parameters: [{}]", .0.join(", "))]
    BadRequestParameters(Vec<String>),
    /// Holds `$context.error.validationErrorString`.
    #[error("The body does not match the model: {0}")]
    BadRequestBody(String),
    #[error("The request exceeds a size limit")]
    RequestTooLarge,
    #[error("No mapping template matches the content type")]
    UnsupportedMediaType,
    #[error("A rate limit or a concurrency limit is exceeded")]
    Throttled,
    #[error("The quota of the usage plan is used up")]
    QuotaExceeded,
    #[error("The quota of the usage plan cannot be checked, because its counter is unavailable")]
    QuotaUnavailable,
    /// The node is overloaded, or isolated from its cluster.
    #[error("The node cannot serve the request: {0}")]
    Unavailable(String),
    /// The gateway lacks a permission, or cannot apply a mapping or a conversion.
    #[error("Execution failed due to configuration error: {0}")]
    ApiConfiguration(String),
    /// The function failed, or the backend's response is malformed.
    #[error("{0}")]
    BadGateway(String),
    #[error("The backend cannot be reached: {0}")]
    IntegrationFailure(String),
    #[error("The backend did not respond within the integration's timeout")]
    IntegrationTimeout,
}

impl GatewayError {
    /// Returns the gateway response type, the status and the `x-amzn-ErrorType` in a REST API.
    fn rest(&self) -> (&'static str, u16, &'static str) {
        match self {
            Self::BadRequest(_) => ("DEFAULT_4XX", 400, "BadRequestException"),
            Self::UnknownEndpoint => ("DEFAULT_4XX", 403, "ForbiddenException"),
            Self::NoRoute | Self::MissingAuthenticationToken => {
                ("MISSING_AUTHENTICATION_TOKEN", 403, "MissingAuthenticationTokenException")
            }
            Self::InvalidSignature(_) => ("INVALID_SIGNATURE", 403, "InvalidSignatureException"),
            Self::ExpiredToken => ("EXPIRED_TOKEN", 403, "ExpiredTokenException"),
            Self::Unauthorized | Self::InvalidToken(_) => ("UNAUTHORIZED", 401, "UnauthorizedException"),
            Self::AccessDenied(_) => ("ACCESS_DENIED", 403, "AccessDeniedException"),
            Self::AuthorizerFailure(_) => ("AUTHORIZER_FAILURE", 500, "AuthorizerConfigurationException"),
            Self::AuthorizerConfiguration(_) => {
                ("AUTHORIZER_CONFIGURATION_ERROR", 500, "AuthorizerConfigurationException")
            }
            Self::InvalidApiKey => ("INVALID_API_KEY", 403, "ForbiddenException"),
            Self::BadRequestParameters(_) => ("BAD_REQUEST_PARAMETERS", 400, "BadRequestException"),
            Self::BadRequestBody(_) => ("BAD_REQUEST_BODY", 400, "BadRequestException"),
            Self::RequestTooLarge => ("REQUEST_TOO_LARGE", 413, "RequestTooLongException"),
            Self::UnsupportedMediaType => ("UNSUPPORTED_MEDIA_TYPE", 415, "UnsupportedMediaTypeException"),
            Self::Throttled => ("THROTTLED", 429, "TooManyRequestsException"),
            Self::QuotaExceeded => ("QUOTA_EXCEEDED", 429, "LimitExceededException"),
            Self::QuotaUnavailable | Self::Unavailable(_) => ("DEFAULT_5XX", 503, "ServiceUnavailableException"),
            Self::ApiConfiguration(_) => ("API_CONFIGURATION_ERROR", 500, "InternalServerErrorException"),
            Self::BadGateway(_) => ("DEFAULT_5XX", 502, "InternalServerErrorException"),
            Self::IntegrationFailure(_) => ("INTEGRATION_FAILURE", 504, "InternalServerErrorException"),
            Self::IntegrationTimeout => ("INTEGRATION_TIMEOUT", 504, "InternalServerErrorException"),
        }
    }

    /// Returns the type of the gateway response that can replace this error, such as `THROTTLED`.
    pub fn response_type(&self) -> &'static str {
        self.rest().0
    }

    /// Returns the status of the default response.
    pub fn status(&self, kind: EndpointKind) -> StatusCode {
        match (kind, self.rest().1) {
            (EndpointKind::Http, _) if matches!(self, Self::UnknownEndpoint | Self::NoRoute) => StatusCode::NOT_FOUND,
            (EndpointKind::Http, 502) => StatusCode::INTERNAL_SERVER_ERROR,
            (EndpointKind::Http, 504) => StatusCode::SERVICE_UNAVAILABLE,
            (EndpointKind::FunctionUrl, 500..) => StatusCode::BAD_GATEWAY,
            (_, status) => StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }

    /// Returns the message for the client, or `None` where AWS sends `null`.
    pub fn message(&self, kind: EndpointKind) -> Option<Cow<'_, str>> {
        use EndpointKind::{FunctionUrl, Http, Rest};
        let text: &str = match (kind, self) {
            (_, Self::BadRequest(message)) => message,
            (Rest, Self::NoRoute | Self::MissingAuthenticationToken) => "Missing Authentication Token",
            (Rest, Self::InvalidSignature(message) | Self::AccessDenied(message)) => message,
            (Rest, Self::ExpiredToken) => "The security token included in the request is expired",
            (Rest, Self::AuthorizerFailure(_) | Self::AuthorizerConfiguration(_)) => return None,
            (Rest, Self::BadRequestParameters(_)) => return Some(self.to_string().into()),
            (Rest, Self::BadRequestBody(_)) => "Invalid request body",
            (Rest, Self::RequestTooLarge) => "Request Too Long",
            (Rest, Self::QuotaExceeded) => "Limit Exceeded",
            (Rest, Self::ApiConfiguration(_) | Self::BadGateway(_)) => "Internal server error",
            (Rest, Self::IntegrationFailure(_)) => "Network error communicating with endpoint",
            (Rest, Self::IntegrationTimeout) => "Endpoint request timed out",
            (Http, Self::RequestTooLarge) => "Request Entity Too Large",
            (FunctionUrl, Self::UnknownEndpoint) => return None,
            _ => self.status(kind).canonical_reason()?,
        };
        Some(text.into())
    }

    /// Returns one of the `$context` variables that describe an error.
    pub(crate) fn variable(&self, name: &str, kind: EndpointKind) -> Option<Cow<'_, str>> {
        let is_from_authorizer = matches!(self, Self::AuthorizerFailure(_) | Self::AuthorizerConfiguration(_));
        match (name, self) {
            ("error.message", _) => self.message(kind),
            ("error.messageString", _) => Some(Value::from(self.message(kind)).to_string().into()),
            ("error.responseType", _) => Some(self.response_type().into()),
            ("error.validationErrorString", Self::BadRequestBody(reason)) => Some(reason.into()),
            ("authorizer.error", Self::Unauthorized | Self::InvalidToken(_)) => Some(self.to_string().into()),
            ("authorizer.error", _) => is_from_authorizer.then(|| self.to_string().into()),
            ("integrationErrorMessage" | "integration.error", _) => {
                (!is_from_authorizer && self.status(kind).is_server_error()).then(|| self.to_string().into())
            }
            _ => None,
        }
    }

    /// Returns AWS's default response for this error.
    pub fn response(&self, kind: EndpointKind) -> Response<Bytes> {
        let (status, message) = (self.status(kind), Value::from(self.message(kind)));
        let body = match (kind, self) {
            (EndpointKind::FunctionUrl, _) if status.is_server_error() => "Internal Server Error".to_owned(),
            (EndpointKind::FunctionUrl, _) | (EndpointKind::Rest, Self::AccessDenied(_)) => {
                format!(r#"{{"Message":{message}}}"#)
            }
            _ => format!(r#"{{"message":{message}}}"#),
        };
        let mut response = Response::new(Bytes::from(body));
        *response.status_mut() = status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if kind == EndpointKind::Rest {
            response.headers_mut().insert("x-amzn-errortype", HeaderValue::from_static(self.rest().2));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::{EndpointKind::*, GatewayError::*};

    #[test]
    fn response_has_the_status_and_body_of_aws_for_each_endpoint_kind() {
        let reason = || "secret".to_owned();
        let missing = BadRequestParameters(vec!["a".into(), "b".into()]);
        for (error, kind, status, body) in [
            (NoRoute, Rest, 403, r#"{"message":"Missing Authentication Token"}"#),
            (NoRoute, Http, 404, r#"{"message":"Not Found"}"#),
            (Unauthorized, Rest, 401, r#"{"message":"Unauthorized"}"#),
            (Unauthorized, Http, 401, r#"{"message":"Unauthorized"}"#),
            (AccessDenied("a\"".into()), Rest, 403, r#"{"Message":"a\""}"#),
            (AccessDenied(reason()), Http, 403, r#"{"message":"Forbidden"}"#),
            (AuthorizerFailure(reason()), Rest, 500, r#"{"message":null}"#),
            (AuthorizerFailure(reason()), Http, 500, r#"{"message":"Internal Server Error"}"#),
            (InvalidApiKey, Rest, 403, r#"{"message":"Forbidden"}"#),
            (UnknownEndpoint, Rest, 403, r#"{"message":"Forbidden"}"#),
            (UnknownEndpoint, Http, 404, r#"{"message":"Not Found"}"#),
            (UnknownEndpoint, FunctionUrl, 403, r#"{"Message":null}"#),
            (BadRequestBody(reason()), Rest, 400, r#"{"message":"Invalid request body"}"#),
            (missing, Rest, 400, r#"{"message":"Missing required request parameters: [a, b]"}"#),
            (Throttled, Rest, 429, r#"{"message":"Too Many Requests"}"#),
            (Throttled, Http, 429, r#"{"message":"Too Many Requests"}"#),
            (QuotaExceeded, Rest, 429, r#"{"message":"Limit Exceeded"}"#),
            (ApiConfiguration(reason()), Rest, 500, r#"{"message":"Internal server error"}"#),
            (BadGateway(reason()), Rest, 502, r#"{"message":"Internal server error"}"#),
            (BadGateway(reason()), Http, 500, r#"{"message":"Internal Server Error"}"#),
            (BadGateway(reason()), FunctionUrl, 502, "Internal Server Error"),
            (IntegrationTimeout, Rest, 504, r#"{"message":"Endpoint request timed out"}"#),
            (IntegrationTimeout, Http, 503, r#"{"message":"Service Unavailable"}"#),
        ] {
            let response = error.response(kind);
            assert_eq!((response.status().as_u16(), response.body()), (status, &body.into()), "{error:?}");
            assert_eq!(response.headers().contains_key("x-amzn-errortype"), kind == Rest);
        }
    }
}
