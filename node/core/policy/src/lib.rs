//! IAM's policy language. Parses identity-based, resource-based and trust policies into a validated [`Policy`], and
//! decides requests with them: see [`decide`] and [`explain`].
//!
//! Guarantees: for any text, parsing terminates and does not panic. The work of one decision is bounded, and a decision
//! that exceeds the bound denies. This crate does not depend on tables, access keys or the clock.
//!
//! Source: IAM User Guide, "IAM JSON policy element reference", "Grammar of the IAM JSON policy language" and "Policy
//! evaluation logic".

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod actions;
mod caller;
mod condition;
mod decision;
mod explanation;
mod key;
mod members;
mod network;
mod pattern;
mod position;
mod prepared;
mod principals;
mod request;
mod resources;
mod statement;
mod template;
#[cfg(test)]
mod tests;
mod warnings;

pub use actions::{Action, ResourceType};
pub use caller::Caller;
pub use decision::{Denial, Layer, NamedPolicy, Permissions, decide};
pub use explanation::{Explanation, Match, explain};
pub use network::parse_network;
pub use position::Position;
pub use prepared::PreparedDecision;
pub use request::{Context, EVERY_VALUE, Keys, Request, find_tag};
pub use resources::s3_object_arn;
pub use statement::StatementId;
pub use warnings::Warning;

use members::{Members, malformed, one_or_many, syntax};
use request::Evaluation;
use statement::Statement;
use stator_item::json::Json;
use std::collections::BTreeSet;

/// Maximum size of a policy in bytes, including white space. This is DynamoDB's quota of 20 KB.
pub const POLICY_BYTES_MAX: usize = 20 * 1_024;

/// The version of the policy language that has variables.
const VERSION: &str = "2012-10-17";

/// The use of a policy, which determines the elements that its statements have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// An identity-based policy, a permissions boundary or a session policy. It has no `Principal`.
    Identity,
    /// The policy of a table or a stream. It has both `Principal` and `Resource`.
    Resource,
    /// The trust policy of a role. It has no `Resource`.
    Trust,
}

/// The reason why a policy is invalid. For identity-based and trust policies, the text is the message of IAM's
/// `MalformedPolicyDocument`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PolicyError {
    /// The policy has this many bytes, which exceeds [`POLICY_BYTES_MAX`].
    #[error("The policy has {0} bytes, white space included, but at most {POLICY_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// The text is not JSON or violates the policy grammar. Holds the error message.
    #[error("{0}")]
    Syntax(String),
    /// The policy violates a rule for which IAM has a specific message. Holds that message.
    #[error("{0}")]
    Malformed(String),
}

/// A validated policy.
#[derive(Clone, PartialEq, Debug)]
pub struct Policy {
    kind: Kind,
    statements: Vec<Statement>,
}

/// The properties of a policy that determine how its statements are parsed.
#[derive(Clone, Copy)]
struct Grammar {
    kind: Kind,
    /// Whether `${...}` is a variable. Without [`VERSION`] it is literal text.
    has_variables: bool,
}

impl Policy {
    /// Parses and validates the JSON text of a policy. Checks no quota except [`POLICY_BYTES_MAX`].
    ///
    /// A resource-based policy also parses if an `Allow` statement has an invalid condition or variable, so that its
    /// `Deny` statements still apply. That statement allows nothing. Call [`Policy::validate`] to reject it in a new
    /// policy.
    pub fn parse(text: &str, kind: Kind) -> Result<Policy, PolicyError> {
        if text.len() > POLICY_BYTES_MAX {
            return Err(PolicyError::TooLong(text.len()));
        }
        match read_statements(text, kind) {
            Ok(statements) => Ok(Policy { kind, statements }),
            Err(PolicyError::Syntax(_)) if kind != Kind::Resource => Err(syntax("Syntax errors in policy.")),
            Err(error) => Err(error),
        }
    }

    /// Returns the error of the first invalid `Allow` statement that [`Policy::parse`] tolerated.
    pub fn validate(&self) -> Result<(), PolicyError> {
        self.statements.iter().find_map(|statement| statement.error.clone()).map_or(Ok(()), Err)
    }

    /// Like [`validate`](Policy::validate), for the new policy of a resource. It also refuses action names that are
    /// misspelt or belong to another type of resource, because a `Deny` of them would protect nothing.
    pub fn validate_for(&self, resource: &ResourceType) -> Result<(), PolicyError> {
        self.validate()?;
        let checked = self.statements.iter().filter(|one| resource.is_strict || one.is_allow == one.actions.is_negated);
        let invalid = BTreeSet::from_iter(checked.flat_map(|statement| statement.actions.inapplicable(resource)));
        if invalid.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(invalid.iter().map(|name| format!("{name:?}"))).join(", ");
        Err(malformed(format!(
            "The following action names are invalid: {names}. Each must match an IAM action on {}.",
            resource.name
        )))
    }

    /// Returns a policy that denies every request. It can take the place of a stored policy that does not parse.
    pub fn deny_all() -> Policy {
        Policy { kind: Kind::Resource, statements: vec![Statement::deny_all()] }
    }

    /// Returns the resource-based policy that has the statements of all `policies`.
    pub fn union<'a>(policies: impl IntoIterator<Item = &'a Policy>) -> Policy {
        let statements = policies.into_iter().flat_map(|policy| &policy.statements).cloned().collect();
        Policy { kind: Kind::Resource, statements }
    }

    /// Returns whether any `Deny` statement of the policy applies to the request. `has_boundary` is whether the
    /// caller has a permissions boundary, because `NotPrincipal` exempts no such caller.
    pub fn denies(&self, request: &Request<'_>, has_boundary: bool) -> bool {
        let evaluation = Evaluation::new(request, has_boundary);
        self.statements.iter().any(|statement| !statement.is_allow && statement.evaluate(&evaluation).is_some())
            || evaluation.budget.is_exhausted()
    }

    /// Returns the parts of the policy that are valid, but probably do not do what the author intends.
    pub fn warnings(&self) -> Vec<Warning> {
        self.statements.iter().flat_map(warnings::of_statement).collect()
    }

    /// Returns whether the policy may allow an anonymous request: an `Allow` is for everybody, and no condition
    /// requires a key that only known callers have. Unlike at S3, a condition on the address does not prevent this.
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(|statement| {
            statement.is_allow
                && statement.principals.as_ref().is_some_and(principals::Principals::allows_everybody)
                && !statement.conditions.iter().any(|one| one.key.names_caller() && !one.holds_if_absent)
        })
    }

    /// Returns the ARNs of the users and roles that `Principal` elements name, sorted and without duplicates.
    pub fn principal_arns(&self) -> Vec<&str> {
        let principals = self.statements.iter().filter_map(|statement| statement.principals.as_ref());
        principals.flat_map(|principals| principals.users_and_roles()).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// Returns whether `text` is JSON in which an object has a duplicate member. Check this before rewriting a policy,
/// because JSON parsers keep only the last duplicate.
pub fn has_duplicate_member(text: &str) -> bool {
    Json::parse(text.as_bytes()).is_some_and(|json| members::has_duplicate_member(text, &json))
}

fn read_statements(text: &str, kind: Kind) -> Result<Vec<Statement>, PolicyError> {
    let json = Json::parse(text.as_bytes()).ok_or_else(|| match kind {
        Kind::Trust => malformed("This policy contains invalid Json"),
        Kind::Identity | Kind::Resource => syntax("The policy is not valid JSON"),
    })?;
    if members::has_duplicate_member(text, &json) {
        return Err(syntax("The policy has a duplicate member in a JSON object"));
    }
    let policy = Members::read(&json, "The policy", &["Version", "Id", "Statement"])?;
    let version = policy.text("Version")?;
    if let Some(version) = version.filter(|version| ![VERSION, "2008-10-17"].contains(version)) {
        return Err(syntax(format!("The policy's Version must be {VERSION}, but is {version}")));
    }
    policy.text("Id")?;
    let grammar = Grammar { kind, has_variables: version == Some(VERSION) };
    let mut spans = position::statement_spans(text).into_iter();
    let mut statements = Vec::new();
    for (index, json) in one_or_many(policy.required("Statement")?).iter().enumerate() {
        let (start, end) = spans.next().unwrap_or_default();
        statements.push(Statement::read(json, StatementId { index, sid: None, start, end }, grammar)?);
    }
    if kind != Kind::Resource && statements.is_empty() {
        return Err(syntax("Statement must not be empty"));
    }
    if kind == Kind::Identity {
        check_sids(&statements)?;
    }
    Ok(statements)
}

fn check_sids(statements: &[Statement]) -> Result<(), PolicyError> {
    let mut seen = BTreeSet::new();
    for sid in statements.iter().filter_map(|statement| statement.id.sid.as_deref()) {
        if !sid.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(malformed(
                "Statement IDs (SID) must be alpha-numeric. Check that your input satisfies the regular expression \
                 [0-9A-Za-z]*",
            ));
        }
        if !seen.insert(sid) {
            return Err(malformed("Statement IDs (SID) in a single policy must be unique."));
        }
    }
    Ok(())
}
