//! Stores the partitions that are led here in the archive: for each open chain a copy of the items, and segments of the changes.
//!
//! Guarantees: a chain's cursor moves only after the store has said yes. A segment says that a time is settled only if the partition was cut
//! there, and every transaction that had intents then has ended. Both are read from applied state, so they are true even if this replica
//! does not lead any more.

mod session;

use crate::runner::{Consumer, Led};
use session::Session;
use stator_backups::{Archive, ArchiveError};
use stator_catalog::{
    Catalog,
    archive::{ChainId, ChainState},
};
use stator_cluster::Node;
use stator_item::TableId;
use std::{collections::BTreeMap, sync::Arc};

pub(crate) struct Archiver {
    node: Arc<Node>,
    archive: Arc<Archive>,
    /// Held while a file of a copy is made: so a node's copies take the memory of one file, and the time of one core at most.
    copying: tokio::sync::Mutex<()>,
}

impl Archiver {
    pub fn new(node: &Arc<Node>, archive: &Arc<Archive>) -> Arc<Archiver> {
        Arc::new(Archiver { node: node.clone(), archive: archive.clone(), copying: tokio::sync::Mutex::default() })
    }
}

impl Consumer for Archiver {
    const NAME: &'static str = "archive";
    type Unit = ChainId;
    type Error = ArchiveError;

    fn number(chain: ChainId) -> u128 {
        chain.0.into()
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<ChainId>> {
        let mut units: BTreeMap<TableId, Vec<ChainId>> = BTreeMap::new();
        for chain in catalog.archive.chains.values().filter(|chain| chain.state == ChainState::Open) {
            units.entry(chain.table).or_default().push(chain.id);
        }
        units
    }

    async fn serve(self: &Arc<Archiver>, led: &mut Led, chain: ChainId) -> Result<(), ArchiveError> {
        let chain = self.node.catalog().archive.chain(led.replica.table_id(), chain).cloned();
        let chain = chain.ok_or(ArchiveError::NotYet("the chain has just ended"))?;
        Session::new(self, led, chain).run().await.inspect_err(|error| self.archive.note(error))
    }
}
