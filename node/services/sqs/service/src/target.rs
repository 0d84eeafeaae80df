//! Accepts the messages that other services send to queues.

use crate::entity;
use stator_aws::raw_json::escape_noncharacters;
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_iam::owner_of;
use stator_messages::{NewMessage, WRITE_BYTES_MAX};
use stator_messaging::{Envelope, Found, Messages, Sender, StoreResult, Target, stored};
use stator_policy::Action;
use stator_sqs_model::{
    api::{
        message::{Attribute, Content},
        queue_name_of_arn,
    },
    state::{Queue, Queues},
};
use std::sync::Arc;

/// The size up to which a queue accepts a dead letter. It is the most that a receive returns.
const DEAD_LETTER_BYTES_MAX: u64 = 2 << 20;

/// The target for the ARNs of queues.
pub(crate) struct QueueTarget(pub Messages);

impl Target for QueueTarget {
    const ACTION: Action<'static> = Action { service: "sqs", name: "SendMessage" };
    type Resource = Arc<Queue>;
    type Message = NewMessage;

    fn find(&self, catalog: &Catalog, arn: &str) -> Option<Arc<Queue>> {
        catalog.section::<Queues>().get(queue_name_of_arn(&owner_of(catalog), arn)?).cloned()
    }

    fn check(&self, queue: &Arc<Queue>, sender: &Sender, envelope: &Envelope) -> Result<NewMessage, String> {
        let body = str::from_utf8(&envelope.body).map_err(|_| "The message body is not UTF-8.")?;
        let attributes = envelope.attributes.iter().map(|(name, attribute)| {
            (name.clone(), Attribute { data_type: attribute.data_type.clone(), value: attribute.value.clone() })
        });
        let content = Content {
            id: Some(envelope.id),
            sender_id: sender.user_id().unwrap_or_else(|| owner_of(&self.0.tables.catalog()).account_id),
            attributes: attributes.collect(),
            group_id: envelope.group.clone(),
            // A FIFO topic can deliver to a standard queue.
            deduplication_id: envelope.deduplication_id.clone().filter(|_| queue.is_fifo()),
            trace_header: envelope.trace_id.clone().filter(|header| Content::is_trace_header(header)),
            ..Content::new(escape_noncharacters(body).into_owned())
        };
        let bytes_max = if envelope.is_dead_letter { DEAD_LETTER_BYTES_MAX } else { queue.message_bytes_max };
        content.check_within(queue, bytes_max).map_err(|error| error.message)?;
        Ok(NewMessage { origin: envelope.origin.clone(), ..content.to_new_message(queue, None, envelope.lineage) })
    }

    async fn store(&self, found: Found<'_, Arc<Queue>>, messages: Vec<NewMessage>, by: Deadline) -> StoreResult {
        let first = split_into_writes(messages.into_iter()).into_iter().next().unwrap_or_default();
        stored(entity::append(&self.0, (found.catalog, found.resource), first, by).await)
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
