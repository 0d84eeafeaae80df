//! Chooses the partitions of a restored table and its global indexes from their sizes.

use crate::{Archive, resizes::partition_count};
use futures::future::join_all;
use stator_backup_model::archive::{Manifest, TableSizes};
use stator_catalog::{
    TableDescription,
    loading::{Layout, SharedFiles},
};
use stator_commands::items::Count;
use stator_item::{IndexNumber, TableId};

/// A restored table or index gets a partition for each this many bytes, so that none must split as soon as it is
/// ACTIVE.
const PARTITION_BYTES: u64 = 512 << 20;

/// Returns the partitions for a restore from `manifest`, which must list its segments.
pub fn restored_layout(manifest: &Manifest) -> Layout {
    let sizes = TableSizes { items: items_bytes(manifest), ..manifest.sizes.clone() };
    Layout { shared_files: shared_files(manifest), ..layout_of(partition_count(manifest), &sizes) }
}

/// Returns the partitions for a restore of a table that had `partitions` partitions.
pub(crate) fn layout_of(partitions: usize, sizes: &TableSizes) -> Layout {
    let indexes = sizes.indexes.iter().map(|(name, bytes)| (name.clone(), bytes.div_ceil(PARTITION_BYTES)));
    Layout {
        partitions_min: sizes.items.div_ceil(PARTITION_BYTES).max(partitions as u64),
        index_partitions_min: indexes.collect(),
        shared_files: Vec::new(),
    }
}

/// Returns the approximate size of the table's items. A manifest without sizes has uncompressed files.
pub(crate) fn items_bytes(manifest: &Manifest) -> u64 {
    let base_files = manifest.parts.iter().flat_map(|part| &part.base_files);
    base_files.map(|file| file.bytes).fold(0, u64::saturating_add).max(manifest.sizes.items)
}

/// Returns the files that two builders both read if their partitions meet inside a partition of the source: its whole
/// log, and the base snapshot files of a binary search.
pub(crate) fn shared_files(manifest: &Manifest) -> Vec<SharedFiles> {
    let total_bytes: u128 = manifest.files().map(|(_, file)| u128::from(file.bytes)).sum();
    let shared = manifest.logs().enumerate().map(|(number, (range, segments))| {
        let base_files = manifest.parts.get(number).map_or(&[][..], |part| &part.base_files);
        let largest_bytes = base_files.iter().map(|file| u128::from(file.bytes)).max().unwrap_or(0);
        let searched_bytes = largest_bytes * u128::from(base_files.len().next_power_of_two().ilog2() + 1);
        let bytes = searched_bytes + segments.iter().map(|segment| u128::from(segment.file.bytes)).sum::<u128>();
        let permille = (1_000 * bytes / total_bytes.max(1)) as u32;
        SharedFiles { first_token: range.first_token, last_token: range.last_token, permille }
    });
    shared.filter(|files| files.permille > 0).collect()
}

/// Asks the partitions for the sizes of a table and its global indexes. A size is 0 if one of its partitions does not
/// answer, because partitions that are too large only have to split after the restore.
pub(crate) async fn measure(archive: &Archive, table: &TableDescription) -> TableSizes {
    let bytes_of = |id: TableId| async move {
        let counts = archive.ask_all(id, &Count).await.unwrap_or_default().into_iter().flatten();
        counts.filter(|count| id != table.id || count.index == IndexNumber::ITEMS).map(|count| count.bytes).sum::<u64>()
    };
    let ids = [table.id].into_iter().chain(table.global_indexes.iter().map(|index| index.id));
    let calls: Vec<_> = ids.map(bytes_of).collect();
    let sizes = join_all(calls).await;
    let names = table.global_indexes.iter().map(|index| index.name.clone());
    TableSizes { items: sizes[0], indexes: names.zip(sizes[1..].iter().copied()).collect() }
}
