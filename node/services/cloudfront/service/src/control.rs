//! The handler of CloudFront's API, on the API port. An operation is a pure function of the leader's catalog. Its
//! change is committed if the section's revision is still the same, and otherwise the operation runs again.

use crate::{
    api::{
        self as api, Answer, Authorizer, Completion, Context, FunctionTest, Operation,
        generated::{CONTENT_TYPE, SIGNING_NAME, errors},
    },
    functions::{CPU_TIME_MAX, Engine, RunError},
};
use http::{HeaderValue, Response, header, request::Parts};
use serde_json::{Value, json};
use stator_aws::{
    Error, ErrorResponse, memory,
    query::QueryError,
    rest::{self, HttpRequest, RouteMatch},
    tags::{TagChange, Tags},
};
use stator_catalog::Catalog;
use stator_cloudfront_model::state::Distributions;
use stator_cluster::ChangeError;
use stator_gateway::{
    Action, Allowed, Call, Category, ErrorReply, Gateway, Guarded, Handler, Keys, PublicEndpoint, ReplyBody, RequestId,
    RequestMemory, Service, Tagged, reply, signed_service,
};
use stator_iam::ServiceRole;
use stator_lambda_service::EDGE_SERVICE;
use std::{borrow::Cow, sync::Arc, time::Duration};

const XML: HeaderValue = HeaderValue::from_static(CONTENT_TYPE);
const BODY_BYTES_MAX: usize = 256 << 10;
/// The longest random pause after a conflict. It keeps requests from retrying in step.
const RETRY_DELAY_MS_MAX: u64 = 20;

/// The handler of the control API.
pub struct CloudFront {
    engine: Guarded<Arc<Engine>>,
}

/// The state of a request to [`CloudFront`].
pub struct ControlRequest {
    /// `None` for an unsupported operation.
    route: Option<RouteMatch<Operation>>,
    id: Option<RequestId>,
}

struct Caller<'a, 'c>(&'a Call<'c>);

fn iam_action(operation: Operation) -> Action<'static> {
    Action { service: SIGNING_NAME, name: operation.name() }
}

impl Authorizer for Caller<'_, '_> {
    fn authorize(&self, action: Operation, arn: &str, tags: &Tags, change: &TagChange) -> Result<Allowed, Error> {
        let keys = Keys::default().with_resource_tags(tags);
        let keys = match action {
            Operation::UntagResource => keys.with("aws:TagKeys", &change.remove),
            _ => keys.with_request_tags(&change.set),
        };
        self.0.authorize_with(iam_action(action), &arn, &keys)
    }

    fn authorize_lambda(&self, arn: &str, tags: &Tags) -> Result<(), Error> {
        let keys = Keys::default().with_resource_tags(tags);
        self.0.authorize_with(Action { service: "lambda", name: "GetFunction" }, &arn, &keys)?;
        self.0.authorize_with(Action { service: "lambda", name: "EnableReplication" }, &arn, &keys)?;
        let keys = (keys, stator_lambda_model::state::direct_invocation_keys());
        self.0.check_not_denied(Action { service: "lambda", name: "InvokeFunction" }, &arn, &keys)
    }

    fn check_not_denied(&self, action: Operation, arn: &str, tags: Option<&Tags>) -> Result<(), Error> {
        self.0.check_not_denied(iam_action(action), &Tagged(arn.to_owned(), tags), &())
    }

    fn check_certificate(&self, catalog: &Catalog, arn: &str) -> Result<(), Error> {
        stator_acm_service::handler::check_certificate_not_denied(self.0, catalog, arn)
    }

    fn is_denied(&self, action: Operation, arn: &str, tags: &Tags) -> Result<bool, Error> {
        Ok(self.0.denials()?.contains(iam_action(action), &Tagged(arn.to_owned(), Some(tags)), &()))
    }

    fn may_assume(&self, function_arn: &str, role_arn: &str) -> bool {
        let gateway = self.0.gateway;
        let role = ServiceRole { service: EDGE_SERVICE, source_arn: function_arn, role_arn };
        !gateway.authenticator.is_enabled()
            || role.check_trust(&gateway.tables.catalog(), gateway.environment.clock.wall_ms()).is_ok()
    }
}

fn execute(route: &RouteMatch<Operation>, call: &Call<'_>, catalog: &Catalog, body: &[u8]) -> Answer<Completion> {
    let (gateway, query) = (call.gateway, rest::query(call.head.uri.query().unwrap_or_default()));
    let if_match = call.head.headers.get(header::IF_MATCH).and_then(|value| value.to_str().ok());
    let headers = Vec::from_iter(if_match.map(|value| ("if-match".to_owned(), value.to_owned())));
    let context = Context {
        operation: route.operation,
        catalog,
        owner: gateway.owner()?,
        domain: match &gateway.settings.public_endpoint {
            PublicEndpoint::Enabled { domain, .. } => domain.as_str(),
            PublicEndpoint::Disabled => "invalid",
        },
        now_ms: gateway.environment.clock.wall_ms(),
        random: gateway.environment.random.next_u128(),
        authorizer: &Caller(call),
    };
    api::execute(&context, &HttpRequest { path: &route.members, query: &query, header: &headers, body })
}

/// Estimates the memory for a request's elements, and for the stored configurations that its response may contain.
fn memory_bytes(operation: Operation, body: &[u8], catalog: &Catalog) -> usize {
    let sizes = catalog.section::<Distributions>().iter().map(|one| one.config.0.len());
    let stored: usize = if operation == Operation::ListDistributions { sizes.sum() } else { sizes.max().unwrap_or(0) };
    memory::of_values(body.len() + stored, body.iter().filter(|byte| **byte == b'<').count())
}

/// Returns the public listener's URL with `*` as its host, for `stator apis`. AWS's responses have no scheme or port.
fn url_format(endpoint: &PublicEndpoint) -> Option<HeaderValue> {
    let PublicEndpoint::Enabled { is_https, port, .. } = *endpoint else { return None };
    let (scheme, default_port) = if is_https { ("https", 443) } else { ("http", 80) };
    let port = if port == default_port { String::new() } else { format!(":{port}") };
    HeaderValue::try_from(format!("{scheme}://*{port}/")).ok()
}

impl CloudFront {
    /// Creates the handler. TestFunction runs code in `engine`.
    pub fn new(engine: Arc<Engine>) -> CloudFront {
        CloudFront { engine: Guarded::new(engine) }
    }

    async fn run(&self, route: &RouteMatch<Operation>, call: &Call<'_>, body: &[u8]) -> Answer<rest::Response> {
        let (gateway, environment) = (call.gateway, &call.gateway.environment);
        let deadline = gateway.request_deadline();
        let bytes = memory_bytes(route.operation, body, &gateway.tables.catalog());
        let _memory = RequestMemory::new(gateway, bytes).await?;
        while environment.clock.elapsed() < deadline.0 {
            let catalog = call.refresh().await?;
            let (allowed, change, response) = match execute(route, call, &catalog, body)? {
                Completion::Respond(response) => return Ok(response),
                Completion::Test(allowed, test) => return self.test(allowed, &test).await,
                Completion::Commit(allowed, change, response) => (allowed, change, response),
            };
            let error = match gateway.tables.get(allowed).change(change.into(), gateway.request_deadline()).await {
                Ok(_) => return Ok(response),
                Err(ChangeError::Refused(refusal)) => api::refused(&refusal, route.operation),
                // The change may still be applied, so the operation must not run again.
                Err(ChangeError::DeadlinePassed) => Some(Error::internal().into()),
            };
            if let Some(error) = error {
                return Err(error);
            }
            environment.sleep(Duration::from_millis(1 + environment.random.next_u64() % RETRY_DELAY_MS_MAX)).await;
        }
        Err(Error::Throttled("Too many CloudFront operations are in progress. Try again.".to_owned()).into())
    }

    async fn test(&self, allowed: Allowed, test: &FunctionTest) -> Answer<rest::Response> {
        let engine = self.engine.get(allowed);
        let (result, logs, duration) = match engine.run("(TestFunction)", None, &test.code, test.event.clone()).await {
            Ok(output) => (Ok(output.result_json), output.logs, output.duration),
            Err(RunError::Function { message, logs, duration }) => (Err(message), logs, duration),
            Err(error @ RunError::Throttled) => return Err(Error::Throttled(error.to_string()).into()),
            Err(error) => return Err(QueryError(errors::TEST_FUNCTION_FAILED.response(error.to_string()))),
        };
        test.response(result, logs, duration.as_micros() * 100 / CPU_TIME_MAX.as_micros())
    }
}

impl Handler for CloudFront {
    const NAME: &'static str = SIGNING_NAME;
    type Request = ControlRequest;
    type Reply = Response<ReplyBody>;
    type Error = QueryError;

    fn operation(request: &ControlRequest) -> Option<Cow<'static, str>> {
        request.route.as_ref().map(|route| route.operation.name().into())
    }

    /// CloudFront is global, so clients sign for `us-east-1` whatever their region.
    fn is_regional(_: &ControlRequest) -> bool {
        false
    }

    async fn answer(&self, request: &mut ControlRequest, call: &Call<'_>) -> Answer<Self::Reply> {
        let body = &call.admitted()?.body.bytes[..];
        let route = request.route.as_ref().ok_or_else(|| {
            let (method, path) = (&call.head.method, call.head.uri.path());
            let message = format!("Stator does not support the CloudFront operation {method} {path:.200}.");
            QueryError(ErrorResponse::new(400, "UnknownOperationException", message))
        })?;
        let output = self.run(route, call, body).await?;
        let mut response = reply::typed(output.status, output.body, XML);
        for (name, value) in output.headers {
            response.headers_mut().insert(name, HeaderValue::from_str(&value).map_err(|_| Error::internal())?);
        }
        if route.operation == Operation::ListDistributions
            && let Some(format) = url_format(&call.gateway.settings.public_endpoint)
        {
            response.headers_mut().insert("x-stator-url-format", format);
        }
        Ok(response)
    }

    /// Code, test events and the headers of origins can hold secrets, so the body is not logged. The event's
    /// authorizations name the resources.
    fn audit_parameters(&self, _: (&str, Category), head: &Parts, _: &[u8]) -> Value {
        json!({ "path": format!("{:.512}", head.uri.path()) })
    }
}

impl Service for CloudFront {
    fn claim(&self, head: &Parts) -> Option<ControlRequest> {
        // The path comes first, because the check is cheap and the requests of most other services have this one.
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
        let is_own = path != "/" && signed_service(head) == Some(SIGNING_NAME);
        is_own.then(|| ControlRequest { route: api::route(head.method.as_str(), path, query), id: None })
    }

    fn identify(request: &mut ControlRequest, call: &Call<'_>) {
        request.id = Some(*call.id);
    }

    fn refuse(request: &ControlRequest, _: &Gateway, error: QueryError) -> ErrorReply {
        let body = error.xml(api::NAMESPACE, request.id.as_ref().map_or("", RequestId::as_str));
        (error.0.short_name().into(), reply::typed(error.0.status, body, XML))
    }

    fn body_bytes_max(_: &ControlRequest) -> usize {
        BODY_BYTES_MAX
    }
}
