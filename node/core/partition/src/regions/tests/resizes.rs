//! Tests of replication between regions across splits and merges.

use super::{helpers::*, *};
use crate::regions::feeds::LOG_BYTES_MAX;
use stator_commands::{regions::FenceWrites, resize::Drain};
use stator_item::Token;

fn split(source: &mut Leader) -> [Leader; 2] {
    resize(&mut [source], Some(Token(1 << 63))).try_into().ok().unwrap()
}

/// Returns a partition with 20 items and 20 tombstones, all written at 2,000 ms.
fn filled() -> Leader {
    let mut leader = joined();
    leader.now_ms = 2_000;
    write_all(&mut leader, (0..20).flat_map(|a| [format!("put a={a}"), format!("delete a={}", 20 + a)]));
    leader
}

fn last_change(leader: &Leader) -> u64 {
    leader.replica.state.last_change().0
}

#[test]
fn retired_partition_sends_its_records_but_no_watermark_and_no_copy() {
    let mut source = filled();
    send_write(&mut source, replicate_to(2, &[ONE], &[OTHER]));
    send_write(&mut source, Merge { items: vec![written("put a=99", 1_500, OTHER)] });
    let (successors, last) = (split(&mut source), last_change(&source));
    assert!(successors.iter().all(|successor| ask(successor, next_for(ONE)).after.0 == last));
    // The successors may have moved to other nodes with the items.
    rows(&mut source.replica).clear();
    source.replica.state.progress.change_bytes = 2 * LOG_BYTES_MAX;
    assert!(changes_nothing(&mut source, ReleaseLog { region: ONE }));
    let feed = ask(&source, next_for(ONE));
    assert_eq!((feed.items.len() as u64, feed.more, feed.watermark_ms), (last, false, None));
    assert!(feed.items.contains(&written("put a=99", 1_500, OTHER)), "a departed region's write must be forwarded");
    for (to, is_drained) in [(last - 1, false), (last, true)] {
        advance(&mut source, ONE, to, None, nothing_copied());
        assert_eq!([Drain::Region(ONE), Drain::All].map(|consumer| ask(&source, consumer)), [is_drained; 2]);
    }
}

#[test]
fn retired_partition_forgets_regions_that_left_and_ignores_new_ones() {
    let mut source = filled();
    split(&mut source);
    send_write(&mut source, replicate_to(2, &[ONE], &[OTHER]));
    assert_eq!(sent(&source, ONE).copied, Backfill::Done);
    send_write(&mut source, replicate_to(3, &[ONE, OTHER], &[]));
    assert_eq!([ONE, OTHER].map(|region| ask(&source, Drain::Region(region))), [false, true]);
    send_write(&mut source, replicate_to(4, &[], &[]));
    assert!(ask(&source, Drain::All));
}

#[test]
fn copy_sends_each_item_and_tombstone_once_wherever_a_split_interrupts_it() {
    for pages in 0..40 {
        let mut source = filled();
        let last = last_change(&source);
        advance(&mut source, ONE, last, None, Backfill::Done);
        send_write(&mut source, replicate_to(2, &[ONE], &[OTHER]));
        let mut keys = Vec::new();
        for _ in 0..pages {
            let feed = *ask(&source, ReadRegionFeed { bytes_max: 1, ..next_for(ONE) });
            keys.extend(feed.items.into_iter().map(|item| item.key));
            advance(&mut source, ONE, last, None, feed.copied);
        }
        for successor in split(&mut source) {
            keys.extend(ask(&successor, next_for(ONE)).items.into_iter().map(|item| item.key));
        }
        assert_eq!((keys.len(), BTreeSet::from_iter(&keys).len()), (40, 40), "after {pages} pages");
    }
}

#[test]
fn successor_drops_no_tombstone_of_its_sibling_and_inherits_the_fence() {
    let mut source = filled();
    for region in [ONE, OTHER] {
        advance(&mut source, region, 0, Some(3_000), Backfill::Done);
        send_write(&mut source, Watermark { region, span: KeySpan::ALL, up_to_ms: 3_000 });
    }
    send_write(&mut source, FenceWrites::UntilReplicate { version: 1 });
    let tombstones = tombstones_of(&source);
    let [mut left, mut right] = split(&mut source);
    rows(&mut left.replica).extend(rows(&mut right.replica).clone());
    send_write(&mut left, drop_command(tombstones));
    assert!(own_rows(&left.replica, TOMBSTONES).is_empty());
    assert!(rows(&mut right.replica).keys().all(|row_key| rows(&mut left.replica).contains_key(row_key)));
    assert!(matches!(refusal(&mut left, command("put a=1")), Some(Refusal::Unavailable(_))));
}

#[test]
fn merge_takes_the_lower_watermark_and_the_higher_floor_and_restarts_an_unfinished_copy() {
    for is_left_ahead in [false, true] {
        let mut source = filled();
        send_write(&mut source, replicate_to(2, &[ONE], &[OTHER]));
        let [mut left, mut right] = split(&mut source);
        let (ahead, behind) = if is_left_ahead { (&mut left, &mut right) } else { (&mut right, &mut left) };
        send_writes(ahead, (50..60).map(|a| command(&format!("put a={a}"))));
        let (last, some) = (last_change(ahead), ask(behind, ReadRegionFeed { bytes_max: 1, ..next_for(ONE) }).copied);
        (ahead.now_ms, behind.now_ms) = (9_000, 8_000);
        advance(ahead, ONE, 0, Some(7_000), Backfill::Done);
        advance(behind, ONE, 0, Some(6_000), some);
        for (half, up_to_ms) in [(ahead, 5_000), (behind, 4_000)] {
            let span = half.replica.state.span();
            send_write(half, Watermark { region: ONE, span, up_to_ms });
        }
        let mut merged = resize(&mut [&mut left, &mut right], None).remove(0);
        let cursor = sent(&merged, ONE);
        assert_eq!((cursor.cursor.0, cursor.watermark_ms, cursor.copied), (last, 6_000, nothing_copied()));
        assert_eq!(merged.replica.state.parts.regions.floor_ms(), 9_000);
        advance(&mut merged, ONE, 0, None, Backfill::Done);
        assert_eq!(merged.replica.state.parts.regions.needed_from_ms(KeySpan::ALL), 4_000);
    }
}
