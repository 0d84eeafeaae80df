//! Verifies the files of an export against its manifests, before anything is written.

use super::files::{File, chunk};
use crate::commands::meter::Meter;
use md5::{Digest, Md5};
use stator_backup_model::import::manifest::{METADATA_BYTES_MAX, METADATA_FILES, Manifest, ManifestError};
use stator_cluster::admin::Size;
use stator_server::error::ServerError;
use std::{
    collections::BTreeMap,
    fs,
    io::Read,
    path::{Path, PathBuf},
};

pub struct Export {
    /// The directory that contains the export's manifests.
    pub folder: PathBuf,
    /// Only the files below this folder belong to the export.
    pub data: PathBuf,
    manifest: Manifest,
}

impl Export {
    /// Reads the export manifests in `folder`. Returns `None` if it contains no export.
    pub fn in_folder(folder: &Path) -> Result<Option<Export>, ServerError> {
        let mut metadata = BTreeMap::new();
        for name in METADATA_FILES.into_iter().filter(|name| folder.join(name).is_file()) {
            let (path, mut content) = (folder.join(name), Vec::new());
            let read = fs::File::open(&path).and_then(|file| file.take(METADATA_BYTES_MAX).read_to_end(&mut content));
            read.map_err(ServerError::io(format!("cannot read {}", path.display())))?;
            metadata.insert(name, content);
        }
        let manifest = Manifest::parse(&metadata).map_err(|error| manifest_error(folder, &error))?;
        Ok(manifest.map(|manifest| Export { folder: folder.to_owned(), data: folder.to_owned(), manifest }))
    }

    /// Returns the export if `path` is the `data` directory of an export, otherwise `None`.
    pub fn of_data_folder(path: &Path) -> Result<Option<Export>, ServerError> {
        let real = fs::canonicalize(path).ok().filter(|real| real.is_dir() && real.ends_with("data"));
        let Some(parent) = real.as_deref().and_then(Path::parent) else { return Ok(None) };
        Ok(Export::in_folder(parent)?.map(|export| Export { data: path.to_owned(), ..export }))
    }

    /// Checks that `files` includes every data file in the manifest with the right MD5, and sets [`File::listed_items`]
    /// on each.
    pub fn verify(&self, files: &mut [File]) -> Result<(), ServerError> {
        let name = |file: &File| file.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let export_files = files.iter_mut().filter(|file| file.path.starts_with(&self.data));
        let mut export_files: Vec<(String, &mut File)> = export_files.map(|file| (name(file), file)).collect();
        let listing = export_files.iter().map(|(name, file)| (name.as_str(), file.bytes));
        self.manifest.check_listing(listing).map_err(|error| manifest_error(&self.folder, &error))?;

        let total = Size(export_files.iter().map(|(_, file)| file.bytes).sum());
        let (mut meter, mut done, mut damaged) = (Meter::default(), 0, Vec::new());
        for (name, file) in &mut export_files {
            let Some(listed) = self.manifest.file(name) else { continue };
            file.listed_items = Some(listed.items);
            let md5 = md5(&file.path, |bytes| {
                done += bytes;
                meter.set_status(&format!("verifying checksums: {} of {total}", Size(done)));
            })?;
            if md5 != listed.md5 {
                damaged.push(name.as_str());
            }
        }
        if damaged.is_empty() {
            Ok(())
        } else {
            Err(manifest_error(&self.folder, &ManifestError::wrong_checksum(&damaged)))
        }
    }
}

/// Computes the MD5 of a file, calling `on_read` with the length in bytes of each chunk read.
fn md5(path: &Path, mut on_read: impl FnMut(u64)) -> Result<[u8; 16], ServerError> {
    let mut file = fs::File::open(path).map_err(ServerError::io(format!("cannot read {}", path.display())))?;
    let mut md5 = Md5::new();
    loop {
        let chunk = chunk(&mut file, path)?;
        if chunk.is_empty() {
            return Ok(md5.finalize().into());
        }
        md5.update(&chunk);
        on_read(chunk.len() as u64);
    }
}

fn manifest_error(folder: &Path, error: &ManifestError) -> ServerError {
    let text = format!("the export in {} {error}. Nothing was written", folder.display());
    match error {
        ManifestError::Incremental | ManifestError::Parquet => ServerError::Usage(text),
        _ => ServerError::Administration(text),
    }
}
