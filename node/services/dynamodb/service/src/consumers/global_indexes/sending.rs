//! Sends the deliveries of one batch to the index partitions, and passes their replies to the session.

use super::GlobalIndexes;
use crate::handler::partitions;
use futures::{StreamExt, stream::FuturesUnordered};
use stator_catalog::KeySpan;
use stator_changelog::SequenceNumber;
use stator_cluster::Consistency;
use stator_commands::{
    Refusal,
    global_indexes::{Delivery, Receiver, Session, SessionError},
};
use stator_environment::BoxFuture;
use stator_item::{PartitionId, TableId};
use stator_mutants::Mutant;
use std::time::Duration;

/// Timeout for delivering a batch to the index partitions.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The deliveries of a batch that are in flight.
pub(super) struct Sending<'a> {
    replies: FuturesUnordered<BoxFuture<'a, (PartitionId, Result<SequenceNumber, Refusal>)>>,
    errors: Vec<IndexWriteError>,
}

impl<'a> Sending<'a> {
    pub fn start(indexes: &'a GlobalIndexes, table: TableId, deliveries: Vec<(Receiver, Delivery)>) -> Sending<'a> {
        let replies = FuturesUnordered::<BoxFuture<'a, _>>::new();
        for (receiver, delivery) in deliveries {
            replies.push(Box::pin(async move { (receiver.partition, indexes.send(table, receiver, delivery).await) }));
        }
        Sending { replies, errors: Vec::new() }
    }

    /// Waits for the remaining replies. It can be cancelled and called again.
    pub async fn confirm_all(&mut self, session: &mut Session) {
        while let Some((receiver, reply)) = self.replies.next().await {
            self.errors.extend(match reply {
                Ok(position) => session.confirm(receiver, position).err().map(IndexWriteError::from),
                Err(refusal) => Some(refusal.into()),
            });
        }
    }

    /// Returns whether an index partition has answered that it was split or merged.
    pub fn has_met_retired(&self) -> bool {
        self.errors.iter().any(|error| matches!(error, IndexWriteError::Refused(Refusal::Retired { .. })))
    }

    pub fn into_result(self) -> Result<(), IndexWriteError> {
        self.errors.into_iter().next().map_or(Ok(()), Err)
    }
}

impl GlobalIndexes {
    /// Returns the partitions of an index in token order.
    pub(super) fn receivers(&self, index: TableId) -> Result<Vec<Receiver>, IndexWriteError> {
        let partitions = partitions(&*self.partition_client, index, KeySpan::ALL);
        let receivers: Vec<Receiver> =
            partitions.map(|partition| Receiver { partition: partition.id, span: partition.span }).collect();
        if receivers.is_empty() { Err(IndexWriteError::NoReceivers) } else { Ok(receivers) }
    }

    /// Delivers changes to one index partition, and returns its position.
    async fn send(&self, table: TableId, receiver: Receiver, delivery: Delivery) -> Result<SequenceNumber, Refusal> {
        let (client, deadline) = (&self.partition_client, self.node.deadline(DELIVERY_TIMEOUT));
        let (index, up_to) = (delivery.index, delivery.up_to);
        let outcome = if stator_mutants::is(Mutant::DeliverByToken) {
            client.ask((index, receiver.span.first), delivery, Consistency::Strong, deadline).await
        } else {
            // The successor of a merge must not get this delivery, which lacks the rows of its other half.
            client.ask_partition(receiver.partition, delivery, deadline).await
        };
        if outcome.is_err() && stator_mutants::is(Mutant::ApplyDeliveryAfterGap) {
            return Ok(up_to);
        }
        let (delivered, now) = (outcome?, self.node.environment().clock.elapsed());
        self.node.meters().record_index_full((table, index), receiver.span, delivered.full_for, now);
        self.deliveries.inc();
        Ok(delivered.up_to)
    }
}

/// An error that stops the task that writes one partition's changes to a global index.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IndexWriteError {
    #[error("{0}")]
    Refused(#[from] Refusal),
    #[error("{0}")]
    Session(#[from] SessionError),
    #[error("the index has no partitions yet")]
    NoReceivers,
}
