//! Tests of writes that arrive again, as they do from a region that was rolled back.

use super::{helpers::*, *};
use stator_commands::regions::ItemVersion;
use stator_item::Token;

const DEPARTED: RegionId = RegionId(1 << 31 | 9);

/// Marks all writes before 3,000 ms as exchanged with both other regions.
fn exchange(leader: &mut Leader) {
    for region in [ONE, OTHER] {
        advance(leader, region, 0, Some(3_000), Backfill::Done);
        send_write(leader, Watermark { region, span: KeySpan::ALL, up_to_ms: 3_000 });
    }
}

/// Returns a partition with the tombstones of the items 0 to 19, from 2,000 ms, and the command that drops them.
fn with_tombstones() -> (Leader, DropVerifiedTombstones) {
    let mut leader = joined();
    leader.now_ms = 2_000;
    write_all(&mut leader, (0..20).map(|a| format!("delete a={a}")));
    exchange(&mut leader);
    let drop = drop_command(tombstones_of(&leader));
    (leader, drop)
}

fn after_drop() -> Leader {
    let (mut leader, drop) = with_tombstones();
    assert_eq!(send_write(&mut leader, drop), 20);
    leader
}

fn is_ignored(leader: &mut Leader, item: ItemVersion) -> bool {
    changes_nothing(leader, Merge { items: vec![item] })
}

/// Returns puts of those of the items 0 to 19 that belong to the partition.
fn puts(leader: &Leader, wall_ms: u64, region: RegionId) -> Merge {
    let items = (0..20).map(|a| written(&format!("put a={a}"), wall_ms, region));
    Merge { items: items.filter(|item| leader.replica.state.span().contains(item.key.position())).collect() }
}

#[test]
fn replicated_write_that_arrives_twice_has_no_second_effect() {
    let mut fixture = Fixture::of(&table(false, true));
    fixture.exchange_all();
    fixture.write(0, "put a=1 x=1");
    let again = Merge { items: fixture.feed(0, 1).items };
    fixture.send_all(0, 1);
    assert_eq!(fixture.0[1].evaluate(&again.into()).effects, None);
}

#[test]
fn write_that_is_older_than_a_dropped_tombstone_is_ignored_whichever_region_made_it() {
    for region in [ONE, OWN, DEPARTED] {
        for line in ["put a=1", "delete a=1"] {
            assert!(is_ignored(&mut after_drop(), written(line, 2_000, region)), "{line} of {region}");
            assert!(!is_ignored(&mut after_drop(), written(line, 2_001, region)), "{line} of {region}");
        }
    }
}

#[test]
fn old_write_is_ignored_while_the_drop_is_in_flight_and_after_the_sender_lowers_its_watermark() {
    let (mut leader, drop) = with_tombstones();
    let old = puts(&leader, 1_500, ONE);
    send_writes(&mut leader, [Command::from(drop), old.clone().into()]);
    assert!(rows(&mut leader.replica).is_empty());
    send_write(&mut leader, Watermark { region: ONE, span: KeySpan::ALL, up_to_ms: 1_000 });
    send_write(&mut leader, replicate_to(2, &[ONE], &[OTHER]));
    leader.discard_in_flight();
    assert_eq!(send_write(&mut leader, old).replayed, 20);
}

#[test]
fn replica_that_never_had_a_tombstone_ignores_old_writes_after_a_pass() {
    let mut leader = joined();
    exchange(&mut leader);
    assert_eq!(send_write(&mut leader, drop_command(Vec::new())), 0);
    for (item, writer) in [(1, ONE), (2, DEPARTED)] {
        assert!(is_ignored(&mut leader, written(&format!("put a={item}"), 2_999, writer)));
        assert!(!is_ignored(&mut leader, written(&format!("put a={item}"), 3_000, writer)));
    }
}

#[test]
fn old_delete_of_an_existing_item_is_applied() {
    let (mut leader, drop) = with_tombstones();
    send_write(&mut leader, Merge { items: vec![written("put a=99", 500, ONE)] });
    send_write(&mut leader, drop);
    send_write(&mut leader, Merge { items: vec![written("delete a=99", 501, OTHER)] });
    assert!(own_rows(&leader.replica, IndexNumber::ITEMS).is_empty());
}

#[test]
fn write_of_a_new_replica_with_a_slow_clock_is_applied() {
    let mut leader = after_drop();
    let new = RegionId(1 << 31 | 4);
    send_write(&mut leader, replicate_to(2, &[ONE, OTHER, new], &[]));
    send_write(&mut leader, Watermark { region: new, span: KeySpan::ALL, up_to_ms: 1_000 });
    assert!(!is_ignored(&mut leader, written("put a=1", 1_000, new)));
}

#[test]
fn tombstones_are_not_dropped_by_a_pass_over_earlier_replicas() {
    let (mut leader, drop) = with_tombstones();
    send_write(&mut leader, replicate_to(2, &[ONE], &[OTHER]));
    advance(&mut leader, ONE, 0, Some(3_000), Backfill::Done);
    for (replicas_version, dropped) in [(1, 0), (2, 20)] {
        assert_eq!(send_write(&mut leader, DropVerifiedTombstones { replicas_version, ..drop.clone() }), dropped);
    }
}

#[test]
fn successors_of_a_split_ignore_old_writes() {
    for mut half in resize(&mut [&mut after_drop()], Some(Token(1 << 63))) {
        let old = puts(&half, 1_500, ONE);
        assert!(!old.items.is_empty() && changes_nothing(&mut half, old));
    }
}

#[test]
fn merged_partition_ignores_old_writes_only_where_tombstones_were_dropped() {
    for dropping in [0, 1] {
        let mut source = joined();
        let mut halves = resize(&mut [&mut source], Some(Token(1 << 63)));
        let half = &mut halves[dropping];
        let deletes = puts(half, 2_000, ONE).items.into_iter().map(|put| ItemVersion { item: None, ..put });
        send_write(half, Merge { items: deletes.collect() });
        exchange(half);
        let drop = drop_command(tombstones_of(half));
        let dropped = send_write(half, drop);
        let mut merged = resize(&mut halves.iter_mut().collect::<Vec<_>>(), None).remove(0);
        let old = puts(&merged, 1_500, DEPARTED);
        assert!((1..20).contains(&dropped));
        assert_eq!(send_write(&mut merged, old).replayed, dropped);
    }
}
