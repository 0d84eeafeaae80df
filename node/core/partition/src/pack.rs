//! Batches the changes of all waiting commands into one Raft entry.
//!
//! Guarantees: an entry names its predecessor and holds the changes of at least one command. It never exceeds
//! [`ENTRY_BYTES_MAX`], provided that the caller checks [`is_full`](Pack::is_full) before each command.

use crate::{
    effects::{Effects, Entry},
    overlay::Overlay,
};
use stator_commands::EntryNumber;
use stator_item::{
    Timestamp,
    size::{ITEM_BYTES_MAX, encoded_bytes_max},
};

/// Size in bytes at which a log entry accepts no more commands.
pub const ENTRY_BYTES_FULL: usize = 1024 * 1024;
/// Upper bound on the size of a Raft entry in bytes: an almost full entry plus the largest changes that one command can
/// make. Only the proposer checks it, so nodes may use different values. Together with the other entries of one append,
/// it must fit in a message between nodes (24 MiB).
pub const ENTRY_BYTES_MAX: usize = 20 * 1024 * 1024;

/// Maximum bytes of encoded items that one command adds to a Raft entry. The rest of the entry is reserved for earlier
/// commands, and for the keys and replies of up to 100 items.
pub(crate) const COMMAND_BYTES_MAX: usize = ENTRY_BYTES_MAX - ENTRY_BYTES_FULL - 2 * 1024 * 1024;
/// Maximum bytes of encoded items that a single-item write adds to a Raft entry: the item, its copies in five local
/// indexes, and both images in the change record.
pub(crate) const WRITE_BYTES_MAX: usize = (1 + 5 + 2) * encoded_bytes_max(ITEM_BYTES_MAX);

const _: () = assert!(
    WRITE_BYTES_MAX + encoded_bytes_max(ITEM_BYTES_MAX) <= COMMAND_BYTES_MAX,
    "a write and the item in its stored reply must fit in one log entry"
);

/// Builder for the next Raft entry, which collects the changes of commands.
#[derive(Debug, Default)]
pub struct Pack {
    number: EntryNumber,
    after: EntryNumber,
    effects: Vec<Effects>,
    timestamp: Timestamp,
    bytes: usize,
}

impl Pack {
    /// Returns the number of the Raft entry to which the next command's changes will be added.
    pub fn number(&self, overlay: &Overlay) -> EntryNumber {
        if self.effects.is_empty() { EntryNumber(overlay.last_number().0 + 1) } else { self.number }
    }

    /// Adds a command's changes, computed at `timestamp`, to this Raft entry and to the leader's unapplied changes
    /// (`overlay`).
    pub fn add(&mut self, mut effects: Effects, timestamp: Timestamp, overlay: &mut Overlay) {
        if self.effects.is_empty() {
            self.number = self.number(overlay);
            self.after = overlay.last_entry();
        }
        overlay.add(self.number, &effects, timestamp);
        effects.remove_copies();
        self.bytes += effects.bytes();
        self.timestamp = timestamp;
        self.effects.push(effects);
    }

    /// Returns whether no command has been added since the last Raft entry was taken.
    pub fn is_empty(&self) -> bool {
        self.effects.is_empty()
    }

    /// Returns whether the entry has reached [`ENTRY_BYTES_FULL`] and accepts no more commands.
    pub fn is_full(&self) -> bool {
        self.bytes >= ENTRY_BYTES_FULL
    }

    /// Returns the finished Raft entry, to be proposed in the term of `overlay`, and resets the builder. Returns `None`
    /// if the entry is empty.
    pub fn take(&mut self, overlay: &Overlay) -> Option<Entry> {
        let Pack { number, after, effects, timestamp, .. } = std::mem::take(self);
        if effects.is_empty() {
            return None;
        }
        Some(Entry { term: overlay.term(), number, after, timestamp, effects })
    }
}
