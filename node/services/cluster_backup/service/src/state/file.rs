//! The format of the metadata files: a [`Header`] as one line of JSON, followed by an archive data file.
//! Each file has its own data key. Support for reading a version is never dropped.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_backup_model::archive::{File, FileError, Keyring, NONCE_BYTES, SealedFile};
use stator_catalog::archive::WrappedKey;
use std::collections::BTreeSet;

/// The version of the files that this release writes.
const VERSION: u64 = 6;
/// The number of bytes that [`is_plain`] needs.
pub const START_BYTES: u64 = 64;

/// The unencrypted start of a file. It suffices to verify, copy and expire files without a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Header {
    version: u64,
    /// The wrapped data key, or `None` if the body is not encrypted.
    pub key: Option<WrappedKey>,
    /// The object keys of the code files and scanned files that a snapshot needs.
    #[serde(rename = "code")]
    pub needed: BTreeSet<String>,
    body: File,
}

#[derive(Deserialize)]
struct Version {
    version: u64,
}

impl Header {
    /// Decodes the first line of `stored`, which may be only the start of a file. Also returns the remaining bytes.
    pub fn decode(stored: &Bytes) -> Result<(Header, Bytes), FileError> {
        let end = stored.iter().position(|byte| *byte == b'\n').ok_or_else(|| damaged("it has no header"))?;
        let line = &stored[..end];
        match serde_json::from_slice::<Version>(line).map_err(damaged)?.version {
            1..=VERSION => Ok((serde_json::from_slice(line).map_err(damaged)?, stored.slice(end + 1..))),
            other => Err(FileError::UnknownVersion(other)),
        }
    }
}

/// Builds the file with the object key `name`. It is encrypted, and bound to its name, unless `keys` is empty. `fill`
/// must produce random bytes.
pub fn seal(
    name: &str,
    content: &[u8],
    needed: BTreeSet<String>,
    keys: &Keyring,
    fill: impl Fn(&mut [u8]),
) -> Result<Bytes, FileError> {
    let mut nonce = [0; NONCE_BYTES];
    fill(&mut nonce);
    let key = keys.new_key(fill);
    let data_key = keys.data_key(key.as_ref())?;
    let sealed = SealedFile::new(|out| out.extend_from_slice(content), name, data_key.as_ref().map(|key| (key, nonce)));
    let header = Header { version: VERSION, key, needed, body: File::from(&sealed.file) };
    let mut bytes = serde_json::to_vec(&header).expect("a header has no maps");
    bytes.push(b'\n');
    bytes.extend_from_slice(&sealed.bytes);
    Ok(bytes.into())
}

/// Returns whether the file that starts with these bytes is not encrypted. Its header may be much longer.
pub fn is_plain(start: &[u8]) -> bool {
    start.starts_with(b"{\"version\":") && start.split(|byte| *byte == b',').nth(1) == Some(b"\"key\":null")
}

/// Verifies the length and checksum of a file's body, which needs no key.
pub fn verify(stored: &Bytes) -> Result<Header, FileError> {
    let (header, body) = Header::decode(stored)?;
    header.body.check(&body)?;
    Ok(header)
}

/// Verifies and decrypts the file with the object key `name`, and returns its content.
pub fn open(name: &str, stored: &Bytes, keys: &Keyring) -> Result<(Header, Bytes), FileError> {
    let (header, body) = Header::decode(stored)?;
    let content = header.body.open(&body, name, keys.data_key(header.key.as_ref())?.as_ref())?;
    Ok((header, content))
}

/// Returns the error for a damaged file.
pub fn damaged(reason: impl ToString) -> FileError {
    FileError::Damaged(reason.to_string())
}
