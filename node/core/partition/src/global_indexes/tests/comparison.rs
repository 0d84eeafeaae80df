//! An index held against its table, entry by entry: what [`compare_index`] finds, and what it leaves alone.

use super::*;

/// Rows of a family, by their keys.
type StoredRows = BTreeMap<Vec<u8>, Bytes>;

/// A table with an index that has everything, for [`compare_index`].
fn indexed() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.switch(BY_N);
    for number in 0..8 {
        cluster.write(&format!("put a={number} n={number} x=1"));
    }
    cluster.settle();
    assert_eq!(cluster.compare(), (8, 8));
    cluster
}

#[test]
fn an_entry_that_is_gone_invented_or_another_is_found() {
    let findings = |cluster: &Cluster| cluster.compared(BY_N).checked.findings;
    // Of the first receiver that has an entry, the first one.
    let change = |cluster: &mut Cluster, change: &dyn Fn(&mut StoredRows, Vec<u8>)| {
        let filled = cluster.receivers.values_mut().find(|(_, leader)| stored_rows(leader) > 0);
        let rows = filled.expect("there are entries").1.replica.store.rows.entry(FamilyKind::Items).or_default();
        let row_key = rows.keys().next().expect("there is one").clone();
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
        let stored = rows.get_mut(&row_key).expect("it was just found");
        let (header, mut item) = row::decode_row(stored).expect("a row");
        item.insert("x".to_owned(), Value::Bool(true));
        let encoded = row::item_encoding(&item);
        *stored = row::encode_row_of(&header, size::item_size(&item), &encoded).into();
    });
    let found = findings(&cluster);
    assert!(found.len() == 1 && found[0].ends_with("its entry in the index by_n is not what it projects"), "{found:?}");

    // The entry of an item that was never written, or of one that is gone from the table's side.
    let mut cluster = indexed();
    for source in &mut cluster.sources {
        let rows = source.replica.store.rows.entry(FamilyKind::Items).or_default();
        if let Some(row_key) = rows.keys().next().cloned() {
            rows.remove(&row_key);
            break;
        }
    }
    let found = findings(&cluster);
    assert!(found.len() == 1 && found[0].ends_with("is that of no item"), "{found:?}");
}

#[test]
fn what_is_on_its_way_is_no_finding_and_a_replica_that_is_behind_says_nothing() {
    let mut cluster = indexed();
    cluster.write("delete a=1");
    cluster.write("put a=2 n=7");
    let found = cluster.compared(BY_N);
    assert_eq!((found.checked.findings.len(), found.checked.items, found.left_out), (0, 6, 0), "{found:?}");
    // The index has what these replicas of the table lack.
    let behind: Vec<Replica> = cluster.sources.iter().map(|source| source.replica.clone()).collect();
    cluster.settle();
    let sources: Vec<Stored<'_>> =
        behind.iter().map(|replica| Stored { state: &replica.state, rows: &replica.store }).collect();
    let receivers: Vec<Stored<'_>> = cluster.receivers.values().map(|(_, leader)| stored(leader)).collect();
    let found = compare_index(BY_N, &sources, &receivers).expect("rows can be read");
    assert_eq!(found.checked.findings, Vec::<String>::new());
}

#[test]
fn a_source_with_too_much_on_its_way_is_left_out() {
    let mut cluster = indexed();
    (0..200).for_each(|a| cluster.write(&format!("put a={a} n=9")));
    let found = cluster.compared(BY_N);
    assert_eq!((found.checked.findings, found.left_out), (Vec::new(), SOURCES * RECEIVERS));
}

/// Of a table with a range key.
fn ranged(version: u64, indexes: &[TableId]) -> TableDescription {
    TableDescription { key: table(true, false).key, ..described(version, indexes) }
}

/// Two items and their entries in `BY_SI`. The source still has their records.
fn pair() -> (Leader, Leader) {
    let (mut source, mut receiver) = (Leader::of(ranged(1, &[BY_SI])), index_of(&ranged(1, &[BY_SI]), BY_SI));
    write_all(&mut source, ["put a=1 r=1 s=p i=1 x=1", "put a=1 r=2 s=p i=1 x=1"]);
    bring(&source, &mut receiver);
    (source, receiver)
}

/// Items and entries that were compared, findings, and pairs that were left out.
fn figures(source: &Leader, receiver: &Leader) -> [u64; 4] {
    let Compared { checked, left_out } = compare_index(BY_SI, &[stored(source)], &[stored(receiver)]).unwrap();
    [checked.items, checked.index_entries, checked.findings_count, left_out]
}

#[test]
fn an_item_is_compared_from_when_its_last_record_has_arrived() {
    let (mut source, mut receiver) = pair();
    let before = rows(&mut receiver.replica).clone();
    assert_eq!(figures(&source, &receiver), [2, 2, 0, 0]);
    write_all(&mut source, ["put a=1 r=2 s=p i=1 x=2"]);
    assert_eq!(figures(&source, &receiver), [1, 1, 0, 0]);
    bring(&source, &mut receiver);
    assert_eq!(figures(&source, &receiver), [2, 2, 0, 0]);

    // Beside a partition of the index that has nothing of the source yet.
    let mut other = Leader::with(Replica::of(PartitionId(8), BY_SI, range(0, 0)), ranged(1, &[BY_SI]));
    rows(&mut receiver.replica).extend(before);
    let beside = |source: &Leader, other: &Leader| {
        let found = compare_index(BY_SI, &[stored(source)], &[stored(other), stored(&receiver)]).unwrap().checked;
        [found.items, found.index_entries, found.findings_count]
    };
    assert_eq!(beside(&source, &other), [2, 3, 1], "the former entry is of no item");
    write_all(&mut source, ["put a=1 r=2 s=p i=1 x=3"]);
    assert_eq!(beside(&source, &other), [1, 1, 0]);
    // And beside one that has more.
    let (begun, up_to, changes, page) = (SequenceNumber(0), SequenceNumber(4), Vec::new(), Vec::new());
    tell(&mut other, Delivery { index: BY_SI, source: TokenRange::ALL, begun, after: begun, up_to, changes, page });
    assert_eq!(beside(&source, &other), [1, 1, 0]);
}

#[test]
fn replicas_that_cannot_be_compared_are_left_out_and_closed_ones_say_nothing() {
    let ((mut source, mut receiver), (old_source, old_receiver)) = (pair(), pair());
    write_all(&mut source, ["delete a=1 r=2"]);
    bring(&source, &mut receiver);
    assert_eq!(figures(&old_source, &receiver), [0, 0, 0, 1]);
    for (to, expected) in [(2, [1, 1, 0, 0]), (3, [0, 0, 0, 1])] {
        tell(&mut source, MoveFeed { index: BY_SI, to: SequenceNumber(to), backfill: Backfill::Done });
        assert_eq!(figures(&source, &old_receiver), expected);
    }
    assert_eq!(figures(&source, &index_of(&ranged(1, &[BY_SI]), BY_SI)), [0, 0, 0, 1], "it has nothing yet");
    tell(&mut receiver, Close);
    assert_eq!(figures(&source, &receiver), [0; 4]);
    tell(&mut source, Close);
    assert_eq!(figures(&source, &old_receiver), [0; 4]);

    let (mut source, receiver) = pair();
    for (items, expected) in [(0..64, [2, 2, 0, 0]), (64..65, [0, 0, 0, 1])] {
        write_all(&mut source, items.map(|r| format!("put a=2 r={r}")));
        assert_eq!(figures(&source, &receiver), expected);
    }
}

#[test]
fn an_older_item_needs_its_entry_once_the_backfill_has_come_to_it() {
    let mut source = Leader::of(ranged(1, &[BY_N]));
    write_all(&mut source, (0..3).map(|r| format!("put a=1 r={r} s=p i=1 x=1")));
    tell(&mut source, ranged(2, &[BY_SI]));
    let receiver = index_of(&ranged(2, &[BY_SI]), BY_SI);
    assert_eq!(figures(&source, &receiver), [0; 4]);
    let backfill = Backfill::UpTo(row_key_of("a=1 r=1"));
    tell(&mut source, MoveFeed { index: BY_SI, to: SequenceNumber(3), backfill });
    assert_eq!(figures(&source, &receiver), [2, 0, 2, 0]);
}

#[test]
fn partitions_of_one_node_are_compared_each_by_its_own_rows_and_as_far_as_they_are_given() {
    let mut cluster = indexed();
    cluster.share_rows();
    assert_eq!(cluster.compare(), (8, 8));
    let mut sums = (0, 0);
    for (_, receiver) in cluster.receivers.values() {
        assert_eq!(checked(&receiver.replica).findings, [""; 0]);
        for source in &cluster.sources {
            let found = compare_index(BY_N, &[stored(source)], &[stored(receiver)]).unwrap().checked;
            assert_eq!(found.findings, [""; 0]);
            sums = (sums.0 + found.items, sums.1 + found.index_entries);
        }
    }
    assert_eq!(sums, (8, 8));
}

#[test]
fn a_partition_of_an_index_is_held_against_its_keys_and_counters() {
    let (source, mut receiver) = pair();
    let sound = receiver.replica.clone();
    let first_finding = |replica: &Replica| checked(replica).findings.into_iter().next().unwrap_or_default();
    assert_eq!(first_finding(&sound), "");
    for (items, bytes) in [(1, 0), (0, 1)] {
        let mut replica = sound.clone();
        let count = replica.state.counts.get_mut(&IndexNumber::ITEMS).unwrap();
        (count.items, count.bytes) = (count.items + items, count.bytes + bytes);
        assert!(first_finding(&replica).contains("the counters say"), "{items} {bytes}");
    }
    for name in ["s", "i", "x", "a", "r"] {
        let mut replica = sound.clone();
        let stored = rows(&mut replica).values_mut().next_back().unwrap();
        let (header, mut entry) = row::decode_row(stored).unwrap();
        entry.extend(item(&format!("{name}=9")));
        *stored = row::encode_row(&header, &entry).into();
        assert!(first_finding(&replica).contains(&format!("its attribute {name} ")), "{name}");
        receiver.replica = replica;
        assert_eq!(figures(&source, &receiver), [2, 2, 1, 0], "{name}");
    }
    tell(&mut receiver, Close);
    receiver.replica.store = sound.store;
    assert!(first_finding(&receiver.replica).contains("has no table"));
}
