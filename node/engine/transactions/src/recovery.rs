//! Transaction recovery. Every node periodically scans the partitions that it leads for transactions that have been
//! pending longer than any coordinator needs, and finishes them.
//!
//! For an intent, recovery asks the transaction's home partition for the decision. If there is none, it records an
//! abort there, so that a slow coordinator can no longer commit. For a commit record, it finishes all participants and
//! then drops the record.
//!
//! Transactions that depend on an unresponsive partition must not block others. So after a failure, only one of them is
//! retried at a time, under a separate concurrency limit, until a retry succeeds.

use crate::{
    batcher::Batcher,
    finishing::{ask, finish_all, finish_one, forget},
    parts::Part,
    settings::Settings,
};
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_catalog::Catalog;
use stator_cluster::{Deadline, Node, PartitionClient};
use stator_commands::{
    Refusal,
    transactions::{Decide, Decision, Finish, ItemLocation, TransactionId, Verdict},
};
use stator_environment::{InFlight, Register};
use stator_item::PartitionId;
use stator_mutants::Mutant;
use stator_partition::{PartitionState, transactions::UnfinishedTransaction};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Maximum number of unfinished transactions that one scan of a partition returns per group. Transactions are in the
/// same group if they wait for the same set of partitions.
const SCAN_TRANSACTIONS_MAX: usize = 64;
/// Maximum number of transactions that are recovered concurrently.
const CONCURRENCY_MAX: usize = 64;
/// Timeout of one attempt to recover a transaction.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Identifies an unfinished transaction in one partition. The flag is `true` for a commit record and `false` for
/// intents.
type RecoveryKey = (PartitionId, TransactionId, bool);

/// The partitions that must respond before a transaction can finish.
type RequiredPartitions = BTreeSet<PartitionId>;

/// Finishes abandoned transactions.
pub struct Recovery {
    node: Arc<Node>,
    partition_client: Arc<dyn PartitionClient>,
    finishes: Arc<Batcher<Finish>>,
    settings: Settings,
    in_flight: Arc<InFlight<RecoveryKey>>,
    /// The time of the last failed attempt, for each set of partitions that unfinished transactions still depend on.
    failed: Mutex<BTreeMap<RequiredPartitions, Duration>>,
    retries: Arc<InFlight<RequiredPartitions>>,
    recovered: Counter,
}

impl Recovery {
    pub fn new(node: Arc<Node>, settings: Settings, registry: &mut Registry) -> Arc<Recovery> {
        let recovered = registry.sub_registry_with_prefix("stator_transactions").metric(
            "recovered",
            "Transactions finished by a partition's leader because their coordinator failed or was too slow",
        );
        Arc::new(Recovery {
            partition_client: node.partition_client(),
            finishes: Batcher::new(node.partition_client(), node.environment().clone()),
            node,
            settings,
            in_flight: InFlight::new(CONCURRENCY_MAX),
            failed: Mutex::default(),
            retries: InFlight::new(CONCURRENCY_MAX),
            recovered,
        })
    }

    /// Scans for abandoned transactions periodically until the node stops.
    pub async fn run(self: Arc<Recovery>) {
        // When this node first saw each transaction. This uses the monotonic clock, so that a wrong wall clock cannot
        // make a transaction look abandoned.
        let mut seen = BTreeMap::new();
        loop {
            self.node.environment().sleep(self.settings.scan_interval).await;
            seen = self.scan(&seen);
        }
    }

    fn scan(self: &Arc<Recovery>, before: &BTreeMap<RecoveryKey, Duration>) -> BTreeMap<RecoveryKey, Duration> {
        let (now, catalog) = (self.node.environment().clock.elapsed(), self.node.catalog());
        let (mut seen, mut old) = (BTreeMap::new(), Vec::new());
        for replica in self.node.locator().led_replicas() {
            for (required, unfinished) in replica.applied(|state| oldest(state, &catalog)).unwrap_or_default() {
                // The partition's Raft group must not become quiescent while a transaction is unfinished.
                replica.group().keep_active();
                let is_commit = matches!(unfinished, UnfinishedTransaction::Committed { .. });
                let key = (replica.description().id, unfinished.transaction(), is_commit);
                let since = before.get(&key).copied().unwrap_or(now);
                seen.insert(key, since);
                if now.saturating_sub(since) >= self.settings.abandoned_after {
                    old.push((required, key, unfinished, replica.location()));
                }
            }
        }
        let mut failed = self.failed.lock();
        let still_required: BTreeSet<&RequiredPartitions> = old.iter().map(|(required, ..)| required).collect();
        failed.retain(|required, _| still_required.contains(required));
        // Sort the transactions by the time of the last failed recovery attempt, so that their retries take turns.
        old.sort_by_key(|(required, ..)| failed.get(required).copied());
        let tasks = &*self.node.environment().tasks;
        for (required, key, unfinished, own_location) in old {
            let attempt = self.clone().attempt(required.clone(), unfinished, own_location);
            match failed.contains_key(&required) {
                true => self.retries.spawn(tasks, "recovery", required, attempt),
                false => self.in_flight.spawn(tasks, "recovery", key, attempt),
            };
        }
        seen
    }

    async fn attempt(
        self: Arc<Recovery>,
        required: RequiredPartitions,
        unfinished: UnfinishedTransaction,
        own_location: ItemLocation,
    ) {
        match self.recover(unfinished, own_location).await {
            Ok(()) => {
                self.recovered.inc();
                self.failed.lock().remove(&required);
            }
            Err(refusal) => {
                tracing::debug!(%refusal, "could not recover a transaction; will retry");
                self.failed.lock().insert(required, self.node.environment().clock.elapsed());
            }
        }
    }

    async fn recover(&self, unfinished: UnfinishedTransaction, own_location: ItemLocation) -> Result<(), Refusal> {
        let (client, environment) = (&*self.partition_client, self.node.environment());
        let deadline = Deadline(environment.clock.elapsed() + ATTEMPT_TIMEOUT);
        match unfinished {
            UnfinishedTransaction::Intent { transaction, home, location } => {
                let committed = self.decision(transaction, home, deadline).await?.committed();
                // If a split has separated the intents meanwhile, the leader of the other half finishes its own.
                finish_one(&self.finishes, &Part::single(location, ()), (transaction, committed), deadline).await
            }
            UnfinishedTransaction::Committed { transaction, committed } => {
                let end = (transaction, Some(committed.timestamp));
                finish_all(&self.finishes, end, &committed.participants, deadline).await?;
                // Drop this partition's copy of the record, even if it is not the home: a split gives both successors a
                // copy, and each drops its own.
                forget(client, environment, vec![(own_location, transaction)], deadline).await;
                Ok(())
            }
        }
    }

    /// Returns the transaction's decision. If there is none yet, records an abort.
    async fn decision(
        &self,
        transaction: TransactionId,
        home: ItemLocation,
        deadline: Deadline,
    ) -> Result<Decision, Refusal> {
        if stator_mutants::is(Mutant::DropOldIntents) {
            return Ok(Decision::Aborted);
        }
        let (client, environment) = (&*self.partition_client, self.node.environment());
        let decide = Decide { transaction, verdict: Verdict::Abort };
        match ask(client, environment, (&Part::single(home, ()), transaction.start_ts), decide, deadline).await {
            // The table of the partition that stores the decision has been deleted, so the transaction is aborted. A
            // table is removed only after all transactions that it committed have finished, and it cannot commit any
            // afterwards.
            Err(Refusal::NoSuchTable) => Ok(Decision::Aborted),
            decided => decided,
        }
    }
}

/// Returns a partition's oldest unfinished transactions. They are grouped by the set of partitions that they wait for,
/// and the number returned per group is limited.
fn oldest(state: &PartitionState, catalog: &Catalog) -> Vec<(RequiredPartitions, UnfinishedTransaction)> {
    let partition_of = |location: &ItemLocation| {
        let partition = catalog.routing().partition(location.table, location.position)?;
        Some(partition.id).filter(|_| !stator_mutants::is(Mutant::RecoverOldestOnly))
    };
    let mut counts: BTreeMap<RequiredPartitions, usize> = BTreeMap::new();
    let found = state.unfinished_transactions().filter_map(|unfinished| {
        let required: RequiredPartitions = unfinished.waits_for().iter().filter_map(partition_of).collect();
        let count = counts.entry(required.clone()).or_default();
        *count += 1;
        (*count <= SCAN_TRANSACTIONS_MAX).then_some((required, unfinished))
    });
    found.collect()
}
