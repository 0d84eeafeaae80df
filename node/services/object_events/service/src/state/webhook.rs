//! Parses the requests that object stores send to the webhook: records like S3's from MinIO and Ceph, and the events of
//! SeaweedFS's filer.

mod seaweedfs;

use crate::state::{EventType, ObjectEvent, event::decode_key};
use serde::Deserialize;
use std::net::IpAddr;

/// The path of the webhook. No bucket has such a name. Each query parameter is a bucket's name with its token, because
/// SeaweedFS has one URL for all buckets.
pub const PATH: &str = "/_stator/object-events";
/// The most bytes in a request.
pub const BODY_BYTES_MAX: usize = 32 << 10;

#[derive(Deserialize)]
struct Body {
    #[serde(rename = "Records")]
    records: Option<Vec<Record>>,
    key: Option<String>,
    message: Option<seaweedfs::Change>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    #[serde(default)]
    event_source: String,
    event_name: String,
    #[serde(default)]
    user_identity: Identity,
    #[serde(default)]
    request_parameters: Parameters,
    s3: Subject,
}

#[derive(Default, Deserialize)]
struct Identity {
    #[serde(rename = "principalId")]
    principal: Option<String>,
}

#[derive(Default, Deserialize)]
struct Parameters {
    #[serde(rename = "sourceIPAddress")]
    source_address: Option<String>,
}

#[derive(Deserialize)]
struct Subject {
    bucket: Bucket,
    object: Object,
}

#[derive(Deserialize)]
struct Bucket {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Object {
    key: String,
    size: u64,
    #[serde(alias = "etag")]
    e_tag: String,
    version_id: Option<String>,
    sequencer: Option<String>,
}

/// Returns the events in a request's body. It leaves out those of other types, such as a change of tags.
pub fn parse(body: &[u8]) -> Result<Vec<ObjectEvent>, String> {
    match serde_json::from_slice(body).map_err(|error| format!("The body is not a valid event: {error}"))? {
        Body { records: Some(records), .. } => Ok(records.into_iter().filter_map(Record::into_event).collect()),
        Body { key: Some(path), message: Some(change), .. } => Ok(change.into_events(&path)),
        _ => Err("The body has neither S3's Records nor SeaweedFS's key and message.".to_owned()),
    }
}

impl Record {
    fn into_event(self) -> Option<ObjectEvent> {
        let event_type = EventType::from_name(self.event_name.strip_prefix("s3:").unwrap_or(&self.event_name))?;
        let Object { key, size, e_tag, version_id, sequencer } = self.s3.object;
        // Ceph sends keys as they are.
        let key = if self.event_source == "ceph:s3" { key } else { decode_key(&key) };
        let content = (!event_type.is_removal()).then(|| (size, e_tag.trim_matches('"').to_owned()));
        let non_empty = |text: Option<String>| text.filter(|text| !text.is_empty());
        (!key.is_empty()).then(|| ObjectEvent {
            version_id: non_empty(version_id),
            sequencer: non_empty(sequencer),
            principal: non_empty(self.user_identity.principal),
            source_address: self.request_parameters.source_address.filter(|text| text.parse::<IpAddr>().is_ok()),
            ..ObjectEvent::new(&self.s3.bucket.name, &key, event_type, content)
        })
    }
}
