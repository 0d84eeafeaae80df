//! Removes the data keys that no file uses any more, so that the key file no longer opens older copies of the data
//! directory. A clone gets keys of its own in the same way.

use super::{
    CatalogFiles,
    master_key::{check_rotation, seal_keys},
};
use crate::{
    credentials,
    error::ServerError,
    settings::encryption::MasterKeyArgs,
    shared_clusters::{self, ROWS_FOLDER},
};
use stator_encryption::{Backlog, Encryption, FileId, HEADER_BYTES, KeyFile, KeyId, master::Source};
use stator_storage::{FileLog, read_key_file, save_key_file};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read},
    path::Path,
    thread,
    time::{Duration, Instant},
};
use tower::BoxError;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a clone waits for RocksDB and the log to delete their replaced files.
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the data keys of the rows and of the small files. No deleted file can return with another after a power cut.
fn keys_in_use(data: &Path, files: &CatalogFiles) -> io::Result<BTreeSet<KeyId>> {
    let mut keys = BTreeSet::new();
    let shared = shared_clusters::store_folders(data)?.into_iter().map(|store| store.join(ROWS_FOLDER));
    let own = [data.to_owned(), data.join(credentials::FOLDER), files.rows.path().to_owned()];
    for folder in &Vec::from_iter(own.into_iter().chain(shared)) {
        for entry in fs::read_dir(folder)? {
            match key_of(&entry?.path()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                key => keys.extend(key?),
            }
        }
        File::open(folder)?.sync_all()?;
    }
    File::open(&files.log_path)?.sync_all()?;
    Ok(keys)
}

/// Returns the size of the outdated rows in the folder of a database that is closed.
pub(super) fn backlog(rows: &Path, encryption: &Encryption) -> io::Result<Backlog> {
    let mut backlog = Backlog::default();
    for entry in fs::read_dir(rows)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "sst") {
            backlog.add(encryption, key_of(&path)?, fs::metadata(&path)?.len());
        }
    }
    Ok(backlog)
}

fn key_of(path: &Path) -> io::Result<Option<KeyId>> {
    let (file, mut header) = (fs::metadata(path)?, [0; HEADER_BYTES]);
    // This also skips RocksDB's empty file LOCK. Closing that would release the database's lock.
    if !file.is_file() || file.len() < HEADER_BYTES as u64 {
        return Ok(None);
    }
    File::open(path)?.read_exact(&mut header)?;
    Ok(FileId::from_header(&header).map(|id| id.key))
}

/// Removes those of the `candidates` that no file uses from the key file, and returns how many. No log segment may have
/// one, and none may have been current in this process, because a file that is being created shows no key yet.
pub(super) async fn remove_unused(
    (data, files): (&Path, &CatalogFiles),
    (master, encryption): (&Source, &Encryption),
    candidates: &BTreeSet<KeyId>,
) -> Result<usize, BoxError> {
    let Some(keys) = encryption.keys() else { return Ok(0) };
    let candidates = candidates & &keys.old_file_keys();
    if candidates.is_empty() {
        return Ok(0);
    }
    let unused = &candidates - &tokio::task::block_in_place(|| keys_in_use(data, files))?;
    if unused.is_empty() {
        return Ok(0);
    }
    // The source may already have the next master key, which only `rotate-master-key` may start to use.
    let stored = read_key_file(data)?.and_then(|bytes| KeyFile::decode(&bytes).ok());
    check_rotation(master, stored.as_ref(), true).await?;
    let keys = keys.without(&unused);
    let file = seal_keys(master, &keys).await?;
    tokio::task::block_in_place(|| save_key_file(data, &file.encode()))?;
    encryption.set_keys(keys);
    Ok(unused.len())
}

/// Gives `encryption` new current keys, and returns a key file with only those, unless encryption is off.
pub async fn keys_for_clone(encryption: &Encryption, key: &MasterKeyArgs) -> Result<Option<Vec<u8>>, ServerError> {
    let (Some(keys), Some(master)) = (encryption.keys(), key.source()?) else { return Ok(None) };
    let rotated = keys.rotated();
    let file = seal_keys(&master, &rotated.only_current()).await;
    let file = file.map_err(|error| ServerError::Encryption(format!("cannot create the clone's keys. {error}")))?;
    encryption.set_keys(rotated);
    Ok(Some(file.encode()))
}

/// Rewrites all files of a clone that still have a key of the original. Blocks until they are deleted.
pub fn rewrite_clone(data: &Path, files: &CatalogFiles, encryption: &Encryption) -> Result<(), BoxError> {
    let Some(old_keys) = encryption.keys().map(|keys| keys.old_file_keys()) else { return Ok(()) };
    super::files::rewrite(&data.join(crate::discards::FILE), encryption)?;
    while files.rows.rewrite_outdated_file()?.is_some() {}
    let deadline = Instant::now() + DELETION_TIMEOUT;
    while !FileLog::backlog(&files.log_path, encryption)?.is_empty()
        || !keys_in_use(data, files)?.is_disjoint(&old_keys)
    {
        if Instant::now() > deadline {
            return Err("some files still have a data key of the original".into());
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
