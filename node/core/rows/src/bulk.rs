//! Computes the rows of a new partition from its items in key order, so that they can be ingested as sorted files.
//!
//! The rows are those that a put of each item would write, except for their version. They depend only on the items, so
//! a load that was interrupted can be repeated over its own rows.

use crate::{
    access::ReadError,
    items::{COLLECTION_SIZES, Image, collection_row_key, encode_collection_size, item_row_key, key_of_item},
    local_index,
};
use bytes::Bytes;
use stator_catalog::{KeySpan, TableDescription};
use stator_item::{IndexNumber, RowHeader, Timestamp, row::encode_row_of};
use std::{collections::BTreeMap, sync::Arc};

/// The header of every loaded row. Its version is older than any write, whatever the clocks say, and differs from
/// `Timestamp::MIN`, which stands for a missing item.
const HEADER: RowHeader = RowHeader { written: Timestamp { wall_ms: 1, counter: 0, node: 0 }, origin: 0 };
/// Approximate memory overhead of one buffered row, in bytes.
const ROW_OVERHEAD_BYTES: usize = 80;

/// The key and the value of a row in the `Items` column family.
pub type BulkRow = (Vec<u8>, Vec<u8>);

/// Turns a partition's items into rows. Local index entries and item collection sizes sort differently from the items,
/// so they are buffered until the caller takes them.
pub struct BulkRows {
    table: Arc<TableDescription>,
    span: KeySpan,
    last_key: Vec<u8>,
    counts: BTreeMap<IndexNumber, (u64, u64)>,
    /// The row key and the size in bytes of the last item's collection.
    collection: Option<(Vec<u8>, u64)>,
    buffered: BTreeMap<IndexNumber, Vec<BulkRow>>,
    buffered_bytes: usize,
}

impl BulkRows {
    /// Starts the rows of the partition of `table` that owns `span`.
    pub fn new(table: Arc<TableDescription>, span: KeySpan) -> BulkRows {
        let (last_key, counts, buffered) = Default::default();
        BulkRows { table, span, last_key, counts, collection: None, buffered, buffered_bytes: 0 }
    }

    /// Adds an item in the encoding of `stator_item::row`, and returns its own row.
    ///
    /// # Errors
    /// If the item cannot be decoded, lacks the primary key, belongs to another partition, or does not sort after the
    /// previous item.
    pub fn add(&mut self, item: Bytes) -> Result<BulkRow, ReadError> {
        let key = key_of_item(&self.table, &item)?;
        let key = key.ok_or_else(|| ReadError::damaged("item", "it lacks the table's primary key"))?;
        let row_key = item_row_key(&self.table, &key);
        if row_key <= self.last_key || !self.span.contains(key.position()) {
            return Err(ReadError::damaged("item", "it is out of order"));
        }
        self.last_key.clone_from(&row_key);
        let image = Image::of_encoded(item)?;
        let mut collection_bytes = self.count(IndexNumber::ITEMS, image.size());
        for change in local_index::changes(&self.table, &key, None, Some(&image))? {
            let Some(entry) = change.new else { continue };
            collection_bytes += self.count(change.index, entry.size);
            self.buffer(change.index, (entry.row_key, encode_row_of(&HEADER, entry.size, &entry.encoded)));
        }
        if !self.table.local_indexes.is_empty() {
            let collection = collection_row_key(&self.table, &key);
            if self.collection.as_ref().is_some_and(|(last, _)| *last != collection) {
                self.finish();
            }
            self.collection.get_or_insert((collection, 0)).1 += collection_bytes;
        }
        Ok((row_key, encode_row_of(&HEADER, image.size(), image.encoded())))
    }

    /// Buffers the size of the last item's collection. Call it after the last item.
    pub fn finish(&mut self) {
        if let Some((row_key, bytes)) = self.collection.take() {
            self.buffer(COLLECTION_SIZES, (row_key, encode_collection_size(bytes)));
        }
    }

    /// Returns the approximate memory that the buffered rows use, in bytes.
    pub fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// Removes the buffered rows and returns them as sorted runs, one for each key range. No key is returned twice, but
    /// the runs of two calls overlap if they share an item collection.
    pub fn take_buffered(&mut self) -> Vec<Vec<BulkRow>> {
        self.buffered_bytes = 0;
        let mut runs: Vec<_> = std::mem::take(&mut self.buffered).into_values().collect();
        runs.iter_mut().for_each(|run| run.sort_unstable());
        runs
    }

    /// Returns the number and the total bytes of the items, and of the entries of each local index that has any.
    pub fn counts(&self) -> &BTreeMap<IndexNumber, (u64, u64)> {
        &self.counts
    }

    fn count(&mut self, index: IndexNumber, bytes: usize) -> u64 {
        let count = self.counts.entry(index).or_default();
        *count = (count.0 + 1, count.1 + bytes as u64);
        bytes as u64
    }

    fn buffer(&mut self, index: IndexNumber, row: BulkRow) {
        self.buffered_bytes += ROW_OVERHEAD_BYTES + row.0.len() + row.1.len();
        self.buffered.entry(index).or_default().push(row);
    }
}
