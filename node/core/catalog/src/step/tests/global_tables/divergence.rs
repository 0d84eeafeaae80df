//! The catalog notices when a table differs from its replicas, or from its former replicas.

use super::*;
use crate::{
    anti_entropy::{Pass, TablePasses, UndecidedItem},
    global_table::{REPLICA_DELETION_FORMAT, expires_by, is_split_from},
};
use stator_item::{Key, KeyPart, Timestamp};
use std::sync::Arc;

fn set_time_to_live(catalog: &mut Catalog, enabled: bool) {
    let table = table_id(catalog);
    done(catalog, Change::ChangeTimeToLive { table: "t".into(), attribute: "at".into(), enabled, at_any_time: true });
    let changed_ms = catalog.tables[&table].time_to_live.as_ref().expect("it was just set").changed_ms;
    done(catalog, Change::TimeToLiveReady { table, changed_ms });
}

#[test]
fn items_stop_expiring_as_soon_as_a_region_hears_that_time_to_live_is_disabled() {
    let (mut home, mut away) = two_regions();
    let table = table_id(&away);
    set_time_to_live(&mut home, true);
    share(&mut home, &mut away);
    let follow = GlobalTableChange::Follow { table, partitions: None, avoid: Vec::new() };
    done(&mut away, Change::GlobalTable(Box::new(follow)));
    assert!(expires_by(&away, table, "at") && !expires_by(&away, table, "other"));

    set_time_to_live(&mut home, false);
    share(&mut home, &mut away);
    assert_eq!(away.tables[&table].expiry_attribute(), Some("at"), "the table has not followed yet");
    assert!(!expires_by(&away, table, "at"));
}

#[test]
fn a_table_created_in_place_of_a_deleted_replica_is_split_from_its_group() {
    let (mut home, away) = two_regions();
    let (id, group) = (table_id(&home), (own(&away), GROUP));
    assert!(!is_split_from(&home, id, group));
    done(&mut home, Change::DeleteTable { name: "t".into() });
    leave(&mut home);
    done(&mut home, Change::TableDeleted { id });
    let id = make(&mut home, spec("t"));
    assert!(is_split_from(&home, id, group));
    assert!(!is_split_from(&home, id, (own(&away), GROUP + 1)), "this region never had a replica of that group");
}

#[test]
fn a_disassociated_table_is_not_split_from_its_group() {
    let (home, mut away) = two_regions();
    let unprotect = GlobalTableChange::ProtectReplica { table: "t".into(), enabled: false };
    done(&mut away, Change::GlobalTable(Box::new(unprotect)));
    done(&mut away, asked(ReplicaAction::Disassociate, "away"));
    settle(&mut away);
    leave(&mut away);
    assert!(!is_split_from(&away, table_id(&away), (own(&home), GROUP)));
}

#[test]
fn a_departure_is_refused_if_it_would_spread_undecided_items_that_can_be_resolved() {
    let (mut home, away) = two_regions();
    let (table, east) = (table_id(&home), own(&region("east", &[])));
    let key = Key { hash: KeyPart::String("k".to_owned()), range: None };
    let item = UndecidedItem { id: 1, key, version: Timestamp::MIN, holders: vec![own(&away)], contents_differ: false };
    let finished = Some(Pass { undecided: vec![item], ..Pass::default() });
    home.anti_entropy.tables.insert(table, Arc::new(TablePasses { finished, ..TablePasses::default() }));
    let is_refused =
        |catalog: &Catalog, change: Change| match Catalog::clone(catalog).step(change, &Stamp { now_ms: 1 }) {
            Ok(_) => false,
            Err(CatalogRefusal::Invalid(text)) if text.contains("`stator regions differences t`") => true,
            Err(refusal) => panic!("{refusal}"),
        };
    assert!(!is_refused(&home, Change::DeleteTable { name: "t".into() }), "only one replica remains");

    let global = Arc::make_mut(home.global_tables.get_mut(&table).expect("the table is global"));
    global.replicas.insert(east, TableReplica::new("east".to_owned(), ReplicaStatus::Active));
    home.disassociable.insert(table);
    assert!(is_refused(&home, Change::DeleteTable { name: "t".into() }));
    assert!(is_refused(&home, asked(ReplicaAction::Disassociate, "home")));
    assert!(is_refused(&home, asked(ReplicaAction::Delete, "east")));
    assert!(!is_refused(&home, asked(ReplicaAction::Delete, "away")), "the item goes with its only holder");

    let passes = Arc::make_mut(home.anti_entropy.tables.get_mut(&table).expect("it has passes"));
    passes.running = Some(Pass { problem: Some("region east is unreachable".to_owned()), ..Pass::default() });
    assert!(!is_refused(&home, asked(ReplicaAction::Delete, "east")), "a dead region can be removed");
}

#[test]
fn the_refusal_of_a_second_cluster_with_a_linked_name_mentions_regions_remove() {
    let refusal = RegionRefusal::SameName("away".into()).to_string();
    assert!(refusal.contains("`stator regions remove away`"), "{refusal}");
}

/// Two regions. The first has deleted the replica in the second while that was being filled.
fn cancelled_replica(format: u32) -> (Catalog, Catalog) {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    away.format = format;
    make(&mut home, spec("t"));
    settle(&mut home);
    done(&mut home, asked(create_it(), "away"));
    settle(&mut home);
    share(&mut home, &mut away);
    settle(&mut away);
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    (home, away)
}

#[test]
fn a_replica_that_never_was_active_is_deleted_although_it_is_the_last_or_was_given_up() {
    for (is_given_up, hears_deletion_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut home, mut away) = cancelled_replica(REPLICA_DELETION_FORMAT);
        if hears_deletion_first {
            tell(&home, &mut away);
        }
        let unlink = Change::Region(Box::new(RegionChange::Unlink { id: own(&away) }));
        done(&mut home, if is_given_up { unlink } else { Change::DeleteTable { name: "t".into() } });
        tell(&home, &mut away);
        assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Deleting));
        assert_eq!(Catalog::decode(&away.encode()).expect("just encoded"), away);
        let id = table_id(&away);
        leave(&mut away);
        done(&mut away, Change::TableDeleted { id });
        assert!(away.table("t").is_none() && away.cancelled_replicas.is_empty());
    }
}

#[test]
fn a_cancelled_replica_is_not_recorded_while_old_nodes_could_not_read_that() {
    let (home, mut away) = cancelled_replica(REPLICA_DELETION_FORMAT - 1);
    tell(&home, &mut away);
    assert!(away.cancelled_replicas.is_empty());
}

#[test]
fn the_last_replica_stays_if_it_was_active() {
    let (mut home, mut away) = two_regions();
    away.format = REPLICA_DELETION_FORMAT;
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    tell(&home, &mut away);
    done(&mut home, Change::DeleteTable { name: "t".into() });
    tell(&home, &mut away);
    assert_eq!(status(&away, own(&away)), Some(ReplicaStatus::Active));
}
