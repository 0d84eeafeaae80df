//! The HTTPS client that a real node uses. It follows no redirects.

use crate::verifier::Fetcher;
use bytes::Bytes;
use http::{Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use stator_environment::{BoxFuture, Environment};
use std::{error::Error, sync::Arc};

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
            let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_only().enable_http1().build();
            let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
            let request = Request::get(url).header(header::USER_AGENT, "stator").body(Empty::<Bytes>::new());
            let request = request.map_err(|error| describe(&error))?;
            let response = client.request(request).await.map_err(|error| describe(&error))?;
            if response.status() != StatusCode::OK {
                return Err(format!("the response has status {}", response.status()));
            }
            let body = Limited::new(response.into_body(), bytes_max).collect().await;
            Ok(body.map_err(|error| describe(&*error))?.to_bytes())
        })
    }
}

/// Returns an error's message with those of its causes, because hyper's own message omits the reason.
fn describe(error: &dyn Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", describe(source)),
        None => error.to_string(),
    }
}
