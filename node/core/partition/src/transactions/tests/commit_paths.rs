//! Tests that writes have the same result whether they run one by one, as a transaction in a single log entry, or
//! through two-phase commit.

use super::*;
use crate::{items::COLLECTION_BYTES_MAX, pack::ENTRY_BYTES_MAX, streams::STREAM_BYTES_MAX, testing::features::*};
use stator_changelog::{ChangeKind, ChangedBy};
use stator_commands::{
    Ask,
    items::{Delete, IndexCount, Put, WriteReply},
};
use stator_item::row;
use stator_rows::items::{TOMBSTONES, item_row_key};

fn by() -> ChangedBy {
    ChangedBy::Function(stator_item::Lineage::of_loop("f", 3))
}
const BEFORE: [&str; 4] =
    ["put a=1 r=1 n=1 s=p g=p t=50", "put a=1 r=2 i=2 x=word t=60", "put a=1 r=4 n=4", "put a=1 r=6"];
/// The transaction's writes, sorted by row key, which is the order in which their intents are applied after the commit.
const LINES: [&str; 5] = [
    "update a=1 r=1 SET s = :longer, g = :q, t = :70 REMOVE n",
    "delete a=1 r=2",
    "put a=1 r=3 n=3 t=80",
    "put a=1 r=4 n=4",
    "delete a=1 r=5",
];
const CHECK: &str = "check a=1 r=6 if attribute_exists(a)";
/// A timestamp from another partition whose clock is ahead.
const AHEAD: Timestamp = Timestamp { wall_ms: 1_500, counter: 3, node: 2 };

#[derive(Clone, Copy, PartialEq, Debug)]
enum CommitPath {
    OneEntry,
    WithDecision,
    Prepared,
    PreparedInFlight,
    PreparedBeforeRestart,
}

const COMMIT_PATHS: [CommitPath; 5] = [
    CommitPath::OneEntry,
    CommitPath::WithDecision,
    CommitPath::Prepared,
    CommitPath::PreparedInFlight,
    CommitPath::PreparedBeforeRestart,
];

fn leader_with_items(is_global: bool) -> Leader {
    let mut leader = Leader::of(rich_table());
    if is_global {
        leader.write(&replicate()).unwrap();
    }
    BEFORE.iter().for_each(|line| drop(written(&mut leader, line)));
    leader
}

/// Commits [`LINES`] and [`CHECK`] as one transaction. Returns the commit timestamp and the result of each write.
fn transact(leader: &mut Leader, path: CommitPath) -> (Timestamp, Vec<WriteReply>) {
    let mut writes = writes(&[&LINES[..], &[CHECK]].concat());
    writes.iter_mut().for_each(|write| write.set_writer(by()));
    if matches!(path, CommitPath::OneEntry | CommitPath::WithDecision) {
        let others = PreparedParticipants { transaction: id(1), prepared: AHEAD, participants: vec![HOME] };
        let one = TransactOne { writes, request: None, others: (path == CommitPath::WithDecision).then_some(others) };
        let Ok(Reply::Transacted(done)) = leader.write(&one.into()) else { panic!("expected a commit") };
        return (done.timestamp, done.written);
    }
    let prepare = prepare(1, writes, None);
    let reply =
        if path == CommitPath::PreparedInFlight { leader.evaluate(&prepare).reply } else { leader.write(&prepare) };
    let Ok(Reply::Prepared(prepared)) = reply else { panic!("expected a successful prepare") };
    if path == CommitPath::PreparedBeforeRestart {
        restart(leader);
    }
    assert_eq!(leader.write(&finish(1, Some(AHEAD))), FINISHED);
    (AHEAD, prepared.written)
}

/// A partition's rows, counts and change records, without versions.
#[derive(PartialEq, Debug)]
struct Contents {
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    counts: Vec<IndexCount>,
    records: Vec<(ChangeKind, ChangedBy, [Option<String>; 2])>,
}

fn contents(leader: &Leader) -> Contents {
    let rows = leader.replica.store.family(FamilyKind::Items).map(|(key, stored)| {
        let value = match stator_item::key::row_key_index(key).expect("the row key is valid") {
            TOMBSTONES => &[],
            index if index.0 <= 3 => row::split_row(stored).expect("the row decodes").encoded_item,
            _ => &stored[..],
        };
        (key.clone(), value.to_vec())
    });
    let records = records(leader).into_iter().map(|record| {
        (record.kind, record.by, [record.old_image, record.new_image].map(|image| Some(show_item(&image?))))
    });
    Contents { rows: rows.collect(), counts: leader.replica.state.counts(), records: records.collect() }
}

fn version(leader: &Leader, item: &str) -> Timestamp {
    let row_key = item_row_key(&rich_table(), &key(item));
    row::split_row(&leader.replica.store.rows[&FamilyKind::Items][&row_key]).expect("the row decodes").header.written
}

#[test]
fn transaction_has_the_same_result_as_its_writes_run_one_by_one() {
    for is_global in [false, true] {
        let mut single = leader_with_items(is_global);
        let mut expected = Vec::new();
        for mut command in LINES.map(command) {
            command.set_writer(by());
            expected.push(Put::parse_outcome(single.write(&command)).unwrap());
        }
        expected.push(WriteReply { old_bytes: 6, new_bytes: 6, ..WriteReply::default() });
        for path in COMMIT_PATHS {
            let mut leader = leader_with_items(is_global);
            assert_eq!(transact(&mut leader, path).1, expected, "{path:?}");
            assert_eq!(contents(&leader), contents(&single), "{path:?}, global: {is_global}");
        }
    }
}

#[test]
fn changed_items_get_the_commit_timestamp_and_later_writes_a_higher_one() {
    for path in COMMIT_PATHS {
        let mut leader = leader_with_items(false);
        let kept = |leader: &Leader| ["a=1 r=4", "a=1 r=6"].map(|item| version(leader, item));
        let before = kept(&leader);
        let (timestamp, _) = transact(&mut leader, path);
        assert_eq!(["a=1 r=1", "a=1 r=3"].map(|item| version(&leader, item)), [timestamp; 2], "{path:?}");
        assert_eq!(kept(&leader), before, "{path:?}");
        let records = records(&leader).into_iter().skip(BEFORE.len());
        assert_eq!(records.map(|record| record.timestamp).collect::<Vec<_>>(), [timestamp; 3], "{path:?}");
        written(&mut leader, "put a=2 r=1");
        assert!(version(&leader, "a=2 r=1") > timestamp, "{path:?}");
    }
}

#[test]
fn transaction_write_gets_the_commit_timestamp_unless_the_item_already_has_a_later_one() {
    for restarts in [false, true] {
        let mut leader = leader_with_items(false);
        let decided = prepared(&mut leader, 1, &["put a=1 r=1"]);
        leader.now_ms += 50;
        written(&mut leader, "put a=1 r=2");
        let replaced = version(&leader, "a=1 r=2");
        prepared(&mut leader, 2, &["delete a=1 r=4", "put a=1 r=2 n=1"]);
        if restarts {
            restart(&mut leader);
        }
        leader.write(&finish(1, Some(decided))).unwrap();
        let record = records(&leader).pop().unwrap();
        assert_eq!(
            (record.timestamp, record.created_ms),
            (decided, leader.now_ms),
            "creation times in the change log must never decrease"
        );
        leader.write(&finish(2, Some(decided))).unwrap();
        assert!(version(&leader, "a=1 r=2") > replaced);
    }
}

#[test]
fn full_item_collection_or_stream_cancels_a_transaction_unless_it_is_already_prepared() {
    let mut leader = leader_with_items(false);
    let timestamp = prepared(&mut leader, 1, &["put a=1 r=9 x=word"]);
    let lines = ["put a=1 r=7", "put a=2 r=1", "put a=1 r=8", CHECK];
    let check = |leader: &mut Leader, reasons: [Option<CancellationReason>; 4]| {
        for command in [one(&lines, None), prepare(2, writes(&lines), None)] {
            assert_eq!(leader.write(&command), Err(Refusal::Cancelled(reasons.to_vec())));
        }
    };
    set_collection_bytes(&mut leader, COLLECTION_BYTES_MAX - bytes_of("a=1 r=7"));
    check(&mut leader, [None, None, Some(CancellationReason::CollectionFull), None]);
    leader.replica.state.progress.change_bytes += STREAM_BYTES_MAX;
    set_collection_bytes(&mut leader, 100);
    let throttled = || Some(CancellationReason::Throttled);
    check(&mut leader, [throttled(), throttled(), throttled(), None]);
    set_collection_bytes(&mut leader, COLLECTION_BYTES_MAX);
    assert_eq!(leader.write(&finish(1, Some(timestamp))), FINISHED);
    assert_eq!(applied(&leader, "a=1 r=9"), "a=1 r=9 x=word");
}

#[test]
fn log_entry_that_commits_a_prepared_write_does_not_contain_the_item_again() {
    let mut leader = Leader::of(table(false, true));
    let timestamp = prepared(&mut leader, 1, &[&put_of_size("a=1", 50_000)]);
    leader.evaluate(&finish(1, Some(timestamp)));
    let entry = leader.propose().unwrap();
    assert!(crate::codec::encode_entry(&entry).len() < 1_000);
    let seen = leader.evaluate(&command("delete a=1 returns ALL_OLD")).reply;
    leader.commit(&entry);
    let seen = Delete::parse_outcome(seen).unwrap().attributes.unwrap();
    assert_eq!(show_item(&seen), applied(&leader, "a=1"));
}

#[test]
fn committed_deletes_of_large_items_are_applied_in_log_entries_within_the_size_limit() {
    let mut leader = Leader::of(table(false, true));
    let Command::Put(put) = command(&put_of_size("a=1", 400_000)) else { panic!("expected a put command") };
    let header = stator_item::RowHeader { written: Timestamp::MIN, origin: 0 };
    let stored = bytes::Bytes::from(row::encode_row_of(&header, 400_000, &put.item));
    // Use more data than the leader caches for items with intents, so that some items are read again.
    let keys: Vec<String> = (0..50).map(|a| format!("a={a}")).collect();
    let rows = keys.iter().map(|a| (item_row_key(&table(false, true), &key(a)), stored.clone()));
    leader.replica.store.rows.entry(FamilyKind::Items).or_default().extend(rows);
    leader.evaluate(&prepare(1, keys.iter().map(|a| write(&format!("delete {a}"))).collect(), None));
    let mut left = keys.len();
    while left > 0 {
        let evaluated = leader.evaluate(&finish(1, Some(AHEAD)));
        let effects = evaluated.effects.expect("intents remain to be finished");
        assert!(effects.items.len() * put.item.len() < ENTRY_BYTES_MAX);
        assert!(
            effects.items.iter().all(|item| item.counts[0].bytes < -399_000),
            "each delete must subtract the size of the stored item"
        );
        left -= effects.items.len();
        assert_eq!(evaluated.reply, Ok(Reply::Finished(FinishResult { has_more: left > 0 })));
    }
    let is_kept =
        |a: &String| leader.overlay.parts.transactions.replaced(&item_row_key(&table(false, true), &key(a))).is_some();
    assert!(!keys.iter().any(is_kept), "cached items must be dropped, or a later intent would use a stale value");
}

#[test]
fn item_collection_emptied_and_refilled_in_one_transaction_has_the_right_size() {
    let mut leader = Leader::of(table(true, false));
    written(&mut leader, "put a=1 r=1 x=word");
    leader.write(&one(&["delete a=1 r=1", "put a=1 r=2"], None)).unwrap();
    let checked = crate::check::check(&leader.replica.state, &leader.replica.store).unwrap();
    assert_eq!((checked.items, checked.findings), (1, Vec::new()));
}
