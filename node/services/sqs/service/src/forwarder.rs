//! Moves messages from one queue to another, exactly once: dead letters, and the messages of a redrive.

use crate::{entity, metrics::MoveMetrics, move_tasks::MoveTasks};
use bytes::Bytes;
use stator_catalog::Catalog;
use stator_environment::BoxFuture;
use stator_item::{Lineage, Uuid};
use stator_messages::{Action, Appended, EntityId, NewMessage, Settlement, Stored};
use stator_messaging::{Batch, Definition, EntityHandler, Kind, Messages, MessagesError, Targets};
use stator_sqs_model::{
    api::message::{Content, message_id},
    state::{DeadLetterInfo, QUEUE_KIND, Queue, Queues, Route},
};
use std::{error::Error, time::Duration};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The handler of the entities of queues.
pub(crate) struct Forwarder {
    pub messages: Messages,
    pub metrics: MoveMetrics,
}

/// The reason why a message enters a queue.
#[derive(Clone, Copy)]
enum Arrival<'a> {
    DeadLetter(&'a DeadLetterInfo),
    Redrive,
    /// The message returns to its own queue, because its destination was deleted or no longer allows it.
    Return,
}

impl EntityHandler for Forwarder {
    fn kind(&self) -> Kind {
        Kind {
            number: QUEUE_KIND,
            name: "queue",
            is_in_catalog: true,
            concurrency: 8,
            batch_count_max: 100,
            batch_bytes_max: 2 << 20,
        }
    }

    fn definition(&self, catalog: &Catalog, entity: EntityId) -> Option<Definition> {
        let queues = catalog.section::<Queues>();
        queues
            .with_entity(entity)
            .map(|queue| Definition { name: queue.name.clone(), settings: queues.settings(queue) })
    }

    fn push<'a>(&'a self, batch: &'a Batch, _: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(async move {
            match self.forward(batch).await {
                Ok(()) => batch.settle_all(&Action::Delete),
                Err(error) => {
                    tracing::warn!(%error, "cannot move messages from one queue to another; will retry");
                    batch.retry_all()
                }
            }
        })
    }
}

impl Forwarder {
    /// Appends a batch to its destination. All its deliveries have the same route, because the route is their group.
    pub async fn forward(&self, batch: &Batch) -> Result<(), Box<dyn Error + Send + Sync>> {
        let Some(first) = batch.deliveries.first() else { return Ok(()) };
        let route: Route = stator_format::decode(&first.delivery.target)?;
        let (mut catalog, deadline) = (self.messages.tables.catalog(), self.messages.deadline(REQUEST_TIMEOUT));
        if catalog.section::<Queues>().get(&route.destination).is_none_or(|queue| !route.may_enter(queue)) {
            catalog = self.messages.tables.fresh(deadline).await.ok_or("the catalog is unavailable")?;
        }
        let queues = catalog.section::<Queues>();
        let (queue, arrival, other) = match (queues.get(&route.destination), queues.with_entity(batch.entity)) {
            (Some(queue), own) if route.may_enter(queue) => {
                let arrival = route.dead_letter.as_ref().map_or(Arrival::Redrive, Arrival::DeadLetter);
                (queue, arrival, own.filter(|_| first.delivery.attempts > 1))
            }
            (destination, Some(own)) => (own, Arrival::Return, destination),
            // The messages would return to a deleted queue.
            (_, None) => return Ok(()),
        };
        // An attempt with another catalog may have stored messages in the other queue.
        let last = match other.zip(batch.origin(first)) {
            Some((other, origin)) => self.last_sequence(queues, other, origin.sender).await?,
            None => None,
        };
        let waiting = batch.deliveries.iter().filter(|stored| last.is_none_or(|last| stored.id.number > last));
        let (too_old, current): (Vec<_>, Vec<_>) = waiting.partition(|stored| batch.is_too_old(stored));
        let new =
            current.into_iter().map(|stored| moved(batch, stored, queue, arrival)).collect::<Result<Vec<_>, _>>()?;
        let detail = format!("they could not enter the queue {} for 14 days", queue.name);
        let source = queues.with_entity(batch.entity).map_or(&queue.name, |own| &own.name);
        let appended = entity::append(&self.messages, (&catalog, queue), new, deadline).await;
        let appended = appended.map_err(|error| format!("queue {}: {error}", queue.name))?;
        self.messages.environment.discard(("queue", source), "unavailable", too_old.len() as u64, &detail);
        let count = appended.iter().filter(|one| matches!(one, Appended::Stored(_))).count() as u64;
        match arrival {
            Arrival::DeadLetter(_) => _ = self.metrics.dead_letters.inc_by(count),
            Arrival::Redrive => _ = self.metrics.redriven_messages.inc_by(count),
            Arrival::Return => {
                tracing::warn!(
                    queue = queue.name,
                    destination = route.destination,
                    count,
                    "messages stay in their queue, as their destination was deleted or no longer allows them"
                );
                // Do this before the batch is settled, because the task waits for that and would then complete.
                if route.dead_letter.is_none()
                    && count > 0
                    && let Err(error) = MoveTasks::subtract_returned(&self.messages, queue, count).await
                {
                    tracing::warn!(queue = queue.name, count, %error, "a redrive may count returned messages as moved");
                }
            }
        }
        Ok(())
    }

    /// Returns the number of the last delivery that a queue has received from a sender. It updates the entity's
    /// settings first, so that the entity refuses a late append from an attempt with an older catalog.
    async fn last_sequence(&self, queues: &Queues, queue: &Queue, sender: Bytes) -> Result<Option<u64>, MessagesError> {
        let deadline = self.messages.deadline(REQUEST_TIMEOUT);
        entity::configure(&self.messages, queue.entity, queues.settings(queue), deadline).await?;
        Ok(self.messages.last_sequence(queue.entity, sender, deadline).await?.0)
    }
}

/// Returns a message as it enters `queue`. Source: SQS Developer Guide, "Using dead-letter queues" and "Learn how to
/// configure a dead-letter queue redrive".
fn moved(
    batch: &Batch,
    stored: &Stored,
    queue: &Queue,
    arrival: Arrival<'_>,
) -> Result<NewMessage, stator_format::FormatError> {
    let (mut content, mut lineage) = (Content::decode(&stored.message.body)?, stored.message.lineage);
    let id = *content.id.get_or_insert_with(|| message_id(batch.entity, stored.delivery.message).0);
    content.sent_ms.get_or_insert(stored.message.created_ms);
    match arrival {
        Arrival::DeadLetter(info) => {
            // Two queues may be each other's dead-letter queue.
            lineage = lineage.visit(&queue.lineage_name());
            content.dead_letter = Some(info.clone());
            if queue.is_fifo() {
                (content.sent_ms, content.deduplication_id) = (None, Some(Uuid(id).to_string()));
            }
        }
        // A redriven message counts as a new one, so that a message from a loop can be processed after a fix.
        Arrival::Redrive => {
            (content.id, content.sent_ms, content.dead_letter, lineage) = (None, None, None, Lineage::NONE)
        }
        Arrival::Return => {}
    }
    // The origin recognizes a repetition. A deduplication id would drop a message that returns within five minutes.
    Ok(NewMessage {
        deduplication_id: None,
        origin: batch.origin(stored),
        ..content.to_new_message(queue, None, lineage)
    })
}
