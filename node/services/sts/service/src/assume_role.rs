//! AssumeRole.

use crate::{
    api::generated::{AssumeRoleRequest, AssumeRoleResponse},
    credentials::parent_key,
    role_request::RoleRequest,
};
use stator_aws::query::QueryError;
use stator_gateway::Call;

pub fn assume_role(call: &Call<'_>, input: AssumeRoleRequest) -> Result<AssumeRoleResponse, QueryError> {
    let mut request = RoleRequest::new(input.role_arn, input.role_session_name, input.duration_seconds);
    request.set_policies(input.policy, input.policy_arns.unwrap_or_default())?;
    let tags = input.tags.unwrap_or_default().into_iter().map(|tag| (tag.key, tag.value));
    request.set_tags(tags, &input.transitive_tag_keys.unwrap_or_default())?;
    request.session.source_identity = input.source_identity;
    request.external_id = input.external_id;
    request.is_chained = call.identity()?.is_some_and(|identity| identity.caller.role_session().is_some());
    if let Some(parent) = call.session().as_deref().and_then(|session| session.role()) {
        request.inherit(parent)?;
    }
    let source_identity = request.session.source_identity.clone();
    let (user, issued) = request.assume(call, parent_key(call)?)?;
    Ok(AssumeRoleResponse {
        assumed_role_user: Some(user),
        credentials: Some(issued.credentials),
        packed_policy_size: Some(issued.token_percent),
        session_token_size: Some(issued.token_bytes),
        session_token_utilization: Some(issued.token_percent),
        source_identity,
    })
}
