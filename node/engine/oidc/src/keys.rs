//! An issuer's public keys (JWKS), and the check of a token's signature.

use crate::{
    crypto,
    token::{Token, TokenError},
};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation,
    errors::ErrorKind,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse},
};
use serde_json::Value;

/// The supported signing keys of an issuer.
#[derive(Debug)]
pub struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The algorithms that fit the key's type. If the issuer names one, no other.
    algorithms: Vec<Algorithm>,
    material: DecodingKey,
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
        // The node's own clock decides the validity period, and only the caller knows the audience.
        let mut validation = Validation::new(token.algorithm);
        (validation.validate_exp, validation.validate_aud) = (false, false);
        validation.required_spec_claims.clear();
        crypto::install_provider();
        match jsonwebtoken::decode::<Value>(token.text, &key.material, &validation) {
            Ok(_) => Ok(()),
            Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => Err(TokenError::InvalidSignature),
            Err(_) => Err(TokenError::Malformed),
        }
    }

    pub(crate) fn has_key_for(&self, token: &Token<'_>) -> bool {
        self.find(token).is_some()
    }

    /// Returns at most one key, so that a token costs one signature check. A token without a key id is accepted only if
    /// one key fits its algorithm.
    fn find(&self, token: &Token<'_>) -> Option<&Key> {
        let mut keys = self.0.iter().filter(|key| key.algorithms.contains(&token.algorithm));
        match token.key_id {
            Some(_) => keys.find(|key| key.id == token.key_id),
            None => keys.next().filter(|_| keys.next().is_none()),
        }
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Key> {
        let Jwk { common, algorithm: parameters } = serde_json::from_value(key.clone()).ok()?;
        if common.public_key_use.is_some_and(|purpose| purpose != PublicKeyUse::Signature) {
            return None;
        }
        let (material, mut algorithms) = match parameters {
            AlgorithmParameters::RSA(key) => (
                DecodingKey::from_rsa_components(unpadded(&key.n), unpadded(&key.e)),
                vec![Algorithm::RS256, Algorithm::RS384, Algorithm::RS512],
            ),
            AlgorithmParameters::EllipticCurve(key) => {
                let algorithm = match key.curve {
                    EllipticCurve::P256 => Algorithm::ES256,
                    EllipticCurve::P384 => Algorithm::ES384,
                    _ => return None,
                };
                (DecodingKey::from_ec_components(unpadded(&key.x), unpadded(&key.y)), vec![algorithm])
            }
            _ => return None,
        };
        algorithms.retain(|algorithm| common.key_algorithm.is_none_or(|only| only == (*algorithm).into()));
        Some(Key { id: common.key_id, algorithms, material: material.ok()? })
    }
}

/// Some issuers pad the numbers of a key, although RFC 7518 forbids it.
fn unpadded(number: &str) -> &str {
    number.trim_end_matches('=')
}
