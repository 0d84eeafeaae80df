//! Tests what a table partition provides to its global indexes: index entries, backfill pages and one cursor per index.

use super::*;
use crate::{
    test_helpers::{
        assert_needs_table, changes_nothing, halves, is_invalid, middle_of_three, own_rows, padded, put, refusal,
        row_key_of, send_writes, write_all, write_at,
    },
    testing::show_item,
};
use stator_capacity::insights::AccessedKey;
use stator_commands::archive::DescribeArchive;
use stator_rows::{global_index::parse_row_key, items::item_row_key};

fn read(index: TableId, after: Option<u64>, bytes_max: u64) -> ReadFeed {
    ReadFeed { index, after: after.map(SequenceNumber), backfill: None, bytes_max }
}

fn moved(index: TableId, to: u64, backfill: &Backfill) -> MoveFeed {
    MoveFeed::new(index, SequenceNumber(to), backfill.clone())
}

/// Formats an index row as its sequence number, the entry's attributes and the wall time of its version.
fn format_row(row: &IndexRow) -> String {
    let entry = row.value.as_ref().map(|stored| row::split_row(stored).unwrap());
    let entry = entry.map(|entry| format!("{} at {}", show_item(entry.encoded_item), entry.header.written.wall_ms));
    format!("{}: {}", row.sequence.0, entry.as_deref().unwrap_or("gone"))
}

/// Returns a table partition with four change records. Index `BY_SI` existed from the start, and `BY_N` was added after
/// record 1.
fn with_two_indexes() -> Leader {
    let mut source = Leader::of(described(1, &[BY_SI]));
    write_at(&mut source, 2_000, "put a=1 n=1");
    send_write(&mut source, described(2, &[BY_SI, BY_N]));
    for (ms, line) in [(3_000, "put a=2 n=1"), (4_000, "put a=2 n=2"), (5_000, "delete a=2")] {
        write_at(&mut source, ms, line);
    }
    source
}

#[test]
fn batch_for_a_global_index_contains_the_table_changes_after_the_requested_position() {
    let mut source = with_two_indexes();
    let all = ["2: a=2 n=1 at 3000", "3: gone", "3: a=2 n=2 at 4000", "4: gone"];
    for (request, (after, up_to), changes, oldest_ms) in [
        (read(BY_N, None, 1), (1, 2), &all[..1], Some(3_000)),
        (read(BY_N, Some(2), 1), (2, 3), &all[1..3], Some(4_000)),
        (read(BY_N, Some(1), u64::MAX), (1, 4), &all, Some(3_000)),
        (read(BY_N, Some(4), 1), (4, 4), &[], None),
    ] {
        let feed = ask(&source, request);
        assert_eq!((feed.start_sequence.0, feed.after.0, feed.up_to.0, feed.more), (1, after, up_to, up_to < 4));
        assert_eq!(feed.changes.iter().map(format_row).collect::<Vec<_>>(), changes);
        assert_eq!(feed.oldest.map(|oldest| oldest.wall_ms), oldest_ms);
        let page = feed.page.map(|(rows, backfill)| (rows.iter().map(format_row).collect(), backfill));
        assert_eq!(page, Some((vec!["4: a=1 n=1 at 2000".to_owned()], Backfill::Done)));
    }
    assert_eq!(ask(&source, ReadFeed { backfill: Some(Backfill::Done), ..read(BY_N, None, 1) }).page, None);
    send_writes(&mut source, [2, 3].map(|to| moved(BY_N, to, &Backfill::Done)));
    let feed = ask(&source, read(BY_N, None, 1));
    assert_eq!((feed.start_sequence.0, feed.after.0, feed.more, feed.page), (1, 3, false, None));
    assert!(is_invalid(&mut source, read(BY_N, Some(2), 1)), "a stale position before the cursor should be refused");
    assert!(is_invalid(&mut source, read(NEAR, None, 1)));
    assert_needs_table(read(BY_N, None, 1));
}

#[test]
fn backfill_visits_each_item_of_its_partition_once() {
    let puts = (0..30).map(|a| padded(&format!("put a={a} n=1"), 100_000));
    let mut source = middle_of_three(&described(1, &[]), |source| send_writes(source, puts.clone()));
    let table = described(2, &[BY_N]);
    send_write(&mut source, table.clone());
    let own = own_rows(&source.replica, IndexNumber::ITEMS);
    assert!(own.len() > 6);
    let item = |row: &IndexRow| item_row_key(&table, &parse_row_key(&table, &global_index(BY_N), &row.key).unwrap().1);
    // Three items fill a backfill page, and the last page is not full.
    for first in (0..=own.len()).step_by(3) {
        let (feed, items) = (ask(&source, read(BY_N, None, 1)), &own[first..own.len().min(first + 3)]);
        let (rows, backfill) = feed.page.expect("an unfinished backfill should return a page");
        assert_eq!(rows.iter().map(item).collect::<Vec<_>>(), items);
        assert_eq!(backfill, items.get(2).cloned().map_or(Backfill::Done, Backfill::UpTo));
        assert_eq!(feed.more, backfill != Backfill::Done);
        send_write(&mut source, moved(BY_N, 0, &backfill));
    }
}

#[test]
fn index_backfill_skips_items_whose_index_key_is_invalid() {
    let mut ranged = global_index(BY_SI);
    ranged.range[0].key_type = KeyType::String;
    let text = |bytes| "x".repeat(bytes);
    // The number attribute in the compound hash key takes two bytes.
    let (hash_max, range_max) = (size::HASH_KEY_BYTES_MAX - 2, size::RANGE_KEY_BYTES_MAX);
    let near = global_index(NEAR);
    for (index, attributes, entries, key_violations) in [
        (&ranged, format!("s={} i=1 x={}", text(hash_max), text(range_max)), 2, 0),
        (&ranged, format!("s={} i=1 x=p", text(hash_max + 1)), 0, 2),
        (&ranged, format!("s=p i=1 x={}", text(range_max + 1)), 0, 2),
        (&ranged, "s=p i=1 x=".to_owned(), 0, 2),
        (&ranged, "s=p i=1 x=1".to_owned(), 0, 2),
        (&ranged, "s=p i=1".to_owned(), 0, 0),
        (&near, "s=p v=[1,2]".to_owned(), 2, 0),
        (&near, "s=p v=[1,2,3]".to_owned(), 0, 2),
        (&near, "s=p".to_owned(), 0, 0),
    ] {
        let mut source = Leader::of(described(1, &[]));
        write_all(&mut source, [1, 2].map(|a| format!("put a={a} {attributes}")));
        send_write(&mut source, TableDescription { global_indexes: vec![index.clone()], ..described(2, &[]) });
        let feed = ask(&source, read(index.id, None, 1));
        assert_eq!((feed.page.unwrap().0.len(), feed.key_violations), (entries, key_violations), "{attributes:.40}");
    }
}

#[test]
fn index_entry_has_both_keys_and_projected_attributes_and_is_updated_in_place() {
    for (projection, expected) in [
        (IndexProjection::KeysOnly, &["1: a=1 i=3 r=2 s=p x=4 at 1000"][..]),
        (
            IndexProjection::Include(vec!["y".to_owned()]),
            &["1: a=1 i=3 r=2 s=p x=4 at 1000", "2: a=1 i=3 r=2 s=p x=4 y=5 at 1000"],
        ),
        (IndexProjection::All, &["1: a=1 i=3 r=2 s=p x=4 z=6 at 1000", "2: a=1 i=3 r=2 s=p x=4 y=5 z=6 at 1000"]),
    ] {
        let global_indexes = vec![GlobalIndex { projection, ..global_index(BY_SI) }];
        let table = TableDescription { key: table(true, false).key, global_indexes, ..described(1, &[]) };
        let mut source = Leader::of(table.clone());
        write_all(&mut source, ["put a=1 r=2 s=p i=3 x=4 z=6", "update a=1 r=2 SET y = :5"]);
        let changes = ask(&source, read(BY_SI, None, u64::MAX)).changes;
        assert_eq!(changes.iter().map(format_row).collect::<Vec<_>>(), expected);

        let (key, part) = (&changes[0].key, |name: &str| KeyPart::from_value(&item("s=p i=3 x=4")[name]).unwrap());
        let hash = vec![part("s"), part("i")];
        assert_eq!(
            stator_item::key::row_key_position(key).map(|(index, at)| (index, at.token())),
            Ok((BY_SI, Token::of_all(&hash)))
        );
        assert_eq!(AccessedKey::of_entry(&table, BY_SI, key), Some(AccessedKey { hash, range: vec![part("x")] }));
        assert_eq!(parse_row_key(&table, &table.global_indexes[0], key).unwrap().1, put("put a=1 r=2").key);
    }
}

#[test]
fn change_log_keeps_each_record_until_the_slowest_global_index_has_received_it() {
    let mut source = with_two_indexes();
    let (none, some) = (Backfill::UpTo(Bytes::new()), Backfill::UpTo(row_key_of("a=1")));
    let status = |index, cursor, backfill: &Backfill| FeedStatus {
        index,
        cursor: SequenceNumber(cursor),
        backfill: backfill.clone(),
    };
    let done = &Backfill::Done;
    for (moves, expected, first_kept) in [
        (vec![], [status(BY_N, 1, &none), status(BY_SI, 0, done)], 1),
        (vec![moved(BY_N, 0, &some)], [status(BY_N, 1, &some), status(BY_SI, 0, done)], 1),
        (vec![moved(BY_SI, 4, &none)], [status(BY_N, 1, &some), status(BY_SI, 4, done)], 2),
        (vec![moved(BY_N, 3, &none), moved(BY_N, 2, &none)], [status(BY_N, 3, &some), status(BY_SI, 4, done)], 4),
    ] {
        send_writes(&mut source, moves);
        assert_eq!(ask(&source, DescribeFeeds), expected);
        assert_eq!(source.replica.state.changes(), Some((SequenceNumber(first_kept), SequenceNumber(4))));
        assert!(source.replica.state.has_unconsumed_changes() && !ask(&source, DescribeArchive).are_indexes_caught_up);
    }
    assert!(changes_nothing(&mut source, moved(BY_N, 3, &some)));
    assert!(is_invalid(&mut source, moved(BY_N, 5, done)) && is_invalid(&mut source, moved(NEAR, 1, done)));
    let of_halves = halves(&source, Token::MIN).map(|half| half.feeds.get(BY_N).cloned().unwrap());
    assert_eq!(
        of_halves.map(|feed| (feed.start_sequence.0, feed.cursor.0, feed.backfill)),
        [(4, 4, done.clone()), (4, 4, some)]
    );

    send_writes(&mut source, [Command::from(described(3, &[BY_SI])), moved(BY_N, 4, done).into()]);
    assert_eq!(
        source.replica.state.feeds().collect::<Vec<_>>(),
        [BY_SI],
        "a late cursor move must not recreate a removed feed"
    );
    assert!(ask(&source, DescribeArchive).are_indexes_caught_up);
}

#[test]
fn writes_are_refused_when_the_slowest_index_lags_too_far() {
    let mut source = with_two_indexes();
    send_write(&mut source, moved(BY_N, 4, &Backfill::Done));
    source.replica.state.progress.change_bytes = CHANGE_LOG_BYTES_MAX - 1;
    write_all(&mut source, ["put a=5"]);
    assert_eq!(refusal(&mut source, command("put a=6")), Some(Refusal::ChangeLogFull));
    send_write(&mut source, Close);
    assert_eq!((source.replica.state.feeds().next().is_some(), source.replica.state.changes()), (false, None));

    // Change records retained only for a stream do not count toward the limit on index lag.
    let mut source = Leader::of(TableDescription { streams: table(false, true).streams, ..described(1, &[BY_N]) });
    write_all(&mut source, ["put a=1"]);
    source.replica.state.progress.change_bytes = CHANGE_LOG_BYTES_MAX - 1;
    write_all(&mut source, ["put a=2"]);
    send_write(&mut source, moved(BY_N, 1, &Backfill::Done));
    assert_eq!(refusal(&mut source, command("put a=3")), None);
}
