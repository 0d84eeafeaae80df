//! Version vectors, and the register that keeps all concurrent values of an entity or key.

use crate::{Entity, EntityKind, UserKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// An estimate of the size of a value apart from its documents and tags.
const VALUE_BYTES: usize = 512;

/// A writer's id and the number of one of its writes.
pub(super) type WriteId = (u64, u64);

/// The number of the last write of each writer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct VersionVector(BTreeMap<u64, u64>);

impl VersionVector {
    /// Returns whether this version has every write of `other`.
    pub fn includes(&self, other: &VersionVector) -> bool {
        other.0.iter().all(|(writer, number)| self.has((*writer, *number)))
    }

    fn has(&self, (writer, number): WriteId) -> bool {
        self.0.get(&writer).is_some_and(|last| number <= *last)
    }

    pub(super) fn increment(&mut self, writer: u64) -> WriteId {
        let last = self.0.entry(writer).or_default();
        *last = last.saturating_add(1);
        (writer, *last)
    }

    pub(super) fn merge(&mut self, other: &VersionVector) {
        for (writer, number) in &other.0 {
            let last = self.0.entry(*writer).or_default();
            *last = (*last).max(*number);
        }
    }
}

/// The entity or key to which a [`Register`] belongs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Subject {
    /// A user or group by unique id, because it can be renamed, and keys and members refer to the id.
    Id(String),
    /// A role, policy or provider by its name in lower case, because references to it are ARNs.
    Name(EntityKind, String),
    /// An access key by its id and a hash of its secret, because operators may choose the same id for different keys.
    Key(String, u64),
}

impl Subject {
    pub(super) fn of_entity(entity: &Entity) -> Subject {
        match entity.kind() {
            EntityKind::User | EntityKind::Group => Subject::Id(entity.meta().id.clone()),
            kind => Subject::Name(kind, entity.meta().name.to_ascii_lowercase()),
        }
    }

    pub(super) fn of_key(key: &UserKey) -> Subject {
        let digest = Sha256::digest(key.secret.0.as_bytes());
        Subject::Key(key.id.clone(), digest.iter().take(8).fold(0, |hash, byte| (hash << 8) | u64::from(*byte)))
    }
}

/// An access key with its owner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct OwnedKey {
    pub key: UserKey,
    /// The unique id of the user, or `None` for a root key.
    pub user: Option<String>,
    /// The name of the region that recorded the key.
    pub region: String,
}

/// The result of a write. Users are stored without their keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Value {
    /// A tombstone, with the unique ids that the deleted entity had. A key has none.
    Deleted(BTreeSet<String>),
    Entity(Entity),
    /// A user or role as adoption created it. It expresses no decision of an operator, so an edit replaces it.
    Adopted(Entity),
    Key(OwnedKey),
}

/// The values of one [`Subject`] that no later write has replaced.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Register(pub(super) BTreeMap<WriteId, Value>);

impl Register {
    /// Merges another region's register. A value that a region has seen and no longer holds was replaced there.
    pub(super) fn merge(&mut self, own_version: &VersionVector, theirs: &Register, their_version: &VersionVector) {
        self.0.retain(|write, _| theirs.0.contains_key(write) || !their_version.has(*write));
        let unseen = theirs.0.iter().filter(|(write, _)| !own_version.has(**write));
        self.0.extend(unseen.map(|(write, value)| (*write, value.clone())));
    }

    pub(super) fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.0.values().filter_map(|value| match value {
            Value::Entity(entity) | Value::Adopted(entity) => Some(entity),
            Value::Deleted(_) | Value::Key(_) => None,
        })
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &UserKey> {
        self.0.values().filter_map(|value| if let Value::Key(owned) = value { Some(&owned.key) } else { None })
    }

    pub(super) fn has_tombstone(&self) -> bool {
        self.0.values().any(|value| matches!(value, Value::Deleted(_)))
    }

    pub(super) fn deleted_ids(&self) -> impl Iterator<Item = &String> {
        self.0.values().filter_map(|value| if let Value::Deleted(ids) = value { Some(ids) } else { None }).flatten()
    }

    pub(super) fn is_newer_than(&self, version: &VersionVector) -> bool {
        self.0.keys().any(|write| !version.has(*write))
    }

    pub(super) fn is_valid(&self, subject: &Subject, version: &VersionVector) -> bool {
        !self.is_newer_than(version)
            && self.0.values().all(|value| match value {
                Value::Deleted(_) => true,
                Value::Entity(entity) | Value::Adopted(entity) => {
                    entity.keys().is_empty() && Subject::of_entity(entity) == *subject
                }
                Value::Key(owned) => Subject::of_key(&owned.key) == *subject,
            })
    }

    pub(super) fn bytes(&self) -> usize {
        let bytes = |value: &Value| match value {
            Value::Entity(entity) | Value::Adopted(entity) => VALUE_BYTES + entity.bytes(),
            Value::Deleted(_) | Value::Key(_) => VALUE_BYTES,
        };
        self.0.values().map(bytes).sum()
    }
}
