//! Tests of backup state transitions, backup expiry and backup schedules.

use super::*;
use crate::{
    ChangeId, ReplicaStatus,
    step::tests::samples::{make_global, numbered_tags},
};
use BackupKind::{Scheduled, System, User};
use BackupState::{Available, Creating, Deleted, Failed};

impl Fixture {
    /// Adds a backup of the named table that started at `now_ms` and expires at time 100.
    fn put_backup(&mut self, table: &str, kind: BackupKind, state: BackupState, now_ms: u64) -> Backup {
        let table =
            crate::TableDescription { name: table.into(), ..description_mut(&mut self.catalog, self.table).clone() };
        let id = self.inventory().add_backup(&table, (String::new(), kind), 0, &Stamp { now_ms });
        let backup = Arc::make_mut(self.inventory().backups.get_mut(&id).unwrap());
        (backup.state, backup.expires_ms) = (state, Some(100));
        backup.clone()
    }

    fn schedule(&mut self, interval_and_retention_ms: Option<(u64, u64)>) -> Outcome {
        self.step(ArchiveChange::Schedule { table: "music".into(), interval_and_retention_ms }).unwrap()
    }
}

fn states() -> [BackupState; 4] {
    [Creating, Available, Failed("away".into()), Deleted]
}

fn scheduled() -> ArchiveChange {
    ArchiveChange::ScheduledBackup { table: "music".into(), number: 1 }
}

#[test]
fn backup_is_changed_only_if_its_current_state_allows_the_change() {
    let point_in_time = PointInTime { at_ms: 1, items: 2, bytes: 3 };
    for (state_index, state) in states().into_iter().enumerate() {
        let mut fixture = Fixture::new();
        let backup = fixture.put_backup("music", User, state, 1);
        assert_eq!(
            (backup.is_kept(), fixture.catalog.archive.backup(backup.id).is_some()),
            (state_index < 2, state_index < 3)
        );
        let with = |state| Some(Backup { state, ..backup.clone() });
        for (change, valid_states, expected) in [
            (
                BackupChange::BarrierOn(backup.chain, point_in_time),
                0..1,
                Some(Backup { point_in_time: Some(point_in_time), ..backup.clone() }),
            ),
            (BackupChange::StoredOn(backup.chain), 0..0, None),
            (BackupChange::Delete, 0..3, with(Deleted)),
            (BackupChange::Expire { now_ms: 99 }, 0..0, None),
            (BackupChange::Expire { now_ms: 100 }, 0..3, with(Deleted)),
            (BackupChange::Forget, 3..4, None),
        ] {
            let mut fixture = Fixture { catalog: fixture.catalog.clone(), ..fixture };
            let is_delete = change == BackupChange::Delete;
            let ignored = if is_delete { Err(ArchiveRefusal::NoSuchBackup.into()) } else { Ok(Outcome::Unchanged) };
            assert_eq!(fixture.step(ArchiveChange::Backup(JobId::default(), change.clone())), ignored);
            let change = ArchiveChange::Backup(backup.id, change);
            if valid_states.contains(&state_index) {
                assert_eq!(fixture.step(change.clone()), Ok(Outcome::Done), "{change:?} in state {:?}", backup.state);
                assert_eq!(fixture.catalog.archive.backups.get(&backup.id).map(|backup| &**backup), expected.as_ref());
            }
            assert_eq!(fixture.step(change.clone()), ignored, "{change:?} in state {:?}", backup.state);
        }
        let stored = if state_index == 0 { Outcome::Done } else { Outcome::Unchanged };
        assert_eq!(fixture.store(backup.id), Ok(stored));
        assert_eq!(fixture.catalog.archive.backups[&backup.id].state == Available, state_index < 2);
    }
}

#[test]
fn create_backup_assigns_a_unique_id_and_keeps_the_first_point_in_time_reported() {
    let mut fixture = Fixture::new();
    let table = fixture.catalog.tables[&fixture.table].clone();
    description_mut(&mut fixture.catalog, fixture.table).tags = numbered_tags(0..1, "");
    fixture.schedule(Some((1, 1)));
    let (id, twin) = (fixture.backup(daily()), fixture.backup(daily()));
    assert!(id == JobId { created_ms: fixture.now_ms, number: 7 } && twin > id);
    let points_in_time = [1, 2].map(|at_ms| PointInTime { at_ms, ..PointInTime::default() });
    for point_in_time in points_in_time {
        fixture.barrier(id, point_in_time).unwrap();
    }
    let (name, chain, point_in_time) = ("daily".into(), fixture.catalog.archive.last_chain, Some(points_in_time[0]));
    let expected = Backup { id, name, kind: User, table, chain, state: Creating, point_in_time, expires_ms: None };
    assert_eq!(*fixture.catalog.archive.backups[&id], expected);
    assert!(!fixture.catalog.archive.has_expired(&expected, u64::MAX));
}

#[test]
fn system_backup_can_be_deleted_only_if_unfinished_or_failed() {
    let mut fixture = Fixture::new();
    let is_deleted = |state| {
        let id = fixture.put_backup("music", System, state, 1).id;
        fixture.step(ArchiveChange::Backup(id, BackupChange::Delete)).is_ok()
    };
    assert_eq!(states().map(is_deleted), [true, false, true, false]);
}

#[test]
fn failure_or_removal_of_a_backup_chain_does_not_affect_backups_on_other_chains() {
    let mut fixture = Fixture::new();
    let own = states().map(|state| fixture.put_backup("music", User, state, 1));
    fixture.other_table();
    let other = fixture.backup(ArchiveChange::CreateBackup { table: "other".into(), name: String::new(), number: 1 });
    assert!(fixture.chain(own[0].chain, ChainChange::Break { reason: "broken".into() }));
    let now: Vec<_> = fixture.catalog.archive.backups.values().map(|backup| backup.state.clone()).collect();
    assert_eq!(now, [Failed("broken".into()), Available, Failed("away".into()), Deleted, Creating]);
    fixture.step(ArchiveChange::Backup(own[1].id, BackupChange::Delete)).unwrap();
    for change in [ChainChange::Drop { now_ms: 0 }, ChainChange::Released, ChainChange::Forget] {
        assert!(fixture.chain(own[0].chain, change));
    }
    assert!(fixture.catalog.archive.backups.keys().eq([&other]));
}

#[test]
fn backup_requests_require_an_active_or_updating_table() {
    for (status, replica, serves) in [
        (TableStatus::Creating, ReplicaStatus::Active, false),
        (TableStatus::Active, ReplicaStatus::Active, true),
        (TableStatus::Active, ReplicaStatus::Creating, false),
        (TableStatus::Updating, ReplicaStatus::Active, true),
        (TableStatus::Deleting, ReplicaStatus::Active, false),
    ] {
        let mut fixture = Fixture::new();
        fixture.schedule(Some((1, 1)));
        description_mut(&mut fixture.catalog, fixture.table).status = status;
        make_global(&mut fixture.catalog, fixture.table, replica);
        let schedule = ArchiveChange::Schedule { table: "music".into(), interval_and_retention_ms: Some((2, 2)) };
        for change in [daily(), scheduled(), schedule, ArchiveChange::Recovery { table: "music".into(), days: Some(1) }]
        {
            let refusal = (!serves).then(|| ArchiveRefusal::NoSuchTable("music".into()).into());
            assert_eq!(fixture.step(change.clone()).err(), refusal, "{change:?} with table status {status:?}");
        }
        assert_eq!([None, None].map(|end| fixture.schedule(end)), [Outcome::Done, Outcome::Unchanged]);
    }
}

#[test]
fn backup_limit_is_enforced_and_excludes_deleted_backups() {
    let mut fixture = Fixture::new();
    fixture.schedule(Some((1, 1)));
    fixture.put_backup("music", User, Deleted, 0);
    let sample = Arc::new(fixture.put_backup("music", User, Failed(String::new()), 1));
    let copies = (2..BACKUPS_MAX as u64).map(|created_ms| (JobId { created_ms, number: 0 }, sample.clone()));
    fixture.inventory().backups.extend(copies);
    let mut step = |change| step_at(&mut fixture.catalog, change, fixture.now_ms);
    assert!(step(daily()).is_ok());
    for change in [daily(), scheduled()] {
        assert!(matches!(step(change), Err(CatalogRefusal::LimitExceeded(_))));
    }
}

#[test]
fn latest_available_scheduled_backup_is_exempt_from_expiry() {
    let mut fixture = Fixture::new();
    fixture.schedule(Some((1, 1)));
    let backups = [
        ("music", Scheduled, Available, true),
        ("music", Scheduled, Available, false),
        ("music", Scheduled, Creating, true),
        ("music", Scheduled, Failed(String::new()), true),
        ("music", Scheduled, Deleted, false),
        ("music", System, Available, true),
        ("other", Scheduled, Available, true),
    ];
    let backups = backups.map(|(table, kind, state, expires)| (fixture.put_backup(table, kind, state, 1), expires));
    for (backup, expires) in &backups {
        assert_eq!(fixture.catalog.archive.has_expired(backup, 100), *expires, "{:?}", backup.id);
    }
    let last = &backups[1].0;
    fixture.schedule(None);
    assert!(fixture.catalog.archive.has_expired(last, 100));
    fixture.restore(RestoreSource::Backup(backups[0].0.id), "copy").unwrap();
    assert_eq!([&backups[0].0, last].map(|backup| fixture.catalog.archive.has_expired(backup, 100)), [false, true]);
}

#[test]
fn after_a_schedule_change_the_next_backup_is_due_one_interval_after_the_last() {
    let mut fixture = Fixture::new();
    let since_ms = fixture.now_ms;
    assert_eq!(fixture.step(scheduled()), Ok(Outcome::Unchanged), "no backup may start without a schedule");
    fixture.schedule(Some((1_000, 1_500)));
    fixture.now_ms += 10;
    let (last_ms, id) = (fixture.now_ms, fixture.backup(scheduled()));
    assert_eq!(
        fixture.catalog.archive.overdue_ms("music", last_ms),
        10,
        "a backup that has started but not completed is still overdue"
    );
    let backup = &fixture.catalog.archive.backups[&id];
    assert_eq!((backup.kind, backup.expires_ms, id.number), (Scheduled, Some(last_ms + 1_500), 1));
    fixture.store(id).unwrap();
    fixture.now_ms += 10;
    assert_eq!(fixture.schedule(Some((2_000, 3_000))), Outcome::Done);
    assert_eq!(
        fixture.catalog.archive.schedules["music"],
        Schedule { interval_ms: 2_000, retention_ms: 3_000, since_ms, last_ms }
    );
    // None of the following backups may affect when the next scheduled backup is due.
    fixture.put_backup("music", Scheduled, Available, since_ms);
    for (table, kind) in [("music", User), ("other", Scheduled)] {
        fixture.put_backup(table, kind, Creating, fixture.now_ms);
        fixture.put_backup(table, kind, Available, fixture.now_ms);
    }
    fixture.put_backup("music", Scheduled, Failed(String::new()), fixture.now_ms);
    let inventory = &fixture.catalog.archive;
    let after = |ms| (inventory.is_due("music", last_ms + ms), inventory.overdue_ms("music", last_ms + ms));
    assert_eq!([1_999, 2_000, 2_007].map(after), [(false, 0), (true, 0), (true, 7)]);
    assert_eq!(inventory.overdue_ms("other", u64::MAX), 0);
}

#[test]
fn delete_table_creates_final_backup_only_with_point_in_time_recovery() {
    let mut fixture = Fixture::new();
    let (other, chain) = fixture.other_table();
    for name in ["other", "music"] {
        fixture.step(Change::DeleteTable { name: name.into() }).unwrap();
    }
    let backups = fixture.catalog.archive.backups.values().map(|backup| (backup.table.id, backup.kind, backup.chain));
    assert_eq!(backups.collect::<Vec<_>>(), [(other, System, chain)]);
    assert_eq!((fixture.catalog.archive.recovery_days.len(), fixture.catalog.archive.chains.len()), (0, 1));
}

#[test]
fn client_requests_for_backup_and_restore_get_an_id_so_that_retries_apply_only_once() {
    let (recovery, delete) = (
        ArchiveChange::Recovery { table: "music".into(), days: Some(1) },
        ArchiveChange::Backup(JobId::default(), BackupChange::Delete),
    );
    for change in [recovery, daily(), delete, restores::start_change(restores::manifest(), "copy", 0)] {
        assert!(matches!(Change::from(change.clone()).once(ChangeId(1)), Change::Once { .. }), "{change:?}");
    }
}
