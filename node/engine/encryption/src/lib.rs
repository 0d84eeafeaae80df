//! The keys, ciphers and formats of encryption at rest. See `docs/design/encryption.md`.
//!
//! A master key protects a node's data keys ([`KeyFile`]). Each file has a key of its own, which is derived from a data
//! key and a random salt. Large files use AES-256-CTR ([`FileCipher`]), and small values AES-256-GCM
//! ([`Encryption::seal`]).
//!
//! This crate does no I/O. Its randomness comes from the operating system, so the simulation leaves encryption off.

mod cipher;
pub mod fuzz;
mod key;
mod key_file;
mod keyring;
pub mod master;
#[cfg(test)]
mod tests;

pub use cipher::{FileCipher, FileId, HEADER_BYTES, has_hardware_aes};
pub use key::Key;
pub use key_file::KeyFile;
pub use keyring::{Backlog, DataKeys, Encryption, KeyId};

/// The reason why stored bytes cannot be decrypted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EncryptionError {
    /// The bytes are encrypted, and encryption is off.
    #[error("it is encrypted: pass --master-key, with the data directory of the node that wrote it")]
    NoKeys,
    /// The bytes name a data key that this node does not have.
    #[error("it is encrypted with the data key {0}, which this data directory does not have")]
    UnknownKey(KeyId),
    /// Authentication failed.
    #[error("it is damaged, or was encrypted with another key")]
    NotAuthentic,
    /// The key file cannot be parsed.
    #[error("it is damaged: restore it from a copy of this data directory")]
    Malformed,
    /// The key file was written by a newer release.
    #[error("it has format {0}: run the newer stator that wrote it")]
    Newer(u64),
}
