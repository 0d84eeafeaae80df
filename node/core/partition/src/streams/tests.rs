//! Tests of a partition's streams: the records in shards, and how shards are opened, rolled over, closed and dropped.

mod limits;
mod segments;

use crate::testing::{
    Leader, STREAM, command, item, show_item,
    successors::{merge, split},
    table,
};
use bytes::Bytes;
use proptest::prelude::*;
use stator_catalog::{StreamDescription, StreamLabel, StreamStatus, StreamView, TableDescription};
use stator_changelog::{SequenceNumber, Shard, ShardId};
use stator_commands::{
    Close, Command, Refusal, Reply,
    streams::{
        DescribeShards, FindRecord, MaintainStreams, RECORDS_BYTES_MAX, ReadShard, ShardPosition, ShardRecords,
        StreamRecord,
    },
};
use stator_item::Token;
use std::collections::BTreeMap;

fn table_with_streams(version: u64, streams: &[(u64, StreamView, bool)]) -> TableDescription {
    let mut described = table(false, false);
    described.version = version;
    described.streams = streams
        .iter()
        .map(|(label, view, enabled)| StreamDescription {
            label: StreamLabel(*label),
            view: *view,
            status: if *enabled { StreamStatus::Enabled } else { StreamStatus::Disabling },
        })
        .collect();
    described
}

fn describe(leader: &mut Leader, description: TableDescription) {
    leader.now_ms += 1;
    leader.write(&Command::Describe(Box::new(description))).expect("a newer description is accepted");
}

fn write(leader: &mut Leader, line: &str) {
    leader.write(&command(line)).expect("the write succeeds");
}

/// Advances the clock, rolls over all non-empty open shards, and drops the shards closed before `drop_before_ms`.
fn maintain_streams(leader: &mut Leader, drop_before_ms: u64) {
    leader.now_ms += 10;
    let roll_before_ms = leader.now_ms;
    leader
        .write(&Command::MaintainStreams(MaintainStreams { roll_before_ms, drop_before_ms }))
        .expect("stream maintenance succeeds");
}

fn shards(leader: &Leader, stream: StreamLabel) -> Vec<Shard> {
    match leader.read(&Command::DescribeShards(DescribeShards { stream, after: None, shards_max: 100 })) {
        Ok(Reply::Shards(shards)) => shards,
        other => panic!("{other:?}"),
    }
}

fn find(leader: &Leader, shard: ShardId, position: ShardPosition) -> Result<u64, Refusal> {
    match leader.read(&Command::FindRecord(FindRecord { stream: STREAM, shard, position })) {
        Ok(Reply::RecordPosition(sequence)) => Ok(sequence.0),
        Err(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn read(
    leader: &Leader,
    stream: StreamLabel,
    shard: ShardId,
    from: u64,
    records_max: u64,
) -> Result<ShardRecords, Refusal> {
    let from = SequenceNumber(from);
    match leader.read(&Command::ReadShard(Box::new(ReadShard { stream, shard, from, records_max, wait_ms: 0 }))) {
        Ok(Reply::ShardRecords(read)) => Ok(*read),
        Err(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

/// Reads a whole shard in pages of `records_max`. Returns the records and whether the shard is closed.
fn read_all(leader: &Leader, stream: StreamLabel, shard: &Shard, records_max: u64) -> (Vec<StreamRecord>, bool) {
    let (mut found, mut from) = (Vec::new(), shard.starting);
    loop {
        let read = read(leader, stream, shard.id, from.0, records_max).expect("a listed shard is readable");
        let is_empty = read.records.is_empty();
        assert!(read.records.len() as u64 <= records_max);
        found.extend(read.records);
        match read.next {
            None => return (found, true),
            Some(_) if is_empty => return (found, false),
            Some(next) => from = next,
        }
    }
}

fn format_record(record: &StreamRecord) -> String {
    let image = |image: &Option<Bytes>| image.as_ref().map_or_else(|| "-".to_owned(), |image| show_item(image));
    let kind = format!("{:?}", record.kind).to_lowercase();
    format!("{kind} {}: {} => {}", show_item(&record.keys), image(&record.old_image), image(&record.new_image))
}

#[test]
fn stream_records_contain_only_the_images_of_the_view_type() {
    for (view, bytes, expected) in [
        (StreamView::KeysOnly, 3, "modify a=1: - => -"),
        (StreamView::NewImage, 3 + 6, "modify a=1: - => a=1 n=2"),
        (StreamView::OldImage, 3 + 6, "modify a=1: a=1 n=1 => -"),
        (StreamView::NewAndOldImages, 3 + 6 + 6, "modify a=1: a=1 n=1 => a=1 n=2"),
    ] {
        let mut leader = Leader::of(table_with_streams(1, &[(STREAM.0, view, true)]));
        for line in ["put a=1 n=1", "put a=1 n=1", "put a=1 n=2", "delete a=2"] {
            write(&mut leader, line);
        }
        let shard = shards(&leader, STREAM).remove(0);
        let (records, has_end) = read_all(&leader, STREAM, &shard, 100);
        assert_eq!(records.len(), 2, "a write that changes nothing must not produce a record");
        assert!(!has_end);
        assert_eq!((format_record(&records[1]).as_str(), records[1].size_bytes), (expected, bytes), "{view:?}");
    }
}

#[test]
fn stream_shard_is_closed_and_replaced_by_a_child_shard_only_if_it_has_records() {
    let mut leader = Leader::of(table(false, true));
    maintain_streams(&mut leader, 0);
    assert_eq!(shards(&leader, STREAM).len(), 1, "an empty shard must not roll over");
    write(&mut leader, "put a=1 n=1");
    maintain_streams(&mut leader, 0);
    maintain_streams(&mut leader, 0);
    let [parent, child] = shards(&leader, STREAM).try_into().expect("two shards");
    assert_eq!(child.parent, Some(parent.id));
    assert!(parent.id < child.id && child.closed.is_none());
    assert_eq!(parent.ending_sequence_number(), Some(SequenceNumber(1)));
    write(&mut leader, "put a=1 n=2");
    let read_of = |shard: &Shard| read_all(&leader, STREAM, shard, 1);
    assert_eq!(read_of(&parent).0.iter().map(format_record).collect::<Vec<_>>(), ["insert a=1: - => a=1 n=1"]);
    assert!(read_of(&parent).1, "reading a closed shard must reach its end");
    assert_eq!(read_of(&child).0.iter().map(format_record).collect::<Vec<_>>(), ["modify a=1: a=1 n=1 => a=1 n=2"]);
    assert!(!read_of(&child).1);
    // Listing with `after` returns only the shards with a greater id.
    let after_parent =
        Command::DescribeShards(DescribeShards { stream: STREAM, after: Some(parent.id), shards_max: 100 });
    assert_eq!(leader.read(&after_parent), Ok(Reply::Shards(vec![child])));
}

#[test]
fn shard_iterator_positions_resolve_to_sequence_numbers_and_invalid_ones_are_rejected() {
    let mut leader = Leader::of(table(false, true));
    write(&mut leader, "put a=1 n=1");
    write(&mut leader, "put a=1 n=2");
    maintain_streams(&mut leader, 0);
    write(&mut leader, "put a=1 n=3");
    let [parent, child] = shards(&leader, STREAM).try_into().expect("two shards");
    let at = |sequence| ShardPosition::At(SequenceNumber(sequence));
    let after = |sequence| ShardPosition::After(SequenceNumber(sequence));
    for (shard, position, expected) in [
        (&parent, ShardPosition::First, Ok(1)),
        (&parent, ShardPosition::End, Ok(3)),
        (&parent, at(2), Ok(2)),
        (&parent, after(2), Ok(3)),
        (&child, ShardPosition::First, Ok(3)),
        (&child, ShardPosition::End, Ok(4)),
        (&child, at(2), Err(Refusal::Trimmed)),
    ] {
        assert_eq!(find(&leader, shard.id, position), expected, "{position:?}");
    }
    for beyond in [at(3), after(3), at(u64::MAX)] {
        assert!(matches!(find(&leader, parent.id, beyond), Err(Refusal::Invalid(_))), "{beyond:?}");
    }
    let unknown = ShardId { created_ms: 1, tail: 0 };
    assert_eq!(find(&leader, unknown, ShardPosition::First), Err(Refusal::NoSuchShard));
    assert_eq!(read(&leader, STREAM, unknown, 1, 1), Err(Refusal::NoSuchShard));
    assert_eq!(read(&leader, StreamLabel(1), parent.id, 1, 1), Err(Refusal::NoSuchShard));
    assert_eq!(read(&leader, STREAM, child.id, 2, 1), Err(Refusal::Trimmed));
    let end = read(&leader, STREAM, parent.id, 3, 1).expect("reading just after the last record succeeds");
    assert_eq!((end.records.len(), end.next), (0, None));
}

#[test]
fn shard_lookup_by_time_finds_the_first_record_created_at_or_after_that_time() {
    let mut leader = Leader::of(table(false, true));
    for number in 1..=20 {
        leader.now_ms += number % 3;
        write(&mut leader, &format!("put a={number} n=1"));
    }
    let shard = shards(&leader, STREAM).remove(0);
    let (records, _) = read_all(&leader, STREAM, &shard, 100);
    for created_ms in 990..leader.now_ms + 3 {
        let expected =
            records.iter().find(|record| record.created_ms >= created_ms).map_or(21, |record| record.sequence.0);
        assert_eq!(find(&leader, shard.id, ShardPosition::Since { created_ms }), Ok(expected), "{created_ms}");
    }
}

#[test]
fn disabled_stream_stays_readable_until_its_shards_expire() {
    let mut leader = Leader::of(table(false, true));
    write(&mut leader, "put a=1 n=1");
    maintain_streams(&mut leader, 0);
    let other = StreamLabel(600);
    let old = (STREAM.0, StreamView::NewAndOldImages, false);
    describe(&mut leader, table_with_streams(2, &[old]));
    write(&mut leader, "put a=1 n=2");
    assert_eq!(
        leader.replica.state.changes(),
        Some((SequenceNumber(1), SequenceNumber(1))),
        "no record is written while no stream is enabled"
    );
    describe(&mut leader, table_with_streams(3, &[old, (other.0, StreamView::KeysOnly, true)]));
    write(&mut leader, "put a=1 n=3");

    let [parent, child] = shards(&leader, STREAM).try_into().expect("two shards");
    assert_eq!(read_all(&leader, STREAM, &parent, 10).0.len(), 1);
    assert_eq!(
        read_all(&leader, STREAM, &child, 10),
        (Vec::new(), true),
        "later writes must not appear in the disabled stream"
    );
    assert_eq!(
        find(&leader, child.id, ShardPosition::At(child.starting)),
        Ok(2),
        "the starting sequence number of an empty shard is a valid position"
    );
    let [new] = shards(&leader, other).try_into().expect("one shard");
    assert_eq!((new.parent, read_all(&leader, other, &new, 10).0.len()), (None, 1));

    let closed_ms = child.closed.expect("the child shard is closed").at_ms;
    maintain_streams(&mut leader, closed_ms);
    assert_eq!(shards(&leader, STREAM), [child]);
    assert_eq!(leader.replica.state.changes().map(|(first, _)| first), Some(SequenceNumber(2)));
    maintain_streams(&mut leader, closed_ms + 1);
    assert_eq!(shards(&leader, STREAM), []);
    assert_eq!(read_all(&leader, other, &new, 10).0.len(), 1);
}

#[test]
fn stream_stays_readable_after_its_table_is_deleted() {
    let mut leader = Leader::of(table(false, true));
    write(&mut leader, "put a=1 n=1");
    leader.write(&Command::Close(Close)).expect("the partition closes");
    let shard = shards(&leader, STREAM).remove(0);
    let (records, has_end) = read_all(&leader, STREAM, &shard, 10);
    assert_eq!((records.len(), has_end), (1, true));
    maintain_streams(&mut leader, u64::MAX);
    assert_eq!(shards(&leader, STREAM), []);
    assert_eq!(leader.replica.state.changes(), None);
}

#[test]
fn stream_at_its_size_quota_throttles_only_writes_that_produce_records() {
    let mut leader = Leader::of(table(false, true));
    write(&mut leader, "put a=1 n=1");
    leader.replica.state.progress.change_bytes += STREAM_BYTES_MAX;
    assert_eq!(leader.evaluate(&command("put a=1 n=2")).reply, Err(Refusal::StreamFull));
    assert!(leader.evaluate(&command("put a=1 n=1")).reply.is_ok(), "a write that changes nothing is not throttled");
}

#[test]
fn shard_read_stops_at_the_byte_limit() {
    let mut leader = Leader::of(table(false, true));
    let text = "x".repeat(300 * 1024);
    for number in 1..=8 {
        write(&mut leader, &format!("put a={number} s={text}"));
    }
    let shard = shards(&leader, STREAM).remove(0);
    let first = read(&leader, STREAM, shard.id, 1, 1_000).expect("a listed shard is readable");
    assert_eq!(first.records.len(), 3);
    assert!(first.records.iter().map(|record| record.size_bytes).sum::<u64>() <= RECORDS_BYTES_MAX);
    assert_eq!(read_all(&leader, STREAM, &shard, 1_000).0.len(), 8);
}

#[derive(Clone, Debug)]
enum Step {
    Write(String),
    Roll,
    /// Disables the current stream and enables a new one.
    ReplaceStream,
    Wait(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let write = (0..3u8, 0..3u8, 0..4u8).prop_map(|(key, value, verb)| {
        Step::Write(match verb {
            0 => format!("delete a={key}"),
            1 => format!("update a={key} SET n = :{value}"),
            _ => format!("put a={key} n={value}"),
        })
    });
    let step = prop_oneof![
        10 => write,
        2 => Just(Step::Roll),
        1 => Just(Step::ReplaceStream),
        2 => (0..5u64).prop_map(Step::Wait)
    ];
    proptest::collection::vec(step, 0..80)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Reading a stream's shards in order returns every write made while the stream was enabled, in order and exactly
    /// once.
    #[test]
    fn shards_contain_every_write_exactly_once_and_in_order(steps in steps(), records_max in 1..7u64) {
        let view = StreamView::NewAndOldImages;
        let mut streams = vec![(STREAM.0, view, true)];
        let mut leader = Leader::of(table_with_streams(1, &streams));
        let mut items: BTreeMap<String, String> = BTreeMap::new();
        let mut expected: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for step in steps {
            match step {
                Step::Write(line) => {
                    write(&mut leader, &line);
                    let (verb, rest) = line.split_once(' ').expect("the line starts with a verb");
                    let key = rest.split_whitespace().next().expect("the line has a key").to_owned();
                    let new = match verb {
                        "delete" => None,
                        "update" => Some(format!("{key} n={}", rest.rsplit(':').next().expect("the update has a \
                            value"))),
                        _ => Some(rest.to_owned()),
                    };
                    let old = match &new {
                        Some(new) => items.insert(key.clone(), new.clone()),
                        None => items.remove(&key),
                    };
                    let kind = match (&old, &new) {
                        (None, Some(_)) => "insert",
                        (Some(old), Some(new)) if old != new => "modify",
                        (Some(_), None) => "remove",
                        _ => continue,
                    };
                    let image = |image: Option<String>| image.unwrap_or_else(|| "-".to_owned());
                    let record = format!("{kind} {key}: {} => {}", image(old), image(new));
                    expected.entry(streams.last().expect("there is a stream").0).or_default().push(record);
                }
                Step::Roll => maintain_streams(&mut leader, 0),
                Step::ReplaceStream => {
                    streams.last_mut().expect("there is a stream").2 = false;
                    let version = 2 * streams.len() as u64;
                    describe(&mut leader, table_with_streams(version, &streams));
                    streams.push((STREAM.0 + streams.len() as u64, view, true));
                    describe(&mut leader, table_with_streams(version + 1, &streams));
                }
                Step::Wait(ms) => leader.now_ms += ms,
            }
        }
        for (label, ..) in streams {
            let label = StreamLabel(label);
            let (mut found, mut last, mut parent) = (Vec::new(), None, None);
            for shard in shards(&leader, label) {
                prop_assert_eq!(shard.parent, parent);
                parent = Some(shard.id);
                let (records, has_end) = read_all(&leader, label, &shard, records_max);
                prop_assert_eq!(has_end, shard.closed.is_some());
                for record in records {
                    prop_assert!(
                        record.sequence >= shard.starting && last < Some((record.sequence, record.created_ms))
                    );
                    prop_assert!(shard.ending_sequence_number().is_none_or(|ending| record.sequence <= ending));
                    last = Some((record.sequence, record.created_ms));
                    found.push(format_record(&record));
                }
            }
            prop_assert_eq!(found, expected.remove(&label.0).unwrap_or_default());
        }
        let checked = crate::check::check(&leader.replica.state, &leader.replica.store).expect("rows can be read");
        prop_assert!(checked.findings.is_empty(), "{checked:?}");
    }
}

#[test]
fn stream_record_keys_are_the_key_attributes_of_the_item() {
    let mut leader = Leader::of(table(true, true));
    write(&mut leader, "put a=1 r=2 x=3");
    let shard = shards(&leader, STREAM).remove(0);
    let (records, _) = read_all(&leader, STREAM, &shard, 10);
    assert_eq!(records[0].keys, Bytes::from(stator_item::row::item_encoding(&item("a=1 r=2"))));
}

#[test]
fn shard_is_due_for_rollover_or_drop_only_if_older_than_the_cutoff() {
    assert!(!Leader::of(table(false, false)).replica.state.has_streams());
    let mut leader = Leader::of(table(false, true));
    assert!(leader.replica.state.has_streams());
    write(&mut leader, "put a=1");
    let opened_ms = shards(&leader, STREAM)[0].id.created_ms;
    assert_eq!([0, 1].map(|ms| leader.replica.state.are_streams_due(opened_ms + ms, 0)), [false, true]);
    maintain_streams(&mut leader, 0);
    let closed_ms = shards(&leader, STREAM)[0].closed.expect("the shard has rolled over").at_ms;
    assert_eq!([0, 1].map(|ms| leader.replica.state.are_streams_due(0, closed_ms + ms)), [false, true]);
}

/// The size of its stream records at which the tests' leader is told that the stream quota is used up.
pub(crate) const STREAM_BYTES_MAX: u64 = 16 << 30;

pub(crate) fn stream_bytes(state: &crate::PartitionState) -> u64 {
    super::local_shards(state).iter().map(|local| local.bytes).sum()
}

#[test]
fn many_merged_shards_become_one_only_after_a_retention_period_without_records() {
    for (merges, has_record, is_expired, expected) in
        [(8, false, true, 1), (8, false, false, 9), (8, true, true, 9), (7, false, true, 8)]
    {
        let mut leader = Leader::of(table(false, true));
        for number in 1..=merges {
            let [mut left, mut right] = split(&mut leader, Token(number << 60));
            leader = merge(&mut left, &mut right);
        }
        if has_record {
            write(&mut leader, "put a=1 n=1");
        }
        maintain_streams(&mut leader, if is_expired { u64::MAX } else { 0 });
        let open = shards(&leader, STREAM).pop().expect("the stream has an open shard");
        assert_eq!((open.listed().len(), open.closed), (expected, None));
    }
}
