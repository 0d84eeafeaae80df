//! Tests of each command that changes an event source mapping, including late and duplicate commands and multiple
//! mappings.

use super::*;
use crate::{parts::Part, test_helpers::*};
use stator_changelog::ShardId;
use stator_commands::{
    streams::{DescribeShards, MaintainStreams},
    triggers::{FINISHED_MAX, RETRIES_MAX, Retry, SequenceRange},
};

fn start_trigger(mapping: MappingId, starting: StartingPosition, is_disabled: bool) -> StartTrigger {
    StartTrigger { mapping, stream: STREAM, starting, is_disabled }
}

/// Returns a leader with five stream records, and an event source mapping at the start of the stream whose delivery
/// task has session id 1.
fn opened() -> (Leader, Trigger) {
    let mut leader = leader_with_records(5);
    begin(&mut leader, StartingPosition::TrimHorizon);
    send_write(&mut leader, TriggerChange::Open { mapping: MAPPING, session: 1 });
    let trigger = stored_trigger(&leader).expect("the mapping exists");
    (leader, trigger)
}

fn moves(session: u64, position: Box<TriggerPosition>) -> TriggerChange {
    TriggerChange::Move { mapping: MAPPING, session, position }
}

fn range(first: u64, last: u64) -> SequenceRange {
    SequenceRange { first: SequenceNumber(first), last: SequenceNumber(last) }
}

#[test]
fn new_mapping_starts_at_the_oldest_record_for_trim_horizon_and_at_the_end_for_latest() {
    let mut leader = leader_with_records(1);
    for drop_before_ms in [u64::MAX, 0] {
        send_write(&mut leader, MaintainStreams { roll_before_ms: u64::MAX, drop_before_ms });
        write_all(&mut leader, ["update a=1 ADD n :1"]);
    }
    let shards = ask(&leader, DescribeShards { stream: STREAM, after: None, shards_max: 9 });
    let assert_begins = |leader: &mut Leader, expected: [(Option<ShardId>, u64); 2]| {
        let starts = [(StartingPosition::TrimHorizon, false), (StartingPosition::Latest, true)];
        for ((starting, is_disabled), (shard, done)) in starts.into_iter().zip(expected) {
            send_write(leader, start_trigger(MAPPING, starting, is_disabled));
            let position = TriggerPosition::at(shard, SequenceNumber(done));
            assert_eq!(stored_trigger(leader), Some(Trigger { stream: STREAM, session: 0, is_disabled, position }));
            send_write(leader, TriggerChange::End { mapping: MAPPING });
        }
    };
    assert_begins(&mut leader, [(Some(shards[0].id), 1), (Some(shards[1].id), 3)]);
    send_write(&mut leader, Close);
    assert_begins(&mut leader, [(Some(shards[0].id), 1), (None, 3)]);
    send_write(&mut leader, MaintainStreams { roll_before_ms: 0, drop_before_ms: u64::MAX });
    assert_begins(&mut leader, [(None, 3); 2]);
}

#[test]
fn trigger_checkpoint_is_unchanged_by_disabling_and_re_enabling_the_mapping() {
    let (mut leader, initial) = opened();
    let position = TriggerPosition {
        finished: vec![range(2, 3)],
        retries: vec![Retry { records: range(1, 1), attempts: 2 }],
        window: Some(TriggerWindow { start_ms: 7, state: "{}".into() }),
        ..initial.position
    };
    let moved = |session| moves(session, Box::new(position.clone()));
    for (change, session, is_disabled) in [
        (moved(1), 1, false),
        (TriggerChange::Disable { mapping: MAPPING }, 0, true),
        (TriggerChange::Open { mapping: MAPPING, session: 7 }, 7, false),
        // The ids of a mapping's delivery sessions are not ordered, so a session with a lower id can replace one with a
        // higher id.
        (TriggerChange::Open { mapping: MAPPING, session: 2 }, 2, false),
    ] {
        send_write(&mut leader, change.clone());
        assert_eq!(
            stored_trigger(&leader),
            Some(Trigger { stream: STREAM, session, is_disabled, position: position.clone() })
        );
        assert!(matches!(change, TriggerChange::Open { .. }) || changes_nothing(&mut leader, change));
        assert!([0, 9].into_iter().all(|session| is_invalid(&mut leader, moved(session))));
    }
    assert!(is_invalid(&mut leader, moves(2, to(&initial.position, 6))), "a move beyond the last record must fail");
    send_write(&mut leader, TriggerChange::End { mapping: MAPPING });
    assert!(changes_nothing(&mut leader, TriggerChange::End { mapping: MAPPING }));
    assert!(is_invalid(&mut leader, moved(2)) && is_invalid(&mut leader, TriggerChange::Disable { mapping: MAPPING }));
}

#[test]
fn mapping_change_superseded_within_the_same_log_entry_has_no_effect() {
    let (mut leader, initial) = opened();
    send_writes(&mut leader, [4, 2].map(|done| moves(1, to(&initial.position, done))));
    send_writes(&mut leader, [TriggerChange::Disable { mapping: MAPPING }, moves(1, to(&initial.position, 5))]);
    assert_eq!(stored_trigger(&leader).expect("the mapping exists").position.done, SequenceNumber(4));
    send_writes(
        &mut leader,
        [TriggerChange::End { mapping: MAPPING }, TriggerChange::Open { mapping: MAPPING, session: 2 }],
    );
    assert_eq!(stored_trigger(&leader), None);
    send_writes(
        &mut leader,
        [StartingPosition::TrimHorizon, StartingPosition::Latest].map(|at| start_trigger(MAPPING, at, false)),
    );
    assert_eq!(stored_trigger(&leader), Some(Trigger { session: 0, ..initial }));
}

#[test]
fn partition_reports_pending_work_until_its_event_source_mappings_process_all_records() {
    let (mut leader, initial) = opened();
    let other = DescribeTrigger { mapping: MappingId(1) };
    send_write(&mut leader, start_trigger(other.mapping, StartingPosition::Latest, false));
    let before = ask(&leader, other);
    send_write(&mut leader, moves(1, to(&initial.position, 4)));
    assert!(leader.replica.state.has_unconsumed_changes());
    send_write(&mut leader, moves(1, Box::new(TriggerPosition::at(None, SequenceNumber(4)))));
    assert!(!leader.replica.state.has_unconsumed_changes(), "the mapping has reached the end of its stream");
    send_write(&mut leader, TriggerChange::End { mapping: MAPPING });
    assert!(before.is_some() && ask(&leader, other) == before);
}

#[test]
fn mapping_checkpoint_is_invalid_if_its_processed_ranges_are_unsorted_or_adjacent() {
    let before = TriggerPosition::at(None, SequenceNumber(2));
    for (finished, follows) in [
        (vec![range(4, 4), range(6, 9)], true),
        (vec![range(3, 4)], false),
        (vec![range(5, 4)], false),
        (vec![range(4, 6), range(7, 9)], false),
        (vec![range(8, 9), range(4, 5)], false),
    ] {
        let position = TriggerPosition { finished, ..before.clone() };
        assert_eq!(position.follows(&before), follows, "{position:?}");
    }
    let shard = Some(ShardId { created_ms: 1, tail: 2 });
    let mut full =
        TriggerPosition::new(shard, SequenceNumber(9_000), (1..2_000).map(|open| SequenceNumber(2 * open + 1)));
    full.retries = vec![Retry { records: range(3, 3), attempts: 1 }; RETRIES_MAX];
    full.window = Some(TriggerWindow { start_ms: 0, state: vec![b' '; 50_000].into() });
    assert_eq!((full.shard, full.finished.len(), full.finished[0]), (shard, FINISHED_MAX, range(4, 4)));
    assert!(full.follows(&before));
    assert!(moves(1, Box::new(full.clone())).bytes() > 50_000 + 16 * FINISHED_MAX + 20 * RETRIES_MAX);
    let (mut finished, mut retried) = (full.clone(), full);
    finished.finished.push(range(8_000, 8_000));
    retried.retries.push(retried.retries[0]);
    assert!(!finished.follows(&before) && !retried.follows(&before));
}

#[test]
fn partition_accepts_at_most_10000_event_source_mappings() {
    let (mut leader, initial) = opened();
    let stored = stator_format::encode(&initial, 64);
    let begin = |mapping| start_trigger(MappingId(mapping), StartingPosition::Latest, false);
    let register = |leader: &mut Leader, mapping: u128| {
        leader.replica.state.parts.triggers.load_row(0, &mapping.to_be_bytes(), &stored).unwrap();
    };
    (1..10_000).for_each(|mapping| register(&mut leader, mapping));
    assert_eq!(refusal(&mut leader, begin(0)), None);
    register(&mut leader, 10_000);
    assert!(is_invalid(&mut leader, begin(0)) && changes_nothing(&mut leader, begin(1)));
}
