//! The HTTPS client that a real node uses. It follows no redirects.

use crate::verifier::Fetcher;
use bytes::Bytes;
use http::{Request, StatusCode, Uri, header};
use stator_environment::{BoxFuture, Environment};
use stator_http_client::{HttpClient, HttpOptions, read_body};
use std::sync::Arc;

/// Reads the trusted certificates from disk. The error is for the log.
pub type LoadTls = Arc<dyn Fn() -> Result<rustls::ClientConfig, String> + Send + Sync>;

/// Opens a new connection for each request, because requests are rare.
pub struct HttpsFetcher {
    /// The node's environment.
    pub environment: Environment,
    /// Called for each request, so that a changed CA file needs no restart.
    pub load_tls: LoadTls,
}

impl Fetcher for HttpsFetcher {
    fn get(&self, url: Uri, bytes_max: usize) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let load_tls = self.load_tls.clone();
            let tls = self.environment.blocking(move || load_tls()).await.ok_or("the node is stopping")??;
            let options = HttpOptions { tls: Some(tls), is_https_only: true, ..HttpOptions::default() };
            let client = HttpClient::new(options).map_err(|error| error.to_string())?;
            let request = Request::get(url).header(header::USER_AGENT, "stator").body(Bytes::new());
            let request = request.map_err(|error| error.to_string())?;
            let response = client.send(request).await.map_err(|error| error.to_string())?;
            if response.status() != StatusCode::OK {
                return Err(format!("the response has status {}", response.status()));
            }
            read_body(response.into_body(), bytes_max).await.map_err(|error| error.to_string())
        })
    }
}
