//! What the tests of features share: commands with typed answers, and partitions in unusual places.

use crate::{
    Ask, Close, Command, FamilyKind, Outcome, Refusal,
    check::{Checked, check},
    items::{Put, item_row_key},
    parts::{Parts, Split},
    testing::{Leader, PARTITION, Replica, TABLE, command, table},
};
use bytes::Bytes;
use stator_catalog::{TableDescription, TokenRange};
use stator_item::{IndexNumber, KeyType, PartitionId, Token, Value, key, row};
use std::collections::BTreeMap;

pub(crate) fn ask<A: Ask>(leader: &Leader, asked: A) -> A::Answer {
    A::answered(leader.read(&asked.into())).expect("the read is answered")
}

pub(crate) fn tell<A: Ask>(leader: &mut Leader, told: A) -> A::Answer {
    A::answered(leader.write(&told.into())).expect("the command is taken")
}

/// Evaluates them one after the other, and applies them in one entry. Writes of other partitions' items are passed over.
pub(crate) fn tell_all(leader: &mut Leader, commands: impl IntoIterator<Item = impl Into<Command>>) {
    for command in commands {
        let reply = leader.evaluate(&command.into()).reply;
        assert!(matches!(reply, Ok(_) | Err(Refusal::StaleEpoch { .. })), "{reply:?}");
    }
    if let Some(entry) = leader.propose() {
        assert_eq!(leader.commit(&entry), Outcome::HadEffect);
    }
}

pub(crate) fn write_all(leader: &mut Leader, lines: impl IntoIterator<Item = impl AsRef<str>>) {
    tell_all(leader, lines.into_iter().map(|line| command(line.as_ref())));
}

/// Writes at that millisecond.
pub(crate) fn write_at(leader: &mut Leader, now_ms: u64, line: &str) {
    leader.now_ms = now_ms;
    write_all(leader, [line]);
}

/// Why a read or a write is refused; `None`: it is not. Nothing of it is applied.
pub(crate) fn refusal(leader: &mut Leader, command: impl Into<Command>) -> Option<Refusal> {
    let command = command.into();
    let outcome = if command.is_write() { leader.evaluate(&command).reply } else { leader.read(&command) };
    leader.begin_anew();
    outcome.err()
}

pub(crate) fn is_invalid(leader: &mut Leader, command: impl Into<Command>) -> bool {
    matches!(refusal(leader, command), Some(Refusal::Invalid(_)))
}

/// Whether it is taken, and needs no entry.
pub(crate) fn changes_nothing(leader: &mut Leader, command: impl Into<Command>) -> bool {
    let evaluated = leader.evaluate(&command.into());
    evaluated.reply.is_ok() && evaluated.effects.is_none()
}

/// It is refused once the table's end is applied and, if it is a write, as soon as that is in flight.
pub(crate) fn assert_ends_with_table(command: impl Into<Command>) {
    let (mut leader, command) = (Leader::of(table(false, false)), command.into());
    if command.is_write() {
        leader.evaluate(&Close.into());
        assert_eq!(refusal(&mut leader, command.clone()), Some(Refusal::NoSuchTable), "{command:?}");
    }
    tell(&mut leader, Close);
    assert_eq!(refusal(&mut leader, command.clone()), Some(Refusal::NoSuchTable), "{command:?}");
}

/// The same, and before the first description it is to be tried again.
pub(crate) fn assert_needs_table(command: impl Into<Command>) {
    let (mut leader, command) = (Leader::of(table(false, false)), command.into());
    leader.replica = Replica::new();
    leader.begin_anew();
    assert!(matches!(refusal(&mut leader, command.clone()), Some(Refusal::Unavailable(_))), "{command:?}");
    assert_ends_with_table(command);
}

/// The middle one of three partitions with which the same was done. It sees the items of all, as a node's partitions share a store.
pub(crate) fn among_neighbours(table: &TableDescription, story: impl Fn(&mut Leader)) -> Leader {
    let [left, mut middle, right] = [0, 1, 2].map(|number| {
        let mut leader = Leader::with(Replica::of(PARTITION, TABLE, TokenRange::slice(number, 3)), table.clone());
        story(&mut leader);
        leader
    });
    for mut neighbour in [left, right] {
        assert!(!rows(&mut neighbour.replica).is_empty(), "the story leaves rows on both sides");
        rows(&mut middle.replica).append(rows(&mut neighbour.replica));
    }
    middle
}

/// The rows of the family `Items`.
pub(crate) fn rows(replica: &mut Replica) -> &mut BTreeMap<Vec<u8>, Bytes> {
    replica.store.rows.entry(FamilyKind::Items).or_default()
}

/// The keys of the partition's own rows under an index number, in their order.
pub(crate) fn own_rows(replica: &Replica, index: IndexNumber) -> Vec<Bytes> {
    let tokens = replica.state.tokens();
    let (start, end) = key::token_bounds(replica.state.table(), index, tokens.first, tokens.last);
    let row_keys = replica.store.family(FamilyKind::Items).map(|(row_key, _)| row_key);
    row_keys.filter(|row_key| **row_key >= start && Some(*row_key) < end.as_ref()).cloned().map(Bytes::from).collect()
}

pub(crate) fn checked(replica: &Replica) -> Checked {
    check(&replica.state, &replica.store).expect("maps can be read")
}

pub(crate) fn put(line: &str) -> Put {
    match command(line) {
        Command::Put(put) => put,
        other => panic!("{other:?} is no put"),
    }
}

/// The item has a text of so many bytes under `z`, too.
pub(crate) fn padded(line: &str, bytes: usize) -> Put {
    let put = put(line);
    let mut item = row::decode_item(&put.item).expect("it is an item");
    item.insert("z".to_owned(), Value::String("x".repeat(bytes)));
    Put { item: row::item_encoding(&item).into(), ..put }
}

/// Of the item with that key, as `a=1`.
pub(crate) fn row_key_of(text: &str) -> Bytes {
    item_row_key(&table(false, false), &put(&format!("put {text}")).key).into()
}

/// The table with texts as keys, for [`long_key`].
pub(crate) fn long_keyed(mut table: TableDescription) -> TableDescription {
    table.key.hash.key_type = KeyType::String;
    table
}

/// A key of two thousand bytes.
pub(crate) fn long_key(number: usize) -> String {
    format!("a={number:x>2000}")
}

/// What the partitions 8 and 9 would remember, if this one were split in the next millisecond.
pub(crate) fn halves(leader: &Leader, token: Token) -> [Parts; 2] {
    let state = &leader.replica.state;
    let (progress, partitions) = (state.progress.clone(), (PartitionId(8), PartitionId(9)));
    state.parts.split(&Split { token, progress, partitions, now_ms: leader.now_ms + 1 }).into()
}
