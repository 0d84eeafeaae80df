//! The gateway: its dependencies, and what happens to every request, whichever service it is for.

use crate::{
    admin::Administrator,
    admission::{Budget, Reservation},
    authentication::Authenticator,
    authorization::{Peer, PolicyCache},
    body::RequestBody,
    browsers::{BrowserPolicy, Verdict},
    dax::AttributeLists,
    dynamodb::DynamoDb,
    metrics::Metrics,
    receive::ReceivedRequest,
    reply,
    reply_body::ReplyBody,
    reply_memory::{ReplyPool, SlowReaders},
    request_id::RequestIds,
    service::Call,
    settings::Settings,
    strangers::{ClientConnection, Strangers},
};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_api::{ApiError, Operation, arn::Owner};
use stator_audit::Audit;
use stator_backups::Archive;
use stator_cluster::{Accelerators, Deadline, Door, Tables};
use stator_environment::Environment;
use stator_invocation::{Functions, Logs};
use stator_item::NodeId;
use stator_regions::Links;
use stator_transactions::Coordinator;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Whether the node is ready to serve, or why not.
pub type Ready = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The nodes that were heard of lately, this one among them.
pub type Alive = Arc<dyn Fn() -> BTreeSet<NodeId> + Send + Sync>;

/// What a gateway is made of.
pub struct GatewayParts {
    pub environment: Environment,
    pub door: Arc<dyn Door>,
    /// Where clients of the accelerator send their operations on items.
    pub dax_door: Arc<dyn Door>,
    /// For PartiQL statements, whose reads bypass the cache.
    pub statement_door: Arc<dyn Door>,
    pub accelerators: Arc<Accelerators>,
    pub tables: Arc<dyn Tables>,
    /// Asked by `/readyz`.
    pub ready: Ready,
    /// Asked by `/localnodes`. `None`: that is not answered.
    pub alive: Option<Alive>,
    /// Shown by `/metrics`; the gateway adds its own to it.
    pub registry: Arc<Mutex<Registry>>,
    pub settings: Settings,
    /// `None`: there are no functions here, and the Lambda API knows no operation.
    pub functions: Option<Arc<Functions>>,
    /// `None`: the Logs API knows no operation.
    pub logs: Option<Arc<Logs>>,
    /// `None`: there are no other regions.
    pub links: Option<Arc<Links>>,
    /// `None`: there are no backups, exports and imports.
    pub archive: Option<Arc<Archive>>,
    /// `None`: administration knows no operation.
    pub administrator: Option<Arc<dyn Administrator>>,
    /// `None`: nothing is recorded.
    pub audit: Option<Arc<Audit>>,
}

/// The HTTP edge of one node.
pub struct Gateway {
    pub(crate) environment: Environment,
    pub(crate) door: Arc<dyn Door>,
    pub(crate) dax_door: Arc<dyn Door>,
    pub(crate) statement_door: Arc<dyn Door>,
    pub(crate) accelerators: Arc<Accelerators>,
    pub(crate) attribute_lists: AttributeLists,
    pub(crate) coordinator: Coordinator,
    pub(crate) tables: Arc<dyn Tables>,
    pub(crate) ready: Ready,
    pub(crate) alive: Option<Alive>,
    pub(crate) registry: Arc<Mutex<Registry>>,
    pub(crate) settings: Settings,
    pub(crate) metrics: Metrics,
    pub(crate) functions: Option<Arc<Functions>>,
    pub(crate) logs: Option<Arc<Logs>>,
    pub(crate) links: Option<Arc<Links>>,
    pub(crate) archive: Option<Arc<Archive>>,
    pub(crate) administrator: Option<Arc<dyn Administrator>>,
    pub(crate) audit: Option<Arc<Audit>>,
    pub(crate) authenticator: Authenticator,
    pub(crate) policies: PolicyCache,
    browsers: BrowserPolicy,
    pub(crate) ids: RequestIds,
    pub(crate) strangers: Arc<Strangers>,
    pub(crate) requests: Arc<Budget>,
    pub(crate) bodies: Arc<Budget>,
    /// Held by the one request that runs beyond `bodies`. Fair, so requests get it in order of arrival.
    pub(crate) overdraft: tokio::sync::Mutex<()>,
    pub(crate) waiters: Arc<Budget>,
    pub(crate) replies: Arc<ReplyPool>,
    pub(crate) slow_readers: Arc<SlowReaders>,
}

/// Instead of a response, the connection is closed.
#[derive(Debug, thiserror::Error)]
#[error("the request did not arrive whole, or earlier replies are not taken")]
pub(crate) struct CloseConnection;

impl Gateway {
    /// Made once a node; then [`serve`](Gateway::serve) as many listeners as there are.
    pub fn new(parts: GatewayParts) -> Arc<Gateway> {
        let GatewayParts { environment, door, tables, ready, registry, settings, functions, logs, links, .. } = parts;
        let metrics = Metrics::new(&mut registry.lock());
        let replies = ReplyPool::new(settings.replies_bytes_max, metrics.reply_bytes.clone());
        Arc::new(Gateway {
            functions,
            logs,
            links,
            alive: parts.alive,
            archive: parts.archive,
            administrator: parts.administrator,
            audit: parts.audit,
            authenticator: Authenticator::new(settings.authentication, tables.clone(), environment.clock.clone()),
            policies: PolicyCache::default(),
            browsers: BrowserPolicy::new(&settings),
            ids: RequestIds::new(&*environment.random),
            strangers: Strangers::new(&settings, metrics.connections.clone()),
            requests: Budget::new(settings.requests_max),
            bodies: Budget::new(settings.bodies_bytes_max),
            overdraft: tokio::sync::Mutex::new(()),
            waiters: Budget::new(settings.waiters_max),
            slow_readers: SlowReaders::new(replies.clone(), settings.body_wait_max, metrics.slow_readers.clone()),
            replies,
            coordinator: Coordinator::new(door.clone(), tables.clone(), environment.clone()),
            dax_door: parts.dax_door,
            statement_door: parts.statement_door,
            accelerators: parts.accelerators,
            attribute_lists: AttributeLists::new(door.clone(), tables.clone(), &settings),
            environment,
            door,
            tables,
            ready,
            registry,
            settings,
            metrics,
        })
    }

    /// Answers one request.
    pub(crate) async fn handle(
        &self,
        request: Request<Incoming>,
        client: &Arc<ClientConnection>,
    ) -> Result<Response<ReplyBody>, CloseConnection> {
        let (mut head, body) = request.into_parts();
        let mut response = match self.browsers.check(&head, self.environment.clock.elapsed()) {
            Verdict::Pass => self.route(&mut head, body, client).await?,
            Verdict::Preflight => reply::text(StatusCode::OK, "", &self.ids.next()),
            Verdict::Refuse(error) => self.refuse(&head, client.peer, error),
        };
        self.browsers.add_headers(&head, response.headers_mut());
        if head.method == Method::HEAD {
            response = reply::without_body(response);
        }
        if let Some(pending) = &response.body().pending {
            self.slow_readers.watch(pending, &client.abort, &self.environment);
        }
        if !client.is_known() {
            let unsent = client.reserve_reply(response.body().len()).ok_or(CloseConnection)?;
            response = response.map(|body| body.guarded(unsent));
        }
        Ok(response)
    }

    /// Answers a request of the simulation, which does not come over HTTP, with status and body.
    pub async fn ask(&self, operation: Operation, body: Bytes) -> (u16, Vec<u8>) {
        let head = Request::new(()).into_parts().0;
        let outcome = self.admit(RequestBody::new(body, Reservation::empty(&self.bodies)), None);
        let received_at = self.environment.clock.elapsed();
        let received = ReceivedRequest { received_at, is_read_whole: true, outcome };
        let id = self.ids.next();
        let call = Call::new(self, &id, &head, Peer::default(), &received);
        let service = DynamoDb { operation: Some(operation), ..DynamoDb::default() };
        let response = self.answer(service, &call).await;
        (response.status().as_u16(), response.body().pieces().flatten().copied().collect())
    }

    pub(crate) fn deadline_in(&self, time: Duration) -> Deadline {
        Deadline(self.environment.clock.elapsed() + time)
    }

    /// The region and account of this cluster's ARNs. An error before the cluster's first start is over.
    pub(crate) fn owner(&self) -> Result<Owner, ApiError> {
        let catalog = self.tables.catalog();
        let identity = catalog.identity().ok_or_else(ApiError::unavailable)?;
        Ok(Owner::from(identity))
    }
}
