//! The reasons for which the section refuses a change.

use crate::EntityKind;
use serde::{Deserialize, Serialize};

/// A refused change. Each variant is an error code of the IAM API, and holds the error's message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum IamRefusal {
    /// The change refers to something that does not exist.
    #[error("{0}")]
    NoSuchEntity(String),
    /// The name or id is in use.
    #[error("{0}")]
    EntityAlreadyExists(String),
    /// The entity still has parts or is still in use.
    #[error("{0}")]
    DeleteConflict(String),
    /// The change would exceed a [quota](crate::quotas).
    #[error("{0}")]
    LimitExceeded(String),
    /// The change does not apply to this type of entity.
    #[error("{0}")]
    InvalidInput(String),
}

impl IamRefusal {
    /// Returns AWS's error for a missing entity. `name` is the ARN for a policy or provider.
    pub fn not_found(kind: EntityKind, name: &str) -> IamRefusal {
        IamRefusal::NoSuchEntity(match kind {
            EntityKind::Policy => format!("Policy {name} does not exist or is not attachable."),
            EntityKind::Provider => format!("OpenIDConnect Provider not found for arn {name}"),
            _ => format!("The {} with name {name} cannot be found.", kind.resource_type()),
        })
    }

    /// Returns AWS's error for a missing inline policy of an entity of type `kind`.
    pub fn no_inline_policy(kind: EntityKind, name: &str) -> IamRefusal {
        IamRefusal::NoSuchEntity(format!("The {} policy with name {name} cannot be found.", kind.resource_type()))
    }

    /// Returns AWS's error for a missing access key.
    pub fn no_access_key(id: &str) -> IamRefusal {
        IamRefusal::NoSuchEntity(format!("The Access Key with id {id} cannot be found."))
    }

    /// Returns AWS's error for a missing version of a managed policy.
    pub fn no_version(arn: &str, version: u32) -> IamRefusal {
        IamRefusal::NoSuchEntity(format!("Policy {arn} version v{version} does not exist or is not attachable."))
    }

    pub(crate) fn name_in_use(kind: EntityKind, name: &str) -> IamRefusal {
        IamRefusal::EntityAlreadyExists(match kind {
            EntityKind::User => format!("User with name {name} already exists."),
            EntityKind::Group => format!("Group with name {name} already exists."),
            EntityKind::Role => format!("Role with name {name} already exists."),
            EntityKind::Policy => format!("A policy called {name} already exists. Duplicate names are not allowed."),
            EntityKind::Provider => format!("Provider with url https://{name} already exists."),
        })
    }
}
