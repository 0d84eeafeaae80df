//! Accepts the messages that other services send to a topic, such as the results of asynchronous invocations.

use crate::publisher::{Freshness, Overloaded, Publication, Publisher};
use stator_aws::query::QueryError;
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_iam::owner_of;
use stator_item::Uuid;
use stator_messages::NewMessage;
use stator_messaging::{Envelope, Found, SendError, Sender, StoreResult, Target, send_results};
use stator_patterns::Budget;
use stator_policy::Action;
use stator_sns_model::{
    api::{
        message::{self, Attribute, Message},
        names,
    },
    state::{Topic, Topics},
};
use std::sync::Arc;

/// The size of one write. A batch may need several, because each of its messages can have 1,000 deliveries.
const CHUNK_BYTES_MAX: u64 = 1 << 20;

impl Target for Publisher {
    const ACTION: Action<'static> = Action { service: "sns", name: "Publish" };
    type Resource = Arc<Topic>;
    type Message = Publication;

    fn find(&self, catalog: &Catalog, arn: &str) -> Option<Arc<Topic>> {
        catalog.section::<Topics>().get(names::topic_name("TopicArn", arn, &owner_of(catalog)).ok()?).cloned()
    }

    fn check(&self, topic: &Arc<Topic>, _: &Sender, envelope: &Envelope) -> Result<Publication, String> {
        publication(topic, envelope)
    }

    async fn store(&self, found: Found<'_, Arc<Topic>>, all: Vec<Publication>, by: Deadline) -> StoreResult {
        let (mut messages, mut is_stored, mut bytes, mut budget) = (Vec::new(), Vec::new(), 0, Budget::INLINE);
        // Write after half of the remaining time, because all filters may take longer than the deadline allows.
        let clock = &self.messages.environment.clock;
        let write_at = by.0 - by.0.saturating_sub(clock.elapsed()) / 2;
        for publication in all {
            let routed = self.route(found.resource, publication, &mut budget, by).await;
            let routed = routed.map_err(|Overloaded| SendError::Unavailable(Overloaded::MESSAGE.to_owned()))?;
            bytes += routed.as_ref().map_or(0, NewMessage::bytes);
            if bytes > CHUNK_BYTES_MAX && !messages.is_empty() {
                break;
            }
            is_stored.push(routed.is_some());
            messages.extend(routed);
            if clock.elapsed() >= write_at {
                break;
            }
        }
        let freshness = if found.is_fresh { Freshness::Fresh } else { Freshness::MayBeStale };
        let Some(appended) = self.append((found.resource, freshness), messages, by).await? else { return Ok(None) };
        let mut written = send_results(&appended).into_iter();
        Ok(Some(
            is_stored
                .into_iter()
                .map_while(|is_stored| if is_stored { written.next() } else { Some(Ok(())) })
                .collect(),
        ))
    }
}

fn publication(topic: &Topic, envelope: &Envelope) -> Result<Publication, String> {
    let text = std::str::from_utf8(&envelope.body).map_err(|_| "the message is not UTF-8")?;
    let attributes = envelope.attributes.iter().map(|(name, attribute)| {
        (name.clone(), Attribute { data_type: attribute.data_type.clone(), value: attribute.value.clone() })
    });
    let deduplication_id = topic.is_fifo().then(|| {
        let given = envelope.deduplication_id.clone().or_else(|| message::content_id(topic, text));
        given.unwrap_or_else(|| Uuid(envelope.id).to_string())
    });
    let (text, attributes, group) = (text.to_owned(), attributes.collect(), envelope.group.clone());
    let message = Message { text, attributes, group, deduplication_id, ..Message::default() };
    message.check(topic).map_err(|QueryError(error)| error.message.unwrap_or_default())?;
    let (trace_id, origin) = (envelope.trace_id.clone(), envelope.origin.clone());
    Ok(Publication { id: Some(envelope.id), message, trace_id, lineage: envelope.lineage, origin })
}
