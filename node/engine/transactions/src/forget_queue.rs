//! Drops the commit records of finished transactions in batches. No client waits for this, and batching saves one
//! replicated command per transaction.

use crate::{coordinator::Coordinator, finishing::forget};
use parking_lot::Mutex;
use stator_commands::transactions::{ItemLocation, TransactionId};
use std::{mem, sync::Arc, time::Duration};

/// How long finished transactions are collected before their commit records are dropped in one batch.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// Maximum number of queued commit records. Further ones are left to transaction recovery.
const WAITING_MAX: usize = 16_384;
/// Timeout for dropping one batch of commit records.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Finished transactions whose commit records are waiting to be dropped, each with the location of the partition that
/// stores its record.
#[derive(Clone, Default)]
pub(crate) struct ForgetQueue(Arc<Mutex<Vec<(ItemLocation, TransactionId)>>>);

impl Coordinator {
    pub(crate) fn forget_soon(&self, home: ItemLocation, transaction: TransactionId) {
        let mut waiting = self.forget_queue.0.lock();
        if waiting.len() >= WAITING_MAX {
            return;
        }
        waiting.push((home, transaction));
        // The first transaction in the queue starts the task that sends the batch.
        if waiting.len() == 1 {
            let coordinator = self.clone();
            self.environment
                .tasks
                .spawn("transaction cleanup", Box::pin(async move { coordinator.forget_all().await }));
        }
    }

    async fn forget_all(self) {
        self.environment.sleep(BATCH_DELAY).await;
        let finished = mem::take(&mut *self.forget_queue.0.lock());
        forget(&*self.partition_client, &self.environment, finished, self.deadline_in(ATTEMPT_TIMEOUT)).await;
    }
}
