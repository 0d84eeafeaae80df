//! Refuses the headers that ask for a feature which buckets lack.

use super::Input;
use crate::error::{acls_not_supported, invalid_argument, not_implemented};
use stator_aws::ErrorResponse;

/// The start of a header's name, the one value that is accepted, and the feature that other values ask for.
const HEADERS: [(&str, Option<&str>, &str); 15] = [
    ("x-amz-bucket-namespace", Some("global"), "bucket namespaces"),
    ("x-amz-bucket-object-lock-", Some("false"), "object lock"),
    ("x-amz-confirm-remove-self-bucket-access", Some("false"), "policies that the root cannot change"),
    ("x-amz-copy-source-server-side-encryption-", None, "encryption with the client's key (SSE-C)"),
    ("x-amz-if-match-", None, "conditions on an object's size or time"),
    ("x-amz-mfa", None, "MFA delete"),
    ("x-amz-object-lock-", None, "object lock"),
    ("x-amz-object-ownership", Some("BucketOwnerEnforced"), "ACLs, so the ownership must be BucketOwnerEnforced"),
    ("x-amz-server-side-encryption-bucket-key-enabled", Some("false"), "KMS keys"),
    ("x-amz-server-side-encryption-customer-", None, "encryption with the client's key (SSE-C)"),
    ("x-amz-server-side-encryption-", None, "KMS keys"),
    ("x-amz-server-side-encryption", Some("AES256"), "KMS keys"),
    ("x-amz-storage-class", Some("STANDARD"), "storage classes other than STANDARD"),
    ("x-amz-website-redirect-location", None, "website hosting"),
    ("x-amz-write-offset-bytes", None, "appending to objects"),
];

/// Fails unless `version` is the id that every object in a bucket without versioning has.
pub fn check_version(version: &str) -> Result<(), ErrorResponse> {
    if version == "null" { Ok(()) } else { Err(invalid_argument("Invalid version id: buckets keep no versions.")) }
}

impl Input {
    /// Fails, and names the feature, if the request asks for one that buckets lack.
    pub fn check_supported(&self) -> Result<(), ErrorResponse> {
        for (name, value) in self.headers.iter().filter(|(_, value)| !value.is_empty()) {
            let is_owner_only = matches!(value.as_str(), "private" | "bucket-owner-full-control" | "bucket-owner-read");
            if name.starts_with("x-amz-grant-") || name == "x-amz-acl" && !is_owner_only {
                return Err(acls_not_supported());
            }
            let known = HEADERS.iter().find(|(start, ..)| name.starts_with(start));
            if let Some((.., feature)) = known.filter(|(_, accepted, _)| *accepted != Some(value.as_str())) {
                return Err(not_implemented(&format!("{feature}: remove the header {name:.100}")));
            }
        }
        self.parameter("versionId").map_or(Ok(()), check_version)
    }
}
