//! Checks the executions after the faults have ended.

use super::{Order, Workflows, error_of, saga};
use crate::events::api::Request;
use serde_json::{Value as Json, json};
use stator_step_functions_model::language::{
    Definition, Event, EventType, MachineType, StateStatus, Visit, check_history, state_visits,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

/// The time after the faults within which all executions must have ended. It allows for a clock that was two minutes
/// ahead, and for several of the longest retry delays.
const END_TIMEOUT: Duration = Duration::from_secs(400);
/// Times in histories are whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(5);

/// A closed execution.
struct Closed {
    description: Json,
    events: Vec<Event>,
    visits: Vec<Visit>,
}

impl Closed {
    fn visit(&self, state: &str) -> Option<&Visit> {
        self.visits.iter().find(|visit| visit.name == state)
    }

    fn has_passed(&self, state: &str) -> bool {
        self.visit(state).is_some_and(|visit| visit.status == StateStatus::Succeeded)
    }
}

/// The closed executions of both state machines, by the number of their order.
#[derive(Default)]
struct Executions {
    orders: BTreeMap<u64, Closed>,
    shipments: BTreeMap<u64, Closed>,
}

/// The outer error is a violation. The inner one describes unfinished work, which becomes a violation at the timeout.
type Progress = Result<Result<(), String>, String>;

pub(super) async fn check(workload: &Workflows) -> Result<(), String> {
    let (deadline, mut executions) = (workload.now() + END_TIMEOUT, Executions::default());
    while let Err(unfinished) = read_all(workload, &mut executions).await? {
        if workload.now() > deadline {
            return Err(format!("{END_TIMEOUT:?} after the faults, {unfinished}"));
        }
        sleep(Duration::from_secs(2)).await;
    }
    let orders = workload.orders.lock().clone();
    for (number, closed) in &executions.orders {
        let (order, shipment) = (&orders[number], executions.shipments.get(number));
        let checked = check_requests(order, closed).and_then(|()| check_messages(workload, order, closed, shipment));
        checked.map_err(|violation| format!("order {number}: {violation}: {order:?}, {}", closed.description))?;
        let key = json!({"TableName": saga::TABLE, "Key": {"pk": {"S": number.to_string()}}, "ConsistentRead": true});
        if closed.has_passed("Reserve")
            && workload.api.retry(&Request::DynamoDb("GetItem", key)).await?["Item"].is_null()
        {
            return Err(format!("order {number} has passed Reserve, but its item is missing"));
        }
    }
    let statuses = Vec::from_iter(executions.orders.values().map(|closed| closed.description["status"].to_string()));
    workload.api.cluster.world.trace_event(|| format!("orders have ended as {}", statuses.join(" ")));
    Ok(())
}

/// Reads the executions that have closed since the last call.
async fn read_all(workload: &Workflows, executions: &mut Executions) -> Progress {
    let orders = workload.orders.lock().clone();
    for (number, order) in orders {
        if executions.orders.contains_key(&number) {
            continue;
        }
        let must_exist = order.is_acknowledged || !order.messages.is_empty();
        let description = describe(workload, &saga::order_arn(number), must_exist).await?;
        if description["status"] == "RUNNING" {
            return Ok(Err(format!("order {number} is still running")));
        } else if error_of(&description).is_none() {
            executions.orders.insert(number, read_history(workload, description, &saga::order()).await?);
        }
    }
    let (listed, described) =
        (list(workload, saga::ORDER).await?, executions.orders.values().map(|it| &it.description));
    let described = BTreeMap::from_iter(described.map(|it| (text(it, "executionArn"), text(it, "status"))));
    if listed != described {
        return Ok(Err(format!("the list of orders is {listed:?}, but they are {described:?}")));
    }
    for (arn, status) in list(workload, saga::SHIPMENT).await? {
        if status == "RUNNING" {
            return Ok(Err(format!("{arn} is listed as running")));
        } else if executions.shipments.values().all(|known| known.description["executionArn"] != arn) {
            let description = describe(workload, &arn, true).await?;
            let input: Json = serde_json::from_str(&text(&description, "input")).unwrap_or_default();
            let number = input["order"].as_u64().ok_or_else(|| format!("{arn} has the input {input}"))?;
            if executions
                .shipments
                .insert(number, read_history(workload, description, &saga::shipment()).await?)
                .is_some()
            {
                return Err(format!("order {number} has started two shipments"));
            }
        }
    }
    let lacks_shipment = |(number, order): &(&u64, &Closed)| {
        let has_sent = workload.orders.lock()[*number].messages.contains_key("Dispatch");
        (order.has_passed("Ship") || has_sent) && !executions.shipments.contains_key(*number)
    };
    if let Some((number, _)) = executions.orders.iter().find(lacks_shipment) {
        return Ok(Err(format!("the shipment of order {number} is not listed")));
    }
    compare_queue_size(workload).await
}

/// Compares the size of the queue with the number of distinct messages that the clients have received.
async fn compare_queue_size(workload: &Workflows) -> Progress {
    let request = json!({"QueueUrl": saga::QUEUE, "AttributeNames": ["All"]});
    let attributes = &workload.api.retry(&Request::Sqs("GetQueueAttributes", request)).await?["Attributes"];
    let count = |state| text(attributes, &format!("ApproximateNumberOfMessages{state}")).parse::<usize>().unwrap_or(0);
    let stored: usize = ["", "NotVisible", "Delayed"].into_iter().map(count).sum();
    let distinct: usize = workload.orders.lock().values().map(|order| order.messages.len()).sum();
    let difference = format!("the queue has {stored} messages, of which {distinct} are distinct");
    Ok(if stored == distinct { Ok(()) } else { Err(difference) })
}

fn text(object: &Json, name: &str) -> String {
    object[name].as_str().unwrap_or_default().to_owned()
}

async fn describe(workload: &Workflows, arn: &str, must_exist: bool) -> Result<Json, String> {
    let request = Request::StepFunctions("DescribeExecution", json!({"executionArn": arn}));
    let errors: &[&str] = if must_exist { &[] } else { &["ExecutionDoesNotExist"] };
    loop {
        if let Some(response) = workload.api.send_allowing(&request, errors).await? {
            return Ok(response);
        }
    }
}

/// Returns the items of all pages of an operation.
async fn pages(
    workload: &Workflows,
    operation: &'static str,
    mut request: Json,
    items: &str,
) -> Result<Vec<Json>, String> {
    let mut all = Vec::new();
    request["maxResults"] = (20 + workload.random_below(50)).into();
    loop {
        let mut page = workload.api.retry(&Request::StepFunctions(operation, request.clone())).await?;
        all.extend(page[items].as_array().into_iter().flatten().cloned());
        request["nextToken"] = page["nextToken"].take();
        if request["nextToken"].is_null() {
            return Ok(all);
        }
    }
}

/// Returns the status of each listed execution, by ARN.
async fn list(workload: &Workflows, machine: &str) -> Result<BTreeMap<String, String>, String> {
    let all =
        pages(workload, "ListExecutions", json!({"stateMachineArn": saga::machine_arn(machine)}), "executions").await?;
    Ok(all.iter().map(|one| (text(one, "executionArn"), text(one, "status"))).collect())
}

/// Reads the history of a closed execution, and checks that it is a complete and legal run of the definition.
async fn read_history(workload: &Workflows, description: Json, definition: &Json) -> Result<Closed, String> {
    let arn = text(&description, "executionArn");
    let all = pages(workload, "GetExecutionHistory", json!({"executionArn": arn}), "events").await?;
    let events = all.iter().map(|event| Event::from_json(event).ok_or_else(|| format!("{arn} has the event {event}")));
    let events = events.collect::<Result<Vec<Event>, String>>()?;
    let definition = Definition::parse(&definition.to_string(), MachineType::Standard);
    let definition = definition.map_err(|_| "the definition is invalid".to_owned())?;
    check_history(&definition, &events).map_err(|violation| format!("the history of {arn} is illegal: {violation}"))?;
    let status = match events.last().map(|event| event.event_type) {
        Some(EventType::ExecutionSucceeded) => "SUCCEEDED",
        Some(EventType::ExecutionFailed) => "FAILED",
        Some(EventType::ExecutionAborted) => "ABORTED",
        _ => "unfinished",
    };
    if description["status"] != status || description["error"] == "States.Runtime" {
        return Err(format!("the history of {arn} is {status}, and its description is {description}"));
    }
    Ok(Closed { description, visits: state_visits(&events), events })
}

/// Checks that the acknowledged start, stop and callback are those of the execution.
fn check_requests(order: &Order, closed: &Closed) -> Result<(), &'static str> {
    let differs = |date: Option<f64>, name: &str| date.is_some() && date != closed.description[name].as_f64();
    if differs(order.start_date, "startDate") || differs(order.stop_date, "stopDate") {
        return Err("an acknowledged date has changed");
    }
    if closed.description["status"] == "ABORTED" && !order.is_stop_requested {
        return Err("it is aborted, but no client has stopped it");
    }
    let is_callback = |callback: &str, event: &Event| match event.event_type {
        EventType::TaskSucceeded => event.details.output.as_ref().is_some_and(|output| output.text() == callback),
        EventType::TaskFailed => event.details.failure.as_ref().is_some_and(|it| it.error.as_deref() == Some(callback)),
        _ => false,
    };
    match order.callback.map(|callback| callback.to_string()) {
        Some(callback) if !closed.events.iter().any(|event| is_callback(&callback, event)) => {
            Err("the acknowledged callback is not in the history")
        }
        _ => Ok(()),
    }
}

/// Checks that the messages are those of the states in the histories, and that none was sent before its time.
fn check_messages(
    workload: &Workflows,
    order: &Order,
    closed: &Closed,
    shipment: Option<&Closed>,
) -> Result<(), &'static str> {
    if closed.has_passed("Ship") && shipment.is_none_or(|shipment| shipment.description["status"] != "SUCCEEDED") {
        return Err("it has passed Ship without a successful shipment");
    }
    let approval_time = saga::PACKING_TIME + saga::GRACE_PERIOD;
    let has_timed_out = closed.events.iter().any(|event| event.event_type == EventType::TaskTimedOut);
    let senders = [
        ("Dispatch", shipment, saga::PACKING_TIME),
        ("Approve", Some(closed), approval_time),
        ("Confirm", Some(closed), approval_time),
        (
            "Compensate",
            Some(closed),
            if has_timed_out { approval_time + saga::APPROVAL_TIMEOUT } else { Duration::ZERO },
        ),
    ];
    for (state, sender, delay) in senders {
        match order.messages.get(state) {
            None if sender.is_some_and(|sender| sender.has_passed(state)) => return Err("a task's message is lost"),
            Some(_) if sender.and_then(|sender| sender.visit(state)).is_none() => {
                return Err("a state that is not in the history has sent a message");
            }
            Some(received) if workload.is_time_steady && *received + ROUNDING < order.requested + delay => {
                return Err("a timer has fired early");
            }
            _ => {}
        }
    }
    Ok(())
}
