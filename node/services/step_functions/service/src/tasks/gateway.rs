//! Sends tasks through the node's gateway, and retries them while the cluster is briefly unavailable.

use super::{Apis, LogDestination, SERVICE_PRINCIPAL, SESSION_NAME, TaskCall, Tasks, apis, logs};
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode};
use percent_encoding::percent_decode_str;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use serde_json::Value;
use stator_aws::Error;
use stator_environment::{Backoff, BoxFuture, Environment};
use stator_gateway::{Gateway, RoleClient, Throttled};
use stator_item::{Uuid, lineage::TRACE_HEADER};
use stator_lambda_service::{InvokeError, InvokeOutcome, Invoker};
use stator_logs_service::Logs;
use stator_messaging::Repeatable;
use stator_step_functions_model::{
    integrations::{Action, Caller, add_http_headers, api_gateway},
    language::{Event, Failure},
};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::SetOnce;

/// The time for which a request is retried. It outlasts an election, and the shutdown of this node.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::from_millis(50, 2_000);

stator_environment::metrics! {
    struct Metrics in "stator_workflow_task" {
        request_retries: Counter => "Requests of Task states that were sent again because the cluster was unavailable",
    }
}

/// Runs tasks as requests to this node's services.
pub struct GatewayTasks {
    services: SetOnce<Services>,
    apis: SetOnce<Arc<dyn Apis>>,
    roles: RoleClient,
    metrics: Metrics,
}

struct Services {
    environment: Environment,
    /// Weak, because the gateway's handler of Step Functions owns this struct.
    gateway: Weak<Gateway>,
    logs: Option<Arc<Logs>>,
    invoker: Option<Arc<dyn Invoker>>,
    /// Makes the names of this node's log streams unique.
    stream_id: u64,
}

impl GatewayTasks {
    /// Returns a runner whose tasks wait until [`connect`](GatewayTasks::connect) is called, because a node starts its
    /// jobs before its gateway.
    pub fn new(registry: &mut Registry) -> Arc<GatewayTasks> {
        let roles = RoleClient::new(SERVICE_PRINCIPAL, SESSION_NAME);
        Arc::new(GatewayTasks {
            services: SetOnce::new(),
            apis: SetOnce::new(),
            roles,
            metrics: Metrics::new(registry),
        })
    }

    /// Supplies the node's services. Later calls have no effect. `invoker` is for a gateway without Lambda, as in the
    /// simulation: it receives all invocations, synchronously and without authorization.
    pub fn connect(&self, gateway: &Arc<Gateway>, logs: Option<Arc<Logs>>, invoker: Option<Arc<dyn Invoker>>) {
        let environment = gateway.environment.clone();
        let stream_id = environment.random.next_u64();
        drop(self.services.set(Services { environment, gateway: Arc::downgrade(gateway), logs, invoker, stream_id }));
    }

    /// Supplies the APIs of a node that has a public listener. Its tasks that call an API wait until then.
    pub fn connect_apis(&self, apis: Arc<dyn Apis>) {
        drop(self.apis.set(apis));
    }

    async fn call(&self, call: TaskCall<'_>) -> Result<Value, Failure> {
        let services = self.services.wait().await;
        // The node is stopping. Leave the task to the node that takes the execution over.
        let Some(gateway) = services.gateway.upgrade() else { return std::future::pending().await };
        if api_gateway::is_invoke(call.resource) {
            return Box::pin(apis::invoke((&*gateway, &self.roles), &self.apis, &call)).await;
        }
        let action = Action::of(call.resource).map_err(|reason| Failure::new("States.Runtime", reason))?;
        let (environment, request) = (&services.environment, request_of(action, &call)?);
        let (mut delay, mut first_failure, mut is_catalog_fresh) = (BACKOFF.min, None, false);
        loop {
            let response = match services.invoker.as_deref().filter(|_| action.is_invoke()) {
                Some(invoker) => invoke(&gateway, invoker, &request, &call).await,
                None => {
                    let role = (call.role_arn, call.machine_arn);
                    self.roles.send_http(&gateway, role, action.signing_name(), request.clone()).await
                }
            };
            let result = match response {
                Ok(response)
                    if response.extensions().get::<Throttled>().is_some() || action.should_retry(&response) =>
                {
                    action.result(&response)
                }
                Ok(mut response) => {
                    add_http_headers(&mut response, environment.clock.wall_ms());
                    return action.result(&with_request_id(response, action, &call));
                }
                // The response is a large object.
                Err(error @ Error::Validation(_)) => {
                    return Err(Failure::new("States.DataLimitExceeded", error.to_string()));
                }
                Err(error @ Error::AccessDenied(_)) if is_catalog_fresh => return Err(role_failure(&call, &error)),
                Err(error) => {
                    // This node may not have received a new role or trust policy yet.
                    is_catalog_fresh = gateway.tables.fresh(gateway.request_deadline()).await.is_some();
                    Err(role_failure(&call, &error))
                }
            };
            let now = environment.clock.elapsed();
            if now + delay >= call.deadline.0.min(*first_failure.get_or_insert(now) + RETRY_TIME_MAX) {
                return result;
            }
            self.metrics.request_retries.inc();
            tracing::debug!(
                execution = call.execution_arn,
                service = action.signing_name(),
                "retrying a task's request"
            );
            environment.sleep(delay).await;
            delay = BACKOFF.after(delay);
        }
    }
}

impl Tasks for GatewayTasks {
    fn run<'a>(&'a self, call: TaskCall<'a>) -> BoxFuture<'a, Result<Value, Failure>> {
        Box::pin(self.call(call))
    }

    fn log(&self, destination: LogDestination<'_>, events: &[Event]) {
        if let Some(Services { logs: Some(logs), stream_id, .. }) = self.services.get() {
            logs::write(logs, *stream_id, destination, events);
        }
    }
}

fn request_of(action: Action, call: &TaskCall<'_>) -> Result<Request<Bytes>, Failure> {
    let (id, &TaskCall { resource, execution_arn, machine_arn, .. }) = (Uuid::random(call.request_id), call);
    let caller = Caller { resource, execution_arn, machine_arn, request_id: &id.to_string() };
    let mut request = action.request(call.parameters, caller)?;
    request.extensions_mut().insert(Repeatable { id: id.0, origin: call.origin.clone() });
    // Services trust the lineage in this request, so replace any that the execution's caller has sent.
    let header = |trace: &str| HeaderValue::try_from(call.lineage.in_trace(trace)).ok();
    // Tracing libraries expect a root. A trace that is not a valid header is replaced too, so that the lineage arrives.
    let new_trace = || format!("Root=1-{:08x}-{:024x};Sampled=0", call.origin.created_ms / 1_000, id.0 >> 32);
    let given = call.trace_id.filter(|trace| trace.is_ascii() && trace.contains("Root="));
    if let Some(trace) = given.and_then(header).or_else(|| header(&new_trace())) {
        request.headers_mut().insert(TRACE_HEADER, trace);
    }
    Ok(request)
}

/// Gives the response of an invocation the request id that the function has seen, so that its log can be found.
fn with_request_id(mut response: Response<Bytes>, action: Action, call: &TaskCall<'_>) -> Response<Bytes> {
    if action.is_invoke()
        && response.status().is_success()
        && let Ok(id) = HeaderValue::try_from(Uuid::random(call.request_id).to_string())
    {
        response.headers_mut().insert("x-amzn-requestid", id);
    }
    response
}

pub(super) fn role_failure(call: &TaskCall<'_>, error: &Error) -> Failure {
    let cause =
        format!("The principal {SERVICE_PRINCIPAL} cannot call the task as the role {}: {error}", call.role_arn);
    Failure::new("States.TaskFailed", cause)
}

/// Answers a request of Lambda's Invoke with an [`Invoker`].
async fn invoke(
    gateway: &Gateway,
    invoker: &dyn Invoker,
    request: &Request<Bytes>,
    call: &TaskCall<'_>,
) -> Result<Response<Bytes>, Error> {
    let mut function =
        percent_decode_str(request.uri().path().split('/').nth(3).unwrap_or_default()).decode_utf8_lossy();
    if !function.starts_with("arn:") {
        function = gateway.owner()?.arn("lambda", format_args!("function:{function}")).into();
    }
    let outcome = invoker.invoke(&function, request.body().clone(), call.lineage, call.deadline).await;
    let error = |status: StatusCode, name| (status, ("x-amzn-errortype", name), Bytes::new());
    let (status, (name, value), body) = match outcome {
        Ok(InvokeOutcome::Succeeded { payload, .. }) => {
            (StatusCode::OK, ("x-amz-executed-version", "$LATEST"), payload)
        }
        Ok(InvokeOutcome::Failed { error, .. }) => (StatusCode::OK, ("x-amz-function-error", "Unhandled"), error),
        Err(InvokeError::Throttled) => error(StatusCode::TOO_MANY_REQUESTS, "TooManyRequestsException"),
        Err(InvokeError::RecursiveLoop) => error(StatusCode::BAD_REQUEST, "RecursiveInvocationException"),
        Err(InvokeError::NoSuchFunction) => error(StatusCode::NOT_FOUND, "ResourceNotFoundException"),
        Err(InvokeError::Stopping) => error(StatusCode::SERVICE_UNAVAILABLE, "ServiceException"),
        Err(InvokeError::Unavailable(_) | InvokeError::DeadlinePassed) => {
            error(StatusCode::INTERNAL_SERVER_ERROR, "ServiceException")
        }
    };
    Response::builder().status(status).header(name, value).body(body).map_err(|_| Error::internal())
}
