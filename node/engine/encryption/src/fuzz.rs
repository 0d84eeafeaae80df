//! Fuzzing entry point for the parsers of this crate.

use crate::{
    DataKeys, Encryption, FileId, HEADER_BYTES, KeyFile,
    master::{Operation, ServerKey, Source, parse_key},
};

/// Parses `input` as a key file, a list of data keys, a file header, a sealed value, a master key, the source of a
/// master key, and each response of a key server. Accepted values must survive a round trip.
pub fn parse_any(input: &[u8]) {
    if let Ok(file) = KeyFile::decode(input) {
        assert_eq!(KeyFile::decode(&file.encode()), Ok(file));
    }
    if let Some(keys) = DataKeys::decode(input) {
        assert_eq!(keys.encode().as_slice(), input);
        drop(Encryption::new(keys).open("value", input));
    }
    if let Some(id) = FileId::from_header(input) {
        assert_eq!(id.header()[..], input[..HEADER_BYTES]);
        assert!(Encryption::default().open("value", input).is_err(), "ciphertext was returned as plain text");
    }
    if let Some(key) = parse_key(input) {
        assert!(key.open("value", input).is_err(), "a forged value was accepted");
    }
    if let Ok(source) = String::from_utf8_lossy(input).parse::<Source>() {
        assert_eq!(source.to_string().parse::<Source>().map(|again| again.kind()), Ok(source.kind()));
    }
    for key in [ServerKey::Vault { mount: String::new(), name: String::new() }, ServerKey::Kms(String::new())] {
        for (operation, status) in [(Operation::Encrypt, 200), (Operation::Decrypt, 200), (Operation::Decrypt, 400)] {
            drop(key.response(operation, status, input));
        }
    }
}
