//! Finds statements that are valid, but probably do not do what the author intends.

use crate::{
    Action, StatementId, VERSION,
    condition::{Condition, SetOperator},
    pattern::Budget,
    statement::Statement,
};
use std::collections::BTreeSet;

/// The DynamoDB actions that return attributes which the request does not name, unless `dynamodb:Select` is restricted.
const READS: &[&str] = &["GetItem", "BatchGetItem", "Query", "Scan", "PartiQLSelect"];
/// The DynamoDB actions that can return the whole item, unless `dynamodb:ReturnValues` is restricted.
const WRITES: &[&str] = &["PutItem", "UpdateItem", "DeleteItem", "PartiQLUpdate", "PartiQLDelete"];

/// A probable mistake in a policy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Warning {
    /// The statement that has the mistake.
    pub statement: StatementId,
    /// The effect of the mistake, and the fix.
    pub text: String,
}

pub(crate) fn of_statement(statement: &Statement) -> Vec<Warning> {
    let mut texts = Vec::new();
    if let Some(error) = &statement.error {
        texts.push(format!("This statement allows nothing, because it is invalid. Correct or remove it. {error}"));
    } else {
        check_keys(statement, &mut texts);
        if statement.is_allow {
            texts
                .extend(statement.conditions.iter().filter_map(|condition| check_for_all_values(statement, condition)));
            check_attributes(statement, &mut texts);
            check_scope(statement, &mut texts);
        }
    }
    texts.into_iter().map(|text| Warning { statement: statement.id.clone(), text }).collect()
}

fn check_keys(statement: &Statement, texts: &mut Vec<String>) {
    if statement.has_literal_variable {
        texts.push(format!(
            "${{...}} is literal text in this policy. To make it a variable, add \"Version\": \"{VERSION}\"."
        ));
    }
    let mut seen = BTreeSet::new();
    for key in statement.keys().filter(|key| !key.is_supplied() && seen.insert(key.name.clone())) {
        texts.push(format!(
            "Stator never supplies the condition key {}, so it is absent from every request. Check its spelling, or \
             remove it.",
            key.spelling
        ));
    }
    for condition in &statement.conditions {
        if condition.key.is_multivalued && condition.set_operator.is_none() && !condition.is_null() {
            texts.push(format!(
                "{} can have several values. Prefix its operator with ForAllValues: or ForAnyValue:.",
                condition.key.spelling
            ));
        }
    }
}

fn check_for_all_values(statement: &Statement, condition: &Condition) -> Option<String> {
    let requires_key = |other: &Condition| other.key.name == condition.key.name && !other.holds_if_absent;
    if condition.set_operator != Some(SetOperator::ForAllValues) || statement.conditions.iter().any(requires_key) {
        return None;
    }
    let example = match condition.key.name.as_str() {
        "dynamodb:attributes" => ", such as a Scan without a projection, which returns all attributes",
        name if !name.starts_with("dynamodb:") || !condition.key.is_multivalued => "",
        _ if covers_any(statement, &["Scan"]) => ", such as a Scan of the whole table",
        _ => ", and it would allow a Scan of the whole table if that action were added",
    };
    let key = &condition.key.spelling;
    Some(format!(
        "ForAllValues is true if the key is absent, so this statement allows requests without {key}{example}. Add the \
         condition \"Null\": {{\"{key}\": \"false\"}}."
    ))
}

fn check_attributes(statement: &Statement, texts: &mut Vec<String>) {
    let tests = |name: &str| statement.conditions.iter().any(|condition| condition.key.name == name);
    if !tests("dynamodb:attributes") {
        return;
    }
    if covers_any(statement, READS) && !tests("dynamodb:select") {
        texts.push(
            "dynamodb:Attributes limits only the attributes that a request names, so a read without a projection \
             returns all of them. Add the condition \"StringEqualsIfExists\": {\"dynamodb:Select\": \
             \"SPECIFIC_ATTRIBUTES\"}."
                .to_owned(),
        );
    }
    if covers_any(statement, WRITES) && !tests("dynamodb:returnvalues") {
        texts.push(
            "dynamodb:Attributes limits only the attributes that a request names, so a write can return all of them. \
             Add the condition \"StringEqualsIfExists\": {\"dynamodb:ReturnValues\": [\"NONE\", \"UPDATED_OLD\", \
             \"UPDATED_NEW\"]}."
                .to_owned(),
        );
    }
}

/// Checks for an `Allow` that covers more actions or principals than it appears to.
fn check_scope(statement: &Statement, texts: &mut Vec<String>) {
    let Some(principals) = &statement.principals else {
        if statement.actions.is_negated && statement.resources.is_unbounded() {
            texts.push(
                "Allow with NotAction allows every action that is not listed, in all services, including IAM and the \
                 administration of the cluster. List the allowed actions in Action, or narrow Resource."
                    .to_owned(),
            );
        }
        return;
    };
    if principals.is_negated {
        texts.push(
            "Allow with NotPrincipal allows every caller that is not listed, even one without policies. List the \
             allowed callers in Principal."
                .to_owned(),
        );
    }
    if !principals.providers.is_empty() && !statement.keys().any(|key| key.name.ends_with(":sub")) {
        texts.push(
            "This statement allows every identity of the federated provider. Add a condition on <issuer>:sub."
                .to_owned(),
        );
    }
}

/// Returns whether the statement covers any of these DynamoDB actions.
fn covers_any(statement: &Statement, names: &[&str]) -> bool {
    names.iter().any(|name| statement.actions.cover(Action { service: "dynamodb", name }, &Budget::default()))
}
