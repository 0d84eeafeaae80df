//! Requests and stages for unit tests.

use crate::{
    protocol::{EndpointKind, GatewayError, Request, RequestMetadata, StageContext},
    state::{ANY_METHOD, DEFAULT, Route},
};

/// The ARN of [`stage`].
pub const ARN: &str = "arn:aws:execute-api:us-east-1:000000000000:api/prod";

/// Parses a request from 192.0.2.1. `line` is the method and the target, such as `GET /prod/pets?a=1`.
pub fn try_request(line: &str, headers: &[(&str, &str)]) -> Result<Request, GatewayError> {
    let (method, target) = line.split_once(' ').unwrap();
    let builder = http::Request::builder().method(method).uri(target).header("host", "api.example.com:443");
    let builder = headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, value.as_bytes()));
    let names = headers.iter().map(|(name, _)| (*name).to_owned()).collect();
    let source = [192, 0, 2, 1].into();
    let metadata = RequestMetadata { source, is_secure: true, port: 443, random: 0, time_ms: 1_000_000_000_000 };
    Request::new(builder.body(()).unwrap().into_parts().0, names, metadata)
}

/// Like [`try_request`], for a valid request.
pub fn request(line: &str, headers: &[(&str, &str)]) -> Request {
    try_request(line, headers).unwrap()
}

/// Returns the stage `prod` of an API, or the stage of a function URL.
pub fn stage(kind: EndpointKind) -> StageContext {
    StageContext {
        kind,
        region: "us-east-1".into(),
        account_id: "000000000000".into(),
        api_id: "api".into(),
        name: if kind == EndpointKind::FunctionUrl { DEFAULT } else { "prod" }.into(),
        ..StageContext::default()
    }
}

/// Returns the route with a key such as `GET /pets/{id}` or `$default`.
pub fn route(key: &str) -> Route {
    let (method, path) = key.split_once(' ').unwrap_or((ANY_METHOD, key));
    Route { method: method.into(), path: path.into(), ..Route::default() }
}
