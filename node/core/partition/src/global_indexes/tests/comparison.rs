//! Tests of comparing a global index with its table: the differences that [`compare_index`] reports, and those that it
//! tolerates.

use super::*;
use crate::test_helpers::{row_key_of, run_check, write_all};

/// The rows of one column family, by key.
type StoredRows = BTreeMap<Vec<u8>, Bytes>;

/// Returns a cluster with eight items and a fully caught-up index, for testing [`compare_index`].
fn indexed() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.add_index(BY_N);
    for number in 0..8 {
        cluster.write(&format!("put a={number} n={number} x=1"));
    }
    cluster.catch_up();
    assert_eq!(cluster.compare(), (8, 8));
    cluster
}

#[test]
fn compare_index_reports_missing_wrong_and_orphaned_entries() {
    let findings = |cluster: &Cluster| cluster.compared(BY_N).report.findings;
    // Applies a change to the first entry of the first non-empty index partition.
    let change = |cluster: &mut Cluster, change: &dyn Fn(&mut StoredRows, Vec<u8>)| {
        let filled = cluster.receivers.values_mut().find(|(_, leader)| stored_rows(leader) > 0);
        let rows = filled
            .expect("an index partition should have entries")
            .1
            .replica
            .store
            .rows
            .entry(FamilyKind::Items)
            .or_default();
        let row_key = rows.keys().next().expect("the partition should have an entry").clone();
        change(rows, row_key);
    };
    let mut cluster = indexed();
    change(&mut cluster, &|rows, row_key| {
        rows.remove(&row_key);
    });
    let found = findings(&cluster);
    assert!(found.len() == 1 && found[0].ends_with("its entry in the index by_n is missing"), "{found:?}");

    let mut cluster = indexed();
    change(&mut cluster, &|rows, row_key| {
        let stored = rows.get_mut(&row_key).expect("the row was just found");
        let (header, mut item) = row::decode_row(stored).expect("the row is valid");
        item.insert("x".to_owned(), Value::Bool(true));
        let encoded = row::item_encoding(&item);
        *stored = row::encode_row_of(&header, size::item_size(&item), &encoded).into();
    });
    let found = findings(&cluster);
    assert!(found.len() == 1 && found[0].ends_with("its entry in the index by_n does not match the item"), "{found:?}");

    // Remove an item from the table only, so that its index entry is orphaned.
    let mut cluster = indexed();
    for source in &mut cluster.sources {
        let rows = source.replica.store.rows.entry(FamilyKind::Items).or_default();
        if let Some(row_key) = rows.keys().next().cloned() {
            rows.remove(&row_key);
            break;
        }
    }
    let found = findings(&cluster);
    assert!(found.len() == 1 && found[0].ends_with("belongs to no item"), "{found:?}");
}

#[test]
fn compare_index_tolerates_pending_changes_and_lagging_replicas() {
    let mut cluster = indexed();
    cluster.write("delete a=1");
    cluster.write("put a=2 n=7");
    let found = cluster.compared(BY_N);
    assert_eq!((found.report.findings.len(), found.report.items, found.skipped_pairs), (0, 6, 0), "{found:?}");
    // Keep old copies of the table's replicas, and compare them with the index after it has caught up.
    let behind: Vec<Replica> = cluster.sources.iter().map(|source| source.replica.clone()).collect();
    cluster.catch_up();
    let sources: Vec<StoredPartition<'_>> =
        behind.iter().map(|replica| StoredPartition { state: &replica.state, rows: &replica.store }).collect();
    let receivers: Vec<StoredPartition<'_>> = cluster.receivers.values().map(|(_, leader)| stored(leader)).collect();
    let found = compare_index(BY_N, &sources, &receivers).expect("rows can be read");
    assert_eq!(found.report.findings, Vec::<String>::new());
}

#[test]
fn compare_index_skips_a_table_partition_with_too_many_undelivered_changes() {
    let mut cluster = indexed();
    (0..200).for_each(|a| cluster.write(&format!("put a={a} n=9")));
    let found = cluster.compared(BY_N);
    assert_eq!((found.report.findings, found.skipped_pairs), (Vec::new(), SOURCES * RECEIVERS));
}

/// Returns the description of a table with a range key and the given global indexes.
fn ranged(version: u64, indexes: &[TableId]) -> TableDescription {
    TableDescription { key: table(true, false).key, ..described(version, indexes) }
}

/// Returns a table partition with two items, and a partition of `BY_SI` with their entries. The table partition still
/// has their change records.
fn pair() -> (Leader, Leader) {
    let (mut source, mut receiver) = (Leader::of(ranged(1, &[BY_SI])), index_of(&ranged(1, &[BY_SI]), BY_SI));
    write_all(&mut source, ["put a=1 r=1 s=p i=1 x=1", "put a=1 r=2 s=p i=1 x=1"]);
    deliver_all(&source, &mut receiver);
    (source, receiver)
}

/// Compares the partitions. Returns the numbers of compared items, compared entries, findings and skipped pairs.
fn compare_stats(source: &Leader, receiver: &Leader) -> [u64; 4] {
    let IndexComparison { report, skipped_pairs } =
        compare_index(BY_SI, &[stored(source)], &[stored(receiver)]).unwrap();
    [report.items, report.index_entries, report.findings_count, skipped_pairs]
}

#[test]
fn index_check_skips_an_item_until_its_latest_change_has_reached_the_index() {
    let (mut source, mut receiver) = pair();
    let before = rows(&mut receiver.replica).clone();
    assert_eq!(compare_stats(&source, &receiver), [2, 2, 0, 0]);
    write_all(&mut source, ["put a=1 r=2 s=p i=1 x=2"]);
    assert_eq!(compare_stats(&source, &receiver), [1, 1, 0, 0]);
    deliver_all(&source, &mut receiver);
    assert_eq!(compare_stats(&source, &receiver), [2, 2, 0, 0]);

    // Repeat the comparison with a second index partition that has received nothing from the table partition yet.
    let mut other = Leader::with(Replica::of(PartitionId(8), BY_SI, range(0, 0)), ranged(1, &[BY_SI]));
    rows(&mut receiver.replica).extend(before);
    let beside = |source: &Leader, other: &Leader| {
        let found = compare_index(BY_SI, &[stored(source)], &[stored(other), stored(&receiver)]).unwrap().report;
        [found.items, found.index_entries, found.findings_count]
    };
    assert_eq!(beside(&source, &other), [2, 3, 1], "the outdated entry belongs to no item");
    write_all(&mut source, ["put a=1 r=2 s=p i=1 x=3"]);
    assert_eq!(beside(&source, &other), [1, 1, 0]);
    // Repeat the comparison after the second index partition has moved ahead of the first.
    let (start_sequence, up_to, changes, page) = (SequenceNumber(0), SequenceNumber(4), Vec::new(), Vec::new());
    send_write(
        &mut other,
        Delivery { index: BY_SI, source: KeySpan::ALL, start_sequence, after: start_sequence, up_to, changes, page },
    );
    assert_eq!(beside(&source, &other), [1, 1, 0]);
}

#[test]
fn index_check_skips_partitions_that_are_closed_or_too_far_out_of_sync_to_compare() {
    let ((mut source, mut receiver), (old_source, old_receiver)) = (pair(), pair());
    write_all(&mut source, ["delete a=1 r=2"]);
    deliver_all(&source, &mut receiver);
    assert_eq!(compare_stats(&old_source, &receiver), [0, 0, 0, 1]);
    for (to, expected) in [(2, [1, 1, 0, 0]), (3, [0, 0, 0, 1])] {
        let mut save = MoveFeed::new(BY_SI, SequenceNumber(to), Backfill::Done);
        save.delivered.raise(KeySpan::ALL, save.to);
        send_write(&mut source, save);
        assert_eq!(compare_stats(&source, &old_receiver), expected);
    }
    assert_eq!(
        compare_stats(&source, &index_of(&ranged(1, &[BY_SI]), BY_SI)),
        [0, 0, 0, 1],
        "an empty index partition lacks trimmed records, so the pair is skipped"
    );
    send_write(&mut receiver, Close);
    assert_eq!(compare_stats(&source, &receiver), [0; 4]);
    send_write(&mut source, Close);
    assert_eq!(compare_stats(&source, &old_receiver), [0; 4]);

    let (mut source, receiver) = pair();
    for (items, expected) in [(0..64, [2, 2, 0, 0]), (64..65, [0, 0, 0, 1])] {
        write_all(&mut source, items.map(|r| format!("put a=2 r={r}")));
        assert_eq!(compare_stats(&source, &receiver), expected);
    }
}

#[test]
fn index_check_compares_an_index_partition_that_the_trimmed_records_did_not_concern() {
    let mut cluster = indexed();
    (0..8).for_each(|a| cluster.write(&format!("update a={a} SET x = :2")));
    let positions = |cluster: &Cluster| -> Vec<_> {
        cluster.receivers.values().map(|(_, leader)| leader.replica.state.parts.received.clone()).collect()
    };
    let before = positions(&cluster);
    cluster.catch_up();
    assert_eq!(positions(&cluster), before, "the index does not project the attribute");
    assert_eq!((cluster.compare(), cluster.compared(BY_N).skipped_pairs), ((8, 8), 0));
}

#[test]
fn index_check_reports_a_missing_entry_only_after_backfill_has_reached_the_item() {
    let mut source = Leader::of(ranged(1, &[BY_N]));
    write_all(&mut source, (0..3).map(|r| format!("put a=1 r={r} s=p i=1 x=1")));
    send_write(&mut source, ranged(2, &[BY_SI]));
    let receiver = index_of(&ranged(2, &[BY_SI]), BY_SI);
    assert_eq!(compare_stats(&source, &receiver), [0; 4]);
    let backfill = Backfill::UpTo(row_key_of("a=1 r=1"));
    send_write(&mut source, MoveFeed::new(BY_SI, SequenceNumber(3), backfill));
    assert_eq!(compare_stats(&source, &receiver), [2, 0, 2, 0]);
}

#[test]
fn compare_index_reads_only_rows_of_the_given_partitions() {
    let mut cluster = indexed();
    cluster.share_rows();
    assert_eq!(cluster.compare(), (8, 8));
    let mut sums = (0, 0);
    for (_, receiver) in cluster.receivers.values() {
        assert_eq!(run_check(&receiver.replica).findings, [""; 0]);
        for source in &cluster.sources {
            let found = compare_index(BY_N, &[stored(source)], &[stored(receiver)]).unwrap().report;
            assert_eq!(found.findings, [""; 0]);
            sums = (sums.0 + found.items, sums.1 + found.index_entries);
        }
    }
    assert_eq!(sums, (8, 8));
}

#[test]
fn check_of_index_partition_verifies_keys_and_counters() {
    let (source, mut receiver) = pair();
    let intact = receiver.replica.clone();
    let first_finding = |replica: &Replica| run_check(replica).findings.into_iter().next().unwrap_or_default();
    assert_eq!(first_finding(&intact), "");
    for (items, bytes) in [(1, 0), (0, 1)] {
        let mut replica = intact.clone();
        let count = replica.state.counts.get_mut(&IndexNumber::ITEMS).unwrap();
        (count.items, count.bytes) = (count.items + items, count.bytes + bytes);
        assert!(first_finding(&replica).contains("the counters say"), "{items} {bytes}");
    }
    for name in ["s", "i", "x", "a", "r"] {
        let mut replica = intact.clone();
        let stored = rows(&mut replica).values_mut().next_back().unwrap();
        let (header, mut entry) = row::decode_row(stored).unwrap();
        entry.extend(item(&format!("{name}=9")));
        *stored = row::encode_row(&header, &entry).into();
        assert!(first_finding(&replica).contains(&format!("its attribute {name} ")), "{name}");
        receiver.replica = replica;
        assert_eq!(compare_stats(&source, &receiver), [2, 2, 1, 0], "{name}");
    }
    send_write(&mut receiver, Close);
    receiver.replica.store = intact.store;
    assert!(first_finding(&receiver.replica).contains("has no table"));
}
