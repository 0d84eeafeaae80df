//! Tests of the state transitions of backup chains, and of which chain covers which point in time.

use super::*;
use ChainState::{Dropped, Ended, Open, Starting};

const STATES: [ChainState; 4] = [Starting, Open, Ended { until_ms: 5 }, Dropped { since_ms: 6 }];

impl Fixture {
    /// Adds a backup chain that has a base snapshot and is part of point-in-time recovery. `edit` can override these
    /// defaults.
    fn put(&mut self, from_ms: u64, state: ChainState, edit: impl FnOnce(&mut Chain)) -> Chain {
        let (table, at) = (self.catalog.tables[&self.table].clone(), Stamp { now_ms: self.now_ms });
        let id = self.inventory().add_chain(&table, true, &at);
        let chain = Arc::make_mut(self.inventory().chains.get_mut(&(table.id, id)).unwrap());
        (chain.from_ms, chain.state, chain.description_version) = (from_ms, state, Some(1));
        edit(chain);
        chain.clone()
    }

    fn get(&self, chain: ChainId) -> Option<&Chain> {
        self.catalog.archive.chain(self.table, chain).map(|chain| &**chain)
    }
}

#[test]
fn backup_chain_changes_state_only_through_allowed_transitions() {
    let key = Some(WrappedKey { key_id: "id".into(), wrapped: "00".into() });
    for (state_index, state) in STATES.into_iter().enumerate() {
        let mut fixture = Fixture::new();
        let chain = fixture.put(3, state, |chain| chain.is_continuous = false);
        let same = || chain.clone();
        let broken = Chain { state: Ended { until_ms: fixture.now_ms }, failure: Some("away".into()), ..same() };
        let started = Chain { state: Open, from_ms: 4, key: key.clone(), ..same() };
        for (change, fits, expected) in [
            (ChainChange::Started { from_ms: 4, key: key.clone() }, 0..1, started),
            (ChainChange::ManifestWritten { version: 2 }, 1..2, Chain { description_version: Some(2), ..same() }),
            (ChainChange::RequestRollover, 1..2, Chain { needs_rollover: true, ..same() }),
            (ChainChange::End { until_ms: 8 }, 1..2, Chain { state: Ended { until_ms: 8 }, ..same() }),
            (ChainChange::Break { reason: "away".into() }, 0..2, broken),
            (ChainChange::Drop { now_ms: 9 }, 0..3, Chain { state: Dropped { since_ms: 9 }, ..same() }),
            (ChainChange::Released, 2..4, Chain { is_released: true, ..same() }),
            (ChainChange::Forget, 0..0, same()),
        ] {
            let mut fixture = Fixture { catalog: fixture.catalog.clone(), ..fixture };
            let fits = fits.contains(&state_index);
            assert!(!fixture.chain(ChainId(1), change.clone()), "a change to an unknown chain must be ignored");
            assert_eq!(fixture.chain(chain.id, change.clone()), fits, "{change:?} in {state:?}");
            assert_eq!(fixture.get(chain.id), Some(if fits { &expected } else { &chain }), "{change:?} in {state:?}");
            assert!(!fixture.chain(chain.id, change), "a repeated change must have no effect");
        }
    }
}

#[test]
fn cluster_cannot_switch_to_another_archive_while_backups_still_have_files() {
    let expected = [(true, true), (true, true), (false, true), (false, false)];
    for (state, (is_writing, has_files)) in STATES.into_iter().zip(expected) {
        let mut fixture = Fixture::new();
        fixture.put(1, STATES[3], |_| {});
        let chain = fixture.put(1, state, |chain| chain.is_released = true).id;
        assert_eq!(fixture.catalog.archive.has_active_chain(fixture.table), is_writing, "{state:?}");
        assert_eq!(fixture.step(ArchiveChange::Claim(9)) == Ok(Outcome::Done), !has_files, "{state:?}");
        assert_eq!(fixture.catalog.archive.claim, (!has_files).then_some(9));
        assert_eq!(fixture.step(ArchiveChange::Claim(9)), Ok(Outcome::Unchanged));
        assert_eq!(
            fixture.step(ArchiveChange::Claim(8)) == Ok(Outcome::Done),
            !has_files,
            "another archive can be claimed only if no files are needed"
        );
        assert_eq!(fixture.chain(chain, ChainChange::Forget), !has_files, "{state:?}");
        assert_eq!(fixture.get(chain).is_some(), has_files);
    }
}

#[test]
fn restore_uses_the_latest_backup_chain_that_covers_the_time_and_has_a_base_snapshot() {
    let mut fixture = Fixture::new();
    fixture.put(0, Ended { until_ms: 4 }, |_| {});
    fixture.put(3, Ended { until_ms: 12 }, |chain| chain.failure = Some("away".into()));
    let first = fixture.put(10, Ended { until_ms: 25 }, |_| {}).id;
    fixture
        .put(12, Ended { until_ms: 14 }, |chain| (chain.is_continuous, chain.failure) = (false, Some("away".into())));
    let second = fixture.put(20, Ended { until_ms: 35 }, |_| {}).id;
    let third = fixture.put(30, Open, |chain| chain.description_version = None).id;
    fixture.put(0, Starting, |_| {});
    let (inventory, table) = (&fixture.catalog.archive, fixture.table);
    let at = |at_ms| inventory.chain_at(table, at_ms).map(|chain| chain.id);
    assert_eq!([0, 9].map(at), [None; 2], "times before a broken chain must not be restorable");
    assert_eq!([10, 13, 19, 20, 35, 36].map(at), [first, first, first, second, second, third].map(Some));
    for (after_ms, up_to_ms, expected) in [
        (10, 40, vec![(first, 25), (second, 35), (third, 40)]),
        (10, 24, vec![(first, 24)]),
        (24, 26, vec![(first, 25), (second, 26)]),
        (25, 35, vec![(second, 35)]),
        (25, 25, vec![(first, 25)]),
        (36, 40, vec![(third, 40)]),
    ] {
        assert_eq!(inventory.chains_between(table, after_ms, up_to_ms), Some(expected), "{after_ms} to {up_to_ms}");
    }
}

#[test]
fn time_range_is_not_covered_if_it_spans_a_gap_between_backup_chains() {
    let mut fixture = Fixture::new();
    fixture.put(10, Ended { until_ms: 20 }, |_| {});
    fixture.put(21, Open, |_| {});
    assert_eq!(fixture.catalog.archive.chains_between(fixture.table, 10, 30), None);
}

#[test]
fn continuous_backup_stays_current_until_a_newer_one_has_its_base_snapshot() {
    let mut fixture = Fixture::new();
    let ended = fixture.put(1, Ended { until_ms: 5 }, |_| {});
    assert!(!fixture.catalog.archive.is_current(&ended));
    let chain = fixture.put(2, Open, |_| {});
    let of_backup = fixture.put(3, Open, |chain| chain.is_continuous = false);
    fixture.put(4, Open, |chain| chain.description_version = None);
    let (other, of_other) = fixture.other_table();
    for change in [ChainChange::Started { from_ms: 5, key: None }, ChainChange::ManifestWritten { version: 1 }] {
        fixture.step(ArchiveChange::Chain(other, of_other, change)).unwrap();
    }
    assert!(fixture.catalog.archive.is_current(&chain) && !fixture.catalog.archive.is_current(&of_backup));
    fixture.put(6, Open, |_| {});
    assert!(!fixture.catalog.archive.is_current(&chain));
}

#[test]
fn pitr_window_is_kept_if_a_new_backup_chain_fails_before_its_base_snapshot_completes() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(35));
    let (started_ms, first) = (fixture.now_ms, fixture.open_latest_chain());
    fixture.now_ms -= 1_000;
    assert!(fixture.chain(first, ChainChange::RequestRollover));
    let second = fixture.catalog.archive.last_chain;
    assert!(second > first, "chain ids must increase even if the clock goes back");
    assert!(fixture.chain(second, ChainChange::Started { from_ms: started_ms + 1, key: None }));
    assert!(fixture.chain(second, ChainChange::Break { reason: "away".into() }));
    assert_eq!(fixture.earliest_ms(), Some(started_ms));
    assert!(fixture.try_drop(second));
    assert_eq!(fixture.get(fixture.catalog.archive.last_chain).map(|third| third.state), Some(Starting));
}

#[test]
fn pitr_history_is_kept_when_the_period_changes_and_dropped_when_pitr_is_disabled() {
    let mut fixture = Fixture::new();
    let recover = |fixture: &mut Fixture, days| fixture.step(ArchiveChange::Recovery { table: "music".into(), days });
    assert_eq!(recover(&mut fixture, None), Ok(Outcome::Unchanged));
    fixture.set_recovery_days(Some(35));
    let first = fixture.open_latest_chain();
    assert_eq!(
        first,
        ChainId(fixture.now_ms),
        "chain ids must come from the clock, so that none is reused after `stator recover`"
    );
    assert!(fixture.chain(first, ChainChange::RequestRollover));
    let second = fixture.open_latest_chain();
    let (other, of_other) = fixture.other_table();
    fixture.now_ms += 9 * DAY_MS;
    assert_eq!([2, 2].map(|days| recover(&mut fixture, Some(days)).unwrap()), [Outcome::Done, Outcome::Unchanged]);
    assert_eq!(
        (fixture.earliest_ms(), fixture.catalog.archive.last_chain),
        (Some(fixture.now_ms - 2 * DAY_MS), of_other)
    );
    assert_eq!(recover(&mut fixture, None), Ok(Outcome::Done));
    assert_eq!(needed_chains(&fixture.catalog, fixture.now_ms), [of_other].into());
    fixture.set_recovery_days(Some(35));
    assert_eq!(fixture.earliest_ms(), None);
    let third = fixture.open_latest_chain();
    assert_eq!(fixture.earliest_ms(), Some(fixture.now_ms));
    assert_eq!([first, second, third].map(|chain| fixture.try_drop(chain)), [true, true, false]);
    assert_eq!(fixture.catalog.archive.chains_of(other).count(), 1);
}

#[test]
fn extending_the_pitr_period_does_not_make_a_dropped_backup_chain_restorable() {
    let mut fixture = Fixture::new();
    let old = fixture.put(1, Ended { until_ms: fixture.now_ms - 2 * DAY_MS }, |_| {}).id;
    let from_ms = fixture.put(fixture.now_ms - 3 * DAY_MS, Open, |_| {}).from_ms;
    fixture.set_recovery_days(Some(1));
    assert!(fixture.try_drop(old));
    fixture.set_recovery_days(Some(35));
    assert_eq!(fixture.earliest_ms(), Some(from_ms));
}

#[test]
fn recovery_from_lost_majority_fails_all_active_backup_chains() {
    let mut fixture = Fixture::new();
    let before = STATES.map(|state| fixture.put(1, state, |_| {}));
    let (other, of_other) = fixture.other_table();
    break_chains_after_recovery(&mut fixture.catalog, &Stamp { now_ms: 77 });
    let after = before.map(|chain| fixture.get(chain.id).map(|chain| (chain.state, chain.failure.is_some())).unwrap());
    let broken = (Ended { until_ms: 77 }, true);
    assert_eq!(after, [broken, broken, (STATES[2], false), (STATES[3], false)]);
    assert!(fixture.catalog.archive.chain(other, of_other).is_some_and(|chain| chain.failure.is_some()));
}

#[test]
fn new_backup_reuses_an_active_backup_chain_and_prefers_one_with_a_base_snapshot() {
    let mut fixture = Fixture::new();
    fixture.put(1, Ended { until_ms: 5 }, |_| {});
    let chain_of_backup = |fixture: &mut Fixture| {
        let backup = fixture.backup(daily());
        fixture.catalog.archive.backups[&backup].chain
    };
    let new = chain_of_backup(&mut fixture);
    let is_new = |chain: &Chain| chain.state == Starting && !chain.is_continuous && chain.table_name == "music";
    assert!(fixture.get(new).is_some_and(is_new));
    assert_eq!(chain_of_backup(&mut fixture), new);
    let with_snapshot = fixture.put(2, Open, |chain| chain.is_continuous = false).id;
    let last = fixture.put(3, Open, |chain| (chain.is_continuous, chain.description_version) = (false, None)).id;
    assert_eq!(chain_of_backup(&mut fixture), with_snapshot);
    assert_eq!(needed_chains(&fixture.catalog, fixture.now_ms), [new, with_snapshot].into());
    assert_eq!(chains_needed_for_time_reads(&fixture.catalog, fixture.now_ms), [].into());
    assert!(
        fixture.chain(last, ChainChange::End { until_ms: 9 }),
        "backups of other chains must not prevent this chain from ending"
    );
}

#[test]
fn new_base_needs_the_next_generation_and_keeps_the_times_that_are_needed() {
    let mut fixture = Fixture::new();
    fixture.set_recovery_days(Some(2));
    let (started_ms, chain) = (fixture.now_ms, fixture.open_latest_chain());
    fixture.now_ms += DAY_MS;
    let Ok(Outcome::Table(copy)) = fixture.restore(RestoreSource::Chain(fixture.table, chain), "copy") else {
        panic!("the restore should start")
    };
    fixture.now_ms += 4 * DAY_MS;
    let now_ms = fixture.now_ms;
    let new_base =
        |generation, days: u64| ChainChange::NewBase { generation, from_ms: started_ms + days * DAY_MS, now_ms };
    assert!(!fixture.chain(chain, new_base(1, 2)), "the restore needs the first day");
    assert!(!fixture.chain(chain, new_base(2, 1)) && fixture.chain(chain, new_base(1, 1)));
    fixture.step(ArchiveChange::Restore(RestoreChange::Finish { table: copy.id })).unwrap();
    assert!(!fixture.chain(chain, new_base(1, 3)), "another compaction has used that generation");
    assert!(!fixture.chain(chain, new_base(2, 4)) && fixture.chain(chain, new_base(2, 3)));
    fixture.set_recovery_days(Some(35));
    assert_eq!(fixture.earliest_ms(), Some(started_ms + 3 * DAY_MS));
}

#[test]
fn ended_backup_chain_expires_only_after_the_recovery_period_and_does_not_return_to_it() {
    let mut fixture = Fixture::new();
    let (old_ms, until_ms) = (fixture.now_ms - DAY_MS, fixture.now_ms);
    let old = fixture.put(old_ms, Ended { until_ms }, |_| {}).id;
    fixture.put(until_ms, Open, |_| {});
    fixture.set_recovery_days(Some(1));
    assert!(!fixture.chain(old, ChainChange::Expire { now_ms: until_ms + DAY_MS }));
    assert!(fixture.chain(old, ChainChange::Expire { now_ms: until_ms + DAY_MS + 1 }));
    fixture.set_recovery_days(Some(35));
    assert_eq!(fixture.earliest_ms(), Some(until_ms));
}
