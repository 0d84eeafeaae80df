//! The operations on the whole account, and the lists of things that cannot be created in Stator. Terraform reads those
//! lists before it deletes a user or role.

use crate::{
    managed_policies::{aws_managed, is_in_use},
    request::{Plan, Request},
};
use stator_aws::query::QueryError;
use stator_iam::{Entity, EntityKind, IamRefusal, managed, quotas};
use stator_iam_model::api::{Operation, describe, generated as wire, pagination::Page, refusal_error};

/// Maximum number of entities in a page of GetAccountAuthorizationDetails, which has all their documents.
const DETAILS_MAX: usize = 100;

pub(crate) fn authorization_details(request: &Request<'_>) -> Result<Plan, QueryError> {
    let (input, page) = (request.input::<wire::GetAccountAuthorizationDetailsRequest>()?, request.page()?);
    request.authorize_account()?;
    let filter = input.filter.unwrap_or_default();
    let is_selected = |entity: &&Entity| {
        let entity_type = match entity.kind() {
            EntityKind::User => "User",
            EntityKind::Group => "Group",
            EntityKind::Role => "Role",
            EntityKind::Policy if !managed::is_aws_managed(&entity.meta().arn) => "LocalManagedPolicy",
            EntityKind::Policy if is_in_use(request, entity, None) => "AWSManagedPolicy",
            EntityKind::Policy | EntityKind::Provider => return false,
        };
        filter.is_empty() || filter.iter().any(|selected| selected == entity_type)
    };
    let (iam, page) = (request.iam, page.at_most(DETAILS_MAX));
    let Page { items, is_truncated, marker } =
        page.of_entities(iam.entities().chain(aws_managed()).filter(is_selected));
    let (mut users, mut groups, mut roles, mut policies) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for entity in items {
        match entity {
            Entity::User(user) => users.push(describe::user_detail(iam, user)),
            Entity::Group(group) => groups.push(describe::group_detail(group)),
            Entity::Role(role) => roles.push(describe::role_detail(role)),
            Entity::Policy(policy) => policies.push(describe::policy_detail(iam, policy)),
            Entity::Provider(_) => {}
        }
    }
    request.respond(&wire::GetAccountAuthorizationDetailsResponse {
        user_detail_list: Some(users),
        group_detail_list: Some(groups),
        role_detail_list: Some(roles),
        policies: Some(policies),
        is_truncated,
        marker,
    })
}

pub(crate) fn summary(request: &Request<'_>) -> Result<Plan, QueryError> {
    request.authorize_account()?;
    let has_root_key = request.catalog.access_keys().iter().any(|key| key.is_root);
    let mut entries = vec![
        ("AccessKeysPerUserQuota".to_owned(), quotas::KEYS_PER_USER_MAX),
        ("AccountAccessKeysPresent".to_owned(), usize::from(has_root_key)),
        ("AccountMFAEnabled".to_owned(), 0),
        ("AssumeRolePolicySizeQuota".to_owned(), quotas::TRUST_POLICY_SIZE_MAX),
        ("GroupsPerUserQuota".to_owned(), quotas::GROUPS_PER_USER_MAX),
        ("MFADevices".to_owned(), 0),
        ("Policies".to_owned(), request.iam.count(EntityKind::Policy)),
        ("PoliciesQuota".to_owned(), quotas::entities_max(EntityKind::Policy)),
        ("PolicySizeQuota".to_owned(), quotas::POLICY_SIZE_MAX),
        ("Providers".to_owned(), request.iam.count(EntityKind::Provider)),
        ("VersionsPerPolicyQuota".to_owned(), quotas::VERSIONS_MAX),
    ];
    for (name, kind) in [("User", EntityKind::User), ("Group", EntityKind::Group), ("Role", EntityKind::Role)] {
        entries.extend([
            (format!("{name}s"), request.iam.count(kind)),
            (format!("{name}sQuota"), quotas::entities_max(kind)),
            (format!("{name}PolicySizeQuota"), quotas::inline_size_max(kind)),
            (format!("AttachedPoliciesPer{name}Quota"), quotas::ATTACHED_POLICIES_MAX),
        ]);
    }
    let summary_map = Some(entries.into_iter().map(|(name, number)| (name, number as i64)).collect());
    request.respond(&wire::GetAccountSummaryResponse { summary_map })
}

/// ListAccountAliases, ListVirtualMFADevices and ListInstanceProfilesForRole.
pub(crate) fn empty_list(request: &Request<'_>) -> Result<Plan, QueryError> {
    let is_truncated = Some(false);
    if request.operation == Operation::ListInstanceProfilesForRole {
        request.target()?;
        return request.respond(&wire::ListInstanceProfilesForRoleResponse { is_truncated, ..Default::default() });
    }
    request.authorize_account()?;
    if request.operation == Operation::ListAccountAliases {
        request.respond(&wire::ListAccountAliasesResponse { is_truncated, ..Default::default() })
    } else {
        request.respond(&wire::ListVirtualMFADevicesResponse { is_truncated, ..Default::default() })
    }
}

/// The lists of a user's credentials other than access keys.
pub(crate) fn empty_credential_list(request: &Request<'_>) -> Result<Plan, QueryError> {
    request.user_or_caller(request.input::<wire::GetUserRequest>()?.user_name)?;
    let (is_truncated, marker) = (Some(false), None);
    match request.operation {
        Operation::ListSSHPublicKeys => {
            let ssh_public_keys = Some(Vec::new());
            request.respond(&wire::ListSSHPublicKeysResponse { ssh_public_keys, is_truncated, marker })
        }
        Operation::ListMFADevices => {
            request.respond(&wire::ListMFADevicesResponse { mfa_devices: Vec::new(), is_truncated, marker })
        }
        Operation::ListSigningCertificates => {
            request.respond(&wire::ListSigningCertificatesResponse { certificates: Vec::new(), is_truncated, marker })
        }
        _ => request.respond(&wire::ListServiceSpecificCredentialsResponse {
            service_specific_credentials: Some(Vec::new()),
            is_truncated,
            marker,
        }),
    }
}

/// GetLoginProfile and DeleteLoginProfile. No user has a password.
pub(crate) fn missing_login_profile(request: &Request<'_>) -> Result<Plan, QueryError> {
    let name = &request.user_or_caller(request.input::<wire::GetUserRequest>()?.user_name)?.meta().name;
    Err(refusal_error(&IamRefusal::NoSuchEntity(format!("Login Profile for User {name} cannot be found."))))
}
