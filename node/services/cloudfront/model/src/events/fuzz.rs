//! The fuzz target for the results of edge functions.

use crate::{
    events::{Context, CustomOrigin, Event, Outcome, Request, Response, function, headers, lambda},
    state::EventType,
};
use http::Uri;

/// Decodes `data` as the result at every hook. An accepted request must stay within its origin's host and path.
pub fn function_result(data: &[u8]) {
    for event in EventType::ALL.map(event) {
        for outcome in [function::decode(&event, data), lambda::decode(&event, data)] {
            let Ok(Outcome::Request { request, origin, .. }) = outcome else { continue };
            assert!(event.event_type.is_request() && !request.headers.keys().any(headers::is_disallowed));
            let origin = origin.map_or_else(example_origin, |origin| *origin);
            if let Ok(url) = origin.url(&request).parse::<Uri>() {
                assert_eq!(url.host(), Some(origin.domain_name.as_str()));
                assert_eq!(url.path(), format!("{}/{}", origin.path, request.path.trim_start_matches('/')));
            }
            let next = Event { request, ..event.clone() };
            assert!(!function::encode(&next).is_empty() && !lambda::encode(&next).is_empty());
        }
    }
}

fn example_origin() -> CustomOrigin {
    CustomOrigin { domain_name: "origin.test".into(), port: 80, read_timeout_seconds: 30, ..CustomOrigin::default() }
}

pub(crate) fn event(event_type: EventType) -> Event {
    Event {
        event_type,
        context: Context {
            distribution_id: "E1".into(),
            domain_name: "e1.cloudfront.test".into(),
            request_id: "1".into(),
            viewer_ip: [192_u8, 0, 2, 1].into(),
            is_https: false,
        },
        request: Request { path: "/".into(), query: "b=1&a&b=%20".into(), ..Request::default() },
        origin: (!event_type.is_viewer()).then(example_origin),
        body: None,
        response: (!event_type.is_request()).then(Response::default),
    }
}
