//! Client-side load balancing for the AWS SDK for Rust, across all nodes of a cluster.
//!
//! Each attempt of a request goes to the next live node. If the connection fails, nothing was sent, so another node is
//! tried immediately. Any other failure is returned to the SDK, whose own retry goes to another node. The request keeps
//! the host name that it was signed for, so its signature is valid on every node. Only plain HTTP is supported.
//!
//! ```ignore
//! let endpoints = Endpoints::discover(vec![Address::parse("127.0.0.1:8000")?], REFRESH_INTERVAL).await?;
//! let config = aws_config::from_env().endpoint_url("http://stator");
//! let config = config.http_client(LoadBalancingClient::new(endpoints)).load().await;
//! ```

use aws_smithy_http_client::Builder;
use aws_smithy_runtime_api::client::{
    http::{
        HttpClient, HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpClient, SharedHttpConnector,
    },
    orchestrator::HttpRequest,
    result::ConnectorError,
    runtime_components::RuntimeComponents,
};
use http::Uri;
use stator_client::{Address, Endpoints};
use std::error::Error as StdError;

/// Maximum number of nodes that one request attempt tries to connect to.
const CONNECTS_MAX: usize = 4;

/// An HTTP client that balances requests across the nodes of a cluster. Pass it to the SDK's configuration as
/// `http_client`. The endpoint URL can be any `http://` URL, because this client chooses the node.
#[derive(Clone, Debug)]
pub struct LoadBalancingClient {
    endpoints: Endpoints,
    inner: SharedHttpClient,
}

impl LoadBalancingClient {
    pub fn new(endpoints: Endpoints) -> LoadBalancingClient {
        LoadBalancingClient { endpoints, inner: Builder::new().build_http() }
    }
}

impl HttpClient for LoadBalancingClient {
    fn http_connector(&self, settings: &HttpConnectorSettings, components: &RuntimeComponents) -> SharedHttpConnector {
        let inner = self.inner.http_connector(settings, components);
        SharedHttpConnector::new(LoadBalancingConnector { endpoints: self.endpoints.clone(), inner })
    }
}

#[derive(Clone, Debug)]
struct LoadBalancingConnector {
    endpoints: Endpoints,
    inner: SharedHttpConnector,
}

impl HttpConnector for LoadBalancingConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let this = self.clone();
        HttpConnectorFuture::new(async move {
            let mut request = request;
            for _ in 1..CONNECTS_MAX {
                let Some(copy) = request.try_clone() else { break };
                let address = this.endpoints.next();
                match this.inner.call(route_to_node(request, &address)?).await {
                    Err(error) if never_connected(&error) => this.endpoints.report_failure(&address),
                    result => return this.report_if_failed(&address, result),
                }
                request = copy;
            }
            let address = this.endpoints.next();
            let result = this.inner.call(route_to_node(request, &address)?).await;
            this.report_if_failed(&address, result)
        })
    }
}

impl LoadBalancingConnector {
    fn report_if_failed<T>(&self, address: &Address, result: Result<T, ConnectorError>) -> Result<T, ConnectorError> {
        if result.as_ref().is_err_and(|error| !error.is_user()) {
            self.endpoints.report_failure(address);
        }
        result
    }
}

/// Points the request at the node `address`, keeping the host name that the request was signed for.
fn route_to_node(mut request: HttpRequest, address: &Address) -> Result<HttpRequest, ConnectorError> {
    let signed_for: Uri = request.uri().parse().map_err(|error| ConnectorError::user(Box::new(error)))?;
    if request.headers().get("host").is_none()
        && let Some(authority) = signed_for.authority()
    {
        request
            .headers_mut()
            .try_insert("host", authority.as_str().to_owned())
            .map_err(|error| ConnectorError::user(error.into()))?;
    }
    let path = signed_for.path_and_query().map_or("/", |path| path.as_str());
    request.set_uri(format!("http://{address}{path}")).map_err(|error| ConnectorError::user(error.into()))?;
    Ok(request)
}

/// Returns whether the error occurred while connecting, before anything was sent.
fn never_connected(error: &ConnectorError) -> bool {
    let mut cause: Option<&(dyn StdError + 'static)> = Some(error);
    while let Some(error) = cause {
        if error.downcast_ref::<hyper_util::client::legacy::Error>().is_some_and(|error| error.is_connect()) {
            return true;
        }
        cause = error.source();
    }
    false
}

#[cfg(test)]
#[path = "../../src/test_server.rs"]
mod test_server;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_server::{Handler, TestServer};
    use aws_smithy_http_client::Connector;
    use bytes::Bytes;
    use http::Response;
    use std::sync::Arc;

    fn empty_ok_handler() -> Handler {
        Arc::new(|_| Response::new(Bytes::new()))
    }

    fn connector(endpoints: &Endpoints) -> SharedHttpConnector {
        let inner = SharedHttpConnector::new(Connector::builder().build_http());
        SharedHttpConnector::new(LoadBalancingConnector { endpoints: endpoints.clone(), inner })
    }

    fn request() -> HttpRequest {
        let mut request = HttpRequest::empty();
        request.set_method("POST").expect("valid method");
        request.set_uri("http://stator/").expect("valid URI");
        request
    }

    #[tokio::test]
    async fn requests_are_balanced_and_dead_nodes_are_skipped() {
        let mut servers = Vec::new();
        for _ in 0..3 {
            servers.push(TestServer::start(empty_ok_handler()).await);
        }
        let dead = servers.pop().expect("three").address.clone();
        let addresses = servers.iter().map(|server| server.address.clone()).chain([dead.clone()]).collect();
        let endpoints = Endpoints::fixed(addresses).expect("three");
        let connector = connector(&endpoints);
        for _ in 0..12 {
            let response = connector.call(request()).await.expect("two of the three nodes are alive");
            assert_eq!(response.status().as_u16(), 200);
        }
        assert!(servers.iter().all(|server| server.requests() >= 4), "both live nodes should receive requests");
        assert!(!endpoints.live_nodes().contains(&dead));
    }

    #[tokio::test]
    async fn request_keeps_the_signed_host_name() {
        let server = TestServer::start(Arc::new(|request| {
            let status = if request.headers()["host"] == "stator" { 200 } else { 400 };
            Response::builder().status(status).body(Bytes::new()).expect("valid response")
        }))
        .await;
        let endpoints = Endpoints::fixed(vec![server.address.clone()]).expect("one");
        let response = connector(&endpoints).call(request()).await.expect("the server is running");
        assert_eq!(response.status().as_u16(), 200);
    }

    #[tokio::test]
    async fn connect_error_is_returned_to_the_sdk_if_no_node_is_reachable() {
        let address = TestServer::start(empty_ok_handler()).await.address.clone();
        let endpoints = Endpoints::fixed(vec![address]).expect("one");
        let error = connector(&endpoints).call(request()).await.expect_err("the server has stopped");
        assert!(error.is_io() && never_connected(&error), "{error:?}");
    }
}
