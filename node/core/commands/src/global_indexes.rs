//! Commands that carry changes from a table's partition (the *source*) to the partitions of a global index (the
//! *receivers*), and the [`Session`] that puts them in order.

mod positions;
mod session;

pub use positions::{Positions, Received, SpanMap};
pub use session::{Receiver, Session, SessionError};

use crate::{ask::impl_ask, capacity::Units};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::KeySpan;
use stator_changelog::SequenceNumber;
use stator_format::first_version;
use stator_item::{KeyPosition, TableId, Timestamp, key};
use stator_rows::global_index::IndexRow;
use std::{sync::Arc, time::Duration};

/// A batch of index row changes that one table partition sends to one index partition. It contains all changes for that
/// index partition with sequence numbers in (`after`, `up_to`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Delivery {
    /// The global index that the rows belong to.
    pub index: TableId,
    /// The span of the table partition that sent these changes.
    pub source: KeySpan,
    /// The change log position at which the table partition learned of the index. An index partition that has received
    /// nothing from this table partition expects changes from here on.
    pub start_sequence: SequenceNumber,
    /// The end of the previous batch for this index partition, or `start_sequence` if there was none.
    pub after: SequenceNumber,
    /// The sequence number of the last change record that this batch covers.
    pub up_to: SequenceNumber,
    /// The changed index rows, in the order of their change records.
    pub changes: Vec<IndexRow>,
    /// Index rows for items that existed before the index (backfill). They reflect the items as of change record
    /// `up_to` or later.
    pub page: Vec<IndexRow>,
}

/// An index partition's reply to a [`Delivery`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DeliveryReply {
    /// The index partition's position in the sender's change log. It is below the delivery's `after` if changes are
    /// missing, and above its `up_to` if the index partition already has later ones.
    pub up_to: SequenceNumber,
    /// The write capacity that the changes consumed, excluding backfill rows. Set only on the node that evaluated the
    /// command.
    #[serde(skip)]
    pub units: Units,
    /// How long the index partition's hard throughput limit stays exhausted. Meanwhile, table writes that would affect
    /// this index partition are refused.
    pub full_for: Duration,
}

impl DeliveryReply {
    /// Creates the reply of an index partition that has all changes up to `up_to` and consumed no capacity.
    pub fn at_position(up_to: SequenceNumber) -> DeliveryReply {
        DeliveryReply { up_to, ..DeliveryReply::default() }
    }
}

impl_ask!(Delivery, Delivered(DeliveryReply));

/// The progress of a backfill, which processes the items that existed before an index was added. It never moves
/// backwards.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Backfill {
    /// The items up to this row key are processed. An empty key means that none are.
    UpTo(Bytes),
    /// All existing items are processed.
    Done,
}

/// The next batch of changes and backfill rows to deliver to a global index.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Feed {
    /// The change log position at which the table partition learned of the index.
    pub start_sequence: SequenceNumber,
    /// Where the last delivery to each range of the index has ended, as saved with the cursor.
    pub delivered: Arc<Positions>,
    /// The batch starts after this sequence number: `changes` has all index changes from here up to `up_to`.
    pub after: SequenceNumber,
    /// The last change record that the batch covers.
    pub up_to: SequenceNumber,
    /// The changed index rows, in the order of their change records.
    pub changes: Vec<IndexRow>,
    /// The partition's last change record when this batch was read.
    pub last_change: SequenceNumber,
    /// During a backfill: the index rows of a page of items as of `last_change`, and the backfill's progress after that
    /// page.
    pub page: Option<(Vec<IndexRow>, Backfill)>,
    /// Number of items omitted from the backfill page because their index key attributes are invalid.
    pub key_violations: u64,
    /// Timestamp of the batch's first change record.
    pub oldest: Option<Timestamp>,
    /// Whether more change records or backfill pages follow this batch.
    pub more: bool,
}

/// The progress of one global index in one table partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FeedStatus {
    /// The global index.
    pub index: TableId,
    /// All changes up to this record are known to have reached every partition of the index.
    pub cursor: SequenceNumber,
    /// The saved progress of the index's backfill.
    pub backfill: Backfill,
}

/// Reads the next batch of changes to send to a global index. The command runs locally on the partition's leader, so
/// neither it nor its reply ([`Feed`]) is stored or sent to another node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReadFeed {
    /// The global index to read changes for.
    pub index: TableId,
    /// The batch starts after this change record, or after the index's saved cursor if `None`.
    pub after: Option<SequenceNumber>,
    /// The backfill's progress, if the caller is ahead of the progress saved in the partition.
    pub backfill: Option<Backfill>,
    /// The batch ends when its records or their index rows reach this size in bytes. The limit also applies to the
    /// backfill page, with a minimum of 256 KiB.
    pub bytes_max: u64,
}

impl_ask!(ReadFeed, Feed(Box<Feed>));

/// Saves the progress that all partitions of a global index have durably reached. Never moves the progress backwards.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct MoveFeed {
    /// The global index.
    pub index: TableId,
    /// The last change record that all partitions of the index have received.
    pub to: SequenceNumber,
    /// The backfill progress that all partitions of the index have received.
    pub backfill: Backfill,
    /// Where the last delivery has ended, for the ranges of the index that got one since the previous save.
    pub delivered: Positions,
}

impl MoveFeed {
    /// Returns the command that saves this progress, without any deliveries.
    pub fn new(index: TableId, to: SequenceNumber, backfill: Backfill) -> MoveFeed {
        MoveFeed { index, to, backfill, delivered: Positions::default() }
    }

    /// Returns the command that makes a retired partition give up its undelivered changes for a deleted index. Such a
    /// partition takes no table description, which is how the others learn of the deletion.
    pub fn release(index: TableId) -> MoveFeed {
        MoveFeed::new(index, SequenceNumber(u64::MAX), Backfill::Done)
    }
}

/// Reads how far each global index has received this partition's changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DescribeFeeds;

first_version!(1, MoveFeed => "index feed update");
impl_ask!(MoveFeed, Done);
impl_ask!(DescribeFeeds, Feeds(Vec<FeedStatus>));

impl Backfill {
    /// Returns the backfill progress of two merged partitions. If the left one is not done, the items of the right one
    /// are processed again.
    pub fn merge(left: &Backfill, right: &Backfill) -> Backfill {
        if *left == Backfill::Done { right.clone() } else { left.clone() }
    }

    /// Returns the backfill progress of the left and the right half of a partition that is split at `at`.
    pub fn split(&self, at: KeyPosition) -> (Backfill, Backfill) {
        match self {
            Backfill::Done => (Backfill::Done, Backfill::Done),
            Backfill::UpTo(row_key) => match key::row_key_position(row_key) {
                Ok((_, position)) if position >= at => (Backfill::Done, self.clone()),
                _ => (self.clone(), Backfill::UpTo(Bytes::new())),
            },
        }
    }
}
