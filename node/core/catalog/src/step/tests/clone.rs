//! Tests that a cloned cluster gets a new identity and stops all activity that affects external systems.

use super::{
    samples::{active, make_global, step_at},
    *,
};
use crate::{
    archive::{ArchiveChange, ChainChange},
    clone::NewIdentity,
    export::{ExportChange, ExportRequest},
    import::{Request, bulk::BulkChange},
};

const CLONE_ID: u128 = 5 << 100;

fn reset_identity() -> Change {
    Change::ResetIdentity(NewIdentity { cluster_id: CLONE_ID, authority: Secret(bytes::Bytes::from_static(b"new")) })
}

#[test]
fn resetting_cluster_identity_replaces_cluster_id_and_ca_and_revokes_join_tokens() {
    let mut catalog = cluster(1);
    done(&mut catalog, Change::AddJoinToken { token: JoinTokenHash([1; 32]), expires_ms: DAY_MS, nodes_max: None });
    assert_eq!(done(&mut catalog, reset_identity()), Outcome::Done);
    let identity = catalog.identity().unwrap();
    assert_eq!((identity.cluster_id, &identity.authority.0[..]), (CLONE_ID, &b"new"[..]));
    assert_eq!((identity.region.as_str(), catalog.join_tokens().len()), ("us-east-1", 0));
    assert_eq!(done(&mut catalog, reset_identity()), Outcome::Unchanged);
}

#[test]
fn resetting_cluster_identity_is_refused_if_the_cluster_has_several_nodes() {
    assert!(matches!(refused(&mut cluster(2), reset_identity()), CatalogRefusal::Invalid(_)));
}

#[test]
fn resetting_cluster_identity_drops_backup_records_and_fails_running_jobs() {
    let mut catalog = cluster(1);
    let (table, name) = (active(&mut catalog, spec("t")), || "t".to_owned());
    done(&mut catalog, ArchiveChange::Recovery { table: name(), days: Some(1) }.into());
    let chain = catalog.archive.last_chain;
    done(&mut catalog, ArchiveChange::Chain(table, chain, ChainChange::Started { from_ms: 0, key: None }).into());
    done(
        &mut catalog,
        ArchiveChange::Schedule { table: name(), interval_and_retention_ms: Some((DAY_MS, DAY_MS)) }.into(),
    );
    done(&mut catalog, ArchiveChange::CreateBackup { table: name(), name: "b".into(), number: 1 }.into());
    let request = ExportRequest { table: name(), ..ExportRequest::default() };
    done(&mut catalog, Change::Export(Box::new(ExportChange::Start { request, number: 1, barrier_ms: 1_000 })));
    done(
        &mut catalog,
        BulkChange::Start { request: Request { table: name(), ..Request::default() }, number: 1 }.into(),
    );
    done(&mut catalog, changes::import("imported"));

    done(&mut catalog, reset_identity());
    assert_eq!(*catalog.archive, archive::Inventory { last_chain: chain, ..Default::default() });
    assert_eq!((catalog.exports.in_progress().count(), catalog.bulk_operations.in_progress().count()), (0, 0));
    assert!(catalog.imports.in_progress().all(|job| job.stage == import::Stage::Finalizing && job.failure.is_some()));
    assert_eq!(catalog.table("imported").unwrap().status, TableStatus::Deleting);
}

#[test]
fn resetting_cluster_identity_makes_global_tables_single_region_and_raises_their_version() {
    let mut catalog = cluster(1);
    let table = active(&mut catalog, spec("t"));
    make_global(&mut catalog, table, ReplicaStatus::Active);
    let before = catalog.regions().table(table).unwrap().clone();
    step_at(&mut catalog, reset_identity(), 1_000).unwrap();
    let after = &catalog.global_tables[&table];
    assert!(catalog.regions().table(table).is_none());
    assert!(after.version() > before.version() && after.group != before.group);
}

#[test]
fn resetting_cluster_identity_disables_event_source_mappings_and_deletes_queued_invocations() {
    let mut catalog = cluster(1);
    let table = active(&mut catalog, TableSpec { stream: Some(StreamView::KeysOnly), ..spec("t") });
    let stream = description_of_t(&catalog).streams[0].label;
    let change = |change| Change::Mapping(Box::new(change));
    for number in [1, 2] {
        let (id, starting, tags) = (MappingId(number), StartingPosition::Latest, BTreeMap::new());
        let settings = MappingSettings::new(format!("f{number}"));
        let create = MappingChange::Create { id, table, stream, starting, settings, enabled: true, tags };
        done(&mut catalog, change(create));
    }
    done(&mut catalog, change(MappingChange::Ready { id: MappingId(1), version: 1 }));
    let create_queue = || Change::CreateSystemTable { table: SystemTable::FunctionEvents, avoid: Vec::new() };
    let queue = |catalog: &Catalog| catalog.system_table(SystemTable::FunctionEvents).unwrap().id;
    done(&mut catalog, create_queue());
    let first_queue = queue(&catalog);

    done(&mut catalog, reset_identity());
    for Mapping { id, version, .. } in catalog.clone().mappings().iter().map(|mapping| &**mapping) {
        assert!(!catalog.mappings().get(*id).unwrap().runs());
        done(&mut catalog, change(MappingChange::Ready { id: *id, version: *version }));
        assert_eq!(catalog.mappings().get(*id).unwrap().state, MappingState::Disabled);
    }
    done(&mut catalog, Change::TableDeleted { id: first_queue });
    done(&mut catalog, create_queue());
    assert_ne!(queue(&catalog), first_queue);
}
