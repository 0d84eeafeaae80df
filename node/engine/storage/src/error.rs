//! Converts I/O errors to [`DiskError`].

use stator_environment::DiskError;
use std::{io, path::Path};

/// Converts an I/O error. `action` is a verb phrase for the failed operation, such as "sync the Raft log".
pub(crate) fn io_error(action: &'static str, error: &io::Error) -> DiskError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskError::Full { action },
        _ => DiskError::Failed { action, reason: error.to_string() },
    }
}

/// Converts an I/O error like [`io_error`], and adds the file's path to the message.
pub(crate) fn file_error(action: &'static str, path: &Path, error: &io::Error) -> DiskError {
    match io_error(action, error) {
        DiskError::Failed { action, reason } => {
            DiskError::Failed { action, reason: format!("{}: {reason}", path.display()) }
        }
        other => other,
    }
}

/// Returns the error of a view that may lack rows, because it is older than their rewritten copies.
pub(crate) fn outdated_view() -> DiskError {
    DiskError::DamagedFile("the file was removed during the read; try again".to_owned())
}
