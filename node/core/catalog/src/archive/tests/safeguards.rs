//! Wrong clocks, and the other rules of cluster format 5.

use super::*;
use crate::{
    ResourcePolicyChange,
    export::{Export, ExportRefusal, ExportRequest, Incremental},
    loading::NewTable,
};
use stator_item::NodeId;

const HOUR_MS: u64 = DAY_MS / 24;

fn upgraded() -> World {
    let mut world = World::new();
    world.catalog.format = SAFEGUARDS_FORMAT;
    world
}

impl World {
    fn clock(&mut self, change: ClockChange) -> bool {
        self.step(ArchiveChange::Clock(change)) == Ok(Outcome::Done)
    }

    /// The wall clock runs for `uptime_ms` and jumps by `jump_ms`. The leader then saves the retention clock.
    fn advance(&mut self, uptime_ms: u64, jump_ms: i64) {
        self.now_ms = (self.now_ms + uptime_ms).saturating_add_signed(jump_ms);
        let from = self.catalog.archive_clocks.retention;
        let to = from.advanced(self.now_ms, uptime_ms, DAY_MS);
        assert!(self.clock(ClockChange::Advance { from, to, uptime_ms }));
    }

    fn add_skew(&mut self, from_ms: u64, until_ms: u64) -> bool {
        self.clock(ClockChange::AddSkew { table: self.table, from_ms, until_ms })
    }

    fn skews(&self) -> Vec<(u64, u64)> {
        self.catalog.archive_clocks.skews_of(self.table).iter().map(|skew| (skew.from_ms, skew.until_ms)).collect()
    }

    fn stored_backup(&mut self, change: ArchiveChange, at_ms: u64) -> JobId {
        let id = self.backup(change);
        self.step(ArchiveChange::Backup(id, BackupChange::Cut(Moment { at_ms, ..Moment::default() }))).unwrap();
        self.step(ArchiveChange::Backup(id, BackupChange::Stored)).unwrap();
        id
    }

    /// Deletes the table, which has point-in-time recovery, and returns its last backup.
    fn delete_table(&mut self) -> JobId {
        self.step(Change::DeleteTable { name: "music".into() }).unwrap();
        let id = JobId { created_ms: self.now_ms, number: 0 };
        self.step(ArchiveChange::Backup(id, BackupChange::Cut(Moment::default()))).unwrap();
        self.step(ArchiveChange::Backup(id, BackupChange::Stored)).unwrap();
        self.step(Change::TableDeleted { id: self.table }).unwrap();
        id
    }
}

#[test]
fn the_retention_clock_ignores_a_jump_that_does_not_last() {
    let start = RetentionClock::default().advanced(100 * DAY_MS, 0, DAY_MS);
    for wrong_ms in [140 * DAY_MS, 100 * DAY_MS + 2 * HOUR_MS, 5] {
        let wrong = start.advanced(wrong_ms, 0, DAY_MS).advanced(wrong_ms + HOUR_MS, HOUR_MS, DAY_MS);
        assert_eq!(wrong.now_ms, start.now_ms + HOUR_MS);
        let right_ms = wrong.now_ms + JUMP_TOLERANCE_MS;
        let right = RetentionClock { now_ms: right_ms, jump_ms: 0, waited_ms: 0, wall_ms: right_ms };
        assert_eq!(wrong.advanced(right_ms, 0, DAY_MS), right);
    }
}

#[test]
fn the_retention_clock_accepts_a_jump_after_its_length_or_a_day() {
    for (jump_ms, wait_ms) in [(2 * HOUR_MS, 2 * HOUR_MS), (40 * DAY_MS, DAY_MS)] {
        let wall_ms = DAY_MS + jump_ms;
        let seen = RetentionClock::default().advanced(DAY_MS, 0, DAY_MS).advanced(wall_ms, 0, DAY_MS);
        let waiting = seen.advanced(wall_ms + wait_ms - 1, wait_ms - 1, DAY_MS);
        assert_eq!(waiting.now_ms, DAY_MS + wait_ms - 1);
        assert_eq!(waiting.advanced(wall_ms + wait_ms, 1, DAY_MS).now_ms, wall_ms + wait_ms);
        let jumped_again = waiting.advanced(wall_ms + 400 * DAY_MS, 1, DAY_MS);
        assert_eq!(jumped_again.now_ms, wall_ms + wait_ms, "the second jump waits by itself");
    }
}

#[test]
fn correcting_a_forward_jump_refuses_all_times_since_that_jump() {
    const HOUR: i64 = HOUR_MS as i64;
    // Before and after the retention clock has accepted the jump.
    for wrong_for_ms in [HOUR_MS / 2, 8 * HOUR_MS] {
        let mut world = upgraded();
        world.recover(Some(35));
        world.copy();
        world.advance(HOUR_MS, 0);
        let jumped_ms = world.now_ms;
        world.advance(0, HOUR);
        world.advance(wrong_for_ms, 0);
        assert!(world.skews().is_empty(), "it may have been downtime");
        world.advance(0, 60_000 - HOUR);
        assert_eq!(world.skews(), [(jumped_ms, world.now_ms + JUMP_TOLERANCE_MS)]);
        // A partition reports its timestamps in the future.
        world.add_skew(world.now_ms, world.now_ms + HOUR_MS);
        assert_eq!(world.skews(), [(jumped_ms, world.now_ms + HOUR_MS)]);
    }
}

#[test]
fn a_jump_back_corrects_the_earliest_forward_jump_of_its_length_and_each_only_once() {
    // Jumps in hours, a day apart, and the jump at which the last one makes a skew begin.
    let cases: [(&[i64], Option<usize>); 5] = [
        (&[-1], None),
        (&[5, -1], None),
        (&[5, 1, 5, 1, -1], Some(1)),
        (&[1, 1, -1, -1], Some(0)),
        (&[1, -1, -1], None),
    ];
    for (jumps, expected) in cases {
        let mut world = upgraded();
        world.recover(Some(35));
        world.copy();
        let mut jumped_ms = Vec::new();
        for hours in jumps {
            world.catalog.archive_clocks.skews.clear();
            world.advance(DAY_MS, 0);
            jumped_ms.push(world.now_ms);
            world.advance(0, hours * HOUR_MS as i64);
        }
        assert_eq!(world.skews().first().map(|skew| skew.0), expected.map(|place| jumped_ms[place]), "{jumps:?}");
    }
}

#[test]
fn a_clock_that_is_behind_does_not_shorten_retention() {
    let mut world = upgraded();
    world.recover(Some(35));
    let (chain, right_ms) = (world.copy(), world.now_ms);
    let (from, to) = (RetentionClock::default(), RetentionClock { now_ms: right_ms, ..RetentionClock::default() });
    assert!(world.clock(ClockChange::Advance { from, to, uptime_ms: 0 }));
    assert!(!world.clock(ClockChange::Advance { from, to: RetentionClock { now_ms: 1, ..to }, uptime_ms: 0 }));
    world.now_ms -= 50 * DAY_MS;
    world.chain(chain, ChainChange::Break { reason: "away".into() });
    assert_eq!(world.catalog.archive.chain(world.table, chain).unwrap().until_ms(), Some(right_ms));
    world.copy();
    let last = world.delete_table();
    assert_eq!(world.catalog.archive.backups[&last].expires_ms, Some(right_ms + 35 * DAY_MS));
    assert!(world.drops(chain));
    let state = world.catalog.archive.chain(world.table, chain).unwrap().state;
    assert_eq!(state, ChainState::Dropped { since_ms: right_ms });
}

#[test]
fn a_schedule_continues_after_a_backup_under_a_clock_that_was_ahead() {
    let mut world = upgraded();
    let (right_ms, wrong_ms) = (world.now_ms, world.now_ms + 40 * DAY_MS);
    let due = || ArchiveChange::ScheduledBackup { table: "music".into(), number: 1 };
    world.step(ArchiveChange::Schedule { table: "music".into(), every_and_keep_ms: Some((DAY_MS, DAY_MS)) }).unwrap();
    world.now_ms = wrong_ms;
    world.stored_backup(due(), wrong_ms);
    world.now_ms = right_ms + HOUR_MS;
    assert_eq!(world.catalog.archive.late_ms("music", world.now_ms), HOUR_MS);
    let latest = world.stored_backup(due(), wrong_ms + 1);
    assert_eq!(world.step(due()), Ok(Outcome::Unchanged));
    let inventory = &world.catalog.archive;
    assert_eq!(inventory.latest_backup("music", Backup::is_kept).map(|backup| backup.id), Some(latest));
    assert!(!inventory.may_expire(&inventory.backups[&latest], right_ms + 9 * DAY_MS));
}

#[test]
fn skews_are_merged_closed_and_bounded() {
    let mut world = upgraded();
    world.recover(Some(35));
    let (table, base) = (world.table, world.now_ms);
    world.copy();
    assert!(world.add_skew(base + 30, base + 40) && world.add_skew(base + 10, base + 20));
    assert!(!world.add_skew(base + 11, base + 19));
    assert!(world.add_skew(base + 15, base + 35));
    assert_eq!(world.skews(), [(base + 10, base + 40)]);
    let open = world.catalog.archive_clocks.skews_of(table).to_vec();
    assert!(!world.clock(ClockChange::CloseSkews { table, now_ms: base + 40 }));
    assert!(world.clock(ClockChange::CloseSkews { table, now_ms: base + 50 }));
    assert!(!world.clock(ClockChange::SkewsStored { table, skews: open }), "the marker has the old end");
    let is_refused = |ms| world.catalog.archive_clocks.skew_at(table, base + ms).is_some();
    assert_eq!([10, 11, 49, 50].map(is_refused), [false, true, true, false]);
    (1..=16).for_each(|number| assert!(world.add_skew(base + 100 * number, base + 100 * number + 1)));
    assert_eq!((world.skews().len(), world.skews()[0]), (16, (base + 10, base + 101)));
}

#[test]
fn a_timestamp_ahead_of_the_clock_is_a_new_skew_until_it_is_recorded() {
    let mut world = upgraded();
    let (now_ms, ahead_ms) = (world.now_ms, world.now_ms + HOUR_MS);
    let is_new = |world: &World, timestamp_ms, now_ms| is_new_skew(&world.catalog, world.table, timestamp_ms, now_ms);
    assert!(!is_new(&world, ahead_ms, now_ms), "no time can be restored without point-in-time recovery");
    world.recover(Some(35));
    world.copy();
    assert!(!is_new(&world, now_ms + SKEW_TOLERANCE_MS, now_ms) && is_new(&world, ahead_ms, 5));
    world.add_skew(ahead_ms - 1, ahead_ms);
    assert!(!is_new(&world, ahead_ms, 5) && is_new(&world, ahead_ms, now_ms));
    world.add_skew(now_ms, ahead_ms);
    assert!(!is_new(&world, ahead_ms, now_ms) && is_new(&world, ahead_ms + 1, now_ms));
}

#[test]
fn an_export_is_refused_if_it_names_a_time_inside_a_skew() {
    let mut world = upgraded();
    world.recover(Some(35));
    let (base, id) = (world.now_ms, JobId { created_ms: world.now_ms + 100, number: 0 });
    world.copy();
    world.add_skew(base + 10, base + 20);
    world.clock(ClockChange::CloseSkews { table: world.table, now_ms: base + 30 });
    let refusal = |from: Option<u64>, time: Option<u64>| {
        let incremental = from.map(|ms| Incremental { from_ms: base + ms, view: Default::default() });
        let time_ms = time.map(|ms| base + ms);
        let request = ExportRequest { table: "music".into(), time_ms, incremental, ..ExportRequest::default() };
        Export::new(&world.catalog, id, request, base + 25).err()
    };
    let skewed = Some(ExportRefusal::ClockSkew { from_ms: base + 10, until_ms: base + 30 }.into());
    for (from, time) in [(None, Some(15)), (Some(15), Some(40)), (Some(5), Some(15))] {
        assert_eq!(refusal(from, time), skewed);
    }
    for (from, time) in [(None, None), (None, Some(10)), (Some(5), Some(40))] {
        assert_eq!(refusal(from, time), None);
    }
}

#[test]
fn damage_to_an_ended_chain_takes_its_times_out_of_the_window() {
    let mut world = upgraded();
    world.recover(Some(35));
    let (begun_ms, first) = (world.now_ms, world.copy());
    world.now_ms += DAY_MS;
    world.chain(first, ChainChange::Outgrown);
    world.copy();
    assert!(world.chain(first, ChainChange::End { until_ms: world.now_ms }));
    assert!(!world.chain(first, ChainChange::Break { reason: "a deposed leader is behind".into() }));
    assert_eq!(world.earliest_ms(), Some(begun_ms));
    assert!(world.chain(first, ChainChange::Damaged { reason: "a file is missing".into() }));
    assert_eq!(world.earliest_ms(), Some(world.now_ms));
}

#[test]
fn a_damaged_last_backup_is_retried_though_chain_ids_are_in_the_future() {
    let mut world = upgraded();
    world.inventory().last_chain = ChainId(999 * DAY_MS);
    world.recover(Some(35));
    let mut chain = world.copy();
    for _ in 0..12 {
        world.chain(chain, ChainChange::Outgrown);
        let former = std::mem::replace(&mut chain, world.copy());
        assert!(world.chain(former, ChainChange::End { until_ms: world.now_ms }));
    }
    world.step(Change::DeleteTable { name: "music".into() }).unwrap();
    assert!(world.chain(chain, ChainChange::Damaged { reason: "a file is missing".into() }));
    assert!(world.catalog.archive.backups.values().all(|backup| backup.state == BackupState::Creating));
}

#[test]
fn a_last_backup_that_moved_to_another_chain_ignores_reports_of_the_broken_one() {
    let mut world = upgraded();
    world.recover(Some(35));
    let broken = world.copy();
    world.step(Change::DeleteTable { name: "music".into() }).unwrap();
    let (id, moment) = (JobId { created_ms: world.now_ms, number: 0 }, Moment::default());
    world.step(ArchiveChange::Backup(id, BackupChange::CutOn(broken, moment))).unwrap();
    assert!(world.chain(broken, ChainChange::Break { reason: "away".into() }));
    let current = world.copy();
    for (change, outcome) in [
        (BackupChange::Stored, Outcome::Unchanged),
        (BackupChange::CutOn(broken, moment), Outcome::Unchanged),
        (BackupChange::CutOn(current, moment), Outcome::Done),
        (BackupChange::StoredOn(broken), Outcome::Unchanged),
        (BackupChange::StoredOn(current), Outcome::Done),
    ] {
        assert_eq!(world.step(ArchiveChange::Backup(id, change.clone())), Ok(outcome), "{change:?}");
    }
    assert_eq!(world.catalog.archive.backups[&id].state, BackupState::Available);
    for change in [BackupChange::CutOn(current, moment), BackupChange::StoredOn(current)] {
        assert_eq!(Change::from(ArchiveChange::Backup(id, change)).format(), SAFEGUARDS_FORMAT);
    }
}

#[test]
fn backups_of_deleted_tables_do_not_count_towards_the_limit() {
    let mut world = upgraded();
    let id = world.backup(daily());
    let system = Arc::new(Backup { kind: BackupKind::System, ..Backup::clone(&world.catalog.archive.backups[&id]) });
    let copies = (0..BACKUPS_MAX as u64).map(|created_ms| (JobId { created_ms, number: 0 }, system.clone()));
    world.inventory().backups.extend(copies);
    assert!(step_at(&mut world.catalog, daily(), world.now_ms).is_ok());
    world.catalog.format = SAFEGUARDS_FORMAT - 1;
    assert!(step_at(&mut world.catalog, daily(), world.now_ms).is_err(), "older nodes would refuse it");
}

#[test]
fn the_policy_of_a_deleted_table_stays_as_long_as_its_backups() {
    for (format, is_kept) in [(SAFEGUARDS_FORMAT, true), (SAFEGUARDS_FORMAT - 1, false)] {
        let mut world = World::new();
        world.catalog.format = format;
        let put =
            ResourcePolicyChange { table: "music".into(), stream: None, expected: None, document: Some("{}".into()) };
        world.step(Change::ResourcePolicy(Box::new(put))).unwrap();
        world.recover(Some(1));
        world.copy();
        let last = world.delete_table();
        assert_eq!(world.catalog.resource_policies().get(world.table, None).is_some(), is_kept);
        world.step(ArchiveChange::Backup(last, BackupChange::Expire { now_ms: u64::MAX })).unwrap();
        assert!(world.catalog.resource_policies().is_empty());
    }
}

#[test]
fn a_restored_table_has_at_least_the_partitions_of_its_source() {
    for (nodes, source, setting, expected) in [
        (1, Some(3), None, Some(3)),
        (1, Some(3), Some(2), Some(3)),
        (1, Some(3), Some(8), Some(8)),
        (3, Some(9), None, Some(9)),
        // A new on-demand table has four.
        (3, Some(1), None, None),
        (3, None, Some(2), Some(2)),
    ] {
        let spec = crate::TableSpec::plain("new", "h", crate::BillingSpec::OnDemand { throughput: None });
        let table = NewTable { partitions: source, ..spec.into() };
        assert_eq!(table.partitions_in(&cluster(nodes), setting), expected, "{nodes} {source:?} {setting:?}");
    }
}

#[test]
fn a_session_replaces_that_of_the_same_node_and_needs_format_5() {
    let mut world = upgraded();
    let session = |node, id| ArchiveChange::Session { node: NodeId(node), id };
    assert_eq!(Change::from(session(1, 7)).format(), SAFEGUARDS_FORMAT);
    for (node, id) in [(1, 7), (1, 8), (99, 9)] {
        world.step(session(node, id)).unwrap();
    }
    assert_eq!(world.catalog.archive_sessions, [(NodeId(1), 8)].into());
}

#[test]
fn a_longer_retention_applies_to_existing_scheduled_backups_and_a_shorter_one_does_not() {
    let mut world = World::new();
    world.catalog.format = KEEP_BACKUPS_FORMAT;
    let keep =
        |days: u64| ArchiveChange::Schedule { table: "music".into(), every_and_keep_ms: Some((DAY_MS, days * DAY_MS)) };
    world.step(keep(7)).unwrap();
    let backup = world.backup(ArchiveChange::ScheduledBackup { table: "music".into(), number: 1 });
    for days in [90, 3] {
        world.step(keep(days)).unwrap();
        assert_eq!(world.catalog.archive.backups[&backup].expires_ms, Some(backup.created_ms + 90 * DAY_MS));
    }
}

#[test]
fn a_deleted_table_waits_for_its_last_backup_however_often_the_copy_fails() {
    for (format, is_waiting) in [(KEEP_BACKUPS_FORMAT, true), (SAFEGUARDS_FORMAT, false)] {
        let mut world = World::new();
        world.catalog.format = format;
        world.recover(Some(1));
        world.copy();
        world.step(Change::DeleteTable { name: "music".into() }).unwrap();
        let last = JobId { created_ms: world.now_ms, number: 0 };
        for _ in 0..=LAST_BACKUP_ATTEMPTS_MAX {
            world.chain(world.catalog.archive.backups[&last].chain, ChainChange::Damaged { reason: "lost".into() });
        }
        assert_eq!(world.catalog.archive.is_writing(world.table), is_waiting);
    }
}

#[test]
fn a_last_backup_that_completes_after_a_long_outage_does_not_expire_at_once() {
    let mut world = World::new();
    world.catalog.format = KEEP_BACKUPS_FORMAT;
    world.recover(Some(1));
    world.copy();
    world.step(Change::DeleteTable { name: "music".into() }).unwrap();
    let last = JobId { created_ms: world.now_ms, number: 0 };
    world.now_ms += 40 * DAY_MS;
    for change in [BackupChange::Cut(Moment::default()), BackupChange::Stored] {
        world.step(ArchiveChange::Backup(last, change)).unwrap();
    }
    assert_eq!(world.catalog.archive.backups[&last].expires_ms, Some(world.now_ms + 34 * DAY_MS));
}
