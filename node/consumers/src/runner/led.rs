//! A partition that this node leads, as consumers of its changes see it.

use stator_changelog::SequenceNumber;
use stator_consensus::Leadership;
use stator_item::{RegionId, TableId};
use stator_partition::{Ask, Refusal};
use stator_replica::{Backlog, Feeding, Replica};
use std::sync::Arc;
use tokio::sync::watch;

/// A replica that leads its partition, in one term. Each session of a consumer has one.
pub(crate) struct Led {
    pub replica: Arc<Replica>,
    term: u64,
    feeding: watch::Receiver<Feeding>,
    leadership: watch::Receiver<Leadership>,
    /// The consumer's name, and the number of the unit that it serves.
    unit: (&'static str, u128),
}

impl Led {
    /// Waits until the replica leads. Never ends for a closed replica: the runner stops the task.
    pub async fn wait(replica: Arc<Replica>, unit: (&'static str, u128)) -> Led {
        let (mut feeding, mut leadership) = (replica.feeding(), replica.group().leadership());
        loop {
            let now = *leadership.borrow_and_update();
            if feeding.borrow_and_update().closed {
                std::future::pending::<()>().await;
            }
            if now.leads {
                return Led { replica, term: now.term, feeding, leadership, unit };
            }
            replica.backlogs.forget(unit.0, unit.1);
            if leadership.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Whether the replica still leads in the session's term. [`Led::changed`] then waits for changes after this call.
    pub fn is_led(&mut self) -> bool {
        let is_closed = self.feeding.borrow_and_update().closed;
        let now = *self.leadership.borrow_and_update();
        now.leads && now.term == self.term && !is_closed
    }

    /// Waits for news of the partition's changes, or of who leads it.
    pub async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.feeding.changed() => {}
            Ok(()) = self.leadership.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Waits until the replica does not lead any more in the session's term.
    pub async fn is_over(&self) {
        let (mut feeding, mut leadership) = (self.feeding.clone(), self.leadership.clone());
        // An error says that the replica is gone.
        tokio::select! {
            _ = feeding.wait_for(|now| now.closed) => {}
            _ = leadership.wait_for(|now| !now.leads || now.term != self.term) => {}
        }
    }

    /// The newest change that is applied; 0 if the partition has no consumers.
    pub fn last_change(&self) -> SequenceNumber {
        self.feeding.borrow().last_change
    }

    /// Whether the partition, as applied, keeps its changes for an index.
    pub fn feeds(&self, index: TableId) -> bool {
        self.feeding.borrow().indexes.contains(&index)
    }

    /// Whether the partition, as applied, keeps its changes for another region.
    pub fn sends_to(&self, region: RegionId) -> bool {
        self.copy_for(region).is_some()
    }

    /// The number of the last copy of all items that was begun for that region.
    pub fn copy_for(&self, region: RegionId) -> Option<u64> {
        self.feeding.borrow().regions.iter().find(|(to, _)| *to == region).map(|(_, copy)| *copy)
    }

    /// Asks the partition itself, which answers only while it is led here.
    pub async fn ask<A: Ask>(&self, command: A) -> Result<A::Answer, Refusal> {
        self.replica.ask(command).await
    }

    /// Sets the unit's backlog. Without `oldest_ms`, the time of the oldest change stays as it was.
    pub fn note_backlog(&self, count: u64, oldest_ms: Option<u64>) {
        self.replica.backlogs.note(self.unit.0, self.unit.1, Backlog { count, oldest_ms });
    }

    /// Records why the unit cannot deliver its changes, for `stator status`. `None`: it delivers again.
    pub fn set_error(&self, error: Option<String>) {
        self.replica.backlogs.set_error(self.unit.0, self.unit.1, error);
    }
}
