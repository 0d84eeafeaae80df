//! Checks the `data/` folder of an export against the export's manifests before it is imported. AWS does not check
//! this, and imports a partial copy of an export as if it were complete.

use super::worker::{StopReason, Worker};
use stator_backup_model::{
    import::manifest::{METADATA_BYTES_MAX, METADATA_FILES, Manifest, ManifestError},
    state::import::Failure,
};
use stator_environment::{Object, ObjectError, Objects};
use std::collections::BTreeMap;

/// The `FailureCode` for incomplete or corrupt input. AWS's bulk puts use the same code for a corrupt gzip file.
pub(super) const BAD_INPUT: &str = "ValidationException";

/// If `prefix` is the `data/` folder of an export, checks that `listed` matches its manifest exactly and returns the
/// manifest. Returns `None` for any other prefix, or if access to the manifests is denied.
pub(super) async fn check_export(
    worker: &Worker,
    store: &dyn Objects,
    prefix: &str,
    listed: &[Object],
) -> Result<Option<Manifest>, StopReason> {
    let Some(folder) = export_folder(prefix) else { return Ok(None) };
    let Some(metadata) = read_metadata(worker, store, folder).await? else { return Ok(None) };
    let failed = |error: ManifestError| StopReason::Failed(Failure::new(BAD_INPUT, &format!("The export {error}")));
    let manifest = worker.compute(move || Manifest::parse(&metadata)).await?.map_err(failed)?;
    if let Some(manifest) = &manifest {
        manifest.check_listing(listed.iter().map(|object| (object.key.as_str(), object.bytes))).map_err(failed)?;
    }
    Ok(manifest)
}

/// Returns the export's root folder: `a/b/` for the prefixes `a/b/data/` and `a/b/data`.
fn export_folder(prefix: &str) -> Option<&str> {
    let folder = prefix.strip_suffix('/').unwrap_or(prefix).strip_suffix("data")?;
    (folder.is_empty() || folder.ends_with('/')).then_some(folder)
}

/// Reads the export's metadata files that exist. Returns `None` if access is denied, for example by a policy that
/// allows only `data/`.
async fn read_metadata(
    worker: &Worker,
    store: &dyn Objects,
    folder: &str,
) -> Result<Option<BTreeMap<&'static str, Vec<u8>>>, StopReason> {
    let mut metadata = BTreeMap::new();
    for name in METADATA_FILES {
        let key = format!("{folder}{name}");
        let read = || async {
            match store.get(&key, 0..METADATA_BYTES_MAX, None).await {
                answer @ (Ok(_) | Err(ObjectError::NotFound(_) | ObjectError::Denied(_))) => Ok(answer),
                Err(error) => Err(error),
            }
        };
        // Retry each file separately, because with a flaky object store, an attempt to read all files would rarely
        // succeed.
        match worker.with_retries(read).await? {
            Ok(content) => drop(metadata.insert(name, content.to_vec())),
            Err(ObjectError::Denied(reason)) if name.ends_with(".json") => {
                tracing::warn!(folder, reason, "cannot read the export's manifests; importing without checking them");
                return Ok(None);
            }
            // Access denied may just mean a missing file: every export lacks some of the checksum files, and S3 answers
            // a read of a missing key that way if the caller may not list the bucket.
            Err(_) => {}
        }
    }
    Ok(Some(metadata))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_recognizes_an_export_only_if_the_s3_prefix_ends_in_a_folder_named_data() {
        let prefixes = ["a/data/", "a/data", "data/", "a/metadata/", "a/data/x", ""];
        assert_eq!(prefixes.map(export_folder), [Some("a/"), Some("a/"), Some(""), None, None, None]);
    }
}
