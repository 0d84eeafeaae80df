//! AWS Signature Version 4: authenticates the sender of a request and detects tampering.
//!
//! [`verify`] accepts a request only if its method, path, query, signed headers and body were signed with the secret of
//! the named access key, within the allowed time window.
//!
//! - `host` must be signed, and so must `x-amz-target` if present.
//! - The signature must cover the hash of the body: `UNSIGNED-PAYLOAD` is accepted only by [`s3`].
//! - Any region is accepted. The service must be the one that the caller expects.
//! - As in AWS, a request can be replayed within its time window, because SDKs send identical ones in the same second.
//!
//! This module uses no clock and no sockets. Its running time is linear in the size of the request.
//!
//! No library verifies all that we accept. aws-sigv4 only signs, and keeps the canonical request private.
//! scratchstack-aws-signature 0.11 needs the region in advance, and lacks options for our presigned URLs.

mod cached;
mod canonical;
mod claims;
mod date;
mod detached;
mod incremental;
pub mod s3;
mod signing_key;
#[cfg(test)]
mod tests;

pub use cached::{CachedClaim, CachedHeaders};
pub use detached::{DetachedSignature, authorize_connection};
pub use signing_key::{SigningKey, SigningKeyCache};

use crate::Error;
use claims::{Claims, Scope};
use std::{fmt, sync::Arc};
use subtle::ConstantTimeEq;

/// The last component of every credential scope.
const TERMINATOR: &str = "aws4_request";
/// Maximum length in bytes of the region in a credential scope. It is limited because scopes are cached with their
/// signing keys. AWS's region names have at most 14 characters.
const REGION_BYTES_MAX: usize = 64;
/// Minimum length of an access key id in AWS's API. A shorter id cannot be a real AWS key.
const ACCESS_KEY_LENGTH_MIN: usize = 16;
/// The only supported signing algorithm.
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// Maximum allowed difference between the signing time and the server's clock, in milliseconds.
pub const SKEW_MS: u64 = 15 * 60 * 1_000;

/// An HTTP request exactly as it was received.
#[derive(Clone, Copy, Debug)]
pub struct SignedRequest<'a> {
    /// The HTTP method, such as `POST`.
    pub method: &'a str,
    /// The path from the request line, still percent-encoded. At least `/`.
    pub path: &'a str,
    /// The raw query string after the `?`, or an empty string if there is none.
    pub query: &'a str,
    /// Header names and values. Names are case-insensitive. Must include `host`, which for HTTP/2 is the value of
    /// `:authority`.
    pub headers: &'a [(&'a str, &'a [u8])],
    /// The body as it was sent, before any decompression.
    pub body: &'a [u8],
}

impl<'a> SignedRequest<'a> {
    /// Returns the value of the first header with this name, ignoring case.
    fn header(&self, name: &str) -> Option<&'a [u8]> {
        self.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }
}

/// The secret, session token and status of an access key.
#[derive(Clone)]
pub struct Credential {
    /// The secret access key.
    pub secret: Arc<str>,
    /// The session token of temporary credentials. If set, every request must include it.
    pub session_token: Option<Arc<str>>,
    /// Whether the key is deactivated. Requests signed with a disabled key are rejected.
    pub disabled: bool,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("disabled", &self.disabled).finish_non_exhaustive()
    }
}

/// Looks up the credentials of access keys, and optionally caches derived signing keys.
pub trait Keyring {
    /// Returns the credential of an access key, or `None` if the key does not exist.
    fn credential(&self, access_key: &str) -> Option<Credential>;

    /// Returns the credential for a request that has a session token. Override this method if the secret is derived
    /// from the token, or if credentials expire. The caller compares `token` with [`Credential::session_token`].
    fn session_credential(&self, access_key: &str, _token: &str) -> Result<Option<Credential>, Error> {
        Ok(self.credential(access_key))
    }

    /// Returns the cached signing key for `credential_scope` (`access key/date/region/service/aws4_request`) and the
    /// secret. Deriving a key costs more than verifying with it, so implement this method and
    /// [`Keyring::cache_signing_key`] with a [`SigningKeyCache`].
    fn cached_signing_key(&self, _credential_scope: &str, _secret: &Arc<str>) -> Option<SigningKey> {
        None
    }

    /// Caches a signing key. Called only after a signature has been verified, so unauthenticated clients cannot fill
    /// the cache.
    fn cache_signing_key(&self, _credential_scope: &str, _secret: &Arc<str>, _key: SigningKey) {}
}

/// Compares two session tokens in a time that depends only on their lengths.
pub fn is_same_token(left: &str, right: &str) -> bool {
    is_same_secret(left.as_bytes(), right.as_bytes())
}

/// Compares two byte strings in a time that depends only on their lengths.
fn is_same_secret(left: &[u8], right: &[u8]) -> bool {
    // Compare eight bytes at a time, because a token has up to some thousand bytes and is compared for each request.
    let (left_words, left_rest) = left.as_chunks::<8>();
    let (right_words, right_rest) = right.as_chunks::<8>();
    let words = left_words.iter().zip(right_words);
    let difference =
        words.fold(0u64, |all, (left, right)| all | (u64::from_ne_bytes(*left) ^ u64::from_ne_bytes(*right)));
    left.len() == right.len() && bool::from(difference.ct_eq(&0) & left_rest.ct_eq(right_rest))
}

/// The authenticated sender of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// Id of the access key that signed the request.
    pub access_key: String,
    /// The region in the signature's credential scope.
    pub region: SigningRegion,
}

/// The name of the region that a request is signed for. It is stored inline to save an allocation per request.
#[derive(Clone, PartialEq, Eq)]
pub struct SigningRegion {
    bytes: [u8; REGION_BYTES_MAX],
    length: u8,
}

impl SigningRegion {
    /// Returns `None` if `name` is too long for a region.
    pub fn new(name: &str) -> Option<SigningRegion> {
        let mut bytes = [0; REGION_BYTES_MAX];
        bytes.get_mut(..name.len())?.copy_from_slice(name.as_bytes());
        Some(SigningRegion { bytes, length: u8::try_from(name.len()).ok()? })
    }

    /// Returns the name as the client sent it.
    pub fn as_str(&self) -> &str {
        let name = self.bytes.get(..usize::from(self.length)).unwrap_or_default();
        std::str::from_utf8(name).unwrap_or_default()
    }
}

impl fmt::Debug for SigningRegion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// The server's current time and the allowed clock skew of signatures.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Current time, in milliseconds since the Unix epoch.
    pub ms: u64,
    /// Maximum allowed difference between the signing time and the current time, in milliseconds.
    pub skew_ms: u64,
}

/// A request whose headers passed all checks that do not need the body: the access key exists, and the scope and time
/// are valid. Access key ids are not secret, so the sender is authenticated only after [`Claim::verify_signature`]
/// succeeds.
#[derive(Debug)]
pub struct Claim<'a> {
    head: SignedRequest<'a>,
    claims: Claims<'a>,
    credential: Credential,
}

/// Verifies a request's signature for the service with this signing name. Returns the sender, or the reason why
/// authentication failed.
pub fn verify(request: &SignedRequest<'_>, service: &str, keyring: &dyn Keyring, now: Now) -> Result<Caller, Error> {
    claim(request, service, keyring, now)?.verify_signature(request.body, keyring)
}

/// Returns the region in a request's credential scope, without verifying the signature. Returns `None` if the signature
/// is missing or malformed.
pub fn signed_region(request: &SignedRequest<'_>) -> Option<String> {
    Claims::read(request).ok().map(|claims| claims.scope().region.to_owned())
}

/// Runs all authentication checks that do not need the request body. `service` is the expected signing name.
pub fn claim<'a>(head: &SignedRequest<'a>, service: &str, keyring: &dyn Keyring, now: Now) -> Result<Claim<'a>, Error> {
    let claims = Claims::read(head)?;
    check_scope(&claims.scope(), &claims.date_text, service)?;
    check_signed_headers(head, &claims)?;
    claim_of(*head, claims, keyring, now)
}

/// Checks the signing time, the access key and the session token.
fn claim_of<'a>(
    head: SignedRequest<'a>,
    claims: Claims<'a>,
    keyring: &dyn Keyring,
    now: Now,
) -> Result<Claim<'a>, Error> {
    check_time(claims.form, (&claims.date_text, claims.date_ms), now)?;
    let credential = find_credential(claims.scope().access_key, claims.session_token.as_deref(), keyring)?;
    Ok(Claim { head, claims, credential })
}

/// Returns the credential of an active access key, if `session_token` is the one that it needs.
fn find_credential(access_key: &str, session_token: Option<&str>, keyring: &dyn Keyring) -> Result<Credential, Error> {
    let credential = match session_token {
        Some(token) => keyring.session_credential(access_key, token)?,
        None => keyring.credential(access_key),
    };
    let credential = credential.ok_or(match access_key.len() {
        ..ACCESS_KEY_LENGTH_MIN => Error::DummyAccessKey,
        _ => Error::UnrecognizedClient,
    })?;
    if credential.disabled {
        return Err(Error::UnrecognizedClient);
    }
    match (credential.session_token.as_deref(), session_token) {
        (None, None) => {}
        (None, Some(_)) => return Err(Error::UnexpectedSessionToken),
        (Some(expected), Some(sent)) if is_same_token(expected, sent) => {}
        (Some(_), _) => return Err(Error::UnrecognizedClient),
    }
    Ok(credential)
}

impl Claim<'_> {
    /// Returns the credential that the access key had when the headers were checked.
    pub fn credential(&self) -> &Credential {
        &self.credential
    }

    /// Verifies the signature over the request with `body`, and returns the authenticated sender.
    pub fn verify_signature(&self, body: &[u8], keyring: &dyn Keyring) -> Result<Caller, Error> {
        self.verify_with_key(body, keyring).map(|(caller, _)| caller)
    }

    /// Like [`Claim::verify_signature`], and also returns the signing key.
    fn verify_with_key(&self, body: &[u8], keyring: &dyn Keyring) -> Result<(Caller, SigningKey), Error> {
        let Claim { head, claims, .. } = self;
        let request = SignedRequest { body, ..*head };
        self.verify_canonical(&canonical::canonical_request(&request, &claims.signed_headers, claims.form), keyring)
    }

    fn verify_canonical(
        &self,
        request: &canonical::CanonicalRequest,
        keyring: &dyn Keyring,
    ) -> Result<(Caller, SigningKey), Error> {
        let Claim { claims, credential, .. } = self;
        let (scope, secret) = (claims.scope(), &credential.secret);
        let cached = keyring.cached_signing_key(&claims.credential, secret);
        let is_new = cached.is_none();
        let key = cached.or_else(|| SigningKey::derive(&claims.credential, secret)).ok_or(Error::UnrecognizedClient)?;
        let text = request.string_to_sign(scope.text, &claims.date_text);
        check_signature(key.sign(&text).as_bytes(), claims.signature.as_bytes())?;
        if is_new {
            keyring.cache_signing_key(&claims.credential, secret, key.clone());
        }
        let region = SigningRegion::new(scope.region).ok_or_else(|| invalid_region(scope.region))?;
        Ok((Caller { access_key: scope.access_key.to_owned(), region }, key))
    }
}

fn check_signature(expected: &[u8], sent: &[u8]) -> Result<(), Error> {
    if is_same_secret(expected, sent) {
        return Ok(());
    }
    Err(Error::InvalidSignature(
        "The request signature we calculated does not match the signature you provided. Check your AWS Secret Access \
         Key and signing method. Consult the service documentation for details."
            .into(),
    ))
}

fn invalid_region(region: &str) -> Error {
    Error::InvalidSignature(format!("Credential should be scoped to a valid region, not '{region}'. "))
}

fn check_scope(scope: &Scope<'_>, date_text: &str, expected: &str) -> Result<(), Error> {
    let invalid = |text: String| Err(Error::InvalidSignature(text));
    let Scope { date, region, service, terminator, .. } = *scope;
    if region.is_empty() || region.len() > REGION_BYTES_MAX {
        return Err(invalid_region(region));
    }
    if service != expected {
        return invalid(format!("Credential should be scoped to correct service: '{expected}'. "));
    }
    if terminator != TERMINATOR {
        return invalid(format!(
            "Credential should be scoped with a valid terminator: '{TERMINATOR}', not '{terminator}'. "
        ));
    }
    let day = date_text.get(..8).unwrap_or_default();
    if date != day {
        return invalid(format!(
            "Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP: '{date}' != \
             '{day}', from '{date_text}'."
        ));
    }
    Ok(())
}

/// Requires `host` and `x-amz-target` to be signed. Otherwise a signature could be reused for another host or
/// operation.
fn check_signed_headers(request: &SignedRequest<'_>, claims: &Claims<'_>) -> Result<(), Error> {
    let signed = |name: &str| claims.signed_headers.iter().any(|signed| signed.eq_ignore_ascii_case(name));
    if !signed("host") {
        return Err(Error::InvalidSignature(
            "'Host' or ':authority' must be a 'SignedHeader' in the AWS Authorization.".into(),
        ));
    }
    if request.header("x-amz-target").is_some() && !signed("x-amz-target") {
        return Err(Error::InvalidSignature(
            "'X-Amz-Target' must be a 'SignedHeader' in the AWS Authorization.".into(),
        ));
    }
    Ok(())
}

/// Checks the signing time, which is given as text and in milliseconds since the Unix epoch.
fn check_time(form: Form, (signed, signed_ms): (&str, u64), now: Now) -> Result<(), Error> {
    let valid_ms = match form {
        Form::Query { expires_s: Some(expires_s) } => expires_s.saturating_mul(1_000),
        Form::Query { expires_s: None } | Form::Header => now.skew_ms,
    };
    let at = |ms: u64| date::basic(ms);
    if signed_ms.saturating_add(valid_ms) < now.ms {
        let (oldest, now_text, minutes) = (at(now.ms.saturating_sub(valid_ms)), at(now.ms), valid_ms / 60_000);
        return Err(Error::InvalidSignature(format!(
            "Signature expired: {signed} is now earlier than {oldest} ({now_text} - {minutes} min.)"
        )));
    }
    if signed_ms > now.ms.saturating_add(now.skew_ms) {
        let (latest, now_text, minutes) = (at(now.ms.saturating_add(now.skew_ms)), at(now.ms), now.skew_ms / 60_000);
        return Err(Error::InvalidSignature(format!(
            "Signature not yet current: {signed} is still later than {latest} ({now_text} + {minutes} min.)"
        )));
    }
    Ok(())
}

/// The part of the request that carries the signature.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    /// The signature is in the `Authorization` header.
    Header,
    /// The signature is in the query string of a presigned request.
    Query {
        /// Validity period in seconds (`X-Amz-Expires`).
        expires_s: Option<u64>,
    },
}
