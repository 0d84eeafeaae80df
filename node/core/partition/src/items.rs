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
pub(crate) use get::build_get_reply;
#[cfg(test)]
pub(crate) use stator_rows::items::encode_collection_size;
