//! The policy simulator: SimulatePrincipalPolicy and SimulateCustomPolicy.
//!
//! As at AWS, a simulation reads nothing from the named resources. Their policy and tags must be in the request.

mod context;

use crate::request::{Plan, Request, parse_policy};
use context::SimulatedContext;
use stator_aws::query::QueryError;
use stator_gateway::{ANY_RESOURCE, Keys};
use stator_iam::{Entity, EntityKind, IamRefusal, Identity, managed};
use stator_iam_model::{
    api::{generated as wire, invalid_input, pagination::Page, refusal_error},
    tools::with_node_keys,
};
use stator_policy::{
    Action, Caller, Denial, Explanation, Kind, Layer, Match, NamedPolicy, Permissions, Policy, Position, explain,
};
use std::{cell::Cell, sync::Arc};

/// Maximum number of decisions in one page, and so also of resources.
const DECISIONS_MAX: usize = 100;
/// Maximum work of all decisions in one page, in comparisons. It takes some tens of milliseconds.
const STEPS_MAX: usize = 10_000_000;
/// Maximum total size in bytes of the policies in `PolicyInputList`.
const INPUT_BYTES_MAX: usize = 64 << 10;
/// Maximum number of matched statements that are reported for one decision.
const STATEMENTS_MAX: usize = 50;
/// The `SourcePolicyId` of the policy in the `ResourcePolicy` parameter.
const RESOURCE_POLICY: &str = "ResourcePolicy";
/// The name of a simulated role session, and of the simulated user if the request names none.
const SIMULATED_NAME: &str = "simulation";

pub(crate) fn principal_policy(request: &Request<'_>) -> Result<Plan, QueryError> {
    let input: wire::SimulatePrincipalPolicyRequest = request.input()?;
    let source = authorized_identity(request, &input.policy_source_arn)?;
    let input = wire::SimulateCustomPolicyRequest {
        action_names: input.action_names,
        caller_arn: input.caller_arn,
        context_entries: input.context_entries,
        permissions_boundary_policy_input_list: input.permissions_boundary_policy_input_list,
        policy_input_list: input.policy_input_list.unwrap_or_default(),
        resource_arns: input.resource_arns,
        resource_owner: input.resource_owner,
        resource_policy: input.resource_policy,
        ..Default::default()
    };
    simulate(request, input, source)
}

pub(crate) fn custom_policy(request: &Request<'_>) -> Result<Plan, QueryError> {
    let input = request.input()?;
    request.authorize_account()?;
    simulate(request, input, (None, Permissions::default()))
}

/// Authorizes the operation on a user, group or role, and returns its policies. A group cannot be a caller.
fn authorized_identity(request: &Request<'_>, arn: &str) -> Result<(Option<Caller>, Permissions), QueryError> {
    let kinds = [EntityKind::User, EntityKind::Group, EntityKind::Role];
    let entity = kinds.into_iter().find_map(|kind| request.iam.entity_with_arn(kind, arn));
    request.authorize_action(request.operation.name(), arn, entity, &Keys::default())?;
    let identity = match entity {
        Some(Entity::Group(group)) => {
            return Ok((None, request.iam.permissions(&group.meta, &group.policies)));
        }
        Some(Entity::User(user)) => Identity::of_user(request.catalog, &user.meta.name),
        Some(_) => Identity::of_role(request.catalog, arn, SIMULATED_NAME),
        None => None,
    };
    let missing = || refusal_error(&IamRefusal::NoSuchEntity(format!("No user, group or role has the ARN {arn}.")));
    identity.map(|identity| (Some(identity.caller), identity.permissions)).ok_or_else(missing)
}

fn input_policy(name: String, text: &str, kind: Kind) -> Result<NamedPolicy, QueryError> {
    let invalid = |QueryError(error): QueryError| {
        invalid_input(format!("{name} has invalid content: {}", error.message.unwrap_or_default()))
    };
    let policy = Arc::new(parse_policy(text, kind).map_err(invalid)?);
    Ok(NamedPolicy { name: name.into(), policy })
}

fn simulate(
    request: &Request<'_>,
    input: wire::SimulateCustomPolicyRequest,
    (mut caller, mut permissions): (Option<Caller>, Permissions),
) -> Result<Plan, QueryError> {
    if let Some(arn) = &input.caller_arn {
        // Authorize this identity too, because the results reveal its tags.
        caller = authorized_identity(request, arn)?.0;
    }
    if input.resource_owner.is_some_and(|owner| !owner.contains(request.account)) {
        return Err(invalid_input("The ResourceOwner must be this account, because a cluster has no other."));
    }
    if input.policy_input_list.iter().map(|text| text.len()).sum::<usize>() > INPUT_BYTES_MAX {
        return Err(invalid_input(format!("PolicyInputList can have at most {INPUT_BYTES_MAX} bytes in total.")));
    }
    for (number, text) in (1..).zip(&input.policy_input_list) {
        permissions.identity.push(input_policy(format!("PolicyInputList.{number}"), text, Kind::Identity)?);
    }
    match input.permissions_boundary_policy_input_list.as_deref().unwrap_or_default() {
        [] => {}
        [text] => {
            let name = "PermissionsBoundaryPolicyInputList.1".to_owned();
            permissions.boundary = Some(input_policy(name, text, Kind::Identity)?);
        }
        _ => {
            return Err(invalid_input("A simulation can have only one permissions boundary."));
        }
    }
    let resource_policy = input.resource_policy.map(|text| input_policy(RESOURCE_POLICY.into(), &text, Kind::Resource));
    let resource_policy = resource_policy.transpose()?.map(|named| named.policy);
    let resources = input.resource_arns.unwrap_or_default();
    if resources.len() > DECISIONS_MAX {
        return Err(invalid_input(format!("A simulation can have at most {DECISIONS_MAX} resources.")));
    }
    let context = SimulatedContext::new(request, caller, input.context_entries.unwrap_or_default())?;
    let page = request.page()?.at_most(DECISIONS_MAX / resources.len().max(1));
    let Page { items, is_truncated, marker } = page.of_list(input.action_names)?;
    let simulation = Simulation { context, permissions, resource_policy, resources, steps: Cell::new(0) };
    let results = items.iter().map(|action| simulation.evaluate(action)).collect::<Result<_, _>>()?;
    request.respond(&wire::SimulatePolicyResponse { evaluation_results: Some(results), is_truncated, marker })
}

struct Simulation {
    context: SimulatedContext,
    permissions: Permissions,
    resource_policy: Option<Arc<Policy>>,
    resources: Vec<String>,
    /// The work of the decisions so far.
    steps: Cell<usize>,
}

/// The values of `EvalDecision`, least restrictive first.
const DECISIONS: [&str; 3] = ["allowed", "implicitDeny", "explicitDeny"];

impl Simulation {
    /// Returns the result for one action. Its top level has the most restrictive decision of all resources.
    fn evaluate(&self, action_name: &str) -> Result<wire::EvaluationResult, QueryError> {
        let invalid = || invalid_input(format!("The action {action_name} must have the form service:Name."));
        let (service, name) = action_name.split_once(':').ok_or_else(invalid)?;
        let any = [ANY_RESOURCE.to_owned()];
        let resources = if self.resources.is_empty() { &any[..] } else { &self.resources[..] };
        let results = resources.iter().map(|arn| self.decide(Action { service, name }, arn));
        let results = results.collect::<Result<Vec<_>, QueryError>>()?;
        let is_present = |decision: &&str| results.iter().any(|result| result.eval_resource_decision == *decision);
        let decision = DECISIONS.into_iter().rev().find(is_present).unwrap_or_default();
        let deciding = results.iter().filter(|result| result.eval_resource_decision == decision);
        let boundary = results.iter().filter_map(|result| result.permissions_boundary_decision_detail.clone());
        Ok(wire::EvaluationResult {
            eval_action_name: action_name.to_owned(),
            eval_decision: decision.to_owned(),
            eval_resource_name: Some(if let [only] = resources { only.clone() } else { ANY_RESOURCE.to_owned() }),
            matched_statements: union(deciding.flat_map(|result| result.matched_statements.iter().flatten())),
            missing_context_values: union(
                results.iter().flat_map(|result| result.missing_context_values.iter().flatten()),
            ),
            permissions_boundary_decision_detail: boundary.min_by_key(|detail| detail.allowed_by_permissions_boundary),
            resource_specific_results: (!self.resources.is_empty()).then(|| results.clone()),
            ..wire::EvaluationResult::default()
        })
    }

    fn decide(&self, action: Action<'_>, resource: &str) -> Result<wire::ResourceSpecificResult, QueryError> {
        let request = self.context.request(action, resource);
        let Explanation { decision, matched, missing_keys, steps } =
            with_node_keys(&request, |request| explain(request, &self.permissions, self.resource_policy.as_deref()));
        self.steps.set(self.steps.get().saturating_add(steps));
        if self.steps.get() > STEPS_MAX {
            return Err(invalid_input("The simulation needs too many comparisons. Name fewer actions or resources."));
        }
        let boundary_has =
            |is_allow| matched.iter().any(|hit| hit.layer == Layer::Boundary && hit.is_allow == is_allow);
        let allowed_by_permissions_boundary = Some(boundary_has(true) && !boundary_has(false));
        let boundary = wire::PermissionsBoundaryDecisionDetail { allowed_by_permissions_boundary };
        // Only the statements that led to the decision are reported.
        let (decision, deciding_effect) = match decision {
            Ok(()) => (DECISIONS[0], Some(true)),
            Err(Denial::Implicit(_)) => (DECISIONS[1], None),
            Err(Denial::Explicit(_)) => (DECISIONS[2], Some(false)),
        };
        let deciding = matched.iter().filter(|hit| Some(hit.is_allow) == deciding_effect);
        Ok(wire::ResourceSpecificResult {
            eval_decision_details: None,
            eval_resource_decision: decision.to_owned(),
            eval_resource_name: resource.to_owned(),
            matched_statements: Some(deciding.take(STATEMENTS_MAX).map(statement).collect()),
            missing_context_values: Some(missing_keys),
            permissions_boundary_decision_detail: self.permissions.boundary.is_some().then_some(boundary),
        })
    }
}

/// Returns the first [`STATEMENTS_MAX`] distinct items.
fn union<'i, T: Clone + PartialEq + 'i>(items: impl Iterator<Item = &'i T>) -> Option<Vec<T>> {
    let mut distinct = Vec::new();
    for item in items {
        if distinct.len() < STATEMENTS_MAX && !distinct.contains(item) {
            distinct.push(item.clone());
        }
    }
    Some(distinct)
}

fn statement(hit: &Match) -> wire::Statement {
    let name = &*hit.policy;
    let last_part = || name.rsplit('/').next().unwrap_or_default().to_owned();
    let (source_type, id) = match name.split_once('/') {
        _ if hit.layer == Layer::Resource => ("resource", RESOURCE_POLICY.to_owned()),
        _ if managed::is_aws_managed(name) => ("aws-managed", last_part()),
        _ if name.starts_with("arn:") => ("user-managed", last_part()),
        // An inline policy, which AWS names like `user_ada_policy-name`.
        Some((owner_type, _)) => (owner_type, name.replace('/', "_")),
        None => ("none", name.to_owned()),
    };
    let position = |at: Position| Some(wire::Position { column: Some(at.column as i64), line: Some(at.line as i64) });
    wire::Statement {
        end_position: position(hit.statement.end),
        source_policy_id: Some(id),
        source_policy_type: Some(source_type.to_owned()),
        start_position: position(hit.statement.start),
    }
}
