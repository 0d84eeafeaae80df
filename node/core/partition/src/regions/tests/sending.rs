//! What each other region is sent, and what is remembered of it.

use super::{hand::*, *};
use crate::{items::item_row_key, regions::feeds::SentTo};

/// Four records, of the milliseconds 2,000 to 5,000. The last one is of another region's write.
fn write_four(leader: &mut Leader) {
    for (ms, line) in [(2_000, "put a=1"), (3_000, "put a=2"), (4_000, "delete a=3")] {
        write_at(leader, ms, line);
    }
    leader.now_ms = 5_000;
    tell(leader, Merge { items: vec![written("put a=4", 4_500, OTHER)] });
}

fn four_items() -> [ItemVersion; 4] {
    [("put a=1", 2_000, OWN), ("put a=2", 3_000, OWN), ("delete a=3", 4_000, OWN), ("put a=4", 4_500, OTHER)]
        .map(|(line, ms, region)| written(line, ms, region))
}

fn by_version(mut items: Vec<ItemVersion>) -> Vec<ItemVersion> {
    items.sort_by_key(|item| item.version);
    items
}

#[test]
fn a_feed_has_what_was_written_here_behind_its_place() {
    let mut leader = joined();
    advance(&mut leader, OTHER, 0, Some(7), Backfill::Done);
    write_four(&mut leader);
    advance(&mut leader, ONE, 1, None, Backfill::Done);
    for (asked, bytes_max, (after, up_to), items, oldest_ms) in [
        (None, u64::MAX, (1, 4), 1..3, Some(3_000)),
        (Some(0), 1, (1, 2), 1..2, Some(3_000)),
        (Some(2), 1, (2, 3), 2..3, Some(4_000)),
        (Some(3), 1, (3, 4), 0..0, Some(5_000)),
        (Some(4), 1, (4, 4), 0..0, None),
    ] {
        let expected = RegionFeed {
            items: four_items()[items].to_vec(),
            after: SequenceNumber(after),
            up_to: SequenceNumber(up_to),
            copy: sent(&leader, ONE).copy,
            copied: Backfill::Done,
            oldest_ms,
            more: up_to < 4,
            watermark_ms: (up_to == 4).then_some(5_000),
        };
        assert_eq!(
            *ask(&leader, ReadRegionFeed { after: asked.map(SequenceNumber), bytes_max, ..next_for(ONE) }),
            expected
        );
    }
    assert!(is_invalid(&mut leader, next_for(OWN)));
    assert_needs_table(next_for(ONE));
}

#[test]
fn an_item_is_sent_as_its_last_write_has_left_it_and_functions_stay_its_writers() {
    let function = ChangedBy::Function { hops: 2 };
    for (by, elsewhere) in [(function, function), (ChangedBy::TimeToLive, ChangedBy::Client)] {
        let mut leader = joined();
        write_at(&mut leader, 2_000, "put a=1");
        let mut delete = command("delete a=1");
        delete.set_writer(by);
        leader.now_ms = 3_000;
        tell_all(&mut leader, [delete]);
        let expected = ItemVersion { by: elsewhere, ..written("delete a=1", 3_000, OWN) };
        assert_eq!(ask(&leader, next_for(ONE)).items, [expected]);
    }
}

#[test]
fn a_copy_has_each_item_and_tombstone_of_its_partition_once() {
    let writes: Vec<Command> =
        (0..900).map(|a| command(&format!("{} {}", if a < 300 { "put" } else { "delete" }, long_key(a)))).collect();
    let table = long_keyed(table(false, false));
    let mut leader = among_neighbours(&table, |leader| {
        tell(leader, lies_in(1, &[OTHER], &[]));
        tell_all(leader, writes.clone());
    });
    tell(&mut leader, lies_in(2, &[ONE, OTHER], &[]));
    let (copy, mut copied) = (sent(&leader, ONE).copy, vec![nothing_copied()]);
    let page = |leader: &Leader, copied| ask(leader, ReadRegionFeed { copied, ..next_for(ONE) });
    let mut row_keys = Vec::new();
    while let Some(last @ Backfill::UpTo(_)) = copied.last() {
        assert!(copied.len() < 9, "it does not come to an end");
        let feed = page(&leader, Some((copy, last.clone())));
        assert_eq!((feed.more, feed.watermark_ms.is_none()), (feed.copied != Backfill::Done, feed.more));
        for item in feed.items {
            let row_key = item_row_key(&table, &item.key);
            row_keys.push(if item.item.is_some() { row_key } else { tombstones::row_key(&row_key) });
        }
        copied.push(feed.copied);
    }
    assert!(row_keys == [IndexNumber::ITEMS, TOMBSTONES].map(|index| own_rows(&leader.replica, index)).concat());
    assert!(matches!(&copied[copied.len() - 2], Backfill::UpTo(row_key) if tombstones::is_tombstone(row_key)));

    // The partition knows better than who is behind it, or speaks of another copy.
    advance(&mut leader, ONE, 0, None, copied[1].clone());
    for asked in [None, Some((copy, nothing_copied())), Some((copy + 1, Backfill::Done))] {
        assert_eq!(page(&leader, asked).copied, copied[2]);
    }
}

#[test]
fn each_of_cursor_watermark_and_copy_moves_by_itself_and_only_forward() {
    let mut leader = Leader::of(table(false, false));
    tell(&mut leader, lies_in(1, &[ONE, OTHER], &[]));
    write_four(&mut leader);
    let (begun, some) = (sent(&leader, OTHER), Backfill::UpTo(row_key_of("a=1")));
    for ((to, watermark_ms, copied), (cursor, then_ms, then)) in [
        ((0, None, some.clone()), (0, 0, some.clone())),
        ((0, Some(7), nothing_copied()), (0, 7, some.clone())),
        ((2, None, nothing_copied()), (2, 7, some.clone())),
        ((1, Some(6), Backfill::Done), (2, 7, Backfill::Done)),
    ] {
        let moved = moved(&leader, ONE, to, watermark_ms, copied);
        tell(&mut leader, moved.clone());
        let expected = SentTo { cursor: SequenceNumber(cursor), watermark_ms: then_ms, copied: then, ..begun };
        assert_eq!((sent(&leader, ONE), sent(&leader, OTHER)), (expected, begun.clone()));
        assert!(changes_nothing(&mut leader, moved));
    }
    let beyond = moved(&leader, ONE, 5, None, Backfill::Done);
    assert!(is_invalid(&mut leader, MoveRegionFeed { region: OWN, to: SequenceNumber(1), ..beyond.clone() }));
    assert!(is_invalid(&mut leader, beyond));

    advance(&mut leader, OTHER, 3, None, some.clone());
    assert_eq!(leader.replica.state.changes(), Some((SequenceNumber(3), SequenceNumber(4))));
    let status = |region, is_filled, cursor, lacks_from_ms| RegionFeedStatus {
        region,
        is_filled,
        cursor: SequenceNumber(cursor),
        last_change: SequenceNumber(4),
        lacks_from_ms: Some(lacks_from_ms),
    };
    let shown = ask(&leader, ShowRegionFeeds);
    assert_eq!(shown, [status(ONE, true, 2, 4_000), status(OTHER, false, 3, 5_000)]);
    assert_eq!([(0, 2), (0, 3), (1, 2)].map(|(at, up_to)| shown[at].has(SequenceNumber(up_to))), [true, false, false]);
    let of_halves = halves(&leader, Token::MIN).map(|half| half.regions.sent_to(OTHER).cloned().unwrap());
    let expected = SentTo { cursor: SequenceNumber(4), copied: some, ..begun };
    assert_eq!(of_halves, [expected.clone(), expected], "the left half still has its tombstones to copy");
}

#[test]
fn a_copy_in_place_of_the_log_has_what_the_region_may_lack() {
    // Whether the region had its first copy, and what it is sent.
    for (copied, items) in [(Backfill::Done, 1..3), (Backfill::UpTo(row_key_of("a=1")), 0..4)] {
        let mut leader = Leader::of(table(false, false));
        tell(&mut leader, lies_in(1, &[ONE, OTHER], &[]));
        write_four(&mut leader);
        advance(&mut leader, ONE, 1, Some(3_000), copied);
        leader.replica.state.progress.change_bytes = LOG_BYTES_MAX - 1;
        assert!(changes_nothing(&mut leader, ReleaseLog { region: ONE }));
        leader.replica.state.progress.change_bytes = LOG_BYTES_MAX;
        // The second copy takes the place of one that is not done.
        for watermark_ms in [3_000, 4_000] {
            advance(&mut leader, ONE, 1, Some(watermark_ms), nothing_copied());
            let before: Vec<_> = leader.replica.state.regions().collect();
            tell(&mut leader, ReleaseLog { region: ONE });
            let feed = *ask(&leader, next_for(ONE));
            assert_eq!((feed.after.0, by_version(feed.items)), (4, four_items()[items.clone()].to_vec()));
            assert_eq!(leader.replica.state.regions().collect::<Vec<_>>(), [(ONE, feed.copy), before[1]]);
            assert!(feed.copy != before[0].1);
        }
        write_all(&mut leader, ["put a=5"]);
        assert!(changes_nothing(&mut leader, ReleaseLog { region: ONE }), "what is kept for the other does not count");
        assert!(is_invalid(&mut leader, ReleaseLog { region: OWN }));
        tell(&mut leader, lies_in(2, &[ONE], &[OTHER]));
        let feed = ask(&leader, next_for(ONE));
        assert!(four_items().iter().all(|item| feed.items.contains(item)), "a lost region's writes may be anywhere");
    }
}

#[test]
fn those_that_stay_get_a_new_copy_only_if_a_region_is_lost() {
    let stranger = RegionId(1 << 31 | 9);
    for (to, lost, is_copied) in [
        (&[ONE][..], &[][..], false),
        (&[ONE], &[stranger], false),
        (&[ONE, OTHER], &[OTHER], false),
        (&[ONE], &[OTHER], true),
    ] {
        let mut leader = joined();
        write_four(&mut leader);
        advance(&mut leader, ONE, 2, Some(3_000), Backfill::Done);
        let before = sent(&leader, ONE);
        tell(&mut leader, lies_in(2, &[to, &[RegionId(1 << 31 | 8)]].concat(), lost));
        let new = sent(&leader, RegionId(1 << 31 | 8));
        let begun = SentTo { cursor: SequenceNumber(4), watermark_ms: 0, copied: nothing_copied(), ..before };
        assert!(new.copy != before.copy && new == SentTo { copy: new.copy, ..begun });
        let expected = if is_copied { SentTo { copy: new.copy, copied: nothing_copied(), ..before } } else { before };
        assert_eq!(sent(&leader, ONE), expected, "{to:?} {lost:?}");
        assert_eq!(own_rows(&leader.replica, TOMBSTONES).len(), 1);
        assert!([1, 2].into_iter().all(|version| changes_nothing(&mut leader, lies_in(version, &[], &[]))));
    }
    assert_ends_with_table(lies_in(1, &[ONE], &[]));
}

#[test]
fn what_was_there_before_the_regions_is_copied_as_this_ones() {
    let mut leader = Leader::of(table(false, false));
    write_at(&mut leader, 2_000, "put a=1");
    tell(&mut leader, lies_in(1, &[ONE], &[]));
    assert_eq!(ask(&leader, next_for(ONE)).items, [written("put a=1", 2_000, OWN)]);
}

#[test]
fn a_copy_in_place_of_the_log_has_the_expiry_of_an_item_from_before_the_watermark() {
    let time_to_live = TimeToLive { attribute: "t".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
    let mut leader = Leader::of(TableDescription { time_to_live: Some(time_to_live), ..table(false, false) });
    join(&mut leader);
    write_at(&mut leader, 2_000, "put a=1 t=5");
    advance(&mut leader, ONE, 1, Some(3_000), Backfill::Done);
    let due = own_rows(&leader.replica, EXPIRIES);
    tell(&mut leader, Expire { due, window: Window::at(9_000) });
    let expiry = ask(&leader, next_for(ONE)).items;
    leader.replica.state.progress.change_bytes = 2 * LOG_BYTES_MAX;
    tell(&mut leader, ReleaseLog { region: ONE });
    let feed = *ask(&leader, next_for(ONE));
    assert_eq!((feed.after.0, expiry.len()), (2, 1), "the record of the expiry is not sent any more");
    assert_eq!(feed.items, expiry);
}

#[test]
fn writes_of_a_departed_region_that_arrive_after_the_copy_are_forwarded_unless_overwritten() {
    let mut leader = joined();
    tell(&mut leader, lies_in(2, &[ONE], &[OTHER]));
    advance(&mut leader, ONE, 0, Some(3_000), Backfill::Done);
    let late =
        [("put a=1", 1_001), ("delete a=2", 1_002), ("put a=3", 1_003)].map(|(line, ms)| written(line, ms, OTHER));
    tell(&mut leader, Merge { items: late.to_vec() });
    tell(&mut leader, Merge { items: vec![written("delete a=3", 2_000, ONE)] });
    assert_eq!(by_version(ask(&leader, next_for(ONE)).items), late[..2]);

    leader.replica.state.progress.change_bytes = 2 * LOG_BYTES_MAX;
    tell(&mut leader, ReleaseLog { region: ONE });
    let feed = *ask(&leader, next_for(ONE));
    assert_eq!((feed.after.0, by_version(feed.items)), (4, late[..2].to_vec()), "a copy has them, too");
}
