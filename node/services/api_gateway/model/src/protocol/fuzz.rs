//! Fuzz targets. Each panics if an invariant does not hold.

use crate::{
    protocol::{
        Context, EndpointKind, Request, RequestMetadata, StageContext,
        authorizer::LambdaAuthorizer,
        event, path,
        response::{self, Prelude},
        router::Router,
    },
    state::{ANY_METHOD, AuthorizationType, Authorizer, AuthorizerType, DEFAULT, PayloadFormat, Route},
};
use bytes::Bytes;
use std::hint::black_box;

const FORMATS: [(EndpointKind, PayloadFormat); 4] = [
    (EndpointKind::Rest, PayloadFormat::V1),
    (EndpointKind::Http, PayloadFormat::V1),
    (EndpointKind::Http, PayloadFormat::V2),
    (EndpointKind::FunctionUrl, PayloadFormat::V2),
];

/// Reads the input as a path template and as a request's target. No spelling of a path below `/a` may reach the open
/// route, and every event must be JSON.
pub fn request_path(input: &[u8]) {
    let route = |path: &str, authorization| {
        (Route { method: ANY_METHOD.into(), path: path.into(), authorization, ..Route::default() }, ())
    };
    black_box(Router::new([route(&String::from_utf8_lossy(input), AuthorizationType::None)]).is_ok());
    let Some(request) = request(input) else { return };
    let routes = [route("/a/{rest+}", AuthorizationType::Iam), route("/{rest+}", AuthorizationType::None)];
    let router = Router::new(routes).expect("the routes are valid");
    for (kind, format) in FORMATS {
        let stage = stage(kind);
        let mut context = Context::new(&request, &stage);
        let Ok((route, ())) = router.route(&mut context) else { continue };
        let decoded = path::decode(context.path);
        let segments: Vec<&str> = decoded.split('/').filter(|segment| !segment.is_empty()).collect();
        assert!(!segments.contains(&".."));
        assert!(!matches!(segments[..], ["a", _, ..]) || route.authorization == AuthorizationType::Iam);
        assert!(context.method_arns().all(|arn| !arn.contains(['*', '?'])));
        serde_json::from_slice::<serde_json::Value>(&event::encode(&context, format)).expect("the event is JSON");
    }
}

/// Reads the input as a function's result in every format, as a stream, and as an authorizer's response.
pub fn function_response(input: &[u8]) {
    let request = request(b"/a").expect("the request is valid");
    let authorizer = Authorizer { kind: AuthorizerType::Request, ..Authorizer::default() };
    let authorizer = LambdaAuthorizer::new(&authorizer).expect("the authorizer is valid");
    for (kind, format) in FORMATS {
        let stage = stage(kind);
        let mut context = Context::new(&request, &stage);
        if let Ok(response) = response::decode(&context, format, Bytes::copy_from_slice(input)) {
            assert!(!response.status().is_informational());
            assert!(["content-length", "transfer-encoding"].iter().all(|name| !response.headers().contains_key(*name)));
        }
        black_box(
            authorizer.response(kind, input, false).and_then(|valid| valid.authorize(&mut context, None)).is_ok(),
        );
    }
    let read_prelude = |chunk_bytes| {
        let mut prelude = Prelude::default();
        let result =
            input.chunks(chunk_bytes).find_map(|chunk| prelude.push(Bytes::copy_from_slice(chunk)).transpose());
        result.map(|result| result.map(|response| response.into_parts().0.headers))
    };
    assert_eq!(read_prelude(3), read_prelude(usize::MAX));
}

fn request(target: &[u8]) -> Option<Request> {
    let (parts, ()) = http::Request::get(target).header("host", "a").body(()).ok()?.into_parts();
    let metadata = RequestMetadata { source: [127, 0, 0, 1].into(), is_secure: false, port: 80, random: 0, time_ms: 0 };
    Request::new(parts, Vec::new(), metadata).ok()
}

fn stage(kind: EndpointKind) -> StageContext {
    StageContext { kind, name: DEFAULT.into(), ..StageContext::default() }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    proptest! {
        #[test]
        fn request_path_holds_its_invariants_for_mixed_escapes(
            parts in vec(select(vec!["/", "/", "a", "a", "%61", "%2F", "%2f", ".", "%2e", "%25", "*", "?", "é"]), 0..8),
        ) {
            super::request_path(format!("/{}", parts.concat()).as_bytes());
        }
    }
}
