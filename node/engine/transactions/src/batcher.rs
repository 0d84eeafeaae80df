//! Lets the transactions of one node share a command, if they need the same kind from one partition at the same time.
//!
//! That is common, because one log entry or one message answers many transactions at once. A batch waits only for the
//! tasks that are ready to run, never for an earlier batch, which would make it miss the partition's next entry.

use futures::future::join_all;
use parking_lot::Mutex;
use stator_cluster::{Deadline, PartitionClient, SubmitOptions};
use stator_commands::{Ask, Refusal};
use stator_environment::Environment;
use stator_item::{PartitionId, Timestamp};
use std::{collections::BTreeMap, mem, sync::Arc};
use tokio::sync::oneshot;

/// Maximum number of transactions that share a command.
pub(crate) const SHARES_MAX: usize = 256;

/// An idempotent command that several transactions can share.
pub(crate) trait Batched: Ask<Answer: Send> + 'static {
    /// What one transaction adds to the command, and its part of the answer.
    type Share: Send;
    type Result: Send;

    fn of(shares: Vec<Self::Share>) -> Self;

    /// Returns the command's start timestamp, or `None` for the current time.
    fn start_ts(&self) -> Option<Timestamp>;

    /// Returns the result for the share at `index`, or `None` if the answer lacks it.
    fn result(answer: &Self::Answer, index: usize) -> Option<Self::Result>;
}

struct Waiter<C: Batched> {
    share: C::Share,
    deadline: Deadline,
    reply_to: oneshot::Sender<Result<C::Result, Refusal>>,
}

pub(crate) struct Batcher<C: Batched> {
    pub client: Arc<dyn PartitionClient>,
    pub environment: Environment,
    /// Bounded by the number of transactions in progress.
    waiting: Mutex<BTreeMap<PartitionId, Vec<Waiter<C>>>>,
}

impl<C: Batched> Batcher<C> {
    pub fn new(client: Arc<dyn PartitionClient>, environment: Environment) -> Arc<Batcher<C>> {
        Arc::new(Batcher { client, environment, waiting: Mutex::default() })
    }

    /// Sends `share` with the partition's next command. A refusal of that command is returned for all its shares.
    pub async fn submit(
        self: &Arc<Self>,
        partition: PartitionId,
        share: C::Share,
        deadline: Deadline,
    ) -> Result<C::Result, Refusal> {
        let (reply_to, reply) = oneshot::channel();
        let is_first = {
            let mut waiting = self.waiting.lock();
            let is_first = waiting.is_empty();
            waiting.entry(partition).or_default().push(Waiter { share, deadline, reply_to });
            is_first
        };
        if is_first {
            self.environment.tasks.spawn("transaction batch", Box::pin(self.clone().send_all()));
        }
        let left = deadline.0.saturating_sub(self.environment.clock.elapsed());
        self.environment.timeout(left, reply).await.and_then(Result::ok).unwrap_or(Err(Refusal::DeadlinePassed))
    }

    async fn send_all(self: Arc<Self>) {
        tokio::task::yield_now().await;
        let (waiting, mut batches) = (mem::take(&mut *self.waiting.lock()), Vec::new());
        for (partition, mut waiters) in waiting {
            while waiters.len() > SHARES_MAX {
                batches.push(self.send(partition, waiters.split_off(waiters.len() - SHARES_MAX)));
            }
            batches.push(self.send(partition, waiters));
        }
        join_all(batches).await;
    }

    async fn send(&self, partition: PartitionId, waiters: Vec<Waiter<C>>) {
        let Some(deadline) = waiters.iter().map(|waiter| waiter.deadline).max() else { return };
        let (shares, replies): (_, Vec<_>) = waiters.into_iter().map(|waiter| (waiter.share, waiter.reply_to)).unzip();
        let sent = {
            let command = C::of(shares);
            let options = SubmitOptions { start_ts: command.start_ts(), ..SubmitOptions::strong(deadline) };
            self.client.submit_to(partition, command.into(), options)
        };
        let answer = C::parse_outcome(sent.await);
        for (index, reply_to) in replies.into_iter().enumerate() {
            // Sending fails if the transaction's deadline has passed.
            _ = reply_to.send(result::<C>(&answer, index));
        }
    }
}

/// Returns the result for the share at `index` of a command.
pub(crate) fn result<C: Batched>(answer: &Result<C::Answer, Refusal>, index: usize) -> Result<C::Result, Refusal> {
    let missing = || Refusal::Unavailable("the partition's reply has too few results".to_owned());
    C::result(answer.as_ref().map_err(Refusal::clone)?, index).ok_or_else(missing)
}
