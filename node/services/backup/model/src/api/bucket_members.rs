//! Request fields shared by the operations that use an S3 bucket: exports, imports and bulk operations.

use stator_aws::reader::{Member, Shape, StringRule};

/// Maximum size of an export, import or bulk request in bytes. The size is limited because every node stores the
/// request for 90 days. Three expressions of maximum length use a fifth of this limit.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 << 10;

pub(crate) const BUCKET: Member = Member::required(
    "S3Bucket",
    &Shape::String(StringRule::Pattern {
        regex: r"^[a-z0-9A-Z]+[\.\-\w]*[a-z0-9A-Z]+$",
        matches: |text| match text.as_bytes() {
            [first, between @ .., last] => {
                let is_inner = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
                first.is_ascii_alphanumeric() && last.is_ascii_alphanumeric() && between.iter().all(is_inner)
            }
            _ => false,
        },
        min: 0,
        max: 255,
    }),
);
pub(crate) const BUCKET_OWNER: Member = Member::optional(
    "S3BucketOwner",
    &Shape::String(StringRule::Pattern {
        regex: "[0-9]{12}",
        matches: |text| text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit()),
        min: 0,
        max: usize::MAX,
    }),
);
pub(crate) const SSE_ALGORITHM: Member =
    Member::optional("S3SseAlgorithm", &Shape::String(StringRule::Enum(&["AES256", "KMS"])));
pub(crate) const SSE_KEY_ID: Member = Member::optional("S3SseKmsKeyId", &Shape::String(StringRule::Length(1, 2_048)));
/// The shape of `ClientToken`. The member is required for imports and bulk operations, and optional for exports.
pub(crate) const TOKEN: Shape = Shape::String(StringRule::Pattern {
    regex: r"^[^\$]+$",
    matches: |text| !text.is_empty() && !text.contains('$'),
    min: 0,
    max: usize::MAX,
});
