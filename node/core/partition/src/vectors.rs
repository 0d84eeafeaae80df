//! Nearest-neighbour search in a vector index.
//!
//! The search compares every vector in the requested range, so the result is exact. AWS's result is approximate.

use crate::{
    command::{Answer, Read},
    scan::search_page,
    state::ReadState,
};
use stator_commands::{Reply, vectors::Search};
use stator_rows::ReadRows;

impl Read for Search {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match state.table() {
            Ok(table) => Ok(search_page(self, table, (&state.progress).into(), rows)?.map(Reply::SearchResult)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}
