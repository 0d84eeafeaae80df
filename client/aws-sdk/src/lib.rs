//! Client-side load balancing for the AWS SDK for Rust, across all nodes of a cluster.
//!
//! GetItem, PutItem, UpdateItem, DeleteItem and a Query of a table go to a node of their partition, once the [`Router`]
//! has learned it. Every other request goes to the next live node. If the connection fails, nothing was sent, so
//! another node is tried immediately. Any other failure is returned to the SDK, whose own retry goes to the next live
//! node. The request keeps the host name that it was signed for, so its signature is valid on every node. Only plain
//! HTTP is supported.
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
    orchestrator::{HttpRequest, HttpResponse},
    result::ConnectorError,
    runtime_components::RuntimeComponents,
};
use http::Uri;
use stator_client::{Address, Endpoints, ROUTE_HEADER, Router};
use std::error::Error as StdError;

/// Maximum number of nodes that one request attempt tries to connect to.
const CONNECTS_MAX: usize = 4;

/// An HTTP client that balances requests across the nodes of a cluster. Pass it to the SDK's configuration as
/// `http_client`. The endpoint URL can be any `http://` URL, because this client chooses the node.
#[derive(Clone, Debug)]
pub struct LoadBalancingClient {
    router: Router,
    routes_by_partition: bool,
    inner: SharedHttpClient,
}

impl LoadBalancingClient {
    /// Creates a client that routes by partition.
    pub fn new(endpoints: Endpoints) -> LoadBalancingClient {
        let (router, inner) = (Router::new(endpoints), Builder::new().build_http());
        LoadBalancingClient { router, routes_by_partition: true, inner }
    }

    /// Creates a client that sends every request to the next live node.
    pub fn round_robin(endpoints: Endpoints) -> LoadBalancingClient {
        LoadBalancingClient { routes_by_partition: false, ..LoadBalancingClient::new(endpoints) }
    }
}

impl HttpClient for LoadBalancingClient {
    fn http_connector(&self, settings: &HttpConnectorSettings, components: &RuntimeComponents) -> SharedHttpConnector {
        SharedHttpConnector::new(LoadBalancingConnector {
            router: self.router.clone(),
            routes_by_partition: self.routes_by_partition,
            inner: self.inner.http_connector(settings, components),
        })
    }
}

#[derive(Clone, Debug)]
struct LoadBalancingConnector {
    router: Router,
    routes_by_partition: bool,
    inner: SharedHttpConnector,
}

impl HttpConnector for LoadBalancingConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let this = self.clone();
        HttpConnectorFuture::new(async move {
            let mut request = request;
            for _ in 1..CONNECTS_MAX {
                let Some(copy) = request.try_clone() else { break };
                match this.send(request).await {
                    Err(error) if never_connected(&error) => request = copy,
                    result => return result,
                }
            }
            this.send(request).await
        })
    }
}

impl LoadBalancingConnector {
    /// Sends the request to one node, and reports the outcome to the router.
    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        let target = request.headers().get("x-amz-target").filter(|_| self.routes_by_partition);
        let attempt = self.router.attempt(target.unwrap_or_default(), request.body().bytes().unwrap_or_default());
        if attempt.is_routable() {
            request.headers_mut().insert(ROUTE_HEADER, "1");
        }
        let request = route_to_node(request, attempt.address())?;
        let result = self.inner.call(request).await;
        match &result {
            Ok(response) => attempt.finish(response.status().as_u16(), response.headers().get(ROUTE_HEADER)),
            Err(error) if error.is_user() => {}
            Err(_) => self.router.endpoints().report_failure(attempt.address()),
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
        let router = Router::new(endpoints.clone());
        SharedHttpConnector::new(LoadBalancingConnector { router, routes_by_partition: true, inner })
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
    async fn put_goes_to_the_hinted_leader_until_it_stops() {
        let leader = TestServer::start(empty_ok_handler()).await;
        let hint = format!("first=0; last=ffffffffffffffff; key=pk; nodes={}", leader.address);
        let follower = TestServer::start(Arc::new(move |request| {
            assert!(request.headers().contains_key(ROUTE_HEADER));
            Response::builder().header(ROUTE_HEADER, hint.as_str()).body(Bytes::new()).expect("valid response")
        }))
        .await;
        let endpoints = Endpoints::fixed(vec![follower.address.clone(), leader.address.clone()]).expect("two");
        let connector = connector(&endpoints);
        let put = || {
            let mut request = request();
            request.headers_mut().insert("x-amz-target", "DynamoDB_20120810.PutItem");
            *request.body_mut() = r#"{"TableName":"orders","Item":{"pk":{"S":"a"}}}"#.into();
            connector.call(request)
        };
        for _ in 0..10 {
            put().await.expect("both nodes are alive");
        }
        assert_eq!((follower.requests(), leader.requests()), (1, 9));

        drop(leader);
        // An attempt on a pooled connection may fail after it was sent. The SDK would retry it.
        while follower.requests() == 1 {
            drop(put().await);
        }
        assert_eq!(endpoints.live_nodes(), std::slice::from_ref(&follower.address));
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
