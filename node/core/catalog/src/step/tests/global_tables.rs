//! Tests replicas of global tables. Regions that exchange their replica state in any order must converge.

mod concurrent_deletion;
mod divergence;
mod replicas;
mod settings;

use super::*;
use crate::global_table::{
    is_backfilling, known_group, needs_merge, served_table,
    settings::{ReplicaSettings, SharedSettings},
};
use stator_item::RegionId;

const GROUP: u128 = 77;

/// Returns the catalog of region `name`, linked with the regions `others`. A region's cluster id is derived from the
/// first byte of its name.
fn region(name: &str, others: &[&str]) -> Catalog {
    let mut catalog = Catalog::default();
    let id = |name: &str| u128::from(name.as_bytes()[0]) << 120;
    let identity = ClusterIdentity {
        cluster_id: id(name),
        region: name.to_owned(),
        account_id: "000000000000".into(),
        authority: Secret(bytes::Bytes::from_static(b"ca")),
    };
    done(&mut catalog, Change::InitCluster { identity, node: node(1, 1) });
    for other in others {
        let (cluster_id, id) = (id(other), RegionId::of_cluster(id(other)));
        let (name, ca_pem) = ((*other).to_owned(), String::new());
        let (contacts, linked_ms) = (Vec::new(), 0);
        let linked = LinkedRegion { id, cluster_id, name, ca_pem, ca_version: 0, contacts, linked_ms };
        catalog.replication.regions.insert(id, linked);
    }
    catalog
}

fn own(catalog: &Catalog) -> RegionId {
    catalog.regions().own().expect("the cluster is initialised")
}

fn create_action() -> ReplicaAction {
    ReplicaAction::Create(ReplicaSettings::default())
}

fn replica_request(action: ReplicaAction, region: &str) -> Change {
    let update = ReplicaUpdate { region: region.to_owned(), action };
    Change::GlobalTable(Box::new(GlobalTableChange::UpdateReplicas { table: "t".into(), update, group: GROUP }))
}

fn merge_change(known: GlobalTable, description: &TableDescription) -> Change {
    let (description, partitions, avoid) = (Box::new(description.clone()), None, Vec::new());
    let source_partitions = Default::default();
    let merge = GlobalTableChange::MergeReplicas { known, description, source_partitions, partitions, avoid };
    Change::GlobalTable(Box::new(merge))
}

/// Sends the global table state of `from` to `to`, then merges the response into `from`.
fn share(from: &mut Catalog, to: &mut Catalog) {
    let description = from.table("t").expect("the sender has the table").clone();
    let known = from.replication.global_tables[&description.id].clone();
    let expects_change = needs_merge(to, &known);
    let outcome = done(to, merge_change(GlobalTable::clone(&known), &description));
    assert_eq!(
        outcome != Outcome::Unchanged,
        expects_change,
        "the receiver must predict whether the merge changes anything"
    );
    assert_eq!(
        done(to, merge_change(GlobalTable::clone(&known), &description)),
        Outcome::Unchanged,
        "merging the same state twice is a no-op"
    );
    if let Some(answer) = known_group(to, GROUP) {
        done(from, merge_change(answer, &description));
    }
}

/// Reports that all of this region's writes have reached the other regions, so its replica may leave the global table.
fn leave(catalog: &mut Catalog) -> Outcome {
    let table = catalog.table("t").expect("the table exists").id;
    done(catalog, Change::GlobalTable(Box::new(GlobalTableChange::Leave { table })))
}

fn mark_ready(catalog: &mut Catalog) {
    let id = catalog.table("t").expect("the table exists").id;
    ready(catalog, id);
}

fn status(catalog: &Catalog, of: RegionId) -> Option<ReplicaStatus> {
    let table = catalog.table("t")?.id;
    Some(catalog.regions().table(table)?.replicas.get(&of)?.status.clone())
}

/// Returns two regions that share the table `t`, with the initial copy to the second region complete.
fn two_regions() -> (Catalog, Catalog) {
    two_regions_with(spec("t"))
}

fn two_regions_with(table: TableSpec) -> (Catalog, Catalog) {
    let (mut home, mut away) = (region("home", &["away", "east"]), region("away", &["home", "east"]));
    create_table(&mut home, table);
    mark_ready(&mut home);
    done(&mut home, replica_request(create_action(), "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    mark_ready(&mut away);
    complete_initial_copy(&mut home, &mut away);
    (home, away)
}

/// Simulates the end of the initial copy from `home` to `away`, which makes the replica in `away` ACTIVE.
fn complete_initial_copy(home: &mut Catalog, away: &mut Catalog) {
    let description = home.table("t").expect("the table exists").clone();
    let mut known = GlobalTable::clone(&home.replication.global_tables[&description.id]);
    known.replicas.get_mut(&own(away)).expect("the region has a replica").status = ReplicaStatus::Active;
    // The other region reports the new replica as ACTIVE. The first such message only enables the replica's stream, and
    // the table stays CREATING.
    assert_eq!(done(away, merge_change(known.clone(), &description)), Outcome::Done);
    assert_eq!(served_table(away, "t").map(|table| table.status), Some(TableStatus::Creating));
    done(away, merge_change(known.clone(), &description));
    assert!(is_backfilling(away, table_id(away)), "not all partitions have enabled the stream yet");
    mark_ready(away);
    done(away, merge_change(known, &description));
    assert!(away.table("t").is_some_and(|table| table.stream().is_some()));
    share(home, away);
}

#[test]
fn global_table_replica_goes_through_each_status_from_creation_to_deletion() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    let index = LocalIndexSpec {
        name: "by-r".into(),
        range: KeyAttribute { name: "r".into(), key_type: KeyType::Number },
        projection: IndexProjection::All,
    };
    create_table(&mut home, TableSpec { local_indexes: vec![index], deletion_protection: true, ..spec("t") });
    mark_ready(&mut home);
    let Outcome::Table(table) = done(&mut home, replica_request(create_action(), "away")) else {
        panic!("expected a table")
    };
    assert_eq!(
        (table.status, table.stream().map(|stream| stream.view)),
        (TableStatus::Updating, Some(StreamView::NewAndOldImages))
    );
    mark_ready(&mut home);
    let (here, there) = (own(&home), own(&away));
    assert_eq!(
        (status(&home, here), status(&home, there)),
        (Some(ReplicaStatus::Active), Some(ReplicaStatus::Creating))
    );

    share(&mut home, &mut away);
    mark_ready(&mut away);
    let created = away.table("t").expect("the table was created").clone();
    assert_eq!((&created.local_indexes, &created.key), (&table.local_indexes, &table.key));
    assert!(
        created.stream().is_none() && !created.deletion_protection,
        "the stream and deletion protection are not copied"
    );
    assert!(is_backfilling(&away, created.id) && !is_backfilling(&home, table.id));
    assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Creating));
    assert_eq!(
        refused(&mut home, Change::DeleteTable { name: "t".into() }),
        CatalogRefusal::DeletionProtected("t".into())
    );

    complete_initial_copy(&mut home, &mut away);
    assert_eq!(
        (status(&home, there), status(&away, there)),
        (Some(ReplicaStatus::Active), Some(ReplicaStatus::Active))
    );
    assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Active));

    let partners = |home: &Catalog| home.replication.global_tables[&table.id].partners(here).collect::<Vec<_>>();
    assert_eq!(partners(&home), [there]);
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    assert_eq!(partners(&home), [there], "a deleting replica may still have writes to send");
    assert_eq!(home.regions().table(table.id).map(|global| global.receivers(here).count()), Some(0));
    share(&mut home, &mut away);
    assert_eq!(
        served_table(&away, "t").map(|table| table.status),
        Some(TableStatus::Deleting),
        "clients can no longer write to the table"
    );
    assert_eq!(
        away.table("t").map(|table| table.status),
        Some(TableStatus::Active),
        "the table is kept until other regions have its writes"
    );
    leave(&mut away);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Deleting));
    done(&mut away, Change::TableDeleted { id: created.id });
    share(&mut home, &mut away);
    assert_eq!(home.regions().table(table.id), None, "the table is single-region again");
    let read_again = Catalog::decode(&away.encode()).expect("just encoded");
    assert_eq!(read_again, away);
}

#[test]
fn replica_of_empty_table_is_not_active_until_partitions_and_stream_are_ready() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    create_table(&mut home, spec("t"));
    mark_ready(&mut home);
    done(&mut home, replica_request(create_action(), "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    let mut copied = GlobalTable::clone(&home.replication.global_tables[&table_id(&home)]);
    copied.replicas.get_mut(&own(&away)).expect("the region has a replica").status = ReplicaStatus::Active;
    done(&mut away, merge_change(copied, home.table("t").expect("the table exists")));
    assert_eq!(status(&away, own(&away)), Some(ReplicaStatus::Creating));
    mark_ready(&mut away);
    complete_initial_copy(&mut home, &mut away);
    assert_eq!(status(&home, own(&away)), Some(ReplicaStatus::Active));
}

#[test]
fn delayed_message_from_another_region_does_not_recreate_a_deleted_replica() {
    let (mut home, mut away) = two_regions();
    let description = home.table("t").expect("the table exists").clone();
    let mut late = GlobalTable::clone(&home.replication.global_tables[&description.id]);
    late.replicas.get_mut(&own(&away)).expect("the region has a replica").status = ReplicaStatus::Creating;
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    let gone = away.table("t").expect("the table is still being deleted").id;
    leave(&mut away);
    done(&mut away, Change::TableDeleted { id: gone });
    share(&mut home, &mut away);
    for catalog in [&mut home, &mut away] {
        assert_eq!(done(catalog, merge_change(late.clone(), &description)), Outcome::Unchanged);
    }
    assert!(away.table("t").is_none() && home.regions().table(description.id).is_none());

    done(&mut home, replica_request(create_action(), "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Creating));
}

#[test]
fn replica_creation_fails_if_the_region_has_a_table_of_the_same_name() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    create_table(&mut away, spec("t"));
    create_table(&mut home, spec("t"));
    mark_ready(&mut home);
    done(&mut home, replica_request(create_action(), "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    let there = own(&away);
    let Some(ReplicaStatus::Failed(reason)) = status(&home, there) else { panic!("the replica should have failed") };
    assert!(reason.starts_with("Failed to create a the new replica of table with name: ‘t’"), "{reason}");
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    assert_eq!(status(&home, there), None);
    assert_eq!(
        away.table("t").map(|table| table.status),
        Some(TableStatus::Creating),
        "the unrelated table is unaffected"
    );
}

#[test]
fn deletion_protection_stops_another_region_from_deleting_the_replica() {
    let (mut home, mut away) = two_regions();
    let (here, there) = (own(&home), own(&away));
    let protect = |on| update("t", TableUpdate { deletion_protection: Some(on), ..TableUpdate::default() });
    done(&mut away, protect(true));
    mark_ready(&mut away);
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    assert_eq!(
        (status(&home, there), status(&away, there)),
        (Some(ReplicaStatus::Active), Some(ReplicaStatus::Active))
    );

    let id = home.table("t").expect("the table exists").id;
    done(&mut home, Change::DeleteTable { name: "t".into() });
    share(&mut home, &mut away);
    assert_eq!(status(&away, here), Some(ReplicaStatus::Deleting { is_local_request: true }));
    leave(&mut home);
    done(&mut home, Change::TableDeleted { id });
    share(&mut away, &mut home);
    assert_eq!(status(&away, here), None, "the table is single-region now");
    assert!(home.table("t").is_none());
}

#[test]
fn unlinking_a_region_completes_the_deletion_of_its_replica() {
    let (mut home, away) = two_regions();
    let unlink = || Change::Region(Box::new(RegionChange::Unlink { id: own(&away) }));
    assert!(matches!(refused(&mut home, unlink()), CatalogRefusal::Region(RegionRefusal::HasReplicas { .. })));
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    assert_eq!(
        status(&home, own(&away)),
        Some(ReplicaStatus::Deleting { is_local_request: false }),
        "the other region has not responded"
    );
    done(&mut home, unlink());
    assert_eq!(status(&home, own(&away)), None);
}

#[test]
fn replica_deletion_waits_for_a_table_update_in_progress() {
    let (mut home, mut away) = two_regions();
    done(&mut away, update("t", TableUpdate { class: Some(TableClass::Standard), ..TableUpdate::default() }));
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    assert_eq!(leave(&mut away), Outcome::Unchanged, "the table is still UPDATING");
    mark_ready(&mut away);
    leave(&mut away);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Deleting));
}

#[test]
fn one_replica_survives_when_two_regions_concurrently_delete_each_others_replica() {
    let (mut home, mut away) = two_regions();
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    done(&mut away, replica_request(ReplicaAction::Delete, "home"));
    mark_ready(&mut home);
    mark_ready(&mut away);
    let description = home.table("t").expect("the table exists").clone();
    for _ in 0..3 {
        let known = [&home, &away].map(|catalog| known_group(catalog, GROUP).expect("the region knows the group"));
        let [home_state, away_state] = known;
        done(&mut home, merge_change(away_state, &description));
        done(&mut away, merge_change(home_state, &description));
        leave(&mut home);
        leave(&mut away);
    }
    let is_active = |catalog: &Catalog| catalog.table("t").is_some_and(|table| table.status == TableStatus::Active);
    assert!(is_active(&home) || is_active(&away));
}

#[test]
fn region_unlinked_during_replica_deletion_keeps_its_table() {
    let (mut home, mut away) = two_regions();
    let description = home.table("t").expect("the table exists").clone();
    done(&mut home, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut home);
    done(&mut home, Change::Region(Box::new(RegionChange::Unlink { id: own(&away) })));
    done(&mut away, merge_change(GlobalTable::clone(&home.replication.global_tables[&description.id]), &description));
    assert_eq!(leave(&mut away), Outcome::Unchanged);
    let table = away.table("t").expect("the table is kept, because it may hold unreplicated writes").clone();
    assert_eq!((table.status, away.regions().table(table.id)), (TableStatus::Active, None));
}

#[test]
fn disassociated_replica_leaves_the_global_table_and_remains_as_a_single_region_table() {
    let (mut home, mut away) = two_regions();
    let (here, there) = (own(&home), own(&away));
    let protect =
        |enabled| Change::GlobalTable(Box::new(GlobalTableChange::ProtectReplica { table: "t".into(), enabled }));
    let refusal = refused(&mut away, replica_request(ReplicaAction::Disassociate, "away")).to_string();
    assert!(refusal.contains("protected from disassociation"), "{refusal}");
    let may_disassociate = |catalog: &Catalog| catalog.regions().may_disassociate(catalog.table("t").unwrap().id);
    assert!(!may_disassociate(&away));
    done(&mut away, protect(false));
    assert!(may_disassociate(&away));
    let refusal = refused(&mut away, replica_request(ReplicaAction::Disassociate, "home")).to_string();
    assert!(refusal.contains("the replica's own region"), "{refusal}");
    done(&mut away, replica_request(ReplicaAction::Disassociate, "away"));
    mark_ready(&mut away);
    assert_eq!(
        served_table(&away, "t").map(|table| table.status),
        Some(TableStatus::Updating),
        "the table stays available during disassociation"
    );
    assert_eq!(refused(&mut away, Change::DeleteTable { name: "t".into() }), CatalogRefusal::ReplicasBusy);
    share(&mut away, &mut home);
    assert_eq!(status(&home, there), Some(ReplicaStatus::Disassociating));
    assert_eq!(refused(&mut home, replica_request(ReplicaAction::Delete, "away")), CatalogRefusal::ReplicasBusy);
    assert_eq!(
        home.replication.global_tables[&table_id(&home)].receivers(here).count(),
        1,
        "replication continues during disassociation"
    );

    leave(&mut away);
    assert_eq!(away.regions().table(table_id(&away)), None);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Active));
    share(&mut home, &mut away);
    assert_eq!(status(&home, there), None, "the table is single-region now");
    assert!(refused(&mut away, protect(true)).to_string().contains("only for replicas of global tables"));
}

/// Sends the global table state of `from` to `to`, without a response. Unlike `share`, this works for any global table
/// id.
fn send_state(from: &Catalog, to: &mut Catalog) {
    let description = from.table("t").expect("the sender has the table").clone();
    let known = GlobalTable::clone(&from.replication.global_tables[&description.id]);
    done(to, merge_change(known, &description));
}

#[test]
fn disassociated_table_cannot_become_a_replica_of_another_global_table() {
    let unprotect =
        || Change::GlobalTable(Box::new(GlobalTableChange::ProtectReplica { table: "t".into(), enabled: false }));
    let (mut home, mut away) = two_regions();
    for (catalog, name) in [(&mut home, "home"), (&mut away, "away")] {
        done(catalog, unprotect());
        done(catalog, replica_request(ReplicaAction::Disassociate, name));
        mark_ready(catalog);
        leave(catalog);
        assert_eq!(catalog.regions().table(table_id(catalog)), None);
    }
    // Both regions have a table of this name, so neither can create a replica of the other's table.
    for name in ["away", "home"] {
        let (from, to) = if name == "away" { (&mut home, &mut away) } else { (&mut away, &mut home) };
        let update = ReplicaUpdate { region: name.to_owned(), action: create_action() };
        let create =
            GlobalTableChange::UpdateReplicas { table: "t".into(), update, group: u128::from(name.as_bytes()[0]) };
        done(from, Change::GlobalTable(Box::new(create)));
        mark_ready(from);
        send_state(from, to);
        let group = from.replication.global_tables[&table_id(from)].group;
        let answer = known_group(to, group).expect("the region received the request");
        assert!(matches!(answer.replicas[&own(to)].status, ReplicaStatus::Failed(_)), "{answer:?}");
        assert_eq!(
            served_table(to, "t").map(|table| table.status),
            Some(TableStatus::Active),
            "the region's own table is unaffected"
        );
        assert!(status(from, own(from)) == Some(ReplicaStatus::Active), "the requesting region's replica is ACTIVE");
    }
}

fn table_id(catalog: &Catalog) -> TableId {
    catalog.table("t").expect("the table exists").id
}

#[test]
fn invalid_or_conflicting_replica_requests_are_rejected() {
    let mut catalog = region("home", &["away", "east"]);
    create_table(&mut catalog, spec("t"));
    assert_eq!(
        refused(&mut catalog, replica_request(create_action(), "away")),
        CatalogRefusal::ReplicasBusy,
        "the table is still CREATING"
    );
    mark_ready(&mut catalog);
    for (action, region, expected) in [
        (create_action(), "home", "Cannot add or delete the local region through ReplicaUpdates"),
        (
            create_action(),
            "mars",
            "Region mars is not supported. The latest version of global tables are only supported in the following \
             regions: [away, east]",
        ),
        (
            ReplicaAction::Delete,
            "away",
            "Update global table operation failed because one or more replicas were not part of the global table. \
             Please retry the request without these replicas: [away].",
        ),
        (ReplicaAction::Update(ReplicaSettings::default()), "away", "Update global table operation failed"),
    ] {
        let refusal = refused(&mut catalog, replica_request(action, region)).to_string();
        assert!(refusal.starts_with(expected), "{refusal}");
    }
    done(&mut catalog, replica_request(create_action(), "away"));
    mark_ready(&mut catalog);
    assert!(
        refused(&mut catalog, replica_request(create_action(), "away"))
            .to_string()
            .contains("already existed as tables")
    );
    assert_eq!(
        refused(&mut catalog, replica_request(create_action(), "east")),
        CatalogRefusal::ReplicasBusy,
        "only one replica can be created at a time"
    );
    assert_eq!(
        refused(&mut catalog, Change::DeleteTable { name: "t".into() }),
        CatalogRefusal::ReplicasBusy,
        "the table is the only source for the new replica"
    );
    let stream_off = update("t", TableUpdate { stream: Some(StreamUpdate::Disable), ..TableUpdate::default() });
    assert!(refused(&mut catalog, stream_off).to_string().contains("not allowed for a Global Table replica"));
    let protect = update("t", TableUpdate { deletion_protection: Some(true), ..TableUpdate::default() });
    assert_eq!(refused(&mut catalog, protect), CatalogRefusal::ReplicasBusy, "the new replica would miss the update");
    done(&mut catalog, replica_request(ReplicaAction::Delete, "away"));
    mark_ready(&mut catalog);
    assert_eq!(refused(&mut catalog, replica_request(ReplicaAction::Delete, "away")), CatalogRefusal::ReplicasBusy);
}
