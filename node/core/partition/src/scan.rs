//! Reads one page of a Query, a Scan or a vector search from the rows of one partition.

mod page;
mod search;

pub use page::read_page;
pub use search::{ScanCodes, search_page};

use stator_catalog::KeySpan;
use stator_item::TableId;

/// The rows that a partition owns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnedRange {
    /// The table or global index that the partition belongs to.
    pub table: TableId,
    /// The partition's keys.
    pub span: KeySpan,
    /// The partition's epoch, which it reports when it refuses a read outside `span`.
    pub epoch: u64,
}

impl OwnedRange {
    /// Returns whether the partition owns all of `span`. It must refuse any other range, because the sender would
    /// take a reply for a part of the range as the reply for all of it.
    fn contains(&self, span: KeySpan) -> bool {
        self.span.contains(span.first) && self.span.contains(span.last)
    }
}
