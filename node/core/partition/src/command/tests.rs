//! Tests of the command properties that a node queries before executing a command, for each kind of command.

use super::*;
use crate::testing::{Leader, TABLE, command, features::key_of, page, table};
use stator_capacity::insights::AccessedKey;
use stator_catalog::{CapacityKind, KeySpan};
use stator_changelog::{ChangedBy, decode_record};
use stator_commands::{
    AdvanceLowWaterMark, Ask, Close, GetLatestStartTs,
    archive::Fill,
    caches::Load,
    items::{Count, Get, Page, PageRange},
    regions::Merge,
    transactions::{
        Check, Decide, Finish, Forget, ForgetRequests, GetDecision, ItemLocation, Prepare, RequestToken, TransactGet,
        TransactOne, TransactionId, TransactionWrite, Verdict,
    },
};
use stator_expression::Projection;
use stator_item::Token;
use stator_rows::FamilyKind;

fn write(line: &str) -> TransactionWrite {
    match command(line) {
        Command::Put(put) => TransactionWrite::Put(put),
        Command::Update(update) => TransactionWrite::Update(update),
        Command::Delete(delete) => TransactionWrite::Delete(delete),
        other => panic!("{other:?} is not a write"),
    }
}

/// Wraps the writes in a single-partition transaction, and in the `Prepare` of a multi-partition transaction.
fn transactions(writes: Vec<TransactionWrite>, request: Option<RequestToken>) -> [Command; 2] {
    let (transaction, home) = (TransactionId::default(), ItemLocation { table: TABLE, position: Token::MIN.start() });
    let one = TransactOne { writes: writes.clone(), request: request.clone(), others: None };
    [one.into(), Prepare { transaction, home, writes, request }.into()]
}

#[test]
fn put_and_update_count_as_adding_data_both_inside_and_outside_a_transaction() {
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
        Finish::of(transaction, None).into(),
        Forget { transactions: vec![transaction] }.into(),
    ];
    assert!(ends.iter().all(|end| end.ends_transaction() && !end.adds_data() && !end.has_request_token()));
}

#[test]
fn transaction_reports_whether_it_has_a_request_token() {
    for request in [None, Some(RequestToken { token: "token".to_owned(), payload: 1 })] {
        for command in transactions(vec![write("put a=1")], request.clone()) {
            assert_eq!(command.has_request_token(), request.is_some(), "{command:?}");
        }
    }
}

#[test]
fn change_record_shows_that_a_lambda_function_made_the_write() {
    let by = ChangedBy::Function(stator_item::Lineage::of_loop("f", 2));
    for line in ["put a=1 n=2", "update a=1 ADD n :1", "delete a=1"] {
        let (mut alone, mut within) = (command(line), write(line));
        alone.set_writer(by);
        within.set_writer(by);
        let [one, _] = transactions(vec![within], None);
        for written in [alone, one] {
            let mut leader = Leader::of(table(false, true));
            leader.write(&command("put a=1 n=1")).unwrap();
            leader.write(&written).unwrap();
            let (_, stored) = leader.replica.store.family(FamilyKind::Changes).next_back().unwrap();
            let record = decode_record(leader.replica.state.last_change(), stored).unwrap();
            assert_eq!(record.by, by, "{written:?}");
        }
    }
}

/// Parses a key such as `a=1 r=2` into the form that Contributor Insights counts.
fn accessed_key(text: &str) -> AccessedKey {
    let key = key_of(text);
    AccessedKey { hash: vec![key.hash], range: key.range.into_iter().collect() }
}

#[test]
fn only_client_writes_use_write_capacity_and_count_in_contributor_insights() {
    let lines = ["put a=1 r=2", "update a=1 r=2 ADD n :1", "delete a=1 r=2"];
    let singles = lines.map(|line| (command(line), vec![accessed_key("a=1 r=2")]));
    let both = transactions(vec![write("put a=1"), write("delete a=2")], None);
    for (command, keys) in
        singles.into_iter().chain(both.map(|both| (both, vec![accessed_key("a=1"), accessed_key("a=2")])))
    {
        assert!(command.is_write() && command.must_be_strong() && command.is_client_write(), "{command:?}");
        assert_eq!(
            (command.capacity_kind(), AccessedKey::of(&command)),
            (Some(CapacityKind::Write), keys),
            "{command:?}"
        );
    }
    let transaction = TransactionId::default();
    let own: [Command; 7] = [
        table(false, false).into(),
        Close.into(),
        AdvanceLowWaterMark { start_ms: 1 }.into(),
        Decide { transaction, verdict: Verdict::Abort }.into(),
        Finish::of(transaction, None).into(),
        Forget { transactions: Vec::new() }.into(),
        ForgetRequests { before_ms: 1 }.into(),
    ];
    for command in own {
        assert!(command.is_write() && command.must_be_strong() && !command.is_client_write(), "{command:?}");
        assert_eq!((command.capacity_kind(), AccessedKey::of(&command)), (None, Vec::new()), "{command:?}");
    }
}

#[test]
fn read_commands_declare_their_keys_and_whether_they_need_the_leader_or_use_capacity() {
    let (hash, get) = (key_of("a=1").hash, Get { key: key_of("a=1 r=2"), projection: None });
    let query = page(0, PageRange::Hash { hash: hash.clone(), range: None });
    let parts = AccessedKey { hash: vec![hash.clone(), key_of("a=2").hash], range: Vec::new() };
    let compound = page(0, PageRange::Compound { hash: parts.hash.clone(), equal: vec![hash], range: None });
    let transact_get = |versions_only| TransactGet { gets: vec![get.clone(); 2], versions_only }.into();
    let reads: [(Command, bool, bool, Vec<AccessedKey>); 11] = [
        (get.clone().into(), false, true, vec![accessed_key("a=1 r=2")]),
        (query.clone().into(), false, true, vec![accessed_key("a=1")]),
        (compound.into(), false, true, vec![parts]),
        (page(0, PageRange::Span(KeySpan::ALL.into())).into(), false, true, vec![]),
        (Count.into(), false, false, vec![]),
        (Load::Item(get.clone()).into(), true, true, vec![accessed_key("a=1 r=2")]),
        (Load::Page(query.into()).into(), true, true, vec![accessed_key("a=1")]),
        (transact_get(false), true, true, vec![accessed_key("a=1 r=2"); 2]),
        (transact_get(true), true, false, vec![]),
        (GetDecision { transaction: TransactionId::default() }.into(), true, false, vec![]),
        (GetLatestStartTs.into(), true, false, vec![]),
    ];
    for (command, requires_leader, is_metered, keys) in reads {
        let actual = (command.is_write(), command.must_be_strong(), command.capacity_kind(), AccessedKey::of(&command));
        assert_eq!(actual, (false, requires_leader, is_metered.then_some(CapacityKind::Read), keys), "{command:?}");
    }
}

#[test]
fn reply_of_the_wrong_type_is_reported_as_an_unavailable_error() {
    assert_eq!(Close::parse_outcome(Ok(Reply::Done)), Ok(()));
    assert_eq!(Close::parse_outcome(Err(Refusal::TooOld)), Err(Refusal::TooOld));
    assert!(matches!(Close::parse_outcome(Ok(Reply::Undecided)), Err(Refusal::Unavailable(_))));
    assert!(matches!(Get::parse_outcome(Ok(Reply::Done)), Err(Refusal::Unavailable(_))));
}

#[test]
fn wrapping_a_scan_in_another_command_does_not_change_the_size_of_its_expressions() {
    let (names, values) = (std::collections::BTreeMap::new(), stator_item::Item::new());
    let placeholders = stator_expression::Placeholders::new(&names, &values);
    let projection = Some(Projection::parse("a, b", &placeholders).expect("the projection should be valid"));
    let scan = Command::from(Page { projection, ..page(0, PageRange::Span(KeySpan::ALL.into())) });
    let bytes = scan.expression_bytes();
    assert!(bytes > 0);
    assert_eq!(scan.clone().into_admitted_page(0).expression_bytes(), bytes);
    assert_eq!(Command::from(scan.load().expect("pages are cached")).expression_bytes(), bytes);
}
