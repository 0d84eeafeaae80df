//! The destinations of tables: streams that receive a table's changes. Source: Amazon DynamoDB Developer Guide, "Using
//! Kinesis Data Streams to capture changes to DynamoDB".

use crate::state::{StreamId, StreamStatus, Streams};
use serde::{Deserialize, Serialize};
use stator_catalog::{Catalog, CatalogRefusal, Outcome, Stamp, TableStatus, section::Event};
use stator_item::TableId;
use std::sync::Arc;

/// The latest destination of a table. It stays after it is disabled, until the table is deleted or gets another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Destination {
    /// The table.
    pub table: TableId,
    /// The stream. A later stream with the same name gets no changes, because its owner may be somebody else.
    pub stream: StreamId,
    /// `StreamArn`.
    pub stream_arn: String,
    /// `ApproximateCreationDateTimePrecision`.
    pub precision: Precision,
    /// `DestinationStatus`.
    pub status: DestinationStatus,
    /// Set if the stream lacks changes from before the destination was disabled.
    pub failure: Option<Failure>,
    /// The version that the table's partitions must get. It rises with each change.
    pub version: u64,
    /// The version from which the partitions' sequence numbers are valid. It rises when the destination is enabled, and
    /// after `stator recover`, which can make a partition use a number again.
    pub first_version: u64,
}

/// The unit of a record's `ApproximateCreationDateTime`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Precision {
    /// `MILLISECOND`.
    Millisecond,
    /// `MICROSECOND`.
    Microsecond,
}

/// The status of a destination. In all but `Active` and `Disabled`, some partitions may lack its version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DestinationStatus {
    /// `ENABLING`.
    Enabling,
    /// `ACTIVE`.
    Active,
    /// `UPDATING`.
    Updating,
    /// `DISABLING`. Unless the destination has failed, it still receives the changes that are waiting.
    Disabling,
    /// `DISABLED`.
    Disabled,
}

/// The reason why a disabled destination's stream lacks changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// The undelivered changes on a node exceeded their limit.
    #[error("too many changes were waiting for the stream")]
    BacklogFull,
    /// The stream cannot store such old changes exactly once.
    #[error("changes were waiting for the stream for 14 days")]
    TooOld,
    /// The stream was deleted.
    #[error("the stream was deleted")]
    StreamDeleted,
    /// A partition has a version that the catalog has lost.
    #[error("`stator recover` has discarded a change of the destination")]
    Recovered,
    /// The destination was being disabled, and the stream did not accept the waiting changes.
    #[error("the stream did not accept the last changes")]
    NotDrained,
}

/// A change of a table's destination. It is refused with [`CatalogRefusal::Invalid`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DestinationUpdate {
    /// EnableKinesisStreamingDestination.
    Enable(StreamId, Precision),
    /// UpdateKinesisStreamingDestination.
    SetPrecision(StreamId, Precision),
    /// DisableKinesisStreamingDestination. If the destination has failed, this only clears the failure.
    Disable(StreamId),
    /// Disables the destination because of a partition that has this version.
    Fail(u64, Failure),
    /// Records that all partitions have this version.
    Finish(u64),
}

impl DestinationStatus {
    /// Returns the name in the DynamoDB API.
    pub fn name(self) -> &'static str {
        match self {
            DestinationStatus::Enabling => "ENABLING",
            DestinationStatus::Active => "ACTIVE",
            DestinationStatus::Updating => "UPDATING",
            DestinationStatus::Disabling => "DISABLING",
            DestinationStatus::Disabled => "DISABLED",
        }
    }
}

impl Destination {
    /// Returns whether the partitions must retain their changes once they have the destination's version.
    pub fn is_enabled(&self) -> bool {
        !matches!(self.status, DestinationStatus::Disabling | DestinationStatus::Disabled)
    }

    /// Returns whether all partitions have the destination's version.
    pub fn is_settled(&self) -> bool {
        matches!(self.status, DestinationStatus::Active | DestinationStatus::Disabled)
    }

    /// Returns whether the partitions' leaders deliver changes.
    pub fn is_delivering(&self) -> bool {
        self.status != DestinationStatus::Disabled && self.failure.is_none()
    }

    fn with_status(&self, status: DestinationStatus) -> Destination {
        Destination { status, version: self.version + 1, ..self.clone() }
    }

    fn failed(&self, version_min: u64, failure: Failure) -> Destination {
        let version = self.version.max(version_min) + 1;
        Destination { status: DestinationStatus::Disabling, failure: Some(failure), version, ..self.clone() }
    }

    fn updated(&self, update: DestinationUpdate) -> Result<Destination, CatalogRefusal> {
        let refuse = |required: &str| {
            let status = self.status.name();
            Err(invalid(&format!("The table's Kinesis streaming destination is {status}, but must be {required}.")))
        };
        Ok(match update {
            DestinationUpdate::Enable(..) => return refuse("DISABLED"),
            DestinationUpdate::SetPrecision(stream, _) | DestinationUpdate::Disable(stream)
                if stream != self.stream =>
            {
                return Err(invalid(NO_DESTINATION));
            }
            DestinationUpdate::SetPrecision(..) if self.status != DestinationStatus::Active => return refuse("ACTIVE"),
            DestinationUpdate::SetPrecision(_, precision) if precision == self.precision => {
                return Err(invalid("The Kinesis streaming destination already has this precision."));
            }
            DestinationUpdate::SetPrecision(_, precision) => {
                Destination { precision, ..self.with_status(DestinationStatus::Updating) }
            }
            DestinationUpdate::Disable(_) if self.is_enabled() => self.with_status(DestinationStatus::Disabling),
            DestinationUpdate::Disable(_) if self.failure.is_some() && self.is_settled() => {
                Destination { failure: None, ..self.clone() }
            }
            DestinationUpdate::Disable(_) => return refuse("ACTIVE"),
            DestinationUpdate::Fail(version, failure)
                if version > self.version || version >= self.first_version && self.is_delivering() =>
            {
                self.failed(version, failure)
            }
            DestinationUpdate::Finish(version) if version == self.version => {
                let status = if self.is_enabled() { DestinationStatus::Active } else { DestinationStatus::Disabled };
                Destination { status, ..self.clone() }
            }
            DestinationUpdate::Fail(..) | DestinationUpdate::Finish(_) => self.clone(),
        })
    }
}

/// The message for a request that names a stream which is not the table's destination.
pub const NO_DESTINATION: &str = "The stream is not the table's Kinesis streaming destination.";

fn invalid(message: &str) -> CatalogRefusal {
    CatalogRefusal::Invalid(message.to_owned())
}

impl Streams {
    /// Returns a table's latest destination, which may be disabled.
    pub fn destination(&self, table: TableId) -> Option<&Arc<Destination>> {
        self.destinations.get(&table)
    }

    /// Returns the latest destinations of all tables.
    pub fn destinations(&self) -> impl Iterator<Item = &Arc<Destination>> {
        self.destinations.values()
    }

    pub(crate) fn fail_destinations_of(&mut self, stream: StreamId) {
        for destination in self.destinations.values_mut().filter(|one| one.stream == stream && one.is_delivering()) {
            *destination = Arc::new(destination.failed(0, Failure::StreamDeleted));
        }
    }
}

pub(crate) fn apply(
    table: TableId,
    update: DestinationUpdate,
    catalog: &mut Catalog,
    at: &Stamp,
) -> Result<Outcome, CatalogRefusal> {
    let streams = catalog.section::<Streams>();
    let old = streams.destination(table);
    let new = match (update, old) {
        (DestinationUpdate::Enable(id, precision), _)
            if old.is_none_or(|old| old.status == DestinationStatus::Disabled) =>
        {
            let status = catalog.table_by_id(table).map(|table| table.status);
            if !matches!(status, Some(TableStatus::Active | TableStatus::Updating)) {
                return Err(invalid("The table must be ACTIVE to get a Kinesis streaming destination."));
            }
            let stream = streams.stream_by_id(id).filter(|stream| stream.status != StreamStatus::Deleting);
            let stream_arn = stream.ok_or_else(|| invalid("The Kinesis stream was deleted."))?.arn.clone();
            // Follow the clock, so that the version exceeds those that `stator recover` has discarded.
            let version = at.now_ms.max(old.map_or(0, |old| old.version) + 1);
            let (status, first_version) = (DestinationStatus::Enabling, version);
            Destination { table, stream: id, stream_arn, precision, status, failure: None, version, first_version }
        }
        (_, Some(old)) => old.updated(update)?,
        (DestinationUpdate::Fail(..) | DestinationUpdate::Finish(_), None) => return Ok(Outcome::Unchanged),
        (_, None) => return Err(invalid(NO_DESTINATION)),
    };
    if old.is_some_and(|old| **old == new) {
        return Ok(Outcome::Unchanged);
    }
    catalog.section_mut::<Streams>().destinations.insert(table, Arc::new(new));
    Ok(Outcome::Done)
}

/// A clone keeps its destinations enabled, because they write only to the clone's own streams.
pub(crate) fn on_event(catalog: &mut Catalog, event: Event<'_>) {
    match event {
        Event::TableDeleted(table) if catalog.section::<Streams>().destination(table).is_some() => {
            catalog.section_mut::<Streams>().destinations.remove(&table);
        }
        // Send the version again, because a recovered partition may have lost it.
        Event::Recovered => {
            for old in catalog.section_mut::<Streams>().destinations.values_mut() {
                *old = Arc::new(match old.is_enabled() {
                    true => {
                        Destination { first_version: old.version + 1, ..old.with_status(DestinationStatus::Updating) }
                    }
                    false => old.with_status(DestinationStatus::Disabling),
                });
            }
        }
        _ => {}
    }
}
