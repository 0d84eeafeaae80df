//! The errors that all services share, and the one wire format of every error.

use crate::{render, sigv4::s3::PayloadError};

macro_rules! coral {
    ($name:literal) => {
        concat!("com.amazon.coral.service#", $name)
    };
}

const UNRECOGNIZED_CLIENT: &str = coral!("UnrecognizedClientException");
const SERVICE_UNAVAILABLE: &str = "com.amazon.coral.availability#ServiceUnavailableException";
const INTERNAL_SERVER_ERROR: &str = "com.amazonaws.dynamodb.v20120810#InternalServerError";
const REQUEST_TIMEOUT: &str = "The request's body did not arrive in time. Retry the request.";
const MISSING_TOKEN: &str = "Request is missing Authentication Token";
const INVALID_TOKEN: &str = "The security token included in the request is invalid.";
const EXPIRED_TOKEN: &str = "The security token included in the request is expired";
/// Error message for a made-up access key, which is usually copied from a `stator dev` setup.
const DUMMY_ACCESS_KEY: &str = "The security token included in the request is invalid. Made-up credentials are \
                                for `stator dev` only. Create an access key with `stator keys create --data DIR`";
/// Error message for a session token that the access key does not use. The usual cause, an AWS session token left in
/// the environment, is hard to notice without this hint.
const UNEXPECTED_SESSION_TOKEN: &str = "The security token included in the request is invalid. The access key \
                                        has no session token: unset AWS_SESSION_TOKEN";

/// An error that any service can return. Each service's error type converts from it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The body is not JSON, or a request field has the wrong type. There is no message if the body could not be parsed
    /// at all.
    #[error("the request could not be read: {0:?}")]
    Serialization(Option<String>),
    /// `ValidationException`, with its message.
    #[error("{0}")]
    Validation(String),
    /// The request names no supported operation.
    #[error("no such operation")]
    UnknownOperation,
    /// The request has no credentials.
    #[error("no authentication token")]
    MissingAuthenticationToken,
    /// Parts of the authentication are missing or malformed.
    #[error("{0}")]
    IncompleteSignature(String),
    /// The access key or the session token is not known.
    #[error("unknown access key")]
    UnrecognizedClient,
    /// The access key is unknown and too short to be a real one, so it is probably a dummy value.
    #[error("the access key ID is unknown and looks like a placeholder: use an access key of this cluster")]
    DummyAccessKey,
    /// The request has a session token, but its access key does not use one.
    #[error("the request has a session token, but its access key does not use one: unset AWS_SESSION_TOKEN")]
    UnexpectedSessionToken,
    /// The request is signed with temporary credentials that have expired. SDKs renew them and retry.
    #[error("the temporary credentials have expired")]
    ExpiredToken,
    /// The signature is wrong, or too old.
    #[error("{0}")]
    InvalidSignature(String),
    /// `AccessDeniedException`, with its message.
    #[error("{0}")]
    AccessDenied(String),
    /// The request was throttled because the server cannot accept it now. It had no effect.
    #[error("{0}")]
    Throttled(String),
    /// An internal server error. The request may or may not have taken effect.
    #[error("{0}")]
    Internal(String),
    /// The service is temporarily unavailable. The request had no effect.
    #[error("{0}")]
    Unavailable(String),
    /// The request body exceeds the maximum request size.
    #[error("the request is too large")]
    RequestTooLarge,
    /// The request body did not arrive in time. SDKs retry the request.
    #[error("timed out waiting for the request body")]
    RequestTimeout,
    /// The body of a request for S3 does not match its hash, its length or the signatures of its chunks.
    #[error("{0}")]
    Payload(PayloadError),
}

impl Error {
    /// Returns a `ValidationException` with this message.
    pub fn validation(text: impl Into<String>) -> Error {
        Error::Validation(text.into())
    }

    /// Returns a `SerializationException` with this message.
    pub fn serialization(text: impl Into<String>) -> Error {
        Error::Serialization(Some(text.into()))
    }

    /// Returns the error for a server bug or an unknown outcome. SDKs retry the request.
    pub fn internal() -> Error {
        Error::Internal("Internal server error".into())
    }

    /// Returns the error for a temporary failure that had no effect. SDKs retry the request.
    pub fn unavailable() -> Error {
        Error::Unavailable("The service is currently unavailable or busy.".into())
    }

    /// Returns whether this is an authentication or authorization error.
    pub fn is_auth_error(&self) -> bool {
        matches!(
            self,
            Error::MissingAuthenticationToken
                | Error::IncompleteSignature(_)
                | Error::UnrecognizedClient
                | Error::DummyAccessKey
                | Error::UnexpectedSessionToken
                | Error::ExpiredToken
                | Error::InvalidSignature(_)
                | Error::AccessDenied(_)
        )
    }
}

/// Converts each error to the exception type and HTTP status that DynamoDB uses. A service with different responses
/// converts those errors itself, and uses this conversion for the rest.
impl From<Error> for ErrorResponse {
    fn from(error: Error) -> ErrorResponse {
        let bad_request = |type_name, text: &str| ErrorResponse::new(400, type_name, text);
        match error {
            Error::Serialization(message) => {
                ErrorResponse { message, ..bad_request(coral!("SerializationException"), "").capitalized() }
            }
            Error::Validation(text) => ErrorResponse::new(400, "com.amazon.coral.validate#ValidationException", text),
            Error::UnknownOperation => ErrorResponse::without_message(400, coral!("UnknownOperationException")),
            Error::MissingAuthenticationToken => {
                bad_request(coral!("MissingAuthenticationTokenException"), MISSING_TOKEN)
            }
            Error::IncompleteSignature(text) => bad_request(coral!("IncompleteSignatureException"), &text),
            Error::UnrecognizedClient => bad_request(UNRECOGNIZED_CLIENT, INVALID_TOKEN),
            Error::DummyAccessKey => bad_request(UNRECOGNIZED_CLIENT, DUMMY_ACCESS_KEY),
            Error::UnexpectedSessionToken => bad_request(UNRECOGNIZED_CLIENT, UNEXPECTED_SESSION_TOKEN),
            Error::ExpiredToken => bad_request(coral!("ExpiredTokenException"), EXPIRED_TOKEN),
            Error::InvalidSignature(text) => bad_request(coral!("InvalidSignatureException"), &text),
            Error::AccessDenied(text) => bad_request(coral!("AccessDeniedException"), &text).capitalized(),
            Error::Throttled(text) => bad_request(ErrorResponse::THROTTLING, &text),
            Error::Internal(text) => ErrorResponse::new(500, INTERNAL_SERVER_ERROR, text),
            Error::Unavailable(text) => ErrorResponse::new(503, SERVICE_UNAVAILABLE, text),
            Error::RequestTooLarge => ErrorResponse::without_message(413, coral!("RequestEntityTooLargeException")),
            // Use status 503 instead of 408, because boto3 does not retry a 408 unless configured to (see `findings/`).
            Error::RequestTimeout => ErrorResponse::new(503, coral!("RequestTimeoutException"), REQUEST_TIMEOUT),
            Error::Payload(error) => error.into(),
        }
    }
}

/// Capitalization of the `message` key in an error response, which differs between exceptions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Spelling {
    /// The JSON member is named `message`.
    Lower,
    /// The JSON member is named `Message`.
    Upper,
}

/// An error response of any service, ready to be serialized.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ErrorResponse {
    /// HTTP status code.
    pub status: u16,
    /// The exception's name, with its namespace if the service sends one.
    pub type_name: &'static str,
    /// The error message. `None` omits the field from the response.
    pub message: Option<String>,
    /// Whether the message's key is `message` or `Message`.
    pub spelling: Spelling,
    /// Service-specific JSON fields that are written before the error message, each preceded by a comma.
    pub leading: Vec<u8>,
    /// Service-specific JSON fields that are written after the error message, each preceded by a comma.
    pub trailing: Vec<u8>,
}

impl ErrorResponse {
    /// The type of the throttling error that is common to all services.
    pub const THROTTLING: &str = "com.amazon.coral.availability#ThrottlingException";

    /// Returns a response whose message has the key `message`.
    pub fn new(status: u16, type_name: &'static str, message: impl Into<String>) -> ErrorResponse {
        ErrorResponse { message: Some(message.into()), ..ErrorResponse::without_message(status, type_name) }
    }

    /// Returns a response that has only a type.
    pub fn without_message(status: u16, type_name: &'static str) -> ErrorResponse {
        let (leading, trailing) = (Vec::new(), Vec::new());
        ErrorResponse { status, type_name, message: None, spelling: Spelling::Lower, leading, trailing }
    }

    /// Changes the message's key to `Message`.
    pub fn capitalized(self) -> ErrorResponse {
        ErrorResponse { spelling: Spelling::Upper, ..self }
    }

    /// Adds a member before the message, and returns the buffer to write its JSON value to.
    pub fn leading_member(&mut self, name: &str) -> &mut Vec<u8> {
        member(name, &mut self.leading)
    }

    /// Adds a member after the message, and returns the buffer to write its JSON value to.
    pub fn trailing_member(&mut self, name: &str) -> &mut Vec<u8> {
        member(name, &mut self.trailing)
    }

    /// Returns the exception's name without its namespace.
    pub fn short_name(&self) -> &'static str {
        self.type_name.rsplit('#').next().unwrap_or(self.type_name)
    }

    /// Writes the response body of the JSON 1.0 and 1.1 protocols, which has the type in `__type`.
    pub fn write_json(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"__type\":");
        render::string(self.type_name, out);
        self.write_members(out);
        out.push(b'}');
    }

    /// Like [`ErrorResponse::write_json`], but returns a new buffer.
    pub fn json(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        self.write_json(&mut out);
        out
    }

    /// Returns the response body of the REST-JSON protocol. Send [`ErrorResponse::short_name`] in the
    /// `x-amzn-ErrorType` header.
    pub fn rest_json(&self) -> Vec<u8> {
        let mut members = Vec::new();
        self.write_members(&mut members);
        [&b"{"[..], members.strip_prefix(b",").unwrap_or_default(), b"}"].concat()
    }

    fn write_members(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.leading);
        if let Some(message) = &self.message {
            render::string(message, member(if self.spelling == Spelling::Upper { "Message" } else { "message" }, out));
        }
        out.extend_from_slice(&self.trailing);
    }
}

fn member<'o>(name: &str, out: &'o mut Vec<u8>) -> &'o mut Vec<u8> {
    out.push(b',');
    render::string(name, out);
    out.push(b':');
    out
}
