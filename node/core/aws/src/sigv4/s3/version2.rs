//! Signature Version 2 for presigned URLs and forms, which boto3 makes by default.
//!
//! Source: Amazon S3 User Guide, "Signing and authenticating REST requests (AWS signature version 2)".

use super::{is_amz, parameter};
use crate::{
    Error,
    sigv4::{Caller, Keyring, SignedRequest, SigningRegion, canonical, check_signature, find_credential},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use ring::hmac;
use std::collections::BTreeSet;

/// The query parameters that are signed as part of the resource, besides `response-*`.
const SUBRESOURCES: [&str; 7] = ["acl", "delete", "partNumber", "tagging", "uploadId", "uploads", "versionId"];
/// The signature's own parameters, and copies of headers that boto3 adds and nothing reads.
const OTHER_PARAMETERS: [&str; 5] = ["AWSAccessKeyId", "Expires", "Signature", "content-md5", "content-type"];

/// Verifies a presigned URL, except for its expiry.
pub(super) fn verify_url(
    head: &SignedRequest<'_>,
    bucket_in_host: Option<&str>,
    keyring: &dyn Keyring,
) -> Result<Caller, Error> {
    let find = |name| parameter(head.query, name);
    let expires = find("Expires").filter(|expires| expires.parse::<u64>().is_ok());
    let (Some(access_key), Some(expires), Some(signature)) = (find("AWSAccessKeyId"), expires, find("Signature"))
    else {
        let text = "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters";
        return Err(Error::AccessDenied(text.into()));
    };
    let text = string_to_sign(head, bucket_in_host, &expires)?;
    verify(&text, &signature, (&access_key, find("x-amz-security-token").as_deref()), keyring)
}

fn string_to_sign(head: &SignedRequest<'_>, bucket_in_host: Option<&str>, expires: &str) -> Result<String, Error> {
    let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let headers = head.headers.iter().filter(|(name, _)| is_amz(name));
    let mut headers: BTreeSet<_> = headers.map(|(name, value)| (name.to_ascii_lowercase(), lossy(value))).collect();
    let mut subresources = BTreeSet::new();
    for (name, value) in canonical::parameters(head.query).map(|(name, value)| (lossy(&name), lossy(&value))) {
        // A separator inside a parameter would let the URL's holder merge two signed ones, and so remove the second.
        let is_plain = !name.contains([':', '\n', '&', '=']) && !value.contains('\n');
        let is_subresource = name.starts_with("response-") || (SUBRESOURCES.contains(&&*name) && !value.contains('&'));
        if is_plain && is_amz(&name) {
            headers.insert((name.to_ascii_lowercase(), value));
        } else if is_plain && is_subresource {
            subresources.insert((name, value));
        } else if !OTHER_PARAMETERS.contains(&&*name) {
            return Err(Error::AccessDenied(format!(
                "Signature Version 2 does not sign the parameter {name:.100}. Use Signature Version 4: in boto3, \
                 Config(signature_version=\"s3v4\")"
            )));
        }
    }
    let [md5, content_type] = ["content-md5", "content-type"].map(|name| lossy(head.header(name).unwrap_or_default()));
    let mut text = format!("{}\n{md5}\n{content_type}\n{expires}\n", head.method);
    for (name, value) in &headers {
        text.extend([name, ":", value.trim(), "\n"]);
    }
    text.extend(bucket_in_host.into_iter().flat_map(|bucket| ["/", bucket]).chain([head.path]));
    for (position, (name, value)) in subresources.iter().enumerate() {
        text.extend([if position == 0 { "?" } else { "&" }, name, if value.is_empty() { "" } else { "=" }, value]);
    }
    Ok(text)
}

/// Verifies the Base64 `signature` of `text`. The caller's region is empty, because this version signs none.
pub(super) fn verify(
    text: &str,
    signature: &str,
    (access_key, session_token): (&str, Option<&str>),
    keyring: &dyn Keyring,
) -> Result<Caller, Error> {
    let credential = find_credential(access_key, session_token, keyring)?;
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, credential.secret.as_bytes());
    check_signature(BASE64_STANDARD.encode(hmac::sign(&key, text.as_bytes())).as_bytes(), signature.as_bytes())?;
    Ok(Caller { access_key: access_key.to_owned(), region: SigningRegion::new("").ok_or_else(Error::internal)? })
}
