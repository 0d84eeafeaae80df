//! The descriptions of a table's streams.

use serde::{Deserialize, Serialize};

/// The item images that a stream's records contain (`StreamViewType` in the DynamoDB API).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StreamView {
    /// `KEYS_ONLY`: only the key attributes of the changed item.
    KeysOnly,
    /// `NEW_IMAGE`: the item after the change.
    NewImage,
    /// `OLD_IMAGE`: the item before the change.
    OldImage,
    /// `NEW_AND_OLD_IMAGES`: the item both before and after the change.
    NewAndOldImages,
}

/// A stream's `StreamLabel`: the time at which the stream was enabled, in milliseconds since the Unix epoch. It is
/// unique among the streams of all tables that have had the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct StreamLabel(pub u64);

/// The lifecycle state of a stream (`StreamStatus` in the DynamoDB Streams API).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StreamStatus {
    /// Not all partitions have enabled the stream yet.
    Enabling,
    /// All partitions add their changes to the stream.
    Enabled,
    /// Not all partitions have disabled the stream yet.
    Disabling,
    /// The stream gets no new records. It stays readable for [`STREAM_RETENTION_MS`] after `since_ms`.
    Disabled {
        /// Time at which the stream was disabled, in milliseconds since the Unix epoch.
        since_ms: u64,
    },
}

/// A table's stream: the part of the table's change log written while the stream was enabled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StreamDescription {
    /// Identifies the stream, together with the table's name.
    pub label: StreamLabel,
    /// The item images that the stream's records contain.
    pub view: StreamView,
    /// The stream's lifecycle state.
    pub status: StreamStatus,
}

/// How long stream records and disabled streams are kept, in milliseconds. Source: Amazon DynamoDB Developer Guide,
/// "Data retention limit for DynamoDB Streams".
pub const STREAM_RETENTION_MS: u64 = 24 * 60 * 60 * 1_000;

impl StreamDescription {
    /// Returns whether new changes are added to the stream.
    pub fn is_enabled(&self) -> bool {
        matches!(self.status, StreamStatus::Enabling | StreamStatus::Enabled)
    }

    /// Returns whether the stream is disabled and its retention period has passed, so that it can no longer be read.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        match self.status {
            StreamStatus::Disabled { since_ms } => since_ms.saturating_add(STREAM_RETENTION_MS) <= now_ms,
            StreamStatus::Enabling | StreamStatus::Enabled | StreamStatus::Disabling => false,
        }
    }
}
