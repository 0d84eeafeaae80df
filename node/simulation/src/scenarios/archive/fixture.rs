//! The fixture for archive scenarios: a client that tracks the table's expected items and checks restores against them.

use crate::{
    archive::{broken_chains, leftovers},
    clock::true_wall_ms,
    cluster::Cluster,
    scenarios::{
        ScenarioResult,
        api_client::check_eq,
        context::{LONG_TIMEOUT, ScenarioContext, TABLE_NODES, run_prepared_scenario},
    },
    stores::{ArchiveSetup, Stores},
    wire,
};
use serde_json::Value as Json;
use stator_assembly::AllSettings;
use stator_backup_service::Settings;
use stator_catalog::{Catalog, archive::Chain};
use stator_item::NodeId;
use stator_workloads::{
    Answer, Consistency, Failure, Item, Operation, Outcome, PageSource,
    backup_wire::{BackupAnswer, BackupCall, BackupStatus, RestoreSource},
    client::TableStatus,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;

/// Maximum number of items in the test table.
pub const KEYS: i64 = 24;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The result of a scenario step. An error describes the check that failed.
pub type StepResult<T = ()> = Result<T, String>;
pub type Items = BTreeSet<Item>;

pub struct ArchiveFixture<'a> {
    pub ctx: &'a mut ScenarioContext,
    pub stores: Arc<Stores>,
    /// The items that the table is expected to contain.
    pub items: Items,
    /// A node that the fixture sends no requests to.
    pub avoided: Option<NodeId>,
    /// Number of writes so far.
    write_count: i64,
}

/// Returns backup settings with short intervals and with files that hold only three or four items.
pub fn small_settings() -> Settings {
    let (interval, deletion_delay) = (Duration::from_secs(1), Duration::from_secs(2));
    Settings {
        interval,
        deletion_delay,
        file_bytes: 128,
        builder_timeout: Duration::from_secs(4),
        ..Settings::default()
    }
}

/// How long a job may make no progress before it fails, under [`short_stall_settings`].
pub const STALL_TIMEOUT: Duration = Duration::from_secs(6);

pub fn short_stall_settings() -> Settings {
    Settings { stall_timeout: STALL_TIMEOUT, ..small_settings() }
}

/// Runs a backup scenario on a prefilled table, and then checks that all background backup work finishes.
pub fn with_fixture(
    seed: u64,
    settings: Settings,
    scenario: impl AsyncFnOnce(&mut ArchiveFixture<'_>) -> StepResult,
) -> ScenarioResult {
    with_custom_fixture(seed, AllSettings::default(), settings, scenario)
}

/// Like [`with_fixture`], but the nodes use the settings `all`.
pub fn with_custom_fixture(
    seed: u64,
    all: AllSettings,
    settings: Settings,
    scenario: impl AsyncFnOnce(&mut ArchiveFixture<'_>) -> StepResult,
) -> ScenarioResult {
    let setup = ArchiveSetup { settings, is_encrypted: seed.is_multiple_of(2) };
    let prepare = |cluster: &Cluster| *cluster.stores.setup.lock() = setup;
    run_prepared_scenario(&TABLE_NODES, seed, all, prepare, async |ctx| {
        let stores = ctx.cluster.stores.clone();
        let mut fixture = ArchiveFixture { ctx, stores, items: Items::new(), avoided: None, write_count: 0 };
        let steps = async {
            fixture.write(KEYS).await?;
            scenario(&mut fixture).await?;
            fixture.wait_until_idle().await
        };
        ScenarioResult { checks: 1, violations: steps.await.err().into_iter().collect() }
    })
}

pub fn ensure(condition: bool, otherwise: impl FnOnce() -> String) -> StepResult {
    if condition { Ok(()) } else { Err(otherwise()) }
}

pub fn ensure_eq<T: PartialEq + std::fmt::Debug>(description: &str, found: T, expected: T) -> StepResult {
    check_eq(description, found, expected).map_or(Ok(()), Err)
}

pub fn backup_operation(call: BackupCall) -> Operation {
    Operation::Backups { table: ScenarioContext::TABLE.to_owned(), call }
}

impl ArchiveFixture<'_> {
    pub fn catalog(&self) -> Arc<Catalog> {
        self.ctx.cluster.newest_catalog().unwrap_or_default()
    }

    /// Returns the table's backup chains, oldest first.
    pub fn chains(&self) -> Vec<Arc<Chain>> {
        self.catalog().archive.chains_of(self.ctx.table).cloned().collect()
    }

    pub fn now_ms(&self) -> u64 {
        true_wall_ms(self.ctx.now())
    }

    pub async fn wait_until(&self, description: &str, condition: impl Fn(&ArchiveFixture<'_>) -> bool) -> StepResult {
        let deadline = self.ctx.now() + LONG_TIMEOUT;
        while !condition(self) {
            ensure(self.ctx.now() < deadline, || {
                format!("timed out waiting for {description}; chains: {:?}", self.chains())
            })?;
            sleep(POLL_INTERVAL / 10).await;
        }
        Ok(())
    }

    /// Returns the catalog leader, which is the node that runs backups and restores.
    pub async fn controller(&self) -> StepResult<NodeId> {
        let cluster = &self.ctx.cluster;
        let leads =
            |id: &NodeId| Some(*id) != self.avoided && cluster.node(*id).is_some_and(|node| node.leads_catalog());
        self.wait_until("a catalog leader", |_| TABLE_NODES.iter().any(leads)).await?;
        Ok(TABLE_NODES.into_iter().find(leads).expect("a catalog leader was just found"))
    }

    pub async fn ask_through(&self, node: NodeId, operation: &Operation) -> Outcome {
        let (api, body) = wire::request(operation);
        let body: Json = serde_json::from_slice(&body).expect("requests are JSON");
        let answer = self.ctx.ask(node, api, body, RESPONSE_TIMEOUT).await;
        let (status, reply) = answer.ok_or_else(|| Failure::Unknown("no response".to_owned()))?;
        wire::outcome(operation, status, reply.to_string().as_bytes())
    }

    /// Sends the operation, and retries failures until it succeeds or times out.
    pub async fn ask(&self, operation: Operation) -> StepResult<Answer> {
        let deadline = self.ctx.now() + LONG_TIMEOUT;
        loop {
            let node =
                TABLE_NODES.into_iter().find(|id| Some(*id) != self.avoided && self.ctx.cluster.node(*id).is_some());
            match self.ask_through(node.unwrap_or(TABLE_NODES[0]), &operation).await {
                Ok(answer) => return Ok(answer),
                Err(Failure::Definite(_) | Failure::Unknown(_)) if self.ctx.now() < deadline => {
                    sleep(POLL_INTERVAL).await
                }
                Err(failure) => return Err(format!("{operation:?}: {failure:?}")),
            }
        }
    }

    pub async fn call(&self, call: BackupCall) -> StepResult<BackupAnswer> {
        match self.ask(backup_operation(call.clone())).await? {
            Answer::Backups(answer) => Ok(answer),
            other => Err(format!("unexpected response to {call:?}: {other:?}")),
        }
    }

    /// Performs `write_count` writes, cycling through the keys. Every seventh write is a delete.
    pub async fn write(&mut self, count: i64) -> StepResult {
        for _ in 0..count {
            self.write_count += 1;
            let (table, key) = (
                ScenarioContext::TABLE.to_owned(),
                Item::from([("pk".into(), format!("key {}", self.write_count % KEYS).into())]),
            );
            self.items.retain(|item| item["pk"] != key["pk"]);
            let write = if self.write_count % 7 == 0 {
                Operation::Delete { table, key, condition: None }
            } else {
                let item: Item = key.into_iter().chain([("n".to_owned(), self.write_count.into())]).collect();
                self.items.insert(item.clone());
                Operation::Put { table, item, condition: None }
            };
            let answer = self.ask(write).await?;
            ensure(answer == Answer::Written(None), || format!("unexpected response to a write: {answer:?}"))?;
        }
        Ok(())
    }

    /// Enables point-in-time recovery and waits until its base snapshot is complete.
    pub async fn enable_pitr(&self) -> StepResult {
        self.call(BackupCall::Recovery { enabled: true }).await?;
        self.wait_until("a complete base snapshot", |fixture| {
            fixture.chains().last().is_some_and(|chain| chain.has_base_snapshot())
        })
        .await
    }

    pub async fn window(&self) -> StepResult<(u64, u64)> {
        match self.call(BackupCall::Window).await? {
            BackupAnswer::Window(Some(window)) => Ok(window),
            other => Err(format!("expected a recovery window, got {other:?}")),
        }
    }

    /// Sends `call` and returns the ARN and status of the first backup in the response.
    pub async fn backup(&self, call: BackupCall) -> StepResult<(String, BackupStatus)> {
        match self.call(call).await? {
            BackupAnswer::Backups(backups) if !backups.is_empty() => Ok(backups[0].clone()),
            other => Err(format!("expected a backup, got {other:?}")),
        }
    }

    /// Waits until a backup is AVAILABLE.
    pub async fn wait_available(&self, arn: &str) -> StepResult<RestoreSource> {
        let deadline = self.ctx.now() + LONG_TIMEOUT;
        loop {
            match self.backup(BackupCall::Describe { arn: arn.to_owned() }).await?.1 {
                BackupStatus::Available => return Ok(RestoreSource::Backup(arn.to_owned())),
                BackupStatus::Creating if self.ctx.now() < deadline => sleep(POLL_INTERVAL).await,
                other => {
                    return Err(format!(
                        "the backup is {other:?} instead of AVAILABLE; broken chains: {:?}",
                        broken_chains(&self.catalog())
                    ));
                }
            }
        }
    }

    /// Returns an unused name for a restored table.
    pub fn target(&self) -> String {
        let catalog = self.catalog();
        (0..)
            .map(|number| format!("restored-{number}"))
            .find(|name| catalog.table(name).is_none())
            .expect("the sequence of names is infinite")
    }

    /// Starts a restore from `source` and returns the name of the new table.
    pub async fn start_restore(&self, source: &RestoreSource) -> StepResult<String> {
        let target = self.target();
        match self.call(BackupCall::Restore { source: source.clone(), target: target.clone() }).await? {
            BackupAnswer::Restoring { .. } => Ok(target),
            other => Err(format!("unexpected response to the restore of {source:?}: {other:?}")),
        }
    }

    /// Waits until a table is ACTIVE and returns its items.
    pub async fn read(&self, name: &str) -> StepResult<Items> {
        let (table, deadline) = (name.to_owned(), self.ctx.now() + LONG_TIMEOUT);
        loop {
            match self.ask(Operation::DescribeTable { table: table.clone() }).await? {
                Answer::Table(TableStatus::Active) => break,
                Answer::Table(TableStatus::Creating) if self.ctx.now() < deadline => sleep(POLL_INTERVAL).await,
                other => {
                    return Err(format!(
                        "table {name} did not become ACTIVE: {other:?}; restores: {:?}",
                        self.catalog().archive.restores
                    ));
                }
            }
        }
        let scan =
            Operation::Page { table, of: PageSource::Scan, consistency: Consistency::Strong, limit: None, after: None };
        match self.ask(scan).await? {
            Answer::Page { items, next: None } => Ok(items.into_iter().collect()),
            other => Err(format!("unexpected response to a scan of {name}: {other:?}")),
        }
    }

    /// Checks that the items of a restored table equal one of the sets in `one_of`, and then deletes the table.
    pub async fn check_contents(&self, name: &str, one_of: &[&Items]) -> StepResult {
        let found = self.read(name).await?;
        ensure(one_of.contains(&&found), || {
            let (missing, unexpected): (Vec<_>, Vec<_>) =
                (one_of[0].difference(&found).collect(), found.difference(one_of[0]).collect());
            format!(
                "table {name} has {} missing and {} unexpected items; first of each: {:?}, {:?}",
                missing.len(),
                unexpected.len(),
                missing.first(),
                unexpected.first()
            )
        })?;
        self.ask(Operation::DeleteTable { table: name.to_owned() }).await?;
        self.wait_until("the deletion of the table", |fixture| fixture.catalog().table(name).is_none()).await
    }

    pub async fn check_restore(&self, source: &RestoreSource, expected: &Items) -> StepResult {
        let name = self.start_restore(source).await?;
        self.check_contents(&name, &[expected]).await.map_err(|wrong| format!("{source:?}: {wrong}"))
    }

    /// Returns the current time as a restore source, together with the items that the table contains now.
    pub async fn point_in_time(&self) -> (RestoreSource, Items) {
        // Wait, because a write's timestamp may be a few milliseconds ahead of the clock: each time a backup or restore
        // chooses its point in time, the timestamps of later writes skip to the next millisecond.
        sleep(POLL_INTERVAL).await;
        let point_in_time = (RestoreSource::Time(self.now_ms()), self.items.clone());
        sleep(POLL_INTERVAL).await;
        point_in_time
    }

    pub async fn check_outside_window(&self, source: &RestoreSource) -> StepResult {
        let target = self.target();
        let answer = self.call(BackupCall::Restore { source: source.clone(), target }).await?;
        ensure(answer == BackupAnswer::OutsideOfWindow, || {
            format!("{source:?} is outside the recovery window, but the response is {answer:?}")
        })
    }

    pub async fn wait_until_idle(&self) -> StepResult {
        let broken = broken_chains(&self.catalog());
        ensure(broken.is_empty(), || broken.join("; "))?;
        let left = || leftovers(&self.ctx.cluster, true);
        let waited = self.wait_until("the archive to become idle", |_| left().is_empty()).await;
        waited.map_err(|_| format!("the archive did not become idle: {}", left().join("; ")))
    }
}
