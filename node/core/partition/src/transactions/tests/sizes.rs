//! Tests that writes fit in a log entry in the worst case: items whose encoding is far larger than their DynamoDB size,
//! in a table that stores the most copies of each item.

use super::{commit, committed, finish, prepare, write};
use crate::{
    codec::encode_entry,
    pack::{ENTRY_BYTES_FULL, ENTRY_BYTES_MAX},
    testing::{
        Leader, command,
        features::{key_of, rich_table},
        item, table,
    },
};
use bytes::Bytes;
use proptest::prelude::*;
use stator_catalog::{IndexProjection, LocalIndex, TableDescription};
use stator_commands::{
    Command, Refusal, Reply,
    items::{Put, WriteOptions},
    transactions::{FinishResult, TransactionWrite},
};
use stator_item::{
    IndexNumber, Item, Number, Value,
    row::item_encoding,
    size::{ITEM_BYTES_MAX, encoded_bytes_max, item_size, value_size},
};

/// Returns the value with the largest encoding relative to its DynamoDB size.
fn worst_value() -> Value {
    Value::StringSet([String::new()].into())
}

fn tiny_values() -> impl Strategy<Value = Value> {
    let leaves = prop::sample::select(vec![
        worst_value(),
        Value::BinarySet([Bytes::new()].into()),
        Value::NumberSet([Number::from_i64(0)].into()),
        Value::NumberSet([Number::from_i64(-1), Number::from_i64(1_000)].into()),
        Value::Number(Number::from_i64(1)),
        Value::String(String::new()),
        Value::Null,
    ]);
    leaves.prop_recursive(3, 8, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::List),
            prop::collection::btree_map("[a-c]", inner, 0..3).prop_map(Value::Map),
        ]
    })
}

/// Returns a table with five local indexes and a global index that project all attributes, and a stream with both
/// images.
fn table_with_most_copies() -> TableDescription {
    let table = rich_table();
    let index = |number: u16| LocalIndex {
        number: IndexNumber(number),
        name: format!("local{number}"),
        projection: IndexProjection::All,
        ..table.local_indexes[0].clone()
    };
    let local_indexes = (1..=5).map(index).collect();
    TableDescription { local_indexes, ..table }
}

/// Returns a put of an item that is padded to almost `bytes` with a list of copies of `element`.
fn put_of_list(key: &str, element: &Value, bytes: usize) -> Put {
    let mut item = item(&format!("{key} n=1 g=x"));
    let count = (bytes - item_size(&item) - 16) / (1 + value_size(element));
    item.insert("list".to_owned(), Value::List(vec![element.clone(); count]));
    Put { key: key_of(key), item: item_encoding(&item).into(), options: WriteOptions::default() }
}

/// Executes a command and asserts that its changes would fit in a log entry that is already almost full.
#[track_caller]
fn write_within_limit(leader: &mut Leader, command: &Command) -> Result<Reply, Refusal> {
    let reply = leader.evaluate(command).reply;
    if let Some(entry) = leader.propose() {
        let bytes = encode_entry(&entry).len();
        assert!(ENTRY_BYTES_FULL + bytes <= ENTRY_BYTES_MAX, "an entry of {bytes} bytes is too large");
        leader.commit(&entry);
    }
    reply
}

/// Writes an ordinary item of `ordinary_bytes` and a maximum-size item filled with `element`, then updates them singly
/// and in a transaction. Asserts that no Raft log entry exceeds the size limit.
fn check_writes_fit(element: &Value, ordinary_bytes: usize) {
    let mut leader = Leader::of(table_with_most_copies());
    let ordinary = put_of_list("a=1 r=1", &Value::String("x".repeat(1_000)), ordinary_bytes);
    for put in [ordinary, put_of_list("a=1 r=2", element, ITEM_BYTES_MAX)] {
        write_within_limit(&mut leader, &Command::Put(put)).unwrap();
    }
    write_within_limit(&mut leader, &command("update a=1 r=2 ADD n :1 returns ALL_NEW")).unwrap();
    let updates = vec![write("update a=1 r=1 ADD n :1"), write("update a=1 r=2 ADD n :1")];
    write_within_limit(&mut leader, &prepare(1, updates, None)).unwrap();
    let prepared = leader.replica.state.last_timestamp();
    let decided = committed(leader.write(&commit(1, prepared, None)));
    let is_finished = (0..2).any(|_| {
        write_within_limit(&mut leader, &finish(1, Some(decided)))
            == Ok(Reply::Finished(FinishResult { has_more: false }))
    });
    assert!(is_finished);
}

#[test]
fn writes_of_an_item_with_worst_case_encoded_size_fit_in_a_log_entry() {
    check_writes_fit(&worst_value(), 350_000);
}

#[test]
fn transaction_with_the_largest_possible_items_fits_in_one_raft_log_entry() {
    let mut leader = Leader::of(table(false, false));
    let put = put_of_list("a=1", &worst_value(), ITEM_BYTES_MAX);
    // The partition does not compare a put's key with its item, so all puts can share one encoded item.
    let puts = (0..10).map(|a| TransactionWrite::Put(Put { key: key_of(&format!("a={a}")), ..put.clone() }));
    assert!(matches!(write_within_limit(&mut leader, &prepare(1, puts.collect(), None)), Ok(Reply::Prepared(_))));
}

#[test]
fn transaction_with_failed_conditions_on_huge_items_gets_a_normal_cancellation() {
    let mut leader = Leader::of(table(false, false));
    let keys = ["a=1", "a=2", "a=3"];
    for key in keys {
        leader.write(&Command::Put(put_of_list(key, &worst_value(), ITEM_BYTES_MAX))).unwrap();
    }
    let deletes = keys.map(|key| write(&format!("delete {key} if attribute_not_exists(a)")));
    assert!(matches!(leader.write(&prepare(1, deletes.into(), None)), Err(Refusal::Cancelled(_))));
}

proptest! {
    #[test]
    fn item_made_of_tiny_values_encodes_to_no_more_than_the_estimated_maximum_size(
        value in tiny_values(),
        count in 0..2_000_usize,
    ) {
        let mut item: Item = (1..128_u8).map(|name| (char::from(name).to_string(), value.clone())).collect();
        item.insert("list".to_owned(), Value::List(vec![value; count]));
        prop_assert!(item_encoding(&item).len() <= encoded_bytes_max(item_size(&item)));
    }
}

proptest! {
    // Run only a few property test cases, because each processes tens of megabytes.
    #![proptest_config(ProptestConfig { cases: 3, max_shrink_iters: 8, ..ProptestConfig::default() })]

    #[test]
    fn writes_of_items_filled_with_tiny_values_fit_in_a_log_entry(
        element in tiny_values(),
        ordinary_bytes in 2_000..ITEM_BYTES_MAX,
    ) {
        check_writes_fit(&element, ordinary_bytes);
    }
}
