//! Cluster backups (`docs/design/cluster-backup.md`): writes snapshots of the metadata to the archive, restores a whole
//! cluster, and copies the archive to a second one.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod admin;
mod copy;
mod files;
mod metrics;
mod plan;
mod restore;
mod retention;
pub mod state;
pub mod status;
#[cfg(test)]
mod tests;
mod writer;

pub use crate::state::{
    ClusterBackup, file,
    layout::{SCHEDULES, SNAPSHOTS},
};
pub use admin::ClusterBackups;
pub use copy::verify_copy;
pub use files::verify_metadata;
pub use retention::RetainedObjects;

use metrics::Metrics;
use prometheus_client::registry::Registry;
use stator_backup_service::{Archive, ArchiveError};
use stator_catalog::AcceleratorView;
use stator_cluster::Node;
use stator_lambda_service::StoredCode;
use stator_messaging::Messages;
use std::{sync::Arc, time::Duration};

/// Timeout for reading or writing one zip file in the cluster.
const CODE_TIMEOUT: Duration = Duration::from_secs(120);
const PROBE_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Starts the tasks that write the metadata and copy the archive. They work only on the catalog's leader.
pub fn start_jobs(node: &Arc<Node>, archive: &Arc<Archive>, registry: &mut Registry) {
    let metrics = Metrics::new(registry);
    metrics::register_copy_lag(node, registry);
    node.run("metadata snapshots", writer::run(node.clone(), archive.clone(), metrics.clone()));
    node.run("archive copy", copy::run(node.clone(), archive.clone(), metrics));
    node.run("archive probe", probe_archive(node.clone(), archive.clone()));
}

/// Tests a configured archive at the start, so that the log shows an unsuitable one before the first backup.
async fn probe_archive(node: Arc<Node>, archive: Arc<Archive>) {
    if archive.is_default || !AcceleratorView(&node.catalog()).is_storage_node(node.id()) {
        return;
    }
    while let Err(error @ ArchiveError::Store(_)) = archive.probe().await {
        tracing::warn!(archive = archive.store.objects.location(), %error, "cannot use the archive; will retry");
        node.environment().sleep(PROBE_RETRY_DELAY).await;
    }
}

fn messages(node: &Arc<Node>) -> Messages {
    Messages::new(node.partition_client(), node.clone(), node.environment().clone())
}

fn stored_code(node: &Arc<Node>) -> StoredCode {
    StoredCode::new(node.partition_client(), node.clone(), node.environment().clone())
}
