//! A partition's side of DynamoDB Streams: shards, positions in shards, and stream records. A shard is a range of the
//! change log. The partition applies the stream's view type, so that images outside the view are not sent over the
//! network.

mod read;
mod state;
#[cfg(test)]
mod tests;

pub use state::{Streams, local_shards, shard_boundaries};
#[cfg(test)]
pub(crate) use tests::{STREAM_BYTES_MAX, stream_bytes};
