//! Orders the certificates that are due, one at a time, on the catalog's leader.
//!
//! The schedule and the unfinished order are in the catalog, so a new leader keeps the backoff and finishes the same
//! order. Each write is conditional on the certificate's revision, so a former leader overwrites nothing.

use crate::{
    metrics,
    order::{Attempt, Failure},
    state::{Certificate, Certificates},
};
use prometheus_client::registry::Registry;
use stator_cluster::{ChangeError, Node};
use stator_oidc::LoadTls;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// The interval at which a node checks whether it has become the leader, while a certificate is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for a planned attempt, because the wall clock can jump.
const WAIT_MAX: Duration = Duration::from_secs(60);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(180);
/// The pause after an attempt whose backoff could not be stored.
const CATALOG_FAILURE_DELAY: Duration = Duration::from_secs(30);

/// The certificate authority from which certificates are ordered.
#[derive(Clone)]
pub struct AcmeSettings {
    /// The `https` URL of the directory. It must be a valid URI.
    pub directory: String,
    /// An email address for the account.
    pub contact: Option<String>,
    /// Called for each attempt, so that a changed CA file needs no restart.
    pub load_tls: LoadTls,
}

/// Starts the controller. It uses the real network, so the simulation must not call this. Without `settings` every
/// attempt fails, which tells the operator that renewals have stopped.
pub fn start_jobs(node: &Arc<Node>, settings: Option<AcmeSettings>, registry: &mut Registry) {
    metrics::register(node, registry);
    node.run("certificates", run(node.clone(), settings));
}

async fn run(node: Arc<Node>, settings: Option<AcmeSettings>) {
    let (environment, mut changes) = (node.environment(), node.catalog_changes());
    loop {
        let changed = match next_attempt(&node) {
            None => Some(changes.changed().await),
            Some((wait, certificate)) if wait.is_zero() && node.leads_catalog() => {
                let pause = match attempt(&node, settings.as_ref(), &certificate).await {
                    Ok(()) => continue,
                    Err(ChangeError::Refused(refusal)) if refusal.get::<Certificates>().is_some() => POLL_INTERVAL,
                    Err(error) => {
                        tracing::warn!(arn = %certificate.arn, %error, "cannot store the order of a certificate");
                        CATALOG_FAILURE_DELAY
                    }
                };
                environment.sleep(pause).await;
                None
            }
            Some((wait, _)) => environment.timeout(wait.clamp(POLL_INTERVAL, WAIT_MAX), changes.changed()).await,
        };
        if let Some(Err(_)) = changed {
            return;
        }
    }
}

/// Returns the time until the earliest planned attempt, and its certificate.
fn next_attempt(node: &Node) -> Option<(Duration, Arc<Certificate>)> {
    let (catalog, now_ms) = (node.catalog(), node.environment().clock.wall_ms());
    let planned = catalog.section::<Certificates>().iter().filter_map(|one| Some((one.next_attempt_ms(now_ms)?, one)));
    let (due_ms, certificate) = planned.min_by_key(|(due_ms, _)| *due_ms)?;
    Some((Duration::from_millis(due_ms.saturating_sub(now_ms)), certificate.clone()))
}

/// Makes one attempt, and stores the new certificate or the reason for the failure.
async fn attempt(node: &Node, settings: Option<&AcmeSettings>, due: &Certificate) -> Result<(), ChangeError> {
    let (environment, arn, domain) = (node.environment(), due.arn.as_str(), due.domain_name());
    let mut attempt = Attempt { node, certificate: due.clone(), retry_at_ms: Arc::default() };
    let result = match settings {
        Some(settings) => environment.timeout(ATTEMPT_TIMEOUT, attempt.run(settings)).await,
        None => Some(Err(Failure::Transient("the node that leads the catalog has no --acme-directory".to_owned()))),
    };
    let error = match result {
        Some(Ok(issued)) => {
            attempt.certificate.record_success(issued);
            attempt.store().await?;
            tracing::info!(arn, domain, "a certificate was issued");
            return Ok(());
        }
        Some(Err(Failure::Catalog(error))) => return Err(error),
        Some(Err(Failure::Transient(error))) => error,
        Some(Err(Failure::Permanent(error))) => {
            attempt.set_order(None);
            error
        }
        None => "the certificate authority did not answer in time".to_owned(),
    };
    tracing::warn!(arn, domain, ?error, "cannot order a certificate");
    let retry_at_ms = attempt.retry_at_ms.load(Ordering::Relaxed);
    attempt.certificate.record_failure(&error, environment.clock.wall_ms(), retry_at_ms);
    attempt.store().await
}
