//! Money moves between accounts of many partitions and single items come and go, while the table is backed up, and restored from backups
//! and to all kinds of moments. Each restored table is read, with its global index, and deleted.
//!
//! An account lists the transfers that it took part in, so a restored table tells exactly which ones it has: `restore/judge.rs`.

mod judge;
#[cfg(test)]
mod tests;

use crate::{
    backup_wire::{BackupAnswer, BackupCall, BackupStatus, Source},
    client::{
        Answer, BoxFuture, Consistency, Expression, Failure, GLOBAL_INDEX, Item, Operation, PageOf, Shape, TableStatus,
        TransactItem,
    },
    history::Event,
    judging::item,
    workload::{Judgement, Session, Workload},
};
use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

pub const NAME: &str = "restore";

const ACCOUNTS: u64 = 12;
const NOTES: u64 = 16;
/// Backups that are kept at once, and restored tables that are there at once, roughly.
const BACKUPS_MAX: usize = 3;
const TARGETS_MAX: usize = 2;
/// So often a time is asked for that the window has: the node that is asked may have a wrong clock.
const TIME_TRIES: usize = 8;
const TRY_AGAIN_AFTER: Duration = Duration::from_millis(500);

pub struct Restores {
    table: String,
    known: Mutex<Known>,
}

/// What the clients tell each other.
#[derive(Default)]
struct Known {
    /// Of transfers, notes and restored tables.
    last_number: i64,
    backups: Vec<String>,
    /// Times that were restored.
    times: Vec<u64>,
    /// Whoever looks after one takes it out meanwhile.
    targets: VecDeque<Target>,
    targets_count: usize,
    /// What is still to be restored when all has healed; `None` before.
    last: Option<Vec<Source>>,
}

/// A table that is being restored, or may be.
struct Target {
    name: String,
    is_read: bool,
}

fn account(number: u64) -> Item {
    item([("pk", format!("account {number}").into()), ("sk", 0.into())])
}

/// The balance is the key of the global index.
fn transfer(table: &str, number: i64, (from, to): (u64, u64), amount: i64) -> Operation {
    let half = |of: u64, amount: i64| {
        let values = [(":amount", amount.into()), (":none", Vec::new().into()), (":new", vec![number].into())];
        let update = Expression::new("SET l = list_append(if_not_exists(l, :none), :new) ADD grade :amount", values);
        TransactItem::Update { table: table.to_owned(), key: account(of), update, condition: None }
    };
    Operation::TransactWrite { writes: vec![half(from, -amount), half(to, amount)], token: None }
}

/// Puts a note with that number, or deletes it.
fn note(table: &str, which: u64, number: Option<i64>) -> Operation {
    let (table, mut key) = (table.to_owned(), item([("pk", format!("note {which}").into()), ("sk", 1.into())]));
    let Some(number) = number else { return Operation::Delete { table, key, condition: None } };
    key.insert("grade".to_owned(), number.into());
    Operation::Put { table, item: key, condition: None }
}

/// The tables are far smaller than a page.
fn whole(table: &str, of: PageOf) -> Operation {
    Operation::Page { table: table.to_owned(), of, consistency: Consistency::Strong, limit: None, after: None }
}

fn one_of<T: Clone>(session: &Session, all: &[T]) -> Option<T> {
    all.get(session.below(all.len() as u64) as usize).cloned()
}

fn not_yet<T>(what: impl ToString) -> Result<T, Failure> {
    Err(Failure::Definite(what.to_string()))
}

impl Restores {
    pub fn new(table: String) -> Restores {
        Restores { table, known: Mutex::default() }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn number(&self) -> i64 {
        let mut known = self.known();
        known.last_number += 1;
        known.last_number
    }

    async fn ask(&self, session: &Session, group: u64, call: BackupCall) -> Result<BackupAnswer, Failure> {
        match session.call_in(group, Operation::Backups { table: self.table.clone(), call }).await? {
            Answer::Backups(answer) => Ok(answer),
            other => not_yet(format!("it was answered {other:?}")),
        }
    }

    async fn window(&self, session: &Session, group: u64) -> Result<Option<(u64, u64)>, Failure> {
        match self.ask(session, group, BackupCall::Window).await? {
            BackupAnswer::Window(window) => Ok(window),
            other => not_yet(format!("the window is {other:?}")),
        }
    }

    /// Also finds those whose CreateBackup had no answer.
    async fn list(&self, session: &Session) -> Result<Vec<(String, BackupStatus)>, Failure> {
        let BackupAnswer::Backups(listed) = self.ask(session, 0, BackupCall::List).await? else {
            return not_yet("there is no list");
        };
        self.known().backups = listed.iter().map(|(arn, _)| arn.clone()).collect();
        Ok(listed)
    }

    /// Makes a backup, or room for one.
    async fn back_up(&self, session: &Session) -> Result<(), Failure> {
        let backups = self.known().backups.clone();
        match one_of(session, &backups).filter(|_| backups.len() >= BACKUPS_MAX || session.below(4) == 0) {
            Some(arn) => self.ask(session, 0, BackupCall::Delete { arn }).await?,
            None => self.ask(session, 0, BackupCall::Create).await?,
        };
        self.list(session).await.map(drop)
    }

    async fn restore_something(&self, session: &Session) -> Result<(), Failure> {
        let (backup, again) = {
            let known = self.known();
            if known.targets_count >= TARGETS_MAX {
                return Ok(());
            }
            (one_of(session, &known.backups), one_of(session, &known.times))
        };
        let choice = session.below(8);
        if let Some(arn) = backup.filter(|_| choice < 3) {
            self.ask(session, 0, BackupCall::Describe { arn: arn.clone() }).await?;
            return self.restore(session, 0, Source::Backup(arn)).await.map(drop);
        }
        let Some((earliest_ms, latest_ms)) = self.window(session, 0).await? else { return Ok(()) };
        let at_ms = match (choice, again) {
            (0 | 3 | 4, _) => return self.restore(session, 0, Source::Latest).await.map(drop),
            (5, Some(at_ms)) => at_ms,
            (6, _) => [earliest_ms, latest_ms][session.below(2) as usize],
            _ => earliest_ms + session.below(latest_ms.saturating_sub(earliest_ms) + 1),
        };
        self.restore_to(session, at_ms).await
    }

    /// Asks for a time for as long as the window has it.
    async fn restore_to(&self, session: &Session, at_ms: u64) -> Result<(), Failure> {
        let group = session.history.new_group();
        for _ in 0..TIME_TRIES {
            let has_it = |(earliest_ms, latest_ms)| (earliest_ms..=latest_ms).contains(&at_ms);
            if !self.window(session, group).await?.is_some_and(has_it)
                || self.restore(session, group, Source::Time(at_ms)).await? != BackupAnswer::OutsideOfWindow
            {
                break;
            }
            session.surroundings.sleep(TRY_AGAIN_AFTER).await;
        }
        Ok(())
    }

    async fn restore(&self, session: &Session, group: u64, source: Source) -> Result<BackupAnswer, Failure> {
        let (name, is_of_time) = (format!("{}-{}", self.table, self.number()), !matches!(source, Source::Backup(_)));
        let outcome = self.ask(session, group, BackupCall::Restore { source, target: name.clone() }).await;
        let mut known = self.known();
        if let Ok(BackupAnswer::Restoring { .. }) | Err(Failure::Unknown(_)) = outcome {
            known.targets.push_back(Target { name, is_read: false });
            known.targets_count += 1;
        }
        if let (Ok(BackupAnswer::Restoring { at_ms }), true) = (&outcome, is_of_time) {
            known.times.push(*at_ms);
        }
        outcome
    }

    /// Takes one of the restored tables a step further.
    async fn look_after(&self, session: &Session) -> Result<(), Failure> {
        let Some(mut target) = self.known().targets.pop_front() else { return Ok(()) };
        let outcome = self.read_and_delete(session, &mut target).await;
        let mut known = self.known();
        match outcome {
            Ok(()) => known.targets_count -= 1,
            Err(_) => known.targets.push_back(target),
        }
        outcome
    }

    async fn read_and_delete(&self, session: &Session, target: &mut Target) -> Result<(), Failure> {
        let table = target.name.clone();
        if !target.is_read {
            match session.call(Operation::DescribeTable { table: table.clone() }).await? {
                Answer::Table(TableStatus::Active) => {}
                // The window shows whether a restore may have failed.
                Answer::NoSuchTable => return self.window(session, 0).await.map(drop),
                other => return not_yet(format!("{table} is {other:?}")),
            }
            // The index first: it is whole from the moment on in which the table is ACTIVE. Only the simulation can read it so.
            let _ = session.call(whole(&table, PageOf::Index { index: GLOBAL_INDEX.to_owned() })).await;
            session.call(whole(&table, PageOf::Scan)).await?;
            target.is_read = true;
        }
        session.call(Operation::DeleteTable { table }).await.map(drop)
    }

    /// The backups, and both ends and the middle of the window.
    async fn last_sources(&self, session: &Session) -> Result<Vec<Source>, Failure> {
        let backups = self.list(session).await?;
        if let Some((arn, _)) = backups.iter().find(|(_, status)| *status == BackupStatus::Creating) {
            return not_yet(format!("{arn} is CREATING"));
        }
        let BackupAnswer::Window(Some((earliest_ms, latest_ms))) =
            self.ask(session, 0, BackupCall::Recovery { enabled: true }).await?
        else {
            return not_yet("there is no window");
        };
        let times = [Source::Time(earliest_ms), Source::Time(earliest_ms.midpoint(latest_ms)), Source::Latest];
        Ok(backups.into_iter().map(|(arn, _)| Source::Backup(arn)).chain(times).collect())
    }

    /// An error for as long as anything is still to be restored or read.
    async fn restore_last(&self, session: &Session) -> Result<(), Failure> {
        if self.known().last.is_none() {
            let sources = self.last_sources(session).await?;
            self.known().last = Some(sources);
        }
        let count = self.known().targets_count;
        let mut looked = Ok(());
        for _ in 0..count {
            looked = looked.and(self.look_after(session).await);
        }
        looked?;
        let sources = self.known().last.clone().unwrap_or_default();
        for source in &sources {
            match source {
                Source::Time(at_ms) => self.restore_to(session, *at_ms).await?,
                other => drop(self.restore(session, 0, other.clone()).await?),
            }
            self.known().last.iter_mut().for_each(|left| left.retain(|other| other != source));
        }
        if sources.is_empty() { Ok(()) } else { not_yet("the last restores have just begun") }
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

    fn turn<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let from = session.below(ACCOUNTS);
            let accounts = (from, (from + 1 + session.below(ACCOUNTS - 1)) % ACCOUNTS);
            let (table, which) = (&self.table, session.below(NOTES));
            // Every outcome is in the history.
            let _ = match session.below(500) {
                0 => self.ask(session, 0, BackupCall::Recovery { enabled: false }).await.map(drop),
                1..10 => self.ask(session, 0, BackupCall::Recovery { enabled: true }).await.map(drop),
                10..22 => self.back_up(session).await,
                22..50 => self.restore_something(session).await,
                50..100 => self.look_after(session).await,
                100..190 => session.call(note(table, which, Some(self.number()))).await.map(drop),
                190..240 => session.call(note(table, which, None)).await.map(drop),
                amount => session.call(transfer(table, self.number(), accounts, amount as i64)).await.map(drop),
            };
        })
    }

    fn last_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.restore_last(session).await?;
            session.call(whole(&self.table, PageOf::Scan)).await.map(drop)
        })
    }

    fn check(&self, history: &[Event]) -> Judgement {
        judge::judge(&self.table, history)
    }
}
