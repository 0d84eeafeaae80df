//! Reads, verifies and expires the metadata files of an archive or of its copy.

use crate::state::{
    Snapshot,
    file::{self, Header, damaged},
    layout::{self, NEEDED, OBJECTS, RESOLVED, RETENTION_MS, SCHEDULES, SNAPSHOTS, SnapshotName, USERS},
    resolved::ResolvedTimes,
    scans::Lines,
};
use bytes::Bytes;
use stator_backup_model::archive::FileError;
use stator_backup_service::{ArchiveError, Store};
use stator_catalog::Catalog;
use stator_environment::{Environment, ObjectError};
use stator_scheduler_service::state::Schedule;
use std::collections::BTreeSet;

/// Maximum bytes read from one file, because the archive's contents are untrusted.
const OBJECT_BYTES_MAX: u64 = 256 << 20;
/// The length of the first read of a header. It suffices for a snapshot with several hundred code files.
const HEADER_BYTES: u64 = 64 << 10;

pub(crate) fn unreadable(key: &str, error: FileError) -> ArchiveError {
    ArchiveError::File { key: key.to_owned(), error }
}

/// Adds the location to an error of a store or of one of its files, which would otherwise seem to be about the
/// cluster's own archive.
pub(crate) fn with_location(location: &str, error: ArchiveError) -> ArchiveError {
    match error {
        ArchiveError::Store(error) => ArchiveError::Lost(format!("cannot access {location}: {error}")),
        error @ ArchiveError::File { .. } => ArchiveError::Lost(format!("in {location}, {error}")),
        error => error,
    }
}

pub(crate) async fn get_optional(store: &Store, key: &str) -> Result<Option<Bytes>, ArchiveError> {
    match store.objects.get(key, 0..OBJECT_BYTES_MAX, None).await {
        Err(ObjectError::NotFound(_)) => Ok(None),
        stored => Ok(Some(stored?)),
    }
}

async fn get(store: &Store, key: &str) -> Result<Bytes, ArchiveError> {
    get_optional(store, key).await?.ok_or_else(|| unreadable(key, damaged("the file is missing")))
}

/// Runs the hashing, encryption or parsing of the file `key` outside the async workers.
pub(crate) async fn blocking<T: Send + 'static>(
    environment: &Environment,
    key: &str,
    work: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> Result<T, ArchiveError> {
    let cancelled = ArchiveError::NotYet("the task that processes an archive file was cancelled");
    environment.blocking(work).await.ok_or(cancelled)?.map_err(|error| unreadable(key, error))
}

pub(crate) async fn keys(store: &Store, prefix: &str) -> Result<BTreeSet<String>, ArchiveError> {
    Ok(store.list(prefix).await?.into_iter().map(|object| object.key).collect())
}

/// Lists the snapshots, oldest first.
pub(crate) async fn snapshot_names(store: &Store) -> Result<Vec<SnapshotName>, ArchiveError> {
    let mut names: Vec<_> = keys(store, SNAPSHOTS).await?.iter().filter_map(|key| SnapshotName::parse(key)).collect();
    names.sort();
    Ok(names)
}

/// Fetches, verifies and decrypts a metadata file.
pub(crate) async fn read(store: &Store, environment: &Environment, key: &str) -> Result<(Header, Bytes), ArchiveError> {
    let stored = get(store, key).await?;
    let (name, keys) = (key.to_owned(), store.keys.clone());
    blocking(environment, key, move || file::open(&name, &stored, &keys)).await
}

/// Reads a snapshot. Also returns the fingerprint of its key, or `None` if it is unencrypted and so has no secrets.
pub(crate) async fn read_snapshot(
    store: &Store,
    environment: &Environment,
    name: SnapshotName,
) -> Result<(Snapshot, Option<String>), ArchiveError> {
    let key = name.key();
    let (header, content) = read(store, environment, &key).await?;
    let snapshot = blocking(environment, &key, move || Snapshot::decode(&content)).await?;
    Ok((snapshot, header.key.map(|key| key.key_id)))
}

/// Reads the resolved times. A missing or unreadable file has none, so that no table counts as idle.
pub(crate) async fn read_resolved_times(
    store: &Store,
    environment: &Environment,
) -> Result<ResolvedTimes, ArchiveError> {
    match read(store, environment, RESOLVED).await {
        Err(error) if error.is_permanent() => Ok(ResolvedTimes::default()),
        read => Ok(ResolvedTimes::decode(&read?.1).unwrap_or_default()),
    }
}

/// Reads a scanned file, and calls `decode` outside the async workers.
pub(crate) async fn read_lines<T: Send + 'static>(
    store: &Store,
    environment: &Environment,
    key: &str,
    decode: impl FnOnce(&Lines) -> Result<T, FileError> + Send + 'static,
) -> Result<T, ArchiveError> {
    let (name, (_, content)) = (key.to_owned(), read(store, environment, key).await?);
    blocking(environment, key, move || decode(&Lines::decompress(&name, &content)?)).await
}

/// Lists the files that snapshots may need.
async fn needed_files(store: &Store) -> Result<BTreeSet<String>, ArchiveError> {
    let mut all = BTreeSet::new();
    for prefix in NEEDED {
        all.extend(keys(store, prefix).await?);
    }
    Ok(all)
}

async fn read_header(store: &Store, key: &str) -> Result<Header, ArchiveError> {
    let mut start = store.objects.get(key, 0..HEADER_BYTES, None).await?;
    if !start.contains(&b'\n') {
        start = get(store, key).await?;
    }
    Header::decode(&start).map(|(header, _)| header).map_err(|error| unreadable(key, error))
}

/// Returns the snapshots among `names` that have expired. It goes by the retention clock, like the expiry of backups,
/// so that a jump of the wall clock deletes nothing.
pub(crate) fn expired_snapshots(names: &[SnapshotName], catalog: &Catalog, wall_ms: u64) -> Vec<SnapshotName> {
    let backups = catalog.archive.backups.values().filter_map(|backup| backup.point_in_time);
    let backups_ms: Vec<u64> = backups.map(|point| point.at_ms).collect();
    let now_ms = wall_ms.min(catalog.archive_clocks.retention.now_ms);
    layout::expired(names, now_ms.saturating_sub(catalog.archive.time_scale.shorten_ms(RETENTION_MS)), &backups_ms)
}

/// The search for code files and scanned files that no snapshot needs.
pub(crate) struct UnusedFiles {
    pub keys: BTreeSet<String>,
    checked: BTreeSet<SnapshotName>,
}

impl UnusedFiles {
    pub async fn find(store: &Store) -> Result<UnusedFiles, ArchiveError> {
        let mut unused = UnusedFiles { keys: needed_files(store).await?, checked: BTreeSet::new() };
        unused.update(store).await?;
        Ok(unused)
    }

    /// Excludes the files of the snapshots that have not been checked yet.
    pub async fn update(&mut self, store: &Store) -> Result<(), ArchiveError> {
        for name in snapshot_names(store).await?.into_iter().rev() {
            if !self.keys.is_empty() && self.checked.insert(name) {
                let header = read_header(store, &name.key()).await?;
                self.keys.retain(|key| !header.needed.contains(key));
            }
        }
        Ok(())
    }
}

/// Returns a message for each of `snapshots` whose predecessor is missing although it cannot have expired.
async fn find_gaps(store: &Store, snapshots: &BTreeSet<String>, now_ms: u64) -> Result<Vec<String>, ArchiveError> {
    // List again, because a listing during writes may have a snapshot without its predecessor.
    let times: BTreeSet<u64> = snapshot_names(store).await?.iter().map(|name| name.at_ms).collect();
    let names = snapshots.iter().filter_map(|key| SnapshotName::parse(key));
    let gaps = names.filter(|name| {
        name.previous_ms != 0 && !times.contains(&name.previous_ms) && name.at_ms.saturating_add(RETENTION_MS) >= now_ms
    });
    Ok(gaps.map(|name| format!("the snapshot before {} is missing", name.key())).collect())
}

/// Reads all metadata files, and returns a message for each that is damaged or missing. A file whose key `store` lacks
/// is checked only by its hash.
pub async fn verify_metadata(store: &Store, environment: &Environment) -> Result<Vec<String>, ArchiveError> {
    // A snapshot is written after the files that it needs, so the later listing has them for all listed snapshots.
    let (snapshots, others) = (keys(store, SNAPSHOTS).await?, needed_files(store).await?);
    let mut faults = find_gaps(store, &snapshots, environment.clock.wall_ms()).await?;
    let resolved = RESOLVED.to_owned();
    for key in snapshots.iter().chain(&others).chain([&resolved]) {
        // The cluster may have deleted the file since the listing.
        let Some(stored) = get_optional(store, key).await? else { continue };
        let (name, keys) = (key.clone(), store.keys.clone());
        let check = move || match file::open(&name, &stored, &keys) {
            Err(FileError::NoKey(_)) => file::verify(&stored),
            Ok((header, content)) if name.starts_with(SNAPSHOTS) => Snapshot::decode(&content).map(|_| header),
            Ok((header, content)) if name.starts_with(SCHEDULES) => {
                Lines::decompress(&name, &content)?.decode::<Schedule>().map(|_| header)
            }
            Ok((header, content)) if name.starts_with(USERS) => {
                Lines::decompress(&name, &content)?.users().map(|_| header)
            }
            Ok((header, content)) if name.starts_with(OBJECTS) => {
                Lines::decompress(&name, &content)?.objects().map(|_| header)
            }
            Ok((header, content)) if name == RESOLVED => ResolvedTimes::decode(&content).map(|_| header),
            opened => opened.map(|(header, _)| header),
        };
        match blocking(environment, key, check).await {
            Ok(header) => faults
                .extend(header.needed.difference(&others).map(|lost| format!("{key} needs {lost}, which is missing"))),
            Err(error) if error.is_permanent() => faults.push(error.to_string()),
            Err(error) => return Err(error),
        }
    }
    Ok(faults)
}
