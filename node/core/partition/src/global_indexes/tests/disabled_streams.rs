//! Tests that a disabled stream retains its own change records, but not those written later for a global index.

use super::*;
use crate::{
    keys::change_sequence,
    streams::{STREAM_BYTES_MAX, stream_bytes},
    test_helpers::{changes_nothing, refusal, run_check, write_all},
};
use stator_catalog::{StreamDescription, StreamLabel, StreamStatus, StreamView};
use stator_commands::{TrimGaps, archive::ReadChanges, streams::MaintainStreams};

/// Returns a table with the index `BY_N` and one stream per element of `enabled`, which gives the stream's status.
fn table_with_streams(version: u64, enabled: &[bool]) -> TableDescription {
    let stream = |(label, is_enabled): (u64, &bool)| StreamDescription {
        label: StreamLabel(label),
        view: StreamView::KeysOnly,
        status: if *is_enabled { StreamStatus::Enabled } else { StreamStatus::Disabling },
    };
    TableDescription { streams: (1..).zip(enabled).map(stream).collect(), ..described(version, &[BY_N]) }
}

fn write_items(source: &mut Leader, keys: std::ops::RangeInclusive<u64>) {
    write_all(source, keys.map(|a| format!("put a={a} n=1")));
}

/// Moves the index's cursor and trims the change log. Returns the sequence numbers of the remaining records.
fn trim_at(source: &mut Leader, cursor: u64) -> Vec<u64> {
    send_write(source, MoveFeed::new(BY_N, SequenceNumber(cursor), Backfill::Done));
    send_write(source, TrimGaps);
    assert!(changes_nothing(source, TrimGaps));
    assert_eq!(run_check(&source.replica).findings, [""; 0]);
    source.replica.store.family(FamilyKind::Changes).map(|(key, _)| change_sequence(key).unwrap().0).collect()
}

#[test]
fn change_records_that_no_stream_needs_are_dropped_once_the_index_has_them() {
    let mut source = Leader::of(table_with_streams(1, &[true]));
    write_items(&mut source, 1..=2);
    send_write(&mut source, table_with_streams(2, &[false]));
    write_items(&mut source, 3..=6);
    assert_eq!(trim_at(&mut source, 1), [1, 2, 3, 4, 5, 6]);
    assert_eq!(trim_at(&mut source, 4), [1, 2, 5, 6]);
    assert_eq!(ask(&source, ReadFeed { index: BY_N, after: None, backfill: None, bytes_max: u64::MAX }).up_to.0, 6);
    let stale = ReadChanges { after: SequenceNumber(2), bytes_max: 1 };
    assert_eq!(refusal(&mut source, stale), Some(Refusal::Trimmed));

    source.now_ms = 2_000;
    send_write(&mut source, table_with_streams(3, &[false, true]));
    write_items(&mut source, 7..=8);
    assert_eq!(trim_at(&mut source, 8), [1, 2, 7, 8]);
    send_write(&mut source, table_with_streams(4, &[false, false]));
    write_items(&mut source, 9..=10);
    assert_eq!(trim_at(&mut source, 9), [1, 2, 7, 8, 10]);
    for (drop_before_ms, left) in [(2_000, &[7, 8, 10][..]), (u64::MAX, &[10])] {
        send_write(&mut source, MaintainStreams { roll_before_ms: 0, drop_before_ms });
        assert_eq!(trim_at(&mut source, 9), left);
    }
}

#[test]
fn stream_disabled_before_its_first_record_retains_no_records() {
    let mut source = Leader::of(table_with_streams(1, &[true]));
    send_write(&mut source, table_with_streams(2, &[false]));
    write_items(&mut source, 1..=3);
    assert_eq!((trim_at(&mut source, 3), stream_bytes(&source.replica.state)), (Vec::new(), 0));
}

#[test]
fn records_written_after_disabling_a_stream_do_not_count_toward_its_size() {
    let mut source = Leader::of(table_with_streams(1, &[true]));
    write_items(&mut source, 1..=1);
    send_write(&mut source, table_with_streams(2, &[false]));
    for a in 2..=9 {
        source.replica.state.progress.change_bytes += 1 << 20;
        write_items(&mut source, a..=a);
    }
    let bytes = stream_bytes(&source.replica.state);
    assert!((1..2 << 20).contains(&bytes), "{bytes}");
    assert_eq!((trim_at(&mut source, 9), stream_bytes(&source.replica.state)), (vec![1], bytes));
}

#[test]
fn disabling_a_stream_at_its_quota_unblocks_writes() {
    let mut source = Leader::of(table_with_streams(1, &[true]));
    write_items(&mut source, 1..=1);
    // The second write is evaluated while the stream is below its quota, and applied once the quota is reached.
    source.evaluate(&command("put a=3"));
    source.replica.state.progress.change_bytes = STREAM_BYTES_MAX;
    let entry = source.propose().unwrap();
    source.commit(&entry);
    assert_eq!(trim_at(&mut source, 2), [1, 2]);
    assert_eq!(refusal(&mut source, command("put a=2")), Some(Refusal::StreamFull));
    send_write(&mut source, table_with_streams(2, &[false]));
    assert_eq!(refusal(&mut source, command("put a=2")), None);
}
