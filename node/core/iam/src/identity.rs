//! Resolves access keys, users and roles to a caller and the policies that apply to it.

use crate::{Iam, Metadata, Policies, Role, User, adoption::unrestricted};
use stator_aws::sigv4::Credential;
use stator_catalog::Catalog;
use stator_policy::{Action, Caller, Context, Denial, Kind, Layer, NamedPolicy, Permissions, Policy, Request, decide};
use std::sync::Arc;

/// The name of the only policy of a session whose role cannot be assumed. No stored policy has a name of this form.
const UNUSABLE_ROLE: &str = "(unusable role)";

/// Returns the secret and status of a long-term access key, from the catalog's own keys or the users' keys.
pub fn credential(catalog: &Catalog, access_key: &str) -> Option<Credential> {
    let (secret, disabled) = match catalog.access_keys().get(access_key) {
        Some(key) => (&key.secret, key.disabled),
        None => catalog.section::<Iam>().access_key(access_key).map(|key| (&key.secret, key.disabled))?,
    };
    Some(Credential { secret: secret.0.clone(), session_token: None, disabled })
}

/// A caller with its policies, as of one revision of the catalog.
#[derive(Clone)]
pub struct Identity {
    /// The principal.
    pub caller: Caller,
    /// The identity-based policies, the permissions boundary and the session policies.
    pub permissions: Permissions,
}

impl Identity {
    /// Returns the identity of a long-term access key, or `None` if the key does not exist or is inactive. A non-root
    /// key that is not adopted yet acts as the user that adoption will create.
    pub fn of_access_key(catalog: &Catalog, id: &str) -> Option<Identity> {
        let (account, iam) = (&catalog.identity()?.account_id, catalog.section::<Iam>());
        match catalog.access_keys().get(id) {
            Some(key) if key.disabled => None,
            Some(key) if key.is_root => {
                Some(Identity { caller: Caller::root(account), permissions: Permissions::default() })
            }
            Some(_) => Some(Identity { caller: Caller::user(account, id), permissions: iam.unrestricted() }),
            None => {
                let user = iam.user_with_key(id).filter(|user| user.key(id).is_some_and(|key| !key.disabled))?;
                Some(iam.user_identity(account, user))
            }
        }
    }

    /// Returns the identity of the user with this name, or `None` if there is none.
    pub fn of_user(catalog: &Catalog, name: &str) -> Option<Identity> {
        let iam = catalog.section::<Iam>();
        Some(iam.user_identity(&catalog.identity()?.account_id, iam.user(name)?))
    }

    /// Returns the identity of a session of a role, or `None` if there is no such role. Ignores the trust policy. The
    /// identity is the same whether `role_arn` is the role's ARN or an alias, so an alias cannot avoid a `Deny`.
    pub fn of_role(catalog: &Catalog, role_arn: &str, session_name: &str) -> Option<Identity> {
        let iam = catalog.section::<Iam>();
        let Role { meta, policies, aliases, .. } = iam.role_with_arn(role_arn)?;
        let caller = Caller::session(&catalog.identity()?.account_id, &meta.arn, session_name);
        let caller = caller.with_id(&meta.id).with_tags(meta.tags.clone()).with_role_aliases(aliases);
        Some(Identity { caller, permissions: iam.permissions(meta, policies) })
    }

    /// Returns the identity of a function whose role is missing or does not trust Lambda. It is denied everything.
    /// Before the first adoption, a missing role has `StatorUnrestrictedAccess` instead.
    pub fn of_unusable_role(catalog: &Catalog, role_arn: &str, session_name: &str) -> Identity {
        let iam = catalog.section::<Iam>();
        let account = catalog.identity().map_or("", |identity| identity.account_id.as_str());
        let permissions = if iam.role_with_arn(role_arn).is_none() && !iam.has_adopted_roles() {
            iam.unrestricted()
        } else {
            // An explicit denial, because a resource-based policy could otherwise allow the session by its ARN.
            Permissions { identity: vec![deny_all(UNUSABLE_ROLE)], ..Permissions::default() }
        };
        Identity { caller: Caller::session(account, role_arn, session_name), permissions }
    }

    /// Decides a request that a node makes for this identity in the background.
    ///
    /// # Errors
    /// The message of the denial.
    pub fn authorize(
        &self,
        catalog: &Catalog,
        action: Action<'_>,
        resource: &str,
        resource_policy: Option<&Policy>,
        context: &dyn Context,
        now_ms: u64,
    ) -> Result<(), String> {
        let region = catalog.identity().map_or("", |identity| identity.region.as_str());
        let request =
            Request { caller: &self.caller, action, resource, now_ms, is_secure: true, source: None, region, context };
        decide(&request, &self.permissions, resource_policy)
            .map_err(|denial| denial_message(denial, &self.permissions, &request))
    }
}

/// Returns the message for a denied caller with these permissions. For [`Identity::of_unusable_role`], the
/// message names that cause, because the explicit denial comes from no policy that an operator could find.
pub fn denial_message(denial: Denial, permissions: &Permissions, request: &Request<'_>) -> String {
    if permissions.identity.iter().any(|policy| &*policy.name == UNUSABLE_ROLE) {
        let message = Denial::Implicit(Layer::Identity).message(request);
        return format!("{message}. The function's role does not exist or cannot be assumed by Lambda");
    }
    denial.message(request)
}

pub(crate) fn deny_all(name: &str) -> NamedPolicy {
    NamedPolicy { name: name.into(), policy: Arc::new(Policy::deny_all()) }
}

impl Iam {
    /// Returns the default version of a managed policy. A missing policy denies everything, because it may have had
    /// `Deny` statements.
    pub fn named_policy(&self, arn: &str) -> NamedPolicy {
        self.policy(arn).map_or_else(|| deny_all(arn), |policy| policy.named())
    }

    /// Returns the own policies of a user, group or role. An inline policy is named like `user/ada/policy-name`.
    pub fn permissions(&self, meta: &Metadata, policies: &Policies) -> Permissions {
        let resource_type = meta.arn.split_once('/').and_then(|(head, _)| head.rsplit(':').next()).unwrap_or_default();
        let inline = policies.inline.iter().map(|(name, document)| NamedPolicy {
            name: format!("{resource_type}/{}/{name}", meta.name).into(),
            policy: document.policy(Kind::Identity).clone(),
        });
        let mut permissions = self.managed_permissions(policies);
        permissions.identity.extend(inline);
        permissions
    }

    fn managed_permissions(&self, policies: &Policies) -> Permissions {
        Permissions {
            identity: policies.attached.iter().map(|arn| self.named_policy(arn)).collect(),
            boundary: policies.boundary.as_ref().map(|arn| self.named_policy(arn)),
            session: None,
        }
    }

    fn unrestricted(&self) -> Permissions {
        self.managed_permissions(&unrestricted())
    }

    fn user_identity(&self, account: &str, user: &User) -> Identity {
        let meta = &user.meta;
        let mut permissions = self.permissions(meta, &user.policies);
        for group in self.groups_of(user).filter_map(crate::Entity::as_group) {
            permissions.identity.extend(self.permissions(&group.meta, &group.policies).identity);
        }
        let caller = Caller::user(account, &meta.name).with_path(&meta.path).with_id(&meta.id);
        Identity { caller: caller.with_tags(meta.tags.clone()), permissions }
    }
}
