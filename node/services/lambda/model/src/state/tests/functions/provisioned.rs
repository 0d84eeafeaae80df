//! Tests the validation and the status of provisioned concurrency.

use super::*;
use stator_item::NodeId;

fn configure(qualifier: &str, requested: Option<u32>) -> Change {
    ProvisionedChange::Configure { function: "f".into(), qualifier: qualifier.into(), requested }.into()
}

fn move_alias(version: Option<u64>, additional: Option<(u64, f64)>) -> Change {
    let update = AliasUpdate { version: Some(version), description: None, additional: Some(additional) };
    change("f", 5, FunctionChangeKind::UpdateAlias { alias: "live".into(), update })
}

fn reserve(reserved: u32) -> Change {
    change("f", 5, FunctionChangeKind::ReserveConcurrency(Some(reserved)))
}

/// Returns a cluster whose function `f` has versions 1 and 2, and the alias `live` of version 1 with `requested`
/// provisioned instances.
fn provisioned_cluster(nodes: u64, requested: u32) -> Catalog {
    let mut catalog = cluster(nodes);
    let function = [create_with("f", code(1, 10), true), update_code(2, 2), publish(3), alias("live", Some(1), None)];
    for change in function.into_iter().chain([configure("live", Some(requested))]) {
        done(&mut catalog, change);
    }
    catalog
}

fn live(catalog: &Catalog) -> (&str, &ProvisionedConfig) {
    let mut configs = catalog.provisioned_concurrency().of(function(catalog).id);
    configs.find(|(qualifier, _)| *qualifier == "live").expect("the alias has provisioned concurrency")
}

/// Reports `ready` instances of version 1 on a node.
fn report(catalog: &mut Catalog, node: u64, ready: u32, error: Option<&str>) {
    let allocation = Allocation { generation: live(catalog).1.generation, ready, error: error.map(str::to_owned) };
    let report = NodeReport { start_counter: 1, allocations: [((function(catalog).id, 1), allocation)].into() };
    done(catalog, ProvisionedChange::Report(NodeId(node), report).into());
}

fn status(catalog: &Catalog, alive: &[u64]) -> (u32, ProvisionedState) {
    let alive = alive.iter().copied().map(NodeId).collect();
    let status = catalog.provisioned_concurrency().status(function(catalog), live(catalog), catalog, &alive);
    (status.allocated, status.state)
}

#[test]
fn changes_that_would_leave_provisioned_concurrency_invalid_are_rejected() {
    let mut catalog = provisioned_cluster(1, 2);
    let too_many = function_refusal(&mut catalog, configure("2", Some(899)));
    assert!(too_many.to_string().contains("UnreservedConcurrentExecution"), "{too_many}");
    done(&mut catalog, reserve(3));
    done(&mut catalog, configure("2", Some(1)));
    for (change, part) in [
        (configure(LATEST, Some(1)), "unpublished"),
        (move_alias(None, None), "unpublished"),
        (configure("1", Some(1)), "through both"),
        (move_alias(Some(1), Some((2, 0.5))), "through both"),
        (configure("2", Some(2)), "ReservedConcurrentExecutions"),
        (reserve(2), "ReservedConcurrentExecutions"),
        (configure("3", Some(1)), "does not exist"),
    ] {
        let refusal = function_refusal(&mut catalog, change);
        assert!(refusal.to_string().contains(part), "{refusal}");
    }
}

#[test]
fn deleting_a_version_alias_or_function_deletes_its_provisioned_concurrency() {
    for (kind, left) in [
        (FunctionChangeKind::Delete { version: Some(2) }, &["live"][..]),
        (FunctionChangeKind::DeleteAlias { alias: "live".into() }, &["2"]),
        (FunctionChangeKind::Delete { version: None }, &[]),
    ] {
        let mut catalog = provisioned_cluster(1, 1);
        let id = function(&catalog).id;
        done(&mut catalog, configure("2", Some(1)));
        done(&mut catalog, change("f", 6, kind));
        assert_eq!(catalog.provisioned_concurrency().of(id).map(|(qualifier, _)| qualifier).collect::<Vec<_>>(), left);
    }
}

#[test]
fn status_is_ready_only_while_current_reports_of_live_nodes_cover_the_request() {
    use ProvisionedState::{Failed, InProgress, Ready};
    let mut catalog = provisioned_cluster(2, 3);
    report(&mut catalog, 1, 2, None);
    assert_eq!(status(&catalog, &[1, 2]), (2, InProgress));
    report(&mut catalog, 2, 1, Some("no memory"));
    assert_eq!(status(&catalog, &[1, 2]), (3, Failed("no memory (node 2)".into())));
    done(&mut catalog, configure("live", Some(3)));
    assert_eq!(status(&catalog, &[1, 2]), (3, InProgress), "the error belongs to the previous request");
    report(&mut catalog, 1, 2, None);
    report(&mut catalog, 2, 2, None);
    assert_eq!(status(&catalog, &[1, 2]), (3, Ready));
    assert_eq!(status(&catalog, &[1]), (2, InProgress), "a dead node has no instances");
    done(&mut catalog, Change::UpdateNode { id: NodeId(2), node: node(2, 2) });
    assert_eq!(status(&catalog, &[1, 2]), (2, InProgress), "a restarted node has no instances");
    done(&mut catalog, move_alias(Some(2), None));
    assert_eq!(status(&catalog, &[1, 2]), (0, InProgress), "the instances run the previous version");
}

#[test]
fn weights_of_an_alias_split_the_share_of_each_node() {
    let mut catalog = provisioned_cluster(2, 7);
    done(&mut catalog, move_alias(Some(1), Some((2, 0.25))));
    assert_eq!(live(&catalog).1.node_share(function(&catalog), "live", &catalog), [(1, 3), (2, 1)]);
}

#[test]
fn provisioned_concurrency_has_a_stable_encoding_in_catalog_snapshots() {
    let mut source = provisioned_cluster(1, 2);
    report(&mut source, 1, 2, None);
    let generation = u8::try_from(live(&source).1.generation).expect("the catalog has had few changes");
    let mut catalog = Catalog::default();
    *catalog.section_mut::<ProvisionedConcurrency>() = source.provisioned_concurrency().clone();
    let record = [&[1, 1, 1, 4][..], b"live", &[2, 232, 7, generation], &[1, 1, 1, 1, 1, 1, generation, 2, 0]].concat();
    check_snapshot(&catalog, 103, &record);
}
