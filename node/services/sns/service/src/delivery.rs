//! Pushes the due deliveries of topics and HTTP subscriptions.
//!
//! As in AWS, a message that its receiver can never accept (deleted, denied, invalid) goes to the subscription's
//! dead-letter queue at once, or is discarded. A receiver that is full or unavailable gets it again.

mod memory;
mod recipient;
mod webhook;

pub use webhook::HttpClient;

use crate::{
    Settings,
    entities::{self, Attempt, Payload, Route, TOPIC_BYTES_MAX, WEBHOOK},
    metrics::{DeliveryLabels, Metrics},
};
use prometheus_client::registry::Registry;
use recipient::{Destination, Recipient};
use stator_catalog::Catalog;
use stator_changelog::HOPS_MAX;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_item::NodeId;
use stator_messages::{Action, Append, DueTime, EntityId, NewMessage, Settlement, Stored};
use stator_messaging::{
    Batch, Definition, EntityHandler, Kind, Messages, Messaging, SendError, SendResults, Sender, Targets, retry_delay,
    send_results, stop_after_refusals,
};
use stator_sns_model::{
    api::attributes::dead_letter_queue,
    state::{Id, Topics},
};
use std::{sync::Arc, time::Duration};

const SERVICE_PRINCIPAL: &str = "sns.amazonaws.com";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest body that is offered to a target. No queue or function accepts as much.
const BODY_BYTES_MAX: usize = 3 << 20;
/// The most notifications that are signed for one send. Those after a refusal must be signed again for the next.
const SIGNATURES_MAX: usize = 16;
/// The age from which a topic with a large backlog gives up failed deliveries. Healthy subscribers have none so old.
const BACKLOG_AGE_MIN: Duration = Duration::from_secs(if cfg!(test) { 60 } else { 3_600 });

/// The handler of one of the two kinds of entity.
pub(crate) struct Pusher {
    pub kind: Kind,
    pub deliverer: Arc<Deliverer>,
}

impl EntityHandler for Pusher {
    fn kind(&self) -> Kind {
        self.kind
    }

    fn definition(&self, catalog: &Catalog, entity: EntityId) -> Option<Definition> {
        let topic = catalog.section::<Topics>().with_id(Id(entity.id))?;
        let settings =
            if self.kind == WEBHOOK { entities::webhook_settings() } else { entities::topic_settings(topic) };
        Some(Definition { name: topic.name.to_string(), settings })
    }

    fn push<'a>(&'a self, batch: &'a Batch, targets: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(async move { self.deliverer.push(batch, targets).await.unwrap_or_else(|| batch.retry_all()) })
    }
}

pub(crate) struct Deliverer {
    messages: Messages,
    settings: Settings,
    node: NodeId,
    metrics: Metrics,
    /// The size from which a topic gives up old deliveries, so that one subscriber cannot block its publishers.
    backlog_bytes_max: u64,
    pacer: webhook::Pacer,
    request_memory: memory::RequestMemory,
}

impl Deliverer {
    pub fn new(node: NodeId, messaging: &Messaging, settings: &Settings, registry: &mut Registry) -> Deliverer {
        Deliverer {
            messages: messaging.messages.clone(),
            settings: settings.clone(),
            node,
            metrics: Metrics::new(registry),
            backlog_bytes_max: (TOPIC_BYTES_MAX / 2).min(messaging.settings.quota_bytes / 4),
            pacer: webhook::Pacer::default(),
            request_memory: memory::RequestMemory::default(),
        }
    }

    /// Returns the settlements of a batch, or `None` to retry it.
    async fn push(&self, batch: &Batch, targets: &Targets) -> Option<Vec<Settlement>> {
        let first = batch.deliveries.first()?;
        let route = decode::<Route>(&first.delivery.target)?;
        let Some(subscription) = route.subscription() else { return Some(batch.settle_all(&Action::Delete)) };
        let payloads = batch.deliveries.iter().map(|stored| decode::<Payload>(&stored.message.body));
        let payloads = payloads.collect::<Option<Vec<_>>>()?;

        let version = payloads.iter().map(|payload| payload.topic_version).max()?;
        let find = |catalog: &Catalog| catalog.section::<Topics>().with_id(Id(batch.entity.id)).cloned();
        let mut catalog = self.messages.tables.catalog();
        if find(&catalog).is_none_or(|topic| topic.version < version) {
            catalog = self.messages.tables.fresh(self.deadline()).await?;
        }
        let found = find(&catalog).and_then(|topic| Some((topic.subscriptions.get(&subscription)?.clone(), topic)));
        let Some((subscription, topic)) = found else { return Some(batch.settle_all(&Action::Delete)) };
        let recipient = Arc::new(Recipient::new(&catalog, (topic, subscription), &self.settings, self.node)?);

        let subscription = &recipient.subscription;
        let sent = match route {
            Route::Webhook(_, attempt) => {
                let payload = (payloads.into_iter().next()?, first.message.body.len());
                let action = self.call_webhook(&recipient, payload, attempt).await?;
                return Some(batch.settle_all(&action));
            }
            Route::DeadLetter(_) => match dead_letter_queue(subscription) {
                Some(arn) => {
                    self.send(batch, payloads, (&recipient, Destination::DeadLetterQueue), &arn, targets).await
                }
                None => Err(SendError::NotFound),
            },
            _ if subscription.protocol.is_http() => self.hand_over(batch, subscription.id).await,
            _ => {
                self.send(batch, payloads, (&recipient, Destination::Endpoint), &subscription.endpoint.0, targets).await
            }
        };
        Some(self.settle(batch, (&recipient, route), sent).await)
    }

    /// Sends the first deliveries of a batch to a queue or a function, in the name of the topic.
    async fn send(
        &self,
        batch: &Batch,
        payloads: Vec<Payload>,
        (recipient, destination): (&Arc<Recipient>, Destination),
        arn: &str,
        targets: &Targets,
    ) -> Result<SendResults, SendError> {
        let unavailable = |reason: &str| SendError::Unavailable(reason.to_owned());
        let numbers: Vec<u64> = batch.deliveries.iter().map(|stored| stored.delivery.message).collect();
        let render = move |recipient: &Recipient| -> Vec<_> {
            let count_max = if recipient.is_raw() { usize::MAX } else { SIGNATURES_MAX };
            let numbered = payloads.into_iter().zip(numbers).take(count_max);
            numbered.map(|(payload, number)| recipient.envelope(payload, number, destination)).collect()
        };
        let rendered = self.render(recipient, render).await.ok_or_else(|| unavailable("the node is stopping"))?;
        let checked = stop_after_refusals(batch.deliveries.iter().zip(rendered).map(|(stored, envelope)| {
            let mut envelope = envelope?;
            if destination == Destination::Endpoint {
                check_hops(stored)?;
            }
            if envelope.body.len() > BODY_BYTES_MAX {
                return Err("the notification is too large".to_owned());
            }
            (envelope.hops, envelope.origin) = (stored.message.hops.saturating_add(1), batch.origin(stored));
            Ok(envelope)
        }));
        let mut envelopes = Vec::new();
        let results: SendResults = checked.into_iter().map(|one| one.map(|valid| envelopes.push(valid))).collect();
        if envelopes.is_empty() {
            return Ok(results);
        }
        let sender = Sender::service(&self.messages.tables.catalog(), SERVICE_PRINCIPAL, &recipient.topic_arn);
        let mut sent = targets.send(arn, &sender, envelopes.clone(), self.deadline()).await;
        // A denial gives the messages up, so it must not come from a policy that has since been changed.
        if let Err(SendError::Denied(_)) = sent {
            let fresh = self.messages.tables.fresh(self.deadline()).await;
            fresh.ok_or_else(|| unavailable("the catalog's leader did not answer"))?;
            sent = targets.send(arn, &sender, envelopes, self.deadline()).await;
        }
        let mut sent = sent?.into_iter();
        Ok(results.into_iter().map_while(|one| if one.is_ok() { sent.next() } else { Some(one) }).collect())
    }

    /// Moves a batch from the topic to the entity of an HTTP subscription.
    async fn hand_over(&self, batch: &Batch, subscription: Id) -> Result<SendResults, SendError> {
        let messages = batch.deliveries.iter().map(|stored| NewMessage {
            body: stored.message.body.clone(),
            hops: stored.message.hops,
            deduplication_id: None,
            origin: batch.origin(stored),
            deliveries: vec![Route::Webhook(subscription, Attempt::default()).delivery()],
        });
        let settings = Some(entities::webhook_settings());
        let append = Append { settings, settings_version: None, messages: messages.collect() };
        Ok(send_results(&self.messages.append(entities::entity(WEBHOOK, subscription), append, self.deadline()).await?))
    }

    /// Turns the results of a batch into its settlements.
    async fn settle(
        &self,
        batch: &Batch,
        (recipient, route): (&Recipient, Route),
        sent: Result<SendResults, SendError>,
    ) -> Vec<Settlement> {
        // A delivery with `None` is retried.
        let mut results: Vec<Option<Result<(), String>>> = match sent {
            Ok(results) => results.into_iter().map(Some).collect(),
            Err(SendError::Unavailable(reason)) => {
                let subscription = &recipient.subscription_arn;
                tracing::warn!(subscription, reason, "cannot deliver the messages of a topic; will retry");
                let is_old = |stored: &Stored| batch.age(stored) >= BACKLOG_AGE_MIN;
                let must_make_room = batch.deliveries.iter().any(is_old) && self.has_large_backlog(batch).await;
                let must_give_up = |stored: &Stored| batch.is_too_old(stored) || (must_make_room && is_old(stored));
                batch.deliveries.iter().map(|stored| must_give_up(stored).then(|| Err(reason.clone()))).collect()
            }
            Err(error) => vec![Some(Err(error.to_string())); batch.deliveries.len()],
        };
        let has_failure = results.iter().any(|result| matches!(result, Some(Err(_))));
        let may_be_stale = has_failure && !self.is_current(recipient).await;
        if may_be_stale {
            results.resize(batch.deliveries.len(), None);
        }
        let is_dead_letter = matches!(route, Route::DeadLetter(_));
        let settlements = batch.deliveries.iter().zip(results).map(|(stored, result)| {
            let action = match result {
                Some(Ok(())) => {
                    if is_dead_letter {
                        self.count(recipient, "dead_lettered", 1);
                    } else if !recipient.subscription.protocol.is_http() {
                        self.count(recipient, "delivered", 1);
                    }
                    Action::Delete
                }
                Some(Err(reason)) if !may_be_stale => self.give_up(recipient, !is_dead_letter, &reason),
                Some(Err(_)) | None => {
                    self.count(recipient, "retried", 1);
                    Action::Reschedule(DueTime::After(retry_delay(stored.delivery.attempts).as_millis() as u64))
                }
            };
            Settlement { receipt: stored.receipt(), action }
        });
        settlements.collect()
    }

    /// Returns whether the catalog's leader confirms the attributes of a subscription. Giving a message up is final, so
    /// it must not ignore a new dead-letter queue.
    async fn is_current(&self, recipient: &Recipient) -> bool {
        let Some(catalog) = self.messages.tables.fresh(self.deadline()).await else { return false };
        let topic = catalog.section::<Topics>().with_id(recipient.topic.id);
        topic.and_then(|topic| topic.subscriptions.get(&recipient.subscription.id)) == Some(&recipient.subscription)
    }

    /// Returns whether the entity of a batch must make room for newer messages.
    async fn has_large_backlog(&self, batch: &Batch) -> bool {
        let state = self.messages.read(batch.entity, Vec::new(), self.deadline()).await;
        state.ok().flatten().is_some_and(|state| state.header.counts.bytes > self.backlog_bytes_max)
    }

    /// Returns the action for a message that will not be delivered.
    fn give_up(&self, recipient: &Recipient, may_dead_letter: bool, reason: &str) -> Action {
        let subscription = &recipient.subscription_arn;
        if may_dead_letter && dead_letter_queue(&recipient.subscription).is_some() {
            tracing::warn!(subscription, reason, "cannot deliver a message, so it goes to the dead-letter queue");
            return dead_letter(recipient);
        }
        tracing::warn!(subscription, reason, "cannot deliver a message of a topic, so it is discarded");
        self.count(recipient, "discarded", 1);
        Action::Delete
    }

    /// Runs `render`, on another thread if it signs, because an RSA signature takes about a millisecond.
    async fn render<T: Send + 'static>(
        &self,
        recipient: &Arc<Recipient>,
        render: impl FnOnce(&Recipient) -> T + Send + 'static,
    ) -> Option<T> {
        if self.settings.signer.is_none() {
            return Some(render(recipient));
        }
        let recipient = recipient.clone();
        self.messages.environment.blocking(move || render(&recipient)).await
    }

    fn count(&self, recipient: &Recipient, outcome: &'static str, count: usize) {
        let labels = DeliveryLabels { protocol: recipient.subscription.protocol.name(), outcome };
        self.metrics.deliveries.get_or_create(&labels).inc_by(count as u64);
    }

    fn deadline(&self) -> Deadline {
        self.messages.deadline(REQUEST_TIMEOUT)
    }
}

/// Returns the action that moves a message to the dead-letter queue that its subscription has at the next attempt.
fn dead_letter(recipient: &Recipient) -> Action {
    Action::Redirect(entities::encode(&Route::DeadLetter(recipient.subscription.id)))
}

fn check_hops(stored: &Stored) -> Result<(), String> {
    let reason = || format!("the message has passed {HOPS_MAX} functions and services, and is probably in a loop");
    (stored.message.hops < HOPS_MAX).then_some(()).ok_or_else(reason)
}

/// Decodes a stored record. Only a newer release can have written one that fails, so the caller retries it.
fn decode<T: stator_format::Record>(bytes: &[u8]) -> Option<T> {
    let log = |error: &stator_format::FormatError| tracing::error!(%error, "cannot read a topic's message; will retry");
    stator_format::decode(bytes).inspect_err(log).ok()
}
