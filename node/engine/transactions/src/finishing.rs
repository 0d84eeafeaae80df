//! Finishes decided transactions. Every step is idempotent, so the coordinator or transaction recovery may repeat it.

use crate::parts::parts;
use futures::future::join_all;
use stator_cluster::{Deadline, PartitionClient};
use stator_commands::{
    Ask, Command, Refusal,
    transactions::{Finish, FinishResult, Forget, ItemLocation, TransactionId},
};
use stator_environment::Environment;
use stator_item::Timestamp;
use std::time::Duration;

/// Delay between two attempts to send a command to an overloaded partition.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Sends a transaction's command, and retries until the deadline while the partition is overloaded.
pub(crate) async fn ask<A: Ask>(
    client: &dyn PartitionClient,
    environment: &Environment,
    (location, start_ts): (ItemLocation, Timestamp),
    command: A,
    deadline: Deadline,
) -> Result<A::Answer, Refusal> {
    let command: Command = command.into();
    loop {
        let outcome =
            client.submit_with_start_ts(location.table, location.token, command.clone(), start_ts, deadline).await;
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
    let parts = parts(client, participants.iter().map(|location| (*location, ())));
    // If the items' partitions are unknown, send one command per item location. Each command either reaches its
    // partition or learns that the table was deleted.
    let locations = match parts {
        Ok(parts) => parts.into_iter().map(|part| part.location).collect(),
        Err(_) => participants.to_vec(),
    };
    let finish = Finish { transaction, committed };
    let each = locations.into_iter().map(|location| finish_one(client, environment, location, finish, deadline));
    join_all(each).await.into_iter().collect()
}

/// Makes one participant apply or drop its intents.
pub(crate) async fn finish_one(
    client: &dyn PartitionClient,
    environment: &Environment,
    location: ItemLocation,
    finish: Finish,
    deadline: Deadline,
) -> Result<(), Refusal> {
    let at = (location, finish.transaction.start_ts);
    loop {
        match ask(client, environment, at, finish, deadline).await {
            Ok(FinishResult { has_more: true }) => {}
            // `NoSuchTable` counts as finished, because the intents were deleted with their table.
            Ok(FinishResult { has_more: false }) | Err(Refusal::NoSuchTable) => return Ok(()),
            Err(refusal) => return Err(refusal),
        }
    }
}

/// Drops the commit records of these transactions from the partition that decided them. All participants must have
/// finished.
pub(crate) async fn forget(
    client: &dyn PartitionClient,
    environment: &Environment,
    home: ItemLocation,
    transactions: Vec<TransactionId>,
    deadline: Deadline,
) {
    let Some(start_ts) = transactions.iter().map(|transaction| transaction.start_ts).max() else { return };
    if let Err(refusal) = ask(client, environment, (home, start_ts), Forget { transactions }, deadline).await {
        tracing::debug!(
            %refusal,
            "could not drop the commit records of finished transactions; the partition's leader will do it later"
        );
    }
}
