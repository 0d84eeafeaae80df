//! Reads a range of an object's bytes.

use super::{BUFFERS_MAX, Buffers, Permit, Transfers};
use crate::{
    BucketId, StoreError, StoredObject,
    blob::{Blob, Cipher, DataKey, FRAME_BYTES, sealed_size},
    location::store_failed,
};
use bytes::Bytes;
use futures::{
    StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use stator_environment::ObjectError;
use std::{collections::VecDeque, ops::Range, sync::Arc};

const FRAME: u64 = FRAME_BYTES as u64;

struct Download {
    transfers: Arc<Transfers>,
    bucket: BucketId,
    data_key: DataKey,
    buffers: Buffers,
    /// The ranges of blobs that have not been requested from the store yet. None is empty.
    remaining: VecDeque<(Blob, Range<u64>)>,
    fetching: VecDeque<(BoxFuture<'static, Result<Bytes, StoreError>>, Permit)>,
    /// Stands for the piece that the caller is sending, until it asks for the next one.
    sending: Option<Permit>,
}

impl Transfers {
    pub(crate) async fn download(
        self: &Arc<Self>,
        object: &StoredObject,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, StoreError>>, StoreError> {
        let (mut remaining, mut start) = (VecDeque::new(), 0);
        for blob in &object.content.blobs {
            let within = range.start.saturating_sub(start)..range.end.saturating_sub(start).min(blob.size);
            remaining.extend((!within.is_empty()).then_some((*blob, within)));
            start += blob.size;
        }
        if remaining.is_empty() {
            return Ok(stream::empty().boxed());
        }
        // Whole frames are read, so a range grows by up to one at each end.
        let size = (range.end - range.start).saturating_add(2 * FRAME).min(object.summary.size);
        let mut download = Download {
            transfers: self.clone(),
            bucket: object.bucket,
            data_key: object.content.data_key.clone(),
            buffers: self.buffers(object.bucket, size).await?,
            remaining,
            fetching: VecDeque::new(),
            sending: None,
        };
        let first = download.next().await?;
        let rest = stream::try_unfold(download, |mut download| async move {
            Ok(download.next().await?.map(|piece| (piece, download)))
        });
        Ok(stream::iter(first.map(Ok)).chain(rest).boxed())
    }

    /// Reads `range` of a blob, which lies within one segment.
    async fn fetch(
        self: Arc<Self>,
        (bucket, blob, cipher): (BucketId, Blob, Cipher),
        range: Range<u64>,
    ) -> Result<Bytes, StoreError> {
        let frames = range.start / FRAME * FRAME..range.end.next_multiple_of(FRAME).min(blob.size);
        let segment = range.start / blob.segment_bytes();
        let (key, base) = (blob.segment_key(bucket, segment), segment * blob.segment_bytes());
        let damaged = |state: &str| {
            let location = self.objects.location();
            self.record_failure(StoreError::Damaged(format!(
                "the object's bytes are {state} in {location} ({key}): check --object-store, or upload the object again"
            )))
        };
        let stored = sealed_size(frames.start - base)..sealed_size(frames.end - base);
        let sealed = self.objects.get(&key, stored, None).await.map_err(|error| match error {
            ObjectError::NotFound(_) => damaged("missing"),
            error => self.record_failure(store_failed(error)),
        })?;
        self.metrics.read_bytes.inc_by(sealed.len() as u64);
        let requested = (range.start - frames.start) as usize..(range.end - frames.start) as usize;
        let opened = self.compute(bucket, move || cipher.open(frames, sealed.into())).await?;
        Ok(Bytes::from(opened.ok_or_else(|| damaged("damaged"))?).slice(requested))
    }
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        self.sending = None;
        // If nothing is being fetched, the transfer's own buffer is free.
        while self.fetching.len() < BUFFERS_MAX
            && let Some((blob, range)) = self.remaining.front_mut()
            && let Some(permit) = self.buffers.try_take()
        {
            let buffer_end = (range.start / FRAME + u64::from(self.buffers.frames)) * FRAME;
            let segment_end = (range.start + 1).next_multiple_of(blob.segment_bytes());
            let piece = range.start..range.end.min(buffer_end).min(segment_end);
            range.start = piece.end;
            let source = (self.bucket, *blob, Cipher::new(&self.data_key, blob));
            self.fetching.push_back((self.transfers.spawn(self.transfers.clone().fetch(source, piece)), permit));
            self.remaining.pop_front_if(|(_, range)| range.start == range.end);
        }
        let Some((piece, permit)) = self.fetching.pop_front() else { return Ok(None) };
        self.sending = Some(permit);
        piece.await.map(Some)
    }
}
