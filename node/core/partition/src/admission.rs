//! Admission control for reads that span several partitions: checks the throughput limit, and executes the reads that
//! have passed this check.

use crate::{
    command::{Answer, Read},
    state::{PartitionState, ReadState},
};
use stator_commands::{
    Reply,
    admission::{AdmittedRead, CheckCapacity},
    strong_tables::UseCapacity,
};
use stator_rows::ReadRows;

impl Read for CheckCapacity {
    fn read(&self, _state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        Ok(Ok(Reply::Done))
    }
}

impl Read for UseCapacity {
    fn read(&self, _state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        Ok(Ok(Reply::Done))
    }
}

impl Read for AdmittedRead {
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
