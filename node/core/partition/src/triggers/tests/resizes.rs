//! Tests of shards and event source mappings across splits and merges.

use super::*;
use crate::test_helpers::{ask, resize, send_write};
use stator_catalog::TableDescription;
use stator_changelog::Shard;
use stator_commands::{
    resize::Drain,
    streams::{DescribeShards, MaintainStreams, ReadShard},
};
use stator_item::Token;

const MIDDLE: Option<Token> = Some(Token(1 << 63));

fn shards(leader: &Leader) -> Vec<Shard> {
    ask(leader, DescribeShards { stream: STREAM, after: None, shards_max: 9 })
}

#[test]
fn split_closes_the_shard_and_the_source_serves_it_until_it_is_dropped() {
    let mut source = leader_with_records(3);
    // The rollover gives the open shard an id that is ahead of the clock.
    send_write(&mut source, MaintainStreams { roll_before_ms: u64::MAX, drop_before_ms: 0 });
    let successors = resize(&mut [&mut source], MIDDLE);
    let [first, parent] = shards(&source).try_into().unwrap();
    assert_eq!(parent.closed.map(|closed| closed.ending), Some(SequenceNumber(3)));
    for successor in &successors {
        let [child] = shards(successor).try_into().unwrap();
        assert_eq!((child.parent, child.starting, child.closed), (Some(parent.id), SequenceNumber(4), None));
        assert!(child.id > parent.id, "a child shard must sort after its parent");
    }
    let read =
        ask(&source, ReadShard { stream: STREAM, shard: first.id, from: first.starting, records_max: 9, wait_ms: 0 });
    assert_eq!((read.records.len(), read.next), (3, None));
    assert!(!ask(&source, Drain::All));
    send_write(&mut source, MaintainStreams { roll_before_ms: 0, drop_before_ms: u64::MAX });
    assert!(ask(&source, Drain::All));
}

#[test]
fn successors_have_no_shards_of_a_disabled_stream_but_keep_its_mappings() {
    let mut source = leader_with_records(2);
    begin(&mut source, StartingPosition::TrimHorizon);
    send_write(&mut source, TableDescription { version: 2, ..table(false, false) });
    let [mut left, mut right] = resize(&mut [&mut source], MIDDLE).try_into().ok().unwrap();
    assert!(!left.replica.state.has_streams() && !right.replica.state.has_streams());
    let merged = resize(&mut [&mut left, &mut right], None).remove(0);
    assert_eq!(stored_trigger(&merged).unwrap().position, TriggerPosition::at(None, SequenceNumber(2)));
}

#[test]
fn mapping_is_drained_only_after_it_has_left_the_last_shard_of_the_source() {
    let mut source = leader_with_records(2);
    begin(&mut source, StartingPosition::TrimHorizon);
    send_write(&mut source, TriggerChange::Open { mapping: MAPPING, session: 1 });
    let in_shard = stored_trigger(&source).unwrap().position;
    for successor in resize(&mut [&mut source], MIDDLE) {
        let position = TriggerPosition::at(None, SequenceNumber(2));
        assert_eq!(
            stored_trigger(&successor),
            Some(Trigger { stream: STREAM, session: 0, is_disabled: false, position })
        );
    }
    let no_shard = TriggerPosition::at(None, SequenceNumber(0));
    for (position, is_drained) in [(to(&no_shard, 1), false), (to(&in_shard, 2), false), (to(&no_shard, 2), true)] {
        send_write(&mut source, TriggerChange::Move { mapping: MAPPING, session: 1, position });
        assert_eq!(ask(&source, Drain::Mapping(MAPPING)), is_drained);
    }
    send_write(&mut source, TriggerChange::End { mapping: MAPPING });
    assert!(!ask(&source, Drain::Mapping(MAPPING)), "a deleted mapping must not begin in the successors");
    for (starting, is_drained) in [(StartingPosition::TrimHorizon, false), (StartingPosition::Latest, true)] {
        begin(&mut source, starting);
        assert_eq!(ask(&source, Drain::Mapping(MAPPING)), is_drained);
        send_write(&mut source, TriggerChange::End { mapping: MAPPING });
    }
}

#[test]
fn source_without_shards_is_drained_only_after_its_mappings_have_skipped_the_expired_records() {
    let mut source = leader_with_records(2);
    begin(&mut source, StartingPosition::TrimHorizon);
    resize(&mut [&mut source], MIDDLE);
    send_write(&mut source, MaintainStreams { roll_before_ms: 0, drop_before_ms: u64::MAX });
    assert!(!ask(&source, Drain::All));
    send_write(&mut source, TriggerChange::Open { mapping: MAPPING, session: 1 });
    let position = Box::new(TriggerPosition::at(None, SequenceNumber(2)));
    send_write(&mut source, TriggerChange::Move { mapping: MAPPING, session: 1, position });
    assert!(ask(&source, Drain::All));
}
