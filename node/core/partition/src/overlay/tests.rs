//! Tests how the leader tracks the changes of unapplied Raft entries, including entries that are lost or arrive late.

use crate::{
    Outcome, Overlay, Pack,
    effects::Effects,
    overlay::OVERLAY_BYTES_MAX,
    pack::ENTRY_BYTES_FULL,
    testing::{Leader, check_partition, command, show_item, table},
};
use bytes::Bytes;
use stator_commands::{EntryNumber, Refusal, Reply};
use stator_item::Timestamp;
use stator_rows::RowWrite;

fn increment(leader: &mut Leader) -> String {
    match leader.evaluate(&command("update a=1 ADD n :1 returns ALL_NEW")).reply {
        Ok(Reply::Written(written)) => show_item(&written.attributes.expect("the update should return the new item")),
        other => panic!("{other:?}"),
    }
}

#[test]
fn unapplied_writes_are_visible_to_later_writes_but_not_to_reads() {
    let mut leader = Leader::of(table(false, true));
    assert_eq!(increment(&mut leader), "a=1 n=1");
    let first = leader.propose().unwrap();
    assert_eq!(increment(&mut leader), "a=1 n=2");
    let second = leader.propose().unwrap();
    assert_eq!(second.after, first.number);
    check_partition(&mut leader, "get a=1 -> nothing");

    let refused = leader.evaluate(&command("put a=1 if n = :1"));
    let old_item = stator_item::row::item_encoding(&crate::testing::item("a=1 n=2"));
    assert_eq!(refused.reply, Err(Refusal::ConditionFailed { old_item: Some(old_item.into()) }));
    assert_eq!(
        refused.based_on,
        Some(second.number),
        "the refusal must wait for the in-flight entry that it depends on"
    );

    assert_eq!(leader.commit(&first), Outcome::HadEffect);
    check_partition(&mut leader, "get a=1 -> a=1 n=1");
    assert_eq!(increment(&mut leader), "a=1 n=3", "the second entry is still in flight");
    assert_eq!(leader.commit(&second), Outcome::HadEffect);
    let third = leader.propose().unwrap();
    assert_eq!(leader.commit(&third), Outcome::HadEffect);
    assert!(leader.overlay.is_empty());
    assert_eq!(leader.overlay.bytes(), 0);
    check_partition(&mut leader, "get a=1 -> a=1 n=3");
}

#[test]
fn entry_that_follows_a_lost_entry_has_no_effect() {
    let mut leader = Leader::of(table(false, true));
    increment(&mut leader);
    let _lost = leader.propose().unwrap();
    increment(&mut leader);
    let orphan = leader.propose().unwrap();
    let before = leader.replica.clone();
    assert_eq!(leader.commit(&orphan), Outcome::NoEffect);
    assert_eq!(leader.replica, before);
    leader.discard_in_flight();
    assert_eq!(increment(&mut leader), "a=1 n=1");
}

#[test]
fn if_an_abandoned_raft_entry_commits_late_the_entries_that_replaced_it_have_no_effect() {
    let mut leader = Leader::of(table(false, true));
    increment(&mut leader);
    let late = leader.propose().unwrap();
    leader.discard_in_flight();
    leader.evaluate(&command("put a=2"));
    let replacement = leader.propose().unwrap();
    assert_ne!(replacement.number, late.number, "entry numbers must not be reused within a term");
    leader.evaluate(&command("put a=3 if attribute_not_exists(a)"));
    let successor = leader.propose().unwrap();
    assert_eq!(leader.replica.apply(&late, late.term), Outcome::HadEffect);
    assert_eq!(leader.replica.apply(&replacement, replacement.term), Outcome::NoEffect);
    assert_eq!(leader.replica.apply(&successor, successor.term), Outcome::NoEffect);
    assert_eq!(
        leader.replica.apply(&late, late.term),
        Outcome::NoEffect,
        "applying an entry twice must have no effect"
    );
    check_partition(&mut leader, "get a=1 -> a=1 n=1\n get a=2 -> nothing\n get a=3 -> nothing");
}

#[test]
fn entry_committed_in_another_term_than_it_was_evaluated_in_has_no_effect() {
    let mut leader = Leader::of(table(false, true));
    increment(&mut leader);
    let entry = leader.propose().unwrap();
    assert_eq!(leader.replica.apply(&entry, entry.term + 1), Outcome::NoEffect);
    assert_eq!(leader.replica.apply(&entry, entry.term), Outcome::HadEffect);
}

#[test]
fn timestamps_increase_even_if_the_clock_goes_backward() {
    let mut leader = Leader::of(table(false, true));
    let mut last = Timestamp::MIN;
    for now_ms in [5_000, 4_000, 5_000, 5_001, 0] {
        leader.now_ms = now_ms;
        let evaluated = leader.evaluate(&command("update a=1 ADD n :1"));
        assert!(evaluated.timestamp > last, "{now_ms}");
        last = evaluated.timestamp;
    }
}

#[test]
fn raft_entry_accepts_no_more_commands_once_it_reaches_the_size_limit() {
    let leader = Leader::of(table(false, true));
    let mut overlay = Overlay::new(4, &leader.replica.state, EntryNumber(9));
    let mut pack = Pack::default();
    let row = RowWrite { key: Bytes::new(), value: Some(vec![0; ENTRY_BYTES_FULL / 4].into()) };
    let mut timestamp = overlay.last_timestamp();
    for full in [false, false, false, true] {
        timestamp = timestamp.next(0, 0);
        pack.add(Effects { rows: vec![row.clone()], ..Effects::default() }, timestamp, &mut overlay);
        assert_eq!(pack.is_full(), full);
    }
    let entry = pack.take(&overlay).expect("the pack should contain effects");
    assert_eq!((entry.after, entry.number), (leader.replica.state.last_entry(), EntryNumber(10)));
    assert_eq!(entry.effects.len(), 4);
    assert!(pack.is_empty() && pack.take(&overlay).is_none());
}

#[test]
fn buffer_of_unapplied_writes_stays_full_until_raft_entries_are_applied() {
    let mut leader = Leader::of(table(false, true));
    let row = RowWrite { key: Bytes::new(), value: Some(vec![0; OVERLAY_BYTES_MAX / 64].into()) };
    let entries = [0, 1].map(|_| {
        assert!(!leader.overlay.is_full());
        let first = leader.overlay.last_timestamp().next(0, 0);
        let second = first.next(0, 0);
        for timestamp in [first, second] {
            leader.pack.add(
                Effects { rows: vec![row.clone(); 16], ..Effects::default() },
                timestamp,
                &mut leader.overlay,
            );
        }
        let entry = leader.propose().unwrap();
        assert_eq!(entry.timestamp, second, "an entry should have the timestamp of its last command");
        assert!(!leader.pack.is_full(), "the pack should be empty after a proposal");
        entry.number
    });
    let (overlay, both) = (&mut leader.overlay, entries[1]);
    let bytes = overlay.bytes();
    assert!(overlay.is_full());
    overlay.release(entries[0]);
    assert_eq!((overlay.is_full(), overlay.bytes(), overlay.applied_entry()), (false, bytes / 2, entries[0]));
    overlay.release(both);
    overlay.release(entries[0]);
    assert_eq!((overlay.bytes(), overlay.applied_entry(), overlay.row(&[])), (0, both, None));
}

#[test]
fn leader_discards_its_buffered_writes_once_their_raft_entries_are_applied() {
    let mut leader = Leader::of(table(false, true));
    for line in ["put a=1", "put a=2"] {
        leader.evaluate(&command(line));
        let entry = leader.propose().unwrap();
        leader.replica.apply(&entry, entry.term);
    }
    leader.overlay.release(leader.replica.state.last_entry());
    assert!(leader.overlay.is_empty());
    assert_eq!(leader.evaluate(&command("put a=1")).based_on, None);
}

#[test]
fn new_leader_numbers_its_first_entry_after_the_last_applied_entry() {
    let mut leader = Leader::of(table(false, true));
    let applied = leader.replica.state.last_entry();
    leader.overlay = Overlay::new(9, &leader.replica.state, EntryNumber(0));
    assert_eq!(leader.overlay.applied_entry(), applied);
    leader.now_ms = 0;
    increment(&mut leader);
    let entry = leader.propose().unwrap();
    assert_eq!((entry.term, entry.after, entry.number), (9, applied, EntryNumber(applied.0 + 1)));
    assert_eq!(leader.commit(&entry), Outcome::HadEffect);
}
