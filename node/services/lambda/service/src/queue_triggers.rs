//! Invokes functions with the messages of SQS queues. The node that leads a queue's partition runs one [`Poller`] for
//! each enabled event source mapping.
//!
//! A poller is an ordinary receiver of its queue. So two of them may overlap during a change of the leader, and a batch
//! that has started runs to its end on its node.

mod batch;
mod poller;

use crate::{
    Invoker, JobSettings, function_name,
    permissions::{RoleSession, owner_of, versions_of},
};
use parking_lot::Mutex;
use poller::Poller;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, Change, MappingId, SystemTable};
use stator_cluster::{
    CatalogLease, Node, known_system_table,
    progress::{PendingWork, WorkId, WorkKind},
};
use stator_environment::{BoxFuture, InFlight};
use stator_jobs::{Jobs, MONITOR_INTERVAL, WorkSource, change_catalog, watch_catalog};
use stator_lambda_model::{
    api::FunctionReference,
    state::{LambdaCatalog, MappingChange, MappingSettings, ProcessingResult, QueueMapping},
    trigger::Filter,
};
use stator_messages::Mode;
use stator_messaging::Messages;
use stator_sqs_model::state::{Queue, Queues};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;

/// The interval at which a node notices that it has become the leader of a queue's partition.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time for which a decision about a role holds, because a policy may test the time.
const DECISION_AGE_MAX: Duration = Duration::from_secs(10);
/// The shortest time between two catalog changes that record the result of one mapping.
const RESULT_INTERVAL: Duration = Duration::from_secs(10);

stator_environment::metrics! {
    struct Metrics in "stator_queue_triggers" {
        calls: Counter => "Function invocations with the messages of a queue",
        failures: Counter => "Invocations with the messages of a queue that failed for the whole batch",
        throttles: Counter => "Times that a batch of messages had to wait, because its function could not be called",
        messages_processed: Counter => "Messages that a function has processed",
        messages_failed: Counter => "Messages that stay in their queue, because the function has not processed them",
        messages_filtered: Counter => "Messages that were deleted, because they matched no filter",
        loops_stopped: Counter => "Times that a message was withheld from a function as part of a recursive loop",
        batches_in_flight: Gauge => "Batches of messages that this node is processing",
        buffered_bytes: Gauge => "Size of the batches of messages that this node holds",
    }
}

/// The parts that the pollers of a node share.
struct QueueTriggers {
    node: Arc<Node>,
    messages: Messages,
    invoker: Arc<dyn Invoker>,
    lease: CatalogLease,
    policies_are_enforced: bool,
    metrics: Metrics,
}

/// Everything that a poller needs from the catalog.
struct Source {
    settings: MappingSettings,
    filter: Filter,
    queue: Arc<Queue>,
    queue_arn: String,
    owner: Owner,
    allows_recursion: bool,
}

/// Ignores the queue's other attributes, because a change releases held messages, which uses up one of their receives.
impl PartialEq for Source {
    fn eq(&self, other: &Source) -> bool {
        let key = |source: &Source| (source.queue.entity, source.queue.visibility_timeout_s, source.allows_recursion);
        self.settings == other.settings && key(self) == key(other)
    }
}

/// A running poller. Dropping this stops its receives.
struct Running {
    poller: Arc<Poller>,
    /// `None` while the mapping must not receive messages.
    source: watch::Sender<Option<Arc<Source>>>,
    /// The catalog revision and the time from which `source` was derived.
    decided: Option<(u64, Duration)>,
}

/// The pollers of a node.
#[derive(Clone, Default)]
struct Pollers(Arc<Mutex<BTreeMap<MappingId, Running>>>);

/// Starts the job that runs the pollers of the queues whose partitions this node leads.
pub(crate) fn start(
    jobs: &mut Jobs,
    messages: &Messages,
    settings: &JobSettings,
    invoker: Arc<dyn Invoker>,
    registry: &mut Registry,
) {
    let (node, pollers, results) = (jobs.node.clone(), Pollers::default(), InFlight::new(usize::MAX));
    let triggers = Arc::new(QueueTriggers {
        lease: CatalogLease::new(node.clone(), node.environment().clone()),
        node,
        messages: messages.clone(),
        invoker,
        policies_are_enforced: settings.policies_are_enforced,
        metrics: Metrics::new(registry),
    });
    jobs.monitor(pollers.clone());
    jobs.node.run("queue mappings", async move {
        watch_catalog(&triggers.node, LEADER_POLL_INTERVAL, || triggers.reconcile(&pollers, &results)).await;
    });
}

impl QueueTriggers {
    /// Starts, updates and stops pollers to match the catalog, and records their results in it.
    fn reconcile(self: &Arc<Self>, pollers: &Pollers, results: &Arc<InFlight<MappingId>>) {
        let (catalog, environment) = (self.node.catalog(), self.node.environment());
        let (table, now) = (known_system_table(&*self.node, SystemTable::MESSAGES), environment.clock.elapsed());
        let is_local = |mapping: &QueueMapping| {
            let queue = catalog.section::<Queues>().get(mapping.source.name()).filter(|_| mapping.enabled);
            table.zip(queue).is_some_and(|(table, queue)| self.node.leads(table, queue.entity.token))
        };
        let mut all = pollers.0.lock();
        let mut before = std::mem::take(&mut *all);
        for mapping in catalog.queue_mappings().iter().filter(is_local) {
            let mut running = before.remove(&mapping.id).unwrap_or_else(|| self.start_poller(mapping.id));
            if running
                .decided
                .is_none_or(|(revision, at)| revision != catalog.revision() || now >= at + DECISION_AGE_MAX)
            {
                running.decided = Some((catalog.revision(), now));
                running.update(self.source(&catalog, mapping.id));
            }
            if let Some(result) = running.poller.result().filter(|result| *result != mapping.result) {
                let (node, change) =
                    (self.node.clone(), Change::from(MappingChange::Result { id: mapping.id, result }));
                results.spawn(&*environment.tasks, "mapping result", mapping.id, async move {
                    if let Err(refusal) = change_catalog(&node, change).await {
                        tracing::debug!(%refusal, "cannot record the result of an event source mapping; will retry");
                    }
                    node.environment().sleep(RESULT_INTERVAL).await;
                });
            }
            all.insert(mapping.id, running);
        }
    }

    fn start_poller(self: &Arc<Self>, id: MappingId) -> Running {
        let (source, changes) = watch::channel(None);
        let poller = Arc::new(Poller::new(self.clone(), id, changes));
        self.node.environment().tasks.spawn("queue mapping", Box::pin(poller.clone().run()));
        Running { poller, source, decided: None }
    }

    /// Returns the source of a mapping that may receive messages, or else its result and the reason.
    fn source(&self, catalog: &Catalog, id: MappingId) -> Result<Source, (ProcessingResult, String)> {
        let problem = |reason: &str| (ProcessingResult::Problem, reason.to_owned());
        let mapping = catalog.queue_mappings().get(id).filter(|mapping| mapping.enabled);
        let mapping = mapping.ok_or_else(|| problem("it is disabled"))?;
        let queue = catalog.section::<Queues>().get(mapping.source.name());
        let (queue, settings) = (queue.ok_or_else(|| problem("the queue does not exist"))?, &mapping.settings);
        let reference = FunctionReference::parse(&settings.function).filter(|one| versions_of(catalog, one).is_some());
        let function = reference.and_then(|reference| catalog.functions().get(&reference.name));
        let (function, owner) = (function.ok_or_else(|| problem("the function does not exist"))?, owner_of(catalog));
        if self.policies_are_enforced {
            let now_ms = self.node.environment().clock.wall_ms();
            RoleSession::for_each(catalog, &settings.function, now_ms, |role| role.authorize_polling(queue))
                .map_err(|denial| (ProcessingResult::Denied, denial))?;
        }
        let filter = Filter::parse(settings.filters.iter().map(String::as_str));
        Ok(Source {
            filter: filter.map_err(|error| problem(&error.to_string()))?,
            settings: settings.clone(),
            queue: queue.clone(),
            queue_arn: mapping.source.arn.clone(),
            owner,
            allows_recursion: function.allows_recursion,
        })
    }
}

impl Running {
    /// Passes a changed source to the poller. An equal one must not interrupt its receive.
    fn update(&self, source: Result<Source, (ProcessingResult, String)>) {
        match &source {
            Ok(_) => self.poller.unblock(),
            Err((result, reason)) => self.poller.block(*result, reason),
        }
        let source = source.ok().map(Arc::new);
        if *self.source.borrow() != source {
            self.source.send_replace(source);
        }
    }
}

impl WorkSource for Pollers {
    fn in_catalog(&self, _: &Catalog, _: &mut Vec<PendingWork>) {}

    /// Lists the mappings that have a problem while their queue has messages. Each processed batch is progress.
    fn on_node<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Vec<PendingWork>> {
        let all: Vec<Arc<Poller>> = self.0.lock().values().map(|running| running.poller.clone()).collect();
        Box::pin(async move {
            let (catalog, deadline, mut pending) = (node.catalog(), node.deadline(MONITOR_INTERVAL), Vec::new());
            for poller in
                all.iter().filter(|poller| poller.result().is_some_and(|result| result != ProcessingResult::Ok))
            {
                let Some(mapping) = catalog.queue_mappings().get(poller.id) else { continue };
                let Some(queue) = catalog.section::<Queues>().get(mapping.source.name()) else { continue };
                let (id, function) =
                    (WorkId::new(WorkKind::Events, poller.id.0), function_name(&mapping.settings.function));
                match poller.triggers.messages.inspect(queue.entity, Mode::Pull, 0, deadline).await {
                    Ok(found) if found.stats.ready + found.stats.in_flight == 0 => {}
                    Ok(_) => {
                        let name = format!("mapping {} from queue {} to function {function}", poller.id, queue.name);
                        pending.push(PendingWork::new(id, name).at(poller.successes()));
                    }
                    Err(_) => pending.push(PendingWork::unreadable(id)),
                }
            }
            pending
        })
    }
}
