//! Accepts the messages that other services send to queues.

use crate::entity::{self, SEND_ATTEMPTS_MAX};
use parking_lot::Mutex;
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, ResourcePolicy};
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_gateway::find_tag;
use stator_messages::{NewMessage, WRITE_BYTES_MAX};
use stator_messaging::{
    Envelope, Messages, MessagesError, SendError, SendResults, Sender, Target, send_results, stop_after_refusals,
};
use stator_policy::{Action, Context, Kind, Policy};
use stator_sqs_model::{
    api::{
        message::{Attribute, Content},
        queue_name_of_arn,
    },
    state::{Queue, Queues},
};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

/// The capacity of the cache of parsed policies, which is cleared when it is full.
const POLICIES_MAX: usize = 1_000;
const SEND_MESSAGE: Action<'static> = Action { service: "sqs", name: "SendMessage" };

/// The target for the ARNs of queues.
pub(crate) struct QueueTarget {
    messages: Messages,
    /// Parsed policies, by revision.
    policies: Mutex<BTreeMap<u64, Arc<Policy>>>,
}

/// Supplies the condition keys `aws:ResourceTag/<key>`.
pub(crate) struct TagKeys<'a>(pub &'a Queue);

impl Context for TagKeys<'_> {
    fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
        let value = key.strip_prefix("aws:resourcetag/").and_then(|key| find_tag(&self.0.tags, key));
        value.into_iter().map(Cow::Borrowed).collect()
    }
}

/// A stored policy that cannot be parsed was written by a newer release, and denies everything.
pub(crate) fn parse_policy(stored: &ResourcePolicy) -> Policy {
    Policy::parse(&stored.document, Kind::Resource).unwrap_or_else(|_| Policy::deny_all())
}

/// A queue, and for each of the first envelopes its message or the reason why the queue does not accept it.
type Prepared = (Arc<Queue>, Vec<Result<NewMessage, String>>);

impl Target for QueueTarget {
    fn send<'a>(
        &'a self,
        arn: &'a str,
        sender: &'a Sender,
        envelopes: Vec<Envelope>,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        Box::pin(async move {
            let tables = &self.messages.tables;
            for attempt in 0..SEND_ATTEMPTS_MAX {
                let catalog = if attempt == 0 { Some(tables.catalog()) } else { tables.fresh(deadline).await };
                let catalog = catalog.ok_or_else(|| SendError::Unavailable("the catalog is unavailable".to_owned()))?;
                let prepared = self.prepare(&catalog, arn, sender, &envelopes);
                // A refusal is final for the sender, so confirm it with the leader's catalog.
                if attempt == 0 && !prepared.as_ref().is_ok_and(|(_, all)| all.iter().all(Result::is_ok)) {
                    continue;
                }
                match self.store(&catalog, prepared?, deadline).await {
                    Err(error) if entity::is_stale(&error) => {}
                    outcome => return Ok(outcome?),
                }
            }
            Err(SendError::Unavailable("the queue's attributes keep changing".to_owned()))
        })
    }
}

impl QueueTarget {
    pub fn new(messages: Messages) -> QueueTarget {
        QueueTarget { messages, policies: Mutex::default() }
    }

    fn parsed(&self, stored: &ResourcePolicy) -> Arc<Policy> {
        let mut policies = self.policies.lock();
        if policies.len() >= POLICIES_MAX {
            policies.clear();
        }
        policies.entry(stored.revision).or_insert_with(|| Arc::new(parse_policy(stored))).clone()
    }

    fn prepare(&self, catalog: &Catalog, arn: &str, sender: &Sender, all: &[Envelope]) -> Result<Prepared, SendError> {
        let identity = catalog.identity().ok_or(SendError::NotFound)?;
        let name = queue_name_of_arn(&Owner::new(&identity.region, &identity.account_id), arn);
        let queue = name.and_then(|name| catalog.section::<Queues>().get(name)).ok_or(SendError::NotFound)?;
        let policy = queue.policy.as_ref().map(|stored| self.parsed(stored));
        let now_ms = self.messages.environment.clock.wall_ms();
        sender.authorize(catalog, SEND_MESSAGE, (arn, policy.as_deref()), &TagKeys(queue), now_ms)?;
        let sender_id = sender.user_id().unwrap_or_else(|| identity.account_id.clone());
        Ok((queue.clone(), stop_after_refusals(all.iter().map(|envelope| new_message(queue, &sender_id, envelope)))))
    }

    async fn store(&self, catalog: &Catalog, prepared: Prepared, by: Deadline) -> Result<SendResults, MessagesError> {
        let (queue, all) = prepared;
        let mut results: SendResults = all.iter().map(|one| one.as_ref().map(drop).map_err(String::clone)).collect();
        let mut appended = Vec::new();
        for part in split_into_writes(all.into_iter().flatten()) {
            appended.extend(entity::append(&self.messages, (catalog, &queue), part, by).await?);
        }
        let open = results.iter_mut().filter(|result| result.is_ok());
        open.zip(send_results(&appended)).for_each(|(result, stored)| *result = stored);
        Ok(results)
    }
}

/// With their attributes, the messages of a batch can be too large for one write.
pub(crate) fn split_into_writes(all: impl Iterator<Item = NewMessage>) -> Vec<Vec<NewMessage>> {
    let (mut parts, mut bytes) = (Vec::<Vec<NewMessage>>::new(), 0);
    for message in all {
        bytes += message.bytes();
        match parts.last_mut().filter(|_| bytes <= WRITE_BYTES_MAX) {
            Some(part) => part.push(message),
            None => {
                bytes = message.bytes();
                parts.push(vec![message]);
            }
        }
    }
    parts
}

fn new_message(queue: &Queue, sender_id: &str, envelope: &Envelope) -> Result<NewMessage, String> {
    let body = str::from_utf8(&envelope.body).map_err(|_| "The message body is not UTF-8.")?;
    let attributes = envelope.attributes.iter().map(|(name, attribute)| {
        (name.clone(), Attribute { data_type: attribute.data_type.clone(), value: attribute.value.clone() })
    });
    let content = Content {
        id: Some(envelope.id),
        sender_id: sender_id.to_owned(),
        attributes: attributes.collect(),
        group_id: envelope.group.clone(),
        // A FIFO topic can deliver to a standard queue.
        deduplication_id: envelope.deduplication_id.clone().filter(|_| queue.is_fifo()),
        trace_header: envelope.trace_id.clone().filter(|header| Content::is_trace_header(header)),
        ..Content::new(body.to_owned())
    };
    content.check(queue).map_err(|error| error.message)?;
    Ok(NewMessage { origin: envelope.origin.clone(), ..content.to_new_message(queue, None, envelope.hops) })
}
