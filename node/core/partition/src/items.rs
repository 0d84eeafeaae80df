//! Item operations: single-item writes, single-item reads, and pages of a Query or Scan.

mod change;
mod collection;
mod commands;
mod get;
mod page;
mod returns;
#[cfg(test)]
mod tests;
pub(crate) mod write;

#[cfg(test)]
pub(crate) use collection::COLLECTION_BYTES_MAX;
pub(crate) use collection::encode_size as encode_collection_size;
pub(crate) use get::build_get_reply;
