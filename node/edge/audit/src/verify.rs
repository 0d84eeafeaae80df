//! Whether a log is as its node wrote it.

use crate::{
    chain::{SEAL, files, hash, lines},
    event::STATOR,
};
use ring::signature::{ED25519, UnparsedPublicKey};
use serde_json::Value;
use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

/// Numbers of lines, between which none is missing or changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verified {
    pub first: u64,
    pub last: u64,
    /// The last seal. What follows it could have been written by anybody.
    pub sealed: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("read {}: {}", .0.display(), .1)]
    Unreadable(PathBuf, io::Error),
    #[error("there is no audit log in {}", .0.display())]
    Empty(PathBuf),
    #[error("the audit log is broken at line {line} of {}: {reason}", .file.display())]
    Broken { file: PathBuf, line: u64, reason: &'static str },
}

/// Reads all files of a folder, also while they are written. `public_key`: the node's, in hexadecimal digits.
pub fn verify(folder: &Path, public_key: &str) -> Result<Verified, VerifyError> {
    let mut all = files(folder).map_err(|error| VerifyError::Unreadable(folder.to_owned(), error))?;
    let first = all.keys().next().copied().unwrap_or_default();
    let (mut next, mut last_hash, mut sealed) = (first, None::<String>, None);
    while let Some((_, path)) = all.pop_first() {
        let unreadable = |error| VerifyError::Unreadable(path.clone(), error);
        let broken = |line, reason| Err(VerifyError::Broken { file: path.clone(), line, reason });
        let (file, mut place, mut sealed_bytes, mut bytes) = (File::open(&path).map_err(unreadable)?, 0, 0, 0);
        for line in lines(&file) {
            let line = line.map_err(unreadable)?;
            (place, bytes) = (place + 1, bytes + line.len() as u64);
            let event: Value = serde_json::from_slice(&line).unwrap_or_default();
            let Some(previous) = event["previousHash"].as_str() else { return broken(place, "it is no event") };
            if event["sequence"] != next {
                return broken(place, "lines before it are missing, or were added");
            }
            if last_hash.is_some_and(|last| last != previous) {
                return broken(place, "the line before it was changed");
            }
            if event["eventName"] == SEAL && event["userIdentity"]["invokedBy"] == STATOR {
                if signed(previous, &event["requestParameters"]["signature"], public_key).is_none() {
                    return broken(place, "this key has not sealed the lines before it");
                }
                (sealed, sealed_bytes) = (Some(next), bytes);
            }
            (next, last_hash) = (next.saturating_add(1), Some(hash(&line)));
        }
        if !all.is_empty() && sealed_bytes != file.metadata().map_err(unreadable)?.len() {
            return broken(place, "the file does not end with a seal");
        }
    }
    last_hash.map(|_| Verified { first, last: next - 1, sealed }).ok_or_else(|| VerifyError::Empty(folder.to_owned()))
}

fn signed(hash: &str, signature: &Value, public_key: &str) -> Option<()> {
    let key = UnparsedPublicKey::new(&ED25519, hex::decode(public_key).ok()?);
    key.verify(hash.as_bytes(), &hex::decode(signature.as_str()?).ok()?).ok()
}
