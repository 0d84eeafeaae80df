//! The cursor of the table's streaming destination, such as a Kinesis stream.
//!
//! The change log keeps every record after the cursor, with both images. The backlog never throttles a client's table:
//! the service that delivers the records must disable a destination that is too far behind. A system table refuses
//! writes instead, because its destination must miss no change.

#[cfg(test)]
mod tests;

use crate::{
    change_log::changes_after,
    command::{Answer, Read, Write},
    evaluate::{EvalContext, EvalReader, Outcome},
    global_indexes::CHANGE_LOG_BYTES_MAX,
    keys::tag,
    parts::{ApplyContext, InFlight, Merge, Part, PartChange, Split, stored},
    state::{PartitionState, Progress, ReadState},
};
use serde::{Deserialize, Serialize};
use stator_catalog::SystemTable;
use stator_changelog::SequenceNumber;
use stator_commands::{
    EntryNumber, Refusal, Reply,
    destination::{DestinationChange, DestinationPage, ReadDestination},
    resize::Drain,
};
use stator_rows::{ReadError, ReadRows};

/// A partition's state for the streaming destination. It is stored only once it differs from the default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Destination {
    /// The highest version of the destination's settings that the partition has applied.
    pub version: u64,
    /// The last change that the destination is known to have, or `None` if the destination is not enabled.
    pub cursor: Option<SequenceNumber>,
}

stator_format::first_version!(1, Destination => "partition's streaming destination");

/// The latest unapplied entry that may enable the destination.
#[derive(Debug, Default)]
pub struct DestinationInFlight(Option<EntryNumber>);

impl InFlight<DestinationChange> for DestinationInFlight {
    fn add(&mut self, entry: EntryNumber, change: &DestinationChange) {
        if matches!(change, DestinationChange::Set { is_enabled: true, .. }) {
            self.0 = Some(entry);
        }
    }

    fn release(&mut self, applied: EntryNumber) {
        self.0.take_if(|entry| *entry <= applied);
    }
}

/// Returns a partition's state for the streaming destination.
pub fn of(state: &PartitionState) -> Destination {
    state.parts.destination
}

/// Returns the approximate size in bytes of the change records after the streaming destination's cursor.
pub fn backlog_bytes(state: &PartitionState) -> u64 {
    of(state).cursor.map_or(0, |cursor| state.change_log().estimate_after(cursor, state.last_change()))
}

impl EvalReader<'_> {
    /// Returns whether a write needs a change record for the streaming destination.
    pub(crate) fn has_destination(&self) -> bool {
        of(self.state()).cursor.is_some() || self.in_flight().destination.0.is_some()
    }

    /// Refuses the writes of a system table whose streaming destination is too far behind.
    pub(crate) fn check_destination_backlog(&self) -> Result<(), Refusal> {
        let is_behind = |cursor| self.state().change_log().bytes_after(cursor) >= CHANGE_LOG_BYTES_MAX;
        let is_full = of(self.state()).cursor.is_some_and(is_behind)
            && self.state().description().is_some_and(|table| SystemTable::is_name(&table.name));
        if is_full { Err(Refusal::ChangeLogFull) } else { Ok(()) }
    }
}

impl Write for DestinationChange {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if reader.is_closed() {
            return Ok(ctx.refused(Refusal::NoSuchTable));
        }
        let (Destination { version: applied, cursor }, last_change) =
            (of(reader.state()), reader.state().last_change());
        let has_effect = match *self {
            DestinationChange::Set { version, .. } => version > applied,
            DestinationChange::Advance(to) if to > last_change => {
                return Ok(ctx.refused(Refusal::Invalid("the cursor cannot pass the last change record".to_owned())));
            }
            DestinationChange::Advance(to) => cursor.is_some_and(|cursor| cursor < to),
        };
        Ok(ctx.done(Ok(has_effect.then_some(PartChange::Destination(*self)))))
    }
}

impl Read for ReadDestination {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let Destination { version, cursor } = state.parts.destination;
        let records = match cursor.filter(|_| self.bytes_max > 0) {
            Some(cursor) => changes_after(self.after.max(cursor), self.bytes_max, state, rows)?,
            None => Vec::new(),
        };
        let page = DestinationPage { version, cursor, last_change: state.progress.last_change, records };
        Ok(Ok(Reply::Destination(Box::new(page))))
    }
}

impl Destination {
    /// Returns the state of a successor whose change log begins after `last_change`.
    fn inherited(self, last_change: SequenceNumber) -> Destination {
        Destination { cursor: self.cursor.map(|_| last_change), ..self }
    }
}

impl Part for Destination {
    const TAGS: &'static [u8] = &[tag::DESTINATION];
    type Change = DestinationChange;
    type InFlight = DestinationInFlight;
    type Read = Destination;

    fn load_row(&mut self, _tag: u8, _rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        *self = stored(value)?;
        Ok(())
    }

    fn for_reads(&self) -> Destination {
        *self
    }

    fn apply(&mut self, change: DestinationChange, at: &mut ApplyContext<'_>) {
        match change {
            DestinationChange::Set { version, .. } if version <= self.version => return,
            DestinationChange::Set { version, is_enabled } => {
                let cursor = is_enabled.then(|| self.cursor.unwrap_or(at.progress.last_change));
                *self = Destination { version, cursor };
            }
            DestinationChange::Advance(to) => self.cursor = self.cursor.map(|cursor| cursor.max(to)),
        }
        self.write_rows(at);
    }

    fn close(&mut self, at: &mut ApplyContext<'_>) {
        if std::mem::take(self) != Destination::default() {
            at.delete(tag::DESTINATION, &[]);
        }
    }

    fn consumed_up_to(&self) -> Option<SequenceNumber> {
        self.cursor
    }

    fn has_pending_work(&self, last_change: SequenceNumber) -> bool {
        self.cursor.is_some_and(|cursor| cursor < last_change)
    }

    /// Gives the destination's service the time to deliver the last changes of a deleted table.
    fn check_close(reader: &mut EvalReader<'_>) -> Result<(), Refusal> {
        match reader.has_destination() {
            true => Err(Refusal::Unavailable("the table's streaming destination is not disabled yet".to_owned())),
            false => Ok(()),
        }
    }

    fn split(&self, at: &Split) -> (Destination, Destination) {
        let half = self.inherited(at.progress.last_change);
        (half, half)
    }

    /// The sources differ only while a new version is on its way to all partitions, so the newer one is valid.
    fn merge(left: &Destination, right: &Destination, at: &Merge) -> Destination {
        let newer = if left.version >= right.version { left } else { right };
        newer.inherited(at.left.last_change.max(at.right.last_change))
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        if *self != Destination::default() {
            at.put(tag::DESTINATION, &[], self);
        }
    }

    fn is_drained(&self, consumer: Drain, progress: &Progress) -> bool {
        !matches!(consumer, Drain::Destination | Drain::All) || !self.has_pending_work(progress.last_change)
    }
}
