//! The fuzzing entry point for SNS requests.

use crate::{
    api::{
        Operation, access_policy, attributes,
        filter::{FilterInput, FilterPolicy},
        generated::*,
        message::{self, Message},
        names,
        notification::{Notification, Unsigned},
        parse_request,
        webhook_url::{WebhookUrl, without_password},
    },
    state::{Id, Protocol, Subscription, Topic},
};
use stator_aws::{arn::Owner, query::QueryError};

/// Parses and validates a form-encoded request, and discards the result.
///
/// # Panics
/// If a valid message gives a notification that is not JSON.
pub fn parse_any(body: &[u8]) -> Result<(), QueryError> {
    let (operation, parameters) = parse_request("", body)?;
    let (owner, topic) = (Owner::new("us-east-1", "000000000000"), Topic::new(Id(1), "t"));
    match operation {
        Operation::Publish => publish(&topic, &message::split_request(parameters.input()?)?.1),
        Operation::PublishBatch => {
            let entries = parameters.input::<PublishBatchInput>()?.publish_batch_request_entries;
            message::check_batch(&topic, &entries)?;
            entries.iter().try_for_each(|entry| publish(&topic, entry))
        }
        Operation::CreateTopic => {
            let input: CreateTopicInput = parameters.input()?;
            names::parse_tags(&input.tags.unwrap_or_default())?;
            let mut all = input.attributes.iter().flatten();
            all.try_for_each(|(name, value)| attributes::check_for_topic(&topic, name, value).map(drop))
        }
        Operation::Subscribe => subscribe(&topic, parameters.input()?, &owner),
        Operation::AddPermission => access_policy::with_permission(&topic, &parameters.input()?, &owner).map(drop),
        _ => names::subscription_parts(&parameters.input::<UnsubscribeInput>()?.subscription_arn, &owner).map(drop),
    }
}

fn publish(topic: &Topic, entry: &PublishBatchRequestEntry) -> Result<(), QueryError> {
    let (message, protocol) = (&Message::from_request(topic, entry)?, Protocol::Sqs);
    for scope in [None, Some("MessageBody")] {
        let policy = FilterPolicy::parse(r#"{"a": [1, {"prefix": "b"}]}"#, scope).expect("the policy is valid");
        policy.matches(&FilterInput::new(message), protocol);
    }
    let (id, sequence_number) = (stator_item::Uuid(1), None);
    let notification =
        Notification { message, id, sequence_number, published_ms: 0, topic_arn: "", protocol, unsubscribe_url: "" };
    for json in [notification.json(&Unsigned), notification.lambda_event("", &Unsigned)] {
        serde_json::from_slice::<serde_json::Value>(&json).expect("a notification is JSON");
    }
    Ok(())
}

fn subscribe(topic: &Topic, input: SubscribeInput, owner: &Owner) -> Result<(), QueryError> {
    let (protocol, endpoint) = (names::protocol(&input.protocol)?, input.endpoint.unwrap_or_default());
    names::check_endpoint(topic, protocol, &endpoint, owner)?;
    if let Ok(url) = WebhookUrl::parse(&endpoint) {
        let masked = without_password(&endpoint);
        assert!(masked.contains(url.authority));
    }
    let (endpoint, principal, attributes) = (Default::default(), String::new(), input.attributes.unwrap_or_default());
    let subscription = Subscription { id: Id(2), protocol, endpoint, principal, attributes, confirmation: None };
    for (name, value) in &subscription.attributes {
        attributes::check_for_subscription((topic, &subscription), name, value, owner)?;
    }
    attributes::of_subscription(topic, &subscription, owner);
    Ok(())
}
