//! Delivers a partition's stream records to a function. One such delivery task (session) lasts until the Raft
//! leadership term ends or the event source mapping changes.

use super::{
    BufferUsage, Triggers,
    calls::{Caller, Completion},
    expired,
    mapped::{MappedPartition, function_id, source},
    permission::PolicyChecker,
    saves::{Checkpoint, LastResult},
};
use futures::stream::{FuturesUnordered, StreamExt};
use stator_catalog::Change;
use stator_changelog::{SequenceNumber, ShardId};
use stator_cluster::Deadline;
use stator_commands::{
    Ask, Refusal,
    streams::{DescribeShards, ReadShard, ShardRecords},
    triggers::{TriggerChange, TriggerPosition},
};
use stator_environment::{BoxFuture, Holder};
use stator_lambda_model::{
    state::{FunctionId, MappingChange, TableMapping},
    trigger::{Action, Batches, BufferedRecord, Filter, FilterError, Now, Source},
};
use stator_replica::LeadershipTransferGuard;
use std::{sync::Arc, time::Duration};

/// Delay before retrying after the partition rejected a read of stream records or a save of the stream position.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The longest wait for a thread that filters records.
const FILTER_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before retrying a read that was denied to the function's role. A policy may change or have a time condition.
const DENIED_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for updating an event source mapping's `LastProcessingResult` in the catalog.
const RESULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why the delivery of a partition's stream records to a function ended without an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SessionEnd {
    /// The mapping or the leadership has changed, so the caller should check again immediately.
    Stopped,
    /// The mapping has no more work until the catalog changes.
    Idle,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("{0}")]
    Refused(#[from] Refusal),
    #[error("the event source mapping is not registered on this partition")]
    Unknown,
    #[error("a newer stream poller has taken over this partition for the event source mapping")]
    Superseded,
    #[error("this node cannot confirm that it is still the partition's leader")]
    LeadershipLost,
    #[error("the stream is not in this node's copy of the catalog")]
    NoStream,
    #[error("invalid filter pattern: {0}")]
    Filter(#[from] FilterError),
    #[error("cannot decode a stream record: {0}")]
    Record(String),
}

/// The completion of an asynchronous operation that was started while delivering stream records to a function.
enum Event {
    Completed(Completion),
    LeadershipLost,
    Read(Result<Box<ShardRecords>, Refusal>),
    /// The records of a read, and whether they end the shard. `None` if the node was too busy, so they are read again.
    Filtered(Option<(Vec<BufferedRecord>, bool)>),
    Saved {
        position: TriggerPosition,
        outcome: Result<(), Refusal>,
    },
    ResultSaved,
}

/// The reason why an event source mapping stopped reading a shard.
enum ShardEnd {
    /// All records of the shard are processed, or the shard was dropped.
    Done,
    Stopped,
}

pub(super) struct Session<'s, 'm> {
    mapped: &'s mut MappedPartition<'m>,
    mapping: TableMapping,
    source: Arc<Source>,
    filter: Arc<Filter>,
    caller: Arc<Caller>,
    /// The id of the function whose failed invocations are being counted, or `None` if the function did not exist when
    /// delivery started.
    function: Option<FunctionId>,
    /// Delays leadership transfers while an invocation is running or its result is unsaved.
    _transfer_guard: Option<LeadershipTransferGuard>,
    /// No new invocation starts before this time, because a leadership transfer is pending or access is denied.
    paused_until: Option<Duration>,
    number: u64,
    shard: ShardId,
    batches: Batches,
    buffer: BufferUsage,
    checkpoint: Checkpoint,
    is_reading: bool,
    read_after: Duration,
    permission: PolicyChecker,
    result: LastResult,
    waiting: FuturesUnordered<BoxFuture<'static, Event>>,
}

impl Session<'_, '_> {
    /// Delivers records to the function until this leadership term ends or the mapping changes.
    pub async fn serve(mapped: &mut MappedPartition<'_>, mapping: &TableMapping) -> Result<SessionEnd, SessionError> {
        let (number, mut position) = mapped.open_session().await?;
        let source = Arc::new(source(mapped, mapping)?);
        let filter = Arc::new(Filter::parse(mapping.settings.filters.iter().map(String::as_str))?);
        let settings = Arc::new(mapping.settings.clone());
        let caller =
            Arc::new(Caller::new(mapped.triggers.clone(), mapped.leader.replica.clone(), mapping.id, settings.clone()));
        // Check this before listing the shards, because only a retired partition opens no more of them.
        let is_retired = mapped.leader.is_retired();
        if position.shard.is_none() {
            position = mapped.first_unread_shard(mapping, number, position).await?;
        }
        while let Some(shard) = position.shard {
            let batches = Batches::new(settings.clone(), source.shard(shard), position.clone());
            let mut session = Session {
                mapping: mapping.clone(),
                source: source.clone(),
                filter: filter.clone(),
                caller: caller.clone(),
                function: function_id(mapped.triggers, mapping),
                _transfer_guard: None,
                paused_until: None,
                number,
                shard,
                batches,
                buffer: mapped.triggers.track_buffer(),
                checkpoint: Checkpoint::new(position, mapped.elapsed()),
                is_reading: false,
                read_after: Duration::ZERO,
                permission: PolicyChecker::default(),
                result: LastResult::default(),
                waiting: FuturesUnordered::new(),
                mapped: &mut *mapped,
            };
            let end = session.deliver_shard().await?;
            session.flush_result().await;
            match end {
                ShardEnd::Stopped => return Ok(SessionEnd::Stopped),
                ShardEnd::Done => position = session.next_shard().await?,
            }
        }
        if is_retired {
            mapped.finish_retired(mapping, number, &position).await?;
        }
        mapped.leader.clear_backlog();
        Ok(SessionEnd::Idle)
    }

    fn now(&self) -> Now {
        let environment = self.mapped.triggers.node.environment();
        Now {
            elapsed: environment.clock.elapsed(),
            wall_ms: self.mapped.triggers.age.now_ms(),
            last_change: self.mapped.leader.last_change(),
            random: environment.random.next_u128() as u64,
        }
    }

    /// Delivers the records of the current shard to the function.
    async fn deliver_shard(&mut self) -> Result<ShardEnd, SessionError> {
        let mut seen_revision = None;
        loop {
            let revision = *self.mapped.catalog.borrow_and_update();
            // On each new catalog revision, check whether the stream has ended. The partition closes its stream before
            // the catalog records that change.
            if seen_revision.replace(revision) != Some(revision) {
                self.mapped.update_stream_end(self.mapping.source.stream);
            }
            if !self.mapped.leader.is_leader() {
                return Ok(ShardEnd::Stopped);
            }
            let Some(current) = self.mapped.current() else { return Ok(ShardEnd::Stopped) };
            self.apply_updates(&current);
            let now = self.now();
            let replica = &self.mapped.leader.replica;
            // Block Raft leadership transfers before checking for a pending one, so that none can start between the
            // check and the function invocations.
            self._transfer_guard = Some(replica.transfer_gate.guard());
            self.paused_until = replica.transfer_gate.paused_until(replica.leadership().term, now.elapsed);
            // Also hold back buffered records, because the function may have another role than when they were read.
            if self.paused_until.is_none() && self.batches.pending_count() > 0 && self.is_denied() {
                self.paused_until = Some(now.elapsed + DENIED_RETRY_DELAY);
            }
            if self.paused_until.is_none() {
                for action in self.batches.poll(&now) {
                    self.act(action);
                }
            }
            self.buffer.set(self.batches.buffered_bytes());
            self.record_backlog();
            self.read(&now);
            self.save_result(&now);
            if self.batches.is_done() && !self.checkpoint.is_saving {
                return Ok(ShardEnd::Done);
            }
            let is_stopped = self.batches.is_stopped() && !self.batches.is_waiting();
            let save_due = if is_stopped { now.elapsed } else { self.save_due() };
            let save_due = save_due.max(self.checkpoint.save_after);
            // Computing the stream position takes time linear in the number of pending records, so do it only when it
            // is time to save the position.
            let is_ahead = !self.checkpoint.is_saving && save_due <= now.elapsed && self.save();
            if is_stopped && !is_ahead && !self.checkpoint.is_saving && save_due <= now.elapsed {
                return Ok(ShardEnd::Stopped);
            }
            let is_busy = self.batches.is_waiting() || self.batches.has_moved() || self.checkpoint.is_saving;
            self._transfer_guard = is_busy.then(|| self.mapped.leader.replica.transfer_gate.guard());
            if !self.wait(&now).await? {
                return Ok(ShardEnd::Stopped);
            }
        }
    }

    /// Reports the unfinished records in the buffer, and those that are not read yet.
    fn record_backlog(&self) {
        // Records finish out of order, so step back from the last read one by the number of unfinished ones.
        let cursor = self.batches.last_read().0.saturating_sub(self.batches.pending_count() as u64);
        // The time of an unread record is unknown, and the previously reported one is that of a finished record.
        let oldest_ms = self.batches.oldest_ms().unwrap_or(self.mapped.triggers.node.environment().clock.wall_ms());
        self.mapped.leader.record_backlog(SequenceNumber(cursor), Some(oldest_ms));
    }

    /// Stops delivering records if the event source mapping has changed, and resets the retry counts if the function
    /// was recreated.
    fn apply_updates(&mut self, current: &TableMapping) {
        if !current.runs() || current.settings != self.mapping.settings {
            self.batches.stop();
        }
        let function = function_id(self.mapped.triggers, current);
        if function.is_some() && function != self.function {
            self.function = function;
            self.batches.reset_attempts();
        }
    }

    /// Waits until a running operation completes, or until it is time to invoke the function, read records, or save the
    /// stream position or invocation result. Returns `false` if the node is shutting down.
    async fn wait(&mut self, now: &Now) -> Result<bool, SessionError> {
        let batch_due = self.paused_until.or_else(|| self.batches.wake_at(now));
        let save_due = (!self.checkpoint.is_saving && self.batches.has_moved()).then(|| self.save_due());
        let read_due = (self.read_after > now.elapsed).then_some(self.read_after);
        let retry_due = (self.checkpoint.save_after > now.elapsed).then_some(self.checkpoint.save_after);
        let due = [batch_due, save_due, read_due, retry_due, self.result.due()].into_iter().flatten().min();
        let left = due.map(|due| due.saturating_sub(now.elapsed).max(Duration::from_millis(1)));
        let environment = self.mapped.triggers.node.environment().clone();
        tokio::select! {
            event = self.waiting.next(), if !self.waiting.is_empty() => {
                if let Some(event) = event {
                    self.handle_event(event)?;
                }
            }
            () = self.mapped.leader.changed() => {}
            changed = self.mapped.catalog.changed() => return Ok(changed.is_ok()),
            () = environment.sleep(left.unwrap_or_default()), if left.is_some() => {}
        }
        Ok(true)
    }

    fn act(&mut self, action: Action) {
        let caller = self.caller.clone();
        self.waiting.push(Box::pin(async move {
            caller.perform(action).await.map_or(Event::LeadershipLost, Event::Completed)
        }));
    }

    /// Starts reading more records if any are available and the buffer has space.
    fn read(&mut self, now: &Now) {
        let Some((from, records_max)) = self.batches.next_read().filter(|_| self.buffer.may_grow()) else { return };
        // A retired partition gets no further record, so read anyway to find the end of its shard.
        let is_caught_up = now.last_change < from && !self.mapped.leader.is_retired();
        if self.is_reading || self.paused_until.is_some() || is_caught_up || self.read_after > now.elapsed {
            return;
        }
        if self.is_denied() {
            self.read_after = now.elapsed + DENIED_RETRY_DELAY;
            return;
        }
        self.is_reading = true;
        let (stream, shard) = (self.mapping.source.stream, self.shard);
        self.ask(ReadShard { stream, shard, from, records_max, wait_ms: 0 }, Event::Read);
    }

    /// Returns whether the function's role may not read the stream, and reports that in `LastProcessingResult`.
    fn is_denied(&mut self) -> bool {
        let Triggers { node, policies_are_enforced: true, .. } = &**self.mapped.triggers else { return false };
        let denial = self.permission.denial(&node.catalog(), &self.mapping, node.environment().clock.wall_ms());
        self.result.unsaved = denial.or(self.result.unsaved);
        denial.is_some()
    }

    fn save_due(&self) -> Duration {
        self.checkpoint.due(&self.batches, &self.mapping.settings)
    }

    /// Starts saving the mapping's stream position in the partition. Returns `false` if the position has not changed.
    fn save(&mut self) -> bool {
        self.checkpoint.saved_at = self.mapped.elapsed();
        let position = self.batches.position();
        if position == self.checkpoint.saved {
            self.batches.mark_saved();
            return false;
        }
        self.checkpoint.is_saving = true;
        self.batches.mark_saved();
        let (mapping, session) = (self.mapping.id, self.number);
        let change = TriggerChange::Move { mapping, session, position: Box::new(position.clone()) };
        self.ask(change, |outcome| Event::Saved { position, outcome });
        true
    }

    fn ask<A: Ask + Send + 'static>(
        &mut self,
        command: A,
        to_event: impl FnOnce(Result<A::Answer, Refusal>) -> Event + Send + 'static,
    ) {
        let replica = self.mapped.leader.replica.clone();
        self.waiting.push(Box::pin(async move { to_event(replica.ask(command).await) }));
    }

    fn handle_event(&mut self, event: Event) -> Result<(), SessionError> {
        let now = self.now();
        match event {
            Event::Completed(completion) => {
                self.result.unsaved = self.caller.complete(completion, &mut self.batches, &now).or(self.result.unsaved);
            }
            Event::LeadershipLost => {
                tracing::info!(mapping = %self.mapping.id, shard = %self.shard,
                    "cancelling the invocations of an event source mapping: the leader cannot reach a quorum");
                return Err(SessionError::LeadershipLost);
            }
            Event::Read(outcome) => {
                self.is_reading = false;
                self.handle_read(outcome, &now)?;
            }
            Event::Filtered(filtered) => {
                self.is_reading = false;
                filtered
                    .into_iter()
                    .for_each(|(records, is_at_end)| self.batches.add_records(records, is_at_end, &now));
            }
            Event::Saved { position, outcome } => {
                self.checkpoint.is_saving = false;
                match outcome {
                    Ok(()) => self.checkpoint.saved = position,
                    // The partition rejected the stream position, because a newer task now runs this mapping or another
                    // replica is the leader.
                    Err(refusal @ (Refusal::Invalid(_) | Refusal::NotLeader { .. })) => return Err(refusal.into()),
                    // Saving the stream position failed, so retry later. The next save includes this progress too.
                    Err(_) => {
                        self.batches.mark_unsaved();
                        self.checkpoint.save_after = now.elapsed + RETRY_DELAY;
                    }
                }
            }
            Event::ResultSaved => self.result.is_saving = false,
        }
        Ok(())
    }

    fn handle_read(&mut self, outcome: Result<Box<ShardRecords>, Refusal>, now: &Now) -> Result<(), SessionError> {
        let ShardRecords { records, next } = match outcome {
            Ok(read) => *read,
            Err(Refusal::NoSuchShard) => {
                // Log at info level only, because `next_shard` counts the records that expired unread and warns if
                // there were any.
                tracing::info!(mapping = %self.mapping.id, shard = %self.shard, read = %self.batches.last_read(),
                    "the shard that an event source mapping was reading has expired");
                self.batches.add_records(Vec::new(), true, now);
                return Ok(());
            }
            Err(refusal @ Refusal::NotLeader { .. }) => return Err(refusal.into()),
            Err(_) => {
                self.read_after = now.elapsed + RETRY_DELAY;
                return Ok(());
            }
        };
        let taken = records.iter().map(|record| self.source.convert_record(record, self.shard));
        let mut taken =
            taken.collect::<Result<Vec<_>, _>>().map_err(|error| SessionError::Record(format!("{error:?}")))?;
        if self.filter.accepts_all() {
            self.batches.add_records(taken, next.is_none(), now);
            return Ok(());
        }
        self.is_reading = true;
        let (messages, filter) = (self.mapped.triggers.messages.clone(), self.filter.clone());
        let (mapping, by) = (Holder::of(&self.mapping.id.0), messages.deadline(FILTER_TIMEOUT));
        let apply = move || {
            taken.iter_mut().for_each(|record| record.apply_filter(&filter));
            (taken, next.is_none())
        };
        self.waiting.push(Box::pin(async move { Event::Filtered(messages.offload(mapping, by, apply).await) }));
        Ok(())
    }

    /// Moves the saved position to the beginning of the next shard, or to the end of the stream if there is none.
    async fn next_shard(&mut self) -> Result<TriggerPosition, SessionError> {
        let (stream, after) = (self.mapping.source.stream, Some(self.shard));
        let shards = self.mapped.leader.ask(DescribeShards { stream, after, shards_max: 1 }).await?;
        let read = self.batches.last_read().max(self.checkpoint.saved.done);
        let (position, expired) = match shards.first() {
            Some(shard) => {
                let done = SequenceNumber(shard.starting.0.saturating_sub(1));
                (
                    TriggerPosition::at(Some(shard.id), done.max(self.checkpoint.saved.done)),
                    expired::before_shard(read, shard),
                )
            }
            None => {
                // Move past the expired records, so that they are not counted again.
                let end = self.mapped.stream_end;
                (TriggerPosition::at(None, read.max(end.unwrap_or(read))), expired::before_end(read, end))
            }
        };
        let (mapping, session) = (self.mapping.id, self.number);
        self.mapped.change(TriggerChange::Move { mapping, session, position: Box::new(position.clone()) }).await?;
        let triggers = self.mapped.triggers;
        triggers.metrics.record_expired(triggers.node.environment(), mapping, &self.mapping.settings, expired);
        Ok(position)
    }

    /// Saves the last invocation result in the catalog without waiting for the update interval, because there may never
    /// be another invocation.
    async fn flush_result(&mut self) {
        if !self.mapped.leader.is_leader() || self.mapped.current().is_none() {
            return;
        }
        self._transfer_guard = None;
        self.wait_for_result_save().await;
        self.result.saved_at = None;
        self.save_result(&self.now());
        self.wait_for_result_save().await;
    }

    /// Waits until the last invocation result is saved in the catalog. Ignores the completion of other operations,
    /// because only a stream read can still be running by now.
    async fn wait_for_result_save(&mut self) {
        while self.result.is_saving {
            self.result.is_saving = !matches!(self.waiting.next().await, Some(Event::ResultSaved) | None);
        }
    }

    /// Updates the event source mapping's `LastProcessingResult` in the catalog, if it has changed.
    fn save_result(&mut self, now: &Now) {
        let Some(result) = self.result.unsaved.filter(|_| !self.result.is_saving) else { return };
        // Discard this invocation result once it is saved in the catalog. Saving it again could overwrite a newer
        // result from another partition.
        if self.mapped.current().is_none_or(|mapping| mapping.result == result) {
            self.result.unsaved = None;
        }
        if self.result.due().is_none_or(|due| due > now.elapsed) {
            return;
        }
        self.result.is_saving = true;
        self.result.saved_at = Some(now.elapsed);
        let (node, id) = (self.mapped.triggers.node.clone(), self.mapping.id);
        let deadline = Deadline(now.elapsed + RESULT_TIMEOUT);
        self.waiting.push(Box::pin(async move {
            let change = Change::from(MappingChange::Result { id, result });
            if let Err(error) = node.change(change, deadline).await {
                tracing::debug!(mapping = %id, %error, "could not save a trigger's last result in the catalog");
            }
            Event::ResultSaved
        }));
    }
}
