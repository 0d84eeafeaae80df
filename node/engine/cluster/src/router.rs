//! The cluster's `PartitionClient`. It maps a key's position to its partition and the partition to its
//! leader, then forwards and retries the command.
//!
//! All attempts of a command have the same id, so the command is applied at most once.

mod command_ids;
mod direct;
mod leader_changes;
mod target;

pub use direct::DirectRoute;
pub(crate) use target::Target;

use crate::{
    balance::count_origin,
    catalog::CatalogClient,
    forward::{Forwarded, Forwarder},
    host::Host,
    impairments::Impairment,
    leader_probes::LeaderProbes,
    metrics::Metrics,
    partition_client::{Consistency, Deadline, PartitionClient, SubmitOptions},
    start_ts_clock::StartTsClock,
};
use parking_lot::RwLock;
use stator_catalog::{CapacityKind, PartitionDescription, TableDescription, TableStatus, global_table::served_table};
use stator_commands::{Ask, Command, CommandId, GetLatestStartTs, Refusal, RefusalKind, Reply, transactions::Verdict};
use stator_environment::{Backoff, BoxFuture};
use stator_item::{KeyPosition, NodeId, PartitionId, TableId, Timestamp};
use stator_mutants::Mutant;
use stator_partition::Attempt;
use stator_replica::Request;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Timeout for reaching the catalog leader when a stale catalog is an acceptable fallback.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of a `CheckCapacity` command. It is short because the client's request may not need the checked partition at
/// all.
const CHECK_CAPACITY_TIMEOUT: Duration = Duration::from_millis(250);

pub(crate) struct Router {
    pub host: Arc<Host>,
    pub client: Arc<CatalogClient>,
    pub metrics: Arc<Metrics>,
    /// The last known leader of each partition.
    pub leaders: RwLock<BTreeMap<PartitionId, NodeId>>,
    pub start_ts_clock: StartTsClock,
    pub forwarder: Forwarder,
    successors: target::KnownSuccessors,
    command_ids: command_ids::CommandIds,
    probes: LeaderProbes,
}

/// The state that all attempts of one command share.
pub(crate) struct Attempts {
    id: CommandId,
    start_ts: Timestamp,
    /// Whether a retry may use a new start timestamp. Commands of a transaction must keep the transaction's timestamp.
    may_renew_start_ts: bool,
    /// Whether an earlier attempt may have been applied.
    latest: Attempt,
    consistency: Consistency,
    deadline: Deadline,
    tries: u32,
}

impl Attempts {
    /// Maps the last attempt's refusal to the one that the caller receives. Callers treat `NoSuchTable` as "not
    /// applied" and may repeat the write on a new table of the same name. So if an earlier attempt may have been
    /// applied, it becomes `DeadlinePassed`. `Unavailable` would be wrong, because DAX clients also treat that as "not
    /// applied" and resend the write.
    ///
    /// A client's write that found no leader before its deadline ends with `NotLeader`, because it is known not to have
    /// been applied.
    fn final_refusal(&self, command: &Command, refusal: Refusal) -> Refusal {
        let commits = matches!(command, Command::Decide(decide) if decide.verdict != Verdict::Abort);
        let writes = command.capacity_kind() == Some(CapacityKind::Write);
        let may_be_applied = self.latest == Attempt::Repeated && (commits || writes);
        match refusal {
            Refusal::DeadlinePassed if writes && self.latest == Attempt::First && self.tries > 0 => {
                Refusal::NotLeader { leader: None }
            }
            Refusal::NoSuchTable if may_be_applied => Refusal::DeadlinePassed,
            refusal => refusal,
        }
    }
}

impl Router {
    pub fn new(host: Arc<Host>, metrics: Arc<Metrics>) -> Router {
        let client = host.client.clone();
        let forwarder = Forwarder::new(client.network.clone(), client.environment.clone());
        let (leaders, start_ts_clock, successors, probes) = Default::default();
        let command_ids = command_ids::CommandIds::new(&*client.environment.random);
        Router { host, client, metrics, leaders, start_ts_clock, forwarder, successors, command_ids, probes }
    }

    fn elapsed(&self) -> Duration {
        self.client.environment.clock.elapsed()
    }

    /// Refreshes this node's copy of the catalog with a short timeout, for callers that can accept a stale copy.
    pub async fn try_refresh(&self, deadline: Deadline) {
        let deadline = deadline.min(Deadline(self.elapsed() + REFRESH_TIMEOUT + 2 * self.client.distance.get()));
        if let Err(error) = self.client.refresh(deadline).await {
            tracing::debug!(%error, "could not refresh the catalog; using the local copy");
        }
    }

    /// Creates the retry state for a new command. If the command belongs to a transaction, pass the transaction's start
    /// timestamp.
    pub(crate) fn attempts(
        &self,
        command: &Command,
        consistency: Consistency,
        start_ts: Option<Timestamp>,
        deadline: Deadline,
    ) -> Attempts {
        let deadline = match command {
            Command::CheckCapacity(_) => {
                deadline.min(Deadline(self.elapsed() + CHECK_CAPACITY_TIMEOUT + 2 * self.client.distance.get()))
            }
            _ => deadline,
        };
        Attempts {
            // Reads need no command id, because partitions deduplicate only writes.
            id: if command.is_write() { self.command_ids.issue() } else { CommandId::default() },
            start_ts: start_ts.unwrap_or_else(|| self.new_start_ts()),
            may_renew_start_ts: start_ts.is_none(),
            latest: Attempt::First,
            consistency,
            deadline,
            tries: 0,
        }
    }

    pub(crate) async fn execute(
        &self,
        mut target: Target,
        command: Arc<Command>,
        mut attempts: Attempts,
    ) -> Result<Reply, Refusal> {
        loop {
            let partition = self.locate(&mut target, attempts.deadline).await;
            let partition = partition.map_err(|refusal| attempts.final_refusal(&command, refusal))?;
            if attempts.latest == Attempt::First {
                self.check_disks(&partition, &command)?;
            }
            let node = self.choose(&partition, &attempts);
            let outcome = self.attempt(&partition, node, &command, &attempts).await;
            let Err(refusal) = outcome else {
                self.learn_leader(&attempts, partition.id, node);
                return outcome;
            };
            match refusal {
                Refusal::NotLeader { leader } => {
                    self.set_cached_leader(partition.id, leader.filter(|leader| *leader != node))
                }
                Refusal::Retired { ref successors } => {
                    self.successors.insert(&self.client.copy.catalog(), partition.id, successors);
                    self.set_cached_leader(partition.id, None);
                    if !target.follows() {
                        return Err(refusal);
                    }
                    // The successor remembers the command's id, and its leader is found without a delay.
                    attempts.tries = 0;
                    continue;
                }
                Refusal::StaleEpoch { .. } if matches!(target, Target::Owner(..)) => {
                    self.client.refresh(attempts.deadline).await.map_err(|_| Refusal::DeadlinePassed)?;
                }
                Refusal::Unavailable(_) | Refusal::DeadlinePassed => {
                    // The failed attempt may still have been applied.
                    attempts.latest = Attempt::Repeated;
                    let own = self.host.replica(partition.id).and_then(|own| own.leadership().leader);
                    let known = own.map(|(_, leader)| leader).or_else(|| self.cached_leader(&partition, true));
                    self.set_cached_leader(partition.id, known.filter(|leader| *leader != node));
                }
                // Do not return a backpressure error: the caller would take it to mean "not applied", but an earlier
                // attempt may have been applied, or may still be. Retry until the partition returns the command's final
                // outcome.
                _ if refusal.kind() == RefusalKind::Backpressure && attempts.latest == Attempt::Repeated => {}
                Refusal::TooOld => {
                    // Box this rare path, so that it does not enlarge the future of every request.
                    Box::pin(self.sync_start_ts(&partition, node, &attempts)).await;
                    // A command can be retried with a new start timestamp only if no earlier attempt may have been
                    // applied.
                    if attempts.latest == Attempt::Repeated || !attempts.may_renew_start_ts {
                        return Err(Refusal::TooOld);
                    }
                    attempts.start_ts = self.new_start_ts();
                }
                decided => return Err(attempts.final_refusal(&command, decided)),
            }
            attempts.tries += 1;
            self.metrics.retries.inc();
            let backed_off = self.back_off(&attempts, partition.id).await;
            backed_off.map_err(|refusal| attempts.final_refusal(&command, refusal))?;
        }
    }

    /// After a leader has rejected a command as too old, asks that leader for a start timestamp that it accepts. Later
    /// commands from this node start at or after that timestamp.
    async fn sync_start_ts(&self, partition: &PartitionDescription, leader: NodeId, attempts: &Attempts) {
        if stator_mutants::is(Mutant::StartTsFromClockOnly) {
            return;
        }
        let request = Arc::new(GetLatestStartTs.into());
        // Ignore errors, because the next `TooOld` rejection asks the leader for a start timestamp again.
        if let Ok(start_ms) = GetLatestStartTs::parse_outcome(self.attempt(partition, leader, &request, attempts).await)
        {
            self.start_ts_clock.advance(start_ms, &*self.client.environment.clock);
        }
    }

    /// Rejects commands that add data when disks are full. Claims of request tokens do not count, because
    /// transactions that only delete items need them too. Also throttles writes that no majority of the disks can keep
    /// up with.
    fn check_disks(&self, partition: &PartitionDescription, command: &Command) -> Result<(), Refusal> {
        let (impairments, members) = (&self.host.impairments, &partition.members);
        if !command.is_write() {
            return Ok(());
        }
        if impairments.needed_voter_with(Impairment::DiskSlow, members).is_some() && !command.ends_transaction() {
            return Err(Refusal::Overloaded);
        }
        if let Command::Fill(_) = command
            && let Some(node) = impairments.member_without_room(members)
        {
            return Err(Refusal::DiskFull(node));
        }
        if command.adds_data()
            && let Some(node) = impairments.full_disk(self.host.node, members)
        {
            return Err(Refusal::DiskFull(node));
        }
        Ok(())
    }

    /// Waits before the next attempt, with exponential backoff. The first retry, usually a redirect to the leader, is
    /// immediate. The wait ends as soon as the local replica learns of a new leader.
    async fn back_off(&self, attempts: &Attempts, partition: PartitionId) -> Result<(), Refusal> {
        let settings = &self.host.settings;
        let wait = match attempts.tries {
            0 | 1 => Duration::ZERO,
            tries => Backoff { min: settings.retry_delay_min, max: settings.retry_delay_max }.delay(tries - 2),
        };
        if self.elapsed() + wait >= attempts.deadline.0 {
            return Err(Refusal::DeadlinePassed);
        }
        if !wait.is_zero()
            && let Some(leader) =
                self.client.environment.timeout(wait, self.wait_for_other_leader(partition, None)).await
        {
            self.set_cached_leader(partition, Some(leader));
        }
        Ok(())
    }

    /// Chooses the node for the next attempt: the leader if it is known, or else each member in turn. Eventually
    /// consistent reads try the local replica first.
    fn choose(&self, partition: &PartitionDescription, attempts: &Attempts) -> NodeId {
        let own = self.host.replica(partition.id);
        if let Some(own) = &own {
            // If the table's capacity limits are enforced, all reads go to the leader, because the leader counts the
            // consumed capacity.
            let serves = attempts.consistency == Consistency::Eventual
                && attempts.tries == 0
                && !self.host.deps.meters.enforces();
            let leadership = own.leadership();
            if serves || leadership.leads {
                return self.host.node;
            }
            if let Some((_, leader)) = leadership.leader
                && attempts.tries.is_multiple_of(2)
            {
                return leader;
            }
        }
        // A retry may follow a redirect to a new member that this node's catalog does not list yet.
        if let Some(leader) = self.cached_leader(partition, attempts.tries > 0) {
            return leader;
        }
        let others: Vec<NodeId> =
            partition.members.iter().map(|member| member.node).filter(|node| *node != self.host.node).collect();
        match others.len() {
            0 => self.host.node,
            count => others[attempts.tries as usize % count],
        }
    }

    /// Returns the partition's last known leader. Unless `may_be_new` is set, ignores one that is no longer a member.
    fn cached_leader(&self, partition: &PartitionDescription, may_be_new: bool) -> Option<NodeId> {
        let leader = self.leaders.read().get(&partition.id).copied();
        leader.filter(|leader| may_be_new || partition.members.iter().any(|member| member.node == *leader))
    }

    /// Returns the partition's leader if this node knows it, or else one of its members.
    pub fn probable_leader(&self, partition: &PartitionDescription) -> NodeId {
        let own = self.host.replica(partition.id).and_then(|own| own.leadership().leader);
        let known = own.map(|(_, node)| node).or_else(|| self.cached_leader(partition, false));
        known.or_else(|| partition.members.first().map(|member| member.node)).unwrap_or(self.host.node)
    }

    async fn attempt(
        &self,
        partition: &PartitionDescription,
        node: NodeId,
        command: &Arc<Command>,
        attempts: &Attempts,
    ) -> Result<Reply, Refusal> {
        let now = self.elapsed();
        let total_left = attempts.deadline.0.saturating_sub(now);
        if total_left.is_zero() {
            return Err(Refusal::DeadlinePassed);
        }
        let left = total_left.min(self.host.settings.attempt_timeout + 3 * self.client.distance.get());
        let request = Request {
            id: if stator_mutants::is(Mutant::NewIdForEachAttempt) { self.command_ids.issue() } else { attempts.id },
            start_ts: attempts.start_ts,
            attempt: attempts.latest,
            epoch: partition.epoch,
            deadline: now + left,
            consistency: match stator_mutants::is(Mutant::StrongAsEventual) {
                true => Consistency::Eventual,
                false => attempts.consistency,
            },
            command: command.clone(),
        };
        if node == self.host.node {
            return match self.host.replica(partition.id) {
                Some(replica) => {
                    count_origin(&self.host, &replica, node, &request);
                    self.host.submit(&replica, request).await
                }
                None => Err(Refusal::Unavailable("the partition's replica on this node is not open yet".to_owned())),
            };
        }
        self.metrics.forwarded.inc();
        let forwarded = Forwarded { partition: partition.id, request };
        let leader_changed = async {
            if self.host.replica(partition.id).is_none() && !command.is_long_poll() {
                Box::pin(self.probe_for_leader(partition, node, &forwarded.request)).await;
            } else {
                self.wait_for_other_leader(partition.id, Some(node)).await;
            }
        };
        tokio::select! {
            biased;
            outcome = self.forwarder.forward(node, &forwarded, left, total_left) => outcome,
            () = leader_changed => {
                Err(Refusal::Unavailable("the partition's leader changed during the attempt".to_owned()))
            }
        }
    }

    fn learn_leader(&self, attempts: &Attempts, partition: PartitionId, node: NodeId) {
        if attempts.consistency == Consistency::Strong && node != self.host.node {
            let known = self.leaders.read().get(&partition) == Some(&node);
            if !known {
                self.leaders.write().insert(partition, node);
            }
        }
    }

    fn set_cached_leader(&self, partition: PartitionId, leader: Option<NodeId>) {
        let mut leaders = self.leaders.write();
        match leader {
            Some(leader) => leaders.insert(partition, leader),
            None => leaders.remove(&partition),
        };
    }
}

impl PartitionClient for Router {
    fn table<'a>(
        &'a self,
        name: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        Box::pin(async move {
            let known = served_table(&self.client.copy.catalog(), name);
            match known.as_ref().map(|table| table.status) {
                Some(TableStatus::Active | TableStatus::Updating) => return Ok(known),
                // The table may have been created or deleted since this node's catalog copy was updated, so fetch the
                // latest catalog before rejecting the request.
                Some(TableStatus::Creating | TableStatus::Deleting) | None => {
                    self.client.refresh(deadline).await.map_err(|_| Refusal::DeadlinePassed)?;
                }
            }
            Ok(served_table(&self.client.copy.catalog(), name))
        })
    }

    fn submit(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let consistency = if command.must_be_strong() { Consistency::Strong } else { consistency };
        let (attempts, command) = (self.attempts(&command, consistency, None, deadline), Arc::new(command));
        Box::pin(async move {
            let strong_get = match &*command {
                Command::Get(_) if consistency == Consistency::Strong => Some(command.clone()),
                _ => None,
            };
            match (self.execute(Target::Owner(table, position), command, attempts).await, strong_get) {
                // Box this rare path, so that it does not enlarge the future of every request.
                (Ok(Reply::Intended(intent)), Some(get)) => {
                    Box::pin(self.resolve((table, position, get), intent, deadline)).await
                }
                (outcome, _) => outcome,
            }
        })
    }

    fn new_start_ts(&self) -> Timestamp {
        let wall_ms = self.start_ts_clock.now_ms(&*self.client.environment.clock);
        Timestamp { wall_ms, counter: 0, node: self.host.node.0 as u32 }
    }

    fn submit_with_start_ts(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let attempts = self.attempts(&command, Consistency::Strong, Some(start_ts), deadline);
        Box::pin(self.execute(Target::Owner(table, position), Arc::new(command), attempts))
    }

    fn submit_to(
        &self,
        id: PartitionId,
        command: Command,
        options: SubmitOptions,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let SubmitOptions { consistency, start_ts, deadline, follow } = options;
        let consistency = if command.must_be_strong() { Consistency::Strong } else { consistency };
        let attempts = self.attempts(&command, consistency, start_ts, deadline);
        Box::pin(self.execute(Target::Partition { id, table: None, follow }, Arc::new(command), attempts))
    }

    fn partition_of(&self, table: TableId, position: KeyPosition) -> Option<Arc<PartitionDescription>> {
        self.owner_of(table, position)
    }

    fn table_of(&self, id: PartitionId) -> Option<TableId> {
        self.lookup(&mut Target::Partition { id, table: None, follow: None }).map(|partition| partition.table)
    }

    fn admitting_node(&self, table: TableId, position: KeyPosition) -> Option<NodeId> {
        if !self.host.deps.meters.enforces() {
            return None;
        }
        let catalog = self.client.copy.catalog();
        let partition = catalog.routing().partition(table, position)?;
        Some(self.probable_leader(partition))
    }
}

#[cfg(test)]
mod tests;
