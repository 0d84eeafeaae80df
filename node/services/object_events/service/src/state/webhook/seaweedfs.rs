//! The events of SeaweedFS's filer, as recorded from version 4.18. They describe files, not objects: the bucket `b` is
//! the directory `/buckets/b`, which also holds the parts of uploads and the versions of objects.

use crate::state::{EventType, ObjectEvent};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::Deserialize;
use std::collections::BTreeMap;

const ETAG: &str = "Seaweed-X-Amz-ETag";
const VERSION_ID: &str = "Seaweed-X-Amz-Version-Id";
const DELETE_MARKER: &str = "Seaweed-X-Amz-Delete-Marker";
const UPLOAD_ID: &str = "X-Seaweedfs-Upload-Id";

/// A creation has only a new entry, and a deletion only an old one.
#[derive(Deserialize)]
pub(super) struct Change {
    old_entry: Option<Entry>,
    new_entry: Option<Entry>,
    new_parent_path: Option<String>,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default)]
struct Entry {
    name: String,
    is_directory: bool,
    chunks: Vec<Chunk>,
    attributes: Attributes,
    /// The values are in base64.
    extended: BTreeMap<String, Option<String>>,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default)]
struct Chunk {
    modified_ts_ns: i64,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default)]
struct Attributes {
    file_size: u64,
    mtime: i64,
    md5: String,
    /// Attributes that are independent of the content, such as the file's mode.
    #[serde(flatten)]
    other: BTreeMap<String, serde_json::Value>,
}

impl Change {
    /// Returns the events for the change of the file at `path`.
    pub fn into_events(self, path: &str) -> Vec<ObjectEvent> {
        let moved = self.new_parent_path.zip(self.new_entry.as_ref());
        let new_path = moved.map(|(parent, new)| format!("{}/{}", parent.trim_end_matches('/'), new.name));
        let new_path = new_path.as_deref().unwrap_or(path);
        match (self.old_entry, self.new_entry) {
            (Some(old), Some(new)) if new_path == path => {
                // Two puts of an empty object in one second give equal entries. A change of tags never does, because
                // SeaweedFS sends no event if they stay the same.
                let is_repeated_put = new.attributes.file_size == 0 && old == new;
                let is_write = is_repeated_put || old.content() != new.content();
                Vec::from_iter(new.event(path, true).filter(|_| is_write))
            }
            (old, new) => {
                let removal = old.and_then(|old| old.event(path, false));
                removal.into_iter().chain(new.and_then(|new| new.event(new_path, true))).collect()
            }
        }
    }
}

impl Entry {
    /// Returns the fields that stay the same when only tags or other metadata change.
    fn content(&self) -> (&[Chunk], u64, i64, &str) {
        (&self.chunks, self.attributes.file_size, self.attributes.mtime, &self.attributes.md5)
    }

    fn text(&self, name: &str) -> Option<String> {
        String::from_utf8(STANDARD.decode(self.extended.get(name)?.as_ref()?).ok()?).ok()
    }

    fn event(&self, path: &str, exists: bool) -> Option<ObjectEvent> {
        let (bucket, key) = path.strip_prefix("/buckets/")?.split_once('/')?;
        if self.is_directory || key.is_empty() || key.starts_with(".uploads/") {
            return None;
        }
        let version_id = self.text(VERSION_ID);
        let versioned_key = version_id.as_ref().and_then(|id| key.strip_suffix(&format!(".versions/v_{id}")));
        let key = versioned_key.filter(|key| !key.is_empty()).unwrap_or(key);
        let event_type = match exists {
            false => EventType::Delete,
            true if self.text(DELETE_MARKER).as_deref() == Some("true") => EventType::DeleteMarkerCreated,
            true if self.extended.contains_key(UPLOAD_ID) => EventType::CompleteMultipartUpload,
            true => EventType::Put,
        };
        let etag = self.text(ETAG).unwrap_or_default().trim_matches('"').to_owned();
        let content = (!event_type.is_removal()).then_some((self.attributes.file_size, etag));
        Some(ObjectEvent { version_id, ..ObjectEvent::new(bucket, key, event_type, content) })
    }
}
