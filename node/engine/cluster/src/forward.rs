//! Forwards commands between nodes (`Service::Forward`). A message carries the remaining time instead of a deadline,
//! because the nodes' clocks differ.

use crate::{balance::count_origin, host::Host};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use stator_commands::{Command, CommandId, Refusal, Reply, codec, transactions::TransactionId};
use stator_environment::{BoxFuture, Environment, Handler, Network, NetworkError, Service};
use stator_format::{FormatError, first_version};
use stator_item::{NodeId, PartitionId, Timestamp};
use stator_partition::Attempt;
use stator_replica::{Consistency, Replica, Request};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// Replies up to this size do not count against the memory budget. Their total is bounded by the limit on concurrent
/// calls per link.
const SMALL_REPLY_BYTES_MAX: usize = 4 << 10;
/// Receiving a reply of at least this size shows that a link is busy rather than stalled.
const LARGE_REPLY_BYTES_MIN: usize = 64 << 10;
/// On a busy link, the timeout of a read is extended to at most this multiple of the normal attempt timeout.
const READ_TIMEOUT_FACTOR_MAX: u32 = 5;

#[derive(Serialize, Deserialize)]
struct Header {
    partition: PartitionId,
    id: CommandId,
    start_ts: Timestamp,
    is_repeated: bool,
    epoch: u64,
    left_us: u64,
    consistency: Consistency,
}

first_version!(2, Header => "forwarded command");

/// A forwarded command and the partition that it is addressed to.
pub(crate) struct Forwarded {
    pub partition: PartitionId,
    pub request: Request,
}

fn encode(forwarded: &Forwarded, left: Duration) -> Bytes {
    let request = &forwarded.request;
    let header = Header {
        partition: forwarded.partition,
        id: request.id,
        start_ts: request.start_ts,
        is_repeated: request.attempt == Attempt::Repeated,
        epoch: request.epoch,
        left_us: left.as_micros() as u64,
        consistency: request.consistency,
    };
    let mut bytes = stator_format::encode(&header, 128);
    bytes.extend_from_slice(&codec::encode_command(&request.command));
    bytes.into()
}

pub(crate) fn decode(bytes: &[u8], environment: &Environment) -> Result<Forwarded, FormatError> {
    let (header, rest) = stator_format::take::<Header>(bytes)?;
    let request = Request {
        id: header.id,
        start_ts: header.start_ts,
        attempt: if header.is_repeated { Attempt::Repeated } else { Attempt::First },
        epoch: header.epoch,
        deadline: environment.clock.elapsed() + Duration::from_micros(header.left_us),
        consistency: header.consistency,
        command: Arc::new(codec::decode_command(rest)?),
    };
    Ok(Forwarded { partition: header.partition, request })
}

/// Returns whether the command is a write whose reply needs no limits. The reply to a `Receive` has the messages.
fn has_small_reply(command: &Command) -> bool {
    command.is_write() && !matches!(command, Command::Receive(_))
}

/// Sends commands to other nodes.
pub(crate) struct Forwarder {
    network: Arc<dyn Network>,
    environment: Environment,
    /// The monotonic time at which the last large reply from each node arrived.
    large_reply_at: Mutex<BTreeMap<NodeId, Duration>>,
}

impl Forwarder {
    pub fn new(network: Arc<dyn Network>, environment: Environment) -> Forwarder {
        Forwarder { network, environment, large_reply_at: Mutex::default() }
    }

    /// Sends a command to the node `to`, which has the duration `left` to execute it. After a network error, the
    /// command may or may not have been applied. If it was never sent, the error is `NotLeader`, so that the caller
    /// tries another node.
    ///
    /// A read waits longer, up to `total_left`, while large replies from that node keep arriving. Its own reply is
    /// queued behind them, and a retry would only add a second copy to a link that is already full.
    pub async fn forward(
        &self,
        to: NodeId,
        forwarded: &Forwarded,
        left: Duration,
        total_left: Duration,
    ) -> Result<Reply, Refusal> {
        let body = encode(forwarded, left);
        let reply = if has_small_reply(&forwarded.request.command) {
            self.network.call(to, Service::Forward, body, left).await
        } else {
            let timeout = total_left.min(left.saturating_mul(READ_TIMEOUT_FACTOR_MAX));
            tokio::select! {
                biased;
                reply = self.network.call(to, Service::Forward, body, timeout) => reply,
                () = self.no_large_reply_for(to, left) => Err(NetworkError::TimedOut(to)),
            }
        };
        let bytes = reply.map_err(|error| match error {
            NetworkError::NotSent(..) | NetworkError::Overloaded(_) => Refusal::NotLeader { leader: None },
            error => Refusal::Unavailable(error.to_string()),
        })?;
        if bytes.len() >= LARGE_REPLY_BYTES_MIN {
            self.large_reply_at.lock().insert(to, self.environment.clock.elapsed());
        }
        codec::decode_outcome(&bytes).unwrap_or_else(|error| {
            Err(Refusal::Unavailable(format!("cannot decode the reply from node {to}: {error}")))
        })
    }

    /// Waits until `period` has passed without a large reply from `node`. The period starts no earlier than this call.
    async fn no_large_reply_for(&self, node: NodeId, period: Duration) {
        let mut wait = period;
        while !wait.is_zero() {
            // Sleep at least 1 ms, because a shorter sleep may end before the clock has advanced.
            self.environment.sleep(wait.max(Duration::from_millis(1))).await;
            let last = self.large_reply_at.lock().get(&node).copied();
            wait = last.map_or(Duration::ZERO, |at| (at + period).saturating_sub(self.environment.clock.elapsed()));
        }
    }
}

/// Receives forwarded commands and submits them to the local replica.
pub(crate) struct ForwardHandler {
    host: Arc<Host>,
    /// The memory budget for forwarded commands, with one permit per byte.
    budget: Arc<Semaphore>,
    /// The size of the memory budget, in bytes.
    bytes_max: usize,
    overdraft: Arc<Overdraft>,
    replies: ReplyMemory,
}

impl ForwardHandler {
    pub fn new(host: Arc<Host>) -> ForwardHandler {
        let bytes_max = host.settings.forwarded_bytes_max;
        let budget = Arc::new(Semaphore::new(bytes_max));
        ForwardHandler { host, budget, bytes_max, overdraft: Arc::default(), replies: ReplyMemory::new(bytes_max) }
    }
}

impl Handler for ForwardHandler {
    fn handle(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let (host, replies) = (self.host.clone(), self.replies.clone());
        let (free, bytes_max, overdraft) = (self.budget.clone(), self.bytes_max, self.overdraft.clone());
        let reserve = move |bytes: usize| free.clone().try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX));
        // Cap the memory reserved for the message body and for its expressions, so that every valid command fits the
        // budget even while other commands use part of it.
        let body_permit = reserve(body.len().min(bytes_max - bytes_max / 4));
        Box::pin(async move {
            let forwarded = decode(&body, &host.deps.environment).map_err(|error| error.to_string())?;
            let request = forwarded.request;
            let plan_bytes_max = (bytes_max / 2).saturating_sub(body.len());
            let plan_permit = reserve(request.command.expression_bytes().min(plan_bytes_max));
            let is_over_budget = (body_permit.is_err() || plan_permit.is_err()) && !request.command.ends_transaction();
            let permit = if is_over_budget { overdraft.admit(&request.command) } else { None };
            let replica = host.replica(forwarded.partition);
            let outcome = match replica.inspect(|replica| count_origin(&host, replica, from, &request)) {
                Some(_) if is_over_budget && permit.is_none() => Err(Refusal::Overloaded),
                Some(replica) if has_small_reply(&request.command) => host.submit(&replica, request).await,
                Some(replica) if matches!(*request.command, Command::Get(_) | Command::GetDecision(_)) => {
                    return Ok(replies.read(&host, &replica, request).await);
                }
                Some(replica) => return replies.read_in_own_task(host.clone(), replica, request).await,
                None => Err(Refusal::NotLeader { leader: None }),
            };
            Ok(codec::encode_outcome(&outcome).into())
        })
    }
}

/// Lets one transaction at a time exceed the memory budget for forwarded commands. A transaction's `Prepare` commands
/// arrive together, so a transaction larger than the budget would otherwise be rejected on every retry.
#[derive(Default)]
struct Overdraft(Mutex<Weak<TransactionId>>);

impl Overdraft {
    /// Admits a transaction's `Prepare` command although the memory budget is exceeded. Returns `None` for other
    /// commands, or if another transaction already has this exemption. A transaction keeps the exemption until all
    /// guards returned for it are dropped.
    fn admit(&self, command: &Command) -> Option<Arc<TransactionId>> {
        let Command::Prepare(prepare) = command else { return None };
        let mut current = self.0.lock();
        let permit = current.upgrade().unwrap_or_else(|| Arc::new(prepare.transaction));
        *current = Arc::downgrade(&permit);
        (*permit == prepare.transaction).then_some(permit)
    }
}

/// Limits the memory used by replies to forwarded reads while they wait to be sent.
#[derive(Clone)]
struct ReplyMemory {
    /// The unused part of the memory budget, with one permit per byte.
    free: Arc<Semaphore>,
    bytes_max: usize,
}

impl ReplyMemory {
    fn new(bytes_max: usize) -> ReplyMemory {
        ReplyMemory { free: Arc::new(Semaphore::new(bytes_max)), bytes_max }
    }

    /// Executes a read and returns its encoded outcome, which keeps its memory reservation until the transport drops
    /// it.
    async fn read(&self, host: &Host, replica: &Replica, request: Request) -> Bytes {
        let mut reply = codec::encode_outcome(&host.submit(replica, request.clone()).await);
        if reply.len() <= SMALL_REPLY_BYTES_MAX {
            return reply.into();
        }
        let bytes = u32::try_from(reply.len().min(self.bytes_max)).unwrap_or(u32::MAX);
        let permit = match self.free.clone().try_acquire_many_owned(bytes) {
            Ok(permit) => permit,
            Err(_) => {
                // Drop the reply while waiting for the memory budget and repeat the read afterwards, because keeping
                // the reply would itself use memory.
                drop(reply);
                let environment = &host.deps.environment;
                let left = request.deadline.saturating_sub(environment.clock.elapsed());
                let Some(Ok(permit)) = environment.timeout(left, self.free.clone().acquire_many_owned(bytes)).await
                else {
                    return codec::encode_outcome(&Err(Refusal::Overloaded)).into();
                };
                // A `Receive` must return the deliveries that it has just claimed.
                let attempt = if request.command.is_write() { Attempt::Repeated } else { request.attempt };
                let request = Request { attempt, ..request };
                reply = codec::encode_outcome(&Box::pin(host.submit(replica, request)).await);
                permit
            }
        };
        Bytes::from_owner(ReservedReply { reply, _permit: permit })
    }

    /// Executes a read that may take long, such as a page of a Scan. It needs its own task, because the transport runs
    /// several forwarded commands on the calling one.
    async fn read_in_own_task(self, host: Arc<Host>, replica: Arc<Replica>, request: Request) -> Result<Bytes, String> {
        let (sender, reply) = oneshot::channel();
        let tasks = host.deps.environment.tasks.clone();
        let read = async move {
            // Sending fails only if the caller has stopped waiting.
            let _ = sender.send(self.read(&host, &replica, request).await);
        };
        tasks.spawn("forwarded read", Box::pin(read));
        reply.await.map_err(|_| "the read panicked or the node is stopping".to_owned())
    }
}

struct ReservedReply {
    reply: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ReservedReply {
    fn as_ref(&self) -> &[u8] {
        &self.reply
    }
}

#[cfg(test)]
mod tests;
