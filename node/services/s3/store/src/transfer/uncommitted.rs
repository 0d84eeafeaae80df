//! Deletes the segments of a failed upload at once. Otherwise one upload that does not fit would leave the store full
//! until the garbage collector's grace periods have passed. The collector deletes what this misses.

use super::Transfers;
use crate::{
    BucketId,
    blob::{Blob, sealed_size},
};
use std::sync::Arc;
use tokio::sync::{Mutex, mpsc};

/// Maximum number of blobs that wait for their deletion, at 64 bytes each.
const QUEUED_BLOBS_MAX: usize = 1_024;

/// The blobs that no row names or ever will.
pub(super) struct FailedUploads {
    sender: mpsc::Sender<(BucketId, Blob)>,
    receiver: Mutex<mpsc::Receiver<(BucketId, Blob)>>,
}

impl FailedUploads {
    pub fn new() -> FailedUploads {
        let (sender, receiver) = mpsc::channel(QUEUED_BLOBS_MAX);
        FailedUploads { sender, receiver: Mutex::new(receiver) }
    }

    /// Returns the guard of a new blob.
    pub fn unless_kept(&self, bucket: BucketId, blob: Blob) -> Uncommitted {
        Uncommitted { failed: self.sender.clone(), bucket, blob }
    }
}

/// The segments of a blob, which are deleted when this is dropped.
#[derive(Debug)]
pub(crate) struct Uncommitted {
    failed: mpsc::Sender<(BucketId, Blob)>,
    bucket: BucketId,
    blob: Blob,
}

impl Uncommitted {
    /// Call it before the segment that ends at `size` is written.
    pub fn grow_to(&mut self, size: u64) {
        self.blob.size = size;
    }

    /// Call it before a row that names the blob is written, because a write that fails may still take effect.
    pub fn keep(mut self) {
        self.blob.size = 0;
    }
}

impl Drop for Uncommitted {
    fn drop(&mut self) {
        if self.blob.size > 0 {
            _ = self.failed.try_send((self.bucket, self.blob));
        }
    }
}

impl Transfers {
    pub(crate) async fn delete_failed_uploads(self: Arc<Self>) {
        let mut failed = self.failed.receiver.lock().await;
        while let Some((bucket, blob)) = failed.recv().await {
            let mut deleted = 0;
            while deleted < blob.size
                && self.objects.delete(&blob.segment_key(bucket, deleted / blob.segment_bytes())).await.is_ok()
            {
                deleted += blob.segment_bytes();
            }
            self.metrics.deleted_bytes.inc_by(sealed_size(deleted.min(blob.size)));
        }
    }
}
