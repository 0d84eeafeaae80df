//! The workload `events`: messages travel through queues, topics, buses, schedules, buckets, streams and functions
//! while the run's faults happen, and each one is checked on arrival (`events/checker.rs`, `events/streams.rs`).
//!
//! This workload is not in `stator_workloads`, because that crate's clients speak only DynamoDB's API.

pub(crate) mod api;
mod checker;
pub(crate) mod invocations;
mod objects;
mod receivers;
mod redrives;
pub(crate) mod routes;
mod schedules;
mod senders;
mod streams;

use crate::{cluster::Cluster, faults::while_healing, functions, mix::Mix};
use api::{Api, Request};
use checker::Checker;
use parking_lot::Mutex;
use routes::Route;
use serde_json::json;
use stator_cluster::Node;
use stator_lambda_model::state::{
    FunctionChange, FunctionChangeKind, FunctionCode, FunctionConfiguration, FunctionSpec, UploadedCode,
};
use stator_workloads::Counts;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::sleep};

pub const NAME: &str = "events";

/// The number of senders on each route, and of receivers on each queue.
const CLIENTS: u64 = 2;
/// Time after the last send within which all messages must have arrived. It allows for several of the longest retry
/// delays.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(300);
pub(crate) const ROLE: &str = "arn:aws:iam::000000000000:role/any";

pub(crate) struct Events {
    api: Api,
    routes: Vec<Route>,
    checker: Mutex<Checker>,
    /// Whether the run has the route through a stream, which has its own clients and checks.
    has_stream: bool,
    stream: Mutex<streams::Progress>,
    /// Set when fault injection has ended.
    is_over: AtomicBool,
}

impl Events {
    /// Creates the workload with a random selection of the routes. One run in ten has all of them.
    pub fn new(cluster: &Arc<Cluster>, mix: &Mix) -> Arc<Events> {
        let all = (2_u64 << Route::ALL.len()) - 1;
        let selection = cluster.world.with_rng(|rng| if rng.chance(100) { all } else { 1 + rng.below(all) });
        let has_stream = selection >> Route::ALL.len() == 1;
        let routes = Route::ALL.into_iter().enumerate().filter(|(at, _)| selection >> at & 1 == 1);
        let routes: Vec<Route> = routes.map(|(_, route)| route).collect();
        cluster.world.trace_event(|| format!("{NAME}: {routes:?}, stream: {has_stream}"));
        let checker = Mutex::new(Checker::new(mix.is_time_steady()));
        let (api, stream, is_over) = (Api::new(cluster.clone()), Mutex::default(), AtomicBool::new(false));
        Arc::new(Events { api, routes, checker, has_stream, stream, is_over })
    }

    /// Creates the resources, runs the clients until `faults` completes, and waits for all messages to arrive.
    pub async fn run_during(self: &Arc<Self>, faults: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        let named = |error| format!("{NAME}: {error}");
        let (mut senders, mut receivers) = (JoinSet::new(), JoinSet::new());
        for route in self.routes.iter().copied() {
            route.create(self).await.map_err(named)?;
            if route == Route::Redrive {
                receivers.spawn(redrives::run(self.clone()));
            }
            for number in 0..CLIENTS {
                if route != Route::RecurringSchedule {
                    senders.spawn(senders::run(self.clone(), route, number));
                }
                for queue in route.polled_queues() {
                    receivers.spawn(receivers::run(self.clone(), queue));
                }
            }
        }
        if self.has_stream {
            streams::create(&self.api).await.map_err(named)?;
            (0..CLIENTS).for_each(|number| _ = senders.spawn(streams::write(self.clone(), number)));
            receivers.spawn(streams::read(self.clone()));
        }
        let work = async {
            faults.await?;
            self.is_over.store(true, Ordering::Relaxed);
            let finish = async {
                senders.join_all().await.into_iter().collect::<Result<(), String>>()?;
                self.await_delivery().await
            };
            while_healing(&self.api.cluster, finish).await.map_err(named)
        };
        tokio::select! {
            biased;
            Some(ended) = receivers.join_next() => Err(named(ended.unwrap_or_else(|panic| panic.to_string()))),
            result = work => result,
        }
    }

    pub fn counts(&self) -> Counts {
        self.api.counts()
    }

    fn now(&self) -> Duration {
        self.api.cluster.world.now()
    }

    fn random_below(&self, end: u64) -> u64 {
        self.api.cluster.world.with_rng(|rng| rng.below(end))
    }

    async fn pause(&self, max_ms: u64) {
        sleep(Duration::from_millis(1 + self.random_below(max_ms))).await;
    }

    async fn await_delivery(&self) -> Result<(), String> {
        let deadline = self.now() + DELIVERY_TIMEOUT;
        while let Some(left) = self.unfinished_work().await? {
            if self.now() > deadline {
                return Err(format!("{DELIVERY_TIMEOUT:?} after the last send, {left}"));
            }
            sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Describes a message that has not arrived, or a resource that is not empty. Deletes the recurring schedules once
    /// all messages have arrived.
    async fn unfinished_work(&self) -> Result<Option<String>, String> {
        let processed = self.api.cluster.world.deliveries(&functions::arn(routes::FUNCTION));
        self.checker.lock().processed(routes::MAPPED, processed.iter().map(|record| record.pk.as_str()))?;
        let missing = self.checker.lock().missing();
        if let Some(missing) = missing.or(streams::missing(self)?) {
            return Ok(Some(missing));
        }
        let has_recurring = self.routes.contains(&Route::RecurringSchedule);
        if has_recurring && let Some(missing) = schedules::missing(self) {
            return Ok(Some(missing));
        }
        for queue in self.routes.iter().flat_map(|route| route.queues()) {
            let request = json!({"QueueUrl": queue, "AttributeNames": ["All"]});
            let attributes = &self.api.retry(&Request::Sqs("GetQueueAttributes", request)).await?["Attributes"];
            for state in ["", "NotVisible", "Delayed"] {
                let name = format!("ApproximateNumberOfMessages{state}");
                if attributes[&name] != "0" {
                    return Ok(Some(format!("{name} of queue {queue} is {}", attributes[&name])));
                }
            }
        }
        if !self.routes.contains(&Route::Schedule) && !has_recurring {
            return Ok(None);
        }
        let listed = self.api.retry(&Request::ListSchedules).await?;
        schedules::delete(&self.api, &listed).await;
        Ok(listed["Schedules"].get(0).map(|schedule| format!("schedule {} still exists", schedule["Name"])))
    }
}

pub(crate) fn arn(service: &str, name: &str) -> String {
    format!("arn:aws:{service}:us-east-1:000000000000:{name}")
}

/// Creates a function directly in the catalog, because simulated nodes do not serve Lambda's API. Returns the node
/// through which it did so.
pub(crate) async fn create_function(api: &Api, name: &str) -> Result<Arc<Node>, String> {
    let configuration = FunctionConfiguration::new("provided.al2023", ROLE, "bootstrap");
    let node = api.cluster.nodes().into_iter().find_map(|id| api.cluster.node(id)).ok_or("no node is up")?;
    let spec = FunctionSpec { name: name.to_owned(), configuration, is_arm: false, tags: BTreeMap::new() };
    let uploaded_ms = node.environment().clock.wall_ms();
    let code = UploadedCode { code: FunctionCode { sha256: [1; 32], bytes: 1 }, uploaded_ms };
    let kind = FunctionChangeKind::Create { spec: Box::new(spec), code, publish: false, code_bytes_max: None };
    let function = FunctionChange { function: name.to_owned(), kind, revision: 1, expected_revision: None };
    node.change(function.into(), node.deadline(Duration::from_secs(30))).await.map_err(|error| error.to_string())?;
    Ok(node)
}
