//! Tests one partition of a shared table and the partitions of a replica table that follow it.

use crate::{
    test_helpers::*,
    testing::{Leader, command, successors::split, table},
};
use proptest::prelude::*;
use stator_catalog::KeySpan;
use stator_changelog::SequenceNumber;
use stator_commands::{
    Refusal,
    regions::{MoveRegionFeed, ReadRegionFeed, Replicate},
    strong_tables::{
        Applied, ApplyChanges, ChangeBatch, Continuation, Follow, ListKeys, NO_REGION, NextBatch, ReadChangeBatch,
        RestartCopy,
    },
};
use stator_item::{RegionId, Token, row};
use stator_rows::FamilyKind;
use std::collections::BTreeSet;

const GROUP: u128 = 7;
const REGION: RegionId = RegionId(1 << 31 | 1);

fn shared() -> Leader {
    let mut leader = Leader::of(table(false, false));
    let replicate = Replicate { version: 1, region: NO_REGION, to: [REGION].into(), lost: BTreeSet::new() };
    send_writes(&mut leader, [replicate]);
    // The first batch is a copy of the empty table.
    let read = ReadChangeBatch(ReadRegionFeed { region: REGION, after: None, copied: None, bytes_max: 1 });
    let NextBatch { batch, copy, copied } = *ask(&leader, read);
    send_write(&mut leader, MoveRegionFeed { region: REGION, to: batch.up_to, watermark_ms: None, copy, copied });
    leader
}

fn replica() -> Leader {
    let mut leader = Leader::of(table(false, true));
    assert!(send_write(&mut leader, Follow { version: 1, group: Some(GROUP) }));
    leader
}

fn batch(shared: &Leader, after: SequenceNumber, bytes_max: u64) -> ChangeBatch {
    ask(shared, ReadChangeBatch(ReadRegionFeed { region: REGION, after: Some(after), copied: None, bytes_max })).batch
}

/// Applies the part of a batch that belongs to the partition.
fn apply(replica: &mut Leader, batch: &ChangeBatch) -> Applied {
    let span = replica.replica.state.span();
    let changes = batch.changes.iter().filter(|change| span.contains(change.key.position())).cloned().collect();
    send_write(
        replica,
        ApplyChanges { group: GROUP, span, continuation: batch.continuation, up_to: batch.up_to, changes },
    )
}

/// Returns the encoded items in the partition's rows, without their versions.
fn items(leader: &Leader) -> BTreeSet<Vec<u8>> {
    let rows = leader.replica.store.family(FamilyKind::Items);
    rows.map(|(_, stored)| row::split_row(stored).expect("an item's row").encoded_item.to_vec()).collect()
}

#[test]
fn replica_table_refuses_client_writes_until_a_later_follow_command_ends_that() {
    let mut replica = replica();
    assert_eq!(refusal(&mut replica, command("put a=1")), Some(Refusal::StrongTable));
    send_write(&mut replica, Follow { version: 2, group: None });
    assert!(is_invalid(&mut replica, Follow { version: 1, group: Some(GROUP) }), "a late command has no effect");
    write_all(&mut replica, ["put a=1"]);
    let late = ApplyChanges {
        group: GROUP,
        span: KeySpan::ALL,
        continuation: Continuation::Restart,
        up_to: SequenceNumber::default(),
        changes: Vec::new(),
    };
    assert!(is_invalid(&mut replica, late));
}

#[test]
fn batch_after_a_missing_one_is_refused_and_changes_nothing() {
    let (mut shared, mut replica) = (shared(), replica());
    write_all(&mut shared, ["put a=1"]);
    let first = batch(&shared, SequenceNumber::default(), 1 << 20);
    write_all(&mut shared, ["put a=2"]);
    let second = batch(&shared, first.up_to, 1 << 20);
    assert_eq!((apply(&mut replica, &second), items(&replica).len()), (Applied::Gap, 0));
    assert_eq!([&first, &second].map(|batch| apply(&mut replica, batch)), [Applied::All; 2]);
    assert_eq!(items(&replica), items(&shared));
}

#[test]
fn restarted_copy_sends_every_item_in_a_page() {
    let mut shared = shared();
    write_all(&mut shared, ["put a=1", "put a=2", "delete a=1", "put a=3"]);
    send_write(&mut shared, RestartCopy { region: REGION });
    let batch = batch(&shared, SequenceNumber::default(), 1 << 20);
    let (range, page) = batch.page.expect("a page");
    assert_eq!((batch.continuation, range.last.is_none()), (Continuation::Restart, true));
    let keys: Vec<_> = page.into_iter().map(|item| item.key).collect();
    assert_eq!((keys.len(), keys), (2, ask(&shared, ListKeys { span: KeySpan::ALL, range })));
}

proptest! {
    #[test]
    fn replica_table_gets_the_items_of_the_shared_table_despite_repeats_reordering_and_a_split(
        writes in prop::collection::vec((0..6u8, prop::option::of(0..100u8)), 1..40),
        deliveries in prop::collection::vec(any::<prop::sample::Index>(), 0..40),
        split_after in 0..40usize,
    ) {
        let (mut shared, mut batches, mut after) = (shared(), Vec::new(), SequenceNumber::default());
        for writes in writes.chunks(3) {
            let line = |(key, value): &(u8, Option<u8>)| match value {
                Some(value) => format!("put a={key} n={value}"),
                None => format!("delete a={key}"),
            };
            write_all(&mut shared, writes.iter().map(line));
            batches.push(batch(&shared, after, 1 << 20));
            after = batches[batches.len() - 1].up_to;
        }
        let mut partitions = vec![replica()];
        let in_any_order = deliveries.iter().map(|at| at.get(&batches));
        for (at, batch) in in_any_order.clone().chain(&batches).chain(in_any_order).enumerate() {
            if at == split_after {
                partitions = split(&mut partitions[0], Token(1 << 63)).into();
            }
            partitions.iter_mut().for_each(|partition| _ = apply(partition, batch));
        }
        prop_assert_eq!(partitions.iter().flat_map(items).collect::<BTreeSet<_>>(), items(&shared));
    }
}
