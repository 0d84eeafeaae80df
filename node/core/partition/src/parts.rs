//! Lists the subsystems of a partition (transactions, streams, TTL and others) and the state that each keeps apart from
//! item rows. Evaluation, log entries, apply, loading and change log trimming treat all subsystems uniformly through
//! this module.

#[cfg(test)]
mod tests;

use crate::{
    archive::Archive,
    change_log::ChangeLog,
    destination::Destination,
    evaluate::EvalReader,
    expiry::Expiries,
    global_indexes::{Feeds, SourcePositions},
    keys,
    regions::Regions,
    state::Progress,
    streams::Streams,
    strong_tables::Follower,
    transactions::Transactions,
    triggers::Triggers,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{PartitionDescription, TableDescription};
use stator_changelog::SequenceNumber;
use stator_commands::{EntryNumber, Refusal, resize::Drain};
use stator_format::Record;
use stator_item::{Bounds, IndexNumber, KeyPosition, PartitionId};
use stator_rows::{FamilyKind, ReadError, RowWrites};

/// The state of one subsystem of a partition, such as transactions or streams. It changes only when log entries are
/// applied, and is identical on every replica.
///
/// Guarantee: loading the rows that a subsystem has written restores the same state.
pub trait Part: Default + Clone + PartialEq {
    /// The tag bytes that identify this subsystem's row keys in the `State` column family.
    const TAGS: &'static [u8];
    /// Whether this subsystem follows the change log to its end, and so needs every record after the last one that it
    /// has [consumed](Part::consumed_up_to).
    const HAS_CURSOR: bool = true;
    /// A change to this subsystem's state, as stored in a Raft entry.
    type Change: Record;
    /// Tracks this subsystem's unapplied changes, which the leader must see when it evaluates later commands.
    type InFlight: InFlight<Self::Change>;
    /// The view of this subsystem's state that reads need. It must be cheap to create.
    type Read: Clone;

    /// Loads one stored state row, given its tag, the rest of its key and its value.
    fn load_row(&mut self, tag: u8, rest: &[u8], value: &[u8]) -> Result<(), ReadError>;

    /// Called once after all stored rows have been loaded.
    fn loaded(&mut self) {}

    /// Returns the view of this state that is used to serve reads.
    fn for_reads(&self) -> Self::Read;

    /// Applies a committed change and writes the affected state rows.
    fn apply(&mut self, change: Self::Change, at: &mut ApplyContext<'_>);

    /// Adapts the state to a table description that is being applied. `is_first` is true for the partition's first
    /// description, unless a restore has already ingested items.
    fn apply_description(&mut self, _table: &TableDescription, _is_first: bool, _at: &mut ApplyContext<'_>) {}

    /// Clears this subsystem's state because the table and its rows are being deleted.
    fn close(&mut self, at: &mut ApplyContext<'_>);

    /// Called when the low-water mark advances. Commands with a start timestamp before the given millisecond are
    /// rejected from then on.
    fn advance_low_water_mark(&mut self, _start_ms: u64, _at: &mut ApplyContext<'_>) {}

    /// Called after all changes of a Raft entry have been applied.
    fn end_entry(&mut self, _entry: EntryNumber, _at: &mut ApplyContext<'_>) {}

    /// Returns the last change record that this subsystem no longer needs, or `None` if it does not use the change log.
    fn consumed_up_to(&self) -> Option<SequenceNumber> {
        None
    }

    /// Returns whether a consumer still has to process changes up to `last_change`. The Raft group does not quiesce
    /// while this is true.
    fn has_pending_work(&self, _last_change: SequenceNumber) -> bool {
        false
    }

    /// Refuses item writes while the change log retains too many bytes that this subsystem still needs.
    fn check_change_log_quota(&self, _log: &ChangeLog<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    /// If this subsystem holds too many or too old records, returns a new low-water mark in milliseconds. Commands that
    /// started before that time are then rejected, so their records can be dropped.
    fn low_water_mark_due(&self, _now_ms: u64) -> Option<u64> {
        None
    }

    /// If this subsystem stores rows of its own next to the items, as TTL does, returns the index number in their row
    /// keys.
    fn item_indexes(&self) -> Option<IndexNumber> {
        None
    }

    /// Returns the item that a prepared transaction will write to `row_key`. Log entries omit that item because every
    /// replica already has it.
    fn prepared_item(&self, _row_key: &[u8]) -> Option<&Bytes> {
        None
    }

    /// Refuses to close the partition of a deleted table while other partitions or change log consumers still depend on
    /// this subsystem's state.
    fn check_close(_reader: &mut EvalReader<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    /// Returns this subsystem's state for the left and right child of a partition split. The children's change logs
    /// start empty and continue the parent's, which is retained until all consumers have read it.
    fn split(&self, at: &Split) -> (Self, Self);

    /// Returns this subsystem's state for the successor of a merge, given the states of both sources.
    fn merge(left: &Self, right: &Self, at: &Merge) -> Self;

    /// Writes all rows of this subsystem's state, so that loading them restores it.
    fn write_rows(&self, at: &mut ApplyContext<'_>);

    /// Drops the state that passes to the successors of a split or merge. This is the last moment at which the
    /// subsystem may delete rows next to the items.
    fn retire(&mut self, _at: &mut ApplyContext<'_>, _successors: &[PartitionDescription]) {}

    /// Returns whether `consumer` needs nothing more from this subsystem of a retired partition.
    fn is_drained(&self, _consumer: Drain, _progress: &Progress) -> bool {
        true
    }
}

/// Tracks the changes to one subsystem, such as transactions, that the leader has computed but not yet applied.
pub trait InFlight<Change>: Default {
    /// Records a change that is part of the given log entry.
    fn add(&mut self, _entry: EntryNumber, _change: &Change) {}

    /// Removes the changes of all log entries up to and including `applied`.
    fn release(&mut self, _applied: EntryNumber) {}
}

/// The no-op implementation, for subsystems whose unapplied changes do not affect later commands.
impl<Change> InFlight<Change> for () {}

/// The parameters of a partition split.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Split {
    /// The first position of the right child partition.
    pub position: KeyPosition,
    /// The parent partition's key range and log positions at the time of the split.
    pub progress: Progress,
    /// The ids of the left and right child partitions.
    pub partitions: (PartitionId, PartitionId),
    /// Time of the split, in milliseconds since 1970. It is later than the opening time of every shard of the
    /// partition.
    pub now_ms: u64,
}

/// The parameters of a partition merge.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Merge {
    /// The key range and final log positions of the source with the lower tokens.
    pub left: Progress,
    /// The key range and final log positions of the source with the higher tokens.
    pub right: Progress,
    /// The ids of the left and right source.
    pub sources: (PartitionId, PartitionId),
    /// The id of the successor.
    pub partition: PartitionId,
    /// The time at which the later source retired, in milliseconds since 1970.
    pub now_ms: u64,
}

/// The context for applying a change to a subsystem's state: the partition's log positions and the batch of row writes.
pub struct ApplyContext<'a> {
    /// The partition to which the change is applied.
    pub partition: PartitionId,
    /// The partition's span and its positions in the Raft log and the change log.
    pub progress: &'a Progress,
    /// When the leader built the Raft entry that is being applied, in milliseconds since 1970.
    pub now_ms: u64,
    /// Whether the partition is retired, so that the rows in its key range belong to its successors.
    pub is_retired: bool,
    /// The batch that collects the resulting row writes.
    pub writes: &'a mut RowWrites,
}

impl ApplyContext<'_> {
    /// Encodes `value` and writes it to the state row with the key `tag | rest`.
    pub fn put(&mut self, tag: u8, rest: &[u8], value: &impl Record) {
        self.put_encoded(tag, rest, stator_format::encode(value, 64));
    }

    /// Writes an already encoded value to the state row with the key `tag | rest`.
    pub fn put_encoded(&mut self, tag: u8, rest: &[u8], value: Vec<u8>) {
        self.writes.put(FamilyKind::State, keys::state_key(self.partition, tag, rest), value);
    }

    /// Deletes the state row with the key `tag | rest`.
    pub fn delete(&mut self, tag: u8, rest: &[u8]) {
        self.writes.delete(FamilyKind::State, keys::state_key(self.partition, tag, rest));
    }

    /// Deletes the state rows with `tag` whose key suffix is less than `end`, or all rows with `tag` if `end` is
    /// `None`.
    pub fn delete_below(&mut self, tag: u8, end: Option<&[u8]>) {
        let (start, all) = keys::tag_bounds(self.partition, tag);
        let end = end.map(|end| keys::state_key(self.partition, tag, end).to_vec()).or(all);
        self.writes.delete_range(FamilyKind::State, (start, end));
    }

    /// Deletes a range of rows in the `Items` column family, unless the partition is retired.
    pub fn delete_items(&mut self, bounds: Bounds) {
        if !self.is_retired {
            self.writes.delete_range(FamilyKind::Items, bounds);
        }
    }
}

/// Decodes the value of a state row.
pub(crate) fn stored<T: Record>(value: &[u8]) -> Result<T, ReadError> {
    stator_format::decode(value).map_err(|error| ReadError::damaged("state row", error))
}

/// Parses the key suffix of a state row as a big-endian `u64`.
pub(crate) fn number(rest: &[u8]) -> Result<u64, ReadError> {
    rest.try_into().map(u64::from_be_bytes).map_err(|_| ReadError::damaged("state row", "unexpected key format"))
}

macro_rules! parts {
    ($($(#[doc = $doc:literal])+ $name:ident: $part:ident,)+) => {
        /// The state of all subsystems of a partition, such as transactions and streams.
        #[derive(Clone, PartialEq, Debug, Default)]
        pub struct Parts {
            $($(#[doc = $doc])+ pub $name: $part,)+
        }

        /// The state that reads need from each subsystem, such as transactions and streams.
        #[derive(Clone, Debug)]
        pub struct ReadParts {
            $($(#[doc = $doc])+ pub $name: <$part as Part>::Read,)+
        }

        /// The unapplied changes of each subsystem, such as transactions and streams.
        #[derive(Debug, Default)]
        pub struct PartsInFlight {
            $($(#[doc = $doc])+ pub $name: <$part as Part>::InFlight,)+
        }

        /// A change to the state of one subsystem, such as transactions or streams.
        #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
        pub enum PartChange {
            $($(#[doc = $doc])+ $part(#[serde(with = "stator_format::versioned")] <$part as Part>::Change),)+
        }

        impl Parts {
            /// Passes a stored state row to the subsystem that owns the key tag `tag`. Returns `false` if none owns it.
            pub fn load_row(&mut self, tag: u8, rest: &[u8], value: &[u8]) -> Result<bool, ReadError> {
                $(if <$part as Part>::TAGS.contains(&tag) {
                    return self.$name.load_row(tag, rest, value).map(|()| true);
                })+
                Ok(false)
            }

            /// Notifies all subsystems that their stored rows have been loaded.
            pub fn loaded(&mut self) {
                $(self.$name.loaded();)+
            }

            /// Returns the state that reads need from each subsystem.
            pub fn for_reads(&self) -> ReadParts {
                ReadParts { $($name: self.$name.for_reads(),)+ }
            }

            /// Applies a committed change to the subsystem that it belongs to.
            pub fn apply(&mut self, change: PartChange, at: &mut ApplyContext<'_>) {
                match change {
                    $(PartChange::$part(change) => self.$name.apply(change, at),)+
                }
            }

            /// Passes a table description that is being applied to all subsystems.
            pub fn apply_description(&mut self, table: &TableDescription, is_first: bool, at: &mut ApplyContext<'_>) {
                $(self.$name.apply_description(table, is_first, at);)+
            }

            /// Clears the state of all subsystems because the table is being deleted.
            pub fn close(&mut self, at: &mut ApplyContext<'_>) {
                $(self.$name.close(at);)+
            }

            /// Notifies all subsystems that commands that started before the given time (the low-water mark) are now
            /// rejected.
            pub fn advance_low_water_mark(&mut self, start_ms: u64, at: &mut ApplyContext<'_>) {
                $(self.$name.advance_low_water_mark(start_ms, at);)+
            }

            /// Notifies all subsystems that a Raft entry has been fully applied.
            pub fn end_entry(&mut self, entry: EntryNumber, at: &mut ApplyContext<'_>) {
                $(self.$name.end_entry(entry, at);)+
            }

            /// Returns the last change record that no subsystem needs any more, or `None` if none uses the change log.
            pub fn consumed_up_to(&self) -> Option<SequenceNumber> {
                [$(self.$name.consumed_up_to()),+].into_iter().flatten().min()
            }

            /// Returns the last change record that every consumer with a cursor has processed. Such consumers, for
            /// example global indexes, read the change log up to its end. Streams have no cursor and are ignored.
            pub fn consumed_by_cursors(&self) -> Option<SequenceNumber> {
                [$(self.$name.consumed_up_to().filter(|_| <$part as Part>::HAS_CURSOR)),+].into_iter().flatten().min()
            }

            /// Returns whether any consumer of the change log still has to process changes up to `last_change`.
            pub fn has_pending_work(&self, last_change: SequenceNumber) -> bool {
                $(self.$name.has_pending_work(last_change))||+
            }

            /// Refuses item writes while the change log retains too many bytes for any of its consumers.
            pub fn check_change_log_quota(&self, log: &ChangeLog<'_>) -> Result<(), Refusal> {
                $(self.$name.check_change_log_quota(log)?;)+
                Ok(())
            }

            /// Returns the item that a prepared transaction will write to `row_key`, if any.
            pub fn prepared_item(&self, row_key: &[u8]) -> Option<&Bytes> {
                [$(self.$name.prepared_item(row_key)),+].into_iter().flatten().next()
            }

            /// Refuses to close the partition of a deleted table while any subsystem, such as transactions, has
            /// unfinished work.
            pub fn check_close(reader: &mut EvalReader<'_>) -> Result<(), Refusal> {
                $(<$part as Part>::check_close(reader)?;)+
                Ok(())
            }

            /// Returns the latest low-water mark, in milliseconds, that any subsystem requests in order to drop old
            /// records. Commands that started before it are then rejected.
            pub fn low_water_mark_due(&self, now_ms: u64) -> Option<u64> {
                [$(self.$name.low_water_mark_due(now_ms)),+].into_iter().flatten().max()
            }

            /// Returns the index numbers in the row keys of the auxiliary rows that are stored next to the items, such
            /// as the TTL index.
            pub fn item_indexes(&self) -> impl Iterator<Item = IndexNumber> {
                [$(self.$name.item_indexes()),+].into_iter().flatten()
            }

            /// Returns the subsystems' state for both children of a partition split.
            pub fn split(&self, at: &Split) -> (Parts, Parts) {
                $(let $name = self.$name.split(at);)+
                (Parts { $($name: $name.0,)+ }, Parts { $($name: $name.1,)+ })
            }

            /// Returns the subsystems' state for the successor of a merge.
            pub fn merge(left: &Parts, right: &Parts, at: &Merge) -> Parts {
                Parts { $($name: <$part as Part>::merge(&left.$name, &right.$name, at),)+ }
            }

            /// Writes all rows of all subsystems.
            pub fn write_rows(&self, at: &mut ApplyContext<'_>) {
                $(Part::write_rows(&self.$name, at);)+
            }

            /// Drops the state of all subsystems that passes to the successors of a split or merge.
            pub fn retire(&mut self, at: &mut ApplyContext<'_>, successors: &[PartitionDescription]) {
                $(Part::retire(&mut self.$name, at, successors);)+
            }

            /// Returns whether `consumer` needs nothing more from any subsystem of a retired partition.
            pub fn is_drained(&self, consumer: Drain, progress: &Progress) -> bool {
                $(Part::is_drained(&self.$name, consumer, progress))&&+
            }
        }

        impl PartsInFlight {
            /// Records an unapplied change that is part of log entry `entry`.
            pub fn add(&mut self, entry: EntryNumber, change: &PartChange) {
                match change {
                    $(PartChange::$part(change) => self.$name.add(entry, change),)+
                }
            }

            /// Removes the changes of all log entries up to and including `applied`.
            pub fn release(&mut self, applied: EntryNumber) {
                $(InFlight::<<$part as Part>::Change>::release(&mut self.$name, applied);)+
            }
        }
    };
}

// Raft entries identify a subsystem by its position in this list, so add new ones at the end.
parts! {
    /// Transaction intents, decisions and request tokens.
    transactions: Transactions,
    /// In a table partition: how far its changes have been delivered to each global index.
    feeds: Feeds,
    /// In a global index partition: how far it has received the changes of each table partition.
    received: SourcePositions,
    /// The shards of the table's streams.
    streams: Streams,
    /// The position of each event source mapping in this partition's stream.
    triggers: Triggers,
    /// The time to live attribute by which items expire.
    expiries: Expiries,
    /// How far this partition's changes have been replicated to each other region.
    regions: Regions,
    /// How far each backup chain has archived this partition.
    archive: Archive,
    /// How far the table's streaming destination has received this partition's changes.
    destination: Destination,
    /// In a replica table of a strongly consistent global table: how far it has followed the shared table.
    follower: Follower,
}

impl PartChange {
    /// Returns the approximate size of the change in bytes, both in memory and in a log entry.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            PartChange::Transactions(change) => change.bytes(),
            PartChange::Triggers(change) => change.bytes(),
            _ => 64,
        }
    }
}
