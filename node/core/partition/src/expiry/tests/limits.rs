//! Edges of time, of commands and of partitions.

use super::*;
use crate::{asking::*, streams::STREAM_BYTES_MAX};

const FIVE_YEARS_S: u64 = 5 * 365 * 86_400;
const NOW: Window = Window { first_s: NOW_S - FIVE_YEARS_S, last_s: NOW_S };

/// Rows in the order of expiry, whether they are due or not.
fn order(leader: &Leader) -> Vec<Bytes> {
    own_rows(&leader.replica, EXPIRIES)
}

fn expired(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |a| format!("put a={a} n={NOW_S}"))
}

#[test]
fn an_item_is_due_from_the_end_of_its_moment_on_and_for_five_years() {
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
        let all = order(&leader);
        let row_keys = all[..count as usize].to_vec();
        assert_eq!(look(&leader, NOW, 0), Due { row_keys, count, soonest_s }, "{second}");
        assert_eq!(expire(&mut leader, all, NOW), count, "{second}");
    }
}

#[test]
fn of_a_slice_only_what_is_due_is_found_and_counted_only_so_far() {
    for (due_count, counted) in [(5_u32, 5), (10_100, 10_000)] {
        let row = |second, number: u32| [prefix(TABLE, Token::MIN, second), number.to_be_bytes().to_vec()].concat();
        let mut replica = Replica::new();
        let all = (0..due_count).map(|number| row(NOW_S, number)).chain([row(1, 0), row(NOW_S + 1, 0)]);
        // A slice with nothing that is due takes no share.
        let later = prefix(TABLE, slice(Token::MAX, Token::MIN), NOW_S + 1);
        rows(&mut replica).extend(all.chain([later]).map(|row_key| (row_key, Bytes::new())));
        let row_keys = (0..3).map(|number| row(NOW_S, number).into()).collect();
        let found = due(TABLE, TokenRange::ALL, NOW, 3, &replica.store).unwrap();
        assert_eq!(found, Due { row_keys, count: counted, soonest_s: Some(NOW_S) });
    }
}

#[test]
fn items_of_neighbours_and_of_other_tables_are_left_alone() {
    let mut leader = among_neighbours(&described(1, Some("n"), false), |leader| write_all(leader, expired(30)));
    let own = order(&leader);
    assert_eq!(look(&leader, NOW, 999).row_keys, own);
    let of_other_table = |row_key: &[u8]| [&[9; 8], &row_key[8..]].concat();
    let (_, item) = item_of(&own[0]).unwrap();
    let stored = rows(&mut leader.replica)[&item[..]].clone();
    rows(&mut leader.replica).extend([(of_other_table(&item), stored), (of_other_table(&own[0]), Bytes::new())]);
    let all: Vec<Bytes> = rows(&mut leader.replica).keys().cloned().map(Bytes::from).collect();
    let (due, items): (Vec<_>, Vec<_>) = all.iter().cloned().partition(|row_key| second_of_row(row_key).is_some());
    tell(
        &mut leader,
        IndexExpiries(Unindexed { attribute: "n".to_owned(), row_keys: items, backfill: Backfill::Done }),
    );
    assert_eq!(expire(&mut leader, due, NOW), own.len() as u64);
    let others = all.len() - 2 * own.len();
    assert_eq!(rows(&mut leader.replica).len(), others);
    describe(&mut leader, None, false);
    assert_eq!(rows(&mut leader.replica).len(), others);
}

#[test]
fn a_command_deletes_as_much_as_fits_it_and_the_change_log() {
    let mut leader = leader(false);
    write_all(&mut leader, expired(EXPIRE_ITEMS_MAX));
    let due = order(&leader);
    assert_eq!(expire(&mut leader, due, NOW), EXPIRE_ITEMS_MAX as u64);
    tell_all(&mut leader, expired(6).map(|line| padded(&line, 300_000)));
    let due = order(&leader);
    assert_eq!(expire(&mut leader, due.clone(), NOW), 4, "their records fill a megabyte");
    leader.replica.state.progress.change_bytes += STREAM_BYTES_MAX;
    assert_eq!(refusal(&mut leader, Expire { due, window: NOW }), Some(Refusal::StreamFull));
}

#[test]
fn nothing_expires_once_the_end_of_time_to_live_is_in_flight() {
    let mut leader = leader(false);
    write_all(&mut leader, expired(1));
    let (due, row_keys) = (order(&leader), vec![row_key_of("a=0")]);
    leader.evaluate(&described(2, None, false).into());
    let page = IndexExpiries(Unindexed { attribute: "n".to_owned(), row_keys, backfill: Backfill::Done });
    assert!(changes_nothing(&mut leader, page.clone()));
    assert_eq!(expire(&mut leader, due.clone(), NOW), 0);
    assert_needs_table(page);
    assert_needs_table(Expire { due, window: NOW });
    assert_needs_table(ReadUnindexed);
}

#[test]
fn a_backfill_comes_to_each_item_once_whatever_ends_its_pages() {
    let long_keys: Vec<_> = (0..450).map(|a| put(&format!("put {} n=1", long_key(a)))).collect();
    let large_items = (0..30).map(|a| padded(&format!("put a=k{a} {}=1", ["n", "m"][a % 2]), PAGE_BYTES_MAX / 4));
    for puts in [long_keys, large_items.collect()] {
        let mut leader =
            among_neighbours(&long_keyed(described(1, None, false)), |leader| tell_all(leader, puts.clone()));
        tell(&mut leader, long_keyed(described(2, Some("n"), false)));
        let mut pages = Vec::new();
        while leader.replica.state.is_filling_expiries() {
            assert!(pages.len() < 9, "it does not come to an end");
            let page = *ask(&leader, ReadUnindexed);
            pages.push(page.row_keys.clone());
            tell(&mut leader, IndexExpiries(page));
        }
        let mut in_order: Vec<Bytes> = order(&leader).iter().map(|row_key| item_of(row_key).unwrap().1).collect();
        in_order.sort();
        assert!(pages.len() > 1 && pages.concat() == in_order, "{} pages", pages.len());
        sound(&leader);
    }
}

#[test]
fn a_page_takes_items_as_they_are_now_and_a_late_one_takes_nothing_back() {
    let mut leader = Leader::of(described(1, None, false));
    write_all(&mut leader, expired(4));
    describe(&mut leader, Some("n"), false);
    let page =
        Unindexed { row_keys: ["a=0", "a=1", "a=2", "a=3"].map(row_key_of).into(), ..*ask(&leader, ReadUnindexed) };
    for line in ["delete a=0", "put a=1", "put a=2 n=7"] {
        leader.evaluate(&command(line));
    }
    let late = Unindexed { backfill: Backfill::UpTo(row_key_of("a=0")), ..page.clone() };
    tell_all(&mut leader, [page.clone(), late].map(IndexExpiries));
    describe(&mut leader, Some("n"), false);
    assert_eq!(*ask(&leader, ReadUnindexed), Unindexed { row_keys: Vec::new(), ..page.clone() });
    assert_eq!((order(&leader).len(), leader.replica.state.is_filling_expiries()), (2, false));
    sound(&leader);
    let too_many = Unindexed { row_keys: vec![row_key_of("a=0"); INDEX_ITEMS_MAX + 1], ..page };
    assert!(is_invalid(&mut leader, IndexExpiries(too_many)));
}

#[test]
fn a_new_table_has_no_backfill_and_one_that_is_gone_no_expiries() {
    let says = |leader: &Leader| (leader.replica.state.has_expiries(), leader.replica.state.is_filling_expiries());
    let mut leader = leader(false);
    assert_eq!(says(&leader), (true, false));
    describe(&mut leader, None, false);
    assert_eq!(says(&leader), (false, false));
    describe(&mut leader, Some("i"), false);
    assert_eq!(says(&leader), (true, true));

    let backfill = Backfill::UpTo(row_key_of("a=1"));
    let page = Unindexed { attribute: "i".to_owned(), row_keys: Vec::new(), backfill: backfill.clone() };
    tell(&mut leader, IndexExpiries(page));
    let left_to_do = halves(&leader, Token::MIN).map(|half| half.expiries.order().unwrap().backfill.clone());
    assert_eq!(left_to_do, [Backfill::Done, backfill]);
    tell(&mut leader, Close);
    assert_eq!(says(&leader), (false, false));
}

#[test]
fn the_last_token_of_a_partition_may_begin_a_slice() {
    let (first, last) = (Token(7), slice(Token(u64::MAX / 40), Token::MIN));
    assert_eq!(slices(TokenRange { first, last }).collect::<Vec<_>>(), [first, last]);
}
