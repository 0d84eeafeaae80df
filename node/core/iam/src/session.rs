//! Temporary credentials from STS. A session is not stored: its token holds it, sealed with a key that only the
//! cluster's nodes know, so any node can verify the credentials. See "Sessions" in `docs/design/iam.md`.
//!
//! Source: IAM User Guide, "Temporary security credentials in IAM".

#[cfg(test)]
mod tests;
mod token;

pub use token::{Credentials, SessionKey, TOKEN_BYTES_MAX, TokenTooLarge};

use crate::{Iam, Identity, identity::deny_all};
use serde::{Deserialize, Serialize};
use stator_catalog::Catalog;
use stator_policy::{Caller, EVERY_VALUE, Kind, NamedPolicy, Policy};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The name of an inline session policy in explanations.
const INLINE_POLICY_NAME: &str = "session/policy";

/// The content of a session token. It holds no secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Session {
    /// The time of issue (`aws:TokenIssueTime`), in milliseconds since the Unix epoch.
    pub issued_ms: u64,
    /// The time from which the credentials are refused, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// The long-term key at the start of the chain of sessions. `None` if the chain starts with a web identity or a
    /// function.
    pub parent_key: Option<ParentKey>,
    /// The identity that the session acts as.
    pub principal: Principal,
}

stator_format::first_version!(1, Session => "session token");

/// The identity that a session acts as.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Principal {
    /// The user or root that owns the parent key (GetSessionToken).
    KeyOwner,
    /// A role (AssumeRole and AssumeRoleWithWebIdentity).
    Role(Box<RoleSession>),
    /// Nobody, because a node without authentication issued the session. Nodes with authentication refuse it.
    Unauthenticated,
}

/// A long-term access key whose deletion or deactivation ends a session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ParentKey {
    /// The access key id.
    pub id: String,
    /// A hash of the secret, so that a new key with the same id does not revive the session.
    fingerprint: [u8; 16],
}

/// The session of a role.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RoleSession {
    /// The role's ARN.
    pub role_arn: String,
    /// The role's unique id, so that a new role with the same ARN does not revive the session.
    pub role_id: String,
    /// The role session name.
    pub name: String,
    /// The text of the inline session policy.
    pub policy: Option<String>,
    /// The unique ids of the managed session policies by ARN, so that a new policy with the same ARN does not revive
    /// the session. Their current default versions apply.
    pub policy_ids: BTreeMap<String, String>,
    /// The session tags. They replace the role's tags whose keys are equal apart from ASCII case.
    pub tags: BTreeMap<String, String>,
    /// The keys in `tags` that chained sessions inherit.
    pub transitive_tag_keys: BTreeSet<String>,
    /// The value of `aws:SourceIdentity`, which chained sessions inherit.
    pub source_identity: Option<String>,
    /// The web identity that assumed the role.
    pub web_identity: Option<WebIdentity>,
}

/// The claims of a verified OpenID Connect token that policies can test.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WebIdentity {
    /// The provider's ARN, `arn:aws:iam::ACCOUNT:oidc-provider/ISSUER`.
    pub provider_arn: String,
    /// The values of the condition keys `ISSUER:NAME`, by `NAME`, such as `sub`.
    pub claims: BTreeMap<String, Vec<String>>,
}

/// The reason why a session token is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionError {
    /// This cluster did not issue the token for this access key id.
    Invalid,
    /// The token is authentic, but its time has passed.
    Expired,
}

/// Opens the token of temporary credentials from STS, and returns the session and its secret access key. This does not
/// authenticate the client, whose signature must still be checked against the secret.
pub fn open(
    catalog: &Catalog,
    access_key: &str,
    token: &str,
    now_ms: u64,
) -> Result<(Session, Arc<str>), SessionError> {
    SessionKey::of(catalog, now_ms).ok_or(SessionError::Invalid)?.open(access_key, token, now_ms)
}

impl Identity {
    /// Adds the condition keys that all temporary credentials have. `issued_ms` is their `aws:TokenIssueTime`.
    pub fn with_session_keys(self, issued_ms: u64) -> Identity {
        let issued = OffsetDateTime::from_unix_timestamp_nanos(i128::from(issued_ms) * 1_000_000).ok();
        let issued = issued.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_else(|| EVERY_VALUE.to_owned());
        let caller = self.caller.with_key("aws:TokenIssueTime", vec![issued]);
        Identity { caller: caller.with_key("aws:MultiFactorAuthPresent", vec!["false".to_owned()]), ..self }
    }
}

impl Session {
    /// Returns the session's identity with its current permissions, or `None` once the role is deleted or the parent
    /// key is deleted or inactive. It parses the inline session policy, so cache the result.
    pub fn identity(&self, catalog: &Catalog) -> Option<Identity> {
        if self.parent_key.as_ref().is_some_and(|key| !key.is_valid(catalog)) {
            return None;
        }
        let identity = match &self.principal {
            Principal::KeyOwner => Identity::of_access_key(catalog, &self.parent_key.as_ref()?.id)?,
            Principal::Role(session) => session.identity(catalog)?,
            Principal::Unauthenticated => return None,
        };
        Some(identity.with_session_keys(self.issued_ms))
    }

    /// Returns whether the session may call the IAM API. As at AWS, credentials from GetSessionToken may not, because
    /// they were issued without MFA.
    pub fn may_call_iam(&self) -> bool {
        self.role().is_some()
    }

    /// Returns the role session, or `None` if the credentials are not a role's.
    pub fn role(&self) -> Option<&RoleSession> {
        match &self.principal {
            Principal::Role(session) => Some(session),
            Principal::KeyOwner | Principal::Unauthenticated => None,
        }
    }
}

impl ParentKey {
    /// Looks up a long-term access key. Returns `None` if it does not exist or is inactive.
    pub fn of(catalog: &Catalog, id: &str) -> Option<ParentKey> {
        let credential = crate::credential(catalog, id).filter(|credential| !credential.disabled)?;
        let hash = ring::digest::digest(&ring::digest::SHA256, credential.secret.as_bytes());
        Some(ParentKey { id: id.to_owned(), fingerprint: *hash.as_ref().first_chunk()? })
    }

    pub(crate) fn is_valid(&self, catalog: &Catalog) -> bool {
        ParentKey::of(catalog, &self.id).as_ref() == Some(self)
    }
}

impl RoleSession {
    fn identity(&self, catalog: &Catalog) -> Option<Identity> {
        let iam = catalog.section::<Iam>();
        let role = iam.role_with_arn(&self.role_arn).filter(|role| role.meta.id == self.role_id)?;
        let Identity { mut caller, mut permissions } = Identity::of_role(catalog, &self.role_arn, &self.name)?;
        if !self.tags.is_empty() {
            // Ignore only the case of ASCII letters, as conditions do. Otherwise a session tag could remove a role's
            // tag without being visible to a condition on that key.
            let replaced: BTreeSet<String> = self.tags.keys().map(|key| key.to_ascii_lowercase()).collect();
            let kept = role.meta.tags.iter().filter(|(key, _)| !replaced.contains(&key.to_ascii_lowercase()));
            let tags = kept.chain(&self.tags).map(|(key, value)| (key.clone(), value.clone()));
            caller = caller.with_tags(tags.collect());
        }
        if let Some(source_identity) = &self.source_identity {
            caller = caller.with_key("aws:SourceIdentity", vec![source_identity.clone()]);
        }
        if let Some(web_identity) = &self.web_identity {
            caller = web_identity.add_keys(caller);
        }
        permissions.session = self.policies(iam);
        Some(Identity { caller, permissions })
    }

    /// Returns the session policies, or `None` if none was given. A deleted managed policy denies everything.
    fn policies(&self, iam: &Iam) -> Option<Vec<NamedPolicy>> {
        if self.policy.is_none() && self.policy_ids.is_empty() {
            return None;
        }
        let inline = self.policy.iter().map(|text| {
            // A newer release may have accepted a policy that this release cannot parse.
            let policy = Policy::parse(text, Kind::Identity).unwrap_or_else(|_| Policy::deny_all());
            NamedPolicy { name: INLINE_POLICY_NAME.into(), policy: Arc::new(policy) }
        });
        let managed = self.policy_ids.iter().map(|(arn, id)| {
            iam.policy(arn)
                .filter(|policy| policy.meta.id == *id)
                .map_or_else(|| deny_all(arn), |policy| policy.named())
        });
        Some(inline.chain(managed).collect())
    }
}

impl WebIdentity {
    /// Adds `aws:FederatedProvider` and the claims, such as `ISSUER:sub`, to a caller's condition keys.
    pub fn add_keys(&self, caller: Caller) -> Caller {
        let issuer = self.provider_arn.split_once('/').map_or("", |(_, issuer)| issuer);
        let caller = caller.with_key("aws:FederatedProvider", vec![self.provider_arn.clone()]);
        self.claims
            .iter()
            .fold(caller, |caller, (name, values)| caller.with_key(&format!("{issuer}:{name}"), values.clone()))
    }
}
