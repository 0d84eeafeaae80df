//! An in-process HTTP server for tests. It replies through a given handler, counts requests, and can be stopped.
//! The tests of `bench/load_generator` include this file too.

use crate::Address;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tokio::{net::TcpListener, task::JoinSet};

/// Computes the server's response to a request.
pub type Handler = Arc<dyn Fn(&Request<Bytes>) -> Response<Bytes> + Send + Sync>;

/// A test HTTP server. Dropping it stops the server and closes all its connections.
pub struct TestServer {
    pub address: Address,
    requests: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl TestServer {
    /// Starts a server on a free port.
    pub async fn start(handler: Handler) -> TestServer {
        TestServer::start_at("127.0.0.1:0", handler).await
    }

    pub async fn start_at(address: &str, handler: Handler) -> TestServer {
        let listener = TcpListener::bind(address).await.expect("the port is free");
        let address =
            Address::parse(&listener.local_addr().expect("the listener is bound").to_string()).expect("valid address");
        let requests = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, requests.clone(), handler));
        TestServer { address, requests, _tasks: tasks }
    }

    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::SeqCst)
    }
}

/// Serves HTTP/1.1 and, for gRPC, HTTP/2.
async fn serve(listener: TcpListener, requests: Arc<AtomicU64>, handler: Handler) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let (requests, handler) = (requests.clone(), handler.clone());
        connections.spawn(async move {
            let service = service_fn(move |request: Request<Incoming>| {
                let (requests, handler) = (requests.clone(), handler.clone());
                async move {
                    requests.fetch_add(1, Ordering::SeqCst);
                    let (head, body) = request.into_parts();
                    let body = body.collect().await?.to_bytes();
                    Ok::<_, hyper::Error>(handler(&Request::from_parts(head, body)).map(Full::new))
                }
            });
            let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            drop(server.serve_connection(TokioIo::new(stream), service).await);
        });
    }
}
