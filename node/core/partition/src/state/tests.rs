//! Tests of remembering and dropping command ids, and of loading the partition state from its rows.

mod rows;

use super::*;
use crate::{
    effects::DedupRecord,
    testing::{Leader, PARTITION, Replica, Store, command, features::*, table},
};
use bytes::Bytes;
use stator_commands::Close;

fn ids(start_times: impl Iterator<Item = u64>, outcome_bytes: usize) -> RememberedIds {
    let mut remembered = RememberedIds::default();
    for (number, wall_ms) in start_times.enumerate() {
        let start_ts = Timestamp { wall_ms, counter: 0, node: 0 };
        let outcome = vec![0; outcome_bytes].into();
        remembered.insert(DedupRecord { start_ts, id: CommandId(number as u128), outcome });
    }
    remembered
}

#[test]
fn command_ids_kept_for_deduplication_are_bounded_by_count_size_and_age() {
    let count = REMEMBERED_COUNT_MAX as u64;
    assert_eq!(ids(0..count, 1).low_water_mark_due(count), None);
    let mut full = ids(0..count + 1, 1);
    let mark = full.low_water_mark_due(count).expect("the ids exceed the count limit");
    full.forget_below(mark);
    assert_eq!(full.len(), REMEMBERED_COUNT_MAX / 4 * 3);
    assert_eq!(full.low_water_mark_due(count), None);

    assert_eq!(ids(0..8, REMEMBERED_BYTES_MAX / 8).low_water_mark_due(0), None);
    let mut large = ids(0..9, REMEMBERED_BYTES_MAX / 8);
    large.forget_below(large.low_water_mark_due(0).expect("the outcomes exceed the size limit"));
    assert_eq!((large.len(), large.low_water_mark_due(0)), (6, None));

    let mut old = ids([0, 1_000, REMEMBERED_AGE_MS_MAX].into_iter(), 1);
    assert_eq!(old.low_water_mark_due(2 * REMEMBERED_AGE_MS_MAX - 1), None);
    old.forget_below(old.low_water_mark_due(2 * REMEMBERED_AGE_MS_MAX).expect("the first id exceeds the age limit"));
    assert_eq!(old.len(), 1);
    assert_eq!(RememberedIds::default().low_water_mark_due(u64::MAX), None);
    assert_eq!(
        ids(std::iter::repeat_n(5, REMEMBERED_COUNT_MAX + 1), 1).low_water_mark_due(5),
        Some(6),
        "ids may share a start timestamp"
    );
}

#[test]
fn load_returns_none_if_the_partition_has_no_state_rows() {
    assert_eq!(PartitionState::load(PARTITION, &Store::default()).unwrap(), None);
    let replica = Replica::new();
    assert_eq!(PartitionState::load(PARTITION, &replica.store).unwrap(), Some(replica.state.clone()));
    assert_eq!(PartitionState::load(PartitionId(PARTITION.0 + 1), &replica.store).unwrap(), None);
}

#[test]
fn load_fails_on_corrupt_missing_or_unknown_state_rows() {
    let mut leader = Leader::of(table(true, true));
    leader.write(&command("put a=1 r=1 n=5")).unwrap();
    let whole = &leader.replica.store;
    let keys: Vec<Vec<u8>> = whole.family(FamilyKind::State).map(|(key, _)| key.clone()).collect();
    assert_eq!(
        keys.len(),
        6,
        "expected rows: progress, description, counters, command ids, log size checkpoint, stream"
    );
    for key in keys {
        let mut damaged = whole.clone();
        let rows = damaged.rows.get_mut(&FamilyKind::State).unwrap();
        rows.insert(key.clone(), vec![99].into());
        let loaded = PartitionState::load(PARTITION, &damaged);
        assert!(loaded.is_err(), "{key:?}");
    }
    let mut headless = whole.clone();
    headless.rows.get_mut(&FamilyKind::State).unwrap().pop_first();
    assert!(
        PartitionState::load(PARTITION, &headless).is_err(),
        "a state without its progress row must not load as a new partition"
    );
    let mut unknown = whole.clone();
    let strange = [&PARTITION.0.to_be_bytes()[..], &[200]].concat();
    unknown.rows.get_mut(&FamilyKind::State).unwrap().insert(strange, vec![1].into());
    assert!(
        PartitionState::load(PARTITION, &unknown).is_err(),
        "a row with an unknown tag, as from a newer release, must fail the load"
    );
}

#[test]
fn replica_metadata_keys_are_outside_the_state_key_range() {
    let (start, end) = crate::keys::state_bounds(PARTITION);
    let end = end.expect("the state key range has an upper bound");
    use crate::keys::{applied_key, installing_key, owner_key};
    for key in [applied_key(PARTITION), installing_key(PARTITION), owner_key(PARTITION)] {
        assert!(key[..] < start[..]);
        assert!(key[..] > crate::keys::dedup_key(PartitionId(PARTITION.0 - 1), EntryNumber(0))[..]);
    }
    assert!(crate::keys::dedup_key(PARTITION, EntryNumber(u64::MAX))[..] < end[..]);
}

#[test]
fn stored_batch_of_deduplication_ids_is_deleted_only_after_all_its_ids_expire() {
    let id = |number: u64, wall_ms| DedupRecord {
        start_ts: Timestamp { wall_ms, counter: 0, node: 0 },
        id: CommandId(number.into()),
        outcome: Bytes::from_static(&[1]),
    };
    let mut remembered = RememberedIds::default();
    assert_eq!(remembered.close_row(EntryNumber(1)), None, "an entry without ids needs no row");
    let mut rows = Vec::new();
    for (entry, start_times) in [(2, vec![10, 40]), (3, vec![20]), (4, vec![50])] {
        start_times.into_iter().for_each(|start_ms| remembered.insert(id(start_ms, start_ms)));
        rows.push((EntryNumber(entry), remembered.close_row(EntryNumber(entry)).expect("the entry has command ids")));
    }
    assert_eq!(remembered.forget_below(30), None, "the first row still has an id above the low-water mark");
    assert_eq!(remembered.len(), 2);

    let loaded = RememberedIds::load(rows, 30);
    assert_eq!(loaded, remembered, "loading must not restore ids below the low-water mark");

    assert_eq!(
        remembered.forget_below(41),
        Some(EntryNumber(3)),
        "the expired second row is deleted along with the first"
    );
    assert_eq!(remembered.forget_below(41), None);
    assert_eq!(remembered.forget_below(u64::MAX), Some(EntryNumber(4)));
    assert!(remembered.is_empty());
}

#[test]
fn command_ids_are_cleaned_up_when_the_oldest_is_twice_as_old_as_the_retention_period() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&command("put a=1")).unwrap();
    let now_ms = leader.now_ms + 2 * REMEMBERED_AGE_MS_MAX;
    assert_eq!(leader.replica.state.low_water_mark_due(now_ms), Some(now_ms - REMEMBERED_AGE_MS_MAX));
}

#[test]
fn cached_partition_state_is_invalidated_by_metadata_changes_but_not_by_item_writes() {
    let described = |version| Command::from(TableDescription { version, ..table(false, false) });
    let mut leader = leader_on(Replica::new(), 1_000);
    for (command, is_current) in
        [(described(1), false), (command("put a=1"), true), (described(2), false), (Close.into(), false)]
    {
        let taken = leader.replica.state.for_reads();
        assert!(taken.is_current(&leader.replica.state));
        leader.write(&command).unwrap();
        assert_eq!(taken.is_current(&leader.replica.state), is_current, "{command:?}");
    }
    let taken = leader.replica.state.for_reads();
    leader.replica.state.progress.epoch += 1;
    assert!(!taken.is_current(&leader.replica.state));
}

#[test]
fn partition_rejects_the_table_description_of_another_table() {
    let other = TableDescription { id: TableId(99), version: 2, ..table(false, false) };
    for mut leader in [Leader::of(rich_table()), index_leader(rich_table())] {
        assert!(matches!(leader.write(&other.clone().into()), Err(Refusal::Invalid(_))));
        assert_eq!(leader.replica.state.description().map(|table| table.version), Some(1));
    }
}
