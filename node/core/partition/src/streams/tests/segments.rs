//! Tests of stream records that have moved to the archive.

use super::*;
use stator_changelog::StreamSegment;
use stator_commands::streams::AddSegment;

/// Returns a leader with records 1 to 3 in a closed shard and 4 to 6 in an open one. Record `n` was created at the time
/// `10_000 * n`.
fn two_shards() -> (Leader, [ShardId; 2]) {
    let mut leader = Leader::of(table_with_streams(1, &[(STREAM.0, StreamView::NewImage, true)]));
    for number in 1..=6 {
        leader.now_ms = 10_000 * number;
        write(&mut leader, &format!("put a={number}"));
        if number == 3 {
            maintain_streams(&mut leader, 0);
        }
    }
    let listed = shards(&leader, STREAM);
    (leader, [listed[0].id, listed[1].id])
}

/// Adds a segment, and returns the first record that the change log has afterwards.
fn add(leader: &mut Leader, shard: ShardId, first: u64, last: u64) -> Option<u64> {
    let (last_created_ms, first, last) = (10_000 * last, SequenceNumber(first), SequenceNumber(last));
    let segment =
        StreamSegment { shard, first, last, last_created_ms, expires_ms: 0, index_sha256: [0; 32], index_bytes: 0 };
    leader.write(&AddSegment { stream: STREAM, segment }.into()).expect("the command is never refused");
    leader.replica.state.changes().map(|(first, _)| first.0)
}

/// Returns the first record of the segment that the command is referred to, if any.
fn referred_to(leader: &Leader, command: impl Into<Command>) -> Option<u64> {
    match leader.read(&command.into()).expect("the shard is listed") {
        Reply::InArchive(read) => Some(read.segment.first.0),
        _ => None,
    }
}

#[test]
fn segment_trims_the_log_only_if_it_starts_with_the_oldest_record_and_stays_in_its_shard() {
    let (mut leader, [closed, open]) = two_shards();
    for (shard, first, last) in [(closed, 2, 3), (closed, 1, 4), (open, 4, 5), (open, 1, 2)] {
        assert_eq!(add(&mut leader, shard, first, last), Some(1), "{first} to {last}");
    }
    assert_eq!(add(&mut leader, closed, 1, 2), Some(3));
    assert_eq!(add(&mut leader, closed, 1, 3), Some(3), "a deposed leader's upload is ignored");
    assert_eq!(add(&mut leader, closed, 3, 3), Some(4));
    assert_eq!(add(&mut leader, open, 4, 6), None);
    write(&mut leader, "put a=7");
    maintain_streams(&mut leader, 0);
    assert_eq!(leader.replica.state.changes(), Some((SequenceNumber(7), SequenceNumber(7))));
}

#[test]
fn reads_are_referred_to_the_archive_only_for_archived_records() {
    let (mut leader, [closed, open]) = two_shards();
    for (shard, first, last) in [(closed, 1, 2), (closed, 3, 3), (open, 4, 4)] {
        add(&mut leader, shard, first, last);
    }
    let from =
        |shard, from| ReadShard { stream: STREAM, shard, from: SequenceNumber(from), records_max: 9, wait_ms: 0 };
    let reads = [(closed, 2), (closed, 3), (closed, 4), (open, 4), (open, 5)];
    assert_eq!(reads.map(|(shard, at)| referred_to(&leader, from(shard, at))), [Some(1), Some(3), None, Some(4), None]);
    assert_eq!(read(&leader, STREAM, closed, 4, 9).map(|page| page.next), Ok(None));

    let since = |created_ms| ShardPosition::Since { created_ms };
    assert_eq!(referred_to(&leader, FindRecord { stream: STREAM, shard: closed, position: since(20_001) }), Some(3));
    assert_eq!(find(&leader, closed, since(30_001)), Ok(4));
    assert_eq!([40_001, 50_001].map(|ms| find(&leader, open, since(ms))), [Ok(5), Ok(6)]);

    maintain_streams(&mut leader, 40_000);
    let segments = leader.replica.state.parts.streams.get(STREAM).map(|lineage| lineage.segments().len());
    assert_eq!(segments, Some(1), "a shard's segments are dropped with it");
}
