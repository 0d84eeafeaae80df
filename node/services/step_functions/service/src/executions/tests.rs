//! Tests of executions on real nodes with paused time, and with scripted tasks.

mod activities;
mod children;
mod failures;
mod lagging_catalog;
mod lifecycle;
mod limits;
mod operations;

use super::{records::execution_entity, *};
use crate::tasks::{LogDestination, TaskCall};
use parking_lot::Mutex;
use serde_json::{Value, json};
use stator_catalog::{Change, PartitionDescription, SystemTable};
use stator_environment::BoxFuture;
use stator_item::Lineage;
use stator_messages::Origin;
use stator_messaging::{Envelope, SendError, SendResults, Sender, Targets};
use stator_step_functions_model::{
    expressions::jsonata::{self, InProcess},
    language::{Definition, Event, EventType, MachineType, check_history},
    state::{Configuration, DefinitionText, Logging, WorkflowChange},
};
use stator_testkit::simulate;
use stator_testkit_nodes::{ACCOUNT_ID, REGION, TIMEOUT, TestNodes, wait_until};
use std::sync::{
    Weak,
    atomic::{AtomicBool, Ordering},
};
use tokio::{sync::oneshot, time::sleep};

const SECOND: Duration = Duration::from_secs(1);
const ROLE: &str = "arn:aws:iam::000000000000:role/workflows";

/// A task's call. One with the parameter `echo` returns its parameters, and any other waits for [`World::answer`].
struct Call {
    node: u64,
    parameters: Value,
    request_id: u128,
    origin: Origin,
    lineage: Lineage,
    reply: Option<oneshot::Sender<Result<Value, Failure>>>,
}

/// The services around the executions. They survive the nodes.
#[derive(Default)]
struct World {
    calls: Mutex<Vec<Call>>,
    /// The events on the default bus, without repetitions.
    events: Mutex<Vec<Envelope>>,
    logged: Mutex<Vec<EventType>>,
    jsonata_panics: AtomicBool,
    has_no_catalog_leader: AtomicBool,
    stale_catalog: Mutex<Option<Arc<stator_catalog::Catalog>>>,
}

impl World {
    fn call_count(&self) -> usize {
        self.calls.lock().len()
    }

    async fn await_calls(&self, count: usize) {
        wait_until("the calls", async || self.call_count() >= count).await;
    }

    /// Answers a call as soon as it exists. Returns `false` if it was cancelled.
    async fn answer(&self, index: usize, result: Result<Value, Failure>) -> bool {
        self.await_calls(index + 1).await;
        self.calls.lock()[index].reply.take().unwrap().send(result).is_ok()
    }

    /// Returns the task token that a call has received.
    async fn token(&self, index: usize) -> String {
        self.await_calls(index + 1).await;
        self.calls.lock()[index].parameters["MessageBody"].as_str().unwrap().to_owned()
    }
}

struct ScriptedTasks(u64, Arc<World>);

impl Tasks for ScriptedTasks {
    fn run<'a>(&'a self, call: TaskCall<'a>) -> BoxFuture<'a, Result<Value, Failure>> {
        Box::pin(async move {
            let (TaskCall { parameters, request_id, origin, lineage, .. }, (reply, replied)) =
                (call, oneshot::channel());
            let (node, reply) = (self.0, Some(reply));
            self.1.calls.lock().push(Call { node, parameters: parameters.clone(), request_id, origin, lineage, reply });
            assert!(parameters.get("panic").is_none(), "a scripted panic");
            if parameters.get("echo").is_some() { Ok(parameters.clone()) } else { replied.await.unwrap() }
        })
    }

    fn log(&self, _: LogDestination<'_>, events: &[Event]) {
        self.1.logged.lock().extend(events.iter().map(|event| event.event_type));
    }
}

impl Jsonata for World {
    fn evaluate(&self, request: &jsonata::Request<'_>) -> Result<Vec<Value>, jsonata::Failure> {
        assert!(!self.jsonata_panics.load(Ordering::Relaxed), "a scripted panic");
        InProcess.evaluate(request)
    }
}

impl stator_messaging::AnyTarget for World {
    fn send<'a>(
        &'a self,
        _: &'a stator_messaging::Messages,
        _: &'a str,
        _: &'a Sender,
        envelopes: Vec<Envelope>,
        _: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        let mut events = self.events.lock();
        let new = Vec::from_iter(envelopes.into_iter().filter(|new| events.iter().all(|old| old.origin != new.origin)));
        events.extend(new);
        Box::pin(std::future::ready(Ok(vec![Ok(())])))
    }
}

struct Cluster {
    nodes: TestNodes<(Arc<Executions>, Weak<Targets>)>,
    world: Arc<World>,
}

struct Options {
    nodes: u64,
    settings: Settings,
    messaging: stator_messaging::Settings,
}

fn options(nodes: u64) -> Options {
    let messaging = stator_messaging::Settings { policies_are_enforced: false, ..Default::default() };
    Options { nodes, settings: Settings::default(), messaging }
}

fn run(nodes: u64, test: impl AsyncFnOnce(&mut Cluster)) {
    run_with(options(nodes), test);
}

fn run_with(Options { nodes, settings, messaging }: Options, test: impl AsyncFnOnce(&mut Cluster)) {
    stator_step_functions_model::state::register();
    stator_eventbridge_model::state::register();
    simulate(1, async {
        let world = Arc::<World>::default();
        let shared = world.clone();
        let nodes = TestNodes::start(nodes, move |jobs, registry| {
            // These jobs expire the items in the list of executions.
            stator_dynamodb_service::start_jobs(jobs, &Default::default(), None, registry);
            let mut messaging = Messaging::new(jobs, &messaging, registry);
            messaging.messages.tables = Arc::new(lagging_catalog::LaggingTables(jobs.node.clone(), shared.clone()));
            messaging.add_target("events", shared.clone());
            let tasks = Arc::new(ScriptedTasks(jobs.node.id().0, shared.clone()));
            let backends = Backends { tasks, jsonata: shared.clone() };
            let services =
                (crate::start_jobs(jobs, &mut messaging, &settings, backends, registry), messaging.targets());
            messaging.start(jobs, registry);
            services
        });
        Box::pin(test(&mut Cluster { nodes: nodes.await, world })).await;
    });
}

fn arn(kind: &str, name: &str) -> String {
    format!("arn:aws:states:{REGION}:{ACCOUNT_ID}:{kind}:{name}")
}

/// Returns a Task state that calls a function with the state's input.
fn function() -> Value {
    json!({"Type": "Task", "Resource": format!("arn:aws:lambda:{REGION}:{ACCOUNT_ID}:function:f")})
}

/// Returns a Task state that sends its token to a queue.
fn approval() -> Value {
    let parameters = json!({"QueueUrl": "q", "MessageBody.$": "$$.Task.Token"});
    json!({"Type": "Task", "Resource": "arn:aws:states:::sqs:sendMessage.waitForTaskToken", "Parameters": parameters})
}

fn wait(seconds: u64) -> Value {
    json!({"Type": "Wait", "Seconds": seconds})
}

fn pass() -> Value {
    json!({"Type": "Pass"})
}

fn with(mut state: Value, fields: Value) -> Value {
    state.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    state
}

/// Returns a definition whose states follow each other. Their names are `prefix` and their index.
fn branch(prefix: &str, states: impl IntoIterator<Item = Value>) -> Value {
    let states = Vec::from_iter(states);
    let named = states.iter().enumerate().map(|(index, state)| {
        let next = match index + 1 {
            _ if state["Type"] == "Fail" => json!({}),
            next if next == states.len() => json!({"End": true}),
            next => json!({"Next": format!("{prefix}{next}")}),
        };
        (format!("{prefix}{index}"), with(state.clone(), next))
    });
    json!({"StartAt": format!("{prefix}0"), "States": serde_json::Map::from_iter(named)})
}

fn chain(states: impl IntoIterator<Item = Value>) -> Value {
    branch("S", states)
}

/// Returns a definition that repeats a state forever.
fn endless(state: Value) -> Value {
    let choices = json!([{"Variable": "$", "IsPresent": true, "Next": "S0"}]);
    let mut definition = chain([state, pass(), pass()]);
    definition["States"]["S1"] = json!({"Type": "Choice", "Choices": choices, "Default": "S2"});
    definition
}

fn parallel(first: impl IntoIterator<Item = Value>, second: impl IntoIterator<Item = Value>) -> Value {
    json!({"Type": "Parallel", "Branches": [branch("A", first), branch("B", second)]})
}

fn configuration(definition: &Value) -> Configuration {
    let (definition, logging) = (DefinitionText::new(&definition.to_string()), Logging::default());
    Configuration { definition, role_arn: ROLE.to_owned(), logging, is_tracing_enabled: false }
}

fn count(events: &[Event], event_type: EventType) -> usize {
    events.iter().filter(|event| event.event_type == event_type).count()
}

fn error_of(description: &Description) -> &str {
    description.failure.as_ref().and_then(|failure| failure.error.as_deref()).unwrap_or_default()
}

impl Cluster {
    fn on(&self, node: u64) -> &Arc<Executions> {
        &self.nodes.services(node).0
    }

    /// Returns the executions of the first running node.
    fn any(&self) -> &Arc<Executions> {
        self.on(self.nodes.running()[0])
    }

    fn by(&self) -> Deadline {
        self.any().messages.deadline(TIMEOUT)
    }

    async fn change(&self, change: impl Into<Change>) {
        self.any().messages.tables.change(change.into(), self.by()).await.unwrap();
    }

    fn machine(&self, name: &str) -> Arc<Machine> {
        self.any().messages.tables.catalog().section::<Workflows>().machines[name].clone()
    }

    async fn create_with(&self, name: &str, is_express: bool, configuration: Configuration) -> Arc<Machine> {
        let tags = Default::default();
        self.change(WorkflowChange::CreateMachine {
            name: name.to_owned(),
            is_express,
            configuration,
            tags,
            publish: None,
        })
        .await;
        self.machine(name)
    }

    async fn create(&self, name: &str, definition: Value) -> Arc<Machine> {
        self.create_with(name, false, configuration(&definition)).await
    }

    fn request(&self, name: &str, input: Value) -> Start {
        let request_id = self.any().environment().random.next_u128();
        Start {
            name: Some(name.to_owned()),
            input: input.into(),
            trace_id: None,
            lineage: Lineage::NONE,
            request_id,
            qualifier: None,
        }
    }

    async fn start_on(&self, node: u64, machine: &Arc<Machine>, name: &str, input: Value) -> Started {
        self.on(node).start(machine, self.request(name, input), self.on(node).messages.deadline(TIMEOUT)).await.unwrap()
    }

    /// Creates the state machine `m`, and starts its execution `e`.
    async fn launch(&self, definition: Value, input: Value) -> Arc<Machine> {
        let machine = self.create("m", definition).await;
        self.start_on(self.nodes.running()[0], &machine, "e", input).await;
        machine
    }

    async fn describe(&self, machine: &Machine, name: &str) -> Result<Description, Error> {
        self.any().describe(machine, name, self.by()).await
    }

    async fn status(&self, machine: &Machine, name: &str) -> Option<Status> {
        self.describe(machine, name).await.ok().map(|description| description.summary.status)
    }

    /// Waits for the end of an execution, and checks its history.
    async fn closed(&self, machine: &Machine, name: &str) -> Description {
        let is_closed = async || self.status(machine, name).await.is_some_and(|status| status != Status::Running);
        wait_until("the end of the execution", is_closed).await;
        self.history(machine, name).await;
        self.describe(machine, name).await.unwrap()
    }

    async fn output(&self, machine: &Machine, name: &str) -> Value {
        let closed = self.closed(machine, name).await;
        closed.output.unwrap_or_else(|| panic!("{:?}: {:?}", closed.summary, closed.failure)).value().clone()
    }

    async fn pages(&self, machine: &Machine, name: &str, count_max: usize, is_reversed: bool) -> Vec<Vec<Event>> {
        let (mut pages, mut token) = (Vec::new(), None);
        loop {
            let request = PageRequest { count_max, token };
            let (page, _) = self.any().history(machine, name, request, is_reversed, self.by()).await.unwrap();
            pages.push(page.items);
            token = page.next_token;
            if token.is_none() {
                return pages;
            }
        }
    }

    /// Returns the whole history, which must be a legal run of the definition.
    async fn history(&self, machine: &Machine, name: &str) -> Vec<Event> {
        let events = self.pages(machine, name, 1_000, false).await.concat();
        let definition = Definition::parse(machine.revision.configuration.definition.text(), MachineType::Standard);
        assert_eq!(check_history(&definition.ok().unwrap(), &events), Ok(()));
        events
    }

    async fn list(&self, machine: &Machine, status: Option<Status>, count_max: usize) -> Vec<Summary> {
        let (mut all, mut token) = (Vec::new(), None);
        loop {
            let filter = Filter { status, qualifier: None };
            let page = self.any().list(machine, filter, PageRequest { count_max, token }, self.by()).await.unwrap();
            assert!(page.items.len() <= count_max);
            all.extend(page.items);
            token = page.next_token;
            if token.is_none() {
                return all;
            }
        }
    }

    fn partition(&self, machine: &Machine, name: &str) -> Arc<PartitionDescription> {
        let catalog = self.any().messages.tables.catalog();
        let table = catalog.system_table(SystemTable::MESSAGES).unwrap().id;
        catalog.routing().partition(table, execution_entity(machine.id, name).token.start()).unwrap().clone()
    }

    fn leader(&self, machine: &Machine, name: &str) -> u64 {
        let (table, token) = (self.partition(machine, name).table, execution_entity(machine.id, name).token);
        let leads = |id: &u64| self.on(*id).messages.tables.leads(table, token);
        self.nodes.running().into_iter().find(leads).expect("the partition should have a leader")
    }

    /// Returns the number of log entries in all partitions of messages and of the list of executions.
    fn log_entries(&self) -> u64 {
        let node = self.nodes.node(self.nodes.running()[0]);
        let catalog = node.catalog();
        let tables = [SystemTable::MESSAGES, SystemTable::EXECUTIONS].map(|table| catalog.system_table(table));
        let partitions = tables.iter().flatten().flat_map(|table| catalog.routing().partitions(table.id));
        partitions.filter_map(|partition| node.locator().group(partition.id)?.status().unwrap().last).sum()
    }

    /// Returns the number of executions that exist, whether they are listed or not.
    async fn stored_executions(&self) -> usize {
        let (mut count, mut next) = (0, Some(EntityId::new(records::EXECUTION.number, stator_item::Token(0), 0)));
        while let Some(from) = next {
            let list = stator_commands::messages::ListEntities { from, states: Vec::new(), count_max: 500 };
            let page = self.any().messages.list(list, self.by()).await.unwrap();
            (count, next) = (count + page.entities.len(), page.next);
        }
        count
    }

    fn metric(&self, name: &str) -> f64 {
        self.nodes.metric(&format!("stator_workflows_{name}"))
    }
}
