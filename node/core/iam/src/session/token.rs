//! Seals a session into a token, and opens it.
//!
//! A token is the base64 of a version byte, a random salt of 16 bytes, and the session's record encrypted with
//! ChaCha20-Poly1305. The encryption key and the secret access key are derived from the cluster key, the version, the
//! salt and the access key id. Each encryption key therefore seals one message, and the nonce can be constant.

use super::{Session, SessionError};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use stator_catalog::{Catalog, ClusterKeys, Secret, TrustedAuthorities};
use std::sync::Arc;

/// Maximum length of a token. Its header line fits the 8 KiB that common proxies allow.
pub const TOKEN_BYTES_MAX: usize = 8_000;

const VERSION: u8 = 1;
/// The length of the version byte and the salt.
const HEADER_BYTES: usize = 17;
const NONCE: [u8; NONCE_LEN] = [0; NONCE_LEN];
/// AWS's prefix of temporary access key ids.
const ID_PREFIX: &str = "ASIA";
/// The number of characters after [`ID_PREFIX`].
const ID_CHARACTERS: usize = 16;
/// The characters after [`ID_PREFIX`]. `F` is left out, because the ids of functions start with `ASIAF`.
const ID_ALPHABET: &[u8; 32] = b"ABCDEGHIJKLMNOPQRSTUVWXYZ2345678";
/// The number of bytes that give a secret access key of 40 characters, as AWS's have.
const SECRET_BYTES: usize = 30;

/// Issues and opens the session tokens of one cluster.
#[derive(Clone, Debug)]
pub struct SessionKey(pub ClusterKeys);

/// Temporary credentials.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The access key id: `ASIA` and 16 more characters.
    pub access_key: String,
    /// The secret access key.
    pub secret: Secret<String>,
    /// The session token, of at most [`TOKEN_BYTES_MAX`] bytes.
    pub token: Secret<String>,
}

/// The session's token would have this many bytes, which exceeds [`TOKEN_BYTES_MAX`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TokenTooLarge(pub usize);

impl SessionKey {
    /// Derives the key from the cluster CA. Returns `None` if the cluster is not initialized yet.
    pub fn of(catalog: &Catalog, now_ms: u64) -> Option<SessionKey> {
        TrustedAuthorities::of(catalog).keys("sessions of STS", now_ms).map(SessionKey)
    }

    /// Issues credentials for `session`. `random` becomes the access key id and the salt, and must never repeat.
    pub fn issue(&self, session: &Session, random: [u128; 2]) -> Result<Credentials, TokenTooLarge> {
        let [id, salt] = random.map(u128::to_le_bytes);
        let characters = id.iter().map(|byte| char::from(ID_ALPHABET[usize::from(byte % 32)]));
        let access_key: String = ID_PREFIX.chars().chain(characters).collect();
        let header = [&[VERSION][..], &salt[..]].concat();
        let keys = TokenKeys::new(&self.0.current, &header, &access_key);
        let mut sealed = stator_format::encode(session, 256);
        keys.cipher()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(NONCE), Aad::empty(), &mut sealed)
            .map_err(|_| TokenTooLarge(usize::MAX))?;
        let (secret, token) = (keys.secret(), STANDARD.encode([header.as_slice(), sealed.as_slice()].concat()));
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenTooLarge(token.len()));
        }
        Ok(Credentials { access_key, secret: Secret(secret), token: Secret(token) })
    }

    /// Like [`open`](super::open), with this key.
    pub fn open(&self, access_key: &str, token: &str, now_ms: u64) -> Result<(Session, Arc<str>), SessionError> {
        let (session, secret) = self.decrypt(access_key, token).ok_or(SessionError::Invalid)?;
        if now_ms < session.expires_ms { Ok((session, secret.into())) } else { Err(SessionError::Expired) }
    }

    fn decrypt(&self, access_key: &str, token: &str) -> Option<(Session, String)> {
        if access_key.strip_prefix(ID_PREFIX)?.len() != ID_CHARACTERS || token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let bytes = STANDARD.decode(token).ok()?;
        let (header, sealed) = bytes.split_at_checked(HEADER_BYTES).filter(|(header, _)| header[0] == VERSION)?;
        self.0.all().find_map(|cluster_key| {
            let (keys, mut buffer) = (TokenKeys::new(cluster_key, header, access_key), sealed.to_vec());
            let nonce = Nonce::assume_unique_for_key(NONCE);
            let record = keys.cipher().open_in_place(nonce, Aad::empty(), &mut buffer).ok()?;
            Some((stator_format::decode(record).ok()?, keys.secret()))
        })
    }
}

/// Derives the encryption key and the secret access key of one token.
struct TokenKeys(hmac::Context);

impl TokenKeys {
    fn new(cluster_key: &[u8; 32], header: &[u8], access_key: &str) -> TokenKeys {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, cluster_key));
        // Both parts have a fixed length, so their concatenation is unambiguous.
        context.update(header);
        context.update(access_key.as_bytes());
        TokenKeys(context)
    }

    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&CHACHA20_POLY1305, self.derive("token").as_ref());
        LessSafeKey::new(key.expect("HMAC-SHA256 gives the 32 bytes that the cipher needs"))
    }

    fn secret(&self) -> String {
        STANDARD.encode(&self.derive("secret").as_ref()[..SECRET_BYTES])
    }

    fn derive(&self, purpose: &str) -> hmac::Tag {
        let mut context = self.0.clone();
        context.update(purpose.as_bytes());
        context.sign()
    }
}
