use crate::testing::{
    Leader, command,
    features::{GLOBAL, global_index, keep_chain, records, replicate},
    show_item, table,
};
use bytes::Bytes;
use proptest::prelude::*;
use stator_catalog::{GlobalIndex, IndexProjection, StreamView, TableDescription};
use stator_commands::Command;
use stator_rows::global_index::changes;

const OLD: &str = "a=1 g=x i=1 n=1";
const NEW: &str = "a=1 g=y i=2 n=2";

fn with_stream(view: StreamView) -> TableDescription {
    let mut table = table(false, true);
    table.streams[0].view = view;
    table
}

/// A table with a `KEYS_ONLY` stream and a global index whose key is `g`.
fn with_index(projection: IndexProjection) -> TableDescription {
    let index = GlobalIndex { projection, ..global_index(GLOBAL, "g", "") };
    TableDescription { global_indexes: vec![index], ..with_stream(StreamView::KeysOnly) }
}

fn include_i() -> IndexProjection {
    IndexProjection::Include(vec!["i".to_owned()])
}

/// Overwrites an item while the command `in_flight` is not applied yet, and returns the old and new images stored in
/// the change record.
fn stored_images(table: TableDescription, in_flight: Option<Command>) -> [String; 2] {
    let mut leader = Leader::of(table);
    leader.write(&command(&format!("put {OLD}"))).unwrap();
    if let Some(in_flight) = in_flight {
        leader.evaluate(&in_flight).reply.unwrap();
    }
    leader.write(&command(&format!("put {NEW}"))).unwrap();
    let record = records(&leader).pop().unwrap();
    [record.old_image, record.new_image].map(|image: Option<Bytes>| show_item(&image.unwrap()))
}

#[test]
fn change_record_stores_only_the_images_of_the_stream_view_type() {
    for (view, expected) in [
        (StreamView::KeysOnly, ["a=1", "a=1"]),
        (StreamView::NewImage, ["a=1", NEW]),
        (StreamView::OldImage, [OLD, "a=1"]),
        (StreamView::NewAndOldImages, [OLD, NEW]),
    ] {
        assert_eq!(stored_images(with_stream(view), None), expected, "{view:?}");
    }
}

#[test]
fn change_record_keeps_attributes_needed_by_an_index_stream_or_backup_being_added() {
    let describe = |table| Command::Describe(Box::new(TableDescription { version: 2, ..table }));
    for (added, expected) in [
        (keep_chain(), [OLD, NEW]),
        (replicate(), ["a=1", NEW]),
        (describe(with_index(IndexProjection::KeysOnly)), ["a=1 g=x", "a=1 g=y"]),
        (describe(with_index(include_i())), ["a=1 g=x i=1", "a=1 g=y i=2"]),
        (describe(with_index(IndexProjection::All)), ["a=1 g=x", NEW]),
    ] {
        assert_eq!(stored_images(with_stream(StreamView::KeysOnly), Some(added.clone())), expected, "{added:?}");
    }
    let stream = describe(with_stream(StreamView::OldImage));
    assert_eq!(stored_images(table(false, false), Some(stream)), [OLD, "a=1"]);
}

/// Generates a delete or a put of one item, with any subset of the attributes `g`, `i` and `n`.
fn any_write() -> impl Strategy<Value = String> {
    let put = (0..3_usize, 0..3_usize, 0..3_usize).prop_map(|(g, i, n)| {
        format!("put a=1{}{}{}", ["", " g=x", " g=y"][g], ["", " i=1", " i=2"][i], ["", " n=1", " n=2"][n])
    });
    prop_oneof![1 => Just("delete a=1".to_owned()), 5 => put]
}

proptest! {
    #[test]
    fn dropping_unused_attributes_from_change_records_does_not_affect_index_updates(
        writes in proptest::collection::vec(any_write(), 1..12),
        projection in prop_oneof![Just(IndexProjection::KeysOnly), Just(include_i()), Just(IndexProjection::All)],
    ) {
        let reduced = with_index(projection);
        let whole = TableDescription { streams: with_stream(StreamView::NewAndOldImages).streams, ..reduced.clone() };
        let [reduced, whole] = [reduced, whole].map(|table| {
            let mut leader = Leader::of(table.clone());
            for write in &writes {
                leader.write(&command(write)).unwrap();
            }
            let of_record = |record| changes(&table, &table.global_indexes[0], record).unwrap();
            records(&leader).iter().map(of_record).collect::<Vec<_>>()
        });
        prop_assert_eq!(reduced, whole);
    }
}
