//! Multipart uploads. Each part is a blob, and completing an upload copies no bytes.
//!
//! An upload ends when its row is deleted. The garbage collector deletes the rows of its parts.

use crate::{
    Attributes, BucketId, Checksum, ChecksumAlgorithm, CompletedPart, Completion, ListOptions, Listing, ObjectStore,
    PART_BYTES_MIN, PARTS_MAX, Part, StoreError, StoredObject, Summary, Upload, UploadChecksum, UploadId, Written,
    blob::Content,
    checksum::Hashers,
    listing,
    objects::check_key,
    rows::{Collection, Query, id_text, item_of, record_of},
};
use bytes::Bytes;
use futures::Stream;
use std::collections::BTreeMap;

fn upload_range(key: &str, id: UploadId) -> String {
    format!("{key}\0{}", id_text(id))
}

fn part_range(id: UploadId, number: u32) -> String {
    format!("{}/{number:05}", id_text(id))
}

fn invalid(reason: &str) -> StoreError {
    StoreError::InvalidArgument(reason.to_owned())
}

impl ObjectStore {
    /// Starts a multipart upload. `initiator` is the caller's ARN.
    pub async fn create_upload(
        &self,
        bucket: BucketId,
        key: &str,
        attributes: Attributes,
        checksum: Option<UploadChecksum>,
        initiator: String,
    ) -> Result<Upload, StoreError> {
        check_key(key)?;
        if key.contains('\0') {
            return Err(invalid("the key of a multipart upload cannot contain the character NUL"));
        }
        if checksum.is_some_and(|checksum| checksum.is_full_object && checksum.algorithm.crc().is_none()) {
            return Err(invalid("the checksum type FULL_OBJECT needs a CRC algorithm"));
        }
        self.location.writer().await?;
        self.check_open(bucket).await?;
        let created_ms = self.environment.clock.wall_ms();
        let id = u128::from(created_ms) << 80 | self.environment.random.next_u128() >> 48;
        let (key, data_key) = (key.to_owned(), self.new_data_key());
        let upload = Upload { bucket, key, id, created_ms, initiator, attributes, checksum, data_key };
        self.rows.put(&Collection::uploads(bucket), &upload_range(&upload.key, id), item_of(&upload), None).await?;
        Ok(upload)
    }

    /// Returns the upload with this bucket, key and id, or fails with [`StoreError::NoSuchUpload`].
    pub async fn upload(&self, bucket: BucketId, key: &str, id: UploadId) -> Result<Upload, StoreError> {
        check_key(key)?;
        match self.rows.get(&Collection::uploads(bucket), &upload_range(key, id)).await? {
            Some(item) => record_of(&item),
            None => self.check_open(bucket).await.and(Err(StoreError::NoSuchUpload)),
        }
    }

    /// Like [`write`](Self::write), for [`commit_part`](Self::commit_part). If the upload has a checksum algorithm,
    /// `algorithm` must be that one or `None`.
    pub async fn write_part<E: From<StoreError>>(
        &self,
        upload: &Upload,
        size: u64,
        algorithm: Option<ChecksumAlgorithm>,
        body: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<Written, E> {
        let of_upload = upload.checksum.map(|checksum| checksum.algorithm);
        if of_upload.zip(algorithm).is_some_and(|(of_upload, of_part)| of_upload != of_part) {
            return Err(invalid("a part must use the checksum algorithm of its multipart upload").into());
        }
        self.write_blob((upload.bucket, upload.data_key.clone()), size, of_upload.or(algorithm), body).await
    }

    /// Creates or replaces a part.
    pub async fn commit_part(&self, upload: &Upload, number: u16, written: Written) -> Result<Part, StoreError> {
        if !(1..=PARTS_MAX).contains(&number) {
            return Err(invalid("a part number must be between 1 and 10,000"));
        }
        if written.data_key != upload.data_key {
            return Err(invalid("the bytes were not written for this multipart upload"));
        }
        self.check_committable(&written).await?;
        let Written { size, md5, checksum, blob, segments, .. } = written;
        segments.keep();
        let part = Part { number, size, md5, modified_ms: self.environment.clock.wall_ms(), checksum, blob };
        let range = part_range(upload.id, number.into());
        self.rows.put(&Collection::parts(upload.bucket), &range, item_of(&part), None).await?;
        // The upload may have ended while the bytes arrived.
        self.upload(upload.bucket, &upload.key, upload.id).await.map(|_| part)
    }

    /// Returns up to `limit` parts with numbers above `after`, and whether more follow.
    pub async fn list_parts(&self, upload: &Upload, after: u16, limit: usize) -> Result<(Vec<Part>, bool), StoreError> {
        let (from, prefix) = (part_range(upload.id, u32::from(after) + 1), id_text(upload.id));
        let query = Query { from: &from, prefix: &prefix, limit: limit.saturating_add(1), is_brief: true };
        let (items, next) = self.rows.page(&Collection::parts(upload.bucket), query).await?;
        let parts = items.iter().take(limit).map(record_of).collect::<Result<_, _>>()?;
        Ok((parts, items.len() > limit || next.is_some()))
    }

    /// Returns a page of a bucket's uploads, ordered by key and id. With `after_id`, it includes the uploads of the key
    /// `options.after` that have higher ids.
    pub async fn list_uploads(
        &self,
        bucket: BucketId,
        options: ListOptions<'_>,
        after_id: Option<UploadId>,
    ) -> Result<Listing<Upload>, StoreError> {
        let from = format!("{}\0", upload_range(options.after, after_id.unwrap_or(UploadId::MAX)));
        let rows = Collection::uploads(bucket);
        self.unless_closed(bucket, listing::list(&self.rows, &rows, options, from, |it: &Upload| &it.key).await?).await
    }

    /// Creates the object from the named parts, and ends the upload. Repeating it succeeds while that object exists.
    pub async fn complete(
        &self,
        bucket: BucketId,
        key: &str,
        id: UploadId,
        completion: Completion,
    ) -> Result<StoredObject, StoreError> {
        let etag = multipart_etag(&completion.parts);
        let completed = || async {
            match self.head(bucket, key).await?.filter(|object| object.summary.version == id) {
                Some(object) if object.summary.etag != etag => Err(StoreError::NoSuchUpload),
                // The request that wrote the row may not have checked the bucket yet.
                Some(object) => self.keep_bucket_open(&object).await.map(|()| Some(object)),
                None => Ok(None),
            }
        };
        let object = match completed().await? {
            Some(object) => object,
            None => match self.assemble(bucket, key, id, completion).await {
                Ok(object) => object,
                // A concurrent repetition of the request may have been faster.
                Err(error) => completed().await?.ok_or(error)?,
            },
        };
        self.rows.delete(&Collection::uploads(bucket), &upload_range(key, id), None).await.map(|_| object)
    }

    async fn assemble(
        &self,
        bucket: BucketId,
        key: &str,
        id: UploadId,
        completion: Completion,
    ) -> Result<StoredObject, StoreError> {
        // The garbage collector waits only so long for a part that is replaced or aborted after it has been read here.
        let commit_by = self.environment.clock.elapsed() + self.settings.grace_period / 2;
        let upload = self.upload(bucket, key, id).await?;
        self.admit(bucket, key, Some(completion.origin.operation)).await?;
        let mut stored = BTreeMap::new();
        let keep = |item: &_| record_of(item).map(|part: Part| drop(stored.insert(part.number, part)));
        self.rows.scan(&Collection::parts(bucket), &id_text(id), keep).await?;
        let parts = select_parts(stored, &completion.parts)?;
        let size = parts.iter().map(|part| part.size).sum();
        if completion.size.is_some_and(|expected| expected != size) {
            return Err(invalid("the parts do not have the total size that the request states"));
        }
        let etag = multipart_etag(&completion.parts);
        let content = Content { data_key: upload.data_key, blobs: parts.iter().map(|part| part.blob).collect() };
        // Combining 10,000 CRCs takes too long for a thread that serves requests.
        let checksum = move || object_checksum(upload.checksum, &parts, completion.checksum.as_ref());
        let checksum = self.transfers.compute(bucket, checksum).await??;
        self.location.writer().await?;
        if self.environment.clock.elapsed() > commit_by {
            return Err(StoreError::RequestTimeout);
        }
        let modified_ms = self.environment.clock.wall_ms();
        let summary = Summary { key: upload.key, size, etag, modified_ms, checksum, version: id };
        let object =
            StoredObject { bucket, summary, attributes: upload.attributes, origin: completion.origin, content };
        self.put_object(&object, &completion.precondition, completion.lineage).await.map(|()| object)
    }

    /// Ends an upload without creating an object.
    pub async fn abort(&self, upload: &Upload) -> Result<(), StoreError> {
        let range = upload_range(&upload.key, upload.id);
        self.rows.delete(&Collection::uploads(upload.bucket), &range, None).await.map(drop)
    }
}

/// Returns the ETag of the object that consists of `parts`: the MD5 digest of their digests, and their number.
fn multipart_etag(parts: &[CompletedPart]) -> String {
    let mut hashers = Hashers::new(None);
    parts.iter().for_each(|part| hashers.update(&hex::decode(&part.etag).unwrap_or_default()));
    format!("{}-{}", hex::encode(hashers.finish().0), parts.len())
}

fn select_parts(mut stored: BTreeMap<u16, Part>, named: &[CompletedPart]) -> Result<Vec<Part>, StoreError> {
    if !named.is_sorted_by(|earlier, later| earlier.number < later.number) {
        return Err(StoreError::InvalidPartOrder);
    }
    let select = |named: &CompletedPart| {
        let matches =
            |part: &Part| part.etag() == named.etag && (named.checksum.is_none() || named.checksum == part.checksum);
        stored.remove(&named.number).filter(matches).ok_or(StoreError::InvalidPart(named.number))
    };
    let parts = named.iter().map(select).collect::<Result<Vec<_>, _>>()?;
    let (_, before_last) = parts.split_last().ok_or_else(|| invalid("name at least one part"))?;
    match before_last.iter().find(|part| part.size < PART_BYTES_MIN) {
        Some(small) => Err(StoreError::EntityTooSmall(small.number)),
        None => Ok(parts),
    }
}

/// Returns the checksum of the whole object, and compares it with the one that the client expects.
fn object_checksum(
    requested: Option<UploadChecksum>,
    parts: &[Part],
    expected: Option<&Checksum>,
) -> Result<Option<Checksum>, StoreError> {
    let implied = expected.map(|it| UploadChecksum { algorithm: it.algorithm, is_full_object: it.parts.is_none() });
    let Some(UploadChecksum { algorithm, is_full_object }) = requested.or(implied) else { return Ok(None) };
    let each =
        parts.iter().map(|part| Some((part.checksum.as_ref().filter(|it| it.algorithm == algorithm)?, part.size)));
    let checksum = each.collect::<Option<Vec<_>>>().and_then(|each| match is_full_object {
        true => Checksum::full_object(algorithm, &each),
        false => Some(Checksum::composite(algorithm, &each)),
    });
    let checksum =
        checksum.ok_or_else(|| invalid("name the checksum algorithm when you create the multipart upload"))?;
    match expected {
        Some(expected) if expected.algorithm != algorithm || expected.digest != checksum.digest => {
            Err(StoreError::BadDigest)
        }
        _ => Ok(Some(checksum)),
    }
}
