//! The data plane: serves the hosts of distributions on the public listener, and passes all others to API Gateway.

mod error;
mod hooks;
mod https;
mod pipeline;

pub use https::{EdgeCertificates, EdgeRedirect};

use crate::functions::Engine;
use error::Error;
use http::{HeaderValue, Response, header, request::Parts};
use pipeline::Call;
use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use stator_api_gateway_service::{
    DataPlane,
    listener::{Body, Handler, Request, Upstream},
};
use stator_cloudfront_model::{
    events::Context,
    state::{Distribution, distribution_for_host},
};
use stator_gateway::{Gateway, PublicEndpoint};
use stator_lambda_service::Functions;
use stator_logs_service::Logs;
use std::sync::Arc;

const REQUEST_ID: &str = "x-amz-cf-id";

type Result<T, E = Error> = std::result::Result<T, E>;
type Label = [(&'static str, &'static str); 1];

stator_environment::metrics! {
    struct Metrics in "stator_edge" {
        requests: Counter => "Requests to distributions",
        errors: Family<Label, Counter> => "Requests that a distribution answered with an error of its own",
        invocations: Family<Label, Counter> => "Invocations of edge functions",
        request_seconds: Histogram =
            Histogram::new(exponential_buckets(0.000_5, 3.0, 11)) => "Time until the head of the response",
    }
}

/// The dependencies of an [`Edge`].
pub struct EdgeDeps {
    pub gateway: Arc<Gateway>,
    pub apis: Arc<DataPlane>,
    pub engine: Arc<Engine>,
    pub functions: Arc<Functions>,
    pub logs: Arc<Logs>,
    pub upstream: Upstream,
}

/// The outermost handler of the public listener.
pub struct Edge {
    deps: EdgeDeps,
    metrics: Metrics,
    /// Distinguishes this process's log streams from those of others.
    writer_id: u64,
}

impl Edge {
    /// Creates the handler and registers its metrics.
    pub fn new(deps: EdgeDeps, registry: &mut Registry) -> Arc<Edge> {
        let writer_id = deps.gateway.environment.random.next_u64();
        Arc::new(Edge { deps, metrics: Metrics::new(registry), writer_id })
    }

    fn web_domain(&self) -> &str {
        match &self.deps.gateway.settings.public_endpoint {
            PublicEndpoint::Enabled { domain, .. } => domain,
            PublicEndpoint::Disabled => "invalid",
        }
    }

    /// Returns the distribution of a host without a port. Ignores case and a final dot.
    fn distribution(&self, host: &str) -> Option<Arc<Distribution>> {
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        distribution_for_host(&self.deps.gateway.tables.catalog(), &host, self.web_domain()).cloned()
    }

    /// Like [`Edge::distribution`], but refreshes the catalog if API Gateway does not serve the request either.
    async fn select(&self, host: &str, path: &str) -> Option<Arc<Distribution>> {
        let apis = &self.deps.apis;
        if apis.parse_generated_host(host).is_some() {
            return None;
        }
        let find = || self.distribution(host).map(Some).or_else(|| apis.serves(host, path).then_some(None));
        apis.find_or_refresh(find).await.flatten()
    }

    async fn serve(&self, distribution: &Distribution, request: Request) -> Response<Body> {
        let Request { parts, header_names, source_ip, is_https, body, budget } = request;
        if let Some(response) = self.deps.apis.answer_challenge(&parts).await {
            return response;
        }
        let environment = &self.deps.gateway.environment;
        let arrived = environment.clock.elapsed();
        let context = Context {
            distribution_id: distribution.id.clone(),
            domain_name: distribution.domain_name(self.web_domain()),
            request_id: format!("{:032x}", environment.random.next_u128()),
            viewer_ip: source_ip.to_canonical(),
            is_https,
        };
        self.metrics.requests.inc();
        let viewer_host = parts.headers.get(header::HOST).cloned();
        let call = Call { edge: self, distribution, context, viewer_host, header_names, budget };
        let mut response = call.serve(parts, body).await.unwrap_or_else(|error| {
            let (status, reason) = error.classify();
            self.metrics.errors.get_or_create(&[("reason", reason)]).inc();
            if status.is_server_error() {
                let line = format!("{} {:.1000}", status.as_str(), error.to_string());
                call.log(&format!("/aws/cloudfront/distribution/{}", distribution.id), &[line]);
            }
            error.response()
        });
        if response.status().is_server_error() {
            let cause = format!("status {}", response.status().as_str());
            let endpoint = format!("distribution {}", distribution.id);
            self.deps.apis.failures.record(endpoint, cause, environment.clock.elapsed());
        }
        let request_id = &call.context.request_id;
        if let (Ok(id), Ok(via)) = (HeaderValue::from_str(request_id), HeaderValue::from_str(&call.context.via())) {
            response.headers_mut().insert(REQUEST_ID, id);
            response.headers_mut().append(header::VIA, via);
        }
        self.metrics.request_seconds.observe(environment.clock.elapsed().saturating_sub(arrived).as_secs_f64());
        response
    }
}

impl Handler for Edge {
    async fn handle(&self, request: Request) -> Response<Body> {
        let distribution = self.select(host(&request.parts), request.parts.uri.path()).await;
        match distribution {
            // The future is boxed, because it would enlarge the future of every request.
            Some(distribution) => Box::pin(self.serve(&distribution, request)).await,
            None => self.deps.apis.handle(request).await,
        }
    }
}

/// Returns the host without its port. An invalid port is ignored, so that it cannot divert a request to an API.
fn host(head: &Parts) -> &str {
    let value = head.headers.get(header::HOST).and_then(|value| value.to_str().ok()).unwrap_or_default();
    value.split(':').next().unwrap_or_default()
}
