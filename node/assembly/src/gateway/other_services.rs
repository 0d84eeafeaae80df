//! Rejects requests for AWS services that Stator does not implement. AWS tools send them here when `AWS_ENDPOINT_URL`
//! is set, and could not parse an error in DynamoDB's format.
//!
//! No message may advise unsetting `AWS_ENDPOINT_URL`, or giving a deployment tool another endpoint: with real
//! credentials, the tool would then create its resources at AWS.

use http::{HeaderValue, Response, request};
use serde_json::json;
use stator_aws::{Error, cbor};
use stator_gateway::{
    Call, ErrorReply, Gateway, Handler, ReplyBody, Service, is_form,
    reply::{self, JSON_1_1},
    signed_service,
};
use std::borrow::Cow;

const ERROR: &str = "UnknownOperationException";
const XML: HeaderValue = HeaderValue::from_static("text/xml");
const CBOR: HeaderValue = HeaderValue::from_static(cbor::CONTENT_TYPE);
const RPC_V2_CBOR: HeaderValue = HeaderValue::from_static(cbor::PROTOCOL);

/// Handles the requests that are signed for an AWS service that is not listed in `served`.
pub(super) struct OtherServices {
    pub served: Vec<&'static str>,
}

/// A request signed for an AWS service that Stator does not implement.
pub(super) struct OtherRequest {
    /// The service name from the signature's scope: lowercase letters, digits and `-`.
    name: String,
    protocol: Protocol,
}

/// The error format that the service's clients expect.
enum Protocol {
    Json,
    /// The Query and REST-XML protocols, whose errors have the same form.
    Xml,
    Ec2,
    /// Smithy RPC v2 CBOR, which newer SDKs use for some services.
    Cbor,
}

impl Handler for OtherServices {
    const NAME: &'static str = "other";
    type Request = OtherRequest;
    type Reply = Response<ReplyBody>;
    type Error = Error;

    fn operation(_: &OtherRequest) -> Option<Cow<'static, str>> {
        None
    }

    async fn answer(&self, _: &mut OtherRequest, _: &Call<'_>) -> Result<Self::Reply, Error> {
        Err(Error::UnknownOperation)
    }
}

impl Service for OtherServices {
    /// A placeholder that never matches, because requests for unsupported services are signed with other service names.
    /// The gateway therefore discards their bodies and records the failed requests in the audit log.
    const SIGNING_NAME: &'static str = "dynamodb";

    fn claim(&self, head: &request::Parts) -> Option<OtherRequest> {
        let name = match signed_service(head).or_else(|| cognito_service(head))? {
            // This API signs like EventBridge's first one, but its clients read only errors in CBOR.
            "events" if head.uri.path().starts_with("/service/AWSEventsV2/") => "eventbridgev2",
            name => name,
        };
        if self.served.contains(&name) {
            return None;
        }
        let protocol = match name {
            _ if head.headers.get(cbor::PROTOCOL_HEADER).is_some_and(|value| *value == RPC_V2_CBOR) => Protocol::Cbor,
            "ec2" => Protocol::Ec2,
            _ if name == "route53" || is_form(head) => Protocol::Xml,
            _ => Protocol::Json,
        };
        Some(OtherRequest { name: name.to_owned(), protocol })
    }

    fn refuse(request: &OtherRequest, _: &Gateway, _: Error) -> ErrorReply {
        let text =
            format!("Stator does not serve {}. {} See README.md#what-works", request.name, advice(&request.name));
        let xml = format!("<Error><Code>{ERROR}</Code><Message>{text}</Message></Error>");
        let response = match request.protocol {
            Protocol::Json => reply::typed(400, json!({ "__type": ERROR, "message": text }).to_string(), JSON_1_1),
            Protocol::Xml => reply::typed(400, format!("<ErrorResponse>{xml}</ErrorResponse>"), XML),
            Protocol::Ec2 => reply::typed(400, format!("<Response><Errors>{xml}</Errors></Response>"), XML),
            Protocol::Cbor => cbor_error(&text),
        };
        (ERROR.into(), response)
    }
}

/// Says what to do without the service that has this signing name. The text needs no escaping in XML.
///
/// Only services that applications call get a variable. Its suffix is the `serviceId` of botocore's model, which
/// cannot be derived from the signing name.
fn advice(name: &str) -> String {
    const REMOVE: &str = "Remove its resources from your deployment.";
    let suffix = match name {
        "cloudformation" | "cloudcontrolapi" | "serverlessrepo" => {
            return "SAM, the CDK and the Serverless Framework cannot deploy to Stator yet. Deploy with Terraform or \
                    OpenTofu (docs/services/terraform.md)."
                .to_owned();
        }
        "ecr" => return "Push images to a registry of your own (docs/services/images.md).".to_owned(),
        "route53" => return format!("{REMOVE} Create the records in your own DNS."),
        "cognito-identity" => "COGNITO_IDENTITY",
        "secretsmanager" => "SECRETS_MANAGER",
        "ses" => "SES or AWS_ENDPOINT_URL_SESV2",
        "ssm" => "SSM",
        _ => return format!("{REMOVE} If your application calls it, give only that client another endpoint."),
    };
    format!(
        "{REMOVE} If your application calls it, keep AWS_ENDPOINT_URL and set AWS_ENDPOINT_URL_{suffix} for the \
         application only, not for deployment tools."
    )
}

fn cbor_error(text: &str) -> Response<ReplyBody> {
    let mut response = reply::typed(400, cbor::error(ERROR, text), CBOR);
    response.headers_mut().insert(cbor::PROTOCOL_HEADER, RPC_V2_CBOR);
    response
}

/// Returns the signing name for a request to Cognito's identity pools, whose sign-in operations are unsigned.
fn cognito_service(head: &request::Parts) -> Option<&'static str> {
    match head.headers.get("x-amz-target")?.to_str().ok()?.split_once('.')?.0 {
        "AWSCognitoIdentityService" => Some("cognito-identity"),
        _ => None,
    }
}
