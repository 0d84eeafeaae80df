//! The files with the data that is in partitions instead of the catalog: schedules, users and the metadata of objects.
//! There can be millions, so a snapshot only names these files. The content of a file is gzip of one line of JSON for
//! each row, and its name has the hash of those lines.

use crate::state::{
    file::damaged,
    layout::{OBJECTS, SCHEDULES, USERS},
};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use stator_backup_model::archive::FileError;
use stator_catalog::SystemTable;
use stator_cognito_model::users::{self, User};
use stator_item::{Item, row::decode_item};
use stator_s3_store::StoredObject;
use std::io::{Read, Write};

/// The size at which a file ends, before compression.
const FULL_BYTES: usize = 4 << 20;
/// Maximum bytes that are decompressed, because the archive is untrusted. A full file and its last line are smaller.
const DECOMPRESSED_BYTES_MAX: u64 = 16 << 20;
/// A file also ends after one in this many rows. Their names choose them, so that a change rewrites few files.
const BOUNDARY_INTERVAL: u16 = 4_096;

/// A kind of data that is backed up by scanning its system table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Scanned {
    /// The schedules of EventBridge Scheduler. A line is a `Schedule`.
    Schedules,
    /// The users of user pools. A line is an item: see [`Lines::items`].
    Users,
    /// The metadata of the objects in the cluster's own buckets. A line is an item.
    Objects,
}

impl Scanned {
    /// All kinds.
    pub const ALL: [Scanned; 3] = [Scanned::Schedules, Scanned::Users, Scanned::Objects];

    /// Returns the plural that names the data in a message.
    pub fn name(self) -> &'static str {
        match self {
            Scanned::Schedules => "schedules",
            Scanned::Users => "users",
            Scanned::Objects => "objects",
        }
    }

    /// Returns the key prefix of the files.
    pub fn prefix(self) -> &'static str {
        match self {
            Scanned::Schedules => SCHEDULES,
            Scanned::Users => USERS,
            Scanned::Objects => OBJECTS,
        }
    }

    /// Returns the system table that holds the data.
    pub fn table(self) -> SystemTable {
        match self {
            Scanned::Schedules => SystemTable::MESSAGES,
            Scanned::Users => stator_cognito_model::state::USERS,
            Scanned::Objects => stator_s3_store::OBJECTS,
        }
    }

    /// Returns whether the rows have password verifiers or data keys, so that an archive without a key omits them.
    pub fn has_secrets(self) -> bool {
        self != Scanned::Schedules
    }
}

/// The result of a complete scan of one kind of data.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ScannedFiles {
    /// The object keys of the files.
    pub keys: Vec<String>,
    /// The start of the first scan that produced these files, in milliseconds since 1970, or 0 if there are none.
    pub scanned_ms: u64,
    /// Whether the cluster may have such data although no scan has completed yet.
    pub is_pending: bool,
}

impl ScannedFiles {
    /// Returns whether the cluster had no such data.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.is_pending
    }

    /// Returns the value for the next snapshot, given that of the previous snapshot and the result of this leader's
    /// last scan. A scan that has found no change causes no new snapshot.
    pub fn next(previous: Option<&ScannedFiles>, scanned: Option<&ScannedFiles>, may_exist: bool) -> ScannedFiles {
        match (previous, scanned) {
            (Some(previous), Some(scanned)) if !previous.is_pending && previous.keys == scanned.keys => {
                previous.clone()
            }
            (_, Some(scanned)) if scanned.keys.is_empty() => ScannedFiles::default(),
            (_, Some(files)) | (Some(files), None) => files.clone(),
            (None, None) => ScannedFiles { is_pending: may_exist, ..ScannedFiles::default() },
        }
    }
}

/// The uncompressed content of a file.
#[derive(Default)]
pub struct Lines(Vec<u8>);

impl Lines {
    /// Appends a row, and returns whether it must be the last of this file. `name` must not change with the row.
    pub fn push(&mut self, name: &str, row: &impl Serialize) -> bool {
        serde_json::to_writer(&mut self.0, row).expect("a row has no maps");
        self.0.push(b'\n');
        let hash = digest(&SHA256, name.as_bytes());
        let number = u16::from_be_bytes([hash.as_ref()[0], hash.as_ref()[1]]);
        number.is_multiple_of(BOUNDARY_INTERVAL) || self.0.len() >= FULL_BYTES
    }

    /// Returns whether there is no row.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the object key of the file if it is encrypted with the key `key_id`, or is not encrypted.
    pub fn key(&self, kind: Scanned, key_id: Option<&str>) -> String {
        self.key_prefix(kind) + key_id.unwrap_or("plain")
    }

    fn key_prefix(&self, kind: Scanned) -> String {
        format!("{}{}-", kind.prefix(), hex::encode(digest(&SHA256, &self.0)))
    }

    /// Returns the content of the file.
    pub fn compress(&self) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&self.0).and_then(|()| encoder.finish()).expect("a vector accepts all bytes")
    }

    /// Decompresses the content of the file with the object key `key`. It compares the hash, so that a plain file
    /// cannot replace one that an encrypted snapshot names.
    pub fn decompress(key: &str, content: &[u8]) -> Result<Lines, FileError> {
        let mut lines = Lines::default();
        GzDecoder::new(content).take(DECOMPRESSED_BYTES_MAX).read_to_end(&mut lines.0).map_err(damaged)?;
        match Scanned::ALL.into_iter().find(|kind| key.starts_with(kind.prefix())) {
            Some(kind) if key.starts_with(&lines.key_prefix(kind)) => Ok(lines),
            _ => Err(damaged("it has the wrong SHA-256")),
        }
    }

    /// Decodes the rows. The error has no part of the input.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<Vec<T>, FileError> {
        let rows: Result<_, _> = serde_json::Deserializer::from_slice(&self.0).into_iter().collect();
        rows.map_err(|error| damaged(format!("invalid JSON in line {}", error.line())))
    }

    /// Decodes rows that are items. Each is a string with the hexadecimal digits of the item's stored encoding.
    pub fn items(&self) -> Result<Vec<Item>, FileError> {
        let item = |digits: &String| decode_item(&hex::decode(digits).ok()?).ok();
        self.decode()?.iter().map(item).collect::<Option<_>>().ok_or_else(|| damaged("it has an invalid item"))
    }

    /// Decodes the rows of [`Scanned::Users`].
    pub fn users(&self) -> Result<Vec<User>, FileError> {
        self.records(|item| users::record_of(item).ok()?)
    }

    /// Decodes the rows of [`Scanned::Objects`].
    pub fn objects(&self) -> Result<Vec<StoredObject>, FileError> {
        self.records(StoredObject::from_item)
    }

    fn records<T>(&self, decode: impl Fn(&Item) -> Option<T>) -> Result<Vec<T>, FileError> {
        let records: Option<_> = self.items()?.iter().map(decode).collect();
        records.ok_or_else(|| damaged("one of its records is invalid, or needs a newer release"))
    }
}

impl From<Vec<u8>> for Lines {
    fn from(text: Vec<u8>) -> Lines {
        Lines(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use stator_scheduler_service::state::Schedule;

    /// The lines of a file of version 2. They must stay readable, so never edit them.
    const LINES: &[u8] = include_bytes!("../../../../../../fuzz/corpus/metadata/schedules-2");

    fn keys_of(names: impl Iterator<Item = u32>) -> Vec<String> {
        let (mut keys, mut lines) = (Vec::new(), Lines::default());
        for name in names {
            if lines.push(&name.to_string(), &name) {
                keys.push(std::mem::take(&mut lines).key(Scanned::Schedules, None));
            }
        }
        keys
    }

    #[test]
    fn lines_of_version_2_stay_readable() {
        let schedules = Lines::from(LINES.to_vec()).decode::<Schedule>().expect("version 2 is readable");
        assert_eq!(
            (schedules[0].timing.zone.as_str(), schedules[0].target.retry.retries_max),
            ("Europe/Oslo", Some(3))
        );
    }

    #[test]
    fn users_and_objects_of_version_6_stay_readable() {
        let users = Lines::from(include_bytes!("../../../../../../fuzz/corpus/metadata/users-6").to_vec());
        let objects = Lines::from(include_bytes!("../../../../../../fuzz/corpus/metadata/objects-6").to_vec());
        assert_eq!(users.users().expect("version 6 is readable")[0].verified_email(), Some("ada@example.com"));
        assert_eq!(objects.objects().expect("version 6 is readable")[1].summary.key, "multipart");
        assert!(users.objects().is_err() && objects.users().is_err());
    }

    #[test]
    fn deleting_the_first_schedule_changes_only_the_first_file() {
        let (before, after) = (keys_of(16_000..17_000), keys_of(16_001..17_000));
        assert!(before.len() > 1 && before[0] != after[0] && before[1..] == after[1..]);
    }

    #[test]
    fn file_with_the_largest_inputs_ends_before_it_is_too_large_to_read() {
        let (mut lines, mut schedule) = (Lines::default(), Schedule::default());
        schedule.target.input = Some("\u{1}".repeat(256 << 10));
        while !lines.push("", &schedule) {}
        assert!((FULL_BYTES..DECOMPRESSED_BYTES_MAX as usize).contains(&lines.0.len()));
    }

    #[test]
    fn next_snapshot_keeps_its_files_until_a_scan_finds_a_change() {
        let files = |key: &str, scanned_ms| ScannedFiles { keys: vec![key.into()], scanned_ms, is_pending: false };
        let (old, next) = (files("a", 1), ScannedFiles::next);
        assert_eq!(next(Some(&old), None, true), old, "a new leader has not scanned yet");
        assert_eq!(next(Some(&old), Some(&files("a", 2)), true), old);
        assert_eq!(next(Some(&old), Some(&files("b", 2)), true), files("b", 2));
        let (pending, none) = (next(None, None, true), ScannedFiles { scanned_ms: 2, ..Default::default() });
        assert!(pending.is_pending && next(None, None, false).is_empty());
        assert_eq!(next(Some(&pending), Some(&none), true), ScannedFiles::default());
    }

    proptest! {
        #[test]
        fn items_round_trip(text in ".*") {
            let item = Item::from([("h".to_owned(), stator_item::Value::String(text))]);
            let mut lines = Lines::default();
            lines.push("", &hex::encode(stator_item::row::item_encoding(&item)));
            prop_assert_eq!(lines.items(), Ok(vec![item]));
        }

        #[test]
        fn file_round_trips_only_under_its_own_key(names in prop::collection::vec(".*", 1..4)) {
            let schedules: Vec<_> = names.into_iter().map(|name| Schedule { name, ..Schedule::default() }).collect();
            let mut lines = Lines::default();
            schedules.iter().for_each(|schedule| _ = lines.push(&schedule.name, schedule));
            let read = |key: String| Lines::decompress(&key, &lines.compress())?.decode();
            prop_assert_eq!(read(lines.key(Scanned::Schedules, Some("key"))), Ok(schedules));
            prop_assert!(read(Lines::default().key(Scanned::Schedules, None)).is_err());
        }
    }
}
