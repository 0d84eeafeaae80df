//! Lets `object_store` send its requests with our HTTP client. Its own adapter for `reqwest` would add HTTP/2, and
//! assumes that every URL is valid, although some come from environment variables.

use http_body_util::BodyExt;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    },
};
use stator_http_client::{Body, HttpOptions};

/// A pool of HTTP and HTTPS connections. Its clones share the connections.
#[derive(Clone, Debug)]
pub struct PooledConnector(stator_http_client::HttpClient);

impl PooledConnector {
    pub fn new(tls: rustls::ClientConfig) -> Result<PooledConnector, String> {
        let options = HttpOptions::pooled(Some(tls));
        stator_http_client::HttpClient::new(options).map(PooledConnector).map_err(|error| error.to_string())
    }
}

impl HttpConnector for PooledConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for PooledConnector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.send(request.map(Body::wrap)).await.map_err(|error| {
            HttpError::new(if error.is_connect { HttpErrorKind::Connect } else { HttpErrorKind::Request }, error)
        })?;
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
