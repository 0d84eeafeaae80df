//! Function code: the zip file in a request, the UpdateFunctionCode operation, and the tokens for downloading code.

use super::{FUNCTION, REVISION, function, functions::published_or_latest_json, revision};
use crate::{error_table::LambdaError, names::FunctionReference, request::HttpRequest};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use serde_json::Value;
use sha2::Sha256;
use stator_catalog::{
    Catalog, ClusterKeys, Function, FunctionChange, FunctionChangeKind, TrustedAuthorities, UploadedCode,
};
use stator_dynamodb_api::{
    arn::Owner,
    reader::{Member, Members, Shape, StringRule, Structure},
};
use stator_item::json::{Json, binary_from_json};

/// Maximum size in bytes of a zip file that is uploaded in a request (50 MB).
const ZIP_BYTES_MAX: usize = 50 << 20;
/// The request fields for code that is stored in S3 or in a container image. These fields are not supported.
pub(super) const UNSUPPORTED_CODE_MEMBERS: [Member; 6] = [
    Member::not_yet("S3Bucket"),
    Member::not_yet("S3Key"),
    Member::not_yet("S3ObjectVersion"),
    Member::not_yet("S3ObjectStorageMode"),
    Member::not_yet("ImageUri"),
    Member::not_yet("SourceKMSKeyArn"),
];
static ARCHITECTURE: Shape = Shape::String(StringRule::Enum(&["x86_64", "arm64"]));
pub(super) static ARCHITECTURES: Shape = Shape::List { of: &ARCHITECTURE, min: 1, max: 1 };

static INPUT: Structure = Structure {
    name: "UpdateFunctionCodeRequest",
    members: &[
        FUNCTION,
        Member::optional("ZipFile", &Shape::Binary),
        Member::optional("Publish", &Shape::Boolean),
        Member::optional("DryRun", &Shape::Boolean),
        Member::optional("Architectures", &ARCHITECTURES),
        REVISION,
        Member::not_yet("PublishTo"),
        UNSUPPORTED_CODE_MEMBERS[0],
        UNSUPPORTED_CODE_MEMBERS[1],
        UNSUPPORTED_CODE_MEMBERS[2],
        UNSUPPORTED_CODE_MEMBERS[3],
        UNSUPPORTED_CODE_MEMBERS[4],
        UNSUPPORTED_CODE_MEMBERS[5],
    ],
};

/// A validated UpdateFunctionCode request.
#[derive(Clone, PartialEq, Debug)]
pub struct UpdateFunctionCode {
    /// The function that the request refers to.
    pub function: FunctionReference,
    /// The uploaded zip file, decoded from base64.
    pub zip: Vec<u8>,
    /// Whether the request is only validated, without changing the function (`DryRun`).
    pub is_dry_run: bool,
    publish: bool,
    is_arm: Option<bool>,
    expected_revision: Option<u128>,
}

impl UpdateFunctionCode {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<UpdateFunctionCode, LambdaError> {
        let read = request.read(&[], &INPUT)?;
        let members = read.members();
        let function = function(members)?.unqualified()?;
        let Some(zip) = read_zip(members.json("ZipFile"))? else {
            return Err(LambdaError::invalid("Please provide a source for function code."));
        };
        Ok(UpdateFunctionCode {
            function,
            zip,
            is_dry_run: members.flag("DryRun").unwrap_or_default(),
            publish: members.flag("Publish").unwrap_or_default(),
            is_arm: read_architecture(members),
            expected_revision: revision(members),
        })
    }

    /// Returns the catalog change that replaces the code. `revision` is the new, random `RevisionId`. `code_bytes_max`
    /// overrides the default limit on code storage.
    pub fn change(&self, code: UploadedCode, code_bytes_max: Option<u64>, revision: u128) -> FunctionChange {
        let (is_arm, publish) = (self.is_arm, self.publish);
        FunctionChange {
            function: self.function.name.clone(),
            kind: FunctionChangeKind::UpdateCode { code, is_arm, publish, code_bytes_max },
            revision,
            expected_revision: self.expected_revision,
        }
    }

    /// Returns the response body: the configuration of the published version, or else of `$LATEST`.
    pub fn json(&self, function: &Function, owner: &Owner) -> Value {
        published_or_latest_json(function, self.publish && !self.is_dry_run, owner)
    }
}

/// Decodes a request's `ZipFile` field and checks the zip's size. The field's type must already be validated.
pub(super) fn read_zip(member: Option<&Json<'_>>) -> Result<Option<Vec<u8>>, LambdaError> {
    let Some(member) = member else { return Ok(None) };
    let zip = binary_from_json(member).map_err(|_| LambdaError::internal())?;
    if zip.is_empty() {
        return Err(LambdaError::invalid("Uploaded file must be a non-empty zip"));
    }
    if zip.len() > ZIP_BYTES_MAX {
        return Err(LambdaError::invalid(format!("Zipped size must be smaller than {ZIP_BYTES_MAX} bytes")));
    }
    Ok(Some(zip.into()))
}

pub(super) fn read_architecture(members: Members<'_>) -> Option<bool> {
    members.list("Architectures")?.first()?.as_str().map(|architecture| architecture == "arm64")
}

/// How long a code download URL is valid, in milliseconds. AWS also uses ten minutes.
const DOWNLOAD_TOKEN_LIFETIME_MS: u64 = 10 * 60 * 1_000;

/// Signs and verifies the tokens for downloading function code. A token is the base64 of the code's SHA-256 hash, the
/// expiry time, and an HMAC over both.
#[derive(Clone, Debug)]
pub struct CodeKey(ClusterKeys);

impl CodeKey {
    const PLAIN_BYTES: usize = 32 + 8;

    /// Derives the key from the cluster CA. Returns `None` if the cluster is not initialized yet.
    pub fn of(catalog: &Catalog, now_ms: u64) -> Option<CodeKey> {
        TrustedAuthorities::of(catalog).keys("locations of code", now_ms).map(CodeKey)
    }

    fn mac(key: &[u8; 32], plain: &[u8]) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts a key of any length");
        mac.update(plain);
        mac
    }

    /// Returns a download token for the code with this hash, valid for ten minutes from `now_ms`.
    pub fn token(&self, sha256: &[u8; 32], now_ms: u64) -> String {
        let mut bytes = sha256.to_vec();
        bytes.extend(now_ms.saturating_add(DOWNLOAD_TOKEN_LIFETIME_MS).to_be_bytes());
        let code = CodeKey::mac(&self.0.current, &bytes).finalize().into_bytes();
        bytes.extend(code);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Verifies a download token and returns the hash of its code. Returns `None` if the token is invalid or expired.
    pub fn verify(&self, token: &str, now_ms: u64) -> Option<[u8; 32]> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (plain, code) = bytes.split_at_checked(CodeKey::PLAIN_BYTES)?;
        self.0.all().find(|key| CodeKey::mac(key, plain).verify_slice(code).is_ok())?;
        let (sha256, until) = plain.split_at_checked(32)?;
        let until_ms = u64::from_be_bytes(until.try_into().ok()?);
        (now_ms <= until_ms).then_some(())?;
        sha256.try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn download_token_is_valid_only_if_authentic_and_unexpired() {
        let key = |own| CodeKey(ClusterKeys { current: [own; 32], others: vec![[9; 32]] });
        assert_eq!(
            key(1).verify(&key(9).token(&[7; 32], 1_000), 1_000),
            Some([7; 32]),
            "a token signed with the previous CA's key should be accepted"
        );
        let token = key(1).token(&[7; 32], 1_000);
        assert_eq!(key(1).verify(&token, 1_000), Some([7; 32]));
        assert_eq!(key(1).verify(&token, 1_000 + DOWNLOAD_TOKEN_LIFETIME_MS), Some([7; 32]));
        assert_eq!(key(1).verify(&token, 1_001 + DOWNLOAD_TOKEN_LIFETIME_MS), None);
        assert_eq!(key(2).verify(&token, 1_000), None);
        assert_eq!(key(1).verify(&token[..20], 1_000), None);
        assert_eq!(key(1).verify("", 1_000), None);
        let changed = token.replacen('B', "C", 1);
        assert!(changed == token || key(1).verify(&changed, 1_000).is_none());
    }
}
