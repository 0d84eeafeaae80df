//! Tests of the checkpoints of event source mappings: which stream records count as processed, and which delivery task
//! may move a checkpoint.

mod changes;
mod resizes;

use crate::testing::{Leader, STREAM, command, table};
use bytes::Bytes;
use proptest::prelude::*;
use stator_catalog::{MappingId, StartingPosition};
use stator_changelog::SequenceNumber;
use stator_commands::{
    Close, Command, Refusal, Reply,
    triggers::{
        DescribeTrigger, StartTrigger, Trigger, TriggerChange, TriggerPosition, TriggerWindow, WINDOW_STATE_BYTES_MAX,
    },
};

const MAPPING: MappingId = MappingId(3);

fn change(leader: &mut Leader, change: TriggerChange) -> Result<(), Refusal> {
    leader.now_ms += 1;
    leader.write(&Command::ChangeTrigger(change)).map(|_| ())
}

fn begin(leader: &mut Leader, starting: StartingPosition) {
    leader.now_ms += 1;
    let begin = StartTrigger { mapping: MAPPING, stream: STREAM, starting, is_disabled: false };
    leader.write(&Command::StartTrigger(begin)).expect("the mapping is registered");
}

fn stored_trigger(leader: &Leader) -> Option<Trigger> {
    match leader.read(&Command::DescribeTrigger(DescribeTrigger { mapping: MAPPING })) {
        Ok(Reply::Trigger(trigger)) => trigger.map(|trigger| *trigger),
        other => panic!("{other:?}"),
    }
}

fn to(position: &TriggerPosition, done: u64) -> Box<TriggerPosition> {
    Box::new(TriggerPosition { done: SequenceNumber(done), ..position.clone() })
}

fn leader_with_records(count: u64) -> Leader {
    let mut leader = Leader::of(table(false, true));
    for number in 0..count {
        leader.write(&command(&format!("put a={number} n=1"))).expect("the write succeeds");
    }
    leader
}

#[test]
fn event_source_mapping_keeps_its_starting_position_when_registered_again() {
    for (starting, done) in [(StartingPosition::TrimHorizon, 0), (StartingPosition::Latest, 3)] {
        let mut leader = leader_with_records(3);
        begin(&mut leader, starting);
        let initial = stored_trigger(&leader).expect("the mapping exists");
        assert_eq!((initial.position.done, initial.position.shard.is_some()), (SequenceNumber(done), true));
        leader.write(&command("put a=9 n=1")).expect("the write succeeds");
        begin(&mut leader, StartingPosition::Latest);
        assert_eq!(
            stored_trigger(&leader).as_ref(),
            Some(&initial),
            "registering the mapping again must change nothing"
        );
        assert!(leader.replica.state.has_unconsumed_changes());
    }
}

#[test]
fn only_the_latest_delivery_task_can_advance_the_trigger_checkpoint() {
    let mut leader = leader_with_records(5);
    begin(&mut leader, StartingPosition::TrimHorizon);
    let initial = stored_trigger(&leader).expect("the mapping exists").position;
    let moves = |session, done| TriggerChange::Move { mapping: MAPPING, session, position: to(&initial, done) };
    assert!(change(&mut leader, moves(0, 1)).is_err(), "a move without an open session must fail");
    change(&mut leader, TriggerChange::Open { mapping: MAPPING, session: 1 }).expect("the session opens");
    change(&mut leader, moves(1, 2)).expect("the position moves");
    assert!(change(&mut leader, moves(1, 1)).is_err(), "a move backwards must fail");
    assert!(change(&mut leader, moves(1, 9)).is_err(), "a move beyond the last record must fail");
    change(&mut leader, TriggerChange::Open { mapping: MAPPING, session: 2 }).expect("the session opens");
    assert!(change(&mut leader, moves(1, 4)).is_err(), "a move by a replaced session must fail");
    assert_eq!(stored_trigger(&leader).expect("the mapping exists").position.done, SequenceNumber(2));
    change(&mut leader, moves(2, 5)).expect("the position moves");
    assert!(!leader.replica.state.has_unconsumed_changes(), "the mapping has processed all records");
}

#[test]
fn event_source_mapping_ignores_a_late_checkpoint_from_its_previous_poller() {
    let mut leader = leader_with_records(5);
    begin(&mut leader, StartingPosition::TrimHorizon);
    change(&mut leader, TriggerChange::Open { mapping: MAPPING, session: 1 }).expect("the session opens");
    let initial = stored_trigger(&leader).expect("the mapping exists").position;
    leader.evaluate(&Command::ChangeTrigger(TriggerChange::Open { mapping: MAPPING, session: 2 }));
    let late = TriggerChange::Move { mapping: MAPPING, session: 1, position: to(&initial, 4) };
    leader.evaluate(&Command::ChangeTrigger(late));
    let entry = leader.propose().expect("two commands are ready to be proposed");
    leader.commit(&entry);
    assert_eq!(stored_trigger(&leader).expect("the mapping exists").position, initial);
}

#[test]
fn mapping_can_be_disabled_enabled_and_deleted() {
    let mut leader = leader_with_records(2);
    begin(&mut leader, StartingPosition::TrimHorizon);
    change(&mut leader, TriggerChange::Open { mapping: MAPPING, session: 1 }).expect("the session opens");
    change(&mut leader, TriggerChange::Disable { mapping: MAPPING }).expect("the mapping is disabled");
    assert!(!leader.replica.state.has_unconsumed_changes(), "a disabled mapping has no pending records");
    assert!(stored_trigger(&leader).expect("the mapping exists").is_disabled);
    change(&mut leader, TriggerChange::Open { mapping: MAPPING, session: 2 }).expect("the session opens");
    assert!(leader.replica.state.has_unconsumed_changes(), "opening a session enables the mapping again");
    change(&mut leader, TriggerChange::End { mapping: MAPPING }).expect("the mapping is deleted");
    change(&mut leader, TriggerChange::End { mapping: MAPPING }).expect("a repeated delete succeeds");
    assert_eq!(stored_trigger(&leader), None);
    assert!(change(&mut leader, TriggerChange::Open { mapping: MAPPING, session: 1 }).is_err());
}

#[test]
fn trigger_checkpoint_can_advance_after_the_table_is_deleted() {
    let mut leader = leader_with_records(2);
    begin(&mut leader, StartingPosition::TrimHorizon);
    leader.write(&Command::Close(Close)).expect("the partition closes");
    change(&mut leader, TriggerChange::Open { mapping: MAPPING, session: 1 }).expect("the session opens");
    let initial = stored_trigger(&leader).expect("the mapping exists").position;
    change(&mut leader, TriggerChange::Move { mapping: MAPPING, session: 1, position: to(&initial, 2) })
        .expect("the position moves");
}

#[test]
fn trigger_checkpoint_with_oversized_tumbling_window_state_is_rejected() {
    let mut position = TriggerPosition::at(None, SequenceNumber(0));
    let before = position.clone();
    position.window = Some(TriggerWindow { start_ms: 0, state: Bytes::from(vec![b' '; WINDOW_STATE_BYTES_MAX]) });
    assert!(position.follows(&before));
    position.window = Some(TriggerWindow { start_ms: 0, state: Bytes::from(vec![b' '; WINDOW_STATE_BYTES_MAX + 1]) });
    assert!(!position.follows(&before));
}

proptest! {
    #[test]
    fn stream_record_counts_as_processed_if_the_checkpoint_covers_it_and_it_is_not_pending(
        open in proptest::collection::btree_set(1..40_u64, 0..20),
        more in 0..5_u64,
    ) {
        let up_to = open.last().copied().unwrap_or(0) + more;
        let position =
            TriggerPosition::new(None, SequenceNumber(up_to), open.iter().map(|sequence| SequenceNumber(*sequence)));
        for sequence in 1..50 {
            let is_processed = sequence <= up_to && !open.contains(&sequence);
            prop_assert_eq!(
                position.is_processed(SequenceNumber(sequence)),
                is_processed,
                "record {} in position {:?}",
                sequence,
                &position
            );
        }
        prop_assert!(position.follows(&TriggerPosition::at(None, SequenceNumber(0))));
    }
}
