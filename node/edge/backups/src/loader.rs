//! Brings items into a table that stays CREATING for that (`stator_catalog::loading`). Every step may be done again.

use crate::{Archive, ArchiveError};
use bytes::Bytes;
use futures::future::try_join_all;
use stator_catalog::TableDescription;
use stator_cluster::Consistency;
use stator_item::{Key, Token};
use stator_mutants::{Mutant, first_only, is};
use stator_partition::{
    Refusal,
    archive::{FILL_BYTES_MAX, FILL_ITEMS_MAX, Fill, Seal, ShowArchive},
};
use std::{collections::BTreeMap, sync::Arc};

pub struct Loader {
    archive: Arc<Archive>,
    pub table: Arc<TableDescription>,
}

/// The items of one command, and their bytes.
type SizedFill = (Vec<(Key, Bytes)>, usize);

impl Loader {
    /// Brings the table's description to its partitions: those of indexes first, so that they are ready for what the others send.
    pub async fn begin(archive: Arc<Archive>, table: Arc<TableDescription>) -> Result<Loader, ArchiveError> {
        for rows in table.global_indexes.iter().map(|index| index.id).chain([table.id]) {
            archive.ask_all(rows, &*table).await?;
        }
        Ok(Loader { archive, table })
    }

    /// Returns when the items are durable. Of two with one key the later stays. They are encoded as `stator_item::row` does, and not checked.
    pub async fn write(&self, items: Vec<(Key, Bytes)>) -> Result<(), ArchiveError> {
        let catalog = self.archive.tables.catalog();
        let mut by_partition: BTreeMap<Token, Vec<SizedFill>> = BTreeMap::new();
        for (key, item) in items {
            let partition = catalog.routing().partition(self.table.id, key.token()).ok_or(Refusal::NoSuchTable)?;
            let fills = by_partition.entry(partition.tokens.first).or_default();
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
        let in_order = |(token, fills): (Token, Vec<_>)| async move {
            for (items, _) in fills {
                let fill = Fill { items };
                match self.fill(token, &fill).await {
                    // The items replace much larger ones, which happens if an import has duplicate keys.
                    Err(ArchiveError::Partition(Refusal::TooLargeForOne)) => {
                        for item in fill.items {
                            self.fill(token, &Fill { items: vec![item] }).await?;
                        }
                    }
                    outcome => outcome?,
                }
            }
            Ok::<(), ArchiveError>(())
        };
        try_join_all(by_partition.into_iter().map(in_order)).await.map(drop)
    }

    /// Waits for global indexes that are behind, and for a partition that has too much to do.
    async fn fill(&self, token: Token, fill: &Fill) -> Result<(), ArchiveError> {
        let (archive, place) = (&self.archive, (self.table.id, token));
        let attempt = || async move {
            match archive.door.ask(place, fill.clone(), Consistency::Strong, archive.deadline()).await {
                Err(Refusal::Overloaded) if is(Mutant::DropRefusedFill) => Ok(Some(())),
                Err(Refusal::ChangeLogFull | Refusal::Overloaded) => Ok(None),
                outcome => Ok(Some(outcome?)),
            }
        };
        archive.wait_for("the table's indexes are behind", attempt).await
    }

    /// Ends the loading for all loaders, and waits until the global indexes have all items. Returns how many the table has.
    pub async fn seal(&self) -> Result<u64, ArchiveError> {
        self.archive.ask_all(self.table.id, &Seal).await?;
        let look = || async move {
            let statuses = self.archive.ask_all(self.table.id, &ShowArchive).await?;
            let is_whole =
                first_only(&statuses, Mutant::SealByOnePartition).iter().all(|status| status.are_indexes_whole);
            Ok(is_whole.then(|| statuses.iter().map(|status| status.items).sum()))
        };
        self.archive.wait_for("the table's indexes are being filled", look).await
    }
}
