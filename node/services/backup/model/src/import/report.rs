//! Formats the reports of imports and bulk operations: one line of JSON for each record that was not written, and for
//! each input object.

use crate::state::import::Progress;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use stator_catalog::JobId;
use stator_item::json::write_row_item_json;
use std::io::Write;

/// The location of a record in an input bucket.
#[derive(Clone, Copy, Debug)]
pub struct Location<'a> {
    /// The name of the bucket.
    pub bucket: &'a str,
    /// The key of the object that contains the record.
    pub key: &'a str,
    /// The record's zero-based index in the S3 object. `None` if the report is about all remaining records of the
    /// object.
    pub index: Option<u64>,
}

impl Location<'_> {
    fn arn(&self) -> String {
        format!("arn:aws:s3:::{}/{}", self.bucket, self.key)
    }

    /// Returns the log event for an import error at this location. Source: Amazon DynamoDB Developer Guide, "Import
    /// format quotas and validation".
    pub fn import_error(&self, import_arn: &str, message: &str) -> String {
        let pointer = json!({ "bucket": self.bucket, "key": self.key, "itemIndex": self.index });
        json!({ "itemS3Pointer": pointer, "importArn": import_arn, "errorMessages": [message] }).to_string()
    }

    /// Appends an error line to the output of a bulk operation. `new` and `old` are encoded items, and are omitted if
    /// they cannot be decoded.
    pub fn bulk_error(&self, message: &str, (new, old): (Option<&[u8]>, Option<&[u8]>), out: &mut Vec<u8>) {
        let mut location = json!({ "inputSourceArn": self.arn() });
        if let Some(index) = self.index {
            location["itemIndex"] = index.into();
        }
        out.extend(format!(r#"{{"itemLocation":{location},"errorMessages":{}"#, json!([message])).bytes());
        for (name, image) in [("newImage", new), ("oldImage", old)] {
            let mut item = Vec::new();
            if image.is_some_and(|image| write_row_item_json(image, &mut item).is_ok()) {
                out.extend([br#",""#, name.as_bytes(), br#"":{"Item":"#, &item, b"}"].concat());
            }
        }
        out.extend(b"}\n");
    }
}

/// Builds the object keys of a bulk operation's output files.
#[derive(Clone, Debug)]
pub struct OutputKeys {
    /// The common prefix of all output keys of the operation.
    pub key_prefix: String,
}

/// The folder names of the two kinds of output file of a bulk operation.
pub const OUTPUT_KINDS: [&str; 2] = ["errors", "condition-check-failures"];

impl OutputKeys {
    /// Returns the keys for the bulk operation `id`, under the output prefix of its request.
    pub fn new(prefix: Option<&str>, account: &str, id: JobId) -> OutputKeys {
        let folder =
            prefix.map(|prefix| format!("{}/", prefix.strip_suffix('/').unwrap_or(prefix))).unwrap_or_default();
        OutputKeys { key_prefix: format!("{folder}AWSDynamoDB/BulkOperation/{account}:{id}") }
    }

    /// Returns the key of the output manifest.
    pub fn manifest(&self) -> String {
        format!("{}/manifest-files.json", self.key_prefix)
    }

    /// Returns the object key of a bulk operation's output file. Each attempt to run the operation has its own folder,
    /// so that a delayed write of one attempt cannot overwrite a file of the next.
    pub fn file(&self, attempt: u64, kind: &str, checkpoint: u64) -> String {
        format!("{}-{attempt}/output/{kind}/output-{checkpoint}.json.gz", self.key_prefix)
    }
}

/// Builds the output manifest, with one line of processing status per input object. `listed` yields each object's key
/// and ETag.
pub fn manifest<'a>(bucket: &str, listed: impl Iterator<Item = (&'a str, &'a str)>, progress: &Progress) -> Vec<u8> {
    let mut out = Vec::new();
    for (position, (key, etag)) in listed.enumerate() {
        let (records, status) = match progress.objects.get(position) {
            Some(read) if read.is_complete => (read.records, "FULLY_PROCESSED"),
            Some(read) => (read.records, "PARTIALLY_PROCESSED"),
            None if position == progress.objects.len() => (progress.records, "PARTIALLY_PROCESSED"),
            None => (0, "NOT_PROCESSED"),
        };
        let status = if records == 0 && status != "FULLY_PROCESSED" { "NOT_PROCESSED" } else { status };
        let line = json!({
            "inputSourceArn": Location { bucket, key, index: None }.arn(),
            "fileProcessingStatus": status,
            "processedRanges": Value::from_iter(records.checked_sub(1).map(|last| json!([0, last]))),
            "etag": etag,
        });
        out.extend(format!("{line}\n").bytes());
    }
    out
}

/// Compresses `text` with gzip at the fastest level.
pub fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text).and_then(|()| encoder.finish()).expect("writing to memory cannot fail")
}
