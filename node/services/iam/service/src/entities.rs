//! The operations on users, groups and roles, and those that all entities share.

use crate::{
    references::policy_naming,
    request::{Plan, Request, modifiable_id, parse_policy},
    tags,
};
use stator_aws::{Error, query::QueryError};
use stator_gateway::{Allowed, Keys};
use stator_iam::{Document, Entity, EntityKind, Group, IamChange, Metadata, Policies, Relation, Role, Update, User};
use stator_iam_model::api::{
    Operation, describe, entity_kind,
    generated::{self as wire, errors},
    invalid_input,
    pagination::Page,
};
use stator_policy::Kind;
use std::{collections::BTreeSet, sync::Arc};

const DEFAULT_SESSION_SECONDS_MAX: u64 = 3_600;

/// Authorizes the creation of an entity and adds its tags to `meta`. Tags also need the entity's Tag action.
pub(crate) fn authorize_creation(
    request: &Request<'_>,
    mut meta: Metadata,
    tags: Option<Vec<wire::Tag>>,
    boundary: Option<&str>,
) -> Result<(Metadata, Allowed), QueryError> {
    meta.tags = tags::validate(tags.unwrap_or_default())?;
    let keys = Keys::tagging(&meta.tags).with("iam:PermissionsBoundary", boundary);
    let action = request.operation.name();
    let allowed = request.authorize_action(action, &meta.arn, None, &keys)?;
    if !meta.tags.is_empty() {
        request.authorize_action(&action.replacen("Create", "Tag", 1), &meta.arn, None, &keys)?;
    }
    if let Some(arn) = boundary {
        request.find(EntityKind::Policy, arn)?;
    }
    Ok((meta, allowed))
}

pub(crate) fn delete(request: &Request<'_>) -> Result<Plan, QueryError> {
    let entity = request.target()?;
    Ok(request.change(entity.allowed, IamChange::Delete { id: modifiable_id(&entity)? }))
}

pub(crate) fn list(request: &Request<'_>) -> Result<Plan, QueryError> {
    let (input, page) = (request.input::<wire::ListUsersRequest>()?, request.page()?);
    let (kind, prefix) = (entity_kind(request.operation), input.path_prefix.as_deref().unwrap_or("/"));
    // As at AWS, the resource is the requested path, such as `user/`.
    request.authorize_action(
        request.operation.name(),
        &kind.arn(request.account, prefix, ""),
        None,
        &Keys::default(),
    )?;
    let Page { items, is_truncated, marker } =
        page.of_entities(request.iam.list(kind).filter(|entity| entity.meta().path.starts_with(prefix)));
    let items = items.into_iter();
    match kind {
        EntityKind::User => {
            let users = items.map(Entity::meta).map(describe::listed_user).collect();
            request.respond(&wire::ListUsersResponse { users, is_truncated, marker })
        }
        EntityKind::Group => {
            let groups = items.map(Entity::meta).map(describe::group).collect();
            request.respond(&wire::ListGroupsResponse { groups, is_truncated, marker })
        }
        _ => {
            let roles = items.filter_map(Entity::as_role).map(describe::listed_role).collect();
            request.respond(&wire::ListRolesResponse { roles, is_truncated, marker })
        }
    }
}

/// UpdateUser and UpdateGroup. The caller needs the action on the old and on the new ARN, because policies select
/// entities by name and path.
pub(crate) fn rename(request: &Request<'_>) -> Result<Plan, QueryError> {
    let (name, path) = if request.operation == Operation::UpdateUser {
        request.input().map(|input: wire::UpdateUserRequest| (input.new_user_name, input.new_path))?
    } else {
        request.input().map(|input: wire::UpdateGroupRequest| (input.new_group_name, input.new_path))?
    };
    let entity = request.target()?;
    let name = name.unwrap_or_else(|| entity.meta().name.clone());
    let path = path.unwrap_or_else(|| entity.meta().path.clone());
    let arn = entity.kind().arn(request.account, &path, &name);
    request.authorize_action(request.operation.name(), &arn, Some(&entity), &Keys::default())?;
    // Principals are matched by ARN, so a `Deny` would stop applying, and the next owner of the name would be allowed.
    let old = &entity.meta().arn;
    if entity.kind() == EntityKind::User
        && arn != *old
        && let Some(policy) = policy_naming(request, old)
    {
        return Err(invalid_input(format!(
            "The user's name and path cannot be changed while {policy} names {old}. Change that policy first."
        )));
    }
    request.update(entity, Update::Rename { name, path, arn })
}

pub(crate) fn create_user(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::CreateUserRequest { path, permissions_boundary: boundary, tags, user_name } = request.input()?;
    let meta = request.new_meta(EntityKind::User, path.as_deref(), &user_name);
    let (meta, allowed) = authorize_creation(request, meta, tags, boundary.as_deref())?;
    let policies = Policies { boundary, ..Policies::default() };
    let user = User { meta, policies, groups: BTreeSet::new(), keys: Vec::new() };
    let plan = request.respond(&wire::CreateUserResponse { user: Some(describe::user(&user)) })?;
    Ok(plan.after(allowed, IamChange::Create(Entity::User(Arc::new(user)))))
}

pub(crate) fn get_user(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::GetUserRequest { user_name } = request.input()?;
    let is_root = request.call.identity()?.is_none_or(|identity| identity.caller.is_root());
    let user = if user_name.is_none() && is_root {
        // Terraform learns its account id from this response.
        request.authorize_account()?;
        let key = request.catalog.access_keys().iter().find(|key| key.is_root);
        wire::User {
            arn: format!("arn:aws:iam::{}:root", request.account),
            create_date: describe::time(key.map_or(0, |key| key.created_ms)),
            path: "/".to_owned(),
            user_id: request.account.to_owned(),
            user_name: "root".to_owned(),
            ..wire::User::default()
        }
    } else {
        describe::user(request.user_or_caller(user_name)?.as_user().ok_or_else(Error::internal)?)
    };
    request.respond(&wire::GetUserResponse { user })
}

pub(crate) fn create_group(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::CreateGroupRequest { group_name, path } = request.input()?;
    let meta = request.new_meta(EntityKind::Group, path.as_deref(), &group_name);
    let (meta, allowed) = authorize_creation(request, meta, None, None)?;
    let group = Group { meta, policies: Policies::default() };
    let plan = request.respond(&wire::CreateGroupResponse { group: describe::group(&group.meta) })?;
    Ok(plan.after(allowed, IamChange::Create(Entity::Group(Arc::new(group)))))
}

pub(crate) fn get_group(request: &Request<'_>) -> Result<Plan, QueryError> {
    let (page, meta) = (request.page()?, request.target()?.meta());
    let Page { items, is_truncated, marker } = page.of_entities(request.iam.referrers(Relation::Member, &meta.id));
    let users = items.into_iter().map(Entity::meta).map(describe::listed_user).collect();
    request.respond(&wire::GetGroupResponse { group: describe::group(meta), users, is_truncated, marker })
}

/// AddUserToGroup and RemoveUserFromGroup, whose resource is the group.
pub(crate) fn change_membership(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::AddUserToGroupRequest { group_name, user_name } = request.input()?;
    let group = request.authorized(EntityKind::Group, &group_name, &Keys::default())?;
    let id = group.meta().id.clone();
    let is_joining = request.operation == Operation::AddUserToGroup;
    let update = if is_joining { Update::JoinGroup(id) } else { Update::LeaveGroup(id) };
    request.update(group.allowed.on(request.find(EntityKind::User, &user_name)?), update)
}

pub(crate) fn list_groups_for_user(request: &Request<'_>) -> Result<Plan, QueryError> {
    let (input, page) = (request.input::<wire::ListGroupsForUserRequest>()?, request.page()?);
    let user = request.authorized(EntityKind::User, &input.user_name, &Keys::default())?;
    let Page { items, is_truncated, marker } =
        page.of_entities(request.iam.groups_of(user.as_user().ok_or_else(Error::internal)?));
    let groups = items.into_iter().map(Entity::meta).map(describe::group).collect();
    request.respond(&wire::ListGroupsForUserResponse { groups, is_truncated, marker })
}

/// Validates a trust policy. Call this after authorization, because the error reveals whether a user or role exists.
fn trust_document(request: &Request<'_>, text: &str) -> Result<Document, QueryError> {
    let policy = parse_policy(text, Kind::Trust)?;
    let kinds = [EntityKind::User, EntityKind::Role];
    for arn in policy.principal_arns() {
        if kinds.iter().all(|kind| request.iam.entity_with_arn(*kind, arn).is_none()) {
            let message = format!("Invalid principal in policy: \"AWS\":\"{arn}\"");
            return Err(QueryError(errors::MALFORMED_POLICY_DOCUMENT.response(message)));
        }
    }
    Ok(Document::new(text))
}

pub(crate) fn create_role(request: &Request<'_>) -> Result<Plan, QueryError> {
    let input: wire::CreateRoleRequest = request.input()?;
    let meta = request.new_meta(EntityKind::Role, input.path.as_deref(), &input.role_name);
    let (meta, allowed) = authorize_creation(request, meta, input.tags, input.permissions_boundary.as_deref())?;
    let role = Role {
        meta,
        policies: Policies { boundary: input.permissions_boundary, ..Policies::default() },
        trust: trust_document(request, &input.assume_role_policy_document)?,
        description: input.description.unwrap_or_default(),
        session_seconds_max: input.max_session_duration.unwrap_or(DEFAULT_SESSION_SECONDS_MAX),
        aliases: BTreeSet::new(),
    };
    let plan = request.respond(&wire::CreateRoleResponse { role: describe::role(&role) })?;
    Ok(plan.after(allowed, IamChange::Create(Entity::Role(Arc::new(role)))))
}

pub(crate) fn get_role(request: &Request<'_>) -> Result<Plan, QueryError> {
    let role = request.target()?.as_role().ok_or_else(Error::internal)?;
    request.respond(&wire::GetRoleResponse { role: describe::role(role) })
}

pub(crate) fn update_role(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::UpdateRoleRequest { description, max_session_duration, .. } = request.input()?;
    let entity = request.target()?;
    let id = modifiable_id(&entity)?;
    if description.is_some() {
        request.check_not_denied("UpdateRoleDescription", &entity)?;
    }
    let update = Update::ConfigureRole { description, session_seconds_max: max_session_duration };
    Ok(request.respond(&wire::UpdateRoleResponse {})?.after(entity.allowed, IamChange::Update { id, update }))
}

pub(crate) fn update_role_description(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::UpdateRoleDescriptionRequest { description, .. } = request.input()?;
    let entity = request.target()?;
    let role = entity.as_role().ok_or_else(Error::internal)?;
    let described = wire::Role { description: Some(description.clone()), ..describe::role(role) };
    let update = Update::ConfigureRole { description: Some(description), session_seconds_max: None };
    let plan = request.respond(&wire::UpdateRoleDescriptionResponse { role: Some(described) })?;
    Ok(plan.after(entity.allowed, IamChange::Update { id: role.meta.id.clone(), update }))
}

pub(crate) fn update_trust_policy(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::UpdateAssumeRolePolicyRequest { policy_document, .. } = request.input()?;
    let role = request.target()?;
    request.update(role, Update::SetTrustPolicy(trust_document(request, &policy_document)?))
}
