//! Tests of the rules, and their shared helpers.

mod groups;
mod model;
mod repair;
mod rules;

use crate::{Mode, Move, Settings, round::Round, view::ClusterView};
use stator_catalog::{
    testing::{self, cluster, create, done, node, refused, spec},
    *,
};
use stator_item::{NodeId, PartitionId, ReplicaId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

fn view(alive: impl IntoIterator<Item = u64>) -> ClusterView {
    ClusterView { alive: alive.into_iter().map(NodeId).collect(), ..ClusterView::default() }
}

/// Returns the moves of the rules that always run.
fn moves(catalog: &Catalog, view: &ClusterView) -> Vec<Move> {
    crate::moves::moves(Round::new(catalog, view, &Settings::default()), Mode::Off)
}

/// Formats a partition's members as node ids with `v` for voter or `l` for learner, such as `1v 2l`.
fn format_members(catalog: &Catalog, partition: u64) -> String {
    let partition = catalog.partition(PartitionId(partition)).expect("the partition exists");
    let mut members: Vec<String> = partition
        .members
        .iter()
        .map(|member| format!("{}{}", member.node, if member.role == Role::Voter { 'v' } else { 'l' }))
        .collect();
    members.sort();
    members.join(" ")
}

/// Applies a change without the checks of [`done`], which are too slow for many partitions.
fn apply(catalog: &mut Catalog, change: Change) -> Outcome {
    catalog.step(change, &Stamp { now_ms: 1_000 }).expect("the catalog accepts the change")
}

/// Completes all pending membership changes.
fn complete_plans(catalog: &mut Catalog) {
    let plans: Vec<_> = catalog.plans().map(|(partition, plan)| (partition, plan.clone())).collect();
    for (partition, MembershipPlan { epoch, members }) in plans {
        apply(catalog, Change::MembersChanged { partition, epoch: epoch + 1, members });
    }
}

/// Applies the repairs that the balancer proposes, until it proposes no more.
fn converge(catalog: &mut Catalog, view: &ClusterView) {
    for _ in 0..1_000 {
        for planned in moves(catalog, view) {
            if let Move::Members(proposal) = planned {
                apply(catalog, Change::PlanMembers(proposal));
            }
        }
        if catalog.plans().len() == 0 {
            return;
        }
        complete_plans(catalog);
    }
    panic!("the repairs did not converge");
}

/// Adds a node in the given zone.
fn add_node(catalog: &mut Catalog, zone: char) {
    let node = NodeInfo { zone: zone.to_string(), ..node(catalog.nodes().len() as u64 + 1, 1) };
    apply(catalog, Change::AddNode { node, token: None });
}

/// Returns a cluster with one node for each character of `zones`, and all replicas of the catalog.
fn cluster_in(zones: &str) -> Catalog {
    let mut catalog = cluster(1);
    let first = NodeInfo { zone: zones[..1].to_owned(), ..node(1, 2) };
    apply(&mut catalog, Change::UpdateNode { id: FIRST_NODE, node: first });
    zones.chars().skip(1).for_each(|zone| add_node(&mut catalog, zone));
    converge(&mut catalog, &view(1..=zones.len() as u64));
    catalog
}

/// Adds an active table with `count` partitions.
fn add_table(catalog: &mut Catalog, table: TableSpec, count: u64) -> TableId {
    let change =
        Change::CreateTable { table: Box::new(table), partitions: Some(count), tables_max: None, avoid: vec![] };
    let Outcome::Table(table) = apply(catalog, change) else { panic!("expected a table") };
    apply(catalog, Change::TableReady { id: table.id, version: table.version });
    table.id
}
