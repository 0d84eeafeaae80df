//! Tests of the changes and replies that item commands produce.

mod model;
mod retries;

use crate::{
    items::{COLLECTION_BYTES_MAX, encode_collection_size},
    testing::{Leader, TABLE, check_partition, command, show_item, table},
};
use stator_commands::{
    Close, Command, Refusal, Reply,
    items::{Count, IndexCount},
};
use stator_item::{IndexNumber, KeyPart, Number, key, row};
use stator_rows::{FamilyKind, items::COLLECTION_SIZES};

#[test]
fn write_is_applied_and_added_to_the_change_log_only_if_its_condition_holds() {
    check_partition(
        &mut Leader::of(table(false, true)),
        "put a=1 n=5                              -> ok log insert
         put a=1 n=6 if attribute_not_exists(a)   -> refuse ConditionFailed a=1 n=5
         put a=2 if attribute_exists(a)           -> refuse ConditionFailed
         update a=1 ADD n :2                      -> ok log modify n: 5 => 7
         update a=1 SET n = n - :1 if n = :7      -> ok log modify n: 7 => 6
         put a=1 n=6                              -> ok
         get a=1                                  -> a=1 n=6
         get a=1 only n                           -> n=6
         get a=1 only z                           ->
         delete a=1 if n = :5                     -> refuse ConditionFailed a=1 n=6
         delete a=1                               -> ok log remove
         delete a=1                               -> ok
         get a=1                                  -> nothing",
    );
}

#[test]
fn table_without_a_stream_writes_no_change_records() {
    check_partition(&mut Leader::of(table(false, false)), "put a=1 n=5 -> ok\n delete a=1 -> ok");
}

#[test]
fn writes_return_the_attributes_selected_by_return_values() {
    check_partition(
        &mut Leader::of(table(false, false)),
        "put a=1 n=5 x=7 returns ALL_OLD               -> ok
         put a=1 n=6 x=7 returns ALL_OLD               -> ok a=1 n=5 x=7
         update a=1 SET n = :8 returns UPDATED_OLD     -> ok n=6
         update a=1 SET n = :9, y = :1 returns UPDATED_NEW -> ok n=9 y=1
         update a=1 SET z = :1 returns UPDATED_OLD     -> ok
         update a=1 REMOVE z returns UPDATED_NEW       -> ok
         update a=1 REMOVE y returns ALL_OLD           -> ok a=1 n=9 x=7 y=1
         update a=1 SET n = :9 returns ALL_NEW         -> ok a=1 n=9 x=7
         update a=1 returns ALL_NEW                    -> ok a=1 n=9 x=7
         delete a=1 returns ALL_OLD                    -> ok a=1 n=9 x=7
         delete a=1 returns ALL_OLD                    -> ok
         update a=2 SET n = :1 returns UPDATED_OLD     -> ok
         update a=3 returns ALL_NEW                    -> ok a=3",
    );
}

#[test]
fn updates_of_missing_items_and_attributes_behave_as_in_dynamodb() {
    check_partition(
        &mut Leader::of(table(false, true)),
        "update a=1 REMOVE n returns ALL_NEW         -> ok
         update a=1 REMOVE x.y                       -> ok
         update a=1 REMOVE x[0], y.z[1].w, n         -> ok
         get a=1                                     -> nothing
         update a=1 SET x.y = :1                     -> refuse The document path provided in the update expression is \
             invalid for update
         update a=1 SET m = n + :1                   -> refuse The provided expression refers to an attribute that \
             does not exist in the item
         update a=1 ADD n :1                         -> ok log insert
         update a=1 SET n = :x                       -> ok log modify n: 1 => x
         update a=1 ADD n :1                         -> refuse An operand in the update expression has an incorrect \
             data type
         update a=1 SET a = :2                       -> refuse One or more parameter values were invalid: Cannot \
             update attribute a. This attribute is part of the key
         update a=1 REMOVE x.y                       -> refuse The document path provided in the update expression is \
             invalid for update
         update a=2                                  -> ok log insert
         update a=2                                  -> ok",
    );
}

#[test]
fn write_with_invalid_index_key_is_rejected() {
    check_partition(
        &mut Leader::of(table(true, false)),
        "put a=1 r=1 n=5 s=x        -> ok
         update a=1 r=1 SET s = :5  -> refuse One or more parameter values were invalid: Type mismatch for Index Key \
             s Expected: S Actual: N IndexName: by_s
         put a=1 r=2 n=x            -> refuse One or more parameter values were invalid: Type mismatch for Index Key \
             n Expected: N Actual: S IndexName: by_n
         put a=1 r=2 s=             -> refuse One or more parameter values are not valid. A value specified for a \
             secondary index key is not supported. The AttributeValue for a key attribute cannot contain an empty \
             string value. IndexName: by_s, IndexKey: s
         get a=1 r=1                -> a=1 n=5 r=1 s=x",
    );
}

/// Returns the entries of a local index as text, in index order.
fn entries(leader: &Leader, index: u16) -> Vec<String> {
    let (start, end) = key::token_bounds(TABLE, IndexNumber(index), stator_item::Token::MIN, stator_item::Token::MAX);
    let rows = leader.replica.store.family(FamilyKind::Items);
    let inside = rows.filter(|(key, _)| **key >= start && end.as_ref().is_none_or(|end| *key < end));
    inside
        .map(|(_, stored)| show_item(row::split_row(stored).expect("the stored row should be valid").encoded_item))
        .collect()
}

#[test]
fn local_indexes_reflect_puts_updates_and_deletes() {
    let mut leader = Leader::of(table(true, false));
    check_partition(
        &mut leader,
        "put a=1 r=1 n=5 s=x i=1 x=7 y=8  -> ok
         put a=1 r=2 n=4                  -> ok
         put a=1 r=3                      -> ok",
    );
    assert_eq!(entries(&leader, 1), ["a=1 n=4 r=2", "a=1 n=5 r=1"], "projection KEYS_ONLY");
    assert_eq!(entries(&leader, 2), ["a=1 i=1 n=5 r=1 s=x x=7 y=8"], "projection ALL");
    assert_eq!(entries(&leader, 3), ["a=1 i=1 r=1 x=7"], "projection INCLUDE");
    check_partition(&mut leader, "update a=1 r=1 SET n = :3 REMOVE i -> ok\n delete a=1 r=2 -> ok");
    assert_eq!(entries(&leader, 1), ["a=1 n=3 r=1"]);
    assert_eq!(entries(&leader, 2), ["a=1 n=3 r=1 s=x x=7 y=8"]);
    assert!(entries(&leader, 3).is_empty());
}

#[test]
fn update_rewrites_only_the_index_entries_that_it_changes() {
    let mut leader = Leader::of(table(true, false));
    leader.write(&command("put a=1 r=1 n=5 s=x i=1 y=8")).unwrap();
    let evaluated = leader.evaluate(&command("update a=1 r=1 SET y = :9"));
    let Ok(Reply::Written(written)) = evaluated.reply else { panic!("the update should succeed") };
    assert_eq!(written.old_bytes, written.new_bytes);
    let indexes: Vec<u16> = written.index_bytes.iter().map(|(index, _, _)| index.0).collect();
    assert_eq!(indexes, [2], "only the index that projects y is written");
    let effects = evaluated.effects.expect("an update has effects");
    assert_eq!(
        effects.rows.len(),
        2,
        "only the item and one index entry are written, as the collection size is unchanged"
    );
    assert!(effects.counts.is_empty());

    let evaluated = leader.evaluate(&command("update a=1 r=1 SET n = :6"));
    let Ok(Reply::Written(written)) = evaluated.reply else { panic!("the update should succeed") };
    let moved: Vec<(bool, bool)> = written
        .index_bytes
        .iter()
        .filter(|(index, _, _)| index.0 == 1)
        .map(|(_, old_bytes, new_bytes)| (*old_bytes > 0, *new_bytes > 0))
        .collect();
    assert_eq!(moved, [(true, false), (false, true)], "an index entry whose key changes is deleted and then put");
}

#[test]
fn writes_update_counters_and_item_collection_sizes() {
    let mut leader = Leader::of(table(true, false));
    // Expected sizes: a one-character name with a number of up to two digits takes 1 + 2 bytes, and `s=x` takes 2
    // bytes.
    check_partition(&mut leader, "put a=1 r=1 n=5 -> ok\n put a=1 r=2 s=x -> ok\n put a=2 r=1 -> ok");
    let counts = |leader: &Leader| match leader.read(&Command::Count(Count)) {
        Ok(Reply::Counts(counts)) => counts,
        other => panic!("{other:?}"),
    };
    let count = |index, items, bytes| IndexCount { index: IndexNumber(index), items, bytes };
    assert_eq!(counts(&leader), [count(0, 3, 9 + 8 + 6), count(1, 1, 9), count(2, 1, 8), count(3, 0, 0)]);
    let collection = |leader: &mut Leader| {
        let Command::Update(mut update) = command("update a=1 r=1") else { panic!("expected an update") };
        update.options.collection_size = true;
        match leader.write(&Command::Update(update)) {
            Ok(Reply::Written(written)) => written.collection_bytes,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(collection(&mut leader), Some(2 * 9 + 2 * 8));
    check_partition(&mut leader, "update a=1 r=1 REMOVE n -> ok\n delete a=1 r=2 -> ok");
    assert_eq!(collection(&mut leader), Some(6));
    check_partition(&mut leader, "delete a=1 r=1 -> ok\n delete a=2 r=1 -> ok");
    assert!(counts(&leader).iter().all(|count| count.items == 0 && count.bytes == 0));
    assert_eq!(
        leader.replica.store.family(FamilyKind::Items).count(),
        0,
        "an empty item collection leaves no size row"
    );
}

#[test]
fn put_into_full_item_collection_is_rejected() {
    let mut leader = Leader::of(table(true, false));
    leader.write(&command("put a=1 r=1")).unwrap();
    let hash = KeyPart::Number(Number::from_u64(1));
    let size_key = key::hash_prefix(TABLE, COLLECTION_SIZES, &hash);
    let size = encode_collection_size(COLLECTION_BYTES_MAX);
    leader.replica.store.rows.get_mut(&FamilyKind::Items).unwrap().insert(size_key, size.into());
    assert_eq!(leader.write(&command("put a=1 r=2")), Err(Refusal::CollectionFull));
    check_partition(&mut leader, "delete a=1 r=1 -> ok\n put a=2 r=1 -> ok\n put a=1 r=2 -> ok");
}

#[test]
fn write_above_maximum_item_size_is_rejected() {
    let mut leader = Leader::of(table(false, false));
    let text = "x".repeat(200_000);
    check_partition(&mut leader, &format!("put a=1 x={text} -> ok"));
    let too_large = "refuse Item size to update has exceeded the maximum allowed size";
    check_partition(&mut leader, &format!("update a=1 SET y = x, z = x -> {too_large}"));
    let too_large = "refuse Item size has exceeded the maximum allowed size";
    check_partition(&mut leader, &format!("put a=1 x={text} y={text} z={text} -> {too_large}"));
}

#[test]
fn key_of_another_partition_is_rejected_with_a_stale_routing_error() {
    let mut leader = Leader::of(table(false, false));
    let Command::Put(put) = command("put a=1") else { panic!("expected a put") };
    let token = put.key.token();
    leader.replica.state.progress.span.last = stator_item::Token(token.0 - 1).end();
    assert_eq!(leader.write(&Command::Put(put)), Err(Refusal::StaleEpoch { current: 1 }));
    assert_eq!(leader.read(&command("get a=1")), Err(Refusal::StaleEpoch { current: 1 }));
}

#[test]
fn table_description_is_applied_only_if_its_version_is_newer() {
    let mut leader = Leader::of(table(false, false));
    let described = |version, stream| {
        let mut description = table(false, stream);
        description.version = version;
        Command::Describe(Box::new(description))
    };
    for (version, stream, is_accepted) in [(1, true, false), (3, true, true), (2, false, false), (3, false, false)] {
        assert_eq!(leader.evaluate(&described(version, stream)).effects.is_some(), is_accepted, "{version}");
    }
    // The new table description is not applied yet, but this put already sees it and so writes a stream record.
    let evaluated = leader.evaluate(&command("put a=1"));
    assert!(evaluated.effects.expect("a put has effects").change.is_some());
    let entry = leader.propose().expect("there should be effects to propose");
    leader.commit(&entry);
    assert_eq!(leader.replica.state.description().unwrap().version, 3);
}

#[test]
fn partition_of_a_deleted_table_deletes_its_items_and_rejects_requests() {
    let mut leader = Leader::of(table(true, true));
    leader.write(&command("put a=1 r=1 n=5 s=x")).unwrap();
    assert!(leader.evaluate(&Command::Close(Close)).effects.is_some());
    let refused = leader.evaluate(&command("put a=1 r=1"));
    assert_eq!((refused.reply, refused.effects), (Err(Refusal::NoSuchTable), None));
    assert_eq!(refused.based_on, Some(leader.overlay.last_entry()), "the refusal must wait for the closing entry");
    let entry = leader.propose().expect("the Close command should have effects to propose");
    leader.commit(&entry);
    assert_eq!(leader.replica.store.family(FamilyKind::Items).count(), 0);
    assert_eq!(
        leader.replica.store.family(FamilyKind::Changes).count(),
        1,
        "the change log is retained for its consumers"
    );
    assert_eq!(leader.read(&command("get a=1 r=1")), Err(Refusal::NoSuchTable));
    assert_eq!(leader.write(&Command::Close(Close)), Ok(Reply::Done));
    assert_eq!(leader.write(&Command::Describe(Box::new(table(true, true)))), Err(Refusal::NoSuchTable));
}
