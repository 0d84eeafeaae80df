//! Aborts the multipart uploads that get no more parts, because buckets have no lifecycle rules that would.
//!
//! This has the effect of a client's abort. So a concurrent completion fails, or commits before the parts are deleted.

use crate::{
    ObjectStore, Part, StoreError, Upload, UploadId,
    rows::{Collection, id_text, record_of},
};
use stator_environment::AgeClock;
use std::{collections::BTreeMap, time::Duration};

/// Maximum number of idle uploads that wait for their abort, at about 50 bytes each. Others wait for a later pass.
const IDLE_UPLOADS_MAX: usize = 100_000;

pub(crate) struct Expiry {
    clock: AgeClock,
    /// When each idle upload is aborted, on the monotonic clock. Until then a new part saves it, so a clock that was
    /// already wrong when the node started aborts no upload that makes progress.
    due: BTreeMap<UploadId, Duration>,
}

impl ObjectStore {
    /// Returns the wall time in milliseconds from which an upload can be aborted, if its last activity was at `at_ms`.
    pub fn abort_time_ms(&self, at_ms: u64) -> u64 {
        at_ms.saturating_add(self.settings.upload_idle_max.as_millis() as u64)
    }
}

impl Expiry {
    pub fn new(store: &ObjectStore) -> Expiry {
        Expiry { clock: AgeClock::new(store.environment.clock.clone()), due: BTreeMap::new() }
    }

    /// Aborts the uploads that every pass of a grace period has found idle.
    pub async fn abort_idle_uploads(&mut self, store: &ObjectStore) -> Result<(), StoreError> {
        let (mut waiting, mut after) = (BTreeMap::new(), None);
        loop {
            let (items, next) = store.rows.page_of_all_uploads(after).await?;
            for item in &items {
                let upload: Upload = record_of(item)?;
                if !self.is_idle(store, &upload).await? {
                    continue;
                }
                let now = store.environment.clock.elapsed();
                let due = self.due.get(&upload.id).copied().unwrap_or(now + store.settings.grace_period);
                if due <= now {
                    store.abort(&upload).await?;
                    store.metrics.expired_uploads.inc();
                    tracing::info!(key = upload.key, id = id_text(upload.id), "aborted an idle multipart upload");
                } else if waiting.len() < IDLE_UPLOADS_MAX {
                    waiting.insert(upload.id, due);
                }
            }
            if next.is_none() {
                self.due = waiting;
                return Ok(());
            }
            after = next;
        }
    }

    async fn is_idle(&self, store: &ObjectStore, upload: &Upload) -> Result<bool, StoreError> {
        let (now_ms, mut last_ms) = (self.clock.now_ms(), upload.created_ms);
        if store.abort_time_ms(last_ms) <= now_ms {
            let visit = |item: &_| record_of(item).map(|part: Part| last_ms = last_ms.max(part.modified_ms));
            store.rows.scan(&Collection::parts(upload.bucket), &id_text(upload.id), visit).await?;
        }
        Ok(store.abort_time_ms(last_ms) <= now_ms)
    }
}
