//! Rejects requests for AWS services that Stator does not implement. AWS tools send them here when `AWS_ENDPOINT_URL`
//! is set, and could not parse an error in DynamoDB's format.

use crate::{
    accelerator::Accelerator,
    dynamodb::DynamoDb,
    gateway::Gateway,
    lambda::Lambda,
    logs::Logs,
    reply::{self, JSON_1_1},
    reply_body::ReplyBody,
    scaling::Scaling,
    service::{Call, Refusal, Service, target},
};
use http::{HeaderValue, Response, header, request};
use serde_json::json;
use stator_dynamodb_api::ApiError;
use std::borrow::Cow;

const ERROR: &str = "UnknownOperationException";
const XML: HeaderValue = HeaderValue::from_static("text/xml");
const SERVICE_BYTES_MAX: usize = 64;

/// A request signed for an AWS service that Stator does not implement.
pub(crate) struct OtherService {
    /// The service name from the signature's scope: lowercase letters, digits and `-`.
    name: String,
    protocol: Protocol,
}

/// The error format that the service's clients expect.
enum Protocol {
    Json,
    /// The AWS Query protocol, used by STS, IAM and other services with form-encoded requests.
    Query,
    S3,
}

impl Service for OtherService {
    const NAME: &'static str = "other";
    const HAS_DYNAMODB_HEADERS: bool = false;
    type Error = ApiError;

    fn claim(head: &request::Parts) -> Option<OtherService> {
        // DynamoDB has its own error for a request that is signed for the wrong service.
        if target(head).is_some_and(|target| target.starts_with("DynamoDB")) {
            return None;
        }
        let name = signed_service(head)?;
        if [DynamoDb::NAME, Lambda::NAME, Logs::NAME, Scaling::NAME, Accelerator::NAME].contains(&name) {
            return None;
        }
        let content_type = head.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
        let protocol = match name {
            "s3" => Protocol::S3,
            _ if content_type.starts_with(b"application/x-www-form-urlencoded") => Protocol::Query,
            _ => Protocol::Json,
        };
        Some(OtherService { name: name.to_owned(), protocol })
    }

    fn operation(&self) -> Option<Cow<'static, str>> {
        None
    }

    async fn answer(&mut self, _: &Gateway, _: &Call<'_>) -> Result<Response<ReplyBody>, ApiError> {
        Err(ApiError::UnknownOperation)
    }

    fn refuse(&self, _: &Gateway, _: ApiError) -> Refusal {
        let text = format!(
            "Stator does not serve {}. Set AWS_ENDPOINT_URL_DYNAMODB instead of AWS_ENDPOINT_URL, so that requests for other services go to AWS.",
            self.name
        );
        let xml = format!("<Error><Code>{ERROR}</Code><Message>{text}</Message></Error>");
        let response = match self.protocol {
            Protocol::Json => reply::typed(400, json!({ "__type": ERROR, "message": text }).to_string(), JSON_1_1),
            Protocol::Query => reply::typed(400, format!("<ErrorResponse>{xml}</ErrorResponse>"), XML),
            Protocol::S3 => reply::typed(400, xml, XML),
        };
        (ERROR.into(), response)
    }
}

/// Returns the service name from the signature's scope, `access key/date/region/service/aws4_request`. The signature is
/// not verified.
fn signed_service(head: &request::Parts) -> Option<&str> {
    let authorization = head.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let credential = authorization.split_once("Credential=")?.1.split([',', ' ']).next()?;
    let name = credential.strip_suffix("/aws4_request")?.rsplit('/').next()?;
    let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    ((1..=SERVICE_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_name)).then_some(name)
}
