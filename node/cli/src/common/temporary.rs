//! A temporary data directory.

use stator_server::error::ServerError;
use std::{fs::Permissions, os::unix::fs::PermissionsExt, process};
use tempfile::{Builder, TempDir};

/// Creates `stator-COMMAND-PID-RANDOM`, which only the current user can access. Dropping the result deletes the
/// directory; a killed process leaves it behind.
pub fn directory(command: &str) -> Result<TempDir, ServerError> {
    Builder::new()
        .prefix(&format!("stator-{command}-{}-", process::id()))
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(ServerError::io("cannot create a temporary directory".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_directory_is_private_and_is_deleted_when_dropped() {
        let directory = directory("test").expect("create a temporary directory");
        let path = directory.path().to_owned();
        assert_eq!(path.metadata().expect("read the mode").permissions().mode() & 0o777, 0o700);
        drop(directory);
        assert!(!path.exists());
    }
}
