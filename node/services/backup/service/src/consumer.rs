//! Archives the partitions that this node leads. For each backup chain that is being written, it uploads a base
//! snapshot of the items and then segments of the change log.
//!
//! Guarantees: a partition records changes as archived only after the object store has acknowledged the upload. A
//! segment declares a timestamp resolved only if the partition has applied a backup barrier (a command after which all
//! writes get later timestamps) at that timestamp, and every transaction that had intents then has finished. Both facts
//! come from applied state, so they hold even if this replica is no longer the leader.

mod session;

use crate::{Archive, ArchiveError};
use session::Session;
use stator_catalog::{
    Catalog,
    archive::{ChainId, ChainState},
};
use stator_cluster::Node;
use stator_item::TableId;
use stator_jobs::{Consumer, PartitionLeader};
use std::{collections::BTreeMap, sync::Arc};

pub(crate) struct Archiver {
    node: Arc<Node>,
    archive: Arc<Archive>,
    /// Held while a base snapshot file is built, so that a node's snapshots use at most one file's memory and one core.
    snapshot_lock: tokio::sync::Mutex<()>,
}

impl Archiver {
    pub fn new(node: &Arc<Node>, archive: &Arc<Archive>) -> Arc<Archiver> {
        Arc::new(Archiver {
            node: node.clone(),
            archive: archive.clone(),
            snapshot_lock: tokio::sync::Mutex::default(),
        })
    }
}

impl Consumer for Archiver {
    const NAME: &'static str = "archive";
    type Unit = ChainId;
    type Error = ArchiveError;

    fn unit_id(chain: ChainId) -> u128 {
        chain.0.into()
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<ChainId>> {
        let mut units: BTreeMap<TableId, Vec<ChainId>> = BTreeMap::new();
        for chain in catalog.archive.chains.values().filter(|chain| chain.state == ChainState::Open) {
            units.entry(chain.table).or_default().push(chain.id);
        }
        units
    }

    async fn serve(self: &Arc<Archiver>, leader: &mut PartitionLeader, chain: ChainId) -> Result<(), ArchiveError> {
        let chain = self.node.catalog().archive.chain(leader.replica.table_id(), chain).cloned();
        let chain = chain.ok_or(ArchiveError::NotYet("the backup chain has just ended"))?;
        Session::new(self, leader, chain).run().await.inspect_err(|error| self.archive.record_failure(error))
    }
}
