//! Brings a stream's records to a function. A session lasts until the partition's term ends, or the mapping changes.

use super::{
    Kept, Triggers, calls::Caller, expired, function_name, mapped::MappedPartition, permission::Permission,
    telling::TellError,
};
use futures::stream::{FuturesUnordered, StreamExt};
use stator_api::arn::Owner;
use stator_catalog::{Change, FunctionId, Mapping, MappingChange, ProcessingResult};
use stator_changelog::{SequenceNumber, ShardId};
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_invocation::InvokeError;
use stator_partition::{
    Ask, Refusal, cursors,
    streams::{ReadShard, ShardRecords, ShowShards},
    triggers::{TriggerChange, TriggerPosition},
};
use stator_replica::HandoverGuard;
use stator_trigger::{Action, Answer, Batches, Discard, Filter, FilterError, Now, Source};
use std::{sync::Arc, time::Duration};

/// The least time between two saves of the position, as each is an entry in the partition's log.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// The same while no record waits: then the position is small, and a crash should repeat next to nothing.
const CAUGHT_UP_SAVE_EVERY: Duration = Duration::from_millis(50);
/// How long to wait after a read or a save that the partition refused.
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// How long to wait after the stream's policy denied a read. The policy may change, or allow it from some time on.
const DENIED_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The least time between two updates of the mapping's last result in the catalog.
const RESULT_EVERY: Duration = Duration::from_secs(10);
/// How long such an update may take.
const RESULT_MAX: Duration = Duration::from_secs(5);

/// How a session ended, other than by a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SessionEnd {
    /// The mapping or the leadership has changed: look again at once.
    Stopped,
    /// There is nothing to do until the catalog changes.
    Settled,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("{0}")]
    Refused(#[from] Refusal),
    #[error("the partition does not know the mapping")]
    Unknown,
    #[error("another session was opened")]
    Superseded,
    #[error("the replica cannot confirm that it still leads")]
    LeadershipLost,
    #[error("the stream is not known here")]
    NoStream,
    #[error("{0}")]
    Filter(#[from] FilterError),
    #[error("a record cannot be read: {0}")]
    Record(String),
}

/// An event that a session waits for.
enum News {
    Called { lane: usize, answer: Answer },
    Told { lane: usize, discard: Discard, outcome: Result<(), TellError> },
    LeadershipLost,
    Read(Result<Box<ShardRecords>, Refusal>),
    Saved { position: TriggerPosition, outcome: Result<(), Refusal> },
    ResultNoted,
}

/// Why a session stopped reading a shard.
enum ShardEnd {
    /// All its records are processed, or the shard was dropped.
    Done,
    Stopped,
}

pub(super) struct Session<'s, 'm> {
    at: &'s mut MappedPartition<'m>,
    mapping: Arc<Mapping>,
    source: Arc<Source>,
    caller: Arc<Caller>,
    /// The function to which the failed attempts belong; `None` if it did not exist when the session began.
    function: Option<FunctionId>,
    /// Held while a call is running or its result is not saved.
    _handover: Option<HandoverGuard>,
    /// Until then the session starts nothing, because a transfer of leadership is waiting.
    paused_until: Option<Duration>,
    number: u64,
    shard: ShardId,
    /// The last record of the stream, once it is closed. The partition forgets it when the last shard expires.
    stream_end: Option<SequenceNumber>,
    batches: Batches,
    kept: Kept,
    saved: TriggerPosition,
    saved_at: Duration,
    /// Does not save again before this time, after a save that failed.
    save_after: Duration,
    is_saving: bool,
    is_reading: bool,
    read_after: Duration,
    permission: Permission,
    /// Of the latest call, until the catalog shows it.
    result: Option<ProcessingResult>,
    is_noting: bool,
    result_noted_at: Option<Duration>,
    waiting: FuturesUnordered<BoxFuture<'static, News>>,
}

impl Session<'_, '_> {
    /// Brings records as long as the partition is led here in this term and the mapping stays as it is.
    pub async fn serve(at: &mut MappedPartition<'_>, mapping: &Arc<Mapping>) -> Result<SessionEnd, SessionError> {
        // 0 means that no session is open.
        let number = (at.triggers.node.environment().random.next_u128() as u64).max(1);
        at.change(TriggerChange::Open { mapping: mapping.id, session: number }).await?;
        let trigger = at.show().await?;
        if trigger.session != number {
            return Err(SessionError::Superseded);
        }
        let source = Arc::new(source(at, mapping)?);
        let filter = Arc::new(Filter::parse(mapping.settings.filters.iter().map(String::as_str))?);
        let settings = Arc::new(mapping.settings.clone());
        let caller =
            Arc::new(Caller::new(at.triggers.clone(), at.led.replica.clone(), mapping.clone(), source.clone()));
        let mut position = trigger.position;
        if position.shard.is_none() {
            position = at.first_unread_shard(mapping, number, position).await?;
        }
        while let Some(shard) = position.shard {
            let place = (shard, position.clone());
            let batches = Batches::new(settings.clone(), filter.clone(), source.clone(), place);
            let mut session = Session {
                mapping: mapping.clone(),
                source: source.clone(),
                caller: caller.clone(),
                function: function_id(at.triggers, mapping),
                _handover: None,
                paused_until: None,
                number,
                shard,
                stream_end: None,
                batches,
                kept: at.triggers.keep(),
                saved: position,
                saved_at: at.elapsed(),
                save_after: Duration::ZERO,
                is_saving: false,
                is_reading: false,
                read_after: Duration::ZERO,
                permission: Permission::default(),
                result: None,
                is_noting: false,
                result_noted_at: None,
                waiting: FuturesUnordered::new(),
                at: &mut *at,
            };
            let end = session.bring().await?;
            session.flush_result().await;
            match end {
                ShardEnd::Stopped => return Ok(SessionEnd::Stopped),
                ShardEnd::Done => position = session.next_shard().await?,
            }
        }
        at.led.note_backlog(0, None);
        Ok(SessionEnd::Settled)
    }

    fn now(&self) -> Now {
        let environment = self.at.triggers.node.environment();
        Now {
            elapsed: environment.clock.elapsed(),
            wall_ms: self.at.triggers.age.now_ms(),
            last_change: self.at.led.last_change(),
            dice: environment.random.next_u128() as u64,
        }
    }

    /// Brings one shard's records.
    async fn bring(&mut self) -> Result<ShardEnd, SessionError> {
        let mut seen_revision = None;
        loop {
            let revision = *self.at.catalog.borrow_and_update();
            // The catalog changes after a partition has closed its stream.
            if seen_revision.replace(revision) != Some(revision) {
                let end = self.at.led.replica.applied(|state| cursors::stream_end(state, self.mapping.stream));
                self.stream_end = end.flatten().or(self.stream_end);
            }
            if !self.at.led.is_led() {
                return Ok(ShardEnd::Stopped);
            }
            let Some(current) = self.at.current() else { return Ok(ShardEnd::Stopped) };
            self.follow(&current);
            let now = self.now();
            let replica = &self.at.led.replica;
            // Taken before the check, so that no transfer is granted between the check and the calls.
            self._handover = Some(replica.handover.guard());
            self.paused_until = replica.handover.paused_until(replica.leadership().term, now.elapsed);
            if self.paused_until.is_none() {
                for action in self.batches.poll(&now) {
                    self.act(action);
                }
            }
            self.kept.set(self.batches.kept_bytes());
            self.at.led.note_backlog(self.batches.open_count() as u64, self.batches.oldest_ms());
            self.read(&now);
            self.note_result(&now);
            if self.batches.is_done() && !self.is_saving {
                return Ok(ShardEnd::Done);
            }
            let is_stopped = self.batches.is_stopped() && !self.batches.is_waiting();
            let save_due = if is_stopped { now.elapsed } else { self.save_due() };
            let save_due = save_due.max(self.save_after);
            // Computing the position costs time for each record in progress. So it is done only when a save is due.
            let is_ahead = !self.is_saving && save_due <= now.elapsed && self.save();
            if is_stopped && !is_ahead && !self.is_saving && save_due <= now.elapsed {
                return Ok(ShardEnd::Stopped);
            }
            let is_busy = self.batches.is_waiting() || self.batches.has_moved() || self.is_saving;
            self._handover = is_busy.then(|| self.at.led.replica.handover.guard());
            if !self.wait(&now).await? {
                return Ok(ShardEnd::Stopped);
            }
        }
    }

    /// Follows changes of the mapping and of its function.
    fn follow(&mut self, current: &Mapping) {
        if !current.runs() || current.settings != self.mapping.settings {
            self.batches.stop();
        }
        let function = function_id(self.at.triggers, current);
        if function.is_some() && function != self.function {
            self.function = function;
            self.batches.reset_attempts();
        }
    }

    /// Waits for an event, or until a batch, a read, a save or a result is due. `false` if the catalog's copy is gone, as the node stops.
    async fn wait(&mut self, now: &Now) -> Result<bool, SessionError> {
        let batch_due = self.paused_until.or_else(|| self.batches.wake_at(now));
        let save_due = (!self.is_saving && self.batches.has_moved()).then(|| self.save_due());
        let read_due = (self.read_after > now.elapsed).then_some(self.read_after);
        let again_due = (self.save_after > now.elapsed).then_some(self.save_after);
        let due = [batch_due, save_due, read_due, again_due, self.result_due()].into_iter().flatten().min();
        let left = due.map(|due| due.saturating_sub(now.elapsed).max(Duration::from_millis(1)));
        let environment = self.at.triggers.node.environment().clone();
        tokio::select! {
            news = self.waiting.next(), if !self.waiting.is_empty() => {
                if let Some(news) = news {
                    self.hear(news)?;
                }
            }
            () = self.at.led.changed() => {}
            changed = self.at.catalog.changed() => return Ok(changed.is_ok()),
            () = environment.sleep(left.unwrap_or_default()), if left.is_some() => {}
        }
        Ok(true)
    }

    fn act(&mut self, action: Action) {
        let caller = self.caller.clone();
        self.waiting.push(Box::pin(async move {
            let work = async {
                match action {
                    Action::Call { lane, event, hops, .. } => {
                        News::Called { lane, answer: caller.call(event, hops).await }
                    }
                    Action::Tell { lane, discard } => {
                        let outcome = caller.tell(&discard).await;
                        News::Told { lane, discard, outcome }
                    }
                }
            };
            caller.while_leading(work).await.unwrap_or(News::LeadershipLost)
        }));
    }

    /// Reads more records, if there are any and there is room for them.
    fn read(&mut self, now: &Now) {
        let Some((from, records_max)) = self.batches.wants().filter(|_| self.kept.may_grow()) else { return };
        if self.is_reading || self.paused_until.is_some() || now.last_change < from || self.read_after > now.elapsed {
            return;
        }
        if self.is_denied() {
            self.result = Some(ProcessingResult::Denied);
            self.read_after = now.elapsed + DENIED_AGAIN_AFTER;
            return;
        }
        self.is_reading = true;
        let (stream, shard) = (self.mapping.stream, self.shard);
        self.ask(ReadShard { stream, shard, from, records_max, wait_ms: 0 }, News::Read);
    }

    fn is_denied(&mut self) -> bool {
        let Triggers { node, policies_are_enforced, .. } = &**self.at.triggers;
        let now_ms = node.environment().clock.wall_ms();
        *policies_are_enforced && self.permission.is_denied(&node.catalog(), &self.mapping, now_ms)
    }

    fn save_due(&self) -> Duration {
        // The state of a tumbling window is saved with the position, and may have a megabyte.
        let is_caught_up = self.batches.open_count() == 0 && self.mapping.settings.tumbling_window_s == 0;
        self.saved_at + if is_caught_up && self.batches.has_moved() { CAUGHT_UP_SAVE_EVERY } else { SAVE_EVERY }
    }

    /// Begins to save the position. `false` if it has not changed.
    fn save(&mut self) -> bool {
        self.saved_at = self.at.elapsed();
        let position = self.batches.position();
        if position == self.saved {
            self.batches.saved();
            return false;
        }
        self.is_saving = true;
        self.batches.saved();
        let (mapping, session) = (self.mapping.id, self.number);
        let change = TriggerChange::Move { mapping, session, position: Box::new(position.clone()) };
        self.ask(change, |outcome| News::Saved { position, outcome });
        true
    }

    fn ask<A: Ask + Send + 'static>(
        &mut self,
        command: A,
        news: impl FnOnce(Result<A::Answer, Refusal>) -> News + Send + 'static,
    ) {
        let replica = self.at.led.replica.clone();
        self.waiting.push(Box::pin(async move { news(replica.ask(command).await) }));
    }

    fn hear(&mut self, news: News) -> Result<(), SessionError> {
        let now = self.now();
        let metrics = &self.at.triggers.metrics;
        match news {
            News::Called { lane, answer } => {
                metrics.calls.inc();
                let is_answered = matches!(answer, Answer::Answered(_));
                if !is_answered {
                    metrics.failures.inc();
                }
                self.result = Some(if is_answered { ProcessingResult::Ok } else { ProcessingResult::Problem });
                self.batches.answered(lane, answer, &now);
            }
            News::Told { lane, discard, outcome } => {
                // A destination that is part of a loop would refuse each retry, too.
                let is_final = matches!(outcome, Ok(()) | Err(TellError::Invoke(InvokeError::Looped)));
                let is_lost = self.batches.told(lane, is_final, &now);
                if is_final || is_lost {
                    metrics.record_discard(&self.mapping, &discard, outcome.as_ref().err());
                } else if let Err(error) = outcome {
                    tracing::debug!(mapping = %self.mapping.id, %error, "the destination of a trigger took nothing");
                }
            }
            News::LeadershipLost => {
                tracing::info!(mapping = %self.mapping.id, shard = %self.shard,
                    "ending the calls of an event source mapping: the partition's leader cannot reach a quorum");
                return Err(SessionError::LeadershipLost);
            }
            News::Read(outcome) => {
                self.is_reading = false;
                self.take(outcome, &now)?;
            }
            News::Saved { position, outcome } => {
                self.is_saving = false;
                match outcome {
                    Ok(()) => self.saved = position,
                    // Another session is open, or another replica leads.
                    Err(refusal @ (Refusal::Invalid(_) | Refusal::NotLeader { .. })) => return Err(refusal.into()),
                    // The next save includes this position.
                    Err(_) => {
                        self.batches.not_saved();
                        self.save_after = now.elapsed + AGAIN_AFTER;
                    }
                }
            }
            News::ResultNoted => self.is_noting = false,
        }
        Ok(())
    }

    fn take(&mut self, outcome: Result<Box<ShardRecords>, Refusal>, now: &Now) -> Result<(), SessionError> {
        let ShardRecords { records, next } = match outcome {
            Ok(read) => *read,
            Err(Refusal::NoSuchShard) => {
                // `next_shard` counts the unread records, and warns if there were any.
                tracing::info!(mapping = %self.mapping.id, shard = %self.shard, read = %self.batches.taken(),
                    "the shard at which an event source mapping stood has expired");
                self.batches.take(Vec::new(), true, now);
                return Ok(());
            }
            Err(refusal @ Refusal::NotLeader { .. }) => return Err(refusal.into()),
            Err(_) => {
                self.read_after = now.elapsed + AGAIN_AFTER;
                return Ok(());
            }
        };
        let taken = records.iter().map(|record| self.source.take(record, self.shard));
        let taken = taken.collect::<Result<Vec<_>, _>>().map_err(|error| SessionError::Record(format!("{error:?}")))?;
        self.batches.take(taken, next.is_none(), now);
        Ok(())
    }

    /// Moves the saved position to the beginning of the next shard, or to the end of the stream if there is none.
    async fn next_shard(&mut self) -> Result<TriggerPosition, SessionError> {
        let (stream, after) = (self.mapping.stream, Some(self.shard));
        let shards = self.at.led.ask(ShowShards { stream, after, shards_max: 1 }).await?;
        let read = self.batches.taken().max(self.saved.done);
        let (position, expired) = match shards.first() {
            Some(shard) => {
                let done = SequenceNumber(shard.starting.0.saturating_sub(1));
                (TriggerPosition::at(Some(shard.id), done.max(self.saved.done)), expired::before_shard(read, shard))
            }
            None => (TriggerPosition::at(None, read), expired::before_end(read, self.stream_end)),
        };
        let (mapping, session) = (self.mapping.id, self.number);
        self.at.change(TriggerChange::Move { mapping, session, position: Box::new(position.clone()) }).await?;
        self.at.triggers.metrics.record_expired(&self.mapping, expired);
        Ok(position)
    }

    /// `None`: no result waits to be told.
    fn result_due(&self) -> Option<Duration> {
        self.result
            .filter(|_| !self.is_noting)
            .map(|_| self.result_noted_at.map_or(Duration::ZERO, |at| at + RESULT_EVERY))
    }

    /// Writes the last result without waiting for [`RESULT_EVERY`], because the stream may never cause another call.
    async fn flush_result(&mut self) {
        if !self.at.led.is_led() || self.at.current().is_none() {
            return;
        }
        self._handover = None;
        self.wait_until_noted().await;
        self.result_noted_at = None;
        self.note_result(&self.now());
        self.wait_until_noted().await;
    }

    /// Ignores other events: at the end of a shard or session, only a read can still be running.
    async fn wait_until_noted(&mut self) {
        while self.is_noting {
            self.is_noting = !matches!(self.waiting.next().await, Some(News::ResultNoted) | None);
        }
    }

    /// Updates the mapping's last result in the catalog, if it has changed.
    fn note_result(&mut self, now: &Now) {
        let Some(result) = self.result.filter(|_| !self.is_noting) else { return };
        // Then it is told: what other partitions tell from now on is later.
        if self.at.current().is_none_or(|mapping| mapping.result == result) {
            self.result = None;
        }
        if self.result_due().is_none_or(|due| due > now.elapsed) {
            return;
        }
        self.is_noting = true;
        self.result_noted_at = Some(now.elapsed);
        let (node, id) = (self.at.triggers.node.clone(), self.mapping.id);
        let deadline = Deadline(now.elapsed + RESULT_MAX);
        self.waiting.push(Box::pin(async move {
            let change = Change::Mapping(Box::new(MappingChange::Result { id, result }));
            if let Err(error) = node.change(change, deadline).await {
                tracing::debug!(mapping = %id, %error, "the catalog does not know what became of a trigger's calls");
            }
            News::ResultNoted
        }));
    }
}

fn source(at: &MappedPartition<'_>, mapping: &Mapping) -> Result<Source, SessionError> {
    let catalog = at.triggers.node.catalog();
    let identity = catalog.identity().ok_or(SessionError::NoStream)?;
    let owner = Owner::from(identity);
    // Also finds the stream of a deleted table, while the catalog keeps it.
    let stream = catalog.stream_of(mapping.table, mapping.stream, 0).ok_or(SessionError::NoStream)?;
    Ok(Source::new(owner, (mapping.table, &mapping.table_name), mapping.stream, stream.1.view))
}

fn function_id(triggers: &Triggers, mapping: &Mapping) -> Option<FunctionId> {
    let catalog = triggers.node.catalog();
    catalog.functions().get(function_name(&mapping.settings.function)).map(|function| function.id)
}
