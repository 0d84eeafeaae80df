//! Loads items into a new table, which stays CREATING meanwhile (`stator_catalog::loading`). Every step is idempotent.

use crate::{Archive, ArchiveError};
use bytes::Bytes;
use futures::future::try_join_all;
use stator_catalog::TableDescription;
use stator_cluster::Consistency;
use stator_commands::{
    Refusal,
    archive::{DescribeArchive, FILL_BYTES_MAX, FILL_ITEMS_MAX, Fill, Seal},
};
use stator_item::{Key, KeyPosition, TableId};
use stator_mutants::{Mutant, first_only, is};
use std::{collections::BTreeMap, sync::Arc};

pub struct Loader {
    archive: Arc<Archive>,
    pub table: Arc<TableDescription>,
}

/// The items of one bulk-load (`Fill`) command and their total size in bytes.
type SizedFill = (Vec<(Key, Bytes)>, usize);

impl Loader {
    /// Sends the table's description to its partitions and returns a loader. Index partitions get it first, so that
    /// they are ready for the changes that the table's partitions send.
    pub async fn start(archive: Arc<Archive>, table: Arc<TableDescription>) -> Result<Loader, ArchiveError> {
        for rows in table.global_indexes.iter().map(|index| index.id).chain([table.id]) {
            archive.ask_all(rows, &*table).await?;
        }
        Ok(Loader { archive, table })
    }

    /// Writes items and returns once they are durable. If two items have the same key, the later one wins. Items must
    /// use the encoding of `stator_item::row` and are not validated.
    pub async fn write(&self, items: Vec<(Key, Bytes)>) -> Result<(), ArchiveError> {
        let catalog = self.archive.tables.catalog();
        let mut by_partition: BTreeMap<KeyPosition, Vec<SizedFill>> = BTreeMap::new();
        for (key, item) in items {
            let partition = catalog.routing().partition(self.table.id, key.position()).ok_or(Refusal::NoSuchTable)?;
            let fills = by_partition.entry(partition.span.first).or_default();
            match fills.last_mut() {
                Some((items, bytes)) if items.len() < FILL_ITEMS_MAX && *bytes + item.len() <= FILL_BYTES_MAX => {
                    *bytes += item.len();
                    items.push((key, item));
                }
                Some(_) | None => {
                    let bytes = item.len();
                    fills.push((vec![(key, item)], bytes));
                }
            }
        }
        let in_order = |(position, fills): (KeyPosition, Vec<_>)| async move {
            for (items, _) in fills {
                let fill = Fill { items };
                match self.fill(position, &fill).await {
                    // Retry one item at a time. The batch failed because its items overwrite much larger existing
                    // items, which happens if an import has duplicate keys.
                    Err(ArchiveError::Partition(Refusal::TooLargeForOne)) => {
                        for item in fill.items {
                            self.fill(position, &Fill { items: vec![item] }).await?;
                        }
                    }
                    outcome => outcome?,
                }
            }
            Ok::<(), ArchiveError>(())
        };
        try_join_all(by_partition.into_iter().map(in_order)).await.map(drop)
    }

    /// Sends one bulk-load (`Fill`) command, retrying while global indexes lag or the partition is overloaded.
    async fn fill(&self, position: KeyPosition, fill: &Fill) -> Result<(), ArchiveError> {
        let (archive, target) = (&self.archive, (self.table.id, position));
        let attempt = || async move {
            match archive.partition_client.ask(target, fill.clone(), Consistency::Strong, archive.deadline()).await {
                Err(Refusal::Overloaded) if is(Mutant::DropRefusedFill) => Ok(Some(())),
                Err(Refusal::ChangeLogFull | Refusal::Overloaded) => Ok(None),
                outcome => Ok(Some(outcome?)),
            }
        };
        archive.wait_for("the table's indexes are lagging behind", attempt).await
    }

    /// Ends loading for all loaders of the table and waits until its global indexes have caught up. Returns the table's
    /// item count.
    pub async fn seal(&self) -> Result<u64, ArchiveError> {
        self.archive.ask_all(self.table.id, &Seal).await?;
        items_once_indexed(&self.archive, self.table.id).await
    }
}

/// Waits until the global indexes of a sealed table have all its items, and returns the table's item count.
pub(crate) async fn items_once_indexed(archive: &Archive, table: TableId) -> Result<u64, ArchiveError> {
    let poll = || async move {
        let statuses = archive.ask_all(table, &DescribeArchive).await?;
        let are_indexes_caught_up =
            first_only(&statuses, Mutant::SealAfterFirstPartition).iter().all(|status| status.are_indexes_caught_up);
        Ok(are_indexes_caught_up.then(|| statuses.iter().map(|status| status.items).sum()))
    };
    archive.wait_for("the table's indexes are still being built", poll).await
}
