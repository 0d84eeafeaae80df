//! Keeps a node from using an outdated function, filter or state machine after its change was acknowledged.
//!
//! A node trusts its copy of the catalog only for [`LEASE`] after it asked the catalog leader for the latest revision.
//! A change of such a resource is acknowledged only after all earlier leases have expired.

use crate::{ChangeError, Deadline, Tables};
use stator_catalog::{Catalog, Change, Outcome};
use stator_environment::Environment;
use std::{sync::Arc, time::Duration};
use tokio::sync::Mutex;

/// How long a node may use its copy of the catalog without checking with the catalog leader. Must not grow between
/// releases, because nodes of the older release wait only this long before they acknowledge a change.
const LEASE: Duration = Duration::from_millis(100);
/// Extra time to wait for other nodes' catalog leases to expire after a change, because the nodes' clocks run
/// at slightly different rates.
const DRIFT_MARGIN: Duration = Duration::from_millis(5);

/// This node's lease on its copy of the catalog.
pub struct CatalogLease {
    tables: Arc<dyn Tables>,
    environment: Environment,
    /// The lease's expiry on the monotonic clock. Locked during a renewal, so that concurrent invocations share one
    /// request to the catalog leader.
    expires: Mutex<Duration>,
}

impl CatalogLease {
    pub fn new(tables: Arc<dyn Tables>, environment: Environment) -> CatalogLease {
        CatalogLease { tables, environment, expires: Mutex::new(Duration::ZERO) }
    }

    /// Returns a catalog that includes all changes acknowledged before this call, or `None` if the catalog's leader
    /// does not answer.
    pub async fn catalog(&self, deadline: Deadline) -> Option<Arc<Catalog>> {
        let called = self.environment.clock.elapsed();
        let renewal = async {
            let mut expires = self.expires.lock().await;
            if called >= *expires {
                let requested_at = self.environment.clock.elapsed();
                self.tables.fresh(deadline).await?;
                *expires = requested_at + LEASE;
            }
            Some(self.tables.catalog())
        };
        self.environment.timeout(deadline.0.saturating_sub(called), renewal).await.flatten()
    }

    /// Applies a change to the catalog, and waits until no node can use a leased catalog without it.
    pub async fn change(&self, change: Change, deadline: Deadline) -> Result<Outcome, ChangeError> {
        let outcome = self.tables.change(change, deadline).await?;
        self.wait_for_expiry().await;
        Ok(outcome)
    }

    /// Waits until the leases that began before this call have expired on all nodes.
    pub async fn wait_for_expiry(&self) {
        // A single-node cluster need not wait for leases to expire, because its only copy of the catalog already has
        // the change.
        let has_other_nodes = self.tables.catalog().joined_nodes().count() > 1;
        if has_other_nodes {
            self.environment.sleep(LEASE + DRIFT_MARGIN).await;
        }
    }
}
