//! Tests that the catalog detects when a table diverges from its current or former replicas.

use super::*;
use crate::{
    anti_entropy::{Pass, TablePasses, UndecidedItem},
    global_table::{expires_by, is_split_from},
};
use stator_item::{Key, KeyPart, Timestamp};
use std::sync::Arc;

fn set_time_to_live(catalog: &mut Catalog, enabled: bool) {
    let table = table_id(catalog);
    done(catalog, Change::ChangeTimeToLive { table: "t".into(), attribute: "at".into(), enabled, at_any_time: true });
    let changed_ms = catalog.tables[&table].time_to_live.as_ref().expect("time to live was just set").changed_ms;
    done(catalog, Change::TimeToLiveReady { table, changed_ms });
}

#[test]
fn items_stop_expiring_as_soon_as_a_region_learns_that_ttl_is_disabled() {
    let (mut home, mut away) = two_regions();
    let table = table_id(&away);
    set_time_to_live(&mut home, true);
    share(&mut home, &mut away);
    let follow = GlobalTableChange::SyncSettings { table, partitions: None, avoid: Vec::new() };
    done(&mut away, Change::GlobalTable(Box::new(follow)));
    assert!(expires_by(&away, table, "at") && !expires_by(&away, table, "other"));

    set_time_to_live(&mut home, false);
    share(&mut home, &mut away);
    assert_eq!(away.tables[&table].expiry_attribute(), Some("at"), "the table has not adopted the setting yet");
    assert!(!expires_by(&away, table, "at"));
}

#[test]
fn deleted_and_recreated_table_is_reported_as_separate_from_its_former_global_table() {
    let (mut home, away) = two_regions();
    let (id, group) = (table_id(&home), (own(&away), GROUP));
    assert!(!is_split_from(&home, id, group));
    done(&mut home, Change::DeleteTable { name: "t".into() });
    leave(&mut home);
    done(&mut home, Change::TableDeleted { id });
    let id = create_table(&mut home, spec("t"));
    assert!(is_split_from(&home, id, group));
    assert!(!is_split_from(&home, id, (own(&away), GROUP + 1)), "this region never had a replica of that group");
}

#[test]
fn disassociated_table_is_not_flagged_as_diverged_from_its_former_global_table() {
    let (home, mut away) = two_regions();
    let unprotect = GlobalTableChange::ProtectReplica { table: "t".into(), enabled: false };
    done(&mut away, Change::GlobalTable(Box::new(unprotect)));
    done(&mut away, replica_request(ReplicaAction::Disassociate, "away"));
    mark_ready(&mut away);
    leave(&mut away);
    assert!(!is_split_from(&away, table_id(&away), (own(&home), GROUP)));
}

/// Lists one undecided item, which the regions `holders` have, and returns the table's passes.
fn list_undecided<'a>(catalog: &'a mut Catalog, holders: &[RegionId]) -> &'a mut TablePasses {
    let key = Key { hash: KeyPart::String("k".to_owned()), range: None };
    let item = UndecidedItem { id: 1, key, version: Timestamp::MIN, holders: holders.to_vec(), contents_differ: false };
    let finished = Some(Pass { undecided: vec![item], ..Pass::default() });
    let table = table_id(catalog);
    let passes = catalog.anti_entropy.tables.entry(table).or_default();
    *passes = Arc::new(TablePasses { finished, ..TablePasses::default() });
    Arc::make_mut(passes)
}

fn failing_pass() -> Pass {
    Pass { problem: Some("a region is unreachable".to_owned()), ..Pass::default() }
}

fn is_refused(catalog: &Catalog, change: Change) -> bool {
    match Catalog::clone(catalog).step(change, &Stamp { now_ms: 1 }) {
        Ok(_) => false,
        Err(CatalogRefusal::Invalid(text)) if text.contains("`stator regions differences t`") => true,
        Err(refusal) => panic!("{refusal}"),
    }
}

#[test]
fn replica_cannot_be_removed_while_regions_have_an_unresolved_difference_in_an_item() {
    let (mut home, away) = two_regions();
    let (table, east) = (table_id(&home), own(&region("east", &[])));
    list_undecided(&mut home, &[own(&away)]);
    assert!(!is_refused(&home, Change::DeleteTable { name: "t".into() }), "only one replica remains");

    let global = Arc::make_mut(home.replication.global_tables.get_mut(&table).expect("the table is global"));
    global.replicas.insert(east, TableReplica::new("east".to_owned(), ReplicaStatus::Active));
    home.replication.disassociable.insert(table);
    assert!(is_refused(&home, Change::DeleteTable { name: "t".into() }));
    assert!(is_refused(&home, replica_request(ReplicaAction::Disassociate, "home")));
    assert!(is_refused(&home, replica_request(ReplicaAction::Delete, "east")));

    list_undecided(&mut home, &[own(&away)]).running = Some(failing_pass());
    assert!(!is_refused(&home, replica_request(ReplicaAction::Delete, "east")), "a dead region can be removed");
}

#[test]
fn replica_cannot_be_deleted_while_it_may_have_the_only_copy_of_an_item() {
    let (mut home, away) = two_regions();
    let (here, there, delete_away) = (own(&home), own(&away), || replica_request(ReplicaAction::Delete, "away"));
    list_undecided(&mut home, &[there]);
    assert!(is_refused(&home, delete_away()));
    list_undecided(&mut home, &[there]).running = Some(failing_pass());
    assert!(!is_refused(&home, delete_away()), "a dead region can be removed");
    list_undecided(&mut home, &[here]).running = Some(failing_pass());
    assert!(is_refused(&home, Change::DeleteTable { name: "t".into() }), "this region is not dead");

    list_undecided(&mut home, &[here]);
    assert!(!is_refused(&home, delete_away()));
    list_undecided(&mut home, &[here]).finished.as_mut().unwrap().counts.undecided = 2;
    assert!(is_refused(&home, delete_away()), "the other item may be anywhere");
    list_undecided(&mut home, &[here, there]).finished.as_mut().unwrap().undecided[0].contents_differ = true;
    assert!(is_refused(&home, delete_away()), "each region has the only copy of its attributes");
}

#[test]
fn region_with_the_only_copy_of_an_item_keeps_its_replica_if_another_region_deletes_it() {
    let (mut home, mut away) = two_regions();
    let there = own(&away);
    list_undecided(&mut away, &[there]);
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    assert_eq!([&home, &away].map(|catalog| status(catalog, there)), [const { Some(ReplicaStatus::Active) }; 2]);
}

#[test]
fn duplicate_region_name_error_suggests_the_regions_remove_command() {
    let refusal = RegionRefusal::SameName("away".into()).to_string();
    assert!(refusal.contains("`stator regions remove away`"), "{refusal}");
}

/// Returns two regions. The first has requested the deletion of the second's replica during its initial copy.
fn cancelled_replica() -> (Catalog, Catalog) {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    create_table(&mut home, spec("t"));
    mark_ready(&mut home);
    done(&mut home, replica_request(create_action(), "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    mark_ready(&mut away);
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    (home, away)
}

#[test]
fn replica_that_never_became_active_is_deleted_even_if_it_is_the_last_or_its_region_is_unlinked() {
    for (is_unlinked, receives_deletion_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut home, mut away) = cancelled_replica();
        if receives_deletion_first {
            send_state(&home, &mut away);
        }
        let unlink = Change::Region(Box::new(RegionChange::Unlink { id: own(&away) }));
        done(&mut home, if is_unlinked { unlink } else { Change::DeleteTable { name: "t".into() } });
        send_state(&home, &mut away);
        assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Deleting));
        assert_eq!(Catalog::decode(&away.encode()).expect("just encoded"), away);
        let id = table_id(&away);
        leave(&mut away);
        done(&mut away, Change::TableDeleted { id });
        assert!(away.table("t").is_none() && away.replication.cancelled_replicas.is_empty());
    }
}

#[test]
fn active_replica_is_not_deleted_if_it_is_the_last_replica_of_its_global_table() {
    let (mut home, mut away) = two_regions();
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    send_state(&home, &mut away);
    done(&mut home, Change::DeleteTable { name: "t".into() });
    send_state(&home, &mut away);
    assert_eq!(status(&away, own(&away)), Some(ReplicaStatus::Active));
}
