//! Lets `aws-config` send its requests with our HTTP client, which has the trusted certificates.

use aws_smithy_runtime_api::client::{
    http::{HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn},
    orchestrator::{HttpRequest, HttpResponse},
    result::ConnectorError,
};
use bytes::Bytes;
use stator_http_client::HttpClient;
use std::{error::Error, time::Duration};
use tokio::time::timeout;

/// Applies unless the provider has its own timeouts, as that of the instance's role does.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub fn sdk_client(http: HttpClient) -> SharedHttpClient {
    http_client_fn(move |settings, _| {
        let timeouts = settings.connect_timeout().zip(settings.read_timeout());
        let timeout = timeouts.map_or(REQUEST_TIMEOUT, |(connect, read)| connect.saturating_add(read));
        SharedHttpConnector::new(Connector { http: http.clone(), timeout })
    })
}

#[derive(Clone, Debug)]
struct Connector {
    http: HttpClient,
    timeout: Duration,
}

impl Connector {
    async fn send(self, request: HttpRequest) -> Result<HttpResponse, Box<dyn Error + Send + Sync>> {
        let body = Bytes::copy_from_slice(request.body().bytes().ok_or("the request's body is a stream")?);
        let request = request.try_into_http1x()?.map(|_| body);
        let host = request.uri().host().unwrap_or_default().to_owned();
        let failed = |reason: &dyn Error| format!("no response from {host}: {reason}");
        let sent = timeout(self.timeout, self.http.fetch(request, RESPONSE_BYTES_MAX)).await;
        let response = sent.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        Ok(HttpResponse::try_from(response.map(Into::into))?)
    }
}

impl HttpConnector for Connector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let sending = self.clone().send(request);
        HttpConnectorFuture::new(async { sending.await.map_err(ConnectorError::io) })
    }
}
