//! Tests of TTL at the boundaries: of the expiry window, of command sizes, and of partitions.

use super::*;
use crate::{streams::STREAM_BYTES_MAX, test_helpers::*};
use stator_rows::items::EXPIRIES;

const FIVE_YEARS_S: u64 = 5 * 365 * 86_400;
const NOW: Window = Window { first_s: NOW_S - FIVE_YEARS_S, last_s: NOW_S };

/// Returns the keys of all rows in the partition's expiry index, whether they are due or not.
fn expiry_rows(leader: &Leader) -> Vec<Bytes> {
    own_rows(&leader.replica, EXPIRIES)
}

fn expired(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |a| format!("put a={a} n={NOW_S}"))
}

#[test]
fn item_is_eligible_for_deletion_from_just_after_its_expiry_time_until_five_years_later() {
    assert_eq!([1, 1_000].map(|ms| Window::at(NOW_S * 1_000 + ms)), [NOW; 2]);
    assert_eq!(Window::at(NOW_S * 1_000).last_s, NOW_S - 1);
    for (second, count, soonest_s) in [
        (NOW.first_s - 1, 0, None),
        (NOW.first_s, 1, Some(NOW.first_s)),
        (NOW_S, 1, Some(NOW_S)),
        (NOW_S + 1, 0, Some(NOW_S + 1)),
    ] {
        let mut leader = leader(false);
        write(&mut leader, &format!("put a=1 n={second}"));
        let all = expiry_rows(&leader);
        let row_keys = all[..count as usize].to_vec();
        assert_eq!(find_due(&leader, NOW, 0), DueItems { row_keys, count, soonest_s }, "{second}");
        assert_eq!(expire(&mut leader, all, NOW), count, "{second}");
    }
}

#[test]
fn expiry_scan_returns_only_due_rows_and_caps_the_count() {
    for (due_count, counted) in [(5_u32, 5), (10_100, 10_000)] {
        let row = |second, number: u32| {
            [prefix(TABLE, &KeySpan::ALL, Token::MIN, second), number.to_be_bytes().to_vec(), vec![0]].concat()
        };
        let mut replica = Replica::new();
        let all = (0..due_count).map(|number| row(NOW_S, number)).chain([row(1, 0), row(NOW_S + 1, 0)]);
        // The TTL index is divided into ranges of partition key hashes. A range without expired items must not use up a
        // share of the result limit.
        let later = [prefix(TABLE, &KeySpan::ALL, slice(Token::MAX, Token::MIN), NOW_S + 1), vec![0]].concat();
        rows(&mut replica).extend(all.chain([later]).map(|row_key| (row_key, Bytes::new())));
        let row_keys = (0..3).map(|number| row(NOW_S, number).into()).collect();
        let found = due(TABLE, KeySpan::ALL, NOW, 3, &replica.store).unwrap();
        assert_eq!(found, DueItems { row_keys, count: counted, soonest_s: Some(NOW_S) });
    }
}

#[test]
fn ttl_ignores_items_of_other_partitions_and_tables() {
    let mut leader = middle_of_three(&described(1, Some("n"), false), |leader| write_all(leader, expired(30)));
    let own = expiry_rows(&leader);
    assert_eq!(find_due(&leader, NOW, 999).row_keys, own);
    let of_other_table = |row_key: &[u8]| [&[9; 8], &row_key[8..]].concat();
    let (_, item) = item_of(&own[0]).unwrap();
    let stored = rows(&mut leader.replica)[&item[..]].clone();
    rows(&mut leader.replica).extend([(of_other_table(&item), stored), (of_other_table(&own[0]), Bytes::new())]);
    let all: Vec<Bytes> = rows(&mut leader.replica).keys().cloned().map(Bytes::from).collect();
    let (due, items): (Vec<_>, Vec<_>) = all.iter().cloned().partition(|row_key| second_of_row(row_key).is_some());
    send_write(
        &mut leader,
        IndexExpiries(ExpiryBackfillPage { attribute: "n".to_owned(), row_keys: items, backfill: Backfill::Done }),
    );
    assert_eq!(expire(&mut leader, due, NOW), own.len() as u64);
    let others = all.len() - 2 * own.len();
    assert_eq!(rows(&mut leader.replica).len(), others);
    describe(&mut leader, None, false);
    assert_eq!(rows(&mut leader.replica).len(), others);
}

#[test]
fn ttl_deletion_is_limited_by_item_count_write_size_and_stream_quota() {
    let mut leader = leader(false);
    write_all(&mut leader, expired(EXPIRE_ITEMS_MAX));
    let due = expiry_rows(&leader);
    assert_eq!(expire(&mut leader, due, NOW), EXPIRE_ITEMS_MAX as u64);
    send_writes(&mut leader, expired(6).map(|line| padded(&line, 300_000)));
    let due = expiry_rows(&leader);
    assert_eq!(expire(&mut leader, due.clone(), NOW), 4, "the effects of four items reach the 1 MiB limit");
    leader.replica.state.progress.change_bytes += STREAM_BYTES_MAX;
    assert_eq!(refusal(&mut leader, Expire { due, window: NOW }), Some(Refusal::StreamFull));
}

#[test]
fn disabling_ttl_stops_deletions_even_before_its_raft_entry_is_applied() {
    let mut leader = leader(false);
    write_all(&mut leader, expired(1));
    let (due, row_keys) = (expiry_rows(&leader), vec![row_key_of("a=0")]);
    leader.evaluate(&described(2, None, false).into());
    let page = IndexExpiries(ExpiryBackfillPage { attribute: "n".to_owned(), row_keys, backfill: Backfill::Done });
    assert!(changes_nothing(&mut leader, page.clone()));
    assert_eq!(expire(&mut leader, due.clone(), NOW), 0);
    assert_needs_table(page);
    assert_needs_table(Expire { due, window: NOW });
    assert_needs_table(ReadUnindexed);
}

#[test]
fn ttl_backfill_visits_each_item_once_even_with_long_keys_or_large_items() {
    let long_keys: Vec<_> = (0..450).map(|a| put(&format!("put {} n=1", long_key(a)))).collect();
    let large_items = (0..30).map(|a| padded(&format!("put a=k{a} {}=1", ["n", "m"][a % 2]), PAGE_BYTES_MAX / 4));
    for puts in [long_keys, large_items.collect()] {
        let mut leader =
            middle_of_three(&long_keyed(described(1, None, false)), |leader| send_writes(leader, puts.clone()));
        send_write(&mut leader, long_keyed(described(2, Some("n"), false)));
        let mut pages = Vec::new();
        while leader.replica.state.is_filling_expiries() {
            assert!(pages.len() < 9, "the backfill does not finish");
            let page = *ask(&leader, ReadUnindexed);
            pages.push(page.row_keys.clone());
            send_write(&mut leader, IndexExpiries(page));
        }
        let mut in_order: Vec<Bytes> = expiry_rows(&leader).iter().map(|row_key| item_of(row_key).unwrap().1).collect();
        in_order.sort();
        assert!(pages.len() > 1 && pages.concat() == in_order, "{} pages", pages.len());
        assert_intact(&leader);
    }
}

#[test]
fn ttl_backfill_stays_correct_if_items_change_meanwhile_or_a_page_arrives_late() {
    let mut leader = Leader::of(described(1, None, false));
    write_all(&mut leader, expired(4));
    describe(&mut leader, Some("n"), false);
    let page = ExpiryBackfillPage {
        row_keys: ["a=0", "a=1", "a=2", "a=3"].map(row_key_of).into(),
        ..*ask(&leader, ReadUnindexed)
    };
    for line in ["delete a=0", "put a=1", "put a=2 n=7"] {
        leader.evaluate(&command(line));
    }
    let late = ExpiryBackfillPage { backfill: Backfill::UpTo(row_key_of("a=0")), ..page.clone() };
    send_writes(&mut leader, [page.clone(), late].map(IndexExpiries));
    describe(&mut leader, Some("n"), false);
    assert_eq!(*ask(&leader, ReadUnindexed), ExpiryBackfillPage { row_keys: Vec::new(), ..page.clone() });
    assert_eq!((expiry_rows(&leader).len(), leader.replica.state.is_filling_expiries()), (2, false));
    assert_intact(&leader);
    let too_many = ExpiryBackfillPage { row_keys: vec![row_key_of("a=0"); INDEX_ITEMS_MAX + 1], ..page };
    assert!(is_invalid(&mut leader, IndexExpiries(too_many)));
}

#[test]
fn enabling_ttl_starts_a_backfill_only_if_the_table_already_exists() {
    let ttl_status =
        |leader: &Leader| (leader.replica.state.has_expiries(), leader.replica.state.is_filling_expiries());
    let mut leader = leader(false);
    assert_eq!(ttl_status(&leader), (true, false));
    describe(&mut leader, None, false);
    assert_eq!(ttl_status(&leader), (false, false));
    describe(&mut leader, Some("i"), false);
    assert_eq!(ttl_status(&leader), (true, true));

    let backfill = Backfill::UpTo(row_key_of("a=1"));
    let page = ExpiryBackfillPage { attribute: "i".to_owned(), row_keys: Vec::new(), backfill: backfill.clone() };
    send_write(&mut leader, IndexExpiries(page));
    let left_to_do = halves(&leader, Token::MIN).map(|half| half.expiries.expiry_index().unwrap().backfill.clone());
    assert_eq!(left_to_do, [Backfill::Done, backfill]);
    send_write(&mut leader, Close);
    assert_eq!(ttl_status(&leader), (false, false));
}

#[test]
fn splitting_a_hash_range_for_the_ttl_index_keeps_a_final_slice_of_only_one_hash() {
    let (first, last) = (Token(7), slice(Token(u64::MAX / 40), Token::MIN));
    assert_eq!(slices(KeySpan::of_tokens(first, last)).collect::<Vec<_>>(), [first, last]);
}
