//! Binary encoding of Raft entries.

#[cfg(test)]
mod tests;

use crate::effects::Entry;
use stator_format::FormatError;

/// Encodes an entry for the Raft log.
pub fn encode_entry(entry: &Entry) -> Vec<u8> {
    stator_format::encode(entry, entry.effects.len() * 256)
}

/// Decodes an entry of the Raft log. Fails if the bytes are corrupt or have an unknown version.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, FormatError> {
    stator_format::decode(bytes)
}
