//! Events in the forms that destinations receive. Source: S3 User Guide, "Event message structure" and "EventBridge
//! event message structure".

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stator_aws::{arn::Owner, date_time};

/// The characters that a form encodes, except `/` and the space.
const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'*').remove(b'/').remove(b' ');
/// The `sourceIPAddress` of an event whose store does not report one.
const UNKNOWN_ADDRESS: &str = "0.0.0.0";

/// The supported types of events.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum EventType {
    Put,
    Post,
    Copy,
    CompleteMultipartUpload,
    Delete,
    DeleteMarkerCreated,
}

impl EventType {
    pub(crate) const ALL: [EventType; 6] = {
        use EventType::*;
        [Put, Post, Copy, CompleteMultipartUpload, Delete, DeleteMarkerCreated]
    };

    /// Returns the `eventName` of a record, and the `reason` of an event on a bus.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            EventType::Put => ("ObjectCreated:Put", "PutObject"),
            EventType::Post => ("ObjectCreated:Post", "POST Object"),
            EventType::Copy => ("ObjectCreated:Copy", "CopyObject"),
            EventType::CompleteMultipartUpload => ("ObjectCreated:CompleteMultipartUpload", "CompleteMultipartUpload"),
            EventType::Delete => ("ObjectRemoved:Delete", "DeleteObject"),
            EventType::DeleteMarkerCreated => ("ObjectRemoved:DeleteMarkerCreated", "DeleteObject"),
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<EventType> {
        EventType::ALL.into_iter().find(|event_type| event_type.names().0 == name)
    }

    pub(crate) fn is_removal(self) -> bool {
        matches!(self, EventType::Delete | EventType::DeleteMarkerCreated)
    }

    /// Returns whether one of a rule's `Event` elements includes this type.
    pub(crate) fn matches(self, pattern: &str) -> bool {
        let wildcard = if self.is_removal() { "s3:ObjectRemoved:*" } else { "s3:ObjectCreated:*" };
        pattern == wildcard || pattern.strip_prefix("s3:") == Some(self.names().0)
    }
}

/// A change of one object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ObjectEvent {
    /// The name of the bucket.
    pub bucket: String,
    /// The key, which is not encoded.
    pub key: String,
    /// The kind of change.
    pub event_type: EventType,
    /// The size in bytes and the ETag of a created object.
    pub content: Option<(u64, String)>,
    /// The version, in a bucket with versioning.
    pub version_id: Option<String>,
    /// The hexadecimal number by which the store orders the events of a key, if it has one.
    pub sequencer: Option<String>,
    /// The user who made the change, if the store reports it.
    pub principal: Option<String>,
    /// The address of that user's client, if the store reports it.
    pub source_address: Option<String>,
}

/// Returns the ARN of a bucket.
pub fn bucket_arn(bucket: &str) -> String {
    format!("arn:aws:s3:::{bucket}")
}

pub(crate) fn encode_key(key: &str) -> String {
    utf8_percent_encode(key, ENCODED).to_string().replace(' ', "+")
}

pub(crate) fn decode_key(encoded: &str) -> String {
    percent_decode_str(&encoded.replace('+', " ")).decode_utf8_lossy().into_owned()
}

fn timestamp(ms: u64) -> String {
    format!("{}Z", date_time::milliseconds(ms))
}

fn hexadecimal(number: u64) -> String {
    format!("{number:016X}")
}

/// Returns the `s3:TestEvent` that a queue or topic gets when it is configured. See [`ObjectEvent::record`] for the
/// arguments.
pub fn test_event(bucket: &str, (number, time_ms): (u64, u64)) -> String {
    let (time, id) = (timestamp(time_ms), hexadecimal(number));
    let event = json!({
        "Service": "Amazon S3", "Event": "s3:TestEvent", "Time": time, "Bucket": bucket, "RequestId": id, "HostId": id,
    });
    event.to_string()
}

impl ObjectEvent {
    /// Returns an event without the optional details.
    pub fn new(bucket: &str, key: &str, event_type: EventType, content: Option<(u64, String)>) -> ObjectEvent {
        let (bucket, key) = (bucket.to_owned(), key.to_owned());
        let (version_id, sequencer, principal, source_address) = (None, None, None, None);
        ObjectEvent { bucket, key, event_type, content, version_id, sequencer, principal, source_address }
    }

    /// Returns the JSON for a function, queue or topic. `number` and `time_ms` are those of the stored message. The
    /// number is the request id, and also the sequencer unless the store has its own.
    pub fn record(&self, owner: &Owner, rule_id: &str, (number, time_ms): (u64, u64)) -> String {
        let (id, account, arn) = (hexadecimal(number), &owner.account_id, bucket_arn(&self.bucket));
        let record = json!({
            "eventVersion": "2.1",
            "eventSource": "aws:s3",
            "awsRegion": owner.region,
            "eventTime": timestamp(time_ms),
            "eventName": self.event_type.names().0,
            "userIdentity": {"principalId": self.principal.as_ref().unwrap_or(account)},
            "requestParameters": {"sourceIPAddress": self.source_address.as_deref().unwrap_or(UNKNOWN_ADDRESS)},
            "responseElements": {"x-amz-request-id": id, "x-amz-id-2": id},
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": rule_id,
                "bucket": {"name": self.bucket, "ownerIdentity": {"principalId": account}, "arn": arn},
                "object": self.object(&encode_key(&self.key), ["eTag", "versionId"], &id),
            },
        });
        json!({"Records": [record]}).to_string()
    }

    /// Returns the JSON for a bus, which adds the remaining fields. See [`ObjectEvent::record`] for the arguments.
    pub fn bus_entry(&self, owner: &Owner, (number, time_ms): (u64, u64)) -> String {
        let id = hexadecimal(number);
        let mut detail = json!({
            "version": "0",
            "bucket": {"name": self.bucket},
            "object": self.object(&self.key, ["etag", "version-id"], &id),
            "request-id": id,
            "requester": self.principal.as_ref().unwrap_or(&owner.account_id),
            "source-ip-address": self.source_address.as_deref().unwrap_or(UNKNOWN_ADDRESS),
            "reason": self.event_type.names().1,
        });
        match self.event_type {
            EventType::Delete => detail["deletion-type"] = "Permanently Deleted".into(),
            EventType::DeleteMarkerCreated => detail["deletion-type"] = "Delete Marker Created".into(),
            _ => {}
        }
        let entry = json!({
            "source": "aws.s3",
            "detail-type": if self.event_type.is_removal() { "Object Deleted" } else { "Object Created" },
            "time": format!("{}Z", date_time::seconds(time_ms)),
            "resources": [bucket_arn(&self.bucket)],
            "detail": detail,
        });
        entry.to_string()
    }

    fn object(&self, key: &str, [etag_field, version_field]: [&str; 2], default_sequencer: &str) -> Value {
        let mut object = json!({"key": key, "sequencer": self.sequencer.as_deref().unwrap_or(default_sequencer)});
        if let Some((size, etag)) = &self.content {
            object["size"] = (*size).into();
            object[etag_field] = etag.as_str().into();
        }
        if let Some(version_id) = &self.version_id {
            object[version_field] = version_id.as_str().into();
        }
        object
    }
}
