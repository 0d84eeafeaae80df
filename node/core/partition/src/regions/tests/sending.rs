//! Tests which items a partition sends to each other region, and the progress that it saves for that region.

use super::{helpers::*, *};
use crate::{
    regions::feeds::{LOG_BYTES_MAX, RegionCursor},
    test_helpers::{
        ask, assert_needs_table, assert_refused_after_close, changes_nothing, halves, is_invalid, long_key, long_keyed,
        middle_of_three, own_rows, row_key_of, send_write, send_writes, write_all, write_at,
    },
};
use stator_changelog::{ChangedBy, SequenceNumber};
use stator_commands::regions::{DescribeRegionFeeds, ItemVersion, RegionFeedStatus};
use stator_rows::{items::item_row_key, tombstones};

/// Writes four change records, at 2,000 to 5,000 ms. The last one is a write replicated from another region.
fn write_four(leader: &mut Leader) {
    for (ms, line) in [(2_000, "put a=1"), (3_000, "put a=2"), (4_000, "delete a=3")] {
        write_at(leader, ms, line);
    }
    leader.now_ms = 5_000;
    send_write(leader, Merge { items: vec![written("put a=4", 4_500, OTHER)] });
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
fn replication_batch_has_the_local_writes_after_the_given_change_log_position() {
    let mut leader = joined();
    advance(&mut leader, OTHER, 0, Some(7), Backfill::Done);
    write_four(&mut leader);
    advance(&mut leader, ONE, 1, None, Backfill::Done);
    for (requested, bytes_max, (after, up_to), items, oldest_ms) in [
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
            *ask(&leader, ReadRegionFeed { after: requested.map(SequenceNumber), bytes_max, ..next_for(ONE) }),
            expected
        );
    }
    assert!(is_invalid(&mut leader, next_for(OWN)));
    assert_needs_table(next_for(ONE));
}

#[test]
fn write_sent_to_another_region_records_whether_a_lambda_function_made_it() {
    let function = ChangedBy::Function(stator_item::Lineage::of_loop("f", 2));
    for (by, elsewhere) in [(function, function), (ChangedBy::TimeToLive, ChangedBy::Client)] {
        let mut leader = joined();
        write_at(&mut leader, 2_000, "put a=1");
        let mut delete = command("delete a=1");
        delete.set_writer(by);
        leader.now_ms = 3_000;
        send_writes(&mut leader, [delete]);
        let expected = ItemVersion { by: elsewhere, ..written("delete a=1", 3_000, OWN) };
        assert_eq!(ask(&leader, next_for(ONE)).items, [expected]);
    }
}

#[test]
fn copy_to_another_region_has_each_item_and_tombstone_of_the_partition_once() {
    let writes: Vec<Command> =
        (0..900).map(|a| command(&format!("{} {}", if a < 300 { "put" } else { "delete" }, long_key(a)))).collect();
    let table = long_keyed(table(false, false));
    let mut leader = middle_of_three(&table, |leader| {
        send_write(leader, replicate_to(1, &[OTHER], &[]));
        send_writes(leader, writes.clone());
    });
    send_write(&mut leader, replicate_to(2, &[ONE, OTHER], &[]));
    let (copy, mut copied) = (sent(&leader, ONE).copy, vec![nothing_copied()]);
    let page = |leader: &Leader, copied| ask(leader, ReadRegionFeed { copied, ..next_for(ONE) });
    let mut row_keys = Vec::new();
    while let Some(last @ Backfill::UpTo(_)) = copied.last() {
        assert!(copied.len() < 9, "the table copy does not terminate");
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

    // A read request may carry a position in the table copy. If that position is behind the saved one, or belongs to
    // another run of the copy, copying resumes from the saved position.
    advance(&mut leader, ONE, 0, None, copied[1].clone());
    for requested in [None, Some((copy, nothing_copied())), Some((copy + 1, Backfill::Done))] {
        assert_eq!(page(&leader, requested).copied, copied[2]);
    }
}

#[test]
fn recorded_progress_of_replication_to_a_region_never_moves_backwards() {
    let mut leader = Leader::of(table(false, false));
    send_write(&mut leader, replicate_to(1, &[ONE, OTHER], &[]));
    write_four(&mut leader);
    let (initial, some) = (sent(&leader, OTHER), Backfill::UpTo(row_key_of("a=1")));
    for ((to, watermark_ms, copied), (cursor, expected_ms, expected_copied)) in [
        ((0, None, some.clone()), (0, 0, some.clone())),
        ((0, Some(7), nothing_copied()), (0, 7, some.clone())),
        ((2, None, nothing_copied()), (2, 7, some.clone())),
        ((1, Some(6), Backfill::Done), (2, 7, Backfill::Done)),
    ] {
        let moved = moved(&leader, ONE, to, watermark_ms, copied);
        send_write(&mut leader, moved.clone());
        let expected = RegionCursor {
            cursor: SequenceNumber(cursor),
            watermark_ms: expected_ms,
            copied: expected_copied,
            ..initial
        };
        assert_eq!((sent(&leader, ONE), sent(&leader, OTHER)), (expected, initial.clone()));
        assert!(changes_nothing(&mut leader, moved));
    }
    let beyond = moved(&leader, ONE, 5, None, Backfill::Done);
    assert!(is_invalid(&mut leader, MoveRegionFeed { region: OWN, to: SequenceNumber(1), ..beyond.clone() }));
    assert!(is_invalid(&mut leader, beyond));

    advance(&mut leader, OTHER, 3, None, some.clone());
    assert_eq!(leader.replica.state.changes(), Some((SequenceNumber(3), SequenceNumber(4))));
    let status = |region, is_backfilled, cursor, oldest_pending_ms| RegionFeedStatus {
        region,
        is_backfilled,
        cursor: SequenceNumber(cursor),
        last_change: SequenceNumber(4),
        oldest_pending_ms: Some(oldest_pending_ms),
    };
    let statuses = ask(&leader, DescribeRegionFeeds);
    assert_eq!(statuses, [status(ONE, true, 2, 4_000), status(OTHER, false, 3, 5_000)]);
    assert_eq!(
        [(0, 2), (0, 3), (1, 2)].map(|(at, up_to)| statuses[at].has(SequenceNumber(up_to))),
        [true, false, false]
    );
    let of_halves = halves(&leader, Token::MIN).map(|half| half.regions.sent_to(OTHER).cloned().unwrap());
    let expected = RegionCursor { cursor: SequenceNumber(4), copied: some, ..initial };
    assert_eq!(of_halves, [expected.clone(), expected], "the left child must still copy its tombstones");
}

#[test]
fn catch_up_copy_for_a_lagging_region_has_all_items_that_the_region_may_lack() {
    // Each case has two parts: the progress of the table's initial copy to the other region, and the items that should
    // then be sent to it.
    for (copied, items) in [(Backfill::Done, 1..3), (Backfill::UpTo(row_key_of("a=1")), 0..4)] {
        let mut leader = Leader::of(table(false, false));
        send_write(&mut leader, replicate_to(1, &[ONE, OTHER], &[]));
        write_four(&mut leader);
        advance(&mut leader, ONE, 1, Some(3_000), copied);
        leader.replica.state.progress.change_bytes = LOG_BYTES_MAX - 1;
        assert!(changes_nothing(&mut leader, ReleaseLog { region: ONE }));
        leader.replica.state.progress.change_bytes = LOG_BYTES_MAX;
        // Start a second copy of the table to the other region while the first is still unfinished.
        for watermark_ms in [3_000, 4_000] {
            advance(&mut leader, ONE, 1, Some(watermark_ms), nothing_copied());
            let before: Vec<_> = leader.replica.state.regions().collect();
            send_write(&mut leader, ReleaseLog { region: ONE });
            let feed = *ask(&leader, next_for(ONE));
            assert_eq!((feed.after.0, by_version(feed.items)), (4, four_items()[items.clone()].to_vec()));
            assert_eq!(leader.replica.state.regions().collect::<Vec<_>>(), [(ONE, feed.copy), before[1]]);
            assert!(feed.copy != before[0].1);
        }
        write_all(&mut leader, ["put a=5"]);
        assert!(
            changes_nothing(&mut leader, ReleaseLog { region: ONE }),
            "records retained for another region should not count"
        );
        assert!(is_invalid(&mut leader, ReleaseLog { region: OWN }));
        send_write(&mut leader, replicate_to(2, &[ONE], &[OTHER]));
        let feed = ask(&leader, next_for(ONE));
        assert!(
            four_items().iter().all(|item| feed.items.contains(item)),
            "losing a region should trigger a copy of all items"
        );
    }
}

#[test]
fn removing_a_region_restarts_the_table_copy_to_the_others_only_if_that_region_was_lost() {
    let unknown_region = RegionId(1 << 31 | 9);
    for (to, lost, is_copied) in [
        (&[ONE][..], &[][..], false),
        (&[ONE], &[unknown_region], false),
        (&[ONE, OTHER], &[OTHER], false),
        (&[ONE], &[OTHER], true),
    ] {
        let mut leader = joined();
        write_four(&mut leader);
        advance(&mut leader, ONE, 2, Some(3_000), Backfill::Done);
        let before = sent(&leader, ONE);
        send_write(&mut leader, replicate_to(2, &[to, &[RegionId(1 << 31 | 8)]].concat(), lost));
        let new = sent(&leader, RegionId(1 << 31 | 8));
        let initial = RegionCursor { cursor: SequenceNumber(4), watermark_ms: 0, copied: nothing_copied(), ..before };
        assert!(new.copy != before.copy && new == RegionCursor { copy: new.copy, ..initial });
        let expected =
            if is_copied { RegionCursor { copy: new.copy, copied: nothing_copied(), ..before } } else { before };
        assert_eq!(sent(&leader, ONE), expected, "{to:?} {lost:?}");
        assert_eq!(own_rows(&leader.replica, TOMBSTONES).len(), 1);
        assert!([1, 2].into_iter().all(|version| changes_nothing(&mut leader, replicate_to(version, &[], &[]))));
    }
    assert_refused_after_close(replicate_to(1, &[ONE], &[]));
}

#[test]
fn items_written_before_replication_are_copied_as_local_writes() {
    let mut leader = Leader::of(table(false, false));
    write_at(&mut leader, 2_000, "put a=1");
    send_write(&mut leader, replicate_to(1, &[ONE], &[]));
    assert_eq!(ask(&leader, next_for(ONE)).items, [written("put a=1", 2_000, OWN)]);
}

#[test]
fn lagging_region_receives_ttl_deletes_even_after_their_change_records_are_dropped() {
    let time_to_live = TimeToLive { attribute: "t".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
    let mut leader = Leader::of(TableDescription { time_to_live: Some(time_to_live), ..table(false, false) });
    join(&mut leader);
    write_at(&mut leader, 2_000, "put a=1 t=5");
    advance(&mut leader, ONE, 1, Some(3_000), Backfill::Done);
    let due = own_rows(&leader.replica, EXPIRIES);
    send_write(&mut leader, Expire { due, window: Window::at(9_000) });
    let expiry = ask(&leader, next_for(ONE)).items;
    leader.replica.state.progress.change_bytes = 2 * LOG_BYTES_MAX;
    send_write(&mut leader, ReleaseLog { region: ONE });
    let feed = *ask(&leader, next_for(ONE));
    assert_eq!((feed.after.0, expiry.len()), (2, 1), "the feed should start after the expiry's change record");
    assert_eq!(feed.items, expiry);
}

#[test]
fn write_that_arrives_from_a_removed_region_is_forwarded_unless_a_newer_write_exists() {
    let mut leader = joined();
    send_write(&mut leader, replicate_to(2, &[ONE], &[OTHER]));
    advance(&mut leader, ONE, 0, Some(3_000), Backfill::Done);
    let late =
        [("put a=1", 1_001), ("delete a=2", 1_002), ("put a=3", 1_003)].map(|(line, ms)| written(line, ms, OTHER));
    send_write(&mut leader, Merge { items: late.to_vec() });
    send_write(&mut leader, Merge { items: vec![written("delete a=3", 2_000, ONE)] });
    assert_eq!(by_version(ask(&leader, next_for(ONE)).items), late[..2]);

    leader.replica.state.progress.change_bytes = 2 * LOG_BYTES_MAX;
    send_write(&mut leader, ReleaseLog { region: ONE });
    let feed = *ask(&leader, next_for(ONE));
    assert_eq!(
        (feed.after.0, by_version(feed.items)),
        (4, late[..2].to_vec()),
        "a table copy should also include the late writes"
    );
}
