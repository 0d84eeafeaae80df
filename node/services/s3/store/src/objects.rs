//! The operations on objects, and the deletion of a bucket.

use crate::{
    BLOB_BYTES_MAX, BucketId, ChecksumAlgorithm, Commit, KEY_BYTES_MAX, ListOptions, Listing, ObjectStore, Operation,
    Precondition, StoreError, StoredObject, Summary, Tags, Written,
    blob::{Content, DataKey, sealed_size},
    listing,
    location::store_failed,
    rows::{Collection, ETAG, Query, VERSION, equals, id_text, is_absent, object_of},
};
use bytes::Bytes;
use futures::{Stream, stream::BoxStream};
use stator_cluster::system_tables::text;
use stator_environment::{BoxFuture, ObjectError};
use stator_expression::Condition;
use stator_item::{Item, Lineage, Value};
use stator_mutants::Mutant;
use std::ops::Range;

/// The hash key of the rows that order each DeleteBucket with the writes to its bucket. A row's `VERSION` is a random
/// id while a deletion checks that the bucket is empty, and then `CLOSED` for good.
const DELETIONS: &str = "deletions";
const CLOSED: &str = "closed";

/// Decides whether an object may change now.
pub trait Admission: Send + Sync + 'static {
    /// `operation` is `None` for a deletion. After an error, the object is unchanged.
    fn admit<'a>(
        &'a self,
        bucket: BucketId,
        key: &'a str,
        operation: Option<Operation>,
    ) -> BoxFuture<'a, Result<(), StoreError>>;
}

pub(crate) fn check_key(key: &str) -> Result<(), StoreError> {
    if (1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Ok(());
    }
    Err(StoreError::InvalidArgument(format!("an object's key must have 1 to {KEY_BYTES_MAX} bytes")))
}

impl Precondition {
    fn condition(&self) -> Option<Condition> {
        match self {
            Precondition::None => None,
            Precondition::Absent => Some(is_absent()),
            Precondition::Exists => Some(is_absent().not()),
            Precondition::Etag(etag) => Some(equals(ETAG, etag)),
            Precondition::Version(version) => Some(equals(VERSION, &id_text(*version))),
        }
    }
}

impl ObjectStore {
    /// Makes the `size` bytes of `body` durable, without creating an object. Check the result's digests, and then
    /// [`commit`](Self::commit) it. The body is read to its end, so its last item can be an error.
    pub async fn write<E: From<StoreError>>(
        &self,
        bucket: BucketId,
        size: u64,
        algorithm: Option<ChecksumAlgorithm>,
        body: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<Written, E> {
        self.write_blob((bucket, self.new_data_key()), size, algorithm, body).await
    }

    /// Like [`write`](Self::write), for a body of unknown size. Fails with [`StoreError::EntityTooLarge`] after
    /// `size_max` bytes.
    pub async fn write_up_to<E: From<StoreError>>(
        &self,
        bucket: BucketId,
        size_max: u64,
        algorithm: Option<ChecksumAlgorithm>,
        body: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<Written, E> {
        let target = (self.location.writer().await?, bucket, self.new_data_key());
        self.transfers.upload(target, size_max.min(BLOB_BYTES_MAX), algorithm, body).await
    }

    pub(crate) async fn write_blob<E: From<StoreError>>(
        &self,
        (bucket, data_key): (BucketId, DataKey),
        size: u64,
        algorithm: Option<ChecksumAlgorithm>,
        body: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<Written, E> {
        if size > BLOB_BYTES_MAX {
            return Err(StoreError::EntityTooLarge.into());
        }
        let target = (self.location.writer().await?, bucket, data_key);
        let written = self.transfers.upload(target, size, algorithm, body).await?;
        if written.size == size { Ok(written) } else { Err(StoreError::IncompleteBody.into()) }
    }

    pub(crate) fn new_data_key(&self) -> DataKey {
        let mut key = DataKey([0; 32]);
        self.environment.random.fill(&mut key.0);
        key
    }

    /// Creates or replaces the object `key` in the bucket for which the bytes were written, atomically.
    pub async fn commit(&self, key: &str, written: Written, commit: Commit) -> Result<StoredObject, StoreError> {
        check_key(key)?;
        self.admit(written.bucket, key, Some(commit.origin.operation)).await?;
        self.check_committable(&written).await?;
        let Written { size, md5, checksum, bucket, blob, data_key, segments, .. } = written;
        segments.keep();
        let (modified_ms, version) = (self.environment.clock.wall_ms(), self.environment.random.next_u128());
        let object = StoredObject {
            bucket,
            summary: Summary { key: key.to_owned(), size, etag: hex::encode(md5), modified_ms, checksum, version },
            attributes: commit.attributes,
            origin: commit.origin,
            content: Content { data_key, blobs: vec![blob] },
        };
        self.put_object(&object, &commit.precondition, commit.lineage).await.map(|()| object)
    }

    pub(crate) async fn admit(&self, bucket: BucketId, key: &str, by: Option<Operation>) -> Result<(), StoreError> {
        let Some(admission) = self.admission.get() else { return Ok(()) };
        admission.admit(bucket, key, by).await
    }

    pub(crate) async fn check_committable(&self, written: &Written) -> Result<(), StoreError> {
        // A second node may have joined during the upload.
        self.location.writer().await?;
        if self.environment.clock.elapsed() > written.commit_by { Err(StoreError::RequestTimeout) } else { Ok(()) }
    }

    pub(crate) async fn put_object(
        &self,
        object: &StoredObject,
        precondition: &Precondition,
        lineage: Lineage,
    ) -> Result<(), StoreError> {
        let (rows, key) = (Collection::objects(object.bucket), &object.summary.key);
        let condition = precondition.condition().filter(|_| !stator_mutants::is(Mutant::CommitWithoutPrecondition));
        if !self.rows.write(&rows, key, Some(object.to_item()?), condition, lineage).await? {
            return Err(self.explain_failed(object.bucket, key, precondition).await);
        }
        self.keep_bucket_open(object).await
    }

    /// Fails a deletion of the bucket that is in progress, or removes the object's row if the bucket is closed. No
    /// object may be acknowledged before this.
    ///
    /// The row is written first and the deletion is read second. `close_bucket` does the opposite, so at least one sees
    /// the other.
    pub(crate) async fn keep_bucket_open(&self, object: &StoredObject) -> Result<(), StoreError> {
        let (rows, key) = (Collection::objects(object.bucket), &object.summary.key);
        let (deletions, bucket) = (Collection::named(DELETIONS), id_text(object.bucket));
        let is_open = self.rows.get(&deletions, &bucket).await?.is_none()
            || self.rows.delete(&deletions, &bucket, Some(equals(VERSION, CLOSED).not())).await?;
        if is_open || stator_mutants::is(Mutant::CommitIntoDeletedBucket) {
            return Ok(());
        }
        self.rows.delete(&rows, key, None).await.and(Err(StoreError::NoSuchBucket))
    }

    async fn explain_failed(&self, bucket: BucketId, key: &str, precondition: &Precondition) -> StoreError {
        match precondition {
            Precondition::None | Precondition::Absent => StoreError::PreconditionFailed,
            Precondition::Exists => self.check_open(bucket).await.err().unwrap_or(StoreError::NoSuchKey),
            Precondition::Etag(_) | Precondition::Version(_) => match self.head(bucket, key).await {
                Ok(None) => StoreError::NoSuchKey,
                Err(StoreError::NoSuchBucket) => StoreError::NoSuchBucket,
                _ => StoreError::PreconditionFailed,
            },
        }
    }

    /// Returns an object's metadata.
    pub async fn head(&self, bucket: BucketId, key: &str) -> Result<Option<StoredObject>, StoreError> {
        check_key(key)?;
        match self.rows.get(&Collection::objects(bucket), key).await? {
            Some(item) => object_of(&item).map(Some),
            None => self.check_open(bucket).await.map(|()| None),
        }
    }

    /// Returns the bytes `range` of an object, or fewer if it ends earlier. The first piece is read before this
    /// returns. The bytes stay readable for [`grace_period`](crate::Settings::grace_period) after the object is
    /// replaced or deleted.
    pub async fn read(
        &self,
        object: &StoredObject,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, StoreError>>, StoreError> {
        self.transfers.download(object, range).await
    }

    /// Returns whether the store has every segment of an object in its full length. Reads one byte of each.
    pub async fn has_bytes(&self, object: &StoredObject) -> Result<bool, StoreError> {
        for blob in &object.content.blobs {
            for segment in 0..blob.size.div_ceil(blob.segment_bytes()) {
                let end = sealed_size(blob.segment_bytes().min(blob.size - segment * blob.segment_bytes()));
                match self.location.objects.get(&blob.segment_key(object.bucket, segment), end - 1..end, None).await {
                    Ok(last) if !last.is_empty() => {}
                    Ok(_) | Err(ObjectError::NotFound(_)) => return Ok(false),
                    Err(error) => return Err(store_failed(error)),
                }
            }
        }
        Ok(true)
    }

    /// Deletes an object. Without a precondition, it also succeeds if there is none.
    pub async fn delete(
        &self,
        bucket: BucketId,
        key: &str,
        precondition: Precondition,
        lineage: Lineage,
    ) -> Result<(), StoreError> {
        check_key(key)?;
        self.admit(bucket, key, None).await?;
        // Only a deletion that finds no object needs to check the bucket.
        let condition = precondition.condition().or_else(|| Precondition::Exists.condition());
        match self.rows.write(&Collection::objects(bucket), key, None, condition, lineage).await? {
            true => Ok(()),
            false if precondition == Precondition::None => self.check_open(bucket).await,
            false => Err(self.explain_failed(bucket, key, &precondition).await),
        }
    }

    /// Replaces an object's tags. Fails like [`Precondition::Version`] if the object has been replaced or deleted.
    pub async fn set_tags(&self, object: &StoredObject, tags: Tags) -> Result<(), StoreError> {
        let mut object = object.clone();
        object.attributes.tags = tags;
        self.put_object(&object, &Precondition::Version(object.summary.version), Lineage::NONE).await
    }

    /// Returns a page of a bucket's objects.
    pub async fn list(&self, bucket: BucketId, options: ListOptions<'_>) -> Result<Listing<Summary>, StoreError> {
        let from = format!("{}\0", options.after);
        let rows = Collection::objects(bucket);
        self.unless_closed(bucket, listing::list(&self.rows, &rows, options, from, |it: &Summary| &it.key).await?).await
    }

    /// Returns `listing`, unless it is empty because the bucket has been deleted.
    pub(crate) async fn unless_closed<T>(
        &self,
        bucket: BucketId,
        listing: Listing<T>,
    ) -> Result<Listing<T>, StoreError> {
        if listing.entries.is_empty() && listing.common_prefixes.is_empty() {
            self.check_open(bucket).await?;
        }
        Ok(listing)
    }

    /// Makes all later operations on an empty bucket fail with [`StoreError::NoSuchBucket`], and aborts its uploads.
    /// Call it before the bucket is removed from the catalog. It can be repeated.
    pub async fn close_bucket(&self, bucket: BucketId) -> Result<(), StoreError> {
        let (deletions, range) = (Collection::named(DELETIONS), id_text(bucket));
        let state = |version: &str| Item::from_iter([(VERSION.to_owned(), Value::String(version.to_owned()))]);
        for _ in 0..3 {
            let attempt = id_text(self.environment.random.next_u128());
            if self.rows.put(&deletions, &range, state(&attempt), Some(equals(VERSION, CLOSED).not())).await? {
                let first = Query { from: "", prefix: "", limit: 1, is_brief: true };
                if !self.rows.page(&Collection::objects(bucket), first).await?.0.is_empty() {
                    return Err(StoreError::BucketNotEmpty);
                }
                // A commit that the query has missed removes the attempt.
                if !self.rows.put(&deletions, &range, state(CLOSED), Some(equals(VERSION, &attempt))).await? {
                    continue;
                }
            }
            return self.rows.delete_all(&Collection::uploads(bucket), "").await;
        }
        Err(StoreError::Unavailable("other requests are changing the bucket: try again".to_owned()))
    }

    /// Fails if the bucket has been deleted. Call it before reporting that something is absent, because the caller's
    /// catalog may be behind, and a later bucket of the same name may have it.
    pub(crate) async fn check_open(&self, bucket: BucketId) -> Result<(), StoreError> {
        if self.is_closed(bucket).await? { Err(StoreError::NoSuchBucket) } else { Ok(()) }
    }

    /// Returns whether [`close_bucket`](Self::close_bucket) has succeeded.
    pub async fn is_closed(&self, bucket: BucketId) -> Result<bool, StoreError> {
        let deletion = self.rows.get(&Collection::named(DELETIONS), &id_text(bucket)).await?;
        Ok(deletion.is_some_and(|deletion| text(&deletion, VERSION) == Some(CLOSED)))
    }
}
