//! Tests of reading and trimming a partition's change log.

use crate::{
    change_log::changes_after,
    keys::change_key,
    testing::{Leader, PARTITION, command, features::*, table},
};
use stator_catalog::TableDescription;
use stator_changelog::SequenceNumber;
use stator_commands::{
    Command,
    archive::{LogProgress, MoveChain},
    global_indexes::{Backfill, MoveFeed},
    regions::MoveRegionFeed,
    streams::MaintainStreams,
};
use stator_item::PartitionId;
use stator_rows::FamilyKind;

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
    records.expect("reading the in-memory store cannot fail").iter().map(|record| record.sequence.0).collect()
}

#[test]
fn change_log_read_starts_after_the_given_record_and_respects_the_byte_limit() {
    let leader = with_changes(5);
    assert_eq!(changes(&leader, 0, u64::MAX), [1, 2, 3, 4, 5]);
    assert_eq!(changes(&leader, 3, u64::MAX), [4, 5]);
    assert!(changes(&leader, 5, u64::MAX).is_empty());
    assert!(changes(&leader, 99, u64::MAX).is_empty());
    assert_eq!(changes(&leader, 1, 0), [2], "at least one record is returned, even with a byte limit of 0");
    let bytes = stator_changelog::record_bytes(&crate::testing::features::records(&leader)[1]) as u64;
    assert_eq!(changes(&leader, 1, bytes), [2]);
    assert_eq!(changes(&leader, 1, bytes + 1), [2, 3]);
}

/// Retention of change records for global indexes is covered by the tests of global indexes.
#[test]
fn change_records_are_deleted_with_their_stream_shard() {
    let mut leader = with_changes(3);
    let keep = |leader: &mut Leader, roll_before_ms, drop_before_ms| {
        leader.now_ms += 1;
        leader.write(&Command::MaintainStreams(MaintainStreams { roll_before_ms, drop_before_ms })).unwrap();
        changes(leader, 0, u64::MAX)
    };
    assert_eq!(keep(&mut leader, u64::MAX, 0), [1, 2, 3], "a closed shard that is still listed keeps its records");
    leader.write(&command("put a=2")).unwrap();
    assert_eq!(
        keep(&mut leader, 0, u64::MAX),
        [4],
        "the dropped shard's records are deleted, but its child's are kept"
    );
    leader.write(&command("put a=3")).unwrap();
    assert_eq!(changes(&leader, 0, u64::MAX), [4, 5], "sequence numbers continue after trimming");
}

#[test]
fn change_log_read_fails_if_a_record_is_missing() {
    let mut leader = with_changes(3);
    let second = leader.replica.store.family(FamilyKind::Changes).nth(1).unwrap().0.clone();
    leader.replica.store.rows.get_mut(&FamilyKind::Changes).unwrap().remove(&second);
    let state = leader.replica.state.for_reads();
    assert!(changes_after(SequenceNumber(0), u64::MAX, &state, &leader.replica.store).is_err());
}

#[test]
fn change_log_read_ignores_records_of_the_next_partition() {
    let mut leader = with_changes(3);
    let rows = leader.replica.store.rows.get_mut(&FamilyKind::Changes).unwrap();
    let (last, record) = rows.last_key_value().map(|(key, record)| (key.clone(), record.clone())).unwrap();
    rows.insert(change_key(PartitionId(PARTITION.0 + 1), SequenceNumber(4)).to_vec(), record);
    assert_eq!(changes(&leader, 2, u64::MAX), [3]);
    leader.replica.store.rows.get_mut(&FamilyKind::Changes).unwrap().remove(&last);
    let state = leader.replica.state.for_reads();
    assert!(changes_after(SequenceNumber(2), u64::MAX, &state, &leader.replica.store).is_err());
}

/// Returns the sequence numbers of the stored change records, and asserts that the partition state agrees with them.
fn stored_sequences(leader: &Leader) -> Vec<u64> {
    let (state, records) = (&leader.replica.state, records(leader));
    let ends = records.first().zip(records.last()).map(|(first, last)| (first.sequence, last.sequence));
    assert_eq!(state.changes(), ends);
    assert_eq!(state.change_log().kept_bytes() == 0, records.is_empty());
    records.iter().map(|record| record.sequence.0).collect()
}

fn indexed() -> TableDescription {
    TableDescription { global_indexes: vec![global_index(GLOBAL, "g", "")], ..table(false, false) }
}

fn move_feed(to: u64) -> Command {
    MoveFeed::new(GLOBAL, SequenceNumber(to), Backfill::Done).into()
}

#[test]
fn change_log_is_retained_for_the_slowest_consumer() {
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
            assert_eq!(stored_sequences(&leader), [1, 2, 3]);
            leader.write(&moved).unwrap();
        }
        assert_eq!(stored_sequences(&leader), (index.min(region).min(chain) + 1..=3).collect::<Vec<_>>());
    }
}

#[test]
fn partition_reports_unconsumed_changes_until_consumers_catch_up_or_are_removed() {
    let mut leader = Leader::of(indexed());
    assert!(!leader.replica.state.has_unconsumed_changes(), "an index created with its table needs no backfill");
    written(&mut leader, "put a=1");
    let stored = leader.replica.store.family(FamilyKind::Changes).map(|(_, record)| record.len() as u64).sum();
    assert_eq!(
        (leader.replica.state.change_log().kept_bytes(), leader.replica.state.has_unconsumed_changes()),
        (stored, true)
    );
    leader.evaluate(&move_feed(1));
    written(&mut leader, "put a=2");
    assert_eq!(stored_sequences(&leader), [2], "the log is trimmed even if another command follows in the same entry");
    leader.write(&TableDescription { version: 2, ..table(false, false) }.into()).unwrap();
    assert_eq!((stored_sequences(&leader), leader.replica.state.has_unconsumed_changes()), (vec![], false));
    leader.write(&TableDescription { version: 3, ..indexed() }.into()).unwrap();
    assert!(leader.replica.state.has_unconsumed_changes(), "an index that is added later needs a backfill");
}

#[test]
fn reported_change_log_size_shrinks_as_the_log_is_trimmed() {
    let mut leader = Leader::of(indexed());
    (1..=7).for_each(|a| drop(written(&mut leader, &put_of_size(&format!("a={a}"), 400_000))));
    for to in 1..=7 {
        leader.write(&move_feed(to)).unwrap();
        let stored: u64 = leader.replica.store.family(FamilyKind::Changes).map(|(_, record)| record.len() as u64).sum();
        let reported = leader.replica.state.change_log().kept_bytes();
        assert!((stored..stored + (1 << 20)).contains(&reported), "reported {reported} bytes, but {stored} are stored");
    }
}
