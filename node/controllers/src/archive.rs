//! Leads chains, backups and restores to their ends, and deletes what nothing needs: `docs/backups.md`.

mod backups;
mod chains;
mod lease;
mod metrics;
mod restores;
mod retention;
mod skews;

use crate::{Settings, job};
use metrics::Metrics;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_backups::{Archive, ArchiveError};
use stator_catalog::archive::RetentionClock;
use stator_cluster::Node;
use stator_environment::Age;
use std::{fmt::Debug, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// What the jobs of the archive share.
struct Shared {
    node: Arc<Node>,
    archive: Arc<Archive>,
    /// Stands in for the retention clock until the catalog has one.
    age: Age,
    /// The catalog's retention clock, and when this node first saw it in that state, on the elapsed clock.
    retention_seen: Mutex<(RetentionClock, Duration)>,
    /// A permit for each file that some backup reads: that bounds the memory of all together.
    reading: Semaphore,
    metrics: Metrics,
}

impl Shared {
    fn note(&self, what: &dyn Debug, error: &ArchiveError) {
        tracing::debug!(?what, %error, "it is not there yet");
        self.archive.note(error);
    }
}

pub(crate) fn start(node: &Arc<Node>, settings: &Settings, archive: &Arc<Archive>, registry: &mut Registry) {
    let (age, metrics) = (Age::new(node.environment().clock.clone()), Metrics::new(node, registry));
    let shared = Arc::new(Shared {
        node: node.clone(),
        archive: archive.clone(),
        age,
        retention_seen: Mutex::default(),
        reading: Semaphore::new(backups::READS_AT_ONCE),
        metrics,
    });
    node.run("archive lease", lease::run(shared.clone()));
    node.run("skew detection", skews::detect(shared.clone()));
    job::start(node, settings.look_every, skews::Skews(shared.clone()));
    job::start(node, settings.look_every, retention::Retention(shared.clone()));
    job::start(node, settings.look_every, chains::Chains(shared.clone()));
    job::start(node, settings.look_every, backups::Backups(shared.clone()));
    job::start(node, settings.look_every, backups::Schedules(shared.clone()));
    job::start(node, settings.look_every, restores::Restores(shared));
}
