//! What features remember in a partition, beside its rows: the one list of them. Everything else in the spine (evaluation, entries, apply,
//! loading, trimming of the change log) speaks to all of them alike.

#[cfg(test)]
mod tests;

use crate::{
    archive::Archive,
    change_log::ChangeLog,
    effects::EntryNumber,
    evaluate::Reading,
    expiry::Expiries,
    global_indexes::{Feeds, Received},
    keys,
    regions::Regions,
    reply::Refusal,
    rows::{FamilyKind, ReadError, RowWrites},
    state::Progress,
    streams::Streams,
    transactions::Transactions,
    triggers::Triggers,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::TableDescription;
use stator_changelog::SequenceNumber;
use stator_format::Record;
use stator_item::{Bounds, IndexNumber, PartitionId, Token};

/// What one feature remembers. Changes only as entries are applied, and is the same on every replica.
///
/// Guarantees: the rows that it writes, loaded again, are the same.
pub trait Part: Default + Clone + PartialEq {
    /// Of its rows in the family `State`.
    const TAGS: &'static [u8];
    /// Whether it reads every record after those that it has [passed](Part::passed).
    const HAS_CURSOR: bool = true;
    /// How entries change it.
    type Change: Record;
    /// What evaluation must know of changes that are not applied yet.
    type InFlight: InFlight<Self::Change>;
    /// What answering reads needs of it. Cheap to take.
    type Read: Clone;

    /// Takes a stored row: its tag, the rest of its key, and its value.
    fn load_row(&mut self, tag: u8, rest: &[u8], value: &[u8]) -> Result<(), ReadError>;

    /// All stored rows are taken.
    fn loaded(&mut self) {}

    fn for_reads(&self) -> Self::Read;

    fn apply(&mut self, change: Self::Change, at: &mut Applying<'_>);

    /// Does what a description says that is being applied. `is_first`: nothing can have been written before.
    fn follow(&mut self, _table: &TableDescription, _is_first: bool, _at: &mut Applying<'_>) {}

    /// The table is gone, and its rows with it.
    fn close(&mut self, at: &mut Applying<'_>);

    /// Commands that were born before this millisecond are not taken any more.
    fn raise_mark(&mut self, _birth_ms: u64, _at: &mut Applying<'_>) {}

    /// All of an entry is applied.
    fn end_entry(&mut self, _entry: EntryNumber, _at: &mut Applying<'_>) {}

    /// The last change record that it needs no more; `None`: it needs none.
    fn passed(&self) -> Option<SequenceNumber> {
        None
    }

    /// Whether somebody has still to work on changes up to `last_change`: until then the group does not fall asleep.
    fn is_waiting(&self, _last_change: SequenceNumber) -> bool {
        false
    }

    /// Refuses writes of items while the change log holds too much for it.
    fn check_room(&self, _log: &ChangeLog<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    /// The birth (milliseconds) that it would have the mark raised to now, because it remembers too much or too old things.
    fn mark_due(&self, _now_ms: u64) -> Option<u64> {
        None
    }

    /// The index numbers under which it has rows in the family `Items`.
    fn item_indexes(&self) -> Option<IndexNumber> {
        None
    }

    /// The item of a row that an entry has without it, as every replica has it here.
    fn prepared_item(&self, _row_key: &[u8]) -> Option<&Bytes> {
        None
    }

    /// Refuses the end of a partition that others still ask for something.
    fn check_close(_reading: &mut Reading<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    /// What each of the two partitions remembers into which this one is split. Their change logs begin empty, behind this one's, which stays
    /// until everybody has passed it.
    fn split(&self, at: &Split) -> (Self, Self);
}

/// Changes of one feature that were evaluated and are not applied.
pub trait InFlight<Change>: Default {
    fn add(&mut self, _entry: EntryNumber, _change: &Change) {}

    /// Lets go of what the entries up to `applied` carried.
    fn release(&mut self, _applied: EntryNumber) {}
}

/// Nothing of it concerns evaluation before it is applied.
impl<Change> InFlight<Change> for () {}

/// Where a partition is split.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Split {
    /// The first token of the right one.
    pub token: Token,
    /// Of the partition that is split.
    pub progress: Progress,
    pub partitions: (PartitionId, PartitionId),
    /// When, in milliseconds since 1970: later than any shard of the partition was opened.
    pub now_ms: u64,
}

/// A partition while a change is applied to it.
pub struct Applying<'a> {
    pub partition: PartitionId,
    pub progress: &'a Progress,
    /// When the entry was evaluated, in milliseconds since 1970.
    pub now_ms: u64,
    pub writes: &'a mut RowWrites,
}

impl Applying<'_> {
    /// Writes a row of the state.
    pub fn put(&mut self, tag: u8, rest: &[u8], value: &impl Record) {
        self.put_encoded(tag, rest, stator_format::encode(value, 64));
    }

    pub fn put_encoded(&mut self, tag: u8, rest: &[u8], value: Vec<u8>) {
        self.writes.put(FamilyKind::State, keys::state_key(self.partition, tag, rest), value);
    }

    pub fn delete(&mut self, tag: u8, rest: &[u8]) {
        self.writes.delete(FamilyKind::State, keys::state_key(self.partition, tag, rest));
    }

    /// Deletes the rows with the tag whose keys go on with less than `end`; `None`: all of them.
    pub fn delete_below(&mut self, tag: u8, end: Option<&[u8]>) {
        let (start, all) = keys::tag_bounds(self.partition, tag);
        let end = end.map(|end| keys::state_key(self.partition, tag, end).to_vec()).or(all);
        self.writes.delete_range(FamilyKind::State, (start, end));
    }

    /// Deletes rows of the family `Items`.
    pub fn delete_items(&mut self, bounds: Bounds) {
        self.writes.delete_range(FamilyKind::Items, bounds);
    }
}

/// A stored value of the state.
pub(crate) fn stored<T: Record>(value: &[u8]) -> Result<T, ReadError> {
    stator_format::decode(value).map_err(|error| ReadError::damaged("state row", error))
}

/// The number that the rest of a state row's key is.
pub(crate) fn number(rest: &[u8]) -> Result<u64, ReadError> {
    rest.try_into().map(u64::from_be_bytes).map_err(|_| ReadError::damaged("state row", "its key has another form"))
}

macro_rules! parts {
    ($($(#[doc = $doc:literal])+ $name:ident: $part:ident,)+) => {
        /// What all features remember.
        #[derive(Clone, PartialEq, Debug, Default)]
        pub struct Parts {
            $($(#[doc = $doc])+ pub $name: $part,)+
        }

        /// What of it reads are answered with.
        #[derive(Clone, Debug)]
        pub struct ReadParts {
            $(pub $name: <$part as Part>::Read,)+
        }

        /// What of it is in flight.
        #[derive(Debug, Default)]
        pub struct PartsInFlight {
            $(pub $name: <$part as Part>::InFlight,)+
        }

        /// A change of what one of them remembers.
        #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
        pub enum PartChange {
            $($part(#[serde(with = "stator_format::versioned")] <$part as Part>::Change),)+
        }

        impl Parts {
            /// `false`: the tag is nobody's.
            pub fn load_row(&mut self, tag: u8, rest: &[u8], value: &[u8]) -> Result<bool, ReadError> {
                $(if <$part as Part>::TAGS.contains(&tag) {
                    return self.$name.load_row(tag, rest, value).map(|()| true);
                })+
                Ok(false)
            }

            pub fn loaded(&mut self) {
                $(self.$name.loaded();)+
            }

            pub fn for_reads(&self) -> ReadParts {
                ReadParts { $($name: self.$name.for_reads(),)+ }
            }

            pub fn apply(&mut self, change: PartChange, at: &mut Applying<'_>) {
                match change {
                    $(PartChange::$part(change) => self.$name.apply(change, at),)+
                }
            }

            pub fn follow(&mut self, table: &TableDescription, is_first: bool, at: &mut Applying<'_>) {
                $(self.$name.follow(table, is_first, at);)+
            }

            pub fn close(&mut self, at: &mut Applying<'_>) {
                $(self.$name.close(at);)+
            }

            pub fn raise_mark(&mut self, birth_ms: u64, at: &mut Applying<'_>) {
                $(self.$name.raise_mark(birth_ms, at);)+
            }

            pub fn end_entry(&mut self, entry: EntryNumber, at: &mut Applying<'_>) {
                $(self.$name.end_entry(entry, at);)+
            }

            /// The last change record that all of them have passed; `None`: none of them needs any.
            pub fn passed(&self) -> Option<SequenceNumber> {
                [$(self.$name.passed()),+].into_iter().flatten().min()
            }

            /// The same for those that read the log to its end, which streams do not.
            pub fn passed_by_cursors(&self) -> Option<SequenceNumber> {
                [$(self.$name.passed().filter(|_| <$part as Part>::HAS_CURSOR)),+].into_iter().flatten().min()
            }

            pub fn is_waiting(&self, last_change: SequenceNumber) -> bool {
                $(self.$name.is_waiting(last_change))||+
            }

            pub fn check_room(&self, log: &ChangeLog<'_>) -> Result<(), Refusal> {
                $(self.$name.check_room(log)?;)+
                Ok(())
            }

            pub fn prepared_item(&self, row_key: &[u8]) -> Option<&Bytes> {
                [$(self.$name.prepared_item(row_key)),+].into_iter().flatten().next()
            }

            pub fn check_close(reading: &mut Reading<'_>) -> Result<(), Refusal> {
                $(<$part as Part>::check_close(reading)?;)+
                Ok(())
            }

            pub fn mark_due(&self, now_ms: u64) -> Option<u64> {
                [$(self.$name.mark_due(now_ms)),+].into_iter().flatten().max()
            }

            pub fn item_indexes(&self) -> impl Iterator<Item = IndexNumber> {
                [$(self.$name.item_indexes()),+].into_iter().flatten()
            }

            /// Nothing calls it before partitions split.
            pub fn split(&self, at: &Split) -> (Parts, Parts) {
                $(let $name = self.$name.split(at);)+
                (Parts { $($name: $name.0,)+ }, Parts { $($name: $name.1,)+ })
            }
        }

        impl PartsInFlight {
            pub fn add(&mut self, entry: EntryNumber, change: &PartChange) {
                match change {
                    $(PartChange::$part(change) => self.$name.add(entry, change),)+
                }
            }

            pub fn release(&mut self, applied: EntryNumber) {
                $(InFlight::<<$part as Part>::Change>::release(&mut self.$name, applied);)+
            }
        }
    };
}

// Entries name them by their places in this list: a new one goes to its end.
parts! {
    /// Intents, decisions and request tokens.
    transactions: Transactions,
    /// How far the global indexes have the changes of this partition, one of a table.
    feeds: Feeds,
    /// What this partition, one of a global index, has of its sources.
    received: Received,
    /// The shards of the table's streams.
    streams: Streams,
    /// How far event source mappings have come.
    triggers: Triggers,
    /// By which attribute items expire.
    expiries: Expiries,
    /// How far other regions have the changes of this partition.
    regions: Regions,
    /// How far the chains of the archive have this partition.
    archive: Archive,
}

impl PartChange {
    /// About how many bytes it takes, in memory and in a log entry.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            PartChange::Transactions(change) => change.bytes(),
            PartChange::Triggers(change) => change.bytes(),
            _ => 64,
        }
    }
}
