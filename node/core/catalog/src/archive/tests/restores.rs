//! Tests of restores: valid sources, progress, completion and failure, and the settings of the restored table.

use super::*;
use crate::{
    BillingSpec, CapacityUpdate, GlobalIndexSpec, StreamView, TableClass, TableSpec, Throughput,
    loading::is_loading,
    step::tests::samples::{numbered_tags, plain_index},
};

pub(super) fn start_change(source: RestoreSource, name: &str, at_ms: u64) -> ArchiveChange {
    let (table_name, source_table_name, progress) = (name.to_owned(), "music".to_owned(), RestoreProgress::default());
    let restore = Restore { table_name, source, source_table_name, at_ms, changed_ms: 0, progress, failure: None };
    ArchiveChange::Restore(RestoreChange::Start { table: Box::new(spec(name).into()), restore: Box::new(restore) })
}

pub(super) fn manifest() -> RestoreSource {
    RestoreSource::Manifest { location: None, key: "manifest".into() }
}

fn fail(table: TableId) -> ArchiveChange {
    ArchiveChange::Restore(RestoreChange::Fail { table, reason: "gone".into() })
}

/// Starts a restore and returns the new table's id. Skips the encoding check of `Fixture::step`, which is slow with
/// many tables.
fn start_restore(fixture: &mut Fixture, source: RestoreSource, name: &str) -> TableId {
    match step_at(&mut fixture.catalog, start_change(source, name, fixture.now_ms), fixture.now_ms) {
        Ok(Outcome::Table(table)) => table.id,
        other => panic!("{other:?}"),
    }
}

#[test]
fn restore_ignores_progress_reports_that_are_outdated_or_arrive_after_it_finished() {
    let mut fixture = Fixture::new();
    let [other, table] = ["other", "copy"].map(|name| start_restore(&mut fixture, manifest(), name));
    let progress = |after: &'static str, items| RestoreProgress { after: after.into(), items, ..Default::default() };
    let report = |progress| ArchiveChange::Restore(RestoreChange::Progress { table, progress });
    for (after, items, is_accepted) in [("b", 5, true), ("c", 4, true), ("c", 6, false), ("a", 7, false)] {
        assert_eq!(fixture.step(report(progress(after, items))) == Ok(Outcome::Done), is_accepted, "{after}");
    }
    assert_eq!(fixture.catalog.archive.restores[&table].progress, progress("c", 4));
    let finish = ArchiveChange::Restore(RestoreChange::Finish { table });
    assert_eq!(fixture.step(finish.clone()), Ok(Outcome::Done));
    assert!(fixture.catalog.archive.restores.keys().eq([&other]) && !is_loading(&fixture.catalog, table));
    for late in [finish, fail(table), report(progress("d", 8))] {
        assert_eq!(fixture.step(late), Ok(Outcome::Unchanged));
    }
}

#[test]
fn failed_restore_is_listed_until_another_restore_targets_the_same_table_name() {
    let mut fixture = Fixture::new();
    let [other, table] = ["other", "copy"].map(|name| start_restore(&mut fixture, manifest(), name));
    fixture.step(fail(other)).unwrap();
    fixture.step(fail(table)).unwrap();
    let failed = &fixture.catalog.archive.restores[&table];
    assert_eq!((failed.failure.as_deref(), failed.changed_ms), (Some("gone"), fixture.now_ms));
    fixture.now_ms += 1;
    let progress = RestoreProgress { after: "a".into(), ..Default::default() };
    for late in [fail(table), ArchiveChange::Restore(RestoreChange::Progress { table, progress })] {
        assert_eq!(fixture.step(late), Ok(Outcome::Unchanged));
    }
    assert_eq!(fixture.restore(manifest(), "copy"), Err(ArchiveRefusal::TargetExists("copy".into()).into()));
    fixture.step(Change::TableDeleted { id: table }).unwrap();
    let again = start_restore(&mut fixture, manifest(), "copy");
    assert!(fixture.catalog.archive.restores.keys().eq([&other, &again]));
}

#[test]
fn all_running_and_the_latest_twenty_failed_restores_are_kept() {
    let mut fixture = Fixture::new();
    let tables: Vec<_> =
        (0..RESTORES_MAX).map(|number| start_restore(&mut fixture, manifest(), &format!("t{number}"))).collect();
    for (count, table) in (1_usize..).zip(&tables[1..25]) {
        step_at(&mut fixture.catalog, fail(*table), fixture.now_ms).unwrap();
        let kept = tables[..1].iter().chain(&tables[1 + count.saturating_sub(20)..]);
        assert!(fixture.catalog.archive.restores.keys().eq(kept), "after {count} failures");
    }
    // Failed restores do not count against the quota of concurrent restores.
    for number in 0..24 {
        start_restore(&mut fixture, manifest(), &format!("u{number}"));
    }
}

#[test]
fn restore_from_failed_or_deleted_backup_is_rejected() {
    let mut fixture = Fixture::new();
    let (deleted, failed, chain) = (fixture.backup(daily()), fixture.backup(daily()), fixture.open_latest_chain());
    fixture.step(ArchiveChange::Backup(deleted, BackupChange::Delete)).unwrap();
    assert!(fixture.chain(chain, ChainChange::Break { reason: "away".into() }));
    for backup in [deleted, failed, JobId::default()] {
        assert_eq!(fixture.restore(RestoreSource::Backup(backup), "copy"), Err(ArchiveRefusal::NoSuchBackup.into()));
    }
}

#[test]
fn restore_requires_and_retains_only_the_backup_chain_that_covers_the_restore_time() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(1));
    let (table, first) = (fixture.table, fixture.open_latest_chain());
    fixture.now_ms += 10;
    assert!(fixture.chain(first, ChainChange::RequestRollover));
    let (now_ms, second) = (fixture.now_ms, fixture.open_latest_chain());
    let early = start_change(RestoreSource::Chain(table, second), "copy", now_ms - 1);
    assert_eq!(fixture.step(early), Err(ArchiveRefusal::OutsideOfWindow.into()));
    let copy = start_restore(&mut fixture, RestoreSource::Chain(table, second), "copy");
    fixture.set_recovery_days(None);
    let early_end = ChainChange::End { until_ms: now_ms - 1 };
    assert_eq!([first, second].map(|chain| fixture.chain(chain, early_end.clone())), [true, false]);
    assert!(
        Fixture { catalog: fixture.catalog.clone(), ..fixture }.chain(second, ChainChange::End { until_ms: now_ms })
    );
    assert_eq!(chains_needed_for_time_reads(&fixture.catalog, now_ms), [second].into());
    fixture.step(fail(copy)).unwrap();
    assert!(fixture.chain(second, early_end) && fixture.try_drop(second));
}

#[test]
fn restored_table_inherits_only_keys_indexes_capacity_and_encryption() {
    let mut catalog = cluster(1);
    let throughput = Throughput { read_units: 5, write_units: 6 };
    let index = plain_index("by", Some(throughput));
    let billing = BillingSpec::Provisioned { throughput };
    let plain = TableSpec { billing, global_indexes: vec![index.clone()], sse: true, ..spec("copy") };
    let capacity = CapacityUpdate { warm_read_units: Some(13_000), warm_write_units: Some(5_000), ..index.capacity };
    let source = TableSpec {
        name: "music".into(),
        warm_throughput: Throughput { read_units: 13_000, write_units: 5_000 },
        class: TableClass::StandardInfrequentAccess,
        deletion_protection: true,
        tags: numbered_tags(0..1, ""),
        stream: Some(StreamView::KeysOnly),
        global_indexes: vec![GlobalIndexSpec { capacity, ..index }],
        ..plain.clone()
    };
    let table = active(&mut catalog, source);
    assert_eq!(restored_spec(&catalog.tables[&table], "copy"), plain);
}

#[test]
fn backup_cannot_be_deleted_while_a_table_is_being_restored_from_it() {
    let mut fixture = Fixture::new();
    let backups = [0; 3].map(|_| fixture.backup(daily()));
    for backup in backups {
        fixture.store(backup).unwrap();
    }
    start_restore(&mut fixture, RestoreSource::Backup(backups[0]), "first");
    start_restore(&mut fixture, RestoreSource::Backup(backups[1]), "second");
    let is_deleted = |backup| fixture.step(ArchiveChange::Backup(backup, BackupChange::Delete)).is_ok();
    assert_eq!(backups.map(is_deleted), [false, false, true]);
}
