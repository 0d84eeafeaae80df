//! Accepts the messages that other services send to a topic, such as the results of asynchronous invocations.

use crate::{
    entities,
    publisher::{Freshness, INLINE_BUDGET, Overloaded, Publication, Publisher},
};
use stator_aws::query::QueryError;
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_item::Uuid;
use stator_messaging::{Envelope, SendError, SendResults, Sender, Target, send_results};
use stator_policy::{Action, Keys, Kind, Policy};
use stator_sns_model::{
    api::{
        message::{self, Attribute, Message},
        names,
    },
    state::{Topic, Topics},
};

const PUBLISH: Action<'static> = Action { service: "sns", name: "Publish" };
/// The size of one write. A batch may need several, because each of its messages can have 1,000 deliveries.
const CHUNK_BYTES_MAX: u64 = 1 << 20;

pub(crate) struct TopicTarget(pub Publisher);

impl Target for TopicTarget {
    fn send<'a>(
        &'a self,
        arn: &'a str,
        sender: &'a Sender,
        envelopes: Vec<Envelope>,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        Box::pin(async move {
            let tables = &self.0.messages.tables;
            let (mut catalog, mut freshness, mut results) = (tables.catalog(), Freshness::MayBeStale, Vec::new());
            while let Some(rest) = envelopes.get(results.len()..).filter(|rest| !rest.is_empty()) {
                let stored = match self.authorized(&catalog, arn, sender) {
                    Ok(topic) => match self.store_first((topic, freshness), rest, deadline).await {
                        // Return the results so far, so that the sender's retry does not filter those messages again.
                        Err(_) if !results.is_empty() => break,
                        stored => stored?,
                    },
                    Err(error) if freshness == Freshness::Fresh => return Err(error),
                    Err(_) => None,
                };
                if let Some(stored) = stored {
                    let has_refusal = stored.iter().any(Result::is_err);
                    results.extend(stored);
                    if has_refusal {
                        break;
                    }
                    continue;
                }
                let unavailable = || SendError::Unavailable("the catalog's leader did not answer".to_owned());
                (catalog, freshness) = (tables.fresh(deadline).await.ok_or_else(unavailable)?, Freshness::Fresh);
            }
            Ok(results)
        })
    }
}

impl TopicTarget {
    fn authorized<'c>(&self, catalog: &'c Catalog, arn: &str, sender: &Sender) -> Result<&'c Topic, SendError> {
        let name = entities::owner_of(catalog).and_then(|owner| names::topic_name("TopicArn", arn, &owner).ok());
        let topic = name.and_then(|name| catalog.section::<Topics>().get(name)).ok_or(SendError::NotFound)?;
        let parse = |document: &str| Policy::parse(document, Kind::Resource).unwrap_or_else(|_| Policy::deny_all());
        let policy = topic.policy.as_ref().map(|stored| parse(&stored.document));
        let keys = Keys::default().with_resource_tags(&topic.tags);
        let now_ms = self.0.messages.environment.clock.wall_ms();
        sender.authorize(catalog, PUBLISH, (arn, policy.as_ref()), &keys, now_ms).map(|()| &**topic)
    }

    /// Stores as many of the envelopes as fit in one write, and returns their results. Returns `None`, without an
    /// effect, if the results need a fresh catalog.
    async fn store_first(
        &self,
        (topic, freshness): (&Topic, Freshness),
        envelopes: &[Envelope],
        deadline: Deadline,
    ) -> Result<Option<SendResults>, SendError> {
        let (mut messages, mut bytes, mut budget) = (Vec::new(), 0, INLINE_BUDGET);
        // The result of each envelope, or `None` if the write decides it.
        let mut results = Vec::new();
        // Write after half of the remaining time, because all filters may take longer than the deadline allows.
        let clock = &self.0.messages.environment.clock;
        let write_at = deadline.0 - deadline.0.saturating_sub(clock.elapsed()) / 2;
        for envelope in envelopes {
            let overloaded = |Overloaded| SendError::Unavailable(Overloaded::MESSAGE.to_owned());
            let routed = match publication(topic, envelope) {
                // The sender must settle a refusal before a later message is stored.
                Ok(_) if matches!(results.last(), Some(Some(Err(_)))) => break,
                Ok(new) => Ok(self.0.route(topic, new, &mut budget, deadline).await.map_err(overloaded)?),
                Err(reason) => Err(reason),
            };
            match routed {
                Ok(Some(message)) => {
                    bytes += message.bytes();
                    if bytes > CHUNK_BYTES_MAX && !messages.is_empty() {
                        break;
                    }
                    messages.push(message);
                    results.push(None);
                }
                Ok(None) => results.push(Some(Ok(()))),
                Err(reason) => results.push(Some(Err(reason))),
            }
            if clock.elapsed() >= write_at {
                break;
            }
        }
        let Some(appended) = self.0.append((topic, freshness), messages, deadline).await? else { return Ok(None) };
        let mut written = send_results(&appended).into_iter();
        let missing = || SendError::Unavailable("the topic did not answer for every message".to_owned());
        let results = results.into_iter().map(|result| result.or_else(|| written.next()).ok_or_else(missing));
        results.collect::<Result<_, _>>().map(Some)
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
    Ok(Publication { id: Some(envelope.id), message, trace_id, hops: envelope.hops, origin })
}
