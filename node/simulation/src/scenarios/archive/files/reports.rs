//! Helpers that create input objects for import and bulk put jobs, and read the jobs' reports.

use super::{ArchiveFixture, BUCKET};
use crate::{
    scenarios::api_client::with,
    stores::{Call, StoreFault},
};
use bytes::Bytes;
use serde_json::{Value as Json, json};
use stator_environment::Objects;

/// Number of records in each object that [`ArchiveFixture::fill_with_long_object`] creates. Every fifth record is
/// invalid.
pub const RECORD_COUNTS: [usize; 3] = [5, 90, 10];

pub fn record(pk: impl ToString, more: Json) -> Json {
    json!({"Item": with(json!({"pk": {"S": pk.to_string()}}), more)})
}

pub fn text(records: impl IntoIterator<Item = Json>) -> String {
    records.into_iter().map(|record| format!("{record}\n")).collect()
}

/// Returns the object key and record index of each invalid record in the objects described by [`RECORD_COUNTS`].
pub fn invalid_records() -> Vec<(String, u64)> {
    let of = |(object, count)| (0..count as u64).step_by(5).map(move |index| (format!("in/{object}"), index));
    RECORD_COUNTS.into_iter().enumerate().flat_map(of).collect()
}

impl ArchiveFixture<'_> {
    pub(super) async fn put_object(&self, key: &str, bytes: impl Into<Bytes>) {
        self.stores.buckets.get_or_create(BUCKET).put(key, bytes.into()).await.expect("in-memory put cannot fail");
    }

    /// Returns the JSON lines of all objects whose keys contain both `substrings`.
    pub(super) fn object_lines(&self, substrings: [&str; 2]) -> Vec<Json> {
        self.stores.lines(BUCKET, substrings)
    }

    /// Writes three input objects under `in/`, of which the second is large enough to be read in three chunks. Returns
    /// their total size in bytes.
    pub(super) async fn fill_with_long_object(&self) -> usize {
        let mut bytes = 0;
        for (object, count) in RECORD_COUNTS.into_iter().enumerate() {
            let blanks = " ".repeat(if object == 1 { 100_000 } else { 1 });
            let line = |index: usize| match index % 5 {
                0 => format!("{}{blanks}\n", json!({"Item": {}})),
                _ => format!("{}{blanks}\n", record(format!("{object}-{index}"), json!({}))),
            };
            let text: String = (0..count).map(line).collect();
            bytes += text.len();
            self.put_object(&format!("in/{object}"), text).await;
        }
        bytes
    }
}

/// Returns a fault injection rule that makes each read of an object in `in/` fail for more than a second, so that the
/// reading job saves a checkpoint after every read.
pub fn slow_reads() -> impl FnMut(&Call<'_>) -> Option<StoreFault> {
    let mut calls = 0;
    move |call| {
        let is_read = call.key.starts_with("in/") && call.key != "in/";
        calls += u32::from(is_read);
        (is_read && calls % 7 != 0).then_some(StoreFault::Unavailable)
    }
}
