//! Tests of reading items and changes for the archive, and of loading items back into a table.

use super::*;
use crate::{
    items::{COLLECTION_BYTES_MAX, encode_collection_size},
    streams::STREAM_BYTES_MAX,
    test_helpers::{
        is_invalid, middle_of_three, own_rows, refusal, row_key_of, rows, run_check, send_write, send_writes,
        write_all, write_at,
    },
    testing::show_item,
};
use stator_catalog::{TableDescription, TimeToLive, TimeToLiveStatus};
use stator_changelog::ChangedBy;
use stator_commands::{
    archive::{Changes, FILL_BYTES_MAX, FILL_ITEMS_MAX, ItemChange},
    expiry::Expire,
    regions::{ItemVersion, Merge, Replicate},
};
use stator_item::RegionId;
use stator_rows::{
    ReadRow,
    expiry::Window,
    items::{EXPIRIES, collection_row_key},
};
use std::collections::BTreeSet;

/// Strips the table id and the index number from a row key.
fn from_token(row_key: &Bytes) -> Bytes {
    row_key.slice(10..)
}

fn change(key: &str, at_ms: u64, old: Option<&str>, new: Option<&str>) -> ItemChange {
    let image = |rest| put(&format!("put {key} {rest}")).item;
    ItemChange { key: from_token(&row_key_of(key)), at_ms, old: old.map(image), new: new.map(image) }
}

#[test]
fn backup_snapshot_has_each_item_of_the_partition_once_for_any_page_size() {
    let leader = middle_of_three(&table(true, true), |leader| {
        (2_000..2_020).for_each(|ms| write_at(leader, ms, &format!("put a={ms} r=1 n=1")));
    });
    let row_keys = own_rows(&leader.replica, stator_item::IndexNumber::ITEMS);
    let read = |after: &[u8], bytes_max| ask(&leader, ReadBaseSnapshot { after: after.to_vec().into(), bytes_max });
    let whole = read(&[], u64::MAX);
    let keys: Vec<Bytes> = whole.rows.iter().map(|row| row.key.clone()).collect();
    assert_eq!(keys, row_keys.iter().map(from_token).collect::<Vec<_>>());
    assert_eq!(
        (whole.is_last, whole.read_at, whole.written_ms.len()),
        (true, SequenceNumber(keys.len() as u64), keys.len())
    );
    for (row, written_ms) in whole.rows.iter().zip(&whole.written_ms) {
        assert_eq!(show_item(&row.item), format!("a={written_ms} n=1 r=1"));
    }
    let second = ReadRow::get(&leader.replica.store, &row_keys[1]).unwrap().unwrap();
    let second_bytes = (row_keys[1].len() + second.len()) as u64;
    for (bytes_max, end) in [(second_bytes, 2), (second_bytes + 1, 3)] {
        let page = read(&keys[0], bytes_max);
        assert_eq!((&page.rows[..], page.is_last), (&whole.rows[1..end], false));
    }
    for past_end in [&keys[keys.len() - 1][..], &[0xff; 9]] {
        assert_eq!(read(past_end, 1), BaseSnapshotPage { rows: Vec::new(), written_ms: Vec::new(), ..whole.clone() });
    }
}

#[test]
fn read_changes_returns_retained_changes_in_order_with_both_images() {
    let mut leader = Leader::of(table(false, false));
    send_writes(&mut leader, [keep(1, &[1])]);
    for (ms, line) in [(2_000, "put a=1 n=1"), (3_000, "put a=1 n=22222"), (4_000, "delete a=1")] {
        write_at(&mut leader, ms, line);
    }
    let all = [
        change("a=1", 2_000, None, Some("n=1")),
        change("a=1", 3_000, Some("n=1"), Some("n=22222")),
        change("a=1", 4_000, Some("n=22222"), None),
    ];
    let read = |after, bytes_max| ReadChanges { after: SequenceNumber(after), bytes_max };
    let of = |after: u64, up_to: u64| Changes {
        changes: all[after as usize..up_to as usize].to_vec(),
        up_to: SequenceNumber(up_to),
    };
    assert_eq!(ask(&leader, read(0, u64::MAX)), of(0, 3));
    let from = LogProgress::default();
    send_write(
        &mut leader,
        MoveChain::Log { chain: ChainId(1), from, to: LogProgress { up_to: SequenceNumber(1), ..from } },
    );
    assert_eq!([1, 2, 3].map(|after| ask(&leader, read(after, 1))), [of(1, 2), of(2, 3), of(3, 3)]);
    let sized = ItemChange { key: "k".into(), at_ms: 0, old: Some("ab".into()), new: Some("cdef".into()) };
    assert_eq!(sized.bytes(), 7);
}

#[test]
fn write_from_another_region_is_archived_at_its_arrival_time() {
    let (own, other) = (RegionId(1 << 31 | 1), RegionId(1 << 31 | 2));
    let mut leader = Leader::of(table(false, false));
    send_write(&mut leader, Replicate { version: 1, region: own, to: [other].into(), lost: BTreeSet::new() });
    send_writes(&mut leader, [keep(1, &[1])]);
    leader.now_ms = 5_000;
    let written = |line, wall_ms| {
        let (put, version) = (put(line), Timestamp { wall_ms, counter: 0, node: other.0 });
        ItemVersion { key: put.key, version, item: Some(put.item), by: ChangedBy::Client }
    };
    send_write(&mut leader, Merge { items: vec![written("put a=1", 2_000), written("put a=2", 90_000)] });
    write_at(&mut leader, 6_000, "put a=2 n=1");
    leader.now_ms = 7_000;
    leader.evaluate(&command("put a=3"));
    // This delete shares a Raft entry with the previous put, and changes no item.
    write_at(&mut leader, 8_000, "delete a=4");
    assert_eq!(change_times(&leader), [5_000, 5_000, 6_000, 7_000]);
    assert_eq!(ask(&leader, DescribeArchive).stored_ms, Some(4_999));
    let mut written_ms = ask(&leader, ReadBaseSnapshot { after: Bytes::new(), bytes_max: u64::MAX }).written_ms;
    written_ms.sort_unstable();
    assert_eq!(written_ms, [7_000, 90_000, 2_000 | BaseSnapshotPage::FOREIGN]);
    let touched = ask(&leader, ReadChanges { after: SequenceNumber(4), bytes_max: 1 });
    assert_eq!(touched, Changes { changes: Vec::new(), up_to: SequenceNumber(5) });
}

/// Returns the leader of a global table that has a backup chain, and TTL on the attribute `t`.
fn global_leader() -> Leader {
    let time_to_live = Some(TimeToLive { attribute: "t".into(), status: TimeToLiveStatus::Enabled, changed_ms: 0 });
    let mut leader = Leader::of(TableDescription { time_to_live, ..table(false, false) });
    let (region, other) = (RegionId(1 << 31 | 1), RegionId(1 << 31 | 2));
    send_write(&mut leader, Replicate { version: 1, region, to: [other].into(), lost: BTreeSet::new() });
    send_writes(&mut leader, [keep(1, &[1])]);
    leader
}

#[test]
fn ttl_delete_in_global_table_is_archived_at_its_apply_time() {
    let mut leader = global_leader();
    write_at(&mut leader, 2_000, "put a=1 t=8");
    leader.now_ms = 9_000;
    let due = own_rows(&leader.replica, EXPIRIES);
    send_write(&mut leader, Expire { due, window: Window::at(9_000) });
    assert_eq!(change_times(&leader), [2_000, 9_000]);
}

#[test]
fn write_after_a_backup_is_timestamped_after_it_even_if_other_regions_clocks_lag() {
    let mut leader = global_leader();
    (leader.now_ms, leader.ahead_ms) = (60_000, Some(50_000));
    send_write(&mut leader, ArchiveBarrier { at_ms: 60_000 });
    write_at(&mut leader, 61_000, "put a=1");
    assert_eq!(change_times(&leader), [61_000]);
}

#[test]
fn backup_dates_a_write_echoed_by_another_region_by_the_time_it_was_applied_here() {
    let mut leader = global_leader();
    leader.now_ms = 9_000;
    let (written, version) = (put("put a=1"), Timestamp { wall_ms: 2_000, counter: 0, node: 1 << 31 | 1 });
    let item = ItemVersion { key: written.key, version, item: Some(written.item), by: ChangedBy::Client };
    send_writes(&mut leader, [Merge { items: vec![item] }]);
    assert_eq!(change_times(&leader), [9_000]);
}

#[test]
fn bulk_load_produces_the_same_state_as_individual_puts() {
    let items = ["a=1 r=1 n=1", "a=2 r=1 s=p", "a=1 r=2 n=2", "a=1 r=1 n=3", "a=1 r=1 n=3", "a=2 r=1 i=4"];
    let [filled, written] = [true, false].map(|is_fill| {
        let mut leader = Leader::of(table(true, true));
        write_all(&mut leader, [format!("put {}", items[0])]);
        leader.now_ms = 2_000;
        match is_fill {
            true => send_write(&mut leader, fill_of(items)),
            false => write_all(&mut leader, items.map(|item| format!("put {item}"))),
        }
        assert_eq!(run_check(&leader.replica).findings, [""; 0]);
        let changes = ask(&leader, ReadChanges { after: SequenceNumber(0), bytes_max: u64::MAX });
        (
            ask(&leader, ReadBaseSnapshot { after: Bytes::new(), bytes_max: u64::MAX }),
            changes,
            leader.replica.state.counts(),
        )
    });
    assert_eq!(filled, written);
}

#[test]
fn bulk_write_is_refused_if_it_is_too_large_is_misrouted_or_the_stream_is_full() {
    let mut leader = Leader::of(table(false, true));
    let many = |count| fill_of((0..count).map(|a| format!("a={a}")));
    let large = |bytes| format!("a=1 s={}", "x".repeat(bytes));
    let overhead = fill_of([large(100_000)]).items[0].1.len() - 100_000;
    let two = |more| fill_of([large(FILL_BYTES_MAX / 2 - overhead), large(FILL_BYTES_MAX / 2 - overhead + more)]);
    for fill in [many(FILL_ITEMS_MAX), two(0), fill_of([large(FILL_BYTES_MAX)])] {
        assert_eq!(refusal(&mut leader, fill), None);
    }
    let no_item = Fill { items: vec![(put("put a=1").key, Bytes::from_static(b"\xff"))] };
    for fill in [many(FILL_ITEMS_MAX + 1), two(1), no_item] {
        assert!(is_invalid(&mut leader, fill));
    }
    write_all(&mut leader, ["put a=0"]);
    leader.replica.state.progress.change_bytes += STREAM_BYTES_MAX;
    assert_eq!(refusal(&mut leader, many(2)), Some(Refusal::StreamFull));
    leader.replica.state.progress.change_bytes -= STREAM_BYTES_MAX;
    leader.replica.state.progress.span.last = Token::MIN.end();
    assert_eq!(refusal(&mut leader, many(2)), Some(Refusal::StaleEpoch { current: 1 }));
}

#[test]
fn bulk_load_is_rejected_if_the_items_it_replaces_are_too_large_for_one_raft_entry() {
    let mut leader = Leader::of(table(false, true));
    let large = "x".repeat(400_000);
    for a in 0..22 {
        leader.write(&fill_of([format!("a={a} s={large}")]).into()).unwrap();
    }
    let small = |count| fill_of((0..count).map(|a| format!("a={a}")));
    assert_eq!(refusal(&mut leader, small(22)), Some(Refusal::TooLargeForOne));
    assert_eq!(refusal(&mut leader, small(1)), None);
}

#[test]
fn bulk_load_ignores_the_item_collection_size_limit() {
    let mut leader = Leader::of(table(true, false));
    let collection = collection_row_key(&table(true, false), &put("put a=1 r=1").key);
    rows(&mut leader.replica).insert(collection, encode_collection_size(COLLECTION_BYTES_MAX).to_vec().into());
    assert_eq!(refusal(&mut leader, put("put a=1 r=1")), Some(Refusal::CollectionFull));
    assert_eq!(refusal(&mut leader, fill_of(["a=1 r=1"])), None);
}
