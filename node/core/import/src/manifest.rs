//! The manifests of an export, which show whether all its data files are there and intact.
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

/// The files beside an export's `data` folder. Real exports have `.md5` files; AWS's guide calls them `.checksum`.
pub const METADATA_FILES: [&str; 7] = [
    STARTED,
    FILES,
    "manifest-files.md5",
    "manifest-files.checksum",
    SUMMARY,
    "manifest-summary.md5",
    "manifest-summary.checksum",
];
/// The most bytes to read of one metadata file: enough for some 150,000 data files.
pub const METADATA_BYTES_MAX: u64 = 32 << 20;
/// An error names at most so many files.
const NAMED_FILES_MAX: usize = 10;

/// Why an export cannot be imported. Each text continues "the export ...".
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ManifestError {
    #[error("is an incremental export, which has changes and no table: import a full export")]
    Incremental,
    #[error("is in Parquet, which cannot be imported: export the table as JSON or Ion")]
    Parquet,
    #[error("is incomplete: it has no {0}. Wait until the export has finished, and copy all its files")]
    NoManifest(&'static str),
    #[error("has a damaged {0}: {1}. Copy the file again")]
    BadManifest(&'static str, String),
    #[error("is incomplete: these data files are missing or empty: {0}. Copy them again")]
    Missing(String),
    #[error("has files that its manifest does not list: {0}. Move them elsewhere")]
    Unlisted(String),
    #[error("is damaged: these data files do not have the MD5 that its manifest lists: {0}. Copy them again")]
    WrongChecksum(String),
}

impl ManifestError {
    pub fn wrong_checksum(names: &[&str]) -> ManifestError {
        ManifestError::WrongChecksum(name_list(names))
    }
}

/// A data file, as the manifest lists it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DataFile {
    pub items: u64,
    /// Of the stored, compressed bytes.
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
    /// `metadata`: the contents of those [`METADATA_FILES`] that a folder has, by name. `None`: it is not an export.
    ///
    /// # Errors
    ///
    /// A manifest is missing or damaged, the counts do not add up, or this kind of export cannot be imported.
    pub fn parse(metadata: &BTreeMap<&str, Vec<u8>>) -> Result<Option<Manifest>, ManifestError> {
        // `_started` is written, and downloaded, first. So it marks an export whose manifests have not arrived.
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
            let md5 = decode_md5(line.md5_checksum.as_bytes()).ok_or_else(|| bad("a checksum is no MD5".to_owned()))?;
            files.insert(file_name(&line.data_file_s3_key).to_owned(), DataFile { items: line.item_count, md5 });
        }
        let listed = files.values().map(|file| file.items).fold(0, u64::saturating_add);
        if let Some(expected) = summary.item_count.filter(|expected| *expected != listed) {
            return Err(bad(format!("its item counts add up to {listed}, but {SUMMARY} has {expected}")));
        }
        Ok(Some(Manifest(files)))
    }

    /// The entry for a file's key or path.
    pub fn file(&self, key: &str) -> Option<DataFile> {
        self.0.get(file_name(key)).copied()
    }

    /// Checks that the files that were found, given as key or path and size in bytes, are exactly the listed ones.
    /// Files without bytes count as absent: an interrupted download leaves them, and S3 consoles mark folders so.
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

/// The content of a manifest, checked against its `.md5` file if there is one.
fn verified<'a>(metadata: &'a BTreeMap<&str, Vec<u8>>, name: &'static str) -> Result<&'a [u8], ManifestError> {
    let content = metadata.get(name).ok_or(ManifestError::NoManifest(name))?;
    let checksum_name = name.replace(".json", ".md5");
    match metadata.get(checksum_name.as_str()) {
        Some(checksum) if decode_md5(checksum) != Some(Md5::digest(content).into()) => {
            Err(ManifestError::BadManifest(name, format!("it does not have the MD5 in {checksum_name}")))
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

/// Without control characters, because the names come from a file and go to a terminal.
fn name_list(names: &[&str]) -> String {
    let (named, others) = names.split_at(names.len().min(NAMED_FILES_MAX));
    let list = named.join(", ").replace(char::is_control, " ");
    if others.is_empty() { list } else { format!("{list} and {} more", others.len()) }
}
