//! The file in which a data directory stores its data keys.
//!
//! The data keys are sealed with a random wrapping key, and only that key is encrypted with the master key. A start or
//! a rotation therefore needs the same few calls to a key server, however many data keys there are.

use crate::{DataKeys, EncryptionError, Key};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

const FORMAT: u64 = 1;
const LABEL: &str = "data keys";

/// The contents of the key file. They reveal nothing without the master key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyFile {
    /// The [kind](crate::master::Source::kind) of master key that encrypted `wrapped_key`.
    pub master_kind: String,
    /// The wrapping key, encrypted with the master key.
    pub wrapped_key: Vec<u8>,
    sealed_keys: Vec<u8>,
}

impl KeyFile {
    /// Seals `keys` with `wrapping_key`. `wrapped_key` is that key, encrypted with a master key of `master_kind`.
    pub fn new(keys: &DataKeys, wrapping_key: &Key, master_kind: &str, wrapped_key: Vec<u8>) -> KeyFile {
        let sealed_keys = wrapping_key.seal(LABEL, &keys.encode());
        KeyFile { master_kind: master_kind.to_owned(), wrapped_key, sealed_keys }
    }

    /// Decrypts the data keys.
    pub fn open(&self, wrapping_key: &Key) -> Result<DataKeys, EncryptionError> {
        let plain = wrapping_key.open(LABEL, &self.sealed_keys)?;
        DataKeys::decode(&plain).ok_or(EncryptionError::Malformed)
    }

    /// Encodes the file as one line of JSON.
    pub fn encode(&self) -> Vec<u8> {
        let file = json!({
            "format": FORMAT,
            "master_kind": self.master_kind,
            "wrapped_key": STANDARD.encode(&self.wrapped_key),
            "data_keys": STANDARD.encode(&self.sealed_keys),
        });
        format!("{file}\n").into_bytes()
    }

    /// Parses the file. Damage to the encrypted values is detected only when they are decrypted.
    pub fn decode(bytes: &[u8]) -> Result<KeyFile, EncryptionError> {
        let file: Value = serde_json::from_slice(bytes).map_err(|_| EncryptionError::Malformed)?;
        match file["format"].as_u64() {
            Some(FORMAT) => {}
            Some(newer) if newer > FORMAT => return Err(EncryptionError::Newer(newer)),
            _ => return Err(EncryptionError::Malformed),
        }
        let text = |name: &str| file[name].as_str().ok_or(EncryptionError::Malformed);
        let binary = |name: &str| STANDARD.decode(text(name)?).map_err(|_| EncryptionError::Malformed);
        Ok(KeyFile {
            master_kind: text("master_kind")?.to_owned(),
            wrapped_key: binary("wrapped_key")?,
            sealed_keys: binary("data_keys")?,
        })
    }
}
