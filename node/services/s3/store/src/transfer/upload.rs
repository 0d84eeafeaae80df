//! Writes a stream of bytes as a blob.

use super::{BUFFERS_MAX, Permit, Transfers, stopping, uncommitted::Uncommitted};
use crate::{
    BucketId, Checksum, ChecksumAlgorithm, StoreError,
    blob::{Blob, Cipher, DataKey, PlainSegment, Writer},
    checksum::Hashers,
    location::store_failed,
};
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, stream::FuturesOrdered};
use parking_lot::Mutex;
use std::{
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};
use tokio::sync::oneshot;

/// Bytes that are durable in the store, but belong to no object or part yet. They are deleted unless they are committed
/// soon.
#[derive(Debug)]
pub struct Written {
    pub size: u64,
    pub md5: [u8; 16],
    /// The checksum with the requested algorithm.
    pub checksum: Option<Checksum>,
    pub(crate) bucket: BucketId,
    pub(crate) blob: Blob,
    pub(crate) data_key: DataKey,
    /// The time on the monotonic clock after which the garbage collector may treat the blob as abandoned.
    pub(crate) commit_by: Duration,
    pub(crate) segments: Uncommitted,
}

/// The state that the segments of one blob share.
struct BlobWriter {
    transfers: Arc<Transfers>,
    bucket: BucketId,
    blob: Blob,
    cipher: Cipher,
    /// When the last segment was stored.
    progressed: Mutex<Duration>,
}

impl Transfers {
    /// Writes `body`, which may have at most `size_max` bytes.
    pub(crate) async fn upload<E: From<StoreError>>(
        self: &Arc<Self>,
        (writer, bucket, data_key): (Writer, BucketId, DataKey),
        size_max: u64,
        algorithm: Option<ChecksumAlgorithm>,
        body: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<Written, E> {
        let buffers = self.buffers(bucket, size_max).await?;
        let id = self.environment.random.next_u128().to_be_bytes();
        let blob = Blob { writer, id, size: 0, frames_per_segment: buffers.frames };
        let (cipher, progressed) = (Cipher::new(&data_key, &blob), Mutex::new(self.environment.clock.elapsed()));
        let shared = Arc::new(BlobWriter { transfers: self.clone(), bucket, blob, cipher, progressed });
        let mut body = Body { chunks: pin!(body.fuse()), rest: Bytes::new(), bytes_left: size_max };
        // The hashers pass from each segment to the next.
        let (first, mut hashers) = oneshot::channel();
        drop(first.send(Hashers::new(algorithm)));
        let mut segments = self.failed.unless_kept(bucket, blob);
        let (mut storing, mut size) = (FuturesOrdered::new(), 0);
        loop {
            while let Some(Some(stored)) = storing.next().now_or_never() {
                stored?;
            }
            if storing.len() >= BUFFERS_MAX {
                storing.next().await.transpose()?;
            }
            let permit = buffers.take().await;
            let capacity = blob.segment_bytes().min(size_max - size) as usize;
            let segment = self.environment.timeout(self.pause_max, body.read(capacity)).await;
            let segment = segment.ok_or(StoreError::RequestTimeout)??;
            if segment.size() == 0 {
                break;
            }
            let (offset, (to_next, for_next)) = (size, oneshot::channel());
            size += segment.size() as u64;
            segments.grow_to(size);
            let from_previous = std::mem::replace(&mut hashers, for_next);
            storing.push_back(self.spawn(shared.clone().store(offset, segment, (from_previous, to_next), permit)));
        }
        while let Some(stored) = storing.next().await {
            stored?;
        }
        let (md5, checksum) = hashers.await.map_err(|_| stopping())?.finish();
        let commit_by = *shared.progressed.lock() + self.pause_max;
        Ok(Written { size, md5, checksum, bucket, blob: Blob { size, ..blob }, data_key, commit_by, segments })
    }
}

impl BlobWriter {
    async fn store(
        self: Arc<Self>,
        offset: u64,
        segment: PlainSegment,
        (from_previous, to_next): (oneshot::Receiver<Hashers>, oneshot::Sender<Hashers>),
        _permit: Permit,
    ) -> Result<(), StoreError> {
        let (mut hashers, shared) = (from_previous.await.map_err(|_| stopping())?, self.clone());
        let hash_and_seal = move || {
            segment.frames().for_each(|frame| hashers.update(frame));
            drop(to_next.send(hashers));
            shared.cipher.seal(offset, segment)
        };
        let transfers = &self.transfers;
        let sealed = transfers.compute(self.bucket, hash_and_seal).await?;
        let (key, bytes) = (self.blob.segment_key(self.bucket, offset / self.blob.segment_bytes()), sealed.len());
        let stored = transfers.objects.put(&key, sealed.into()).await;
        stored.map_err(|error| transfers.record_failure(store_failed(error)))?;
        transfers.metrics.written_bytes.inc_by(bytes as u64);
        let now = transfers.environment.clock.elapsed();
        let previous = std::mem::replace(&mut *self.progressed.lock(), now);
        if now > previous + transfers.pause_max { Err(StoreError::RequestTimeout) } else { Ok(()) }
    }
}

/// Cuts a stream of chunks into segments.
struct Body<'a, S> {
    chunks: Pin<&'a mut S>,
    rest: Bytes,
    bytes_left: u64,
}

impl<E: From<StoreError>, S: Stream<Item = Result<Bytes, E>>> Body<'_, S> {
    /// Returns `capacity` bytes, or fewer at the end. An empty result proves that the stream has ended without an
    /// error, which a stream that verifies a signature reports last.
    async fn read(&mut self, capacity: usize) -> Result<PlainSegment, E> {
        let mut segment = PlainSegment::with_capacity(capacity);
        loop {
            segment.extend(&self.rest.split_to(self.rest.len().min(capacity - segment.size())));
            if segment.size() == capacity && capacity > 0 {
                return Ok(segment);
            }
            let Some(chunk) = self.chunks.next().await else { return Ok(segment) };
            self.rest = chunk?;
            self.bytes_left = self.bytes_left.checked_sub(self.rest.len() as u64).ok_or(StoreError::EntityTooLarge)?;
        }
    }
}
