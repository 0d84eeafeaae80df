//! The IAM section: the entities, and the indexes that are derived from them.

use crate::{
    ADOPTED_TAG, Entity, EntityKind, Group, ManagedPolicy, Provider, Role, User, UserKey, adoption::role_name, managed,
};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

/// An entity's type and its name in lower case.
type EntityKey = (EntityKind, String);

fn key(kind: EntityKind, name: &str) -> EntityKey {
    (kind, name.to_ascii_lowercase())
}

/// The way in which an entity refers to a group or a managed policy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Relation {
    /// A user is a member of the group with a given unique id.
    Member,
    /// A user, group or role has the policy with a given ARN attached.
    Attachment,
    /// A user or role has the policy with a given ARN as its permissions boundary.
    Boundary,
}

/// Returns the groups and managed policies to which an entity refers.
pub(crate) fn references(entity: &Entity) -> impl Iterator<Item = (Relation, &String)> {
    let groups = entity.as_user().into_iter().flat_map(|user| &user.groups);
    let attached = entity.policies().into_iter().flat_map(|policies| &policies.attached);
    let boundary = entity.policies().and_then(|policies| policies.boundary.as_ref());
    let groups = groups.map(|id| (Relation::Member, id));
    groups.chain(attached.map(|arn| (Relation::Attachment, arn))).chain(boundary.map(|arn| (Relation::Boundary, arn)))
}

/// All IAM entities. The maps are persistent, so a change copies only the entity that it modifies.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Iam {
    pub(crate) revision: u64,
    pub(crate) has_adopted_roles: bool,
    entities: RedBlackTreeMapSync<EntityKey, Entity>,
    // The remaining fields are derived from `entities`, by `insert` and `remove` alone.
    by_id: RedBlackTreeMapSync<String, Entity>,
    by_access_key: RedBlackTreeMapSync<String, Entity>,
    /// Each reference as its relation, its target and the referring entity.
    references: RedBlackTreeSetSync<(Relation, String, EntityKey)>,
    counts: [usize; 5],
    bytes: usize,
}

/// The encoding of [`Iam`].
#[derive(Serialize, Deserialize)]
struct Stored {
    revision: u64,
    has_adopted_roles: bool,
    entities: Vec<Entity>,
}

impl From<Iam> for Stored {
    fn from(iam: Iam) -> Stored {
        let entities = iam.entities().cloned().collect();
        Stored { revision: iam.revision, has_adopted_roles: iam.has_adopted_roles, entities }
    }
}

impl From<Stored> for Iam {
    fn from(Stored { revision, has_adopted_roles, entities }: Stored) -> Iam {
        let mut iam = Iam { revision, has_adopted_roles, ..Iam::default() };
        entities.into_iter().for_each(|entity| iam.insert(entity));
        iam
    }
}

stator_format::first_version!(1, Iam => "catalog's IAM entities");

impl Iam {
    /// Returns a number that changes with every change of the section.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns whether the roles of existing functions have been [adopted](crate::adoption). Until then, a role that
    /// does not exist acts as if it had been adopted.
    pub fn has_adopted_roles(&self) -> bool {
        self.has_adopted_roles
    }

    /// Returns all entities, ordered by type and name. AWS managed policies are not included.
    pub fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.entities.values()
    }

    /// Returns the entities of one type, ordered by name without regard to case.
    pub fn list(&self, kind: EntityKind) -> impl Iterator<Item = &Entity> {
        let entries = self.entities.range(key(kind, "")..);
        entries.take_while(move |((of, _), _)| *of == kind).map(|(_, entity)| entity)
    }

    /// Returns the number of entities of one type.
    pub fn count(&self, kind: EntityKind) -> usize {
        self.counts[kind as usize]
    }

    /// Returns the entity with this name, which is compared without regard to case.
    pub fn entity(&self, kind: EntityKind, name: &str) -> Option<&Entity> {
        self.entities.get(&key(kind, name))
    }

    /// Returns the entity with this unique id.
    pub fn entity_with_id(&self, id: &str) -> Option<&Entity> {
        self.by_id.get(id)
    }

    /// Returns the entity with exactly this ARN, which may be an AWS managed policy.
    pub fn entity_with_arn(&self, kind: EntityKind, arn: &str) -> Option<&Entity> {
        let (_, name) = if kind == EntityKind::Provider { arn.split_once('/') } else { arn.rsplit_once('/') }?;
        let entity = if managed::is_aws_managed(arn) { managed::get(arn) } else { self.entity(kind, name) };
        entity.filter(|entity| entity.kind() == kind && entity.meta().arn == arn)
    }

    /// Returns the user with this name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.entity(EntityKind::User, name)?.as_user()
    }

    /// Returns the group with this name.
    pub fn group(&self, name: &str) -> Option<&Group> {
        self.entity(EntityKind::Group, name)?.as_group()
    }

    /// Returns the role with this name.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.entity(EntityKind::Role, name)?.as_role()
    }

    /// Returns the role that has exactly this ARN, or has it among its [`Role::aliases`].
    pub fn role_with_arn(&self, arn: &str) -> Option<&Role> {
        self.role(role_name(arn)).filter(|role| role.meta.arn == arn || role.aliases.contains(arn))
    }

    /// Returns the value of `aws:ResourceTag/<key>` for a role, which may be one that is not adopted yet.
    pub fn role_tag(&self, arn: &str, key: &str) -> Option<&str> {
        match self.role_with_arn(arn) {
            Some(role) => role.meta.tag(key),
            None => (!self.has_adopted_roles && key == ADOPTED_TAG).then_some("true"),
        }
    }

    /// Returns the customer managed or AWS managed policy with this ARN.
    pub fn policy(&self, arn: &str) -> Option<&ManagedPolicy> {
        self.entity_with_arn(EntityKind::Policy, arn)?.as_policy()
    }

    /// Returns the provider with exactly this URL, which may be given without `https://`.
    pub fn provider(&self, url: &str) -> Option<&Provider> {
        let name = url.strip_prefix("https://").unwrap_or(url);
        self.entity(EntityKind::Provider, name)?.as_provider().filter(|provider| provider.meta.name == name)
    }

    /// Returns a user's access key, whether it is active or not.
    pub fn access_key(&self, id: &str) -> Option<&UserKey> {
        self.user_with_key(id)?.key(id)
    }

    /// Returns the user that has this access key.
    pub fn user_with_key(&self, id: &str) -> Option<&User> {
        self.by_access_key.get(id)?.as_user()
    }

    /// Returns a user's groups, in no particular order.
    pub fn groups_of<'a>(&'a self, user: &'a User) -> impl Iterator<Item = &'a Entity> {
        user.groups.iter().filter_map(|id| self.entity_with_id(id))
    }

    /// Returns the entities that refer to `target`, ordered by type and name. See [`Relation`] for `target`.
    pub fn referrers<'a>(&'a self, relation: Relation, target: &'a str) -> impl Iterator<Item = &'a Entity> {
        let entries = self.references.range((relation, target.to_owned(), key(EntityKind::User, ""))..);
        let entries = entries.take_while(move |(of, to, _)| *of == relation && to == target);
        entries.filter_map(|(_, _, referrer)| self.entities.get(referrer))
    }

    /// Returns the total size of all documents and tags in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Stores an entity without any check. Replaces the entities that have the same unique id or name.
    pub(crate) fn insert(&mut self, entity: Entity) {
        let (kind, meta) = (entity.kind(), entity.meta());
        self.remove(&meta.id);
        if let Some(id) = self.entity(kind, &meta.name).map(|known| known.meta().id.clone()) {
            self.remove(&id);
        }
        let entity_key = key(kind, &meta.name);
        for (relation, target) in references(&entity) {
            self.references.insert_mut((relation, target.clone(), entity_key.clone()));
        }
        for access_key in entity.keys() {
            self.by_access_key.insert_mut(access_key.id.clone(), entity.clone());
        }
        self.counts[kind as usize] += 1;
        self.bytes += entity.bytes();
        self.by_id.insert_mut(meta.id.clone(), entity.clone());
        self.entities.insert_mut(entity_key, entity);
    }

    /// Removes the entity with this unique id, if there is one, without any check.
    pub(crate) fn remove(&mut self, id: &str) {
        let Some(entity) = self.by_id.get(id).cloned() else { return };
        let entity_key = key(entity.kind(), &entity.meta().name);
        for (relation, target) in references(&entity) {
            self.references.remove_mut(&(relation, target.clone(), entity_key.clone()));
        }
        for access_key in entity.keys() {
            self.by_access_key.remove_mut(&access_key.id);
        }
        self.counts[entity.kind() as usize] -= 1;
        self.bytes -= entity.bytes();
        self.by_id.remove_mut(id);
        self.entities.remove_mut(&entity_key);
    }
}
