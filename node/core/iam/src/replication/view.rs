//! Derives the entities and keys from the registers. The result depends on nothing else, so regions with equal
//! registers agree. It allows nothing that any of a register's concurrent values denies.

use super::{
    Registers,
    difference::settings,
    register::{OwnedKey, Register, Subject, Value},
};
use crate::{ADOPTED_TAG, Document, Entity, EntityKind, ManagedPolicy, PolicyVersion, quotas::VERSIONS_MAX, unique_id};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The name of the inline policy that denies everything to a user, group or role with a conflict.
pub const CONFLICT_POLICY: &str = "StatorReplicationConflict";
const CONFLICT_DOCUMENT: &str = concat!(
    r#"{"Version":"2012-10-17","Statement":[{"Sid":"StatorReplicationConflict","#,
    r#""Effect":"Deny","Action":"*","Resource":"*"}]}"#
);
/// The part of a name that is kept when the unique id is appended, so that the result is a valid name.
const NAME_PREFIX_CHARS: usize = 40;

/// The entities, without the users' keys, and the keys that exist according to the registers.
#[derive(Default)]
pub(super) struct View {
    pub entities: BTreeMap<Subject, Entity>,
    pub keys: BTreeMap<Subject, OwnedKey>,
}

impl View {
    pub fn of(registers: &Registers) -> View {
        let mut view = View::default();
        for (subject, register) in registers {
            view.entities.extend(resolve_entity(register).map(|entity| (subject.clone(), entity)));
            view.keys.extend(resolve_key(register).map(|key| (subject.clone(), key)));
        }
        let ids = |kind: EntityKind| -> BTreeSet<String> {
            let entities = view.entities.values().filter(|entity| entity.kind() == kind);
            entities.map(|entity| entity.meta().id.clone()).collect()
        };
        let (users, groups) = (ids(EntityKind::User), ids(EntityKind::Group));
        view.keys.retain(|_, owned| owned.user.as_ref().is_none_or(|user| users.contains(user)));
        for entity in view.entities.values_mut() {
            // The deleted group may have had `Deny` statements.
            if let Entity::User(user) = entity
                && !user.groups.is_subset(&groups)
            {
                Arc::make_mut(user).groups.retain(|group| groups.contains(group));
                deny_all(entity);
            }
        }
        view.separate_names();
        view
    }

    /// Appends the unique id to the names of all but one of the users or groups that have the same name. All of them
    /// are denied everything, because policies that name one of them would apply to the wrong one.
    fn separate_names(&mut self) {
        let mut names: BTreeMap<(EntityKind, String), Vec<Subject>> = BTreeMap::new();
        for (subject, entity) in &self.entities {
            names.entry((entity.kind(), entity.meta().name.to_ascii_lowercase())).or_default().push(subject.clone());
        }
        for subjects in names.values().filter(|subjects| subjects.len() > 1) {
            for (index, subject) in subjects.iter().enumerate() {
                let Some(entity) = self.entities.get_mut(subject) else { continue };
                deny_all(entity);
                if index == 0 {
                    continue;
                }
                let (kind, meta) = (entity.kind(), entity.meta_mut());
                let prefix: String = meta.name.chars().take(NAME_PREFIX_CHARS).collect();
                let mut name = format!("{prefix}-{}", meta.id);
                while names.contains_key(&(kind, name.to_ascii_lowercase())) {
                    name.push('_');
                }
                meta.arn = format!("{}{name}", meta.arn.strip_suffix(meta.name.as_str()).unwrap_or(&meta.arn));
                meta.name = name;
            }
        }
    }
}

fn resolve_key(register: &Register) -> Option<OwnedKey> {
    if register.has_tombstone() {
        return None;
    }
    let mut keys =
        register.0.values().filter_map(|value| if let Value::Key(owned) = value { Some(owned) } else { None });
    let mut result = keys.next()?.clone();
    for other in keys {
        result.key.disabled |= other.key.disabled || other.user != result.user;
    }
    Some(result)
}

fn resolve_entity(register: &Register) -> Option<Entity> {
    let deleted: BTreeSet<&String> = register.deleted_ids().collect();
    let (mut written, mut adopted): (Vec<&Entity>, Vec<&Entity>) = (Vec::new(), Vec::new());
    for value in register.0.values() {
        match value {
            Value::Entity(entity) if !deleted.contains(&entity.meta().id) => written.push(entity),
            Value::Adopted(entity) if !deleted.contains(&entity.meta().id) => adopted.push(entity),
            _ => {}
        }
    }
    // An edit of an adopted entity replaces the unedited ones. An unrelated role of the same name does not.
    let is_edit = |entity: &Entity| {
        entity.meta().tags.contains_key(ADOPTED_TAG) || adopted.iter().any(|other| other.meta().id == entity.meta().id)
    };
    let mut values = written.clone();
    if !written.iter().copied().any(is_edit) {
        values.extend(adopted.iter().copied());
    }
    let mut result = values.first().copied()?.clone();
    // The tombstone of another id may belong to an unrelated entity, or to this one under an id from another region.
    let has_tombstone = register.has_tombstone();
    if has_tombstone || (!written.is_empty() && values.iter().skip(1).any(|one| settings(one) != settings(&result))) {
        restrict(&mut result, &values, has_tombstone);
    }
    // Sessions are tied to the id, and one of the ids may belong to a role that was deleted and created again.
    let ids: BTreeSet<&String> = values.iter().map(|entity| &entity.meta().id).chain(deleted).collect();
    if ids.len() > 1 {
        let seed: String = ids.into_iter().map(String::as_str).collect();
        let id = unique_id(result.kind(), seed.as_bytes());
        result.meta_mut().id = id;
    }
    // The functions of every region must still find the role.
    if let Entity::Role(role) = &mut result {
        let others = written.iter().chain(&adopted).filter_map(|entity| entity.as_role());
        let aliases = others.flat_map(|other| &other.aliases);
        for arn in aliases.chain(adopted.iter().map(|entity| &entity.meta().arn)) {
            if *arn != role.meta.arn && !role.aliases.contains(arn) {
                Arc::make_mut(role).aliases.insert(arn.clone());
            }
        }
    }
    Some(result)
}

fn default_document(policy: &ManagedPolicy) -> Option<&Document> {
    policy.versions.get(&policy.default_version).map(|version| &version.document)
}

/// Restricts `entity` so that it allows nothing that one of the conflicting `values` denies.
fn restrict(entity: &mut Entity, values: &[&Entity], has_tombstone: bool) {
    match entity {
        Entity::Policy(policy) => {
            // Keep each region's document as a version, so that the operator can choose one.
            let policy = Arc::make_mut(policy);
            let others = || values.iter().filter_map(|value| value.as_policy());
            let kept = others().filter_map(|other| other.versions.get(&other.default_version).cloned());
            let denial =
                PolicyVersion { document: Document::new(CONFLICT_DOCUMENT), created_ms: policy.meta.created_ms };
            policy.last_version = others().map(|other| other.last_version).max().unwrap_or_default();
            policy.versions.clear();
            for version in kept.take(VERSIONS_MAX - 1).chain([denial]) {
                policy.last_version = policy.last_version.saturating_add(1);
                policy.versions.insert(policy.last_version, version);
            }
            policy.default_version = policy.last_version;
        }
        Entity::Provider(provider) => {
            let provider = Arc::make_mut(provider);
            for other in values.iter().filter_map(|value| value.as_provider()) {
                let is_trusted = !has_tombstone && other.thumbprints == provider.thumbprints;
                provider.client_ids.retain(|id| is_trusted && other.client_ids.contains(id));
            }
        }
        Entity::User(_) | Entity::Group(_) | Entity::Role(_) => deny_all(entity),
    }
}

fn deny_all(entity: &mut Entity) {
    if let Some(policies) = entity.policies_mut() {
        policies.inline.insert(CONFLICT_POLICY.to_owned(), Document::new(CONFLICT_DOCUMENT));
    }
}

/// Returns whether a conflict has disabled the entity, and no operator has resolved it.
pub(super) fn has_conflict(entity: &Entity, registers: &Registers) -> bool {
    match entity {
        Entity::Policy(policy) => default_document(policy).is_some_and(|known| known.text() == CONFLICT_DOCUMENT),
        Entity::Provider(provider) => {
            provider.client_ids.is_empty()
                && registers.get(&Subject::of_entity(entity)).is_some_and(|register| register.0.len() > 1)
        }
        _ => entity.policies().is_some_and(|policies| policies.inline.contains_key(CONFLICT_POLICY)),
    }
}
