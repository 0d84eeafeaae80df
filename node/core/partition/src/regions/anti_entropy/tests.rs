use super::*;
use crate::{
    test_helpers::*,
    testing::{Leader, PARTITION, Replica, TABLE, table},
};
use bytes::Bytes;
use proptest::prelude::*;
use stator_catalog::{KeySpan, anti_entropy::Resolution};
use stator_changelog::{ChangedBy, SequenceNumber};
use stator_commands::{
    global_indexes::Backfill,
    regions::{
        ItemVersion, Merge, MoveRegionFeed, Replicate, Watermark,
        anti_entropy::{
            AdvanceVersionFloor, Content, Detail, Digest, DropVerifiedTombstones, ItemRepair, KEYS_MAX, KeyRange,
            ReadDigest, ReadVersions, Repair, RepairAction, StoredVersion, Verdict, digest_scheme,
        },
    },
    transactions::{ItemLocation, Prepare, TransactionId, TransactionWrite},
};
use stator_item::{Key, RegionId, TableId, Timestamp, Token};
use stator_rows::items::TOMBSTONES;

const OWN: RegionId = RegionId(1 << 31 | 1);
const OTHER: RegionId = RegionId(1 << 31 | 2);

fn replicated(mut leader: Leader, region: RegionId, to: RegionId) -> Leader {
    send_write(&mut leader, Replicate { version: 1, region, to: [to].into(), lost: Default::default() });
    leader
}

fn partition() -> Leader {
    replicated(Leader::of(table(false, false)), OWN, OTHER)
}

fn key(number: u64) -> Key {
    put(&format!("put a={number}")).key
}

fn version(wall_ms: u64) -> Timestamp {
    Timestamp { wall_ms, counter: 0, node: OTHER.0 }
}

fn merge(leader: &mut Leader, number: u64, wall_ms: u64, value: Option<u64>) {
    let item = value.map(|value| put(&format!("put a={number} x={value}")).item);
    let item = ItemVersion { key: key(number), version: version(wall_ms), item, by: ChangedBy::Client };
    send_writes(leader, [Merge { items: vec![item] }]);
}

fn read(watermark_ms: u64, detail: Detail) -> ReadDigest {
    ReadDigest { range: KeyRange::default(), watermark_ms, bytes_max: u64::MAX, detail }
}

fn stored(leader: &Leader, number: u64) -> Option<StoredVersion> {
    ask(leader, ReadVersions { keys: vec![key(number)], item_bytes_max: u64::MAX }).remove(0)
}

/// Marks all writes before `ms` as exchanged with the other regions, so that older tombstones can be dropped.
fn deliver(leader: &mut Leader, ms: u64) {
    let copy = leader.replica.state.regions().next().expect("the table should be replicated").1;
    let to = SequenceNumber(0);
    send_write(leader, MoveRegionFeed { region: OTHER, to, watermark_ms: Some(ms), copy, copied: Backfill::Done });
    send_write(leader, Watermark { region: OTHER, span: KeySpan::ALL, up_to_ms: ms });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn digest_is_independent_of_partitioning_paging_and_table_id(
        numbers in proptest::collection::btree_set(0..200_u64, 0..30),
        partitions in 1..5_u64,
        bytes_max in 0..600_u64,
    ) {
        let mut whole = partition();
        numbers.iter().for_each(|number| merge(&mut whole, *number, 500, Some(1)));
        let mut sum = Digest { end: Some(Bytes::new()), ..Digest::default() };
        for slice in 0..partitions {
            let (id, span) = (TableId(TABLE.0 + 1), KeySpan::slice(slice, partitions));
            let described = stator_catalog::TableDescription { id, ..table(false, false) };
            let mut part = replicated(Leader::with(Replica::of(PARTITION, id, span), described), OTHER, OWN);
            numbers.iter().for_each(|number| merge(&mut part, *number, 500, Some(1)));
            while let Some(range) = sum.end.clone().map(|start| KeyRange { start, end: None })
                && span.contains(range.first_position())
            {
                sum.append(*ask(&part, ReadDigest { range, bytes_max, ..read(501, Detail::Sums) }));
            }
        }
        prop_assert_eq!(sum.compared, numbers.len() as u64);
        prop_assert_eq!(sum, *ask(&whole, read(501, Detail::Sums)));
    }
}

#[test]
fn anti_entropy_digest_changes_if_the_key_version_or_contents_of_an_item_change() {
    let digest = |rows: &[(u64, u64, Option<u64>)]| {
        let mut leader = partition();
        rows.iter().for_each(|(number, wall_ms, value)| merge(&mut leader, *number, *wall_ms, *value));
        ask(&leader, read(600, Detail::Sums))
    };
    let base = digest(&[(1, 500, Some(1))]);
    for other in [(2, 500, Some(1)), (1, 501, Some(1)), (1, 500, Some(2)), (1, 500, None), (1, 600, Some(1))] {
        assert_ne!(base.differing_buckets(&digest(&[other])), 0, "{other:?}");
    }
    let more = digest(&[(1, 500, Some(1)), (2, 500, None), (3, 600, Some(1))]);
    assert_eq!((base.differing_buckets(&more), more.compared, more.too_new), (0, 1, 1));
}

#[test]
fn item_written_before_the_table_was_global_has_the_same_digest_in_both_regions() {
    let mut home = Leader::of(table(false, false));
    write_all(&mut home, ["put a=1"]);
    let (home, mut away) = (replicated(home, OWN, OTHER), replicated(Leader::of(table(false, false)), OTHER, OWN));
    let StoredVersion { version, content } = stored(&home, 1).expect("the item should exist");
    let item = content.and_then(|content| content.item);
    send_write(&mut away, Merge { items: vec![ItemVersion { key: key(1), version, item, by: ChangedBy::Client }] });
    assert_eq!(ask(&home, read(2_000, Detail::Sums)), ask(&away, read(2_000, Detail::Sums)));
    assert_eq!(stored(&home, 1), stored(&away, 1));
}

#[test]
fn anti_entropy_narrows_one_differing_item_in_100_down_to_fewer_than_10_keys() {
    let (mut one, mut other) = (partition(), partition());
    for number in 0..100 {
        merge(&mut one, number, 500, Some(1));
        merge(&mut other, number, 500, Some(u64::from(number != 7)));
    }
    let buckets = ask(&one, read(600, Detail::Sums)).differing_buckets(&ask(&other, read(600, Detail::Sums)));
    let keys = ask(&one, read(600, Detail::Keys(buckets))).keys;
    assert!(keys.len() < 10 && keys.iter().any(|(listed, _)| *listed == key(7)), "{keys:?}");
}

#[test]
fn checksum_request_is_refused_for_an_invalid_key_range_or_the_wrong_partition() {
    let leader = Leader::with(Replica::of(PARTITION, TABLE, KeySpan::slice(1, 2)), table(false, false));
    let mut leader = replicated(leader, OWN, OTHER);
    assert!(matches!(refusal(&mut leader, read(1, Detail::Sums)), Some(Refusal::StaleEpoch { .. })));
    let range = KeyRange { start: Bytes::from_static(&[0xf0]), end: Some(Bytes::from_static(&[0xe0])) };
    assert!(is_invalid(&mut leader, ReadDigest { range, ..read(1, Detail::Sums) }));
    assert_needs_table(read(1, Detail::Sums));
    assert_needs_table(ReadVersions { keys: Vec::new(), item_bytes_max: 0 });
    assert_refused_after_close(AdvanceVersionFloor);
}

#[test]
fn fingerprint_of_the_digest_algorithm_is_stable() {
    // Regions whose digest algorithms have different fingerprints refuse to compare their tables, so this value must
    // stay stable.
    assert_eq!(digest_scheme(), 6_163_983_192_321_912_454);
}

#[test]
fn anti_entropy_classifies_an_item_as_equal_repairable_or_undecided_from_its_versions() {
    let with = |wall_ms, hash| {
        Some(StoredVersion { version: version(wall_ms), content: Some(Content { hash, bytes: 1, item: None }) })
    };
    let item = |wall_ms| with(wall_ms, wall_ms);
    let tombstone = |wall_ms| Some(StoredVersion { version: version(wall_ms), content: None });
    let repair = |source, stale: &[usize]| Verdict::Repair { source, stale: stale.to_vec() };
    let undecided =
        |holders: &[usize], contents_differ| Verdict::Undecided { holders: holders.to_vec(), contents_differ };
    for (stored, expected) in [
        (vec![None, None], Verdict::Equal),
        (vec![item(1), item(1)], Verdict::Equal),
        // In only one region, the item was overwritten, deleted or inserted after the comparison's cutoff time.
        (vec![item(1), item(10)], Verdict::Equal),
        (vec![item(1), tombstone(10)], Verdict::Equal),
        (vec![None, item(10), item(1)], Verdict::Equal),
        // The tombstone was dropped in only one region, or the item expired independently in each region.
        (vec![tombstone(1), None], Verdict::Equal),
        (vec![tombstone(1), tombstone(2)], Verdict::Equal),
        (vec![item(1), item(9)], repair(1, &[0])),
        (vec![item(3), tombstone(2), item(1)], repair(0, &[1, 2])),
        (vec![item(1), tombstone(3), None, tombstone(2)], repair(1, &[0])),
        (vec![None, item(1)], undecided(&[1], false)),
        (vec![item(2), item(1), None], undecided(&[0], false)),
        (vec![with(1, 7), with(1, 8)], undecided(&[0, 1], true)),
        (vec![with(1, 7), tombstone(1)], undecided(&[0], true)),
    ] {
        assert_eq!(Verdict::of(&stored, 10), expected, "{stored:?}");
    }
}

#[test]
fn read_versions_omits_the_contents_of_items_beyond_the_byte_limit() {
    let mut leader = partition();
    (1..=2).for_each(|number| merge(&mut leader, number, 500, Some(1)));
    let item_bytes_max = put("put a=1 x=1").item.len() as u64;
    let versions = ask(&leader, ReadVersions { keys: vec![key(1), key(2)], item_bytes_max });
    let has_item = versions.into_iter().map(|stored| Some(stored?.content?.item.is_some()));
    assert_eq!(has_item.collect::<Vec<_>>(), [Some(true), Some(false)]);
    assert!(is_invalid(&mut leader, ReadVersions { keys: vec![key(1); KEYS_MAX + 1], item_bytes_max }));
}

fn repair(number: u64, expected_ms: u64, action: RepairAction) -> Repair {
    Repair { items: vec![ItemRepair { key: key(number), expected: version(expected_ms), action }] }
}

#[test]
fn repair_replaces_an_item_only_if_the_item_exists_in_an_older_version() {
    let replace = |wall_ms| RepairAction::Replace { version: version(wall_ms), item: Some(put("put a=1 x=2").item) };
    let mut leader = partition();
    assert!(
        changes_nothing(&mut leader, repair(1, 500, replace(600))),
        "a missing item must not be repaired, because it may have been deleted since"
    );
    merge(&mut leader, 1, 500, Some(1));
    assert!(changes_nothing(&mut leader, repair(1, 499, replace(500))));
    assert!(changes_nothing(&mut leader, repair(1, 500, replace(400))));
    let garbage = RepairAction::Replace { version: version(600), item: Some(Bytes::from_static(&[0xff; 3])) };
    assert!(is_invalid(&mut leader, repair(1, 500, garbage)));
    send_write(&mut leader, repair(1, 500, replace(600)));
    let mut source = partition();
    merge(&mut source, 1, 600, Some(2));
    assert_eq!(stored(&leader, 1), stored(&source, 1));
    send_write(&mut leader, repair(1, 600, RepairAction::Replace { version: version(700), item: None }));
    assert_eq!(stored(&leader, 1), Some(StoredVersion { version: version(700), content: None }));
    assert_eq!(run_check(&leader.replica).findings, Vec::<String>::new());
}

#[test]
fn anti_entropy_repair_writes_the_newer_item_even_if_the_old_one_has_since_expired() {
    let mut leader = partition();
    merge(&mut leader, 1, 500, Some(1));
    merge(&mut leader, 1, 501, None);
    let renewal = RepairAction::Replace { version: version(600), item: Some(put("put a=1 x=2").item) };
    send_write(&mut leader, repair(1, 500, renewal));
    let mut source = partition();
    merge(&mut source, 1, 600, Some(2));
    assert_eq!(stored(&leader, 1), stored(&source, 1));
}

#[test]
fn manual_conflict_resolution_writes_a_new_local_version_and_is_idempotent() {
    for (resolution, is_kept) in [(Resolution::Keep, true), (Resolution::Delete, false)] {
        let mut leader = partition();
        let wall_ms = if is_kept { leader.now_ms } else { 500 };
        merge(&mut leader, 1, 500, Some(1));
        send_write(&mut leader, repair(1, 500, RepairAction::Resolve(resolution)));
        let StoredVersion { version, content } = stored(&leader, 1).expect("an item or a tombstone should be stored");
        assert_eq!((version.wall_ms, version.node), (wall_ms, OWN.0));
        assert_eq!(content.and_then(|content| content.item), is_kept.then(|| put("put a=1 x=1").item));
        assert!(changes_nothing(&mut leader, repair(1, 500, RepairAction::Resolve(resolution))));
    }
}

#[test]
fn write_still_in_transit_from_another_region_wins_over_a_delete_made_by_a_repair() {
    let (mut leader, mut writer) = (partition(), partition());
    merge(&mut leader, 1, 500, Some(1));
    send_write(&mut leader, repair(1, 500, RepairAction::Resolve(Resolution::Delete)));
    for region in [&mut leader, &mut writer] {
        merge(region, 1, 501, Some(2));
    }
    assert_eq!(stored(&leader, 1), stored(&writer, 1));
}

#[test]
fn repair_reports_an_item_locked_by_a_transaction_as_busy() {
    let mut leader = partition();
    merge(&mut leader, 1, 500, Some(1));
    let (home, writes) =
        (ItemLocation { table: TABLE, position: Token::MIN.start() }, vec![TransactionWrite::Put(put("put a=1"))]);
    let transaction = TransactionId { start_ts: version(1_000), number: 1 };
    send_write(&mut leader, Prepare { transaction, home, writes, request: None });
    assert_eq!(send_write(&mut leader, repair(1, 500, RepairAction::Resolve(Resolution::Delete))).busy, [0]);
}

#[test]
fn minimum_timestamp_for_new_writes_can_be_raised_but_never_lowered() {
    let mut leader = partition();
    (leader.now_ms, leader.ahead_ms) = (9_000, None);
    assert!(matches!(refusal(&mut leader, AdvanceVersionFloor), Some(Refusal::Unavailable(_))));
    for (ahead_ms, floor_ms) in [(2_000, 7_000), (5_000, 7_000)] {
        leader.ahead_ms = Some(ahead_ms);
        assert_eq!(send_write(&mut leader, AdvanceVersionFloor), floor_ms);
    }
    write_all(&mut leader, ["put a=1"]);
    assert_eq!(stored(&leader, 1).map(|stored| stored.version.wall_ms), Some(7_000));
}

#[test]
fn anti_entropy_offers_a_tombstone_for_cleanup_only_if_it_is_old_and_was_replicated() {
    let mut leader = partition();
    (0..20).for_each(|number| merge(&mut leader, number, 500, (number % 2 == 0).then_some(1)));
    let offered = |leader: &Leader, watermark_ms| ask(leader, read(watermark_ms, Detail::SumsAndTombstones)).tombstones;
    assert_eq!(offered(&leader, 501), []);
    deliver(&mut leader, 501);
    assert_eq!((offered(&leader, 500).len(), offered(&leader, 501).len()), (0, 10));
    let (mut next, mut paged) = (Some(Bytes::new()), Vec::new());
    while let Some(start) = next {
        let range = KeyRange { start, end: None };
        let page = ask(&leader, ReadDigest { range, bytes_max: 200, ..read(501, Detail::SumsAndTombstones) });
        paged.extend(page.tombstones_except(TABLE, &[key(1)]));
        next = page.end;
    }
    assert_eq!(send_write(&mut leader, DropVerifiedTombstones { tombstones: paged, replicas_version: 1 }), 9);
    assert!(stored(&leader, 1).is_some());
}

#[test]
fn tombstone_cleanup_skips_an_item_that_was_deleted_again_after_regions_were_compared() {
    let mut leader = partition();
    merge(&mut leader, 1, 500, None);
    deliver(&mut leader, 900);
    let tombstones = ask(&leader, read(900, Detail::SumsAndTombstones)).tombstones;
    // Simulates a TTL delete that happens after the anti-entropy digest was read.
    merge(&mut leader, 1, 501, None);
    assert_eq!(send_write(&mut leader, DropVerifiedTombstones { tombstones, replicas_version: 1 }), 0);
    assert_eq!(own_rows(&leader.replica, TOMBSTONES).len(), 1);
}
