//! Finishes decided transactions. Every step is idempotent, so the coordinator or transaction recovery may repeat it.

use crate::parts::{Part, needs_regrouping, send_to_all};
use futures::future::join_all;
use stator_cluster::{Deadline, PartitionClient};
use stator_commands::{
    Ask, Command, Refusal,
    transactions::{FORGET_AT_ONCE_MAX, Finish, FinishResult, Forget, ItemLocation, TransactionId},
};
use stator_environment::Environment;
use stator_item::Timestamp;
use stator_mutants::Mutant;
use std::time::Duration;

/// Delay between two attempts to send a command to an overloaded partition.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Sends a transaction's command, and retries until the deadline while the partition is overloaded.
pub(crate) async fn ask<A: Ask, T>(
    client: &dyn PartitionClient,
    environment: &Environment,
    (part, start_ts): (&Part<T>, Timestamp),
    command: A,
    deadline: Deadline,
) -> Result<A::Answer, Refusal> {
    let command: Command = command.into();
    loop {
        let outcome = part.submit(client, command.clone(), Some(start_ts), deadline).await;
        if outcome != Err(Refusal::Overloaded) {
            return A::parse_outcome(outcome);
        }
        if environment.clock.elapsed() + RETRY_DELAY >= deadline.0 {
            return Err(Refusal::DeadlinePassed);
        }
        environment.sleep(RETRY_DELAY).await;
    }
}

/// Makes all participants apply their intents, or drop them if there is no commit timestamp. After an error, some
/// participants may be unfinished.
pub(crate) async fn finish_all(
    client: &dyn PartitionClient,
    environment: &Environment,
    (transaction, committed): (TransactionId, Option<Timestamp>),
    participants: &[ItemLocation],
    deadline: Deadline,
) -> Result<(), Refusal> {
    let finish = Finish { transaction, committed };
    let locations = participants.iter().map(|location| (*location, ())).collect();
    let send = |part: Part<(ItemLocation, ())>| async move {
        match finish_one(client, environment, &part, finish, deadline).await {
            Err(refusal) if needs_regrouping(&refusal) && stator_mutants::is(Mutant::FinishFirstSuccessorOnly) => {
                finish_one(client, environment, &Part::single(part.location, ()), finish, deadline).await
            }
            outcome => outcome,
        }
    };
    send_to_all((client, environment), locations, deadline, send).await
}

/// Makes one participant apply or drop its intents.
pub(crate) async fn finish_one<T>(
    client: &dyn PartitionClient,
    environment: &Environment,
    part: &Part<T>,
    finish: Finish,
    deadline: Deadline,
) -> Result<(), Refusal> {
    let at = (part, finish.transaction.start_ts);
    loop {
        match ask(client, environment, at, finish, deadline).await {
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
