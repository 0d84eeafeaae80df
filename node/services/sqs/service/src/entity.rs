//! Writes to the entity of a queue.

use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_messages::{Append, Appended, EntityId, NewMessage, Refusal, Settings};
use stator_messaging::{Messages, MessagesError};
use stator_sqs_model::state::{Queue, Queues};

/// How often a send is attempted while the queue's definition keeps changing.
pub(crate) const SEND_ATTEMPTS_MAX: usize = 4;

/// Appends messages to a queue of `catalog`. Fails with a [stale](is_stale) error if the queue has changed since.
pub(crate) async fn append(
    messages: &Messages,
    (catalog, queue): (&Catalog, &Queue),
    new: Vec<NewMessage>,
    deadline: Deadline,
) -> Result<Vec<Appended>, MessagesError> {
    if new.is_empty() {
        return Ok(Vec::new());
    }
    let settings = Some(catalog.section::<Queues>().settings(queue));
    messages
        .append(queue.entity, Append { settings, settings_version: Some(queue.version), messages: new }, deadline)
        .await
}

/// Returns whether an append had no effect because its queue was changed or deleted.
pub(crate) fn is_stale(error: &MessagesError) -> bool {
    matches!(error, MessagesError::Refused(Refusal::StaleSettings { .. } | Refusal::NoSuchEntity))
}

/// Gives an entity new settings, so that it refuses appends from nodes with an older catalog.
pub(crate) async fn configure(
    messages: &Messages,
    entity: EntityId,
    settings: Settings,
    deadline: Deadline,
) -> Result<(), MessagesError> {
    match messages.configure(entity, settings, deadline).await {
        // The queue was deleted in the meantime.
        Err(MessagesError::Refused(Refusal::NoSuchEntity)) => Ok(()),
        outcome => outcome,
    }
}

/// The settings of a deleted queue's entity: its messages expire, and it refuses new ones. Deleting the entity at once
/// would lose the messages that are on their way to another queue. The sweep deletes it when they have arrived.
pub(crate) const CLOSED: Settings =
    Settings { version: u64::MAX, retention_ms: 0, bytes_max: 0, delay_max_ms: u64::MAX, dead_letter: None };
