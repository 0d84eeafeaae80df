//! The cluster's Door: token -> partition -> leader, forwarding and retries.
//!
//! Guarantees: all attempts of a command have the same id, so the command has its effect at most once.

use crate::{
    births::Births,
    catalog::{CatalogClient, OPERATIONS_FORMAT},
    door::{Consistency, Deadline, Door},
    forward::{Forwarded, Forwarder},
    host::Host,
    metrics::Metrics,
};
use parking_lot::RwLock;
use stator_catalog::{
    CapacityKind, PartitionDescription, SystemTable, TableDescription, TableStatus, TokenRange,
    global_table::served_table,
};
use stator_consensus::Leadership;
use stator_environment::BoxFuture;
use stator_item::{NodeId, PartitionId, TableId, Timestamp, Token};
use stator_mutants::Mutant;
use stator_partition::{
    Ask, Attempt, Command, CommandId, Refusal, RefusalKind, Reply, ShowLatestBirth, admission::ADMISSION_FORMAT,
    transactions::Verdict,
};
use stator_replica::Request;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// How long to wait for the catalog's leader where an older catalog is good enough.
const REFRESH_MAX: Duration = Duration::from_secs(1);
/// Timeout of a `CheckCapacity`. Short, because the request may not need that partition at all.
const CHECK_CAPACITY_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Router {
    pub host: Arc<Host>,
    pub client: Arc<CatalogClient>,
    pub metrics: Arc<Metrics>,
    /// The last known leader of each partition.
    pub leaders: RwLock<BTreeMap<PartitionId, NodeId>>,
    pub births: Births,
    pub forwarder: Forwarder,
}

/// A command, and the state that its attempts share.
pub(crate) struct Attempts {
    id: CommandId,
    birth: Timestamp,
    /// Whether the birth may be replaced. That of a transaction may not.
    may_be_born_again: bool,
    /// Whether an earlier attempt may have had its effect.
    latest: Attempt,
    consistency: Consistency,
    deadline: Deadline,
    tries: u32,
}

impl Attempts {
    /// The refusal as the caller gets it. After `NoSuchTable` callers take a write for one without effect, and may repeat it on a new table
    /// of that name. So if an earlier attempt may have had its effect, the caller gets `DeadlinePassed`.
    /// Not `Unavailable`: DAX clients take that for "not applied", too, and send the write again.
    ///
    /// A client's write that found no leader until its deadline ends with `NotLeader`, because its outcome is known.
    fn told(&self, command: &Command, refusal: Refusal) -> Refusal {
        let commits = matches!(command, Command::Decide(decide) if decide.verdict != Verdict::Abort);
        let writes = command.capacity_kind() == Some(CapacityKind::Write);
        let is_open = self.latest == Attempt::Repeated && (commits || writes);
        match refusal {
            Refusal::DeadlinePassed if writes && self.latest == Attempt::First && self.tries > 0 => {
                Refusal::NotLeader { leader: None }
            }
            Refusal::NoSuchTable if is_open => Refusal::DeadlinePassed,
            refusal => refusal,
        }
    }
}

impl Router {
    fn elapsed(&self) -> Duration {
        self.client.environment.clock.elapsed()
    }

    /// Refreshes this node's copy of the catalog. Gives up soon, as an older copy is good enough.
    pub async fn refresh_soon(&self, deadline: Deadline) {
        let deadline = deadline.min(Deadline(self.elapsed() + REFRESH_MAX));
        if let Err(error) = self.client.refresh(deadline).await {
            tracing::debug!(%error, "the catalog is taken as this node knows it");
        }
    }

    /// The partition of a token. Asks the catalog's leader before it says that there is none.
    async fn partition(
        &self,
        table: TableId,
        token: Token,
        deadline: Deadline,
    ) -> Result<Arc<PartitionDescription>, Refusal> {
        if let Some(partition) = self.client.copy.catalog().routing().partition(table, token) {
            return Ok(partition.clone());
        }
        self.client.refresh(deadline).await.map_err(|_| Refusal::DeadlinePassed)?;
        self.client.copy.catalog().routing().partition(table, token).cloned().ok_or(Refusal::NoSuchTable)
    }

    /// The attempts of a new command. `birth` is that of its transaction, if it has one.
    pub(crate) fn attempts(
        &self,
        command: &Command,
        consistency: Consistency,
        birth: Option<Timestamp>,
        deadline: Deadline,
    ) -> Attempts {
        let environment = &self.client.environment;
        let deadline = match command {
            Command::CheckCapacity(_) => deadline.min(Deadline(self.elapsed() + CHECK_CAPACITY_MAX)),
            _ => deadline,
        };
        Attempts {
            // Reads need no id, as partitions remember only writes.
            id: if command.is_write() { CommandId(environment.random.next_u128()) } else { CommandId::default() },
            birth: birth.unwrap_or_else(|| self.birth()),
            may_be_born_again: birth.is_none(),
            latest: Attempt::First,
            consistency,
            deadline,
            tries: 0,
        }
    }

    pub(crate) async fn carry_out(
        &self,
        table: TableId,
        token: Token,
        command: Arc<Command>,
        mut attempts: Attempts,
    ) -> Result<Reply, Refusal> {
        loop {
            let partition = self.partition(table, token, attempts.deadline).await;
            let partition = partition.map_err(|refusal| attempts.told(&command, refusal))?;
            if attempts.latest == Attempt::First {
                self.check_room(&partition, &command)?;
            }
            let node = self.choose(&partition, &attempts);
            let outcome = self.attempt(&partition, node, &command, &attempts).await;
            let Err(refusal) = outcome else {
                self.learn_leader(&attempts, partition.id, node);
                return outcome;
            };
            match refusal {
                Refusal::NotLeader { leader } => {
                    self.note_leader(partition.id, leader.filter(|leader| *leader != node))
                }
                Refusal::StaleEpoch { .. } => {
                    self.client.refresh(attempts.deadline).await.map_err(|_| Refusal::DeadlinePassed)?;
                }
                Refusal::Unavailable(_) | Refusal::DeadlinePassed => {
                    // The attempt may have had its effect.
                    attempts.latest = Attempt::Repeated;
                    let own = self.host.replica(partition.id).and_then(|own| own.leadership().leader);
                    self.note_leader(partition.id, own.map(|(_, leader)| leader).filter(|leader| *leader != node));
                }
                // The caller would take this for "not applied", but an earlier attempt may have been applied, or may
                // still be. So retry until the partition gives an outcome that it records.
                _ if refusal.kind() == RefusalKind::Backpressure && attempts.latest == Attempt::Repeated => {}
                Refusal::TooOld => {
                    // Boxed, as it is rare: else the future of every request would be larger by it.
                    Box::pin(self.learn_births(&partition, node, &attempts)).await;
                    // If no attempt had an effect, the command is not old: only its birth was.
                    if attempts.latest == Attempt::Repeated || !attempts.may_be_born_again {
                        return Err(Refusal::TooOld);
                    }
                    attempts.birth = self.birth();
                }
                decided => return Err(attempts.told(&command, decided)),
            }
            attempts.tries += 1;
            self.metrics.retries.inc();
            self.pause(&attempts).await.map_err(|refusal| attempts.told(&command, refusal))?;
        }
    }

    /// Asks the leader that has refused a command as too old from which birth on it takes them.
    async fn learn_births(&self, partition: &PartitionDescription, leader: NodeId, attempts: &Attempts) {
        if self.client.copy.catalog().format() < OPERATIONS_FORMAT || stator_mutants::is(Mutant::BirthByClock) {
            return;
        }
        let question = Arc::new(ShowLatestBirth.into());
        // After an error the next refusal leads here again.
        if let Ok(birth_ms) = ShowLatestBirth::answered(self.attempt(partition, leader, &question, attempts).await) {
            self.births.advance(birth_ms, &*self.client.environment.clock);
        }
    }

    /// Refuses new data that disks have no room for. Request tokens pass, as transactions that delete need them, too.
    fn check_room(&self, partition: &PartitionDescription, command: &Command) -> Result<(), Refusal> {
        let is_token = || {
            let catalog = self.client.copy.catalog();
            catalog.system_table(SystemTable::RequestTokens).is_some_and(|tokens| tokens.id == partition.table)
        };
        if command.adds_data()
            && let Some(node) = self.host.impairments.full_disk(self.host.node, &partition.members)
            && !is_token()
        {
            return Err(Refusal::DiskFull(node));
        }
        Ok(())
    }

    /// Waits before the next attempt. The first redirection to a leader costs no wait; after that waits grow.
    async fn pause(&self, attempts: &Attempts) -> Result<(), Refusal> {
        let settings = &self.host.settings;
        let wait = match attempts.tries {
            0 | 1 => Duration::ZERO,
            tries => (settings.retry_least * 2_u32.saturating_pow((tries - 2).min(16))).min(settings.retry_most),
        };
        if self.elapsed() + wait >= attempts.deadline.0 {
            return Err(Refusal::DeadlinePassed);
        }
        if !wait.is_zero() {
            self.client.environment.sleep(wait).await;
        }
        Ok(())
    }

    /// The node for the next attempt: the leader if it is known, else one member after the other. Eventual reads try this node first.
    fn choose(&self, partition: &PartitionDescription, attempts: &Attempts) -> NodeId {
        let own = self.host.replica(partition.id);
        if let Some(own) = &own {
            // If the capacity of tables is enforced, their leaders have to count all reads.
            let serves = attempts.consistency == Consistency::Eventual
                && attempts.tries == 0
                && !self.host.parts.meters.enforces();
            if serves || own.leadership().leads {
                return self.host.node;
            }
            if let Some((_, leader)) = own.leadership().leader
                && attempts.tries.is_multiple_of(2)
            {
                return leader;
            }
        }
        if let Some(leader) = self.leaders.read().get(&partition.id) {
            return *leader;
        }
        let others: Vec<NodeId> =
            partition.members.iter().map(|member| member.node).filter(|node| *node != self.host.node).collect();
        match others.len() {
            0 => self.host.node,
            count => others[attempts.tries as usize % count],
        }
    }

    /// The partition's leader if it is known here, else one of its members.
    pub fn probable_leader(&self, partition: &PartitionDescription) -> NodeId {
        let own = self.host.replica(partition.id).and_then(|own| own.leadership().leader);
        let known = own.map(|(_, node)| node).or_else(|| self.leaders.read().get(&partition.id).copied());
        known.or_else(|| partition.members.first().map(|member| member.node)).unwrap_or(self.host.node)
    }

    async fn attempt(
        &self,
        partition: &PartitionDescription,
        node: NodeId,
        command: &Arc<Command>,
        attempts: &Attempts,
    ) -> Result<Reply, Refusal> {
        let total_left = attempts.deadline.0.saturating_sub(self.elapsed());
        if total_left.is_zero() {
            return Err(Refusal::DeadlinePassed);
        }
        let left = total_left.min(self.host.settings.attempt_max);
        let request = Request {
            id: if stator_mutants::is(Mutant::NewIdForEachAttempt) {
                CommandId(self.client.environment.random.next_u128())
            } else {
                attempts.id
            },
            birth: attempts.birth,
            attempt: attempts.latest,
            epoch: partition.epoch,
            deadline: self.elapsed() + left,
            consistency: match stator_mutants::is(Mutant::StrongAsEventual) {
                true => Consistency::Eventual,
                false => attempts.consistency,
            },
            command: command.clone(),
        };
        if node == self.host.node {
            return match self.host.replica(partition.id) {
                Some(replica) => self.host.submit(&replica, request).await,
                None => Err(Refusal::Unavailable("its replica here is not open yet".to_owned())),
            };
        }
        self.metrics.forwarded.inc();
        let forwarded = Forwarded { partition: partition.id, request };
        tokio::select! {
            biased;
            outcome = self.forwarder.forward(node, &forwarded, left, total_left) => outcome,
            () = self.led_elsewhere(partition.id, node) => {
                Err(Refusal::Unavailable("another node leads by now".to_owned()))
            }
        }
    }

    /// Ends when the replica here, if there is one, learns of a new leader that is not on `node`. An attempt that waits for `node` can then
    /// be given up, as a node that is cut off never answers.
    async fn led_elsewhere(&self, partition: PartitionId, node: NodeId) {
        let own = self.host.replica(partition).filter(|_| !stator_mutants::is(Mutant::WaitForFormerLeader));
        if let Some(own) = own {
            let mut leadership = own.group().leadership();
            let before = leadership.borrow_and_update().leader;
            let is_new = |now: &Leadership| now.leader != before && now.leader.is_some_and(|(_, at)| at != node);
            if leadership.wait_for(is_new).await.is_ok() {
                return;
            }
        }
        std::future::pending().await
    }

    fn learn_leader(&self, attempts: &Attempts, partition: PartitionId, node: NodeId) {
        if attempts.consistency == Consistency::Strong && node != self.host.node {
            let known = self.leaders.read().get(&partition) == Some(&node);
            if !known {
                self.leaders.write().insert(partition, node);
            }
        }
    }

    fn note_leader(&self, partition: PartitionId, leader: Option<NodeId>) {
        let mut leaders = self.leaders.write();
        match leader {
            Some(leader) => leaders.insert(partition, leader),
            None => leaders.remove(&partition),
        };
    }
}

impl Door for Router {
    fn table<'a>(
        &'a self,
        name: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        Box::pin(async move {
            let known = served_table(&self.client.copy.catalog(), name);
            match known.as_ref().map(|table| table.status) {
                Some(TableStatus::Active | TableStatus::Updating) => return Ok(known),
                // The table may have been made or deleted since. A refusal needs the newest catalog.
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
        token: Token,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let consistency = if command.must_be_strong() { Consistency::Strong } else { consistency };
        let (attempts, command) = (self.attempts(&command, consistency, None, deadline), Arc::new(command));
        Box::pin(async move {
            let asked = match &*command {
                Command::Get(_) if consistency == Consistency::Strong => Some(command.clone()),
                _ => None,
            };
            match (self.carry_out(table, token, command, attempts).await, asked) {
                // Boxed, as it is rare: else the future of every request would be larger by it.
                (Ok(Reply::Intended(met)), Some(get)) => {
                    Box::pin(self.resolve((table, token, get), met, deadline)).await
                }
                (outcome, _) => outcome,
            }
        })
    }

    fn birth(&self) -> Timestamp {
        let wall_ms = self.births.now_ms(&*self.client.environment.clock);
        Timestamp { wall_ms, counter: 0, node: self.host.node.0 as u32 }
    }

    fn submit_born(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        birth: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let attempts = self.attempts(&command, Consistency::Strong, Some(birth), deadline);
        Box::pin(self.carry_out(table, token, Arc::new(command), attempts))
    }

    fn partition_tokens(&self, table: TableId, token: Token) -> Option<TokenRange> {
        self.client.copy.catalog().routing().partition(table, token).map(|partition| partition.tokens)
    }

    fn admitting_node(&self, table: TableId, token: Token) -> Option<NodeId> {
        if !self.host.parts.meters.enforces() {
            return None;
        }
        let catalog = self.client.copy.catalog();
        let partition = catalog.routing().partition(table, token)?;
        (catalog.format() >= ADMISSION_FORMAT).then(|| self.probable_leader(partition))
    }
}

#[cfg(test)]
mod tests;
