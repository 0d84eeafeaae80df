//! Reads one page of a Query, a Scan or a vector search from the rows of one partition.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod page;
mod search;

pub use page::read_page;
pub use search::search_page;

use stator_catalog::TokenRange;
use stator_item::TableId;

/// The rows that a partition owns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnedRange {
    /// The table or global index that the partition belongs to.
    pub table: TableId,
    /// The partition's range of partition key hashes.
    pub tokens: TokenRange,
    /// The partition's epoch, which it reports when it refuses a read outside `tokens`.
    pub epoch: u64,
}

impl OwnedRange {
    /// Returns whether the partition owns all of `tokens`. It must refuse any other range, because the sender would
    /// take a reply for a part of the range as the reply for all of it.
    fn contains(&self, tokens: TokenRange) -> bool {
        self.tokens.contains(tokens.first) && self.tokens.contains(tokens.last)
    }
}
