//! The modifications of a single entity. Quotas and references to other entities are checked afterwards.

use crate::{Document, Entity, EntityKind, IamRefusal, ManagedPolicy, PolicyVersion, Provider, Role, User, UserKey};
use serde::{Deserialize, Serialize};
use stator_aws::tags::Tags;
use std::sync::Arc;

/// A modification of an entity.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Update {
    /// Renames or moves a user or group.
    Rename {
        /// The new name.
        name: String,
        /// The new path.
        path: String,
        /// The ARN with the new path and name.
        arn: String,
    },
    /// Adds tags. A tag replaces one whose key differs only in case.
    Tag(Tags),
    /// Removes the tags with these keys, without regard to case.
    Untag(Vec<String>),
    /// Adds or replaces the inline policy with this name.
    PutInlinePolicy(String, Document),
    /// Deletes the inline policy with this name.
    DeleteInlinePolicy(String),
    /// Attaches the managed policy with this ARN.
    Attach(String),
    /// Detaches the managed policy with this ARN.
    Detach(String),
    /// Sets the ARN of the permissions boundary of a user or role, or removes the boundary.
    SetBoundary(Option<String>),
    /// Adds a user to the group with this unique id.
    JoinGroup(String),
    /// Removes a user from the group with this unique id.
    LeaveGroup(String),
    /// Adds an access key to a user.
    AddKey(UserKey),
    /// Sets the status of a user's access key.
    SetKeyDisabled {
        /// The access key id.
        id: String,
        /// Whether the key becomes inactive.
        disabled: bool,
    },
    /// Deletes the user's access key with this id.
    DeleteKey(String),
    /// Replaces a role's trust policy.
    SetTrustPolicy(Document),
    /// Changes the given settings of a role.
    ConfigureRole {
        /// See [`Role::description`].
        description: Option<String>,
        /// See [`Role::session_seconds_max`].
        session_seconds_max: Option<u64>,
    },
    /// Adds a version to a managed policy. The change's outcome is its number.
    AddVersion {
        /// The new version.
        version: PolicyVersion,
        /// Whether it takes effect at once.
        is_default: bool,
    },
    /// Makes the version with this number take effect.
    SetDefaultVersion(u32),
    /// Deletes the version with this number, which must not be the default version.
    DeleteVersion(u32),
    /// Adds an audience to a provider.
    AddClientId(String),
    /// Removes an audience from a provider.
    RemoveClientId(String),
    /// Replaces a provider's thumbprints.
    SetThumbprints(Vec<String>),
}

fn not_applicable() -> IamRefusal {
    IamRefusal::InvalidInput("The change does not apply to this type of entity.".to_owned())
}

impl Update {
    /// Modifies `entity`, which the caller must discard after an error.
    pub(crate) fn apply(self, entity: &mut Entity) -> Result<(), IamRefusal> {
        let kind = entity.kind();
        match self {
            Update::Rename { name, path, arn } if matches!(kind, EntityKind::User | EntityKind::Group) => {
                let meta = entity.meta_mut();
                (meta.name, meta.path, meta.arn) = (name, path, arn);
            }
            Update::Tag(tags) => {
                remove_tags(entity, tags.keys());
                entity.meta_mut().tags.extend(tags);
            }
            Update::Untag(keys) => remove_tags(entity, keys.iter()),
            Update::PutInlinePolicy(name, document) => {
                let policies = entity.policies_mut().ok_or_else(not_applicable)?;
                policies.inline.retain(|known, _| !known.eq_ignore_ascii_case(&name));
                policies.inline.insert(name, document);
            }
            Update::DeleteInlinePolicy(name) => {
                let policies = entity.policies_mut().ok_or_else(not_applicable)?;
                policies.inline_policy(&name).ok_or_else(|| IamRefusal::no_inline_policy(kind, &name))?;
                policies.inline.retain(|known, _| !known.eq_ignore_ascii_case(&name));
            }
            Update::Attach(arn) => {
                entity.policies_mut().ok_or_else(not_applicable)?.attached.insert(arn);
            }
            Update::Detach(arn) => {
                if !entity.policies_mut().ok_or_else(not_applicable)?.attached.remove(&arn) {
                    return Err(IamRefusal::NoSuchEntity(format!("Policy {arn} was not found.")));
                }
            }
            Update::SetBoundary(arn) if kind != EntityKind::Group => {
                entity.policies_mut().ok_or_else(not_applicable)?.boundary = arn;
            }
            update => {
                return match entity {
                    Entity::User(user) => update.apply_to_user(Arc::make_mut(user)),
                    Entity::Group(_) => Err(not_applicable()),
                    Entity::Role(role) => update.apply_to_role(Arc::make_mut(role)),
                    Entity::Policy(policy) => update.apply_to_policy(Arc::make_mut(policy)),
                    Entity::Provider(provider) => update.apply_to_provider(Arc::make_mut(provider)),
                };
            }
        }
        Ok(())
    }

    fn apply_to_user(self, user: &mut User) -> Result<(), IamRefusal> {
        match self {
            Update::JoinGroup(id) => {
                user.groups.insert(id);
            }
            Update::LeaveGroup(id) => {
                user.groups.remove(&id);
            }
            Update::AddKey(key) => user.keys.push(key),
            Update::SetKeyDisabled { id, disabled } => {
                let key = user.keys.iter_mut().find(|key| key.id == id);
                key.ok_or_else(|| IamRefusal::no_access_key(&id))?.disabled = disabled;
            }
            Update::DeleteKey(id) => {
                user.key(&id).ok_or_else(|| IamRefusal::no_access_key(&id))?;
                user.keys.retain(|key| key.id != id);
            }
            _ => return Err(not_applicable()),
        }
        Ok(())
    }

    fn apply_to_role(self, role: &mut Role) -> Result<(), IamRefusal> {
        match self {
            Update::SetTrustPolicy(document) => role.trust = document,
            Update::ConfigureRole { description, session_seconds_max } => {
                if let Some(description) = description {
                    role.description = description;
                }
                role.session_seconds_max = session_seconds_max.unwrap_or(role.session_seconds_max);
            }
            _ => return Err(not_applicable()),
        }
        Ok(())
    }

    fn apply_to_policy(self, policy: &mut ManagedPolicy) -> Result<(), IamRefusal> {
        match self {
            Update::AddVersion { version, is_default } => {
                policy.last_version = policy.last_version.saturating_add(1);
                policy.versions.insert(policy.last_version, version);
                if is_default {
                    policy.default_version = policy.last_version;
                }
            }
            Update::SetDefaultVersion(number) | Update::DeleteVersion(number)
                if !policy.versions.contains_key(&number) =>
            {
                return Err(IamRefusal::no_version(&policy.meta.arn, number));
            }
            Update::SetDefaultVersion(number) => policy.default_version = number,
            Update::DeleteVersion(number) if number == policy.default_version => {
                return Err(IamRefusal::DeleteConflict("Cannot delete the default version of a policy.".to_owned()));
            }
            Update::DeleteVersion(number) => {
                policy.versions.remove(&number);
            }
            _ => return Err(not_applicable()),
        }
        Ok(())
    }

    fn apply_to_provider(self, provider: &mut Provider) -> Result<(), IamRefusal> {
        match self {
            Update::AddClientId(id) if provider.client_ids.contains(&id) => {}
            Update::AddClientId(id) => provider.client_ids.push(id),
            Update::RemoveClientId(id) => provider.client_ids.retain(|known| *known != id),
            Update::SetThumbprints(thumbprints) => provider.thumbprints = thumbprints,
            _ => return Err(not_applicable()),
        }
        Ok(())
    }
}

fn remove_tags<'k>(entity: &mut Entity, keys: impl Iterator<Item = &'k String>) {
    let tags = &mut entity.meta_mut().tags;
    keys.for_each(|key| tags.retain(|known, _| !known.eq_ignore_ascii_case(key)));
}
