//! The leader task, one per replica. It handles events sequentially and owns the overlay, which holds the writes that
//! are evaluated but not yet applied.
//!
//! Commands are evaluated in order against the applied rows plus the overlay. The commands of a batch are packed into
//! one log entry, and up to `entries_in_flight_max` entries are in flight at once. A reply is sent once all entries
//! that it depends on are applied. A lost proposal is not retried: the evaluation ends, its pending replies become
//! retryable errors, and a new evaluation starts from the applied state.
//!
//! Each batch has a time slice. When the slice is used up, writes to large items move to the next batch, so that small
//! writes do not wait for all of them.
//!
//! Guarantees: no command is evaluated before an entry of the leader's own term is applied. The reply to a command that
//! writes nothing is a strong read. It is sent only if the lease, or a quorum contacted after the command arrived,
//! confirms that this replica was still the leader.

mod batch;
mod evaluation;

use crate::{Rounds, mailbox::QueuedCommand, rows::LiveRows, shared::Shared};
use batch::Batch;
use evaluation::{Evaluation, EvaluationOutcome, PendingReply};
use futures::{StreamExt, stream::FuturesUnordered};
use stator_commands::{AdvanceLowWaterMark, Command, CommandId, EntryNumber, Refusal, transactions::ForgetRequests};
use stator_consensus::{Group, Leadership, ProposeError};
use stator_environment::{AgeClock, BoxFuture, Family, MaxReadTier};
use stator_item::Timestamp;
use stator_mutants::Mutant;
use stator_partition::messages::prefetch;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::{mpsc, watch};

/// Maximum number of commands that the leader task takes from its command queue at once.
const BATCH_COMMANDS_MAX: usize = 256;
/// Maximum number of commands whose rows are being prefetched. At the limit, the leader stops taking commands from its
/// queue.
const READ_AHEAD_MAX: usize = 256;
/// Timeout for confirming leadership with a quorum when there is no lease.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Leader {
    shared: Arc<Shared>,
    group: Group,
    rounds: Arc<Rounds>,
    /// Set while this replica evaluates commands as the leader, so that the state machine notifies the leader task of
    /// each applied log entry.
    leads: Arc<AtomicBool>,
    mailbox: mpsc::Receiver<QueuedCommand>,
    leadership: watch::Receiver<Leadership>,
    evaluation: Option<Evaluation>,
    /// The Raft term, and the highest number that this leader has given a log entry in that term. Numbers are never
    /// reused: an entry that the leader gave up on may still be committed, and must not be mistaken for a new entry
    /// with the same number.
    last_assigned: (u64, EntryNumber),
    /// Entries that are proposed and not yet applied.
    proposals: FuturesUnordered<BoxFuture<'static, Proposal>>,
    /// The commands collected for the next Raft log entry.
    batch: Batch<QueuedCommand>,
    /// The clock for expiring remembered command ids. It starts when the replica first leads, because by then the node
    /// has compared its clock with other nodes.
    age: Option<AgeClock>,
    /// Commands whose rows are being prefetched from disk. They rejoin the batch afterwards, and do not block other
    /// commands meanwhile.
    reading_ahead: FuturesUnordered<BoxFuture<'static, QueuedCommand>>,
    /// Commands that arrived while the group was quiescent, and the future that wakes the group. The leader cannot
    /// propose until the future completes.
    waking: Option<(Vec<QueuedCommand>, BoxFuture<'static, bool>)>,
    /// Replies that wait for a quorum to confirm that this replica was still the leader when it evaluated their
    /// commands.
    unconfirmed: FuturesUnordered<BoxFuture<'static, (Box<PendingReply>, bool)>>,
    /// When to next drop expired command ids and request tokens. Set only after a command or while request tokens
    /// exist, so that idle partitions, of which there may be thousands, have no timers.
    next_cleanup: Option<Duration>,
    /// Whether further commands must wait until no entry is in flight. A step of a resize is evaluated only when all
    /// earlier entries are applied, and is itself applied before the next command is evaluated.
    is_draining: bool,
    /// Whether the partition was retired when the evaluation began.
    began_retired: bool,
}

/// An entry that has been applied or lost.
struct Proposal {
    proposed_at: Duration,
    /// The number of clients' commands that were evaluated for the entry.
    commands: usize,
    outcome: Result<(), ProposeError>,
}

enum Event {
    Leadership,
    Applied,
    Proposal(Proposal),
    Confirmed(Box<PendingReply>, bool),
    Commands,
    BatchDue,
    Woken(bool),
    Cleanup,
    Closed,
}

impl Leader {
    pub fn new(
        shared: Arc<Shared>,
        group: Group,
        rounds: Arc<Rounds>,
        leads: Arc<AtomicBool>,
        mailbox: mpsc::Receiver<QueuedCommand>,
    ) -> Leader {
        let leadership = group.leadership();
        Leader {
            shared,
            group,
            rounds,
            leads,
            mailbox,
            leadership,
            evaluation: None,
            last_assigned: (0, EntryNumber(0)),
            proposals: FuturesUnordered::new(),
            batch: Batch::default(),
            age: None,
            reading_ahead: FuturesUnordered::new(),
            waking: None,
            unconfirmed: FuturesUnordered::new(),
            next_cleanup: None,
            is_draining: false,
            began_retired: false,
        }
    }

    /// Runs the leader's event loop until all senders of its command queue are dropped.
    pub async fn run(mut self) {
        let mut progress = self.shared.progress.subscribe();
        loop {
            let now = self.shared.environment.clock.elapsed();
            if self.reconcile(now) {
                self.flush().await;
            }
            if self.evaluation.is_some() && !self.shared.request_tokens.is_empty() {
                self.schedule_cleanup();
            }
            let accepts = self.accepts_commands();
            let accepts_new = accepts && self.reading_ahead.len() < READ_AHEAD_MAX;
            let until_cleanup = self.next_cleanup.map_or(Duration::MAX, |at| at.saturating_sub(now));
            let until_flush = self.batch.time_left(&self.rounds, self.group.distance(), now);
            let event = tokio::select! {
                biased;
                changed = self.leadership.changed() => if changed.is_ok() { Event::Leadership } else { Event::Closed },
                Some(proposal) = self.proposals.next() => Event::Proposal(proposal),
                Some((answer, confirmed)) = self.unconfirmed.next() => Event::Confirmed(answer, confirmed),
                woken = wait_for(&mut self.waking) => Event::Woken(woken),
                // Watch the applied log position only while this replica is a new leader that waits for the first entry
                // of its term to be applied.
                changed = progress.changed(), if self.evaluation.is_none() && self.leadership.borrow().leads =>
                    if changed.is_ok() { Event::Applied } else { Event::Closed },
                Some(queued) = self.reading_ahead.next(), if accepts => {
                    self.batch.commands().push(queued);
                    Event::Commands
                }
                count = self.mailbox.recv_many(self.batch.commands(), BATCH_COMMANDS_MAX), if accepts_new => {
                    self.rounds.record_arrivals(count);
                    if count == 0 { Event::Closed } else { Event::Commands }
                }
                () = self.shared.environment.sleep(until_flush.unwrap_or_default()), if until_flush.is_some() =>
                    Event::BatchDue,
                () = self.rounds.started(), if until_flush.is_some() => Event::BatchDue,
                () = self.shared.environment.sleep(until_cleanup), if self.next_cleanup.is_some() => Event::Cleanup,
            };
            match event {
                Event::Leadership | Event::Applied => {}
                Event::Proposal(proposal) => self.on_proposal(proposal),
                Event::Confirmed(answer, confirmed) => self.on_confirmed(*answer, confirmed),
                Event::Commands if self.needs_waking() => self.wake(),
                Event::Commands => {
                    if self.batch.commands().len() >= self.shared.settings.commands_ahead_min {
                        self.flush().await;
                    }
                }
                Event::BatchDue => self.flush().await,
                Event::Woken(woken) => self.on_woken(woken).await,
                Event::Cleanup => {
                    self.next_cleanup = None;
                    self.advance_low_water_mark();
                }
                Event::Closed => {
                    self.end_evaluation("the replica is closed");
                    return;
                }
            }
        }
    }

    /// Creates or drops the leader's evaluation state, so that `evaluation` is `Some` exactly when this replica may
    /// evaluate commands. Returns whether the batch of commands is due.
    fn reconcile(&mut self, now: Duration) -> bool {
        let leadership = *self.leadership.borrow();
        if self.evaluation.as_ref().is_some_and(|evaluation| !leadership.leads || evaluation.term() != leadership.term)
        {
            self.end_evaluation("leadership was lost");
        }
        if self.began_retired != self.shared.retirement.is_retired() {
            self.end_evaluation("the partition was split or merged");
        }
        self.is_draining &= self.evaluation.as_ref().is_some_and(|evaluation| !evaluation.is_idle());
        let has_applied_own_term =
            self.shared.progress.borrow().term == leadership.term || stator_mutants::is(Mutant::EvaluateBeforeOwnTerm);
        // The leader may have discarded its pending writes while log entries that it had proposed were still in flight.
        // Those entries could invalidate new writes, so wait until all of them are applied or rejected.
        if self.evaluation.is_none() && leadership.leads && has_applied_own_term && self.proposals.is_empty() {
            self.leads.store(true, Ordering::Release);
            self.age.get_or_insert_with(|| AgeClock::new(self.shared.environment.clock.clone()));
            self.shared.take_notices();
            let state = self.shared.state.read();
            if self.last_assigned.0 != leadership.term {
                self.last_assigned = (leadership.term, state.last_entry());
            }
            self.evaluation = Some(Evaluation::new(leadership.term, &state, self.last_assigned.1));
            // Use the highest log entry number assigned so far, because an entry that the leader gave up on may still
            // be applied.
            self.shared.watchers.start(leadership.term, self.last_assigned.1, now);
            self.began_retired = self.shared.retirement.is_retired();
            if !self.began_retired {
                self.shared.metering.lead(state.span(), now);
            }
            self.shared.metrics.leaders.inc();
        }
        if self.evaluation.is_some()
            && let Some(table) = self.shared.enforced_table()
        {
            self.shared.metering.set_rates(&table, now);
        }
        if self.batch.is_empty() {
            return false;
        }
        match &self.evaluation {
            // This replica is not the leader, so flushing the batch refuses its commands.
            None => !leadership.leads,
            Some(evaluation) if evaluation.is_idle() || self.may_pipeline(evaluation) => {
                self.batch.start_waiting(now);
                self.batch.time_left(&self.rounds, self.group.distance(), now) == Some(Duration::ZERO)
            }
            Some(_) => false,
        }
    }

    /// Returns whether the next entry need not wait for those in flight, which take a round trip between distant zones.
    fn may_pipeline(&self, evaluation: &Evaluation) -> bool {
        !self.group.distance().is_zero() && !self.is_draining && self.has_capacity(evaluation)
    }

    fn has_capacity(&self, evaluation: &Evaluation) -> bool {
        let (settings, is_near) = (&self.shared.settings, self.group.distance().is_zero());
        evaluation.has_capacity(if is_near { settings.entries_in_flight_max } else { settings.distant_entries_max })
    }

    fn end_evaluation(&mut self, reason: &'static str) {
        let Some(evaluation) = self.evaluation.take() else { return };
        self.leads.store(false, Ordering::Release);
        self.shared.watchers.end();
        // Discard the partition's saved burst capacity. The next leader may be another replica, which does not know how
        // much was saved.
        self.shared.metering.leave(self.shared.environment.clock.elapsed());
        self.last_assigned.1 = evaluation.last_number();
        self.shared.metrics.leaders.dec();
        self.shared.metrics.evaluation_restarts.inc();
        evaluation.abandon(reason);
        // These replies depend on uncommitted writes that have just been discarded.
        self.unconfirmed.clear();
    }

    fn needs_waking(&self) -> bool {
        self.evaluation.is_some() && self.group.needs_read_index()
    }

    /// Starts the ReadIndex after which the group accepts proposals again. The batched commands wait for it.
    fn wake(&mut self) {
        let commands = self.batch.take();
        let group = self.group.clone();
        let woken = Box::pin(async move { group.read_index(CONFIRM_TIMEOUT).await.is_ok() });
        self.waking = Some((commands, woken));
    }

    async fn on_woken(&mut self, woken: bool) {
        let Some((commands, _)) = self.waking.take() else { return };
        if woken {
            return self.on_commands(commands).await;
        }
        for queued in commands {
            queued.answer(Err(Refusal::Unavailable("no quorum has confirmed the leader".to_owned())));
        }
    }

    /// Returns whether to take commands from the queue. A follower takes commands only to refuse them. A newly elected
    /// leader leaves them queued until it can evaluate them.
    fn accepts_commands(&self) -> bool {
        if self.waking.is_some() {
            return false;
        }
        match &self.evaluation {
            Some(evaluation) => self.has_capacity(evaluation) && self.batch.has_capacity(),
            None => !self.leadership.borrow().leads,
        }
    }

    async fn flush(&mut self) {
        if self.is_draining {
            return;
        }
        let commands = self.batch.take();
        self.on_commands(commands).await;
    }

    fn schedule_cleanup(&mut self) {
        let Leader { next_cleanup, shared, .. } = self;
        next_cleanup.get_or_insert_with(|| shared.environment.clock.elapsed() + shared.settings.cleanup_interval);
    }

    async fn on_commands(&mut self, commands: Vec<QueuedCommand>) {
        self.schedule_cleanup();
        let leader = self.leadership.borrow().leader.map(|(_, node)| node);
        let slice_end = self.shared.environment.clock.elapsed() + self.shared.settings.batch_time_slice;
        let (mut evaluated, mut has_proposed) = (0, !self.proposals.is_empty());
        for (index, queued) in commands.into_iter().enumerate() {
            // A proposal wakes the node's Raft driver, and tokio runs a woken task on the same thread. So give way to
            // it, or all partitions would wait for this evaluation.
            if std::mem::take(&mut has_proposed) {
                tokio::task::yield_now().await;
            }
            let Some(evaluation) = &mut self.evaluation else {
                queued.answer(Err(Refusal::NotLeader { leader }));
                continue;
            };
            let is_resize = matches!(*queued.request.command, Command::Resize(_));
            let must_wait = self.is_draining || is_resize && !evaluation.is_idle();
            self.is_draining |= is_resize;
            if must_wait {
                self.batch.commands().push(queued);
                continue;
            }
            // Never defer the first command of a batch to the next batch, so that every batch makes progress.
            match evaluation.evaluate(&self.shared, queued, if index == 0 { Duration::MAX } else { slice_end }) {
                EvaluationOutcome::Handled => evaluated += 1,
                EvaluationOutcome::NeedsLease(answer) => self.confirm(answer),
                EvaluationOutcome::NeedsRows(queued) => self.read_ahead(*queued),
                EvaluationOutcome::Deferred(queued) => {
                    self.shared.metrics.commands_deferred.inc();
                    self.batch.commands().push(*queued);
                }
            }
            if self.evaluation.as_ref().is_some_and(Evaluation::is_entry_full) {
                self.propose(std::mem::take(&mut evaluated));
                has_proposed = true;
            }
        }
        self.propose(evaluated);
        // The next batch normally starts when an in-flight log entry completes. If no entry is in flight, set a timer
        // for the commands that were deferred to the next batch.
        if !self.batch.is_empty() && self.evaluation.as_ref().is_some_and(Evaluation::is_idle) {
            self.batch.start_waiting(self.shared.environment.clock.elapsed());
        }
    }

    /// Prefetches a command's rows into the cache, and then requeues the command. Evaluation reads the rows again, so
    /// it never sees a stale row.
    fn read_ahead(&mut self, mut queued: QueuedCommand) {
        self.shared.metrics.commands_prefetched.inc();
        let shared = self.shared.clone();
        self.reading_ahead.push(Box::pin(async move {
            let keys = shared.state.read().rows_needed(&queued.request.command);
            let (rows, command) = (shared.rows.clone(), queued.request.command.clone());
            let (table, now_ms) = (shared.description().table, shared.environment.clock.wall_ms());
            // Ignore read errors here. Evaluation will hit the same error and handle it.
            let read = move || {
                keys.iter().for_each(|key| drop(rows.get(Family::Items, key)));
                prefetch(table, &command, now_ms, &LiveRows { rows: &*rows, read_tier: MaxReadTier::Disk });
            };
            crate::read::on_disk(&shared, &shared.waiting_reads.for_disk.items, queued.request.deadline, read).await;
            queued.read_tier = MaxReadTier::Disk;
            queued
        }));
    }

    /// Proposes the writes of the evaluated commands as one Raft log entry. `commands` of them are from clients.
    fn propose(&mut self, commands: usize) {
        let Some(payload) = self.evaluation.as_mut().and_then(Evaluation::close_entry) else { return };
        self.shared.watchers.announce();
        let proposal = self.group.propose(payload);
        let proposed_at = self.shared.environment.clock.elapsed();
        self.proposals
            .push(Box::pin(async move { Proposal { proposed_at, commands, outcome: proposal.await.map(drop) } }));
        self.rounds.record_proposal(proposed_at);
    }

    fn on_proposal(&mut self, Proposal { proposed_at, commands, outcome }: Proposal) {
        let now = self.shared.environment.clock.elapsed();
        self.batch.record_entry_time(now.saturating_sub(proposed_at));
        self.shared.environment.budget.record_commit(now.saturating_sub(proposed_at), now);
        self.rounds.record_completion(commands, now);
        let notices = self.shared.take_notices();
        if let Some(evaluation) = &mut self.evaluation {
            let is_valid = evaluation.on_applied(&notices);
            if !is_valid {
                self.end_evaluation("a proposed log entry was applied without effect");
            }
        }
        if let Err(error) = outcome {
            tracing::debug!(partition = %self.shared.partition, %error, "a proposal was lost");
            self.end_evaluation("a proposal was lost");
        }
    }

    /// Confirms leadership before replying to a command that writes nothing: immediately if the lease is valid,
    /// otherwise with a quorum.
    fn confirm(&mut self, answer: Box<PendingReply>) {
        let lease = self.group.lease().filter(|_| self.shared.may_use_lease());
        let term = self.evaluation.as_ref().map(Evaluation::term);
        if lease.is_some_and(|lease| Some(lease.term) == term) || stator_mutants::is(Mutant::RefuseWithoutLease) {
            self.shared.metrics.reads_under_lease.inc();
            self.on_confirmed(*answer, true);
            return;
        }
        self.shared.metrics.reads_by_quorum.inc();
        let group = self.group.clone();
        self.unconfirmed.push(Box::pin(async move {
            let confirmed = group.read_index(CONFIRM_TIMEOUT).await.is_ok();
            (answer, confirmed)
        }));
    }

    fn on_confirmed(&mut self, answer: PendingReply, confirmed: bool) {
        // A reply from before the retirement may be stale, because a successor may have taken writes since.
        let is_current = confirmed && self.began_retired == self.shared.retirement.is_retired();
        match &mut self.evaluation {
            Some(evaluation) if is_current => evaluation.reply_when_applied(answer),
            _ => answer.unavailable("leadership could not be confirmed"),
        }
    }

    /// Drops old command ids and request tokens to bound their number. This advances the low-water mark: commands that
    /// started before that time are refused. So the mark must not follow a clock that jumped far forward, which would
    /// block all writes until real time caught up.
    fn advance_low_water_mark(&mut self) {
        if self.is_draining {
            return self.schedule_cleanup();
        }
        let lowest_start_ms = self.evaluation.as_mut().and_then(Evaluation::take_lowest_start_ms);
        let now_ms = self.age.as_ref().map_or(0, AgeClock::now_ms).min(lowest_start_ms.unwrap_or(u64::MAX));
        let (due_mark, requests_due) = {
            let state = self.shared.state.read();
            let clock = &self.shared.environment.clock;
            let expiry_ms = self.shared.request_tokens.expiry_time_ms(clock.wall_ms(), clock.elapsed());
            (state.low_water_mark_due(now_ms), state.requests_due(expiry_ms))
        };
        // Wake a quiescent Raft group only to expire request tokens, because a client may use one again after ten
        // minutes. Dropping old command ids can wait.
        if self.needs_waking() {
            if requests_due.is_some() && self.waking.is_none() {
                self.wake();
            }
            return;
        }
        let mark = due_mark.map(|start_ms| Command::AdvanceLowWaterMark(AdvanceLowWaterMark { start_ms }));
        let requests = requests_due.map(|before_ms| Command::ForgetRequests(ForgetRequests { before_ms }));
        for command in mark.iter().chain(&requests) {
            let Some(evaluation) = &mut self.evaluation else { return };
            let id = CommandId(self.shared.environment.random.next_u128());
            let start_ts = Timestamp { wall_ms: now_ms, counter: 0, node: 0 };
            evaluation.evaluate_own(&self.shared, id, start_ts, command);
            self.propose(0);
        }
    }
}

/// Waits until the quiescent Raft group is awake, and returns whether waking succeeded. Never completes if no wake-up
/// is in progress.
async fn wait_for(waking: &mut Option<(Vec<QueuedCommand>, BoxFuture<'static, bool>)>) -> bool {
    match waking {
        Some((_, woken)) => woken.await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
