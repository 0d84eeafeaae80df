//! The `restore` workload transfers money between accounts in many partitions, and puts and deletes single items
//! ("notes"). Meanwhile the table is backed up, and restored from backups and to various points in time. Each restored
//! table is read, together with its global index, and then deleted.
//!
//! Each account lists the transfers that it took part in, so the checker can tell exactly which transfers a restored
//! table contains.

mod checker;
#[cfg(test)]
mod tests;

use crate::{
    backup_wire::{BackupAnswer, BackupCall, BackupStatus, RestoreSource},
    checking::item,
    client::{
        Answer, BoxFuture, Consistency, Expression, Failure, GLOBAL_INDEX, Item, Operation, PageSource, Shape,
        TableStatus, TransactItem,
    },
    history::Event,
    workload::{CheckResult, Session, Workload},
};
use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

pub const NAME: &str = "restore";

const ACCOUNTS: u64 = 12;
const NOTES: u64 = 16;
/// Approximate limit on the number of backups that exist at the same time.
const BACKUPS_MAX: usize = 3;
const TARGETS_MAX: usize = 2;
/// Maximum attempts to restore to a time inside the recovery window. Retries are needed because the node that gets the
/// request may have a wrong clock.
const RESTORE_ATTEMPTS_MAX: usize = 8;
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub struct Restores {
    table: String,
    state: Mutex<SharedState>,
}

/// State shared by all clients of the workload.
#[derive(Default)]
struct SharedState {
    /// The last unique number assigned to a transfer, a single-item write or a restored table.
    last_number: i64,
    backups: Vec<String>,
    /// The points in time that have been restored, in milliseconds since the Unix epoch.
    times: Vec<u64>,
    /// Restored tables that still have to be read and deleted. A client removes a table from the queue while working on
    /// it.
    targets: VecDeque<Target>,
    targets_count: usize,
    /// The backups and times that remain to be restored at the end of the run. `None` until the final reads start.
    final_sources: Option<Vec<RestoreSource>>,
}

/// The target table of a restore that was accepted or has an unknown outcome.
struct Target {
    name: String,
    is_read: bool,
}

fn account(number: u64) -> Item {
    item([("pk", format!("account {number}").into()), ("sk", 0.into())])
}

/// Builds a transfer between two accounts. The balance is stored in `grade`, the global index's partition key.
fn transfer(table: &str, number: i64, (from, to): (u64, u64), amount: i64) -> Operation {
    let half = |of: u64, amount: i64| {
        let values = [(":amount", amount.into()), (":none", Vec::new().into()), (":new", vec![number].into())];
        let update = Expression::new("SET l = list_append(if_not_exists(l, :none), :new) ADD grade :amount", values);
        TransactItem::Update { table: table.to_owned(), key: account(of), update, condition: None }
    };
    Operation::TransactWrite { writes: vec![half(from, -amount), half(to, amount)], token: None }
}

/// Builds a put of `number` to the note (non-account item) `which`, or a delete if `number` is `None`.
fn note(table: &str, which: u64, number: Option<i64>) -> Operation {
    let (table, mut key) = (table.to_owned(), item([("pk", format!("note {which}").into()), ("sk", 1.into())]));
    let Some(number) = number else { return Operation::Delete { table, key, condition: None } };
    key.insert("grade".to_owned(), number.into());
    Operation::Put { table, item: key, condition: None }
}

/// Builds a read of a whole table or index. One request is enough, because the tables are far smaller than a page.
fn read_whole(table: &str, of: PageSource) -> Operation {
    Operation::Page { table: table.to_owned(), of, consistency: Consistency::Strong, limit: None, after: None }
}

fn one_of<T: Clone>(session: &Session, all: &[T]) -> Option<T> {
    all.get(session.below(all.len() as u64) as usize).cloned()
}

fn not_yet<T>(reason: impl ToString) -> Result<T, Failure> {
    Err(Failure::Definite(reason.to_string()))
}

impl Restores {
    pub fn new(table: String) -> Restores {
        Restores { table, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, SharedState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn number(&self) -> i64 {
        let mut state = self.state();
        state.last_number += 1;
        state.last_number
    }

    async fn ask(&self, session: &Session, group: u64, call: BackupCall) -> Result<BackupAnswer, Failure> {
        match session.call_in(group, Operation::Backups { table: self.table.clone(), call }).await? {
            Answer::Backups(answer) => Ok(answer),
            other => not_yet(format!("unexpected response to a backup request: {other:?}")),
        }
    }

    async fn window(&self, session: &Session, group: u64) -> Result<Option<(u64, u64)>, Failure> {
        match self.ask(session, group, BackupCall::Window).await? {
            BackupAnswer::Window(window) => Ok(window),
            other => not_yet(format!("unexpected response to DescribeContinuousBackups: {other:?}")),
        }
    }

    /// Lists the table's backups and remembers their ARNs. This also finds backups whose CreateBackup got no response.
    async fn list(&self, session: &Session) -> Result<Vec<(String, BackupStatus)>, Failure> {
        let BackupAnswer::Backups(listed) = self.ask(session, 0, BackupCall::List).await? else {
            return not_yet("ListBackups did not return a list of backups");
        };
        self.state().backups = listed.iter().map(|(arn, _)| arn.clone()).collect();
        Ok(listed)
    }

    /// Creates a backup, or deletes a random one to make room.
    async fn back_up(&self, session: &Session) -> Result<(), Failure> {
        let backups = self.state().backups.clone();
        match one_of(session, &backups).filter(|_| backups.len() >= BACKUPS_MAX || session.below(4) == 0) {
            Some(arn) => self.ask(session, 0, BackupCall::Delete { arn }).await?,
            None => self.ask(session, 0, BackupCall::Create).await?,
        };
        self.list(session).await.map(drop)
    }

    async fn restore_random_source(&self, session: &Session) -> Result<(), Failure> {
        let (backup, again) = {
            let state = self.state();
            if state.targets_count >= TARGETS_MAX {
                return Ok(());
            }
            (one_of(session, &state.backups), one_of(session, &state.times))
        };
        let choice = session.below(8);
        if let Some(arn) = backup.filter(|_| choice < 3) {
            self.ask(session, 0, BackupCall::Describe { arn: arn.clone() }).await?;
            return self.restore(session, 0, RestoreSource::Backup(arn)).await.map(drop);
        }
        let Some((earliest_ms, latest_ms)) = self.window(session, 0).await? else { return Ok(()) };
        let at_ms = match (choice, again) {
            (0 | 3 | 4, _) => return self.restore(session, 0, RestoreSource::Latest).await.map(drop),
            (5, Some(at_ms)) => at_ms,
            (6, _) => [earliest_ms, latest_ms][session.below(2) as usize],
            _ => earliest_ms + session.below(latest_ms.saturating_sub(earliest_ms) + 1),
        };
        self.restore_to(session, at_ms).await
    }

    /// Restores the table to `at_ms`. Retries rejections as long as that time is inside the recovery window.
    async fn restore_to(&self, session: &Session, at_ms: u64) -> Result<(), Failure> {
        let group = session.history.new_group();
        for _ in 0..RESTORE_ATTEMPTS_MAX {
            let contains_time = |(earliest_ms, latest_ms)| (earliest_ms..=latest_ms).contains(&at_ms);
            if !self.window(session, group).await?.is_some_and(contains_time)
                || self.restore(session, group, RestoreSource::Time(at_ms)).await? != BackupAnswer::OutsideOfWindow
            {
                break;
            }
            session.context.sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    async fn restore(&self, session: &Session, group: u64, source: RestoreSource) -> Result<BackupAnswer, Failure> {
        let (name, is_of_time) =
            (format!("{}-{}", self.table, self.number()), !matches!(source, RestoreSource::Backup(_)));
        let outcome = self.ask(session, group, BackupCall::Restore { source, target: name.clone() }).await;
        let mut state = self.state();
        if let Ok(BackupAnswer::Restoring { .. }) | Err(Failure::Unknown(_)) = outcome {
            state.targets.push_back(Target { name, is_read: false });
            state.targets_count += 1;
        }
        if let (Ok(BackupAnswer::Restoring { at_ms }), true) = (&outcome, is_of_time) {
            state.times.push(*at_ms);
        }
        outcome
    }

    /// Reads and deletes the next restored table in the queue. Requeues the table if it is not ready or a request
    /// fails.
    async fn process_next_target(&self, session: &Session) -> Result<(), Failure> {
        let Some(mut target) = self.state().targets.pop_front() else { return Ok(()) };
        let outcome = self.read_and_delete(session, &mut target).await;
        let mut state = self.state();
        match outcome {
            Ok(()) => state.targets_count -= 1,
            Err(_) => state.targets.push_back(target),
        }
        outcome
    }

    async fn read_and_delete(&self, session: &Session, target: &mut Target) -> Result<(), Failure> {
        let table = target.name.clone();
        if !target.is_read {
            match session.call(Operation::DescribeTable { table: table.clone() }).await? {
                Answer::Table(TableStatus::Active) => {}
                // The restore may have failed. Record the range of restorable times in the history, so that the checker
                // can tell whether a failure was allowed.
                Answer::NoSuchTable => return self.window(session, 0).await.map(drop),
                other => return not_yet(format!("{table} is {other:?}")),
            }
            // Read the index first, because it must be complete as soon as the table is ACTIVE. Only the simulation
            // supports this strongly consistent index read.
            let _ = session.call(read_whole(&table, PageSource::Index { index: GLOBAL_INDEX.to_owned() })).await;
            session.call(read_whole(&table, PageSource::Scan)).await?;
            target.is_read = true;
        }
        session.call(Operation::DeleteTable { table }).await.map(drop)
    }

    /// Returns the sources for the final restores: all backups, and the start, middle and end of the recovery window.
    async fn list_final_sources(&self, session: &Session) -> Result<Vec<RestoreSource>, Failure> {
        let backups = self.list(session).await?;
        if let Some((arn, _)) = backups.iter().find(|(_, status)| *status == BackupStatus::Creating) {
            return not_yet(format!("{arn} is CREATING"));
        }
        let BackupAnswer::Window(Some((earliest_ms, latest_ms))) =
            self.ask(session, 0, BackupCall::Recovery { enabled: true }).await?
        else {
            return not_yet("point-in-time recovery has no restorable window yet");
        };
        let times = [
            RestoreSource::Time(earliest_ms),
            RestoreSource::Time(earliest_ms.midpoint(latest_ms)),
            RestoreSource::Latest,
        ];
        Ok(backups.into_iter().map(|(arn, _)| RestoreSource::Backup(arn)).chain(times).collect())
    }

    /// Makes progress on the restores that run at the end of the workload. Returns an error until all of their tables
    /// have been restored and read.
    async fn run_final_restores(&self, session: &Session) -> Result<(), Failure> {
        if self.state().final_sources.is_none() {
            let sources = self.list_final_sources(session).await?;
            self.state().final_sources = Some(sources);
        }
        let count = self.state().targets_count;
        let mut processed = Ok(());
        for _ in 0..count {
            processed = processed.and(self.process_next_target(session).await);
        }
        processed?;
        let sources = self.state().final_sources.clone().unwrap_or_default();
        for source in &sources {
            match source {
                RestoreSource::Time(at_ms) => self.restore_to(session, *at_ms).await?,
                other => drop(self.restore(session, 0, other.clone()).await?),
            }
            self.state().final_sources.iter_mut().for_each(|left| left.retain(|other| other != source));
        }
        if sources.is_empty() { Ok(()) } else { not_yet("the final restores have only just started") }
    }
}

impl Workload for Restores {
    fn name(&self) -> &'static str {
        NAME
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::GloballyIndexed)]
    }

    fn archived_table(&self) -> Option<String> {
        Some(self.table.clone())
    }

    fn changes_tables(&self) -> bool {
        true
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let from = session.below(ACCOUNTS);
            let accounts = (from, (from + 1 + session.below(ACCOUNTS - 1)) % ACCOUNTS);
            let (table, which) = (&self.table, session.below(NOTES));
            // Ignore the result, because it is already recorded in the history for the checker.
            let _ = match session.below(500) {
                0 => self.ask(session, 0, BackupCall::Recovery { enabled: false }).await.map(drop),
                1..10 => self.ask(session, 0, BackupCall::Recovery { enabled: true }).await.map(drop),
                10..22 => self.back_up(session).await,
                22..50 => self.restore_random_source(session).await,
                50..100 => self.process_next_target(session).await,
                100..190 => session.call(note(table, which, Some(self.number()))).await.map(drop),
                190..240 => session.call(note(table, which, None)).await.map(drop),
                amount => session.call(transfer(table, self.number(), accounts, amount as i64)).await.map(drop),
            };
        })
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.run_final_restores(session).await?;
            session.call(read_whole(&self.table, PageSource::Scan)).await.map(drop)
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        checker::check_restores(&self.table, history)
    }
}
