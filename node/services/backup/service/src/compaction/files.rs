//! Finds a backup chain's latest base snapshot, and the files that neither it nor a backup needs.

use crate::{ArchiveError, Store};
use stator_backup_model::archive::{Folder, Manifest, layout::is_base_manifest};
use std::{collections::BTreeSet, fmt::Display};

pub(super) async fn keys(store: &Store, prefix: &str) -> Result<Vec<String>, ArchiveError> {
    Ok(store.list(prefix).await?.into_iter().map(|object| object.key).collect())
}

/// Returns the number of the chain's latest base manifest, or 0 if it has none.
pub(crate) async fn latest_generation(store: &Store, folder: &Folder) -> Result<u64, ArchiveError> {
    let prefix = folder.base_manifest_prefix();
    let generation = |key: &String| key.strip_prefix(&prefix)?.strip_suffix(".json")?.parse::<u64>().ok();
    Ok(keys(store, &prefix).await?.iter().filter_map(generation).max().unwrap_or(0))
}

/// Gives a chain's manifest the latest base snapshot, and returns whether it had an earlier one.
pub(crate) async fn update_base(store: &Store, manifest: &mut Manifest) -> Result<bool, ArchiveError> {
    let folder = manifest.folder();
    let mut generation = latest_generation(store, &folder).await?;
    while generation > manifest.generation {
        match store.stored_manifest(&folder.base_manifest(generation)).await {
            Ok(Manifest { from_ms, parts, sizes, expired, .. }) => {
                (manifest.from_ms, manifest.parts, manifest.successors) = (from_ms, parts, Vec::new());
                (manifest.sizes, manifest.generation, manifest.expired) = (sizes, generation, expired);
                return Ok(true);
            }
            // The next compaction may have deleted it.
            Err(error) => match latest_generation(store, &folder).await? {
                latest if latest > generation => generation = latest,
                _ => return Err(error),
            },
        }
    }
    Ok(false)
}

impl Store {
    /// Returns the `outcome` of reading the files of `manifest`. If it reports damage, but the manifest is that of a
    /// chain that has been compacted since, returns [`ArchiveError::NotYet`] instead: read the manifest again.
    pub async fn unless_compacted<T>(
        &self,
        manifest: &Manifest,
        outcome: Result<T, ArchiveError>,
    ) -> Result<T, ArchiveError> {
        let error = match outcome {
            Err(error) if error.is_damage() && manifest.backup.is_none() => error,
            other => return other,
        };
        match latest_generation(self, &manifest.folder()).await? > manifest.generation {
            true => Err(ArchiveError::NotYet("the backup chain was compacted while it was read")),
            false => Err(error),
        }
    }
}

/// Returns the keys of the manifests of the chain's backups and of their files, whichever cluster has written them.
pub(super) async fn pinned(store: &Store, folder: &Folder) -> Result<BTreeSet<String>, ArchiveError> {
    let (prefix, mut pinned) = (folder.manifests() + "backup-", BTreeSet::new());
    for key in keys(store, &prefix).await? {
        match store.stored_manifest(&key).await {
            Ok(manifest) => pinned.extend(manifest.files().map(|(key, _)| key).chain([key])),
            Err(error) if error.is_permanent() => {
                if keys(store, &prefix).await?.contains(&key) {
                    return Err(unknown_files(error));
                }
            }
            Err(error) => return Err(error),
        }
    }
    Ok(pinned)
}

/// The error for a backup whose manifest cannot be read. It is not damage to the chain, whose own files may be intact.
pub(super) fn unknown_files(cause: impl Display) -> ArchiveError {
    let advice = "No expired file of its table is deleted until you put it back from a copy, or delete that backup";
    ArchiveError::Lost(format!("{cause}. {advice}"))
}

/// Returns the keys of a backup chain's files that nothing needs, in the order in which they may be deleted. If the
/// chain `is_expired`, only its backups need any. Otherwise no compaction may be running in `store`.
pub async fn unused_files(store: &Store, folder: &Folder, is_expired: bool) -> Result<Vec<String>, ArchiveError> {
    unpinned_files(store, folder, is_expired, &pinned(store, folder).await?).await
}

/// Like [`unused_files`], given the keys that backups need.
pub(super) async fn unpinned_files(
    store: &Store,
    folder: &Folder,
    is_expired: bool,
    pinned: &BTreeSet<String>,
) -> Result<Vec<String>, ArchiveError> {
    let (chain_key, mut unused) = (folder.manifest(None), keys(store, &folder.manifests()).await?);
    unused.retain(|key| is_base_manifest(key) || is_expired && *key == chain_key);
    // `chain.json` sorts last, and must go before the base manifests that keep it readable.
    unused.reverse();
    if unused.is_empty() && !is_expired {
        return Ok(unused);
    }
    let data = keys(store, &folder.data()).await?;
    if is_expired {
        let is_marker = |key: &String| key.starts_with(&folder.skew_marker_prefix());
        unused.extend(data.into_iter().filter(|key| !pinned.contains(key) && !is_marker(key)));
    } else {
        let manifest = store.stored_manifest(&unused.remove(0)).await?;
        unused.extend(manifest.unused_files(&data, pinned));
    }
    Ok(unused)
}
