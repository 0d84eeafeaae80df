//! Tests of change log retention for backup chains, backup barriers, and the bulk load of a restore or import.

mod builds;
mod chains;
mod items;

use super::*;
use crate::{
    test_helpers::*,
    testing::{Leader, command, table},
};
use bytes::Bytes;
use stator_catalog::archive::ChainId;
use stator_changelog::SequenceNumber;
use stator_commands::{
    Ask, Command,
    archive::{BaseSnapshotPage, DescribeArchive, Fill, LogProgress, ReadBaseSnapshot, ReadChanges, Row, Seal},
    transactions::{Finish, ItemLocation, Prepare, TransactionId, TransactionWrite},
};
use stator_item::{Timestamp, Token};
use stator_rows::items::key_of_item;

fn keep(last: u64, chains: &[u64]) -> Command {
    RetainChains { last: ChainId(last), chains: chains.iter().copied().map(ChainId).collect() }.into()
}

fn chain_ids(leader: &Leader) -> Vec<u64> {
    leader.replica.state.archive().chains.keys().map(|chain| chain.0).collect()
}

fn change_times(leader: &Leader) -> Vec<u64> {
    let read = ask(leader, ReadChanges { after: SequenceNumber(0), bytes_max: u64::MAX });
    read.changes.iter().map(|change| change.at_ms).collect()
}

/// Builds a `Fill` command from items in the test syntax, such as `a=1 n=5`.
fn fill_of(items: impl IntoIterator<Item = impl std::fmt::Display>) -> Fill {
    Fill { items: items.into_iter().map(|item| put(&format!("put {item}"))).map(|put| (put.key, put.item)).collect() }
}

#[test]
fn delayed_message_neither_stops_a_newer_backup_chain_nor_restarts_a_stopped_one() {
    let mut leader = Leader::of(table(false, false));
    for (message, expected) in [
        (keep(5, &[5]), vec![5]),
        (keep(6, &[5, 6]), vec![5, 6]),
        (keep(5, &[5]), vec![5, 6]),
        (keep(6, &[6]), vec![6]),
        (keep(6, &[5, 6]), vec![6]),
        (keep(7, &[]), vec![]),
        (keep(7, &[7]), vec![]),
    ] {
        leader.write(&message).unwrap();
        assert_eq!(chain_ids(&leader), expected, "{message:?}");
    }
}

#[test]
fn changes_after_a_backup_chain_starts_are_retained_until_archived() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&command("put a=1")).unwrap();
    // The next write is evaluated before the Raft entry that starts the backup chain is applied.
    leader.evaluate(&keep(1, &[1]));
    leader.write(&command("put a=2")).unwrap();
    leader.write(&command("put a=3")).unwrap();
    assert_eq!(change_times(&leader).len(), 2);
    assert!(leader.replica.state.has_unconsumed_changes());
    assert_eq!(ask(&leader, DescribeArchive).stored_ms, Some(999));

    let (chain, from) = (ChainId(1), LogProgress::default());
    let to = LogProgress { up_to: SequenceNumber(1), ..from };
    leader.write(&MoveChain::Log { chain, from, to }.into()).unwrap();
    // A deposed leader's outdated update of the backup progress must be ignored.
    leader.write(&MoveChain::Log { chain, from, to: LogProgress { up_to: SequenceNumber(2), ..to } }.into()).unwrap();
    assert_eq!(leader.replica.state.changes(), Some((SequenceNumber(2), SequenceNumber(2))));
    assert_eq!(leader.read(&ReadChanges { after: SequenceNumber(0), bytes_max: 1 }.into()), Err(Refusal::Trimmed));
    leader.write(&keep(1, &[])).unwrap();
    assert_eq!(leader.replica.state.changes(), None);
    assert!(!leader.replica.state.has_unconsumed_changes());
}

#[test]
fn only_already_prepared_transactions_can_commit_with_a_timestamp_before_a_backup_barrier() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&keep(1, &[1])).unwrap();
    let transaction = TransactionId { start_ts: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let (home, writes) = (
        ItemLocation { table: leader.replica.state.table(), position: Token::MIN.start() },
        vec![TransactionWrite::Put(put("put a=1"))],
    );
    leader.write(&Prepare { transaction, home, writes, request: None }.into()).unwrap();
    assert_eq!(
        leader.write(&ArchiveBarrier { at_ms: 5_000 }.into()),
        Ok(Reply::Barrier(PointInTime { at_ms: 5_000, items: 0, bytes: 0 }))
    );
    leader.write(&command("put a=2")).unwrap();
    let committed = Some(Timestamp { wall_ms: 1_002, counter: 0, node: 2 });
    leader.write(&Finish::of(transaction, committed).into()).unwrap();
    assert_eq!(change_times(&leader), [5_001, 1_002]);
    let earlier = ArchiveBarrier::parse_outcome(leader.write(&ArchiveBarrier { at_ms: 2_000 }.into())).unwrap();
    assert_eq!((earlier.at_ms, earlier.items), (5_001, 2), "an earlier barrier returns the time of the latest write");
}

#[test]
fn restore_can_write_snapshot_items_to_a_table_until_the_restore_is_marked_complete() {
    let (mut source, mut target) = (Leader::of(table(true, false)), Leader::of(table(true, false)));
    (0..5).for_each(|number| drop(source.write(&command(&format!("put a={number} r=1 n={number}")))));
    let (mut rows, mut after) = (Vec::new(), Bytes::new());
    while let BaseSnapshotPage { rows: page, is_last: false, .. } =
        ask(&source, ReadBaseSnapshot { after, bytes_max: 1 })
    {
        after = page[0].key.clone();
        rows.extend(page);
    }
    assert_eq!(rows.len(), 5);
    let keyed = |row: &Row| (key_of_item(&table(true, false), &row.item).unwrap().unwrap(), row.item.clone());
    let fill: Command = Fill { items: rows.iter().map(keyed).collect() }.into();
    target.write(&fill).unwrap();
    assert_eq!(target.evaluate(&fill).effects, None, "a second attempt changes nothing");
    assert_eq!(target.replica.state.counts(), source.replica.state.counts());

    target.evaluate(&Seal.into());
    target.evaluate(&command("put a=0 r=1 n=77"));
    let late = target.evaluate(&fill);
    assert!(late.effects.is_none() && late.based_on.is_some());
    target.write(&command("put a=9 r=1")).unwrap();
    assert_eq!(target.evaluate(&fill).effects, None);
}
