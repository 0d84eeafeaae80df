//! The format of base snapshot files and log segments: the magic bytes `STAR`, a version byte, and then the records.
//! The records are encrypted if the backup chain (a base snapshot and its log segments) has a data key.
//!
//! A file's name ends with its SHA-256, so two writers never store different content under one name, and every read can
//! be verified.

use crate::{DataKey, FileError, NONCE_BYTES, damaged};
use bytes::Bytes;
use ring::digest;
use serde::{Deserialize, Serialize};
use stator_commands::archive::BaseSnapshotFile;

const MAGIC: &[u8; 4] = b"STAR";
/// The file format version. It also covers the encoding of keys and items, which is that of `stator_item` with
/// `ROW_VERSION` 3.
const VERSION: u8 = 1;
const HEAD_BYTES: usize = MAGIC.len() + 1;

/// The checksum and size of a file in the archive.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct File {
    /// The SHA-256 of the stored bytes, in hexadecimal.
    pub sha256: String,
    /// The stored size in bytes.
    pub bytes: u64,
}

impl From<&BaseSnapshotFile> for File {
    fn from(file: &BaseSnapshotFile) -> File {
        File { sha256: hex::encode(file.sha256), bytes: file.bytes }
    }
}

/// An encoded file that is ready to be uploaded to the archive.
pub struct SealedFile {
    /// The content to store, including the header.
    pub bytes: Bytes,
    /// The checksum and size of the content.
    pub file: BaseSnapshotFile,
}

impl SealedFile {
    /// Builds a file from the records that `write` appends, and encrypts them if `key` is given. `label` is the file's
    /// name without the hash. Encryption authenticates the label, so that one encrypted file cannot be substituted for
    /// another.
    pub fn new(
        write: impl FnOnce(&mut Vec<u8>),
        label: &str,
        key: Option<(&DataKey, [u8; NONCE_BYTES])>,
    ) -> SealedFile {
        let mut bytes = [&MAGIC[..], &[VERSION]].concat();
        write(&mut bytes);
        if let Some((key, nonce)) = key {
            key.encrypt(&mut bytes, HEAD_BYTES, label.as_bytes(), nonce);
        }
        SealedFile { file: BaseSnapshotFile { sha256: sha256(&bytes), bytes: bytes.len() as u64 }, bytes: bytes.into() }
    }
}

impl File {
    /// Verifies that `stored` has the size and SHA-256 of this file.
    pub fn check(&self, stored: &[u8]) -> Result<(), FileError> {
        if stored.len() as u64 != self.bytes {
            return damaged(format!("it has {} bytes instead of the expected {}", stored.len(), self.bytes));
        }
        if hex::encode(sha256(stored)) == self.sha256 {
            Ok(())
        } else {
            damaged("its SHA-256 does not match the recorded checksum")
        }
    }

    /// Verifies and decrypts the stored bytes, and returns the encoded records without the header.
    pub fn open(&self, stored: &Bytes, label: &str, key: Option<&DataKey>) -> Result<Bytes, FileError> {
        self.check(stored)?;
        let records = match stored.strip_prefix(MAGIC).and_then(<[u8]>::first) {
            Some(&VERSION) => stored.slice(HEAD_BYTES..),
            Some(&version) => return Err(FileError::UnknownVersion(version.into())),
            None => return damaged("it does not start with the header of an archive file"),
        };
        key.map_or(Ok(records.clone()), |key| key.decrypt(&records, label.as_bytes()).map(Bytes::from))
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest::digest(&digest::SHA256, bytes).as_ref().try_into().expect("a SHA-256 has 32 bytes")
}
