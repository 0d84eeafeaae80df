//! The entities of IAM. Each is a self-contained value that refers to groups by unique id and to policies by ARN.

use crate::Document;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use stator_aws::tags::Tags;
use stator_catalog::Secret;
use stator_policy::{Kind, NamedPolicy, Policy};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The type of an [`Entity`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum EntityKind {
    /// See [`User`].
    User,
    /// See [`Group`].
    Group,
    /// See [`Role`].
    Role,
    /// See [`ManagedPolicy`].
    Policy,
    /// See [`Provider`].
    Provider,
}

impl EntityKind {
    /// Returns the resource type in ARNs, such as `user`.
    pub fn resource_type(self) -> &'static str {
        match self {
            EntityKind::User => "user",
            EntityKind::Group => "group",
            EntityKind::Role => "role",
            EntityKind::Policy => "policy",
            EntityKind::Provider => "oidc-provider",
        }
    }

    /// Returns the ARN of an entity of this type. `path` starts and ends with `/`.
    pub fn arn(self, account: &str, path: &str, name: &str) -> String {
        format!("arn:aws:iam::{account}:{}{path}{name}", self.resource_type())
    }
}

/// Derives a unique id in AWS's format, such as `AIDA` and 17 more characters, from a seed that is never used again.
pub fn unique_id(kind: EntityKind, seed: &[u8]) -> String {
    const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let prefix = match kind {
        EntityKind::User => "AIDA",
        EntityKind::Group => "AGPA",
        EntityKind::Role => "AROA",
        EntityKind::Policy => "ANPA",
        // AWS shows no id for a provider.
        EntityKind::Provider => "OIDC",
    };
    let digest = Sha256::digest(seed);
    prefix.chars().chain(digest.iter().take(17).map(|byte| char::from(ALPHABET[usize::from(byte % 32)]))).collect()
}

/// The members that all entities have.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Metadata {
    /// The unique id. An entity that is created again under the same name has a different one.
    pub id: String,
    /// The name, which is unique within the entity's type without regard to case.
    pub name: String,
    /// The path, which starts and ends with `/`.
    pub path: String,
    /// The ARN, which includes the path.
    pub arn: String,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The tags. A group has none.
    pub tags: Tags,
}

impl Metadata {
    /// Returns the metadata of a new entity without tags. See [`unique_id`] for `seed`.
    pub fn new(kind: EntityKind, account: &str, path: &str, name: &str, seed: &[u8], created_ms: u64) -> Metadata {
        let (id, arn) = (unique_id(kind, seed), kind.arn(account, path, name));
        Metadata { id, name: name.to_owned(), path: path.to_owned(), arn, created_ms, tags: Tags::new() }
    }

    /// Returns the value of a tag. As in condition keys, the key is compared without regard to case.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.tags.iter().find(|(known, _)| known.eq_ignore_ascii_case(key)).map(|(_, value)| value.as_str())
    }
}

/// The policies of a user, group or role.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Policies {
    /// The inline policies by name.
    pub inline: BTreeMap<String, Document>,
    /// The ARNs of the attached managed policies.
    pub attached: BTreeSet<String>,
    /// The ARN of the managed policy that is the permissions boundary. A group has none.
    pub boundary: Option<String>,
}

impl Policies {
    /// Returns an inline policy with its stored name. `name` is compared without regard to case.
    pub fn inline_policy(&self, name: &str) -> Option<(&String, &Document)> {
        self.inline.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))
    }
}

/// A user's long-term access key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserKey {
    /// The access key id, which is unique among the users' keys and the catalog's own keys.
    pub id: String,
    /// The secret access key.
    pub secret: Secret<Arc<str>>,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// Whether the key's status is `Inactive`.
    pub disabled: bool,
    /// The description of an adopted key. Empty for keys from CreateAccessKey.
    pub description: String,
}

/// An IAM user.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct User {
    /// The name, ids and tags.
    pub meta: Metadata,
    /// The user's own policies.
    pub policies: Policies,
    /// The unique ids of the user's groups.
    pub groups: BTreeSet<String>,
    /// The access keys, oldest first.
    pub keys: Vec<UserKey>,
}

impl User {
    /// Returns the user's access key with this id.
    pub fn key(&self, id: &str) -> Option<&UserKey> {
        self.keys.iter().find(|key| key.id == id)
    }
}

/// A group of users. Each user stores its memberships.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Group {
    /// The name and ids.
    pub meta: Metadata,
    /// The policies that apply to every member.
    pub policies: Policies,
}

/// An IAM role.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Role {
    /// The name, ids and tags.
    pub meta: Metadata,
    /// The policies that apply to every session.
    pub policies: Policies,
    /// The trust policy (`AssumeRolePolicyDocument`).
    pub trust: Document,
    /// The client's free-form description.
    pub description: String,
    /// `MaxSessionDuration`, in seconds.
    pub session_seconds_max: u64,
    /// Further ARNs by which functions named an adopted role, for example with another account id or path.
    pub aliases: BTreeSet<String>,
}

impl Role {
    /// Returns the parsed trust policy.
    pub fn trust_policy(&self) -> &Arc<Policy> {
        self.trust.policy(Kind::Trust)
    }
}

/// A version of a managed policy. It is immutable.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PolicyVersion {
    /// The policy's text.
    pub document: Document,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
}

/// A customer managed or AWS managed policy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ManagedPolicy {
    /// The name, ids and tags.
    pub meta: Metadata,
    /// The client's free-form description.
    pub description: String,
    /// The versions by number. The API shows number 1 as `v1`.
    pub versions: BTreeMap<u32, PolicyVersion>,
    /// The number of the version that is in effect.
    pub default_version: u32,
    /// The last assigned version number. Numbers are never reused.
    pub last_version: u32,
}

impl ManagedPolicy {
    /// Returns a policy with `document` as its only version.
    pub fn new(meta: Metadata, description: String, document: Document) -> ManagedPolicy {
        let versions = [(1, PolicyVersion { document, created_ms: meta.created_ms })].into();
        ManagedPolicy { meta, description, versions, default_version: 1, last_version: 1 }
    }

    /// Returns the parsed default version, named by the policy's ARN.
    pub fn named(&self) -> NamedPolicy {
        let version = self.versions.get(&self.default_version);
        let policy = version.map(|version| version.document.policy(Kind::Identity).clone());
        NamedPolicy {
            name: self.meta.arn.as_str().into(),
            policy: policy.unwrap_or_else(|| Arc::new(Policy::deny_all())),
        }
    }
}

/// An OpenID Connect identity provider.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Provider {
    /// The ids and tags. The name is the issuer's URL without `https://`, and the path is `/`.
    pub meta: Metadata,
    /// The accepted audiences.
    pub client_ids: Vec<String>,
    /// The SHA-1 fingerprints of certificates in the issuer's TLS chain, in lower-case hexadecimal.
    pub thumbprints: Vec<String>,
}

/// Any entity. Clones share the value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Entity {
    /// A user with its access keys.
    User(Arc<User>),
    /// A group.
    Group(Arc<Group>),
    /// A role.
    Role(Arc<Role>),
    /// A managed policy with its versions.
    Policy(Arc<ManagedPolicy>),
    /// An OpenID Connect provider.
    Provider(Arc<Provider>),
}

impl Entity {
    /// Returns the entity's type.
    pub fn kind(&self) -> EntityKind {
        match self {
            Entity::User(_) => EntityKind::User,
            Entity::Group(_) => EntityKind::Group,
            Entity::Role(_) => EntityKind::Role,
            Entity::Policy(_) => EntityKind::Policy,
            Entity::Provider(_) => EntityKind::Provider,
        }
    }

    /// Returns the name, ids and tags.
    pub fn meta(&self) -> &Metadata {
        match self {
            Entity::User(user) => &user.meta,
            Entity::Group(group) => &group.meta,
            Entity::Role(role) => &role.meta,
            Entity::Policy(policy) => &policy.meta,
            Entity::Provider(provider) => &provider.meta,
        }
    }

    pub(crate) fn meta_mut(&mut self) -> &mut Metadata {
        match self {
            Entity::User(user) => &mut Arc::make_mut(user).meta,
            Entity::Group(group) => &mut Arc::make_mut(group).meta,
            Entity::Role(role) => &mut Arc::make_mut(role).meta,
            Entity::Policy(policy) => &mut Arc::make_mut(policy).meta,
            Entity::Provider(provider) => &mut Arc::make_mut(provider).meta,
        }
    }

    /// Returns the policies of a user, group or role.
    pub fn policies(&self) -> Option<&Policies> {
        match self {
            Entity::User(user) => Some(&user.policies),
            Entity::Group(group) => Some(&group.policies),
            Entity::Role(role) => Some(&role.policies),
            Entity::Policy(_) | Entity::Provider(_) => None,
        }
    }

    pub(crate) fn policies_mut(&mut self) -> Option<&mut Policies> {
        match self {
            Entity::User(user) => Some(&mut Arc::make_mut(user).policies),
            Entity::Group(group) => Some(&mut Arc::make_mut(group).policies),
            Entity::Role(role) => Some(&mut Arc::make_mut(role).policies),
            Entity::Policy(_) | Entity::Provider(_) => None,
        }
    }

    /// Returns the user, if the entity is one.
    pub fn as_user(&self) -> Option<&User> {
        if let Entity::User(user) = self { Some(user) } else { None }
    }

    /// Returns the group, if the entity is one.
    pub fn as_group(&self) -> Option<&Group> {
        if let Entity::Group(group) = self { Some(group) } else { None }
    }

    /// Returns the role, if the entity is one.
    pub fn as_role(&self) -> Option<&Role> {
        if let Entity::Role(role) = self { Some(role) } else { None }
    }

    /// Returns the managed policy, if the entity is one.
    pub fn as_policy(&self) -> Option<&ManagedPolicy> {
        if let Entity::Policy(policy) = self { Some(policy) } else { None }
    }

    /// Returns the provider, if the entity is one.
    pub fn as_provider(&self) -> Option<&Provider> {
        if let Entity::Provider(provider) = self { Some(provider) } else { None }
    }

    /// Returns the access keys of a user, and none for other entities.
    pub fn keys(&self) -> &[UserKey] {
        self.as_user().map(|user| user.keys.as_slice()).unwrap_or_default()
    }

    /// Returns the size of the entity's documents, tags and audiences in bytes. All other members are small.
    pub(crate) fn bytes(&self) -> usize {
        let inline = self.policies().into_iter().flat_map(|policies| policies.inline.values());
        let versions = self.as_policy().into_iter().flat_map(|policy| policy.versions.values());
        let documents = inline.chain(versions.map(|version| &version.document));
        let documents = documents.chain(self.as_role().map(|role| &role.trust));
        let tags = self.meta().tags.iter().map(|(key, value)| key.len() + value.len());
        let audiences = self.as_provider().into_iter().flat_map(|provider| &provider.client_ids).map(String::len);
        documents.map(|document| document.text().len()).chain(tags).chain(audiences).sum()
    }
}
