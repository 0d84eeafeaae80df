use super::*;

/// The reports of nodes 1 to 3, all with an archive, after `change` has edited that of node 3.
fn health(change: impl FnOnce(&mut NodeHealth)) -> ClusterHealth {
    let healthy = NodeHealth { lacks_archive: Some(false), ..NodeHealth::default() };
    let mut third = healthy.clone();
    change(&mut third);
    let reports = (1..).map(NodeId).zip([healthy.clone(), healthy, third]).collect();
    ClusterHealth { reports, missing: BTreeSet::new() }
}

fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

#[test]
fn a_node_without_an_archive_is_named_only_if_another_node_has_one() {
    let mut cluster = health(|report| report.lacks_archive = Some(true));
    assert!(cluster.archive_failures()[0].starts_with("the archive fails on node 3: started without --archive"));
    cluster.reports.values_mut().for_each(|report| report.lacks_archive = Some(true));
    assert!(cluster.archive_failures().is_empty());
    assert!(health(|report| report.lacks_archive = None).archive_failures().is_empty(), "an accelerator needs none");
}

#[test]
fn nodes_with_the_same_archive_failure_share_one_warning() {
    let mut cluster = health(|_| ());
    cluster.reports.values_mut().skip(1).for_each(|report| report.archive_failure = "the archive fails: full".into());
    assert_eq!(cluster.archive_failures(), ["the archive fails on nodes 2 and 3: full"]);
}

#[test]
fn the_problems_of_one_node_are_warnings_of_the_cluster() {
    let all = nodes(&[1, 2, 3]);
    assert!(health(|_| ()).warnings(&all).is_empty());
    let mut cluster = health(|report| {
        report.warnings.push("own".into());
        report.unreachable_regions.insert("eu-west-1".into(), "refused".into());
        report.silent_nodes_ms.extend([(1, 1_500), (2, 60_000), (5, 60_000)]);
    });
    cluster.missing = nodes(&[4, 5]);
    let warnings = cluster.warnings(&nodes(&[1, 2, 3, 4]));
    let summaries: Vec<&str> = warnings.iter().filter_map(|warning| warning.split(": ").next()).collect();
    let (region, missing) = ("region eu-west-1 is unreachable from node 3", "there is no health report from node 4");
    assert_eq!(summaries, ["own", "node 3 cannot reach node 2", region, missing]);
}

#[test]
fn a_warning_that_several_nodes_report_is_shown_once() {
    let mut cluster = health(|report| report.warnings.push("own".into()));
    cluster.reports.values_mut().for_each(|report| report.warnings.push("replica".into()));
    assert_eq!(cluster.warnings(&nodes(&[1, 2, 3])), ["replica", "own"]);
}

#[test]
fn a_lost_majority_counts_only_from_nodes_that_miss_the_same_nodes() {
    let mut cluster = health(|report| {
        report.silent_nodes_ms.insert(4, 2_000);
        report.without_majority.push(7);
    });
    assert!(cluster.without_majority(NodeId(1)).is_empty());
    cluster.reports.get_mut(&NodeId(1)).unwrap().silent_nodes_ms.insert(4, 2_100);
    assert_eq!(cluster.without_majority(NodeId(1)), [7].into());
}

#[test]
fn no_kind_of_work_is_idle_while_a_live_node_has_not_reported() {
    let cluster = health(|_| ());
    assert_eq!(cluster.idle_kinds(&nodes(&[1, 2, 3])).len(), WorkKind::ALL.len());
    assert!(cluster.idle_kinds(&nodes(&[1, 2, 3, 4])).is_empty());
}
