//! Derives the headers, cookies and query that reach an origin from a behavior's policies or `ForwardedValues`.
//!
//! Source: CloudFront Developer Guide, "Use managed cache policies", "Use managed origin request policies" and "Request
//! and response behavior for custom origins".

use crate::api::{
    Answer, error,
    generated::{CacheBehavior, ForwardedValues, errors},
    non_empty, refuse_features, require,
};
use stator_aws::model::Exception;
use stator_cloudfront_model::state::{Forwarding, Selection};

/// Bounds the work for each request.
const COOKIE_NAMES_MAX: usize = 100;
/// The headers that `ForwardedValues` forwards only if it lists them.
const OPT_IN_HEADERS: &str = "accept accept-charset accept-language authorization host referer user-agent";
const CACHE_CONTROL_HEADERS: &str =
    "accept-encoding host origin x-http-method x-http-method-override x-method-override";
const CORS_HEADERS: &str = "origin access-control-request-headers access-control-request-method";

/// A managed policy's id, its name, and the values that it forwards, separated by spaces. A value is a header's name,
/// `HEADERS` (all except `host`), `COOKIES` or `QUERY`.
type Policy = (&'static str, &'static str, &'static [&'static str]);

const CACHE_POLICIES: &[Policy] = &[
    ("4135ea2d-6df8-44a3-9df3-4b5a84be39ad", "CachingDisabled", &[]),
    ("658327ea-f89d-4fab-a63d-7e88639e58f6", "CachingOptimized", &["accept-encoding"]),
    ("b2884449-e4de-46a7-ac36-70bc7f1ddd6d", "CachingOptimizedForUncompressedObjects", &[]),
    ("83da9c7e-98b4-4e11-a168-04f0df8e2c65", "UseOriginCacheControlHeaders", &[CACHE_CONTROL_HEADERS, "COOKIES"]),
    (
        "4cc15a8a-d715-48a4-82b8-cc0b614638fe",
        "UseOriginCacheControlHeaders-QueryStrings",
        &[CACHE_CONTROL_HEADERS, "COOKIES QUERY"],
    ),
];
const ORIGIN_REQUEST_POLICIES: &[Policy] = &[
    ("216adef6-5c7f-47e4-b989-5492eafa07d3", "AllViewer", &["host HEADERS COOKIES QUERY"]),
    ("b689b0a8-53d0-40ab-baf2-68738e2966ac", "AllViewerExceptHostHeader", &["HEADERS COOKIES QUERY"]),
    ("59781a5b-3903-41f3-afcb-af62929ccde1", "CORS-CustomOrigin", &["origin"]),
    ("88a5eaf4-2fd4-4709-b370-b4c650ea3fcf", "CORS-S3Origin", &[CORS_HEADERS]),
    ("acba4595-bd28-49b8-b9fe-13317c0390fa", "UserAgentRefererHeaders", &["user-agent referer"]),
];

pub(crate) fn parse(given: &CacheBehavior) -> Answer<Forwarding> {
    match (&given.forwarded_values, non_empty(&given.cache_policy_id), non_empty(&given.origin_request_policy_id)) {
        (Some(values), None, None) => from_values(values),
        (None, Some(cache_id), request_id) => from_policies(cache_id, request_id),
        _ => Err(error(
            errors::INVALID_ARGUMENT,
            "A behavior needs either ForwardedValues, or a CachePolicyId with an optional OriginRequestPolicyId.",
        )),
    }
}

fn policy_values(policies: &[Policy], id: &str, missing: Exception) -> Answer<Vec<&'static str>> {
    let Some(&(_, _, values)) = policies.iter().find(|policy| policy.0 == id) else {
        let names = Vec::from_iter(policies.iter().map(|policy| policy.1)).join(", ");
        return Err(error(missing, format!("Stator does not support the policy {id:.100}. Use one of {names}.")));
    };
    Ok(values.iter().flat_map(|values| values.split(' ')).collect())
}

/// The origin gets the union of the values of both policies.
fn from_policies(cache_id: &str, request_id: Option<&str>) -> Answer<Forwarding> {
    let mut values = policy_values(CACHE_POLICIES, cache_id, errors::NO_SUCH_CACHE_POLICY)?;
    if let Some(id) = request_id {
        values.extend(policy_values(ORIGIN_REQUEST_POLICIES, id, errors::NO_SUCH_ORIGIN_REQUEST_POLICY)?);
    }
    let names = values.iter().copied().filter(|value| value.starts_with(char::is_lowercase));
    let headers = match (values.contains(&"HEADERS"), values.contains(&"host")) {
        (true, true) => Selection::ALL,
        (true, false) => Selection::AllExcept(vec!["host".to_owned()]),
        (false, _) => Selection::Only(names.map(str::to_owned).collect()),
    };
    let cookies = if values.contains(&"COOKIES") { Selection::ALL } else { Selection::NONE };
    Ok(Forwarding { headers, cookies, query: values.contains(&"QUERY") })
}

fn from_values(values: &ForwardedValues) -> Answer<Forwarding> {
    let headers = values.headers.iter().flat_map(|headers| headers.items.iter().flatten());
    let headers = Vec::from_iter(headers.map(|name| name.to_ascii_lowercase()));
    let cookies = values.cookies.whitelisted_names.clone().and_then(|names| names.items).unwrap_or_default();
    refuse_features(&[
        (headers.iter().any(|name| name.starts_with("cloudfront-")), "a CloudFront-* header in ForwardedValues"),
        (cookies.iter().any(|name| name.contains(['*', '?'])), "a wildcard in WhitelistedNames"),
    ])?;
    let message = "WhitelistedNames can have at most 100 names.";
    require(cookies.len() <= COOKIE_NAMES_MAX, errors::TOO_MANY_COOKIE_NAMES_IN_WHITE_LIST, message)?;
    let removed = OPT_IN_HEADERS.split(' ').filter(|&name| !headers.iter().any(|one| one == name || one == "*"));
    Ok(Forwarding {
        headers: Selection::AllExcept(removed.map(str::to_owned).collect()),
        cookies: match values.cookies.forward.as_str() {
            "all" => Selection::ALL,
            "whitelist" => Selection::Only(cookies),
            _ => Selection::NONE,
        },
        query: values.query_string,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_policy_with_host_overrides_an_origin_request_policy_without_it() {
        let except_host = Some(ORIGIN_REQUEST_POLICIES[1].0);
        assert!(!from_policies(CACHE_POLICIES[0].0, except_host).unwrap().headers.contains("host"));
        assert!(from_policies(CACHE_POLICIES[3].0, except_host).unwrap().headers.contains("host"));
        assert_eq!(from_policies(CACHE_POLICIES[0].0, None), Ok(Forwarding::default()));
    }
}
