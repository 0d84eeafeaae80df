//! Parses and evaluates one statement of a policy.

use crate::{
    Grammar, Kind, PolicyError, Position,
    actions::Actions,
    condition::{self, Condition},
    key::Key,
    members::{Members, malformed, syntax, texts},
    principals::{Grantee, Principals},
    request::Evaluation,
    resources::Resources,
    template::OPENING,
};
use stator_item::json::Json;
use std::sync::Arc;

const MEMBERS: [&str; 9] =
    ["Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource", "NotResource", "Condition"];

/// Identifies a statement within its policy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StatementId {
    /// The index in the policy's `Statement` list, starting at 0.
    pub index: usize,
    /// The statement's `Sid`, unless it is missing or empty.
    pub sid: Option<Arc<str>>,
    /// The position of the opening brace.
    pub start: Position,
    /// The position of the closing brace.
    pub end: Position,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Statement {
    pub(crate) id: StatementId,
    pub(crate) is_allow: bool,
    /// `None` in an identity-based policy, which covers the caller that it is attached to.
    pub(crate) principals: Option<Principals>,
    pub(crate) actions: Actions,
    pub(crate) resources: Resources,
    pub(crate) conditions: Vec<Condition>,
    /// The reason why this `Allow` statement of a resource-based policy is invalid. It then covers no request.
    pub(crate) error: Option<PolicyError>,
    /// Whether a resource or a condition value contains `${` in a policy whose version has no variables.
    pub(crate) has_literal_variable: bool,
}

impl Statement {
    pub(crate) fn deny_all() -> Statement {
        Statement {
            id: StatementId::default(),
            is_allow: false,
            principals: None,
            actions: Actions::all(),
            resources: Resources::all(),
            conditions: Vec::new(),
            error: None,
            has_literal_variable: false,
        }
    }

    /// Parses and validates a statement, and adds its `Sid` to `id`.
    pub(crate) fn read(json: &Json<'_>, id: StatementId, grammar: Grammar) -> Result<Statement, PolicyError> {
        let (members, kind) = (Members::read(json, "A statement", &MEMBERS)?, grammar.kind);
        let sid = members.text("Sid")?.filter(|sid| !sid.is_empty()).map(Arc::from);
        let is_allow = match members.text("Effect")? {
            Some("Allow") => true,
            Some("Deny") => false,
            None if kind == Kind::Trust => return Err(malformed("Missing required field Effect")),
            _ => return Err(syntax("A statement's Effect must be Allow or Deny")),
        };
        check_prohibited(members, kind)?;
        let principals = match kind {
            Kind::Identity => None,
            Kind::Resource | Kind::Trust => {
                let (json, is_negated) = required(members, "Principal", kind)?;
                Some(Principals::read(json, is_negated, kind)?)
            }
        };
        let (actions, negates_actions) = required(members, "Action", kind)?;
        let actions = Actions::read(actions, negates_actions, kind)?;
        let (arns, negates_arns) = match kind {
            Kind::Trust => (vec!["*"], false),
            Kind::Identity | Kind::Resource => {
                let (json, is_negated) = required(members, "Resource", kind)?;
                (texts(json, "Resource")?, is_negated)
            }
        };
        Resources::check_format(&arns, kind)?;
        let entries = members.get("Condition").map(condition::entries).transpose()?.unwrap_or_default();
        let parsed = Resources::read(&arns, negates_arns, grammar).and_then(|resources| {
            let conditions = entries.iter().map(|entry| Condition::read(entry, grammar.has_variables));
            Ok((resources, conditions.collect::<Result<Vec<_>, _>>()?))
        });
        let (resources, conditions, error) = match parsed {
            Ok((resources, conditions)) => (resources, conditions, None),
            Err(error) if is_allow && kind == Kind::Resource => (Resources::all(), Vec::new(), Some(error)),
            Err(error) => return Err(error),
        };
        let has_variable_in_arn = arns.iter().any(|arn| arn.contains(OPENING));
        let has_variable = has_variable_in_arn || entries.iter().any(condition::Entry::has_variable);
        Ok(Statement {
            id: StatementId { sid, ..id },
            is_allow,
            principals,
            actions,
            resources,
            conditions,
            error,
            has_literal_variable: has_variable && !grammar.has_variables,
        })
    }

    /// Returns the identity of the caller for which the statement applies, or `None` if it does not apply.
    pub(crate) fn evaluate(&self, evaluation: &Evaluation<'_>) -> Option<Grantee> {
        let grantee = self.addresses(evaluation)?;
        (self.resources.cover(evaluation, self.is_allow) && self.conditions_hold(evaluation)).then_some(grantee)
    }

    /// Returns whether the statement is valid and all its conditions hold.
    pub(crate) fn conditions_hold(&self, evaluation: &Evaluation<'_>) -> bool {
        self.conditions.iter().all(|condition| condition.holds(evaluation, self.is_allow)) && self.error.is_none()
    }

    /// Like [`Statement::evaluate`], but tests only the action and the principal.
    pub(crate) fn addresses(&self, evaluation: &Evaluation<'_>) -> Option<Grantee> {
        if !self.actions.cover(evaluation.request.action, &evaluation.budget) {
            return None;
        }
        self.principals.as_ref().map_or(Some(Grantee::Caller), |principals| principals.cover(evaluation, self.is_allow))
    }

    /// Returns the condition keys of the conditions and the variables.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.resources.keys().chain(self.conditions.iter().flat_map(Condition::keys))
    }
}

fn check_prohibited(members: Members<'_>, kind: Kind) -> Result<(), PolicyError> {
    let find = |names: &[&'static str]| names.iter().copied().find(|name| members.get(name).is_some());
    let message = match kind {
        Kind::Identity => {
            find(&["Principal", "NotPrincipal"]).map(|_| "Policy document should not specify a principal.".to_owned())
        }
        Kind::Trust => {
            find(&["Resource", "NotResource", "NotPrincipal"]).map(|name| format!("Has prohibited field {name}"))
        }
        Kind::Resource => None,
    };
    message.map_or(Ok(()), |message| Err(malformed(message)))
}

/// Returns the element `name` or its negated form, and whether it is the negated one.
fn required<'a>(members: Members<'a>, name: &str, kind: Kind) -> Result<(&'a Json<'a>, bool), PolicyError> {
    members.either(name)?.ok_or_else(|| match kind {
        Kind::Identity => malformed(format!("Policy statement must contain {}s.", name.to_ascii_lowercase())),
        Kind::Resource => members.needs_either(name),
        Kind::Trust => malformed(format!("Missing required field {name}")),
    })
}
