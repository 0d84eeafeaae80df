//! Parses and evaluates one statement of a policy.

use crate::{
    PolicyError, Request,
    condition::{Condition, check_structure},
    matching::{is_complete_arn, matches},
    members::{Members, malformed, texts},
    principals::Principals,
};
use stator_item::json::Json;

const MEMBERS: [&str; 9] =
    ["Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource", "NotResource", "Condition"];

/// A policy statement whose `Effect` is `Deny`.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Denial {
    principals: Principals,
    /// Whether the statement uses `NotPrincipal`. The flags for `NotAction` and `NotResource` work the same way.
    negates_principals: bool,
    /// The action patterns, in lower case because actions are case-insensitive.
    actions: Vec<String>,
    negates_actions: bool,
    resources: Vec<String>,
    negates_resources: bool,
    conditions: Vec<Condition>,
}

impl Denial {
    /// Parses and validates a statement. Returns `None` for an `Allow` statement.
    pub(crate) fn read(json: &Json<'_>) -> Result<Option<Denial>, PolicyError> {
        let members = Members::read(json, "A statement", &MEMBERS)?;
        members.text("Sid")?;
        let (principals, negates_principals) = members.either("Principal")?;
        let (actions, negates_actions) = members.either("Action")?;
        let (resources, negates_resources) = members.either("Resource")?;
        let denial = Denial {
            principals: Principals::read(principals)?,
            negates_principals,
            actions: texts(actions, "Action")?.into_iter().map(read_action).collect::<Result<_, _>>()?,
            negates_actions,
            resources: texts(resources, "Resource")?.into_iter().map(read_resource).collect::<Result<_, _>>()?,
            negates_resources,
            conditions: Vec::new(),
        };
        let condition = members.get("Condition");
        condition.map(check_structure).transpose()?;
        match members.text("Effect")? {
            Some("Allow") => Ok(None),
            Some("Deny") => {
                if let Some(resource) = denial.resources.iter().find(|resource| has_variable(resource)) {
                    return Err(PolicyError::Unsupported(format!("The policy variable in {resource}")));
                }
                let conditions = condition.map(Condition::read_all).transpose()?.unwrap_or_default();
                Ok(Some(Denial { conditions, ..denial }))
            }
            _ => Err(malformed("A statement's Effect must be Allow or Deny".to_owned())),
        }
    }

    pub(crate) fn applies(&self, request: &Request<'_>) -> bool {
        let principal_matches = match self.negates_principals {
            false => self.principals.include(request.caller),
            true => !self.principals.exempt(request.caller),
        };
        let action = request.action.to_ascii_lowercase();
        principal_matches
            && self.actions.iter().any(|pattern| matches(pattern, &action)) != self.negates_actions
            && self.resources.iter().any(|pattern| matches(pattern, request.resource)) != self.negates_resources
            && self.conditions.iter().all(|condition| condition.holds(request))
    }
}

/// Returns whether `text` contains a policy variable, such as `${aws:username}`.
pub(crate) fn has_variable(text: &str) -> bool {
    text.contains("${")
}

fn read_action(text: &str) -> Result<String, PolicyError> {
    let is_action =
        text == "*" || text.split_once(':').is_some_and(|(service, name)| !service.is_empty() && !name.is_empty());
    if is_action { Ok(text.to_ascii_lowercase()) } else { Err(malformed(format!("Policy has invalid action: {text}"))) }
}

fn read_resource(text: &str) -> Result<String, PolicyError> {
    // Reject an incomplete ARN without wildcards: it would match no resource, so a Deny would silently have no effect.
    let is_resource = text == "*" || text.starts_with("arn:") && (text.contains(['*', '?']) || is_complete_arn(text));
    if is_resource { Ok(text.to_owned()) } else { Err(malformed(format!("Policy has invalid resource: {text}"))) }
}
