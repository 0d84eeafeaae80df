//! Which writes caches are told of, and at which entry they read.

use super::Loaded;
use crate::{
    Ask, Command, Reply,
    items::{Get, Got, PageRange, item_row_key},
    testing::{Leader, TABLE, command, features::*, page, show_item, table},
    transactions::{Finish, Place, Prepare, TransactOne, TransactionId, TransactionWrite},
};
use stator_catalog::TokenRange;
use stator_item::{IndexNumber, Key, KeyPart, Number, Timestamp, Token, key};

fn row_key(hash: i64) -> Vec<u8> {
    let key = Key { hash: KeyPart::Number(Number::from_i64(hash)), range: None };
    key::row_key(TABLE, IndexNumber::ITEMS, &key)
}

/// Carries a command out; the row keys of the items that caches are told of.
fn told(leader: &mut Leader, command: &Command) -> Vec<Vec<u8>> {
    let evaluated = leader.evaluate(command);
    let effects = evaluated.effects.expect("the command changes something");
    let entry = leader.propose().expect("effects are packed");
    leader.commit(&entry);
    effects.written_items().map(|row_key| row_key.to_vec()).collect()
}

fn load(leader: &Leader, command: Command) -> Loaded {
    let load = command.load().expect("a read");
    match leader.read(&load.into()) {
        Ok(Reply::Loaded(loaded)) => *loaded,
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_written_item_is_told_once_per_write() {
    let mut leader = Leader::of(table(false, false));
    assert_eq!(told(&mut leader, &command("put a=1 n=5")), [row_key(1)]);
    assert_eq!(told(&mut leader, &command("update a=2 SET n = :7")), [row_key(2)]);
    assert_eq!(told(&mut leader, &command("delete a=1")), [row_key(1)]);
}

#[test]
fn items_of_a_transaction_are_told_when_it_prepares_and_when_it_finishes() {
    let mut leader = Leader::of(table(false, false));
    let transaction = TransactionId { birth: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let Command::Put(put) = command("put a=1 n=5") else { panic!("a put") };
    let home = Place { table: TABLE, token: Token(5) };
    let prepare = Prepare { transaction, home, writes: vec![TransactionWrite::Put(put)], request: None };
    assert_eq!(told(&mut leader, &Command::Prepare(Box::new(prepare))), [row_key(1)]);
    let met = load(&leader, command("get a=1"));
    assert!(matches!(met.reply, Reply::Intended(_)), "nobody knows yet what came of it: {met:?}");
    let committed = Some(leader.overlay.last_timestamp());
    assert_eq!(told(&mut leader, &Command::Finish(Finish { transaction, committed })), [row_key(1)]);
}

#[test]
fn a_load_names_the_entry_that_it_is_of() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&command("put a=1 n=5")).expect("it is written");
    let before = leader.replica.state.last_entry();
    let loaded = load(&leader, command("get a=1 only n"));
    assert_eq!(loaded.entry, before);
    let Reply::Got(Got { item: Some(item), .. }) = loaded.reply else { panic!("{:?}", loaded.reply) };
    assert_eq!(show_item(&item), "n=5");
    leader.write(&command("put a=2 n=6")).expect("it is written");
    let loaded = load(&leader, Command::Page(page(0, PageRange::Tokens(TokenRange::ALL))));
    assert!(loaded.entry > before);
    assert!(matches!(&loaded.reply, Reply::Page(page) if page.count == 2), "{:?}", loaded.reply);
}

#[test]
fn caches_are_told_all_items_of_an_entry_and_none_of_their_other_rows() {
    let mut leader = Leader::of(rich_table());
    let keys = ["a=1 r=1", "a=1 r=2"];
    let writes = keys.map(|key| match command(&format!("put {key} n=5 t=9")) {
        Command::Put(put) => TransactionWrite::Put(put),
        other => panic!("{other:?}"),
    });
    let one = TransactOne { writes: writes.to_vec(), request: None, elsewhere: None };
    assert_eq!(told(&mut leader, &one.into()), keys.map(|key| item_row_key(&rich_table(), &key_of(key))));
}

#[test]
fn what_a_cache_holds_answers_as_the_partition_would() {
    let mut leader = Leader::of(table(false, false));
    written(&mut leader, "put a=1 n=5 x=word");
    for (whole, asked) in [("get a=1", "get a=1 only n"), ("get a=1", "get a=1"), ("get a=2", "get a=2 only n")] {
        let loaded = load(&leader, command(whole));
        let (state, rows) = (leader.replica.state.for_reads(), &leader.replica.store);
        let live = command(whole).load().unwrap().read_live(&state, rows).expect("an item is read live");
        assert_eq!(live.unwrap(), Ok(Reply::Loaded(Box::new(loaded.clone()))));
        let Command::Get(get) = command(asked) else { panic!("it is a get") };
        let projected = Get::answer(loaded.reply).unwrap().project(get.projection.as_ref()).unwrap();
        assert_eq!(Ok(Reply::Got(projected)), leader.read(&get.into()), "{asked}");
    }
}
