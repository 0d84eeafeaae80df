//! Tests the deletion of a replica while other regions change the same global table.

use super::*;

#[test]
fn table_deleted_in_all_regions_at_once_is_removed_everywhere() {
    let (mut home, mut away) = two_regions();
    for catalog in [&mut home, &mut away] {
        done(catalog, Change::DeleteTable { name: "t".into() });
    }
    let ids = [table_id(&home), table_id(&away)];
    share(&mut home, &mut away);
    share(&mut away, &mut home);
    for (catalog, id) in [(&mut home, ids[0]), (&mut away, ids[1])] {
        assert_eq!(
            leave(catalog),
            Outcome::Table(catalog.table_by_id(id).expect("the table is being deleted").clone())
        );
        done(catalog, Change::TableDeleted { id });
        assert!(catalog.table("t").is_none());
    }
}

#[test]
fn replica_deletion_completes_when_the_other_replicas_were_deleted_first() {
    let (mut home, mut away) = two_regions();
    for catalog in [&mut home, &mut away] {
        done(catalog, Change::DeleteTable { name: "t".into() });
    }
    let id = table_id(&home);
    share(&mut home, &mut away);
    leave(&mut home);
    done(&mut home, Change::TableDeleted { id });
    share(&mut away, &mut home);
    assert_eq!(away.regions().table(table_id(&away)), None, "the table is single-region now");
    leave(&mut away);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Deleting));
}

#[test]
fn toggling_replica_protection_does_not_cancel_a_deletion_requested_by_another_region() {
    let (mut home, mut away) = two_regions();
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    for enabled in [false, true, false] {
        done(
            &mut away,
            Change::GlobalTable(Box::new(GlobalTableChange::ProtectReplica { table: "t".into(), enabled })),
        );
    }
    share(&mut home, &mut away);
    assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Deleting));
}
