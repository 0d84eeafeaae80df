//! Sends the requests of the workloads of other services than DynamoDB to random nodes.

use crate::{
    client::{CLIENT_TIMEOUT, POLL_INTERVAL, POLLS_MAX},
    cluster::Cluster,
};
use bytes::Bytes;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;
use stator_gateway::Peer;
use stator_workloads::{Counts, client::Failure};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

/// The longest `WaitTimeSeconds` of a receive.
pub(super) const WAIT_MAX_S: u64 = 2;
const TRACED_BYTES_MAX: usize = 400;
/// Parts of the client errors that valid requests can get: for overload, for an outdated handle or iterator, and for a
/// redrive that has started or ended since it was listed.
const EXPECTED_ERRORS: [&str; 8] = [
    "Throttl",
    "ProvisionedThroughputExceeded",
    "MessageNotInflight",
    "not available for visibility timeout change",
    "The receipt handle has expired",
    "ExpiredIterator",
    "There is already a task running",
    "Only active tasks can be cancelled",
];

/// An operation's name and its parameters.
#[derive(Debug)]
pub(crate) enum Request {
    Sqs(&'static str, Json),
    Sns(&'static str, Vec<(&'static str, String)>),
    EventBridge(&'static str, Json),
    DynamoDb(&'static str, Json),
    Kinesis(&'static str, Json),
    Firehose(&'static str, Json),
    StepFunctions(&'static str, Json),
    Cognito(&'static str, Json),
    /// The schedule's name, and the request's body.
    CreateSchedule(String, Json),
    DeleteSchedule(String),
    ListSchedules,
    /// The path with its query, and the request's body.
    S3Put(String, String),
}

impl Request {
    pub fn to_http(&self) -> http::Request<Bytes> {
        let post = |path: &str, kind: &str| http::Request::post(path).header("content-type", kind);
        let json = |target: String| post("/", "application/x-amz-json-1.0").header("x-amz-target", target);
        let (head, body) = match self {
            Request::Sqs(operation, body) => (json(format!("AmazonSQS.{operation}")), body.to_string()),
            Request::EventBridge(operation, body) => (json(format!("AWSEvents.{operation}")), body.to_string()),
            Request::DynamoDb(operation, body) => (json(format!("DynamoDB_20120810.{operation}")), body.to_string()),
            Request::Kinesis(operation, body) => (json(format!("Kinesis_20131202.{operation}")), body.to_string()),
            Request::Firehose(operation, body) => (json(format!("Firehose_20150804.{operation}")), body.to_string()),
            Request::StepFunctions(operation, body) => {
                (json(format!("AWSStepFunctions.{operation}")), body.to_string())
            }
            Request::Cognito(operation, body) => {
                (json(format!("AWSCognitoIdentityProviderService.{operation}")), body.to_string())
            }
            Request::Sns(action, parameters) => {
                let encode =
                    |(name, value): &(&str, String)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
                let head = post(&format!("/?Action={action}&Version=2010-03-31"), "application/x-www-form-urlencoded");
                (head, parameters.iter().map(encode).collect::<Vec<_>>().join("&"))
            }
            Request::CreateSchedule(name, body) => {
                (post(&format!("/schedules/{name}"), "application/json"), body.to_string())
            }
            Request::DeleteSchedule(name) => (http::Request::delete(format!("/schedules/{name}")), String::new()),
            // The header suppresses the `s3:TestEvent`, which is no message of the workload.
            Request::S3Put(path, body) => {
                (http::Request::put(path.as_str()).header("x-amz-skip-destination-validation", "true"), body.clone())
            }
            Request::ListSchedules => (http::Request::get("/schedules"), String::new()),
        };
        head.body(body.into()).expect("the request is valid")
    }
}

/// A client of all nodes.
pub(crate) struct Api {
    pub cluster: Arc<Cluster>,
    counts: Mutex<Counts>,
}

impl Api {
    pub fn new(cluster: Arc<Cluster>) -> Api {
        Api { cluster, counts: Mutex::default() }
    }

    pub fn counts(&self) -> Counts {
        *self.counts.lock()
    }

    /// Returns the response, which is `Null` if it is XML, or `None` if the request may or may not have taken effect.
    /// Fails if the request is refused as invalid, because the workload sends no such request.
    pub async fn send(&self, request: &Request) -> Result<Option<Json>, String> {
        self.send_allowing(request, &[]).await
    }

    /// Like [`send`](Self::send), but also returns the response for one of the given errors. Its `__type` has the name.
    pub async fn send_allowing(&self, request: &Request, errors: &[&str]) -> Result<Option<Json>, String> {
        let response = self.exchange(request.to_http()).await;
        let (status, body) = response.map_or((503, Bytes::new()), |it| (it.status().as_u16(), it.into_body()));
        let text = String::from_utf8_lossy(&body);
        self.cluster.world.trace_event(|| format!("{request:?}: {status} {text}"));
        let response: Json = serde_json::from_slice(&body).unwrap_or_default();
        match status {
            200 if response["FailedEntryCount"].as_u64().unwrap_or(0) == 0 => {
                self.counts.lock().succeeded += 1;
                Ok(Some(response))
            }
            400 if errors.iter().any(|error| response["__type"].as_str().is_some_and(|it| it.ends_with(error))) => {
                self.counts.lock().failed += 1;
                Ok(Some(response))
            }
            400..429 if !EXPECTED_ERRORS.iter().any(|error| text.contains(error)) => {
                Err(format!("{request:?} was refused: {text}"))
            }
            _ => {
                self.counts.lock().unknown += 1;
                sleep(POLL_INTERVAL).await;
                Ok(None)
            }
        }
    }

    /// Repeats a request until it succeeds.
    pub async fn retry(&self, request: &Request) -> Result<Json, String> {
        for _ in 0..POLLS_MAX {
            if let Some(response) = self.send(request).await? {
                return Ok(response);
            }
        }
        Err(format!("{request:?} failed {POLLS_MAX} times"))
    }

    /// Sends a request, and leaves the meaning of the response to the caller. Pauses after an outage.
    pub async fn call(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, Failure> {
        let start = |body: &Bytes| String::from_utf8_lossy(&body[..body.len().min(TRACED_BYTES_MAX)]).into_owned();
        let (world, sent) = (&self.cluster.world, request.clone());
        let (started, response) = (world.now(), self.exchange(request).await);
        world.trace_event(|| {
            let outcome = response.as_ref().map(|response| (response.status(), start(response.body())));
            let (method, uri, target) = (sent.method(), sent.uri(), sent.headers().get("x-amz-target"));
            format!("{method} {uri} {target:?} {:?} from {started:?}: {outcome:?}", start(sent.body()))
        });
        match response.as_ref().map(|response| response.status().as_u16()) {
            Ok(..400) => self.counts.lock().succeeded += 1,
            Ok(400..500) => self.counts.lock().failed += 1,
            _ => {
                self.counts.lock().unknown += 1;
                sleep(POLL_INTERVAL).await;
            }
        }
        response
    }

    async fn exchange(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, Failure> {
        let (nodes, world) = (self.cluster.nodes(), &self.cluster.world);
        let latency = || world.with_rng(|rng| rng.between(Duration::from_micros(100), Duration::from_millis(3)));
        sleep(latency()).await;
        let node = nodes.get(world.with_rng(|rng| rng.below(nodes.len() as u64)) as usize);
        let running =
            node.and_then(|node| Some((self.cluster.gateway(*node)?.gateway, self.cluster.environment(*node)?)));
        let (gateway, environment) = running.ok_or_else(|| Failure::Definite("connection refused".to_owned()))?;
        let ((head, body), (sender, receiver)) = (request.into_parts(), oneshot::channel());
        // The request is a task of the node, so that it ends with the node's process.
        let serving = async move {
            let response = gateway.route_complete(&head, body, Peer::default()).await;
            let (head, body) = response.expect("a service recognizes the request").into_parts();
            let Ok(body) = body.collect().await;
            drop(sender.send(http::Response::from_parts(head, body.to_bytes())));
        };
        environment.tasks.spawn("request", Box::pin(serving));
        let response = timeout(CLIENT_TIMEOUT + Duration::from_secs(WAIT_MAX_S), receiver).await;
        let response = response.ok().and_then(Result::ok).ok_or_else(|| Failure::Unknown("no response".to_owned()))?;
        sleep(latency()).await;
        Ok(response)
    }
}
