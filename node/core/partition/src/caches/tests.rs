//! Tests of which writes invalidate caches, and which Raft entry a cache load reports.

use crate::testing::{Leader, TABLE, command, features::*, page, show_item, table};
use stator_catalog::KeySpan;
use stator_commands::{
    Ask, Command, Reply,
    caches::LoadReply,
    items::{Get, GetReply, PageRange},
    transactions::{Finish, ItemLocation, Prepare, TransactOne, TransactionId, TransactionWrite},
};
use stator_item::{IndexNumber, Key, KeyPart, Number, Timestamp, Token, key};
use stator_rows::items::item_row_key;

fn row_key(hash: i64) -> Vec<u8> {
    let key = Key { hash: KeyPart::Number(Number::from_i64(hash)), range: None };
    key::row_key(TABLE, IndexNumber::ITEMS, &key)
}

/// Executes a command and returns the row keys of the items that caches must invalidate.
fn invalidated_keys(leader: &mut Leader, command: &Command) -> Vec<Vec<u8>> {
    let evaluated = leader.evaluate(command);
    let effects = evaluated.effects.expect("the command should have effects");
    let entry = leader.propose().expect("the effects should produce an entry");
    leader.commit(&entry);
    effects.written_items().map(|row_key| row_key.to_vec()).collect()
}

fn load(leader: &Leader, command: Command) -> LoadReply {
    let load = command.load().expect("the command should be cacheable");
    match leader.read(&load.into()) {
        Ok(Reply::Loaded(loaded)) => *loaded,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_write_invalidates_its_cached_item_once() {
    let mut leader = Leader::of(table(false, false));
    assert_eq!(invalidated_keys(&mut leader, &command("put a=1 n=5")), [row_key(1)]);
    assert_eq!(invalidated_keys(&mut leader, &command("update a=2 SET n = :7")), [row_key(2)]);
    assert_eq!(invalidated_keys(&mut leader, &command("delete a=1")), [row_key(1)]);
}

#[test]
fn transaction_invalidates_cached_items_both_at_prepare_and_at_commit() {
    let mut leader = Leader::of(table(false, false));
    let transaction = TransactionId { start_ts: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let Command::Put(put) = command("put a=1 n=5") else { panic!("expected a put") };
    let home = ItemLocation { table: TABLE, position: Token(5).start() };
    let prepare = Prepare { transaction, home, writes: vec![TransactionWrite::Put(put)], request: None };
    assert_eq!(invalidated_keys(&mut leader, &Command::Prepare(Box::new(prepare))), [row_key(1)]);
    let loaded = load(&leader, command("get a=1"));
    assert!(matches!(loaded.reply, Reply::Intended(_)), "the load should return the undecided intent: {loaded:?}");
    let committed = Some(leader.overlay.last_timestamp());
    assert_eq!(invalidated_keys(&mut leader, &Command::Finish(Finish::of(transaction, committed))), [row_key(1)]);
}

#[test]
fn read_for_a_cache_reports_the_last_applied_raft_entry() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&command("put a=1 n=5")).expect("the put should succeed");
    let before = leader.replica.state.last_entry();
    let loaded = load(&leader, command("get a=1 only n"));
    assert_eq!(loaded.entry, before);
    let Reply::Get(GetReply { item: Some(item), .. }) = loaded.reply else { panic!("{:?}", loaded.reply) };
    assert_eq!(show_item(&item), "n=5");
    leader.write(&command("put a=2 n=6")).expect("the put should succeed");
    let loaded = load(&leader, Command::Page(page(0, PageRange::Span(KeySpan::ALL.into()))));
    assert!(loaded.entry > before);
    assert!(matches!(&loaded.reply, Reply::Page(page) if page.count == 2), "{:?}", loaded.reply);
}

#[test]
fn transaction_invalidates_exactly_the_cache_entries_of_the_items_that_it_writes() {
    let mut leader = Leader::of(rich_table());
    let keys = ["a=1 r=1", "a=1 r=2"];
    let writes = keys.map(|key| match command(&format!("put {key} n=5 t=9")) {
        Command::Put(put) => TransactionWrite::Put(put),
        other => panic!("{other:?}"),
    });
    let one = TransactOne { writes: writes.to_vec(), request: None, others: None };
    assert_eq!(invalidated_keys(&mut leader, &one.into()), keys.map(|key| item_row_key(&rich_table(), &key_of(key))));
}

#[test]
fn projecting_a_cached_item_matches_a_direct_read() {
    let mut leader = Leader::of(table(false, false));
    written(&mut leader, "put a=1 n=5 x=word");
    for (whole, request) in [("get a=1", "get a=1 only n"), ("get a=1", "get a=1"), ("get a=2", "get a=2 only n")] {
        let loaded = load(&leader, command(whole));
        let (state, rows) = (leader.replica.state.for_reads(), &leader.replica.store);
        let live =
            state.load_live(&command(whole).load().unwrap(), rows).expect("an item load should support live reads");
        assert_eq!(live.unwrap(), Ok(Reply::Loaded(Box::new(loaded.clone()))));
        let Command::Get(get) = command(request) else { panic!("expected a get") };
        let projected = Get::answer(loaded.reply).unwrap().project(get.projection.as_ref()).unwrap();
        assert_eq!(Ok(Reply::Get(projected)), leader.read(&get.into()), "{request}");
    }
}
