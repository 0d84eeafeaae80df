//! Runs one event source mapping on one partition that this node leads.

use super::{
    Triggers, expired, function_name,
    session::{Session, SessionEnd, SessionError},
};
use stator_aws::arn::Owner;
use stator_catalog::{MappingId, StartingPosition, StreamLabel, recovery::recoveries};
use stator_changelog::SequenceNumber;
use stator_commands::{
    resize::Drain,
    streams::DescribeShards,
    triggers::{DescribeTrigger, StartTrigger, Trigger, TriggerChange, TriggerPosition},
};
use stator_jobs::PartitionLeader;
use stator_lambda_model::{
    state::{FunctionId, LambdaCatalog, MappingState, TableMapping},
    trigger::Source,
};
use stator_mutants::Mutant;
use stator_partition::{PartitionState, cursors};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// Interval at which a successor of a split asks whether its predecessors have delivered all their records.
const PREDECESSORS_POLL_INTERVAL: Duration = Duration::from_millis(200);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct MappedPartition<'a> {
    pub triggers: &'a Arc<Triggers>,
    pub leader: &'a mut PartitionLeader,
    pub mapping: MappingId,
    /// Notified when this node's copy of the catalog changes.
    pub catalog: watch::Receiver<u64>,
    /// The sequence number of a closed stream's last record. Cached here because the partition forgets it when the last
    /// shard expires.
    pub stream_end: Option<SequenceNumber>,
}

impl<'a> MappedPartition<'a> {
    pub fn new(
        triggers: &'a Arc<Triggers>,
        leader: &'a mut PartitionLeader,
        mapping: MappingId,
    ) -> MappedPartition<'a> {
        MappedPartition { triggers, leader, mapping, catalog: triggers.node.catalog_changes(), stream_end: None }
    }

    /// Serves the mapping, whether enabled or disabled, until this leadership term ends.
    pub async fn serve(mut self) -> Result<(), SessionError> {
        self.register_after_recovery().await?;
        if let Some(mapping) = self.current() {
            let (environment, replica) = (self.triggers.node.environment().clone(), self.leader.replica.clone());
            tokio::select! {
                biased;
                () = expired::wait_in_retired(environment, replica, mapping.source.stream) => {}
                served = Box::pin(self.follow_mapping()) => return served,
            }
            self.skip_expired(&mapping).await?;
        }
        Box::pin(self.follow_mapping()).await
    }

    /// Registers the mapping in a partition that has lost it in `stator recover`. It reads all records that are left,
    /// whatever its starting position was, because clients may have written since the recovery.
    async fn register_after_recovery(&self) -> Result<(), SessionError> {
        let (node, id) = (&self.triggers.node, self.mapping);
        if recoveries(&node.catalog()).is_empty() || self.leader.ask(DescribeTrigger { mapping: id }).await?.is_some() {
            return Ok(());
        }
        // The mapping is also missing after its deletion, which an outdated catalog would not show.
        node.fresh_catalog(node.deadline(CATALOG_TIMEOUT)).await.ok_or(SessionError::Unknown)?;
        let Some(mapping) = self.current() else { return Ok(()) };
        let (stream, is_disabled) = (mapping.source.stream, !mapping.runs());
        self.leader
            .ask(StartTrigger { mapping: id, stream, starting: StartingPosition::TrimHorizon, is_disabled })
            .await?;
        tracing::info!(mapping = %id, "registered an event source mapping again in a recovered partition");
        Ok(())
    }

    /// Delivers records or rests, as the mapping's state in the catalog requires, until this leadership term ends.
    async fn follow_mapping(&mut self) -> Result<(), SessionError> {
        while self.leader.is_leader() {
            self.catalog.borrow_and_update();
            let (was_retired, current) = (self.leader.is_retired(), self.current());
            if let Some(mapping) = &current {
                self.update_stream_end(mapping.source.stream);
            }
            let end = match current {
                Some(mapping) if mapping.runs() && self.may_deliver().await? => Session::serve(self, &mapping).await?,
                Some(mapping) if mapping.runs() => self.wait_for_predecessors().await?,
                Some(_) => self.disable().await?,
                None => SessionEnd::Idle,
            };
            if end == SessionEnd::Idle {
                self.wait_for_change(was_retired).await;
            }
        }
        Ok(())
    }

    /// Returns whether the partition's predecessors have delivered all their records, which are older than its own.
    async fn may_deliver(&self) -> Result<bool, SessionError> {
        let has_begun = self.leader.replica.applied(|state| cursors::has_session(state, self.mapping)) == Some(true);
        if has_begun || stator_mutants::is(Mutant::TriggerSkipsPredecessor) {
            return Ok(true);
        }
        Ok(self.leader.are_predecessors_drained(&self.triggers.node, Drain::Mapping(self.mapping)).await?)
    }

    /// Reports the records that wait for the predecessors, and pauses until it is time to ask those again.
    async fn wait_for_predecessors(&self) -> Result<SessionEnd, SessionError> {
        let done = self.show().await?.position.done;
        self.leader.record_backlog(done, None);
        self.triggers.node.environment().sleep(PREDECESSORS_POLL_INTERVAL).await;
        Ok(SessionEnd::Stopped)
    }

    /// Waits until leadership is lost, the catalog changes or the partition retires.
    async fn wait_for_change(&mut self, was_retired: bool) {
        while self.leader.is_leader() && self.leader.is_retired() == was_retired {
            tokio::select! {
                () = self.leader.changed() => {}
                // An error means that the node is shutting down, which also cancels this task.
                _ = self.catalog.changed() => return,
            }
        }
    }

    /// Gives up the records of a retired partition whose shards have expired, even if the mapping is disabled or its
    /// function keeps failing. The partition is deleted only afterwards, so that the records are counted.
    async fn skip_expired(&self, mapping: &TableMapping) -> Result<(), SessionError> {
        if !self.leader.ask(Drain::Mapping(self.mapping)).await? {
            let (session, position) = self.open_session().await?;
            self.finish_retired(mapping, session, &position).await?;
        }
        Ok(())
    }

    /// Moves the position to the end of the retired partition's change log, so that the successors may begin and the
    /// partition may be deleted. The records that it passes have expired, or do not belong to the mapping's stream.
    pub async fn finish_retired(
        &self,
        mapping: &TableMapping,
        session: u64,
        position: &TriggerPosition,
    ) -> Result<(), SessionError> {
        let last_change = self.leader.replica.applied(PartitionState::last_change);
        let last_change = last_change.ok_or(SessionError::LeadershipLost)?;
        if position.shard.is_none() && position.done >= last_change {
            return Ok(());
        }
        let end = Box::new(TriggerPosition::at(None, last_change));
        self.change(TriggerChange::Move { mapping: self.mapping, session, position: end }).await?;
        self.triggers.metrics.record_expired(
            self.triggers.node.environment(),
            mapping.id,
            &mapping.settings,
            expired::before_end(position.done, self.stream_end),
        );
        Ok(())
    }

    /// Opens a new session, which supersedes all earlier ones. Returns its number and the saved position.
    pub async fn open_session(&self) -> Result<(u64, TriggerPosition), SessionError> {
        // Avoid 0, which means that no session is open.
        let session = (self.triggers.node.environment().random.next_u128() as u64).max(1);
        self.change(TriggerChange::Open { mapping: self.mapping, session }).await?;
        let trigger = self.show().await?;
        if trigger.session == session { Ok((session, trigger.position)) } else { Err(SessionError::Superseded) }
    }

    /// Remembers the stream's last record, if the stream is closed in this partition.
    pub fn update_stream_end(&mut self, stream: StreamLabel) {
        let end = self.leader.replica.applied(|state| cursors::stream_end(state, stream));
        self.stream_end = end.flatten().or(self.stream_end);
    }

    pub fn elapsed(&self) -> Duration {
        self.triggers.node.environment().clock.elapsed()
    }

    /// Returns the mapping's current description, or `None` if it is deleted or being deleted.
    pub fn current(&self) -> Option<TableMapping> {
        let catalog = self.triggers.node.catalog();
        catalog.table_mappings().get(self.mapping).filter(|mapping| mapping.state != MappingState::Deleting)
    }

    /// Marks the mapping as disabled in the partition, so that the Raft group can quiesce.
    async fn disable(&self) -> Result<SessionEnd, SessionError> {
        self.leader.clear_backlog();
        if !self.show().await?.is_disabled {
            self.change(TriggerChange::Disable { mapping: self.mapping }).await?;
        }
        Ok(SessionEnd::Idle)
    }

    /// Chooses a shard for an event source mapping whose read position names none yet: the first shard that has records
    /// after that position, if any.
    ///
    /// A partition can learn of a mapping before it learns of the new stream, and the mapping then starts without a
    /// shard. Once all partitions have the stream, the catalog changes, which makes the mapping try again.
    pub async fn first_unread_shard(
        &self,
        mapping: &TableMapping,
        session: u64,
        position: TriggerPosition,
    ) -> Result<TriggerPosition, SessionError> {
        let shards = self
            .leader
            .ask(DescribeShards { stream: mapping.source.stream, after: None, shards_max: u64::MAX })
            .await?;
        let unread = shards.iter().find(|shard| shard.closed.is_none_or(|closed| closed.ending > position.done));
        let Some(shard) = unread else { return Ok(position) };
        let done = SequenceNumber(shard.starting.0.saturating_sub(1)).max(position.done);
        let expired = expired::before_shard(position.done, shard);
        let position = TriggerPosition::at(Some(shard.id), done);
        self.change(TriggerChange::Move { mapping: mapping.id, session, position: Box::new(position.clone()) }).await?;
        self.triggers.metrics.record_expired(self.triggers.node.environment(), mapping.id, &mapping.settings, expired);
        Ok(position)
    }

    /// Returns the state that the partition stores for this mapping.
    pub async fn show(&self) -> Result<Trigger, SessionError> {
        let trigger = self.leader.ask(DescribeTrigger { mapping: self.mapping }).await?;
        trigger.map(|trigger| *trigger).ok_or(SessionError::Unknown)
    }

    pub async fn change(&self, change: TriggerChange) -> Result<(), SessionError> {
        Ok(self.leader.ask(change).await?)
    }
}

pub(super) fn source(mapped: &MappedPartition<'_>, mapping: &TableMapping) -> Result<Source, SessionError> {
    let catalog = mapped.triggers.node.catalog();
    let identity = catalog.identity().ok_or(SessionError::NoStream)?;
    let owner = Owner::new(&identity.region, &identity.account_id);
    // `stream_of` also finds the stream of a deleted table, as long as the catalog retains that stream.
    let stream = catalog.stream_of(mapping.source.table, mapping.source.stream, 0).ok_or(SessionError::NoStream)?;
    Ok(Source::new(owner, (mapping.source.table, &mapping.source.table_name), mapping.source.stream, stream.1.view))
}

pub(super) fn function_id(triggers: &Triggers, mapping: &TableMapping) -> Option<FunctionId> {
    let catalog = triggers.node.catalog();
    catalog.functions().get(function_name(&mapping.settings.function)).map(|function| function.id)
}
