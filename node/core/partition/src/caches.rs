//! A partition's support for caches on other nodes: reads that report the Raft entry they reflect, and the list of
//! items that a command wrote, for invalidation.
//!
//! After an invalidation for a write in entry `n`, a cache may store the item again only if it was read at entry `n` or
//! later. Data read at an entry is at least as new as that entry.

#[cfg(test)]
mod tests;

use crate::{
    command::{Answer, Command, Read, impl_ask},
    effects::{Effects, EntryNumber},
    insights::AccessedKey,
    items::{Get, GetReply, Page, projected},
    parts::PartChange,
    reply::Reply,
    rows::{ReadError, ReadRow, ReadRows},
    state::{PartitionState, ReadState},
    transactions::TransactionChange,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_expression::Projection;
use stator_item::{IndexNumber, key};

/// A read whose reply will be cached.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Load {
    /// Reads one item.
    Item(Get),
    /// Reads one page of a Query or Scan.
    Page(Box<Page>),
}

/// The reply to a cache's [`Load`], with the Raft entry that the data reflects.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct LoadReply {
    /// The last entry that the partition had applied. The data that was read may be newer.
    pub entry: EntryNumber,
    /// The reply to the wrapped read.
    pub reply: Reply,
}

impl_ask!(Load, Loaded(Box<LoadReply>));

impl Read for Load {
    fn keys(&self) -> Vec<AccessedKey> {
        match self {
            Load::Item(get) => get.keys(),
            Load::Page(page) => page.keys(),
        }
    }

    fn is_metered(&self) -> bool {
        true
    }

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

impl Load {
    /// Reads an item from rows that may be newer than `state`, like [`Get::read_live`]. Returns `None` for a page load.
    pub fn read_live(&self, state: &ReadState, rows: &dyn ReadRow) -> Option<Answer> {
        let Load::Item(get) = self else { return None };
        Some(get.read_live(state, rows).map(|answer| answer.map(|reply| loaded(state, reply))))
    }
}

fn loaded(state: &ReadState, reply: Reply) -> Reply {
    Reply::Loaded(Box::new(LoadReply { entry: state.progress.last_entry, reply }))
}

impl GetReply {
    /// Returns this result as it would be if the item had been read with `projection`.
    pub fn project(&self, projection: Option<&Projection>) -> Result<GetReply, ReadError> {
        let (Some(projection), Some(item)) = (projection, &self.item) else { return Ok(self.clone()) };
        Ok(GetReply { item: Some(projected(projection, item)?), read_bytes: self.read_bytes })
    }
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

impl Command {
    /// Converts the command to the [`Load`] that a cache sends in its place. Returns `None` if the command is not
    /// cacheable.
    pub fn load(self) -> Option<Load> {
        match self {
            Command::Get(get) => Some(Load::Item(get)),
            Command::Page(page) => Some(Load::Page(page.into())),
            _ => None,
        }
    }
}
