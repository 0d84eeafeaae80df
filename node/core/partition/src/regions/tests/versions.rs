//! Tests which version a write to a global table gets, and which of two versions wins.

use super::{helpers::*, *};
use crate::{
    Attempt, Base, Call, Now,
    change_log::changes_after,
    evaluate,
    parts::PartChange,
    test_helpers::{ask, is_invalid, own_rows, put, refusal, run_check, send_write, send_writes, write_at},
};
use stator_changelog::{ChangedBy, SequenceNumber};
use stator_commands::{
    CommandId,
    archive::Fill,
    regions::{Conflict, ItemVersion, MERGE_ITEMS_MAX},
};
use stator_item::Token;
use stator_rows::tombstones;

fn version_of_put(leader: &mut Leader, line: &str) -> Timestamp {
    leader
        .evaluate(&command(line))
        .effects
        .and_then(|effects| effects.change)
        .expect("the put should produce a change record")
        .timestamp
}

#[test]
fn write_timestamp_is_corrected_if_the_clock_is_over_a_second_ahead_of_other_regions() {
    for (ahead_ms, wall_ms) in [(None, 9_000), (Some(1_000), 9_000), (Some(1_001), 7_999), (Some(8_500), 1_000)] {
        let mut leader = joined();
        // Simulate a new leader, which knows the lower bound for new versions (1,000 ms) only from the applied state.
        leader.discard_in_flight();
        (leader.now_ms, leader.ahead_ms) = (9_000, ahead_ms);
        assert_eq!(version_of_put(&mut leader, "put a=1"), Timestamp { wall_ms, counter: 0, node: OWN.0 });
    }
}

#[test]
fn minimum_timestamp_of_new_writes_advances_with_the_slowest_clock_of_any_region() {
    let mut leader = joined();
    leader.now_ms = 9_000;
    for (watermark_ms, ahead_ms, floor_ms) in [(1, None, 1_000), (2, Some(3_000), 6_000), (3, Some(4_000), 6_000)] {
        leader.ahead_ms = ahead_ms;
        advance(&mut leader, ONE, 0, Some(watermark_ms), Backfill::Done);
        send_write(&mut leader, replicate_to(1 + watermark_ms, &[ONE, OTHER], &[]));
        assert_eq!(ask(&leader, next_for(OTHER)).watermark_ms, Some(floor_ms));
    }
    for (watermark_ms, ahead_ms) in [(4, 1_500), (5, 5_000)] {
        leader.ahead_ms = Some(ahead_ms);
        leader.evaluate(&moved(&leader, ONE, 0, Some(watermark_ms), Backfill::Done).into());
    }
    assert_eq!(version_of_put(&mut leader, "put a=1").wall_ms, 7_500, "the highest in-flight floor should apply");

    let command = &moved(&leader, ONE, 0, Some(9), Backfill::Done).into();
    let call = Call { id: CommandId(0), start_ts: Timestamp::MIN, attempt: Attempt::First, command };
    let base = Base {
        state: &leader.replica.state,
        overlay: &leader.overlay,
        rows: &leader.replica.store,
        is_stream_full: false,
        row_bytes_max: usize::MAX,
    };
    let behind = evaluate(&call, &base, Now { wall_ms: 9_000, regions_ms: Some(50_000), node: 1 }).unwrap();
    assert!(behind.effects.unwrap().parts.contains(&PartChange::Regions(RegionsChange::AdvanceVersionFloor(9_000))));
}

#[test]
fn local_write_wins_over_a_ttl_delete_of_a_replicated_item_with_a_future_timestamp() {
    let new = put("put a=1 n=1");
    let fill = Fill { items: vec![(new.key.clone(), new.item.clone())] };
    for line in ["put a=1", "delete a=1"] {
        for write in [Command::from(new.clone()), fill.clone().into()] {
            let mut leader = joined();
            send_writes(&mut leader, [Merge { items: vec![written(line, 50_000, ONE)] }.into(), write]);
            assert_eq!(
                ask(&leader, next_for(ONE)).items[0].version,
                Timestamp { wall_ms: 50_000, counter: 2, node: OWN.0 }
            );
        }
    }
}

#[test]
fn ttl_deletion_writes_a_tombstone_whose_version_is_just_above_that_of_the_item() {
    let time_to_live = TimeToLive { attribute: "t".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
    let mut leader = Leader::of(TableDescription { time_to_live: Some(time_to_live), ..table(false, false) });
    join(&mut leader);
    send_write(&mut leader, Merge { items: vec![written("put a=1 t=1", 500, ONE)] });
    let due = own_rows(&leader.replica, EXPIRIES);
    send_write(&mut leader, Expire { due, window: Window::at(9_000) });
    let tombstone = rows(&mut leader.replica).values().next().expect("the tombstone should be the only row");
    assert_eq!(tombstones::version(tombstone).unwrap(), Timestamp { wall_ms: 500, counter: 1, node: OWN.0 });
}

#[test]
fn replicated_write_is_reported_as_a_conflict_only_if_it_loses_to_a_local_write() {
    let mut leader = Leader::of(table(false, false));
    write_at(&mut leader, 2_000, "put a=1");
    join(&mut leader);
    write_at(&mut leader, 3_000, "delete a=2");
    let by = ChangedBy::Function(stator_item::Lineage::of_loop("f", 3));
    let items = vec![
        written("put a=3", 5_000, OTHER),
        written("put a=3 n=1", 4_000, ONE),
        written("put a=1 n=1", 1_999, ONE),
        written("put a=1", 2_000, OWN),
        written("put a=2", 2_999, ONE),
        ItemVersion { by, ..written("put a=2 n=2", 3_000, ONE) },
    ];
    let lost_to = |item, wall_ms| Conflict { item, winner: Timestamp { wall_ms, counter: 0, node: OWN.0 } };
    let merged = send_write(&mut leader, Merge { items: items.clone() });
    assert_eq!(merged, MergeReply { conflicts: vec![lost_to(2, 2_000), lost_to(4, 3_000)], ..MergeReply::default() });
    let records = changes_after(SequenceNumber(1), u64::MAX, &leader.replica.state.for_reads(), &leader.replica.store);
    let applied: Vec<_> =
        records.unwrap().into_iter().map(|record| (record.timestamp, record.by, record.new_image)).collect();
    assert_eq!(applied, [&items[0], &items[5]].map(|item| (item.version, item.by, item.item.clone())));
    assert_eq!(own_rows(&leader.replica, TOMBSTONES), [""; 0], "recreating the item should remove its tombstone");
}

#[test]
fn writes_from_another_region_keep_local_indexes_and_item_collection_sizes_consistent() {
    let mut leader = Leader::of(table(true, false));
    join(&mut leader);
    let lines = ["put a=1 r=1 n=1", "put a=1 r=2 s=p", "put a=1 r=1 n=2", "delete a=1 r=2", "put a=1 r=3"];
    send_write(&mut leader, Merge { items: (2_000..).zip(lines).map(|(ms, line)| written(line, ms, ONE)).collect() });
    let found = run_check(&leader.replica);
    assert_eq!((found.items, found.index_entries, found.findings), (2, 1, Vec::new()));

    let many = |count| Merge { items: vec![written("put a=1 r=1", 1, ONE); count] };
    assert_eq!(refusal(&mut leader, many(MERGE_ITEMS_MAX)), None);
    assert!(is_invalid(&mut leader, many(MERGE_ITEMS_MAX + 1)));
    leader.evaluate(&replicate_to(2, &[], &[]).into());
    assert!(
        matches!(refusal(&mut leader, many(1)), Some(Refusal::Unavailable(_))),
        "an in-flight end of replication should refuse merges"
    );
    leader.replica.state.progress.span.last = Token::MIN.end();
    assert_eq!(refusal(&mut leader, many(1)), Some(Refusal::StaleEpoch { current: 1 }));
}
