//! Verifies that an audit log has not been modified since its node wrote it.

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

/// The range of sequence numbers in which no audit log line is missing or modified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerifiedRange {
    pub first: u64,
    pub last: u64,
    /// Sequence number of the last seal (signed line). Later lines are unsigned, so anyone could have written them.
    pub sealed: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("failed to read {}: {}", .0.display(), .1)]
    Unreadable(PathBuf, io::Error),
    #[error("there is no audit log in {}", .0.display())]
    Empty(PathBuf),
    #[error("the audit log is broken at line {line} of {}: {reason}", .file.display())]
    Broken { file: PathBuf, line: u64, reason: &'static str },
}

/// Verifies the hash chain and the signatures of all audit log files in `folder`. The node may be writing to them at
/// the same time. `public_key` is the node's hex-encoded public key.
pub fn verify(folder: &Path, public_key: &str) -> Result<VerifiedRange, VerifyError> {
    let mut all = files(folder).map_err(|error| VerifyError::Unreadable(folder.to_owned(), error))?;
    let first = all.keys().next().copied().unwrap_or_default();
    let (mut next, mut last_hash, mut sealed) = (first, None::<String>, None);
    while let Some((_, path)) = all.pop_first() {
        let unreadable = |error| VerifyError::Unreadable(path.clone(), error);
        let broken = |line, reason| Err(VerifyError::Broken { file: path.clone(), line, reason });
        let (file, mut line_number, mut sealed_bytes, mut bytes) = (File::open(&path).map_err(unreadable)?, 0, 0, 0);
        for line in lines(&file) {
            let line = line.map_err(unreadable)?;
            (line_number, bytes) = (line_number + 1, bytes + line.len() as u64);
            let event: Value = serde_json::from_slice(&line).unwrap_or_default();
            let Some(previous) = event["previousHash"].as_str() else {
                return broken(line_number, "the line is not a valid audit event");
            };
            if event["sequence"] != next {
                return broken(line_number, "unexpected sequence number: earlier lines are missing or were inserted");
            }
            if last_hash.is_some_and(|last| last != previous) {
                return broken(line_number, "hash mismatch: the previous line was modified");
            }
            if event["eventName"] == SEAL && event["userIdentity"]["invokedBy"] == STATOR {
                if verify_signature(previous, &event["requestParameters"]["signature"], public_key).is_none() {
                    return broken(line_number, "the seal's signature is not valid for this public key");
                }
                (sealed, sealed_bytes) = (Some(next), bytes);
            }
            (next, last_hash) = (next.saturating_add(1), Some(hash(&line)));
        }
        if !all.is_empty() && sealed_bytes != file.metadata().map_err(unreadable)?.len() {
            return broken(line_number, "the file does not end with a seal (a signed line)");
        }
    }
    last_hash
        .map(|_| VerifiedRange { first, last: next - 1, sealed })
        .ok_or_else(|| VerifyError::Empty(folder.to_owned()))
}

fn verify_signature(hash: &str, signature: &Value, public_key: &str) -> Option<()> {
    let key = UnparsedPublicKey::new(&ED25519, hex::decode(public_key).ok()?);
    key.verify(hash.as_bytes(), &hex::decode(signature.as_str()?).ok()?).ok()
}
