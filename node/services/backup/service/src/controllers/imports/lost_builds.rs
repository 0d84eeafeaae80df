//! Fails an import if one of its partitions has lost a complete build. The partition cannot simply be replaced, because
//! it may already have all its voters.

use crate::{
    ArchiveError,
    controllers::builds::{current_catalog, has_lost_build},
};
use stator_backup_model::state::{
    BackupCatalog,
    import::{Failure, ImportChange, Step},
};
use stator_catalog::{Catalog, loading};
use stator_cluster::Node;
use stator_item::TableId;
use stator_jobs::{Consumer, PartitionLeader};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);
const LOST: &str = "A partition has lost its items, because a node went back to older data. Import again";

/// Checks a partition whenever it gets a leader, because a node can go back to older data only by restarting.
pub(super) struct LostBuilds(pub Arc<Node>);

impl Consumer for LostBuilds {
    const NAME: &'static str = "import";
    type Unit = ();
    type Error = ArchiveError;

    fn unit_id((): ()) -> u128 {
        0
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<()>> {
        let tables = catalog.imports().in_progress().map(|import| import.table);
        tables.filter(|table| loading::builds(catalog, *table).is_some()).map(|table| (table, vec![()])).collect()
    }

    async fn serve(self: &Arc<LostBuilds>, leader: &mut PartitionLeader, (): ()) -> Result<(), ArchiveError> {
        let (node, replica) = (&self.0, leader.replica.clone());
        let catalog = current_catalog(node).await?;
        if !has_lost_build(&replica, &catalog).await? {
            leader.leadership_lost().await;
            return Ok(());
        }
        let import = catalog.imports().in_progress().find(|import| import.table == replica.table_id()).cloned();
        if let Some(import) = import {
            let step = Step::Finalize { worker: import.worker, failure: Some(Failure::new(Failure::INTERNAL, LOST)) };
            node.change(ImportChange::Step(import.id, step).into(), node.deadline(CATALOG_TIMEOUT)).await?;
        }
        // The error causes a retry, which is needed if another worker has claimed the import meanwhile.
        Err(ArchiveError::Lost(LOST.to_owned()))
    }
}
