//! Which tombstones are needed no more, and how they go.

use super::{hand::*, *};
use crate::{
    Close,
    testing::{PARTITION, Replica},
};

fn range(first: u64, last: u64) -> TokenRange {
    TokenRange { first: Token(first), last: Token(last) }
}

fn hear(leader: &mut Leader, region: RegionId, up_to_ms: u64) {
    tell(leader, Watermark { region, tokens: TokenRange::ALL, up_to_ms });
}

/// Both others have all that was written here before that millisecond, and have sent all of theirs.
fn settle(leader: &mut Leader, ms: u64) {
    for region in [ONE, OTHER] {
        advance(leader, region, 0, Some(ms), Backfill::Done);
        hear(leader, region, ms);
    }
}

fn old(leader: &Leader) -> Vec<Bytes> {
    ask(leader, ReadOldTombstones { after: Bytes::new() }).row_keys
}

/// One tombstone, of the millisecond 2,000.
fn with_tombstone() -> Leader {
    let mut leader = joined();
    write_at(&mut leader, 2_000, "delete a=1");
    leader
}

#[test]
fn a_tombstone_is_needed_until_every_region_has_it_and_has_sent_what_is_older() {
    for lacking in 0..=4 {
        let mut leader = with_tombstone();
        let ms = |at| if at == lacking { 2_000 } else { 2_001 };
        for (at, region) in [(0, ONE), (2, OTHER)] {
            advance(&mut leader, region, 0, Some(ms(at)), Backfill::Done);
            hear(&mut leader, region, ms(at + 1));
        }
        let row_keys = own_rows(&leader.replica, TOMBSTONES);
        assert_eq!(old(&leader) == row_keys, lacking == 4, "{lacking}");
        tell(&mut leader, DropTombstones { row_keys });
        assert_eq!(own_rows(&leader.replica, TOMBSTONES).is_empty(), lacking == 4, "{lacking}");
    }
}

#[test]
fn a_region_that_comes_back_needs_its_copy_and_is_to_be_heard_anew() {
    for (copied, is_heard, count) in
        [(nothing_copied(), true, 0), (Backfill::Done, false, 0), (Backfill::Done, true, 1)]
    {
        let mut leader = with_tombstone();
        settle(&mut leader, 3_000);
        tell(&mut leader, lies_in(2, &[ONE], &[]));
        assert_eq!(old(&leader).len(), 1, "what the one that stays has said still holds");
        hear(&mut leader, OTHER, 3_000);
        tell(&mut leader, lies_in(3, &[ONE, OTHER], &[]));
        advance(&mut leader, OTHER, 0, Some(3_000), copied);
        if is_heard {
            hear(&mut leader, OTHER, 3_000);
        }
        assert_eq!(old(&leader).len(), count, "{is_heard}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn a_region_is_heard_as_far_as_it_is_at_every_token(heard in proptest::collection::vec((0..8_u64, 0..5_u64, 1..9_u64), 1..12)) {
        let mut leader = Leader::with(Replica::of(PARTITION, TABLE, range(2, 6)), table(false, false));
        tell(&mut leader, lies_in(1, &[ONE], &[]));
        advance(&mut leader, ONE, 0, Some(99), Backfill::Done);
        let mut by_token = [0; 12];
        for (first, more, up_to_ms) in heard {
            tell(&mut leader, Watermark { region: ONE, tokens: range(first, first + more), up_to_ms });
            by_token[first as usize..=(first + more) as usize].iter_mut().for_each(|ms| *ms = up_to_ms.max(*ms));
            let needed_from_ms = leader.replica.state.parts.regions.needed_from_ms(range(2, 6));
            prop_assert_eq!(Some(&needed_from_ms), by_token[2..=6].iter().min());
        }
        let elsewhere = Watermark { region: ONE, tokens: range(7, 9), up_to_ms: 9 };
        prop_assert!(changes_nothing(&mut leader, elsewhere));
    }
}

#[test]
fn a_watermark_takes_the_place_of_those_that_say_no_more() {
    let mut noted = watermarks::Watermarks::new();
    for (tokens, up_to_ms) in [(range(0, 4), 1), (range(5, 9), 2), (range(0, 9), 2), (range(0, 9), 2)] {
        watermarks::note(&mut noted, Watermark { region: ONE, tokens, up_to_ms });
    }
    assert_eq!(noted[&ONE], [(range(0, 9), 2)]);
}

#[test]
fn old_tombstones_of_a_partition_are_found_and_dropped_in_pages() {
    let mut leader = among_neighbours(&table(false, false), |leader| {
        join(leader);
        write_all(leader, (0..1_800).map(|a| format!("delete a={a}")));
    });
    let all = own_rows(&leader.replica, TOMBSTONES);
    settle(&mut leader, 2_000);
    let first = ask(&leader, ReadOldTombstones { after: Bytes::new() });
    let second = ask(&leader, ReadOldTombstones { after: first.next.expect("a page is full") });
    assert_eq!(([&first.row_keys[..], &second.row_keys].concat(), second.next), (all.clone(), None));
    assert!(is_invalid(&mut leader, DropTombstones { row_keys: all[..=first.row_keys.len()].to_vec() }));
    tell(&mut leader, DropTombstones { row_keys: first.row_keys });
    assert_eq!(own_rows(&leader.replica, TOMBSTONES), second.row_keys);
    tell(&mut leader, lies_in(2, &[], &[]));
    assert_eq!(rows(&mut leader.replica).len(), 1_800 - all.len(), "those of its neighbours stay");
    assert_needs_table(ReadOldTombstones { after: Bytes::new() });
}

#[test]
fn only_a_tombstone_that_is_still_old_is_dropped_and_the_others_go_with_the_table() {
    let mut leader = joined();
    write_all(&mut leader, ["delete a=1", "delete a=2", "delete a=3"]);
    settle(&mut leader, 2_000);
    leader.now_ms = 3_000;
    let of = |key| Bytes::from(tombstones::row_key(&row_key_of(key)));
    let drop = DropTombstones { row_keys: vec![row_key_of("a=1"), of("a=1"), of("a=2"), of("a=3")] };
    tell_all(&mut leader, [command("put a=1"), command("delete a=2"), drop.clone().into()]);
    assert_eq!(rows(&mut leader.replica).keys().collect::<Vec<_>>(), [&row_key_of("a=1"), &of("a=2")]);
    assert!(changes_nothing(&mut leader, drop));
    tell(&mut leader, Close);
    assert_eq!(rows(&mut leader.replica).len(), 0);
}

#[test]
fn no_tombstone_is_dropped_behind_the_end_of_its_table() {
    let mut leader = with_tombstone();
    settle(&mut leader, 3_000);
    let drop = DropTombstones { row_keys: old(&leader) };
    leader.evaluate(&Close.into());
    assert_eq!(leader.write(&drop.into()), Err(Refusal::NoSuchTable));
}

#[test]
fn a_read_says_where_to_go_on_among_many_tombstones_that_are_needed() {
    let mut leader = with_tombstone();
    settle(&mut leader, 1_500);
    let (row_key, stored) = rows(&mut leader.replica).pop_first().expect("there is a tombstone");
    let numbered = |number: u16| [&row_key[..], &number.to_be_bytes()].concat();
    rows(&mut leader.replica).extend((1..20_100).map(|number| (numbered(number), stored.clone())));
    let expected = OldTombstones { row_keys: Vec::new(), next: Some(numbered(20_000).into()) };
    assert_eq!(ask(&leader, ReadOldTombstones { after: Bytes::new() }), expected);
}

#[test]
fn a_copy_that_restarts_with_the_own_region_as_placeholder_has_all_deletes() {
    let mut leader = with_tombstone();
    tell(&mut leader, lies_in(2, &[OWN], &[ONE, OTHER]));
    write_at(&mut leader, 3_000, "delete a=2");
    assert!(old(&leader).is_empty());
    tell(&mut leader, lies_in(3, &[ONE], &[ONE, OTHER]));
    let mut items = ask(&leader, next_for(ONE)).items;
    items.sort_by_key(|item| item.version);
    assert_eq!(items, [written("delete a=1", 2_000, OWN), written("delete a=2", 3_000, OWN)]);
}
