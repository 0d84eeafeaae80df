//! Schedules the anti-entropy passes of global tables and runs them (`docs/design/anti-entropy.md`).

mod metrics;

use crate::anti_entropy::{Limits, PassError, RateLimit, continue_pass};
use prometheus_client::registry::Registry;
use stator_catalog::{
    Catalog,
    anti_entropy::{Pass, PassChange, TablePasses, is_replicated},
};
use stator_cluster::Node;
use stator_item::TableId;
use stator_jobs::{Job, Jobs};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::Semaphore;

/// Maximum number of concurrently active anti-entropy passes, which bounds their memory use. Passes take turns at every
/// checkpoint, so a large table or a stalled pass does not block the others.
const ACTIVE_PASSES_MAX: usize = 4;
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait between two attempts at a stalled anti-entropy pass.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(300);
/// If a node becomes the catalog leader within this time after starting up and first syncing its catalog copy, it
/// assumes that the whole cluster has restarted.
const STARTUP_WINDOW: Duration = Duration::from_secs(60);

/// For each table, the number of the first anti-entropy pass (a comparison of the table between regions) that begins
/// after this node has started. Unset until the node knows whether the whole cluster has restarted.
type StartupPasses = OnceLock<BTreeMap<TableId, u64>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AntiEntropySettings {
    /// The time between the starts of two consecutive anti-entropy passes over a table.
    pub interval: Duration,
    /// Rate limit, per region, for the row bytes read by the anti-entropy passes that this region runs.
    pub bytes_per_second: u64,
    /// Bytes of rows that one digest covers, at most 1 MiB.
    pub page_bytes: u64,
    /// Whether every table gets an anti-entropy pass after the cluster has started, because the cluster's disks may
    /// have been rolled back.
    pub pass_at_startup: bool,
}

impl Default for AntiEntropySettings {
    fn default() -> AntiEntropySettings {
        AntiEntropySettings {
            interval: Duration::from_secs(86_400),
            bytes_per_second: 16 << 20,
            page_bytes: 1 << 20,
            pass_at_startup: false,
        }
    }
}

pub(crate) fn start(jobs: &Jobs, settings: AntiEntropySettings, registry: &mut Registry) {
    let node = &jobs.node;
    metrics::register(node, registry);
    let AntiEntropySettings { interval, bytes_per_second, page_bytes, pass_at_startup } = settings;
    let limits = Limits { page_bytes, rate: RateLimit::new(bytes_per_second) };
    let startup = Arc::new(StartupPasses::new());
    if pass_at_startup {
        node.run("anti-entropy startup", schedule_startup_passes(node.clone(), jobs.poll_interval, startup.clone()));
    } else {
        startup.get_or_init(BTreeMap::new);
    }
    let passes = Passes { node: node.clone(), interval, startup, limits, working: Semaphore::new(ACTIVE_PASSES_MAX) };
    jobs.run_controller(passes);
}

/// If this node leads the catalog within [`STARTUP_WINDOW`], records in `startup` that every table needs a new
/// anti-entropy pass. Passes are identified by number and not by start time, because the clock of a restored machine
/// may be wrong.
async fn schedule_startup_passes(node: Arc<Node>, poll_interval: Duration, startup: Arc<StartupPasses>) {
    let environment = node.environment();
    // This node's copy of the catalog may lack the latest anti-entropy passes until the Raft log is replayed.
    let catalog = loop {
        if let Some(catalog) = node.fresh_catalog(node.deadline(CHANGE_TIMEOUT)).await {
            break catalog;
        }
        environment.sleep(poll_interval).await;
    };
    let numbers: BTreeMap<TableId, u64> =
        catalog.anti_entropy.tables.iter().map(|(table, passes)| (*table, passes.next_number())).collect();
    drop(catalog);
    let end = environment.clock.elapsed() + STARTUP_WINDOW;
    while !numbers.is_empty() && environment.clock.elapsed() < end {
        if node.leads_catalog() {
            tracing::info!(tables = numbers.len(), "scheduled an anti-entropy pass of each global table after startup");
            startup.get_or_init(|| numbers);
            return;
        }
        environment.sleep(poll_interval).await;
    }
    startup.get_or_init(BTreeMap::new);
}

struct Passes {
    node: Arc<Node>,
    interval: Duration,
    startup: Arc<StartupPasses>,
    limits: Limits,
    working: Semaphore,
}

/// Returns the number of the anti-entropy pass (one comparison of the table between regions) that should be running
/// now, if any. A running pass whose number is below `number_min` still completes, and a new pass starts right after
/// it. If it were aborted instead, frequent node restarts could keep a large table from ever being fully compared.
///
/// A pass with a resolution is replaced, though. After a rollback it would apply the operator's choice to differences
/// that the operator has never seen.
fn due_pass(
    passes: &TablePasses,
    replicas_version: u64,
    number_min: u64,
    now_ms: u64,
    interval: Duration,
) -> Option<u64> {
    let is_due = match (&passes.running, &passes.finished) {
        (Some(running), _) if running.resolution.is_some() && running.number < number_min => true,
        (Some(running), _) if running.replicas_version == replicas_version => return Some(running.number),
        (None, Some(finished)) if finished.replicas_version == replicas_version && finished.number >= number_min => {
            // Use the absolute time difference, because the last anti-entropy run's start time is in the future if a
            // clock was ahead.
            u128::from(now_ms.abs_diff(finished.started_ms)) >= interval.as_millis()
        }
        _ => true,
    };
    is_due.then(|| passes.next_number())
}

impl Passes {
    fn running(&self, (table, number): (TableId, u64)) -> Option<Pass> {
        let catalog = self.node.catalog();
        catalog.anti_entropy.tables.get(&table)?.running.clone().filter(|pass| pass.number == number)
    }

    fn due_in(&self, catalog: &Catalog, table: TableId) -> Option<u64> {
        let global = catalog.regions().table(table).filter(|_| is_replicated(catalog, table))?;
        let Some(passes) = catalog.anti_entropy.tables.get(&table) else { return Some(1) };
        if self.startup.get().is_none() && passes.running.as_ref().is_some_and(|pass| pass.resolution.is_some()) {
            return None;
        }
        let number_min = self.startup.get().and_then(|numbers| numbers.get(&table)).copied().unwrap_or(0);
        due_pass(passes, global.version(), number_min, self.node.environment().clock.wall_ms(), self.interval)
    }

    /// Logs the differences between regions that were found since `before`, and the end of the anti-entropy pass.
    fn log(&self, table: TableId, before: &Pass) {
        let catalog = self.node.catalog();
        let Some((passes, table)) = catalog.anti_entropy.tables.get(&table).zip(catalog.table_by_id(table)) else {
            return;
        };
        let Some(pass) = passes.running.iter().chain(&passes.finished).find(|pass| pass.number == before.number) else {
            return;
        };
        let (table, then, now) = (&table.name, before.counts, pass.counts);
        let (repaired, undecided, resolved) = (now.repaired, now.undecided, now.resolved);
        if repaired > then.repaired || undecided > then.undecided || resolved > then.resolved {
            tracing::warn!(
                table,
                repaired,
                undecided,
                resolved,
                "anti-entropy found items that differ between regions"
            );
        }
        if passes.running.is_none() {
            tracing::info!(table, compared = now.compared, repaired, undecided, "an anti-entropy pass is complete");
        }
    }
}

impl Job for Passes {
    const NAME: &'static str = "anti-entropy";
    const CONCURRENCY: usize = usize::MAX;
    /// The table's id and the number of the anti-entropy pass.
    type Id = (TableId, u64);
    type Error = PassError;

    fn due(&self, catalog: &Catalog) -> Vec<(TableId, u64)> {
        catalog.regions().tables().filter_map(|(table, _)| Some((table, self.due_in(catalog, table)?))).collect()
    }

    async fn work(&self, &(table, number): &(TableId, u64)) -> Result<(), PassError> {
        let _turn = self.working.acquire().await;
        if self.due_in(&self.node.catalog(), table) != Some(number) {
            return Ok(());
        }
        let Some(pass) = self.running((table, number)) else {
            let start = PassChange::Start { number, resolution: None };
            self.node.change(start.of(table), self.node.deadline(CHANGE_TIMEOUT)).await?;
            return Ok(());
        };
        continue_pass(&self.node, table, &pass, &self.limits).await?;
        self.log(table, &pass);
        Ok(())
    }

    fn progress(&self, _catalog: &Catalog, id: &(TableId, u64)) -> u64 {
        self.running(*id).map_or(0, |pass| pass.step)
    }

    async fn failed(&self, &(table, number): &(TableId, u64), error: PassError, stalled: Duration) {
        let problem = error.to_string();
        tracing::debug!(%table, problem, "anti-entropy pass is blocked; will retry");
        let pass = self.running((table, number)).filter(|_| !matches!(error, PassError::Superseded));
        if let Some(pass) = pass.filter(|pass| pass.problem.as_ref() != Some(&problem)) {
            // Ignore a failure to record why anti-entropy is stalled, because the next attempt reports the reason
            // again.
            let fail = PassChange::Fail { number, step: pass.step, problem };
            let _ = self.node.change(fail.of(table), self.node.deadline(CHANGE_TIMEOUT)).await;
        }
        self.node.environment().sleep((stalled / 10).min(RETRY_DELAY_MAX)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::anti_entropy::Resolution;

    #[test]
    fn anti_entropy_is_due_after_the_interval_or_when_the_replica_regions_have_changed() {
        let pass = Some(Pass { number: 4, started_ms: 50_000, replicas_version: 7, ..Pass::default() });
        let finished = TablePasses { finished: pass.clone(), ..TablePasses::default() };
        let running = TablePasses { running: pass, ..TablePasses::default() };
        for (passes, replicas_version, now_ms, expected) in [
            (&finished, 7, 59_999, None),
            (&finished, 7, 60_000, Some(5)),
            (&finished, 7, 40_000, Some(5)),
            (&finished, 8, 50_000, Some(5)),
            (&running, 7, 99_000, Some(4)),
            (&running, 8, 50_000, Some(5)),
        ] {
            assert_eq!(due_pass(passes, replicas_version, 0, now_ms, Duration::from_secs(10)), expected, "{now_ms}");
        }
    }

    #[test]
    fn anti_entropy_pass_with_a_resolution_is_replaced_if_it_began_before_the_cluster_started() {
        let running = Some(Pass { number: 4, resolution: Some(Resolution::Delete), ..Pass::default() });
        let passes = TablePasses { running, ..TablePasses::default() };
        assert_eq!([4, 5].map(|number_min| due_pass(&passes, 0, number_min, 0, Duration::MAX)), [Some(4), Some(5)]);
    }

    #[test]
    fn anti_entropy_finishes_its_interrupted_run_before_it_starts_the_next_one() {
        let pass = |number| Some(Pass { number, ..Pass::default() });
        let due =
            |running, finished| due_pass(&TablePasses { running, finished, progress_ms: 0 }, 0, 5, 0, Duration::MAX);
        assert_eq!(due(pass(4), pass(3)), Some(4));
        assert_eq!(due(None, pass(4)), Some(5));
        assert_eq!(due(None, pass(5)), None);
    }
}
