//! S3's errors. Source: Amazon S3 API Reference, "Error responses".

use stator_aws::ErrorResponse;

/// Returns the status and the code of an error in S3, where the errors that all services share have other names.
pub fn status_and_code(error: &ErrorResponse) -> (u16, &'static str) {
    match error.short_name() {
        "AccessDeniedException" | "MissingAuthenticationTokenException" => (403, "AccessDenied"),
        "UnrecognizedClientException" => (403, "InvalidAccessKeyId"),
        "InvalidSignatureException" => (403, "SignatureDoesNotMatch"),
        "IncompleteSignatureException" => (400, "AuthorizationHeaderMalformed"),
        "ExpiredTokenException" => (400, "ExpiredToken"),
        "RequestEntityTooLargeException" => (400, "MaxMessageLengthExceeded"),
        "RequestTimeoutException" => (400, "RequestTimeout"),
        "ValidationException" | "SerializationException" => (400, "InvalidRequest"),
        "ThrottlingException" => (503, "SlowDown"),
        "ServiceUnavailableException" => (503, "ServiceUnavailable"),
        "InternalServerError" => (500, "InternalError"),
        code => (error.status, code),
    }
}

/// Returns `InvalidArgument` with this message.
pub fn invalid_argument(message: impl Into<String>) -> ErrorResponse {
    ErrorResponse::new(400, "InvalidArgument", message)
}

/// Returns `InvalidRequest` with this message.
pub fn invalid_request(message: impl Into<String>) -> ErrorResponse {
    ErrorResponse::new(400, "InvalidRequest", message)
}

/// Returns the refusal of a feature, given as the subject of a sentence. The status is 400 instead of S3's 501, because
/// operators are alerted to server errors.
pub fn not_implemented(feature: &str) -> ErrorResponse {
    let message = format!("Stator does not support {feature}. See docs/services/buckets.md#what-is-refused");
    ErrorResponse::new(400, "NotImplemented", message)
}

/// Returns the refusal of an ACL that grants access to anybody but the owner.
pub fn acls_not_supported() -> ErrorResponse {
    let message = "The bucket does not allow ACLs. Stator supports only the ACLs private and \
                   bucket-owner-full-control: grant access with a bucket policy.";
    ErrorResponse::new(400, "AccessControlListNotSupported", message)
}
