//! Packing: the effects of all commands that wait become one entry.
//!
//! Guarantees: an entry names the one before it and holds at least one command's effects; it never exceeds
//! [`ENTRY_BYTES_MAX`], if its packer is asked [`is_full`](Pack::is_full) before each command.

use crate::{
    effects::{Effects, Entry, EntryNumber},
    overlay::Overlay,
};
use stator_item::{
    Timestamp,
    size::{ITEM_BYTES_MAX, encoded_bytes_max},
};

/// No command joins an entry that has reached this size.
pub const ENTRY_BYTES_FULL: usize = 1024 * 1024;
/// Above the greatest entry: one that was almost full when the largest effects joined it.
/// Only the proposer checks it, so nodes may differ. With one append's other entries it must fit a message between
/// nodes (24 MiB).
pub const ENTRY_BYTES_MAX: usize = 20 * 1024 * 1024;

/// The most bytes of encoded items in the effects of one command. The rest of an entry is for the commands before it,
/// and for the keys and replies of up to 100 items.
pub(crate) const COMMAND_BYTES_MAX: usize = ENTRY_BYTES_MAX - ENTRY_BYTES_FULL - 2 * 1024 * 1024;
/// The most bytes of encoded items that a write of one item has in its effects: the item, its copies in five local
/// indexes, and both images of the change record.
pub(crate) const WRITE_BYTES_MAX: usize = (1 + 5 + 2) * encoded_bytes_max(ITEM_BYTES_MAX);

const _: () = assert!(
    WRITE_BYTES_MAX + encoded_bytes_max(ITEM_BYTES_MAX) <= COMMAND_BYTES_MAX,
    "a write and the item in its remembered reply must fit an entry"
);

/// The entry being packed.
#[derive(Debug, Default)]
pub struct Pack {
    number: EntryNumber,
    after: EntryNumber,
    effects: Vec<Effects>,
    timestamp: Timestamp,
    bytes: usize,
}

impl Pack {
    /// The number of the entry to which the next effects are added.
    pub fn number(&self, overlay: &Overlay) -> EntryNumber {
        if self.effects.is_empty() { EntryNumber(overlay.last_number().0 + 1) } else { self.number }
    }

    /// Adds a command's effects, evaluated at `timestamp`, to this entry and to the overlay.
    pub fn add(&mut self, mut effects: Effects, timestamp: Timestamp, overlay: &mut Overlay) {
        if self.effects.is_empty() {
            self.number = self.number(overlay);
            self.after = overlay.last_entry();
        }
        overlay.add(self.number, &effects, timestamp);
        effects.shorten();
        self.bytes += effects.bytes();
        self.timestamp = timestamp;
        self.effects.push(effects);
    }

    pub fn is_empty(&self) -> bool {
        self.effects.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= ENTRY_BYTES_FULL
    }

    /// The entry with everything that was added, to be proposed in `overlay`'s term. The next one begins.
    pub fn take(&mut self, overlay: &Overlay) -> Option<Entry> {
        let Pack { number, after, effects, timestamp, .. } = std::mem::take(self);
        if effects.is_empty() {
            return None;
        }
        Some(Entry { term: overlay.term(), number, after, timestamp, effects })
    }
}
