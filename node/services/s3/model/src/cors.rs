//! A bucket's CORS rules. Source: S3 User Guide, "Elements of a CORS configuration".

use crate::{
    error::invalid_request,
    state::CorsRule,
    xml::{self, Element, element, optional, parent},
};
use stator_aws::{ErrorResponse, wildcard};

const RULES_MAX: usize = 100;
const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

/// Parses and checks a `CORSConfiguration` document.
pub fn from_xml(body: &[u8]) -> Result<Vec<CorsRule>, ErrorResponse> {
    let root = Element::root(body, "CORSConfiguration")?;
    if !(1..=RULES_MAX).contains(&root.only(&["CORSRule"])?.children.len()) {
        return Err(invalid_request(format!("A CORS configuration has 1 to {RULES_MAX} rules.")));
    }
    root.children.iter().map(parse_rule).collect()
}

fn parse_rule(rule: &Element) -> Result<CorsRule, ErrorResponse> {
    rule.only(&["ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds"])?;
    let texts = |name| rule.all(name).map(|child| child.text.trim().to_owned()).collect();
    let rule = CorsRule {
        id: rule.value("ID")?,
        origins: texts("AllowedOrigin"),
        methods: texts("AllowedMethod"),
        headers: texts("AllowedHeader"),
        exposed_headers: texts("ExposeHeader"),
        max_age_s: rule.value("MaxAgeSeconds")?,
    };
    if rule.origins.is_empty() || rule.methods.is_empty() {
        return Err(xml::malformed());
    }
    if let Some(method) = rule.methods.iter().find(|method| !METHODS.contains(&method.as_str())) {
        return Err(invalid_request(format!("A CORS rule cannot allow the method {method:.64}.")));
    }
    if let Some(text) = rule.origins.iter().chain(&rule.headers).find(|text| text.matches('*').count() > 1) {
        return Err(invalid_request(format!("{text:.200} can have at most one wildcard.")));
    }
    let is_name = |name: &str| !name.contains('*') && http::HeaderName::try_from(name).is_ok();
    match rule.exposed_headers.iter().find(|name| !is_name(name)) {
        Some(name) => Err(invalid_request(format!("The ExposeHeader {name:.200} is not the name of a header."))),
        None => Ok(rule),
    }
}

/// Returns the `CORSConfiguration` document.
pub fn to_xml(rules: &[CorsRule]) -> String {
    let list = |name, texts: &[String]| String::from_iter(texts.iter().map(|text| element(name, text)));
    let rules = rules.iter().map(|rule| {
        let children = [
            optional("ID", rule.id.as_ref()),
            list("AllowedOrigin", &rule.origins),
            list("AllowedMethod", &rule.methods),
            list("AllowedHeader", &rule.headers),
            list("ExposeHeader", &rule.exposed_headers),
            optional("MaxAgeSeconds", rule.max_age_s),
        ];
        parent("CORSRule", children)
    });
    xml::document("CORSConfiguration", rules)
}

/// Returns the response headers of the first rule that allows a request, or `None` if no rule does. `requested` is the
/// `Access-Control-Request-Headers` of a preflight, or empty.
pub fn response_headers(
    rules: &[CorsRule],
    origin: &str,
    method: &str,
    requested: &str,
) -> Option<Vec<(&'static str, String)>> {
    let requested = requested.to_ascii_lowercase();
    let rule = rules.iter().find(|rule| {
        let patterns = Vec::from_iter(rule.headers.iter().map(|pattern| pattern.to_ascii_lowercase()));
        let allows = |name: &str| patterns.iter().any(|pattern| wildcard::matches(pattern.split('*'), name));
        rule.methods.iter().any(|allowed| allowed == method)
            && rule.origins.iter().any(|pattern| wildcard::matches(pattern.split('*'), origin))
            && requested.split(',').map(str::trim).filter(|name| !name.is_empty()).all(allows)
    })?;
    let is_any = rule.origins.iter().any(|pattern| pattern == "*");
    let mut headers = vec![
        ("access-control-allow-origin", if is_any { "*" } else { origin }.to_owned()),
        ("access-control-allow-credentials", if is_any { "" } else { "true" }.to_owned()),
        ("access-control-allow-methods", rule.methods.join(", ")),
        ("access-control-allow-headers", requested),
        ("access-control-expose-headers", rule.exposed_headers.join(", ")),
        ("access-control-max-age", rule.max_age_s.map(|seconds| seconds.to_string()).unwrap_or_default()),
    ];
    headers.retain(|(_, value)| !value.is_empty());
    Some(headers)
}
