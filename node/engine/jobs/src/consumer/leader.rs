//! A change log consumer's handle to a partition that this node leads.

use crate::controller::REQUEST_TIMEOUT;
use stator_catalog::Resizes;
use stator_changelog::SequenceNumber;
use stator_cluster::Node;
use stator_commands::{Ask, Refusal, resize::Drain};
use stator_consensus::Leadership;
use stator_environment::Backoff;
use stator_item::{RegionId, TableId};
use stator_replica::{Backlog, ChangeFeedStatus, Replica};
use std::sync::Arc;
use tokio::sync::watch;

/// The intervals at which a successor asks whether its predecessors are drained.
const DRAIN_POLL: Backoff = Backoff::from_millis(10, 1_000);

/// A handle to the local leader replica of a partition, valid for one Raft term. A change log consumer gets a new one
/// each time it starts delivering.
pub struct PartitionLeader {
    pub replica: Arc<Replica>,
    term: u64,
    feed_status: watch::Receiver<ChangeFeedStatus>,
    leadership: watch::Receiver<Leadership>,
    /// The consumer's name and the id of the destination (such as an index), which together identify the backlog.
    unit: (&'static str, u128),
}

impl PartitionLeader {
    /// Waits until the replica becomes the leader. If the replica is closed, this never returns, and the calling task
    /// is cancelled instead.
    pub(crate) async fn wait(replica: Arc<Replica>, unit: (&'static str, u128)) -> PartitionLeader {
        let (mut feed_status, mut leadership) = (replica.feed_status(), replica.group().leadership());
        loop {
            let now = *leadership.borrow_and_update();
            if feed_status.borrow_and_update().closed {
                std::future::pending::<()>().await;
            }
            if now.leads {
                return PartitionLeader { replica, term: now.term, feed_status, leadership, unit };
            }
            replica.backlogs.remove(unit.0, unit.1);
            if leadership.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns whether the replica is still the leader in the Raft term of this handle. Marks the current state as
    /// seen, so that [`PartitionLeader::changed`] waits for later updates.
    pub fn is_leader(&mut self) -> bool {
        let is_closed = self.feed_status.borrow_and_update().closed;
        let now = *self.leadership.borrow_and_update();
        now.leads && now.term == self.term && !is_closed
    }

    /// Waits until the status of the partition's change log or the partition's leadership changes.
    pub async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.feed_status.changed() => {}
            Ok(()) = self.leadership.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Waits until the replica is no longer the leader in the Raft term of this handle.
    pub async fn leadership_lost(&self) {
        let (mut feed_status, mut leadership) = (self.feed_status.clone(), self.leadership.clone());
        // An error means that the replica was dropped, which also ends its leadership.
        tokio::select! {
            _ = feed_status.wait_for(|now| now.closed) => {}
            _ = leadership.wait_for(|now| !now.leads || now.term != self.term) => {}
        }
    }

    /// Returns the sequence number of the newest applied change record, or 0 if nothing consumes the partition's change
    /// log.
    pub fn last_change(&self) -> SequenceNumber {
        self.feed_status.borrow().last_change
    }

    /// Returns whether the partition, in its applied state, retains change records for delivery to the given global
    /// index.
    pub fn feeds(&self, index: TableId) -> bool {
        self.feed_status.borrow().indexes.contains(&index)
    }

    /// Returns whether the partition, in its applied state, retains change records for replication to the given region.
    pub fn sends_to(&self, region: RegionId) -> bool {
        self.copy_number(region).is_some()
    }

    /// Returns the id of the most recently started full copy of the partition's items to `region`, or `None` if the
    /// partition does not replicate there.
    pub fn copy_number(&self, region: RegionId) -> Option<u64> {
        self.feed_status.borrow().regions.iter().find(|(to, _)| *to == region).map(|(_, copy)| *copy)
    }

    /// Returns whether the partition was split or merged, so that its change log gets no more records.
    pub fn is_retired(&self) -> bool {
        self.feed_status.borrow().is_retired
    }

    /// Returns whether `consumer` has processed all records of the partitions that owned this one's tokens before it.
    /// Until then, this partition's records would overtake earlier changes to the same items.
    pub async fn are_predecessors_drained(&self, node: &Node, consumer: Drain) -> Result<bool, Refusal> {
        for ancestor in Resizes(&node.catalog()).ancestors(self.replica.description()) {
            match node.partition_client().ask_partition(ancestor, consumer, node.deadline(REQUEST_TIMEOUT)).await {
                // `Retired` means here that the ancestor is deleted, which it is only once it is drained.
                Ok(true) | Err(Refusal::Retired { .. }) => {}
                Ok(false) => return Ok(false),
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(true)
    }

    /// Waits until [the predecessors are drained](Self::are_predecessors_drained). Fails if the leadership ends or a
    /// predecessor does not respond.
    pub async fn wait_for_predecessors(&self, node: &Node, consumer: Drain) -> Result<(), Refusal> {
        let mut wait = DRAIN_POLL.min;
        while !self.are_predecessors_drained(node, consumer).await? {
            if node.environment().timeout(wait, self.leadership_lost()).await.is_some() {
                return Err(Refusal::NotLeader { leader: None });
            }
            wait = DRAIN_POLL.after(wait);
        }
        Ok(())
    }

    /// Sends a command directly to the local replica, which rejects it if it is no longer the leader.
    pub async fn ask<A: Ask>(&self, command: A) -> Result<A::Answer, Refusal> {
        self.replica.ask(command).await
    }

    /// Reports that the changes after `cursor` are undelivered. If `oldest_ms` is `None`, the previously reported time
    /// of the oldest change is kept.
    pub fn record_backlog(&self, cursor: SequenceNumber, oldest_ms: Option<u64>) {
        self.replica.backlogs.update_cursor(self.unit.0, self.unit.1, cursor, oldest_ms);
    }

    /// Reports that neither the present changes nor later ones wait for the destination.
    pub fn clear_backlog(&self) {
        self.replica.backlogs.update(self.unit.0, self.unit.1, Backlog::default());
    }

    /// Records why changes cannot be delivered to their destination, for `stator status`. `None` clears the error.
    pub fn set_error(&self, error: Option<String>) {
        self.replica.backlogs.set_error(self.unit.0, self.unit.1, error);
    }
}
