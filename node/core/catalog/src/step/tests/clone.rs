//! Tests that a cloned cluster gets a new identity and stops all activity that affects external systems.

use super::{
    samples::{CLONE_ID, active, make_global, reset_identity, step_at},
    *,
};
use crate::archive::{ArchiveChange, ChainChange};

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
fn resetting_cluster_identity_drops_backup_records() {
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

    done(&mut catalog, reset_identity());
    assert_eq!(*catalog.archive, archive::Inventory { last_chain: chain, ..Default::default() });
}

#[test]
fn cloned_cluster_turns_its_global_tables_into_single_region_tables() {
    let mut catalog = cluster(1);
    let table = active(&mut catalog, spec("t"));
    make_global(&mut catalog, table, ReplicaStatus::Active);
    let before = catalog.regions().table(table).unwrap().clone();
    step_at(&mut catalog, reset_identity(), 1_000).unwrap();
    let after = &catalog.replication.global_tables[&table];
    assert!(catalog.regions().table(table).is_none());
    assert!(after.version() > before.version() && after.group != before.group);
}
