//! A runner is the task through which one node changes one execution.
//!
//! It takes requests in rounds: read the execution if necessary, apply the requests, commit, reply, and start the new
//! tasks. While those run, it keeps the state in memory, so a task's result costs one commit and no read. It ends when
//! it has neither requests nor calls. Runners on several nodes may compete, and the loser of a commit reads again.

mod round;

use super::{
    Error, Executions,
    calls::{Calls, Returned},
    capacity::overloaded,
    records::Identity,
    revisions::Program,
    store::Execution,
    time_left,
    token::TaskToken,
};
use parking_lot::Mutex;
use stator_cluster::Deadline;
use stator_environment::Share;
use stator_item::Lineage;
use stator_messages::{EntityId, Header};
use stator_messaging::retry_delay;
use stator_step_functions_model::language::{Failure, Input, Json, Task};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{
    mpsc::{self, error::TrySendError},
    oneshot,
};

/// The most requests of callers in a runner's mailbox, and again in its queue.
const REQUESTS_MAX: usize = 128;
/// The number of successive conflicts that count as a failure.
const CONFLICTS_MAX: u32 = 50;
/// The most failures whose backoff grows. The backoff then stays at two seconds.
const BACKOFF_STEPS: u32 = 4;

pub(super) enum Command {
    /// Creates the execution. The reply is `Stale` if the entity is not as expected.
    Start(Box<NewExecution>),
    /// Applies an input for the task of a token. Without an input, it only checks that the task has not ended.
    Callback(TaskToken, Option<Input>),
    Stop(Failure),
    /// Holds the client token.
    Redrive(Option<String>),
    /// Handles everything that is due, and sets the timer again.
    Timer,
    /// Applies the result of one of the runner's own calls.
    Returned(Returned),
    /// Renews the runner's lease, and cancels the calls whose tasks another node has ended.
    Renew,
}

pub(super) struct NewExecution {
    pub identity: Arc<Identity>,
    pub program: Arc<Program>,
    pub input: Json,
    pub lineage: Lineage,
    /// The header of the deleted entity that the execution replaces.
    pub tombstone: Option<Header>,
}

pub(super) enum Reply {
    /// The command took effect at this time. `task` is a callback's task, if it has not ended.
    Applied { at_ms: u64, task: Option<Task> },
    /// The command came too late, and had no effect.
    Stale,
    /// The token's signature is wrong.
    Forged,
    /// The execution does not exist.
    Missing,
}

struct Request {
    command: Command,
    /// `None` for the runner's own commands.
    reply: Option<oneshot::Sender<Result<Reply, Error>>>,
}

impl Request {
    fn answer(self, reply: Result<Reply, Error>) {
        if let Some(sender) = self.reply {
            drop(sender.send(reply));
        }
    }
}

/// The mailboxes of a node's runners.
#[derive(Default)]
pub(super) struct Runners(Mutex<BTreeMap<EntityId, mpsc::Sender<Request>>>);

/// Passes a command to this node's runner of an execution, and waits for the reply. If the future is dropped, the
/// command takes effect only if its round has begun.
pub(super) async fn submit(
    executions: &Arc<Executions>,
    entity: EntityId,
    command: Command,
    by: Deadline,
) -> Result<Reply, Error> {
    let ((sender, reply), environment) = (oneshot::channel(), executions.environment());
    enqueue(executions, entity, Request { command, reply: Some(sender) })?;
    let reply = environment.timeout(time_left(environment, by), reply).await.and_then(Result::ok);
    reply.unwrap_or_else(|| Err(Error::Unavailable("the execution's partition did not answer in time".to_owned())))
}

fn enqueue(executions: &Arc<Executions>, entity: EntityId, request: Request) -> Result<(), Error> {
    let mut runners = executions.runners.0.lock();
    let request = match runners.get(&entity) {
        None => request,
        Some(mailbox) => match mailbox.try_send(request) {
            Ok(()) => return Ok(()),
            Err(TrySendError::Full(_)) => return Err(overloaded()),
            // The runner has panicked.
            Err(TrySendError::Closed(request)) => request,
        },
    };
    let (sender, mailbox) = mpsc::channel(REQUESTS_MAX);
    runners.insert(entity, sender);
    executions.metrics.runners.set(runners.len() as i64);
    drop(runners);
    let environment = executions.environment();
    let runner = Runner {
        executions: executions.clone(),
        entity,
        id: environment.random.next_u64(),
        mailbox,
        queue: VecDeque::from([request]),
        identity: None,
        cached: None,
        calls: Calls::new(),
        slot: None,
        renew_at: Duration::ZERO,
        fatal: None,
        failures: 0,
        conflicts: 0,
        streak: Streak::default(),
    };
    environment.tasks.spawn("workflow runner", Box::pin(runner.run()));
    Ok(())
}

/// The reason why a round did not answer its requests.
enum Interruption {
    /// The execution has changed since it was read.
    Conflict,
    Failed(Error),
    /// The commit may have taken effect.
    Uncertain(Error),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Interruption {
        Interruption::Failed(error)
    }
}

struct Runner {
    executions: Arc<Executions>,
    entity: EntityId,
    /// The owner in the runner's lease.
    id: u64,
    mailbox: mpsc::Receiver<Request>,
    queue: VecDeque<Request>,
    /// The execution to which the calls belong. A later execution with the same name has the same entity.
    identity: Option<Arc<Identity>>,
    /// The execution as of the last round, and its memory.
    cached: Option<(Execution, Share)>,
    calls: Calls,
    slot: Option<Share>,
    /// The time of the next `Renew`, on the monotonic clock.
    renew_at: Duration,
    /// The failure with which the next round must close the execution.
    fatal: Option<Failure>,
    /// The numbers of successive rounds that have failed, and that have met a conflict.
    failures: u32,
    conflicts: u32,
    streak: Streak,
}

/// The latest commits of a runner that had no pause between them.
#[derive(Default)]
struct Streak {
    count: u32,
    /// The duration of the last commit, and its end on the monotonic clock.
    commit_time: Duration,
    ended: Duration,
}

impl Runner {
    async fn run(mut self) {
        let environment = self.executions.environment().clone();
        loop {
            self.collect();
            if !self.queue.is_empty() {
                let began = environment.clock.elapsed();
                let outcome = self.round().await;
                if self.calls.is_empty() {
                    self.slot = None;
                }
                let pause = self.recover(outcome, environment.clock.elapsed() - began);
                if !pause.is_zero() {
                    environment.sleep(pause).await;
                }
            } else if !self.calls.is_empty() {
                let renewal = environment.sleep(self.renew_at.saturating_sub(environment.clock.elapsed()));
                tokio::select! {
                    biased;
                    Some(returned) = self.calls.returned.recv() => self.push_own(Command::Returned(returned)),
                    Some(request) = self.mailbox.recv() => self.push(request),
                    () = renewal => self.renew_at = Duration::ZERO,
                }
            } else if self.retire() {
                return;
            }
        }
    }

    /// Moves the waiting results and requests to the queue, and drops the requests whose callers have gone.
    fn collect(&mut self) {
        while let Ok(returned) = self.calls.returned.try_recv() {
            self.push_own(Command::Returned(returned));
        }
        // Check this before every round, because requests that need no step do not renew the lease.
        let is_due = !self.calls.is_empty() && self.executions.environment().clock.elapsed() >= self.renew_at;
        if is_due && self.queue.iter().all(|request| request.reply.is_some()) {
            self.push_own(Command::Renew);
        }
        self.queue.retain(|request| !request.reply.as_ref().is_some_and(oneshot::Sender::is_closed));
        let queued = self.queue.iter().filter(|request| request.reply.is_some()).count();
        for _ in queued..REQUESTS_MAX {
            let Ok(request) = self.mailbox.try_recv() else { break };
            self.push(request);
        }
    }

    fn push(&mut self, request: Request) {
        // Results that cannot be stored, as on a full node, must not keep a stop or a timeout from closing the
        // execution.
        if self.failures > 0 || matches!(request.command, Command::Stop(_)) {
            self.queue.push_front(request);
        } else {
            self.queue.push_back(request);
        }
    }

    fn push_own(&mut self, command: Command) {
        self.queue.push_back(Request { command, reply: None });
    }

    /// Removes the mailbox, unless a request has just arrived.
    fn retire(&self) -> bool {
        let mut runners = self.executions.runners.0.lock();
        let is_idle = self.mailbox.is_empty();
        if is_idle {
            runners.remove(&self.entity);
            self.executions.metrics.runners.set(runners.len() as i64);
        }
        is_idle
    }

    /// Forgets the calls and their results.
    fn drop_calls(&mut self) {
        self.calls = Calls::new();
        self.queue.retain(|request| !matches!(request.command, Command::Returned(_)));
    }

    /// Handles the outcome of a round that took `time`, and returns the pause before the next.
    fn recover(&mut self, outcome: Result<(), Interruption>, time: Duration) -> Duration {
        let executions = self.executions.clone();
        let (error, is_uncertain) = match outcome {
            Ok(()) => {
                (self.failures, self.conflicts) = (0, 0);
                return Duration::ZERO;
            }
            Err(Interruption::Conflict) if self.conflicts < CONFLICTS_MAX => {
                self.conflicts += 1;
                executions.metrics.conflicts.inc();
                let jitter_us_max = (time.as_micros() as u64).clamp(1_000, 100_000);
                return Duration::from_micros(executions.environment().random.next_u64() % jitter_us_max);
            }
            Err(Interruption::Conflict) => (Error::Throttled("other nodes keep changing the execution".into()), false),
            Err(Interruption::Failed(error)) => (error, false),
            Err(Interruption::Uncertain(error)) => (error, true),
        };
        (self.failures, self.conflicts) = ((self.failures + 1).min(BACKOFF_STEPS), 0);
        let now = executions.environment().clock.elapsed();
        executions.metrics.failed_steps.inc();
        executions.failures.record(self.identity.as_deref(), &error, now);
        // Results are kept until they are stored. Callers decide for themselves whether to retry.
        for request in std::mem::take(&mut self.queue) {
            match request.command {
                Command::Returned(_) => self.queue.push_back(request),
                _ => request.answer(Err(error.clone())),
            }
        }
        if executions.capacity.has_stopped() {
            self.drop_calls();
        } else if is_uncertain {
            // The commit may have given this runner tasks.
            self.push_own(Command::Renew);
        }
        retry_delay(self.failures)
    }
}
