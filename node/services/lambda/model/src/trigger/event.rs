//! Builds the JSON events with which a trigger invokes its function.

use crate::trigger::Shard;
use bytes::Bytes;
use stator_aws::{arn::Owner, date_time};
use stator_catalog::{StreamLabel, StreamView};
use stator_changelog::{SequenceNumber, ShardId};
use stator_commands::streams::StreamRecord;
use stator_dynamodb_model::api::{
    ApiError,
    operation::streams::{RecordSource, label_text, write_record},
};
use stator_item::{Lineage, TableId, json::write_string};
use stator_patterns::Filter;
use xxhash_rust::xxh3::xxh3_64;

/// The maximum size of the stream records and tumbling window state in one event: Lambda's 6 MB quota for a synchronous
/// payload, minus space for the surrounding JSON.
pub const EVENT_BYTES_MAX: usize = 6 * 1024 * 1024 - 8 * 1024;

/// The table stream that a trigger reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Source {
    /// The region and account of the table.
    pub owner: Owner,
    /// The ID of the table.
    pub table: TableId,
    /// The label that identifies the stream among the table's streams.
    pub stream: StreamLabel,
    /// The images that the stream's records contain (`StreamViewType`).
    pub view: StreamView,
    arn: String,
}

/// A stream record that is buffered until it has been processed or discarded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BufferedRecord {
    /// The record's sequence number in its shard.
    pub sequence: SequenceNumber,
    /// The record's creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The hash of the item's key or partition key. Records with the same hash are delivered in order.
    pub key_hash: u64,
    /// The length of the chain of function invocations that produced this record, used to detect recursive loops.
    pub lineage: Lineage,
    /// Whether the function may get the record. It does not if the record's item has not changed, for example.
    pub is_visible: bool,
    /// The record as an element of the event's `Records` array.
    pub json: Bytes,
}

impl BufferedRecord {
    /// Hides a table's record from the function unless it passes the filter.
    pub fn apply_filter(&mut self, filter: &Filter) {
        let json = || str::from_utf8(&self.json).ok().and_then(stator_patterns::read);
        self.is_visible = self.is_visible && json().is_none_or(|json| filter.matches(&json));
    }
}

impl Source {
    /// Describes a stream of the table with this ID and name.
    pub fn new(owner: Owner, (table, table_name): (TableId, &str), stream: StreamLabel, view: StreamView) -> Source {
        let arn = owner.stream_arn(table_name, &label_text(stream));
        Source { owner, table, stream, view, arn }
    }

    /// Returns the stream's ARN.
    pub fn arn(&self) -> &str {
        &self.arn
    }

    /// Returns the stream's shard with this id.
    pub fn shard(&self, id: ShardId) -> Shard {
        Shard::Table { id, source_arn: self.arn.as_str().into() }
    }

    /// Converts a stream record to the form in which it is buffered and sent to the function.
    ///
    /// # Errors
    /// Fails if the record's images cannot be decoded.
    pub fn convert_record(&self, record: &StreamRecord, shard: ShardId) -> Result<BufferedRecord, ApiError> {
        let record_source = RecordSource {
            owner: &self.owner,
            table: self.table,
            stream: self.stream,
            shard,
            view: self.view,
            arn: Some(&self.arn),
        };
        let mut json = Vec::with_capacity(512);
        write_record(record, &record_source, &mut json)?;
        // Hashing the encoded key is enough, because it is identical in all records of an item.
        let key_hash = xxh3_64(&record.keys);
        let (sequence, created_ms, lineage) = (record.sequence, record.created_ms, record.by.lineage());
        let is_visible = record.is_visible();
        Ok(BufferedRecord { sequence, created_ms, key_hash, lineage, is_visible, json: json.into() })
    }
}

/// The tumbling window that a function call belongs to.
#[derive(Clone, Copy, Debug)]
pub struct WindowContext<'a> {
    /// The start of the window, in milliseconds since the Unix epoch.
    pub start_ms: u64,
    /// The end of the window, in milliseconds since the Unix epoch.
    pub end_ms: u64,
    /// The window's current state, as JSON.
    pub state: &'a [u8],
    /// The shard that the window belongs to.
    pub shard: &'a Shard,
    /// Whether this is the window's final call (`isFinalInvokeForWindow`).
    pub is_final: bool,
    /// Whether the window ends early because its state is too large (`isWindowTerminatedEarly`).
    pub is_terminated_early: bool,
}

/// Builds the event `{"Records": [...]}`, with the members of a tumbling window if one is given (Lambda Developer
/// Guide, "Tumbling windows").
pub fn event<'r>(records: impl IntoIterator<Item = &'r BufferedRecord>, window: Option<WindowContext<'_>>) -> Bytes {
    let mut out = br#"{"Records":["#.to_vec();
    for (index, record) in records.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        out.extend_from_slice(&record.json);
    }
    out.push(b']');
    if let Some(window) = window {
        write_window(&window, &mut out);
    }
    out.push(b'}');
    out.into()
}

fn write_window(window: &WindowContext<'_>, out: &mut Vec<u8>) {
    let (start, end) = (format_seconds(window.start_ms), format_seconds(window.end_ms));
    out.extend_from_slice(format!(r#","window":{{"start":"{start}","end":"{end}"}},"state":"#).as_bytes());
    out.extend_from_slice(window.state);
    out.extend_from_slice(format!(r#","shardId":"{}","eventSourceARN":"#, window.shard).as_bytes());
    write_string(window.shard.source_arn(), out);
    let (is_final, is_early) = (window.is_final, window.is_terminated_early);
    out.extend_from_slice(
        format!(r#","isFinalInvokeForWindow":{is_final},"isWindowTerminatedEarly":{is_early}"#).as_bytes(),
    );
}

/// Formats milliseconds since the Unix epoch like `2015-05-11T21:21:33Z`.
pub fn format_seconds(ms: u64) -> String {
    format!("{}Z", date_time::seconds(ms))
}

/// Formats milliseconds since the Unix epoch like `2015-05-11T21:21:33.291Z`.
pub fn format_milliseconds(ms: u64) -> String {
    format!("{}Z", date_time::milliseconds(ms))
}
