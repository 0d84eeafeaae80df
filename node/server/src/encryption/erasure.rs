//! Erases deleted secrets from the node's files, where earlier states of the catalog would keep them. It runs with and
//! without encryption.

use stator_catalog::{Catalog, deleted_secrets::last_secret_deletion};
use stator_cluster::{Deadline, Node, erasure};
use stator_environment::{DiskError, Family, RaftLog};
use stator_storage::{FileLog, RocksRows};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tower::BoxError;

/// The wait after a deletion. Followers get the entries before they are purged, and later deletions share the work.
const DELAY: Duration = Duration::from_secs(5);
/// The wait before log segments are copied, for each MiB of the log. It limits the copying to 1 MiB/s on average, and a
/// busy node frees the segments meanwhile.
const DELAY_PER_LOG_MIB: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The stores that hold a node's catalog.
#[derive(Clone)]
pub struct CatalogFiles {
    pub rows: Arc<RocksRows>,
    pub log: Arc<FileLog>,
    pub log_path: PathBuf,
}

impl CatalogFiles {
    /// Erases the secrets that the node's catalog shows as deleted, and waits for `pause` before it copies the log. It
    /// waits without a limit while the disk is nearly full, or a view of the rows is open that has a secret.
    pub async fn erase_deleted_secrets(&self, node: &Node, pause: Duration) -> Result<(), BoxError> {
        let (revision, environment) = (last_secret_deletion(&node.catalog()), node.environment());
        erasure::discard_history(node, revision).await?;
        let (position, segment) = (self.rows.write_position(), self.log.next_segment());
        self.repeat(node, move |files| files.rows.erase_old_values(Family::State, &erasure::catalog_rows(), position))
            .await?;
        environment.sleep(pause).await;
        self.repeat(node, move |files| files.log.replace_segments(&files.log_path, segment)).await?;
        self.repeat(node, move |files| erasure::set_erased_revision(&*files.rows, revision).map(|()| true)).await
    }

    /// Repeats a step that blocks on the disk, until it returns `true`.
    async fn repeat(
        &self,
        node: &Node,
        step: impl Fn(&CatalogFiles) -> Result<bool, DiskError> + Clone + Send + 'static,
    ) -> Result<(), BoxError> {
        loop {
            let (files, step) = (self.clone(), step.clone());
            if node.environment().blocking(move || step(&files)).await.ok_or("the node is stopping")?? {
                return Ok(());
            }
            node.environment().sleep(POLL_INTERVAL).await;
        }
    }

    /// Erases each deleted secret, until the node stops.
    pub(super) async fn run(self, node: Arc<Node>) {
        let mut erased = erasure::erased_revision(&*self.rows).unwrap_or(0);
        let is_due = |erased: u64| move |catalog: &Catalog| last_secret_deletion(catalog) > erased;
        while node.wait_for_catalog(is_due(erased), Deadline(Duration::MAX)).await {
            node.environment().sleep(DELAY).await;
            let log_mib = u32::try_from(self.log.size() >> 20).unwrap_or(u32::MAX);
            let revision = last_secret_deletion(&node.catalog());
            match self.erase_deleted_secrets(&node, DELAY_PER_LOG_MIB * log_mib).await {
                Ok(()) => {
                    erased = revision;
                    tracing::info!(revision, "erased the deleted secrets from this node's files");
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot erase deleted secrets from this node's files; trying again");
                    node.environment().sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}
