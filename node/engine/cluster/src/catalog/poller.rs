//! Fetches the catalog from other nodes: as changes if possible, and otherwise as a snapshot.

use super::{
    client::CatalogClient,
    messages::{Answer, Message, decode, encode},
    updates::encode_with,
};
use crate::metrics::Metrics;
use stator_catalog::{
    Catalog,
    sync::{Changes, Download, Piece, SyncError, Version, digest},
};
use stator_environment::Service;
use stator_item::{NodeId, PartitionId};
use std::{sync::Arc, time::Duration};

/// Minimum time between two comparisons of digests, for each of which both nodes encode the whole catalog.
const DIGEST_INTERVAL: Duration = Duration::from_secs(300);
/// A long poll that outlasts a newer catalog by this time is probably waiting for a frozen or isolated node.
const OVERDUE_AFTER: Duration = Duration::from_millis(200);

pub(super) struct Poller {
    client: Arc<CatalogClient>,
    metrics: Arc<Metrics>,
    /// Selects the node to ask, modulo the number of candidates.
    pub next_node: usize,
    /// The time from which the next changes are checked against the sender's digest.
    next_digest: Duration,
    /// Whether changes led to a wrong catalog, so that only a snapshot can repair the copy.
    needs_snapshot: bool,
    /// The revision at which an overdue poll was last given up. Further polls wait, because every node may be slow.
    gave_up_at: Option<u64>,
}

impl Poller {
    pub fn new(client: Arc<CatalogClient>, metrics: Arc<Metrics>) -> Poller {
        Poller { client, metrics, next_node: 0, next_digest: Duration::ZERO, needs_snapshot: false, gave_up_at: None }
    }

    /// Polls the node selected by `next_node` for a newer catalog. Advances `next_node` if that node does not respond
    /// or lacks a revision that other nodes have. Returns `false` if no node responds.
    pub async fn poll(&mut self) -> bool {
        let catalog = self.client.copy.catalog();
        let members = catalog.partition(PartitionId::CATALOG).map(|group| group.members.clone()).unwrap_or_default();
        let mut nodes: Vec<NodeId> =
            members.iter().map(|member| member.node).chain(self.client.contacts.iter().copied()).collect();
        nodes.retain(|node| *node != self.client.node);
        for _ in 0..nodes.len() {
            let node = nodes[self.next_node % nodes.len()];
            match self.poll_node(node, &catalog).await {
                Ok(true) => return true,
                Ok(false) => {}
                Err(error) => tracing::error!(
                    %error,
                    %node,
                    "cannot use the catalog received from another node; fetching the whole catalog again"
                ),
            }
            self.next_node += 1;
        }
        false
    }

    /// Asks one node for a catalog newer than `base`, and publishes it. Returns `false` if the node does not respond.
    async fn poll_node(&mut self, node: NodeId, base: &Catalog) -> Result<bool, SyncError> {
        let request = if base.identity().is_none() || self.needs_snapshot {
            Message::Watch { newer_than: base.revision() }
        } else {
            let with_digest = self.client.environment.clock.elapsed() >= self.next_digest;
            Message::WatchChanges { since: Version::of(base), with_digest }
        };
        let overdue = async {
            self.client.copy.wait_for_report_after(base.revision()).await;
            self.client.environment.sleep(OVERDUE_AFTER + self.client.distance.get()).await;
        };
        let answer = tokio::select! {
            biased;
            answer = self.ask(node, &request) => answer,
            () = overdue, if self.gave_up_at != Some(base.revision()) => {
                self.gave_up_at = Some(base.revision());
                None
            }
        };
        let snapshot = match answer {
            Some(Answer::CatalogChanges(changes)) => {
                let applied = self.apply(&changes, base).await;
                if applied.is_err() {
                    self.needs_snapshot = true;
                    self.metrics.catalog_mismatches.inc();
                }
                return applied.map(|()| true);
            }
            Some(Answer::Catalog(None)) => {
                self.next_node += usize::from(self.client.copy.revision() < self.client.copy.newest_reported());
                return Ok(true);
            }
            Some(Answer::Catalog(Some(bytes))) => Some(Catalog::decode(&bytes)?),
            Some(Answer::CatalogPiece(first)) => self.download(node, &first).await?,
            _ => None,
        };
        let Some(catalog) = snapshot else { return Ok(false) };
        self.client.copy.publish(&catalog);
        self.needs_snapshot = false;
        self.metrics.catalog_snapshots_received.inc();
        Ok(true)
    }

    /// Applies changes to `base`, and publishes the result unless it differs from the sender's catalog.
    async fn apply(&mut self, changes: &Changes, base: &Catalog) -> Result<(), SyncError> {
        let (catalog, ring) = changes.apply(base)?;
        let (catalog, environment) = (Arc::new(catalog), &self.client.environment);
        if changes.digest.is_some() {
            let Some(own) = encode_with(environment, &catalog, digest).await else { return Ok(()) };
            if changes.digest != Some(own) {
                return Err(SyncError::Diverged);
            }
            self.next_digest = environment.clock.elapsed() + DIGEST_INTERVAL;
        }
        self.client.copy.publish_with_changes(&catalog, ring);
        self.metrics.catalog_changes_received.inc_by(changes.entries.len() as u64);
        Ok(())
    }

    /// Fetches the rest of a snapshot and decodes it. Returns `None` if the node does not send a piece.
    async fn download(&self, node: NodeId, first: &Piece) -> Result<Option<Catalog>, SyncError> {
        let mut download = Download::start(first)?;
        while let Some((digest, offset)) = download.missing() {
            match self.ask(node, &Message::CatalogPiece { digest, offset }).await {
                Some(Answer::CatalogPiece(piece)) => download.add(&piece)?,
                _ => return Ok(None),
            }
        }
        self.client.environment.blocking(move || download.finish()).await.transpose()
    }

    async fn ask(&self, node: NodeId, request: &Message) -> Option<Answer> {
        decode(&self.client.network.call(node, Service::Catalog, encode(request), REQUEST_TIMEOUT).await.ok()?)
    }
}

#[cfg(test)]
mod tests;

/// Timeout of one catalog request. The receiver of a long poll waits half as long for a newer catalog.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
