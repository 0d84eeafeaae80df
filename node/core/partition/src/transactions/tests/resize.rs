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

#[test]
fn request_token_follows_the_first_item_through_splits_and_merges_and_expires_there() {
    let (mut source, [in_left, in_right]) = (Leader::of(table(false, false)), puts());
    let [first, second] =
        [(&in_left, "first"), (&in_right, "second")].map(|(put, token)| one(&[put], request(token, 1)));
    let is_repeated = |leader: &mut Leader, command: &Command| matches!(leader.write(command), Ok(Reply::Repeated(_)));
    let expire = |leader: &mut Leader, before_ms| send_write(leader, ForgetRequests { before_ms });
    assert!(!is_repeated(&mut source, &first) && !is_repeated(&mut source, &second));

    let [mut left, mut right] = split(&mut source, MIDDLE);
    assert_eq!(source.replica.state.parts.transactions, Default::default());
    assert!(is_repeated(&mut left, &first) && is_repeated(&mut right, &second));
    // The right half moves on to another generation, and its first token expires.
    let [later, latest] = ["later", "latest"].map(|token| one(&[&in_right], request(token, 1)));
    right.now_ms = 30_000;
    assert!(!is_repeated(&mut right, &later));
    expire(&mut right, 20_000);
    assert!(!is_repeated(&mut right, &latest));

    let mut merged = merge(&mut left, &mut right);
    assert!([&first, &later, &latest].into_iter().all(|command| is_repeated(&mut merged, command)));
    expire(&mut merged, 20_000);
    assert!(is_repeated(&mut merged, &later) && !is_repeated(&mut merged, &second));
    expire(&mut merged, u64::MAX);
    assert_eq!(merged.replica.store.family(FamilyKind::Items).count(), 2, "only the items are left");
}

#[test]
fn successors_finish_the_intents_and_know_the_decisions_of_their_sources() {
    let (mut source, [in_left, in_right]) = (Leader::of(table(false, false)), puts());
    source.write(&prepare(1, writes(&[&in_left, &in_right]), None)).unwrap();
    source.write(&commit(1, Timestamp::MIN, None)).unwrap();
    source.write(&abort(2)).unwrap();
    let intents = |leader: &Leader| leader.replica.state.parts.transactions.intents_of(id(1)).count();
    let finish = Finish::of(id(1), Some(Timestamp { wall_ms: 2_000, counter: 0, node: 1 }));

    let [mut left, mut right] = split(&mut source, MIDDLE);
    assert_eq!((intents(&left), intents(&right)), (1, 1));
    send_write(&mut left, finish.clone());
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
