//! The Lambda API, whose request paths start with an API version date such as `/2015-03-31`.

use crate::{
    admission::Permit,
    body::BODY_BYTES_MAX,
    gateway::Gateway,
    reply,
    reply_body::ReplyBody,
    reply_memory::{PendingReply, wait_for_end_of_overdraft},
    request_id::RequestId,
    request_memory::RequestMemory,
    service::{Call, Refusal, Service},
};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header, request};
use stator_dynamodb_api::{ApiError, arn::Owner, memory, sigv4::is_lambda_path};
use stator_lambda_api::{
    CODE_BODY_BYTES_MAX, HttpRequest, LambdaError, LambdaErrorResponse, Operation, RouteMatch, lineage::TRACE_HEADER,
    query, request::Header, route,
};
use stator_lambda_service::{LambdaResponse, RequestContext};
use std::borrow::Cow;

const ERROR_TYPE: HeaderName = HeaderName::from_static("x-amzn-errortype");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// The `Retry-After` value for throttled requests, in seconds.
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

/// Adapts HTTP headers to the header trait of the Lambda API.
#[derive(Debug)]
struct Headers<'a>(&'a HeaderMap);

impl Header for Headers<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).and_then(|value| value.to_str().ok())
    }
}

/// A Lambda API request. Holds `None` if the operation is unknown.
pub(crate) struct Lambda(Option<RouteMatch>);

impl Service for Lambda {
    const NAME: &'static str = "lambda";
    const HAS_DYNAMODB_HEADERS: bool = false;
    type Error = LambdaError;

    fn claim(head: &request::Parts) -> Option<Lambda> {
        let path = head.uri.path();
        is_lambda_path(path).then(|| Lambda(route(head.method.as_str(), path)))
    }

    fn operation(&self) -> Option<Cow<'static, str>> {
        self.0.as_ref().map(|routed| format!("{:?}", routed.operation).into())
    }

    fn resource(&self) -> Option<&str> {
        self.0.as_ref()?.members.first().map(|(_, name)| name.as_str())
    }

    fn body_bytes_max(&self) -> usize {
        self.0.as_ref().map_or(BODY_BYTES_MAX, |routed| routed.operation.body_bytes_max())
    }

    async fn answer(&mut self, gateway: &Gateway, call: &Call<'_>) -> Result<Response<ReplyBody>, LambdaError> {
        let functions = gateway.functions.as_ref().ok_or(LambdaError::UnknownOperation)?;
        let admitted = call.admitted().map_err(|error| match (error, &self.0) {
            (ApiError::RequestTooLarge, Some(RouteMatch { operation, .. })) => {
                LambdaError::EntityTooLarge { bytes_max: operation.body_bytes_max(), operation: operation.name() }
            }
            (ApiError::RequestTooLarge, None) => LambdaError::UnknownOperation,
            (error, _) => LambdaError::Shared(error),
        })?;
        let routed = self.0.as_ref().ok_or(LambdaError::UnknownOperation)?;
        let (head, headers) = (call.head, Headers(&call.head.headers));
        let is_synchronous = !matches!(headers.text("x-amz-invocation-type"), Some("Event" | "DryRun"));
        if routed.operation == Operation::Invoke && is_synchronous {
            wait_for_end_of_overdraft(gateway, call).await?;
        }
        let mut request_memory = RequestMemory::new(gateway);
        request_memory.reserve(parsed_bytes(routed.operation, &admitted.body.bytes)?).await?;
        let parameters = query(head.uri.query().unwrap_or_default());
        let request = HttpRequest::new(routed, &parameters, &headers, &admitted.body.bytes);
        let host = headers.text("host").or(head.uri.authority().map(|authority| authority.as_str()));
        let (host, trace_id) = (host.unwrap_or_default(), headers.text(TRACE_HEADER));
        let context = RequestContext { request_id: call.id.as_str(), host, trace_id };
        let LambdaResponse { status, headers, body } = functions.answer(routed.operation, &request, context).await?;
        let mut response = reply::plain(status, body);
        for (name, value) in headers {
            if let Ok(value) = HeaderValue::from_str(&value) {
                response.headers_mut().insert(HeaderName::from_static(name), value);
            }
        }
        Ok(response)
    }

    fn refuse(&self, gateway: &Gateway, error: LambdaError) -> Refusal {
        let empty_owner = |_| Owner { region: String::new(), account_id: String::new() };
        let wire = LambdaErrorResponse::from_error(error, &gateway.owner().unwrap_or_else(empty_owner));
        let mut response = reply::typed(wire.status, wire.body(), JSON);
        let headers = response.headers_mut();
        if let Ok(type_name) = HeaderValue::from_str(&wire.type_name) {
            headers.insert(ERROR_TYPE, type_name);
        }
        if wire.status == 429 {
            headers.insert(header::RETRY_AFTER, RETRY_AFTER);
        }
        (wire.type_name.into(), response)
    }
}

/// Returns the bytes of memory to reserve for the parsed form of a request body.
fn parsed_bytes(operation: Operation, body: &[u8]) -> Result<usize, LambdaError> {
    match operation {
        // Reserve nothing: a payload is never parsed into a tree, and a long invocation must not block other requests.
        Operation::Invoke | Operation::InvokeAsync => Ok(0),
        Operation::CreateFunction | Operation::UpdateFunctionCode => memory::of_upload(body).ok_or_else(|| {
            let text = format!("The request body has more than {} JSON values", memory::UPLOAD_VALUES_MAX);
            LambdaError::InvalidRequestContent(text)
        }),
        _ => Ok(memory::of_json(body)),
    }
}

impl Gateway {
    /// Serves a function's code as a zip file to a client that has a download token.
    pub(crate) async fn code(&self, token: &str, id: &RequestId) -> Response<ReplyBody> {
        let Some(functions) = &self.functions else { return reply::text(StatusCode::NOT_FOUND, "", id) };
        let try_again = || reply::text(StatusCode::SERVICE_UNAVAILABLE, "try again\n", id);
        let refuse = || reply::text(StatusCode::FORBIDDEN, "The token is unknown or has expired.\n", id);
        let Some(_permit) = Permit::acquire(&self.requests, &self.metrics.requests_in_flight) else {
            return try_again();
        };
        // The token is checked first, so that an unauthenticated client cannot queue for memory.
        let download = match functions.fetch_code(token) {
            Ok(Some(download)) => download,
            Ok(None) => return refuse(),
            Err(_) => return try_again(),
        };
        let reserving = self.replies.reserve(CODE_BODY_BYTES_MAX);
        let Some(mut reservation) = self.environment.timeout(self.settings.request_timeout, reserving).await else {
            return try_again();
        };
        match download.await {
            Ok(Some(zip)) => {
                reservation.force_to(zip.len());
                let mut response = reply::typed(200, zip, HeaderValue::from_static("application/zip"));
                response.body_mut().pending = Some(PendingReply::new(reservation));
                response
            }
            Ok(None) => refuse(),
            Err(_) => try_again(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invoke_reserves_no_parsing_memory_and_code_upload_with_too_many_json_values_is_rejected() {
        let zip = format!(r#"{{"ZipFile":"{}"}}"#, "A".repeat(1 << 20));
        let charged = parsed_bytes(Operation::UpdateFunctionCode, zip.as_bytes())
            .expect("an upload with one JSON value should be accepted");
        assert!((2 << 20..3 << 20).contains(&charged), "{charged}");
        let list = format!("[{}0]", "0,".repeat(memory::UPLOAD_VALUES_MAX));
        let of_list = |operation| parsed_bytes(operation, list.as_bytes());
        assert!(matches!(of_list(Operation::CreateFunction), Err(LambdaError::InvalidRequestContent(_))));
        assert!(of_list(Operation::TagResource).is_ok_and(|bytes| bytes > 16 * list.len()));
        assert_eq!(of_list(Operation::Invoke), Ok(0));
    }

    #[test]
    fn authentication_error_uses_lambda_status_and_error_type() {
        let wire = LambdaErrorResponse::from_error(
            LambdaError::Shared(ApiError::MissingAuthenticationToken),
            &Owner { region: String::new(), account_id: String::new() },
        );
        assert_eq!((wire.status, wire.type_name.as_str()), (403, "MissingAuthenticationTokenException"));
    }
}
