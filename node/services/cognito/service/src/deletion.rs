//! Deletes the items of deleted pools. No request can reach them any more.

use futures::future::try_join_all;
use stator_catalog::{Catalog, SystemTable};
use stator_cluster::{
    Consistency, Node,
    system_tables::{SystemItems, text},
};
use stator_cognito_model::state::{PoolChange, SESSIONS, USERS, UserPools};
use stator_jobs::{Job, change_catalog};
use std::{sync::Arc, time::Duration};

const PAGE_ITEMS: u64 = 16;
/// The time before the second pass, which deletes what requests in progress have written behind the first.
const SECOND_PASS_DELAY: Duration = Duration::from_secs(60);

type Error = Box<dyn std::error::Error + Send + Sync>;

pub(crate) struct PoolDeletion(pub Arc<Node>);

impl PoolDeletion {
    async fn delete_items(&self, pool_id: &str) -> Result<(), Error> {
        let items = SystemItems { partition_client: self.0.partition_client(), tables: self.0.clone() };
        for table in [USERS, SESSIONS] {
            let (Some(table), mut after) = (items.existing_table(table), None) else { continue };
            loop {
                let by = self.0.deadline(crate::ACCESS_TIMEOUT);
                let page = items.query(table, pool_id, (None, after), PAGE_ITEMS, Consistency::Strong, by).await?;
                let keys = page.items.iter().filter_map(|item| text(item, SystemTable::RANGE));
                let deletions: Vec<_> = keys.map(|key| items.delete(table, (pool_id, key), None, by)).collect();
                try_join_all(deletions).await?;
                after = page.stopped;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl Job for PoolDeletion {
    const NAME: &'static str = "user pool deletion";
    const CONCURRENCY: usize = 16;
    /// The id of a pool.
    type Id = String;
    type Error = Error;

    fn due(&self, catalog: &Catalog) -> Vec<String> {
        catalog.section::<UserPools>().deleted.iter().cloned().collect()
    }

    async fn work(&self, id: &String) -> Result<(), Error> {
        if self.due(&self.0.catalog()).contains(id) {
            self.delete_items(id).await?;
            self.0.environment().sleep(SECOND_PASS_DELAY).await;
            self.delete_items(id).await?;
            change_catalog(&self.0, PoolChange::FinishDeletion(id.clone()).into()).await?;
        }
        Ok(())
    }

    async fn failed(&self, pool: &String, error: Error, _: Duration) {
        tracing::warn!(%error, pool, "cannot delete the users of a deleted user pool; will retry");
    }
}
