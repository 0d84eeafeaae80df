//! The algorithms of `States.Hash` and `$hash`.

use md5::{Digest, Md5};
use ring::digest;

/// Returns the hash in lower-case hexadecimal.
pub(crate) fn hash(data: &str, algorithm: &str) -> Result<String, String> {
    let algorithm = match algorithm {
        "MD5" => return Ok(hex::encode(Md5::digest(data))),
        "SHA-1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        "SHA-256" => &digest::SHA256,
        "SHA-384" => &digest::SHA384,
        "SHA-512" => &digest::SHA512,
        _ => return Err("the algorithm must be MD5, SHA-1, SHA-256, SHA-384 or SHA-512".to_owned()),
    };
    Ok(hex::encode(digest::digest(algorithm, data.as_bytes())))
}
