//! Checks the `data/` folder of an export against the manifests beside it. AWS does not, and imports a partial copy of
//! an export as if it were whole.

use super::worker::{Stop, Worker};
use stator_catalog::import::Failure;
use stator_environment::{Object, ObjectError, Objects};
use stator_import::manifest::{METADATA_BYTES_MAX, METADATA_FILES, Manifest, ManifestError};
use std::collections::BTreeMap;

/// The `FailureCode` for input that is incomplete or damaged, as AWS's bulk puts use it for a bad gzip file.
pub(super) const BAD_INPUT: &str = "ValidationException";

/// The manifest of the export whose `data/` is `prefix`, after a check that `listed` has exactly its files. `None`: the
/// prefix is not such a folder, or the node may not read the manifests.
pub(super) async fn check_export(
    worker: &Worker,
    store: &dyn Objects,
    prefix: &str,
    listed: &[Object],
) -> Result<Option<Manifest>, Stop> {
    let Some(folder) = export_folder(prefix) else { return Ok(None) };
    let Some(metadata) = read_metadata(worker, store, folder).await? else { return Ok(None) };
    let failed = |error: ManifestError| Stop::Failed(Failure::new(BAD_INPUT, &format!("The export {error}")));
    let manifest = worker.compute(move || Manifest::parse(&metadata)).await?.map_err(failed)?;
    if let Some(manifest) = &manifest {
        manifest.check_listing(listed.iter().map(|object| (object.key.as_str(), object.bytes))).map_err(failed)?;
    }
    Ok(manifest)
}

/// `a/b/` for the prefixes `a/b/data/` and `a/b/data`.
fn export_folder(prefix: &str) -> Option<&str> {
    let folder = prefix.strip_suffix('/').unwrap_or(prefix).strip_suffix("data")?;
    (folder.is_empty() || folder.ends_with('/')).then_some(folder)
}

/// The metadata files that the folder has. `None`: access is denied, as under a policy that allows only `data/`.
async fn read_metadata(
    worker: &Worker,
    store: &dyn Objects,
    folder: &str,
) -> Result<Option<BTreeMap<&'static str, Vec<u8>>>, Stop> {
    let mut metadata = BTreeMap::new();
    for name in METADATA_FILES {
        let key = format!("{folder}{name}");
        let read = || async {
            match store.get(&key, 0..METADATA_BYTES_MAX, None).await {
                answer @ (Ok(_) | Err(ObjectError::NotFound(_) | ObjectError::Denied(_))) => Ok(answer),
                Err(error) => Err(error),
            }
        };
        // Retry each file alone, because a store that often fails would hardly ever deliver all of them in a row.
        match worker.patiently(read).await? {
            Ok(content) => drop(metadata.insert(name, content.to_vec())),
            Err(ObjectError::Denied(reason)) if name.ends_with(".json") => {
                tracing::warn!(folder, reason, "the import is not checked against manifests, which cannot be read");
                return Ok(None);
            }
            // Every export lacks some of the checksum files, and S3 denies a missing key to a caller that may not list.
            Err(_) => {}
        }
    }
    Ok(Some(metadata))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_folder_named_data_is_checked() {
        let prefixes = ["a/data/", "a/data", "data/", "a/metadata/", "a/data/x", ""];
        assert_eq!(prefixes.map(export_folder), [Some("a/"), Some("a/"), Some(""), None, None, None]);
    }
}
