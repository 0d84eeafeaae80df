//! S3's signatures, which cover a request's head and what it declares about the body. So the sender is known before the
//! body arrives, and a [`PayloadDecoder`] checks the body afterwards.
//!
//! Source: Amazon S3 API Reference, "Authenticating Requests (AWS Signature Version 4)" and "Browser-Based Uploads
//! Using POST".

mod payload;
#[cfg(test)]
mod tests;
mod version2;

pub use payload::{PayloadDecoder, PayloadError};

use super::{
    Caller, Form, Keyring, Now, SignedRequest, SigningKey, SigningRegion, canonical, check_scope, check_signature,
    claim, claims::Scope, date, find_credential, invalid_region,
};
use crate::Error;
use payload::ChunkSigner;

const SERVICE: &str = "s3";
const CONTENT_SHA256: &str = "x-amz-content-sha256";
const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
/// The SHA-256 of no bytes.
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// A request whose head has a valid signature.
pub struct VerifiedHead {
    /// The signer.
    pub caller: Caller,
    /// Whether the signature is in the URL. The sender of such a request need not have the secret.
    pub is_presigned: bool,
    /// Checks the body against the signature. The body must not take effect before this has finished.
    pub decoder: PayloadDecoder,
}

/// Verifies the signature in a request's `Authorization` header or URL. `head.body` is ignored. `bucket_in_host` is the
/// bucket of a virtual-hosted request, which Signature Version 2 signs instead of the host.
///
/// # Errors
/// `MissingAuthenticationToken` only if the request has no signature at all.
pub fn verify_head(
    head: &SignedRequest<'_>,
    bucket_in_host: Option<&str>,
    keyring: &dyn Keyring,
    now: Now,
) -> Result<VerifiedHead, Error> {
    check_expiry(head.query, now.ms)?;
    match head.header("authorization") {
        None if parameter(head.query, "AWSAccessKeyId").is_some() => {
            let caller = version2::verify_url(head, bucket_in_host, keyring)?;
            return Ok(VerifiedHead { caller, is_presigned: true, decoder: unsigned_decoder(head)? });
        }
        Some(value) if !value.trim_ascii().starts_with(b"AWS4-") => {
            let text = "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256.";
            return Err(Error::IncompleteSignature(text.into()));
        }
        _ => {}
    }
    let claim = claim(head, SERVICE, keyring, now)?;
    let claims = &claim.claims;
    check_all_signed(head, &claims.signed_headers)?;
    let (is_presigned, declared) = (claims.form != Form::Header, declared_payload(head));
    let payload = match declared.as_deref() {
        Some(payload) => payload,
        None if is_presigned => UNSIGNED_PAYLOAD,
        None if head.header("content-length").is_none_or(|length| length == b"0") => EMPTY_SHA256,
        None => return Err(Error::validation(format!("Missing required header for this request: {CONTENT_SHA256}"))),
    };
    let request = canonical::s3_request(head, &claims.signed_headers, claims.form, payload);
    let (caller, key) = claim.verify_canonical(&request, keyring)?;
    let date_and_scope = format!("{}\n{}", claims.date_text, claims.scope().text);
    let signer = ChunkSigner { key, date_and_scope, previous: claims.signature.to_string() };
    Ok(VerifiedHead { caller, is_presigned, decoder: PayloadDecoder::new(head, payload, Some(signer))? })
}

/// Returns the decoder for a request whose signature is absent or not checked. It still checks a declared hash.
pub fn unsigned_decoder(head: &SignedRequest<'_>) -> Result<PayloadDecoder, Error> {
    PayloadDecoder::new(head, declared_payload(head).as_deref().unwrap_or(UNSIGNED_PAYLOAD), None)
}

/// Fails with `AccessDenied` if `query` is that of a presigned URL that has expired. Needs no credential.
pub fn check_expiry(query: &str, now_ms: u64) -> Result<(), Error> {
    let milliseconds = |name| Some(parameter(query, name)?.parse::<u64>().ok()?.saturating_mul(1_000));
    let version4 =
        || Some(date::read_basic(&parameter(query, "X-Amz-Date")?)?.saturating_add(milliseconds("X-Amz-Expires")?));
    match [milliseconds("Expires"), version4()].into_iter().flatten().any(|expires_ms| expires_ms < now_ms) {
        true => Err(Error::AccessDenied("Request has expired".into())),
        false => Ok(()),
    }
}

fn parameter(query: &str, name: &str) -> Option<String> {
    let (_, value) = canonical::parameters(query).find(|(other, _)| other == name.as_bytes())?;
    Some(String::from_utf8_lossy(&value).into_owned())
}

fn declared_payload(head: &SignedRequest<'_>) -> Option<String> {
    let header = head.header(CONTENT_SHA256).map(|value| String::from_utf8_lossy(value).into_owned());
    header.or_else(|| parameter(head.query, "X-Amz-Content-Sha256"))
}

fn is_amz(name: &str) -> bool {
    name.get(..6).is_some_and(|prefix| prefix.eq_ignore_ascii_case("x-amz-"))
}

/// Otherwise the holder of a URL for an upload could add `x-amz-copy-source`, and read any object of the signer.
fn check_all_signed(head: &SignedRequest<'_>, signed: &[&str]) -> Result<(), Error> {
    let is_signed = |name: &str| signed.iter().chain(&[CONTENT_SHA256]).any(|other| other.eq_ignore_ascii_case(name));
    match head.headers.iter().find(|(name, _)| is_amz(name) && !is_signed(name)) {
        Some((name, _)) => Err(Error::AccessDenied(format!(
            "There were headers present in the request which were not signed: {name:.100}"
        ))),
        None => Ok(()),
    }
}

/// The fields of a POST form that sign its policy.
#[derive(Clone, Copy)]
pub struct FormSignature<'a> {
    /// The field `policy`, still in Base64.
    pub policy: &'a str,
    /// `x-amz-credential`, or `AWSAccessKeyId` in Signature Version 2.
    pub credential: &'a str,
    /// `x-amz-signature`, or `signature` in Signature Version 2.
    pub signature: &'a str,
    /// `x-amz-date`. `None` selects Signature Version 2.
    pub date: Option<&'a str>,
    /// `x-amz-security-token`.
    pub session_token: Option<&'a str>,
}

impl FormSignature<'_> {
    /// Returns the signer of the policy. The caller must check the policy's expiration and conditions.
    pub fn verify(&self, keyring: &dyn Keyring) -> Result<Caller, Error> {
        let Some(date) = self.date else {
            return version2::verify(self.policy, self.signature, (self.credential, self.session_token), keyring);
        };
        let scope = Scope::of(self.credential);
        check_scope(&scope, date, SERVICE)?;
        let credential = find_credential(scope.access_key, self.session_token, keyring)?;
        let key = SigningKey::derive(self.credential, &credential.secret).ok_or(Error::UnrecognizedClient)?;
        check_signature(key.sign(self.policy).as_bytes(), self.signature.as_bytes())?;
        let region = SigningRegion::new(scope.region).ok_or_else(|| invalid_region(scope.region))?;
        Ok(Caller { access_key: scope.access_key.to_owned(), region })
    }
}
