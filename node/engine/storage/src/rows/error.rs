//! Converts RocksDB errors to [`DiskError`].

use stator_environment::DiskError;

/// Classifies the error of a call that reads SST files. Corruption then concerns only one of them.
pub(super) fn read_error(action: &'static str, error: &rocksdb::Error) -> DiskError {
    match rocksdb_error(action, error) {
        DiskError::Damaged(reason) => DiskError::DamagedFile(reason),
        other => other,
    }
}

/// Classifies a RocksDB error by its kind, which RocksDB encodes in the first words of the message.
pub(super) fn rocksdb_error(action: &'static str, error: &rocksdb::Error) -> DiskError {
    match error.kind() {
        // RocksDB returns `Incomplete` only for memory-only reads.
        rocksdb::ErrorKind::Incomplete => DiskError::NotInMemory,
        rocksdb::ErrorKind::Corruption => DiskError::Damaged(format!("failed to {action}: {error}")),
        rocksdb::ErrorKind::IOError if error.as_ref().contains("No space left on device") => DiskError::Full { action },
        _ => DiskError::Failed { action, reason: error.to_string() },
    }
}
