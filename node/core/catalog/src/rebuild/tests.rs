use super::*;
use crate::{Change, MembershipProposal, PartitionDescription, ResizeChange, Role, testing::*};
use stator_item::{PartitionId, Token};

/// Returns a cluster of four nodes, and the partition of a table. The first three nodes have it and the catalog.
fn three_voters() -> (Catalog, PartitionDescription) {
    let mut catalog = cluster(4);
    let table = active(&mut catalog, spec("t"));
    let ids: Vec<PartitionId> = catalog.partitions().map(|partition| partition.id).collect();
    for id in ids {
        set_members(&mut catalog, id, &[1, 2, 3].map(|node| (NodeId(node), Role::Voter, false)));
    }
    let partition = PartitionDescription::clone(catalog.routing().partitions(table).next().unwrap());
    (catalog, partition)
}

fn replicas_on(catalog: &Catalog, nodes: &[u64]) -> BTreeSet<ReplicaId> {
    let members = catalog.partitions().flat_map(|partition| configurations(catalog, partition).flatten());
    members.filter(|member| nodes.contains(&member.node.0)).map(|member| member.replica).collect()
}

fn rebuild(id: u64, starts: u64, intact: BTreeSet<ReplicaId>) -> Change {
    Change::Rebuild(Box::new(Rebuild { id: NodeId(id), node: node(id, starts), intact }))
}

#[test]
fn rebuild_marks_the_replicas_as_lost_once_and_keeps_a_second_node_from_doing_so() {
    let (mut catalog, _) = three_voters();
    let all = replicas_on(&catalog, &[1, 2, 3]);
    assert_eq!(done(&mut catalog, rebuild(1, 2, all.clone())), Outcome::Done);
    assert_eq!(done(&mut catalog, rebuild(1, 2, all.clone())), Outcome::Unchanged);
    let lost: BTreeSet<ReplicaId> = all.iter().copied().filter(|replica| catalog.is_lost(*replica)).collect();
    assert_eq!(lost, replicas_on(&catalog, &[1]));
    assert!(refused(&mut catalog, rebuild(2, 2, all)).to_string().contains("no majority"));
}

#[test]
fn rebuild_is_refused_if_one_group_needs_the_node_or_it_is_the_only_one() {
    let (mut catalog, partition) = three_voters();
    let mut intact = replicas_on(&catalog, &[1, 2, 3]);
    intact.remove(&partition.members[2].replica);
    let refusal = refused(&mut catalog, rebuild(1, 2, intact)).to_string();
    assert!(refusal.contains(&format!("partition {} has no majority", partition.id)), "{refusal}");
    let mut single = cluster(1);
    let own = replicas_on(&single, &[1]);
    assert!(refused(&mut single, rebuild(1, 2, own)).to_string().contains("the catalog has no majority"));
}

#[test]
fn rebuild_is_refused_while_the_node_has_a_replica_that_is_only_planned() {
    let (catalog, PartitionDescription { id: partition, epoch, members, span, .. }) = three_voters();
    let (keep, add) = (members[..2].to_vec(), vec![(NodeId(4), Role::Voter)]);
    let split = ResizeChange::PlanSplit { partition, epoch, cut: Token(span.first.token().0 + 1).start() };
    let moved = MembershipProposal { partition, epoch, keep, add };
    for (id, plan) in [(4, Change::PlanMembers(moved)), (1, Change::Resize(split))] {
        let mut catalog = catalog.clone();
        done(&mut catalog, plan);
        let all = replicas_on(&catalog, &[1, 2, 3, 4]);
        assert!(refused(&mut catalog, rebuild(id, 2, all)).to_string().contains("must end first"));
    }
}

#[test]
fn rebuild_is_refused_after_a_later_start_and_for_the_fourth_time_in_a_day() {
    let (mut catalog, _) = three_voters();
    let all = replicas_on(&catalog, &[2, 3]);
    done(&mut catalog, Change::UpdateNode { id: NodeId(1), node: node(1, 3) });
    assert!(matches!(refused(&mut catalog, rebuild(1, 2, all.clone())), CatalogRefusal::DirectoryRolledBack { .. }));
    for starts in 4..7 {
        done(&mut catalog, rebuild(1, starts, all.clone()));
    }
    assert!(refused(&mut catalog, rebuild(1, 7, all.clone())).to_string().contains("replace its disk"));
    assert_eq!(step(&mut catalog, 2 * DAY_MS, rebuild(1, 7, all)), Ok(Outcome::Done));
    assert_eq!(recent_rebuilds(&catalog, NodeId(1), 2 * DAY_MS), [(7, 2 * DAY_MS)].into());
}
