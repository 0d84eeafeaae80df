//! The interface to object stores outside the cluster, used for the backup archive, exports and imports. A store is a
//! folder or an S3-compatible server.

use crate::BoxFuture;
use bytes::Bytes;
use std::{ops::Range, sync::Arc};

/// Maximum number of objects in one page of a listing.
pub const LISTED_OBJECTS_MAX: usize = 1_000;

/// An object store error, with the store's own message. A write that failed with `Unavailable` may have taken effect,
/// or may still take effect later.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ObjectError {
    #[error("{0} does not exist")]
    NotFound(String),
    #[error("{0} already exists")]
    AlreadyExists(String),
    /// The object's ETag differs from the one that the reader specified.
    #[error("object {0} changed in the object store while it was being read")]
    Changed(String),
    #[error("{0}")]
    NoSuchBucket(String),
    /// The store rejected the credentials, the expected bucket owner or the object key.
    #[error("{0}")]
    Denied(String),
    /// The store is unreachable, slow, full or failing. The call can be retried.
    #[error("{0}")]
    Unavailable(String),
}

/// An object's metadata, as returned by a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Object {
    pub key: String,
    pub bytes: u64,
    /// The ETag that the store reports, without quotes.
    pub etag: String,
}

/// The future returned by an object store call. The store applies its own timeout to every call.
pub type ObjectCall<'a, T> = BoxFuture<'a, Result<T, ObjectError>>;

/// An object store. Writes are atomic, and an object is durable and visible in listings once its write has returned.
pub trait Objects: Send + Sync + 'static {
    /// Writes an object, replacing any existing one, and returns its ETag.
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, String>;

    /// Writes a new object. Fails with [`ObjectError::AlreadyExists`] if the key exists.
    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> ObjectCall<'a, ()>;

    /// Checks that [`create`](Objects::create) refuses an existing key, which some S3 servers do not. May leave an
    /// empty object at `key`. Fails with [`ObjectError::Denied`] if the store is unsuitable. A success is remembered.
    fn check_create<'a>(&'a self, _key: &'a str) -> ObjectCall<'a, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Reads the byte `range` of an object. The result is shorter or empty if the object ends earlier. If `etag` is
    /// given and does not match, fails with [`ObjectError::Changed`].
    fn get<'a>(&'a self, key: &'a str, range: Range<u64>, etag: Option<&'a str>) -> ObjectCall<'a, Bytes>;

    /// Like [`get`](Objects::get), for the version of the object that has the S3 version id `version`. Fails with
    /// [`ObjectError::Denied`] if the store keeps no versions.
    fn get_version<'a>(&'a self, _key: &'a str, _version: &'a str, _range: Range<u64>) -> ObjectCall<'a, Bytes> {
        let reason = format!("{} keeps no versions of objects: omit the version", self.location());
        Box::pin(std::future::ready(Err(ObjectError::Denied(reason))))
    }

    /// Returns up to [`LISTED_OBJECTS_MAX`] objects whose keys start with `prefix` and sort after `after`, in byte
    /// order of their keys. An empty page means that the listing is complete.
    fn list<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> ObjectCall<'a, Vec<Object>>;

    /// Deletes an object. Also succeeds if the object does not exist.
    fn delete<'a>(&'a self, key: &'a str) -> ObjectCall<'a, ()>;

    /// Returns the store's location for use in messages: `s3://bucket/prefix` or a folder path. Never includes
    /// credentials.
    fn location(&self) -> String;
}

/// A bucket that a client specifies in a request, such as an export or an import.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Bucket {
    pub name: String,
    /// The ID of the account that is expected to own the bucket.
    pub owner: Option<String>,
    /// If set, objects are written with `aws:kms` encryption. The inner value is the KMS key ID, or `None` for the
    /// bucket's default key.
    pub kms: Option<Option<String>>,
}

/// The buckets that the operator allows clients to use. The backup archive's objects are never accessible through them.
pub trait Buckets: Send + Sync + 'static {
    /// Returns a handle to a bucket without contacting the store. A missing bucket is reported by the first call on the
    /// handle.
    fn open(&self, bucket: &Bucket) -> Result<Arc<dyn Objects>, ObjectError>;
}
