//! The files of a table export, as DynamoDB writes them: data files, their object keys, and the manifests.
//!
//! The boundaries and content of a data file depend only on the export and its items, not on how the items are batched.
//! Retrying a part of an export therefore writes the same items under the same object key.
//!
//! This crate does not access the backup archive, a bucket or the clock.

pub mod columns;
mod data_file;
mod filter;
mod ion;
mod lines;
pub mod manifest;
#[cfg(feature = "parquet")]
pub mod parquet;
#[cfg(test)]
mod tests;

pub use data_file::{EncodedFile, Encoder, FileWriter, has_same_items, md5};
pub use lines::LinesEncoder;
/// An *entry* of an export. In an incremental export, it is the net change of an item during the export period. In a
/// full export, only `new` is set, and holds the item.
pub use stator_commands::archive::ItemChange;

use stator_expression::ExpressionError;
use stator_item::RowError;

/// An error in building a data file. It is permanent, so a retry will not help.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum FileError {
    /// A stored item cannot be decoded.
    #[error("an item cannot be read: {0}")]
    Item(#[from] RowError),
    /// An expression of the export's filter cannot be parsed.
    #[error("the export's filter cannot be parsed: {0}")]
    Filter(#[from] ExpressionError),
    /// Compression or Parquet encoding failed.
    #[error("a data file cannot be encoded: {0}")]
    Encoding(String),
}

impl From<std::io::Error> for FileError {
    fn from(error: std::io::Error) -> FileError {
        FileError::Encoding(error.to_string())
    }
}
