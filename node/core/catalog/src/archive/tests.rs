//! Tests the lifecycles of backups, backup chains, restores and backup schedules.

mod backups;
mod builds;
mod chains;
mod restores;
mod safeguards;

use super::*;
use crate::{
    CatalogRefusal, Change, Outcome, Stamp, TableStatus,
    step::tests::{
        cluster, create,
        samples::{active, description_mut, step_at},
        spec,
    },
};

struct Fixture {
    catalog: Catalog,
    table: TableId,
    now_ms: u64,
}

impl Fixture {
    fn new() -> Fixture {
        let mut fixture = Fixture { catalog: cluster(1), table: TableId(0), now_ms: 100 * DAY_MS };
        let Ok(Outcome::Table(table)) = fixture.step(create(spec("music"))) else {
            panic!("CreateTable should return the table")
        };
        fixture.step(Change::TableReady { id: table.id, version: 1 }).unwrap();
        Fixture { table: table.id, ..fixture }
    }

    fn step(&mut self, change: impl Into<Change>) -> Result<Outcome, CatalogRefusal> {
        let outcome = step_at(&mut self.catalog, change, self.now_ms);
        assert_eq!(Catalog::decode(&self.catalog.encode()).as_ref(), Ok(&self.catalog));
        outcome
    }

    fn inventory(&mut self) -> &mut Inventory {
        Arc::make_mut(&mut self.catalog.archive)
    }

    /// Creates a second table with point-in-time recovery enabled, and returns its id and its backup chain.
    fn other_table(&mut self) -> (TableId, ChainId) {
        let table = active(&mut self.catalog, spec("other"));
        self.step(ArchiveChange::Recovery { table: "other".into(), days: Some(1) }).unwrap();
        (table, self.catalog.archive.last_chain)
    }

    fn set_recovery_days(&mut self, days: Option<u8>) {
        self.step(ArchiveChange::Recovery { table: "music".into(), days }).unwrap();
    }

    /// Applies a change to a backup chain and returns whether it had an effect.
    fn chain(&mut self, chain: ChainId, change: ChainChange) -> bool {
        self.step(ArchiveChange::Chain(self.table, chain, change)) == Ok(Outcome::Done)
    }

    /// Starts the newest backup chain at the current time, marks its base snapshot as complete, and returns its id.
    fn open_latest_chain(&mut self) -> ChainId {
        let chain = self.catalog.archive.last_chain;
        assert!(self.chain(chain, ChainChange::Started { from_ms: self.now_ms, key: None }));
        assert!(self.chain(chain, ChainChange::ManifestWritten { version: 1 }));
        chain
    }

    fn backup(&mut self, change: ArchiveChange) -> JobId {
        let Ok(Outcome::Job(id)) = self.step(change) else { panic!("the change should create a backup") };
        id
    }

    /// Reports the backup's point in time, for its current chain.
    fn barrier(&mut self, id: JobId, point_in_time: PointInTime) -> Result<Outcome, CatalogRefusal> {
        let chain = self.catalog.archive.backups[&id].chain;
        self.step(ArchiveChange::Backup(id, BackupChange::BarrierOn(chain, point_in_time)))
    }

    /// Reports that the backup is stored, after giving it a point in time if it has none.
    fn store(&mut self, id: JobId) -> Result<Outcome, CatalogRefusal> {
        self.barrier(id, PointInTime { at_ms: id.created_ms, ..PointInTime::default() })?;
        let chain = self.catalog.archive.backups[&id].chain;
        self.step(ArchiveChange::Backup(id, BackupChange::StoredOn(chain)))
    }

    fn restore(&mut self, source: RestoreSource, name: &str) -> Result<Outcome, CatalogRefusal> {
        self.step(restores::start_change(source, name, self.now_ms))
    }

    fn try_drop(&mut self, chain: ChainId) -> bool {
        self.chain(chain, ChainChange::Drop { now_ms: self.now_ms })
    }

    fn earliest_ms(&self) -> Option<u64> {
        self.catalog.archive.earliest_ms(self.table, self.now_ms)
    }
}

fn daily() -> ArchiveChange {
    ArchiveChange::CreateBackup { table: "music".into(), name: "daily".into(), number: 7 }
}

#[test]
fn recovery_window_under_a_time_scale_starts_that_much_later() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(2));
    fixture.open_latest_chain();
    fixture.now_ms += 3 * DAY_MS;
    assert_eq!(fixture.earliest_ms(), Some(fixture.now_ms - 2 * DAY_MS));
    fixture.step(ArchiveChange::TimeScale(crate::TimeScale(4.try_into().unwrap()))).unwrap();
    assert_eq!(fixture.earliest_ms(), Some(fixture.now_ms - DAY_MS / 2));
}

#[test]
fn replaced_backup_chain_is_kept_until_it_falls_out_of_the_pitr_period() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(2));
    assert_eq!(fixture.earliest_ms(), None);
    let (started_ms, first) = (fixture.now_ms, fixture.open_latest_chain());
    fixture.now_ms += DAY_MS;
    assert!(fixture.chain(first, ChainChange::RequestRollover));
    let until_ms = fixture.now_ms + 5;
    assert!(!fixture.chain(first, ChainChange::End { until_ms }));
    let second = fixture.open_latest_chain();
    assert!(fixture.chain(first, ChainChange::End { until_ms }));

    let (inventory, table) = (fixture.catalog.archive.clone(), fixture.table);
    let at = |at_ms| inventory.chain_at(table, at_ms).map(|chain| chain.id);
    assert_eq!(
        [started_ms - 1, started_ms, fixture.now_ms - 1, fixture.now_ms].map(at),
        [None, Some(first), Some(first), Some(second)]
    );
    let between = |after_ms, up_to_ms| inventory.chains_between(table, after_ms, up_to_ms);
    assert_eq!(between(started_ms, until_ms + 9), Some(vec![(first, until_ms), (second, until_ms + 9)]));
    assert_eq!(between(started_ms, until_ms), Some(vec![(first, until_ms)]));
    assert_eq!(between(until_ms, until_ms + 9), Some(vec![(second, until_ms + 9)]));
    assert_eq!(between(started_ms - 1, until_ms), None);

    assert_eq!(fixture.earliest_ms(), Some(started_ms));
    fixture.now_ms = until_ms + 2 * DAY_MS;
    assert!(!fixture.try_drop(first), "the chain still covers the start of the recovery period");
    fixture.now_ms += 1;
    assert!(fixture.try_drop(first) && !fixture.try_drop(second));
    assert_eq!(fixture.earliest_ms(), Some(until_ms + 1));
    assert!(
        !fixture.chain(first, ChainChange::Forget),
        "removing an unreleased chain would make partitions retain their logs forever"
    );
    assert!(fixture.chain(first, ChainChange::Released) && fixture.chain(first, ChainChange::Forget));
}

#[test]
fn backup_chain_failure_fails_its_backups_and_restarts_the_pitr_window() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(35));
    let (first, backup) = (fixture.open_latest_chain(), fixture.backup(daily()));
    fixture.now_ms += 1_000;
    assert!(fixture.chain(first, ChainChange::Break { reason: "away".into() }));
    assert_eq!(fixture.catalog.archive.backups[&backup].state, BackupState::Failed("away".into()));
    assert_eq!(fixture.store(backup), Ok(Outcome::Unchanged));
    fixture.now_ms += 1_000;
    fixture.open_latest_chain();
    assert_eq!(fixture.earliest_ms(), Some(fixture.now_ms));
    assert!(!fixture.try_drop(first), "a broken chain must be kept, because its files can still be restored manually");
}

#[test]
fn earliest_restorable_time_advances_once_the_recovery_period_is_full_or_backups_fail() {
    let mut fixture = Fixture::new();
    let has_moved =
        |fixture: &Fixture, now_ms: u64| fixture.catalog.archive.has_window_start_moved(fixture.table, now_ms);
    fixture.set_recovery_days(Some(2));
    let (chain, full_ms) = (fixture.open_latest_chain(), fixture.now_ms + 2 * DAY_MS);
    assert!(!has_moved(&fixture, full_ms));
    assert!(has_moved(&fixture, full_ms + 1), "an incremental export from the old start would miss changes");

    assert!(fixture.chain(chain, ChainChange::Break { reason: "away".into() }));
    fixture.now_ms += 1_000;
    fixture.open_latest_chain();
    assert!(has_moved(&fixture, fixture.now_ms));
}

#[test]
fn pitr_is_reported_as_starting_until_a_healthy_backup_chain_is_recording() {
    let mut fixture = Fixture::new();
    let is_starting = |fixture: &Fixture| fixture.catalog.archive.is_recovery_starting(fixture.table);
    assert!(!is_starting(&fixture));
    fixture.set_recovery_days(Some(35));
    for _ in 0..2 {
        assert!(is_starting(&fixture));
        let chain = fixture.open_latest_chain();
        assert!(!is_starting(&fixture));
        assert!(fixture.chain(chain, ChainChange::Break { reason: "away".into() }));
    }
}

#[test]
fn backup_files_cannot_be_deleted_while_a_backup_or_restore_needs_them() {
    let mut fixture = Fixture::new();
    let (backup, chain) = (fixture.backup(daily()), fixture.open_latest_chain());
    let source = RestoreSource::Backup(backup);
    let delete = ArchiveChange::Backup(backup, BackupChange::Delete);
    assert_eq!(fixture.restore(source.clone(), "one"), Err(ArchiveRefusal::BackupNotReady.into()));
    assert!(
        !fixture.chain(chain, ChainChange::End { until_ms: 0 })
            && fixture.catalog.archive.has_active_chain(fixture.table)
    );
    fixture.store(backup).unwrap();
    assert!(fixture.chain(chain, ChainChange::End { until_ms: 0 }) && !fixture.try_drop(chain));
    assert_eq!(
        fixture.step(ArchiveChange::Claim(9)),
        Ok(Outcome::Unchanged),
        "the archive must not be replaced while its files are needed"
    );

    let Ok(Outcome::Table(table)) = fixture.restore(source.clone(), "one") else { panic!("the restore should start") };
    assert_eq!(fixture.step(Change::TableReady { id: table.id, version: 1 }), Ok(Outcome::Unchanged));
    assert_eq!(fixture.restore(source.clone(), "two"), Err(ArchiveRefusal::RestoreInProgress.into()));
    assert_eq!(fixture.restore(source.clone(), "one"), Err(ArchiveRefusal::TargetInUse("one".into()).into()));
    assert_eq!(fixture.restore(source, "music"), Err(ArchiveRefusal::TargetExists("music".into()).into()));
    assert_eq!(fixture.step(delete.clone()), Err(ArchiveRefusal::BackupInUse.into()));

    fixture.step(ArchiveChange::Restore(RestoreChange::Fail { table: table.id, reason: "gone".into() })).unwrap();
    assert_eq!(fixture.step(ArchiveChange::Restore(RestoreChange::Finish { table: table.id })), Ok(Outcome::Unchanged));
    assert_eq!(fixture.catalog.table("one").map(|table| table.status), Some(TableStatus::Deleting));
    assert_eq!(fixture.step(delete.clone()), Ok(Outcome::Done));
    assert_eq!(fixture.step(delete), Err(ArchiveRefusal::NoSuchBackup.into()));
    assert!(fixture.try_drop(chain));
}

#[test]
fn disabling_pitr_keeps_the_backup_chain_that_a_running_restore_reads() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(1));
    let (table, chain) = (fixture.table, fixture.open_latest_chain());
    for number in 0..RESTORES_MAX {
        fixture.restore(RestoreSource::Chain(table, chain), &format!("copy-{number}")).unwrap();
    }
    assert!(matches!(
        fixture.restore(RestoreSource::Chain(table, chain), "more"),
        Err(CatalogRefusal::LimitExceeded(_))
    ));
    fixture.set_recovery_days(None);
    assert!(!fixture.try_drop(chain));
    assert_eq!(
        fixture.restore(RestoreSource::Chain(table, chain), "more"),
        Err(ArchiveRefusal::OutsideOfWindow.into())
    );
}

#[test]
fn final_backup_of_deleted_table_is_kept_for_35_days() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(1));
    let chain = fixture.open_latest_chain();
    fixture.step(Change::DeleteTable { name: "music".into() }).unwrap();
    let id = JobId { created_ms: fixture.now_ms, number: 0 };
    assert_eq!(fixture.catalog.archive.backups[&id].name, "music$DeletedTableBackup");
    fixture.store(id).unwrap();
    let expires_ms = fixture.now_ms + 35 * DAY_MS;
    let refused = fixture.step(ArchiveChange::Backup(id, BackupChange::Delete));
    assert_eq!(refused, Err(ArchiveRefusal::SystemBackup { expires_ms }.into()));
    for (now_ms, is_gone) in [(expires_ms - 1, false), (expires_ms, true)] {
        fixture.step(ArchiveChange::Backup(id, BackupChange::Expire { now_ms })).unwrap();
        assert_eq!(fixture.try_drop(chain), is_gone);
    }
}

#[test]
fn final_backup_of_deleted_table_is_retried_on_a_new_chain_after_each_failure() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(1));
    let mut chain = fixture.open_latest_chain();
    fixture.now_ms += 1_000;
    fixture.step(Change::DeleteTable { name: "music".into() }).unwrap();
    let id = JobId { created_ms: fixture.now_ms, number: 0 };
    for _ in 0..10 {
        fixture.barrier(id, PointInTime::default()).unwrap();
        assert!(fixture.chain(chain, ChainChange::Break { reason: "damaged".into() }));
        chain = fixture.open_latest_chain();
        let backup = &fixture.catalog.archive.backups[&id];
        assert_eq!((&backup.state, backup.chain, backup.point_in_time), (&BackupState::Creating, chain, None));
        assert!(fixture.catalog.archive.has_active_chain(fixture.table));
    }
}

#[test]
fn scheduled_backup_does_not_expire_until_the_next_one_completes() {
    let mut fixture = Fixture::new();
    fixture
        .step(ArchiveChange::Schedule { table: "music".into(), interval_and_retention_ms: Some((1_000, 1_500)) })
        .unwrap();
    let due = || ArchiveChange::ScheduledBackup { table: "music".into(), number: 1 };
    let first = fixture.backup(due());
    fixture.now_ms += 5_000;
    assert_eq!(
        fixture.step(due()),
        Ok(Outcome::Unchanged),
        "no new backup may start while the previous one is being created"
    );
    assert_eq!(fixture.catalog.archive.overdue_ms("music", fixture.now_ms), 5_000);
    fixture.store(first).unwrap();
    let has_expired = |fixture: &Fixture| {
        fixture.catalog.archive.has_expired(&fixture.catalog.archive.backups[&first], fixture.now_ms)
    };
    let second = fixture.backup(due());
    assert!(!has_expired(&fixture));
    fixture.store(second).unwrap();
    assert!(has_expired(&fixture));
    assert_eq!(
        (fixture.catalog.archive.overdue_ms("music", fixture.now_ms), fixture.step(due())),
        (0, Ok(Outcome::Unchanged))
    );
}
