//! The sweep: every node looks in the partitions that it leads for transactions that wait for longer than any coordinator needs, and
//! finishes them.
//!
//! For an intent it asks the transaction's home for the decision. If there is none, it writes an abort there, so that a slow coordinator
//! cannot commit any more. A commit it finishes everywhere, and has it forgotten.
//!
//! Transactions that wait for a partition which does not answer must not hold up others. So after a failure only one of them is tried at a
//! time, in room of its own, until that succeeds.

use crate::{
    finishing::{ask, finish_all, finish_one, forget},
    settings::Settings,
};
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_catalog::Catalog;
use stator_cluster::{Deadline, Door, Node};
use stator_environment::{InFlight, Register};
use stator_item::PartitionId;
use stator_mutants::Mutant;
use stator_partition::{
    PartitionState, Refusal,
    transactions::{Decide, Decision, Finish, Place, TransactionId, Unfinished, Verdict},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Transactions with the same [`Awaited`] that one look at a partition finds at most.
const LOOK_AT_MOST: usize = 64;
/// Transactions that are finished at once.
const AT_ONCE_MAX: usize = 64;
/// How long one attempt may take.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);

/// A transaction in one partition: its intents there, or its commit.
type Case = (PartitionId, TransactionId, bool);

/// The partitions that have to answer before a transaction can end.
type Awaited = BTreeSet<PartitionId>;

/// Finishes abandoned transactions.
pub struct Recovery {
    node: Arc<Node>,
    door: Arc<dyn Door>,
    settings: Settings,
    in_flight: Arc<InFlight<Case>>,
    /// When the last attempt failed, for those partitions that transactions here still wait for.
    failed: Mutex<BTreeMap<Awaited, Duration>>,
    retries: Arc<InFlight<Awaited>>,
    recovered: Counter,
}

impl Recovery {
    pub fn new(node: Arc<Node>, settings: Settings, registry: &mut Registry) -> Arc<Recovery> {
        let recovered = registry.sub_registry_with_prefix("stator_transactions").metric(
            "recovered",
            "Transactions ended by the leader of a partition, as their coordinator was gone or slow",
        );
        Arc::new(Recovery {
            door: node.door(),
            node,
            settings,
            in_flight: InFlight::new(AT_ONCE_MAX),
            failed: Mutex::default(),
            retries: InFlight::new(AT_ONCE_MAX),
            recovered,
        })
    }

    /// Runs for as long as the node does.
    pub async fn run(self: Arc<Recovery>) {
        // When this node first saw each transaction, on its elapsed clock. So a wrong wall clock makes no transaction look abandoned.
        let mut seen = BTreeMap::new();
        loop {
            self.node.environment().sleep(self.settings.look_every).await;
            seen = self.look(&seen);
        }
    }

    fn look(self: &Arc<Recovery>, before: &BTreeMap<Case, Duration>) -> BTreeMap<Case, Duration> {
        let (now, catalog) = (self.node.environment().clock.elapsed(), self.node.catalog());
        let (mut seen, mut old) = (BTreeMap::new(), Vec::new());
        for replica in self.node.replicas().into_iter().filter(|replica| replica.leadership().leads) {
            for (awaited, unfinished) in replica.applied(|state| oldest(state, &catalog)).unwrap_or_default() {
                // The group must not become quiescent while a transaction is unfinished.
                replica.group().keep_active();
                let is_commit = matches!(unfinished, Unfinished::Committed { .. });
                let case = (replica.description().id, unfinished.transaction(), is_commit);
                let since = before.get(&case).copied().unwrap_or(now);
                seen.insert(case, since);
                if now.saturating_sub(since) >= self.settings.old_after {
                    old.push((awaited, case, unfinished, replica.place()));
                }
            }
        }
        let mut failed = self.failed.lock();
        let still_awaited: BTreeSet<&Awaited> = old.iter().map(|(awaited, ..)| awaited).collect();
        failed.retain(|awaited, _| still_awaited.contains(awaited));
        // Retries take turns.
        old.sort_by_key(|(awaited, ..)| failed.get(awaited).copied());
        let tasks = &*self.node.environment().tasks;
        for (awaited, case, unfinished, own) in old {
            let attempt = self.clone().attempt(awaited.clone(), unfinished, own);
            match failed.contains_key(&awaited) {
                true => self.retries.spawn(tasks, "recovery", awaited, attempt),
                false => self.in_flight.spawn(tasks, "recovery", case, attempt),
            };
        }
        seen
    }

    async fn attempt(self: Arc<Recovery>, awaited: Awaited, unfinished: Unfinished, own: Place) {
        match self.bring_to_end(unfinished, own).await {
            Ok(()) => {
                self.recovered.inc();
                self.failed.lock().remove(&awaited);
            }
            Err(refusal) => {
                tracing::debug!(%refusal, "a transaction could not be brought to its end yet");
                self.failed.lock().insert(awaited, self.node.environment().clock.elapsed());
            }
        }
    }

    async fn bring_to_end(&self, unfinished: Unfinished, own: Place) -> Result<(), Refusal> {
        let (door, environment) = (&*self.door, self.node.environment());
        let deadline = Deadline(environment.clock.elapsed() + ATTEMPT_MAX);
        match unfinished {
            Unfinished::Intent { transaction, home, place } => {
                let committed = self.decision(transaction, home, deadline).await?.committed();
                finish_one(door, environment, place, Finish { transaction, committed }, deadline).await
            }
            Unfinished::Committed { transaction, committed } => {
                let end = (transaction, Some(committed.timestamp));
                finish_all(door, environment, end, &committed.participants, deadline).await?;
                forget(door, environment, own, vec![transaction], deadline).await;
                Ok(())
            }
        }
    }

    /// The decision on the transaction. If there was none, it is an abort from now on.
    async fn decision(&self, transaction: TransactionId, home: Place, deadline: Deadline) -> Result<Decision, Refusal> {
        if stator_mutants::is(Mutant::DropOldIntents) {
            return Ok(Decision::Aborted);
        }
        let (door, environment) = (&*self.door, self.node.environment());
        let decide = Decide { transaction, verdict: Verdict::Abort };
        match ask(door, environment, (home, transaction.birth), decide, deadline).await {
            // A table is removed only when all commits decided in it are finished, and none is decided after that.
            Err(Refusal::NoSuchTable) => Ok(Decision::Aborted),
            decided => decided,
        }
    }
}

/// The oldest unfinished transactions of a partition, for each set of partitions that some wait for.
fn oldest(state: &PartitionState, catalog: &Catalog) -> Vec<(Awaited, Unfinished)> {
    let partition_of = |place: &Place| {
        let partition = catalog.routing().partition(place.table, place.token)?;
        Some(partition.id).filter(|_| !stator_mutants::is(Mutant::SweepOldestOnly))
    };
    let mut counts: BTreeMap<Awaited, usize> = BTreeMap::new();
    let found = state.unfinished_transactions().filter_map(|unfinished| {
        let awaited: Awaited = unfinished.waits_for().iter().filter_map(partition_of).collect();
        let count = counts.entry(awaited.clone()).or_default();
        *count += 1;
        (*count <= LOOK_AT_MOST).then_some((awaited, unfinished))
    });
    found.collect()
}
