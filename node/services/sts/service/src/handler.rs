//! The STS API, whose requests are recognized by the service name in their signature.

use http::{HeaderValue, Response, request};
use stator_aws::{Error, query::QueryError};
use stator_gateway::{Call, ErrorReply, Gateway, Handler, ReplyBody, RequestId, Service, is_query, reply};
use stator_policy::Caller;
use stator_sts_api::{
    Operation,
    generated::{CONTENT_TYPE, GetCallerIdentityResponse, SIGNING_NAME},
    operation_of,
};
use std::borrow::Cow;

const XML: HeaderValue = HeaderValue::from_static(CONTENT_TYPE);
/// Maximum size of a request body. It fits the largest request of any STS action, which has a SAML assertion of
/// 100,000 characters, so that every unsupported action is rejected by name.
const BODY_BYTES_MAX: usize = 512 << 10;

/// The STS service.
pub struct Sts;

/// The state of one STS request.
pub struct StsRequest {
    /// The operation, or the error for a request that names no supported one.
    operation: Result<Operation, QueryError>,
    /// The request id, which an error repeats in its body.
    id: Option<RequestId>,
}

impl Handler for Sts {
    const NAME: &'static str = SIGNING_NAME;
    type Request = StsRequest;
    type Reply = Response<ReplyBody>;
    type Error = QueryError;

    fn operation(request: &StsRequest) -> Option<Cow<'static, str>> {
        request.operation.as_ref().ok().map(|operation| operation.name().into())
    }

    fn is_regional(_: &StsRequest) -> bool {
        false
    }

    fn authorize(&self, request: &StsRequest, call: &Call<'_>) -> Result<(), Error> {
        // As at AWS, `sts:GetCallerIdentity` needs no permission, and no policy can deny it.
        if request.operation == Ok(Operation::GetCallerIdentity) {
            call.skip_authorization();
        }
        Ok(())
    }

    async fn answer(&self, request: &mut StsRequest, call: &Call<'_>) -> Result<Self::Reply, QueryError> {
        call.admitted()?;
        let operation = request.operation.clone()?;
        let envelope = operation.envelope(call.id.as_str());
        let body = match operation {
            Operation::GetCallerIdentity => envelope.with_output(&caller_identity(call)?)?,
        };
        Ok(reply::typed(200, body, XML))
    }
}

impl Service for Sts {
    fn claim(&self, head: &request::Parts) -> Option<StsRequest> {
        is_query(head, SIGNING_NAME).then(|| StsRequest { operation: Err(Error::UnknownOperation.into()), id: None })
    }

    fn identify(request: &mut StsRequest, call: &Call<'_>) {
        let body = call.admitted().map_or(&[][..], |admitted| &admitted.body.bytes[..]);
        let operation = operation_of(call.head.uri.query().unwrap_or_default(), body);
        *request = StsRequest { operation, id: Some(*call.id) };
    }

    fn refuse(request: &StsRequest, _: &Gateway, error: QueryError) -> ErrorReply {
        let body = error.xml(Operation::XML_NAMESPACE, request.id.as_ref().map_or("", RequestId::as_str));
        (error.0.short_name().into(), reply::typed(error.0.status, body, XML))
    }

    fn body_bytes_max(_: &StsRequest) -> usize {
        BODY_BYTES_MAX
    }
}

fn caller_identity(call: &Call<'_>) -> Result<GetCallerIdentityResponse, Error> {
    let account = call.gateway.owner()?.account_id;
    // Without authentication no policy applies, so every caller is reported as the root user.
    let caller = call.principal(&call.gateway.tables.catalog())?.unwrap_or_else(|| Caller::root(&account));
    let (arn, user_id) = (Some(caller.arn().to_owned()), Some(caller.principal_id()));
    Ok(GetCallerIdentityResponse { account: Some(account), arn, user_id })
}
