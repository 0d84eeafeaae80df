//! Tests of the state that applying entries stores, and of the notifications that it sends.

use super::*;
use crate::{state_machine::PartitionStateMachine, testing::*};
use stator_catalog::archive::ChainId;
use stator_commands::{
    Close, Command,
    archive::{ArchiveBarrier, RetainChains},
    global_indexes::{Backfill, MoveFeed},
};
use stator_consensus::{Committed, StateMachine};
use stator_partition::{parts::PartChange, regions::RegionsChange};

fn position(term: u64, index: u64) -> Option<LogPosition> {
    Some(LogPosition { term, index })
}

fn keep(chains: &[u64]) -> Command {
    RetainChains { last: ChainId(1), chains: chains.iter().copied().map(ChainId).collect() }.into()
}

#[tokio::test(start_paused = true)]
async fn applying_raft_entries_saves_the_log_position_and_the_resulting_state_atomically() {
    let node = Node::standalone(1);
    let machine = node.machine(&partition());
    let members =
        |index, members: &'static str| Committed { membership: Some(members.into()), ..committed(3, index, None) };
    let observe = |machine: &PartitionStateMachine| {
        let shared = &machine.shared;
        (machine.applied().unwrap(), shared.progress.borrow().term, shared.state.read().clone())
    };
    machine.apply(vec![members(0, "first"), members(1, "second"), committed(3, 2, None)]).unwrap();
    assert!(
        StoredReplica::read(&*node.disk, PARTITION, Claim::None).unwrap().is_some(),
        "applying the first entries must store the partition's state"
    );
    assert_eq!(machine.durable().unwrap(), None);
    node.disk.flush().unwrap();
    let flushed = observe(&machine);
    machine.apply(vec![committed(3, 3, None), committed(4, 4, Some(&next_entry(&machine, 4, table())))]).unwrap();
    machine.apply(Vec::new()).unwrap();
    let applied = observe(&machine);
    assert_eq!((&applied.0, applied.1), (&Applied { position: position(4, 4), membership: "second".into() }, 4));
    assert_eq!(observe(&node.machine(&partition())), applied);
    assert_eq!(machine.durable().unwrap(), position(3, 2));
    node.disk.memory.crash(|batches| batches - 1);
    assert_eq!(observe(&node.machine(&partition())), flushed, "the crash must discard the last entries completely");
}

#[tokio::test(start_paused = true)]
async fn applying_a_log_entry_queues_a_notification_on_a_leader_but_not_on_a_follower() {
    let machine = Node::standalone(1).machine(&partition());
    machine.leads.store(true, Ordering::Release);
    apply(&machine, table());
    let entry = next_entry(&machine, TERM, put("a", 1));
    machine.apply(vec![committed(TERM, 1, Some(&entry)), committed(TERM, 2, Some(&entry))]).unwrap();
    let entry = next_entry(&machine, TERM, put("a", 2));
    machine.apply(vec![committed(TERM + 1, 3, None), committed(TERM + 1, 4, Some(&entry))]).unwrap();
    let taken = || -> Vec<_> {
        machine.shared.take_notices().iter().map(|notice| (notice.term, notice.number.0, notice.had_effect)).collect()
    };
    assert_eq!(taken(), [(TERM, 1, true), (TERM, 2, true), (TERM, 2, false), (TERM, 3, false)]);
    assert_eq!(taken(), []);
    apply_in(&machine, TERM + 1, put("a", 3));
    machine.leads.store(false, Ordering::Release);
    apply_in(&machine, TERM + 1, put("a", 4));
    assert_eq!(taken(), []);
}

#[tokio::test(start_paused = true)]
async fn replica_becomes_unusable_if_an_entry_cannot_be_decoded_or_written() {
    for is_readable in [false, true] {
        let node = Node::standalone(1);
        let machine = node.machine(&partition());
        let mut entry = committed(TERM, 0, Some(&next_entry(&machine, TERM, table())));
        match is_readable {
            true => node.disk.fail(),
            false => entry.payload = Some("damage".into()),
        }
        assert!(machine.apply(vec![entry]).is_err() && machine.shared.unusable().is_some());
        assert_eq!(machine.applied().unwrap(), Applied::default());
    }
}

#[tokio::test(start_paused = true)]
async fn open_fails_on_corrupt_state_rows() {
    for key in [keys::applied_key(PARTITION), keys::state_bounds(PARTITION).0.into()] {
        let node = Node::standalone(1);
        fill(&node, &partition(), "a");
        node.disk.set(Family::State, key, Some("damage"));
        assert!(matches!(Shared::open(partition(), ReplicaId(1), &node.deps), Err(DiskError::Damaged(_))));
    }
    let full = ReadError::Rows(Box::new(DiskError::Full { action: "read" }));
    assert!(matches!(damaged(full), DiskError::Full { .. }), "an I/O error must not be reported as corruption");
}

#[tokio::test(start_paused = true)]
async fn write_notifies_every_kind_of_change_log_consumer() {
    let second = |table| Command::from(TableDescription { version: 2, ..table });
    for consumer in [second(indexed(1)), second(streamed(table())), replicate(1).into(), keep(&[1])] {
        let machine = Node::standalone(1).machine(&partition());
        apply(&machine, table());
        apply(&machine, consumer);
        let mut feed_status = machine.shared.feed_status.subscribe();
        for number in 1..=2 {
            apply(&machine, put("a", number));
            assert!(feed_status.has_changed().unwrap());
            assert_eq!(feed_status.borrow_and_update().last_change, SequenceNumber(number));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn change_log_consumers_are_notified_only_when_the_log_or_its_consumers_change() {
    let node = Node::standalone(1);
    let machine = node.machine(&partition());
    let mut feed_status = machine.shared.feed_status.subscribe();
    let mut other_index = TableDescription { version: 3, ..indexed(2) };
    other_index.global_indexes.remove(0);
    for (command, expected) in [
        (Command::from(table()), (0, 0, vec![], vec![])),
        (keep(&[1]), (0, 0, vec![], vec![])),
        (put("a", 1).into(), (1, 0, vec![], vec![])),
        (ArchiveBarrier { at_ms: 9 }.into(), (1, 9, vec![], vec![])),
        (keep(&[]), (0, 9, vec![], vec![])),
        (replicate(1).into(), (1, 9, vec![], vec![region(1)])),
        (replicate(2).into(), (1, 9, vec![], vec![region(1), region(2)])),
        (TableDescription { version: 2, ..indexed(1) }.into(), (1, 9, vec![INDEXES[0]], vec![region(1), region(2)])),
        (other_index.into(), (1, 9, vec![INDEXES[1]], vec![region(1), region(2)])),
    ] {
        let before = feed_status.borrow_and_update().clone();
        apply(&machine, command);
        let status = feed_status.borrow().clone();
        assert_eq!(feed_status.has_changed().unwrap(), status != before);
        assert_eq!(
            status,
            *node.machine(&partition()).shared.feed_status.borrow(),
            "the feed status must be the same after a restart"
        );
        let regions = status.regions.iter().map(|(region, _)| *region).collect();
        assert_eq!((status.last_change.0, status.barrier_ms, status.indexes, regions), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn change_log_consumers_are_notified_when_a_region_needs_a_new_full_copy_of_the_items() {
    let machine = Node::standalone(1).machine(&partition());
    apply(&machine, table());
    apply(&machine, replicate(1));
    let copies = || machine.shared.feed_status.borrow().regions.clone();
    let before = copies();
    // Build the state change by hand, because a command produces it only if the change log is huge.
    let mut entry = next_entry(&machine, TERM, replicate(2));
    entry.effects[0].parts = vec![PartChange::Regions(RegionsChange::Copy(region(1)))];
    machine.apply(vec![committed(TERM, 2, Some(&entry))]).unwrap();
    assert!(matches!(copies()[..], [(to, copy)] if to == region(1) && copy > before[0].1));
}

#[tokio::test(start_paused = true)]
async fn group_does_not_quiesce_while_an_index_is_behind() {
    let machine = Node::standalone(1).machine(&partition());
    apply(&machine, indexed(1));
    apply(&machine, put("a", 1));
    assert!(!machine.may_quiesce());
    apply(&machine, MoveFeed::new(INDEXES[0], SequenceNumber(1), Backfill::Done));
    assert!(machine.may_quiesce());
}

#[tokio::test(start_paused = true)]
async fn deleting_a_table_removes_its_items_and_unneeded_change_records() {
    let node = Node::standalone(1);
    let machine = node.machine(&partition());
    for command in [table().into(), keep(&[1]), put("a", 1).into(), keep(&[]), Close.into()] {
        apply(&machine, command);
    }
    assert!(node.disk.all_rows().keys().all(|(family, _)| *family == Family::State));
}
