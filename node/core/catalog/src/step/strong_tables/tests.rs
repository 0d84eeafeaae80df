use super::*;
use crate::{
    Change, LinkedRegion,
    testing::{active, cluster, done, refused, spec},
};

const GROUP: u128 = 7;
const OTHERS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Returns a region that is linked with [`OTHERS`], and its table `t`.
fn region() -> (Catalog, TableId) {
    let mut catalog = cluster(1);
    for (number, name) in (1u128..).zip(OTHERS) {
        let (cluster_id, name) = (number << 120, name.to_owned());
        let (id, ca_pem, contacts) = (RegionId::of_cluster(cluster_id), String::new(), Vec::new());
        let linked = LinkedRegion { id, cluster_id, name, ca_pem, ca_version: 0, contacts, linked_ms: 0 };
        catalog.replication.regions.insert(id, linked);
    }
    let table = active(&mut catalog, spec("t"));
    (catalog, table)
}

fn create(table: &str, names: [&str; 2], id: u128) -> Change {
    let replicas = names.map(|name| (name.to_owned(), Default::default())).into();
    let regions = NewRegions { replicas, witness: None };
    StrongTableChange::Create { table: table.to_owned(), regions, group: id, cluster: id, first_node: NodeId(1) }.into()
}

fn advance(catalog: &mut Catalog, from: Phase, to: Phase) -> Outcome {
    done(catalog, StrongTableChange::Advance { group: GROUP, from, to }.into())
}

#[test]
fn create_is_refused_unless_it_names_two_other_linked_regions() {
    let (mut catalog, _) = region();
    let own = catalog.identity().expect("an identity").region.clone();
    for (names, text) in [(["a", "a"], "replica count"), (["a", &own], "replica count"), (["a", "z"], "Region z")] {
        let refusal = refused(&mut catalog, create("t", names, GROUP)).to_string();
        assert!(refusal.contains(text), "{refusal}");
    }
}

#[test]
fn create_is_refused_beyond_the_limit_of_shared_clusters() {
    let (mut catalog, _) = region();
    for (id, other) in (1..).zip(&OTHERS[1..=SHARED_CLUSTERS_MAX]) {
        active(&mut catalog, spec(&format!("with-{other}")));
        done(&mut catalog, create(&format!("with-{other}"), ["a", other], id));
    }
    assert!(matches!(refused(&mut catalog, create("t", ["b", "c"], GROUP)), CatalogRefusal::LimitExceeded(_)));
}

#[test]
fn advance_from_an_earlier_phase_changes_nothing() {
    let (mut catalog, table) = region();
    done(&mut catalog, create("t", ["a", "b"], GROUP));
    assert_eq!(advance(&mut catalog, Phase::Creating, Phase::Activating), Outcome::Done);
    assert_eq!(advance(&mut catalog, Phase::Creating, Phase::Ending(Some("late".to_owned()))), Outcome::Unchanged);
    assert_eq!(catalog.regions().strong().tables[&table].phase, Phase::Activating);
}

#[test]
fn table_and_shared_cluster_can_be_deleted_only_after_the_table_has_ended() {
    let (mut catalog, table) = region();
    let (delete, remove) =
        (|| Change::DeleteTable { name: "t".to_owned() }, || StrongTableChange::RemoveCluster(GROUP));
    done(&mut catalog, create("t", ["a", "b"], GROUP));
    assert_eq!(refused(&mut catalog, delete()), CatalogRefusal::ReplicasBusy);
    advance(&mut catalog, Phase::Creating, Phase::Active(TableId(1)));
    assert_eq!(refused(&mut catalog, delete()), only_one_replica());
    assert_eq!(done(&mut catalog, remove().into()), Outcome::Unchanged);
    advance(&mut catalog, Phase::Active(TableId(1)), Phase::Ending(None));
    advance(&mut catalog, Phase::Ending(None), Phase::Ended(None));
    done(&mut catalog, StrongTableChange::Forget(GROUP).into());
    assert!(catalog.regions().replicas(table).is_none());
    assert_eq!(done(&mut catalog, remove().into()), Outcome::Done);
    done(&mut catalog, delete());
}

#[test]
fn tables_that_each_propose_a_new_cluster_for_the_same_regions_share_the_first() {
    let (mut catalog, _) = region();
    active(&mut catalog, spec("u"));
    done(&mut catalog, create("t", ["a", "b"], 1));
    done(&mut catalog, create("u", ["b", "a"], 2));
    assert_eq!(Vec::from_iter(catalog.regions().strong().clusters.keys()), [&1]);
}
