//! Tests of TTL: items are deleted only if their current version has expired, and the expiry index always matches the
//! items.

mod limits;
mod resize;

use super::*;
use crate::{
    check::check,
    testing::{Leader, PARTITION, Replica, STREAM, Store, TABLE, command, table},
};
use proptest::prelude::*;
use stator_catalog::{KeySpan, TableDescription, TimeToLive, TimeToLiveStatus};
use stator_changelog::ChangedBy;
use stator_commands::{
    Close, Command, Refusal, Reply,
    expiry::{DescribeExpiries, EXPIRE_ITEMS_MAX, Expire, ExpiriesStatus, IndexExpiries, ReadUnindexed},
    streams::{DescribeShards, ReadShard},
    transactions::{Finish, ItemLocation, Prepare, TransactionId, TransactionWrite},
};
use stator_item::{KeyPart, Number, Timestamp, Token, Value};
use stator_rows::{
    RowWrites,
    expiry::{DueItems, Window, bounds, due, item_of, prefix, second_of_row, slice, slices},
    items::key_of_row,
};
use std::collections::BTreeMap;

/// The tests' current time: 50 years after the Unix epoch, late enough to test the five-year limit on expiry.
const NOW_S: u64 = 1_577_836_800;

fn described(version: u64, attribute: Option<&str>, local_indexes: bool) -> TableDescription {
    let enabled = |attribute: &str| TimeToLive {
        attribute: attribute.to_owned(),
        status: TimeToLiveStatus::Enabled,
        changed_ms: version,
    };
    TableDescription { version, time_to_live: attribute.map(enabled), ..table(local_indexes, true) }
}

fn leader(local_indexes: bool) -> Leader {
    leader_of(KeySpan::ALL, local_indexes)
}

fn leader_of(span: KeySpan, local_indexes: bool) -> Leader {
    let replica = Replica::of(PARTITION, TABLE, span);
    let mut leader = Leader::with(replica, described(1, Some("n"), local_indexes));
    leader.now_ms = NOW_S * 1_000 + 1;
    leader
}

fn write(leader: &mut Leader, line: &str) {
    leader.write(&command(line)).expect("the write should succeed");
}

fn describe(leader: &mut Leader, attribute: Option<&str>, local_indexes: bool) {
    let version = leader.replica.state.description().map_or(1, |table| table.version + 1);
    let description = described(version, attribute, local_indexes);
    leader.write(&Command::Describe(Box::new(description))).expect("a newer description is accepted");
}

fn find_due(leader: &Leader, window: Window, at_most: usize) -> DueItems {
    let state = &leader.replica.state;
    due(TABLE, state.span(), window, at_most, &leader.replica.store).expect("in-memory reads cannot fail")
}

/// Finds the items that have expired by now, deletes them, and returns their number.
fn sweep(leader: &mut Leader) -> u64 {
    let window = Window::at(leader.now_ms);
    let due = find_due(leader, window, EXPIRE_ITEMS_MAX).row_keys;
    expire(leader, due, window)
}

fn expire(leader: &mut Leader, due: Vec<Bytes>, window: Window) -> u64 {
    match leader.write(&Command::Expire(Box::new(Expire { due, window }))) {
        Ok(Reply::Expired(items)) => items,
        other => panic!("{other:?}"),
    }
}

/// Runs one page of the TTL backfill. Returns whether it was the last page.
fn fill(leader: &mut Leader) -> bool {
    let Ok(Reply::Unindexed(page)) = leader.read(&Command::ReadUnindexed(ReadUnindexed)) else {
        panic!("expected a backfill page")
    };
    let is_last = page.backfill == Backfill::Done;
    leader.write(&Command::IndexExpiries(Box::new(IndexExpiries(*page)))).expect("the page is accepted");
    is_last
}

fn assert_intact(leader: &Leader) {
    let checked = check(&leader.replica.state, &leader.replica.store).expect("rows can be read");
    assert!(checked.findings.is_empty(), "{checked:?}");
}

fn keys(leader: &Leader) -> Vec<String> {
    let table = leader.replica.state.description().expect("the table has a description");
    let items = leader.replica.store.family(FamilyKind::Items);
    let items = items.filter(|(row_key, _)| row_key[8..10] == [0, 0]);
    let mut found: Vec<String> = items
        .map(|(row_key, _)| {
            let key = key_of_row(table, row_key).expect("the row key is valid");
            let KeyPart::Number(number) = key.hash else { panic!("keys are numbers") };
            number.to_i64().expect("keys are small").to_string()
        })
        .collect();
    found.sort();
    found
}

#[test]
fn ttl_attribute_must_be_a_positive_top_level_number() {
    let number = |text: &str| Value::Number(text.parse::<Number>().expect("the number is valid"));
    for (value, expected) in [
        (number("1"), Some(1)),
        (number("1700000000"), Some(1_700_000_000)),
        (number("17E8"), Some(1_700_000_000)),
        (number("1699999999.001"), Some(1_700_000_000)),
        (number("0.0000000000000000000000000000000000000000001"), Some(1)),
        (number("9223372036854775807"), Some(i64::MAX as u64)),
        (number("9223372036854775808"), None),
        (number("1E100"), None),
        (number("0"), None),
        (number("-1"), None),
        (number("-0.5"), None),
        (Value::String("1700000000".into()), None),
        (Value::Map([("n".to_owned(), number("1"))].into()), None),
    ] {
        let encoded = row::item_encoding(&[("n".to_owned(), value.clone())].into());
        assert_eq!(expiry_second("n", &encoded), Ok(expected), "{value:?}");
        assert_eq!(expiry_second("m", &encoded), Ok(None));
    }
}

#[test]
fn expired_items_are_deleted_and_change_records_name_ttl_as_the_cause() {
    let mut leader = leader(true);
    for line in ["put a=1 r=1 n=100", "put a=2 r=1 n=7 s=p"] {
        write(&mut leader, line);
    }
    let second = NOW_S - 1;
    write(&mut leader, &format!("put a=3 r=1 n={second} s=p"));
    write(&mut leader, &format!("put a=3 r=2 n={NOW_S} i=4"));
    write(&mut leader, &format!("put a=3 r=3 n={} i=4", NOW_S + 1));
    assert_intact(&leader);
    assert_eq!(
        find_due(&leader, Window::at(leader.now_ms), 10).soonest_s,
        Some(second),
        "100 and 7 are over five years ago"
    );
    assert_eq!(sweep(&mut leader), 2);
    assert_eq!(keys(&leader), ["1", "2", "3"]);
    assert_intact(&leader);
    leader.now_ms += 1_000;
    assert_eq!(sweep(&mut leader), 1);
    assert_eq!(sweep(&mut leader), 0);
    assert_intact(&leader);
    let records = crate::change_log::changes_after(
        stator_changelog::SequenceNumber(5),
        1 << 20,
        &leader.replica.state.for_reads(),
        &leader.replica.store,
    )
    .expect("in-memory reads cannot fail");
    assert_eq!(records.len(), 3);
    assert!(records.iter().all(|record| record.by == ChangedBy::TimeToLive && record.new_image.is_none()));
    let Ok(Reply::Shards(shards)) =
        leader.read(&Command::DescribeShards(DescribeShards { stream: STREAM, after: None, shards_max: 9 }))
    else {
        panic!("expected a list of shards")
    };
    let from = stator_changelog::SequenceNumber(1);
    let read = ReadShard { stream: STREAM, shard: shards[0].id, from, records_max: 99, wait_ms: 0 };
    let Ok(Reply::ShardRecords(read)) = leader.read(&Command::ReadShard(Box::new(read))) else { panic!("no records") };
    let by: Vec<ChangedBy> = read.records.iter().map(|record| record.by).collect();
    assert_eq!(by[..5], [ChangedBy::Client; 5]);
    assert_eq!(by[5..], [ChangedBy::TimeToLive; 3]);
}

#[test]
fn item_whose_ttl_was_extended_after_the_scan_is_not_deleted() {
    let mut leader = leader(false);
    for line in ["put a=1 n=1577836799", "put a=2 n=1577836799", "put a=3 n=1577836799", "put a=4 n=1577836799"] {
        write(&mut leader, line);
    }
    let window = Window::at(leader.now_ms);
    let due = find_due(&leader, window, 10).row_keys;
    assert_eq!(due.len(), 4);
    // The last of these writes is not applied yet when the `Expire` command is evaluated. The others are applied.
    write(&mut leader, "update a=1 SET n = :1577836801");
    write(&mut leader, "update a=2 REMOVE n");
    write(&mut leader, "delete a=4");
    leader.evaluate(&command("put a=3 n=1577836901"));
    assert_eq!(expire(&mut leader, due.clone(), window), 0);
    assert_eq!(keys(&leader), ["1", "2", "3"]);
    assert_intact(&leader);
    // An item is also deleted if its TTL changed to another past time. An item that is listed twice is deleted once.
    write(&mut leader, "put a=3 n=1577836000");
    assert_eq!(expire(&mut leader, [due.clone(), due].concat(), window), 1);
    assert_intact(&leader);
}

#[test]
fn expired_item_locked_by_a_transaction_is_deleted_only_after_the_transaction_ends() {
    let mut leader = leader(false);
    write(&mut leader, "put a=1 n=1577836799");
    write(&mut leader, "put a=2 n=1577836799");
    let start_ts = Timestamp { wall_ms: leader.now_ms, counter: 0, node: 1 };
    let transaction = TransactionId { start_ts, number: 7 };
    let Command::Put(put) = command("put a=1 n=1577836800 x=1") else { panic!("expected a put") };
    let home = ItemLocation { table: TABLE, position: Token::MIN.start() };
    let writes = vec![TransactionWrite::Put(put)];
    leader.write(&Command::Prepare(Box::new(Prepare { transaction, home, writes, request: None }))).expect("prepared");
    assert_eq!(sweep(&mut leader), 1);
    assert_eq!(keys(&leader), ["1"]);
    assert_eq!(find_due(&leader, Window::at(leader.now_ms), 10).count, 1, "the skipped item is still due");
    let committed = Some(Timestamp { wall_ms: leader.now_ms + 9, counter: 0, node: 1 });
    leader.write(&Command::Finish(Finish::of(transaction, committed))).expect("finished");
    assert_intact(&leader);
    assert_eq!(sweep(&mut leader), 1);
    assert_eq!(keys(&leader), Vec::<String>::new());
}

#[test]
fn ttl_index_is_updated_when_ttl_is_enabled_changed_or_disabled() {
    let mut leader = Leader::with(Replica::new(), described(1, None, false));
    leader.now_ms = NOW_S * 1_000 + 1;
    let status = |leader: &Leader| match leader.read(&Command::DescribeExpiries(DescribeExpiries)) {
        Ok(Reply::Expiries(status)) => status,
        other => panic!("{other:?}"),
    };
    for number in 0..1_300 {
        write(&mut leader, &format!("put a={number} n={} i={}", NOW_S - 5, NOW_S + 5));
    }
    assert!(matches!(leader.read(&Command::ReadUnindexed(ReadUnindexed)), Err(Refusal::Invalid(_))));
    assert_eq!((sweep(&mut leader), status(&leader)), (0, ExpiriesStatus::default()));
    describe(&mut leader, Some("n"), false);
    assert_eq!(status(&leader), ExpiriesStatus { attribute: Some("n".into()), is_backfilled: false });
    let Ok(Reply::Unindexed(page)) = leader.read(&Command::ReadUnindexed(ReadUnindexed)) else {
        panic!("expected a backfill page")
    };
    assert_eq!(page.row_keys.len(), INDEX_ITEMS_MAX);
    // An item that the TTL backfill has not reached yet gets its row in the TTL index as soon as it is written. The
    // backfill later writes the same row again.
    write(&mut leader, "put a=77 n=9 i=1");
    assert_intact(&leader);
    assert!(!fill(&mut leader));
    assert_intact(&leader);
    assert!(!fill(&mut leader));
    assert!(fill(&mut leader));
    assert!(fill(&mut leader), "the backfill is already complete");
    assert_eq!(status(&leader), ExpiriesStatus { attribute: Some("n".into()), is_backfilled: true });
    assert_intact(&leader);
    assert_eq!(find_due(&leader, Window::at(leader.now_ms), 10).count, 1_299);
    // A backfill page for a former TTL attribute changes nothing.
    describe(&mut leader, Some("i"), false);
    leader.write(&Command::IndexExpiries(Box::new(IndexExpiries(*page)))).expect("a stale page is not an error");
    assert_intact(&leader);
    assert_eq!(find_due(&leader, Window::at(leader.now_ms + 9_000), 10).count, 0);
    while !fill(&mut leader) {}
    assert_intact(&leader);
    assert_eq!(find_due(&leader, Window::at(leader.now_ms + 9_000), 10).count, 1_299);
    describe(&mut leader, None, false);
    assert_eq!(
        (find_due(&leader, Window::at(u64::MAX), 1), status(&leader)),
        (DueItems::default(), ExpiriesStatus::default())
    );
    assert_intact(&leader);
    describe(&mut leader, Some("n"), false);
    leader.write(&Command::Close(Close)).expect("closing should succeed");
    assert_intact(&leader);
    assert!(leader.replica.store.family(FamilyKind::Items).next().is_none());
}

#[test]
fn expiry_scan_limits_total_size_of_returned_keys() {
    let mut rows = RowWrites::default();
    for slice in slices(KeySpan::ALL).take(2) {
        for number in 0..1_000_u32 {
            let key =
                [prefix(TABLE, &KeySpan::ALL, slice, NOW_S), number.to_be_bytes().to_vec(), vec![0; 3_000]].concat();
            rows.put(FamilyKind::Items, key, Bytes::new());
        }
    }
    let mut store = Store::default();
    store.write(&rows);
    let due = due(TABLE, KeySpan::ALL, Window::at(NOW_S * 1_000 + 1), 10_000, &store).expect("the scan succeeds");
    let bytes: usize = due.row_keys.iter().map(Bytes::len).sum();
    assert_eq!(due.count, 2_000);
    assert!((4 << 20..5 << 20).contains(&bytes), "{bytes}");
}

#[test]
fn expiry_scan_divides_its_limit_among_key_hash_ranges_and_returns_oldest_items_first() {
    let mut leader = leader(false);
    for number in 0..300 {
        write(&mut leader, &format!("put a={number} n={}", NOW_S - number % 7));
    }
    let due = find_due(&leader, Window::at(leader.now_ms), 128);
    assert_eq!((due.count, due.soonest_s), (300, Some(NOW_S - 6)));
    assert!((128..=192).contains(&due.row_keys.len()), "{}", due.row_keys.len());
    assert!(due.row_keys.is_sorted_by_key(|row_key| second_of_row(row_key)));
    let too_many = Expire { due: vec![Bytes::new(); EXPIRE_ITEMS_MAX + 1], window: Window::at(0) };
    assert!(matches!(leader.write(&Command::Expire(Box::new(too_many))), Err(Refusal::Invalid(_))));
    let window = Window::at(leader.now_ms);
    assert_eq!(expire(&mut leader, vec![Bytes::from_static(b"no row"), Bytes::new()], window), 0);
}

#[test]
fn ttl_index_subranges_stay_within_the_partitions_key_hash_range() {
    for count in [1, 3, 7, 64, 200] {
        for number in 0..count {
            let span = KeySpan::slice(number, count);
            let all: Vec<Token> = slices(span).collect();
            assert!(all.len() <= 1 + (64 / count as usize).max(1), "{count}: {}", all.len());
            assert!(all[0] == span.first.token() && all.is_sorted_by(|a, b| a < b));
            assert!(all.iter().all(|slice| span.has_whole_token(*slice)));
            for token in [span.first, span.last, span.middle().unwrap()].map(|position| position.token()) {
                let at = slice(token, span.first.token());
                assert_eq!(all.iter().rfind(|slice| **slice <= token), Some(&at), "{token:?}");
            }
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Put {
        key: u8,
        n: Option<u8>,
        s: u8,
    },
    Renew {
        key: u8,
        n: u8,
    },
    Delete {
        key: u8,
    },
    Pass(u8),
    /// Finds the expired items, optionally evaluates a concurrent TTL update, and then deletes them.
    Sweep {
        between: Option<(u8, u8)>,
    },
    Describe(Option<&'static str>),
    Fill,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let key = || 0..12u8;
    let second = || 0..20u8;
    let step = prop_oneof![
        6 => (key(), proptest::option::of(second()), second()).prop_map(|(key, n, s)| Step::Put { key, n, s }),
        3 => (key(), second()).prop_map(|(key, n)| Step::Renew { key, n }),
        1 => key().prop_map(|key| Step::Delete { key }),
        3 => (0..5u8).prop_map(Step::Pass),
        4 => proptest::option::of((key(), second())).prop_map(|between| Step::Sweep { between }),
        1 => proptest::sample::select(vec![None, Some("n"), Some("i")]).prop_map(Step::Describe),
        2 => Just(Step::Fill),
    ];
    proptest::collection::vec(step, 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    /// Compares the partition with a map that has no expiry index: a sweep deletes an item exactly if it has expired by
    /// then.
    #[test]
    fn items_are_deleted_exactly_when_their_ttl_has_expired(
        steps in steps(),
        part in 0..3u64,
        local_indexes in any::<bool>(),
    ) {
        let span = KeySpan::slice(part, 3);
        let mut leader = leader_of(span, local_indexes);
        let (mut attribute, mut filled) = (Some("n"), true);
        // Maps each item's key to the expiry seconds in its attributes `n` and `i`.
        let mut model: BTreeMap<u8, (Option<u64>, u64)> = BTreeMap::new();
        let is_here = |key: u8| span.has_whole_token(Token::of(&KeyPart::Number(Number::from_u64(key.into()))));
        let name = |key: u8| format!("a={key}{}", if local_indexes { " r=1" } else { "" });
        for step in steps {
            match step {
                Step::Put { key, n, s } if is_here(key) => {
                    let (n, i) = (n.map(|n| NOW_S + u64::from(n)), NOW_S + u64::from(s));
                    let n_attribute = n.map(|n| format!(" n={n}")).unwrap_or_default();
                    write(&mut leader, &format!("put {}{n_attribute} i={i}", name(key)));
                    model.insert(key, (n, i));
                }
                Step::Renew { key, n } if is_here(key) && model.contains_key(&key) => {
                    let n = NOW_S + u64::from(n);
                    write(&mut leader, &format!("update {} SET n = :{n}", name(key)));
                    model.entry(key).and_modify(|item| item.0 = Some(n));
                }
                Step::Delete { key } if is_here(key) => {
                    write(&mut leader, &format!("delete {}", name(key)));
                    model.remove(&key);
                }
                Step::Pass(seconds) => leader.now_ms += u64::from(seconds) * 1_000,
                Step::Sweep { between } => {
                    let window = Window::at(leader.now_ms);
                    let found = find_due(&leader, window, EXPIRE_ITEMS_MAX).row_keys;
                    let mut seen: Vec<u8> = Vec::new();
                    if filled {
                        seen.extend(model.keys());
                    } else {
                        // During the TTL backfill, some items are missing from the TTL index, so only the items that
                        // the scan found can be deleted.
                        let table = leader.replica.state.description().cloned().expect("the table has a description");
                        for (_, item) in found.iter().filter_map(|row_key| item_of(row_key)) {
                            let KeyPart::Number(number) = key_of_row(&table, &item).expect("a key").hash else {
                                panic!()
                            };
                            seen.push(number.to_i64().expect("keys are small") as u8);
                        }
                    }
                    if let Some((key, n)) = between.filter(|(key, _)| is_here(*key) && model.contains_key(key)) {
                        let n = NOW_S + u64::from(n);
                        // Do not apply this update yet, so that the `Expire` command has to see it among the leader's
                        // unapplied writes.
                        leader.evaluate(&command(&format!("update {} SET n = :{n}", name(key))));
                        let was_due = |item: &(Option<u64>, u64)| match attribute {
                            Some("n") => item.0.is_some_and(|second| window.contains(second)),
                            _ => true,
                        };
                        if !was_due(&model[&key]) {
                            seen.retain(|seen| *seen != key);
                        }
                        model.entry(key).and_modify(|item| item.0 = Some(n));
                    }
                    expire(&mut leader, found, window);
                    if let Some(attribute) = attribute {
                        model.retain(|key, (n, i)| {
                            let second = if attribute == "n" { *n } else { Some(*i) };
                            !(seen.contains(key) && second.is_some_and(|second| window.contains(second)))
                        });
                    }
                }
                Step::Describe(other) => {
                    describe(&mut leader, other, local_indexes);
                    if other != attribute {
                        (attribute, filled) = (other, other.is_none());
                    }
                }
                Step::Fill if !filled => filled = fill(&mut leader),
                _ => {}
            }
            let mut expected: Vec<String> = model.keys().map(u8::to_string).collect();
            expected.sort();
            prop_assert_eq!(keys(&leader), expected);
            let checked = check(&leader.replica.state, &leader.replica.store).expect("rows can be read");
            prop_assert!(checked.findings.is_empty(), "{:?}", checked);
            let expiries =
                leader.replica.store.family(FamilyKind::Items).filter(|(row_key, _)| second_of_row(row_key).is_some());
            let inside = bounds(TABLE, span);
            for (row_key, _) in expiries {
                prop_assert!(*row_key >= inside.0 && inside.1.as_ref().is_none_or(|end| row_key < end));
            }
        }
    }
}

#[test]
fn ttl_deletion_writes_no_raft_entry_if_no_item_has_expired() {
    let mut leader = leader(false);
    let evaluated = leader.evaluate(&Expire { due: Vec::new(), window: Window::at(leader.now_ms) }.into());
    assert_eq!((evaluated.effects, evaluated.reply), (None, Ok(Reply::Expired(0))));
}

#[test]
fn ttl_backfill_page_ends_at_the_byte_limit() {
    let mut leader = Leader::of(described(1, None, false));
    let text = "x".repeat(PAGE_BYTES_MAX / 4);
    (0..6).for_each(|a| write(&mut leader, &format!("put a={a} n=1 s={text}")));
    describe(&mut leader, Some("n"), false);
    let Ok(Reply::Unindexed(page)) = leader.read(&ReadUnindexed.into()) else { panic!("expected a backfill page") };
    assert_eq!(page.row_keys.len(), 4);
}

#[test]
fn ttl_backfill_of_a_partition_skips_items_of_other_partitions_in_the_same_store() {
    let (mut whole, mut half) = (leader(false), leader_of(KeySpan::slice(0, 2), false));
    (0..20).for_each(|a| write(&mut whole, &format!("put a={a} n=1")));
    let rows = whole.replica.store.family(FamilyKind::Items).filter(|(row_key, _)| row_key[8..10] == [0, 0]);
    let rows: BTreeMap<Vec<u8>, Bytes> = rows.map(|(row_key, stored)| (row_key.clone(), stored.clone())).collect();
    let row_keys: Vec<Bytes> = rows.keys().cloned().map(Bytes::from).collect();
    let is_own = |row_key: &&Bytes| half.replica.state.span().contains(key::row_key_position(row_key).unwrap().1);
    let own = row_keys.iter().filter(is_own).count();
    // The partitions of a node share one store.
    half.replica.store.rows.insert(FamilyKind::Items, rows);
    let page = ExpiryBackfillPage { attribute: "n".to_owned(), row_keys, backfill: Backfill::Done };
    let effects = half.evaluate(&IndexExpiries(page).into()).effects.expect("the page is accepted");
    assert!((1..20).contains(&own) && effects.rows.len() == own, "{} rows for {own} items", effects.rows.len());
}
