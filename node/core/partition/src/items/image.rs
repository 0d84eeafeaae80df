//! An item before or after a write. Its encoding and size are always available, and its attributes are decoded lazily.

use crate::rows::ReadError;
use bytes::Bytes;
use stator_item::{Item, RowHeader, row, size};
use std::{borrow::Cow, cell::OnceCell};

/// Decoded items with more attributes than this are not cached, because a transaction holds the images of all its items
/// in memory.
const CACHED_ATTRIBUTES_MAX: usize = 2048;
/// Updated items with a larger encoded size than this are not cached in decoded form, because they hold the lists, maps
/// and sets that the update decoded.
const CACHED_UPDATE_BYTES_MAX: usize = 8 << 10;

pub(crate) struct Image {
    encoded: Bytes,
    size: usize,
    tree: OnceCell<Item>,
}

impl Image {
    /// Splits a stored row into its header and its item.
    pub fn of_row(stored: &Bytes) -> Result<(RowHeader, Image), ReadError> {
        let row = row::split_row(stored)?;
        let encoded = stored.slice_ref(row.encoded_item);
        Ok((row.header, Image { encoded, size: row.item_bytes, tree: OnceCell::new() }))
    }

    pub fn of_encoded(encoded: Bytes) -> Result<Image, ReadError> {
        let size = size::item_size_encoded(&encoded)?;
        Ok(Image { encoded, size, tree: OnceCell::new() })
    }

    pub fn of_item(item: Item) -> Image {
        let (encoded, size) = (Bytes::from(row::item_encoding(&item)), size::item_size(&item));
        let tree = if encoded.len() <= CACHED_UPDATE_BYTES_MAX { OnceCell::from(item) } else { OnceCell::new() };
        Image { encoded, size, tree }
    }

    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Returns the item's size in bytes, according to DynamoDB's sizing rules.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns the item's top-level attributes. Lists, maps and sets may still be encoded.
    pub fn tree(&self) -> Result<Cow<'_, Item>, ReadError> {
        if let Some(tree) = self.tree.get() {
            return Ok(Cow::Borrowed(tree));
        }
        let tree = row::decode_item_shallow(&self.encoded)?;
        if tree.len() > CACHED_ATTRIBUTES_MAX {
            return Ok(Cow::Owned(tree));
        }
        Ok(Cow::Borrowed(self.tree.get_or_init(|| tree)))
    }
}
