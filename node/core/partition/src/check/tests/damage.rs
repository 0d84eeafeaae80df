//! Every row and every counter, damaged one at a time.

use super::*;
use crate::{
    Close,
    asking::*,
    expiry::{IndexExpiries, Unindexed},
    global_indexes::Backfill,
    keys::change_key,
    rows::{EXPIRIES, TOMBSTONES},
    streams::KeepStreams,
    testing::{PARTITION, item},
};
use stator_catalog::{TableDescription, TimeToLive, TimeToLiveStatus};
use stator_changelog::SequenceNumber;
use stator_item::{RowHeader, Token, row};

fn expiring(version: u64) -> TableDescription {
    let time_to_live = TimeToLive { attribute: "n".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
    TableDescription { version, time_to_live: Some(time_to_live), ..table(true, true) }
}

/// Four items in two collections, each in every index and in the order of expiry.
fn story(leader: &mut Leader) {
    write_all(leader, (0..4).map(|number| format!("put a={} r={number} n=5 s=p i=1", number / 2)));
}

fn rich() -> Replica {
    let mut leader = Leader::of(expiring(1));
    story(&mut leader);
    leader.replica
}

/// Damages each row under the index number in a partition of its own: the findings are these, in their order.
fn assert_found(index: IndexNumber, damage: impl Fn(&mut Replica, Vec<u8>), expected: &[&str]) {
    let sound = rich();
    for row_key in own_rows(&sound, index) {
        let mut replica = sound.clone();
        damage(&mut replica, row_key.to_vec());
        assert_says(&replica, expected);
    }
}

fn assert_says(replica: &Replica, expected: &[&str]) {
    let found = findings(replica);
    let is_each = found.iter().zip(expected).all(|(finding, expected)| finding.contains(expected));
    assert!(is_each && found.len() == expected.len(), "{found:?} for {expected:?}");
}

#[test]
fn each_row_that_belongs_to_an_item_is_held_against_it() {
    let gone = |replica: &mut Replica, row_key: Vec<u8>| drop(rows(replica).remove(&row_key));
    let garbled = |replica: &mut Replica, row_key| drop(rows(replica).insert(row_key, "?".into()));
    let one_more = |replica: &mut Replica, row_key| garbled(replica, [row_key, vec![1]].concat());
    for index in [1, 2, 3].map(IndexNumber) {
        assert_found(index, gone, &["is not its own", "has 3 entries, and its counter says 4"]);
        assert_found(index, one_more, &["has 5 entries, and its counter says 4"]);
        // The last byte of its size, and of its attributes.
        for is_size in [true, false] {
            let flipped = |replica: &mut Replica, row_key: Vec<u8>| {
                let mut stored = rows(replica)[&row_key].to_vec();
                let end = if is_size { row::ROW_HEADER_BYTES } else { stored.len() };
                stored[end - 1] ^= 1;
                rows(replica).insert(row_key, stored.into());
            };
            assert_found(index, flipped, &["is not its own"]);
        }
    }
    assert_found(COLLECTION_SIZES, gone, &["its size is not", "2 item collections have items, 1 have a size"]);
    assert_found(COLLECTION_SIZES, garbled, &["its size is not"]);
    assert_found(EXPIRIES, gone, &["it has no place in the order of expiry"]);
    assert_found(EXPIRIES, garbled, &["it has no place in the order of expiry", "which has 4 places"]);
    assert_found(EXPIRIES, one_more, &["4 items have a place in the order of expiry, which has 5 places"]);
}

#[test]
fn an_item_is_held_against_both_parts_of_its_key_and_the_check_goes_on() {
    let of = |text| Bytes::from(row::encode_row(&RowHeader::default(), &item(text)));
    for (stored, expected) in [(of("a=9 r=0"), "attribute a"), (of("a=0 r=9"), "attribute r"), ("?".into(), "item at")]
    {
        let mut replica = rich();
        rows(&mut replica).insert(row_key_of("a=0 r=0").to_vec(), stored);
        let checked = checked(&replica);
        assert!(checked.findings.iter().any(|finding| finding.contains(expected)), "{expected}: {checked:?}");
        assert_eq!((checked.items, checked.changes), (4, 4));
    }
}

#[test]
fn each_counter_is_held_against_the_items() {
    for index in [0, 1, 2, 3].map(IndexNumber) {
        let (mut bytes, mut items) = (rich(), rich());
        bytes.state.counts.get_mut(&index).unwrap().bytes += 1;
        assert_says(&bytes, &["the counters say"]);
        items.state.counts.get_mut(&index).unwrap().items += 1;
        assert_says(&items, &["its counter says 5", "the counters say 5"][usize::from(index == IndexNumber::ITEMS)..]);
    }
}

#[test]
fn an_item_needs_its_place_in_the_order_of_expiry_once_the_backfill_has_come_to_it() {
    let mut leader = Leader::of(table(true, true));
    story(&mut leader);
    tell(&mut leader, expiring(2));
    assert_says(&leader.replica, &[]);
    let backfill = Backfill::UpTo(own_rows(&leader.replica, IndexNumber::ITEMS).remove(1));
    tell(&mut leader, IndexExpiries(Unindexed { attribute: "n".to_owned(), row_keys: Vec::new(), backfill }));
    assert_says(&leader.replica, &["it has no place"; 2]);
}

#[test]
fn rows_of_neighbours_are_not_looked_at() {
    let leader =
        among_neighbours(&expiring(1), |leader| write_all(leader, (0..20).map(|a| format!("put a={a} r=1 n=5"))));
    let (found, items) = (checked(&leader.replica), leader.replica.state.counts()[0].items);
    let expected =
        crate::check::Checked { items, index_entries: items, expiries: items, changes: items, ..Default::default() };
    assert_eq!(found, expected);
}

#[test]
fn a_partition_without_a_table_has_no_rows_of_any_kind() {
    let mut closed = Leader::of(expiring(1));
    story(&mut closed);
    tell(&mut closed, Close);
    for sound in [Replica::new(), closed.replica] {
        assert_says(&sound, &[]);
        for index in [IndexNumber::ITEMS, IndexNumber(5), COLLECTION_SIZES, EXPIRIES, TOMBSTONES] {
            let mut replica = sound.clone();
            rows(&mut replica).insert(key::token_bounds(TABLE, index, Token(7), Token(7)).0, "?".into());
            assert_says(&replica, &["the partition has no table"]);
        }
    }
}

#[test]
fn the_change_log_is_held_against_both_its_ends() {
    let mut leader = Leader::of(table(false, true));
    write_all(&mut leader, ["put a=1"]);
    tell(&mut leader, KeepStreams { roll_before_ms: u64::MAX, drop_before_ms: u64::MAX });
    write_all(&mut leader, ["put a=2", "put a=3", "put a=4"]);
    let record = leader.replica.store.family(FamilyKind::Changes).next().unwrap().1.clone();
    for (sequence, stored, expected) in [
        (2, Some(record.clone()), &[][..]),
        (2, None, &["number 2 is due", "has 2 records"]),
        (3, None, &["number 3 is due", "has 2 records"]),
        (4, None, &["has 2 records"]),
        (1, Some(record.clone()), &["number 2 is due", "has 4 records"]),
        (5, Some(record), &["has 4 records"]),
        (3, Some("?".into()), &["change record 3: "]),
    ] {
        let (mut replica, row_key) = (leader.replica.clone(), change_key(PARTITION, SequenceNumber(sequence)).to_vec());
        let records = replica.store.rows.entry(FamilyKind::Changes).or_default();
        records.remove(&row_key);
        records.extend(stored.map(|stored| (row_key, stored)));
        assert_says(&replica, expected);
    }
    let no_number = [&change_key(PARTITION, SequenceNumber(4))[..], &[1]].concat();
    leader.replica.store.rows.entry(FamilyKind::Changes).or_default().insert(no_number, "?".into());
    assert_says(&leader.replica, &["number 5 is due", "has 4 records"]);
}
