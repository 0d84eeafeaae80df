//! DynamoDB's API, as any client calls it: so policies, capacity and the audit log apply.

use super::{
    ANSWER_MAX, connect, endpoint,
    remote::{self, Remote, Sender},
};
use crate::{
    access_key::KeyPair,
    error::ServerError,
    settings::{AnyTarget, status::variable},
};
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tower::BoxError;

/// How long a call is tried again that finds no node, or is throttled.
const TRIES_MAX: Duration = Duration::from_secs(60);
const RETRY_WAITS: [Duration; 2] = [Duration::from_millis(25), Duration::from_secs(1)];

/// One connection, which is made when it is needed. A clone has its own.
pub struct DynamoDb {
    remote: Arc<Remote>,
    sender: Option<Sender>,
    /// Until a node has answered, silence more likely means a wrong address than a restart.
    has_answered: bool,
}

impl Clone for DynamoDb {
    fn clone(&self) -> DynamoDb {
        DynamoDb { remote: self.remote.clone(), sender: None, has_answered: self.has_answered }
    }
}

pub struct Refusal {
    /// `ValidationException`; empty where no node has answered.
    pub name: String,
    pub message: String,
    /// Whether another attempt may succeed.
    pub may_pass: bool,
}

impl From<Refusal> for ServerError {
    fn from(refusal: Refusal) -> ServerError {
        ServerError::Administration(refusal.message)
    }
}

/// Waits between attempts, each time longer.
pub struct Backoff {
    begun: Instant,
    wait: Duration,
}

impl Backoff {
    pub fn new() -> Backoff {
        Backoff { begun: Instant::now(), wait: RETRY_WAITS[0] }
    }

    /// `false`: it is time to give up.
    pub async fn wait(&mut self) -> bool {
        tokio::time::sleep(self.wait).await;
        self.wait = (self.wait * 2).min(RETRY_WAITS[1]);
        self.begun.elapsed() < TRIES_MAX
    }
}

impl DynamoDb {
    /// Without an endpoint the node of the data directory says where it is.
    pub async fn reach(target: &AnyTarget) -> Result<DynamoDb, ServerError> {
        let region = || variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let (url, region) = match target.endpoint() {
            Some(url) => (url, region().unwrap_or_else(|| remote::REGION.to_owned())),
            None => endpoint(&mut connect(&target.here).await?).await?,
        };
        Ok(DynamoDb { remote: Arc::new(Remote::new(&url, region)?), sender: None, has_answered: false })
    }

    /// Of a node that is known to run, with a key of its cluster.
    pub fn with_key(url: &str, region: &str, key: KeyPair) -> Result<DynamoDb, ServerError> {
        let remote = Remote::new(url, region.to_owned())?.with_key(key);
        Ok(DynamoDb { remote: Arc::new(remote), sender: None, has_answered: true })
    }

    /// For operations that may be done twice.
    pub async fn call(&mut self, operation: &str, body: impl Into<Bytes>) -> Result<Value, Refusal> {
        let (body, mut backoff) = (body.into(), Backoff::new());
        loop {
            match self.attempt(operation, body.clone(), ANSWER_MAX).await {
                Err(refusal) if refusal.may_pass && backoff.wait().await => {}
                outcome => return outcome,
            }
        }
    }

    /// One request, which is not repeated.
    pub async fn attempt(&mut self, operation: &str, body: Bytes, within: Duration) -> Result<Value, Refusal> {
        let sent = tokio::time::timeout(within, self.send(&format!("DynamoDB_20120810.{operation}"), body)).await;
        match sent.unwrap_or_else(|_| Err("no answer in time".into())) {
            // An unreadable response is no success: it may have listed unprocessed items.
            Ok((StatusCode::OK, body)) => serde_json::from_slice(&body).map_err(|error| Refusal {
                name: String::new(),
                message: format!("the response of {} is not JSON: {error}", self.remote.authority),
                may_pass: false,
            }),
            Ok((status, body)) => {
                let error: Value = serde_json::from_slice(&body).unwrap_or_default();
                let name = error["__type"].as_str().and_then(|name| name.rsplit('#').next()).unwrap_or_default();
                let is_busy = ["Throttling", "ProvisionedThroughput", "TransactionConflict"];
                let may_pass = status.is_server_error() || is_busy.iter().any(|busy| name.starts_with(busy));
                let message = self.remote.refusal(status, &body).message().to_owned();
                Err(Refusal { name: name.to_owned(), message, may_pass })
            }
            Err(error) => {
                let message = format!("ask {}: {error}", self.remote.authority);
                Err(Refusal { name: String::new(), message, may_pass: self.has_answered })
            }
        }
    }

    async fn send(&mut self, target: &str, body: Bytes) -> Result<(StatusCode, Bytes), BoxError> {
        let mut request = self.remote.signed(target, body)?;
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-amz-json-1.0"));
        let mut sender = match self.sender.take() {
            Some(sender) => sender,
            None => self.remote.connect().await?,
        };
        let reply = remote::exchange(&mut sender, request).await?;
        (self.sender, self.has_answered) = (Some(sender), true);
        Ok(reply)
    }
}
