//! The leader's task, one for each replica. It owns the overlay and handles one event after the other.
//!
//! Commands are evaluated one after the other against applied rows under the overlay. The commands of a batch are packed into one entry,
//! and up to `entries_in_flight_max` entries are in flight at once. A reply goes out when everything it was evaluated on is applied.
//! A lost proposal is not repaired: the evaluation ends, its replies become "try again", and a new one begins on applied state.
//!
//! Each batch has a time slice. When it is over, writes to large items move to the next batch, so that small writes do
//! not wait for all of them.
//!
//! Guarantees: nothing is evaluated before an entry of the own term is applied. The reply to a command without effects is a strong read:
//! it goes out only if the lease, or a quorum asked after the command arrived, says that this replica still led.

mod batch;
mod evaluation;

use crate::{mailbox::Waiting, shared::Shared};
use batch::Batch;
use evaluation::{Answer, Evaluation, Turn};
use futures::{StreamExt, stream::FuturesUnordered};
use stator_consensus::{Activity, Group, Leadership, ProposeError};
use stator_environment::{Age, BoxFuture, Family, Reach};
use stator_item::Timestamp;
use stator_mutants::Mutant;
use stator_partition::{Command, CommandId, RaiseMark, Refusal, effects::EntryNumber, transactions::ForgetRequests};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::{mpsc, watch};

/// Commands taken from the mailbox at once.
const COMMANDS_AT_ONCE: usize = 256;
/// At most this many commands have their rows read ahead. At the limit the leader takes no new ones from the mailbox.
const READ_AHEAD_MAX: usize = 256;
/// How long a quorum may take to confirm leadership for a reply without a lease.
const CONFIRM_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Leader {
    shared: Arc<Shared>,
    group: Group,
    /// Tells the state machine that notices of applied entries are wanted.
    leads: Arc<AtomicBool>,
    mailbox: mpsc::Receiver<Waiting>,
    leadership: watch::Receiver<Leadership>,
    evaluation: Option<Evaluation>,
    /// The highest entry number given out, in the term. A number is never used twice: an entry that was given up may still be
    /// committed, and what was evaluated on its successor must not take it for the other.
    numbered: (u64, EntryNumber),
    /// Entries that are proposed and not yet applied, each with the time of its proposal.
    proposals: FuturesUnordered<BoxFuture<'static, (Duration, Result<(), ProposeError>)>>,
    /// Commands for the next entry.
    batch: Batch<Waiting>,
    /// The clock by which remembered ids grow old. It begins when the replica first leads: by then the node has compared its clock.
    age: Option<Age>,
    /// Commands whose rows are being read from disk. They join the batch afterwards, and do not hold other commands up meanwhile.
    reading_ahead: FuturesUnordered<BoxFuture<'static, Waiting>>,
    /// Commands that came while the group was quiescent, and the call that wakes it: until then the leader cannot propose.
    waking: Option<(Vec<Waiting>, BoxFuture<'static, bool>)>,
    /// Replies that wait for a quorum to confirm the leadership under which they were evaluated.
    unconfirmed: FuturesUnordered<BoxFuture<'static, (Box<Answer>, bool)>>,
    /// Set only after a command and for request tokens, so that quiet partitions, of which there may be thousands, have no timers.
    next_mark: Option<Duration>,
}

enum Event {
    Leadership,
    Applied,
    Proposal(Duration, Result<(), ProposeError>),
    Confirmed(Box<Answer>, bool),
    Commands,
    BatchDue,
    Woken(bool),
    Mark,
    Closed,
}

impl Leader {
    pub fn new(shared: Arc<Shared>, group: Group, leads: Arc<AtomicBool>, mailbox: mpsc::Receiver<Waiting>) -> Leader {
        let leadership = group.leadership();
        Leader {
            shared,
            group,
            leads,
            mailbox,
            leadership,
            evaluation: None,
            numbered: (0, EntryNumber(0)),
            proposals: FuturesUnordered::new(),
            batch: Batch::default(),
            age: None,
            reading_ahead: FuturesUnordered::new(),
            waking: None,
            unconfirmed: FuturesUnordered::new(),
            next_mark: None,
        }
    }

    /// Runs until every sender of the mailbox is gone.
    pub async fn run(mut self) {
        let mut progress = self.shared.progress.subscribe();
        loop {
            let now = self.shared.environment.clock.elapsed();
            self.settle(now);
            if self.evaluation.is_some() && !self.shared.request_tokens.is_empty() {
                self.plan_mark();
            }
            let takes = self.takes_commands();
            let takes_new = takes && self.reading_ahead.len() < READ_AHEAD_MAX;
            let until_mark = self.next_mark.map_or(Duration::MAX, |at| at.saturating_sub(now));
            let until_flush = self.batch.time_left(now);
            let event = tokio::select! {
                biased;
                changed = self.leadership.changed() => if changed.is_ok() { Event::Leadership } else { Event::Closed },
                Some((proposed, outcome)) = self.proposals.next() => Event::Proposal(proposed, outcome),
                Some((answer, confirmed)) = self.unconfirmed.next() => Event::Confirmed(answer, confirmed),
                woken = wait_for(&mut self.waking) => Event::Woken(woken),
                // Only a leader that waits for the first entry of its term has to watch what is applied.
                changed = progress.changed(), if self.evaluation.is_none() && self.leadership.borrow().leads =>
                    if changed.is_ok() { Event::Applied } else { Event::Closed },
                Some(waiting) = self.reading_ahead.next(), if takes => {
                    self.batch.commands().push(waiting);
                    Event::Commands
                }
                count = self.mailbox.recv_many(self.batch.commands(), COMMANDS_AT_ONCE), if takes_new =>
                    if count == 0 { Event::Closed } else { Event::Commands },
                () = self.shared.environment.sleep(until_flush.unwrap_or_default()), if until_flush.is_some() =>
                    Event::BatchDue,
                () = self.shared.flushes.notified(), if until_flush.is_some() => Event::BatchDue,
                () = self.shared.environment.sleep(until_mark), if self.next_mark.is_some() => Event::Mark,
            };
            match event {
                Event::Leadership | Event::Applied => {}
                Event::Proposal(proposed, outcome) => {
                    self.batch.record_entry_time(self.shared.environment.clock.elapsed().saturating_sub(proposed));
                    self.on_proposal(outcome);
                }
                Event::Confirmed(answer, confirmed) => self.on_confirmed(*answer, confirmed),
                Event::Commands if self.is_quiescent() => self.wake(),
                Event::Commands => {
                    if self.batch.is_due(now, self.shared.settings.commands_ahead_min) {
                        self.flush();
                    }
                }
                Event::BatchDue => self.flush(),
                Event::Woken(woken) => self.on_woken(woken),
                Event::Mark => {
                    self.next_mark = None;
                    self.raise_mark();
                }
                Event::Closed => {
                    self.end_evaluation("the replica is closed");
                    return;
                }
            }
        }
    }

    /// Restores what must hold before the next event: `evaluation` is there if and only if this replica may evaluate.
    fn settle(&mut self, now: Duration) {
        let leadership = *self.leadership.borrow();
        if self.evaluation.as_ref().is_some_and(|evaluation| !leadership.leads || evaluation.term() != leadership.term)
        {
            self.end_evaluation("leadership was lost");
        }
        let begun =
            self.shared.progress.borrow().term == leadership.term || stator_mutants::is(Mutant::EvaluateBeforeOwnTerm);
        // Entries in flight from the last evaluation could void those of a new one. So the new one begins when all are applied or refused.
        if self.evaluation.is_none() && leadership.leads && begun && self.proposals.is_empty() {
            self.leads.store(true, Ordering::Release);
            self.age.get_or_insert_with(|| Age::new(self.shared.environment.clock.clone()));
            self.shared.take_notices();
            let state = self.shared.state.read();
            if self.numbered.0 != leadership.term {
                self.numbered = (leadership.term, state.last_entry());
            }
            self.evaluation = Some(Evaluation::new(leadership.term, &state, self.numbered.1));
            // An entry that was given up may still be applied.
            self.shared.watchers.begin(leadership.term, self.numbered.1);
            self.shared.metering.lead(state.tokens(), now);
            self.shared.metrics.leaders.inc();
        }
        if self.evaluation.is_some()
            && let Some(table) = self.shared.limiting_table()
        {
            self.shared.metering.set_rates(&table, now);
        }
        if self.batch.is_empty() {
            return;
        }
        let is_due = match &self.evaluation {
            // Another replica leads: flushing refuses the commands.
            None => !leadership.leads,
            Some(evaluation) => evaluation.is_idle() && self.batch.set_deadline(now),
        };
        if is_due {
            self.flush();
        }
    }

    fn end_evaluation(&mut self, reason: &'static str) {
        let Some(evaluation) = self.evaluation.take() else { return };
        self.leads.store(false, Ordering::Release);
        self.shared.watchers.end();
        // The next evaluation may be another replica's, which knows nothing of the capacity that was saved up here. So it is given up.
        self.shared.metering.leave(self.shared.environment.clock.elapsed());
        self.numbered.1 = evaluation.last_number();
        self.shared.metrics.leaders.dec();
        self.shared.metrics.evaluations_begun_anew.inc();
        evaluation.abandon(reason);
        // These replies were evaluated on effects that are now dropped.
        self.unconfirmed.clear();
    }

    fn is_quiescent(&self) -> bool {
        self.evaluation.is_some() && self.group.activity() == Activity::Quiescent
    }

    /// Wakes the group; the commands wait for it.
    fn wake(&mut self) {
        let commands = self.batch.take();
        let group = self.group.clone();
        let woken = Box::pin(async move { group.read_index(CONFIRM_MAX).await.is_ok() });
        self.waking = Some((commands, woken));
    }

    fn on_woken(&mut self, woken: bool) {
        let Some((commands, _)) = self.waking.take() else { return };
        if woken {
            return self.on_commands(commands);
        }
        for waiting in commands {
            waiting.answer(Err(Refusal::Unavailable("its group could not be woken".to_owned())));
        }
    }

    /// A replica that does not lead takes commands only to refuse them; one that is about to lead lets them wait.
    fn takes_commands(&self) -> bool {
        if self.waking.is_some() {
            return false;
        }
        match &self.evaluation {
            Some(evaluation) => evaluation.has_room(&self.shared.settings) && self.batch.has_room(),
            None => !self.leadership.borrow().leads,
        }
    }

    fn flush(&mut self) {
        let commands = self.batch.take();
        self.on_commands(commands);
    }

    fn plan_mark(&mut self) {
        let Leader { next_mark, shared, .. } = self;
        next_mark.get_or_insert_with(|| shared.environment.clock.elapsed() + shared.settings.mark_every);
    }

    fn on_commands(&mut self, commands: Vec<Waiting>) {
        self.plan_mark();
        let leader = self.leadership.borrow().leader.map(|(_, node)| node);
        let slice_end = self.shared.environment.clock.elapsed() + self.shared.settings.batch_time_slice;
        for (index, waiting) in commands.into_iter().enumerate() {
            let Some(evaluation) = &mut self.evaluation else {
                waiting.answer(Err(Refusal::NotLeader { leader }));
                continue;
            };
            // Never defer the first command, so that every batch makes progress.
            match evaluation.evaluate(&self.shared, waiting, if index == 0 { Duration::MAX } else { slice_end }) {
                Turn::Taken => {}
                Turn::NeedsLease(answer) => self.confirm(answer),
                Turn::NeedsRows(waiting) => self.read_ahead(*waiting),
                Turn::Deferred(waiting) => {
                    self.shared.metrics.commands_deferred.inc();
                    self.batch.commands().push(*waiting);
                }
            }
            if self.evaluation.as_ref().is_some_and(Evaluation::is_entry_full) {
                self.propose();
            }
        }
        self.propose();
        // Without an entry in flight, only a timer can start the batch of the deferred commands.
        if !self.batch.is_empty() && self.evaluation.as_ref().is_some_and(Evaluation::is_idle) {
            self.batch.set_deadline(self.shared.environment.clock.elapsed());
        }
    }

    /// Reads a command's rows into the cache, and then evaluates it again. Evaluation itself reads the rows anew, so it never sees a
    /// stale one.
    fn read_ahead(&mut self, mut waiting: Waiting) {
        self.shared.metrics.commands_read_ahead.inc();
        let shared = self.shared.clone();
        self.reading_ahead.push(Box::pin(async move {
            let keys = waiting.request.command.rows_needed(&shared.state.read());
            let rows = shared.rows.clone();
            // Evaluation meets the same error again and handles it.
            let read = move || keys.iter().for_each(|key| drop(rows.get(Family::Items, key)));
            shared.environment.blocking(read).await;
            waiting.reach = Reach::Disk;
            waiting
        }));
    }

    /// Proposes the packed effects as one entry.
    fn propose(&mut self) {
        let Some(payload) = self.evaluation.as_mut().and_then(Evaluation::close_entry) else { return };
        self.shared.watchers.announce();
        let proposal = self.group.propose(payload);
        let proposed = self.shared.environment.clock.elapsed();
        self.proposals.push(Box::pin(async move { (proposed, proposal.await.map(|_| ())) }));
        self.shared.flushes.notify_waiters();
    }

    fn on_proposal(&mut self, outcome: Result<(), ProposeError>) {
        let notices = self.shared.take_notices();
        if let Some(evaluation) = &mut self.evaluation {
            let is_sound = evaluation.on_applied(&notices);
            if !is_sound {
                self.end_evaluation("an entry had no effect");
            }
        }
        if let Err(error) = outcome {
            tracing::debug!(partition = %self.shared.partition, %error, "a proposal was lost");
            self.end_evaluation("a proposal was lost");
        }
    }

    /// Sends the reply to a command without effects: now if the lease allows it, else when a quorum has confirmed the leadership.
    fn confirm(&mut self, answer: Box<Answer>) {
        let lease = self.group.lease().filter(|_| self.shared.settings.lease_reads);
        let term = self.evaluation.as_ref().map(Evaluation::term);
        if lease.is_some_and(|lease| Some(lease.term) == term) || stator_mutants::is(Mutant::RefuseWithoutLease) {
            self.shared.metrics.reads_under_lease.inc();
            self.on_confirmed(*answer, true);
            return;
        }
        self.shared.metrics.reads_by_quorum.inc();
        let group = self.group.clone();
        self.unconfirmed.push(Box::pin(async move {
            let confirmed = group.read_index(CONFIRM_MAX).await.is_ok();
            (answer, confirmed)
        }));
    }

    fn on_confirmed(&mut self, answer: Answer, confirmed: bool) {
        match &mut self.evaluation {
            Some(evaluation) if confirmed => evaluation.hold(answer),
            _ => answer.unavailable("leadership could not be confirmed"),
        }
    }

    /// Forgets old command ids, so that their number stays bounded. Commands born below the mark are refused. So the mark must not follow
    /// a clock that was set far forward: nothing could be written until that time has come.
    fn raise_mark(&mut self) {
        let lowest_birth_ms = self.evaluation.as_mut().and_then(Evaluation::take_lowest_birth_ms);
        let now_ms = self.age.as_ref().map_or(0, Age::now_ms).min(lowest_birth_ms.unwrap_or(u64::MAX));
        let (mark_due, requests_due) = {
            let state = self.shared.state.read();
            let clock = &self.shared.environment.clock;
            let expiry_ms = self.shared.request_tokens.expiry_time_ms(clock.wall_ms(), clock.elapsed());
            (state.mark_due(now_ms), state.requests_due(expiry_ms))
        };
        // Ids are not worth waking a quiescent group. Request tokens are, as other partitions need their room.
        if self.is_quiescent() {
            if requests_due.is_some() && self.waking.is_none() {
                self.wake();
            }
            return;
        }
        let mark = mark_due.map(|birth_ms| Command::RaiseMark(RaiseMark { birth_ms }));
        let requests = requests_due.map(|before_ms| Command::ForgetRequests(ForgetRequests { before_ms }));
        for command in mark.iter().chain(&requests) {
            let Some(evaluation) = &mut self.evaluation else { return };
            let id = CommandId(self.shared.environment.random.next_u128());
            let birth = Timestamp { wall_ms: now_ms, counter: 0, node: 0 };
            evaluation.evaluate_own(&self.shared, id, birth, command);
            self.propose();
        }
    }
}

/// Waits until the group is woken. Never ends if it is not being woken.
async fn wait_for(waking: &mut Option<(Vec<Waiting>, BoxFuture<'static, bool>)>) -> bool {
    match waking {
        Some((_, woken)) => woken.await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
