//! Tests item writes: their size limits, their replies, and the rows and change records that they produce.

use super::*;
use crate::{
    global_indexes::CHANGE_LOG_BYTES_MAX,
    streams::STREAM_BYTES_MAX,
    testing::{Leader, Replica, check_partition, command, features::*, item, page, table},
};
use bytes::Bytes;
use stator_catalog::{
    DistanceFunction, GlobalIndex, IndexProjection, IndexStatus, KeySpan, TableDescription, VectorSchema,
};
use stator_changelog::ChangeKind;
use stator_commands::{
    Ask, Close, Command, Refusal, Reply,
    items::{Count, GetReply, GlobalWrite, PageRange, Put, UpdateItem, WriteOptions, WriteReply, check_index_keys},
};
use stator_expression::{Placeholders, Update};
use stator_item::{IndexNumber, KeyPart, TableId, Value, key, row, size::ITEM_BYTES_MAX};
use stator_rows::{
    ReadRow,
    items::{item_row_key, key_of_item, key_of_record, key_of_row},
    tombstones,
};
use std::collections::BTreeMap;

const VECTORS: TableId = TableId(30);

fn encoded(text: &str) -> Bytes {
    row::item_encoding(&item(text)).into()
}

/// Returns a table with four global indexes: one on `d` that is being deleted, a vector index on `v`, one on `g`, and
/// one with hash key (`h`, `j`) and range key (`k`, `l`).
fn indexed(local_indexes: bool) -> TableDescription {
    let (attribute, distance) = ("v".to_owned(), DistanceFunction::Euclidean);
    let vector = Some(VectorSchema { attribute, dimensions: 2, distance, filters: Vec::new() });
    let global_indexes = vec![
        GlobalIndex { status: IndexStatus::Deleting, ..global_index(TableId(29), "d", "") },
        GlobalIndex { vector, ..global_index(VECTORS, "", "") },
        GlobalIndex { projection: IndexProjection::Include(vec!["x".to_owned()]), ..global_index(GLOBAL, "g", "") },
        global_index(TableId(31), "hj", "kl"),
    ];
    TableDescription { global_indexes, ..table(local_indexes, false) }
}

#[test]
fn item_of_exactly_the_maximum_size_is_accepted() {
    let most = ITEM_BYTES_MAX as u64;
    let mut leader = Leader::of(table(false, false));
    assert_eq!(written(&mut leader, &put_of_size("a=1", most)).new_bytes, most);
    assert!(matches!(leader.write(&command(&put_of_size("a=1", most + 1))), Err(Refusal::Invalid(_))));
    written(&mut leader, &put_of_size("a=1", most - 2));
    assert_eq!(written(&mut leader, "update a=1 SET y = :y").new_bytes, most);
    assert!(matches!(leader.write(&command("update a=1 SET y = :yy")), Err(Refusal::Invalid(_))));
}

#[test]
fn update_creates_a_missing_item_unless_the_update_only_removes_attributes() {
    for (sections, creates) in [
        ("DELETE x :set", false),
        ("REMOVE y DELETE x :set", false),
        ("ADD x :set REMOVE y", true),
        ("SET y = :set DELETE x :set", true),
    ] {
        let (names, values) =
            (BTreeMap::new(), [(":set".to_owned(), Value::StringSet(["p".to_owned()].into()))].into());
        let update = Some(
            Update::parse(sections, &Placeholders::new(&names, &values)).expect("the update expression should parse"),
        );
        let update = UpdateItem { key: key_of("a=1"), update, options: WriteOptions::default() };
        let written = UpdateItem::parse_outcome(Leader::of(table(false, false)).write(&update.into())).unwrap();
        assert_eq!(written.new_bytes > 0, creates, "{sections}");
    }
}

#[test]
fn update_of_a_key_attribute_is_refused() {
    let mut leader = Leader::of(table(true, false));
    written(&mut leader, "put a=1 r=2");
    for update in ["SET r = :1", "SET a = :2", "REMOVE r", "REMOVE a", "ADD r :1"] {
        let reply = leader.write(&command(&format!("update a=1 r=2 {update}")));
        assert!(matches!(&reply, Err(Refusal::Invalid(text)) if text.contains("part of the key")), "{update}");
    }
}

#[test]
fn failed_condition_returns_the_item_only_on_request() {
    let mut leader = Leader::of(table(false, false));
    written(&mut leader, "put a=1 n=5");
    let Command::Delete(mut delete) = command("delete a=1 if n = :6") else { panic!("expected a delete command") };
    delete.options.old_item_on_failure = false;
    assert_eq!(leader.write(&delete.into()), Err(Refusal::ConditionFailed { old_item: None }));
}

#[test]
fn index_keys_are_validated_unless_the_index_is_being_deleted() {
    let text = |name: &str, bytes: usize| format!("{name}={}", "x".repeat(bytes));
    let two = |first, second, bytes: usize| format!("{} {}", text(first, 500), text(second, bytes - 500));
    let of_global = [
        (text("g", 2_048), true),
        (text("g", 2_049), false),
        (two("h", "j", 2_048), true),
        (two("h", "j", 2_049), false),
        (two("k", "l", 1_024), true),
        (two("k", "l", 1_025), false),
        ("j=5".to_owned(), false),
        ("l=".to_owned(), false),
        ("v=5".to_owned(), false),
        ("d=5".to_owned(), true),
    ];
    let of_local = [(text("s", 1_024), true), (text("s", 1_025), false), ("i=x".to_owned(), false)];
    for (table, key, cases) in [(indexed(false), "a=1", &of_global[..]), (indexed(true), "a=1 r=1", &of_local[..])] {
        let mut leader = Leader::of(table.clone());
        for (attributes, is_accepted) in cases {
            let put = leader.write(&command(&format!("put {key} {attributes}"))).map(drop);
            assert_eq!(put.is_ok(), *is_accepted, "{attributes}");
            assert_eq!(
                check_index_keys(&table, &item(attributes)),
                put,
                "standalone validation should give the same result as a put"
            );
            let sets = attributes.replace(' ', ", ").replace('=', " = :");
            if !sets.ends_with(':') {
                let update = leader.write(&command(&format!("update {key} SET {sets}")));
                assert_eq!(update.is_ok(), *is_accepted, "{sets}");
            }
            written(&mut leader, &format!("delete {key}"));
        }
    }
}

#[test]
fn write_reply_has_the_sizes_of_all_changed_local_index_entries() {
    let mut leader = Leader::of(table(true, false));
    let (first, longer, moved) = ("a=1 r=1 s=p x=w", "a=1 r=1 s=p x=word", "a=1 r=1 s=qq n=5");
    let (by_n, by_s, keys) = (IndexNumber(1), IndexNumber(2), bytes_of("a=1 r=1 n=5"));
    let [small, large, other] = [first, longer, moved].map(bytes_of);
    for (line, old_bytes, new_bytes, index_bytes) in [
        (format!("put {first}"), 0, small, vec![(by_s, 0, small)]),
        (format!("put {longer}"), small, large, vec![(by_s, small, large)]),
        (format!("put {longer}"), large, large, vec![]),
        (format!("put {moved}"), large, other, vec![(by_n, 0, keys), (by_s, large, 0), (by_s, 0, other)]),
        ("delete a=1 r=1".to_owned(), other, 0, vec![(by_n, keys, 0), (by_s, other, 0)]),
    ] {
        let expected = WriteReply { old_bytes, new_bytes, index_bytes, ..WriteReply::default() };
        assert_eq!(written(&mut leader, &line), expected, "{line}");
    }
}

#[test]
fn write_reply_has_the_keys_and_sizes_of_changed_global_index_entries() {
    let mut leader = Leader::of(indexed(false));
    let write = |g: &str, old_bytes, new_bytes| {
        let row_key = key::compound_row_key(GLOBAL, &[KeyPart::String(g.to_owned())], &[&key_of("a=1").hash]);
        GlobalWrite { index: GLOBAL, row_key: row_key.into(), old_bytes, new_bytes }
    };
    let [small, large, moved] = ["a=1 g=p", "a=1 g=p x=word", "a=1 g=qq"].map(bytes_of);
    for (line, expected) in [
        ("put a=1 g=p d=gone v=[1,2]", vec![write("p", 0, small)]),
        ("put a=1 g=p y=outside", vec![]),
        ("put a=1 g=p x=word", vec![write("p", small, large)]),
        ("put a=1 g=qq", vec![write("p", large, 0), write("qq", 0, moved)]),
        ("delete a=1", vec![write("qq", moved, 0)]),
    ] {
        assert_eq!(written(&mut leader, line).global_writes, expected, "{line}");
    }
}

#[test]
fn vector_index_write_reports_the_larger_of_the_old_and_new_entry_sizes() {
    let mut leader = Leader::of(indexed(false));
    let [(VECTORS, small)] = written(&mut leader, "put a=1 v=[1,2]").vector_writes[..] else {
        panic!("expected exactly one vector index write")
    };
    for (line, bytes) in [("put a=1 v=[1,2] y=word", small + 5), ("put a=1 v=[1,2]", small + 5), ("delete a=1", small)]
    {
        assert_eq!(written(&mut leader, line).vector_writes, [(VECTORS, bytes)], "{line}");
    }
    assert_eq!(written(&mut leader, "put a=1").vector_writes, []);
}

#[test]
fn write_reply_has_the_item_collection_size_after_the_write() {
    let put_with_metrics = |leader: &mut Leader, line| {
        let Command::Put(mut put) = command(line) else { panic!("expected a put command") };
        put.options.collection_size = true;
        Put::parse_outcome(leader.write(&put.into())).unwrap().collection_bytes
    };
    let mut leader = Leader::of(table(true, false));
    for (line, bytes) in [("put a=1 r=1", 6), ("put a=1 r=2 n=1", 24), ("put a=1 r=2 n=2", 24), ("put a=2 r=1", 6)] {
        assert_eq!(put_with_metrics(&mut leader, line), Some(bytes), "{line}");
    }
    assert_eq!(
        put_with_metrics(&mut Leader::of(table(false, false)), "put a=1"),
        None,
        "a table without local indexes has no item collection sizes"
    );
}

#[test]
fn item_collection_above_its_size_limit_can_shrink() {
    let mut leader = Leader::of(table(true, false));
    written(&mut leader, "put a=1 r=1 x=word");
    set_collection_bytes(&mut leader, 2 * COLLECTION_BYTES_MAX);
    check_partition(
        &mut leader,
        "put a=1 r=1 x=words -> refuse the item collection has reached its size limit: \
             delete or shrink items with this partition key
         put a=1 r=1 x=verb  -> ok
         put a=1 r=1 x=w     -> ok",
    );
}

#[test]
fn full_change_log_refuses_only_writes_that_add_a_record() {
    let cases = [
        (table(false, true), STREAM_BYTES_MAX, Refusal::StreamFull),
        (indexed(false), CHANGE_LOG_BYTES_MAX, Refusal::ChangeLogFull),
    ];
    for (table, bytes_max, refusal) in cases {
        let mut leader = Leader::of(table);
        written(&mut leader, "put a=1");
        leader.replica.state.progress.change_bytes = bytes_max - 1;
        written(&mut leader, "put a=2");
        assert_eq!(leader.write(&command("delete a=1")), Err(refusal));
        written(&mut leader, "put a=1");
    }
}

#[test]
fn write_produces_a_change_record_if_the_change_log_has_any_kind_of_consumer() {
    let described = |table| Some(Command::from(TableDescription { version: 2, ..table }));
    let mut ending = indexed(false);
    ending.global_indexes.truncate(1);
    for (consumer, count) in [
        (described(table(false, true)), 1),
        (described(indexed(false)), 1),
        (Some(replicate()), 1),
        (Some(keep_chain()), 1),
        (described(ending), 0),
        (None, 0),
    ] {
        let mut leader = Leader::of(table(false, false));
        consumer.iter().for_each(|command| assert_eq!(leader.write(command), Ok(Reply::Done)));
        written(&mut leader, "put a=1");
        assert_eq!(records(&leader).len(), count, "{consumer:?}");
    }
}

#[test]
fn no_op_write_to_a_global_table_produces_a_change_record() {
    let mut leader = Leader::of(table(true, false));
    leader.write(&replicate()).unwrap();
    for line in ["delete a=1 r=2", "put a=1 r=2 n=5", "put a=1 r=2 n=5", "put a=1 r=2 n=6"] {
        written(&mut leader, line);
    }
    let [key, five, six] = ["a=1 r=2", "a=1 r=2 n=5", "a=1 r=2 n=6"].map(|text| Some(encoded(text)));
    let expected = [
        (ChangeKind::Touch, key.clone(), None),
        (ChangeKind::Insert, None, five.clone()),
        // The old image holds only the key, because other regions do not read the rest of it.
        (ChangeKind::Touch, key.clone(), five),
        (ChangeKind::Modify, key, six),
    ];
    let records = records(&leader);
    assert!(records.iter().all(|record| record.timestamp.node == HERE.0));
    let actual: Vec<_> =
        records.iter().cloned().map(|record| (record.kind, record.old_image, record.new_image)).collect();
    assert_eq!(actual, expected);
    let tombstone = tombstones::row_key(&item_row_key(&table(true, false), &key_of("a=1 r=2")));
    assert_eq!(leader.replica.store.get(&tombstone).unwrap(), None, "recreating the item should remove its tombstone");
    for record in &records {
        assert_eq!(key_of_record(&table(true, false), record).unwrap(), key_of("a=1 r=2"));
    }
}

#[test]
fn primary_key_can_be_extracted_from_an_item_and_from_its_row_key() {
    for (table, key) in [(table(false, false), key_of("a=1")), (table(true, false), key_of("a=1 r=2"))] {
        assert_eq!(key_of_item(&table, &encoded("a=1 r=2 n=3")).unwrap(), Some(key.clone()));
        assert_eq!(key_of_item(&table, &encoded("r=2")).unwrap(), None);
        assert_eq!(key_of_row(&table, &item_row_key(&table, &key)), Some(key));
    }
    assert_eq!(key_of_item(&table(true, false), &encoded("a=1")).unwrap(), None);
}

#[test]
fn get_with_projection_is_charged_for_the_whole_item() {
    let mut leader = Leader::of(table(false, false));
    written(&mut leader, "put a=1 n=5 x=word");
    let expected = GetReply { item: Some(encoded("n=5")), read_bytes: bytes_of("a=1 n=5 x=word") };
    assert_eq!(leader.read(&command("get a=1 only n")), Ok(Reply::Get(expected)));
}

#[test]
fn item_commands_are_refused_before_table_creation_and_after_deletion() {
    let mut closed = Leader::of(table(false, false));
    closed.write(&Close.into()).unwrap();
    let scan = page(0, PageRange::Span(KeySpan::ALL.into()));
    let not_yet = Refusal::Unavailable("the table is being created".to_owned());
    for (mut leader, refusal) in [(leader_on(Replica::new(), 1), not_yet), (closed, Refusal::NoSuchTable)] {
        assert_eq!(leader.write(&command("put a=1")), Err(refusal.clone()));
        for read in [command("get a=1"), Count.into(), scan.clone().into()] {
            assert_eq!(leader.read(&read), Err(refusal.clone()), "{read:?}");
        }
    }
}

#[test]
fn put_to_an_index_partition_is_refused() {
    assert!(matches!(index_leader(rich_table()).write(&command("put a=1 r=1")), Err(Refusal::Invalid(_))));
}

#[test]
fn global_table_item_version_increases_even_if_the_clock_is_corrected_backwards() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&replicate()).unwrap();
    leader.now_ms = 90_000;
    ["put a=1", "delete a=2"].iter().for_each(|line| drop(written(&mut leader, line)));
    leader.ahead_ms = Some(60_000);
    ["put a=1 n=1", "put a=2", "put a=3"].iter().for_each(|line| drop(written(&mut leader, line)));
    let versions: Vec<_> = records(&leader).iter().map(|record| record.timestamp).collect();
    assert!(versions[2] > versions[0] && versions[3] > versions[1], "{versions:?}");
    assert_eq!(versions[4].wall_ms, 30_000);
}
