//! Finishes decided transactions. Every step is idempotent, so the coordinator or transaction recovery may repeat it.

use crate::{
    batcher::{Batched, Batcher},
    parts::{Part, needs_regrouping, send_to_all},
};
use futures::future::join_all;
use stator_cluster::{Deadline, PartitionClient};
use stator_commands::{
    Ask, Command, Refusal,
    transactions::{FORGET_AT_ONCE_MAX, Finish, FinishResult, Forget, ItemLocation, TransactionId},
};
use stator_environment::Environment;
use stator_item::Timestamp;
use stator_mutants::Mutant;
use std::{sync::Arc, time::Duration};

/// Delay between two attempts to send a command to an overloaded partition.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// A transaction with its commit timestamp, or with `None` if it was aborted.
type Ended = (TransactionId, Option<Timestamp>);

impl Batched for Finish {
    type Share = Ended;
    type Result = FinishResult;

    fn of(shares: Vec<Ended>) -> Finish {
        Finish { transactions: shares.into_iter().collect() }
    }

    fn start_ts(&self) -> Option<Timestamp> {
        self.transactions.last_key_value().map(|(transaction, _)| transaction.start_ts)
    }

    fn result(result: &FinishResult, _index: usize) -> Option<FinishResult> {
        Some(*result)
    }
}

/// Repeats `send` until the deadline while the partition is overloaded.
async fn unless_overloaded<T, F: Future<Output = Result<T, Refusal>>>(
    environment: &Environment,
    deadline: Deadline,
    send: impl Fn() -> F,
) -> Result<T, Refusal> {
    loop {
        match send().await {
            Err(Refusal::Overloaded) => {}
            outcome => return outcome,
        }
        if environment.clock.elapsed() + RETRY_DELAY >= deadline.0 {
            return Err(Refusal::DeadlinePassed);
        }
        environment.sleep(RETRY_DELAY).await;
    }
}

/// Sends a transaction's command, and retries until the deadline while the partition is overloaded.
pub(crate) async fn ask<A: Ask, T>(
    client: &dyn PartitionClient,
    environment: &Environment,
    (part, start_ts): (&Part<T>, Timestamp),
    command: A,
    deadline: Deadline,
) -> Result<A::Answer, Refusal> {
    let command: Command = command.into();
    let send = || part.submit(client, command.clone(), Some(start_ts), deadline);
    A::parse_outcome(unless_overloaded(environment, deadline, send).await)
}

/// Makes all participants apply their intents, or drop them if there is no commit timestamp. After an error, some
/// participants may be unfinished.
pub(crate) async fn finish_all(
    finishes: &Arc<Batcher<Finish>>,
    ended: Ended,
    participants: &[ItemLocation],
    deadline: Deadline,
) -> Result<(), Refusal> {
    let locations = participants.iter().map(|location| (*location, ())).collect();
    let send = |part: Part<(ItemLocation, ())>| async move {
        match finish_one(finishes, &part, ended, deadline).await {
            Err(refusal) if needs_regrouping(&refusal) && stator_mutants::is(Mutant::FinishFirstSuccessorOnly) => {
                finish_one(finishes, &Part::single(part.location, ()), ended, deadline).await
            }
            outcome => outcome,
        }
    };
    send_to_all((&*finishes.client, &finishes.environment), locations, deadline, send).await
}

/// Makes one participant apply or drop its intents.
pub(crate) async fn finish_one<T>(
    finishes: &Arc<Batcher<Finish>>,
    part: &Part<T>,
    (transaction, committed): Ended,
    deadline: Deadline,
) -> Result<(), Refusal> {
    let (client, environment) = (&*finishes.client, &finishes.environment);
    loop {
        let outcome = match part.partition {
            Some(partition) => {
                let send = || finishes.submit(partition, (transaction, committed), deadline);
                unless_overloaded(environment, deadline, send).await
            }
            None => {
                let (at, finish) = ((part, transaction.start_ts), Finish::of(transaction, committed));
                Box::pin(ask(client, environment, at, finish, deadline)).await
            }
        };
        match outcome {
            Ok(FinishResult { has_more: true }) => {}
            // `NoSuchTable` counts as finished, because the intents were deleted with their table.
            Ok(FinishResult { has_more: false }) | Err(Refusal::NoSuchTable) => return Ok(()),
            Err(refusal) => return Err(refusal),
        }
    }
}

/// Drops the commit records of these transactions, each from the partition that owns its location. All participants
/// must have finished.
pub(crate) async fn forget(
    client: &dyn PartitionClient,
    environment: &Environment,
    finished: Vec<(ItemLocation, TransactionId)>,
    deadline: Deadline,
) {
    let send = |part: Part<(ItemLocation, TransactionId)>| async move {
        let mut batches = Vec::new();
        for some in part.items.chunks(FORGET_AT_ONCE_MAX) {
            let transactions: Vec<TransactionId> = some.iter().map(|(_, transaction)| *transaction).collect();
            let start_ts = transactions.iter().map(|transaction| transaction.start_ts).fold(Timestamp::MIN, Ord::max);
            batches.push(ask(client, environment, (&part, start_ts), Forget { transactions }, deadline));
        }
        join_all(batches).await.into_iter().collect::<Result<(), Refusal>>()
    };
    if let Err(refusal) = send_to_all((client, environment), finished, deadline, send).await {
        tracing::debug!(
            %refusal,
            "could not drop the commit records of finished transactions; the partitions' leaders will do it later"
        );
    }
}
