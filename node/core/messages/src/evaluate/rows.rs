//! Collects the row writes of one evaluation, and lets its later reads see them.

use super::ReadRowFn;
use crate::{
    DueSubject,
    keys::EntityKeys,
    records::{Due, decode},
};
use bytes::Bytes;
use stator_format::Record;
use stator_rows::{ReadError, RowWrite};
use std::collections::BTreeMap;

pub(super) struct BufferedRows<'a> {
    read_row: ReadRowFn<'a>,
    /// `None` marks a deleted row.
    writes: BTreeMap<Vec<u8>, Option<Bytes>>,
}

impl<'a> BufferedRows<'a> {
    pub fn new(read_row: ReadRowFn<'a>) -> BufferedRows<'a> {
        BufferedRows { read_row, writes: BTreeMap::new() }
    }

    pub fn get<T: Record>(&mut self, key: &[u8]) -> Result<Option<T>, ReadError> {
        let row = match self.writes.get(key) {
            Some(written) => written.clone(),
            None => (self.read_row)(key)?,
        };
        row.map(|row| decode(&row)).transpose()
    }

    /// Reads a row that another row refers to, so that its absence is corruption.
    pub fn get_referenced<T: Record>(&mut self, key: &[u8]) -> Result<T, ReadError> {
        self.get(key)?.ok_or_else(|| ReadError::damaged(T::NAME, "it is missing, but another row refers to it"))
    }

    pub fn put(&mut self, key: Vec<u8>, value: &impl Record) {
        self.writes.insert(key, Some(stator_format::encode(value, 64).into()));
    }

    pub fn delete(&mut self, key: Vec<u8>) {
        self.writes.insert(key, None);
    }

    /// Moves the entry of `subject` in its due index. `None` means that the subject has no entry.
    pub fn move_due(&mut self, keys: EntityKeys, subject: DueSubject, from_ms: Option<u64>, to_ms: Option<u64>) {
        if from_ms == to_ms {
            return;
        }
        if let Some(from_ms) = from_ms {
            self.delete(keys.due(from_ms, subject.clone()));
        }
        if let Some(to_ms) = to_ms {
            self.put(keys.due(to_ms, subject), &Due);
        }
    }

    pub fn into_writes(self) -> Vec<RowWrite> {
        self.writes.into_iter().map(|(key, value)| RowWrite { key: key.into(), value }).collect()
    }
}
