//! A connection to a benchmarked database, with one request in flight. Reply bodies are counted and mostly discarded.

mod grpc;
mod http1;

use crate::Error;
use bytes::Bytes;
use grpc::Grpc;
use http::Request;
use http_body_util::Full;
use http1::Http1;
use stator_client::Address;
use std::time::Duration;
use tokio::{net::TcpStream, time::timeout};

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

/// A request, encoded for its protocol.
#[derive(Debug)]
pub enum EncodedRequest<'a> {
    /// The HTTP head and body in wire format.
    Http1(&'a [u8]),
    Grpc(Box<Request<Full<Bytes>>>),
}

pub struct Connection {
    pub address: Address,
    transport: Transport,
}

enum Transport {
    Http1(Http1),
    Grpc(Grpc),
}

/// The server's reply to a request.
#[derive(Debug)]
pub enum Reply {
    Success { body_bytes: usize, kept: Vec<u8> },
    Refused { status: u16, body: String },
}

impl Connection {
    pub async fn open(address: Address, protocol: Protocol) -> Result<Connection, Error> {
        let unreachable = |reason: String| Error::unreachable(&address, reason);
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address.as_str()))
            .await
            .map_err(|_| unreachable("connection timed out".into()))?
            .map_err(|error| unreachable(error.to_string()))?;
        stream.set_nodelay(true).map_err(|error| unreachable(error.to_string()))?;
        let transport = match protocol {
            Protocol::Http1 => Transport::Http1(Http1::new(stream)),
            Protocol::Grpc => {
                Transport::Grpc(Grpc::open(stream).await.map_err(|error| unreachable(error.to_string()))?)
            }
        };
        Ok(Connection { transport, address })
    }

    /// Sends the request and reads the whole reply. Keeps the first `keep_bytes_max` bytes of a successful reply's
    /// body. The connection must not be reused after an error.
    pub async fn exchange(&mut self, request: EncodedRequest<'_>, keep_bytes_max: usize) -> Result<Reply, Error> {
        let unreachable = |reason: String| Error::unreachable(&self.address, reason);
        let exchange = async {
            match (&mut self.transport, request) {
                (Transport::Http1(transport), EncodedRequest::Http1(bytes)) => {
                    transport.exchange(bytes, keep_bytes_max).await.map_err(|error| error.to_string())
                }
                (Transport::Grpc(transport), EncodedRequest::Grpc(request)) => {
                    transport.exchange(*request, keep_bytes_max).await.map_err(|error| error.to_string())
                }
                _ => panic!("the request and the connection must use the same protocol"),
            }
        };
        match timeout(REPLY_TIMEOUT, exchange).await {
            Ok(result) => result.map_err(unreachable),
            Err(_) => Err(unreachable(format!("no reply within {} s", REPLY_TIMEOUT.as_secs()))),
        }
    }

    /// Returns the `x-stator-route` header of the last reply.
    pub fn route_hint(&self) -> Option<&str> {
        if let Transport::Http1(transport) = &self.transport { transport.route_hint.as_deref() } else { None }
    }

    /// Returns whether the connection can be reused for another request.
    pub fn is_reusable(&self) -> bool {
        match &self.transport {
            Transport::Http1(transport) => transport.keep_alive,
            Transport::Grpc(_) => true,
        }
    }
}
