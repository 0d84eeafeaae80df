//! One event source mapping in one partition that is led here.

use super::{
    Triggers, expired,
    session::{Session, SessionEnd, SessionError},
};
use crate::runner::Led;
use stator_catalog::{Mapping, MappingId, MappingState};
use stator_changelog::SequenceNumber;
use stator_partition::{
    streams::ShowShards,
    triggers::{ShowTrigger, Trigger, TriggerChange, TriggerPosition},
};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

pub(super) struct MappedPartition<'a> {
    pub triggers: &'a Arc<Triggers>,
    pub led: &'a mut Led,
    pub mapping: MappingId,
    /// Changes with this node's copy of the catalog.
    pub catalog: watch::Receiver<u64>,
}

impl<'a> MappedPartition<'a> {
    pub fn new(triggers: &'a Arc<Triggers>, led: &'a mut Led, mapping: MappingId) -> MappedPartition<'a> {
        MappedPartition { triggers, led, mapping, catalog: triggers.node.catalog_changes() }
    }

    /// Works for the mapping, enabled or not, until the partition is not led here any more in this term.
    pub async fn serve(mut self) -> Result<(), SessionError> {
        while self.led.is_led() {
            self.catalog.borrow_and_update();
            let end = match self.current() {
                Some(mapping) if mapping.runs() => Session::serve(&mut self, &mapping).await?,
                Some(_) => self.rest().await?,
                None => SessionEnd::Settled,
            };
            if end == SessionEnd::Settled {
                self.news().await;
            }
        }
        Ok(())
    }

    /// Waits until another node leads, or the catalog changes.
    async fn news(&mut self) {
        tokio::select! {
            () = self.led.is_over() => {}
            // An error says that the node stops, which stops this task.
            _ = self.catalog.changed() => {}
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.triggers.node.environment().clock.elapsed()
    }

    /// The mapping as it is now; `None` if it is being deleted.
    pub fn current(&self) -> Option<Arc<Mapping>> {
        let catalog = self.triggers.node.catalog();
        catalog.mappings().get(self.mapping).filter(|mapping| mapping.state != MappingState::Deleting).cloned()
    }

    /// Tells the partition that the mapping is disabled, so that its group need not stay active for it.
    async fn rest(&self) -> Result<SessionEnd, SessionError> {
        self.led.note_backlog(0, None);
        if !self.show().await?.is_resting {
            self.change(TriggerChange::Rest { mapping: self.mapping }).await?;
        }
        Ok(SessionEnd::Settled)
    }

    /// Moves a position that has no shard to the first shard with later records, if there is one.
    ///
    /// A mapping can reach a partition before its new stream does, and then starts without a shard. The catalog changes
    /// once all partitions have the stream, which starts a new session.
    pub async fn first_unread_shard(
        &self,
        mapping: &Mapping,
        session: u64,
        position: TriggerPosition,
    ) -> Result<TriggerPosition, SessionError> {
        let shards = self.led.ask(ShowShards { stream: mapping.stream, after: None, shards_max: u64::MAX }).await?;
        let unread = shards.iter().find(|shard| shard.closed.is_none_or(|closed| closed.ending > position.done));
        let Some(shard) = unread else { return Ok(position) };
        let done = SequenceNumber(shard.starting.0.saturating_sub(1)).max(position.done);
        let expired = expired::before_shard(position.done, shard);
        let position = TriggerPosition::at(Some(shard.id), done);
        self.change(TriggerChange::Move { mapping: mapping.id, session, position: Box::new(position.clone()) }).await?;
        self.triggers.metrics.record_expired(mapping, expired);
        Ok(position)
    }

    /// The partition's state of the mapping.
    pub async fn show(&self) -> Result<Trigger, SessionError> {
        let trigger = self.led.ask(ShowTrigger { mapping: self.mapping }).await?;
        trigger.map(|trigger| *trigger).ok_or(SessionError::Unknown)
    }

    pub async fn change(&self, change: TriggerChange) -> Result<(), SessionError> {
        Ok(self.led.ask(change).await?)
    }
}
