//! Replicas in other regions: clusters that tell each other what they know, in any order, come to know the same.

mod divergence;
mod replicas;
mod settings;

use super::*;
use crate::global_table::{
    is_being_filled, is_news, known_group, served_table,
    settings::{ReplicaSettings, SharedSettings},
};
use stator_item::RegionId;

const GROUP: u128 = 77;

/// A cluster that is linked with others of these names. Its id is the first byte of its own name.
fn region(name: &str, others: &[&str]) -> Catalog {
    let mut catalog = Catalog::default();
    let id = |name: &str| u128::from(name.as_bytes()[0]) << 120;
    let identity = ClusterIdentity {
        cluster_id: id(name),
        region: name.to_owned(),
        account_id: "000000000000".into(),
        authority: Secret(bytes::Bytes::from_static(b"ca")),
    };
    done(&mut catalog, Change::InitCluster { identity, node: NodeInfo { format: 4, ..node(1, 1) } });
    for other in others {
        let (cluster_id, id) = (id(other), RegionId::of_cluster(id(other)));
        let (name, authority_pem) = ((*other).to_owned(), String::new());
        let (contacts, linked_ms) = (Vec::new(), 0);
        let linked = LinkedRegion { id, cluster_id, name, authority_pem, authority_version: 0, contacts, linked_ms };
        catalog.regions.insert(id, linked);
    }
    catalog
}

fn own(catalog: &Catalog) -> RegionId {
    catalog.regions().own().expect("the cluster is made")
}

fn create_it() -> ReplicaAction {
    ReplicaAction::Create(ReplicaSettings::default())
}

fn asked(action: ReplicaAction, region: &str) -> Change {
    let update = ReplicaUpdate { region: region.to_owned(), action };
    Change::GlobalTable(Box::new(GlobalTableChange::UpdateReplicas { table: "t".into(), update, group: GROUP }))
}

fn told(known: GlobalTable, description: &TableDescription) -> Change {
    let (description, partitions, avoid) = (Box::new(description.clone()), None, Vec::new());
    Change::GlobalTable(Box::new(GlobalTableChange::MergeReplicas { known, description, partitions, avoid }))
}

/// One region shares its table with another, and takes the answer.
fn share(from: &mut Catalog, to: &mut Catalog) {
    let description = from.table("t").expect("it has the table").clone();
    let known = from.global_tables[&description.id].clone();
    let is_news_there = is_news(to, &known);
    let outcome = done(to, told(GlobalTable::clone(&known), &description));
    assert_eq!(outcome != Outcome::Unchanged, is_news_there, "what is news is known before it is told");
    assert_eq!(done(to, told(GlobalTable::clone(&known), &description)), Outcome::Unchanged, "it was told twice");
    if let Some(answer) = known_group(to, GROUP) {
        done(from, told(answer, &description));
    }
}

/// All that was written in the region has reached the others.
fn leave(catalog: &mut Catalog) -> Outcome {
    let table = catalog.table("t").expect("the table is there").id;
    done(catalog, Change::GlobalTable(Box::new(GlobalTableChange::Leave { table })))
}

fn settle(catalog: &mut Catalog) {
    let id = catalog.table("t").expect("the table is there").id;
    ready(catalog, id);
}

fn status(catalog: &Catalog, of: RegionId) -> Option<ReplicaStatus> {
    let table = catalog.table("t")?.id;
    Some(catalog.regions().table(table)?.replicas.get(&of)?.status.clone())
}

/// Two regions, the second with a replica that has everything.
fn two_regions() -> (Catalog, Catalog) {
    two_regions_with(spec("t"))
}

fn two_regions_with(table: TableSpec) -> (Catalog, Catalog) {
    let (mut home, mut away) = (region("home", &["away", "east"]), region("away", &["home", "east"]));
    make(&mut home, table);
    settle(&mut home);
    done(&mut home, asked(create_it(), "away"));
    settle(&mut home);
    share(&mut home, &mut away);
    settle(&mut away);
    fill(&mut home, &mut away);
    (home, away)
}

/// All partitions of the first have sent the second everything.
fn fill(home: &mut Catalog, away: &mut Catalog) {
    let description = home.table("t").expect("there").clone();
    let mut known = GlobalTable::clone(&home.global_tables[&description.id]);
    known.replicas.get_mut(&own(away)).expect("it has a replica").status = ReplicaStatus::Active;
    // The first time it gets its stream.
    assert_eq!(done(away, told(known.clone(), &description)), Outcome::Done);
    assert_eq!(served_table(away, "t").map(|table| table.status), Some(TableStatus::Creating));
    done(away, told(known.clone(), &description));
    assert!(is_being_filled(away, table_id(away)), "not all partitions have the stream");
    settle(away);
    done(away, told(known, &description));
    assert!(away.table("t").is_some_and(|table| table.stream().is_some()));
    share(home, away);
}

#[test]
fn a_replica_is_made_filled_and_deleted() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    let index = LocalIndexSpec {
        name: "by-r".into(),
        range: KeyAttribute { name: "r".into(), key_type: KeyType::Number },
        projection: IndexProjection::All,
    };
    make(&mut home, TableSpec { local_indexes: vec![index], deletion_protection: true, ..spec("t") });
    settle(&mut home);
    let Outcome::Table(table) = done(&mut home, asked(create_it(), "away")) else { panic!("a table") };
    assert_eq!(
        (table.status, table.stream().map(|stream| stream.view)),
        (TableStatus::Updating, Some(StreamView::NewAndOldImages))
    );
    settle(&mut home);
    let (here, there) = (own(&home), own(&away));
    assert_eq!(
        (status(&home, here), status(&home, there)),
        (Some(ReplicaStatus::Active), Some(ReplicaStatus::Creating))
    );

    share(&mut home, &mut away);
    settle(&mut away);
    let made = away.table("t").expect("it is made").clone();
    assert_eq!((&made.local_indexes, &made.key), (&table.local_indexes, &table.key));
    assert!(made.stream().is_none() && !made.deletion_protection, "protection is each region's own");
    assert!(is_being_filled(&away, made.id) && !is_being_filled(&home, table.id));
    assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Creating));
    assert_eq!(
        refused(&mut home, Change::DeleteTable { name: "t".into() }),
        CatalogRefusal::DeletionProtected("t".into())
    );

    fill(&mut home, &mut away);
    assert_eq!(
        (status(&home, there), status(&away, there)),
        (Some(ReplicaStatus::Active), Some(ReplicaStatus::Active))
    );
    assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Active));

    let partners = |home: &Catalog| home.global_tables[&table.id].partners(here).collect::<Vec<_>>();
    assert_eq!(partners(&home), [there]);
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    assert_eq!(partners(&home), [there], "it may still have something to tell");
    assert_eq!(home.regions().table(table.id).map(|global| global.receivers(here).count()), Some(0));
    share(&mut home, &mut away);
    assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Deleting), "nobody writes to it");
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Active), "others may lack what it has");
    leave(&mut away);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Deleting));
    done(&mut away, Change::TableDeleted { id: made.id });
    share(&mut home, &mut away);
    assert_eq!(home.regions().table(table.id), None, "it lies in one region again");
    let read_again = Catalog::decode(&away.encode()).expect("just encoded");
    assert_eq!(read_again, away);
}

#[test]
fn the_replica_of_an_empty_table_waits_for_its_partitions_and_its_stream() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    make(&mut home, spec("t"));
    settle(&mut home);
    done(&mut home, asked(create_it(), "away"));
    settle(&mut home);
    share(&mut home, &mut away);
    let mut filled = GlobalTable::clone(&home.global_tables[&table_id(&home)]);
    filled.replicas.get_mut(&own(&away)).expect("it has a replica").status = ReplicaStatus::Active;
    done(&mut away, told(filled, home.table("t").expect("there")));
    assert_eq!(status(&away, own(&away)), Some(ReplicaStatus::Creating));
    settle(&mut away);
    fill(&mut home, &mut away);
    assert_eq!(status(&home, own(&away)), Some(ReplicaStatus::Active));
}

#[test]
fn late_news_makes_no_table_again_but_a_new_request_does() {
    let (mut home, mut away) = two_regions();
    let description = home.table("t").expect("there").clone();
    let mut late = GlobalTable::clone(&home.global_tables[&description.id]);
    late.replicas.get_mut(&own(&away)).expect("it has one").status = ReplicaStatus::Creating;
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    share(&mut home, &mut away);
    let gone = away.table("t").expect("being deleted").id;
    leave(&mut away);
    done(&mut away, Change::TableDeleted { id: gone });
    share(&mut home, &mut away);
    for catalog in [&mut home, &mut away] {
        assert_eq!(done(catalog, told(late.clone(), &description)), Outcome::Unchanged);
    }
    assert!(away.table("t").is_none() && home.regions().table(description.id).is_none());

    done(&mut home, asked(create_it(), "away"));
    settle(&mut home);
    share(&mut home, &mut away);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Creating));
}

#[test]
fn a_region_with_a_table_of_that_name_says_so() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    make(&mut away, spec("t"));
    make(&mut home, spec("t"));
    settle(&mut home);
    done(&mut home, asked(create_it(), "away"));
    settle(&mut home);
    share(&mut home, &mut away);
    let there = own(&away);
    let Some(ReplicaStatus::Failed(reason)) = status(&home, there) else { panic!("it failed") };
    assert!(reason.starts_with("Failed to create a the new replica of table with name: ‘t’"), "{reason}");
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    share(&mut home, &mut away);
    assert_eq!(status(&home, there), None);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Creating), "another table stays as it is");
}

#[test]
fn a_table_that_goes_tells_the_others_and_a_protected_one_stays() {
    let (mut home, mut away) = two_regions();
    let (here, there) = (own(&home), own(&away));
    let protect = |on| update("t", TableUpdate { deletion_protection: Some(on), ..TableUpdate::default() });
    done(&mut away, protect(true));
    settle(&mut away);
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    share(&mut home, &mut away);
    assert_eq!(
        (status(&home, there), status(&away, there)),
        (Some(ReplicaStatus::Active), Some(ReplicaStatus::Active))
    );

    let id = home.table("t").expect("there").id;
    done(&mut home, Change::DeleteTable { name: "t".into() });
    share(&mut home, &mut away);
    assert_eq!(status(&away, here), Some(ReplicaStatus::Deleting { here: true }));
    leave(&mut home);
    done(&mut home, Change::TableDeleted { id });
    share(&mut away, &mut home);
    assert_eq!(status(&away, here), None, "it is alone now");
    assert!(home.table("t").is_none());
}

#[test]
fn a_replica_whose_region_is_unlinked_is_gone() {
    let (mut home, away) = two_regions();
    let unlink = || Change::Region(Box::new(RegionChange::Unlink { id: own(&away) }));
    assert!(matches!(refused(&mut home, unlink()), CatalogRefusal::Region(RegionRefusal::HasReplicas { .. })));
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    assert_eq!(status(&home, own(&away)), Some(ReplicaStatus::Deleting { here: false }), "it does not answer");
    done(&mut home, unlink());
    assert_eq!(status(&home, own(&away)), None);
}

#[test]
fn a_table_under_way_is_deleted_when_it_is_ready() {
    let (mut home, mut away) = two_regions();
    done(&mut away, update("t", TableUpdate { class: Some(TableClass::Standard), ..TableUpdate::default() }));
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    share(&mut home, &mut away);
    assert_eq!(leave(&mut away), Outcome::Unchanged, "it is UPDATING");
    settle(&mut away);
    leave(&mut away);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Deleting));
}

#[test]
fn regions_that_delete_each_other_do_not_both_go() {
    let (mut home, mut away) = two_regions();
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    done(&mut away, asked(ReplicaAction::Delete, "home"));
    settle(&mut home);
    settle(&mut away);
    let description = home.table("t").expect("there").clone();
    for _ in 0..3 {
        let known = [&home, &away].map(|catalog| known_group(catalog, GROUP).expect("known"));
        let [of_home, of_away] = known;
        done(&mut home, told(of_away, &description));
        done(&mut away, told(of_home, &description));
        leave(&mut home);
        leave(&mut away);
    }
    let is_there = |catalog: &Catalog| catalog.table("t").is_some_and(|table| table.status == TableStatus::Active);
    assert!(is_there(&home) || is_there(&away));
}

#[test]
fn a_region_that_was_given_up_keeps_its_table() {
    let (mut home, mut away) = two_regions();
    let description = home.table("t").expect("there").clone();
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    done(&mut home, Change::Region(Box::new(RegionChange::Unlink { id: own(&away) })));
    done(&mut away, told(GlobalTable::clone(&home.global_tables[&description.id]), &description));
    assert_eq!(leave(&mut away), Outcome::Unchanged);
    let table = away.table("t").expect("it may have what nobody else has").clone();
    assert_eq!((table.status, away.regions().table(table.id)), (TableStatus::Active, None));
}

#[test]
fn a_replica_leaves_its_group_with_its_table() {
    let (mut home, mut away) = two_regions();
    let (here, there) = (own(&home), own(&away));
    let protect =
        |enabled| Change::GlobalTable(Box::new(GlobalTableChange::ProtectReplica { table: "t".into(), enabled }));
    let refusal = refused(&mut away, asked(ReplicaAction::Disassociate, "away")).to_string();
    assert!(refusal.contains("protected from disassociation"), "{refusal}");
    let may_disassociate = |catalog: &Catalog| catalog.regions().may_disassociate(catalog.table("t").unwrap().id);
    assert!(!may_disassociate(&away));
    done(&mut away, protect(false));
    assert!(may_disassociate(&away));
    let refusal = refused(&mut away, asked(ReplicaAction::Disassociate, "home")).to_string();
    assert!(refusal.contains("a request to its own region"), "{refusal}");
    done(&mut away, asked(ReplicaAction::Disassociate, "away"));
    settle(&mut away);
    assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Updating), "it serves meanwhile");
    assert_eq!(refused(&mut away, Change::DeleteTable { name: "t".into() }), CatalogRefusal::ReplicasBusy);
    share(&mut away, &mut home);
    assert_eq!(status(&home, there), Some(ReplicaStatus::Disassociating));
    assert_eq!(refused(&mut home, asked(ReplicaAction::Delete, "away")), CatalogRefusal::ReplicasBusy);
    assert_eq!(home.global_tables[&table_id(&home)].receivers(here).count(), 1, "both go on telling each other");

    leave(&mut away);
    assert_eq!(away.regions().table(table_id(&away)), None);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Active));
    share(&mut home, &mut away);
    assert_eq!(status(&home, there), None, "it is alone now");
    assert!(refused(&mut away, protect(true)).to_string().contains("only for replicas of global tables"));
}

/// What regions have of the table: its group's id differs after each time that it was alone.
fn tell(from: &Catalog, to: &mut Catalog) {
    let description = from.table("t").expect("it has the table").clone();
    let known = GlobalTable::clone(&from.global_tables[&description.id]);
    done(to, told(known, &description));
}

#[test]
fn tables_that_left_their_group_are_nobody_elses() {
    let protect_not =
        || Change::GlobalTable(Box::new(GlobalTableChange::ProtectReplica { table: "t".into(), enabled: false }));
    let (mut home, mut away) = two_regions();
    for (catalog, name) in [(&mut home, "home"), (&mut away, "away")] {
        done(catalog, protect_not());
        done(catalog, asked(ReplicaAction::Disassociate, name));
        settle(catalog);
        leave(catalog);
        assert_eq!(catalog.regions().table(table_id(catalog)), None);
    }
    // Each has a table of that name, so neither gets a replica of the other's.
    for name in ["away", "home"] {
        let (by, to) = if name == "away" { (&mut home, &mut away) } else { (&mut away, &mut home) };
        let update = ReplicaUpdate { region: name.to_owned(), action: create_it() };
        let create =
            GlobalTableChange::UpdateReplicas { table: "t".into(), update, group: u128::from(name.as_bytes()[0]) };
        done(by, Change::GlobalTable(Box::new(create)));
        settle(by);
        tell(by, to);
        let group = by.global_tables[&table_id(by)].group;
        let answer = known_group(to, group).expect("it was asked");
        assert!(matches!(answer.replicas[&own(to)].status, ReplicaStatus::Failed(_)), "{answer:?}");
        assert_eq!(served_table(to, "t").map(|table| table.status), Some(TableStatus::Active), "its own stays");
        assert!(status(by, own(by)) == Some(ReplicaStatus::Active), "what it has counts as there");
    }
}

#[test]
fn a_table_that_is_deleted_in_every_region_is_gone() {
    let (mut home, mut away) = two_regions();
    for catalog in [&mut home, &mut away] {
        done(catalog, Change::DeleteTable { name: "t".into() });
    }
    let ids = [table_id(&home), table_id(&away)];
    share(&mut home, &mut away);
    share(&mut away, &mut home);
    for (catalog, id) in [(&mut home, ids[0]), (&mut away, ids[1])] {
        assert_eq!(leave(catalog), Outcome::Table(catalog.table_by_id(id).expect("being deleted").clone()));
        done(catalog, Change::TableDeleted { id });
        assert!(catalog.table("t").is_none());
    }
}

#[test]
fn a_table_that_is_to_go_goes_though_the_others_were_faster() {
    let (mut home, mut away) = two_regions();
    for catalog in [&mut home, &mut away] {
        done(catalog, Change::DeleteTable { name: "t".into() });
    }
    let id = table_id(&home);
    share(&mut home, &mut away);
    leave(&mut home);
    done(&mut home, Change::TableDeleted { id });
    share(&mut away, &mut home);
    assert_eq!(away.regions().table(table_id(&away)), None, "it is alone now");
    leave(&mut away);
    assert_eq!(away.table("t").map(|table| table.status), Some(TableStatus::Deleting));
}

#[test]
fn protection_does_not_undo_what_another_region_has_asked_for() {
    let (mut home, mut away) = two_regions();
    done(&mut home, asked(ReplicaAction::Delete, "away"));
    settle(&mut home);
    for enabled in [false, true, false] {
        done(
            &mut away,
            Change::GlobalTable(Box::new(GlobalTableChange::ProtectReplica { table: "t".into(), enabled })),
        );
    }
    share(&mut home, &mut away);
    assert_eq!(served_table(&away, "t").map(|table| table.status), Some(TableStatus::Deleting));
}

fn table_id(catalog: &Catalog) -> TableId {
    catalog.table("t").expect("the table is there").id
}

#[test]
fn requests_that_cannot_be_are_refused() {
    let mut catalog = region("home", &["away", "east"]);
    make(&mut catalog, spec("t"));
    assert_eq!(refused(&mut catalog, asked(create_it(), "away")), CatalogRefusal::ReplicasBusy, "it is new");
    settle(&mut catalog);
    for (action, region, expected) in [
        (create_it(), "home", "Cannot add or delete the local region through ReplicaUpdates"),
        (
            create_it(),
            "mars",
            "Region mars is not supported. The latest version of global tables are only supported in the following regions: [away, east]",
        ),
        (
            ReplicaAction::Delete,
            "away",
            "Update global table operation failed because one or more replicas were not part of the global table. Please retry the request without these replicas: [away].",
        ),
        (ReplicaAction::Update(ReplicaSettings::default()), "away", "Update global table operation failed"),
    ] {
        let refusal = refused(&mut catalog, asked(action, region)).to_string();
        assert!(refusal.starts_with(expected), "{refusal}");
    }
    done(&mut catalog, asked(create_it(), "away"));
    settle(&mut catalog);
    assert!(refused(&mut catalog, asked(create_it(), "away")).to_string().contains("already existed as tables"));
    assert_eq!(refused(&mut catalog, asked(create_it(), "east")), CatalogRefusal::ReplicasBusy, "one at a time");
    assert_eq!(
        refused(&mut catalog, Change::DeleteTable { name: "t".into() }),
        CatalogRefusal::ReplicasBusy,
        "it is the source"
    );
    let stream_off = update("t", TableUpdate { stream: Some(StreamUpdate::Disable), ..TableUpdate::default() });
    assert!(refused(&mut catalog, stream_off).to_string().contains("not allowed for a Global Table replica"));
    let protect = update("t", TableUpdate { deletion_protection: Some(true), ..TableUpdate::default() });
    assert_eq!(refused(&mut catalog, protect), CatalogRefusal::ReplicasBusy, "the new one would not hear of it");
    done(&mut catalog, asked(ReplicaAction::Delete, "away"));
    settle(&mut catalog);
    assert_eq!(refused(&mut catalog, asked(ReplicaAction::Delete, "away")), CatalogRefusal::ReplicasBusy);

    let mut old = cluster(1);
    make(&mut old, spec("t"));
    assert!(refused(&mut old, asked(create_it(), "away")).to_string().contains("an older release"));
}
