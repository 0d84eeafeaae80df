//! Reads an audit log, and verifies that it has not been modified since its node wrote it.

use crate::{
    chain::{SEAL, files, hash, lines},
    encryption::decode,
    event::STATOR,
};
use ring::signature::{ED25519, UnparsedPublicKey};
use serde_json::Value;
use stator_encryption::{Encryption, EncryptionError};
use std::{
    fs::File,
    io,
    ops::ControlFlow,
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
    #[error("cannot decrypt line {line} of {}: {error}", .file.display())]
    Encrypted { file: PathBuf, line: u64, error: EncryptionError },
}

/// Passes each line of the audit log in `folder` to `visit`, oldest first, decrypted and with its line feed. The lines
/// are not verified. The node may be writing at the same time.
pub fn read(
    folder: &Path,
    encryption: &Encryption,
    mut visit: impl FnMut(&[u8]) -> ControlFlow<()>,
) -> Result<(), VerifyError> {
    for path in files(folder).map_err(|error| VerifyError::Unreadable(folder.to_owned(), error))?.values() {
        let unreadable = |error| VerifyError::Unreadable(path.clone(), error);
        let file = File::open(path).map_err(unreadable)?;
        for (line, stored) in (1..).zip(lines(&file)) {
            let stored = stored.map_err(unreadable)?;
            let encrypted = |error| VerifyError::Encrypted { file: path.clone(), line, error };
            let plain = decode(encryption, &stored).map_err(encrypted)?;
            if visit(&plain).is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Verifies the hash chain and the signatures of all audit log files in `folder`. The node may be writing to them at
/// the same time. `public_key` is the node's hex-encoded public key.
pub fn verify(folder: &Path, public_key: &str, encryption: &Encryption) -> Result<VerifiedRange, VerifyError> {
    let mut all = files(folder).map_err(|error| VerifyError::Unreadable(folder.to_owned(), error))?;
    let first = all.keys().next().copied().unwrap_or_default();
    let (mut next, mut last_hash, mut sealed) = (first, None::<String>, None);
    while let Some((_, path)) = all.pop_first() {
        let unreadable = |error| VerifyError::Unreadable(path.clone(), error);
        let broken = |line, reason| Err(VerifyError::Broken { file: path.clone(), line, reason });
        let (file, mut line_number, mut sealed_bytes, mut bytes) = (File::open(&path).map_err(unreadable)?, 0, 0, 0);
        for stored in lines(&file) {
            let stored = stored.map_err(unreadable)?;
            (line_number, bytes) = (line_number + 1, bytes + stored.len() as u64);
            let encrypted = |error| VerifyError::Encrypted { file: path.clone(), line: line_number, error };
            let line = decode(encryption, &stored).map_err(encrypted)?;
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
