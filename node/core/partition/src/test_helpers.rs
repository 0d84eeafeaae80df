//! Helpers shared by this crate's tests: they run commands with typed replies and set up special partitions.

use crate::{
    Outcome, PartitionState,
    check::{CheckReport, check},
    parts::{Parts, Split},
    resize::{FinalState, successor_rows, successor_states},
    testing::{Leader, PARTITION, Replica, Store, TABLE, command, table},
};
use bytes::Bytes;
use stator_catalog::{KeySpan, PartitionDescription, ResizePlan, TableDescription};
use stator_commands::{Ask, Close, Command, Refusal, items::Put, resize::Resize};
use stator_item::{IndexNumber, KeyPosition, KeyType, PartitionId, Token, Value, row};
use stator_rows::{
    FamilyKind,
    items::{every_items_bounds, item_row_key},
};
use std::collections::BTreeMap;

pub(crate) fn ask<A: Ask>(leader: &Leader, request: A) -> A::Answer {
    A::parse_outcome(leader.read(&request.into())).expect("the read should succeed")
}

pub(crate) fn send_write<A: Ask>(leader: &mut Leader, request: A) -> A::Answer {
    A::parse_outcome(leader.write(&request.into())).expect("the write should succeed")
}

/// Evaluates the commands in order and applies them in one Raft entry. Writes to other partitions' items are skipped.
pub(crate) fn send_writes(leader: &mut Leader, commands: impl IntoIterator<Item = impl Into<Command>>) {
    for command in commands {
        let reply = leader.evaluate(&command.into()).reply;
        assert!(matches!(reply, Ok(_) | Err(Refusal::StaleEpoch { .. })), "{reply:?}");
    }
    if let Some(entry) = leader.propose() {
        assert_eq!(leader.commit(&entry), Outcome::HadEffect);
    }
}

pub(crate) fn write_all(leader: &mut Leader, lines: impl IntoIterator<Item = impl AsRef<str>>) {
    send_writes(leader, lines.into_iter().map(|line| command(line.as_ref())));
}

/// Sets the leader's clock to `now_ms` and applies the write that `line` describes.
pub(crate) fn write_at(leader: &mut Leader, now_ms: u64, line: &str) {
    leader.now_ms = now_ms;
    write_all(leader, [line]);
}

/// Returns the refusal of a read or write, or `None` if the command is accepted. The command is not applied.
pub(crate) fn refusal(leader: &mut Leader, command: impl Into<Command>) -> Option<Refusal> {
    let command = command.into();
    let outcome = if command.is_write() { leader.evaluate(&command).reply } else { leader.read(&command) };
    leader.discard_in_flight();
    outcome.err()
}

pub(crate) fn is_invalid(leader: &mut Leader, command: impl Into<Command>) -> bool {
    matches!(refusal(leader, command), Some(Refusal::Invalid(_)))
}

/// Returns whether the command succeeds without changing any state, so that it needs no Raft entry.
pub(crate) fn changes_nothing(leader: &mut Leader, command: impl Into<Command>) -> bool {
    let evaluated = leader.evaluate(&command.into());
    evaluated.reply.is_ok() && evaluated.effects.is_none()
}

/// Asserts that the command is refused once the table's deletion is applied. A write must already be refused while the
/// deletion is in flight.
pub(crate) fn assert_refused_after_close(command: impl Into<Command>) {
    let (mut leader, command) = (Leader::of(table(false, false)), command.into());
    if command.is_write() {
        leader.evaluate(&Close.into());
        assert_eq!(refusal(&mut leader, command.clone()), Some(Refusal::NoSuchTable), "{command:?}");
    }
    send_write(&mut leader, Close);
    assert_eq!(refusal(&mut leader, command.clone()), Some(Refusal::NoSuchTable), "{command:?}");
}

/// Asserts that the command gets a retryable refusal before the first table description, and is refused after the
/// table's deletion.
pub(crate) fn assert_needs_table(command: impl Into<Command>) {
    let (mut leader, command) = (Leader::of(table(false, false)), command.into());
    leader.replica = Replica::new();
    leader.discard_in_flight();
    assert!(matches!(refusal(&mut leader, command.clone()), Some(Refusal::Unavailable(_))), "{command:?}");
    assert_refused_after_close(command);
}

/// Runs `setup` on three adjacent partitions and returns the middle one. Its store contains the items of all three,
/// because the partitions of a node share one store.
pub(crate) fn middle_of_three(table: &TableDescription, setup: impl Fn(&mut Leader)) -> Leader {
    let [left, mut middle, right] = [0, 1, 2].map(|number| {
        let mut leader = Leader::with(Replica::of(PARTITION, TABLE, KeySpan::slice(number, 3)), table.clone());
        setup(&mut leader);
        leader
    });
    for mut adjacent in [left, right] {
        assert!(!rows(&mut adjacent.replica).is_empty(), "the setup must write rows to both adjacent partitions");
        rows(&mut middle.replica).append(rows(&mut adjacent.replica));
    }
    middle
}

/// Returns the replica's rows in the `Items` column family.
pub(crate) fn rows(replica: &mut Replica) -> &mut BTreeMap<Vec<u8>, Bytes> {
    replica.store.rows.entry(FamilyKind::Items).or_default()
}

/// Returns the sorted keys of the partition's own rows in the index with the given number.
pub(crate) fn own_rows(replica: &Replica, index: IndexNumber) -> Vec<Bytes> {
    let span = replica.state.span();
    let (start, end) = span.bounds(replica.state.table(), index);
    let row_keys = replica.store.family(FamilyKind::Items).map(|(row_key, _)| row_key);
    row_keys.filter(|row_key| **row_key >= start && Some(*row_key) < end.as_ref()).cloned().map(Bytes::from).collect()
}

pub(crate) fn run_check(replica: &Replica) -> CheckReport {
    check(&replica.state, &replica.store).expect("reading the in-memory store cannot fail")
}

pub(crate) fn put(line: &str) -> Put {
    match command(line) {
        Command::Put(put) => put,
        other => panic!("{other:?} is not a put"),
    }
}

/// Parses a put and pads its item with a string attribute `z` of length `bytes`.
pub(crate) fn padded(line: &str, bytes: usize) -> Put {
    let put = put(line);
    let mut item = row::decode_item(&put.item).expect("the put should contain a valid item");
    item.insert("z".to_owned(), Value::String("x".repeat(bytes)));
    Put { item: row::item_encoding(&item).into(), ..put }
}

/// Returns the row key of the item with the given key in the test syntax, such as `a=1`.
pub(crate) fn row_key_of(text: &str) -> Bytes {
    item_row_key(&table(false, false), &put(&format!("put {text}")).key).into()
}

/// Changes the table's hash key type to string, for use with [`long_key`].
pub(crate) fn long_keyed(mut table: TableDescription) -> TableDescription {
    table.key.hash.key_type = KeyType::String;
    table
}

/// Returns a key of 2,000 bytes in the test syntax.
pub(crate) fn long_key(number: usize) -> String {
    format!("a={number:x>2000}")
}

/// Returns the state of the subsystems (such as transactions and streams) in the two new partitions, ids 8 and 9, if
/// this partition were split at the key hash `token` in the next millisecond.
pub(crate) fn halves(leader: &Leader, token: Token) -> [Parts; 2] {
    let state = &leader.replica.state;
    let (progress, partitions) = (state.progress.clone(), (PartitionId(8), PartitionId(9)));
    state.parts.split(&Split { position: token.start(), progress, partitions, now_ms: leader.now_ms + 1 }).into()
}

/// Returns a plan that splits one source at `cut`, or merges two.
pub(crate) fn resize_plan(sources: &[&mut Leader], cut: Option<KeyPosition>) -> ResizePlan {
    let states: Vec<_> = sources.iter().map(|source| &source.replica.state).collect();
    let (first, last) = (states[0].span().first, states[states.len() - 1].span().last);
    let ranges = cut.map_or(vec![(first, last)], |cut| vec![(first, cut.previous().unwrap()), (cut, last)]);
    let ids = 10 * states.iter().map(|state| state.partition().0).max().unwrap()..;
    let successors = ids.zip(ranges).map(|(id, (first, last))| PartitionDescription {
        id: PartitionId(id),
        table: states[0].table(),
        span: KeySpan { first, last },
        epoch: 2,
        members: Vec::new(),
    });
    ResizePlan { sources: states.iter().map(|state| state.partition()).collect(), successors: successors.collect() }
}

/// Splits one source at `cut`, or merges two, as a node would. Returns the leaders of the successors, each with a copy
/// of the item rows in its range.
pub(crate) fn resize(sources: &mut [&mut Leader], cut: Option<Token>) -> Vec<Leader> {
    resize_at(sources, cut.map(Token::start))
}

/// Like [`resize`], with a cut that may be inside a token.
pub(crate) fn resize_at(sources: &mut [&mut Leader], cut: Option<KeyPosition>) -> Vec<Leader> {
    let (plan, mut finals) = (resize_plan(sources, cut), Vec::new());
    for source in sources.iter_mut() {
        send_write(source, Resize::Prepare(plan.clone()));
        assert!(send_write(source, Resize::Retire(plan.id())).is_retired());
        let (partition, store) = (source.replica.state.partition(), &source.replica.store);
        let key = crate::keys::final_state_key(partition);
        let (_, row) = store.family(FamilyKind::State).find(|(found, _)| found[..] == key[..]).unwrap();
        finals.push(FinalState::decode(partition, row).unwrap());
    }
    let leader_of = |(mut state, mut writes): (PartitionState, stator_rows::RowWrites)| {
        let mut store = Store::default();
        let bounds = every_items_bounds(state.table(), state.span());
        for (key, value) in sources.iter().flat_map(|source| source.replica.store.family(FamilyKind::Items)) {
            if bounds.iter().any(|(start, end)| key >= start && end.as_ref().is_none_or(|end| key < end)) {
                writes.put(FamilyKind::Items, key.clone(), value.clone());
            }
        }
        store.write(&writes);
        let loaded = PartitionState::load(state.partition(), &store).unwrap().unwrap();
        (state.remembered, state.progress.last_entry) = (loaded.remembered.clone(), loaded.last_entry());
        assert_eq!(loaded, state);
        let table = TableDescription::clone(state.description().unwrap());
        let commands_count = sources.iter().map(|source| source.commands_count).max().unwrap();
        Leader { now_ms: sources[0].now_ms, commands_count, ..Leader::with(Replica { store, state }, table) }
    };
    let states: Vec<PartitionState> = finals.iter().map(|source| source.state.clone()).collect();
    successor_states(&plan, &states).into_iter().zip(successor_rows(&plan, finals)).map(leader_of).collect()
}
