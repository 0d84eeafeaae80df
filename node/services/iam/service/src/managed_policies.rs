//! The operations on managed policies and their versions.

use crate::{
    entities::authorize_creation,
    request::{Body, Plan, Request, identity_document, modifiable_id},
};
use stator_aws::{Error, query::QueryError};
use stator_gateway::Keys;
use stator_iam::{Entity, EntityKind, IamChange, IamRefusal, ManagedPolicy, PolicyVersion, Relation, Update, managed};
use stator_iam_model::api::{Operation, describe, generated as wire, invalid_input, pagination::Page, refusal_error};
use std::sync::Arc;

fn target<'r>(request: &Request<'r>) -> Result<&'r ManagedPolicy, QueryError> {
    Ok(request.target()?.as_policy().ok_or_else(Error::internal)?)
}

/// Returns the number in a `VersionId` such as `v2`.
fn version_number(id: &str) -> Result<u32, QueryError> {
    let number = id.strip_prefix('v').and_then(|number| number.parse().ok());
    number.ok_or_else(|| invalid_input("The VersionId must be `v` followed by a number, such as v2."))
}

/// Returns the relations that a `PolicyUsageFilter` selects.
fn relations(filter: Option<&str>) -> &'static [Relation] {
    match filter {
        Some("PermissionsPolicy") => &[Relation::Attachment],
        Some(_) => &[Relation::Boundary],
        None => &[Relation::Attachment, Relation::Boundary],
    }
}

pub(crate) fn is_in_use(request: &Request<'_>, policy: &Entity, filter: Option<&str>) -> bool {
    relations(filter).iter().any(|relation| request.iam.referrers(*relation, &policy.meta().arn).next().is_some())
}

/// Returns the AWS managed policies. The lifetime allows chaining them with the entities of a catalog.
pub(crate) fn aws_managed<'e>() -> Vec<&'e Entity> {
    managed::all().collect::<Vec<&'static Entity>>()
}

pub(crate) fn create(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::CreatePolicyRequest { description, path, policy_document, policy_name, tags } = request.input()?;
    let meta = request.new_meta(EntityKind::Policy, path.as_deref(), &policy_name);
    let (meta, allowed) = authorize_creation(request, meta, tags, None)?;
    let policy = ManagedPolicy::new(meta, description.unwrap_or_default(), identity_document(&policy_document)?);
    let plan = request.respond(&wire::CreatePolicyResponse { policy: Some(describe::policy(request.iam, &policy)) })?;
    Ok(plan.after(allowed, IamChange::Create(Entity::Policy(Arc::new(policy)))))
}

pub(crate) fn get(request: &Request<'_>) -> Result<Plan, QueryError> {
    request.respond(&wire::GetPolicyResponse { policy: Some(describe::policy(request.iam, target(request)?)) })
}

pub(crate) fn list(request: &Request<'_>) -> Result<Plan, QueryError> {
    let (input, page) = (request.input::<wire::ListPoliciesRequest>()?, request.page()?);
    let (prefix, usage) = (input.path_prefix.as_deref().unwrap_or("/"), input.policy_usage_filter.as_deref());
    let arn = EntityKind::Policy.arn(request.account, prefix, "");
    request.authorize_action(request.operation.name(), &arn, None, &Keys::default())?;
    let is_selected = |policy: &&Entity| {
        let scope = if managed::is_aws_managed(&policy.meta().arn) { "AWS" } else { "Local" };
        let must_be_in_use = input.only_attached == Some(true) || usage.is_some();
        input.scope.as_deref().is_none_or(|requested| requested == "All" || requested == scope)
            && policy.meta().path.starts_with(prefix)
            && (!must_be_in_use || is_in_use(request, policy, usage))
    };
    let all = request.iam.list(EntityKind::Policy).chain(aws_managed());
    let Page { items, is_truncated, marker } = page.of_entities(all.filter(is_selected));
    let policies = items.into_iter().filter_map(Entity::as_policy);
    let policies = Some(policies.map(|policy| describe::listed_policy(request.iam, policy)).collect());
    request.respond(&wire::ListPoliciesResponse { policies, is_truncated, marker })
}

pub(crate) fn list_entities(request: &Request<'_>) -> Result<Plan, QueryError> {
    let (input, page) = (request.input::<wire::ListEntitiesForPolicyRequest>()?, request.page()?);
    let arn = &request.authorized(EntityKind::Policy, &input.policy_arn, &Keys::default())?.meta().arn;
    let is_selected = |entity: &&Entity| {
        input.entity_filter.as_ref().is_none_or(|kind| kind.eq_ignore_ascii_case(entity.kind().resource_type()))
            && entity.meta().path.starts_with(input.path_prefix.as_deref().unwrap_or("/"))
    };
    let relations = relations(input.policy_usage_filter.as_deref()).iter();
    let all = relations.flat_map(|relation| request.iam.referrers(*relation, arn));
    let Page { items, is_truncated, marker } = page.of_entities(all.filter(is_selected));
    let (mut users, mut groups, mut roles) = (Vec::new(), Vec::new(), Vec::new());
    for entity in items {
        let (id, name) = (Some(entity.meta().id.clone()), Some(entity.meta().name.clone()));
        match entity.kind() {
            EntityKind::User => users.push(wire::PolicyUser { user_id: id, user_name: name }),
            EntityKind::Group => groups.push(wire::PolicyGroup { group_id: id, group_name: name }),
            _ => roles.push(wire::PolicyRole { role_id: id, role_name: name }),
        }
    }
    let (policy_users, policy_groups, policy_roles) = (Some(users), Some(groups), Some(roles));
    request.respond(&wire::ListEntitiesForPolicyResponse {
        policy_users,
        policy_groups,
        policy_roles,
        is_truncated,
        marker,
    })
}

pub(crate) fn create_version(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::CreatePolicyVersionRequest { policy_document, set_as_default, .. } = request.input()?;
    let entity = request.target()?;
    let id = modifiable_id(&entity)?;
    let (created_ms, is_default) = (request.now_ms, set_as_default == Some(true));
    if is_default {
        request.check_not_denied("SetDefaultPolicyVersion", &entity)?;
    }
    let version = PolicyVersion { document: identity_document(&policy_document)?, created_ms };
    let change = IamChange::Update { id, update: Update::AddVersion { version, is_default } };
    Ok(Plan { change: Some((entity.allowed, change)), body: Body::NewVersion { created_ms, is_default } })
}

pub(crate) fn get_version(request: &Request<'_>) -> Result<Plan, QueryError> {
    let number = version_number(&request.input::<wire::GetPolicyVersionRequest>()?.version_id)?;
    let policy = target(request)?;
    let version = policy.versions.get(&number);
    let version = version.ok_or_else(|| refusal_error(&IamRefusal::no_version(&policy.meta.arn, number)))?;
    let policy_version = Some(describe::version(policy, number, version));
    request.respond(&wire::GetPolicyVersionResponse { policy_version })
}

pub(crate) fn list_versions(request: &Request<'_>) -> Result<Plan, QueryError> {
    let policy = target(request)?;
    let versions = policy.versions.iter().rev().map(|(number, version)| {
        describe::listed_version(*number, version.created_ms, *number == policy.default_version)
    });
    let Page { items, is_truncated, marker } = request.page()?.of_list(versions)?;
    request.respond(&wire::ListPolicyVersionsResponse { versions: Some(items), is_truncated, marker })
}

/// SetDefaultPolicyVersion and DeletePolicyVersion, which have the same parameters.
pub(crate) fn change_version(request: &Request<'_>) -> Result<Plan, QueryError> {
    let number = version_number(&request.input::<wire::GetPolicyVersionRequest>()?.version_id)?;
    let is_deletion = request.operation == Operation::DeletePolicyVersion;
    let update = if is_deletion { Update::DeleteVersion(number) } else { Update::SetDefaultVersion(number) };
    request.update(request.target()?, update)
}
