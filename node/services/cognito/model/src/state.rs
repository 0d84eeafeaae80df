//! User pools with their clients, groups and keys, as a section of the catalog. Users can be millions, so they are
//! items of a system table: see `docs/design/user-pools.md`.
//!
//! All times are in milliseconds since the Unix epoch.

mod change;
mod client;
mod pool;
#[cfg(test)]
mod tests;

pub use change::{PoolChange, PoolRefusal, PoolUpdate};
pub use client::{AppClient, ClientSettings, Validity};
pub use pool::{
    AttributeSchema, EmailTemplate, Group, GroupSettings, PasswordPolicy, PoolKeys, PoolSettings, ResourceServer,
    SignInNames, SigningKey, Triggers, UserPool,
};

use serde::{Deserialize, Serialize};
use stator_aws::arn::Owner;
use stator_catalog::SystemTable;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The table of users and their aliases. The hash key is the pool's id.
pub const USERS: SystemTable = SystemTable::declare("stator:users", true, true);
/// The table of sessions and used challenges. The hash key is the pool's id.
pub const SESSIONS: SystemTable = SystemTable::declare("stator:user-sessions", true, true);

/// Enables this process to decode the user pools in the catalog.
pub fn register() {
    stator_catalog::section::register::<UserPools>();
}

stator_format::first_version!(1, UserPools => "catalog's user pools");

/// Returns the ARN of a user pool.
pub fn pool_arn(owner: &Owner, pool_id: &str) -> String {
    owner.arn("cognito-idp", format_args!("userpool/{pool_id}"))
}

/// All user pools.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct UserPools {
    by_id: BTreeMap<String, Arc<UserPool>>,
    /// The ids of the deleted pools whose items are still being deleted.
    pub deleted: BTreeSet<String>,
}

impl UserPools {
    /// Returns the pool with this id.
    pub fn get(&self, id: &str) -> Option<&Arc<UserPool>> {
        self.by_id.get(id)
    }

    /// Returns all pools, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<UserPool>> {
        self.by_id.values()
    }

    /// Returns the app client with this id, and its pool.
    pub fn client(&self, id: &str) -> Option<(&Arc<UserPool>, &Arc<AppClient>)> {
        self.iter().find_map(|pool| Some((pool, pool.clients.get(id)?)))
    }

    /// Returns the pool with this domain prefix.
    pub fn with_domain(&self, domain: &str) -> Option<&Arc<UserPool>> {
        self.iter().find(|pool| pool.domain.as_deref() == Some(domain))
    }
}
