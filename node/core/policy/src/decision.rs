//! Combines the policies that apply to a request into a decision.
//!
//! Source: IAM User Guide, "Policy evaluation logic" for a single account, and "Troubleshoot access denied error
//! messages".

use crate::{
    Kind, Policy, Request, principals::Grantee, request::Evaluation, resources::without_end_of_key,
    statement::Statement,
};
use std::sync::Arc;

/// A policy, with the name under which explanations list it.
#[derive(Clone, PartialEq, Debug)]
pub struct NamedPolicy {
    /// The ARN of a managed policy, or a name such as `user/ada/inline-name`.
    pub name: Arc<str>,
    /// The parsed policy.
    pub policy: Arc<Policy>,
}

/// The policies of a caller. The default value allows nothing.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Permissions {
    /// The inline and attached policies of the user and its groups, or of the role.
    pub identity: Vec<NamedPolicy>,
    /// The permissions boundary of the user or the role.
    pub boundary: Option<NamedPolicy>,
    /// The session policies, if the session was created with any. An empty list allows nothing.
    pub session: Option<Vec<NamedPolicy>>,
}

impl Permissions {
    /// Returns whether a `Deny` statement of these policies or of `resource_policy` applies. The result of [`decide`]
    /// cannot tell, because a decision that exceeds its budget is an implicit denial that may hide a `Deny`.
    pub fn deny(&self, request: &Request<'_>, resource_policy: Option<&Policy>) -> bool {
        let own = self.layers().into_iter().flat_map(|(_, policies)| policies).flatten().map(|named| &*named.policy);
        own.chain(resource_policy).any(|policy| policy.denies(request, self.boundary.is_some()))
    }

    /// Returns the policies of each layer, or `None` for a layer that does not restrict the caller.
    pub(crate) fn layers(&self) -> [(Layer, Option<&[NamedPolicy]>); 3] {
        [
            (Layer::Identity, Some(self.identity.as_slice())),
            (Layer::Boundary, self.boundary.as_ref().map(std::slice::from_ref)),
            (Layer::Session, self.session.as_deref()),
        ]
    }
}

/// The part that a policy has in a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layer {
    /// An identity-based policy.
    Identity,
    /// A permissions boundary.
    Boundary,
    /// A session policy.
    Session,
    /// A resource-based policy.
    Resource,
    /// A role's trust policy.
    Trust,
}

impl Layer {
    pub(crate) fn of_resource_policy(policy: &Policy) -> Layer {
        if policy.kind == Kind::Trust { Layer::Trust } else { Layer::Resource }
    }
}

/// The reason why a request is denied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Denial {
    /// A `Deny` statement in this layer applies.
    Explicit(Layer),
    /// No `Allow` statement in this layer applies.
    Implicit(Layer),
}

impl Denial {
    /// Returns AWS's message for the `AccessDenied` error.
    pub fn message(&self, request: &Request<'_>) -> String {
        let (caller, action, resource) = (request.caller.arn(), request.action, without_end_of_key(request.resource));
        let (Denial::Explicit(layer) | Denial::Implicit(layer)) = self;
        let (in_explicit, in_implicit) = match layer {
            Layer::Identity => ("an identity-based policy", "identity-based policy"),
            Layer::Boundary => ("a permissions boundary", "permissions boundary"),
            // The plural is in AWS's text.
            Layer::Session => ("a sessions policy", "session policy"),
            Layer::Resource => ("a resource-based policy", "resource-based policy"),
            Layer::Trust => ("the role trust policy", "role trust policy"),
        };
        let reason = match self {
            Denial::Explicit(_) => format!("with an explicit deny in {in_explicit}"),
            Denial::Implicit(_) => format!("because no {in_implicit} allows the {action} action"),
        };
        format!("User: {caller} is not authorized to perform: {action} on resource: {resource} {reason}")
    }
}

/// Decides a request.
///
/// 1. A `Deny` statement that applies, in any policy, denies.
/// 2. If `resource_policy` is a trust policy, it must have an `Allow` that applies.
/// 3. The root needs no other `Allow`, nor does a caller that an `Allow` of `resource_policy` names itself or as `*`.
/// 4. Otherwise the identity-based policies, the boundary and the session policies must each allow the request. An
///    `Allow` of `resource_policy` that names the caller's role takes the place of the identity-based policies.
///
/// Allocates only for the conditions and variables of statements that cover the request's action.
pub fn decide(
    request: &Request<'_>,
    permissions: &Permissions,
    resource_policy: Option<&Policy>,
) -> Result<(), Denial> {
    decide_in(&Evaluation::new(request, permissions.boundary.is_some()), permissions, resource_policy)
}

pub(crate) fn decide_in(
    evaluation: &Evaluation<'_>,
    permissions: &Permissions,
    resource_policy: Option<&Policy>,
) -> Result<(), Denial> {
    let layers = permissions.layers().map(|(layer, policies)| {
        (layer, policies.map(|policies| policies.iter().flat_map(|named| all_statements(&named.policy))))
    });
    decide_layers(evaluation, layers, resource_policy)
}

/// Decides a request with the statements of each of the caller's [layers](Permissions::layers).
pub(crate) fn decide_layers<'p>(
    evaluation: &Evaluation<'_>,
    layers: [(Layer, Option<impl Iterator<Item = Candidate<'p>>>); 3],
    resource_policy: Option<&Policy>,
) -> Result<(), Denial> {
    let decision = combine(evaluation, layers, resource_policy);
    // A `Deny` may have been missed after the budget ran out. As in IAM, an error is an implicit deny.
    let decision = if evaluation.budget.is_exhausted() { Err(Denial::Implicit(Layer::Identity)) } else { decision };
    // A service or a web identity has no identity-based policies, so only the resource's policy could allow it.
    if decision == Err(Denial::Implicit(Layer::Identity)) && !evaluation.request.caller.is_in_account() {
        return Err(Denial::Implicit(resource_policy.map_or(Layer::Resource, Layer::of_resource_policy)));
    }
    decision
}

fn combine<'p>(
    evaluation: &Evaluation<'_>,
    layers: [(Layer, Option<impl Iterator<Item = Candidate<'p>>>); 3],
    resource_policy: Option<&Policy>,
) -> Result<(), Denial> {
    // For each of the caller's layers, the denial that results unless the resource's policy makes up for it.
    let mut implicit = [None; 3];
    for (denial, (layer, candidates)) in implicit.iter_mut().zip(layers) {
        let Some(candidates) = candidates else { continue };
        let grantee = evaluate_layer(evaluation, layer, candidates)?;
        *denial = grantee.is_none().then_some(Denial::Implicit(layer));
    }
    let (caller, mut grantee) = (evaluation.request.caller, None);
    if let Some(policy) = resource_policy {
        let layer = Layer::of_resource_policy(policy);
        grantee = evaluate_layer(evaluation, layer, all_statements(policy))?;
        if grantee.is_none() && (layer == Layer::Trust || !caller.is_in_account()) {
            return Err(Denial::Implicit(layer));
        }
    }
    let [identity, boundary, session] = implicit;
    let denial = match grantee {
        _ if caller.is_root() => None,
        Some(Grantee::Caller) => None,
        Some(Grantee::Role) => boundary.or(session),
        Some(Grantee::Account) | None => identity.or(boundary).or(session),
    };
    denial.map_or(Ok(()), Err)
}

/// Returns the most specific identity of the caller that an `Allow` applies to, or an error if a `Deny` applies.
fn evaluate_layer<'p>(
    evaluation: &Evaluation<'_>,
    layer: Layer,
    candidates: impl Iterator<Item = Candidate<'p>>,
) -> Result<Option<Grantee>, Denial> {
    let mut grantee = None;
    for candidate in candidates {
        if !candidate.statement.is_allow {
            if candidate.evaluate(evaluation).is_some() {
                return Err(Denial::Explicit(layer));
            }
        } else if grantee != Some(Grantee::Caller) {
            grantee = grantee.max(candidate.evaluate(evaluation));
        }
    }
    Ok(grantee)
}

/// A statement that may apply to the request.
#[derive(Clone, Copy)]
pub(crate) struct Candidate<'p> {
    pub(crate) statement: &'p Statement,
    /// Whether the statement is known to cover the caller, the action and the resource.
    pub(crate) is_matched: bool,
}

impl Candidate<'_> {
    fn evaluate(self, evaluation: &Evaluation<'_>) -> Option<Grantee> {
        if self.is_matched {
            self.statement.conditions_hold(evaluation).then_some(Grantee::Caller)
        } else {
            self.statement.evaluate(evaluation)
        }
    }
}

fn all_statements(policy: &Policy) -> impl Iterator<Item = Candidate<'_>> {
    policy.statements.iter().map(|statement| Candidate { statement, is_matched: false })
}
