//! Reads that fill the read caches of other nodes. Each reply includes the last Raft entry that the partition had
//! applied.

use crate::{
    ask::impl_ask,
    command::{Command, EntryNumber},
    items::{Get, Page},
    reply::Reply,
};
use serde::{Deserialize, Serialize};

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
    /// The last Raft entry that the partition had applied. The data that was read may be newer.
    pub entry: EntryNumber,
    /// The reply to the wrapped read.
    pub reply: Reply,
}

impl_ask!(Load, Loaded(Box<LoadReply>));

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
