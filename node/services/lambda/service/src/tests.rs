//! Tests of asynchronous invocations and of event source mappings, on real nodes with a fake runner.

mod destinations;
mod events;
mod http_target;
mod kinesis;
mod queues;

use crate::{FunctionRunner, Functions, FunctionsDeps, JobSettings, Settings, invoke::Event};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value as Json;
use stator_catalog::Change;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_functions::{
    Deployment, FailureKind, Invocation, InvocationResult, Outcome, ProvisionedCount, ProvisionedTarget, RunError,
};
use stator_lambda_model::state::{
    EventInvokeConfigUpdate, Function, FunctionChange, FunctionChangeKind, FunctionCode, FunctionConfiguration,
    FunctionSpec, LATEST, LambdaCatalog, UploadedCode,
};
use stator_messaging::{Envelope, Messaging, SendError, SendResults, Sender};
use stator_objects::MemoryBuckets;
use stator_testkit_nodes::{ACCOUNT_ID, REGION, TIMEOUT, TestNodes, wait_until};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};

const ROLE: &str = "arn:aws:iam::000000000000:role/any";
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(20), Duration::from_secs(1)];

fn arn(service: &str, resource: &str) -> String {
    format!("arn:aws:{service}:{REGION}:{ACCOUNT_ID}:{resource}")
}

/// A call that has reached the runner.
#[derive(Clone)]
struct Run {
    node: u64,
    at: Instant,
    payload: Bytes,
    request_id: String,
    trace_id: String,
}

/// The fake functions and targets, which all nodes share.
#[derive(Default)]
struct Outside {
    runs: Mutex<Vec<Run>>,
    /// The messages that the targets have accepted, with their ARNs.
    sent: Mutex<Vec<(String, Envelope)>>,
    has_no_capacity: AtomicBool,
    targets_hang: AtomicBool,
    /// The response of all functions, instead of their event.
    response: Mutex<Option<Bytes>>,
}

/// Echoes the event. One that contains `<fail>` fails, `<slow>` takes three seconds, and `<hang>` never returns.
struct EchoRunner(u64, Arc<Outside>);

impl FunctionRunner for EchoRunner {
    fn run(&self, _: Arc<Deployment>, invocation: Invocation) -> BoxFuture<'_, Result<InvocationResult, RunError>> {
        Box::pin(async move {
            if self.1.has_no_capacity.load(Ordering::Relaxed) {
                return Err(RunError::NoCapacity);
            }
            let Invocation { payload, request_id, trace_id, .. } = invocation;
            let text = String::from_utf8_lossy(&payload).into_owned();
            let run = Run { node: self.0, at: Instant::now(), payload: payload.clone(), request_id, trace_id };
            self.1.runs.lock().push(run);
            if text.contains("<hang>") {
                std::future::pending::<()>().await;
            }
            sleep(Duration::from_secs(if text.contains("<slow>") { 3 } else { 0 })).await;
            let outcome = match text.contains("<fail>") {
                true => Outcome::Failed { kind: FailureKind::Unhandled, payload: r#"{"errorMessage":"no"}"#.into() },
                false => Outcome::Succeeded { payload: self.1.response.lock().clone().unwrap_or(payload) },
            };
            let (duration, log_tail) = (Duration::ZERO, Vec::new());
            Ok(InvocationResult { outcome, log_tail, duration, billed: duration, init: None, max_memory_mb: 1 })
        })
    }

    fn refusal<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<RunError>> {
        Box::pin(async { None })
    }

    fn provision(&self, _: Vec<ProvisionedTarget>) -> Vec<ProvisionedCount> {
        Vec::new()
    }

    fn forget(&self, _: &str) {}
}

impl stator_messaging::AnyTarget for Outside {
    fn send<'a>(
        &'a self,
        _: &'a stator_messaging::Messages,
        arn: &'a str,
        _: &'a Sender,
        messages: Vec<Envelope>,
        _: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        Box::pin(async move {
            if self.targets_hang.load(Ordering::Relaxed) {
                sleep(Duration::from_secs(10)).await;
                return Err(SendError::Unavailable("timed out".to_owned()));
            }
            self.sent.lock().extend(messages.iter().map(|message| (arn.to_owned(), message.clone())));
            Ok(vec![Ok(()); messages.len()])
        })
    }
}

struct Cluster {
    nodes: TestNodes<Arc<Functions>>,
    outside: Arc<Outside>,
}

impl Cluster {
    /// Starts nodes that have the function `f`.
    async fn start(count: u64) -> Cluster {
        Cluster::start_with(count, Default::default()).await
    }

    async fn start_with(count: u64, messages: stator_messaging::Settings) -> Cluster {
        stator_lambda_model::state::register();
        stator_kinesis_model::state::register();
        stator_sns_model::state::register();
        stator_sqs_model::state::register();
        let outside = Arc::new(Outside::default());
        let shared = outside.clone();
        let nodes = TestNodes::start(count, move |jobs, registry| {
            let (node, buckets) = (jobs.node.clone(), Arc::new(MemoryBuckets::default()));
            let deps = FunctionsDeps {
                environment: node.environment().clone(),
                partition_client: node.partition_client(),
                tables: node.clone(),
                membership: node.clone(),
                runner: Arc::new(EchoRunner(node.id().0, shared.clone())),
                buckets: buckets.clone(),
                settings: Settings {
                    retry_delays: RETRY_DELAYS,
                    throttle_waits: [Duration::from_secs(1), Duration::from_secs(4)],
                    ..Settings::default()
                },
            };
            let (functions, mut messaging) =
                (Functions::new(deps, registry), Messaging::new(jobs, &messages, registry));
            functions.start();
            for service in ["sqs", "sns", "events"] {
                messaging.add_target(service, shared.clone());
            }
            crate::start_jobs(
                jobs,
                &mut messaging,
                &JobSettings::default(),
                functions.clone(),
                (jobs.node.partition_client(), buckets),
                None,
                registry,
            );
            stator_kinesis_service::shards::start_jobs(jobs, &mut messaging, registry);
            messaging.start(jobs, registry);
            functions
        });
        let cluster = Cluster { nodes: nodes.await, outside };
        cluster.create("f", None).await;
        cluster
    }

    /// Returns the service of the first running node.
    fn functions(&self) -> &Arc<Functions> {
        self.nodes.services(self.nodes.running()[0])
    }

    fn deadline(&self) -> Deadline {
        self.functions().deadline(TIMEOUT)
    }

    fn function(&self, name: &str) -> Arc<Function> {
        self.functions().tables.catalog().functions().get(name).unwrap().clone()
    }

    async fn change(&self, change: impl Into<Change>) {
        self.functions().lease.change(change.into(), self.deadline()).await.unwrap();
    }

    async fn change_function(&self, name: &str, kind: FunctionChangeKind) {
        self.change(FunctionChange { function: name.to_owned(), kind, revision: 1, expected_revision: None }).await;
    }

    async fn create(&self, name: &str, dead_letter: Option<String>) {
        let configuration =
            FunctionConfiguration { dead_letter, ..FunctionConfiguration::new("python3.12", ROLE, "app.handle") };
        let spec = Box::new(FunctionSpec { name: name.into(), configuration, is_arm: false, tags: BTreeMap::new() });
        let uploaded_ms = self.functions().environment.clock.wall_ms();
        let code = UploadedCode { code: FunctionCode { sha256: [1; 32], bytes: 9 }, uploaded_ms };
        self.change_function(name, FunctionChangeKind::Create { spec, code, publish: false, code_bytes_max: None })
            .await;
    }

    async fn configure(&self, name: &str, update: EventInvokeConfigUpdate) {
        let update = EventInvokeConfigUpdate { replaces: true, ..update };
        self.change_function(name, FunctionChangeKind::PutEventInvokeConfig { qualifier: LATEST.into(), update }).await;
    }

    async fn on_success(&self, name: &str, arn: &str) {
        self.configure(name, EventInvokeConfigUpdate { on_success: Some(arn.into()), ..Default::default() }).await;
    }

    /// Invokes a function asynchronously, and returns the request id.
    async fn event(&self, name: &str, payload: impl Into<Bytes>) -> String {
        let (functions, request_id) = (self.functions(), self.functions().new_request_id());
        let event = Event {
            request_id: request_id.clone(),
            payload: payload.into(),
            trace_id: String::new(),
            client_context: None,
        };
        functions.accept(&self.function(name), None, event, self.deadline()).await.unwrap();
        request_id
    }

    fn runs(&self) -> Vec<Run> {
        self.outside.runs.lock().clone()
    }

    async fn wait_for_runs(&self, count: usize) -> Vec<Run> {
        wait_until("the function's calls", async || self.outside.runs.lock().len() >= count).await;
        self.runs()
    }

    async fn wait_for_sent(&self, count: usize) -> Vec<(String, Envelope)> {
        wait_until("the destination's messages", async || self.outside.sent.lock().len() >= count).await;
        self.outside.sent.lock().clone()
    }

    /// Waits until the sum of the metric `stator_<name>` has reached `value`.
    async fn wait_for_metric(&self, name: &str, value: u32) {
        let prefix = format!("stator_{name}");
        let deadline = Instant::now() + TIMEOUT;
        while self.nodes.metric(&prefix) < value.into() {
            assert!(Instant::now() < deadline, "timed out waiting for {prefix}");
            sleep(Duration::from_millis(250)).await;
        }
    }
}

fn json(bytes: &[u8]) -> Json {
    serde_json::from_slice(bytes).unwrap()
}
