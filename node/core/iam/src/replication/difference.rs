//! Compares the concurrent values of an entity.

use super::{CONFLICT_POLICY, Replication, Subject, view::has_conflict};
use crate::{Document, Entity, EntityKind, Iam};
use stator_catalog::Catalog;
use std::collections::BTreeSet;

/// Returns a document's text without the white space between its JSON tokens.
fn compact(document: &Document) -> String {
    let (mut text, mut is_in_string, mut is_escaped) = (String::new(), false, false);
    for character in document.text().chars() {
        if is_in_string || !character.is_ascii_whitespace() {
            text.push(character);
        }
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
    }
    text
}

/// Describes each setting of an entity that can affect a decision. Values with equal settings are equivalent.
pub(super) fn settings(entity: &Entity) -> BTreeSet<String> {
    let mut settings = BTreeSet::from([format!("ARN {}", entity.meta().arn)]);
    settings.extend(entity.meta().tags.iter().map(|(key, value)| format!("tag {key:?}={value:?}")));
    if let Some(policies) = entity.policies() {
        settings.extend(policies.inline.iter().map(|(name, text)| format!("inline policy {name} {}", compact(text))));
        settings.extend(policies.attached.iter().map(|arn| format!("attached policy {arn}")));
        settings.extend(policies.boundary.iter().map(|arn| format!("permissions boundary {arn}")));
    }
    match entity {
        Entity::User(user) => settings.extend(user.groups.iter().map(|id| format!("group with id {id}"))),
        Entity::Group(_) => {}
        Entity::Role(role) => {
            settings.insert(format!("trust policy {}", compact(&role.trust)));
            settings.insert(format!("maximum session duration {}", role.session_seconds_max));
        }
        Entity::Policy(policy) => {
            let version = policy.versions.get(&policy.default_version);
            settings.extend(version.map(|version| format!("document {}", compact(&version.document))));
        }
        Entity::Provider(provider) => {
            settings.extend(provider.client_ids.iter().map(|id| format!("audience {id:?}")));
            settings.extend(provider.thumbprints.iter().map(|thumbprint| format!("thumbprint {thumbprint}")));
        }
    }
    settings
}

/// Returns a log line for each conflicting value of a user, group, role or provider, because no API shows these values.
pub fn differences(catalog: &Catalog) -> Vec<String> {
    let registers = &catalog.section::<Replication>().registers;
    let conflict_policy = format!("inline policy {CONFLICT_POLICY} ");
    let list = |one: &BTreeSet<String>, other: &BTreeSet<String>| {
        let only: Vec<String> = one.difference(other).filter(|it| !it.starts_with(&conflict_policy)).cloned().collect();
        only.join("; ")
    };
    let mut lines = Vec::new();
    for entity in catalog.section::<Iam>().entities() {
        if entity.kind() == EntityKind::Policy || !has_conflict(entity, registers) {
            continue;
        }
        let Some(register) = registers.get(&Subject::of_entity(entity)) else { continue };
        let (kind, name, stored) = (entity.kind().resource_type(), &entity.meta().name, settings(entity));
        for other in register.entities().map(settings) {
            let (added, removed) = (list(&other, &stored), list(&stored, &other));
            if !added.is_empty() || !removed.is_empty() {
                lines.push(format!("a conflicting version of {kind} {name} has [{added}] and lacks [{removed}]"));
            }
        }
    }
    lines
}
