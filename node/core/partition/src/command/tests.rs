//! What the edge asks of a command before its turn: each answer, for each kind of command.

use super::*;
use crate::{
    items::PageRange,
    testing::{Leader, TABLE, command, features::key_of, page, table},
    transactions::{Check, Place, RequestToken, TransactionId, Verdict},
};
use stator_catalog::TokenRange;
use stator_changelog::{ChangedBy, decode_record};
use stator_item::Token;

fn write(line: &str) -> TransactionWrite {
    match command(line) {
        Command::Put(put) => TransactionWrite::Put(put),
        Command::Update(update) => TransactionWrite::Update(update),
        Command::Delete(delete) => TransactionWrite::Delete(delete),
        other => panic!("{other:?} is no write"),
    }
}

/// The writes as a transaction of one partition, and as a part of one of several.
fn transactions(writes: Vec<TransactionWrite>, request: Option<RequestToken>) -> [Command; 2] {
    let (transaction, home) = (TransactionId::default(), Place { table: TABLE, token: Token::MIN });
    let one = TransactOne { writes: writes.clone(), request: request.clone(), elsewhere: None };
    [one.into(), Prepare { transaction, home, writes, request }.into()]
}

#[test]
fn a_write_adds_data_however_it_comes() {
    for (line, adds) in [("put a=1", true), ("update a=1 ADD n :1", true), ("delete a=1", false)] {
        let [one, prepare] = transactions(vec![write("delete a=2"), write(line)], None);
        for command in [command(line), one, prepare] {
            assert_eq!((command.adds_data(), command.ends_transaction()), (adds, false), "{command:?}");
        }
    }
    assert!(Command::from(Merge { items: Vec::new() }).adds_data());
    assert!(Command::from(Fill { items: Vec::new() }).adds_data());
    let check = TransactionWrite::Check(Check { key: key_of("a=1"), options: Default::default() });
    assert!(!transactions(vec![check], None).iter().any(Command::adds_data));
    let transaction = TransactionId::default();
    let ends: [Command; 3] = [
        Decide { transaction, verdict: Verdict::Abort }.into(),
        Finish { transaction, committed: None }.into(),
        Forget { transactions: vec![transaction] }.into(),
    ];
    assert!(ends.iter().all(|end| end.ends_transaction() && !end.adds_data() && !end.has_request_token()));
}

#[test]
fn a_transaction_tells_of_its_request_token() {
    for request in [None, Some(RequestToken { token: "token".to_owned(), payload: 1 })] {
        for command in transactions(vec![write("put a=1")], request.clone()) {
            assert_eq!(command.has_request_token(), request.is_some(), "{command:?}");
        }
    }
}

#[test]
fn who_writes_stands_in_the_change_record() {
    let by = ChangedBy::Function { hops: 2 };
    for line in ["put a=1 n=2", "update a=1 ADD n :1", "delete a=1"] {
        let (mut alone, mut within) = (command(line), write(line));
        alone.set_writer(by);
        within.set_writer(by);
        let [one, _] = transactions(vec![within], None);
        for written in [alone, one] {
            let mut leader = Leader::of(table(false, true));
            leader.write(&command("put a=1 n=1")).unwrap();
            leader.write(&written).unwrap();
            let (_, stored) = leader.replica.store.family(crate::FamilyKind::Changes).next_back().unwrap();
            let record = decode_record(leader.replica.state.last_change(), stored).unwrap();
            assert_eq!(record.by, by, "{written:?}");
        }
    }
}

/// The key `a=1 r=2` as it is counted.
fn asked(text: &str) -> AskedKey {
    let key = key_of(text);
    AskedKey { hash: vec![key.hash], range: key.range.into_iter().collect() }
}

#[test]
fn only_writes_of_clients_consume_write_capacity_and_count_their_keys() {
    let lines = ["put a=1 r=2", "update a=1 r=2 ADD n :1", "delete a=1 r=2"];
    let singles = lines.map(|line| (command(line), vec![asked("a=1 r=2")]));
    let both = transactions(vec![write("put a=1"), write("delete a=2")], None);
    for (command, keys) in singles.into_iter().chain(both.map(|both| (both, vec![asked("a=1"), asked("a=2")]))) {
        assert!(command.is_write() && command.must_be_strong() && command.is_clients_write(), "{command:?}");
        assert_eq!((command.capacity_kind(), command.keys()), (Some(CapacityKind::Write), keys), "{command:?}");
    }
    let transaction = TransactionId::default();
    let own: [Command; 7] = [
        table(false, false).into(),
        Close.into(),
        RaiseMark { birth_ms: 1 }.into(),
        Decide { transaction, verdict: Verdict::Abort }.into(),
        Finish { transaction, committed: None }.into(),
        Forget { transactions: Vec::new() }.into(),
        ForgetRequests { before_ms: 1 }.into(),
    ];
    for command in own {
        assert!(command.is_write() && command.must_be_strong() && !command.is_clients_write(), "{command:?}");
        assert_eq!((command.capacity_kind(), command.keys()), (None, Vec::new()), "{command:?}");
    }
}

#[test]
fn a_read_says_who_may_answer_it_and_what_it_counts_for() {
    let (hash, get) = (key_of("a=1").hash, Get { key: key_of("a=1 r=2"), projection: None });
    let query = page(0, PageRange::Hash { hash: hash.clone(), range: None });
    let parts = AskedKey { hash: vec![hash.clone(), key_of("a=2").hash], range: Vec::new() };
    let compound = page(0, PageRange::Compound { hash: parts.hash.clone(), equal: vec![hash], range: None });
    let look = |versions_only| TransactGet { gets: vec![get.clone(); 2], versions_only }.into();
    let reads: [(Command, bool, bool, Vec<AskedKey>); 11] = [
        (get.clone().into(), false, true, vec![asked("a=1 r=2")]),
        (query.clone().into(), false, true, vec![asked("a=1")]),
        (compound.into(), false, true, vec![parts]),
        (page(0, PageRange::Tokens(TokenRange::ALL)).into(), false, true, vec![]),
        (Count.into(), false, false, vec![]),
        (Load::Item(get.clone()).into(), true, true, vec![asked("a=1 r=2")]),
        (Load::Page(query.into()).into(), true, true, vec![asked("a=1")]),
        (look(false), true, true, vec![asked("a=1 r=2"); 2]),
        (look(true), true, false, vec![]),
        (ShowDecision { transaction: TransactionId::default() }.into(), true, false, vec![]),
        (ShowLatestBirth.into(), true, false, vec![]),
    ];
    for (command, is_leaders, is_metered, keys) in reads {
        let told = (command.is_write(), command.must_be_strong(), command.capacity_kind(), command.keys());
        assert_eq!(told, (false, is_leaders, is_metered.then_some(CapacityKind::Read), keys), "{command:?}");
    }
}

#[test]
fn the_reply_to_another_question_is_no_answer() {
    assert_eq!(Close::answered(Ok(Reply::Done)), Ok(()));
    assert_eq!(Close::answered(Err(Refusal::TooOld)), Err(Refusal::TooOld));
    assert!(matches!(Close::answered(Ok(Reply::Undecided)), Err(Refusal::Unavailable(_))));
    assert!(matches!(Get::answered(Ok(Reply::Done)), Err(Refusal::Unavailable(_))));
}

#[test]
fn the_expressions_of_a_page_count_also_if_it_is_admitted_or_loaded() {
    let (names, values) = (std::collections::BTreeMap::new(), stator_item::Item::new());
    let placeholders = stator_expression::Placeholders::new(&names, &values);
    let projection = Some(Projection::parse("a, b", &placeholders).expect("a projection"));
    let scan = Command::from(Page { projection, ..page(0, PageRange::Tokens(TokenRange::ALL)) });
    let bytes = scan.expression_bytes();
    assert!(bytes > 0);
    assert_eq!(scan.clone().into_admitted_page(0).expression_bytes(), bytes);
    assert_eq!(Command::from(scan.load().expect("pages are cached")).expression_bytes(), bytes);
}
