//! Records how far the archive has all changes of each table, so that a restore can choose one time for all of them.

use super::{POLL_INTERVAL, Writer};
use crate::{
    files,
    state::{
        layout::RESOLVED,
        resolved::{ResolvedTime, ResolvedTimes},
    },
};
use futures::{StreamExt, future::join_all, stream};
use stator_backup_service::ArchiveError;
use stator_catalog::{Catalog, archive::ChainId, voters};
use stator_commands::archive::{ArchiveBarrier, ArchiveLog, DescribeArchiveLog};
use stator_item::{PartitionId, ReplicaId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::Duration,
};

const CONCURRENT_TABLES_MAX: usize = 32;
/// A round starts this long after the end of an interval, when the partitions have placed their own barriers.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// The pause after a round for each table that got a barrier, which costs a segment in each of its partitions.
const PAUSE_PER_BARRIER: Duration = Duration::from_secs(1);
/// The time that a round may take, in addition to two intervals, before a restore considers the file outdated.
const ROUND_MS_MAX: u64 = 60_000;

/// A table with its newest chain that can restore it.
type TableChain = (TableId, ChainId);
/// The index of the last Raft entry of each partition of a table.
type Positions = Vec<(PartitionId, u64)>;

/// A table whose files had all its changes after its partitions were seen at `positions`.
struct Idle {
    positions: Positions,
    files_ms: u64,
}

/// The events that start a round at once, because an operator expects a restore to include them.
#[derive(PartialEq)]
struct Triggers {
    chains: Vec<TableChain>,
    snapshot_ms: u64,
    backup_ms: Option<u64>,
}

fn current_chains(catalog: &Catalog) -> Vec<TableChain> {
    let chains = catalog.archive.chains.values();
    let current = chains.filter(|chain| chain.has_base_snapshot() && catalog.archive.is_current(chain));
    current.map(|chain| (chain.table, chain.id)).collect()
}

/// Returns the time that the files of all partitions reach, and whether the table is idle: it has no later change, and
/// no prepared transaction. The time is 0 if a partition does not continue the chain.
fn progress(logs: &[ArchiveLog], chain: ChainId) -> (u64, bool) {
    let stored =
        |log: &ArchiveLog| log.status.chains.get(&chain).filter(|_| log.successors.is_empty()).map(|it| it.log);
    let files_ms = logs.iter().map(|log| stored(log).map_or(0, |stored| stored.resolved_ms)).fold(u64::MAX, u64::min);
    // A restore ends where the slowest partition's files do, so a later change of another counts although it is stored.
    let is_idle = |log: &ArchiveLog| {
        stored(log).is_some_and(|stored| stored.up_to >= log.last_change && stored.latest_ms <= files_ms)
            && !log.has_intents
    };
    (files_ms, logs.iter().all(is_idle))
}

/// Returns `None` unless a majority of each partition has applied its whole log, and ends at the same index. No later
/// entry was committed then. `applied` has that index for each such replica.
fn positions(catalog: &Catalog, table: TableId, applied: &BTreeMap<ReplicaId, u64>) -> Option<Positions> {
    let partitions = catalog.routing().partitions(table).map(|partition| {
        let indexes: Vec<_> = voters(&partition.members).map(|(replica, _)| applied.get(&replica)).collect();
        let last = indexes.iter().copied().max().flatten()?;
        (2 * indexes.iter().filter(|index| **index == Some(last)).count() > indexes.len())
            .then_some((partition.id, *last))
    });
    partitions.collect()
}

/// The result of one step for a table.
enum Step {
    /// The table's files reach the round's time.
    Archived { had_barrier: bool },
    /// The table is idle, if the next reports show the same positions.
    Idle(Idle),
}

impl Writer {
    pub(super) async fn resolve_periodically(&self) {
        let (environment, interval) = (self.node.environment(), self.archive.settings.interval);
        let (interval_ms, delay_ms) = (interval.as_millis().max(1) as u64, DELAY_MAX.min(interval / 4).as_millis());
        let (mut idle, mut last) = (BTreeMap::new(), None::<(Triggers, u64)>);
        loop {
            environment.sleep(POLL_INTERVAL.min(interval) / 2).await;
            let Some(triggers) = self.triggers() else {
                (idle, last) = (BTreeMap::new(), None);
                self.metrics.resolved_timestamp_seconds.set(0.0);
                continue;
            };
            let now_ms = environment.clock.wall_ms();
            let interval_end_ms = now_ms.saturating_sub(delay_ms as u64) / interval_ms * interval_ms;
            let at_ms = match &last {
                Some((seen, last_ms)) if *seen == triggers && (interval_end_ms..=now_ms).contains(last_ms) => continue,
                Some((seen, _)) if *seen == triggers => interval_end_ms,
                _ => now_ms,
            };
            match self.resolve(&triggers.chains, at_ms, &mut idle).await {
                Ok(barriers) => {
                    last = Some((triggers, at_ms));
                    environment.sleep((PAUSE_PER_BARRIER * barriers).min(interval / 2)).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot write the resolved times to the archive; will retry");
                    self.archive.record_failure(&error);
                    environment.sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Returns `None` if this node has no table to resolve.
    fn triggers(&self) -> Option<Triggers> {
        let catalog = self.is_active().then(|| self.node.catalog())?;
        let backup_ms = catalog.archive.backups.values().filter_map(|backup| Some(backup.point_in_time?.at_ms)).max();
        let (chains, snapshot_ms) = (current_chains(&catalog), self.snapshot_ms.load(Ordering::Relaxed));
        (!chains.is_empty()).then_some(Triggers { chains, snapshot_ms, backup_ms })
    }

    /// Runs one round and stores its result. A table that fails keeps its previous times. Returns the number of tables
    /// that got a barrier.
    async fn resolve(
        &self,
        chains: &[TableChain],
        at_ms: u64,
        idle: &mut BTreeMap<TableChain, Idle>,
    ) -> Result<u32, ArchiveError> {
        self.check_may_write().await?;
        let (store, environment) = (&self.archive.store, self.node.environment());
        let mut times = files::read_resolved_times(store, environment).await?;
        idle.retain(|id, _| chains.contains(id));
        let (files_ms, barriers) = self.archive_up_to(chains, at_ms, idle).await;
        let is_complete = files_ms.len() == chains.len();
        let catalog = self.node.catalog();
        times.tables.retain(|table, _| catalog.archive.recovery_days.contains_key(table));
        times
            .tables
            .extend(files_ms.into_iter().map(|(id, files_ms)| (id, ResolvedTime { files_ms, resolved_ms: at_ms })));
        let lag_ms_max = 2 * self.archive.settings.interval.as_millis() as u64 + ROUND_MS_MAX;
        self.put(RESOLVED, ResolvedTimes { lag_ms_max, ..times }.encode().into(), BTreeSet::new()).await?;
        if is_complete {
            self.metrics.resolved_timestamp_seconds.set(at_ms as f64 / 1_000.0);
        }
        Ok(barriers)
    }

    /// Waits until the files of each table have all its changes up to `at_ms`. Returns the time that they reach, and
    /// the number of barriers.
    ///
    /// The idle tables are confirmed last and together. So each transaction in another table's files had been prepared
    /// by then, and would have shown, whatever the clock of its timestamp.
    async fn archive_up_to(
        &self,
        chains: &[TableChain],
        at_ms: u64,
        idle: &mut BTreeMap<TableChain, Idle>,
    ) -> (BTreeMap<TableId, u64>, u32) {
        let (mut files_ms, mut barriers) = (BTreeMap::new(), 0);
        let (mut open, mut asked) = (BTreeSet::from_iter(chains.iter().copied()), BTreeSet::new());
        while !open.is_empty() {
            let (catalog, applied) = (self.node.catalog(), self.applied_indexes().await);
            let mut steps = Vec::new();
            for &id in &open {
                let positions = positions(&catalog, id.0, &applied);
                if idle.get(&id).is_none_or(|idle| Some(&idle.positions) != positions.as_ref()) {
                    idle.remove(&id);
                    // A table gets one chance to be idle, so that the round ends.
                    let positions = positions.filter(|_| asked.insert(id));
                    steps.push(async move { (id, self.step(id, at_ms, positions).await) });
                }
            }
            if steps.is_empty() {
                break;
            }
            let mut steps = stream::iter(steps).buffer_unordered(CONCURRENT_TABLES_MAX);
            while let Some((id, step)) = steps.next().await {
                match step {
                    Ok(Step::Idle(found)) => {
                        idle.insert(id, found);
                        continue;
                    }
                    Ok(Step::Archived { had_barrier }) => {
                        files_ms.insert(id.0, at_ms);
                        barriers += u32::from(had_barrier);
                    }
                    Err(error) => tracing::debug!(table = %id.0, %error, "a table's changes are not archived yet"),
                }
                open.remove(&id);
            }
        }
        files_ms.extend(open.iter().filter_map(|id| Some((id.0, idle.get(id)?.files_ms))));
        (files_ms, barriers)
    }

    async fn step(&self, id: TableChain, at_ms: u64, positions: Option<Positions>) -> Result<Step, ArchiveError> {
        let logs = Vec::from_iter(self.archive.ask_all(id.0, &DescribeArchiveLog).await?.into_iter().map(|log| *log));
        let (files_ms, is_idle) = progress(&logs, id.1);
        if let Some(positions) = positions.filter(|_| is_idle) {
            return Ok(Step::Idle(Idle { positions, files_ms }));
        }
        let had_barrier = files_ms < at_ms;
        if had_barrier {
            self.archive.ask_all(id.0, &ArchiveBarrier { at_ms }).await?;
            self.archive.wait_until_archived(id, at_ms).await?;
        }
        Ok(Step::Archived { had_barrier })
    }

    /// Returns the last index of each replica that has applied its whole log. Unlike a read, this wakes no partition.
    async fn applied_indexes(&self) -> BTreeMap<ReplicaId, u64> {
        let reports = join_all(self.node.alive().into_iter().map(|node| self.node.report_of(node))).await;
        let replicas = reports.into_iter().flatten().flat_map(|report| report.replicas);
        replicas.filter(|one| one.applied_index == one.last_index).map(|one| (one.replica, one.last_index)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::testing;
    use stator_commands::archive::{BaseSnapshotProgress, ChainCursor, LogProgress};

    #[test]
    fn table_is_idle_only_without_intents_and_without_changes_after_the_files_of_its_slowest_partition() {
        let (chain, mut idle) = (ChainId(1), ArchiveLog::default());
        let log = LogProgress { resolved_ms: 5, latest_ms: 5, ..LogProgress::default() };
        let base_snapshot = BaseSnapshotProgress::Done { read_at: log.up_to };
        idle.status.chains.insert(chain, ChainCursor { after: log.up_to, log, files: Vec::new(), base_snapshot });
        assert_eq!([chain, ChainId(2)].map(|chain| progress(&[idle.clone()], chain)), [(5, true), (0, false)]);
        let changes: [fn(&mut ArchiveLog); 4] = [
            |log| log.status.chains.values_mut().for_each(|it| (it.log.latest_ms, it.log.resolved_ms) = (6, 7)),
            |log| log.has_intents = true,
            |log| log.last_change.0 += 1,
            |log| log.status.chains.values_mut().for_each(|cursor| cursor.log.latest_ms += 1),
        ];
        for change in changes {
            let mut busy = idle.clone();
            change(&mut busy);
            assert_eq!(progress(&[idle.clone(), busy], chain), (5, false));
        }
    }

    #[test]
    fn position_is_known_only_if_a_majority_has_the_longest_log() {
        let mut catalog = testing::cluster(3);
        testing::active(&mut catalog, testing::spec("t"));
        let table = catalog.table("t").expect("the table exists").id;
        let last = |indexes: &[u64]| {
            let partitions = catalog.routing().partitions(table);
            let replicas =
                partitions.flat_map(|one| voters(&one.members).map(|(id, _)| id).zip(indexes.iter().copied()));
            positions(&catalog, table, &replicas.collect()).map(|positions| positions[0].1)
        };
        assert_eq!([last(&[7, 7, 6]), last(&[7, 7]), last(&[7, 6, 6]), last(&[7])], [Some(7), Some(7), None, None]);
    }
}
