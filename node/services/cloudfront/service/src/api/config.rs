//! Validates a `DistributionConfig`. It is stored with AWS's defaults, because clients expect them in responses.

use crate::api::{
    Answer, behaviors, error,
    generated::{self as wire, DistributionConfig, errors},
    non_empty, refuse_features, require, unsupported,
};
use http::{HeaderName, HeaderValue};
use stator_api_gateway_model::state::{check_domain_name, is_label};
use stator_aws::{
    Error,
    model::{FromJson, Json, ToJson},
};
use stator_catalog::Secret;
use stator_cloudfront_model::state::{Distribution, Origin, OriginProtocolPolicy};
use std::collections::BTreeMap;

// AWS's quotas.
const ALIASES_MAX: usize = 100;
const BEHAVIORS_MAX: i64 = 75;
const CUSTOM_HEADERS_MAX: usize = 30;
const PATH_BYTES_MAX: usize = 255;
const HOST_BYTES_MAX: usize = 253;
/// The names that CloudFront forbids for custom headers, besides `x-amz-*` and `x-edge-*`.
const RESERVED_HEADERS: &str = "cache-control connection content-length cookie host if-match if-modified-since \
    if-none-match if-range if-unmodified-since max-forwards pragma proxy-authenticate proxy-authorization \
    proxy-connection range request-range te trailer transfer-encoding upgrade via x-real-ip";

/// Returns the configuration from which [`parse`] has built `distribution`.
pub(crate) fn stored(distribution: &Distribution) -> Answer<DistributionConfig> {
    Ok(DistributionConfig::from_json(&Json::parse(&distribution.config.0).ok_or_else(Error::internal)?))
}

/// Returns a distribution without an id, a revision and tags. References to other resources are not checked.
pub(crate) fn parse(mut config: DistributionConfig, account: &str) -> Answer<Distribution> {
    check_features(&mut config)?;
    let mut origins = BTreeMap::new();
    for origin in &mut config.origins.items {
        let is_unique = origins.insert(origin.id.clone(), parse_origin(origin)?).is_none();
        require(is_unique, errors::INVALID_ORIGIN, "Each origin needs its own Id.")?;
    }
    let (ordered, mut all) = (config.cache_behaviors.get_or_insert_default(), Vec::new());
    require(ordered.quantity <= BEHAVIORS_MAX, errors::TOO_MANY_CACHE_BEHAVIORS, "Use at most 75 cache behaviors.")?;
    for behavior in ordered.items.iter_mut().flatten() {
        let pattern = behavior.path_pattern.clone().unwrap_or_default();
        let message = "A PathPattern must have 1 to 255 letters, digits and _-.*$/~\"'@:+&?.";
        require(!pattern.is_empty() && is_path(&pattern, b"\"?"), errors::INVALID_ARGUMENT, message)?;
        all.push(behaviors::parse(behavior, pattern, account)?);
    }
    config.default_cache_behavior.path_pattern = None;
    all.push(behaviors::parse(&mut config.default_cache_behavior, "*".to_owned(), account)?);
    let has_origins = all.iter().all(|behavior| origins.contains_key(&behavior.origin_id));
    require(has_origins, errors::NO_SUCH_ORIGIN, "Each TargetOriginId must be the Id of an origin.")?;
    let root = config.default_root_object.get_or_insert_default().trim_start_matches('/').to_owned();
    let message = "DefaultRootObject must be a URL path of at most 255 characters.";
    require(is_path(&root, b"%=,"), errors::INVALID_DEFAULT_ROOT_OBJECT, message)?;
    let aliases = config.aliases.get_or_insert_default().items.clone().unwrap_or_default();
    require(aliases.len() <= ALIASES_MAX, errors::TOO_MANY_DISTRIBUTION_CNAMES, "Use at most 100 aliases.")?;
    for alias in &aliases {
        check_domain_name(alias).map_err(|reason| error(errors::INVALID_ARGUMENT, reason.to_string()))?;
    }
    let certificate_arn = parse_certificate(config.viewer_certificate.get_or_insert_default())?;
    Ok(Distribution {
        config: Secret(config.to_json().into()),
        caller_reference: config.caller_reference,
        is_enabled: config.enabled,
        aliases,
        certificate_arn,
        default_root_object: (!root.is_empty()).then_some(root),
        origins,
        behaviors: all,
        ..Distribution::default()
    })
}

fn is_path(text: &str, also_allowed: &[u8]) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.*$/~'@:+&".contains(&byte);
    text.len() <= PATH_BYTES_MAX && text.bytes().all(|byte| is_allowed(byte) || also_allowed.contains(&byte))
}

fn check_features(config: &mut DistributionConfig) -> Answer<()> {
    config.price_class.get_or_insert_with(|| "PriceClass_All".to_owned());
    config.is_ipv6_enabled.get_or_insert(true);
    let geo_restriction = wire::GeoRestriction { restriction_type: "none".to_owned(), ..Default::default() };
    let geo = &config.restrictions.get_or_insert(wire::Restrictions { geo_restriction }).geo_restriction;
    let logging = config.logging.get_or_insert_default();
    refuse_features(&[
        (!config.web_acl_id.get_or_insert_default().is_empty(), "AWS WAF (WebACLId)"),
        (geo.restriction_type != "none" || geo.quantity > 0, "GeoRestriction"),
        (*logging.enabled.get_or_insert(non_empty(&logging.bucket).is_some()), "Logging"),
        (config.origin_groups.get_or_insert_default().quantity > 0, "OriginGroups"),
        (config.custom_error_responses.get_or_insert_default().quantity > 0, "CustomErrorResponses"),
        (config.http_version.get_or_insert_with(|| "http2".to_owned()).ends_with('3'), "HTTP/3 (HttpVersion)"),
        (*config.staging.get_or_insert(false), "Staging"),
        (non_empty(&config.continuous_deployment_policy_id).is_some(), "ContinuousDeploymentPolicyId"),
        (non_empty(&config.anycast_ip_list_id).is_some(), "AnycastIpListId"),
        (config.connection_mode.as_deref() == Some("tenant-only"), "the ConnectionMode tenant-only"),
    ])
}

/// Returns the ARN of the ACM certificate, if there is one.
fn parse_certificate(given: &mut wire::ViewerCertificate) -> Answer<Option<String>> {
    let arn = non_empty(&given.acm_certificate_arn).map(str::to_owned);
    given.cloud_front_default_certificate.get_or_insert(arn.is_none());
    let version = given.minimum_protocol_version.get_or_insert_with(|| "TLSv1".to_owned());
    let has_dedicated_address = arn.is_some() && given.ssl_support_method.as_ref().is_some_and(|one| one != "sni-only");
    refuse_features(&[
        (version.starts_with("TLSv1.3"), "a MinimumProtocolVersion above TLS 1.2"),
        (has_dedicated_address, "an SSLSupportMethod other than sni-only"),
        (non_empty(&given.iam_certificate_id).is_some(), "IAMCertificateId"),
        (arn.is_none() && non_empty(&given.certificate).is_some(), "Certificate in place of ACMCertificateArn"),
    ])?;
    Ok(arn)
}

fn in_range(name: &str, value: i64, max: u16) -> Answer<u16> {
    let valid = u16::try_from(value).ok().filter(|value| (1..=max).contains(value));
    valid.ok_or_else(|| error(errors::INVALID_ARGUMENT, format!("{name} must be between 1 and {max}.")))
}

fn parse_origin(origin: &mut wire::Origin) -> Answer<Origin> {
    let custom =
        origin.custom_origin_config.as_mut().ok_or_else(|| unsupported("an origin without CustomOriginConfig"))?;
    refuse_features(&[
        (!origin.origin_access_control_id.get_or_insert_default().is_empty(), "OriginAccessControlId"),
        (origin.origin_shield.as_ref().is_some_and(|shield| shield.enabled), "OriginShield"),
        (origin.response_completion_timeout.is_some_and(|seconds| seconds != 0), "ResponseCompletionTimeout"),
        (custom.ip_address_type.as_deref() == Some("ipv6"), "the IpAddressType ipv6"),
        (custom.origin_http_version.as_deref() == Some("http2"), "the OriginHttpVersion http2"),
    ])?;
    let (domain_name, path) = (origin.domain_name.to_ascii_lowercase(), origin.origin_path.get_or_insert_default());
    let is_host = domain_name.len() <= HOST_BYTES_MAX && domain_name.split('.').all(is_label);
    require(is_host, errors::INVALID_ORIGIN, "An origin's DomainName must be a host name, without a scheme or port.")?;
    let is_prefix = path.is_empty() || (path.starts_with('/') && !path.ends_with('/') && is_path(path, b"%=,"));
    let message = "OriginPath must be a URL path that starts with a slash and does not end with one.";
    require(is_prefix, errors::INVALID_RELATIVE_PATH, message)?;
    let default_protocols = wire::OriginSslProtocols { quantity: 1, items: vec!["TLSv1.2".to_owned()] };
    let setting = |name: &str, member: &mut Option<i64>, default: i64, max: u16| {
        in_range(name, *member.get_or_insert(default), max).map(u64::from)
    };
    // Terraform always sends these two. They have no effect, because all origins share one HTTP client.
    setting("ConnectionAttempts", &mut origin.connection_attempts, 3, 3)?;
    setting("ConnectionTimeout", &mut origin.connection_timeout, 10, 10)?;
    Ok(Origin {
        domain_name,
        path: path.clone(),
        custom_headers: Secret(parse_headers(origin.custom_headers.get_or_insert_default())?),
        protocol_policy: match custom.origin_protocol_policy.as_str() {
            "http-only" => OriginProtocolPolicy::HttpOnly,
            "match-viewer" => OriginProtocolPolicy::MatchViewer,
            _ => OriginProtocolPolicy::HttpsOnly,
        },
        http_port: in_range("HTTPPort", custom.http_port, u16::MAX)?,
        https_port: in_range("HTTPSPort", custom.https_port, u16::MAX)?,
        ssl_protocols: custom.origin_ssl_protocols.get_or_insert(default_protocols).items.clone(),
        read_timeout_seconds: setting("OriginReadTimeout", &mut custom.origin_read_timeout, 30, 120)?,
        keepalive_timeout_seconds: setting("OriginKeepaliveTimeout", &mut custom.origin_keepalive_timeout, 5, 300)?,
    })
}

fn parse_headers(given: &wire::CustomHeaders) -> Answer<Vec<(String, String)>> {
    let mut headers = Vec::new();
    for wire::OriginCustomHeader { header_name, header_value } in given.items.iter().flatten() {
        let name = header_name.to_ascii_lowercase();
        if HeaderName::from_bytes(name.as_bytes()).is_err()
            || HeaderValue::from_str(header_value).is_err()
            || RESERVED_HEADERS.split(' ').any(|reserved| reserved == name)
            || name.starts_with("x-amz-")
            || name.starts_with("x-edge-")
        {
            let message = format!("The custom header {name:.100} is reserved, or has an invalid name or value.");
            return Err(error(errors::INVALID_ARGUMENT, message));
        }
        headers.push((header_name.clone(), header_value.clone()));
    }
    let message = "An origin can have at most 30 custom headers.";
    require(headers.len() <= CUSTOM_HEADERS_MAX, errors::TOO_MANY_ORIGIN_CUSTOM_HEADERS, message)?;
    Ok(headers)
}
