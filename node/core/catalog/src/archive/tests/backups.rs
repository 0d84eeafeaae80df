//! What each step does to a backup, when backups expire, and when schedules make them.

use super::*;
use crate::{
    ChangeId, ReplicaStatus,
    step::tests::samples::{make_global, numbered_tags},
};
use BackupKind::{Scheduled, System, User};
use BackupState::{Available, Creating, Deleted, Failed};

impl World {
    /// Adds a backup of a table of that name that was begun at that time and expires at 100.
    fn put_backup(&mut self, table: &str, kind: BackupKind, state: BackupState, now_ms: u64) -> Backup {
        let table = crate::TableDescription { name: table.into(), ..described(&mut self.catalog, self.table).clone() };
        let id = self.inventory().add_backup(&table, (String::new(), kind), 0, &Stamp { now_ms });
        let backup = Arc::make_mut(self.inventory().backups.get_mut(&id).unwrap());
        (backup.state, backup.expires_ms) = (state, Some(100));
        backup.clone()
    }

    fn schedule(&mut self, every_and_keep_ms: Option<(u64, u64)>) -> Outcome {
        self.step(ArchiveChange::Schedule { table: "music".into(), every_and_keep_ms }).unwrap()
    }
}

fn states() -> [BackupState; 4] {
    [Creating, Available, Failed("away".into()), Deleted]
}

fn scheduled() -> ArchiveChange {
    ArchiveChange::ScheduledBackup { table: "music".into(), number: 1 }
}

#[test]
fn a_step_changes_a_backup_only_in_the_states_that_it_fits() {
    let moment = Moment { at_ms: 1, items: 2, bytes: 3 };
    for (place, state) in states().into_iter().enumerate() {
        let mut world = World::new();
        let backup = world.put_backup("music", User, state, 1);
        assert_eq!((backup.is_kept(), world.catalog.archive.backup(backup.id).is_some()), (place < 2, place < 3));
        let with = |state| Some(Backup { state, ..backup.clone() });
        for (change, fits, then) in [
            (BackupChange::Cut(moment), 0..1, Some(Backup { moment: Some(moment), ..backup.clone() })),
            (BackupChange::Stored, 0..1, with(Available)),
            (BackupChange::Delete, 0..3, with(Deleted)),
            (BackupChange::Expire { now_ms: 99 }, 0..0, None),
            (BackupChange::Expire { now_ms: 100 }, 0..3, with(Deleted)),
            (BackupChange::Forget, 3..4, None),
        ] {
            let mut world = World { catalog: world.catalog.clone(), ..world };
            let is_delete = change == BackupChange::Delete;
            let unfit = if is_delete { Err(ArchiveRefusal::NoSuchBackup.into()) } else { Ok(Outcome::Unchanged) };
            assert_eq!(world.step(ArchiveChange::Backup(JobId::default(), change.clone())), unfit);
            let change = ArchiveChange::Backup(backup.id, change);
            if fits.contains(&place) {
                assert_eq!(world.step(change.clone()), Ok(Outcome::Done), "{change:?} of {:?}", backup.state);
                assert_eq!(world.catalog.archive.backups.get(&backup.id).map(|backup| &**backup), then.as_ref());
            }
            assert_eq!(world.step(change.clone()), unfit, "{change:?} of {:?}", backup.state);
        }
    }
}

#[test]
fn a_backup_has_its_table_without_tags_an_id_of_its_own_and_one_moment() {
    let mut world = World::new();
    let table = world.catalog.tables[&world.table].clone();
    described(&mut world.catalog, world.table).tags = numbered_tags(0..1, "");
    world.schedule(Some((1, 1)));
    let (id, twin) = (world.backup(daily()), world.backup(daily()));
    assert!(id == JobId { created_ms: world.now_ms, number: 7 } && twin > id);
    let moments = [1, 2].map(|at_ms| Moment { at_ms, ..Moment::default() });
    for moment in moments {
        world.step(ArchiveChange::Backup(id, BackupChange::Cut(moment))).unwrap();
    }
    let (name, chain, moment) = ("daily".into(), world.catalog.archive.last_chain, Some(moments[0]));
    let expected = Backup { id, name, kind: User, table, chain, state: Creating, moment, expires_ms: None };
    assert_eq!(*world.catalog.archive.backups[&id], expected);
    assert!(!world.catalog.archive.has_expired(&expected, u64::MAX));
}

#[test]
fn the_backup_of_a_deleted_table_can_be_deleted_unless_it_is_whole() {
    let mut world = World::new();
    let is_deleted = |state| {
        let id = world.put_backup("music", System, state, 1).id;
        world.step(ArchiveChange::Backup(id, BackupChange::Delete)).is_ok()
    };
    assert_eq!(states().map(is_deleted), [true, false, true, false]);
}

#[test]
fn a_chain_fails_its_own_unfinished_backups_and_takes_its_own_along() {
    let mut world = World::new();
    let own = states().map(|state| world.put_backup("music", User, state, 1));
    world.other_table();
    let other = world.backup(ArchiveChange::CreateBackup { table: "other".into(), name: String::new(), number: 1 });
    assert!(world.chain(own[0].chain, ChainChange::Break { reason: "broken".into() }));
    let now: Vec<_> = world.catalog.archive.backups.values().map(|backup| backup.state.clone()).collect();
    assert_eq!(now, [Failed("broken".into()), Available, Failed("away".into()), Deleted, Creating]);
    world.step(ArchiveChange::Backup(own[1].id, BackupChange::Delete)).unwrap();
    for change in [ChainChange::Drop { now_ms: 0 }, ChainChange::Released, ChainChange::Forget] {
        assert!(world.chain(own[0].chain, change));
    }
    assert!(world.catalog.archive.backups.keys().eq([&other]));
}

#[test]
fn only_a_table_that_serves_is_archived() {
    for (status, replica, serves) in [
        (TableStatus::Creating, ReplicaStatus::Active, false),
        (TableStatus::Active, ReplicaStatus::Active, true),
        (TableStatus::Active, ReplicaStatus::Creating, false),
        (TableStatus::Updating, ReplicaStatus::Active, true),
        (TableStatus::Deleting, ReplicaStatus::Active, false),
    ] {
        let mut world = World::new();
        world.schedule(Some((1, 1)));
        described(&mut world.catalog, world.table).status = status;
        make_global(&mut world.catalog, world.table, replica);
        let schedule = ArchiveChange::Schedule { table: "music".into(), every_and_keep_ms: Some((2, 2)) };
        for change in [daily(), scheduled(), schedule, ArchiveChange::Recovery { table: "music".into(), days: Some(1) }]
        {
            let refusal = (!serves).then(|| ArchiveRefusal::NoSuchTable("music".into()).into());
            assert_eq!(world.step(change.clone()).err(), refusal, "{change:?} of {status:?}");
        }
        assert_eq!([None, None].map(|end| world.schedule(end)), [Outcome::Done, Outcome::Unchanged]);
    }
}

#[test]
fn backups_that_are_not_deleted_have_a_bound() {
    let mut world = World::new();
    world.schedule(Some((1, 1)));
    world.put_backup("music", User, Deleted, 0);
    let sample = Arc::new(world.put_backup("music", User, Failed(String::new()), 1));
    let copies = (2..BACKUPS_MAX as u64).map(|created_ms| (JobId { created_ms, number: 0 }, sample.clone()));
    world.inventory().backups.extend(copies);
    let mut step = |change| step_at(&mut world.catalog, change, world.now_ms);
    assert!(step(daily()).is_ok());
    for change in [daily(), scheduled()] {
        assert!(matches!(step(change), Err(CatalogRefusal::LimitExceeded(_))));
    }
}

#[test]
fn only_the_latest_whole_backup_of_a_schedule_outlives_its_time() {
    let mut world = World::new();
    world.schedule(Some((1, 1)));
    let backups = [
        ("music", Scheduled, Available, true),
        ("music", Scheduled, Available, false),
        ("music", Scheduled, Creating, true),
        ("music", Scheduled, Failed(String::new()), true),
        ("music", Scheduled, Deleted, false),
        ("music", System, Available, true),
        ("other", Scheduled, Available, true),
    ];
    let backups = backups.map(|(table, kind, state, expires)| (world.put_backup(table, kind, state, 1), expires));
    for (backup, expires) in &backups {
        assert_eq!(world.catalog.archive.has_expired(backup, 100), *expires, "{:?}", backup.id);
    }
    let last = &backups[1].0;
    world.schedule(None);
    assert!(world.catalog.archive.has_expired(last, 100));
    world.restore(RestoreSource::Backup(backups[0].0.id), "copy").unwrap();
    assert_eq!([&backups[0].0, last].map(|backup| world.catalog.archive.has_expired(backup, 100)), [false, true]);
}

#[test]
fn a_schedule_that_changes_goes_on_from_its_last_backup() {
    let mut world = World::new();
    let since_ms = world.now_ms;
    assert_eq!(world.step(scheduled()), Ok(Outcome::Unchanged), "there is no schedule");
    world.schedule(Some((1_000, 1_500)));
    world.now_ms += 10;
    let (last_ms, id) = (world.now_ms, world.backup(scheduled()));
    assert_eq!(world.catalog.archive.late_ms("music", last_ms), 10, "it has begun, but it is not whole");
    let backup = &world.catalog.archive.backups[&id];
    assert_eq!((backup.kind, backup.expires_ms, id.number), (Scheduled, Some(last_ms + 1_500), 1));
    world.step(ArchiveChange::Backup(id, BackupChange::Stored)).unwrap();
    world.now_ms += 10;
    assert_eq!(world.schedule(Some((2_000, 3_000))), Outcome::Done);
    assert_eq!(
        world.catalog.archive.schedules["music"],
        Schedule { every_ms: 2_000, keep_ms: 3_000, since_ms, last_ms }
    );
    // None of these is the schedule's business.
    world.put_backup("music", Scheduled, Available, since_ms);
    for (table, kind) in [("music", User), ("other", Scheduled)] {
        world.put_backup(table, kind, Creating, world.now_ms);
        world.put_backup(table, kind, Available, world.now_ms);
    }
    world.put_backup("music", Scheduled, Failed(String::new()), world.now_ms);
    let inventory = &world.catalog.archive;
    let after = |ms| (inventory.is_due("music", last_ms + ms), inventory.late_ms("music", last_ms + ms));
    assert_eq!([1_999, 2_000, 2_007].map(after), [(false, 0), (true, 0), (true, 7)]);
    assert_eq!(inventory.late_ms("other", u64::MAX), 0);
}

#[test]
fn a_deleted_table_leaves_one_backup_and_only_with_point_in_time_recovery() {
    let mut world = World::new();
    let (other, chain) = world.other_table();
    for name in ["other", "music"] {
        world.step(Change::DeleteTable { name: name.into() }).unwrap();
    }
    let backups = world.catalog.archive.backups.values().map(|backup| (backup.table.id, backup.kind, backup.chain));
    assert_eq!(backups.collect::<Vec<_>>(), [(other, System, chain)]);
    assert_eq!((world.catalog.archive.recovery_days.len(), world.catalog.archive.chains.len()), (0, 1));
}

#[test]
fn what_clients_ask_for_is_not_done_again_by_a_repeated_attempt() {
    let (recovery, delete) = (
        ArchiveChange::Recovery { table: "music".into(), days: Some(1) },
        ArchiveChange::Backup(JobId::default(), BackupChange::Delete),
    );
    for change in [recovery, daily(), delete, restores::begin(restores::manifest(), "copy", 0)] {
        assert!(matches!(Change::from(change.clone()).once(ChangeId(1)), Change::Once { .. }), "{change:?}");
    }
}
