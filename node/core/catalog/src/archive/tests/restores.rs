//! From what a restore may begin, how it goes on and ends, and what it makes of a table.

use super::*;
use crate::{
    BillingSpec, CapacityUpdate, GlobalIndexSpec, StreamView, TableClass, TableSpec, Throughput,
    loading::is_loading,
    step::tests::samples::{numbered_tags, plain_index},
};

pub(super) fn begin(source: RestoreSource, name: &str, at_ms: u64) -> ArchiveChange {
    let (table_name, source_table_name, progress) = (name.to_owned(), "music".to_owned(), RestoreProgress::default());
    let restore = Restore { table_name, source, source_table_name, at_ms, changed_ms: 0, progress, failure: None };
    ArchiveChange::Restore(RestoreChange::Begin { table: Box::new(spec(name).into()), restore: Box::new(restore) })
}

pub(super) fn manifest() -> RestoreSource {
    RestoreSource::Manifest { location: None, key: "manifest".into() }
}

fn fail(table: TableId) -> ArchiveChange {
    ArchiveChange::Restore(RestoreChange::Fail { table, reason: "gone".into() })
}

/// Without the checks of `World::step`, which take long with many tables.
fn begun(world: &mut World, source: RestoreSource, name: &str) -> TableId {
    match step_at(&mut world.catalog, begin(source, name, world.now_ms), world.now_ms) {
        Ok(Outcome::Table(table)) => table.id,
        other => panic!("{other:?}"),
    }
}

#[test]
fn progress_only_goes_forward_and_the_table_serves_at_the_end() {
    let mut world = World::new();
    let [other, table] = ["other", "copy"].map(|name| begun(&mut world, manifest(), name));
    let progress = |after: &'static str, items| RestoreProgress { after: after.into(), items, ..Default::default() };
    let told = |progress| ArchiveChange::Restore(RestoreChange::Progress { table, progress });
    for (after, items, is_heard) in [("b", 5, true), ("c", 4, true), ("c", 6, false), ("a", 7, false)] {
        assert_eq!(world.step(told(progress(after, items))) == Ok(Outcome::Done), is_heard, "{after}");
    }
    assert_eq!(world.catalog.archive.restores[&table].progress, progress("c", 4));
    let finish = ArchiveChange::Restore(RestoreChange::Finish { table });
    assert_eq!(world.step(finish.clone()), Ok(Outcome::Done));
    assert!(world.catalog.archive.restores.keys().eq([&other]) && !is_loading(&world.catalog, table));
    for late in [finish, fail(table), told(progress("d", 8))] {
        assert_eq!(world.step(late), Ok(Outcome::Unchanged));
    }
}

#[test]
fn a_failed_restore_is_shown_until_its_name_is_restored_again() {
    let mut world = World::new();
    let [other, table] = ["other", "copy"].map(|name| begun(&mut world, manifest(), name));
    world.step(fail(other)).unwrap();
    world.step(fail(table)).unwrap();
    let failed = &world.catalog.archive.restores[&table];
    assert_eq!((failed.failure.as_deref(), failed.changed_ms), (Some("gone"), world.now_ms));
    world.now_ms += 1;
    let progress = RestoreProgress { after: "a".into(), ..Default::default() };
    for late in [fail(table), ArchiveChange::Restore(RestoreChange::Progress { table, progress })] {
        assert_eq!(world.step(late), Ok(Outcome::Unchanged));
    }
    assert_eq!(world.restore(manifest(), "copy"), Err(ArchiveRefusal::TargetExists("copy".into()).into()));
    world.step(Change::TableDeleted { id: table }).unwrap();
    let again = begun(&mut world, manifest(), "copy");
    assert!(world.catalog.archive.restores.keys().eq([&other, &again]));
}

#[test]
fn the_latest_twenty_failed_restores_are_kept_beside_all_that_run() {
    let mut world = World::new();
    let tables: Vec<_> = (0..RESTORES_MAX).map(|number| begun(&mut world, manifest(), &format!("t{number}"))).collect();
    for (count, table) in (1_usize..).zip(&tables[1..25]) {
        step_at(&mut world.catalog, fail(*table), world.now_ms).unwrap();
        let kept = tables[..1].iter().chain(&tables[1 + count.saturating_sub(20)..]);
        assert!(world.catalog.archive.restores.keys().eq(kept), "after {count} failures");
    }
    // Those that failed do not count against the quota.
    for number in 0..24 {
        begun(&mut world, manifest(), &format!("u{number}"));
    }
}

#[test]
fn a_backup_that_failed_or_was_deleted_is_not_restored() {
    let mut world = World::new();
    let (deleted, failed, chain) = (world.backup(daily()), world.backup(daily()), world.copy());
    world.step(ArchiveChange::Backup(deleted, BackupChange::Delete)).unwrap();
    assert!(world.chain(chain, ChainChange::Break { reason: "away".into() }));
    for backup in [deleted, failed, JobId::default()] {
        assert_eq!(world.restore(RestoreSource::Backup(backup), "copy"), Err(ArchiveRefusal::NoSuchBackup.into()));
    }
}

#[test]
fn a_restore_needs_its_moment_in_its_chain_and_holds_only_that_chain_and_only_while_it_runs() {
    let mut world = World::new();
    world.recover(Some(1));
    let (table, first) = (world.table, world.copy());
    world.now_ms += 10;
    assert!(world.chain(first, ChainChange::Outgrown));
    let (now_ms, second) = (world.now_ms, world.copy());
    let early = begin(RestoreSource::Chain(table, second), "copy", now_ms - 1);
    assert_eq!(world.step(early), Err(ArchiveRefusal::OutsideOfWindow.into()));
    let copy = begun(&mut world, RestoreSource::Chain(table, second), "copy");
    world.recover(None);
    let early_end = ChainChange::End { until_ms: now_ms - 1 };
    assert_eq!([first, second].map(|chain| world.chain(chain, early_end.clone())), [true, false]);
    assert!(World { catalog: world.catalog.clone(), ..world }.chain(second, ChainChange::End { until_ms: now_ms }));
    assert_eq!(chains_read_by_time(&world.catalog, now_ms), [second].into());
    world.step(fail(copy)).unwrap();
    assert!(world.chain(second, early_end) && world.drops(second));
}

#[test]
fn a_restored_table_has_keys_indexes_and_capacity_and_no_other_settings() {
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
fn a_restore_holds_no_other_backup() {
    let mut world = World::new();
    let backups = [0; 3].map(|_| world.backup(daily()));
    for backup in backups {
        world.step(ArchiveChange::Backup(backup, BackupChange::Stored)).unwrap();
    }
    begun(&mut world, RestoreSource::Backup(backups[0]), "first");
    begun(&mut world, RestoreSource::Backup(backups[1]), "second");
    let is_deleted = |backup| world.step(ArchiveChange::Backup(backup, BackupChange::Delete)).is_ok();
    assert_eq!(backups.map(is_deleted), [false, false, true]);
}
