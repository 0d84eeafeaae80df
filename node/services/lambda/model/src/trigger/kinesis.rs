//! The records that a function gets from a Kinesis stream. Source: Lambda Developer Guide, "Using Lambda to process
//! records from Amazon Kinesis Data Streams" and "Using event filtering with a Kinesis event source".

use crate::trigger::{BufferedRecord, Filter};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde_json::{Map, Value as Json, json};
use stator_item::Lineage;
use stator_kinesis_model::state::{Record, SequenceNumber, shard_id};
use xxhash_rust::xxh3::xxh3_64;

/// The parts of an event source mapping that its records depend on.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Source {
    /// The ARN of the stream or of its consumer.
    pub arn: String,
    /// The ARN of the function's role.
    pub role_arn: String,
    /// The mapping's filter.
    pub filter: Filter,
}

impl Source {
    /// Returns a record in the form that the function gets. It is not visible if the filter rejects it.
    pub fn convert_record(
        &self,
        at: SequenceNumber,
        arrival_ms: u64,
        lineage: Lineage,
        record: &Record,
    ) -> BufferedRecord {
        let mut element = json!({
            "kinesis": {
                "kinesisSchemaVersion": "1.0",
                "partitionKey": record.partition_key,
                "sequenceNumber": at.to_string(),
                "approximateArrivalTimestamp": arrival_ms as f64 / 1_000.0,
            },
            "eventSource": "aws:kinesis",
            "eventVersion": "1.0",
            "eventID": format!("{}:{at}", shard_id(at.shard)),
            "eventName": "aws:kinesis:record",
            "invokeIdentityArn": self.role_arn,
            "awsRegion": self.arn.split(':').nth(3),
            "eventSourceARN": self.arn,
        });
        let (is_visible, mut json) = (self.filter.accepts_all() || self.accepts(&element, &record.data), Bytes::new());
        if is_visible {
            element["kinesis"]["data"] = STANDARD.encode(&record.data).into();
            // Free the spare capacity, because the limits on memory count only the length.
            json = element.to_string().into_bytes().into_boxed_slice().into();
        }
        let (sequence, key_hash) =
            (stator_changelog::SequenceNumber(at.number), xxh3_64(record.partition_key.as_bytes()));
        BufferedRecord { sequence, created_ms: arrival_ms, key_hash, lineage, is_visible, json }
    }

    /// Patterns name the members of `kinesis` without that prefix, and see `data` only if it is a JSON object.
    fn accepts(&self, element: &Json, data: &[u8]) -> bool {
        let members = [element, &element["kinesis"]].into_iter().filter_map(Json::as_object).flatten();
        let mut flat: Map<String, Json> = members.map(|(name, value)| (name.clone(), value.clone())).collect();
        let object = str::from_utf8(data).ok().and_then(stator_patterns::read).filter(Json::is_object);
        flat.extend(object.map(|object| ("data".to_owned(), object)));
        self.filter.matches(&flat.into())
    }
}

/// Returns whether a pattern compares `data` itself with values, and so could not match any record.
pub fn has_plain_data_pattern(pattern: &str) -> bool {
    serde_json::from_str::<Json>(pattern).is_ok_and(|pattern| pattern["data"].is_array())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARN: &str = "arn:aws:kinesis:us-east-2:123456789012:stream/s";

    fn convert(filter: Filter, data: &'static [u8]) -> BufferedRecord {
        let source = Source { arn: ARN.into(), role_arn: "role".into(), filter };
        let record = Record { partition_key: "k".into(), data: data.into() };
        source.convert_record(SequenceNumber { shard: 6, number: 7 }, 1_545_084_650_987, Default::default(), &record)
    }

    #[test]
    fn record_has_the_fields_of_lambdas_kinesis_event() {
        let (text, number) = (convert(Filter::default(), b"\xff").json, "1000000000600000000000000000007");
        let expected = json!({
            "kinesis": {
                "kinesisSchemaVersion": "1.0", "partitionKey": "k", "sequenceNumber": number, "data": "/w==",
                "approximateArrivalTimestamp": 1_545_084_650.987,
            },
            "eventSource": "aws:kinesis", "eventVersion": "1.0", "eventID": format!("shardId-000000000006:{number}"),
            "eventName": "aws:kinesis:record", "invokeIdentityArn": "role", "awsRegion": "us-east-2",
            "eventSourceARN": ARN,
        });
        assert_eq!(serde_json::from_slice::<Json>(&text).unwrap(), expected);
    }

    #[test]
    fn filter_matches_the_decoded_data_and_the_metadata() {
        let (on_data, on_key) = (r#"{"data": {"a": [1]}}"#, r#"{"partitionKey": ["k"]}"#);
        for (pattern, data, passes) in [
            (on_data, &br#" {"a": 1}"#[..], true),
            (on_data, br#"{"a": 2}"#, false),
            (on_data, br#"{"a": 1"#, false),
            (on_data, b"\xff", false),
            (on_data, br#"{"a": 1, "b": "\ud83d"}"#, true),
            (on_key, b"\xff", true),
            (r#"{"partitionKey": ["other"], "data": {"a": [1]}}"#, br#"{"a": 1}"#, false),
        ] {
            assert_eq!(convert(Filter::parse([pattern]).unwrap(), data).is_visible, passes, "{pattern} {data:?}");
        }
        assert!(has_plain_data_pattern(r#"{"data": ["a"]}"#) && !has_plain_data_pattern(on_data));
    }
}
