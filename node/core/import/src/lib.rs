//! Files that are brought into tables: stored bytes -> records. DynamoDB JSON, Ion text, CSV and plain JSON, as they are or in gzip or
//! zstd. The manifests of exports, and the reports of records that were not written.
//!
//! Guarantees: what a [`Reader`] gives does not depend on how the bytes were cut into chunks. Its memory and the work of one call are
//! bounded, whatever the bytes are. Knows no tables but the types of their keys, no stores and no clock.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod compression;
mod csv;
mod dynamodb_json;
mod envelope;
pub mod fuzz;
mod guess;
mod ion;
pub mod manifest;
mod reader;
mod record;
pub mod report;
mod splitter;
#[cfg(test)]
mod tests;

pub use compression::Compression;
pub use csv::Csv;
pub use dynamodb_json::Layout;
pub use guess::{guess_compression, guess_format};
pub use reader::{Format, Next, Reader};
pub use record::{Entry, Record, Unreadable};
