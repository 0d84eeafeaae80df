//! Accepts connections, checks the `Host` header, and passes each request to the files, the calls or the forwarder.

use super::{
    calls::Calls,
    forward::{Body, Forwarder, full},
    response::{Rejection, json_response},
};
use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode, header, uri::Authority};
use http_body_util::{BodyExt, Either, LengthLimitError, Limited};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use stator_server::console::{Authentication, Config};
use std::{convert::Infallible, net::IpAddr, pin::pin, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};

/// Further connections wait in the kernel's queue. A browser opens up to six.
pub const CONNECTIONS_MAX: usize = 64;
const CALL_BYTES_MAX: usize = 4 << 10;
/// The timeout for reading a request's head, or the body of a call. It also closes idle connections.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// After this long, a connection takes no new request. After twice as long it is closed, even if the client has not
/// read its response.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(5 * 60);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub struct Server {
    pub region: &'static str,
    pub calls: Calls,
    pub forwarder: Forwarder,
}

impl Server {
    /// Serves connections forever.
    pub async fn serve(self, listener: TcpListener) {
        let (server, permits) = (Arc::new(self), Arc::new(Semaphore::new(CONNECTIONS_MAX)));
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                // The process may be out of file descriptors until a connection closes.
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let server = server.clone();
            tokio::spawn(async move {
                server.serve_connection(stream).await;
                drop(permit);
            });
        }
    }

    /// Serves one connection. Its errors are ignored, because they affect only this client.
    async fn serve_connection(self: Arc<Self>, stream: TcpStream) {
        let _ = stream.set_nodelay(true);
        let service = service_fn(move |request: Request<Incoming>| {
            let server = self.clone();
            async move {
                let refuse =
                    |(status, message): Rejection| json_response(status, &json!({"message": message})).map(full);
                Ok::<_, Infallible>(server.respond(request).await.unwrap_or_else(refuse))
            }
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        if timeout(CONNECTION_LIFETIME, connection.as_mut()).await.is_err() {
            connection.as_mut().graceful_shutdown();
            let _ = timeout(CONNECTION_LIFETIME, connection).await;
        }
    }

    async fn respond(&self, request: Request<Incoming>) -> Result<Response<Body>, Rejection> {
        let (head, body) = request.into_parts();
        if !has_loopback_host(&head.headers) {
            let message = "the demo answers only requests for localhost: open the address that it printed";
            return Err((StatusCode::FORBIDDEN, message.to_owned()));
        }
        if let Some(name) = head.uri.path().strip_prefix("/demo/") {
            self.calls.authorize(&head)?;
            let body = read_call(body).await?;
            let reply = self.calls.answer(name, &body).await?;
            return Ok(json_response(StatusCode::OK, &reply).map(full));
        }
        let config = Config { authentication: Authentication::Demo, region: self.region };
        if let Some(response) = stator_server::console::respond(&head, &config) {
            return Ok(response.map(full));
        }
        Ok(self.forwarder.forward(Request::from_parts(head, Either::Left(body))).await)
    }
}

/// Returns whether the `Host` header names this machine. Any other name may belong to a web site that resolves it to
/// the loopback address (DNS rebinding). The port is not checked, so that an SSH tunnel works.
fn has_loopback_host(headers: &HeaderMap) -> bool {
    let authority = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    authority.is_some_and(|authority| {
        let host = authority.host();
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
    })
}

async fn read_call(body: Incoming) -> Result<Bytes, Rejection> {
    match timeout(READ_TIMEOUT, Limited::new(body, CALL_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err((StatusCode::PAYLOAD_TOO_LARGE, format!("the request's body must not exceed {CALL_BYTES_MAX} bytes")))
        }
        _ => Err((StatusCode::BAD_REQUEST, "the request's body did not arrive completely".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn has_loopback_host_rejects_names_that_a_web_site_can_own() {
        let is_accepted = |host: &'static str| {
            has_loopback_host(&HeaderMap::from_iter([(header::HOST, HeaderValue::from_static(host))]))
        };
        for host in ["127.0.0.1:8080", "localhost:9000", "[::1]:8080", "localhost"] {
            assert!(is_accepted(host), "{host}");
        }
        for host in ["example.com:8080", "127.0.0.1.example.com", "localhost.example.com", "192.0.2.1", ""] {
            assert!(!is_accepted(host), "{host}");
        }
        assert!(!has_loopback_host(&HeaderMap::new()));
    }
}
