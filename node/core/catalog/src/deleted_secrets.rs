//! Notices when a change deletes or replaces a secret, so that nodes can erase it from their files
//! (`docs/design/encryption.md`).

use crate::{Catalog, Outcome, Secret, section::Payload};
use bytes::Bytes;
use serde::Serialize;
use std::collections::BTreeSet;

/// The secrets in a service's state. See [`Section::SECRETS`](crate::section::Section::SECRETS).
#[derive(Default)]
pub struct Secrets(BTreeSet<Vec<u8>>);

impl Secrets {
    /// Adds a value that the state contains.
    pub fn add(&mut self, secret: &impl Serialize) {
        self.0.extend(postcard::to_extend(secret, Vec::new()));
    }

    fn of(state: Option<&Payload>) -> Secrets {
        let mut secrets = Secrets::default();
        state.into_iter().for_each(|state| (state.section.add_secrets)(state, &mut secrets));
        secrets
    }
}

/// Returns the revision of the last change that deleted or replaced a secret, or 0.
pub fn last_secret_deletion(catalog: &Catalog) -> u64 {
    catalog.last_secret_deletion
}

/// The parts of a catalog that have secrets, before a change. They share their memory with the catalog.
pub(crate) struct SecretHolders {
    access_keys_count: usize,
    cluster_id: Option<u128>,
    previous_authority: Option<Secret<Bytes>>,
    sections: Vec<(u8, Payload)>,
}

fn previous_authority(catalog: &Catalog) -> Option<Secret<Bytes>> {
    catalog.ca.previous.as_ref().map(|previous| previous.authority.clone())
}

impl SecretHolders {
    pub fn of(catalog: &Catalog) -> SecretHolders {
        let sections = catalog.sections.iter().filter(|(_, state)| state.section.has_secrets);
        SecretHolders {
            access_keys_count: catalog.access_keys.iter().len(),
            cluster_id: catalog.identity().map(|identity| identity.cluster_id),
            previous_authority: previous_authority(catalog),
            sections: sections.map(|(number, state)| (*number, state.clone())).collect(),
        }
    }

    /// Records a deletion if `catalog`, after the change, lacks one of the secrets.
    pub fn record_deletions(self, catalog: &mut Catalog) {
        let mut has_deleted = catalog.access_keys.iter().len() < self.access_keys_count
            || self.cluster_id.is_some_and(|id| catalog.identity().is_some_and(|now| now.cluster_id != id))
            || (self.previous_authority.is_some() && self.previous_authority != previous_authority(catalog));
        for (number, before) in &self.sections {
            let after = catalog.sections.get(number);
            if after.is_some_and(|after| after.is_shared_with(before)) {
                continue;
            }
            let (mut deleted, kept) = (Secrets::of(Some(before)), Secrets::of(after));
            deleted.0.retain(|secret| !kept.0.contains(secret));
            if !deleted.0.is_empty() {
                has_deleted = true;
                forget_outcomes_with(catalog, *number, &deleted);
            }
        }
        if has_deleted {
            catalog.last_secret_deletion = catalog.revision;
        }
    }
}

/// Removes the results that contain a deleted secret, such as a function with its variables. A retry of such a change
/// still has no second effect.
fn forget_outcomes_with(catalog: &mut Catalog, section: u8, deleted: &Secrets) {
    for (_, outcome) in &mut catalog.recent_outcomes {
        if matches!(outcome, Outcome::Section(result) if result.section.number == section)
            && let Ok(encoded) = postcard::to_extend(&*outcome, Vec::new())
            && deleted.0.iter().any(|secret| encoded.windows(secret.len().max(1)).any(|part| part == secret))
        {
            *outcome = Outcome::Done;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Change,
        testing::{cluster, done},
    };

    #[test]
    fn deleting_an_access_key_is_recorded_but_disabling_it_is_not() {
        let (mut catalog, id) = (cluster(1), || "AKIA".to_owned());
        let secret = Secret("secret".into());
        done(&mut catalog, Change::CreateAccessKey { id: id(), secret, description: String::new(), is_root: false });
        done(&mut catalog, Change::SetAccessKeyDisabled { id: id(), disabled: true });
        assert_eq!(last_secret_deletion(&catalog), 0);
        done(&mut catalog, Change::DeleteAccessKey { id: id() });
        let stored = Catalog::decode(&catalog.encode()).expect("the catalog decodes");
        assert_eq!(last_secret_deletion(&stored), catalog.revision());
    }
}
