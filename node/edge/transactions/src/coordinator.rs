//! The coordinator of one transaction. Its home is the partition of the first item. The coordinator has all other partitions prepare, has
//! the home write its own part together with the decision, has the others finish, and replies.
//!
//! It runs as a task of its own, so that it finishes the transaction even if the client disconnects.

use crate::{
    claiming::retryable_if_throttled,
    finishing::{ask, finish_all, forget},
    forgetting::Forgetting,
    parts::{Part, in_order, parts},
};
use futures::future::{join, join_all};
use stator_cluster::{Consistency, Deadline, Door, Tables};
use stator_environment::Environment;
use stator_item::Timestamp;
use stator_mutants::Mutant;
use stator_partition::{
    Command, Refusal, Reply,
    items::Written,
    throttle::Throttled,
    transactions::{
        CancellationReason, Cancelled, ClaimedTables, Committed, Decide, Decision, Elsewhere, Place, PlacedWrite,
        Prepare, Prepared, Repeated, RequestToken, TransactOne, TransactionId, TransactionWrite, Verdict,
    },
};
use std::{sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// How long the coordinator tells participants about an abort before it answers the client. Participants that miss it ask later.
const ABORT_WAIT_MAX: Duration = Duration::from_millis(500);
/// How long a coordinator tries to finish a decided transaction, also after the client's deadline. Then the sweep does it.
const FINISH_MAX: Duration = Duration::from_secs(5);

/// The outcome of a transaction of writes.
#[derive(Clone, PartialEq, Debug)]
pub enum Transacted {
    /// For each write, in order.
    Written(Vec<Written>),
    /// The request was carried out before.
    Repeated,
}

/// Carries out transactions over a [`Door`].
#[derive(Clone)]
pub struct Coordinator {
    pub(crate) door: Arc<dyn Door>,
    pub(crate) tables: Arc<dyn Tables>,
    pub(crate) environment: Environment,
    pub(crate) forgetting: Forgetting,
}

/// A transaction that the coordinator works on.
struct Transaction {
    id: TransactionId,
    /// The place of the first item, where the decision is stored.
    home: Place,
    /// The writes of each `Prepare` command. The first part has the first item.
    parts: Vec<Part<TransactionWrite>>,
    request: Option<RequestToken>,
    /// The request's token is claimed, or it has none.
    is_claimed: bool,
    /// The token is claimed, and had a claim before.
    is_retry: bool,
    deadline: Deadline,
}

/// The answers of participants that have all prepared.
struct AllPrepared {
    /// The highest timestamp of all.
    timestamp: Timestamp,
    /// For each part, the positions of its items in the request, and the result of each write.
    written: Vec<(Vec<usize>, Vec<Written>)>,
}

/// Why a transaction ends without `Written`.
enum Stop {
    /// It is not committed, and never will be.
    Refused(Refusal),
    Repeated(Repeated),
    /// It may be committed or not.
    Unknown,
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Stop {
        Stop::Refused(refusal)
    }
}

impl Coordinator {
    pub fn new(door: Arc<dyn Door>, tables: Arc<dyn Tables>, environment: Environment) -> Coordinator {
        Coordinator { door, tables, environment, forgetting: Forgetting::default() }
    }

    /// Carries out all writes or none. After `DeadlinePassed` it is not known which; the transaction will soon be finished either way.
    pub async fn write(
        &self,
        writes: Vec<PlacedWrite>,
        request: Option<RequestToken>,
        deadline: Deadline,
    ) -> Result<Transacted, Refusal> {
        let home = writes.first().ok_or_else(|| Refusal::Invalid("a transaction has items".to_owned()))?.place;
        let parts = parts(&*self.door, writes.into_iter().map(|write| (write.place, write.write)))?;
        let (mut is_claimed, mut is_retry) = (request.is_none(), false);
        if let [part] = &parts[..]
            && part.fits_one_message()
        {
            // The one command also decides, so the token has to be claimed before.
            is_retry = self.claim(request.as_ref(), None, deadline).await?;
            is_claimed = true;
            match self.write_one(part, &request, deadline).await {
                Err(Refusal::TooLargeForOne) => {}
                outcome => return outcome.map_err(|refusal| retryable_if_throttled(refusal, is_retry)),
            }
        }
        let parts = parts.into_iter().flat_map(Part::pieces).collect();
        let id = TransactionId { birth: self.door.birth(), number: self.environment.random.next_u128() };
        let transaction = Transaction { id, home, parts, request, is_claimed, is_retry, deadline };
        let (reply_to, reply) = oneshot::channel();
        let coordinator = self.clone();
        let working = async move { coordinator.go(transaction, reply_to).await };
        self.environment.tasks.spawn("transaction", Box::pin(working));
        let left = deadline.0.saturating_sub(self.environment.clock.elapsed());
        match self.environment.timeout(left, reply).await {
            Some(Ok(outcome)) => outcome,
            Some(Err(_)) | None => Err(Refusal::DeadlinePassed),
        }
    }

    pub(crate) fn soon(&self, within: Duration) -> Deadline {
        Deadline(self.environment.clock.elapsed() + within)
    }

    /// A transaction in one partition.
    pub(crate) async fn write_one(
        &self,
        part: &Part<TransactionWrite>,
        request: &Option<RequestToken>,
        deadline: Deadline,
    ) -> Result<Transacted, Refusal> {
        let one = TransactOne { writes: part.items.clone(), request: request.clone(), elsewhere: None };
        let command = Command::TransactOne(Box::new(one));
        let done = self.door.submit(part.place.table, part.place.token, command, Consistency::Strong, deadline).await;
        let done = done.map_err(|refusal| match refusal {
            Refusal::Throttled(throttled) => Refusal::Cancelled(part.throttled(&throttled)),
            other => other,
        })?;
        match done {
            Reply::Transacted(done) => Ok(Transacted::Written(done.written)),
            Reply::Repeated(repeated) => self.repeated(part.place, repeated, deadline).await,
            _ => Err(unexpected()),
        }
    }

    /// The request was carried out before. Finishes its transaction, if that is not done yet.
    async fn repeated(&self, home: Place, repeated: Repeated, deadline: Deadline) -> Result<Transacted, Refusal> {
        let Some((transaction, Committed { timestamp, participants })) = repeated.unfinished else {
            return Ok(Transacted::Repeated);
        };
        let (door, environment) = (&*self.door, &self.environment);
        let end = (transaction, Some(timestamp));
        if finish_all(door, environment, end, &participants, deadline).await.is_err() {
            return Err(Refusal::TransactionInProgress);
        }
        self.forget_soon(home, transaction);
        Ok(Transacted::Repeated)
    }

    /// From prepare to the end. The reply is sent when every participant has applied its part; then the commit is forgotten.
    async fn go(self, transaction: Transaction, reply_to: oneshot::Sender<Result<Transacted, Refusal>>) {
        let outcome = self.carry_out(&transaction).await;
        let is_done = matches!(outcome, Ok(Transacted::Written(_)));
        // An error says that the caller has stopped waiting.
        let _ = reply_to.send(outcome);
        if is_done {
            self.forget_soon(transaction.home, transaction.id);
        }
    }

    async fn carry_out(&self, transaction: &Transaction) -> Result<Transacted, Refusal> {
        let elsewhere = &transaction.parts[1..];
        // The claim is made while participants prepare, so it costs a command but no time.
        let unclaimed = transaction.request.as_ref().filter(|_| !transaction.is_claimed);
        let tables = transaction.claimed_tables();
        let claim = self.claim(unclaimed, tables, transaction.deadline);
        let (claimed, prepared) = join(claim, self.prepare(transaction, elsewhere)).await;
        let is_retry = match claimed {
            Ok(was_claimed) => was_claimed || transaction.is_retry,
            Err(refusal) => return self.ended(transaction, elsewhere, Err(refusal.into())).await,
        };
        let outcome = self.decide_and_finish(transaction, prepared).await;
        if !is_retry
            && matches!(outcome, Err(Refusal::NoSuchTable))
            && let Some((request, tables)) = unclaimed.zip(tables)
        {
            // Boxed, because it is rare and would enlarge the future of every transaction.
            Box::pin(self.reset_claim(request, tables, transaction.deadline)).await;
        }
        outcome.map_err(|refusal| retryable_if_throttled(refusal, is_retry))
    }

    /// `prepared` has the answers of all participants but the home. The request's token is claimed.
    async fn decide_and_finish(
        &self,
        transaction: &Transaction,
        prepared: Vec<Result<Reply, Refusal>>,
    ) -> Result<Transacted, Refusal> {
        let (home, elsewhere) = transaction.parts.split_at(1);
        let is_prepared = |outcome: &Result<Reply, Refusal>| {
            matches!(outcome, Ok(Reply::Prepared(_))) || stator_mutants::is(Mutant::CommitUnprepared)
        };
        if !elsewhere.is_empty() && prepared.iter().all(is_prepared) {
            match self.decide_with_writes(transaction, &prepared).await {
                // The home's writes do not fit one entry. So the home prepares like the others, and finishes in several entries.
                Err(Stop::Refused(Refusal::TooLargeForOne)) => {}
                outcome => return self.ended(transaction, elsewhere, outcome).await,
            }
        }
        // Also if another partition has cancelled: the reply has the reasons for all items, those of the home as well.
        let mut outcomes = self.prepare(transaction, home).await;
        outcomes.extend(prepared);
        let outcome = match judge(transaction, outcomes) {
            Ok(prepared) => self.commit(transaction, prepared).await,
            Err(stop) => Err(stop),
        };
        self.ended(transaction, &transaction.parts, outcome).await
    }

    /// Removes the intents of a transaction that was not decided. Only its coordinator could commit it, so it has no effect.
    async fn ended(
        &self,
        transaction: &Transaction,
        prepared: &[Part<TransactionWrite>],
        outcome: Result<Transacted, Stop>,
    ) -> Result<Transacted, Refusal> {
        let stop = match outcome {
            Ok(transacted) => return Ok(transacted),
            Err(stop) => stop,
        };
        if !matches!(stop, Stop::Unknown) {
            let end = (transaction.id, None);
            let deadline = self.soon(ABORT_WAIT_MAX);
            let told = finish_all(&*self.door, &self.environment, end, &places(prepared), deadline).await;
            if let Err(refusal) = told {
                tracing::debug!(%refusal, "not all participants have heard of an abort; their leaders will find out");
            }
        }
        match stop {
            Stop::Refused(refusal) => Err(refusal),
            Stop::Repeated(repeated) => self.repeated(transaction.home, repeated, transaction.deadline).await,
            Stop::Unknown => Err(Refusal::DeadlinePassed),
        }
    }

    async fn prepare(
        &self,
        transaction: &Transaction,
        parts: &[Part<TransactionWrite>],
    ) -> Vec<Result<Reply, Refusal>> {
        let each = parts.iter().map(|part| {
            let prepare = Prepare {
                transaction: transaction.id,
                home: transaction.home,
                writes: part.items.clone(),
                request: transaction.request.clone(),
            };
            let command = Command::Prepare(Box::new(prepare));
            let Place { table, token } = part.place;
            self.door.submit_born(table, token, command, transaction.id.birth, transaction.deadline)
        });
        join_all(each).await
    }

    /// All other partitions have prepared: commits the transaction by one command, which also writes the home's items.
    async fn decide_with_writes(
        &self,
        transaction: &Transaction,
        prepared: &[Result<Reply, Refusal>],
    ) -> Result<Transacted, Stop> {
        let (home, others) = transaction.parts.split_first().ok_or_else(unexpected)?;
        let AllPrepared { timestamp, written } = all_prepared(others, prepared);
        let participants = places(others);
        if stator_mutants::is(Mutant::FinishBeforeDecision) {
            let end = (transaction.id, Some(timestamp));
            let _ = finish_all(&*self.door, &self.environment, end, &participants, transaction.deadline).await;
        }
        let elsewhere =
            Elsewhere { transaction: transaction.id, prepared: timestamp, participants: participants.clone() };
        let one = TransactOne {
            writes: home.items.clone(),
            request: transaction.request.clone(),
            elsewhere: Some(elsewhere),
        };
        let command = Command::TransactOne(Box::new(one));
        let Place { table, token } = home.place;
        let decided = self.door.submit_born(table, token, command, transaction.id.birth, transaction.deadline).await;
        let of_home = |reasons: Cancelled| {
            let none = others.iter().map(|part| (part.at.clone(), vec![None; part.items.len()]));
            Refusal::Cancelled(in_order(std::iter::once((home.at.clone(), reasons)).chain(none).collect()))
        };
        let done = match decided {
            Ok(Reply::Transacted(done)) => done,
            Ok(Reply::Repeated(repeated)) => return Err(Stop::Repeated(repeated)),
            Ok(Reply::Decided(Decision::Aborted)) => return Err(Refusal::Cancelled(transaction.conflict()).into()),
            Err(Refusal::Cancelled(reasons)) => return Err(of_home(reasons).into()),
            Err(Refusal::Throttled(throttled)) => return Err(of_home(home.throttled(&throttled)).into()),
            // Not a cancellation, because the home may not have looked the token up: see `unchecked_token`.
            Err(Refusal::Overloaded) if transaction.request.is_some() => return Err(Refusal::Overloaded.into()),
            Err(Refusal::Overloaded) => {
                return Err(of_home(vec![Some(CancellationReason::Throttled); home.items.len()]).into());
            }
            // An earlier attempt may have committed, and its id may be forgotten by now.
            Err(Refusal::TooOld) | Ok(_) => return Err(Stop::Unknown),
            Err(refusal) => return Err(undecided(refusal)),
        };
        self.finish(transaction, &participants, done.timestamp).await?;
        let written = written.into_iter().chain([(home.at.clone(), done.written)]).collect();
        Ok(Transacted::Written(in_order(written)))
    }

    /// All partitions have prepared, the home as well: commits the transaction by a decision alone.
    async fn commit(&self, transaction: &Transaction, prepared: AllPrepared) -> Result<Transacted, Stop> {
        let participants = places(&transaction.parts);
        let verdict = Verdict::Commit {
            prepared: prepared.timestamp,
            participants: participants.clone(),
            request: transaction.request.clone(),
        };
        let decide = Decide { transaction: transaction.id, verdict };
        let at = (transaction.home, transaction.id.birth);
        let decided = ask(&*self.door, &self.environment, at, decide, transaction.deadline).await;
        let timestamp = match decided {
            Ok(Decision::Committed(committed)) => committed.timestamp,
            Ok(Decision::Aborted) => return Err(Refusal::Cancelled(transaction.conflict()).into()),
            Err(refusal) => return Err(undecided(refusal)),
        };
        self.finish(transaction, &participants, timestamp).await?;
        Ok(Transacted::Written(in_order(prepared.written)))
    }

    async fn finish(
        &self,
        transaction: &Transaction,
        participants: &[Place],
        timestamp: Timestamp,
    ) -> Result<(), Stop> {
        if stator_mutants::is(Mutant::ForgetBeforeFinished) {
            let forgotten = vec![transaction.id];
            forget(&*self.door, &self.environment, transaction.home, forgotten, transaction.deadline).await;
        }
        let end = (transaction.id, Some(timestamp));
        let finished = finish_all(&*self.door, &self.environment, end, participants, self.soon(FINISH_MAX)).await;
        // The transaction is committed, and the sweep will finish it. The client gets a reply only if every participant has finished.
        finished.map_err(|_| Stop::Unknown)
    }
}

/// The places of all items, each once.
fn places(parts: &[Part<TransactionWrite>]) -> Vec<Place> {
    let of_part = |part: &Part<TransactionWrite>| {
        let table = part.place.table;
        part.items.iter().map(move |write| Place { table, token: write.key().token() }).collect::<Vec<_>>()
    };
    let mut places: Vec<Place> = parts.iter().flat_map(of_part).collect();
    places.sort_unstable();
    places.dedup();
    places
}

impl Part<TransactionWrite> {
    fn throttled(&self, throttled: &Throttled) -> Cancelled {
        vec![Some(CancellationReason::of_throttled(throttled)); self.items.len()]
    }
}

impl Transaction {
    fn claimed_tables(&self) -> Option<ClaimedTables> {
        ClaimedTables::of(self.id, self.home.table, self.parts.iter().map(|part| part.place.table))
    }

    fn writes_count(&self) -> usize {
        self.parts.iter().map(|part| part.items.len()).sum()
    }

    /// The reasons for a transaction that the sweep has aborted.
    fn conflict(&self) -> Cancelled {
        let mut reasons = vec![None; self.writes_count()];
        if let Some(first) = reasons.first_mut() {
            *first = Some(CancellationReason::Conflict);
        }
        reasons
    }
}

/// Whether all have prepared. Else the transaction is refused: nothing is decided yet, so it has no effect.
fn judge(transaction: &Transaction, outcomes: Vec<Result<Reply, Refusal>>) -> Result<AllPrepared, Stop> {
    let (mut reasons, mut refused) = (Vec::new(), None);
    for (part, outcome) in transaction.parts.iter().zip(&outcomes) {
        let none = || vec![None; part.items.len()];
        let of_part = match outcome {
            Ok(Reply::Prepared(_)) => none(),
            Ok(Reply::Repeated(repeated)) => return Err(Stop::Repeated(repeated.clone())),
            Err(Refusal::Cancelled(of_part)) => of_part.clone(),
            Err(Refusal::Overloaded) => vec![Some(CancellationReason::Throttled); part.items.len()],
            Err(Refusal::Throttled(throttled)) => part.throttled(throttled),
            Err(refusal) => {
                refused = Some(graver(refused, refusal.clone()));
                none()
            }
            Ok(_) => {
                refused = Some(graver(refused, unexpected()));
                none()
            }
        };
        reasons.push((part.at.clone(), of_part));
    }
    if transaction.request.is_some()
        && let Some(refusal) = outcomes.first().and_then(unchecked_token)
    {
        return Err(Stop::Refused(refusal));
    }
    let is_cancelled = reasons.iter().any(|(_, of_part)| of_part.iter().any(Option::is_some));
    match refused {
        // An error of the whole request comes before reasons for single items, and those before a participant that did not answer.
        Some(refusal) if rank(&refusal) > 0 || !is_cancelled => return Err(Stop::Refused(refusal)),
        _ if is_cancelled => {
            let unchecked = outcomes.iter().find_map(unchecked_token).filter(|_| transaction.request.is_some());
            return Err(Stop::Refused(unchecked.unwrap_or_else(|| Refusal::Cancelled(in_order(reasons)))));
        }
        _ => {}
    }
    Ok(all_prepared(&transaction.parts, &outcomes))
}

/// The error for a request if this participant may not have looked its token up. An earlier request with the token may
/// have committed at the home, or may have intents at any participant and still commit. After a cancellation the client
/// would start over with a new token, whereas SDKs retry these errors with the same one.
///
/// A leader looks for the token and for intents with that token before it answers `Throttled` or `Cancelled`.
fn unchecked_token(outcome: &Result<Reply, Refusal>) -> Option<Refusal> {
    match outcome {
        Ok(_) | Err(Refusal::Cancelled(_) | Refusal::Throttled(_)) => None,
        Err(Refusal::Overloaded) => Some(Refusal::Overloaded),
        Err(refusal) => Some(graver(None, refusal.clone())),
    }
}

fn all_prepared(parts: &[Part<TransactionWrite>], outcomes: &[Result<Reply, Refusal>]) -> AllPrepared {
    let mut all = AllPrepared { timestamp: Timestamp::MIN, written: Vec::with_capacity(parts.len()) };
    for (part, outcome) in parts.iter().zip(outcomes) {
        let Ok(Reply::Prepared(Prepared { timestamp, written })) = outcome else { continue };
        all.timestamp = all.timestamp.max(*timestamp);
        all.written.push((part.at.clone(), written.clone()));
    }
    all
}

/// The home refused to decide.
fn undecided(refusal: Refusal) -> Stop {
    match refusal {
        Refusal::TokenMismatch
        | Refusal::TransactionInProgress
        | Refusal::NoSuchTable
        | Refusal::TooLargeForOne
        | Refusal::DiskFull(_) => Stop::Refused(refusal),
        // The partition refuses decisions on transactions of this age, so this one can never be committed.
        Refusal::TooOld => Stop::Refused(nothing_done()),
        _ => Stop::Unknown,
    }
}

fn rank(refusal: &Refusal) -> u8 {
    match refusal {
        Refusal::TokenMismatch => 4,
        Refusal::TransactionInProgress => 3,
        Refusal::NoSuchTable => 2,
        Refusal::Invalid(_) | Refusal::DiskFull(_) => 1,
        _ => 0,
    }
}

/// The one of two refusals that the client gets.
fn graver(one: Option<Refusal>, other: Refusal) -> Refusal {
    // Without an answer of a participant the transaction still had no effect, as it was not decided.
    let other = if rank(&other) == 0 { nothing_done() } else { other };
    one.filter(|one| rank(one) >= rank(&other)).unwrap_or(other)
}

fn nothing_done() -> Refusal {
    Refusal::Unavailable("not all participants have prepared".to_owned())
}

fn unexpected() -> Refusal {
    Refusal::Unavailable("a participant answered another question".to_owned())
}
