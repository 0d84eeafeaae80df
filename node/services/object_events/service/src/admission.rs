//! Refuses the writes of objects whose events have no room, so that the event of an acknowledged write is never lost.

use crate::{
    changes::event_type_of,
    metrics::Metrics,
    state::{EventType, NotifyingBuckets},
};
use parking_lot::Mutex;
use stator_environment::BoxFuture;
use stator_messages::{Commit, EntityId};
use stator_messaging::{Messages, MessagesError};
use stator_s3_store::{Admission, BucketId, Operation, StoreError};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The time for which a node reuses a check of a bucket's backlog, and for which a write waits for one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Backlogs {
    messages: Messages,
    metrics: Arc<Metrics>,
    checks: Mutex<BTreeMap<EntityId, Check>>,
}

#[derive(Default)]
struct Check {
    /// When the next one is due, on the monotonic clock.
    due: Duration,
    is_full: bool,
}

impl Admission for Backlogs {
    fn admit<'a>(
        &'a self,
        id: BucketId,
        key: &'a str,
        operation: Option<Operation>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let catalog = self.messages.tables.catalog();
            let found = catalog.section::<NotifyingBuckets>().0.iter().find(|(_, bucket)| bucket.own_id() == Some(id));
            let Some((name, bucket)) = found else { return Ok(()) };
            let (rules, event_type) = (&bucket.configuration, operation.map_or(EventType::Delete, event_type_of));
            let has_event = rules.sends_to_eventbridge || rules.matcher()(event_type, key).is_some();
            if !has_event || !self.is_full(name, bucket.entity).await {
                return Ok(());
            }
            self.metrics.refused_writes.inc();
            Err(StoreError::EventsWaiting)
        })
    }
}

impl Backlogs {
    pub fn new(messages: Messages, metrics: Arc<Metrics>) -> Backlogs {
        Backlogs { messages, metrics, checks: Mutex::default() }
    }

    /// One write at a time checks, and the others use the last result. That also stays if the entity is unreachable,
    /// because the change log then keeps the events.
    async fn is_full(&self, bucket: &str, entity: EntityId) -> bool {
        let now = self.messages.environment.clock.elapsed();
        let was_full = {
            let mut checks = self.checks.lock();
            let check = checks.entry(entity).or_default();
            if now < check.due {
                return check.is_full;
            }
            check.due = now + CHECK_INTERVAL;
            check.is_full
        };
        let is_full = self.check(entity).await.unwrap_or(was_full);
        match (was_full, is_full) {
            (false, true) => tracing::warn!(bucket, "refusing writes of objects, because their events have no room"),
            (true, false) => tracing::info!(bucket, "accepting writes of objects again"),
            _ => {}
        }
        let (catalog, mut checks) = (self.messages.tables.catalog(), self.checks.lock());
        checks.entry(entity).or_default().is_full = is_full;
        let exists = |entity| catalog.section::<NotifyingBuckets>().with_entity(entity).is_some();
        checks.retain(|entity, check| now < check.due || check.is_full && exists(*entity));
        is_full
    }

    /// Returns whether the entity holds half of its limit, which leaves room for the writes that are already admitted,
    /// or whether the quota would refuse a client's message.
    async fn check(&self, entity: EntityId) -> Result<bool, MessagesError> {
        let by = self.messages.deadline(CHECK_INTERVAL);
        let state = self.messages.read(entity, Vec::new(), by).await?;
        if state.is_some_and(|state| state.header.counts.bytes >= state.header.settings.bytes_max / 2) {
            return Ok(true);
        }
        // The leader applies the quota before it compares versions. No entity has this one, so nothing is stored.
        let states = vec![("probe".into(), Some(vec![0; 128].into()))];
        match self.messages.commit(entity, Commit { state_version: u64::MAX, states, ..Commit::default() }, by).await {
            Err(error @ MessagesError::Refused(_)) => Ok(error.is_full()),
            outcome => outcome.map(|_| false),
        }
    }
}
