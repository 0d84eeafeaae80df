//! The gateway, its dependencies, and the request handling that is common to all services.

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
    unauthenticated::{ClientConnection, UnauthenticatedConnections},
};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_audit::Audit;
use stator_backup_service::Archive;
use stator_cluster::{Accelerators, Deadline, PartitionClient, Tables};
use stator_dynamodb_api::{ApiError, Operation, arn::Owner};
use stator_environment::Environment;
use stator_global_tables_service::Links;
use stator_item::NodeId;
use stator_lambda_service::{Functions, Logs};
use stator_transactions::Coordinator;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// A callback that returns `Ok` if the node is ready to serve, or else the reason why it is not.
pub type ReadinessCheck = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// A callback that returns the nodes seen recently, including this node.
pub type LiveNodes = Arc<dyn Fn() -> BTreeSet<NodeId> + Send + Sync>;

/// The dependencies of a gateway.
pub struct GatewayDeps {
    pub environment: Environment,
    pub partition_client: Arc<dyn PartitionClient>,
    /// The partition client for the item operations of DAX clients.
    pub dax_partition_client: Arc<dyn PartitionClient>,
    /// The partition client for PartiQL statements, whose reads bypass the cache.
    pub statement_partition_client: Arc<dyn PartitionClient>,
    pub accelerators: Arc<Accelerators>,
    pub tables: Arc<dyn Tables>,
    /// The readiness check behind `/readyz`.
    pub ready: ReadinessCheck,
    /// The source of live nodes for `/localnodes`. `None` disables that endpoint.
    pub alive: Option<LiveNodes>,
    /// The metrics served at `/metrics`. The gateway registers its own metrics here too.
    pub registry: Arc<Mutex<Registry>>,
    pub settings: Settings,
    /// The Lambda backend. If `None`, every Lambda operation is reported as unknown.
    pub functions: Option<Arc<Functions>>,
    /// The CloudWatch Logs backend. If `None`, every Logs operation is reported as unknown.
    pub logs: Option<Arc<Logs>>,
    /// The links to other regions, or `None` if there are no other regions.
    pub links: Option<Arc<Links>>,
    /// The backup archive. If `None`, backups, exports and imports are unavailable.
    pub archive: Option<Arc<Archive>>,
    /// The backend for admin requests. If `None`, every admin operation is reported as unknown.
    pub administrator: Option<Arc<dyn Administrator>>,
    /// The audit log, or `None` if auditing is disabled.
    pub audit: Option<Arc<Audit>>,
}

/// The client-facing server of one node.
pub struct Gateway {
    pub(crate) environment: Environment,
    pub(crate) partition_client: Arc<dyn PartitionClient>,
    pub(crate) dax_partition_client: Arc<dyn PartitionClient>,
    pub(crate) statement_partition_client: Arc<dyn PartitionClient>,
    pub(crate) accelerators: Arc<Accelerators>,
    pub(crate) attribute_lists: AttributeLists,
    pub(crate) coordinator: Coordinator,
    pub(crate) tables: Arc<dyn Tables>,
    pub(crate) ready: ReadinessCheck,
    pub(crate) alive: Option<LiveNodes>,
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
    pub(crate) unauthenticated: Arc<UnauthenticatedConnections>,
    pub(crate) requests: Arc<Budget>,
    pub(crate) bodies: Arc<Budget>,
    /// Held by the one request that may exceed the `bodies` budget. The mutex is fair, so requests get it in order of
    /// arrival.
    pub(crate) overdraft: tokio::sync::Mutex<()>,
    pub(crate) waiters: Arc<Budget>,
    pub(crate) replies: Arc<ReplyPool>,
    pub(crate) slow_readers: Arc<SlowReaders>,
}

/// An error that closes the connection without sending a response.
#[derive(Debug, thiserror::Error)]
#[error("the request was incomplete, or the client has not read earlier replies")]
pub(crate) struct CloseConnection;

impl Gateway {
    /// Creates the node's gateway. Call [`serve`](Gateway::serve) on it once for each listener.
    pub fn new(deps: GatewayDeps) -> Arc<Gateway> {
        let GatewayDeps {
            environment,
            partition_client,
            tables,
            ready,
            registry,
            settings,
            functions,
            logs,
            links,
            ..
        } = deps;
        let metrics = Metrics::new(&mut registry.lock());
        let replies = ReplyPool::new(settings.replies_bytes_max, metrics.reply_bytes.clone());
        Arc::new(Gateway {
            functions,
            logs,
            links,
            alive: deps.alive,
            archive: deps.archive,
            administrator: deps.administrator,
            audit: deps.audit,
            authenticator: Authenticator::new(settings.authentication, tables.clone(), environment.clock.clone()),
            policies: PolicyCache::default(),
            browsers: BrowserPolicy::new(&settings),
            ids: RequestIds::new(&*environment.random),
            unauthenticated: UnauthenticatedConnections::new(&settings, metrics.connections.clone()),
            requests: Budget::new(settings.requests_max),
            bodies: Budget::new(settings.bodies_bytes_max),
            overdraft: tokio::sync::Mutex::new(()),
            waiters: Budget::new(settings.waiters_max),
            slow_readers: SlowReaders::new(replies.clone(), settings.body_timeout, metrics.slow_readers.clone()),
            replies,
            coordinator: Coordinator::new(partition_client.clone(), tables.clone(), environment.clone()),
            dax_partition_client: deps.dax_partition_client,
            statement_partition_client: deps.statement_partition_client,
            accelerators: deps.accelerators,
            attribute_lists: AttributeLists::new(partition_client.clone(), tables.clone(), &settings),
            environment,
            partition_client,
            tables,
            ready,
            registry,
            settings,
            metrics,
        })
    }

    /// Handles one HTTP request.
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
        if !client.is_authenticated() {
            let unsent = client.reserve_reply(response.body().len()).ok_or(CloseConnection)?;
            response = response.map(|body| body.guarded(unsent));
        }
        Ok(response)
    }

    /// Executes a request from the simulation, without HTTP. Returns the status code and the reply body.
    pub async fn ask(&self, operation: Operation, body: Bytes) -> (u16, Vec<u8>) {
        let head = Request::new(()).into_parts().0;
        let outcome = self.admit(RequestBody::new(body, Reservation::empty(&self.bodies)), None);
        let received_at = self.environment.clock.elapsed();
        let received = ReceivedRequest { received_at, is_fully_read: true, outcome };
        let id = self.ids.next();
        let call = Call::new(self, &id, &head, Peer::default(), &received);
        let service = DynamoDb { operation: Some(operation), ..DynamoDb::default() };
        let response = self.answer(service, &call).await;
        (response.status().as_u16(), response.body().chunks().flatten().copied().collect())
    }

    pub(crate) fn deadline_in(&self, time: Duration) -> Deadline {
        Deadline(self.environment.clock.elapsed() + time)
    }

    /// Returns the region and account used in this cluster's ARNs. Fails until the cluster has been bootstrapped.
    pub(crate) fn owner(&self) -> Result<Owner, ApiError> {
        let catalog = self.tables.catalog();
        let identity = catalog.identity().ok_or_else(ApiError::unavailable)?;
        Ok(Owner::from(identity))
    }
}
