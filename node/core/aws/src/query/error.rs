//! The errors of the query protocol.
//!
//! Source: AWS Security Token Service API Reference, "Common Errors".

use super::xml;
use crate::{Error, ErrorResponse};

/// An error response of the query protocol. Its `type_name` is the error's `Code`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueryError(pub ErrorResponse);

impl QueryError {
    /// Returns the error for an action or API version that the service does not support.
    pub fn invalid_action(message: impl Into<String>) -> QueryError {
        QueryError(ErrorResponse::new(400, "InvalidAction", message))
    }

    /// Returns the error for parameters that cannot be decoded.
    pub(super) fn malformed_query(message: impl Into<String>) -> QueryError {
        QueryError(ErrorResponse::new(400, "MalformedQueryString", message))
    }

    /// Returns the response body, in the XML namespace of the service.
    pub fn xml(&self, namespace: &str, request_id: &str) -> Vec<u8> {
        let QueryError(response) = self;
        xml::document("ErrorResponse", namespace, |out| {
            xml::element("Error", out, |out| {
                xml::text("Type", if response.status < 500 { "Sender" } else { "Receiver" }, out);
                xml::text("Code", response.short_name(), out);
                if let Some(message) = &response.message {
                    xml::text("Message", message, out);
                }
            });
            xml::text("RequestId", request_id, out);
        })
    }
}

/// Keeps the message of the JSON protocols. The codes and statuses differ from theirs.
impl From<Error> for QueryError {
    fn from(error: Error) -> QueryError {
        let (status, type_name) = match error {
            Error::Serialization(_) | Error::Payload(_) => (400, "MalformedInput"),
            Error::Validation(_) => (400, "ValidationError"),
            Error::UnknownOperation => (400, "InvalidAction"),
            Error::MissingAuthenticationToken => (403, "MissingAuthenticationToken"),
            Error::IncompleteSignature(_) => (400, "IncompleteSignature"),
            Error::UnrecognizedClient | Error::DummyAccessKey | Error::UnexpectedSessionToken => {
                (403, "InvalidClientTokenId")
            }
            Error::ExpiredToken => (403, "ExpiredToken"),
            Error::InvalidSignature(_) => (403, "SignatureDoesNotMatch"),
            Error::AccessDenied(_) => (403, "AccessDenied"),
            Error::Throttled(_) => (400, "Throttling"),
            Error::Internal(_) => (500, "InternalFailure"),
            Error::Unavailable(_) => (503, "ServiceUnavailable"),
            Error::RequestTooLarge => (413, "RequestEntityTooLarge"),
            Error::RequestTimeout => (503, "RequestTimeout"),
        };
        QueryError(ErrorResponse { status, type_name, ..ErrorResponse::from(error) })
    }
}
