//! Tests of the binary encoding: the current format, which every later release must read, and invalid input.

use super::*;
use crate::{
    effects::{CountChange, DedupRecord, Effects, ItemEffects, StateChange},
    parts::PartChange,
    testing::{
        Leader, command,
        features::{put_of_size, records},
        item, table,
    },
    transactions::TransactionChange,
};
use bytes::Bytes;
use proptest::prelude::*;
use stator_changelog::{ChangeKind, ChangeRecord, ChangedBy, SequenceNumber};
use stator_commands::{
    Command, CommandId, EntryNumber, Reply,
    codec::{decode_command, decode_outcome, encode_command, encode_outcome},
    items::{Put, WriteReply},
};
use stator_format::Record;
use stator_item::{IndexNumber, Timestamp, Value, row};
use stator_rows::RowWrite;

/// If this test fails, the Raft logs of running clusters have become unreadable. Add a new format version instead of
/// changing the old one.
#[test]
fn raft_entries_are_encoded_in_format_version_11() {
    let timestamp = Timestamp { wall_ms: 300, counter: 2, node: 1 };
    let written = WriteReply { attributes: Some(Bytes::from_static(b"at")), old_bytes: 1, ..WriteReply::default() };
    let change = ChangeRecord {
        sequence: SequenceNumber(0),
        kind: ChangeKind::Modify,
        by: ChangedBy::Client,
        created_ms: 0,
        timestamp,
        origin: 0,
        old_image: Some(Bytes::from_static(b"old")),
        new_image: None,
    };
    let effects = Effects {
        rows: vec![RowWrite { key: Bytes::from_static(b"key"), value: None }],
        counts: vec![CountChange { index: IndexNumber(1), items: -1, bytes: 5 }],
        change: Some(change),
        has_deltas: false,
        dedup_record: Some(DedupRecord {
            id: CommandId(9),
            start_ts: timestamp,
            outcome: encode_outcome(&Ok(Reply::Written(written))).into(),
        }),
        state: Some(StateChange::AdvanceLowWaterMark { start_ms: 7 }),
        parts: vec![PartChange::Transactions(TransactionChange::ForgetRequests { before_ms: 8 })],
        items: vec![ItemEffects::default()],
    };
    let entry = Entry { term: 3, number: EntryNumber(6), after: EntryNumber(5), timestamp, effects: vec![effects] };
    let version_11 = [
        r"\x0b\x03\x06\x05\xac\x02\x02\x01\x01\x01\x03key\x00\x01\x01\x01\n\x01\x00\x01\x00\xac\x02\x02\x01\x00\x00",
        r"\x01\x03old\x00\x00\x01\t\xac\x02\x02\x01\r\n\x00\x00\x01\x02at\x01",
        r"\x00\x00\x00\x00\x00\x01\x02\x07\x01\x00\x01\x05\x08\x01\x00\x00\x00\x00\x00",
    ];
    assert_eq!(encode_entry(&entry).escape_ascii().to_string(), version_11.concat());
}

#[test]
fn decode_rejects_unknown_version_and_trailing_bytes() {
    let mut bytes = encode_command(&command("put a=1"));
    bytes[0] = Command::VERSION + 1;
    assert_eq!(
        decode_command(&bytes),
        Err(FormatError::UnknownVersion { record_name: "command", version: Command::VERSION + 1 })
    );
    let mut bytes = encode_command(&command("put a=1"));
    bytes.push(0);
    assert!(matches!(decode_command(&bytes), Err(FormatError::Damaged { .. })));
}

#[test]
fn small_update_of_a_large_item_with_a_stream_carries_and_stores_the_item_once() {
    let mut leader = Leader::of(table(false, true));
    leader.write(&command(&put_of_size("a=1", 20_000))).unwrap();
    let stored_before = leader.replica.state.progress.change_bytes;
    leader.evaluate(&command("update a=1 ADD n :1"));
    let entry = leader.propose().unwrap();
    leader.commit(&entry);
    let sizes = (encode_entry(&entry).len() as u64, leader.replica.state.progress.change_bytes - stored_before);
    assert!(sizes.0.max(sizes.1) < 20_500, "{sizes:?}");
}

proptest! {
    #[test]
    fn change_records_have_the_images_that_were_written_after_any_edits(
        edits in proptest::collection::vec((0..6_usize, proptest::option::of("[ab]{0,80}|[a-z]{0,300}")), 1..25),
    ) {
        let (mut leader, mut current) = (Leader::of(table(false, true)), item("a=1"));
        let Command::Put(put) = command("put a=1") else { unreachable!("the line is a put") };
        let mut images: Vec<Bytes> = Vec::new();
        for (name, text) in edits {
            current.remove(&name.to_string());
            current.extend(text.map(|text| (name.to_string(), Value::String(text))));
            images.push(row::item_encoding(&current).into());
            leader.write(&Put { item: images[images.len() - 1].clone(), ..Put::clone(&put) }.into()).unwrap();
        }
        images.dedup();
        let new = images.into_iter().map(Some);
        let expected: Vec<_> = [None].into_iter().chain(new.clone()).zip(new).collect();
        let stored: Vec<_> = records(&leader).into_iter().map(|record| (record.old_image, record.new_image)).collect();
        prop_assert_eq!(stored, expected);
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(mut bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        if let Some(first) = bytes.first_mut() {
            *first = Command::VERSION;
        }
        let _ = (decode_entry(&bytes), decode_command(&bytes), decode_outcome(&bytes));
    }

    #[test]
    fn decoding_corrupt_or_truncated_entries_never_panics(offset in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut leader = Leader::of(table(false, true));
        leader.evaluate(&command("put a=1 n=5 x=word"));
        let entry = leader.propose().unwrap();
        let mut bytes = encode_entry(&entry);
        prop_assert_eq!(decode_entry(&bytes), Ok(entry));
        let offset = offset.index(bytes.len());
        bytes[offset] = byte;
        let _ = decode_entry(&bytes);
        let _ = decode_entry(&bytes[..offset]);
    }
}
