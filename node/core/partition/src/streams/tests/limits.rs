//! Boundary tests of stream reads, shard rollover and the stream quota.

use super::*;
use crate::{keys::change_key, test_helpers::*, testing::PARTITION};
use stator_catalog::archive::ChainId;
use stator_changelog::ShardClose;
use stator_commands::{archive::RetainChains, streams::RECORDS_MAX};
use stator_rows::FamilyKind;

fn leader_with_view(view: StreamView) -> Leader {
    Leader::of(table_with_streams(1, &[(STREAM.0, view, true)]))
}

/// Reads from the first shard. Returns the number of records and the sequence number at which the next read continues.
fn read_page(leader: &Leader, from: u64, records_max: u64) -> (usize, u64) {
    let read = read(leader, STREAM, shards(leader, STREAM)[0].id, from, records_max).unwrap();
    (read.records.len(), read.next.expect("the shard is open").0)
}

#[test]
fn shard_read_limit_is_clamped_between_1_and_1000_records() {
    let mut leader = leader_with_view(StreamView::KeysOnly);
    write_all(&mut leader, (0..=RECORDS_MAX).map(|a| format!("put a={a}")));
    for (from, records_max, expected) in [
        (1, 0, (1, 2)),
        (2, 3, (3, 5)),
        (1, u64::MAX, (1_000, 1_001)),
        (1_001, 5, (1, 1_002)),
        (1_002, 5, (0, 1_002)),
        (2_000, 5, (0, 2_000)),
    ] {
        assert_eq!(read_page(&leader, from, records_max), expected, "limit {records_max}, starting at {from}");
    }
}

#[test]
fn shard_read_returns_at_most_1_mib_and_scans_at_most_8_mib() {
    for (more, expected) in [(0, (4, 5)), (1, (3, 4))] {
        let mut leader = leader_with_view(StreamView::NewImage);
        // The 3-byte key is counted twice: in the stream record's keys and in its item image.
        let bytes = |a| RECORDS_BYTES_MAX as usize / 4 - 7 + if a == 4 { more } else { 0 };
        send_writes(&mut leader, (1..=5).map(|a| padded(&format!("put a={a}"), bytes(a))));
        assert_eq!(read_page(&leader, 1, 9), expected);
    }
    let mut leader = leader_with_view(StreamView::KeysOnly);
    // The backup archive needs full item images, so the stored records are much larger than the returned ones.
    leader.write(&crate::testing::features::keep_chain()).unwrap();
    send_writes(&mut leader, (0..35).map(|a| padded(&format!("put a={a}"), 256 * 1024)));
    assert_eq!(read_page(&leader, 1, 99), (32, 33));
}

#[test]
fn shard_read_fails_instead_of_skipping_a_missing_record() {
    for (missing, from) in [(1, 1), (2, 1), (3, 3)] {
        let mut leader = leader_with_view(StreamView::KeysOnly);
        write_all(&mut leader, ["put a=1", "put a=2", "put a=3"]);
        let (shard, from) = (shards(&leader, STREAM)[0].id, SequenceNumber(from));
        let records = leader.replica.store.rows.entry(FamilyKind::Changes).or_default();
        records.remove(&change_key(PARTITION, SequenceNumber(missing))[..]);
        let read = Command::from(ReadShard { stream: STREAM, shard, from, records_max: 9, wait_ms: 0 });
        assert!(leader.replica.state.for_reads().read(&read, &leader.replica.store).is_err(), "{missing}");
    }
}

#[test]
fn shards_can_be_listed_and_read_after_a_time_based_rollover() {
    let mut leader = leader_with_view(StreamView::KeysOnly);
    let roll =
        |leader: &mut Leader, roll_before_ms| send_write(leader, MaintainStreams { roll_before_ms, drop_before_ms: 0 });
    write(&mut leader, "put a=1");
    roll(&mut leader, 1_001);
    write_at(&mut leader, 2_000, "put a=2");
    write_at(&mut leader, 3_000, "put a=3");
    assert!(changes_nothing(&mut leader, MaintainStreams { roll_before_ms: 1_001, drop_before_ms: 1_000 }));
    roll(&mut leader, 1_002);
    send_write(&mut leader, table_with_streams(2, &[(STREAM.0, StreamView::KeysOnly, true)]));

    let ids = [1_000, 1_001, 3_000].map(|created_ms| ShardId { created_ms, tail: PARTITION.0 as u32 });
    let shard = |at: usize, starting, closed: Option<(u64, u64)>| Shard {
        id: ids[at],
        parent: ids[..at].last().copied(),
        starting: SequenceNumber(starting),
        closed: closed.map(|(ending, at_ms)| ShardClose { ending: SequenceNumber(ending), at_ms }),
        ranges: Vec::new(),
    };
    let all = [shard(0, 1, Some((1, 1_000))), shard(1, 2, Some((3, 3_000))), shard(2, 4, None)];
    for (after, shards_max, expected) in
        [(None, 9, 0..3), (None, 2, 0..2), (Some(ids[0]), 1, 1..2), (Some(ids[2]), 9, 3..3)]
    {
        assert_eq!(ask(&leader, DescribeShards { stream: STREAM, after, shards_max }), all[expected]);
    }
    for (created_ms, positions) in [(0, [1, 2, 4]), (2_001, [2, 3, 4]), (3_001, [2, 4, 4])] {
        assert_eq!(ids.map(|id| find(&leader, id, ShardPosition::Since { created_ms }).unwrap()), positions);
    }
    assert_eq!(
        [2, 3].map(|from| read(&leader, STREAM, ids[1], from, 1).unwrap().next),
        [Some(SequenceNumber(3)), None]
    );
    assert_eq!(find(&leader, ids[1], ShardPosition::After(SequenceNumber(1))), Err(Refusal::Trimmed));

    write_at(&mut leader, 4_000, "put a=4");
    send_write(&mut leader, MaintainStreams { roll_before_ms: 3_000, drop_before_ms: 1_001 });
    assert_eq!(
        shards(&leader, STREAM),
        all[1..],
        "the first shard is dropped, and the open shard is too young to roll over"
    );
}

#[test]
fn old_stream_keeps_its_view_type_and_close_time_after_a_new_stream_is_enabled() {
    let (old, new) = ((STREAM.0, StreamView::NewImage, false), (600, StreamView::OldImage, true));
    let mut leader = leader_with_view(old.1);
    write_at(&mut leader, 2_000, "put a=1 n=1");
    describe(&mut leader, table_with_streams(2, &[old, new]));
    leader.now_ms = 3_000;
    leader.evaluate(&command("delete a=1"));
    leader.now_ms = 4_000;
    send_write(&mut leader, Close);
    let of = |label| {
        let [shard] = shards(&leader, StreamLabel(label)).try_into().expect("one shard");
        let [record] = read_all(&leader, StreamLabel(label), &shard, 9).0.try_into().expect("one record");
        (format_record(&record), record.created_ms, shard.closed.map(|closed| closed.at_ms))
    };
    assert_eq!(of(old.0), ("insert a=1: - => a=1 n=1".to_owned(), 2_000, Some(2_001)));
    assert_eq!(of(new.0), ("remove a=1: a=1 n=1 => -".to_owned(), 4_000, Some(4_000)));
    send_write(&mut leader, MaintainStreams { roll_before_ms: 0, drop_before_ms: 4_001 });
    assert!(!leader.replica.state.has_streams());
}

#[test]
fn write_is_rejected_once_the_change_log_reaches_its_size_limit_if_a_stream_is_enabled() {
    let chains = RetainChains { last: ChainId(1), chains: [ChainId(1)].into() };
    for (has_stream, bytes, expected) in [
        (true, STREAM_BYTES_MAX - 1, None),
        (true, STREAM_BYTES_MAX, Some(Refusal::StreamFull)),
        (false, STREAM_BYTES_MAX, None),
    ] {
        let mut leader = Leader::of(table(false, has_stream));
        send_write(&mut leader, chains.clone());
        write(&mut leader, "put a=1");
        leader.replica.state.progress.change_bytes = bytes;
        assert_eq!(refusal(&mut leader, command("put a=2")), expected);
    }
}
