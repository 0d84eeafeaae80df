//! Reports the buckets whose polls keep failing, for `stator status` and the alert on stalled work.

use crate::state::NotifyingBuckets;
use parking_lot::Mutex;
use stator_catalog::Catalog;
use stator_cluster::progress::{PendingWork, WorkId, WorkKind};
use stator_environment::Environment;
use stator_jobs::WorkSource;
use stator_messages::EntityId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const KIND: WorkKind = WorkKind::BucketPoll;

#[derive(Clone)]
pub(crate) struct FailingPolls {
    environment: Environment,
    /// The time of the first failure since the last success, by the id of the bucket's entity.
    since: Arc<Mutex<BTreeMap<u128, Duration>>>,
}

impl FailingPolls {
    pub fn new(environment: Environment) -> FailingPolls {
        FailingPolls { environment, since: Arc::default() }
    }

    pub fn record(&self, entity: EntityId, has_failed: bool) {
        if has_failed {
            self.since.lock().entry(entity.id).or_insert(self.environment.clock.elapsed());
        } else {
            self.since.lock().remove(&entity.id);
        }
    }
}

impl WorkSource for FailingPolls {
    fn in_catalog(&self, catalog: &Catalog, pending: &mut Vec<PendingWork>) {
        let (now, buckets) = (self.environment.clock.elapsed(), &catalog.section::<NotifyingBuckets>().0);
        self.since.lock().retain(|id, since| {
            let Some((name, _)) = buckets.iter().find(|(_, bucket)| bucket.entity.id == *id) else { return false };
            let (name, failing_for) = (format!("polling of bucket {name}"), now.saturating_sub(*since));
            pending.push(PendingWork::new(WorkId::new(KIND, *id), name).with_age(failing_for).idle_for(failing_for));
            true
        });
    }
}
