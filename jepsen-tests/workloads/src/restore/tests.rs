//! Tests that the restore checker accepts valid histories and reports each kind of violation.

use super::*;
use crate::testing::{assert_valid, assert_violation, event, unknown};

type Exchange = (Operation, Answer);

fn workload() -> Restores {
    Restores::new("t".to_owned())
}

/// Returns an acknowledged transfer of 5 from account 0 to account 1.
fn moved(number: i64) -> Exchange {
    (transfer("t", number, (0, 1), 5), Answer::Written(None))
}

fn backup_call(call: BackupCall, answer: BackupAnswer) -> Exchange {
    (Operation::Backups { table: "t".to_owned(), call }, Answer::Backups(answer))
}

fn restoring(target: &str, source: RestoreSource, at_ms: u64) -> Exchange {
    backup_call(BackupCall::Restore { source, target: target.to_owned() }, BackupAnswer::Restoring { at_ms })
}

/// Returns the items of accounts 0 and 1, each listing the given transfers.
fn accounts(lists: [&[i64]; 2]) -> Vec<Item> {
    let with = |(number, list): (u64, &[i64])| {
        let mut account = account(number);
        let balance = list.len() as i64 * if number == 0 { -5 } else { 5 };
        account.extend(item([("grade", balance.into()), ("l", list.to_vec().into())]));
        account
    };
    (0..).zip(lists).filter(|(_, list)| !list.is_empty()).map(with).collect()
}

fn read(target: &str, items: Vec<Item>) -> Exchange {
    (read_whole(target, PageSource::Scan), Answer::Page { items, next: None })
}

/// Builds a history in which the operations run sequentially.
fn history<const N: usize>(all: [Exchange; N]) -> Vec<Event> {
    (0..).zip(all).map(|(number, exchange)| event(10 * number, 10 * number + 9, exchange)).collect()
}

#[test]
fn table_restored_to_latest_time_must_have_exactly_the_transactions_before_the_restore() {
    let with =
        |lists| history([moved(1), restoring("a", RestoreSource::Latest, 7), moved(2), read("a", accounts(lists))]);
    assert_valid(&workload(), &with([&[1], &[1]]));
    for wrong in [[&[1][..], &[]], [&[], &[]], [&[1, 2], &[1, 2]], [&[1, 1], &[1, 1]]] {
        assert_violation(&workload(), &with(wrong));
    }
    for lists in [[&[1][..], &[1]], [&[], &[]]] {
        let mut events = with(lists);
        events[0] = unknown(0, moved(1).0);
        assert_valid(&workload(), &events);
    }
}

#[test]
fn restores_to_different_times_must_be_consistent_with_each_other() {
    let with = |at_ms, list: &[i64]| {
        let (latest, other) =
            (restoring("a", RestoreSource::Latest, 7), restoring("b", RestoreSource::Time(at_ms), at_ms));
        history([moved(1), latest, moved(2), other, read("a", accounts([&[1], &[1]])), read("b", accounts([list; 2]))])
    };
    for (at_ms, list) in [(6, &[][..]), (6, &[1]), (7, &[1]), (8, &[1]), (8, &[1, 2])] {
        assert_valid(&workload(), &with(at_ms, list));
    }
    for (at_ms, list) in [(6, &[1, 2][..]), (7, &[]), (7, &[1, 2]), (8, &[]), (8, &[2, 1])] {
        assert_violation(&workload(), &with(at_ms, list));
    }
}

#[test]
fn restored_item_must_match_last_write_before_the_restore() {
    let note_written = |number| (note("t", 0, number), Answer::Written(None));
    let with = |number: Option<i64>| {
        let items = if let Operation::Put { item, .. } = note("t", 0, number) { vec![item] } else { Vec::new() };
        history([
            note_written(Some(1)),
            note_written(Some(2)),
            restoring("a", RestoreSource::Latest, 7),
            note_written(None),
            read("a", items),
        ])
    };
    assert_valid(&workload(), &with(Some(2)));
    [Some(1), Some(3), None].into_iter().for_each(|wrong| assert_violation(&workload(), &with(wrong)));
}

#[test]
fn restored_global_index_must_contain_all_items() {
    let with = |items| {
        let index =
            (read_whole("a", PageSource::Index { index: GLOBAL_INDEX.to_owned() }), Answer::Page { items, next: None });
        history([moved(1), restoring("a", RestoreSource::Latest, 7), index, read("a", accounts([&[1], &[1]]))])
    };
    assert_valid(&workload(), &with(accounts([&[1], &[1]])));
    assert_violation(&workload(), &with(accounts([&[1], &[]])));
}

#[test]
fn failed_restore_or_vanished_backup_is_a_violation() {
    let missed = || (Operation::DescribeTable { table: "a".to_owned() }, Answer::NoSuchTable);
    let window = |earliest_ms| backup_call(BackupCall::Window, BackupAnswer::Window(Some((earliest_ms, 9_000))));
    assert_valid(&workload(), &history([restoring("a", RestoreSource::Latest, 5_500), missed(), window(6_000)]));
    assert_violation(&workload(), &history([restoring("a", RestoreSource::Latest, 5_500), missed(), window(4_000)]));
    assert_violation(
        &workload(),
        &history([restoring("a", RestoreSource::Backup("b".to_owned()), 5_500), missed(), window(6_000)]),
    );

    let arn = || "b".to_owned();
    let seen = || backup_call(BackupCall::List, BackupAnswer::Backups(vec![(arn(), BackupStatus::Available)]));
    let gone = || backup_call(BackupCall::Describe { arn: arn() }, BackupAnswer::NoSuchBackup);
    let deleted =
        backup_call(BackupCall::Delete { arn: arn() }, BackupAnswer::Backups(vec![(arn(), BackupStatus::Deleted)]));
    assert_valid(&workload(), &history([seen(), deleted, gone()]));
    assert_violation(&workload(), &history([seen(), gone()]));
}
