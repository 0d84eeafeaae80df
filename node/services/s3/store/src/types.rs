//! The values that callers pass to the [`ObjectStore`](crate::ObjectStore) and get from it.

use crate::{Checksum, ChecksumAlgorithm, blob::Content};
use serde::{Deserialize, Serialize};
use stator_item::Lineage;
use std::collections::BTreeMap;

/// Identifies a bucket. An id is never reused.
pub type BucketId = u128;
/// Identifies a multipart upload of one bucket and key. Later uploads have higher ids, unless clocks differ.
pub type UploadId = u128;
pub type Tags = BTreeMap<String, String>;

/// Maximum length of an object key in bytes, as in S3.
pub const KEY_BYTES_MAX: usize = 1_024;
/// The highest part number, as in S3.
pub const PARTS_MAX: u16 = 10_000;
/// Minimum size of each part but the last, as in S3.
pub const PART_BYTES_MIN: u64 = 5 << 20;
/// Maximum size of a part, or of an object that is not uploaded in parts, as in S3.
pub const BLOB_BYTES_MAX: u64 = 5 << 30;

/// The reason why an operation failed. Most variants are named after S3's error codes.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    #[error("the bucket has been deleted. If it is still listed, delete it again")]
    NoSuchBucket,
    #[error("the bucket is not empty: delete its objects first")]
    BucketNotEmpty,
    #[error("the key does not exist")]
    NoSuchKey,
    #[error("the multipart upload does not exist, or has been completed or aborted")]
    NoSuchUpload,
    #[error("a precondition of the request does not hold")]
    PreconditionFailed,
    #[error("part {0} has not been uploaded, or has another ETag or checksum")]
    InvalidPart(u16),
    #[error("list the parts in ascending order of their numbers")]
    InvalidPartOrder,
    #[error("part {0} is smaller than 5 MiB, which only the last part may be")]
    EntityTooSmall(u16),
    #[error("one request can upload at most 5 GiB: use a multipart upload")]
    EntityTooLarge,
    #[error("the body's length differs from the declared length")]
    IncompleteBody,
    #[error("the parts do not have the checksum that the request states")]
    BadDigest,
    #[error("the upload made no progress for too long: send it again")]
    RequestTimeout,
    /// An argument is out of range, such as an empty key. The text says which.
    #[error("{0}")]
    InvalidArgument(String),
    #[error("this node has no memory for another transfer of this bucket: try again")]
    SlowDown,
    /// The write had no effect, because its event could have been lost.
    #[error(
        "too many events of objects are undelivered, or the quota of messages is used up: try again. `stator status` \
         names the cause"
    )]
    EventsWaiting,
    /// The bytes of an object are missing from the store, or fail their authentication.
    #[error("{0}")]
    Damaged(String),
    /// The store or the metadata is unreachable, full or wrongly configured. A write may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

/// What the client chooses about an object.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Attributes {
    /// The headers to return with the object, by lowercase name, such as `content-type` and `x-amz-meta-color`.
    pub headers: BTreeMap<String, String>,
    pub tags: Tags,
}

/// The operation that created an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Operation {
    #[default]
    Put,
    Post,
    Copy,
    CompleteMultipartUpload,
}

/// The request that created an object, for event notifications.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Origin {
    pub operation: Operation,
    pub principal: String,
    /// The client's IP address.
    pub address: String,
    pub request_id: String,
}

/// The condition of a write or a deletion.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Precondition {
    #[default]
    None,
    /// `If-None-Match: *`.
    Absent,
    /// `If-Match: *`. Fails with [`StoreError::NoSuchKey`].
    Exists,
    /// `If-Match`, without quotes. Fails with [`StoreError::NoSuchKey`] if there is no object.
    Etag(String),
    /// The object has this [`Summary::version`], so a decision about it still holds. Fails like `Etag`.
    Version(u128),
}

/// The arguments of a write, besides the bytes.
#[derive(Clone, Debug, Default)]
pub struct Commit {
    pub attributes: Attributes,
    pub origin: Origin,
    pub precondition: Precondition,
    /// The requests that led to this one. The change log records them for the detection of loops.
    pub lineage: Lineage,
}

/// What a listing shows of an object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Summary {
    pub key: String,
    pub size: u64,
    /// Without quotes.
    pub etag: String,
    pub modified_ms: u64,
    pub checksum: Option<Checksum>,
    /// Differs for each write of the object, and stays when its tags change.
    pub version: u128,
}

/// An object's metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredObject {
    pub bucket: BucketId,
    pub summary: Summary,
    pub attributes: Attributes,
    pub origin: Origin,
    pub(crate) content: Content,
}

impl StoredObject {
    /// Returns the size of each part, in order. An object that was not uploaded in parts has one.
    pub fn part_sizes(&self) -> Vec<u64> {
        self.content.blobs.iter().map(|blob| blob.size).collect()
    }

    /// Returns the ids of the blobs that hold the object's bytes.
    pub fn blob_ids(&self) -> impl Iterator<Item = u128> + '_ {
        self.content.blobs.iter().map(|blob| blob.id())
    }
}

/// Selects a page of a bucket's objects or multipart uploads.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListOptions<'a> {
    pub prefix: &'a str,
    /// Empty for none.
    pub delimiter: &'a str,
    /// Only keys and common prefixes that sort after this one are listed. Empty for none.
    pub after: &'a str,
    /// Maximum number of entries and common prefixes together.
    pub limit: usize,
}

/// A page of a listing, in the byte order of the keys. It can be shorter than the limit although more follows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listing<T> {
    pub entries: Vec<T>,
    pub common_prefixes: Vec<String>,
    /// If more follows, the last key or common prefix of this page, which is `after` for the next one.
    pub next: Option<String>,
}

/// A multipart upload in progress.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Upload {
    pub bucket: BucketId,
    pub key: String,
    pub id: UploadId,
    pub created_ms: u64,
    pub initiator: String,
    pub attributes: Attributes,
    pub checksum: Option<UploadChecksum>,
    pub(crate) data_key: crate::blob::DataKey,
}

/// The checksum that a multipart upload computes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UploadChecksum {
    pub algorithm: ChecksumAlgorithm,
    /// `FULL_OBJECT`, which only CRCs support, instead of `COMPOSITE`.
    pub is_full_object: bool,
}

/// An uploaded part.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Part {
    pub number: u16,
    pub size: u64,
    pub md5: [u8; 16],
    pub modified_ms: u64,
    pub checksum: Option<Checksum>,
    pub(crate) blob: crate::blob::Blob,
}

impl Part {
    /// Returns the ETag, without quotes.
    pub fn etag(&self) -> String {
        hex::encode(self.md5)
    }
}

/// A part as CompleteMultipartUpload names it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompletedPart {
    pub number: u16,
    /// Without quotes.
    pub etag: String,
    pub checksum: Option<Checksum>,
}

/// The arguments of CompleteMultipartUpload.
#[derive(Clone, Debug, Default)]
pub struct Completion {
    pub parts: Vec<CompletedPart>,
    /// The checksum that the client expects of the object. Its `parts` is ignored.
    pub checksum: Option<Checksum>,
    /// The size that the client expects (`x-amz-mp-object-size`).
    pub size: Option<u64>,
    pub origin: Origin,
    pub precondition: Precondition,
    /// The requests that led to this one. The change log records them for the detection of loops.
    pub lineage: Lineage,
}
