//! A minimal test client built directly on hyper, so that tests see the exact bytes of each reply.

use super::fixture::{Edge, with_timeout};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value as Json;
use stator_signer::Signer;
use tokio::net::TcpStream;

/// A fully received HTTP reply.
#[derive(Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Parses the body as JSON, after asserting that the checksum, request id and other standard headers are valid.
    pub fn json(&self) -> Json {
        assert_eq!(self.header("x-amz-crc32"), crc32fast::hash(&self.body).to_string());
        assert_eq!(self.header("x-amzn-requestid").len(), 52);
        assert_eq!(self.header("content-type"), "application/x-amz-json-1.0");
        assert!(!self.header("date").is_empty());
        serde_json::from_slice(&self.body).expect("the body should be JSON")
    }

    /// Returns the status code and the error's short name.
    pub fn error(&self) -> (u16, String) {
        let json = self.json();
        let name = json["__type"].as_str().and_then(|name| name.split('#').nth(1)).unwrap_or_default();
        (self.status.as_u16(), name.to_owned())
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("the body should be UTF-8")
    }
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// A test client with a single HTTP connection.
pub struct Client {
    sender: Sender,
    host: String,
}

impl Client {
    pub async fn connect(edge: &Edge) -> Client {
        let stream = TcpStream::connect(edge.address).await.expect("connecting to the gateway should succeed");
        Client::over(stream, edge.address.to_string()).await
    }

    pub async fn over<S>(stream: S, host: String) -> Client
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
    {
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.expect("the HTTP/1.1 handshake should succeed");
        tokio::spawn(connection);
        Client { sender: Sender::Http1(sender), host }
    }

    pub async fn connect_http2(edge: &Edge) -> Client {
        let stream = TcpStream::connect(edge.address).await.expect("connecting to the gateway should succeed");
        Client::over_http2(stream, edge.address.to_string()).await
    }

    pub async fn over_http2<S>(stream: S, host: String) -> Client
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
    {
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (sender, connection) = handshake.await.expect("the HTTP/2 handshake should succeed");
        tokio::spawn(connection);
        Client { sender: Sender::Http2(sender), host }
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    /// Waits until the server has closed the connection.
    pub async fn closed(&mut self) {
        while !self.is_closed() {
            let ready = match &mut self.sender {
                Sender::Http1(sender) => with_timeout(sender.ready()).await,
                Sender::Http2(sender) => with_timeout(sender.ready()).await,
            };
            if ready.is_err() {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    pub fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }

    pub async fn try_send(&mut self, mut request: Request<Full<Bytes>>) -> Result<Reply, hyper::Error> {
        let response = match &mut self.sender {
            Sender::Http1(sender) => {
                let host = HeaderValue::from_str(&self.host).expect("the host should be a valid header value");
                request.headers_mut().entry("host").or_insert(host);
                with_timeout(async {
                    sender.ready().await?;
                    sender.send_request(request).await
                })
                .await?
            }
            Sender::Http2(sender) => {
                let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
                let uri = format!("http://{}{path}", self.host);
                *request.uri_mut() = uri.parse().expect("the URI should be valid");
                with_timeout(sender.send_request(request)).await?
            }
        };
        let (head, body) = response.into_parts();
        let body = with_timeout(body.collect()).await?.to_bytes();
        Ok(Reply { status: head.status, headers: head.headers, body })
    }

    pub async fn send(&mut self, request: Request<Full<Bytes>>) -> Reply {
        self.try_send(request).await.expect("the server should reply")
    }

    pub async fn call(&mut self, operation: &str, body: Json) -> Reply {
        self.send(request(operation, body.to_string())).await
    }

    /// Calls an operation, asserts that it succeeds, and returns the reply's JSON.
    pub async fn ok(&mut self, operation: &str, body: Json) -> Json {
        let reply = self.call(operation, body).await;
        assert_eq!(reply.status, StatusCode::OK, "{operation}: {}", reply.text());
        reply.json()
    }

    pub async fn get(&mut self, path: &str) -> Reply {
        self.send(plain("GET", path)).await
    }

    /// Creates the table `music` with the hash key `artist` and the range key `song`.
    pub async fn create_table(&mut self) -> Json {
        let attribute = |name: &str| serde_json::json!({"AttributeName": name, "AttributeType": "S"});
        let key = |name: &str, kind: &str| serde_json::json!({"AttributeName": name, "KeyType": kind});
        self.ok(
            "CreateTable",
            serde_json::json!({
                "TableName": "music",
                "AttributeDefinitions": [attribute("artist"), attribute("song")],
                "KeySchema": [key("artist", "HASH"), key("song", "RANGE")],
                "BillingMode": "PAY_PER_REQUEST",
            }),
        )
        .await
    }
}

/// Builds an unsigned DynamoDB request.
pub fn request(operation: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    let mut request = plain("POST", "/");
    *request.body_mut() = Full::new(body.into());
    let target = format!("DynamoDB_20120810.{operation}");
    set(&mut request, "x-amz-target", &target);
    set(&mut request, "content-type", "application/x-amz-json-1.0");
    request
}

/// Signs a DynamoDB request for the given host and body.
pub fn sign(
    mut request: Request<Full<Bytes>>,
    (host, body): (&str, &str),
    signer: &Signer,
    now_ms: u64,
) -> Request<Full<Bytes>> {
    let target = request.headers()["x-amz-target"].clone();
    let mut signed = Request::post("/").header("host", host).header("x-amz-target", target).body(()).unwrap();
    signer.sign(&mut signed, body.as_bytes(), now_ms).unwrap();
    signed.headers_mut().remove("host");
    request.headers_mut().extend(signed.into_parts().0.headers);
    request
}

pub fn plain(method: &str, path: &str) -> Request<Full<Bytes>> {
    let request = Request::builder().method(method).uri(path).body(Full::default());
    request.expect("the method and path should be valid")
}

pub fn set(request: &mut Request<Full<Bytes>>, name: &str, value: &str) {
    let name: HeaderName = name.parse().expect("the header name should be valid");
    request.headers_mut().insert(name, HeaderValue::from_str(value).expect("the header value should be valid"));
}
