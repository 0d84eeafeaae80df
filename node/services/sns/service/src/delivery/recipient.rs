//! Builds the form of a message that one subscription receives.

use crate::{
    Settings, Signer,
    entities::{self, Payload},
};
use bytes::Bytes;
use stator_catalog::Catalog;
use stator_item::{NodeId, Uuid};
use stator_messaging::{Attribute, Envelope};
use stator_sns_model::{
    api::{
        attributes::is_true,
        message::{AttributeKind, Message},
        names,
        notification::{self, Notification, Sign, Unsigned},
    },
    state::{Protocol, Subscription, Topic, attribute::RAW_MESSAGE_DELIVERY},
};
use std::sync::Arc;

/// The most attributes of a message in a queue.
const QUEUE_ATTRIBUTES_MAX: usize = 10;

/// The receiver of a subscription's message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Destination {
    Endpoint,
    DeadLetterQueue,
}

/// A subscription, with all that its notifications need.
pub(super) struct Recipient {
    pub topic: Arc<Topic>,
    pub subscription: Arc<Subscription>,
    pub topic_arn: String,
    pub subscription_arn: String,
    endpoint_url: String,
    signer: Option<Signer>,
}

impl Recipient {
    /// Returns `None` if the catalog lacks the delivering node.
    pub fn new(
        catalog: &Catalog,
        (topic, subscription): (Arc<Topic>, Arc<Subscription>),
        settings: &Settings,
        node: NodeId,
    ) -> Option<Recipient> {
        let owner = stator_iam::owner_of(catalog);
        let scheme = if settings.is_tls { "https" } else { "http" };
        let own_url = || Some(format!("{scheme}://{}", catalog.node(node)?.info.client_address));
        Some(Recipient {
            topic_arn: names::topic_arn(&owner, &topic.name),
            subscription_arn: names::subscription_arn(&owner, &topic.name, subscription.id),
            endpoint_url: settings.endpoint_url.clone().or_else(own_url)?,
            signer: settings.signer.clone(),
            topic,
            subscription,
        })
    }

    pub fn is_raw(&self) -> bool {
        is_true(self.subscription.attribute(RAW_MESSAGE_DELIVERY))
    }

    /// Returns the message with this number for a queue or a function, without its lineage and its origin. The error is
    /// the reason why it cannot be delivered.
    pub fn envelope(&self, payload: Payload, number: u64, destination: Destination) -> Result<Envelope, String> {
        let message = payload.message.as_ref().ok_or("a confirmation goes only to its endpoint")?;
        let protocol = self.subscription.protocol;
        let fits_queue = message.attributes.len() <= QUEUE_ATTRIBUTES_MAX;
        let mut envelope = Envelope::default();
        envelope.body = match destination {
            Destination::DeadLetterQueue if !is_valid_in_queue(message, protocol) => {
                self.notification((&payload, message), number, destination).into()
            }
            _ if self.is_raw() && fits_queue => {
                let attributes = message.attributes.clone().into_iter();
                let convert = |one: stator_sns_model::api::message::Attribute| Attribute {
                    data_type: one.data_type,
                    value: one.value,
                };
                envelope.attributes = attributes.map(|(name, attribute)| (name, convert(attribute))).collect();
                Bytes::copy_from_slice(message.text_for(protocol).as_bytes())
            }
            Destination::Endpoint if self.is_raw() => {
                return Err(format!("a raw message for a queue may have {QUEUE_ATTRIBUTES_MAX} attributes"));
            }
            _ => self.notification((&payload, message), number, destination).into(),
        };
        // Several subscriptions may share a queue, whose messages need different ids.
        let id = entities::message_id(&self.topic, payload.id, number);
        envelope.id = entities::derived_id(self.subscription.id, id.0).0;
        // A dead-letter queue may get the publisher's id twice at once: after a backlog, or from several topics.
        let deduplication_id = |given: &String| match destination {
            Destination::Endpoint => given.clone(),
            Destination::DeadLetterQueue => Uuid(envelope.id).to_string(),
        };
        envelope.deduplication_id = message.deduplication_id.as_ref().map(deduplication_id);
        envelope.group = message.group.clone();
        envelope.trace_id = payload.trace_id;
        Ok(envelope)
    }

    /// Returns the JSON of the message with this number.
    pub fn notification(&self, (payload, message): (&Payload, &Message), number: u64, to: Destination) -> Vec<u8> {
        // The readers of a dead-letter queue must not get the endpoint's token.
        let token = self.token().filter(|_| to == Destination::Endpoint);
        let notification = Notification {
            message,
            id: entities::message_id(&self.topic, payload.id, number),
            sequence_number: self.topic.is_fifo().then(|| notification::sequence_number(number)),
            published_ms: payload.published_ms,
            topic_arn: &self.topic_arn,
            protocol: self.subscription.protocol,
            unsubscribe_url: &notification::unsubscribe_url(&self.endpoint_url, &self.subscription_arn, token),
        };
        match (self.subscription.protocol, to) {
            (Protocol::Lambda, Destination::Endpoint) => {
                notification.lambda_event(&self.subscription_arn, self.signer())
            }
            _ => notification.json(self.signer()),
        }
    }

    /// Returns the JSON of the request to confirm the subscription.
    pub fn confirmation(&self, id: Uuid, sent_ms: u64) -> Vec<u8> {
        let token = self.token().unwrap_or_default();
        notification::confirmation((id, sent_ms), &self.topic_arn, token, &self.endpoint_url, self.signer())
    }

    fn token(&self) -> Option<&str> {
        self.subscription.confirmation.as_ref().map(|confirmation| confirmation.token.0.as_str())
    }

    fn signer(&self) -> &dyn Sign {
        self.signer.as_ref().map_or(&Unsigned, |key| key)
    }
}

/// Returns whether SQS accepts the texts of a raw message. They must not be empty, or have characters that XML forbids.
fn is_valid_in_queue(message: &Message, protocol: Protocol) -> bool {
    let is_xml = |one: char| matches!(one, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..);
    let is_valid = |text: &str| !text.is_empty() && text.chars().all(is_xml);
    is_valid(message.text_for(protocol))
        && message.attributes.values().all(|attribute| {
            let is_binary = attribute.kind() == Some(AttributeKind::Binary);
            is_valid(&attribute.data_type) && (is_binary || str::from_utf8(&attribute.value).is_ok_and(is_valid))
        })
}
