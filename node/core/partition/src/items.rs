//! Item operations: single-item writes, single-item reads, and pages of a Query or Scan.

mod change;
mod collection;
mod commands;
mod get;
pub(crate) mod image;
pub(crate) mod local_indexes;
mod page;
mod replies;
mod returns;
#[cfg(test)]
mod tests;
pub(crate) mod write;

#[cfg(test)]
pub(crate) use collection::COLLECTION_BYTES_MAX;
pub(crate) use collection::encode_size as encode_collection_size;
pub use commands::{
    Count, Delete, Get, ItemsAs, Page, PageRange, Position, Put, Returns, UpdateItem, WriteOptions, key_of_item,
};
pub(crate) use commands::{collection_row_key, item_row_key, key_of_record, key_of_row, written_rows};
pub(crate) use get::{build_get_reply, projected};
pub use local_indexes::check_index_keys;
pub use replies::{GetReply, GlobalWrite, IndexCount, PageReply, WriteReply};
