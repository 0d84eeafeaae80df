//! Executes the command that reads one page of a Query or Scan.

#[cfg(test)]
mod tests;

use crate::{
    command::{Answer, Read},
    scan::{OwnedRange, read_page},
    state::{Progress, ReadState},
};
use stator_commands::{Reply, items::Page};
use stator_rows::ReadRows;

impl From<&Progress> for OwnedRange {
    fn from(progress: &Progress) -> OwnedRange {
        OwnedRange { table: progress.table, span: progress.span, epoch: progress.epoch }
    }
}

impl Read for Page {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match state.table() {
            Ok(table) => Ok(read_page(self, table, (&state.progress).into(), rows)?.map(Reply::Page)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}
