//! The gateway, its dependencies, and the request handling that is common to all services.

use crate::{
    admission::Budget,
    authentication::Authenticator,
    authorization::{Allowed, Guarded},
    browsers::{BrowserPolicy, Verdict, forbid_rendering},
    error::CloseConnection,
    metrics::Metrics,
    objects::Transfers,
    probes::Probes,
    reply,
    reply_body::ReplyBody,
    reply_memory::{ReplyPool, SlowReaders},
    request_id::RequestIds,
    service::{LostReply, Services},
    settings::Settings,
    unauthenticated::{ClientConnection, UnauthenticatedConnections},
};
use http::{Method, Request, Response, StatusCode, header, request};
use hyper::body::Incoming;
use stator_audit::Audit;
use stator_aws::{Error, arn::Owner};
use stator_catalog::{CatalogRefusal, Change, Outcome};
use stator_cluster::{ChangeError, Deadline, Tables};
use stator_environment::{Environment, FairPool};
use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

/// Maximum number of unsigned requests that are executed at the same time.
const UNSIGNED_REQUESTS_MAX: usize = 128;
/// Memory for replies to `/metrics` on the client port that have not been read yet.
const SCRAPES_BYTES_MAX: usize = 64 << 20;

/// The dependencies of a gateway.
pub struct GatewayDeps {
    pub environment: Environment,
    pub tables: Arc<dyn Tables>,
    pub probes: Probes,
    pub settings: Settings,
    /// The audit log, or `None` if auditing is disabled.
    pub audit: Option<Arc<Audit>>,
}

/// The client-facing server of one node.
pub struct Gateway {
    pub environment: Environment,
    /// The catalog. Only a change needs an [`Allowed`].
    pub tables: Guarded<Arc<dyn Tables>>,
    pub settings: Settings,
    pub audit: Option<Arc<Audit>>,
    pub metrics: Metrics,
    pub authenticator: Authenticator,
    pub ids: RequestIds,
    pub(crate) services: Services,
    pub probes: Probes,
    browsers: BrowserPolicy,
    pub(crate) unauthenticated: Arc<UnauthenticatedConnections>,
    pub(crate) requests: Arc<Budget>,
    /// Limits unsigned requests separately, so that they cannot displace signed ones.
    pub(crate) unsigned_requests: Arc<Budget>,
    /// The memory budget for request bodies and their parsed forms.
    pub bodies: Arc<Budget>,
    /// Held by the one request that may exceed the `bodies` budget. The mutex is fair, so requests get it in order of
    /// arrival.
    pub(crate) overdraft: tokio::sync::Mutex<()>,
    pub(crate) shares: Shares,
    pub replies: Arc<ReplyPool>,
    pub slow_readers: Arc<SlowReaders>,
    pub(crate) has_warned_about_region: AtomicBool,
}

/// The pools that are divided fairly among resources or clients.
pub(crate) struct Shares {
    /// Long polls, by resource.
    pub waiters: FairPool,
    /// The memory of unread replies to `/metrics`, by client address.
    pub scrapes: FairPool,
    pub transfers: Transfers,
}

impl Gateway {
    /// Creates the node's gateway. Call [`serve`](Gateway::serve) on it once for each listener.
    pub fn new(deps: GatewayDeps, services: Services) -> Arc<Gateway> {
        let GatewayDeps { environment, tables, probes, settings, audit } = deps;
        let metrics = Metrics::new(&mut probes.registry.lock(), &services.metric_labels);
        let replies = ReplyPool::new(settings.replies_bytes_max, metrics.reply_bytes.clone());
        let (clock, sessions) = (environment.clock.clone(), services.sessions.clone());
        Arc::new(Gateway {
            authenticator: Authenticator::new(settings.authentication, tables.clone(), clock, sessions),
            browsers: BrowserPolicy::new(&settings),
            ids: RequestIds::new(&*environment.random),
            unauthenticated: UnauthenticatedConnections::new(&settings, metrics.connections.clone()),
            requests: Budget::new(settings.requests_max),
            unsigned_requests: Budget::new(UNSIGNED_REQUESTS_MAX),
            bodies: Budget::new(settings.bodies_bytes_max),
            overdraft: tokio::sync::Mutex::new(()),
            shares: Shares {
                waiters: FairPool::new(settings.waiters_max),
                scrapes: FairPool::new(SCRAPES_BYTES_MAX),
                transfers: Transfers::default(),
            },
            slow_readers: SlowReaders::new(replies.clone(), settings.body_timeout, metrics.slow_readers.clone()),
            has_warned_about_region: AtomicBool::new(false),
            replies,
            environment,
            tables: Guarded::new(tables),
            settings,
            audit,
            metrics,
            services,
            probes,
        })
    }

    /// Handles one HTTP request.
    pub(crate) async fn handle(
        &self,
        request: Request<Incoming>,
        client: &Arc<ClientConnection>,
    ) -> Result<Response<ReplyBody>, CloseConnection> {
        let (head, mut body) = request.map(Some).into_parts();
        let is_object = || self.services.serves_objects(&head);
        let has_own_cors = head.headers.contains_key(header::ORIGIN) && is_object();
        let mut response = match self.browsers.check(&head, is_object, || self.environment.clock.elapsed()) {
            Verdict::Pass => self.route(&head, &mut body, client).await?,
            Verdict::Preflight => reply::text(StatusCode::OK, "", &self.ids.next()),
            Verdict::Refuse(error) => self.refuse(&head, client.peer, error),
        };
        if response.status().is_server_error() && response.extensions().get::<LostReply>().is_some() {
            return Err(CloseConnection);
        }
        if !has_own_cors {
            self.browsers.add_headers(&head, response.headers_mut());
        }
        forbid_rendering(&head, response.headers_mut());
        if head.method == Method::HEAD {
            response = reply::without_body(response);
        }
        if let Some(pending) = &response.body().pending {
            self.slow_readers.watch(pending, &client.abort, &self.environment);
        }
        if !client.is_authenticated() {
            let unsent = client.reserve_reply(response.body().allocated_bytes()).ok_or(CloseConnection)?;
            response = response.map(|body| body.guarded(unsent));
        }
        Ok(response)
    }

    /// Passes a request to the first service that recognizes it as its own.
    async fn route(
        &self,
        head: &request::Parts,
        body: &mut Option<Incoming>,
        client: &Arc<ClientConnection>,
    ) -> Result<Response<ReplyBody>, CloseConnection> {
        if !client.peer.is_operator {
            for route in self.services.routes_for(head) {
                if let Some(serving) = route.serve(self, (head, &mut *body), client) {
                    return serving.await;
                }
            }
        }
        Ok(self.answer_probe(head, client).await)
    }

    /// Returns the deadline that is `time` from now.
    pub fn deadline_in(&self, time: Duration) -> Deadline {
        Deadline(self.environment.clock.elapsed() + time)
    }

    /// Returns the deadline of a request that starts executing now.
    pub fn request_deadline(&self) -> Deadline {
        self.deadline_in(self.settings.request_timeout)
    }

    /// Applies a catalog change for a request. `convert` turns the catalog's refusal into the service's error.
    pub async fn change_catalog<E: From<Error>>(
        &self,
        allowed: Allowed,
        change: Change,
        deadline: Deadline,
        convert: fn(CatalogRefusal) -> E,
    ) -> Result<Outcome, E> {
        self.tables.get(allowed).change(change, deadline).await.map_err(|error| match error {
            ChangeError::Refused(refusal) => convert(refusal),
            // The change may still be applied, so return an error that tells the client that the outcome is unknown.
            ChangeError::DeadlinePassed => Error::internal().into(),
        })
    }

    /// Returns the region and account used in this cluster's ARNs. Fails until the cluster has been bootstrapped.
    pub fn owner(&self) -> Result<Owner, Error> {
        let catalog = self.tables.catalog();
        let identity = catalog.identity().ok_or_else(Error::unavailable)?;
        Ok(Owner::new(&identity.region, &identity.account_id))
    }
}
