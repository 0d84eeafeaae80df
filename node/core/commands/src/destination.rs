//! Commands for a table's *streaming destination*: a consumer outside the table's partitions that receives each change
//! with both images.

use crate::ask::impl_ask;
use serde::{Deserialize, Serialize};
use stator_changelog::{ChangeRecord, SequenceNumber};

/// Changes a partition's cursor for the streaming destination. Each change is safe to deliver twice or late.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DestinationChange {
    /// Starts or stops retaining changes. Has no effect unless `version` is higher than all earlier ones.
    Set {
        /// The version of the destination's settings.
        version: u64,
        /// If true, a missing cursor starts at the end of the change log, and an existing one stays.
        is_enabled: bool,
    },
    /// Records that the destination has all changes up to this one.
    Advance(SequenceNumber),
}

stator_format::first_version!(1, DestinationChange => "change of a partition's streaming destination");

/// Reads the next changes for the streaming destination.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadDestination {
    /// The read starts after this record, or after the cursor if that is later.
    pub after: SequenceNumber,
    /// The size limit in stored bytes. The record that reaches it is the last one. With 0, no record is read.
    pub bytes_max: u64,
}

/// The reply to [`ReadDestination`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DestinationPage {
    /// The highest version that the partition has applied, or 0.
    pub version: u64,
    /// The last change that the destination is known to have, or `None` if the destination is not enabled.
    pub cursor: Option<SequenceNumber>,
    /// The last record of the change log.
    pub last_change: SequenceNumber,
    /// Consecutive records, including those that change no item. Empty if the destination is not enabled.
    pub records: Vec<ChangeRecord>,
}

impl_ask!(DestinationChange, Done);
impl_ask!(ReadDestination, Destination(Box<DestinationPage>));
