//! What each step does to a chain, and which chains have which moments.

use super::*;
use ChainState::{Beginning, Dropped, Ended, Open};

const STATES: [ChainState; 4] = [Beginning, Open, Ended { until_ms: 5 }, Dropped { since_ms: 6 }];

impl World {
    /// Adds a chain that has its copy and belongs to point-in-time recovery, unless `edit` says otherwise.
    fn put(&mut self, from_ms: u64, state: ChainState, edit: impl FnOnce(&mut Chain)) -> Chain {
        let (table, at) = (self.catalog.tables[&self.table].clone(), Stamp { now_ms: self.now_ms });
        let id = self.inventory().add_chain(&table, true, &at);
        let chain = Arc::make_mut(self.inventory().chains.get_mut(&(table.id, id)).unwrap());
        (chain.from_ms, chain.state, chain.described) = (from_ms, state, Some(1));
        edit(chain);
        chain.clone()
    }

    fn get(&self, chain: ChainId) -> Option<&Chain> {
        self.catalog.archive.chain(self.table, chain).map(|chain| &**chain)
    }
}

#[test]
fn a_step_changes_a_chain_only_in_the_states_that_it_fits() {
    let key = Some(WrappedKey { key_id: "id".into(), wrapped: "00".into() });
    for (place, state) in STATES.into_iter().enumerate() {
        let mut world = World::new();
        let chain = world.put(3, state, |chain| chain.is_continuous = false);
        let same = || chain.clone();
        let broken = Chain { state: Ended { until_ms: world.now_ms }, failure: Some("away".into()), ..same() };
        let begun = Chain { state: Open, from_ms: 4, key: key.clone(), ..same() };
        for (change, fits, then) in [
            (ChainChange::Begun { from_ms: 4, key: key.clone() }, 0..1, begun),
            (ChainChange::Described { version: 2 }, 1..2, Chain { described: Some(2), ..same() }),
            (ChainChange::Outgrown, 1..2, Chain { is_outgrown: true, ..same() }),
            (ChainChange::End { until_ms: 8 }, 1..2, Chain { state: Ended { until_ms: 8 }, ..same() }),
            (ChainChange::Break { reason: "away".into() }, 0..2, broken),
            (ChainChange::Drop { now_ms: 9 }, 0..3, Chain { state: Dropped { since_ms: 9 }, ..same() }),
            (ChainChange::Released, 2..4, Chain { is_released: true, ..same() }),
            (ChainChange::Forget, 0..0, same()),
        ] {
            let mut world = World { catalog: world.catalog.clone(), ..world };
            let fits = fits.contains(&place);
            assert!(!world.chain(ChainId(1), change.clone()), "there is no such chain");
            assert_eq!(world.chain(chain.id, change.clone()), fits, "{change:?} in {state:?}");
            assert_eq!(world.get(chain.id), Some(if fits { &then } else { &chain }), "{change:?} in {state:?}");
            assert!(!world.chain(chain.id, change), "the second time");
        }
    }
}

#[test]
fn a_chain_is_written_until_it_ends_and_has_files_until_it_is_dropped() {
    let expected = [(true, true), (true, true), (false, true), (false, false)];
    for (state, (is_writing, has_files)) in STATES.into_iter().zip(expected) {
        let mut world = World::new();
        world.put(1, STATES[3], |_| {});
        let chain = world.put(1, state, |chain| chain.is_released = true).id;
        assert_eq!(world.catalog.archive.is_writing(world.table), is_writing, "{state:?}");
        assert_eq!(world.step(ArchiveChange::Claim(9)) == Ok(Outcome::Done), !has_files, "{state:?}");
        assert_eq!(world.catalog.archive.claim, (!has_files).then_some(9));
        assert_eq!(world.step(ArchiveChange::Claim(9)), Ok(Outcome::Unchanged));
        assert_eq!(world.step(ArchiveChange::Claim(8)) == Ok(Outcome::Done), !has_files, "another archive");
        assert_eq!(world.chain(chain, ChainChange::Forget), !has_files, "{state:?}");
        assert_eq!(world.get(chain).is_some(), has_files);
    }
}

#[test]
fn a_moment_comes_from_the_latest_chain_that_has_it_and_a_copy() {
    let mut world = World::new();
    world.put(0, Ended { until_ms: 4 }, |_| {});
    world.put(3, Ended { until_ms: 12 }, |chain| chain.failure = Some("away".into()));
    let first = world.put(10, Ended { until_ms: 25 }, |_| {}).id;
    world.put(12, Ended { until_ms: 14 }, |chain| (chain.is_continuous, chain.failure) = (false, Some("away".into())));
    let second = world.put(20, Ended { until_ms: 35 }, |_| {}).id;
    let third = world.put(30, Open, |chain| chain.described = None).id;
    world.put(0, Beginning, |_| {});
    let (inventory, table) = (&world.catalog.archive, world.table);
    let at = |at_ms| inventory.chain_at(table, at_ms).map(|chain| chain.id);
    assert_eq!([0, 9].map(at), [None; 2], "behind a break all begins anew");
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
fn no_changes_are_told_across_a_gap() {
    let mut world = World::new();
    world.put(10, Ended { until_ms: 20 }, |_| {});
    world.put(21, Open, |_| {});
    assert_eq!(world.catalog.archive.chains_between(world.table, 10, 30), None);
}

#[test]
fn only_a_later_chain_of_recovery_with_its_copy_takes_over() {
    let mut world = World::new();
    let ended = world.put(1, Ended { until_ms: 5 }, |_| {});
    assert!(!world.catalog.archive.is_current(&ended));
    let chain = world.put(2, Open, |_| {});
    let of_backup = world.put(3, Open, |chain| chain.is_continuous = false);
    world.put(4, Open, |chain| chain.described = None);
    let (other, of_other) = world.other_table();
    for change in [ChainChange::Begun { from_ms: 5, key: None }, ChainChange::Described { version: 1 }] {
        world.step(ArchiveChange::Chain(other, of_other, change)).unwrap();
    }
    assert!(world.catalog.archive.is_current(&chain) && !world.catalog.archive.is_current(&of_backup));
    world.put(6, Open, |_| {});
    assert!(!world.catalog.archive.is_current(&chain));
}

#[test]
fn a_successor_that_breaks_without_a_copy_leaves_the_window_whole() {
    let mut world = World::new();
    world.recover(Some(35));
    let (begun_ms, first) = (world.now_ms, world.copy());
    world.now_ms -= 1_000;
    assert!(world.chain(first, ChainChange::Outgrown));
    let second = world.catalog.archive.last_chain;
    assert!(second > first, "though the clock went back");
    assert!(world.chain(second, ChainChange::Begun { from_ms: begun_ms + 1, key: None }));
    assert!(world.chain(second, ChainChange::Break { reason: "away".into() }));
    assert_eq!(world.earliest_ms(), Some(begun_ms));
    assert!(world.drops(second));
    assert_eq!(world.get(world.catalog.archive.last_chain).map(|third| third.state), Some(Beginning));
}

#[test]
fn another_period_keeps_the_history_and_disabling_forgets_that_of_one_table() {
    let mut world = World::new();
    let recover = |world: &mut World, days| world.step(ArchiveChange::Recovery { table: "music".into(), days });
    assert_eq!(recover(&mut world, None), Ok(Outcome::Unchanged));
    world.recover(Some(35));
    let first = world.copy();
    assert_eq!(first, ChainId(world.now_ms), "so that no id comes again after `stator recover`");
    assert!(world.chain(first, ChainChange::Outgrown));
    let second = world.copy();
    let (other, of_other) = world.other_table();
    world.now_ms += 9 * DAY_MS;
    assert_eq!([2, 2].map(|days| recover(&mut world, Some(days)).unwrap()), [Outcome::Done, Outcome::Unchanged]);
    assert_eq!((world.earliest_ms(), world.catalog.archive.last_chain), (Some(world.now_ms - 2 * DAY_MS), of_other));
    assert_eq!(recover(&mut world, None), Ok(Outcome::Done));
    assert_eq!(needed_chains(&world.catalog, world.now_ms), [of_other].into());
    world.recover(Some(35));
    assert_eq!(world.earliest_ms(), None);
    let third = world.copy();
    assert_eq!(world.earliest_ms(), Some(world.now_ms));
    assert_eq!([first, second, third].map(|chain| world.drops(chain)), [true, true, false]);
    assert_eq!(world.catalog.archive.chains_of(other).count(), 1);
}

#[test]
fn a_chain_that_is_dropped_is_no_part_of_the_window_even_if_the_period_grows() {
    let mut world = World::new();
    let old = world.put(1, Ended { until_ms: world.now_ms - 2 * DAY_MS }, |_| {}).id;
    let from_ms = world.put(world.now_ms - 3 * DAY_MS, Open, |_| {}).from_ms;
    world.recover(Some(1));
    assert!(world.drops(old));
    world.recover(Some(35));
    assert_eq!(world.earliest_ms(), Some(from_ms));
}

#[test]
fn after_a_lost_majority_no_chain_goes_on() {
    let mut world = World::new();
    let before = STATES.map(|state| world.put(1, state, |_| {}));
    let (other, of_other) = world.other_table();
    recovered(&mut world.catalog, &Stamp { now_ms: 77 });
    let after = before.map(|chain| world.get(chain.id).map(|chain| (chain.state, chain.failure.is_some())).unwrap());
    let broken = (Ended { until_ms: 77 }, true);
    assert_eq!(after, [broken, broken, (STATES[2], false), (STATES[3], false)]);
    assert!(world.catalog.archive.chain(other, of_other).is_some_and(|chain| chain.failure.is_some()));
}

#[test]
fn a_backup_takes_a_chain_that_is_written_and_if_possible_has_its_copy() {
    let mut world = World::new();
    world.put(1, Ended { until_ms: 5 }, |_| {});
    let chain_of_backup = |world: &mut World| {
        let backup = world.backup(daily());
        world.catalog.archive.backups[&backup].chain
    };
    let new = chain_of_backup(&mut world);
    let is_new = |chain: &Chain| chain.state == Beginning && !chain.is_continuous && chain.table_name == "music";
    assert!(world.get(new).is_some_and(is_new));
    assert_eq!(chain_of_backup(&mut world), new);
    let copied = world.put(2, Open, |chain| chain.is_continuous = false).id;
    let last = world.put(3, Open, |chain| (chain.is_continuous, chain.described) = (false, None)).id;
    assert_eq!(chain_of_backup(&mut world), copied);
    assert_eq!(needed_chains(&world.catalog, world.now_ms), [new, copied].into());
    assert_eq!(chains_read_by_time(&world.catalog, world.now_ms), [].into());
    assert!(world.chain(last, ChainChange::End { until_ms: 9 }), "the backups of other chains do not hold it");
}
