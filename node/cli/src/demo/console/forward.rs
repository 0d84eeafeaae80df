//! Forwards API requests to a node of the first region. The node verifies the signature, so the path, the body and all
//! end-to-end headers, including `Host`, stay unchanged. Bodies are streamed, because objects can be large.
//!
//! It uses hyper directly, because reqwest would add an `Accept` header.

use super::response::json_response;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{Either, Full};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use serde_json::json;
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};
use tokio::{net::TcpStream, sync::watch, time::timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time until the head of the response, including the wait for the nodes to start.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// A body from a connection, or from the demo itself.
pub type Body = Either<Incoming, Full<Bytes>>;

/// The state of one node. A node's id is its position in the list of routes, plus one.
#[derive(Clone)]
pub struct Route {
    pub address: String,
    pub has_fault: bool,
    pub is_alive: bool,
}

pub struct Forwarder {
    /// Empty until the nodes have started.
    routes: watch::Receiver<Vec<Route>>,
    /// The index of the node that got the last request. It is preferred, so that the user reads their own writes.
    current: AtomicUsize,
}

impl Forwarder {
    pub fn new(routes: watch::Receiver<Vec<Route>>) -> Forwarder {
        Forwarder { routes, current: AtomicUsize::new(0) }
    }

    /// Returns a node's response, or a 503 in DynamoDB's error format.
    pub async fn forward(&self, mut request: Request<Body>) -> Response<Body> {
        remove_hop_by_hop_headers(request.headers_mut());
        match timeout(REQUEST_TIMEOUT, self.send(request)).await {
            Ok(Ok(response)) => response.map(Either::Left),
            Ok(Err(message)) => unavailable(&message),
            Err(_) => unavailable("no node answered in time. The request may have taken effect"),
        }
    }

    /// Sends the request to the first node that accepts a connection. It is never sent twice, because it may be a
    /// write. Each request opens its own connection: on a reused one, a failure would not show whether the node has
    /// received the request.
    async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>, String> {
        wait_for(self.routes.clone(), |routes| !routes.is_empty()).await;
        let routes = self.routes.borrow().to_vec();
        for index in candidates(&routes, self.current.load(Ordering::Relaxed)) {
            let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(routes[index].address.as_str())).await;
            let Ok(Ok(stream)) = connected else { continue };
            self.current.store(index, Ordering::Relaxed);
            // A paused or isolated node keeps the connection open, so the fault itself must end the request.
            let fault = move |routes: &[Route]| routes[index].has_fault;
            let outcome = tokio::select! {
                biased;
                () = wait_for(self.routes.clone(), fault) => Err("a fault hit it".to_owned()),
                outcome = exchange(stream, request, wait_for(self.routes.clone(), fault)) => outcome,
            };
            let id = index + 1;
            return outcome
                .map_err(|reason| format!("node {id} did not answer: {reason}. The request may have taken effect"));
        }
        Err("no node of the demo is working: heal a node, then try again".to_owned())
    }
}

/// Waits until the routes satisfy `condition`, or until the demo ends.
async fn wait_for(mut routes: watch::Receiver<Vec<Route>>, condition: impl Fn(&[Route]) -> bool) {
    let _ = routes.wait_for(|routes| condition(routes)).await;
}

/// Returns the indexes of the nodes without a fault, in the order in which to try them.
fn candidates(routes: &[Route], current: usize) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..routes.len()).filter(|index| !routes[*index].has_fault).collect();
    indexes.sort_by_key(|index| (!routes[*index].is_alive, *index != current));
    indexes
}

/// Returns the head of the response. The connection lasts until its body ends or is dropped, or until `fault`.
async fn exchange(
    stream: TcpStream,
    request: Request<Body>,
    fault: impl Future<Output = ()> + Send + 'static,
) -> Result<Response<Incoming>, String> {
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    tokio::spawn(async move {
        // The response reports the connection's errors.
        tokio::select! {
            _ = connection => {}
            () = fault => {}
        }
    });
    let mut response = sender.send_request(request).await.map_err(|error| error.to_string())?;
    remove_hop_by_hop_headers(response.headers_mut());
    Ok(response)
}

pub fn full(bytes: Bytes) -> Body {
    Either::Right(Full::new(bytes))
}

/// Removes the headers that describe one connection (RFC 9110, section 7.6.1).
fn remove_hop_by_hop_headers(headers: &mut HeaderMap) {
    for name in [header::CONNECTION, header::TRANSFER_ENCODING, header::UPGRADE] {
        headers.remove(name);
    }
}

fn unavailable(message: &str) -> Response<Body> {
    let error = json!({"__type": "com.amazonaws.dynamodb.v20120810#ServiceUnavailable", "message": message});
    let mut response = json_response(StatusCode::SERVICE_UNAVAILABLE, &error);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-amz-json-1.0"));
    response.map(full)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use tokio::{io::AsyncReadExt, net::TcpListener};

    #[test]
    fn candidates_skip_faulty_nodes_and_prefer_the_current_one_while_it_is_alive() {
        let routes = [(false, false), (true, true), (false, true), (false, true)].map(|(has_fault, is_alive)| Route {
            address: String::new(),
            has_fault,
            is_alive,
        });
        assert_eq!(candidates(&routes, 3), [3, 2, 0]);
        assert_eq!(candidates(&routes, 0), [2, 3, 0]);
        assert_eq!(candidates(&routes, 1), [2, 3, 0]);
    }

    #[tokio::test]
    async fn forward_skips_a_closed_port_and_fails_without_a_retry_when_a_fault_hits_the_node() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
        let address = listener.local_addr().expect("get the address").to_string();
        let routes = ["127.0.0.1:1".to_owned(), address.clone(), address];
        let routes = routes.map(|address| Route { address, has_fault: false, is_alive: true });
        let (sender, receiver) = watch::channel(routes.to_vec());
        let forwarder = Forwarder::new(receiver);
        let paused_node = async {
            let (mut stream, _) = listener.accept().await.expect("accept");
            stream.read_u8().await.expect("read the start of the request");
            sender.send_modify(|routes| routes[1].has_fault = true);
            stream
        };
        let (response, _stream) = tokio::join!(forwarder.forward(Request::new(full(Bytes::new()))), paused_node);
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        let body = response.into_body().collect().await.expect("read the body").to_bytes();
        assert!(String::from_utf8_lossy(&body).contains("node 2 did not answer: a fault hit it"));
    }
}
