//! Records this cluster's changes in the registers, and updates its entities and keys from them.

use super::{
    Replication,
    register::{OwnedKey, Register, Subject, Value},
    view::{View, has_conflict},
};
use crate::{ADOPTED_TAG, Entity, EntityKind, Iam, UserKey, adoption, managed, unique_id};
use stator_catalog::{AccessKey, Catalog, CatalogRefusal, Change, RegionChange, Stamp, section::take_access_key};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Appended to the description of another region's key, followed by that region's name.
const ORIGIN_MARKER: &str = ", copied from ";
/// Maximum number of entities that a warning names.
const NAMES_MAX: usize = 5;
/// `stator regions add` prints the warnings that contain this text.
const PAGE: &str = "docs/services/iam.md#linked-regions";

/// Returns the root keys and the users' keys.
fn local_keys(catalog: &Catalog) -> BTreeMap<Subject, OwnedKey> {
    let region = catalog.identity().map_or("", |identity| identity.region.as_str());
    let roots = catalog.access_keys().iter().filter(|key| key.is_root).map(|key| {
        let AccessKey { id, secret, created_ms, disabled, description, .. } = key.clone();
        (UserKey { id, secret, created_ms, disabled, description }, None)
    });
    let users = catalog.section::<Iam>().list(EntityKind::User);
    let others = users.flat_map(|user| user.keys().iter().map(move |key| (key.clone(), Some(user.meta().id.clone()))));
    let keys = roots.chain(others);
    keys.map(|(key, user)| (Subject::of_key(&key), OwnedKey { key, user, region: region.to_owned() })).collect()
}

fn with_keys(entity: &Entity, keys: Vec<UserKey>) -> Entity {
    let mut entity = entity.clone();
    if let Entity::User(user) = &mut entity
        && user.keys != keys
    {
        Arc::make_mut(user).keys = keys;
    }
    entity
}

/// Returns whether a user or role is still as adoption created it.
fn is_as_adopted(entity: &Entity) -> bool {
    let meta = entity.meta();
    let has_adopted_parts = match entity {
        Entity::User(user) => {
            user.groups.is_empty()
                && meta.tags.is_empty()
                && meta.path == "/"
                && meta.id == unique_id(EntityKind::User, meta.name.as_bytes())
        }
        Entity::Role(role) => meta.tags.keys().eq([ADOPTED_TAG]) && role.trust.text() == adoption::LAMBDA_TRUST,
        _ => false,
    };
    has_adopted_parts && entity.policies() == Some(&adoption::unrestricted())
}

/// Writes every entity and key that differs from its register, as one write of `writer`.
pub(super) fn record(state: &mut Replication, catalog: &Catalog, writer: u64) {
    let View { mut entities, mut keys } = View::of(&state.registers);
    let mut values = Vec::new();
    for entity in catalog.section::<Iam>().entities() {
        let (subject, entity) = (Subject::of_entity(entity), with_keys(entity, Vec::new()));
        if entities.remove(&subject).as_ref() != Some(&entity) {
            let is_adopted = !state.registers.contains_key(&subject) && is_as_adopted(&entity);
            values.push((subject, if is_adopted { Value::Adopted(entity) } else { Value::Entity(entity) }));
        }
    }
    for (subject, own) in local_keys(catalog) {
        match keys.remove(&subject) {
            Some(known) if known.key.disabled == own.key.disabled && known.user == own.user => {}
            _ => values.push((subject, Value::Key(own))),
        }
    }
    for (subject, entity) in entities {
        let mut ids = BTreeSet::from([entity.meta().id.clone()]);
        if let Some(register) = state.registers.get(&subject) {
            ids.extend(register.entities().map(|other| other.meta().id.clone()));
            ids.extend(register.deleted_ids().cloned());
        }
        values.push((subject, Value::Deleted(ids)));
    }
    values.extend(keys.into_keys().map(|subject| (subject, Value::Deleted(BTreeSet::new()))));
    values.retain(|(subject, _)| !state.exempt.contains(subject));
    if !values.is_empty() {
        let write = state.version.increment(writer);
        for (subject, value) in values {
            state.registers.insert(subject, Arc::new(Register([(write, value)].into())));
        }
    }
}

fn is_active_root(owned: &OwnedKey) -> bool {
    owned.user.is_none() && !owned.key.disabled
}

/// Returns the keys that this cluster must have, by id, and updates the exemptions.
fn select_keys(
    state: &mut Replication,
    catalog: &Catalog,
    replicated: BTreeMap<Subject, OwnedKey>,
) -> BTreeMap<String, OwnedKey> {
    let (present, was_exempt) = (local_keys(catalog), std::mem::take(&mut state.exempt));
    let mut selected = BTreeMap::new();
    // This cluster's operator may not know the secret of another region's root key.
    let own_roots =
        || present.iter().filter(|(_, own)| is_active_root(own) && !own.key.description.contains(ORIGIN_MARKER));
    if !own_roots().any(|(subject, _)| replicated.get(subject).is_some_and(is_active_root))
        && let Some((subject, own)) = own_roots().next()
    {
        state.exempt.insert(subject.clone());
        selected.insert(own.key.id.clone(), own.clone());
    }
    // Present keys come first, so that they keep their ids.
    let (known, new): (Vec<_>, Vec<_>) = replicated.into_iter().partition(|(subject, _)| present.contains_key(subject));
    for (subject, mut owned) in known.into_iter().chain(new) {
        let own = present.get(&subject);
        if selected.contains_key(&owned.key.id) || (own.is_none() && was_exempt.contains(&subject)) {
            state.exempt.insert(subject);
            continue;
        }
        match own {
            Some(own) => owned.key = UserKey { disabled: owned.key.disabled, ..own.key.clone() },
            None if owned.key.description.contains(ORIGIN_MARKER) => {}
            None if owned.key.description.is_empty() => {
                owned.key.description = format!("no description{ORIGIN_MARKER}{}", owned.region);
            }
            None => owned.key.description = format!("{}{ORIGIN_MARKER}{}", owned.key.description, owned.region),
        }
        selected.insert(owned.key.id.clone(), owned);
    }
    selected
}

/// Makes the entities and keys match the registers, regardless of IAM's quotas. Returns whether any of them changed.
/// All keys of the catalog other than root keys must have been adopted.
pub(super) fn update(state: &mut Replication, catalog: &mut Catalog, at: &Stamp) -> Result<bool, CatalogRefusal> {
    let View { entities, keys } = View::of(&state.registers);
    let (mut roots, mut user_keys) = (Vec::new(), BTreeMap::<String, Vec<UserKey>>::new());
    for OwnedKey { key, user, .. } in select_keys(state, catalog, keys).into_values() {
        if let Some(user) = user {
            user_keys.entry(user).or_default().push(key);
        } else {
            let UserKey { id, secret, created_ms, disabled, description } = key;
            roots.push(AccessKey { id, secret, created_ms, disabled, description, is_root: true });
        }
    }
    let iam = catalog.section::<Iam>();
    let mut outdated: BTreeSet<String> = iam.entities().map(|entity| entity.meta().id.clone()).collect();
    let mut changed = Vec::new();
    for entity in entities.values() {
        let mut keys = user_keys.remove(&entity.meta().id).unwrap_or_default();
        keys.sort_by_key(|key| key.created_ms);
        let entity = with_keys(entity, keys);
        if iam.entity_with_id(&entity.meta().id) == Some(&entity) {
            outdated.remove(&entity.meta().id);
        } else {
            changed.push(entity);
        }
    }
    let has_same_roots = catalog.access_keys().iter().eq(&roots);
    if has_same_roots && outdated.is_empty() && changed.is_empty() {
        return Ok(false);
    }
    // Remove first, because a name or key may move from one entity to another.
    let iam = catalog.section_mut::<Iam>();
    outdated.iter().for_each(|id| iam.remove(id));
    changed.into_iter().for_each(|entity| iam.insert(entity));
    if !has_same_roots {
        let ids: Vec<String> = catalog.access_keys().iter().map(|key| key.id.clone()).collect();
        for id in &ids {
            take_access_key(catalog, id);
        }
        catalog.step(Change::Region(Box::new(RegionChange::CopyAccessKeys(roots))), at)?;
    }
    Ok(true)
}

/// Returns the ids of the exempt keys that this cluster has with the same secret, or else with another secret.
fn exempt_key_ids(catalog: &Catalog, has_same_secret: bool) -> Vec<String> {
    let exempt = &catalog.section::<Replication>().exempt;
    if exempt.is_empty() {
        return Vec::new();
    }
    let is_exempt = |subject: &Subject, id: &String| {
        let same_id = Subject::Key(id.clone(), 0)..=Subject::Key(id.clone(), u64::MAX);
        exempt.range(same_id).any(|other| (other == subject) == has_same_secret)
    };
    let keys = local_keys(catalog).into_iter().filter(|(subject, own)| is_exempt(subject, &own.key.id));
    keys.map(|(_, own)| own.key.id).collect()
}

/// Returns the ids of the access keys that another region has with a different secret. Each region keeps its own.
pub fn conflicting_key_ids(catalog: &Catalog) -> Vec<String> {
    exempt_key_ids(catalog, false)
}

/// Returns the linked regions that are no peers, but recorded a key that is active here.
fn indirect_regions(catalog: &Catalog) -> Vec<&str> {
    let mut origins = BTreeSet::new();
    for register in catalog.section::<Replication>().registers.values().filter(|register| !register.has_tombstone()) {
        for value in register.0.values() {
            if let Value::Key(owned) = value
                && !owned.key.disabled
            {
                origins.insert(owned.region.as_str());
            }
        }
    }
    for peer in Replication::peers(catalog) {
        origins.remove(peer.name.as_str());
    }
    catalog.regions().linked().map(|region| region.name.as_str()).filter(|name| origins.contains(name)).collect()
}

/// Returns a `problem: advice` line for each kind of conflict that an operator must resolve.
pub fn warnings(catalog: &Catalog) -> Vec<String> {
    let (iam, registers) = (catalog.section::<Iam>(), &catalog.section::<Replication>().registers);
    if registers.is_empty() {
        return Vec::new();
    }
    let lacks_policy = |entity: &Entity| {
        let mut arns = entity.policies().into_iter().flat_map(|own| own.attached.iter().chain(&own.boundary));
        arns.any(|arn| !managed::is_aws_managed(arn) && iam.policy(arn).is_none())
    };
    let denied = iam.entities().filter(|entity| has_conflict(entity, registers) || lacks_policy(entity));
    let denied: Vec<String> =
        denied.map(|entity| format!("{} {}", entity.kind().resource_type(), entity.meta().name)).collect();
    let mut warnings = Vec::new();
    if !denied.is_empty() {
        let names = denied[..denied.len().min(NAMES_MAX)].join(", ");
        let more = if denied.len() > NAMES_MAX { " and others" } else { "" };
        warnings.push(format!(
            "conflicting IAM changes in different regions deny all access through {names}{more}: to resolve them, see \
             {PAGE}"
        ));
    }
    warnings.extend(exempt_key_ids(catalog, true).into_iter().map(|id| {
        format!(
            "access key {id} was revoked in another region, but is still valid here as this cluster's last root key: \
             to revoke it, run `stator keys delete {id}` here"
        )
    }));
    warnings.extend(indirect_regions(catalog).into_iter().map(|name| {
        format!(
            "access keys from region {name} are valid here, but its revocations arrive only through other regions, if \
             at all: link the two with `stator regions add --with-keys`"
        )
    }));
    warnings
}
