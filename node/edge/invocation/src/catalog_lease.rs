//! Keeps a node from running a function as it was before an acknowledged change.
//!
//! A node uses its copy of the catalog only for [`LEASE`] after it asked the catalog's leader for the newest revision.
//! A change of a function is acknowledged only when all earlier leases have expired.

use stator_catalog::{Catalog, Change, Outcome};
use stator_cluster::{ChangeError, Deadline, Tables};
use stator_environment::Environment;
use stator_lambda::LambdaError;
use std::{sync::Arc, time::Duration};
use tokio::sync::Mutex;

/// Must not grow from one release to the next, because nodes of the earlier release wait only this long.
const LEASE: Duration = Duration::from_millis(100);
/// Added to the wait after a change, because the nodes' clocks run at slightly different rates.
const DRIFT_MARGIN: Duration = Duration::from_millis(5);

/// This node's lease on its copy of the catalog.
pub(crate) struct CatalogLease {
    tables: Arc<dyn Tables>,
    environment: Environment,
    /// On the elapsed clock. Locked during a renewal, so that concurrent invocations share one request.
    expires: Mutex<Duration>,
}

impl CatalogLease {
    pub fn new(tables: Arc<dyn Tables>, environment: Environment) -> CatalogLease {
        CatalogLease { tables, environment, expires: Mutex::new(Duration::ZERO) }
    }

    /// A catalog with all changes of functions that were acknowledged before this call.
    pub async fn catalog(&self, deadline: Deadline) -> Result<Arc<Catalog>, LambdaError> {
        let called = self.environment.clock.elapsed();
        let renewal = async {
            let mut expires = self.expires.lock().await;
            if called >= *expires {
                let asked = self.environment.clock.elapsed();
                self.tables.fresh(deadline).await?;
                *expires = asked + LEASE;
            }
            Some(self.tables.catalog())
        };
        self.environment.timeout(deadline.0.saturating_sub(called), renewal).await.flatten().ok_or_else(no_leader)
    }

    /// Makes a change, and waits until no node can start an invocation without it.
    pub async fn change(&self, change: Change, deadline: Deadline) -> Result<Outcome, ChangeError> {
        let outcome = self.tables.change(change, deadline).await?;
        // This node's own copy already has the change.
        let has_other_nodes = self.tables.catalog().joined_nodes().count() > 1;
        if has_other_nodes {
            self.environment.sleep(LEASE + DRIFT_MARGIN).await;
        }
        Ok(outcome)
    }
}

/// The error for a request that needs the catalog's leader and cannot reach it.
pub(crate) fn no_leader() -> LambdaError {
    LambdaError::Service(
        "The function was not called, because this node cannot reach the catalog's leader. Try again, or use another \
         node."
            .to_owned(),
    )
}
