//! A user pool and its settings.

use super::AppClient;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use serde_json::json;
use stator_aws::tags::Tags;
use stator_catalog::Secret;
use std::{collections::BTreeMap, sync::Arc};

/// A user pool. The field names of all types in it are an archive format. Unknown fields are refused, so that a restore
/// never drops a setting of a later release.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserPool {
    /// `REGION_` and 12 random letters and digits. The ids of AWS have 9, so authorizers can tell them apart.
    pub id: String,
    pub created_ms: u64,
    pub modified_ms: u64,
    pub keys: Arc<PoolKeys>,
    pub names: SignInNames,
    /// The standard and custom attributes. A custom attribute's name starts with `custom:`.
    pub schema: Vec<AttributeSchema>,
    pub settings: PoolSettings,
    pub tags: Tags,
    /// The app clients by id.
    pub clients: BTreeMap<String, Arc<AppClient>>,
    /// The groups by name.
    pub groups: BTreeMap<String, Arc<Group>>,
    /// The id of the newest group. Ids are times, so that those which `stator recover` has discarded are not reused.
    pub last_group_id: u64,
    /// The resource servers by identifier.
    pub resource_servers: BTreeMap<String, Arc<ResourceServer>>,
    /// The domain prefix, which is one DNS label and unique in the cluster.
    pub domain: Option<String>,
}

impl UserPool {
    /// Returns the `iss` that the pool's tokens would have at AWS.
    pub fn aws_issuer(&self) -> String {
        let region = self.id.rsplit_once('_').map_or("", |(region, _)| region);
        let prefix = if self.settings.has_updated_issuer { "issuer-" } else { "" };
        format!("https://{prefix}cognito-idp.{region}.amazonaws.com/{}", self.id)
    }

    /// Returns `false` from [`UserPool::for_new_cluster`] until the pool has got new keys.
    pub fn has_signing_keys(&self) -> bool {
        !self.keys.id_token.id.is_empty()
    }

    /// Returns the pool for a clone or a restore, which is without signing keys. Otherwise the original would accept
    /// the copy's tokens, whatever users and groups the copy has got since.
    pub fn for_new_cluster(&self) -> UserPool {
        let keys = PoolKeys { secret: self.keys.secret.clone(), ..PoolKeys::default() };
        UserPool { keys: Arc::new(keys), ..self.clone() }
    }

    /// Returns the pool's public keys as a JWK Set (RFC 7517).
    pub fn jwks(&self) -> String {
        let keys = [&self.keys.id_token, &self.keys.access_token].map(|key| {
            let modulus = URL_SAFE_NO_PAD.encode(&key.modulus);
            json!({"alg": "RS256", "e": "AQAB", "kid": key.id, "kty": "RSA", "n": modulus, "use": "sig"})
        });
        json!({ "keys": keys }).to_string()
    }

    /// Returns whether a resource server defines this scope, which is `IDENTIFIER/NAME`.
    pub fn has_scope(&self, scope: &str) -> bool {
        let Some((identifier, name)) = scope.rsplit_once('/') else { return false };
        self.resource_servers.get(identifier).is_some_and(|server| server.scopes.contains_key(name))
    }

    /// Returns the schema of the attribute with this name.
    pub fn attribute(&self, name: &str) -> Option<&AttributeSchema> {
        self.schema.iter().find(|attribute| attribute.name == name)
    }
}

/// The keys of a pool, which never change within a cluster.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PoolKeys {
    pub id_token: SigningKey,
    pub access_token: SigningKey,
    /// The key from which those for password verifiers, codes and challenges are derived.
    pub secret: Secret<[u8; 32]>,
}

/// An RSA key of 2,048 bits with the exponent 65,537.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SigningKey {
    /// The `kid` of tokens.
    pub id: String,
    /// Big-endian, without leading zeros.
    pub modulus: Vec<u8>,
    /// The private key in the DER encoding of PKCS #1.
    pub private: Secret<Vec<u8>>,
}

/// The names with which users sign in. They cannot be changed.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignInNames {
    /// `UsernameAttributes`: users sign up with their email address, and their username is their `sub`.
    pub email_is_username: bool,
    /// `AliasAttributes`: a verified email address is an alias.
    pub email_is_alias: bool,
    /// `AliasAttributes`: `preferred_username` is an alias.
    pub preferred_username_is_alias: bool,
    /// `UsernameConfiguration`. Without it, names are case-sensitive.
    pub is_case_sensitive: Option<bool>,
}

/// The definition of an attribute.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttributeSchema {
    pub name: String,
    /// `String`, `Number`, `DateTime` or `Boolean`.
    pub data_type: String,
    pub is_mutable: bool,
    pub is_required: bool,
    /// The least length of a string, or the least value of a number.
    pub min: Option<i64>,
    /// The greatest length of a string, or the greatest value of a number.
    pub max: Option<i64>,
}

/// The settings that UpdateUserPool replaces.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PoolSettings {
    pub name: String,
    pub password_policy: PasswordPolicy,
    pub has_deletion_protection: bool,
    pub triggers: Triggers,
    /// `AutoVerifiedAttributes`: a new email address gets a code.
    pub verifies_email: bool,
    /// `AttributesRequireVerificationBeforeUpdate`: the old address stays until the new one is verified.
    pub keeps_email_until_verified: bool,
    /// `AllowAdminCreateUserOnly`: SignUp is refused.
    pub is_admin_create_only: bool,
    /// `AccountRecoverySetting`: the mechanisms' names with their priorities. Empty allows recovery by email.
    pub recovery: Vec<(String, u64)>,
    pub verification: EmailTemplate,
    pub invitation: EmailTemplate,
    /// `ReplyToEmailAddress`.
    pub reply_to: Option<String>,
    /// The members that are only returned, such as `UserPoolTier` and the texts for SMS, by name.
    pub without_effect: BTreeMap<String, String>,
    /// Whether `IssuerConfiguration` is `UPDATED`.
    pub has_updated_issuer: bool,
}

/// The text of an email. `None` stands for the default.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EmailTemplate {
    pub subject: Option<String>,
    /// HTML with the placeholders `{####}` and `{username}`.
    pub message: Option<String>,
}

/// The rules for new passwords.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PasswordPolicy {
    /// In characters.
    pub minimum_length: u64,
    pub requires_uppercase: bool,
    pub requires_lowercase: bool,
    pub requires_numbers: bool,
    pub requires_symbols: bool,
    /// How long a temporary password is valid.
    pub temporary_days: u64,
}

/// The ARNs of a pool's Lambda triggers.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Triggers {
    pub pre_sign_up: Option<String>,
    pub post_confirmation: Option<String>,
    pub pre_authentication: Option<String>,
    pub post_authentication: Option<String>,
    pub pre_token_generation: Option<String>,
    /// Whether `pre_token_generation` gets events of version 2, with which it can also change access tokens.
    pub customizes_access_tokens: bool,
    pub user_migration: Option<String>,
}

/// A group of users.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// Distinguishes the group from earlier ones with its name. Users refer to it.
    pub id: u64,
    pub created_ms: u64,
    pub modified_ms: u64,
    pub settings: GroupSettings,
}

/// The settings of a group. UpdateGroup keeps those that are `None`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupSettings {
    pub description: Option<String>,
    pub role_arn: Option<String>,
    /// The role of the group with the lowest value is a user's preferred role.
    pub precedence: Option<u64>,
}

/// An API that defines OAuth scopes.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResourceServer {
    pub name: String,
    /// The descriptions of the scopes, by name.
    pub scopes: BTreeMap<String, String>,
}
