//! Tests of partitions whose rows a restore ingests without the Raft log.

use super::*;
use crate::{overlay::Overlay, testing::Replica};
use stator_catalog::{KeySpan, TableDescription, TimeToLive, TimeToLiveStatus};
use stator_commands::{Close, archive::FinishBuild, items::IndexCount};
use stator_rows::bulk::BulkRows;
use std::sync::Arc;

const ITEMS: [&str; 6] =
    ["a=1 r=1 n=9 s=q", "a=1 r=2 n=2", "a=1 r=3 n=5 i=1 x=7", "a=2 r=1 s=p", "a=3 r=1", "a=3 r=2 i=4"];

/// Returns a leader that has received `ITEMS` by puts, and its items in key order.
fn written() -> (Leader, Vec<Row>) {
    let mut leader = Leader::of(table(true, false));
    write_all(&mut leader, ITEMS.map(|item| format!("put {item}")));
    let page = ask(&leader, ReadBaseSnapshot { after: Bytes::new(), bytes_max: u64::MAX });
    (leader, page.rows)
}

/// Returns a leader without a table description.
fn undescribed() -> Leader {
    let (mut leader, replica) = (Leader::of(table(true, false)), Replica::new());
    leader.overlay = Overlay::new(crate::testing::TERM, &replica.state, replica.state.last_entry());
    Leader { replica, ..leader }
}

/// Returns a leader that has ingested `ITEMS`, and the command that finishes its build.
fn ingested(table: TableDescription, buffered_bytes_max: usize) -> (Leader, FinishBuild) {
    let mut leader = undescribed();
    send_write(&mut leader, Seal);
    let (mut bulk, mut all) = (BulkRows::new(Arc::new(table.clone()), KeySpan::ALL), Vec::new());
    for row in written().1 {
        all.push(vec![bulk.add(row.item).unwrap()]);
        if bulk.buffered_bytes() > buffered_bytes_max {
            all.extend(bulk.take_buffered());
        }
    }
    bulk.finish();
    for run in all.into_iter().chain(bulk.take_buffered()) {
        assert!(run.is_sorted());
        for (key, value) in run {
            assert_eq!(rows(&mut leader.replica).insert(key, value.into()), None);
        }
    }
    let counts = bulk.counts().iter().map(|(&index, &(items, bytes))| IndexCount { index, items, bytes }).collect();
    (leader, FinishBuild { table: Box::new(table), counts })
}

#[test]
fn build_gives_the_same_rows_and_counts_as_puts_for_any_buffer_size() {
    for buffered_bytes_max in [0, 300, usize::MAX] {
        let ((mut built, finish), (mut source, _)) = (ingested(table(true, false), buffered_bytes_max), written());
        assert_eq!(run_check(&built.replica).findings, [""; 0], "rows without a description are expected in a build");
        send_write(&mut built, finish.clone());
        assert!(changes_nothing(&mut built, finish));
        assert_eq!(built.replica.state.counts(), source.replica.state.counts());
        assert!(rows(&mut built.replica).keys().eq(rows(&mut source.replica).keys()));
        assert_eq!(run_check(&built.replica).findings, [""; 0]);
        assert!(changes_nothing(&mut built, fill_of(["a=9 r=1"])));
        write_all(&mut built, ["delete a=1 r=1", "put a=3 r=2 n=1"]);
        assert_eq!(run_check(&built.replica).findings, [""; 0]);
    }
}

#[test]
fn first_description_of_a_built_partition_starts_a_backfill() {
    let time_to_live = TimeToLive { attribute: "n".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 };
    let (mut built, finish) = ingested(TableDescription { time_to_live: Some(time_to_live), ..table(true, false) }, 0);
    send_write(&mut built, finish);
    assert!(built.replica.state.is_filling_expiries());
}

#[test]
fn closing_a_partition_during_its_build_deletes_all_rows_and_refuses_the_finish() {
    let (mut built, finish) = ingested(table(true, false), 0);
    send_write(&mut built, Close);
    assert!(rows(&mut built.replica).is_empty() && !built.replica.state.archive().is_sealed);
    assert_eq!(refusal(&mut built, finish.clone()), Some(Refusal::NoSuchTable));
    assert!(is_invalid(&mut undescribed(), finish), "a build must start with Seal");
}

#[test]
fn bulk_rows_reject_items_that_are_repeated_misplaced_or_corrupt() {
    let (table, items) = (Arc::new(table(true, false)), written().1);
    for wrong in [items[0].item.clone(), items[1].item.clone(), put("put a=1").item, Bytes::from_static(b"\xff")] {
        let mut bulk = BulkRows::new(table.clone(), KeySpan::ALL);
        bulk.add(items[1].item.clone()).unwrap();
        assert!(bulk.add(wrong).is_err());
    }
    let elsewhere = KeySpan::of_tokens(Token::MIN, Token::MIN);
    assert!(BulkRows::new(table, elsewhere).add(items[0].item.clone()).is_err());
}
