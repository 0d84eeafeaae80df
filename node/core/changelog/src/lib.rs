//! Types of the per-partition change log, which feeds indexes, streams, triggers, cross-region replication and the
//! archive.
//!
//! This crate does no I/O. It defines change records and their encoding, sequence numbers, and shards with their
//! lineage. Other crates store and consume the records.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod codec;
pub mod delta;
pub mod record;
pub mod sequence;
pub mod shard;

pub use codec::{RecordError, decode_record, encode_record, record_bytes};
pub use record::{ChangeKind, ChangeRecord, ChangedBy};
pub use sequence::{SequenceNumber, SequenceNumberError};
pub use shard::{Lineage, LineageError, Shard, ShardClose, ShardId, ShardIdError, ShardRange, StreamSegment};
