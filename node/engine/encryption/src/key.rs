//! A 256-bit key, key derivation (HKDF-SHA256, RFC 5869) and authenticated encryption of small values.

use crate::EncryptionError;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
};
use std::fmt;
use zeroize::Zeroizing;

pub(crate) const KEY_BYTES: usize = 32;
/// With 160 random bits, two files never get the same key. No more fit into the header of a Raft log segment.
pub(crate) const SALT_BYTES: usize = 20;
const TAG_BYTES: usize = 16;

/// A secret key. It is zeroed when it is dropped, and is boxed so that moving it leaves no copies.
pub struct Key(Box<Zeroizing<[u8; KEY_BYTES]>>);

impl Key {
    fn zero() -> Key {
        Key(Box::new(Zeroizing::new([0; KEY_BYTES])))
    }

    /// Generates a random key.
    pub fn generate() -> Key {
        let mut key = Key::zero();
        fill_random(&mut key.0[..]);
        key
    }

    /// Copies a key. Returns `None` unless `bytes` is 32 bytes long.
    pub fn from_bytes(bytes: &[u8]) -> Option<Key> {
        (bytes.len() == KEY_BYTES).then(|| {
            let mut key = Key::zero();
            key.0[..].copy_from_slice(bytes);
            key
        })
    }

    /// Returns the key's 32 bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0[..]
    }

    /// Derives the key of one file or value. `purpose` separates the keys of different ciphers.
    pub(crate) fn derive(&self, salt: &[u8], purpose: &[u8]) -> Key {
        let (mut derived, info) = (Key::zero(), [purpose]);
        let secret = Salt::new(HKDF_SHA256, salt).extract(self.as_bytes());
        let filled = secret.expand(&info, HKDF_SHA256).and_then(|output| output.fill(&mut derived.0[..]));
        filled.expect("HKDF-SHA256 should produce 32 bytes");
        derived
    }

    /// Encrypts and authenticates `plain`. Returns a random salt, the ciphertext and its tag. [`Key::open`] needs the
    /// same `label`.
    pub fn seal(&self, label: &str, plain: &[u8]) -> Vec<u8> {
        // Reserve all space now, because a reallocation would leave the plain text in freed memory.
        let mut sealed = Vec::with_capacity(SALT_BYTES + plain.len() + TAG_BYTES);
        sealed.resize(SALT_BYTES, 0);
        fill_random(&mut sealed);
        sealed.extend_from_slice(plain);
        let (salt, body) = sealed.split_at_mut(SALT_BYTES);
        let tag = self.aead(salt).seal_in_place_separate_tag(nonce(), Aad::from(label.as_bytes()), body);
        sealed.extend_from_slice(tag.expect("a value should be far smaller than AES-GCM's limit of 64 GB").as_ref());
        sealed
    }

    /// Decrypts the result of [`Key::seal`].
    ///
    /// # Errors
    /// [`EncryptionError::NotAuthentic`] if the key or the label differs, or a byte was changed.
    pub fn open(&self, label: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, EncryptionError> {
        let (salt, body) = sealed.split_at_checked(SALT_BYTES).ok_or(EncryptionError::NotAuthentic)?;
        let mut plain = Zeroizing::new(body.to_vec());
        let opened = self.aead(salt).open_in_place(nonce(), Aad::from(label.as_bytes()), plain.as_mut_slice());
        let bytes = opened.map_err(|_| EncryptionError::NotAuthentic)?.len();
        plain.truncate(bytes);
        Ok(plain)
    }

    fn aead(&self, salt: &[u8]) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, self.derive(salt, b"stator aes-256-gcm").as_bytes());
        LessSafeKey::new(key.expect("a derived key should have 32 bytes"))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

/// The nonce is constant, because each derived key encrypts only one value.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

pub(crate) fn fill_random(bytes: &mut [u8]) {
    getrandom::fill(bytes).expect("the operating system should provide random bytes");
}
