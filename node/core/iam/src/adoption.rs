//! Adoption turns the access keys and function roles from before a cluster's first use of IAM into users and roles with
//! the same permissions.

use crate::{
    Document, Entity, EntityKind, Iam, IamChange, Metadata, Policies, Role, User, UserKey, managed::UNRESTRICTED_ARN,
    unique_id,
};
use stator_catalog::{AccessKey, Catalog, Outcome, Stamp, section::take_access_key};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The key of the tag that marks an adopted role, with the value `true`. `StatorUnrestrictedAccess` allows passing only
/// such roles. The tag can be removed, but not set, through the API.
pub const ADOPTED_TAG: &str = "stator:adopted";
/// Lambda's service principal.
pub const LAMBDA_SERVICE: &str = "lambda.amazonaws.com";

const ROLE_NAME_BYTES_MAX: usize = 64;
pub(crate) const LAMBDA_TRUST: &str = concat!(
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","#,
    r#""Principal":{"Service":"lambda.amazonaws.com"},"Action":"sts:AssumeRole"}]}"#
);

/// Returns the change that moves every non-root key of the catalog to a new user that is named after the key. The first
/// adoption also creates a role for each ARN in `function_roles`. The users and roles get `StatorUnrestrictedAccess`.
///
/// Returns `None` if there is nothing to do.
pub fn adoption(catalog: &Catalog, function_roles: impl FnOnce() -> Vec<String>, random: u128) -> Option<IamChange> {
    let is_first = !catalog.section::<Iam>().has_adopted_roles;
    if !is_first && catalog.access_keys().iter().all(|key| key.is_root) {
        return None;
    }
    let function_roles: BTreeSet<String> = if is_first { function_roles() } else { Vec::new() }.into_iter().collect();
    Some(IamChange::Adopt { function_roles: function_roles.into_iter().collect(), random })
}

/// Applies an adoption. It ignores the quotas, because a key or function that is left out would stop working.
pub(crate) fn apply(catalog: &mut Catalog, function_roles: &[String], random: u128, at: &Stamp) -> Outcome {
    let account = catalog.identity().map(|identity| identity.account_id.clone()).unwrap_or_default();
    let ids: Vec<String> = catalog.access_keys().iter().filter(|key| !key.is_root).map(|key| key.id.clone()).collect();
    let is_first = !catalog.section::<Iam>().has_adopted_roles;
    if ids.is_empty() && !is_first {
        return Outcome::Unchanged;
    }
    let keys: Vec<AccessKey> = ids.iter().filter_map(|id| take_access_key(catalog, id)).collect();
    let iam = catalog.section_mut::<Iam>();
    keys.into_iter().for_each(|key| adopt_key(iam, &account, key));
    if is_first {
        iam.has_adopted_roles = true;
        adopt_roles(iam, &account, function_roles, random, at.now_ms);
    }
    Outcome::Done
}

pub(crate) fn unrestricted() -> Policies {
    Policies { attached: [UNRESTRICTED_ARN.to_owned()].into(), ..Policies::default() }
}

fn adopt_key(iam: &mut Iam, account: &str, key: AccessKey) {
    let AccessKey { id, secret, created_ms, disabled, description, .. } = key;
    // Derive the user's id from the key, so that linked regions that share the key create the same user. If the name or
    // id is taken, use another, because the key must not get the permissions of an existing user.
    let mut name = id.clone();
    while iam.user(&name).is_some() || iam.entity_with_id(&unique_id(EntityKind::User, name.as_bytes())).is_some() {
        name.push('_');
    }
    let meta = Metadata::new(EntityKind::User, account, "/", &name, name.as_bytes(), created_ms);
    let keys = vec![UserKey { id, secret, created_ms, disabled, description }];
    iam.insert(Entity::User(Arc::new(User { meta, policies: unrestricted(), groups: BTreeSet::new(), keys })));
}

fn adopt_roles(iam: &mut Iam, account: &str, arns: &[String], random: u128, now_ms: u64) {
    let mut roles: BTreeMap<String, Role> = BTreeMap::new();
    for arn in arns.iter().filter(|arn| iam.role(role_name(arn)).is_none()) {
        let name = role_name(arn);
        let role = roles.entry(name.to_ascii_lowercase()).or_insert_with(|| {
            let path = arn.split_once(":role").and_then(|(_, rest)| rest.strip_suffix(name));
            let path = path.filter(|path| path.starts_with('/') && path.ends_with('/')).unwrap_or("/");
            let seed = [&random.to_be_bytes()[..], name.as_bytes()].concat();
            let mut meta = Metadata::new(EntityKind::Role, account, path, name, &seed, now_ms);
            meta.tags.insert(ADOPTED_TAG.to_owned(), "true".to_owned());
            Role {
                meta,
                policies: unrestricted(),
                trust: Document::new(LAMBDA_TRUST),
                description: "Created for the functions that named this role before the cluster had IAM".to_owned(),
                session_seconds_max: 3_600,
                aliases: BTreeSet::new(),
            }
        });
        if role.meta.arn != *arn {
            role.aliases.insert(arn.clone());
        }
    }
    roles.into_values().for_each(|role| iam.insert(Entity::Role(Arc::new(role))));
}

/// Returns the name in a role's ARN. Lambda also accepts ARNs that IAM never issues, such as one with a trailing slash
/// or an overlong name, and these too yield a valid name.
pub(crate) fn role_name(arn: &str) -> &str {
    let name = arn.rsplit(['/', ':']).find(|part| !part.is_empty()).unwrap_or_default();
    name.get(..ROLE_NAME_BYTES_MAX).unwrap_or(name)
}
