//! Tests when the tombstones of a global table are no longer needed, and how they are dropped.

use super::{helpers::*, *};
use crate::{
    test_helpers::{
        ask, changes_nothing, is_invalid, middle_of_three, own_rows, row_key_of, send_write, send_writes, write_all,
        write_at,
    },
    testing::{PARTITION, Replica},
};
use stator_commands::Close;
use stator_item::Token;

fn range(first: u64, last: u64) -> KeySpan {
    KeySpan::of_tokens(Token(first), Token(last))
}

fn receive_watermark(leader: &mut Leader, region: RegionId, up_to_ms: u64) {
    send_write(leader, Watermark { region, span: KeySpan::ALL, up_to_ms });
}

/// Marks all writes before `ms` as sent to and received from both other regions.
fn advance_watermarks(leader: &mut Leader, ms: u64) {
    for region in [ONE, OTHER] {
        advance(leader, region, 0, Some(ms), Backfill::Done);
        receive_watermark(leader, region, ms);
    }
}

/// Returns the tombstones that are no longer needed.
fn old(leader: &Leader) -> Vec<Tombstone> {
    let state = &leader.replica.state;
    let needed_from_ms = state.parts.regions.needed_from_ms(state.span());
    tombstones_of(leader).into_iter().filter(|tombstone| tombstone.version.wall_ms < needed_from_ms).collect()
}

/// Returns a partition with one tombstone, written at 2,000 ms.
fn with_tombstone() -> Leader {
    let mut leader = joined();
    write_at(&mut leader, 2_000, "delete a=1");
    leader
}

#[test]
fn tombstone_is_kept_until_all_regions_have_received_it_and_sent_their_older_writes() {
    for lacking in 0..=4 {
        let mut leader = with_tombstone();
        let ms = |at| if at == lacking { 2_000 } else { 2_001 };
        for (at, region) in [(0, ONE), (2, OTHER)] {
            advance(&mut leader, region, 0, Some(ms(at)), Backfill::Done);
            receive_watermark(&mut leader, region, ms(at + 1));
        }
        let tombstones = tombstones_of(&leader);
        assert_eq!(old(&leader) == tombstones, lacking == 4, "{lacking}");
        send_write(&mut leader, drop_command(tombstones));
        assert_eq!(own_rows(&leader.replica, TOMBSTONES).is_empty(), lacking == 4, "{lacking}");
    }
}

#[test]
fn tombstones_are_kept_until_a_rejoined_region_has_all_items_and_reports_its_progress() {
    for (copied, has_watermark, count) in
        [(nothing_copied(), true, 0), (Backfill::Done, false, 0), (Backfill::Done, true, 1)]
    {
        let mut leader = with_tombstone();
        advance_watermarks(&mut leader, 3_000);
        send_write(&mut leader, replicate_to(2, &[ONE], &[]));
        assert_eq!(old(&leader).len(), 1, "the remaining region's watermark should still be valid");
        receive_watermark(&mut leader, OTHER, 3_000);
        send_write(&mut leader, replicate_to(3, &[ONE, OTHER], &[]));
        advance(&mut leader, OTHER, 0, Some(3_000), copied);
        if has_watermark {
            receive_watermark(&mut leader, OTHER, 3_000);
        }
        assert_eq!(old(&leader).len(), count, "{has_watermark}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn replication_progress_from_a_region_is_the_minimum_over_all_key_ranges(
        received in proptest::collection::vec((0..8_u64, 0..5_u64, 1..9_u64), 1..12),
    ) {
        let mut leader = Leader::with(Replica::of(PARTITION, TABLE, range(2, 6)), table(false, false));
        send_write(&mut leader, replicate_to(1, &[ONE], &[]));
        advance(&mut leader, ONE, 0, Some(99), Backfill::Done);
        let mut by_token = [0; 12];
        for (first, more, up_to_ms) in received {
            send_write(&mut leader, Watermark { region: ONE, span: range(first, first + more), up_to_ms });
            by_token[first as usize..=(first + more) as usize].iter_mut().for_each(|ms| *ms = up_to_ms.max(*ms));
            let needed_from_ms = leader.replica.state.parts.regions.needed_from_ms(range(2, 6));
            prop_assert_eq!(Some(&needed_from_ms), by_token[2..=6].iter().min());
        }
        let elsewhere = Watermark { region: ONE, span: range(7, 9), up_to_ms: 9 };
        prop_assert!(changes_nothing(&mut leader, elsewhere));
    }
}

#[test]
fn recording_replication_progress_for_a_key_range_drops_the_records_of_its_subranges() {
    let mut recorded = watermarks::Watermarks::new();
    for (span, up_to_ms) in [(range(0, 4), 1), (range(5, 9), 2), (range(0, 9), 2), (range(0, 9), 2)] {
        watermarks::record(&mut recorded, Watermark { region: ONE, span, up_to_ms });
    }
    assert_eq!(recorded[&ONE], [(range(0, 9), 2)]);
}

#[test]
fn old_tombstones_of_a_partition_are_dropped_in_pages() {
    let mut leader = middle_of_three(&table(false, false), |leader| {
        join(leader);
        write_all(leader, (0..1_800).map(|a| format!("delete a={a}")));
    });
    let all = tombstones_of(&leader);
    advance_watermarks(&mut leader, 2_000);
    assert!(is_invalid(&mut leader, drop_command(all[..=KEYS_MAX].to_vec())));
    send_write(&mut leader, drop_command(all[..KEYS_MAX].to_vec()));
    assert_eq!(tombstones_of(&leader), all[KEYS_MAX..]);
    send_write(&mut leader, replicate_to(2, &[], &[]));
    assert_eq!(rows(&mut leader.replica).len(), 1_800 - all.len(), "tombstones of adjacent partitions should remain");
}

#[test]
fn tombstone_cleanup_skips_a_key_that_was_written_or_deleted_again() {
    let mut leader = joined();
    write_all(&mut leader, ["delete a=1", "delete a=2", "delete a=3"]);
    advance_watermarks(&mut leader, 2_000);
    leader.now_ms = 3_000;
    let of = |key| Bytes::from(tombstones::row_key(&row_key_of(key)));
    let mut drop = drop_command(tombstones_of(&leader));
    drop.tombstones.push(Tombstone { row_key: row_key_of("a=1"), version: drop.tombstones[0].version });
    send_writes(&mut leader, [command("put a=1"), command("delete a=2"), drop.clone().into()]);
    assert_eq!(rows(&mut leader.replica).keys().collect::<Vec<_>>(), [&row_key_of("a=1"), &of("a=2")]);
    assert!(changes_nothing(&mut leader, drop));
    send_write(&mut leader, Close);
    assert_eq!(rows(&mut leader.replica).len(), 0);
}

#[test]
fn dropping_tombstones_after_table_deletion_is_refused() {
    let mut leader = with_tombstone();
    advance_watermarks(&mut leader, 3_000);
    let drop = drop_command(old(&leader));
    leader.evaluate(&Close.into());
    assert_eq!(leader.write(&drop.into()), Err(Refusal::NoSuchTable));
}

#[test]
fn region_that_rejoins_receives_the_deletes_made_while_the_table_had_only_one_region() {
    let mut leader = with_tombstone();
    send_write(&mut leader, replicate_to(2, &[OWN], &[ONE, OTHER]));
    write_at(&mut leader, 3_000, "delete a=2");
    assert!(old(&leader).is_empty());
    send_write(&mut leader, replicate_to(3, &[ONE], &[ONE, OTHER]));
    let mut items = ask(&leader, next_for(ONE)).items;
    items.sort_by_key(|item| item.version);
    assert_eq!(items, [written("delete a=1", 2_000, OWN), written("delete a=2", 3_000, OWN)]);
}

#[test]
fn delete_wins_over_an_older_write_that_arrives_later() {
    let mut fixture = Fixture::of(&table(false, true));
    fixture.write(0, "put a=1 x=1");
    fixture.0[1].now_ms += 10;
    fixture.write(1, "delete a=1");
    assert_eq!(fixture.changes(1), [], "deleting a missing item should not appear in the stream");
    fixture.exchange_all();
    fixture.assert_equal();
    assert_eq!(fixture.items(0), Vec::<String>::new());
    assert_eq!(fixture.changes(0), [ChangeKind::Insert, ChangeKind::Remove]);
    assert_eq!(fixture.changes(1), []);
}
