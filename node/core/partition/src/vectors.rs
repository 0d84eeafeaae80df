//! Nearest-neighbour search in a vector index.

use crate::{
    command::{Answer, Read},
    scan::{ScanCodes, search_page},
    state::ReadState,
};
use stator_commands::{Reply, vectors::Search};
use stator_rows::ReadRows;

impl Read for Search {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        state.search(self, rows, &|_| None)
    }
}

impl ReadState {
    /// Runs one page of a search. It is approximate if `scan_codes` returns candidates, and exact otherwise.
    pub fn search(&self, search: &Search, rows: &dyn ReadRows, scan_codes: ScanCodes<'_>) -> Answer {
        match self.table() {
            Ok(table) => {
                Ok(search_page(search, table, (&self.progress).into(), rows, scan_codes)?.map(Reply::SearchResult))
            }
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}
