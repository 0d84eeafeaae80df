//! Removes a damaged file of rows. First every key in its range is rewritten or deleted, so that no row depends on it.
//! All functions block on the disk.

use super::Disk;
use crate::catalog::{self, CatalogStateMachine};
use stator_catalog::voters;
use stator_environment::{DamagedFile, DiskError, Family, KeyRange, WriteBatch};
use stator_item::PartitionId;
use stator_replica::DiscardedReplica;
use std::{collections::BTreeSet, ops::ControlFlow};

/// The most bytes that are rewritten for one file. Larger replicas are rebuilt, which the background budget paces.
const REWRITE_BYTES_MAX: u64 = 1 << 30;
/// The rows are flushed after this many ranges, because many range tombstones in a write buffer slow down all reads.
const RANGES_PER_FLUSH: usize = 256;

impl Disk {
    /// Returns the parts of the file's range in which a partition or the catalog may have rows, in key order.
    fn owned_ranges(&self, file: &DamagedFile) -> Vec<(PartitionId, KeyRange)> {
        let mut ranges = self.host.deps.claims.key_ranges(file.family);
        ranges.extend((file.family == Family::State).then(|| (PartitionId::CATALOG, catalog::key_range())));
        let inside = ranges.into_iter().filter_map(|(id, range)| Some((id, range.intersection(&file.range)?)));
        let mut inside: Vec<_> = inside.collect();
        inside.sort_by(|(_, a), (_, b)| a.start.cmp(&b.start));
        inside
    }

    /// Returns the partitions whose rows in the file's range cannot be rewritten, because they are unreadable, too
    /// large, or do not fit on the disk.
    pub(super) fn find_affected(&self, file: &DamagedFile) -> Result<BTreeSet<PartitionId>, DiskError> {
        let (rows, catalog) = (&self.host.deps.rows, self.host.client.copy.catalog());
        let sized = self.owned_ranges(file).into_iter().map(|(id, range)| (rows.size(file.family, &range), id, range));
        let mut sized: Vec<_> = sized.collect();
        sized.sort_by_key(|(bytes, ..)| *bytes);
        let (mut affected, mut total) = (BTreeSet::new(), 0);
        for (bytes, partition, range) in sized {
            let is_only_copy = catalog.partition(partition).is_some_and(|it| voters(&it.members).count() == 1);
            let fits = (is_only_copy || total + bytes <= REWRITE_BYTES_MAX)
                && (bytes == 0 || rows.space().reserve_replacement(total + bytes).is_ok());
            let scan = || rows.view()?.scan_uncached(file.family, &range, &mut |_, _| ControlFlow::Continue(()));
            match (fits && !affected.contains(&partition)).then(scan) {
                Some(Ok(())) => total += bytes,
                None | Some(Err(DiskError::DamagedFile(_))) => _ = affected.insert(partition),
                Some(Err(error)) => return Err(error),
            }
        }
        Ok(affected)
    }

    /// Rewrites the rows of all partitions that are not `affected`, and those of the catalog. Returns the ranges that
    /// are now independent of the file, in key order. No replica may be opened or removed until [`Disk::remove`] ends.
    pub(super) fn rewrite_intact(
        &self,
        file: &DamagedFile,
        affected: &BTreeSet<PartitionId>,
    ) -> Result<Vec<KeyRange>, DiskError> {
        let (rows, mut kept) = (&self.host.deps.rows, self.owned_ranges(file));
        kept.retain(|(partition, _)| *partition == PartitionId::CATALOG || !affected.contains(partition));
        let bytes = kept.iter().map(|(_, range)| rows.size(file.family, range)).sum();
        let _reservation = rows.space().reserve_replacement(bytes)?;
        for (count, (partition, range)) in (1..).zip(&kept) {
            match affected.contains(partition) {
                true => self.rewrite_catalog_from_memory()?,
                false => rows.files().rewrite(file.family, range)?,
            }
            if count % RANGES_PER_FLUSH == 0 {
                rows.flush()?;
            }
        }
        Ok(kept.into_iter().map(|(_, range)| range).collect())
    }

    /// Writes every row in [`catalog::key_range`] again without reading it. The node has them all in memory.
    fn rewrite_catalog_from_memory(&self) -> Result<(), DiskError> {
        let (host, client) = (&self.host, &self.host.client);
        let is_member = || client.copy.catalog().member_on(PartitionId::CATALOG, host.node).is_some();
        if client.replica().is_none() && !is_member() {
            CatalogStateMachine::delete_state(&*host.deps.rows)?;
        }
        match client.replica() {
            Some(replica) => replica.state_machine.rewrite(replica.group.replica(), replica.since)?,
            None if is_member() => return Err(DiskError::DamagedFile("the catalog's replica is not open".to_owned())),
            None => {}
        }
        host.last_removal.rewrite()?;
        self.rewrite_record()
    }

    /// Deletes the discarded replicas' rows and all keys in the file's range outside `kept`, and then the file.
    pub(super) fn remove(
        &self,
        file: &DamagedFile,
        kept: &[KeyRange],
        discarded: &[DiscardedReplica],
    ) -> Result<(), DiskError> {
        let mut batch = WriteBatch::default();
        // The file may have the tombstones of removed replicas, whose rows must not return.
        let starts = std::iter::once(Some(&file.range.start)).chain(kept.iter().map(|range| range.end.as_ref()));
        let ends = kept.iter().map(|range| Some(range.start.clone())).chain([file.range.end.clone()]);
        for (start, end) in starts.zip(ends) {
            start.into_iter().for_each(|start| {
                batch.delete_range(file.family, KeyRange { start: start.clone(), end: end.clone() });
            });
        }
        discarded.iter().for_each(|replica| replica.delete_rows(&mut batch));
        self.host.deps.rows.write(batch)?;
        self.host.deps.rows.files().remove(file)
    }
}
