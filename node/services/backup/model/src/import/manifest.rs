//! Parses the manifests of an export, to verify that all its data files are present and intact.
//!
//! Source: Amazon DynamoDB Developer Guide, "DynamoDB table export output format". Data files are identified by their
//! names, because an export that was copied or downloaded no longer has the keys that its manifest lists.

#[cfg(test)]
mod tests;

use base64::{Engine, engine::general_purpose::STANDARD};
use md5::{Digest, Md5};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

const STARTED: &str = "_started";
const FILES: &str = "manifest-files.json";
const SUMMARY: &str = "manifest-summary.json";

/// The names of the files next to an export's `data` folder. Real exports have `.md5` files, which AWS's guide calls
/// `.checksum`.
pub const METADATA_FILES: [&str; 7] = [
    STARTED,
    FILES,
    "manifest-files.md5",
    "manifest-files.checksum",
    SUMMARY,
    "manifest-summary.md5",
    "manifest-summary.checksum",
];
/// The maximum size of a metadata file. It is enough to list about 150,000 data files.
pub const METADATA_BYTES_MAX: u64 = 32 << 20;
/// The maximum number of file names in one error message.
const NAMED_FILES_MAX: usize = 10;

/// The reason why an export cannot be imported. Each message completes the sentence "The export ...".
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ManifestError {
    /// The export is incremental, so it does not contain the whole table.
    #[error("is an incremental export, which contains only changes: import a full export")]
    Incremental,
    /// The export is in Parquet, which cannot be imported.
    #[error("is in Parquet, which cannot be imported: export the table as JSON or Ion")]
    Parquet,
    /// The named manifest file is missing.
    #[error("is incomplete: it has no {0}. Wait until the export has finished, and copy all its files")]
    NoManifest(&'static str),
    /// The named manifest file is damaged, for the given reason.
    #[error("has a damaged {0}: {1}. Copy the file again")]
    BadManifest(&'static str, String),
    /// These data files are listed in the manifest, but are missing or empty.
    #[error("is incomplete: these data files are missing or empty: {0}. Copy them again")]
    Missing(String),
    /// These data files are present, but are not listed in the manifest.
    #[error("has files that its manifest does not list: {0}. Move them elsewhere")]
    Unlisted(String),
    /// These data files do not have the MD5 that the manifest lists.
    #[error("is damaged: these data files do not have the MD5 that its manifest lists: {0}. Copy them again")]
    WrongChecksum(String),
}

impl ManifestError {
    /// Returns the error for the named data files whose MD5 does not match the manifest.
    pub fn wrong_checksum(names: &[&str]) -> ManifestError {
        ManifestError::WrongChecksum(name_list(names))
    }
}

/// A data file's entry in an export's manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DataFile {
    /// The number of items in the file (`itemCount`).
    pub items: u64,
    /// The MD5 of the file as stored, before decompression (`md5Checksum`).
    pub md5: [u8; 16],
}

/// The data files of a full export, by name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manifest(BTreeMap<String, DataFile>);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    item_count: Option<u64>,
    export_type: Option<String>,
    output_format: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FileLine {
    item_count: u64,
    md5_checksum: String,
    data_file_s3_key: String,
}

impl Manifest {
    /// Parses an export's manifests. `metadata` maps the name of each of the [`METADATA_FILES`] in a folder to its
    /// content. Returns `None` if the folder is not an export.
    ///
    /// # Errors
    ///
    /// Fails if a manifest is missing or damaged, the item counts do not add up, or the export is incremental or in
    /// Parquet.
    pub fn parse(metadata: &BTreeMap<&str, Vec<u8>>) -> Result<Option<Manifest>, ManifestError> {
        // The empty `_started` object is written and downloaded first, so it identifies an export even if the manifests
        // have not arrived yet.
        if ![STARTED, FILES, SUMMARY].iter().any(|name| metadata.contains_key(name)) {
            return Ok(None);
        }
        let summary: Summary = serde_json::from_slice(verified(metadata, SUMMARY)?)
            .map_err(|error| ManifestError::BadManifest(SUMMARY, error.to_string()))?;
        if summary.export_type.as_deref() == Some("INCREMENTAL_EXPORT") {
            return Err(ManifestError::Incremental);
        }
        if summary.output_format.as_deref() == Some("PARQUET") {
            return Err(ManifestError::Parquet);
        }
        let bad = |reason: String| ManifestError::BadManifest(FILES, reason);
        let mut files = BTreeMap::new();
        for line in serde_json::Deserializer::from_slice(verified(metadata, FILES)?).into_iter::<FileLine>() {
            let line = line.map_err(|error| bad(error.to_string()))?;
            let md5 = decode_md5(line.md5_checksum.as_bytes())
                .ok_or_else(|| bad("a checksum is not a base64-encoded MD5".to_owned()))?;
            files.insert(file_name(&line.data_file_s3_key).to_owned(), DataFile { items: line.item_count, md5 });
        }
        let listed = files.values().map(|file| file.items).fold(0, u64::saturating_add);
        if let Some(expected) = summary.item_count.filter(|expected| *expected != listed) {
            return Err(bad(format!("its item counts add up to {listed}, but {SUMMARY} has {expected}")));
        }
        Ok(Some(Manifest(files)))
    }

    /// Returns the manifest's entry for the file with this key or path.
    pub fn file(&self, key: &str) -> Option<DataFile> {
        self.0.get(file_name(key)).copied()
    }

    /// Checks that the files in `found` (key or path, and size in bytes) are exactly those in the manifest. Zero-byte
    /// files count as absent, because interrupted downloads leave them behind and S3 consoles use them to mark folders.
    pub fn check_listing<'a>(&self, found: impl Iterator<Item = (&'a str, u64)>) -> Result<(), ManifestError> {
        let found: BTreeSet<&str> = found.filter(|(_, bytes)| *bytes > 0).map(|(key, _)| file_name(key)).collect();
        let missing: Vec<&str> = self.0.keys().map(String::as_str).filter(|name| !found.contains(name)).collect();
        if !missing.is_empty() {
            return Err(ManifestError::Missing(name_list(&missing)));
        }
        let unlisted: Vec<&str> = found.into_iter().filter(|name| !self.0.contains_key(*name)).collect();
        if unlisted.is_empty() { Ok(()) } else { Err(ManifestError::Unlisted(name_list(&unlisted))) }
    }
}

/// Returns the content of an export's manifest, after verifying it against its `.md5` file if there is one.
fn verified<'a>(metadata: &'a BTreeMap<&str, Vec<u8>>, name: &'static str) -> Result<&'a [u8], ManifestError> {
    let content = metadata.get(name).ok_or(ManifestError::NoManifest(name))?;
    let checksum_name = name.replace(".json", ".md5");
    match metadata.get(checksum_name.as_str()) {
        Some(checksum) if decode_md5(checksum) != Some(Md5::digest(content).into()) => {
            Err(ManifestError::BadManifest(name, format!("its content does not match the MD5 in {checksum_name}")))
        }
        _ => Ok(content),
    }
}

fn decode_md5(base64: &[u8]) -> Option<[u8; 16]> {
    STANDARD.decode(base64.trim_ascii()).ok()?.try_into().ok()
}

fn file_name(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or(key)
}

/// Formats file names for an error message. Control characters are replaced, because the names are untrusted and are
/// printed to a terminal.
fn name_list(names: &[&str]) -> String {
    let (named, others) = names.split_at(names.len().min(NAMED_FILES_MAX));
    let list = named.join(", ").replace(char::is_control, " ");
    if others.is_empty() { list } else { format!("{list} and {} more", others.len()) }
}
