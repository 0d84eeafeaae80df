//! The operations on the policies of a user, group or role: attachments, inline policies and the permissions boundary.

use crate::request::{Plan, Request, identity_document};
use stator_aws::{Error, query::QueryError};
use stator_gateway::Keys;
use stator_iam::{EntityKind, IamRefusal, Update};
use stator_iam_model::api::{describe, generated as wire, pagination::Page, refusal_error};

pub(crate) fn attach(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::AttachUserPolicyRequest { policy_arn } = request.input()?;
    let entity = request.target_with(&Keys::default().with("iam:PolicyARN", [&policy_arn]))?;
    request.find(EntityKind::Policy, &policy_arn)?;
    request.update(entity, Update::Attach(policy_arn))
}

pub(crate) fn detach(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::AttachUserPolicyRequest { policy_arn } = request.input()?;
    let entity = request.target_with(&Keys::default().with("iam:PolicyARN", [&policy_arn]))?;
    request.update(entity, Update::Detach(policy_arn))
}

pub(crate) fn list_attached(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::ListAttachedUserPoliciesRequest { path_prefix } = request.input()?;
    let policies = request.target()?.policies().ok_or_else(Error::internal)?;
    let prefix = path_prefix.as_deref().unwrap_or("/");
    let has_prefix = |arn: &&String| request.iam.policy(arn).is_none_or(|policy| policy.meta.path.starts_with(prefix));
    let attached = policies.attached.iter().filter(has_prefix).map(|arn| describe::attached_policy(arn));
    let Page { items, is_truncated, marker } = request.page()?.of_list(attached)?;
    request.respond(&wire::ListAttachedUserPoliciesResponse { attached_policies: Some(items), is_truncated, marker })
}

pub(crate) fn put_inline(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::PutUserPolicyRequest { policy_document, policy_name } = request.input()?;
    let entity = request.target()?;
    request.update(entity, Update::PutInlinePolicy(policy_name, identity_document(&policy_document)?))
}

pub(crate) fn get_inline(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::GetUserPolicyRequest { policy_name } = request.input()?;
    let entity = request.target()?;
    let found = entity.policies().and_then(|policies| policies.inline_policy(&policy_name));
    let (policy_name, document) =
        found.ok_or_else(|| refusal_error(&IamRefusal::no_inline_policy(entity.kind(), &policy_name)))?;
    let (name, policy_name) = (entity.meta().name.clone(), policy_name.clone());
    let policy_document = describe::document(document);
    match entity.kind() {
        EntityKind::User => {
            request.respond(&wire::GetUserPolicyResponse { user_name: name, policy_name, policy_document })
        }
        EntityKind::Group => {
            request.respond(&wire::GetGroupPolicyResponse { group_name: name, policy_name, policy_document })
        }
        _ => request.respond(&wire::GetRolePolicyResponse { role_name: name, policy_name, policy_document }),
    }
}

pub(crate) fn list_inline(request: &Request<'_>) -> Result<Plan, QueryError> {
    let policies = request.target()?.policies().ok_or_else(Error::internal)?;
    let Page { items, is_truncated, marker } = request.page()?.of_list(policies.inline.keys().cloned())?;
    request.respond(&wire::ListUserPoliciesResponse { policy_names: items, is_truncated, marker })
}

pub(crate) fn delete_inline(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::GetUserPolicyRequest { policy_name } = request.input()?;
    request.update(request.target()?, Update::DeleteInlinePolicy(policy_name))
}

pub(crate) fn put_boundary(request: &Request<'_>) -> Result<Plan, QueryError> {
    let wire::PutUserPermissionsBoundaryRequest { permissions_boundary: arn } = request.input()?;
    let entity = request.target_with(&Keys::default().with("iam:PermissionsBoundary", [&arn]))?;
    request.find(EntityKind::Policy, &arn)?;
    request.update(entity, Update::SetBoundary(Some(arn)))
}

pub(crate) fn delete_boundary(request: &Request<'_>) -> Result<Plan, QueryError> {
    request.update(request.target()?, Update::SetBoundary(None))
}
