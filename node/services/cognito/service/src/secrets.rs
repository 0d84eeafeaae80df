//! Encrypts and hashes with keys that are derived from a pool's secret, one for each `label`.

use crate::{Cognito, api::Answer, unavailable};
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use stator_cognito_model::state::UserPool;
use stator_environment::Random;
use subtle::ConstantTimeEq;

pub(crate) const LOWERCASE_AND_DIGITS: &str = "abcdefghijklmnopqrstuvwxyz0123456789";
pub(crate) const LETTERS_AND_DIGITS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
/// The random bytes from which the key of one message is derived. A random nonce would be too short for the number of
/// challenges that anybody can request.
const SALT_BYTES: usize = 24;

/// Compares in a time that depends only on the lengths.
pub(crate) fn is_equal(one: impl AsRef<[u8]>, other: impl AsRef<[u8]>) -> bool {
    one.as_ref().ct_eq(other.as_ref()).into()
}

/// Returns the HMAC-SHA256 of the concatenated parts.
pub(crate) fn hmac(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    parts.iter().for_each(|part| context.update(part));
    let mut digest = [0; 32];
    digest.copy_from_slice(context.sign().as_ref());
    digest
}

/// Returns a hash of `data` that only the cluster can compute.
pub(crate) fn digest(pool: &UserPool, label: &str, data: &[u8]) -> [u8; 32] {
    hmac(&pool.keys.secret.0, &[label.as_bytes(), b"\0", data])
}

fn message_key(pool: &UserPool, label: &str, salt: &[u8]) -> Option<(LessSafeKey, Nonce)> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, &digest(pool, label, salt)).ok()?;
    Some((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN])))
}

/// Encrypts and authenticates `data`.
pub(crate) fn seal(cognito: &Cognito, pool: &UserPool, label: &str, mut data: Vec<u8>) -> Answer<Vec<u8>> {
    let salt = cognito.random::<SALT_BYTES>();
    message_key(pool, label, &salt)
        .and_then(|(key, nonce)| key.seal_in_place_append_tag(nonce, Aad::empty(), &mut data).ok())
        .ok_or_else(|| unavailable("cannot encrypt"))?;
    Ok([&salt[..], &data].concat())
}

/// Reverses [`seal`]. Returns `None` for anything that was not sealed with this pool and label.
pub(crate) fn open(pool: &UserPool, label: &str, sealed: &[u8]) -> Option<Vec<u8>> {
    let (salt, data) = sealed.split_at_checked(SALT_BYTES)?;
    let (key, nonce) = message_key(pool, label, salt)?;
    key.open_in_place(nonce, Aad::empty(), &mut data.to_vec()).ok().map(|data| data.to_vec())
}

/// Returns `length` random characters of an ASCII alphabet.
pub(crate) fn random_text(random: &dyn Random, alphabet: &str, length: usize) -> String {
    let character = |_| char::from(alphabet.as_bytes()[(random.next_u64() % alphabet.len() as u64) as usize]);
    (0..length).map(character).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values were computed with Python's `cryptography`.
    #[test]
    fn digests_and_sealed_values_are_stable() {
        let mut pool = UserPool::default();
        std::sync::Arc::make_mut(&mut pool.keys).secret.0 = [6; 32];
        let expected = "2269da2b282538764063b3c47a513bee9fb94489c33e7a89b012c7fd0e288371";
        assert_eq!(hex::encode(digest(&pool, "code", b"a")), expected);
        let sealed = [vec![1; 24], hex::decode("116e04b3e7b8d7ea5a291db03360ed37cf").unwrap()].concat();
        assert_eq!(open(&pool, "verifier", &sealed), Some(b"v".to_vec()));
    }
}
