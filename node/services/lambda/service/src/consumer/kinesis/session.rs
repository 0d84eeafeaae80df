//! Delivers the records of one shard to a function, until the shard ends or the mapping's [`Config`] changes.

use super::{
    Progress,
    position::{self, Position, REQUEST_TIMEOUT},
    runner::{Config, Runner},
};
use crate::consumer::{
    BufferUsage,
    calls::{Caller, Completion},
    saves::Checkpoint,
};
use futures::stream::{FuturesUnordered, StreamExt};
use stator_changelog::SequenceNumber;
use stator_commands::triggers::TriggerPosition;
use stator_environment::{Backoff, BoxFuture, Holder};
use stator_kinesis_model::state::{Shard, Stream};
use stator_kinesis_service::shards::{LogRange, ShardError, ShardPage, StoredRecord};
use stator_lambda_model::{
    state::{KinesisMapping, KinesisStart},
    trigger::{Batches, BufferedRecord, Now},
};
use stator_messages::{EntityId, Refusal, number_min};
use stator_messaging::{Messages, MessagesError, retry_delay};
use stator_replica::{Backlog, LeadershipTransferGuard};
use std::{sync::Arc, time::Duration};
use tokio::sync::SemaphorePermit;

/// The most bytes of records in one read, beyond the first record.
const READ_BYTES_MAX: u64 = 1 << 20;
/// Replaces [`READ_BYTES_MAX`] while the node's memory budget is used up.
const SMALL_READ_BYTES_MAX: u64 = 64 << 10;
/// The memory that a read counts for while it runs. Otherwise many reads could start together and exceed the budget.
const READ_RESERVED_BYTES: usize = 2 << 20;
const LONG_POLL: Duration = Duration::from_secs(10);
/// The pause after a failed read, and between two checks of the node's memory budget.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The pauses between two reads of an unfinished parent's position.
const PARENT_POLL: Backoff = Backoff::from_millis(50, 2_000);
/// The number of failed saves after which a changed mapping goes on from its older position.
const FINAL_SAVES_MAX: u32 = 3;
/// The shortest time between a failed save and the warning about it, and between two such warnings.
const SAVE_WARNING_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error("cannot read or save the position: {0}")]
    Position(#[from] MessagesError),
    #[error("this node cannot confirm that it is still the partition's leader")]
    LeadershipLost,
    #[error("the catalog's leader did not answer in time")]
    NoCatalog,
}

/// The completion of an operation that a session has started.
enum Event<'r> {
    Completed(Option<Completion>),
    /// A long poll has ended. Holds whether there is something to read.
    Polled(bool),
    Reserved(Option<SemaphorePermit<'r>>),
    Read(Result<Page, ShardError>),
    Saved(TriggerPosition, Result<(), MessagesError>),
}

struct Page {
    records: Vec<BufferedRecord>,
    next: u64,
    expired_below: u64,
    is_caught_up: bool,
    has_ended: bool,
}

struct Session<'r> {
    runner: &'r Runner,
    config: Arc<Config>,
    shard: u32,
    caller: Arc<Caller>,
    batches: Batches,
    entity: EntityId,
    state_version: u64,
    checkpoint: Checkpoint,
    /// The start of the next read.
    range: LogRange,
    /// Records with lower numbers precede the mapping's starting position, so their expiry is no loss.
    start_number: u64,
    /// Whether the last read reached the end of the log, and no long poll has seen a record since.
    is_caught_up: bool,
    /// Whether a long poll, a read, or the wait for its memory is running.
    is_reading: bool,
    buffer: BufferUsage,
    /// [`READ_RESERVED_BYTES`] during a read, and otherwise 0.
    read_bytes: usize,
    reserved_buffer: Option<SemaphorePermit<'r>>,
    /// Whether the last call finished no record, so that more records would only wait behind its retries.
    is_retrying: bool,
    /// The wall-clock time since which the next read has waited for memory.
    starved_since_ms: Option<u64>,
    /// The wall-clock time since which all saves have failed, and the monotonic time of the next warning about that.
    unsaved_since: Option<(u64, Duration)>,
    /// Delays leadership transfers while a call is running or its result is unsaved.
    transfer_guard: Option<LeadershipTransferGuard>,
    waiting: FuturesUnordered<BoxFuture<'r, Event<'r>>>,
}

/// Runs a session. Returns `true` if the shard is finished or has expired, and `false` if `config` is outdated.
pub(super) async fn run(runner: &Runner, config: Arc<Config>, index: u32) -> Result<bool, SessionError> {
    let (triggers, id) = (&runner.shared.triggers, runner.id);
    let catalog = runner.shared.lease.catalog(triggers.messages.deadline(REQUEST_TIMEOUT)).await;
    catalog.ok_or(SessionError::NoCatalog)?;
    let Some((mapping, stream)) = runner.source() else { return Ok(false) };
    let Some(shard) = stream.shard(index) else { return Ok(true) };
    let entity = position::entity(id, &stream, shard);
    let (mut state_version, progress) = match position::load(&triggers.messages, entity).await? {
        (_, Some(saved)) if saved.is_finished => return Ok(true),
        (version, Some(saved)) if saved.function == config.function => (version, saved.progress),
        (version, Some(saved)) => (version, TriggerPosition { retries: Vec::new(), ..saved.progress }),
        (_, None) if !wait_for_parents(runner, &config, shard).await? => return Ok(false),
        (version, None) => (
            version,
            TriggerPosition::at(None, SequenceNumber(mapping.source.start.first_number(index).saturating_sub(1))),
        ),
    };
    if !shard.is_open() {
        // A former leader's delayed save could finish the shard, and so start its children during this session's calls.
        position::fence(&triggers.messages, entity, state_version).await?;
        state_version += 1;
    }
    let (from, from_ms) = (progress.done.0.saturating_add(1), mapping.source.start.timestamp_ms().unwrap_or(0));
    let (source_arn, retention_ms) = (mapping.source.arn.as_str().into(), config.retention_ms);
    let shard = stator_lambda_model::trigger::Shard::Kinesis { index, source_arn, retention_ms };
    let start_number = start_number(&mapping, progress.done.0, retention_ms);
    // A session can run for months, and must not keep an old copy of the stream's shards.
    drop((mapping, stream));
    let mut session = Session {
        runner,
        shard: index,
        caller: Arc::new(Caller::new(triggers.clone(), runner.replica.clone(), id, config.settings.clone())),
        batches: Batches::new(config.settings.clone(), shard, progress.clone()),
        config,
        entity,
        state_version,
        checkpoint: Checkpoint::new(progress, triggers.node.environment().clock.elapsed()),
        range: LogRange { from, from_ms, count_max: 0, bytes_max: READ_BYTES_MAX },
        start_number,
        is_caught_up: false,
        is_reading: false,
        buffer: triggers.track_buffer(),
        read_bytes: 0,
        reserved_buffer: None,
        is_retrying: false,
        starved_since_ms: None,
        unsaved_since: None,
        transfer_guard: None,
        waiting: FuturesUnordered::new(),
    };
    session.deliver().await?;
    session.save_final().await
}

/// Returns the value for [`Session::start_number`]. `done` is the number of the last processed record.
pub(super) fn start_number(mapping: &KinesisMapping, done: u64, retention_ms: u64) -> u64 {
    let start = &mapping.source.start;
    // Until the first record is read, the position is below records that had expired before the mapping existed.
    let is_at_horizon = done == 0 && !matches!(start, KinesisStart::Latest(_));
    let horizon_ms = if is_at_horizon { mapping.modified_ms.saturating_sub(retention_ms) } else { 0 };
    number_min(horizon_ms.max(start.timestamp_ms().unwrap_or(0)))
}

/// Waits until each parent of a shard is finished or has expired. Returns `false` if `config` is outdated first.
async fn wait_for_parents(runner: &Runner, config: &Arc<Config>, shard: &Shard) -> Result<bool, MessagesError> {
    let messages = &runner.shared.triggers.messages;
    for parent in &shard.parents {
        let mut pause = PARENT_POLL.min;
        loop {
            let Some((_, stream)) = runner.source().filter(|_| runner.is_current(config)) else { return Ok(false) };
            let Some(entity) = stream.shard(*parent).map(|it| position::entity(runner.id, &stream, it)) else { break };
            if position::load(messages, entity).await?.1.is_some_and(|position| position.is_finished) {
                break;
            }
            messages.environment.sleep(pause).await;
            pause = PARENT_POLL.after(pause);
        }
    }
    Ok(true)
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.runner.shared.progress.0.lock().remove(&(self.runner.id, self.shard));
    }
}

impl<'r> Session<'r> {
    fn messages(&self) -> &'r Messages {
        &self.runner.shared.triggers.messages
    }

    fn now(&self) -> Now {
        let environment = &self.messages().environment;
        Now {
            elapsed: environment.clock.elapsed(),
            wall_ms: self.runner.shared.triggers.age.now_ms(),
            last_change: if self.is_caught_up { self.batches.last_read() } else { SequenceNumber(u64::MAX) },
            random: environment.random.next_u128() as u64,
        }
    }

    /// Delivers records until the shard has ended, or until the configuration is outdated and no call is running.
    async fn deliver(&mut self) -> Result<(), SessionError> {
        let (replica, environment) = (&self.runner.replica, &self.messages().environment);
        let mut changes = self.runner.node().catalog_changes();
        loop {
            changes.borrow_and_update();
            if !self.runner.is_current(&self.config) {
                self.batches.stop();
            }
            // Block leadership transfers before checking for a pending one, so that none can start in between.
            self.transfer_guard = Some(replica.transfer_gate.guard());
            let is_over = self.batches.is_done() || self.batches.is_stopped() && !self.batches.is_waiting();
            if is_over && !self.checkpoint.is_saving {
                return Ok(());
            }
            let now = self.now();
            let paused_until = replica.transfer_gate.paused_until(replica.leadership().term, now.elapsed);
            if paused_until.is_none() {
                for action in self.batches.poll(&now) {
                    let caller = self.caller.clone();
                    self.waiting.push(Box::pin(async move { Event::Completed(caller.perform(action).await) }));
                }
                self.start_read();
            }
            if self.save_due().is_some_and(|due| due <= now.elapsed) {
                self.start_save(now.elapsed);
            }
            self.report();
            let is_unsaved = self.batches.has_moved() && self.checkpoint.save_after <= now.elapsed;
            if !self.batches.is_waiting() && !self.checkpoint.is_saving && !is_unsaved {
                self.transfer_guard = None;
            }
            let due = paused_until.or_else(|| self.batches.wake_at(&now)).into_iter().chain(self.save_due()).min();
            // A window's end is checked again after the read that is running.
            let pause_min = Duration::from_millis(if self.is_caught_up { 1 } else { 10 });
            let pause = due.map_or(LONG_POLL, |due| due.saturating_sub(now.elapsed).max(pause_min));
            tokio::select! {
                biased;
                Some(event) = self.waiting.next() => self.handle(event)?,
                Ok(()) = changes.changed() => {}
                () = environment.sleep(pause) => {}
            }
        }
    }

    fn report(&mut self) {
        self.buffer.set(self.batches.buffered_bytes() + self.read_bytes);
        // A session that cannot read or save is behind even if its buffer is empty.
        let blocked_ms = self.starved_since_ms.into_iter().chain(self.unsaved_since.map(|(ms, _)| ms)).min();
        let backlog = Backlog {
            count: self.batches.pending_count().max(blocked_ms.is_some().into()) as u64,
            oldest_ms: self.batches.oldest_ms().into_iter().chain(blocked_ms).min(),
        };
        let progress = Progress { saved_number: self.checkpoint.saved.done.0, backlog };
        self.runner.shared.progress.0.lock().insert((self.runner.id, self.shard), progress);
    }

    /// Starts a long poll, a read, or the wait for the memory that a read needs.
    fn start_read(&mut self) {
        let Some((_, count_max)) = self.batches.next_read().filter(|_| !self.is_reading) else { return };
        let (runner, index, environment) = (self.runner, self.shard, &self.messages().environment);
        let has_memory = runner.shared.triggers.is_within_memory_budget();
        if self.is_caught_up {
            self.waiting.push(Box::pin(poll(runner, index, self.range.from)));
        } else if !has_memory && self.batches.pending_count() > 0 && (self.batches.is_waiting() || self.is_retrying) {
            // Let the buffer drain, and leave the remaining memory to the shards that can make progress.
            return;
        } else if !runner.shared.triggers.has_memory_for_small_reads() && self.reserved_buffer.is_none() {
            self.starved_since_ms.get_or_insert(environment.clock.wall_ms());
            let permit = async move { environment.timeout(RETRY_DELAY, runner.reserved_buffer.acquire()).await?.ok() };
            self.waiting.push(Box::pin(async move { Event::Reserved(permit.await) }));
        } else {
            let bytes_max = if has_memory { READ_BYTES_MAX } else { SMALL_READ_BYTES_MAX };
            let (config, range) =
                (self.config.clone(), LogRange { count_max: count_max as u32, bytes_max, ..self.range });
            (self.read_bytes, self.starved_since_ms) = (READ_RESERVED_BYTES, None);
            self.waiting.push(Box::pin(async move {
                let outcome = read(runner, config, index, range).await;
                if outcome.is_err() {
                    environment.sleep(RETRY_DELAY).await;
                }
                Event::Read(outcome)
            }));
        }
        self.is_reading = true;
    }

    fn handle(&mut self, event: Event<'r>) -> Result<(), SessionError> {
        let now = self.now();
        match event {
            Event::Completed(completion) => {
                let completion = completion.ok_or(SessionError::LeadershipLost)?;
                let pending = self.batches.pending_count();
                if let Some(result) = self.caller.complete(completion, &mut self.batches, &now) {
                    self.runner.record_result(result);
                }
                self.is_retrying = pending > 0 && self.batches.pending_count() == pending;
            }
            Event::Polled(is_readable) => (self.is_reading, self.is_caught_up) = (false, !is_readable),
            Event::Reserved(permit) => {
                (self.is_reading, self.reserved_buffer) = (false, permit);
                return Ok(());
            }
            Event::Read(outcome) => {
                (self.is_reading, self.read_bytes) = (false, 0);
                match outcome {
                    // An outdated filter would skip records.
                    Ok(_) if !self.runner.is_current(&self.config) => {}
                    Ok(page) => {
                        self.skip_expired(&page);
                        (self.range.from, self.is_caught_up) = (page.next, page.is_caught_up);
                        self.batches.add_records(page.records, page.has_ended, &now);
                    }
                    Err(error) => tracing::debug!(mapping = %self.runner.id, %error, "cannot read a shard; will retry"),
                }
            }
            Event::Saved(progress, outcome) => self.finish_save(progress, outcome, now.elapsed)?,
        }
        if self.batches.pending_count() + self.read_bytes == 0 {
            self.reserved_buffer = None;
        }
        Ok(())
    }

    /// Counts one record if any have expired before `page`, because their number is unknown. Moves the position past
    /// them, so that the next session does not count them again.
    fn skip_expired(&mut self, page: &Page) {
        if page.expired_below > self.range.from.max(self.start_number) {
            let next = page.records.first().map_or(page.next, |first| first.sequence.0);
            self.batches.skip_expired(SequenceNumber(next.saturating_sub(1)));
            let (metrics, environment) = (&self.runner.shared.triggers.metrics, &self.messages().environment);
            metrics.record_expired(environment, self.runner.id, &self.config.settings, 1);
        }
    }

    fn save_due(&self) -> Option<Duration> {
        let due = self.checkpoint.due(&self.batches, &self.config.settings).max(self.checkpoint.save_after);
        (self.batches.has_moved() && !self.checkpoint.is_saving).then_some(due)
    }

    fn position(&self, is_finished: bool) -> Position {
        Position { progress: self.batches.position(), function: self.config.function, is_finished }
    }

    fn start_save(&mut self, now: Duration) {
        let (messages, entity, version, new) = (self.messages(), self.entity, self.state_version, self.position(false));
        self.batches.mark_saved();
        (self.checkpoint.saved_at, self.checkpoint.is_saving) = (now, new.progress != self.checkpoint.saved);
        if self.checkpoint.is_saving {
            self.waiting.push(Box::pin(async move {
                let outcome = position::store(messages, entity, version, &new).await;
                Event::Saved(new.progress, outcome)
            }));
        }
    }

    fn finish_save(
        &mut self,
        progress: TriggerPosition,
        outcome: Result<(), MessagesError>,
        now: Duration,
    ) -> Result<(), MessagesError> {
        self.checkpoint.is_saving = false;
        match outcome {
            Ok(()) => {
                (self.checkpoint.saved, self.unsaved_since) = (progress, None);
                self.state_version += 1;
            }
            // Another session has saved a position, or a save whose reply was lost has taken effect.
            Err(error @ MessagesError::Refused(Refusal::Conflict)) => return Err(error),
            Err(error) => {
                self.record_failed_save(&error);
                self.batches.mark_unsaved();
                self.checkpoint.save_after = now + Duration::from_secs(1);
            }
        }
        Ok(())
    }

    /// Reports the session as behind until a save succeeds, and warns if the saves keep failing.
    fn record_failed_save(&mut self, error: &MessagesError) {
        let (clock, mapping, shard) = (&self.messages().environment.clock, self.runner.id, self.shard);
        let now = clock.elapsed();
        let (_, warn_at) = self.unsaved_since.get_or_insert((clock.wall_ms(), now + SAVE_WARNING_DELAY));
        if *warn_at <= now {
            *warn_at = now + SAVE_WARNING_DELAY;
            tracing::warn!(%mapping, shard, %error, "an event source mapping keeps failing to save its position");
        } else {
            tracing::debug!(%mapping, shard, %error, "cannot save a position in a shard; will retry");
        }
        self.report();
    }

    /// Saves the position at the session's end, and returns whether the shard is finished.
    async fn save_final(&mut self) -> Result<bool, SessionError> {
        self.waiting.clear();
        let new = self.position(self.batches.is_done());
        let mut failures = 0;
        while new.is_finished || new.progress != self.checkpoint.saved {
            let Err(error) = position::store(self.messages(), self.entity, self.state_version, &new).await else {
                break;
            };
            (failures, self.transfer_guard) = (failures + 1, None);
            let is_outdated = failures >= FINAL_SAVES_MAX && !self.runner.is_current(&self.config);
            if is_outdated || error == MessagesError::Refused(Refusal::Conflict) {
                return Err(error.into());
            }
            self.record_failed_save(&error);
            self.messages().environment.sleep(retry_delay(failures)).await;
        }
        Ok(new.is_finished)
    }
}

fn find_shard(runner: &Runner, index: u32) -> Result<(Arc<Stream>, Option<Shard>), ShardError> {
    let (_, stream) = runner.source().ok_or(ShardError::NotFound)?;
    let shard = stream.shard(index).cloned();
    Ok((stream, shard))
}

async fn poll<'r>(runner: &Runner, index: u32, from: u64) -> Event<'r> {
    let Ok((stream, Some(shard))) = find_shard(runner, index) else { return Event::Polled(true) };
    let outcome =
        stator_kinesis_service::shards::wait(&runner.shared.triggers.messages, &stream, &shard, from, LONG_POLL).await;
    if outcome.is_err() {
        runner.node().environment().sleep(RETRY_DELAY).await;
    }
    Event::Polled(outcome.unwrap_or(true))
}

/// Reads a page. Afterwards, this node's catalog has all changes of the mapping that were acknowledged before one of
/// the records was put.
async fn read(runner: &Runner, config: Arc<Config>, index: u32, range: LogRange) -> Result<Page, ShardError> {
    let messages = &runner.shared.triggers.messages;
    let (by, unavailable) =
        (messages.deadline(REQUEST_TIMEOUT), |reason: &str| ShardError::Unavailable(reason.to_owned()));
    let (stream, Some(shard)) = find_shard(runner, index)? else {
        // The shard has expired with all its records.
        return Ok(Page {
            records: Vec::new(),
            next: range.from,
            expired_below: 0,
            is_caught_up: true,
            has_ended: true,
        });
    };
    let ShardPage { records, next, expired_below, behind_ms, children } =
        stator_kinesis_service::shards::read(messages, &stream, &shard, range, by).await?;
    if !records.is_empty() {
        runner.shared.lease.catalog(by).await.ok_or_else(|| unavailable("the catalog did not answer in time"))?;
    }
    let mapping = Holder::of(&config.source.arn);
    let is_expensive = !records.is_empty() && !config.source.filter.accepts_all();
    let convert = move || {
        let one =
            |it: StoredRecord| config.source.convert_record(it.sequence_number, it.arrival_ms, it.lineage, &it.record);
        records.into_iter().map(one).collect()
    };
    let records = if is_expensive { messages.offload(mapping, by, convert).await } else { Some(convert()) };
    let records = records.ok_or_else(|| unavailable("the node is too busy to filter the records"))?;
    // The page of a deleted shard does not advance, so each read would count its records again.
    Ok(Page {
        records,
        next,
        expired_below: expired_below.min(next),
        is_caught_up: behind_ms == 0,
        has_ended: children.is_some(),
    })
}
