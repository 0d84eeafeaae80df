//! Reports running and blocked executions, for `stator status` and the alert on stalled work.

use super::{Error, Executions, records::Identity};
use parking_lot::Mutex;
use stator_catalog::Catalog;
use stator_cluster::{
    Node,
    progress::{PendingWork, WorkId, WorkKind},
};
use stator_environment::BoxFuture;
use stator_jobs::WorkSource;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The time without a failure after which failures count as over. It exceeds the longest delay of a retry.
const RECOVERY_TIME: Duration = Duration::from_secs(45);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Failures that have followed each other closely. The times are on the monotonic clock.
struct Series {
    name: String,
    first: Duration,
    last: Duration,
    logged: Option<Duration>,
}

/// The recent failures of steps, by the id of their state machine. 0 stands for notices and unread executions.
#[derive(Default)]
pub(super) struct Failures(Mutex<BTreeMap<u64, Series>>);

impl Failures {
    /// Records a failure, and logs at most one a minute for each state machine.
    pub fn record(&self, identity: Option<&Identity>, error: &Error, now: Duration) {
        let mut all = self.0.lock();
        let series = all.entry(identity.map_or(0, |identity| identity.machine_id)).or_insert_with(|| {
            let name = identity.map_or_else(
                || "timers and notices of executions".to_owned(),
                |identity| format!("steps of state machine {}", identity.machine_name),
            );
            Series { name, first: now, last: now, logged: None }
        });
        series.last = now;
        if series.logged.is_none_or(|logged| now >= logged + LOG_INTERVAL) {
            series.logged = Some(now);
            let execution = identity.map(|identity| identity.arn.as_str());
            tracing::warn!(execution, %error, "an execution cannot continue; will retry");
        }
    }
}

pub(crate) struct Monitor(pub Arc<Executions>);

impl WorkSource for Monitor {
    fn in_catalog(&self, _: &Catalog, _: &mut Vec<PendingWork>) {}

    fn on_node<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Vec<PendingWork>> {
        let (now, mut failures) = (node.environment().clock.elapsed(), self.0.failures.0.lock());
        let work = |id: u128, name: &str| PendingWork::new(WorkId::new(WorkKind::Workflow, id), name.to_owned());
        failures.retain(|_, series| now < series.last + RECOVERY_TIME);
        let mut pending = Vec::from_iter(failures.iter().map(|(id, series)| {
            work((*id).into(), &series.name).with_age(now - series.first).idle_for(series.last - series.first)
        }));
        if self.0.capacity.slots.used() > 0 {
            // Even a long task advances this number, by the renewals of its lease.
            pending.push(work(u128::MAX, "tasks of executions").at(self.0.metrics.commits.get()));
        }
        Box::pin(std::future::ready(pending))
    }
}
