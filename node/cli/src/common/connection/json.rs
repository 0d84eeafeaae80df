//! A minimal client for the read operations of services with AWS's JSON 1.0 protocol, such as Step Functions.

use super::{CALL_TIMEOUT, remote::Remote};
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;
use stator_server::error::ServerError;
use std::sync::Arc;
use tower::BoxError;

pub struct JsonClient {
    pub(super) remote: Arc<Remote>,
    pub(super) signing_name: &'static str,
    pub(super) target_prefix: &'static str,
}

impl JsonClient {
    /// Calls `operation` without retries. Any status but 200 is an error.
    pub async fn call(&self, operation: &str, request: &Value) -> Result<Value, ServerError> {
        let sent = tokio::time::timeout(CALL_TIMEOUT, self.send(operation, request)).await;
        match sent.unwrap_or_else(|_| Err("the request timed out".into())).map_err(|error| self.failed(&error))? {
            (StatusCode::OK, body) => serde_json::from_slice(&body).map_err(|error| self.failed(&error.into())),
            (status, body) => Err(ServerError::Administration(self.remote.refusal(status, &body).message().to_owned())),
        }
    }

    /// Returns the entries of the response member `items` from all pages, which `nextToken` links.
    pub async fn list(&self, operation: &str, mut request: Value, items: &str) -> Result<Vec<Value>, ServerError> {
        let mut entries = Vec::new();
        loop {
            let mut page = self.call(operation, &request).await?;
            entries.extend(page.get_mut(items).and_then(Value::as_array_mut).map(std::mem::take).unwrap_or_default());
            let Some(token) = page["nextToken"].as_str() else { return Ok(entries) };
            request["nextToken"] = token.into();
        }
    }

    async fn send(&self, operation: &str, body: &Value) -> Result<(StatusCode, Bytes), BoxError> {
        let target = format!("{}.{operation}", self.target_prefix);
        let mut request =
            self.remote.signed_for(self.signing_name, ("x-amz-target", &target), body.to_string().into())?;
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-amz-json-1.0"));
        self.remote.send(request).await
    }

    fn failed(&self, error: &BoxError) -> ServerError {
        ServerError::Administration(format!("request to {} failed: {error}", self.remote.authority))
    }
}
