//! The change log of a partition, as it is read and trimmed.

use crate::{
    Command, FamilyKind,
    archive::{LogProgress, MoveChain},
    change_log::changes_after,
    global_indexes::{Backfill, MoveFeed},
    keys::change_key,
    regions::MoveRegionFeed,
    streams::KeepStreams,
    testing::{Leader, PARTITION, command, features::*, table},
};
use stator_catalog::TableDescription;
use stator_changelog::SequenceNumber;
use stator_item::PartitionId;

fn with_changes(count: u32) -> Leader {
    let mut leader = Leader::of(table(false, true));
    for _ in 0..count {
        leader.write(&command("update a=1 ADD n :1")).unwrap();
    }
    leader
}

fn changes(leader: &Leader, after: u64, bytes_max: u64) -> Vec<u64> {
    let state = leader.replica.state.for_reads();
    let records = changes_after(SequenceNumber(after), bytes_max, &state, &leader.replica.store);
    records.expect("maps can be read").iter().map(|record| record.sequence.0).collect()
}

#[test]
fn changes_are_read_from_a_place_on_and_in_pieces() {
    let leader = with_changes(5);
    assert_eq!(changes(&leader, 0, u64::MAX), [1, 2, 3, 4, 5]);
    assert_eq!(changes(&leader, 3, u64::MAX), [4, 5]);
    assert!(changes(&leader, 5, u64::MAX).is_empty());
    assert!(changes(&leader, 99, u64::MAX).is_empty());
    assert_eq!(changes(&leader, 1, 0), [2], "at least one");
    let stored = leader.replica.store.family(FamilyKind::Changes).nth(1).unwrap().1.len() as u64;
    assert_eq!(changes(&leader, 1, stored), [2]);
    assert_eq!(changes(&leader, 1, stored + 1), [2, 3]);
}

/// What waits for indexes is tested with them (`global_indexes/tests/ends.rs`).
#[test]
fn records_go_with_the_shard_that_shows_them() {
    let mut leader = with_changes(3);
    let keep = |leader: &mut Leader, roll_before_ms, drop_before_ms| {
        leader.now_ms += 1;
        leader.write(&Command::KeepStreams(KeepStreams { roll_before_ms, drop_before_ms })).unwrap();
        changes(leader, 0, u64::MAX)
    };
    assert_eq!(keep(&mut leader, u64::MAX, 0), [1, 2, 3], "the shard is closed and still listed");
    leader.write(&command("put a=2")).unwrap();
    assert_eq!(keep(&mut leader, 0, u64::MAX), [4], "the shard is gone, its child is not");
    leader.write(&command("put a=3")).unwrap();
    assert_eq!(changes(&leader, 0, u64::MAX), [4, 5], "numbers go on");
}

#[test]
fn a_missing_record_is_noticed() {
    let mut leader = with_changes(3);
    let second = leader.replica.store.family(FamilyKind::Changes).nth(1).unwrap().0.clone();
    leader.replica.store.rows.get_mut(&FamilyKind::Changes).unwrap().remove(&second);
    let state = leader.replica.state.for_reads();
    assert!(changes_after(SequenceNumber(0), u64::MAX, &state, &leader.replica.store).is_err());
}

#[test]
fn records_of_the_next_partition_are_neither_read_nor_taken_for_missing_ones() {
    let mut leader = with_changes(3);
    let rows = leader.replica.store.rows.get_mut(&FamilyKind::Changes).unwrap();
    let (last, record) = rows.last_key_value().map(|(key, record)| (key.clone(), record.clone())).unwrap();
    rows.insert(change_key(PartitionId(PARTITION.0 + 1), SequenceNumber(4)).to_vec(), record);
    assert_eq!(changes(&leader, 2, u64::MAX), [3]);
    leader.replica.store.rows.get_mut(&FamilyKind::Changes).unwrap().remove(&last);
    let state = leader.replica.state.for_reads();
    assert!(changes_after(SequenceNumber(2), u64::MAX, &state, &leader.replica.store).is_err());
}

/// The records that are stored, which the state must tell alike.
fn kept(leader: &Leader) -> Vec<u64> {
    let (state, records) = (&leader.replica.state, records(leader));
    let ends = records.first().zip(records.last()).map(|(first, last)| (first.sequence, last.sequence));
    assert_eq!(state.changes(), ends);
    assert_eq!(state.change_log_bytes() == 0, records.is_empty());
    records.iter().map(|record| record.sequence.0).collect()
}

fn indexed() -> TableDescription {
    TableDescription { global_indexes: vec![global_index(GLOBAL, "g", "")], ..table(false, false) }
}

fn move_feed(to: u64) -> Command {
    MoveFeed { index: GLOBAL, to: SequenceNumber(to), backfill: Backfill::Done }.into()
}

#[test]
fn the_log_is_kept_for_the_slowest_of_all_consumers() {
    for [index, region, chain] in [[1, 2, 3], [3, 1, 2], [2, 3, 1], [3, 3, 2], [3, 3, 3]] {
        let mut leader = Leader::of(indexed());
        [replicate(), keep_chain()].iter().for_each(|command| drop(leader.write(command).unwrap()));
        (0..3).for_each(|a| drop(written(&mut leader, &format!("put a={a}"))));
        let (from, copied) = (LogProgress::default(), Backfill::Done);
        for moved in [
            move_feed(index),
            MoveRegionFeed { region: THERE, to: SequenceNumber(region), watermark_ms: None, copy: 0, copied }.into(),
            MoveChain::Log { chain: CHAIN, from, to: LogProgress { up_to: SequenceNumber(chain), ..from } }.into(),
        ] {
            assert_eq!(kept(&leader), [1, 2, 3]);
            leader.write(&moved).unwrap();
        }
        assert_eq!(kept(&leader), (index.min(region).min(chain) + 1..=3).collect::<Vec<_>>());
    }
}

#[test]
fn the_log_is_owed_until_its_last_consumer_has_it_or_is_gone() {
    let mut leader = Leader::of(indexed());
    assert!(!leader.replica.state.owes_consumers(), "an index that came with its table has nothing to fill in");
    written(&mut leader, "put a=1");
    let stored = leader.replica.store.family(FamilyKind::Changes).map(|(_, record)| record.len() as u64).sum();
    assert_eq!((leader.replica.state.change_log_bytes(), leader.replica.state.owes_consumers()), (stored, true));
    leader.evaluate(&move_feed(1));
    written(&mut leader, "put a=2");
    assert_eq!(kept(&leader), [2], "it is trimmed, whatever follows in the entry");
    leader.write(&TableDescription { version: 2, ..table(false, false) }.into()).unwrap();
    assert_eq!((kept(&leader), leader.replica.state.owes_consumers()), (vec![], false));
    leader.write(&TableDescription { version: 3, ..indexed() }.into()).unwrap();
    assert!(leader.replica.state.owes_consumers(), "a later index lacks the items");
}

#[test]
fn the_size_of_a_long_log_falls_as_it_is_trimmed() {
    let mut leader = Leader::of(indexed());
    (1..=7).for_each(|a| drop(written(&mut leader, &put_of_size(&format!("a={a}"), 400_000))));
    for to in 1..=7 {
        leader.write(&move_feed(to)).unwrap();
        let stored: u64 = leader.replica.store.family(FamilyKind::Changes).map(|(_, record)| record.len() as u64).sum();
        let told = leader.replica.state.change_log_bytes();
        assert!((stored..stored + (1 << 20)).contains(&told), "{told} for {stored}");
    }
}
