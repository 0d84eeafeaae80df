//! The wire layer of Kinesis Data Streams: requests in JSON and CBOR, errors, shard iterators and descriptions.
//!
//! Source: the Amazon Kinesis Data Streams API Reference. `docs/services/kinesis.md` lists the differences.

pub mod cbor;
pub mod describe;
mod encoding;
mod error;
#[cfg(feature = "fuzz")]
pub mod fuzz;
pub mod generated;
pub mod iterator;
pub mod list_shards;
pub mod names;
pub mod put;
pub mod requests;
#[cfg(test)]
mod tests;

pub use encoding::Encoding;
pub use error::KinesisError;
pub use generated::Operation;
