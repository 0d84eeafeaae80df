//! Turns a change into the JSON record that AWS sends to a Kinesis stream. It differs from a DynamoDB Streams record.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use stator_aws::{
    arn::hashed_uuid,
    render::{self, Object},
};
use stator_catalog::TableDescription;
use stator_changelog::{ChangeKind, ChangeRecord, ChangedBy};
use stator_item::{Item, PartitionId, RowError, Value, json::write_item_json, row, size::item_size};
use stator_kinesis_model::state::{Precision, Record, hash_key};
use std::cmp::Ordering;

/// The most bytes of a record's data. It exceeds the limit for clients, because JSON is larger than the items.
const DATA_BYTES_MAX: usize = 3 << 20;

/// The origin of a batch of changes.
pub(crate) struct Source<'a> {
    pub region: &'a str,
    pub table: &'a TableDescription,
    pub partition: PartitionId,
    pub precision: Precision,
}

/// A converted change.
pub(crate) struct Converted {
    pub record: Record,
    /// Whether an image is omitted, because the record would exceed [`DATA_BYTES_MAX`].
    pub is_truncated: bool,
}

impl Source<'_> {
    /// Returns the record for a change, or `None` if it changed no item.
    pub fn convert(&self, change: &ChangeRecord) -> Result<Option<Converted>, RowError> {
        let event_name = match change.kind {
            ChangeKind::Insert => "INSERT",
            ChangeKind::Modify => "MODIFY",
            ChangeKind::Remove => "REMOVE",
            ChangeKind::Touch => return Ok(None),
        };
        let decode = |image: &Option<Bytes>| image.as_ref().map(|encoded| row::decode_item(encoded)).transpose();
        let (new, old, mut keys) = (decode(&change.new_image)?, decode(&change.old_image)?, Item::new());
        for attribute in [&self.table.key.hash].into_iter().chain(&self.table.key.range) {
            let value = new.as_ref().or(old.as_ref()).and_then(|image| image.get(&attribute.name));
            keys.extend(value.map(|value| (attribute.name.clone(), value.clone())));
        }
        let items = [("Keys", Some(keys)), ("NewImage", new), ("OldImage", old)];
        let size_bytes = items.iter().filter_map(|(_, item)| item.as_ref()).map(item_size).sum::<usize>();
        let mut parts: Vec<_> = items.into_iter().filter_map(|(name, item)| Some((name, item_json(item?)))).collect();
        let (count, keys_json) = (parts.len(), String::from_utf8_lossy(&parts[0].1).into_owned());
        while parts.iter().map(|(_, json)| json.len()).sum::<usize>() > DATA_BYTES_MAX {
            parts.pop();
        }
        let data = self.render(change, event_name, &parts, size_bytes as u64).into();
        let record = Record { partition_key: format!("{:032X}", hash_key(&keys_json)), data };
        Ok(Some(Converted { record, is_truncated: parts.len() < count }))
    }

    fn render(&self, change: &ChangeRecord, event_name: &str, parts: &[(&str, Vec<u8>)], size_bytes: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(384 + parts.iter().map(|(_, json)| json.len()).sum::<usize>());
        let mut object = Object::begin(&mut out);
        let position = format!("{}/{}/{}/{}", self.region, self.partition, change.sequence.0, change.created_ms);
        render::string(self.region, object.member("awsRegion"));
        render::string(&hashed_uuid(&position).to_string(), object.member("eventID"));
        render::string(event_name, object.member("eventName"));
        object.member("userIdentity").extend_from_slice(match change.by {
            ChangedBy::TimeToLive => br#"{"principalId":"dynamodb.amazonaws.com","type":"Service"}"#,
            ChangedBy::Client | ChangedBy::Function { .. } => b"null",
        });
        render::string("application/json", object.member("recordFormat"));
        render::string(&self.table.name, object.member("tableName"));
        let mut details = Object::begin(object.member("dynamodb"));
        let has_microseconds = self.precision == Precision::Microsecond;
        let created = if has_microseconds { created_us(change) } else { change.created_ms };
        render::integer(created, details.member("ApproximateCreationDateTime"));
        if has_microseconds {
            render::string("MICROSECOND", details.member("ApproximateCreationDateTimePrecision"));
        }
        parts.iter().for_each(|(name, json)| details.member(name).extend_from_slice(json));
        render::integer(size_bytes, details.member("SizeBytes"));
        details.end();
        render::string("aws:dynamodb", object.member("eventSource"));
        object.end();
        out
    }
}

/// Clocks have milliseconds here. The microseconds come from the write's version, so that consumers can use them to
/// order an item's changes.
fn created_us(change: &ChangeRecord) -> u64 {
    let within = match change.timestamp.wall_ms.cmp(&change.created_ms) {
        Ordering::Less => 0,
        Ordering::Equal => u64::from(change.timestamp.counter).min(999),
        Ordering::Greater => 999,
    };
    change.created_ms.saturating_mul(1_000).saturating_add(within)
}

fn item_json(mut item: Item) -> Vec<u8> {
    item.values_mut().for_each(encode_binaries);
    let mut json = Vec::new();
    write_item_json(&item, &mut json);
    json
}

/// AWS encodes binary values twice: see Amazon DynamoDB Developer Guide, "Using Kinesis Data Streams to capture changes
/// to DynamoDB".
fn encode_binaries(value: &mut Value) {
    let encode = |bytes: &Bytes| Bytes::from(BASE64_STANDARD.encode(bytes));
    match value {
        Value::Binary(bytes) => *bytes = encode(bytes),
        Value::BinarySet(set) => *set = set.iter().map(encode).collect(),
        Value::List(values) => values.iter_mut().for_each(encode_binaries),
        Value::Map(values) => values.values_mut().for_each(encode_binaries),
        _ => {}
    }
}
