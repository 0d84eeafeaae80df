//! Finds the resource-based policies and trust policies that name a principal.

use crate::request::Request;
use serde_json::Value;
use stator_iam::{Entity, EntityKind};
use stator_lambda_state::LambdaCatalog;

/// Describes a policy that has `arn` as a principal or as a condition's value, such as "the policy of the table a".
pub(crate) fn policy_naming(request: &Request<'_>, arn: &str) -> Option<String> {
    let (catalog, quoted) = (request.catalog, Value::from(arn).to_string());
    let policies = catalog.resource_policies();
    for table in catalog.tables() {
        if policies.get(table.id, None).is_some_and(|policy| has_string(&policy.document, &quoted)) {
            return Some(format!("the policy of the table {}", table.name));
        }
    }
    for (table, stream) in catalog.streams(request.now_ms) {
        if policies.get(table.id, Some(stream.label)).is_some_and(|policy| has_string(&policy.document, &quoted)) {
            return Some(format!("the policy of a stream of the table {}", table.name));
        }
    }
    for function in catalog.functions().iter() {
        for (qualifier, policy) in &function.policies {
            if policy.statements.values().any(|statement| has_string(statement, &quoted)) {
                let separator = if qualifier.is_empty() { "" } else { ":" };
                return Some(format!("the policy of the function {}{separator}{qualifier}", function.name));
            }
        }
    }
    let mut roles = request.iam.list(EntityKind::Role).filter_map(Entity::as_role);
    let role = roles.find(|role| has_string(role.trust.text(), &quoted))?;
    Some(format!("the trust policy of the role {}", role.meta.name))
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
