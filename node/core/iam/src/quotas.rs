//! IAM's default quotas. Sizes of policies are in characters other than white space.

use crate::{Document, Entity, EntityKind, Iam, IamRefusal, Policies};
use stator_aws::tags::TAGS_MAX;

/// Maximum number of access keys of a user.
pub const KEYS_PER_USER_MAX: usize = 2;
/// Maximum number of groups of a user.
pub const GROUPS_PER_USER_MAX: usize = 10;
/// Maximum number of managed policies that are attached to a user, group or role.
pub const ATTACHED_POLICIES_MAX: usize = 10;
/// Maximum number of versions of a managed policy.
pub const VERSIONS_MAX: usize = 5;
/// Maximum size of a version of a managed policy.
pub const POLICY_SIZE_MAX: usize = 6_144;
/// Maximum size of a role's trust policy.
pub const TRUST_POLICY_SIZE_MAX: usize = 2_048;
/// Maximum number of audiences of a provider.
pub const CLIENT_IDS_MAX: usize = 100;
/// Maximum number of thumbprints of a provider.
pub const THUMBPRINTS_MAX: usize = 5;
/// Maximum total size in bytes of all documents and tags, including white space. AWS has no such quota, but every node
/// has a copy of the catalog.
pub const BYTES_MAX: usize = 32 << 20;
/// Maximum size in bytes of one entity's documents, tags and audiences, including white space. AWS has no such quota,
/// but an entity is replicated to other regions in one message.
pub const ENTITY_BYTES_MAX: usize = 256 << 10;

/// Returns the maximum number of entities of one type.
pub fn entities_max(kind: EntityKind) -> usize {
    match kind {
        EntityKind::User => 5_000,
        EntityKind::Group => 300,
        EntityKind::Role => 1_000,
        EntityKind::Policy => 1_500,
        EntityKind::Provider => 100,
    }
}

/// Returns the maximum total size of the inline policies of one entity.
pub fn inline_size_max(kind: EntityKind) -> usize {
    match kind {
        EntityKind::User => 2_048,
        EntityKind::Group => 5_120,
        EntityKind::Role => 10_240,
        EntityKind::Policy | EntityKind::Provider => 0,
    }
}

fn at_most(max: usize, value: usize, quota: &str) -> Result<(), IamRefusal> {
    if value > max { Err(IamRefusal::LimitExceeded(format!("Cannot exceed quota for {quota}: {max}"))) } else { Ok(()) }
}

/// Checks that `entity` may replace `old`, or be added if there is none.
pub(crate) fn check(iam: &Iam, old: Option<&Entity>, entity: &Entity) -> Result<(), IamRefusal> {
    let kind = entity.kind();
    let (account_quota, attachment_quota) = match kind {
        EntityKind::User => ("UsersPerAccount", "PoliciesPerUser"),
        EntityKind::Group => ("GroupsPerAccount", "PoliciesPerGroup"),
        EntityKind::Role => ("RolesPerAccount", "PoliciesPerRole"),
        EntityKind::Policy => ("PoliciesPerAccount", ""),
        EntityKind::Provider => ("OpenIdConnectProvidersPerAccount", ""),
    };
    if old.is_none() {
        at_most(entities_max(kind), iam.count(kind) + 1, account_quota)?;
    }
    at_most(TAGS_MAX, entity.meta().tags.len(), "TagsPerEntity")?;
    if let Some(policies) = entity.policies() {
        at_most(ATTACHED_POLICIES_MAX, policies.attached.len(), attachment_quota)?;
        let max = inline_size_max(kind);
        let size = |policies: &Policies| policies.inline.values().map(Document::size).sum::<usize>();
        // Replication ignores the quotas, and an entity that exceeds one must still accept a revocation.
        if size(policies) > max.max(old.and_then(Entity::policies).map_or(0, size)) {
            let (kind, name) = (kind.resource_type(), &entity.meta().name);
            let message = format!("Maximum policy size of {max} bytes exceeded for {kind} {name}");
            return Err(IamRefusal::LimitExceeded(message));
        }
    }
    check_parts(old, entity)?;
    // Adoption ignores the quotas, so the section may be too large already. It can then still shrink.
    let growth = entity.bytes().saturating_sub(old.map_or(0, Entity::bytes));
    if growth == 0 {
        return Ok(());
    }
    at_most(ENTITY_BYTES_MAX, entity.bytes(), "PolicyAndTagBytesPerEntity")?;
    at_most(BYTES_MAX, iam.bytes() + growth, "PolicyAndTagBytesPerAccount")
}

fn check_parts(old: Option<&Entity>, entity: &Entity) -> Result<(), IamRefusal> {
    match entity {
        Entity::User(user) => {
            if old.is_none_or(|old| old.keys().len() < user.keys.len()) {
                at_most(KEYS_PER_USER_MAX, user.keys.len(), "AccessKeysPerUser")?;
            }
            at_most(GROUPS_PER_USER_MAX, user.groups.len(), "GroupsPerUser")
        }
        Entity::Group(_) => Ok(()),
        Entity::Role(role) => at_most(TRUST_POLICY_SIZE_MAX, role.trust.size(), "ACLSizePerRole"),
        Entity::Policy(policy) if policy.versions.len() > VERSIONS_MAX => Err(IamRefusal::LimitExceeded(format!(
            "A managed policy can have up to {VERSIONS_MAX} versions. Before you create a new version, you must \
             delete an existing version."
        ))),
        Entity::Policy(policy) => {
            let size = policy.versions.values().map(|version| version.document.size()).max();
            at_most(POLICY_SIZE_MAX, size.unwrap_or(0), "PolicySize")
        }
        Entity::Provider(provider) => {
            at_most(CLIENT_IDS_MAX, provider.client_ids.len(), "ClientIdsPerOpenIdConnectProvider")?;
            at_most(THUMBPRINTS_MAX, provider.thumbprints.len(), "ThumbprintsPerOpenIdConnectProvider")
        }
    }
}
