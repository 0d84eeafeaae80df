//! Finds the resource-based policies and trust policies that name a principal.

use crate::request::Request;
use serde_json::Value;
use stator_catalog::section;

/// Describes a policy that has `arn` as a principal or as a condition's value, such as "the policy of the table a".
pub(crate) fn policy_naming(request: &Request<'_>, arn: &str) -> Option<String> {
    let (mut policies, quoted) = (section::policies(request.catalog, request.now_ms), Value::from(arn).to_string());
    policies.find(|policy| has_string(&policy.document, &quoted)).map(|policy| policy.description)
}

/// Returns whether a JSON document has the string `quoted`, even if the document escapes it differently.
fn has_string(document: &str, quoted: &str) -> bool {
    let normalized = || serde_json::from_str::<Value>(document).map(|json| json.to_string());
    document.contains(quoted) || document.contains('\\') && normalized().is_ok_and(|text| text.contains(quoted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_string_finds_an_escaped_string_but_no_longer_one() {
        assert!(has_string(r#"{"AWS": ["user/ada"]}"#, r#""user/ada""#));
        assert!(has_string(r#"{"AWS": "user\/ada"}"#, r#""user/ada""#));
        assert!(!has_string(r#"{"AWS": "user/adam"}"#, r#""user/ada""#));
    }
}
