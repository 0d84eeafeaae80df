//! Copies the replicated data of a node. It does not copy certificates, the audit log, or backup archives and buckets
//! that are stored in the data directory.

use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};
use stator_server::error::ServerError;
use stator_storage::{DataDirectory, KEY_FILE, replace_file, save_key_file};
use std::{
    fs::{self, File},
    io,
    path::Path,
};

const FORMAT_FILE: &str = "format";
const LOCK_FILE: &str = "lock";

/// Locks the source directory, so that no node can start on it while the returned file is open. Works on a read-only
/// file system.
pub fn lock_source(source: &Path) -> Result<Option<File>, ServerError> {
    let failed = ServerError::io(format!("cannot lock {}", source.display()));
    let file = match File::open(source.join(LOCK_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
        Ok(file) => file,
    };
    match flock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(Some(file)),
        Err(Errno::WOULDBLOCK) => Err(ServerError::Usage(format!(
            "--from {}: a node is running there. Stop it, or clone a snapshot of its disk",
            source.display()
        ))),
        Err(error) => Err(failed(error.into())),
    }
}

/// Copies the Raft log and the rows into a new data directory, and gives it `key_file`. All are durable afterwards.
pub fn copy_data(source: &Path, target: &DataDirectory, key_file: Option<&[u8]>) -> Result<(), ServerError> {
    if let Some(keys) = key_file {
        save_key_file(target.path(), keys)?;
    }
    let format_file = target.path().join(FORMAT_FILE);
    let copy = || {
        let format = fs::read(&format_file)?;
        if fs::read(source.join(FORMAT_FILE))? != format {
            return Err(io::Error::other("the directory has a different data format: use the release that wrote it"));
        }
        // Remove the file that records the storage format version while copying. A node refuses to start on data
        // without it, so none can start on a partial copy.
        fs::remove_file(&format_file)?;
        File::open(target.path())?.sync_all()?;
        for part in [target.log_path(), target.rows_path()] {
            copy_directory(&source.join(part.file_name().unwrap_or_default()), &part)?;
        }
        replace_file(&format_file, &format)
    };
    copy().map_err(ServerError::io(format!("cannot copy {}", source.display())))
}

fn copy_directory(source: &Path, target: &Path) -> io::Result<()> {
    fs::create_dir_all(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let copy = target.join(entry.file_name());
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &copy)?;
        } else {
            // Avoid `fs::copy`, which would also copy the permissions of a read-only source.
            let mut file = File::create(&copy)?;
            io::copy(&mut File::open(entry.path())?, &mut file)?;
            file.sync_all()?;
        }
    }
    File::open(target)?.sync_all()
}

/// Empties the target directory after a failure, so that `stator clone` can be run again. Cleanup errors are ignored in
/// favour of the original failure.
pub fn remove_data(target: &DataDirectory) {
    for file in [FORMAT_FILE, KEY_FILE] {
        let _ = fs::remove_file(target.path().join(file));
    }
    for part in [target.log_path(), target.rows_path(), target.path().join("tls")] {
        let _ = fs::remove_dir_all(part);
    }
}
