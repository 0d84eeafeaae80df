//! Gives one write command a view of the partition that includes the changes not applied yet, and tracks the newest
//! unapplied Raft entry that the command has read from.

use super::Base;
use crate::{parts::PartsInFlight, state::PartitionState};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_commands::{CommandId, EntryNumber, Refusal, Reply, codec::decode_outcome};
use stator_item::{KeyPosition, Timestamp};
use stator_rows::{ReadError, RowWrite};
use std::{collections::BTreeMap, sync::Arc};

/// One command's view of the partition: the applied state and rows, plus the changes of Raft entries that are not
/// applied yet.
pub struct EvalReader<'a> {
    base: &'a Base<'a>,
    based_on: Option<EntryNumber>,
    /// The time on which the regions of a global table agree, copied from [`Now`](super::Now).
    pub(crate) regions_ms: Option<u64>,
    /// Rows that this command has already written for earlier items. `None` marks a deleted row.
    written: BTreeMap<Bytes, Option<Bytes>>,
}

impl<'a> EvalReader<'a> {
    /// Creates a reader for one command. `regions_ms` is the time on which a global table's regions agree.
    pub fn new(base: &'a Base<'a>, regions_ms: Option<u64>) -> EvalReader<'a> {
        EvalReader { base, based_on: None, regions_ms, written: BTreeMap::new() }
    }

    /// Returns the newest unapplied Raft entry that this command has read from, if any.
    pub fn based_on(&self) -> Option<EntryNumber> {
        self.based_on
    }

    /// Returns the applied state, without in-flight changes. Use it only for values that only increase, or where
    /// missing an in-flight change is harmless.
    pub fn state(&self) -> &'a PartitionState {
        self.base.state
    }

    /// Reads a row of the `Items` column family, including unapplied writes and this command's own. Fails if the row
    /// exceeds the size limit.
    pub fn row(&mut self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        if let Some(written) = self.written.get(key) {
            return Ok(written.clone());
        }
        let row = match self.base.overlay.row(key) {
            Some((value, entry)) => {
                self.depend_on(entry);
                value
            }
            None => self.base.rows.get(key)?,
        };
        if row.as_ref().is_some_and(|row| row.len() > self.base.row_bytes_max) {
            return Err(ReadError::AboveLimit);
        }
        Ok(row)
    }

    /// Records rows that this command has written, so that the evaluation of its next item sees them.
    pub fn record_writes(&mut self, rows: &[RowWrite]) {
        self.written.extend(rows.iter().map(|row| (row.key.clone(), row.value.clone())));
    }

    /// Returns the recorded outcome of an earlier attempt of this command, if any.
    pub fn earlier_outcome(
        &mut self,
        start_ts: Timestamp,
        id: CommandId,
    ) -> Result<Option<Result<Reply, Refusal>>, ReadError> {
        let outcome = match self.base.overlay.outcome(start_ts, id) {
            Some((outcome, entry)) => {
                self.depend_on(entry);
                Some(outcome)
            }
            None => self.base.state.outcome(start_ts, id),
        };
        let decoded = outcome.map(|outcome| decode_outcome(outcome)).transpose();
        decoded.map_err(|error| ReadError::damaged("reply", error))
    }

    /// Returns the time before which commands are rejected as too old (the low-water mark), including changes to it
    /// that are not applied yet. In milliseconds since the Unix epoch.
    pub fn low_water_mark_ms(&mut self) -> u64 {
        match self.base.overlay.low_water_mark_ms() {
            Some((low_water_mark_ms, entry)) if low_water_mark_ms > self.base.state.progress.low_water_mark_ms => {
                self.depend_on(entry);
                low_water_mark_ms
            }
            _ => self.base.state.progress.low_water_mark_ms,
        }
    }

    /// Returns whether the partition is closed because its table was deleted, even if that Raft entry is not applied
    /// yet.
    pub fn is_closed(&mut self) -> bool {
        if let Some(entry) = self.base.overlay.closed() {
            self.depend_on(entry);
            return true;
        }
        self.base.state.is_closed()
    }

    /// Returns whether the partition was split or merged, so that it has only its change log left.
    pub fn is_retired(&self) -> bool {
        self.base.state.resize.phase.is_retired()
    }

    /// Returns the current table description, including in-flight changes.
    pub fn description(&mut self) -> Option<&'a Arc<TableDescription>> {
        match self.base.overlay.description() {
            Some((description, entry)) => {
                self.depend_on(entry);
                Some(description)
            }
            None => self.base.state.description(),
        }
    }

    /// Returns the table description, or a refusal if items at this position cannot be written to this
    /// partition.
    pub fn table_for(&mut self, position: KeyPosition) -> Result<&'a TableDescription, Refusal> {
        if self.is_closed() {
            return Err(Refusal::NoSuchTable);
        }
        if self.base.state.global_index().is_some() {
            return Err(Refusal::Invalid("items cannot be written directly to an index".to_owned()));
        }
        if !self.base.state.span().contains(position) {
            return Err(Refusal::StaleEpoch { current: self.base.state.epoch() });
        }
        let table = self.description().ok_or_else(|| Refusal::Unavailable("the table is being created".to_owned()))?;
        Ok(table)
    }

    /// Returns a refusal if the change log has reached one of its size limits, so that items must not be written.
    pub fn check_change_log_quota(&self) -> Result<(), Refusal> {
        let state = self.base.state;
        state.parts.check_change_log_quota(&state.change_log())?;
        self.check_destination_backlog()?;
        if self.base.is_stream_full && state.parts.streams.is_enabled() { Err(Refusal::StreamFull) } else { Ok(()) }
    }

    /// Returns the partition's latest timestamp, including in-flight entries.
    pub fn last_timestamp(&self) -> Timestamp {
        self.base.overlay.last_timestamp().max(self.base.state.last_timestamp())
    }

    /// Returns the unapplied changes to the partition's subsystems, such as transactions. A caller that uses such a
    /// change must pass its Raft entry to [`EvalReader::depend_on`].
    pub fn in_flight(&self) -> &'a PartsInFlight {
        &self.base.overlay.parts
    }

    /// Records that the command's outcome depends on a Raft entry that is not applied yet.
    pub fn depend_on(&mut self, entry: EntryNumber) {
        self.based_on = self.based_on.max(Some(entry));
    }
}
