//! Commands with which a read over several partitions is admitted once, where capacity is enforced.
//!
//! The sender first asks the leaders with [`CheckCapacity`], which costs nothing. If none throttles it, it sends its
//! reads as [`AdmittedRead`]. So a throttled request consumes no capacity, and an admitted one is not stopped by the
//! debt of its own first commands.

use crate::{
    command::{Answer, Command, Read},
    insights::AskedKey,
    items::Page,
    reply::Reply,
    rows::ReadRows,
    state::{PartitionState, ReadState},
    transactions::TransactGet,
};
use serde::{Deserialize, Serialize};

/// The first cluster format in which all nodes know these commands.
pub const ADMISSION_FORMAT: u32 = 6;

/// Reads nothing and costs nothing, but is throttled like any read. Answered with `Reply::Done`.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct CheckCapacity;

/// A read that the table's capacity does not throttle. It is charged, and the partition's hard limit applies.
/// Answered like the read that it holds.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum AdmittedRead {
    /// Continues a Query or Scan whose earlier commands have read and paid for `paid_bytes`. The size of the whole
    /// request is rounded up to units once, as in its `ConsumedCapacity`.
    Page { page: Box<Page>, paid_bytes: u64 },
    /// Must be sent as a strong read.
    TransactGet(TransactGet),
}

impl Command {
    /// Turns a `Page` into [`AdmittedRead::Page`]. Other commands are returned unchanged.
    pub fn into_admitted_page(self, paid_bytes: u64) -> Command {
        match self {
            Command::Page(page) => AdmittedRead::Page { page: Box::new(page), paid_bytes }.into(),
            other => other,
        }
    }
}

impl Read for CheckCapacity {
    const IS_LEADERS: bool = false;

    fn is_metered(&self) -> bool {
        true
    }

    fn read(&self, _state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        Ok(Ok(Reply::Done))
    }
}

impl Read for AdmittedRead {
    const IS_LEADERS: bool = false;

    fn keys(&self) -> Vec<AskedKey> {
        match self {
            AdmittedRead::Page { page, .. } => page.keys(),
            AdmittedRead::TransactGet(get) => get.keys(),
        }
    }

    fn is_metered(&self) -> bool {
        true
    }

    fn prepare(&self, state: &PartitionState, read: &mut ReadState) {
        match self {
            AdmittedRead::Page { page, .. } => page.prepare(state, read),
            AdmittedRead::TransactGet(get) => get.prepare(state, read),
        }
    }

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match self {
            AdmittedRead::Page { page, .. } => page.read(state, rows),
            AdmittedRead::TransactGet(get) => get.read(state, rows),
        }
    }
}
