//! Tests of the archive's protection against wrong clocks and against the loss of backups.

use super::*;
use crate::ResourcePolicyChange;
use stator_item::NodeId;

const HOUR_MS: u64 = DAY_MS / 24;

impl Fixture {
    fn clock(&mut self, change: ClockChange) -> bool {
        self.step(ArchiveChange::Clock(change)) == Ok(Outcome::Done)
    }

    /// Advances the wall clock by `uptime_ms` plus a jump of `jump_ms`, then updates the clock that decides backup
    /// expiry, as the catalog's leader would.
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
        self.barrier(id, PointInTime { at_ms, ..PointInTime::default() }).unwrap();
        self.store(id).unwrap();
        id
    }

    /// Deletes the table, which must have point-in-time recovery enabled, and returns the id of its final backup.
    fn delete_table(&mut self) -> JobId {
        self.step(Change::DeleteTable { name: "music".into() }).unwrap();
        let id = JobId { created_ms: self.now_ms, number: 0 };
        self.barrier(id, PointInTime::default()).unwrap();
        self.store(id).unwrap();
        self.step(Change::TableDeleted { id: self.table }).unwrap();
        id
    }
}

#[test]
fn backup_retention_clock_ignores_a_temporary_wall_clock_jump() {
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
fn backup_expiry_ignores_a_forward_clock_jump_for_as_long_as_the_jump_up_to_one_day() {
    for (jump_ms, wait_ms) in [(2 * HOUR_MS, 2 * HOUR_MS), (40 * DAY_MS, DAY_MS)] {
        let wall_ms = DAY_MS + jump_ms;
        let seen = RetentionClock::default().advanced(DAY_MS, 0, DAY_MS).advanced(wall_ms, 0, DAY_MS);
        let waiting = seen.advanced(wall_ms + wait_ms - 1, wait_ms - 1, DAY_MS);
        assert_eq!(waiting.now_ms, DAY_MS + wait_ms - 1);
        assert_eq!(waiting.advanced(wall_ms + wait_ms, 1, DAY_MS).now_ms, wall_ms + wait_ms);
        let jumped_again = waiting.advanced(wall_ms + 400 * DAY_MS, 1, DAY_MS);
        assert_eq!(jumped_again.now_ms, wall_ms + wait_ms, "a second clock jump must have its own waiting period");
    }
}

#[test]
fn correcting_forward_clock_jump_makes_times_since_the_jump_unrestorable() {
    const HOUR: i64 = HOUR_MS as i64;
    // Run two cases: the wall clock is corrected before, or after, the clock that decides backup expiry has followed
    // the jump.
    for wrong_for_ms in [HOUR_MS / 2, 8 * HOUR_MS] {
        let mut fixture = Fixture::new();
        fixture.set_recovery_days(Some(35));
        fixture.open_latest_chain();
        fixture.advance(HOUR_MS, 0);
        let jumped_ms = fixture.now_ms;
        fixture.advance(0, HOUR);
        fixture.advance(wrong_for_ms, 0);
        assert!(fixture.skews().is_empty(), "a forward jump alone is not a skew, because it may have been downtime");
        fixture.advance(0, 60_000 - HOUR);
        assert_eq!(fixture.skews(), [(jumped_ms, fixture.now_ms + JUMP_TOLERANCE_MS)]);
        // Simulate a partition that reports timestamps in the future.
        fixture.add_skew(fixture.now_ms, fixture.now_ms + HOUR_MS);
        assert_eq!(fixture.skews(), [(jumped_ms, fixture.now_ms + HOUR_MS)]);
    }
}

#[test]
fn setting_the_clock_back_blocks_restores_to_times_since_the_matching_forward_jump() {
    // Each case lists wall clock jumps in hours, made one day apart, and the index of the jump at which the resulting
    // clock skew period is expected to start.
    let cases: [(&[i64], Option<usize>); 5] = [
        (&[-1], None),
        (&[5, -1], None),
        (&[5, 1, 5, 1, -1], Some(1)),
        (&[1, 1, -1, -1], Some(0)),
        (&[1, -1, -1], None),
    ];
    for (jumps, expected) in cases {
        let mut fixture = Fixture::new();
        fixture.set_recovery_days(Some(35));
        fixture.open_latest_chain();
        let mut jumped_ms = Vec::new();
        for hours in jumps {
            fixture.catalog.archive_clocks.skews.clear();
            fixture.advance(DAY_MS, 0);
            jumped_ms.push(fixture.now_ms);
            fixture.advance(0, hours * HOUR_MS as i64);
        }
        assert_eq!(fixture.skews().first().map(|skew| skew.0), expected.map(|index| jumped_ms[index]), "{jumps:?}");
    }
}

#[test]
fn a_clock_that_is_behind_does_not_shorten_retention() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(35));
    let (chain, right_ms) = (fixture.open_latest_chain(), fixture.now_ms);
    let (from, to) = (RetentionClock::default(), RetentionClock { now_ms: right_ms, ..RetentionClock::default() });
    assert!(fixture.clock(ClockChange::Advance { from, to, uptime_ms: 0 }));
    assert!(!fixture.clock(ClockChange::Advance { from, to: RetentionClock { now_ms: 1, ..to }, uptime_ms: 0 }));
    fixture.now_ms -= 50 * DAY_MS;
    fixture.chain(chain, ChainChange::Break { reason: "away".into() });
    assert_eq!(fixture.catalog.archive.chain(fixture.table, chain).unwrap().until_ms(), Some(right_ms));
    fixture.open_latest_chain();
    let last = fixture.delete_table();
    assert_eq!(fixture.catalog.archive.backups[&last].expires_ms, Some(right_ms + 35 * DAY_MS));
    assert!(fixture.try_drop(chain));
    let state = fixture.catalog.archive.chain(fixture.table, chain).unwrap().state;
    assert_eq!(state, ChainState::Dropped { since_ms: right_ms });
}

#[test]
fn schedule_continues_after_a_backup_taken_while_the_clock_was_ahead() {
    let mut fixture = Fixture::new();
    let (right_ms, wrong_ms) = (fixture.now_ms, fixture.now_ms + 40 * DAY_MS);
    let due = || ArchiveChange::ScheduledBackup { table: "music".into(), number: 1 };
    fixture
        .step(ArchiveChange::Schedule { table: "music".into(), interval_and_retention_ms: Some((DAY_MS, DAY_MS)) })
        .unwrap();
    fixture.now_ms = wrong_ms;
    fixture.stored_backup(due(), wrong_ms);
    fixture.now_ms = right_ms + HOUR_MS;
    assert_eq!(fixture.catalog.archive.overdue_ms("music", fixture.now_ms), HOUR_MS);
    let latest = fixture.stored_backup(due(), wrong_ms + 1);
    assert_eq!(fixture.step(due()), Ok(Outcome::Unchanged));
    let inventory = &fixture.catalog.archive;
    assert_eq!(inventory.latest_backup("music", Backup::is_kept).map(|backup| backup.id), Some(latest));
    assert!(!inventory.may_expire(&inventory.backups[&latest], right_ms + 9 * DAY_MS));
}

#[test]
fn overlapping_periods_of_clock_skew_are_merged_and_at_most_16_are_kept() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(35));
    let (table, base) = (fixture.table, fixture.now_ms);
    fixture.open_latest_chain();
    assert!(fixture.add_skew(base + 30, base + 40) && fixture.add_skew(base + 10, base + 20));
    assert!(!fixture.add_skew(base + 11, base + 19));
    assert!(fixture.add_skew(base + 15, base + 35));
    assert_eq!(fixture.skews(), [(base + 10, base + 40)]);
    let open = fixture.catalog.archive_clocks.skews_of(table).to_vec();
    assert!(!fixture.clock(ClockChange::CloseSkews { table, now_ms: base + 40 }));
    assert!(fixture.clock(ClockChange::CloseSkews { table, now_ms: base + 50 }));
    assert!(
        !fixture.clock(ClockChange::SkewsStored { table, skews: open }),
        "a marker with the skew's old end time must not count as stored"
    );
    let is_refused = |ms| fixture.catalog.archive_clocks.skew_at(table, base + ms).is_some();
    assert_eq!([10, 11, 49, 50].map(is_refused), [false, true, true, false]);
    (1..=16).for_each(|number| assert!(fixture.add_skew(base + 100 * number, base + 100 * number + 1)));
    assert_eq!((fixture.skews().len(), fixture.skews()[0]), (16, (base + 10, base + 101)));
}

#[test]
fn future_write_timestamp_is_reported_as_clock_skew_unless_already_recorded() {
    let mut fixture = Fixture::new();
    let (now_ms, ahead_ms) = (fixture.now_ms, fixture.now_ms + HOUR_MS);
    let is_new =
        |fixture: &Fixture, timestamp_ms, now_ms| is_new_skew(&fixture.catalog, fixture.table, timestamp_ms, now_ms);
    assert!(!is_new(&fixture, ahead_ms, now_ms), "no time can be restored without point-in-time recovery");
    fixture.set_recovery_days(Some(35));
    fixture.open_latest_chain();
    assert!(!is_new(&fixture, now_ms + SKEW_TOLERANCE_MS, now_ms) && is_new(&fixture, ahead_ms, 5));
    fixture.add_skew(ahead_ms - 1, ahead_ms);
    assert!(!is_new(&fixture, ahead_ms, 5) && is_new(&fixture, ahead_ms, now_ms));
    fixture.add_skew(now_ms, ahead_ms);
    assert!(!is_new(&fixture, ahead_ms, now_ms) && is_new(&fixture, ahead_ms + 1, now_ms));
}

#[test]
fn missing_file_in_an_older_backup_chain_moves_the_earliest_restorable_time_past_it() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(35));
    let (started_ms, first) = (fixture.now_ms, fixture.open_latest_chain());
    fixture.now_ms += DAY_MS;
    fixture.chain(first, ChainChange::RequestRollover);
    fixture.open_latest_chain();
    assert!(fixture.chain(first, ChainChange::End { until_ms: fixture.now_ms }));
    assert!(!fixture.chain(first, ChainChange::Break { reason: "a deposed leader is behind".into() }));
    assert_eq!(fixture.earliest_ms(), Some(started_ms));
    assert!(fixture.chain(first, ChainChange::Damaged { reason: "a file is missing".into() }));
    assert_eq!(fixture.earliest_ms(), Some(fixture.now_ms));
}

#[test]
fn damaged_backup_of_a_deleted_table_is_retried_even_after_a_clock_was_set_back() {
    let mut fixture = Fixture::new();
    fixture.inventory().last_chain = ChainId(999 * DAY_MS);
    fixture.set_recovery_days(Some(35));
    let mut chain = fixture.open_latest_chain();
    for _ in 0..12 {
        fixture.chain(chain, ChainChange::RequestRollover);
        let former = std::mem::replace(&mut chain, fixture.open_latest_chain());
        assert!(fixture.chain(former, ChainChange::End { until_ms: fixture.now_ms }));
    }
    fixture.step(Change::DeleteTable { name: "music".into() }).unwrap();
    assert!(fixture.chain(chain, ChainChange::Damaged { reason: "a file is missing".into() }));
    assert!(fixture.catalog.archive.backups.values().all(|backup| backup.state == BackupState::Creating));
}

#[test]
fn retried_final_backup_ignores_progress_reports_from_the_failed_attempt() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(35));
    let broken = fixture.open_latest_chain();
    fixture.step(Change::DeleteTable { name: "music".into() }).unwrap();
    let (id, point_in_time) = (JobId { created_ms: fixture.now_ms, number: 0 }, PointInTime::default());
    fixture.step(ArchiveChange::Backup(id, BackupChange::BarrierOn(broken, point_in_time))).unwrap();
    assert!(fixture.chain(broken, ChainChange::Break { reason: "away".into() }));
    let current = fixture.open_latest_chain();
    for (change, outcome) in [
        (BackupChange::StoredOn(current), Outcome::Unchanged),
        (BackupChange::BarrierOn(broken, point_in_time), Outcome::Unchanged),
        (BackupChange::BarrierOn(current, point_in_time), Outcome::Done),
        (BackupChange::StoredOn(broken), Outcome::Unchanged),
        (BackupChange::StoredOn(current), Outcome::Done),
    ] {
        assert_eq!(fixture.step(ArchiveChange::Backup(id, change.clone())), Ok(outcome), "{change:?}");
    }
    assert_eq!(fixture.catalog.archive.backups[&id].state, BackupState::Available);
}

#[test]
fn backups_of_deleted_tables_do_not_count_towards_the_limit() {
    let mut fixture = Fixture::new();
    let id = fixture.backup(daily());
    let system = Arc::new(Backup { kind: BackupKind::System, ..Backup::clone(&fixture.catalog.archive.backups[&id]) });
    let copies = (0..BACKUPS_MAX as u64).map(|created_ms| (JobId { created_ms, number: 0 }, system.clone()));
    fixture.inventory().backups.extend(copies);
    assert!(step_at(&mut fixture.catalog, daily(), fixture.now_ms).is_ok());
}

#[test]
fn resource_policy_of_a_deleted_table_is_kept_while_the_table_has_backups() {
    let mut fixture = Fixture::new();
    let put = ResourcePolicyChange { table: "music".into(), stream: None, expected: None, document: Some("{}".into()) };
    fixture.step(Change::ResourcePolicy(Box::new(put))).unwrap();
    fixture.set_recovery_days(Some(1));
    fixture.open_latest_chain();
    let last = fixture.delete_table();
    assert!(fixture.catalog.resource_policies().get(fixture.table, None).is_some());
    fixture.step(ArchiveChange::Backup(last, BackupChange::Expire { now_ms: u64::MAX })).unwrap();
    assert!(fixture.catalog.resource_policies().is_empty());
}

#[test]
fn new_backup_session_of_a_node_replaces_its_previous_session_in_the_catalog() {
    let mut fixture = Fixture::new();
    let session = |node, id| ArchiveChange::Session { node: NodeId(node), id };
    for (node, id) in [(1, 7), (1, 8), (99, 9)] {
        fixture.step(session(node, id)).unwrap();
    }
    assert_eq!(fixture.catalog.archive_sessions, [(NodeId(1), 8)].into());
}

#[test]
fn changing_schedule_retention_can_only_postpone_the_expiry_of_existing_backups() {
    let mut fixture = Fixture::new();
    let keep = |days: u64| ArchiveChange::Schedule {
        table: "music".into(),
        interval_and_retention_ms: Some((DAY_MS, days * DAY_MS)),
    };
    fixture.step(keep(7)).unwrap();
    let backup = fixture.backup(ArchiveChange::ScheduledBackup { table: "music".into(), number: 1 });
    for days in [90, 3] {
        fixture.step(keep(days)).unwrap();
        assert_eq!(fixture.catalog.archive.backups[&backup].expires_ms, Some(backup.created_ms + 90 * DAY_MS));
    }
}

#[test]
fn final_backup_of_a_deleted_table_is_still_retried_after_many_failures() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(1));
    fixture.open_latest_chain();
    fixture.step(Change::DeleteTable { name: "music".into() }).unwrap();
    let last = JobId { created_ms: fixture.now_ms, number: 0 };
    for _ in 0..=LAST_BACKUP_ATTEMPTS_MAX {
        fixture.chain(fixture.catalog.archive.backups[&last].chain, ChainChange::Damaged { reason: "lost".into() });
    }
    assert!(fixture.catalog.archive.has_active_chain(fixture.table));
}

#[test]
fn final_backup_completed_after_long_outage_does_not_expire_immediately() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(1));
    fixture.open_latest_chain();
    fixture.step(Change::DeleteTable { name: "music".into() }).unwrap();
    let last = JobId { created_ms: fixture.now_ms, number: 0 };
    fixture.now_ms += 40 * DAY_MS;
    fixture.store(last).unwrap();
    assert_eq!(fixture.catalog.archive.backups[&last].expires_ms, Some(fixture.now_ms + 34 * DAY_MS));
}
