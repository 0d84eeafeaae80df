//! Creates, copies, disables and deletes access keys.

use crate::{ACCESS_KEYS_MAX, AccessKey, CatalogRefusal, Outcome, RegionRefusal, cluster::AccessKeys};
use std::sync::Arc;

impl AccessKeys {
    pub(super) fn create(&mut self, key: AccessKey) -> Result<Outcome, CatalogRefusal> {
        match self.0.get(&key.id) {
            // Creating a key again with the same id and secret is not an error. This happens on a retry after a lost
            // reply, and for a root key that is set in the environment.
            Some(known) if known.secret == key.secret => return Ok(Outcome::Unchanged),
            Some(_) => return Err(CatalogRefusal::AccessKeyExists(key.id)),
            None if self.0.len() >= ACCESS_KEYS_MAX => {
                return Err(CatalogRefusal::AccessKeysMax { max: ACCESS_KEYS_MAX });
            }
            None => {}
        }
        Arc::make_mut(&mut self.0).insert(key.id.clone(), key);
        Ok(Outcome::Done)
    }

    /// Adds the access keys of another region, except those whose ids already exist here. Disabled keys stay disabled.
    pub(super) fn copy(&mut self, mut keys: Vec<AccessKey>) -> Result<Outcome, RegionRefusal> {
        keys.retain(|key| !self.0.contains_key(&key.id));
        if self.0.len() + keys.len() > ACCESS_KEYS_MAX {
            return Err(RegionRefusal::AccessKeysMax { max: ACCESS_KEYS_MAX });
        }
        let changed = !keys.is_empty();
        Arc::make_mut(&mut self.0).extend(keys.into_iter().map(|key| (key.id.clone(), key)));
        Ok(super::done_if(changed))
    }

    pub(super) fn set_disabled(&mut self, id: String, disabled: bool) -> Result<Outcome, CatalogRefusal> {
        let Some(key) = Arc::make_mut(&mut self.0).get_mut(&id) else {
            return Err(CatalogRefusal::NoSuchAccessKey(id));
        };
        let changed = std::mem::replace(&mut key.disabled, disabled) != disabled;
        Ok(super::done_if(changed))
    }

    pub(super) fn delete(&mut self, id: String) -> Result<Outcome, CatalogRefusal> {
        match Arc::make_mut(&mut self.0).remove(&id) {
            Some(_) => Ok(Outcome::Done),
            None => Err(CatalogRefusal::NoSuchAccessKey(id)),
        }
    }
}
