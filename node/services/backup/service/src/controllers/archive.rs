//! Drives backup chains, backups and restores to completion, and deletes files that are no longer needed
//! (`docs/operations/backups.md`).

mod backups;
mod chains;
mod compactions;
mod lease;
mod metrics;
mod restores;
mod retention;
mod skews;

use crate::{Archive, ArchiveError};
use metrics::Metrics;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_catalog::archive::RetentionClock;
use stator_cluster::Node;
use stator_environment::AgeClock;
use stator_jobs::Jobs;
use std::{fmt::Debug, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// State shared by the archive's background jobs.
struct Shared {
    node: Arc<Node>,
    archive: Arc<Archive>,
    /// The clock that decides when backups expire. It is used only until the catalog stores a cluster-wide clock for
    /// that purpose.
    age: AgeClock,
    /// The backup expiry clock as saved in the catalog, and the monotonic time at which this node first saw that saved
    /// value.
    retention_seen: Mutex<(RetentionClock, Duration)>,
    /// Limits concurrent file reads across all backups, which bounds their total memory use.
    read_permits: Semaphore,
    /// Held for one attempt, so that a chain whose compaction keeps failing does not block the others.
    compaction_permits: Semaphore,
    metrics: Metrics,
}

impl Shared {
    fn record_failure(&self, subject: &dyn Debug, error: &ArchiveError) {
        tracing::debug!(?subject, %error, "archive job failed; will retry");
        self.archive.record_failure(error);
    }
}

pub(crate) fn start(jobs: &Jobs, archive: &Arc<Archive>, registry: &mut Registry) {
    let node = &jobs.node;
    let (age, metrics) = (AgeClock::new(node.environment().clock.clone()), Metrics::new(node, registry));
    let shared = Arc::new(Shared {
        node: node.clone(),
        archive: archive.clone(),
        age,
        retention_seen: Mutex::default(),
        read_permits: Semaphore::new(backups::CONCURRENT_READS_MAX),
        compaction_permits: Semaphore::new(compactions::CONCURRENT_COMPACTIONS_MAX),
        metrics,
    });
    node.run("archive lease", lease::run(shared.clone()));
    node.run("skew detection", skews::detect(shared.clone()));
    jobs.run_controller(skews::Skews(shared.clone()));
    jobs.run_controller(retention::Retention(shared.clone()));
    jobs.run_controller(chains::Chains(shared.clone()));
    jobs.run_controller(compactions::Compactions(shared.clone()));
    jobs.run_controller(backups::Backups(shared.clone()));
    jobs.run_controller(backups::Schedules(shared.clone()));
    jobs.run_consumer(restores::Builder::new(restores::Restores(shared.clone())));
    jobs.run_controller(restores::Restores(shared));
}
