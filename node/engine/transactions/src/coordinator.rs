//! The transaction coordinator. A transaction's home is the partition of its first item. The coordinator prepares all
//! other partitions, writes the home's items together with the decision, finishes the others, and replies.
//!
//! It runs as a separate task, so that it finishes the transaction even if the client disconnects.

mod preparing;
mod replies;

use crate::{
    batcher::Batcher,
    finishing::{ask, finish_all, forget},
    forget_queue::ForgetQueue,
    parts::{Part, in_order, routed_parts},
};
use futures::future::join;
use replies::{all_prepared, check_prepared, classify_refusal, unexpected};
use stator_cluster::{Deadline, PartitionClient, Tables};
use stator_commands::{
    Command, Refusal, Reply,
    capacity::Throttled,
    items::WriteReply,
    transactions::{
        CancellationReason, CancellationReasons, Claim, ClaimTokens, ClaimedTables, CommitRecord, Decide, Decision,
        DuplicateRequest, Finish, ItemLocation, LocatedWrite, PreparedParticipants, RequestToken, TransactOne,
        TransactionId, TransactionWrite, Verdict,
    },
};
use stator_environment::Environment;
use stator_item::Timestamp;
use stator_mutants::Mutant;
use std::{sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// Timeout for sending an abort to the participants before replying to the client. A participant that misses the abort
/// queries the decision later.
const ABORT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for finishing a commit, even past the client's deadline. After that, transaction recovery takes over.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// The outcome of a successful write transaction.
#[derive(Clone, PartialEq, Debug)]
pub enum WriteOutcome {
    /// The result of each write, in request order.
    Written(Vec<WriteReply>),
    /// An earlier request with the same request token has already committed.
    Repeated,
}

/// Executes transactions through a partition client.
#[derive(Clone)]
pub struct Coordinator {
    pub(crate) partition_client: Arc<dyn PartitionClient>,
    pub(crate) tables: Arc<dyn Tables>,
    pub(crate) environment: Environment,
    pub(crate) claims: Arc<Batcher<ClaimTokens>>,
    finishes: Arc<Batcher<Finish>>,
    pub(crate) forget_queue: ForgetQueue,
}

/// The coordinator's state for a transaction in progress.
struct Transaction {
    id: TransactionId,
    /// The location of the transaction's first item. That item's partition stores the decision to commit or abort.
    home: ItemLocation,
    /// The transaction's writes, grouped by the `Prepare` command that carries them. The first group has the first
    /// item.
    parts: Vec<Part<TransactionWrite>>,
    request: Option<RequestToken>,
    /// Whether the request token has been recorded as used by this request (claimed). Also `true` if the request has no
    /// token.
    is_claimed: bool,
    /// Whether an earlier attempt had already recorded the request token as used.
    is_retry: bool,
    deadline: Deadline,
}

/// The combined replies of the participants, after all have prepared.
struct AllPrepared {
    /// The highest prepare timestamp among the participants.
    timestamp: Timestamp,
    /// For each `Prepare` command, the indexes of its items in the request, and the result of each write.
    written: Vec<(Vec<usize>, Vec<WriteReply>)>,
}

/// The reason why a transaction ends without write results.
enum Stop {
    /// The transaction has not committed and never will.
    Refused(Refusal),
    Repeated(DuplicateRequest),
    /// The transaction may or may not have committed.
    Unknown,
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Stop {
        Stop::Refused(refusal)
    }
}

impl Coordinator {
    pub fn new(client: Arc<dyn PartitionClient>, tables: Arc<dyn Tables>, environment: Environment) -> Coordinator {
        let claims = Batcher::new(client.clone(), environment.clone());
        let finishes = Batcher::new(client.clone(), environment.clone());
        Coordinator {
            partition_client: client,
            tables,
            environment,
            claims,
            finishes,
            forget_queue: ForgetQueue::default(),
        }
    }

    /// Applies all writes or none. After `DeadlinePassed` the outcome is unknown, but is resolved soon either way.
    pub async fn write(
        &self,
        writes: Vec<LocatedWrite>,
        request: Option<RequestToken>,
        deadline: Deadline,
    ) -> Result<WriteOutcome, Refusal> {
        let home = writes
            .first()
            .ok_or_else(|| Refusal::Invalid("a transaction must have at least one item".to_owned()))?
            .location;
        let mut parts =
            routed_parts(&*self.partition_client, writes.into_iter().map(|write| (write.location, write.write)))?;
        let (mut is_claimed, mut is_retry) = (request.is_none(), false);
        if let [part] = &parts[..]
            && part.fits_one_message()
        {
            // This single command also commits the transaction, so first record the request token as used.
            let attempt = || self.environment.random.next_u128();
            let claim = |request| Claim { request, attempt: attempt(), tables: None, is_reset: false };
            is_retry = self.claim(request.clone().map(claim), deadline).await?;
            is_claimed = true;
            match self.write_one(part, &request, deadline).await {
                Err(Refusal::TooLargeForOne) => {}
                // A split has separated the items, and the command had no effect.
                Err(Refusal::StaleEpoch { .. }) => {
                    parts =
                        Box::pin(part.regroup_writes((&*self.partition_client, &self.environment), deadline)).await?;
                }
                outcome => return outcome.map_err(|refusal| retryable_if_throttled(refusal, is_retry)),
            }
        }
        let parts = parts.into_iter().flat_map(Part::into_chunks).collect();
        let id = TransactionId {
            start_ts: self.partition_client.new_start_ts(),
            number: self.environment.random.next_u128(),
        };
        let transaction = Transaction { id, home, parts, request, is_claimed, is_retry, deadline };
        let (reply_to, reply) = oneshot::channel();
        let coordinator = self.clone();
        let working = async move { coordinator.run(transaction, reply_to).await };
        self.environment.tasks.spawn("transaction", Box::pin(working));
        let left = deadline.0.saturating_sub(self.environment.clock.elapsed());
        match self.environment.timeout(left, reply).await {
            Some(Ok(outcome)) => outcome,
            Some(Err(_)) | None => Err(Refusal::DeadlinePassed),
        }
    }

    pub(crate) fn deadline_in(&self, within: Duration) -> Deadline {
        Deadline(self.environment.clock.elapsed() + within)
    }

    /// Executes a single-partition transaction with one command.
    pub(crate) async fn write_one(
        &self,
        part: &Part<TransactionWrite>,
        request: &Option<RequestToken>,
        deadline: Deadline,
    ) -> Result<WriteOutcome, Refusal> {
        let one = TransactOne { writes: part.items.clone(), request: request.clone(), others: None };
        let command = Command::TransactOne(Box::new(one));
        let done = part.submit_once(&*self.partition_client, command, None, deadline).await;
        let done = done.map_err(|refusal| match refusal {
            Refusal::Throttled(throttled) => Refusal::Cancelled(part.throttled(&throttled)),
            other => other,
        })?;
        match done {
            Reply::Transacted(done) => Ok(WriteOutcome::Written(done.written)),
            Reply::Repeated(repeated) => self.finish_repeated(part.location, repeated, deadline).await,
            _ => Err(unexpected()),
        }
    }

    /// Handles a request that has already committed, finishing its original transaction if necessary.
    async fn finish_repeated(
        &self,
        home: ItemLocation,
        finish_repeated: DuplicateRequest,
        deadline: Deadline,
    ) -> Result<WriteOutcome, Refusal> {
        let Some((transaction, CommitRecord { timestamp, participants })) = finish_repeated.unfinished else {
            return Ok(WriteOutcome::Repeated);
        };
        if finish_all(&self.finishes, (transaction, Some(timestamp)), &participants, deadline).await.is_err() {
            return Err(Refusal::TransactionInProgress);
        }
        self.forget_soon(home, transaction);
        Ok(WriteOutcome::Repeated)
    }

    /// Runs the transaction, replies once all participants have applied it, and then drops the commit record.
    async fn run(self, mut transaction: Transaction, reply_to: oneshot::Sender<Result<WriteOutcome, Refusal>>) {
        let outcome = self.execute(&mut transaction).await;
        let is_done = matches!(outcome, Ok(WriteOutcome::Written(_)));
        // Sending fails if the caller has stopped waiting.
        let _ = reply_to.send(outcome);
        if is_done {
            self.forget_soon(transaction.home, transaction.id);
        }
    }

    async fn execute(&self, transaction: &mut Transaction) -> Result<WriteOutcome, Refusal> {
        let own_claim = transaction.claim();
        let others = transaction.parts.split_off(1);
        // Record the request token as used while the participants prepare, so that this write adds no latency.
        let claim = self.claim(own_claim.clone(), transaction.deadline);
        let (claimed, (others, prepared)) = join(claim, self.prepare(transaction, others)).await;
        transaction.parts.extend(others);
        let is_retry = match claimed {
            Ok(was_claimed) => was_claimed || transaction.is_retry,
            Err(refusal) => return self.conclude(transaction, &transaction.parts[1..], Err(refusal.into())).await,
        };
        let outcome = self.decide_and_finish(transaction, prepared).await;
        if !is_retry
            && matches!(outcome, Err(Refusal::NoSuchTable))
            && let Some(claim) = own_claim.filter(|claim| claim.tables.is_some())
        {
            // Box this future, because it is rarely needed and would enlarge the future of every transaction.
            Box::pin(self.reset_claim(claim, transaction.deadline)).await;
        }
        outcome.map_err(|refusal| retryable_if_throttled(refusal, is_retry))
    }

    /// Commits or aborts a transaction, and then finishes it. Its request token must already be recorded as used.
    /// `prepared` has the replies of all participants except the home partition, which stores the decision.
    async fn decide_and_finish(
        &self,
        transaction: &mut Transaction,
        prepared: Vec<Result<Reply, Refusal>>,
    ) -> Result<WriteOutcome, Refusal> {
        let others = &transaction.parts[1..];
        let is_prepared = |outcome: &Result<Reply, Refusal>| {
            matches!(outcome, Ok(Reply::Prepared(_))) || stator_mutants::is(Mutant::CommitUnprepared)
        };
        if !others.is_empty() && prepared.iter().all(is_prepared) {
            match self.decide_with_writes(transaction, &prepared).await {
                // The writes of the deciding (home) partition do not fit one log entry, or a split has separated them.
                // So prepare them like the others, and decide with a separate command.
                Err(Stop::Refused(Refusal::TooLargeForOne | Refusal::StaleEpoch { .. })) => {}
                outcome => return self.conclude(transaction, others, outcome).await,
            }
        }
        // Prepare the deciding (home) partition even if another partition cancelled, because the reply needs a
        // cancellation reason for every item.
        let home = transaction.parts.remove(0);
        let (home, mut outcomes) = self.prepare(transaction, vec![home]).await;
        transaction.parts.splice(..0, home);
        outcomes.extend(prepared);
        let outcome = match check_prepared(transaction, outcomes) {
            Ok(prepared) => self.commit(transaction, prepared).await,
            Err(stop) => Err(stop),
        };
        self.conclude(transaction, &transaction.parts, outcome).await
    }

    /// Converts the outcome to a reply. If the transaction cannot have committed, first removes its intents.
    async fn conclude(
        &self,
        transaction: &Transaction,
        prepared: &[Part<TransactionWrite>],
        outcome: Result<WriteOutcome, Stop>,
    ) -> Result<WriteOutcome, Refusal> {
        let stop = match outcome {
            Ok(transacted) => return Ok(transacted),
            Err(stop) => stop,
        };
        if !matches!(stop, Stop::Unknown) {
            let end = (transaction.id, None);
            let deadline = self.deadline_in(ABORT_TIMEOUT);
            let result = finish_all(&self.finishes, end, &locations(prepared), deadline).await;
            if let Err(refusal) = result {
                tracing::debug!(%refusal, "some participants missed an abort; recovery will clean up");
            }
        }
        match stop {
            Stop::Refused(refusal) => Err(refusal),
            Stop::Repeated(repeated) => self.finish_repeated(transaction.home, repeated, transaction.deadline).await,
            Stop::Unknown => Err(Refusal::DeadlinePassed),
        }
    }

    /// Commits with one command that stores the decision and also writes the items of the deciding (home) partition.
    /// All other partitions must have prepared.
    async fn decide_with_writes(
        &self,
        transaction: &Transaction,
        prepared: &[Result<Reply, Refusal>],
    ) -> Result<WriteOutcome, Stop> {
        let (home, others) = transaction.parts.split_first().ok_or_else(unexpected)?;
        let AllPrepared { timestamp, written } = all_prepared(others, prepared);
        let participants = locations(others);
        if stator_mutants::is(Mutant::FinishBeforeDecision) {
            let end = (transaction.id, Some(timestamp));
            let _ = finish_all(&self.finishes, end, &participants, transaction.deadline).await;
        }
        let remote = PreparedParticipants {
            transaction: transaction.id,
            prepared: timestamp,
            participants: participants.clone(),
        };
        let one =
            TransactOne { writes: home.items.clone(), request: transaction.request.clone(), others: Some(remote) };
        let command = Command::TransactOne(Box::new(one));
        let decided = home
            .submit_once(&*self.partition_client, command, Some(transaction.id.start_ts), transaction.deadline)
            .await;
        let of_home = |reasons: CancellationReasons| {
            let none = others.iter().map(|part| (part.positions.clone(), vec![None; part.items.len()]));
            Refusal::Cancelled(in_order(std::iter::once((home.positions.clone(), reasons)).chain(none).collect()))
        };
        let done = match decided {
            Ok(Reply::Transacted(done)) => done,
            Ok(Reply::Repeated(repeated)) => return Err(Stop::Repeated(repeated)),
            Ok(Reply::Decided(Decision::Aborted)) => return Err(Refusal::Cancelled(transaction.conflict()).into()),
            Err(Refusal::Cancelled(reasons)) => return Err(of_home(reasons).into()),
            Err(Refusal::Throttled(throttled)) => return Err(of_home(home.throttled(&throttled)).into()),
            // Do not report the transaction as cancelled, because an earlier attempt with the same request token may
            // have committed. The deciding partition may have refused the command before it checked the token. See
            // `replies::unchecked_token`.
            Err(Refusal::Overloaded) if transaction.request.is_some() => return Err(Refusal::Overloaded.into()),
            Err(Refusal::Overloaded) => {
                return Err(of_home(vec![Some(CancellationReason::Throttled); home.items.len()]).into());
            }
            // The outcome is unknown. An earlier attempt may have committed, but the partition may no longer have the
            // command id that it needs to recognize this attempt as a retry.
            Err(Refusal::TooOld) | Ok(_) => return Err(Stop::Unknown),
            Err(refusal @ Refusal::StaleEpoch { .. }) => return Err(refusal.into()),
            Err(refusal) => return Err(classify_refusal(refusal)),
        };
        self.finish(transaction, &participants, done.timestamp).await?;
        let written = written.into_iter().chain([(home.positions.clone(), done.written)]).collect();
        Ok(WriteOutcome::Written(in_order(written)))
    }

    /// Commits with a separate decision command. All partitions, including the one that stores the decision, must have
    /// prepared.
    async fn commit(&self, transaction: &Transaction, prepared: AllPrepared) -> Result<WriteOutcome, Stop> {
        let participants = locations(&transaction.parts);
        let verdict = Verdict::Commit {
            prepared: prepared.timestamp,
            participants: participants.clone(),
            request: transaction.request.clone(),
            home: transaction.home.position,
        };
        let decide = Decide { transaction: transaction.id, verdict };
        let home = Part::single(transaction.home, ());
        let at = (&home, transaction.id.start_ts);
        let decided = ask(&*self.partition_client, &self.environment, at, decide, transaction.deadline).await;
        let timestamp = match decided {
            Ok(Decision::Committed(committed)) => committed.timestamp,
            Ok(Decision::Aborted) => return Err(Refusal::Cancelled(transaction.conflict()).into()),
            Err(refusal) => return Err(classify_refusal(refusal)),
        };
        self.finish(transaction, &participants, timestamp).await?;
        Ok(WriteOutcome::Written(in_order(prepared.written)))
    }

    async fn finish(
        &self,
        transaction: &Transaction,
        participants: &[ItemLocation],
        timestamp: Timestamp,
    ) -> Result<(), Stop> {
        if stator_mutants::is(Mutant::ForgetBeforeFinished) {
            let forgotten = vec![(transaction.home, transaction.id)];
            forget(&*self.partition_client, &self.environment, forgotten, transaction.deadline).await;
        }
        let end = (transaction.id, Some(timestamp));
        let finished = finish_all(&self.finishes, end, participants, self.deadline_in(FINISH_TIMEOUT)).await;
        // The transaction is committed and recovery will finish it if necessary, but report success only if all
        // participants have applied it.
        finished.map_err(|_| Stop::Unknown)
    }
}

/// Returns the distinct locations of all items.
fn locations(parts: &[Part<TransactionWrite>]) -> Vec<ItemLocation> {
    let of_part = |part: &Part<TransactionWrite>| {
        let table = part.location.table;
        part.items.iter().map(move |write| ItemLocation { table, position: write.key().position() }).collect::<Vec<_>>()
    };
    let mut locations: Vec<ItemLocation> = parts.iter().flat_map(of_part).collect();
    locations.sort_unstable();
    locations.dedup();
    locations
}

impl Part<TransactionWrite> {
    fn throttled(&self, throttled: &Throttled) -> CancellationReasons {
        vec![Some(CancellationReason::of_throttled(throttled)); self.items.len()]
    }
}

impl Transaction {
    /// Returns the claim of the request's token, unless it has none or has claimed it.
    fn claim(&self) -> Option<Claim> {
        let request = self.request.clone().filter(|_| !self.is_claimed)?;
        let tables = ClaimedTables::of(self.home.table, self.parts.iter().map(|part| part.location.table));
        Some(Claim { request, attempt: self.id.number, tables, is_reset: false })
    }

    fn writes_count(&self) -> usize {
        self.parts.iter().map(|part| part.items.len()).sum()
    }

    /// Returns the cancellation reasons for a transaction that recovery has aborted.
    fn conflict(&self) -> CancellationReasons {
        let mut reasons = vec![None; self.writes_count()];
        if let Some(first) = reasons.first_mut() {
            *first = Some(CancellationReason::Conflict);
        }
        reasons
    }
}

/// Converts the cancellation of a throttled retry into an error that SDKs retry with the same token. This is necessary
/// because the first attempt may still be in flight, and may commit.
pub(crate) fn retryable_if_throttled(refusal: Refusal, is_retry: bool) -> Refusal {
    let is_throttling = |reason: &Option<CancellationReason>| {
        matches!(reason, Some(CancellationReason::Throttled | CancellationReason::ProvisionedThroughputExceeded))
    };
    match refusal {
        Refusal::Cancelled(reasons) if is_retry && reasons.iter().any(is_throttling) => Refusal::Overloaded,
        other => other,
    }
}
