//! Values that the catalog stores as compressed JSON.

use crate::state::ControlError;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _},
};
use std::{
    io::{Read, Write},
    marker::PhantomData,
};

/// The maximum size of a document as JSON. It is AWS's limit for an imported OpenAPI file.
const JSON_BYTES_MAX: usize = 6 << 20;

/// A `T` as deflated JSON. The catalog never decodes it, so a release can add fields to `T` without a new record
/// version. Clones share their bytes.
#[derive(Clone, PartialEq, Debug)]
pub struct Document<T>(Bytes, PhantomData<fn() -> T>);

impl<T: Serialize + DeserializeOwned> Document<T> {
    /// Encodes a value. Fails if its JSON exceeds 6 MiB.
    pub fn encode(value: &T) -> Result<Document<T>, ControlError> {
        let json = serde_json::to_vec(value).map_err(unreadable)?;
        if json.len() > JSON_BYTES_MAX {
            return Err(ControlError::LimitExceeded(format!("A definition can have at most {JSON_BYTES_MAX} bytes.")));
        }
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&json).map_err(unreadable)?;
        Ok(Document(encoder.finish().map_err(unreadable)?.into_boxed_slice().into(), PhantomData))
    }

    /// Decodes the value. Fails if the bytes are damaged, or have a field that this release does not know.
    pub fn decode(&self) -> Result<T, ControlError> {
        let mut json = Vec::new();
        DeflateDecoder::new(&*self.0).take(JSON_BYTES_MAX as u64).read_to_end(&mut json).map_err(unreadable)?;
        serde_json::from_slice(&json).map_err(unreadable)
    }

    /// Returns the compressed bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }
}

/// Uses base64 in the JSON of cluster backups, where bytes would become a list of numbers.
impl<T> Serialize for Document<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            STANDARD.encode(&self.0).serialize(serializer)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de, T> Deserialize<'de> for Document<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Document<T>, D::Error> {
        let bytes = if deserializer.is_human_readable() {
            STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?.into()
        } else {
            Bytes::deserialize(deserializer)?
        };
        Ok(Document(bytes, PhantomData))
    }
}

fn unreadable(error: impl std::error::Error) -> ControlError {
    ControlError::Unreadable(error.to_string())
}
