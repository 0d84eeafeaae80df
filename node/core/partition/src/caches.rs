//! A partition's support for caches on other nodes: reads that report the Raft entry they reflect, and the list of
//! items that a command wrote, for invalidation.
//!
//! After an invalidation for a write in entry `n`, a cache may store the item again only if it was read at entry `n` or
//! later. Data read at an entry is at least as new as that entry.

#[cfg(test)]
mod tests;

use crate::{
    command::{Answer, Read},
    effects::Effects,
    parts::PartChange,
    state::{PartitionState, ReadState},
    transactions::TransactionChange,
};
use bytes::Bytes;
use stator_commands::{
    Reply,
    caches::{Load, LoadReply},
};
use stator_item::{IndexNumber, key};
use stator_rows::{ReadRow, ReadRows};

impl Read for Load {
    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        match self {
            Load::Item(get) => get.prepare(state, read),
            Load::Page(page) => page.prepare(state, read),
        }
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let answer = match self {
            Load::Item(get) => get.read(state, rows)?,
            Load::Page(page) => page.read(state, rows)?,
        };
        Ok(answer.map(|reply| loaded(state, reply)))
    }
}

impl ReadState {
    /// Reads an item for a cache from rows that may be newer than this state, like [`ReadState::get_live`]. Returns
    /// `None` if `load` asks for a page of items.
    pub fn load_live(&self, load: &Load, rows: &dyn ReadRow) -> Option<Answer> {
        let Load::Item(get) = load else { return None };
        Some(self.get_live(get, rows).map(|answer| answer.map(|reply| loaded(self, reply))))
    }
}

fn loaded(state: &ReadState, reply: Reply) -> Reply {
    Reply::Loaded(Box::new(LoadReply { entry: state.progress.last_entry, reply }))
}

impl Effects {
    /// Returns the row keys of all items that are written or that get a transaction intent. In a partition of a global
    /// index, these are the row keys of index entries.
    pub fn written_items(&self) -> impl Iterator<Item = &Bytes> {
        let rows = self.items.iter().flat_map(|item| &item.rows).chain(&self.rows).map(|row| &row.key);
        let intents = self.parts.iter().filter_map(|change| match change {
            PartChange::Transactions(TransactionChange::AddIntent { row_key, .. }) => Some(row_key),
            _ => None,
        });
        rows.filter(|row_key| key::row_key_index(row_key) == Some(IndexNumber::ITEMS)).chain(intents)
    }
}
