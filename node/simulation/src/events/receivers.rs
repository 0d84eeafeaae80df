//! The clients that receive messages. They delete most, and release or abandon the others.

use super::{
    Events,
    api::{Request, WAIT_MAX_S},
    checker::{Body, Received, Span},
    invocations, objects,
    routes::is_failing,
    schedules,
};
use serde_json::{Value as Json, json};
use std::{sync::Arc, time::Duration};

/// Receives from a queue until the task is aborted. Returns the first violation.
pub(super) async fn run(events: Arc<Events>, queue: &'static str) -> String {
    loop {
        if let Err(violation) = receive(&events, queue).await {
            return format!("queue {queue}: {violation}");
        }
        events.pause(300).await;
    }
}

async fn receive(events: &Events, queue: &'static str) -> Result<(), String> {
    let (started, timeout_s) = (events.now(), 1 + events.random_below(3));
    let request = json!({
        "QueueUrl": queue,
        "MaxNumberOfMessages": 1 + events.random_below(10),
        "VisibilityTimeout": timeout_s,
        "WaitTimeSeconds": events.random_below(WAIT_MAX_S + 1),
        "MessageSystemAttributeNames": ["ApproximateReceiveCount"],
    });
    let Some(response) = events.api.send(&Request::Sqs("ReceiveMessage", request)).await? else { return Ok(()) };
    let messages = response["Messages"].as_array().map_or(&[][..], Vec::as_slice);
    let batch =
        messages.iter().map(|message| parse(events, queue, message).map_err(|error| format!("{message}: {error}")));
    let (batch, span) = (batch.collect::<Result<Vec<_>, _>>()?, Span { started, ended: events.now() });
    events.checker.lock().received(queue, &batch, span, Duration::from_secs(timeout_s))?;
    // Sometimes outlast the visibility timeout, so that the handles are outdated.
    events.pause(if events.random_below(20) == 0 { 4_000 } else { 20 }).await;
    for (received, message) in batch.iter().zip(messages) {
        let mut request = json!({"QueueUrl": queue, "ReceiptHandle": message["ReceiptHandle"]});
        match events.random_below(10) {
            0 => {
                request["VisibilityTimeout"] = 0.into();
                events.checker.lock().releasing(queue, received);
                events.api.send(&Request::Sqs("ChangeMessageVisibility", request)).await?;
            }
            2.. if !is_failing(queue) => {
                events.checker.lock().deleting(queue, received);
                if events.api.send(&Request::Sqs("DeleteMessage", request)).await?.is_some() {
                    events.checker.lock().deleted(queue, received, events.now());
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn parse(events: &Events, queue: &str, message: &Json) -> Result<Received, String> {
    let count = message["Attributes"]["ApproximateReceiveCount"].as_str().and_then(|count| count.parse::<u64>().ok());
    Ok(Received {
        body: parse_body(events, queue, message["Body"].as_str().ok_or("it has no body")?)?,
        id: message["MessageId"].as_str().ok_or("it has no id")?.to_owned(),
        count: count.ok_or("it has no receive count")?,
    })
}

fn parse_body(events: &Events, queue: &str, text: &str) -> Result<Body, String> {
    let event = || serde_json::from_str::<Json>(text).unwrap_or_default();
    match queue {
        invocations::ON_SUCCESS | invocations::ON_FAILURE => invocations::check_record(events, &event()),
        objects::QUEUE => objects::body_of(&event()).ok_or_else(|| "it reports no upload".to_owned()),
        schedules::QUEUE => {
            schedules::record_run(events, &event()).ok_or_else(|| "its schedule has no such run".to_owned())
        }
        _ => text.parse(),
    }
}
