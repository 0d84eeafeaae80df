//! The format of base snapshot files and log segments: the magic bytes `STAR`, a version byte, and then the body.
//! In version 1 the body is the records. In version 2 it is their length in 4 big-endian bytes, followed by the records
//! compressed with DEFLATE (RFC 1951). The body is encrypted if the backup chain has a data key.
//!
//! A file's name ends with its SHA-256, so two writers never store different content under one name, and every read can
//! be verified.

use crate::archive::{DataKey, FileError, NONCE_BYTES, damaged};
use bytes::Bytes;
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};
use ring::digest;
use serde::{Deserialize, Serialize};
use stator_commands::archive::BaseSnapshotFile;

const MAGIC: &[u8; 4] = b"STAR";
/// The version of an uncompressed file. Both versions have the encoding of keys and items of `stator_item` with
/// `ROW_VERSION` 3.
const PLAIN: u8 = 1;
const COMPRESSED: u8 = 2;
/// The most bytes that a compressed file may expand to, because the archive's contents are untrusted.
const EXPANDED_BYTES_MAX: usize = 64 << 20;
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
        let mut bytes = [&MAGIC[..], &[PLAIN]].concat();
        write(&mut bytes);
        SealedFile::seal(bytes, label, key)
    }

    /// Like [`SealedFile::new`], but compresses the records first, unless that does not make them smaller.
    pub fn compressed(
        write: impl FnOnce(&mut Vec<u8>),
        label: &str,
        key: Option<(&DataKey, [u8; NONCE_BYTES])>,
    ) -> SealedFile {
        let mut plain = [&MAGIC[..], &[PLAIN]].concat();
        write(&mut plain);
        SealedFile::seal(compress(&plain[HEAD_BYTES..]).unwrap_or(plain), label, key)
    }

    fn seal(mut bytes: Vec<u8>, label: &str, key: Option<(&DataKey, [u8; NONCE_BYTES])>) -> SealedFile {
        if let Some((key, nonce)) = key {
            let authenticated = associated_data(label, bytes[MAGIC.len()]);
            key.encrypt(&mut bytes, HEAD_BYTES, &authenticated, nonce);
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

    /// Verifies, decrypts and expands the stored bytes, and returns the encoded records without the header.
    pub fn open(&self, stored: &Bytes, label: &str, key: Option<&DataKey>) -> Result<Bytes, FileError> {
        self.check(stored)?;
        let (version, mut body) = match stored.strip_prefix(MAGIC).and_then(<[u8]>::first) {
            Some(&version @ (PLAIN | COMPRESSED)) => (version, stored.slice(HEAD_BYTES..)),
            Some(&version) => return Err(FileError::UnknownVersion(version.into())),
            None => return damaged("it does not start with the header of an archive file"),
        };
        if let Some(key) = key {
            body = key.decrypt(&body, &associated_data(label, version))?.into();
        }
        if version == COMPRESSED { expand(&body) } else { Ok(body) }
    }
}

/// Returns the data that encryption authenticates. Version 1 predates the need to include the version.
fn associated_data(label: &str, version: u8) -> Vec<u8> {
    label.bytes().chain((version != PLAIN).then_some(version)).collect()
}

/// Returns an unencrypted file of version 2, or `None` if it would be no smaller than one of version 1.
fn compress(records: &[u8]) -> Option<Vec<u8>> {
    let length = u32::try_from(records.len()).ok().filter(|_| records.len() <= EXPANDED_BYTES_MAX)?;
    let mut file = Vec::with_capacity(HEAD_BYTES + records.len());
    file.extend(MAGIC.iter().chain(&[COMPRESSED]).chain(&length.to_be_bytes()));
    let status = Compress::new(Compression::fast(), false).compress_vec(records, &mut file, FlushCompress::Finish);
    (status.ok()? == Status::StreamEnd && file.len() < HEAD_BYTES + records.len()).then_some(file)
}

/// Returns the records in the decrypted body of a compressed file. Never panics, whatever the input.
///
/// # Errors
/// [`FileError::Damaged`] unless they have the stated length, which is at most 64 MiB.
pub fn expand(body: &[u8]) -> Result<Bytes, FileError> {
    let Some((length, compressed)) = body.split_first_chunk() else { return damaged("it is truncated") };
    let length = u32::from_be_bytes(*length) as usize;
    if length > EXPANDED_BYTES_MAX {
        return damaged(format!("it expands to {length} bytes, but at most {EXPANDED_BYTES_MAX} are allowed"));
    }
    let (mut records, mut decoder) = (Vec::with_capacity(length + 1), Decompress::new(false));
    let status = decoder.decompress_vec(compressed, &mut records, FlushDecompress::Finish).or_else(damaged)?;
    if status != Status::StreamEnd || records.len() != length || decoder.total_in() != compressed.len() as u64 {
        return damaged("its compressed records do not have the stated length");
    }
    Ok(records.into())
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest::digest(&digest::SHA256, bytes).as_ref().try_into().expect("a SHA-256 has 32 bytes")
}
