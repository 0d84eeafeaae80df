//! The saved progress of a migration. It is advanced only after the target has acknowledged the writes, or the
//! spool has the records.

use crate::{Error, description::Indexes, shards::StreamPosition, spool::Extent, uncertain::UncertainKeys};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::{
    cell::RefCell,
    fs::{self, File, TryLockError},
    io::{self, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

pub const VERSION: u32 = 2;

#[derive(Serialize, Deserialize)]
pub struct Checkpoint {
    pub version: u32,
    pub source_id: String,
    /// The source's indexes, as last seen.
    pub indexes: Indexes,
    /// `None` if the migration does not follow the stream.
    pub stream: Option<StreamPosition>,
    /// The records before `stream` that have not been applied. `None` once records are applied directly.
    pub spool: Option<Extent>,
    pub uncertain: UncertainKeys,
    /// When a process that went on writing saved this, in milliseconds since 1970. `uncertain` lacks its last writes.
    pub running_ms: Option<u64>,
    /// The point in time of the export that is copied, or `None` for a scan.
    pub export_ms: Option<u64>,
    pub segments: Vec<Segment>,
    pub is_copied: bool,
    pub copied_items: u64,
    pub applied_records: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Segment {
    /// The `LastEvaluatedKey` of the last page that was written.
    pub after: Option<Value>,
    pub is_finished: bool,
}

/// The checkpoint file of one target table, locked for this process.
pub struct CheckpointFile {
    pub path: PathBuf,
    _lock: File,
    saved: RefCell<Vec<u8>>,
}

impl CheckpointFile {
    /// Locks the checkpoint of a target table. The file is named after the table's id, so a table that was created
    /// again has no checkpoint.
    pub fn lock(folder: &Path, target_id: &str) -> Result<CheckpointFile, Error> {
        let path = folder.join(hex::encode(&Sha256::digest(target_id)[..16])).with_extension("json");
        let failed = |error| Error::Checkpoint { path: path.clone(), error };
        // The folder is private, because a checkpoint contains keys of items.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(failed)?;
        let lock = File::create(path.with_extension("lock")).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => Ok(CheckpointFile { path, _lock: lock, saved: RefCell::default() }),
            Err(TryLockError::Error(error)) => Err(failed(error)),
            Err(TryLockError::WouldBlock) => Err(Error::Precondition(
                "another `stator migrate` is writing to the target table: stop it first".to_owned(),
            )),
        }
    }

    /// Returns the saved checkpoint, if there is one.
    pub fn load(&self) -> Result<Option<Checkpoint>, Error> {
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| self.failed(error))?,
        };
        let text = "it is damaged, or from another version of Stator. To start over, delete the target table";
        let checkpoint = serde_json::from_slice::<Checkpoint>(&bytes).ok().filter(|of| of.version == VERSION);
        checkpoint.map(Some).ok_or_else(|| self.failed(io::Error::other(text)))
    }

    /// Replaces the file atomically and durably, unless the checkpoint is unchanged.
    pub fn save(&self, checkpoint: &Checkpoint) -> Result<(), Error> {
        let bytes = serde_json::to_vec(checkpoint).map_err(|error| self.failed(error.into()))?;
        if bytes != *self.saved.borrow() {
            self.replace(&bytes).map_err(|error| self.failed(error))?;
            self.saved.replace(bytes);
        }
        Ok(())
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        let new = self.path.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(new, &self.path)?;
        self.path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
    }

    fn failed(&self, error: io::Error) -> Error {
        Error::Checkpoint { path: self.path.clone(), error }
    }
}
