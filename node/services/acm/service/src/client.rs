//! The HTTPS client through which instant-acme calls the certificate authority. It follows no redirects.

use bytes::Bytes;
use http::{Method, Request, Uri, header::RETRY_AFTER};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use serde_json::Value;
use stator_environment::Environment;
use stator_http_client::{Body, HttpError, HttpOptions, read_body};
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use time::{OffsetDateTime, format_description::well_known::Rfc2822};

const RESPONSE_BYTES_MAX: usize = 256 << 10;

#[derive(Clone)]
pub(crate) struct AcmeClient {
    client: stator_http_client::HttpClient,
    environment: Environment,
    /// Receives the latest time that a `Retry-After` header has named, which instant-acme's errors omit.
    retry_at_ms: Arc<AtomicU64>,
}

impl AcmeClient {
    pub fn new(
        tls: rustls::ClientConfig,
        environment: Environment,
        retry_at_ms: Arc<AtomicU64>,
    ) -> Result<AcmeClient, Error> {
        let options = HttpOptions { is_https_only: true, ..HttpOptions::pooled(Some(tls)) };
        Ok(AcmeClient {
            client: stator_http_client::HttpClient::new(options).map_err(failed)?,
            environment,
            retry_at_ms,
        })
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, Error> {
        let is_directory = request.method() == Method::GET;
        let response = self.client.send(request.map(Body::wrap)).await.map_err(failed)?;
        let (mut parts, body) = response.into_parts();
        let now_ms = self.environment.clock.wall_ms();
        // instant-acme 0.8 can panic on a malformed response, so responses are checked first.
        if let Some(seconds) = parts.headers.remove(RETRY_AFTER).and_then(|it| delay_seconds(it.to_str().ok()?, now_ms))
        {
            parts.headers.insert(RETRY_AFTER, seconds.into());
            self.retry_at_ms.fetch_max(now_ms + u64::from(seconds) * 1_000, Ordering::Relaxed);
        }
        let body = read_body(body, RESPONSE_BYTES_MAX).await.map_err(failed)?;
        if is_directory && nonce_url(&body).is_none() {
            let text = format!("the response of --acme-directory has status {} and is no directory", parts.status);
            return Err(Error::Other(text.into()));
        }
        Ok(BytesResponse { parts, body: Box::new(body) })
    }
}

impl HttpClient for AcmeClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        Box::pin(self.clone().send(request))
    }
}

fn failed(error: HttpError) -> Error {
    Error::Other(Box::new(error))
}

fn nonce_url(directory: &[u8]) -> Option<Uri> {
    serde_json::from_slice::<Value>(directory).ok()?.get("newNonce")?.as_str()?.parse().ok()
}

/// Parses a `Retry-After` header, which has seconds or a date. The result is at least 1, so that polls always pause.
fn delay_seconds(header: &str, now_ms: u64) -> Option<u32> {
    let seconds = match OffsetDateTime::parse(header, &Rfc2822) {
        Ok(date) => u32::try_from(date.unix_timestamp() - (now_ms / 1_000) as i64).ok()?,
        Err(_) => header.parse::<u32>().ok()?,
    };
    Some(seconds.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_accepts_seconds_and_dates_and_ignores_other_text() {
        assert_eq!(delay_seconds("120", 0), Some(120));
        assert_eq!(delay_seconds("Thu, 01 Jan 1970 00:01:00 GMT", 10_000), Some(50));
        assert_eq!(delay_seconds("soon", 0), None);
    }
}
