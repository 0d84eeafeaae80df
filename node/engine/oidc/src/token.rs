//! Parses a JWT in the compact serialization, and checks its validity period.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, TokenData, dangerous::insecure_decode};
use serde::de::IgnoredAny;
use serde_json::{Map, Value};
use stator_aws::raw_json::quote_large_integers;

/// Maximum length of a token, as in AssumeRoleWithWebIdentity.
pub const TOKEN_BYTES_MAX: usize = 20_000;
/// The difference between the issuer's clock and this node's that is tolerated. AWS allows the same.
const CLOCK_SKEW_MS: u64 = 5 * 60 * 1_000;
const ALGORITHMS: [Algorithm; 5] =
    [Algorithm::RS256, Algorithm::RS384, Algorithm::RS512, Algorithm::ES256, Algorithm::ES384];

/// The reason why a token is refused. No message quotes the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenError {
    /// The text is not a signed JWT.
    #[error("The token is not a signed JWT of at most {TOKEN_BYTES_MAX} characters")]
    Malformed,
    /// The named claim is missing or has the wrong type.
    #[error("The token's {0} claim is missing or invalid")]
    InvalidClaim(&'static str),
    /// The header names another algorithm, such as `none` or an HMAC.
    #[error("The token's algorithm is not supported. Use RS256, RS384, RS512, ES256 or ES384")]
    UnsupportedAlgorithm,
    /// The issuer publishes no key with the token's key id and algorithm.
    #[error("The token's issuer publishes no key with the token's key id and algorithm")]
    UnknownKey,
    /// The signature does not match.
    #[error("The token's signature is invalid")]
    InvalidSignature,
    /// The time in `exp` has passed.
    #[error("The token has expired")]
    Expired,
    /// The time in `nbf` or `iat` has not come yet.
    #[error("The token is not valid yet")]
    NotYetValid,
    /// The issuer's keys are unavailable. The reason is only logged, because callers are unauthenticated.
    #[error("The keys of the token's issuer could not be fetched. The node's log has the reason")]
    IssuerUnavailable,
}

/// A well-formed token that has not been verified. It is a bearer secret, and so does not implement `Debug`.
pub struct Token<'t> {
    pub(crate) algorithm: Algorithm,
    pub(crate) key_id: Option<String>,
    pub(crate) text: &'t str,
    pub(crate) claims: Claims,
}

/// The payload of a token.
#[derive(Clone, PartialEq, Debug)]
pub struct Claims {
    /// The issuer's URL (`iss`).
    pub issuer: String,
    /// The subject (`sub`), if it is a string that is not empty.
    pub subject: Option<String>,
    expires_ms: u64,
    /// The later of `nbf` and `iat`, or zero if the token has neither.
    not_before_ms: u64,
    all: Map<String, Value>,
}

impl<'t> Token<'t> {
    /// Parses a token, which must have the claims `iss` and `exp`. Surrounding white space is ignored, because
    /// clients send a token file as it is.
    pub fn parse(text: &'t str) -> Result<Token<'t>, TokenError> {
        let text = (text.len() <= TOKEN_BYTES_MAX).then(|| text.trim_ascii()).ok_or(TokenError::Malformed)?;
        // The claims name the issuer, so they must be read before the signature can be checked.
        let TokenData { header, .. } = insecure_decode::<IgnoredAny>(text).map_err(|_| decoding_error(text))?;
        let payload = text.split('.').nth(1).and_then(|payload| URL_SAFE_NO_PAD.decode(payload).ok());
        let claims = payload.and_then(|payload| serde_json::from_slice(&quote_large_integers(&payload)).ok());
        let claims = claims.ok_or(TokenError::Malformed)?;
        if !ALGORITHMS.contains(&header.alg) {
            return Err(TokenError::UnsupportedAlgorithm);
        }
        // RFC 7515 requires rejecting a token with a critical extension that the verifier does not implement.
        if header.crit.is_some() {
            return Err(TokenError::Malformed);
        }
        Ok(Token { algorithm: header.alg, key_id: header.kid, text, claims: Claims::new(claims)? })
    }

    /// Returns the claims, which anybody may have written. Use them only to select the issuer and for logging.
    pub fn unverified_claims(&self) -> &Claims {
        &self.claims
    }
}

impl Claims {
    fn new(all: Map<String, Value>) -> Result<Claims, TokenError> {
        let text = |name: &'static str| {
            let text = all.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
            text.map(str::to_owned).ok_or(TokenError::InvalidClaim(name))
        };
        let time_ms = |name: &'static str| {
            // The cast saturates, so a negative time is in the past and a huge one in the future.
            let ms = |seconds: &Value| seconds.as_f64().map(|seconds| (seconds * 1_000.0) as u64);
            all.get(name).map(|seconds| ms(seconds).ok_or(TokenError::InvalidClaim(name))).transpose()
        };
        let (issuer, subject) = (text("iss")?, text("sub").ok());
        let expires_ms = time_ms("exp")?.ok_or(TokenError::InvalidClaim("exp"))?;
        let not_before_ms = time_ms("nbf")?.max(time_ms("iat")?).unwrap_or(0);
        Ok(Claims { issuer, subject, expires_ms, not_before_ms, all })
    }

    /// Returns any claim by its name.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.all.get(name)
    }

    /// Returns all claims.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.all.iter().map(|(name, value)| (name.as_str(), value))
    }

    /// Returns the strings in a claim that is a string or a list, such as `aud`.
    pub fn strings(&self, name: &str) -> Vec<&str> {
        match self.all.get(name) {
            Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).collect(),
            value => value.and_then(Value::as_str).into_iter().collect(),
        }
    }

    pub(crate) fn check_time(&self, now_ms: u64) -> Result<(), TokenError> {
        if now_ms >= self.expires_ms.saturating_add(CLOCK_SKEW_MS) {
            return Err(TokenError::Expired);
        }
        if now_ms.saturating_add(CLOCK_SKEW_MS) < self.not_before_ms {
            return Err(TokenError::NotYetValid);
        }
        Ok(())
    }
}

/// Explains why a token cannot be decoded. `jsonwebtoken` reports an algorithm that it does not know as invalid JSON.
fn decoding_error(text: &str) -> TokenError {
    let header = text.split_once('.').and_then(|(header, _)| URL_SAFE_NO_PAD.decode(header).ok());
    match header.and_then(|header| serde_json::from_slice::<Value>(&header).ok()) {
        Some(header) if header["alg"].as_str().is_none_or(|name| name.parse::<Algorithm>().is_err()) => {
            TokenError::UnsupportedAlgorithm
        }
        _ => TokenError::Malformed,
    }
}
