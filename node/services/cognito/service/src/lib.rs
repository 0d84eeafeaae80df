//! Cognito user pools. `docs/services/user-pools.md` describes their behaviour, and `docs/design/user-pools.md` their
//! design.
//!
//! - `api` validates requests and builds responses, and `handler` authorizes them and changes the catalog.
//! - `operations` has the operations on users, which use `store`, `sessions`, `codes` and `triggers`.
//! - `srp`, `keys` and `secrets` have the cryptography. Its slow parts run on `threads`.
//! - `public` serves the public listener and OAuth, and `issuers` gives the pools' keys to verifiers.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api;
mod codes;
mod deletion;
pub mod handler;
mod issuers;
mod keys;
mod operations;
pub mod public;
mod secrets;
mod sessions;
mod srp;
mod status;
mod store;
#[cfg(test)]
mod tests;
mod threads;
mod tokens;
mod triggers;

pub use srp::PRIME as SRP_PRIME;

use api::{Answer, generated::errors};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use serde_json::{Map, Value};
use stator_aws::ErrorResponse;
use stator_cluster::{Deadline, system_tables::SystemItems};
use stator_cognito_model::state::{UserPool, UserPools};
use stator_environment::{Environment, FairPool, Holder, Share};
use stator_jobs::Jobs;
use stator_lambda_service::Functions;
use stator_mail::Mailer;
use std::{sync::Arc, time::Duration};

/// The timeout of one access to the catalog or a table. It is long enough for the election of a leader.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit on requests that wait for the mail server or a trigger. It is below the limit on unsigned requests, so
/// that a pool's slow calls leave room for its other requests.
const OUTSIDE_CALLS_MAX: usize = 64;

stator_environment::metrics! {
    struct Metrics in "stator_user_pools" {
        sign_ups: Counter => "Users that were created",
        sign_ins: Counter => "Sessions that were started",
        wrong_passwords: Counter => "Sign-ins of existing users with a wrong password",
        refreshes: Counter => "Refresh tokens that were exchanged for new tokens",
        throttles: Counter => "Requests that were refused because too many of their user pool were in progress",
        trigger_failures: Counter => "Lambda triggers that could not be invoked or did not respond in time",
    }
}

/// What [`Cognito`] is built from.
pub struct Dependencies {
    pub environment: Environment,
    pub items: SystemItems,
    /// If `None`, every trigger fails.
    pub functions: Option<Arc<Functions>>,
    pub mailer: Arc<Mailer>,
    /// The URL that precedes `/POOL` in the `iss` of tokens. If `None`, it is AWS's.
    pub issuer_url: Option<String>,
    pub addresses: public::AddressLimits,
}

/// One node's backend for all user pools.
pub struct Cognito {
    environment: Environment,
    items: SystemItems,
    functions: Option<Arc<Functions>>,
    mailer: Arc<Mailer>,
    issuer_url: Option<String>,
    addresses: public::AddressLimits,
    unsigned_requests: FairPool,
    outside_calls: FairPool,
    trigger_failures: status::TriggerFailures,
    threads: threads::Threads,
    metrics: Metrics,
}

impl Cognito {
    /// Creates the backend, and registers its metrics.
    pub fn new(dependencies: Dependencies, registry: &mut Registry) -> Cognito {
        let Dependencies { environment, items, functions, mailer, issuer_url, addresses } = dependencies;
        let metrics = Metrics::new(registry);
        let threads = threads::Threads::new(environment.clone(), metrics.throttles.clone());
        Cognito {
            environment,
            items,
            functions,
            mailer,
            issuer_url,
            addresses,
            unsigned_requests: FairPool::new(public::REQUESTS_MAX),
            outside_calls: FairPool::new(OUTSIDE_CALLS_MAX),
            trigger_failures: Default::default(),
            threads,
            metrics,
        }
    }

    /// Returns the `iss` of a pool's tokens.
    pub fn issuer(&self, pool: &UserPool) -> String {
        let own = self.issuer_url.as_ref().map(|url| format!("{}/{}", url.trim_end_matches('/'), pool.id));
        own.unwrap_or_else(|| pool.aws_issuer())
    }

    /// Looks something up in this node's catalog, and after a miss in the leader's.
    ///
    /// # Errors
    /// Status 500 if no leader responds, so that `None` never comes from a stale copy.
    pub async fn find<T>(&self, look_up: impl Fn(&UserPools) -> Option<T>) -> Answer<Option<T>> {
        if let Some(found) = look_up(self.items.tables.catalog().section()) {
            return Ok(Some(found));
        }
        let catalog = self.items.tables.fresh(self.deadline()).await;
        Ok(look_up(catalog.ok_or_else(|| unavailable("the catalog has no leader"))?.section()))
    }

    /// Returns a JWT with these claims, signed with the pool's key for access tokens.
    ///
    /// # Errors
    /// `TooManyRequestsException` if too many requests of the pool wait for a thread.
    pub async fn sign_access_token(&self, pool: &Arc<UserPool>, claims: Map<String, Value>) -> Answer<String> {
        let keys = keys::wait(self, pool).await?.keys.clone();
        self.threads.run(&pool.id, move || keys::sign(&keys.access_token, claims)).await?
    }

    /// Counts a wait for the mail server or a trigger until the result is dropped.
    fn admit_outside_call(&self, pool: &UserPool) -> Answer<Share> {
        self.outside_calls.try_take(Holder::of(&pool.id), 1).ok_or_else(|| {
            self.metrics.throttles.inc();
            errors::TOO_MANY_REQUESTS.response("Too many requests of this user pool wait for mail or a trigger.")
        })
    }

    fn now_ms(&self) -> u64 {
        self.environment.clock.wall_ms()
    }

    fn deadline(&self) -> Deadline {
        Deadline(self.environment.clock.elapsed() + ACCESS_TIMEOUT)
    }

    fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.environment.random.fill(&mut bytes);
        bytes
    }
}

/// Starts the controllers that delete the users of deleted pools, and give keys to cloned and restored ones.
pub fn start_jobs(jobs: &Jobs) {
    jobs.run_controller(deletion::PoolDeletion(jobs.node.clone()));
    jobs.run_controller(keys::KeyGeneration(jobs.node.clone()));
}

/// Logs a failure of the cluster, and returns an error after which clients keep their tokens. The reason is left out of
/// it, because the client may be anybody.
fn unavailable(reason: impl std::fmt::Display) -> ErrorResponse {
    tracing::warn!(%reason, "a request to a user pool failed; check the cluster with `stator status`");
    let error = errors::INTERNAL_ERROR.response("The user pool is unavailable: try again.");
    ErrorResponse { status: 500, ..error }
}
