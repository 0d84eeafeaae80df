//! The functions of a cluster, as one node serves them.

use crate::{
    catalog_lease::{CatalogLease, no_leader},
    code::StoredCode,
    concurrency::Concurrency,
    metrics::Metrics,
    queue::EventQueue,
    settings::Settings,
};
use bytes::Bytes;
use prometheus_client::registry::Registry;
use stator_api::arn::Owner;
use stator_catalog::{Function, FunctionId, LATEST};
use stator_cluster::{Deadline, Door, Tables};
use stator_environment::{Age, BoxFuture, Environment, Task};
use stator_functions::{Deployment, Invocation, Invoked, RunError, Runner};
use stator_lambda::{FunctionReference, LambdaError};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::Notify;

/// How often to look for functions that were deleted or changed.
const RETIRE_LOOK_EVERY: Duration = Duration::from_secs(1);

/// What runs code.
///
/// Two real users: the runner of a node, and the tests of this crate.
pub trait Runs: Send + Sync + 'static {
    /// Runs a function with an event. Dropping the future may end the execution.
    fn run(&self, deployment: Arc<Deployment>, invocation: Invocation) -> BoxFuture<'_, Result<Invoked, RunError>>;

    /// Why this node cannot run functions of this runtime; `None` if it can.
    fn refusal<'a>(&'a self, runtime: &'a str) -> BoxFuture<'a, Option<RunError>>;

    /// Ends idle instances of a function's version, or of all its versions if the ARN has no qualifier.
    fn retire(&self, arn: &str);

    /// Drops the metrics of a deleted function.
    fn forget(&self, function: &str);
}

impl Runs for Runner {
    fn run(&self, deployment: Arc<Deployment>, invocation: Invocation) -> BoxFuture<'_, Result<Invoked, RunError>> {
        Box::pin(self.invoke(deployment, invocation))
    }

    fn refusal<'a>(&'a self, runtime: &'a str) -> BoxFuture<'a, Option<RunError>> {
        Box::pin(self.refusal_of(runtime))
    }

    fn retire(&self, arn: &str) {
        Runner::retire(self, arn, None);
    }

    fn forget(&self, function: &str) {
        Runner::forget(self, function);
    }
}

/// The parts that [`Functions`] are given.
pub struct FunctionsParts {
    pub environment: Environment,
    pub door: Arc<dyn Door>,
    pub tables: Arc<dyn Tables>,
    pub runner: Arc<dyn Runs>,
    pub settings: Settings,
}

/// The functions of a cluster, as one node serves them.
pub struct Functions {
    pub(crate) environment: Environment,
    pub(crate) door: Arc<dyn Door>,
    pub(crate) tables: Arc<dyn Tables>,
    pub(crate) lease: CatalogLease,
    pub(crate) runner: Arc<dyn Runs>,
    pub(crate) code: StoredCode,
    pub(crate) queue: EventQueue,
    pub(crate) concurrency: Concurrency,
    pub(crate) metrics: Metrics,
    pub(crate) settings: Settings,
    /// The clock for the age of events. It ignores forward jumps of the wall clock, which would discard events.
    pub(crate) age: Age,
    /// Notified when an event may be due.
    pub(crate) wake: Notify,
    /// A reference to itself, for tasks that outlive their caller.
    me: Weak<Functions>,
}

/// Facts about a request that handlers need beside its input.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    /// `x-amzn-RequestId`, a UUID.
    pub request_id: &'a str,
    /// `Host`: the name by which the client reaches this node.
    pub host: &'a str,
    /// `X-Amzn-Trace-Id`, if the client sent it.
    pub trace_id: Option<&'a str>,
}

/// The answer to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    pub status: u16,
    /// Names are in lower case.
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
}

impl Functions {
    /// Called once for each node. Call [`begin`](Functions::begin) afterwards.
    pub fn new(parts: FunctionsParts, registry: &mut Registry) -> Arc<Functions> {
        let FunctionsParts { environment, door, tables, runner, settings } = parts;
        let code = StoredCode::new(door.clone(), tables.clone(), environment.clone());
        Arc::new_cyclic(|me| Functions {
            queue: EventQueue { items: code.items.clone(), environment: environment.clone() },
            code,
            lease: CatalogLease::new(tables.clone(), environment.clone()),
            concurrency: Concurrency::default(),
            metrics: Metrics::new(registry),
            age: Age::new(environment.clock.clone()),
            wake: Notify::new(),
            me: me.clone(),
            environment,
            door,
            tables,
            runner,
            settings,
        })
    }

    /// Starts the tasks that work on accepted events and remove unused code.
    pub fn begin(self: &Arc<Functions>) -> Vec<Task> {
        let tasks = &self.environment.tasks;
        vec![
            tasks.spawn("function events", Box::pin(self.clone().work_on_events())),
            tasks.spawn("function code", Box::pin(self.clone().sweep_code())),
            tasks.spawn("retired functions", Box::pin(self.clone().retire_old())),
        ]
    }

    pub(crate) fn me(&self) -> Option<Arc<Functions>> {
        self.me.upgrade()
    }

    /// The region and the account in ARNs.
    pub(crate) fn owner(&self) -> Result<Owner, LambdaError> {
        let catalog = self.tables.catalog();
        let identity = catalog.identity().ok_or_else(LambdaError::internal)?;
        Ok(Owner::from(identity))
    }

    pub(crate) fn deadline(&self, time: Duration) -> Deadline {
        Deadline(self.environment.clock.elapsed() + time)
    }

    /// The function that a request names, with all acknowledged changes. The error is `Refused` only if the catalog's
    /// leader confirms that there is none.
    pub(crate) async fn known(
        &self,
        reference: &FunctionReference,
        deadline: Deadline,
    ) -> Result<Arc<Function>, LambdaError> {
        let has = |function: &&Arc<Function>| {
            reference.qualifier.as_deref().is_none_or(|qualifier| function.resolve_qualifier(qualifier).is_some())
        };
        let catalog = self.lease.catalog(deadline).await?;
        if let Some(function) = catalog.functions().get(&reference.name).filter(has) {
            return Ok(function.clone());
        }
        let newest = self.tables.fresh(deadline).await.ok_or_else(no_leader)?;
        let found = newest.functions().get(&reference.name).filter(has).cloned();
        found.ok_or_else(|| LambdaError::no_such_function(&reference.name, reference.qualifier.as_deref()))
    }

    /// Ends instances of functions that were deleted, or whose `$LATEST` has changed. Works by the catalog, so it sees changes of all
    /// nodes.
    async fn retire_old(self: Arc<Functions>) {
        let mut before: BTreeMap<String, (FunctionId, u128)> = BTreeMap::new();
        let mut seen = None;
        loop {
            self.environment.sleep(RETIRE_LOOK_EVERY).await;
            let catalog = self.tables.catalog();
            let (Ok(owner), true) = (self.owner(), seen.replace(catalog.revision()) != Some(catalog.revision())) else {
                continue;
            };
            let now: BTreeMap<String, (FunctionId, u128)> = catalog
                .functions()
                .iter()
                .map(|function| (function.name.clone(), (function.id, function.latest.revision)))
                .collect();
            for (name, (id, revision)) in &before {
                match now.get(name) {
                    Some((id_now, _)) if id_now != id => self.runner.retire(&owner.function_arn(name, None)),
                    None => {
                        self.runner.retire(&owner.function_arn(name, None));
                        forget_deleted(&self, name);
                    }
                    Some((_, revision_now)) if revision_now != revision => {
                        self.runner.retire(&owner.function_arn(name, Some(LATEST)));
                    }
                    Some(_) => {}
                }
            }
            before = now;
        }
    }

    async fn sweep_code(self: Arc<Functions>) {
        loop {
            self.environment.sleep(self.settings.sweep_every).await;
            match self.code.sweep(self.settings.code_kept_for, self.environment.clock.wall_ms()).await {
                Ok(0) => {}
                Ok(removed) => tracing::info!(removed, "code that no function uses was removed"),
                Err(refusal) => tracing::debug!(%refusal, "code that no function uses is not removed yet"),
            }
        }
    }
}

/// Drops the metrics of a function if it is deleted. Called after each count, too: an invocation may outlive its function, and would leave its
/// series behind.
pub(crate) fn forget_deleted(functions: &Functions, name: &str) {
    if functions.tables.catalog().functions().get(name).is_none() {
        functions.runner.forget(name);
        functions.metrics.forget(name);
    }
}
