//! Reads of one evaluation: applied state and rows under the overlay. Notes the newest entry in flight that was seen.

use super::Base;
use crate::{
    codec,
    command::CommandId,
    effects::{EntryNumber, RowWrite},
    parts::PartsInFlight,
    reply::{Refusal, Reply},
    rows::ReadError,
    state::PartitionState,
    streams::stream_quota_used,
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_item::{Timestamp, Token};
use std::{collections::BTreeMap, sync::Arc};

pub struct Reading<'a> {
    base: &'a Base<'a>,
    based_on: Option<EntryNumber>,
    /// As in [`Now`](super::Now).
    pub(crate) regions_ms: Option<u64>,
    /// Rows as the command itself leaves them, item by item.
    written: BTreeMap<Bytes, Option<Bytes>>,
}

impl<'a> Reading<'a> {
    pub fn new(base: &'a Base<'a>, regions_ms: Option<u64>) -> Reading<'a> {
        Reading { base, based_on: None, regions_ms, written: BTreeMap::new() }
    }

    pub fn based_on(&self) -> Option<EntryNumber> {
        self.based_on
    }

    /// Of what only rises, or is looked at without harm before it is applied: the applied state.
    pub fn state(&self) -> &'a PartitionState {
        self.base.state
    }

    pub fn row(&mut self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        if let Some(written) = self.written.get(key) {
            return Ok(written.clone());
        }
        let row = match self.base.overlay.row(key) {
            Some((value, entry)) => {
                self.saw(entry);
                value
            }
            None => self.base.rows.get(key)?,
        };
        if row.as_ref().is_some_and(|row| row.len() > self.base.row_bytes_max) {
            return Err(ReadError::AboveLimit);
        }
        Ok(row)
    }

    /// The command goes on with another item, on top of these rows.
    pub fn wrote(&mut self, rows: &[RowWrite]) {
        self.written.extend(rows.iter().map(|row| (row.key.clone(), row.value.clone())));
    }

    /// The outcome of an earlier attempt of this command.
    pub fn remembered(&mut self, birth: Timestamp, id: CommandId) -> Result<Option<Result<Reply, Refusal>>, ReadError> {
        let outcome = match self.base.overlay.outcome(birth, id) {
            Some((outcome, entry)) => {
                self.saw(entry);
                Some(outcome)
            }
            None => self.base.state.outcome(birth, id),
        };
        let decoded = outcome.map(|outcome| codec::decode_outcome(outcome)).transpose();
        decoded.map_err(|error| ReadError::damaged("reply", error))
    }

    pub fn mark_ms(&mut self) -> u64 {
        match self.base.overlay.mark_ms() {
            Some((mark_ms, entry)) if mark_ms > self.base.state.progress.mark_ms => {
                self.saw(entry);
                mark_ms
            }
            _ => self.base.state.progress.mark_ms,
        }
    }

    pub fn is_closed(&mut self) -> bool {
        if let Some(entry) = self.base.overlay.closed() {
            self.saw(entry);
            return true;
        }
        self.base.state.is_closed()
    }

    /// The description as the commands before this one have left it.
    pub fn description(&mut self) -> Option<&'a Arc<TableDescription>> {
        match self.base.overlay.description() {
            Some((description, entry)) => {
                self.saw(entry);
                Some(description)
            }
            None => self.base.state.description(),
        }
    }

    /// The description, if items with this token may be written here.
    pub fn table_for(&mut self, token: Token) -> Result<&'a TableDescription, Refusal> {
        if self.is_closed() {
            return Err(Refusal::NoSuchTable);
        }
        if self.base.state.global_index().is_some() {
            return Err(Refusal::Invalid("items are not written to an index".to_owned()));
        }
        if !self.base.state.tokens().contains(token) {
            return Err(Refusal::StaleEpoch { current: self.base.state.epoch() });
        }
        let table = self.description().ok_or_else(|| Refusal::Unavailable("the table is being made".to_owned()))?;
        Ok(table)
    }

    /// Refuses a write of items while the change log has reached one of its limits.
    pub fn check_change_log_room(&self) -> Result<(), Refusal> {
        let state = self.base.state;
        state.parts.check_room(&state.change_log())?;
        if stream_quota_used(state) >= self.base.stream_quota_bytes { Err(Refusal::StreamFull) } else { Ok(()) }
    }

    pub fn last_timestamp(&self) -> Timestamp {
        self.base.overlay.last_timestamp().max(self.base.state.last_timestamp())
    }

    /// What features have in flight. Whoever uses any of it [says so](Reading::saw).
    pub fn in_flight(&self) -> &'a PartsInFlight {
        &self.base.overlay.parts
    }

    /// The outcome rests on what that entry carries.
    pub fn saw(&mut self, entry: EntryNumber) {
        self.based_on = self.based_on.max(Some(entry));
    }
}
