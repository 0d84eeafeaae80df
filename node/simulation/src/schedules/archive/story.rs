//! What the schedules of the archive are told with: a client that knows what the table holds, and restores it.

use crate::{
    archive::{broken_chains, leftovers},
    clock::right_wall_ms,
    schedules::{
        Played,
        asking::unequal,
        stage::{AMPLE, HOLDERS, Stage, play_prepared},
    },
    stores::{ArchiveSetup, Stores},
    wire,
};
use serde_json::Value as Json;
use stator_backups::Settings;
use stator_catalog::{Catalog, archive::Chain};
use stator_item::NodeId;
use stator_jobs::AllSettings;
use stator_workloads::{
    Answer, Consistency, Failure, Item, Operation, Outcome, PageOf,
    backup_wire::{BackupAnswer, BackupCall, BackupStatus, Source},
    client::TableStatus,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;

/// Items that the table has at most.
pub const KEYS: i64 = 24;
const ANSWER_MAX: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// An error says what was not true.
pub type Told<T = ()> = Result<T, String>;
pub type Items = BTreeSet<Item>;

pub struct Story<'a> {
    pub stage: &'a mut Stage,
    pub stores: Arc<Stores>,
    /// What the table holds.
    pub items: Items,
    /// A node that is not asked.
    pub avoided: Option<NodeId>,
    /// Of writes.
    count: i64,
}

/// Files of three or four items, and short times.
pub fn small() -> Settings {
    let (interval, dropped_kept_for) = (Duration::from_secs(1), Duration::from_secs(2));
    Settings { interval, dropped_kept_for, file_bytes: 128, ..Settings::default() }
}

/// For how long a job may get nowhere with [`impatient`] settings.
pub const STALLED_MAX: Duration = Duration::from_secs(6);

pub fn impatient() -> Settings {
    Settings { stalled_max: STALLED_MAX, ..small() }
}

/// Plays a story that begins with a full table. In the end the archive comes to rest.
pub fn tell(seed: u64, settings: Settings, told: impl AsyncFnOnce(&mut Story<'_>) -> Told) -> Played {
    tell_with(seed, AllSettings::default(), settings, told)
}

/// The same on nodes with these settings.
pub fn tell_with(
    seed: u64,
    all: AllSettings,
    settings: Settings,
    told: impl AsyncFnOnce(&mut Story<'_>) -> Told,
) -> Played {
    let setup = ArchiveSetup { settings, is_encrypted: seed.is_multiple_of(2) };
    let prepare = |stores: &Stores| *stores.setup.lock() = setup;
    play_prepared(&HOLDERS, seed, all, prepare, async |stage| {
        let stores = stage.cluster.stores.clone();
        let mut story = Story { stage, stores, items: Items::new(), avoided: None, count: 0 };
        let whole = async {
            story.write(KEYS).await?;
            told(&mut story).await?;
            story.comes_to_rest().await
        };
        Played { moments: 1, broken: whole.await.err().into_iter().collect() }
    })
}

pub fn ensure(is_so: bool, otherwise: impl FnOnce() -> String) -> Told {
    if is_so { Ok(()) } else { Err(otherwise()) }
}

pub fn same<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Told {
    unequal(what, found, expected).map_or(Ok(()), Err)
}

pub fn of_backups(call: BackupCall) -> Operation {
    Operation::Backups { table: Stage::TABLE.to_owned(), call }
}

impl Story<'_> {
    pub fn catalog(&self) -> Arc<Catalog> {
        self.stage.cluster.newest_catalog().unwrap_or_default()
    }

    /// Those of the table, the oldest first.
    pub fn chains(&self) -> Vec<Arc<Chain>> {
        self.catalog().archive.chains_of(self.stage.table).cloned().collect()
    }

    pub fn now_ms(&self) -> u64 {
        right_wall_ms(self.stage.now())
    }

    pub async fn until(&self, what: &str, is_so: impl Fn(&Story<'_>) -> bool) -> Told {
        let by = self.stage.now() + AMPLE;
        while !is_so(self) {
            ensure(self.stage.now() < by, || format!("never came: {what}: {:?}", self.chains()))?;
            sleep(LOOK_EVERY / 10).await;
        }
        Ok(())
    }

    /// The node that leads the catalog, and so does the work of backups and restores.
    pub async fn controller(&self) -> Told<NodeId> {
        let cluster = &self.stage.cluster;
        let leads =
            |id: &NodeId| Some(*id) != self.avoided && cluster.node(*id).is_some_and(|node| node.leads_catalog());
        self.until("a leader of the catalog", |_| HOLDERS.iter().any(leads)).await?;
        Ok(HOLDERS.into_iter().find(leads).expect("it was just seen"))
    }

    pub async fn ask_through(&self, node: NodeId, operation: &Operation) -> Outcome {
        let (api, body) = wire::request(operation);
        let body: Json = serde_json::from_slice(&body).expect("requests are JSON");
        let answer = self.stage.ask(node, api, body, ANSWER_MAX).await;
        let (status, reply) = answer.ok_or_else(|| Failure::Unknown("no answer".to_owned()))?;
        wire::outcome(operation, status, reply.to_string().as_bytes())
    }

    /// Asks until there is an answer.
    pub async fn ask(&self, operation: Operation) -> Told<Answer> {
        let by = self.stage.now() + AMPLE;
        loop {
            let node =
                HOLDERS.into_iter().find(|id| Some(*id) != self.avoided && self.stage.cluster.node(*id).is_some());
            match self.ask_through(node.unwrap_or(HOLDERS[0]), &operation).await {
                Ok(answer) => return Ok(answer),
                Err(Failure::Definite(_) | Failure::Unknown(_)) if self.stage.now() < by => sleep(LOOK_EVERY).await,
                Err(failure) => return Err(format!("{operation:?}: {failure:?}")),
            }
        }
    }

    pub async fn call(&self, call: BackupCall) -> Told<BackupAnswer> {
        match self.ask(of_backups(call.clone())).await? {
            Answer::Backups(answer) => Ok(answer),
            other => Err(format!("{call:?} is answered {other:?}")),
        }
    }

    /// So many writes, to one key after the other; now and then a delete.
    pub async fn write(&mut self, count: i64) -> Told {
        for _ in 0..count {
            self.count += 1;
            let (table, key) =
                (Stage::TABLE.to_owned(), Item::from([("pk".into(), format!("key {}", self.count % KEYS).into())]));
            self.items.retain(|item| item["pk"] != key["pk"]);
            let write = if self.count % 7 == 0 {
                Operation::Delete { table, key, condition: None }
            } else {
                let item: Item = key.into_iter().chain([("n".to_owned(), self.count.into())]).collect();
                self.items.insert(item.clone());
                Operation::Put { table, item, condition: None }
            };
            let answer = self.ask(write).await?;
            ensure(answer == Answer::Written(None), || format!("a write is answered {answer:?}"))?;
        }
        Ok(())
    }

    /// Enables point-in-time recovery, and waits for its copy.
    pub async fn recover(&self) -> Told {
        self.call(BackupCall::Recovery { enabled: true }).await?;
        self.until("a whole copy", |story| story.chains().last().is_some_and(|chain| chain.is_copied())).await
    }

    pub async fn window(&self) -> Told<(u64, u64)> {
        match self.call(BackupCall::Window).await? {
            BackupAnswer::Window(Some(window)) => Ok(window),
            other => Err(format!("the window is {other:?}")),
        }
    }

    /// Of the first backup that the answer has: ARN and status.
    pub async fn backup(&self, call: BackupCall) -> Told<(String, BackupStatus)> {
        match self.call(call).await? {
            BackupAnswer::Backups(backups) if !backups.is_empty() => Ok(backups[0].clone()),
            other => Err(format!("a backup was expected, not {other:?}")),
        }
    }

    /// Waits until a backup is AVAILABLE.
    pub async fn available(&self, arn: &str) -> Told<Source> {
        let by = self.stage.now() + AMPLE;
        loop {
            match self.backup(BackupCall::Describe { arn: arn.to_owned() }).await?.1 {
                BackupStatus::Available => return Ok(Source::Backup(arn.to_owned())),
                BackupStatus::Creating if self.stage.now() < by => sleep(LOOK_EVERY).await,
                other => return Err(format!("a backup is {other:?} in the end: {:?}", broken_chains(&self.catalog()))),
            }
        }
    }

    /// A name for a restored table.
    pub fn target(&self) -> String {
        let catalog = self.catalog();
        (0..)
            .map(|number| format!("restored-{number}"))
            .find(|name| catalog.table(name).is_none())
            .expect("there is no end")
    }

    /// Returns the name of the new table.
    pub async fn begin_restore(&self, source: &Source) -> Told<String> {
        let target = self.target();
        match self.call(BackupCall::Restore { source: source.clone(), target: target.clone() }).await? {
            BackupAnswer::Restoring { .. } => Ok(target),
            other => Err(format!("the restore of {source:?} is answered {other:?}")),
        }
    }

    /// What a table holds, once it is ACTIVE.
    pub async fn read(&self, name: &str) -> Told<Items> {
        let (table, by) = (name.to_owned(), self.stage.now() + AMPLE);
        loop {
            match self.ask(Operation::DescribeTable { table: table.clone() }).await? {
                Answer::Table(TableStatus::Active) => break,
                Answer::Table(TableStatus::Creating) if self.stage.now() < by => sleep(LOOK_EVERY).await,
                other => return Err(format!("{name} is {other:?}: {:?}", self.catalog().archive.restores)),
            }
        }
        let scan =
            Operation::Page { table, of: PageOf::Scan, consistency: Consistency::Strong, limit: None, after: None };
        match self.ask(scan).await? {
            Answer::Page { items, next: None } => Ok(items.into_iter().collect()),
            other => Err(format!("a scan of {name} is answered {other:?}")),
        }
    }

    /// A restored table holds one of these. It is deleted then.
    pub async fn holds(&self, name: &str, one_of: &[&Items]) -> Told {
        let found = self.read(name).await?;
        ensure(one_of.contains(&&found), || {
            let (lacked, odd): (Vec<_>, Vec<_>) =
                (one_of[0].difference(&found).collect(), found.difference(one_of[0]).collect());
            format!(
                "{name} lacks {} items and has {} others: {:?}, {:?}",
                lacked.len(),
                odd.len(),
                lacked.first(),
                odd.first()
            )
        })?;
        self.ask(Operation::DeleteTable { table: name.to_owned() }).await?;
        self.until("the end of a table", |story| story.catalog().table(name).is_none()).await
    }

    pub async fn restores(&self, source: &Source, expected: &Items) -> Told {
        let name = self.begin_restore(source).await?;
        self.holds(&name, &[expected]).await.map_err(|wrong| format!("{source:?}: {wrong}"))
    }

    /// A time at which the table holds what it holds now.
    pub async fn moment(&self) -> (Source, Items) {
        // A write may be later than the clock by some milliseconds, as each cut ends one.
        sleep(LOOK_EVERY).await;
        let moment = (Source::Time(self.now_ms()), self.items.clone());
        sleep(LOOK_EVERY).await;
        moment
    }

    pub async fn is_refused(&self, source: &Source) -> Told {
        let target = self.target();
        let answer = self.call(BackupCall::Restore { source: source.clone(), target }).await?;
        ensure(answer == BackupAnswer::OutsideOfWindow, || {
            format!("{source:?} is not in the window, and is answered {answer:?}")
        })
    }

    pub async fn comes_to_rest(&self) -> Told {
        let broken = broken_chains(&self.catalog());
        ensure(broken.is_empty(), || broken.join("; "))?;
        let left = || leftovers(&self.stage.cluster, true);
        let waited = self.until("rest", |_| left().is_empty()).await;
        waited.map_err(|_| format!("the archive does not come to rest: {}", left().join("; ")))
    }
}
