//! A connection to a benchmarked database, with one request in flight. Reply bodies are counted and mostly discarded.
//!
//! Each database is driven through the usual library for its protocol, hyper or tonic, so that none is favoured.

use crate::{Error, etcd::EtcdRequest};
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode, header::CONNECTION};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use stator_client::{Address, ROUTE_HEADER};
use std::{error::Error as _, time::Duration};
use tokio::{net::TcpStream, time::timeout};
use tonic::{client::Grpc, transport::Channel};

type TransportError = Box<dyn std::error::Error + Send + Sync>;

/// Time to wait for a reply before the server is considered unreachable.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes of an error reply's body that are kept for display.
const REFUSAL_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    Http1,
    Grpc,
}

#[derive(Debug)]
pub enum OutgoingRequest {
    Http1(Box<Request<Bytes>>),
    Grpc(EtcdRequest),
}

pub struct Connection {
    pub address: Address,
    transport: Transport,
    /// The headers of the last reply over HTTP/1.1.
    reply_headers: HeaderMap,
}

enum Transport {
    Http1(http1::SendRequest<Full<Bytes>>),
    Grpc(Grpc<Channel>),
}

impl Transport {
    async fn open(address: &Address, protocol: Protocol) -> Result<Transport, TransportError> {
        match protocol {
            Protocol::Http1 => {
                let stream = TcpStream::connect(address.as_str()).await?;
                stream.set_nodelay(true)?;
                let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
                // The task ends when the sender is dropped, and reports its errors through the sender.
                tokio::spawn(connection);
                Ok(Transport::Http1(sender))
            }
            Protocol::Grpc => {
                let channel = Channel::from_shared(format!("http://{address}"))?.connect().await?;
                Ok(Transport::Grpc(Grpc::new(channel)))
            }
        }
    }
}

/// The server's reply to a request.
#[derive(Debug)]
pub enum Reply {
    Success { body_bytes: usize, kept: Vec<u8> },
    Refused { status: u16, body: String },
}

impl Connection {
    pub async fn open(address: Address, protocol: Protocol) -> Result<Connection, Error> {
        let transport = timeout(CONNECT_TIMEOUT, Transport::open(&address, protocol))
            .await
            .unwrap_or_else(|_| Err("connection timed out".into()))
            .map_err(|error| Error::unreachable(&address, root_cause(&*error)))?;
        Ok(Connection { transport, address, reply_headers: HeaderMap::new() })
    }

    /// Sends the request and reads the whole reply. Keeps the first `keep_bytes_max` bytes of a successful HTTP/1.1
    /// reply's body. The connection must not be reused after an error.
    pub async fn exchange(&mut self, request: OutgoingRequest, keep_bytes_max: usize) -> Result<Reply, Error> {
        timeout(REPLY_TIMEOUT, self.send(request, keep_bytes_max))
            .await
            .unwrap_or_else(|_| Err(format!("no reply within {} s", REPLY_TIMEOUT.as_secs()).into()))
            .map_err(|error| Error::unreachable(&self.address, root_cause(&*error)))
    }

    async fn send(&mut self, request: OutgoingRequest, keep_bytes_max: usize) -> Result<Reply, TransportError> {
        match (&mut self.transport, request) {
            (Transport::Http1(sender), OutgoingRequest::Http1(request)) => {
                sender.ready().await?;
                let (head, mut body) = sender.send_request(request.map(Full::new)).await?.into_parts();
                self.reply_headers = head.headers;
                let keep_bytes_max = if head.status == StatusCode::OK { keep_bytes_max } else { REFUSAL_BYTES_MAX };
                let (mut body_bytes, mut kept) = (0, Vec::new());
                while let Some(frame) = body.frame().await {
                    let data = frame?.into_data().unwrap_or_default();
                    body_bytes += data.len();
                    kept.extend(data.iter().take(keep_bytes_max - kept.len()));
                }
                Ok(match head.status.as_u16() {
                    200 => Reply::Success { body_bytes, kept },
                    status => Reply::Refused { status, body: String::from_utf8_lossy(&kept).into_owned() },
                })
            }
            (Transport::Grpc(client), OutgoingRequest::Grpc(request)) => {
                client.ready().await?;
                match request.send(client).await {
                    Ok(body_bytes) => Ok(Reply::Success { body_bytes, kept: Vec::new() }),
                    // tonic also reports a broken connection as a status, but only then does it have a source.
                    Err(status) if status.source().is_some() => Err(status.into()),
                    Err(status) => Ok(Reply::Refused { status: status.code() as u16, body: status.message().into() }),
                }
            }
            _ => panic!("the request and the connection must use the same protocol"),
        }
    }

    /// Returns the `x-stator-route` header of the last reply.
    pub fn route_hint(&self) -> Option<&str> {
        self.reply_headers.get(ROUTE_HEADER)?.to_str().ok()
    }

    /// Returns whether the connection can be reused for another request.
    pub fn is_reusable(&self) -> bool {
        !self.reply_headers.get(CONNECTION).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"))
    }
}

/// The outer errors of hyper and tonic say little more than "transport error".
fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    /// Reads a reply that arrives in the given chunks. Returns its status, body length and keep-alive flag, or `None`
    /// on an error.
    async fn check(chunks: &'static [&'static str]) -> Option<(u16, usize, bool)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = Address::parse(&listener.local_addr().expect("bound").to_string()).expect("valid address");
        let mut connection = Connection::open(address, Protocol::Http1).await.expect("the listener is open");
        let (mut peer, _) = listener.accept().await.expect("the client has connected");
        peer.set_nodelay(true).expect("TCP_NODELAY can be set");
        let writer = tokio::spawn(async move {
            let mut request_bytes = [0; "GET / HTTP/1.1\r\n\r\n".len()];
            peer.read_exact(&mut request_bytes).await.expect("the client sends a request");
            for chunk in chunks {
                peer.write_all(chunk.as_bytes()).await.expect("the client is still reading");
                tokio::task::yield_now().await;
            }
        });
        let reply = connection.exchange(OutgoingRequest::Http1(Box::default()), 4).await;
        writer.await.expect("the writer task does not panic");
        match reply.ok()? {
            Reply::Success { body_bytes, kept } => {
                assert!(kept.len() <= 4);
                Some((200, body_bytes, connection.is_reusable()))
            }
            Reply::Refused { status, body } => Some((status, body.len(), connection.is_reusable())),
        }
    }

    #[tokio::test]
    async fn fragmented_replies_are_read_and_malformed_ones_rejected() {
        for (chunks, expected) in [
            (&["HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello"] as &[&str], Some((200, 5, true))),
            (&["HTTP/1.1 20", "0 OK\r\ncontent-length:5\r", "\n\r\nhe", "llo"], Some((200, 5, true))),
            (&["HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"], Some((200, 0, false))),
            (&["HTTP/1.1 400 Bad\r\nContent-Length: 6\r\n\r\nno", " way"], Some((400, 6, true))),
            (&["HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel"], None),
            (&["HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhel"], Some((200, 2, true))),
            (&["HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n"], Some((200, 2, true))),
            (&["SSH-2.0-x\r\n"], None),
            (&[], None),
        ] {
            assert_eq!(check(chunks).await, expected, "{chunks:?}");
        }
    }
}
