//! IAM's state as a section of the catalog: users with their access keys, groups, roles, managed policies and OpenID
//! Connect providers. [`Identity`] resolves a caller to its policies without I/O. See `docs/design/iam.md`.
//!
//! Source: IAM User Guide, "IAM identifiers" and "IAM and AWS STS quotas", and the IAM API Reference.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod adoption;
mod change;
mod document;
mod entity;
mod identity;
pub mod managed;
pub mod quotas;
mod refusal;
pub mod replication;
mod resource;
mod service_role;
pub mod session;
mod state;
mod stored_caller;
#[cfg(test)]
mod tests;
mod update;

pub use adoption::{ADOPTED_TAG, LAMBDA_SERVICE, adoption};
pub use change::{IamChange, restore_entity};
pub use document::Document;
pub use entity::{
    Entity, EntityKind, Group, ManagedPolicy, Metadata, Policies, PolicyVersion, Provider, Role, User, UserKey,
    unique_id,
};
pub use identity::{Identity, credential, denial_message};
pub use refusal::IamRefusal;
pub use resource::{Resource, Tagged, WithAnyTags, WithTags, owner_of};
pub use service_role::ServiceRole;
pub use state::{Iam, Relation};
pub use stored_caller::{StoredCaller, StoredCredential};
pub use update::Update;

/// Enables this process to decode the IAM sections. Idempotent.
pub fn register() {
    stator_catalog::section::register::<Iam>();
    stator_catalog::section::register::<replication::Replication>();
}
