//! Each change of a mapping, also where it comes late, twice or beside another mapping.

use super::*;
use crate::{
    asking::*,
    parts::Part,
    streams::{KeepStreams, ShowShards},
};
use stator_item::Token;

fn beginning(mapping: MappingId, starting: StartingPosition, is_resting: bool) -> BeginTrigger {
    BeginTrigger { mapping, stream: STREAM, starting, is_resting }
}

/// Five records, and a mapping at their beginning with the session 1.
fn opened() -> (Leader, Trigger) {
    let mut leader = leader_with_records(5);
    begin(&mut leader, StartingPosition::TrimHorizon);
    tell(&mut leader, TriggerChange::Open { mapping: MAPPING, session: 1 });
    let trigger = shown(&leader).expect("it began");
    (leader, trigger)
}

fn moves(session: u64, position: Box<TriggerPosition>) -> TriggerChange {
    TriggerChange::Move { mapping: MAPPING, session, position }
}

fn stretch(first: u64, last: u64) -> Stretch {
    Stretch { first: SequenceNumber(first), last: SequenceNumber(last) }
}

#[test]
fn a_mapping_begins_in_the_oldest_shard_or_in_the_open_one() {
    let mut leader = leader_with_records(1);
    for drop_before_ms in [u64::MAX, 0] {
        tell(&mut leader, KeepStreams { roll_before_ms: u64::MAX, drop_before_ms });
        write_all(&mut leader, ["update a=1 ADD n :1"]);
    }
    let shards = ask(&leader, ShowShards { stream: STREAM, after: None, shards_max: 9 });
    let assert_begins = |leader: &mut Leader, expected: [(Option<ShardId>, u64); 2]| {
        let starts = [(StartingPosition::TrimHorizon, false), (StartingPosition::Latest, true)];
        for ((starting, is_resting), (shard, done)) in starts.into_iter().zip(expected) {
            tell(leader, beginning(MAPPING, starting, is_resting));
            let position = TriggerPosition::at(shard, SequenceNumber(done));
            assert_eq!(shown(leader), Some(Trigger { stream: STREAM, session: 0, is_resting, position }));
            tell(leader, TriggerChange::End { mapping: MAPPING });
        }
    };
    assert_begins(&mut leader, [(Some(shards[0].id), 1), (Some(shards[1].id), 3)]);
    tell(&mut leader, Close);
    assert_begins(&mut leader, [(Some(shards[0].id), 1), (None, 3)]);
    tell(&mut leader, KeepStreams { roll_before_ms: 0, drop_before_ms: u64::MAX });
    assert_begins(&mut leader, [(None, 3); 2]);
}

#[test]
fn all_of_a_position_is_kept_through_rest_and_a_new_session() {
    let (mut leader, began) = opened();
    let position = TriggerPosition {
        finished: vec![stretch(2, 3)],
        retries: vec![Retry { records: stretch(1, 1), attempts: 2 }],
        window: Some(TriggerWindow { start_ms: 7, state: "{}".into() }),
        ..began.position
    };
    let moved = |session| moves(session, Box::new(position.clone()));
    for (change, session, is_resting) in [
        (moved(1), 1, false),
        (TriggerChange::Rest { mapping: MAPPING }, 0, true),
        (TriggerChange::Open { mapping: MAPPING, session: 7 }, 7, false),
        // Numbers of sessions have no order.
        (TriggerChange::Open { mapping: MAPPING, session: 2 }, 2, false),
    ] {
        tell(&mut leader, change.clone());
        assert_eq!(shown(&leader), Some(Trigger { stream: STREAM, session, is_resting, position: position.clone() }));
        assert!(matches!(change, TriggerChange::Open { .. }) || changes_nothing(&mut leader, change));
        assert!([0, 9].into_iter().all(|session| is_invalid(&mut leader, moved(session))));
    }
    assert!(is_invalid(&mut leader, moves(2, to(&began.position, 6))), "there is no such record");
    tell(&mut leader, TriggerChange::End { mapping: MAPPING });
    assert!(changes_nothing(&mut leader, TriggerChange::End { mapping: MAPPING }));
    assert!(is_invalid(&mut leader, moved(2)) && is_invalid(&mut leader, TriggerChange::Rest { mapping: MAPPING }));
}

#[test]
fn what_was_overtaken_in_flight_has_no_effect() {
    let (mut leader, began) = opened();
    tell_all(&mut leader, [4, 2].map(|done| moves(1, to(&began.position, done))));
    tell_all(&mut leader, [TriggerChange::Rest { mapping: MAPPING }, moves(1, to(&began.position, 5))]);
    assert_eq!(shown(&leader).expect("it is there").position.done, SequenceNumber(4));
    tell_all(
        &mut leader,
        [TriggerChange::End { mapping: MAPPING }, TriggerChange::Open { mapping: MAPPING, session: 2 }],
    );
    assert_eq!(shown(&leader), None);
    tell_all(
        &mut leader,
        [StartingPosition::TrimHorizon, StartingPosition::Latest].map(|at| beginning(MAPPING, at, false)),
    );
    assert_eq!(shown(&leader), Some(Trigger { session: 0, ..began }));
}

#[test]
fn one_mapping_that_lacks_a_record_keeps_its_partition_awake() {
    let (mut leader, began) = opened();
    let other = ShowTrigger { mapping: MappingId(1) };
    tell(&mut leader, beginning(other.mapping, StartingPosition::Latest, false));
    let before = ask(&leader, other);
    tell(&mut leader, moves(1, to(&began.position, 4)));
    assert!(leader.replica.state.owes_consumers());
    tell(&mut leader, moves(1, Box::new(TriggerPosition::at(None, SequenceNumber(4)))));
    assert!(!leader.replica.state.owes_consumers(), "its stream is at an end");
    tell(&mut leader, TriggerChange::End { mapping: MAPPING });
    assert!(before.is_some() && ask(&leader, other) == before);
}

#[test]
fn stretches_lie_apart_and_in_order_and_are_few() {
    let before = TriggerPosition::at(None, SequenceNumber(2));
    for (finished, follows) in [
        (vec![stretch(4, 4), stretch(6, 9)], true),
        (vec![stretch(3, 4)], false),
        (vec![stretch(5, 4)], false),
        (vec![stretch(4, 6), stretch(7, 9)], false),
        (vec![stretch(8, 9), stretch(4, 5)], false),
    ] {
        let position = TriggerPosition { finished, ..before.clone() };
        assert_eq!(position.follows(&before), follows, "{position:?}");
    }
    let shard = Some(ShardId { created_ms: 1, tail: 2 });
    let mut full =
        TriggerPosition::new(shard, SequenceNumber(9_000), (1..2_000).map(|open| SequenceNumber(2 * open + 1)));
    full.retries = vec![Retry { records: stretch(3, 3), attempts: 1 }; RETRIES_MAX];
    full.window = Some(TriggerWindow { start_ms: 0, state: vec![b' '; 50_000].into() });
    assert_eq!((full.shard, full.finished.len(), full.finished[0]), (shard, FINISHED_MAX, stretch(4, 4)));
    assert!(full.follows(&before));
    assert!(moves(1, Box::new(full.clone())).bytes() > 50_000 + 16 * FINISHED_MAX + 20 * RETRIES_MAX);
    let (mut finished, mut retried) = (full.clone(), full);
    finished.finished.push(stretch(8_000, 8_000));
    retried.retries.push(retried.retries[0]);
    assert!(!finished.follows(&before) && !retried.follows(&before));
}

#[test]
fn a_partition_knows_ten_thousand_mappings_at_most() {
    let (mut leader, began) = opened();
    let stored = stator_format::encode(&began, 64);
    let begin = |mapping| beginning(MappingId(mapping), StartingPosition::Latest, false);
    let know = |leader: &mut Leader, mapping: u128| {
        leader.replica.state.parts.triggers.load_row(0, &mapping.to_be_bytes(), &stored).unwrap();
    };
    (1..10_000).for_each(|mapping| know(&mut leader, mapping));
    assert_eq!(refusal(&mut leader, begin(0)), None);
    know(&mut leader, 10_000);
    assert!(is_invalid(&mut leader, begin(0)) && changes_nothing(&mut leader, begin(1)));
}

#[test]
fn in_each_half_a_mapping_begins_with_the_first_shard_and_no_session() {
    let (mut leader, began) = opened();
    for half in halves(&leader, Token(5)) {
        let position = TriggerPosition::at(Some(half.streams.get(STREAM).unwrap().shards()[0].id), SequenceNumber(5));
        leader.replica.state.parts = half;
        assert_eq!(shown(&leader), Some(Trigger { session: 0, position, ..began }));
    }
}
