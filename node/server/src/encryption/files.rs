//! The small files of a data directory that are encrypted as a whole: identity, certificates and keys.

use parking_lot::Mutex;
use stator_encryption::{Encryption, FileId};
use stator_storage::replace_file;
use std::{borrow::Cow, fs, io, path::Path};
use zeroize::Zeroizing;

/// Held during every write, so that [`rewrite`] cannot replace newer contents by older ones.
static WRITING: Mutex<()> = Mutex::new(());

/// Reads a file, and decrypts it if it is encrypted.
pub fn read(path: &Path, encryption: &Encryption) -> io::Result<Zeroizing<Vec<u8>>> {
    encryption.open(&label(path), &fs::read(path)?).map_err(io::Error::other)
}

/// Replaces a file atomically and durably. It is encrypted if encryption is on.
pub(crate) fn write(path: &Path, encryption: &Encryption, content: &[u8]) -> io::Result<()> {
    let _guard = WRITING.lock();
    replace_file(path, &encryption.seal(&label(path), content))
}

/// Encrypts a file with the current data key, unless it already has that key or does not exist.
pub(super) fn rewrite(path: &Path, encryption: &Encryption) -> io::Result<()> {
    let _guard = WRITING.lock();
    let stored = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        stored => Zeroizing::new(stored?),
    };
    if !encryption.is_outdated(FileId::from_header(&stored).map(|id| id.key)) {
        return Ok(());
    }
    let content = encryption.open(&label(path), &stored).map_err(io::Error::other)?;
    replace_file(path, &encryption.seal(&label(path), &content))
}

/// The contents are bound to the file's name, but not to its directory, which may be moved.
fn label(path: &Path) -> Cow<'_, str> {
    path.file_name().unwrap_or_default().to_string_lossy()
}
