//! Finds the partition to which a command goes, also while a split or merge has not reached the catalog copy.

use super::Router;
use crate::partition_client::Deadline;
use parking_lot::RwLock;
use stator_catalog::{Catalog, PartitionDescription, Resizes};
use stator_commands::Refusal;
use stator_item::{KeyPosition, PartitionId, TableId};
use std::{collections::BTreeMap, sync::Arc};

/// The addressee of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// Whichever partition owns the position.
    Owner(TableId, KeyPosition),
    /// This partition or, with `follow`, its descendant that owns that position. The first lookup sets the table.
    Partition { id: PartitionId, table: Option<TableId>, follow: Option<KeyPosition> },
}

impl Target {
    /// Returns whether the command goes on to a successor if its partition is retired.
    pub fn follows(self) -> bool {
        !matches!(self, Target::Partition { follow: None, .. })
    }
}

/// The successors that refusals have named, by retired partition. They keep the catalog off the clients' path.
#[derive(Default)]
pub(crate) struct KnownSuccessors(RwLock<BTreeMap<PartitionId, Vec<Arc<PartitionDescription>>>>);

impl KnownSuccessors {
    /// Records a refusal's successors, and forgets those that the catalog has caught up with.
    pub fn insert(&self, catalog: &Catalog, retired: PartitionId, successors: &[PartitionDescription]) {
        let mut known = self.0.write();
        let mut needed = vec![retired];
        // Ids increase, so each partition is visited before its successors.
        known.retain(|id, successors| {
            let is_routed = catalog.partition(*id).is_some() && !Resizes(catalog).is_retired(*id);
            let is_needed = is_routed || needed.contains(id);
            needed.extend(successors.iter().filter(|_| is_needed).map(|successor| successor.id));
            is_needed
        });
        known.insert(retired, successors.iter().cloned().map(Arc::new).collect());
    }

    fn get(&self, id: PartitionId) -> Option<Arc<PartitionDescription>> {
        self.0.read().values().flatten().find(|successor| successor.id == id).cloned()
    }
}

impl Router {
    /// Returns the partition that owns a position, as far as this node knows.
    pub(super) fn owner_of(&self, table: TableId, position: KeyPosition) -> Option<Arc<PartitionDescription>> {
        let (catalog, known) = (self.client.copy.catalog(), self.successors.0.read());
        let mut partition = catalog.routing().partition(table, position)?;
        while let Some(successor) =
            known.get(&partition.id).and_then(|all| all.iter().find(|one| one.span.contains(position)))
        {
            partition = successor;
        }
        Some(partition.clone())
    }

    pub(super) fn lookup(&self, target: &mut Target) -> Option<Arc<PartitionDescription>> {
        match target {
            Target::Owner(table, position) | Target::Partition { table: Some(table), follow: Some(position), .. } => {
                self.owner_of(*table, *position)
            }
            Target::Partition { id, table, .. } => {
                let catalog = self.client.copy.catalog();
                let planned = || Resizes(&catalog).planned(*id).cloned().map(Arc::new);
                let is_newer = *id > Resizes(&catalog).last_partition_id();
                let known = || self.successors.get(*id).filter(|_| is_newer);
                let partition = catalog.partition(*id).cloned().or_else(planned).or_else(known)?;
                *table = Some(partition.table);
                Some(partition)
            }
        }
    }

    /// Returns the partition for a command's next attempt. Checks with the catalog leader before it reports that there
    /// is none.
    pub(super) async fn locate(
        &self,
        target: &mut Target,
        deadline: Deadline,
    ) -> Result<Arc<PartitionDescription>, Refusal> {
        if let Some(partition) = self.lookup(target) {
            return Ok(partition);
        }
        self.client.refresh(deadline).await.map_err(|_| Refusal::DeadlinePassed)?;
        self.lookup(target).ok_or_else(|| match *target {
            Target::Partition { table: None, follow: Some(_), .. } => Refusal::StaleEpoch { current: 0 },
            Target::Partition { follow: None, .. } => Refusal::Retired { successors: Vec::new() },
            Target::Owner(..) | Target::Partition { .. } => Refusal::NoSuchTable,
        })
    }
}
