use super::*;
use crate::testing::{
    Leader, command,
    features::{records, restart},
    table,
};
use stator_commands::{Ask, Close, Command};

fn set(version: u64, is_enabled: bool) -> Command {
    DestinationChange::Set { version, is_enabled }.into()
}

fn read(leader: &Leader) -> Box<DestinationPage> {
    let read = ReadDestination { after: SequenceNumber(0), bytes_max: u64::MAX };
    ReadDestination::parse_outcome(leader.read(&read.into())).unwrap()
}

#[test]
fn write_behind_an_unapplied_enabling_is_retained_with_both_images_until_the_cursor_passes_it() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&command("put a=1 n=1")).unwrap();
    leader.evaluate(&set(1, true));
    leader.write(&command("put a=1 n=2")).unwrap();
    restart(&mut leader);
    let page = read(&leader);
    let [record] = &page.records[..] else { panic!("expected one record") };
    assert_ne!(record.old_image, record.new_image, "images that are reduced to the key would be equal");
    leader.write(&DestinationChange::Advance(SequenceNumber(1)).into()).unwrap();
    assert_eq!(records(&leader), []);
}

#[test]
fn set_ignores_old_versions_and_keeps_an_existing_cursor() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&set(2, true)).unwrap();
    leader.write(&command("put a=1")).unwrap();
    for (change, retained) in [(set(1, false), 1), (set(3, true), 1), (set(4, false), 0), (set(3, true), 0)] {
        leader.write(&change).unwrap();
        assert_eq!(records(&leader).len(), retained, "{change:?}");
    }
    assert_eq!(read(&leader).cursor, None);
}

#[test]
fn full_backlog_refuses_the_writes_of_a_system_table_but_not_those_of_a_clients_table() {
    for (name, refusal) in [("stator:objects", Some(Refusal::ChangeLogFull)), ("orders", None)] {
        let mut leader = Leader::of(stator_catalog::TableDescription { name: name.to_owned(), ..table(false, false) });
        leader.write(&set(1, true)).unwrap();
        leader.write(&command("put a=1")).unwrap();
        leader.replica.state.progress.change_bytes = CHANGE_LOG_BYTES_MAX - 1;
        leader.write(&command("put a=2")).unwrap();
        assert_eq!(leader.write(&command("put a=3")).err(), refusal);
        leader.write(&DestinationChange::Advance(SequenceNumber(2)).into()).unwrap();
        leader.write(&command("put a=4")).unwrap();
    }
}

#[test]
fn close_is_refused_until_the_destination_is_disabled() {
    let mut leader = Leader::of(table(false, false));
    leader.write(&set(1, true)).unwrap();
    assert!(matches!(leader.write(&Close.into()), Err(Refusal::Unavailable(_))));
    leader.write(&set(2, false)).unwrap();
    leader.write(&Close.into()).unwrap();
}
