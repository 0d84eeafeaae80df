//! Tests the meaning and ordering of replica statuses, and which requests each status allows.

use super::*;
use crate::ReplicaStatus::{Active, Creating, Deleting, Disassociating, Failed, Gone};
use std::sync::Arc;

/// Returns all replica statuses in ascending order.
fn statuses() -> [ReplicaStatus; 7] {
    let failed = Failed("why".into());
    [
        Creating,
        failed,
        Active,
        Deleting { is_local_request: false },
        Deleting { is_local_request: true },
        Disassociating,
        Gone,
    ]
}

fn id(name: &str) -> RegionId {
    own(&region(name, &[]))
}

fn known(catalog: &Catalog) -> GlobalTable {
    GlobalTable::clone(&catalog.replication.global_tables[&table_id(catalog)])
}

/// Returns the catalog's global table state, with the replica in region `name` set to `status` at the next version.
fn known_with(catalog: &Catalog, name: &str, status: ReplicaStatus) -> GlobalTable {
    let mut known = known(catalog);
    let version = known.replicas.get(&id(name)).map_or(1, |replica| replica.version + 1);
    known.replicas.insert(id(name), TableReplica { version, status, region: name.into() });
    known
}

fn receive_status(catalog: &mut Catalog, name: &str, status: ReplicaStatus) {
    let remote_update = merge_change(known_with(catalog, name, status), &description_of_t(catalog));
    done(catalog, remote_update);
}

fn protect(enabled: bool) -> Change {
    Change::GlobalTable(Box::new(GlobalTableChange::ProtectReplica { table: "t".into(), enabled }))
}

#[test]
fn replica_status_determines_which_regions_receive_and_send_writes() {
    let (home, _) = two_regions();
    let expected = [[1, 1, 1], [0, 0, 1], [1, 1, 1], [0, 1, 1], [0, 1, 1], [1, 1, 1], [0, 0, 0]];
    for (status, expected) in statuses().into_iter().zip(expected) {
        let (mut global, own) = (known_with(&home, "away", status.clone()), own(&home));
        global.replicas.insert(own, TableReplica::new("home".into(), status.clone()));
        let counts = [global.receivers(own).count(), global.partners(own).count(), global.others(own).count()];
        assert_eq!(counts, expected, "{status:?}");
    }
}

#[test]
fn conflicting_replica_records_resolve_to_the_higher_version_and_then_the_later_status() {
    let replica = |version| statuses().map(|status| TableReplica { version, status, region: "r".into() });
    let all = [1, 2].into_iter().flat_map(replica).map(|replica| {
        let (settings, lost) = Default::default();
        GlobalTable { group: GROUP, replicas: [(RegionId(1), replica)].into(), settings, lost }
    });
    for pair in all.collect::<Vec<_>>().windows(2) {
        assert_eq!([merged(&pair[0], &pair[1]), merged(&pair[1], &pair[0])], [pair[1].clone(), pair[1].clone()]);
        let is_same = pair.iter().all(|global| global.is_deleting(RegionId(1)));
        assert_eq!(pair[0].version() < pair[1].version(), !is_same, "{pair:?}");
    }
}

#[test]
fn unlinking_a_region_before_its_replica_is_deleted_marks_it_as_lost_in_other_regions() {
    for (status, is_lost) in [(Deleting { is_local_request: false }, true), (Failed("why".into()), true), (Gone, false)]
    {
        let (mut home, mut away) = two_regions();
        receive_status(&mut home, "east", status);
        let (other, copy) = (create_table(&mut home, spec("u")), GlobalTable { group: 1, ..known(&home) });
        home.replication.global_tables.insert(other, Arc::new(copy));
        done(&mut home, Change::Region(Box::new(RegionChange::Unlink { id: id("east") })));
        // Merge the rest of the global table state first, so that the lost region is the only new information in the
        // next update.
        let without_loss = GlobalTable { lost: BTreeSet::new(), ..known(&home) };
        done(&mut away, merge_change(without_loss, &description_of_t(&home)));
        share(&mut home, &mut away);
        for global in [&known(&home), &known(&away), &home.replication.global_tables[&other]] {
            assert!(global.has_status(id("east"), &Gone) && global.has_status(id("away"), &Active));
            assert_eq!(global.lost, is_lost.then(|| id("east")).into_iter().collect());
        }
    }
}

#[test]
fn new_replica_copies_the_source_table_except_per_region_settings() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    let dropped = global_indexes::index("dropped", "d", KeyType::String);
    create_table(&mut home, edited(descriptions::non_default_spec(), |table| table.global_indexes.push(dropped)));
    for change in [global_indexes::drop("dropped"), replica_request(create_action(), "away")] {
        mark_ready(&mut home);
        done(&mut home, change);
    }
    for number in 2..=4 {
        done(&mut away, Change::AddNode { node: node(number, 1), token: None });
    }
    let (description, partitions, avoid) = (Box::new(description_of_t(&home)), Some(2), vec![NodeId(2)]);
    let source_partitions = [(table_id(&home), 1)].into();
    let merge =
        GlobalTableChange::MergeReplicas { known: known(&home), description, source_partitions, partitions, avoid };
    done(&mut away, Change::GlobalTable(Box::new(merge)));
    mark_ready(&mut away);
    let expected = edited(description_of_t(&home), |table| {
        (table.status, table.version) = (TableStatus::Active, 1);
        (table.tags, table.streams, table.deletion_protection, table.settings_replication) = Default::default();
        table.global_indexes.pop();
    });
    assert_eq!((description_of_t(&away), known(&away)), (expected, known(&home)));
    assert_eq!(partition_nodes(&away, table_id(&away)), vec![BTreeSet::from([1, 3, 4]); 2]);
    complete_initial_copy(&mut home, &mut away);
    for catalog in [&home, &away] {
        assert!(description_of_t(catalog).streams.iter().map(|stream| stream.view).eq([StreamView::OldImage]));
    }
}

#[test]
fn new_replica_and_its_index_get_as_many_partitions_as_their_sources() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    let index = global_indexes::index("index", "d", KeyType::String);
    create_table(&mut home, edited(spec("t"), |table| table.global_indexes.push(index)));
    mark_ready(&mut home);
    done(&mut home, replica_request(create_action(), "away"));
    // Make the ids differ between the regions.
    create_table(&mut away, spec("other"));
    let ids = |table: TableDescription| [table.id, table.global_indexes[0].id];
    let merge = GlobalTableChange::MergeReplicas {
        known: known(&home),
        description: Box::new(description_of_t(&home)),
        source_partitions: ids(description_of_t(&home)).into_iter().zip([8, 3]).collect(),
        partitions: Some(2),
        avoid: Vec::new(),
    };
    done(&mut away, Change::GlobalTable(Box::new(merge)));
    assert_eq!(ids(description_of_t(&away)).map(|id| away.routing().partitions(id).count()), [8, 3]);
}

#[test]
fn region_without_the_table_ignores_replica_statuses_other_than_creating_and_deleting() {
    let (home, _) = two_regions();
    let answers = [Some(Creating), None, None, Some(Gone), Some(Gone), None, None];
    for (status, answer) in statuses().into_iter().zip(answers) {
        let (mut east, remote_update) = (region("east", &["home"]), known_with(&home, "east", status));
        assert!(!needs_merge(&east, &known(&home)), "the update does not mention this region");
        done(&mut east, merge_change(remote_update.clone(), &description_of_t(&home)));
        assert!(!needs_merge(&east, &remote_update));
        assert_eq!(known_group(&east, GROUP).map(|known| known.replicas[&own(&east)].status.clone()), answer);
    }
}

#[test]
fn region_that_cannot_create_the_table_reports_the_reason() {
    let ((home, _), mut east) = (two_regions(), region("east", &["home"]));
    let too_warm = TableDescription { warm_throughput: units(TABLE_UNITS_MAX + 1, 1), ..description_of_t(&home) };
    done(&mut east, merge_change(known_with(&home, "east", Creating), &too_warm));
    let answer = known_group(&east, GROUP).expect("the region received the request");
    assert!(matches!(&answer.replicas[&own(&east)].status, Failed(reason) if reason.contains("WarmThroughput")));
}

#[test]
fn catalog_remembers_the_last_state_of_at_most_1000_deleted_table_replicas() {
    let ((home, _), mut east) = (two_regions(), region("east", &["home"]));
    let (remote_update, description, own) =
        (known_with(&home, "east", Deleting { is_local_request: false }), description_of_t(&home), own(&east));
    let update_for = |group, version| {
        let mut remote_update = GlobalTable { group, ..remote_update.clone() };
        remote_update.replicas.entry(own).and_modify(|replica| replica.version = version);
        merge_change(remote_update, &description)
    };
    fill_up(&mut east, (0..=1_000).map(|group| update_for(group, 1)).chain([update_for(5, 2)]));
    let version = |group| known_group(&east, group).map(|known| known.replicas[&own].version);
    assert_eq!([0, 1, 5, 1_000].map(version), [None, Some(1), Some(2), Some(1)]);
}

#[test]
fn status_of_other_replicas_determines_which_global_table_changes_are_allowed() {
    let (home, _) = two_regions();
    let requests = [
        replica_request(ReplicaAction::Update(ReplicaSettings::default()), "away"),
        replica_request(ReplicaAction::Delete, "away"),
        replica_request(ReplicaAction::Delete, "east"),
        replica_request(create_action(), "east"),
        update_with(|update| update.sse = Some(true)),
        Change::DeleteTable { name: "t".into() },
    ];
    let accepted = ["-xx--x", "xxx-xx", "xxx-xx", "xx--xx", "xx--xx", "xx--xx", "xx-xxx"];
    for (status, expected) in statuses().into_iter().zip(accepted) {
        let home = edited(home.clone(), |home| receive_status(home, "east", status.clone()));
        let accepted =
            requests.clone().map(|change| if step(&mut home.clone(), 1_000, change).is_ok() { "x" } else { "-" });
        assert_eq!(accepted.concat(), expected, "while east is {status:?}");
    }
}

#[test]
fn region_ignores_a_remote_request_to_delete_its_replica_unless_another_one_is_active() {
    for status in statuses() {
        let (mut home, _) = two_regions();
        receive_status(&mut home, "away", status.clone());
        receive_status(&mut home, "home", Deleting { is_local_request: false });
        assert_eq!(known(&home).is_deleting(own(&home)), status == Active, "{status:?}");
    }
    let (mut home, _) = two_regions();
    assert_eq!(leave(&mut home), Outcome::Unchanged, "no deletion was requested");
    receive_status(&mut home, "home", Deleting { is_local_request: false });
    leave(&mut home);
    receive_status(&mut home, "away", Deleting { is_local_request: true });
    assert!(known(&home).is_deleting(own(&home)), "the deletion continues once the partitions are being closed");
}

#[test]
fn replica_deletion_does_not_finish_until_a_running_index_backfill_completes() {
    let ((mut home, _), delete) = (two_regions(), || Change::DeleteTable { name: "t".into() });
    let table = table_id(&home);
    done(&mut home, protect(false));
    let Outcome::Table(answer) = done(&mut home, delete()) else { panic!("expected a table") };
    assert_eq!((answer.status, description_of_t(&home).status), (TableStatus::Deleting, TableStatus::Active));
    let first = known(&home);
    done(&mut home, delete());
    assert_eq!(known(&home), first);
    done(&mut home, global_indexes::add("i"));
    mark_ready(&mut home);
    assert_eq!(leave(&mut home), Outcome::Unchanged);
    done(&mut home, Change::IndexBackfilled { table, index: TableId(table.0 + 1) });
    leave(&mut home);
    done(&mut home, Change::TableDeleted { id: table });
    assert!(known_group(&home, GROUP).is_some_and(|known| known.has_status(own(&home), &Gone)));
}

#[test]
fn last_or_deletion_protected_replica_cannot_be_detached_from_its_global_table() {
    let ((mut home, _), disassociate) = (two_regions(), || replica_request(ReplicaAction::Disassociate, "home"));
    done(&mut home, protect(false));
    refused(&mut edited(home.clone(), |home| drop(done(home, protect(true)))), disassociate());
    refused(&mut edited(home.clone(), |home| receive_status(home, "away", Gone)), disassociate());
    done(&mut home, disassociate());
    mark_ready(&mut home);
    for change in [disassociate(), update_with(|update| update.sse = Some(true))] {
        assert_eq!(refused(&mut home, change), CatalogRefusal::ReplicasBusy);
    }
    let late = known_with(&home, "east", Active);
    leave(&mut home);
    let description = description_of_t(&home);
    assert_eq!(
        done(&mut home, merge_change(late, &description)),
        Outcome::Unchanged,
        "the table no longer belongs to that group"
    );
}

#[test]
fn adding_a_replica_assigns_a_new_global_table_id_only_if_no_other_replica_exists() {
    let update = ReplicaUpdate { region: "east".into(), action: create_action() };
    let create = GlobalTableChange::UpdateReplicas { table: "t".into(), update, group: 5 };
    for (status, group) in [(Active, GROUP), (Gone, 5)] {
        let (mut home, _) = two_regions();
        let remote_update = GlobalTable { lost: [RegionId(1)].into(), ..known_with(&home, "away", status) };
        let remote_update = merge_change(remote_update, &description_of_t(&home));
        done(&mut home, remote_update);
        done(&mut home, Change::GlobalTable(Box::new(create.clone())));
        assert_eq!((known(&home).group, known(&home).lost.is_empty()), (group, group != GROUP));
    }
}

fn global_tables() -> impl Strategy<Value = GlobalTable> {
    let status = prop_oneof![
        Just(ReplicaStatus::Creating),
        Just(ReplicaStatus::Active),
        any::<bool>().prop_map(|is_local_request| ReplicaStatus::Deleting { is_local_request }),
        Just(ReplicaStatus::Gone),
        "[ab]".prop_map(ReplicaStatus::Failed),
    ];
    let replica = (0u32..4, 1u64..4, status);
    let lost = proptest::collection::btree_set((0u32..4).prop_map(RegionId), 0..3);
    (proptest::collection::vec(replica, 0..6), lost).prop_map(|(replicas, lost)| {
        let replica = |(region, version, status)| {
            (RegionId(region), TableReplica { version, ..TableReplica::new(format!("r{region}"), status) })
        };
        let replicas = replicas.into_iter().map(replica).collect();
        GlobalTable { group: GROUP, replicas, settings: SharedSettings::default(), lost }
    })
}

fn merged(one: &GlobalTable, other: &GlobalTable) -> GlobalTable {
    let mut merged = one.clone();
    merged.merge(other);
    merged
}

proptest! {
    #[test]
    fn merging_global_table_states_of_regions_is_commutative_associative_and_idempotent(
        a in global_tables(),
        b in global_tables(),
        c in global_tables(),
    ) {
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&merged(&a, &b), &b), merged(&a, &b));
        let statuses = |table: &GlobalTable| -> Vec<_> {
            table.replicas.values().map(|replica| (replica.version, std::mem::discriminant(&replica.status))).collect()
        };
        let both = merged(&a, &b);
        let has_changed = statuses(&both) != statuses(&a);
        prop_assert_eq!(both.version() > a.version(), has_changed, "the version grows with every change");
    }
}

#[test]
fn new_replica_without_a_stream_ignores_another_regions_report_that_it_is_active() {
    let (mut home, mut away) = (region("home", &["away"]), region("away", &["home"]));
    create_table(&mut home, spec("t"));
    mark_ready(&mut home);
    done(&mut home, replica_request(create_action(), "away"));
    mark_ready(&mut home);
    share(&mut home, &mut away);
    let mut answer = known(&home);
    answer.replicas.get_mut(&own(&away)).expect("the region has a replica").status = Active;
    let remote_update = merge_change(answer, &description_of_t(&away));
    done(&mut away, remote_update.clone());
    assert_eq!(status(&away, own(&away)), Some(Creating), "the replica's table is still being created");
    mark_ready(&mut away);
    done(&mut away, remote_update);
    assert_eq!(status(&away, own(&away)), Some(Creating), "the replica's table has no stream");
    complete_initial_copy(&mut home, &mut away);
    assert_eq!(status(&away, own(&away)), Some(Active));
}
