//! The user pools in a snapshot. A restore keeps their ids and secrets, without which their users' rows are useless.

use serde::{Deserialize, Serialize};
use stator_catalog::{Catalog, section::Step};
use stator_cognito_model::state::{PoolChange, UserPool, UserPools};
use std::sync::Arc;

/// The user pools of a cluster, with their clients and groups.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PoolResources {
    pools: Vec<Arc<UserPool>>,
    /// The pools that were left out, because the archive has no key.
    pub omitted: Vec<String>,
}

impl PoolResources {
    pub(crate) fn capture(catalog: &Catalog) -> PoolResources {
        PoolResources { pools: catalog.section::<UserPools>().iter().cloned().collect(), omitted: Vec::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == PoolResources::default()
    }

    pub(crate) fn remove_secrets(&mut self) {
        self.omitted.extend(self.pools.drain(..).map(|pool| format!("user pool {}", pool.id)));
    }

    /// Returns the pools that the catalog lacks. No client's pool has the id of one, because ids are random. A pool
    /// that is being deleted is left out, because that would delete some of its restored users.
    pub(crate) fn missing<'a>(&'a self, catalog: &Catalog) -> Vec<&'a Arc<UserPool>> {
        let existing = catalog.section::<UserPools>();
        self.pools
            .iter()
            .filter(|pool| existing.get(&pool.id).is_none() && !existing.deleted.contains(&pool.id))
            .collect()
    }

    pub(crate) fn steps(&self, catalog: &Catalog) -> Vec<Step> {
        let step = |pool: &Arc<UserPool>| Step {
            resource: format!("user pool {}", pool.id),
            change: Some(PoolChange::Create(Arc::new(pool.for_new_cluster())).into()),
        };
        self.missing(catalog).into_iter().map(step).collect()
    }

    pub(crate) fn summary(&self, catalog: &Catalog) -> Option<String> {
        let ids = self.pools.iter().map(|pool| pool.id.as_str());
        let ids = Vec::from_iter(ids.filter(|id| catalog.section::<UserPools>().get(id).is_some())).join(", ");
        (!ids.is_empty()).then(|| {
            format!("the restored user pools have their old ids and new keys, and all users are signed out: {ids}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::testing;

    #[test]
    fn pool_is_not_restored_again_until_its_deletion_has_finished() {
        let pool = Arc::new(UserPool { id: "r_1".to_owned(), ..UserPool::default() });
        let (backup, id) = (PoolResources { pools: vec![pool.clone()], omitted: Vec::new() }, pool.id.clone());
        let mut catalog = testing::cluster(1);
        let changes = [PoolChange::Create(pool), PoolChange::Delete(id.clone()), PoolChange::FinishDeletion(id)];
        let missing = changes.map(|change| {
            testing::step_at(&mut catalog, change, 1_000).expect("the change is accepted");
            backup.missing(&catalog).len()
        });
        assert_eq!(missing, [0, 0, 1]);
    }
}
