//! An issuer's public keys (JWKS), and the check of a token's signature.

use crate::token::{Algorithm, Token, TokenError};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// The first byte of an uncompressed elliptic curve point (SEC 1).
const UNCOMPRESSED_POINT: u8 = 4;

/// The supported signing keys of an issuer.
#[derive(Debug)]
pub struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the issuer names one.
    algorithm: Option<Algorithm>,
    material: Material,
}

#[derive(Debug)]
enum Material {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
}

impl KeySet {
    /// Parses a JWK Set, or returns `None` if the document is not one. As RFC 7517 asks, keys of other types or for
    /// other uses are left out.
    pub fn parse(document: &[u8]) -> Option<KeySet> {
        let document: Value = serde_json::from_slice(document).ok()?;
        Some(KeySet(document.get("keys")?.as_array()?.iter().filter_map(Key::parse).collect()))
    }

    /// Checks the token's signature, and nothing else.
    pub fn check_signature(&self, token: &Token<'_>) -> Result<(), TokenError> {
        let key = self.find(token).ok_or(TokenError::UnknownKey)?;
        let (message, signature) = (token.signed.as_bytes(), token.signature.as_slice());
        let outcome = match &key.material {
            Material::Rsa { modulus, exponent } => {
                let parameters = match token.algorithm {
                    Algorithm::Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    _ => &signature::RSA_PKCS1_2048_8192_SHA256,
                };
                RsaPublicKeyComponents { n: modulus, e: exponent }.verify(parameters, message, signature)
            }
            Material::P256(point) => {
                UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point).verify(message, signature)
            }
            Material::P384(point) => {
                UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point).verify(message, signature)
            }
        };
        outcome.map_err(|_| TokenError::InvalidSignature)
    }

    pub(crate) fn has_key_for(&self, token: &Token<'_>) -> bool {
        self.find(token).is_some()
    }

    /// Returns at most one key, so that a token costs one signature check. A token without a key id is accepted only if
    /// one key fits its algorithm.
    fn find(&self, token: &Token<'_>) -> Option<&Key> {
        let mut keys = self.0.iter().filter(|key| key.supports(token.algorithm));
        match token.key_id {
            Some(_) => keys.find(|key| key.id == token.key_id),
            None => keys.next().filter(|_| keys.next().is_none()),
        }
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Key> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        // Some issuers pad these values, although RFC 7518 forbids it.
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        // Some issuers write a leading zero, which ring rejects.
        let number = |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let point = || Some([vec![UNCOMPRESSED_POINT], bytes("x")?, bytes("y")?].concat());
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => Material::Rsa { modulus: number("n")?, exponent: number("e")? },
            ("EC", Some("P-256")) => Material::P256(point()?),
            ("EC", Some("P-384")) => Material::P384(point()?),
            _ => return None,
        };
        let algorithm = match text("alg") {
            Some(name) => Some(Algorithm::from_name(name)?),
            None => None,
        };
        Some(Key { id: text("kid").map(str::to_owned), algorithm, material })
    }

    fn supports(&self, algorithm: Algorithm) -> bool {
        let fits = match self.material {
            Material::Rsa { .. } => matches!(algorithm, Algorithm::Rs256 | Algorithm::Rs384 | Algorithm::Rs512),
            Material::P256(_) => algorithm == Algorithm::Es256,
            Material::P384(_) => algorithm == Algorithm::Es384,
        };
        fits && self.algorithm.is_none_or(|only| only == algorithm)
    }
}
