//! Lives of chains, backups, restores and schedules.

mod backups;
mod chains;
mod restores;
mod safeguards;

use super::*;
use crate::{
    CatalogRefusal, Change, Outcome, Stamp, TableStatus,
    step::tests::{
        cluster, create,
        samples::{active, described, step_at},
        spec,
    },
};

struct World {
    catalog: Catalog,
    table: TableId,
    now_ms: u64,
}

impl World {
    fn new() -> World {
        let mut world = World { catalog: cluster(1), table: TableId(0), now_ms: 100 * DAY_MS };
        let Ok(Outcome::Table(table)) = world.step(create(spec("music"))) else { panic!("a table is made") };
        world.step(Change::TableReady { id: table.id, version: 1 }).unwrap();
        World { table: table.id, ..world }
    }

    fn step(&mut self, change: impl Into<Change>) -> Result<Outcome, CatalogRefusal> {
        let outcome = step_at(&mut self.catalog, change, self.now_ms);
        assert_eq!(Catalog::decode(&self.catalog.encode()).as_ref(), Ok(&self.catalog));
        outcome
    }

    fn inventory(&mut self) -> &mut Inventory {
        Arc::make_mut(&mut self.catalog.archive)
    }

    /// A second table, with point-in-time recovery.
    fn other_table(&mut self) -> (TableId, ChainId) {
        let table = active(&mut self.catalog, spec("other"));
        self.step(ArchiveChange::Recovery { table: "other".into(), days: Some(1) }).unwrap();
        (table, self.catalog.archive.last_chain)
    }

    fn recover(&mut self, days: Option<u8>) {
        self.step(ArchiveChange::Recovery { table: "music".into(), days }).unwrap();
    }

    /// Whether the step changed the chain.
    fn chain(&mut self, chain: ChainId, change: ChainChange) -> bool {
        self.step(ArchiveChange::Chain(self.table, chain, change)) == Ok(Outcome::Done)
    }

    /// The latest chain begins now, and has its copy.
    fn copy(&mut self) -> ChainId {
        let chain = self.catalog.archive.last_chain;
        assert!(self.chain(chain, ChainChange::Begun { from_ms: self.now_ms, key: None }));
        assert!(self.chain(chain, ChainChange::Described { version: 1 }));
        chain
    }

    fn backup(&mut self, change: ArchiveChange) -> JobId {
        let Ok(Outcome::Job(id)) = self.step(change) else { panic!("a backup is made") };
        id
    }

    fn restore(&mut self, source: RestoreSource, name: &str) -> Result<Outcome, CatalogRefusal> {
        self.step(restores::begin(source, name, self.now_ms))
    }

    fn drops(&mut self, chain: ChainId) -> bool {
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
fn a_chain_ends_when_its_successor_has_a_copy_and_goes_after_the_period() {
    let mut world = World::new();
    world.recover(Some(2));
    assert_eq!(world.earliest_ms(), None);
    let (begun_ms, first) = (world.now_ms, world.copy());
    world.now_ms += DAY_MS;
    assert!(world.chain(first, ChainChange::Outgrown));
    let until_ms = world.now_ms + 5;
    assert!(!world.chain(first, ChainChange::End { until_ms }));
    let second = world.copy();
    assert!(world.chain(first, ChainChange::End { until_ms }));

    let (inventory, table) = (world.catalog.archive.clone(), world.table);
    let at = |at_ms| inventory.chain_at(table, at_ms).map(|chain| chain.id);
    assert_eq!(
        [begun_ms - 1, begun_ms, world.now_ms - 1, world.now_ms].map(at),
        [None, Some(first), Some(first), Some(second)]
    );
    let between = |after_ms, up_to_ms| inventory.chains_between(table, after_ms, up_to_ms);
    assert_eq!(between(begun_ms, until_ms + 9), Some(vec![(first, until_ms), (second, until_ms + 9)]));
    assert_eq!(between(begun_ms, until_ms), Some(vec![(first, until_ms)]));
    assert_eq!(between(until_ms, until_ms + 9), Some(vec![(second, until_ms + 9)]));
    assert_eq!(between(begun_ms - 1, until_ms), None);

    assert_eq!(world.earliest_ms(), Some(begun_ms));
    world.now_ms = until_ms + 2 * DAY_MS;
    assert!(!world.drops(first), "it has the period's first moment");
    world.now_ms += 1;
    assert!(world.drops(first) && !world.drops(second));
    assert_eq!(world.earliest_ms(), Some(until_ms + 1));
    assert!(!world.chain(first, ChainChange::Forget), "the partitions would keep their logs for ever");
    assert!(world.chain(first, ChainChange::Released) && world.chain(first, ChainChange::Forget));
}

#[test]
fn a_broken_chain_fails_its_backups_and_the_window_begins_anew() {
    let mut world = World::new();
    world.recover(Some(35));
    let (first, backup) = (world.copy(), world.backup(daily()));
    world.now_ms += 1_000;
    assert!(world.chain(first, ChainChange::Break { reason: "away".into() }));
    assert_eq!(world.catalog.archive.backups[&backup].state, BackupState::Failed("away".into()));
    assert_eq!(world.step(ArchiveChange::Backup(backup, BackupChange::Stored)), Ok(Outcome::Unchanged));
    world.now_ms += 1_000;
    world.copy();
    assert_eq!(world.earliest_ms(), Some(world.now_ms));
    assert!(!world.drops(first), "its files can still be restored by hand");
}

#[test]
fn the_window_start_moves_once_the_recovery_period_is_full_or_a_chain_breaks() {
    let mut world = World::new();
    let has_moved = |world: &World, now_ms: u64| world.catalog.archive.has_window_start_moved(world.table, now_ms);
    world.recover(Some(2));
    let (chain, full_ms) = (world.copy(), world.now_ms + 2 * DAY_MS);
    assert!(!has_moved(&world, full_ms));
    assert!(has_moved(&world, full_ms + 1), "an incremental export from the old start would miss changes");

    assert!(world.chain(chain, ChainChange::Break { reason: "away".into() }));
    world.now_ms += 1_000;
    world.copy();
    assert!(has_moved(&world, world.now_ms));
}

#[test]
fn recovery_is_starting_until_its_first_chain_or_the_successor_of_a_broken_one_has_begun() {
    let mut world = World::new();
    let is_starting = |world: &World| world.catalog.archive.is_recovery_starting(world.table);
    assert!(!is_starting(&world));
    world.recover(Some(35));
    for _ in 0..2 {
        assert!(is_starting(&world));
        let chain = world.copy();
        assert!(!is_starting(&world));
        assert!(world.chain(chain, ChainChange::Break { reason: "away".into() }));
    }
}

#[test]
fn a_backup_keeps_its_chain_and_serves_one_restore_at_a_time() {
    let mut world = World::new();
    let (backup, chain) = (world.backup(daily()), world.copy());
    let source = RestoreSource::Backup(backup);
    let delete = ArchiveChange::Backup(backup, BackupChange::Delete);
    assert_eq!(world.restore(source.clone(), "one"), Err(ArchiveRefusal::BackupNotReady.into()));
    assert!(!world.chain(chain, ChainChange::End { until_ms: 0 }) && world.catalog.archive.is_writing(world.table));
    world.step(ArchiveChange::Backup(backup, BackupChange::Stored)).unwrap();
    assert!(world.chain(chain, ChainChange::End { until_ms: 0 }) && !world.drops(chain));
    assert_eq!(world.step(ArchiveChange::Claim(9)), Ok(Outcome::Unchanged), "the archive has files that are needed");

    let Ok(Outcome::Table(table)) = world.restore(source.clone(), "one") else { panic!("a restore begins") };
    assert_eq!(world.step(Change::TableReady { id: table.id, version: 1 }), Ok(Outcome::Unchanged));
    assert_eq!(world.restore(source.clone(), "two"), Err(ArchiveRefusal::RestoredAlready.into()));
    assert_eq!(world.restore(source.clone(), "one"), Err(ArchiveRefusal::TargetInUse("one".into()).into()));
    assert_eq!(world.restore(source, "music"), Err(ArchiveRefusal::TargetExists("music".into()).into()));
    assert_eq!(world.step(delete.clone()), Err(ArchiveRefusal::BackupInUse.into()));

    world.step(ArchiveChange::Restore(RestoreChange::Fail { table: table.id, reason: "gone".into() })).unwrap();
    assert_eq!(world.step(ArchiveChange::Restore(RestoreChange::Finish { table: table.id })), Ok(Outcome::Unchanged));
    assert_eq!(world.catalog.table("one").map(|table| table.status), Some(TableStatus::Deleting));
    assert_eq!(world.step(delete.clone()), Ok(Outcome::Done));
    assert_eq!(world.step(delete), Err(ArchiveRefusal::NoSuchBackup.into()));
    assert!(world.drops(chain));
}

#[test]
fn a_restore_keeps_its_chain_when_recovery_is_disabled() {
    let mut world = World::new();
    world.recover(Some(1));
    let (table, chain) = (world.table, world.copy());
    for number in 0..RESTORES_MAX {
        world.restore(RestoreSource::Chain(table, chain), &format!("copy-{number}")).unwrap();
    }
    assert!(matches!(world.restore(RestoreSource::Chain(table, chain), "more"), Err(CatalogRefusal::LimitExceeded(_))));
    world.recover(None);
    assert!(!world.drops(chain));
    assert_eq!(world.restore(RestoreSource::Chain(table, chain), "more"), Err(ArchiveRefusal::OutsideOfWindow.into()));
}

#[test]
fn a_table_that_is_deleted_leaves_a_backup_for_35_days() {
    let mut world = World::new();
    world.recover(Some(1));
    let chain = world.copy();
    world.step(Change::DeleteTable { name: "music".into() }).unwrap();
    let id = JobId { created_ms: world.now_ms, number: 0 };
    assert_eq!(world.catalog.archive.backups[&id].name, "music$DeletedTableBackup");
    world.step(ArchiveChange::Backup(id, BackupChange::Stored)).unwrap();
    let expires_ms = world.now_ms + 35 * DAY_MS;
    let refused = world.step(ArchiveChange::Backup(id, BackupChange::Delete));
    assert_eq!(refused, Err(ArchiveRefusal::SystemBackup { expires_ms }.into()));
    for (now_ms, is_gone) in [(expires_ms - 1, false), (expires_ms, true)] {
        world.step(ArchiveChange::Backup(id, BackupChange::Expire { now_ms })).unwrap();
        assert_eq!(world.drops(chain), is_gone);
    }
}

#[test]
fn the_last_backup_of_a_table_begins_anew_when_its_chain_breaks_but_not_for_ever() {
    let mut world = World::new();
    world.recover(Some(1));
    let mut chain = world.copy();
    world.now_ms += 1_000;
    world.step(Change::DeleteTable { name: "music".into() }).unwrap();
    let id = JobId { created_ms: world.now_ms, number: 0 };
    for _ in 0..10 {
        world.step(ArchiveChange::Backup(id, BackupChange::Cut(Moment::default()))).unwrap();
        assert!(world.chain(chain, ChainChange::Break { reason: "damaged".into() }));
        chain = world.copy();
        let backup = &world.catalog.archive.backups[&id];
        assert_eq!((&backup.state, backup.chain, backup.moment), (&BackupState::Creating, chain, None));
        assert!(world.catalog.archive.is_writing(world.table));
    }
    assert!(world.chain(chain, ChainChange::Break { reason: "damaged".into() }));
    assert_eq!(world.catalog.archive.backups[&id].state, BackupState::Failed("damaged".into()));
}

#[test]
fn a_schedule_is_late_without_a_whole_backup_and_keeps_its_last_one() {
    let mut world = World::new();
    world.step(ArchiveChange::Schedule { table: "music".into(), every_and_keep_ms: Some((1_000, 1_500)) }).unwrap();
    let due = || ArchiveChange::ScheduledBackup { table: "music".into(), number: 1 };
    let first = world.backup(due());
    world.now_ms += 5_000;
    assert_eq!(world.step(due()), Ok(Outcome::Unchanged), "the last one is still being made");
    assert_eq!(world.catalog.archive.late_ms("music", world.now_ms), 5_000);
    world.step(ArchiveChange::Backup(first, BackupChange::Stored)).unwrap();
    let has_expired =
        |world: &World| world.catalog.archive.has_expired(&world.catalog.archive.backups[&first], world.now_ms);
    let second = world.backup(due());
    assert!(!has_expired(&world));
    world.step(ArchiveChange::Backup(second, BackupChange::Stored)).unwrap();
    assert!(has_expired(&world));
    assert_eq!((world.catalog.archive.late_ms("music", world.now_ms), world.step(due())), (0, Ok(Outcome::Unchanged)));
}
