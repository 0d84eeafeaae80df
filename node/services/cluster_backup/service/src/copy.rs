//! Copies the archive to a second one on a schedule. A pass needs no key, and can be interrupted at any point.

use crate::{
    files::{self, UnusedFiles, get_optional, unreadable},
    metrics::Metrics,
    state::{
        ClusterBackup, ClusterBackupChange, CopySchedule,
        file::{self, damaged},
        layout::{NEEDED, RESOLVED, SNAPSHOTS},
    },
};
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use serde::{Deserialize, Serialize};
use stator_backup_model::archive::{
    File, FileError, Folder, Manifest,
    layout::{CLAIM, LEASE, MANIFESTS, PROBE, is_base_manifest},
};
use stator_backup_service::{Archive, ArchiveError, DIVERGED_MARKERS, Store, unused_files};
use stator_catalog::{Catalog, JobId};
use stator_cluster::{
    Node,
    admin::{CATALOG_TIMEOUT, change_catalog},
};
use stator_environment::{Environment, Priority};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    pin::pin,
    sync::Arc,
    time::Duration,
};

/// The key of the object that marks an archive as a copy.
const MARKER: &str = "stator-copy.json";
const DATA: &str = "data/";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// Maximum length of the error that is stored in the catalog, in characters.
const FAILURE_CHARS_MAX: usize = 500;
/// Maximum number of listings of the data files in one pass.
const LISTINGS_MAX: usize = 5;
/// Maximum number of keys in the marker, which keeps it below 50 MB.
const LAST_FILES_MAX: usize = 100_000;

/// The sizes of objects by key.
type Listing = BTreeMap<String, u64>;

#[derive(Default, Serialize, Deserialize)]
struct Marker {
    /// The start of the last successful pass in milliseconds since 1970, or 0.
    copied_ms: u64,
    /// The keys of the files whose loss no other file would show. See [`last_files`].
    #[serde(default)]
    last_files: BTreeSet<String>,
}

async fn write_marker(store: &Store, marker: &Marker) -> Result<(), ArchiveError> {
    let text = serde_json::to_vec(marker).expect("a marker has no maps");
    store.objects.put(MARKER, text.into()).await?;
    Ok(())
}

/// Returns `None` if `store` is not a copy. A copy that a cluster has since used as its own archive has a lease file.
async fn read_marker(store: &Store) -> Result<Option<Marker>, ArchiveError> {
    let Some(stored) = get_optional(store, MARKER).await? else { return Ok(None) };
    if get_optional(store, LEASE).await?.is_some() {
        return Ok(None);
    }
    serde_json::from_slice(&stored).map(Some).map_err(|error| unreadable(MARKER, damaged(error)))
}

/// Returns the time up to which a copy is complete, or `None` if `store` is not a copy.
pub(crate) async fn copied_ms(store: &Store) -> Result<Option<u64>, ArchiveError> {
    Ok(read_marker(store).await?.map(|marker| marker.copied_ms))
}

/// Returns the keys of the newest snapshot, the manifests, and the last segment and end marker of each partition's log.
fn last_files(copied: &Listing) -> BTreeSet<String> {
    let snapshot = copied.keys().rfind(|key| key.starts_with(SNAPSHOTS));
    let (mut others, mut segments) = (Vec::new(), BTreeMap::new());
    for key in copied.keys() {
        let Some((chain, name)) = split_chain(key) else { continue };
        if key.starts_with(MANIFESTS) || name.starts_with("retired-") {
            others.push(key);
        } else if let Some((partition, span)) = name.split_once("/log-") {
            // Segments may overlap, so compare their ends, which follow their starts in the name and have fixed widths.
            let segment = (span.split_once('-').map(|(_, end)| end), key);
            let last = segments.entry((chain, partition)).or_insert(segment);
            *last = segment.max(*last);
        }
    }
    let segments = segments.into_values().map(|(_, key)| key);
    snapshot.into_iter().chain(segments).chain(others).take(LAST_FILES_MAX).cloned().collect()
}

/// Returns the keys that the last complete pass has recorded and the copy lacks. Returns none if `store` is not a copy.
pub(crate) async fn lost_files(store: &Store) -> Result<Vec<String>, ArchiveError> {
    let Some(before) = read_marker(store).await? else { return Ok(Vec::new()) };
    let listed = list(store, &[MANIFESTS, DATA, SNAPSHOTS]).await?;
    // Read the marker again, because a running pass may have deleted expired files since.
    let after = read_marker(store).await?.unwrap_or_default();
    Ok(before.last_files.intersection(&after.last_files).filter(|key| !listed.contains_key(*key)).cloned().collect())
}

/// Returns whether `key` is a manifest or a data file of the table named `table`.
pub(crate) fn is_of_table(key: &str, table: &str) -> bool {
    split_chain(key).and_then(|(chain, _)| chain.split_once('/')).is_some_and(|(name, _)| name == table)
}

/// Returns a message for each file that a copy has lost since its last complete pass, optionally only for one table.
pub async fn verify_copy(store: &Store, table: Option<&str>) -> Result<Vec<String>, ArchiveError> {
    let mut lost = lost_files(store).await?;
    lost.retain(|key| table.is_none_or(|table| is_of_table(key, table)));
    Ok(lost.iter().map(|key| format!("{key} was copied, but is missing now")).collect())
}

/// Fails if `target` is inside the archive or the data directory, or contains one of them. The archive and the target
/// are folders or S3 locations.
pub(crate) fn check_separate(target: &str, archive: &str, data: &Path) -> Result<(), String> {
    let resolve = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let copy = resolve(Path::new(target));
    for (name, path) in [("the archive", Path::new(archive)), ("the data directory", data)] {
        let other = resolve(path);
        if copy.starts_with(&other) || other.starts_with(&copy) {
            let path = path.display();
            return Err(format!(
                "{target} overlaps {name} {path}, so both could be lost at once: choose another location"
            ));
        }
    }
    Ok(())
}

/// Makes an empty `target` the copy of `source`. Fails if it has other contents than such a copy.
pub(crate) async fn prepare(source: &Store, target: &Store) -> Result<(), ArchiveError> {
    let claim = get_optional(source, CLAIM).await?.ok_or_else(|| unreadable(CLAIM, damaged("the file is missing")))?;
    let listed = target.objects.list("", None).await?;
    if listed.iter().all(|object| object.key == MARKER || object.key == PROBE) {
        // The copy may become an archive.
        target.objects.check_create(PROBE).await?;
        write_marker(target, &Marker::default()).await?;
        target.objects.put(CLAIM, claim).await?;
    }
    check_target(source, target).await
}

/// Checks that `target` is the copy of `source`. So an unmounted folder is not filled, and an archive that was lost and
/// started again does not empty its copy.
async fn check_target(source: &Store, target: &Store) -> Result<(), ArchiveError> {
    let (own, copied) = (get_optional(source, CLAIM).await?, get_optional(target, CLAIM).await?);
    if own.is_some() && own == copied && copied_ms(target).await?.is_some() {
        return Ok(());
    }
    Err(ArchiveError::Lost(format!(
        "{} is not a copy of this cluster's archive: give `stator archive copy` an empty location that all nodes can \
         reach",
        target.objects.location()
    )))
}

pub(crate) async fn run(node: Arc<Node>, archive: Arc<Archive>, metrics: Metrics) {
    let environment = node.environment();
    let schedule = || node.catalog().section::<ClusterBackup>().copy.clone().filter(|_| node.leads_catalog());
    loop {
        environment.sleep(POLL_INTERVAL).await;
        let started_ms = environment.clock.wall_ms();
        let due = schedule().filter(|copy| copy.is_due(started_ms));
        let Some(CopySchedule { location, interval_ms, .. }) = due else { continue };
        let obsolete = async {
            while schedule().is_some_and(|copy| copy.location == location) {
                environment.sleep(POLL_INTERVAL).await;
            }
        };
        let mut obsolete = pin!(obsolete);
        let result = tokio::select! {
            biased;
            () = &mut obsolete => continue,
            result = copy_once(&node, &archive, &location, started_ms, &metrics) => result,
        };
        match &result {
            Ok(()) => tracing::debug!(copy = %location, "updated the archive's copy"),
            Err(error @ ArchiveError::NotYet(_)) => {
                tracing::debug!(copy = %location, %error, "the archive's copy has to wait");
                continue;
            }
            Err(error) => {
                tracing::warn!(copy = %location, %error, "cannot update the archive's copy; will retry");
                metrics.copy_failures.inc();
            }
        }
        let result: Result<u64, String> =
            result.map(|()| started_ms).map_err(|error| error.to_string().chars().take(FAILURE_CHARS_MAX).collect());
        let has_failed = result.is_err();
        let report = ClusterBackupChange::Copied { location: location.clone(), result };
        if change_catalog(&node, report.into()).await.is_err() || has_failed {
            environment.timeout(RETRY_DELAY_MAX.min(Duration::from_millis(interval_ms)), obsolete).await;
        }
    }
}

async fn copy_once(
    node: &Node,
    archive: &Archive,
    location: &str,
    started_ms: u64,
    metrics: &Metrics,
) -> Result<(), ArchiveError> {
    // The lease keeps a cluster that runs on a copy of the data directories away from the archive's copy too.
    let has_files = !node.catalog().archive.chains.is_empty();
    if has_files {
        archive.check_writable().await?
    } else {
        archive.check().await?
    }
    let target = archive.store_at(Some(location))?;
    let (source, environment, copied_bytes) = (&archive.store, node.environment(), &metrics.copied_bytes);
    let pass = Pass { source, target: &target, environment, copied_bytes };
    pass.copy(started_ms).await?;
    // Without chains the cluster holds no lease. Its catalog may then be an old one, and must not decide on deletions.
    if !has_files {
        return Ok(());
    }
    archive.check_writable().await?;
    let catalog = node.fresh_catalog(node.deadline(CATALOG_TIMEOUT)).await;
    let catalog = catalog.ok_or(ArchiveError::NotYet("the catalog has no leader"))?;
    pass.expire(&catalog).await
}

/// One update of the copy.
pub(crate) struct Pass<'a> {
    pub source: &'a Store,
    pub target: &'a Store,
    pub environment: &'a Environment,
    pub copied_bytes: &'a Counter,
}

/// Appends the prefixes of the metadata. Snapshots come first, so that a listing has the files that they need.
fn with_metadata(prefixes: &[&'static str]) -> Vec<&'static str> {
    [prefixes, &[SNAPSHOTS], &NEEDED].concat()
}

async fn list(store: &Store, prefixes: &[&str]) -> Result<Listing, ArchiveError> {
    let mut listing = Listing::new();
    for prefix in prefixes {
        let objects = store.list(prefix).await?;
        listing.extend(objects.into_iter().map(|object| (object.key, object.bytes)));
    }
    Ok(listing)
}

impl Pass<'_> {
    /// Copies the files that the target lacks. A damaged file is skipped, and fails the pass at its end.
    pub async fn copy(&self, started_ms: u64) -> Result<(), ArchiveError> {
        check_target(self.source, self.target).await?;
        let resolved_times = get_optional(self.source, RESOLVED).await?;
        let mut manifests = list(self.source, &[MANIFESTS]).await?;
        for _ in 0..LISTINGS_MAX {
            let copied = self.copy_listed(manifests.clone()).await;
            // A compaction may have replaced listed files by others. It writes a base manifest before it deletes any.
            let before = std::mem::replace(&mut manifests, list(self.source, &[MANIFESTS]).await?);
            if manifests.keys().all(|key| !is_base_manifest(key) || before.contains_key(key)) {
                let last_files = last_files(&copied?);
                if let Some(stored) = resolved_times {
                    file::verify(&stored).map_err(|error| unreadable(RESOLVED, error))?;
                    self.target.objects.put(RESOLVED, stored).await?;
                }
                return write_marker(self.target, &Marker { copied_ms: started_ms, last_files }).await;
            }
        }
        Err(ArchiveError::NotYet("backup chains are being compacted"))
    }

    /// Copies the `listed` manifests and all other files, and returns the files that the target has then.
    async fn copy_listed(&self, mut listed: Listing) -> Result<Listing, ArchiveError> {
        // List each kind of file before the kinds that it refers to, because they were written before it.
        listed.extend(self.list_data().await?);
        listed.extend(list(self.source, &with_metadata(&[DIVERGED_MARKERS])).await?);
        let mut copied = list(self.target, &with_metadata(&[MANIFESTS, DATA, DIVERGED_MARKERS])).await?;
        // A chain's manifest is the only file that is rewritten.
        listed.retain(|key, bytes| copied.get(key) != Some(&*bytes) || key.ends_with("/chain.json"));
        let mut keys: Vec<String> = listed.into_keys().collect();
        keys.sort_by_cached_key(|key| copy_order(key));
        let mut damage = None;
        for key in keys {
            match self.copy_file(&key, &mut copied).await {
                Err(error) if error.is_permanent() => damage = damage.or(Some(error)),
                other => other?,
            }
        }
        damage.map_or(Ok(copied), Err)
    }

    /// Lists the data files. A listing is not atomic, and may have the end marker of a partition's log without its last
    /// segment. So it is repeated until all its markers existed before it began.
    async fn list_data(&self) -> Result<Listing, ArchiveError> {
        let mut previous = Listing::new();
        for _ in 0..LISTINGS_MAX {
            let listed = list(self.source, &[DATA]).await?;
            if listed.keys().all(|key| !key.contains("/retired-") || previous.contains_key(key)) {
                return Ok(listed);
            }
            previous = listed;
        }
        Err(ArchiveError::NotYet("partitions are being split or merged"))
    }

    /// Verifies one file, copies it if the target has all files that it refers to, and reads it back.
    async fn copy_file(&self, key: &str, copied: &mut Listing) -> Result<(), ArchiveError> {
        // The file may have expired since the listing.
        let Some(stored) = get_optional(self.source, key).await? else { return Ok(()) };
        let (name, bytes) = (key.to_owned(), stored.clone());
        let needed = files::blocking(self.environment, key, move || verify(&name, &bytes)).await?;
        // A base manifest replaces the files that its chain's own manifest lists, and sorts just before that.
        let previous = copied.range(..key.to_owned()).next_back().map(|(other, _)| other);
        let is_replaced = key
            .strip_suffix("chain.json")
            .zip(previous)
            .is_some_and(|(folder, previous)| previous.starts_with(folder) && is_base_manifest(previous));
        let lacking = needed.into_iter().find(|needed| !is_replaced && !copied.contains_key(needed));
        if let Some(lacking) = lacking {
            return match get_optional(self.source, key).await? {
                Some(_) => Err(unreadable(key, damaged(format!("it needs {lacking}, which is missing or damaged")))),
                None => Ok(()),
            };
        }
        if copied.contains_key(key) && get_optional(self.target, key).await?.as_ref() == Some(&stored) {
            return Ok(());
        }
        self.environment.throttle(stored.len(), Priority::Normal).await;
        self.target.objects.put(key, stored.clone()).await?;
        if get_optional(self.target, key).await?.as_ref() != Some(&stored) {
            copied.remove(key);
            self.target.objects.delete(key).await?;
            return Err(unreadable(key, damaged("its copy differs from the bytes that were written")));
        }
        self.copied_bytes.inc_by(stored.len() as u64);
        copied.insert(key.to_owned(), stored.len() as u64);
        Ok(())
    }

    /// Removes files from the marker before they are deleted, so that they never count as lost.
    async fn remove_from_marker(&self, keys: &[String]) -> Result<(), ArchiveError> {
        if keys.is_empty() {
            return Ok(());
        }
        let Some(mut marker) = read_marker(self.target).await? else { return Ok(()) };
        for key in keys {
            marker.last_files.remove(key);
        }
        write_marker(self.target, &marker).await
    }

    /// Deletes the files that the source no longer has and that `catalog` does not need. A file that the source has
    /// lost therefore stays in the copy.
    pub async fn expire(&self, catalog: &Catalog) -> Result<(), ArchiveError> {
        let in_source = list(self.source, &with_metadata(&[MANIFESTS, DATA])).await?;
        for prefix in [MANIFESTS, DATA] {
            let copied = list(self.target, &[prefix]).await?;
            let expired = expired_keys(&copied, &in_source, catalog);
            self.remove_from_marker(&expired).await?;
            for key in expired {
                self.target.objects.delete(&key).await?;
            }
        }
        let compacted: Vec<_> = catalog.archive.kept_chains().filter(|chain| chain.compaction.done_ms > 0).collect();
        for chain in compacted {
            let mut unused = unused_files(self.target, &Folder::from(&**chain), chain.compaction.is_expired).await?;
            unused.retain(|key| !in_source.contains_key(key));
            self.remove_from_marker(&unused).await?;
            for key in unused {
                self.target.objects.delete(&key).await?;
            }
        }
        let names = files::snapshot_names(self.target).await?;
        let mut expired = files::expired_snapshots(&names, catalog, self.environment.clock.wall_ms());
        expired.retain(|name| !in_source.contains_key(&name.key()));
        if expired.is_empty() {
            return Ok(());
        }
        for name in expired {
            self.target.objects.delete(&name.key()).await?;
        }
        for key in UnusedFiles::find(self.target).await?.keys {
            if !in_source.contains_key(&key) {
                self.target.objects.delete(&key).await?;
            }
        }
        Ok(())
    }
}

/// Splits the key of a manifest or data file into its chain's folder, `TABLE/CHAIN`, and the rest.
fn split_chain(key: &str) -> Option<(&str, &str)> {
    let path = key.strip_prefix(MANIFESTS).or(key.strip_prefix(DATA))?;
    let (end, _) = path.match_indices('/').nth(1)?;
    Some((&path[..end], &path[end + 1..]))
}

/// Returns the sort key by which files are copied, so that an interrupted pass leaves a state that the archive could
/// have had. Markers that restrict restores come first, and then the metadata, so that no item arrives before its
/// table's policy. A partition's log and its end marker precede its successors, which have higher ids.
fn copy_order(key: &str) -> (u8, u64, bool) {
    let name = split_chain(key).map_or("", |(_, name)| name);
    let end_marker = name.strip_prefix("retired-");
    let partition = end_marker.unwrap_or(name).split(['/', '-']).next().and_then(|id| id.parse::<u64>().ok());
    match partition {
        _ if NEEDED.iter().any(|prefix| key.starts_with(prefix)) => (1, 0, false),
        _ if key.starts_with(SNAPSHOTS) => (2, 0, false),
        _ if key.starts_with(MANIFESTS) => (4, 0, false),
        Some(partition) => (3, partition, end_marker.is_some()),
        None => (0, 0, false),
    }
}

/// Verifies a file's checksum, and returns the keys of the files that it refers to. Markers have no content.
fn verify(key: &str, stored: &Bytes) -> Result<Vec<String>, FileError> {
    if key.starts_with(MANIFESTS) {
        let manifest = Manifest::decode(stored)?;
        let keys: Vec<String> = manifest.files().map(|(key, _)| key).collect();
        return Ok(keys);
    }
    if with_metadata(&[]).iter().any(|prefix| key.starts_with(prefix)) {
        return Ok(file::verify(stored)?.needed.into_iter().collect());
    }
    if let Some((_, sha256)) = key.rsplit_once('-').filter(|(_, hash)| hash.len() == 64 && key.starts_with(DATA)) {
        File { sha256: sha256.to_owned(), bytes: stored.len() as u64 }.check(stored)?;
    }
    Ok(Vec::new())
}

/// Returns the copied files of the chains and backups that neither the source nor the catalog has any more.
fn expired_keys(copied: &Listing, in_source: &Listing, catalog: &Catalog) -> Vec<String> {
    let inventory = &catalog.archive;
    let known: Vec<String> = inventory.chains.values().map(|chain| Folder::from(&**chain).data()).collect();
    let chains: BTreeSet<&str> =
        known.iter().chain(in_source.keys()).filter_map(|key| Some(split_chain(key)?.0)).collect();
    let is_deleted_backup = |key: &str, name: &str| {
        let id = name.strip_prefix("backup-").and_then(|name| name.strip_suffix(".json")?.parse::<JobId>().ok());
        id.is_some_and(|id| !inventory.backups.contains_key(&id)) && !in_source.contains_key(key)
    };
    let is_expired = |key: &str| {
        split_chain(key).is_some_and(|(chain, name)| !chains.contains(chain) || is_deleted_backup(key, name))
    };
    copied.keys().filter(|key| is_expired(key)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_files_have_the_segment_that_ends_last_in_each_partition() {
        let last = ["data/t/1/1/log-1-9-9-a", "data/t/1/2/log-0-1-1-a", "data/t/1/retired-1-2", "metadata/snapshots/2"];
        let others = ["data/t/1/1/copy-a", "data/t/1/1/log-0-1-1-a", "data/t/1/1/log-2-3-3-a", "metadata/snapshots/1"];
        let copied: Listing = last.iter().chain(&others).map(|key| ((*key).to_owned(), 0)).collect();
        assert_eq!(Vec::from_iter(last_files(&copied)), last);
    }

    #[test]
    fn copy_is_refused_if_it_overlaps_the_archive_or_the_data_directory() {
        for (target, archive, is_accepted) in [
            ("/missing/archive/copy", "/missing/archive", false),
            ("/missing/a", "/missing/a/archive", false),
            ("/missing/data/copy", "s3://shop/a", false),
            ("s3://shop/a/copy", "s3://shop/a", false),
            ("s3://shop", "s3://shop/a", false),
            ("s3://shop/a-2", "s3://shop/a", true),
            ("/missing/archive-2", "/missing/archive", true),
        ] {
            assert_eq!(check_separate(target, archive, Path::new("/missing/data")).is_ok(), is_accepted, "{target}");
        }
    }

    #[test]
    fn files_are_copied_after_the_files_that_they_depend_on() {
        let ordered = [
            "data/t/1/forked-5",
            "metadata/code/a-b",
            "metadata/snapshots/1",
            "data/t/1/9/log-1",
            "data/t/1/retired-9-1",
            "data/t/1/10/log-1",
            "manifests/t/1/chain.json",
        ];
        assert!(ordered.is_sorted_by(|a, b| copy_order(a) < copy_order(b)));
    }
}
