//! Objects for jobs to read, and what the jobs tell of them.

use super::{BUCKET, Story};
use crate::{
    schedules::asking::with,
    stores::{Call, Trouble},
};
use bytes::Bytes;
use serde_json::{Value as Json, json};
use stator_environment::Objects;

/// Records of the objects that [`Story::fill_with_long_object`] makes. Every fifth is invalid.
pub const LONG: [usize; 3] = [5, 90, 10];

pub fn record(pk: impl ToString, more: Json) -> Json {
    json!({"Item": with(json!({"pk": {"S": pk.to_string()}}), more)})
}

pub fn text(records: impl IntoIterator<Item = Json>) -> String {
    records.into_iter().map(|record| format!("{record}\n")).collect()
}

/// The places of the invalid records among those of [`LONG`].
pub fn invalid_of_long() -> Vec<(String, u64)> {
    let of = |(object, count)| (0..count as u64).step_by(5).map(move |index| (format!("in/{object}"), index));
    LONG.into_iter().enumerate().flat_map(of).collect()
}

impl Story<'_> {
    pub(super) async fn store(&self, key: &str, bytes: impl Into<Bytes>) {
        self.stores.buckets.make(BUCKET).put(key, bytes.into()).await.expect("memory takes it");
    }

    /// The lines of all objects whose keys have both of these in them.
    pub(super) fn lines(&self, parts: [&str; 2]) -> Vec<Json> {
        self.stores.lines(BUCKET, parts)
    }

    /// Fills `in/` with three objects, of which the second has three chunks. Gives the bytes of all.
    pub(super) async fn fill_with_long_object(&self) -> usize {
        let mut bytes = 0;
        for (object, count) in LONG.into_iter().enumerate() {
            let blanks = " ".repeat(if object == 1 { 100_000 } else { 1 });
            let line = |index: usize| match index % 5 {
                0 => format!("{}{blanks}\n", json!({"Item": {}})),
                _ => format!("{}{blanks}\n", record(format!("{object}-{index}"), json!({}))),
            };
            let text: String = (0..count).map(line).collect();
            bytes += text.len();
            self.store(&format!("in/{object}"), text).await;
        }
        bytes
    }
}

/// Each read of an object in `in/` fails for more than a second, so that a checkpoint is due behind it.
pub fn reluctant() -> impl FnMut(&Call<'_>) -> Option<Trouble> {
    let mut calls = 0;
    move |call| {
        let is_read = call.key.starts_with("in/") && call.key != "in/";
        calls += u32::from(is_read);
        (is_read && calls % 7 != 0).then_some(Trouble::Away)
    }
}
