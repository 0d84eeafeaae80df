//! Tests of intents, decisions and request tokens across splits and merges.

use super::*;
use crate::{
    pack::ENTRY_BYTES_MAX,
    test_helpers::{padded, send_write},
    testing::{
        features::key_of,
        successors::{key_in_quarter, merge, split},
    },
};

const MIDDLE: Token = Token(1 << 63);

/// Returns a put of an item in the left half of the tokens, and one in the right half.
fn puts() -> [String; 2] {
    [0, 3].map(|quarter| format!("put {}", key_in_quarter(quarter)))
}

fn tokens_of(leader: &Leader) -> Vec<&'static str> {
    let transactions = &leader.replica.state.parts.transactions;
    ["left", "right", "decided"].into_iter().filter(|token| transactions.request(token).is_some()).collect()
}

#[test]
fn split_gives_a_request_token_only_to_the_owner_of_the_first_item_and_merge_keeps_all() {
    let (mut source, [in_left, in_right]) = (Leader::of(table(false, false)), puts());
    source.write(&one(&[&in_left, &in_right], request("left", 1))).unwrap();
    source.write(&one(&[&in_right, &in_left], request("right", 2))).unwrap();
    source.write(&prepare(1, writes(&[&in_right]), None)).unwrap();
    source.write(&commit(1, Timestamp::MIN, request("decided", 3))).unwrap();

    let [mut left, mut right] = split(&mut source, MIDDLE);
    assert_eq!((tokens_of(&left), tokens_of(&right)), (vec!["left", "decided"], vec!["right"]));
    assert_eq!(source.replica.state.parts.transactions, Default::default());
    let mut merged = merge(&mut left, &mut right);
    assert_eq!(tokens_of(&merged), ["left", "right", "decided"]);
    assert!(matches!(merged.write(&one(&[&in_right, &in_left], request("right", 2))), Ok(Reply::Repeated(_))));
    assert_eq!(split(&mut merged, MIDDLE).each_ref().map(tokens_of), [vec!["left", "decided"], vec!["right"]]);
}

#[test]
fn successors_finish_the_intents_and_know_the_decisions_of_their_sources() {
    let (mut source, [in_left, in_right]) = (Leader::of(table(false, false)), puts());
    source.write(&prepare(1, writes(&[&in_left, &in_right]), None)).unwrap();
    source.write(&commit(1, Timestamp::MIN, None)).unwrap();
    source.write(&abort(2)).unwrap();
    let intents = |leader: &Leader| leader.replica.state.parts.transactions.intents_of(id(1)).count();
    let finish = Finish { transaction: id(1), committed: Some(Timestamp { wall_ms: 2_000, counter: 0, node: 1 }) };

    let [mut left, mut right] = split(&mut source, MIDDLE);
    assert_eq!((intents(&left), intents(&right)), (1, 1));
    send_write(&mut left, finish);
    send_write(&mut left, Forget { transactions: vec![id(1)] });
    let mut merged = merge(&mut left, &mut right);
    let transactions = &merged.replica.state.parts.transactions;
    assert!(transactions.committed(id(1)).is_some() && transactions.is_aborted(id(2)));
    assert_eq!(intents(&merged), 1);
    send_write(&mut merged, finish);
    for quarter in [0, 3] {
        let get = Get { key: key_of(&key_in_quarter(quarter)), projection: None };
        assert!(matches!(merged.read(&get.into()), Ok(Reply::Get(got)) if got.item.is_some()));
    }
}

#[test]
fn successor_stores_many_large_intents_in_rows_that_fit_a_snapshot_message() {
    let mut source = Leader::of(table(false, false));
    for number in 0..6 {
        let puts = (0..10).map(|at| TransactionWrite::Put(padded(&format!("put a={}", number * 10 + at), 400_000)));
        source.write(&prepare(number, puts.collect(), None)).unwrap();
    }
    let [_, right] = split(&mut source, Token(1));
    assert_eq!(right.replica.state.unfinished_transactions().count(), 6);
    assert!(right.replica.store.family(FamilyKind::State).all(|(_, row)| row.len() <= ENTRY_BYTES_MAX));
}
