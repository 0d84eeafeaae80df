//! Tests of the zone rule, and of leaders that follow their requests.

use super::*;
use crate::lost_nodes::LostNodes;
use proptest::prelude::*;
use stator_catalog::{decommission::Decommission, placement::Zones};

/// Returns the zones of a group's members, in order.
fn zones_of(catalog: &Catalog, partition: u64) -> String {
    let members = &catalog.partition(PartitionId(partition)).expect("the partition exists").members;
    let mut zones: Vec<&str> = members.iter().map(|member| &*catalog.node(member.node).unwrap().info.zone).collect();
    zones.sort_unstable();
    zones.concat()
}

/// Runs the rules that always run until they change no members. The catalog must accept each proposal.
fn settle(catalog: &mut Catalog, view: &mut ClusterView) {
    for _ in 0..100 {
        view.leaders = catalog.partitions().map(|partition| (partition.id, partition.members[0].node)).collect();
        for step in moves(catalog, view) {
            if let Move::Members(proposal) | Move::Exchange(crate::Exchange { proposal, .. }) = step {
                apply(catalog, Change::PlanMembers(proposal));
            }
        }
        if catalog.plans().len() == 0 {
            return;
        }
        complete_plans(catalog);
    }
    panic!("the members did not settle");
}

/// Lets the nodes `down` stay unresponsive for longer than the balancer waits.
fn settle_without(cluster: &mut Given, down: &[u64]) {
    let (Given { catalog, view, .. }, mut lost) = (cluster, LostNodes::default());
    view.alive.retain(|node| !down.contains(&node.0));
    for now in [HOUR, 3 * HOUR] {
        view.presumed_lost = lost.update(catalog, &view.alive, now, Some(HOUR));
    }
    settle(catalog, view);
}

fn decommission(node: u64, alive: impl IntoIterator<Item = u64>) -> Change {
    Change::Decommission(Decommission { node: NodeId(node), alive: view(alive).alive })
}

#[test]
fn cluster_that_gets_a_third_zone_spreads_its_voters_even_without_balancing() {
    for (zones, expected) in [("aaab", "abc"), ("aaaab", "abc"), ("aaabb", "aabbc")] {
        let Given { mut catalog, mut view, .. } = given(zones, "123");
        add_node(&mut catalog, 'c');
        view.alive.insert(NodeId(zones.len() as u64 + 1));
        settle(&mut catalog, &mut view);
        assert_eq!([0, 1].map(|partition| zones_of(&catalog, partition)), [expected, "abc"], "{zones}");
    }
}

#[test]
fn zone_that_stays_down_keeps_its_votes_unless_three_other_zones_can_take_them() {
    let mut cluster = given("abcabc", "123");
    let before = cluster.catalog.clone();
    settle_without(&mut cluster, &[3, 6]);
    assert_eq!((cluster.view.presumed_lost.len(), cluster.catalog), (0, before));
    for (zones, expected) in [("abcabc", "1v 2v 6v"), ("abcabd", "1v 2v 6v")] {
        let mut cluster = given(zones, "123");
        settle_without(&mut cluster, &[3]);
        assert_eq!(format_members(&cluster.catalog, 1), expected, "{zones}");
    }
}

#[test]
fn repair_waits_for_disk_space_in_its_zone_and_is_reported() {
    let mut cluster = given("abcabc", "123").with_mib(&[2_000]).with_disks(&[10, 10, 10, 10, 10, 98]);
    settle_without(&mut cluster, &[3]);
    assert_eq!(format_members(&cluster.catalog, 1), "1v 2v 3v");
    assert_eq!(cluster.space().unrepaired_partitions, 1);
}

#[test]
fn catalog_refuses_a_majority_in_one_zone_and_the_removal_of_the_third_zone() {
    let mut catalog = given("abca", "123").catalog;
    let PartitionDescription { id: partition, epoch, mut members, .. } =
        PartitionDescription::clone(catalog.partition(PartitionId(1)).unwrap());
    members.retain(|member| member.node != NodeId(3));
    let proposal = MembershipProposal { partition, epoch, keep: members, add: vec![(NodeId(4), Role::Voter)] };
    let refusal = refused(&mut catalog, Change::PlanMembers(proposal));
    assert_eq!(refusal, CatalogRefusal::ZoneMajority { partition, zone: "a".to_owned() });
    assert_eq!(refused(&mut catalog, decommission(3, 1..=4)), CatalogRefusal::LastNodeOfZone(NodeId(3)));
    apply(&mut catalog, decommission(3, [1, 2, 4]));
    settle(&mut catalog, &mut view([1, 2, 4]));
    assert_eq!(zones_of(&catalog, 1), "aab", "a zone that is lost for good can be removed");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn no_zone_has_a_majority_after_any_joins_removals_and_new_tables(
        events in prop::collection::vec((0u8..8, 1u64..10, any::<bool>()), 1..24),
    ) {
        let mut catalog = cluster_in("a");
        for (number, (kind, id, waits)) in events.into_iter().enumerate() {
            let (joined, name) = (Vec::from_iter(catalog.joined_nodes().map(|node| node.id.0)), format!("t{number}"));
            match kind {
                0..4 => add_node(&mut catalog, char::from(b"aabbccd"[id as usize % 7])),
                4..6 => drop(catalog.step(decommission(id, joined), &Stamp { now_ms: 1 })),
                _ => {
                    add_table(&mut catalog, spec(&name), 1);
                    let count = if kind == 6 { ReplicaCount::Three } else { ReplicaCount::Five };
                    apply(&mut catalog, Change::SetReplicaCount { table: name, count });
                }
            }
            if waits {
                let mut view = view(catalog.joined_nodes().map(|node| node.id.0));
                settle(&mut catalog, &mut view);
                let zones = Zones::of(&catalog);
                prop_assert_eq!(AcceleratorView(&catalog).storage_nodes().count(), catalog.joined_nodes().count());
                for partition in catalog.partitions() {
                    prop_assert_eq!(zones.with_majority(&partition.members), None, "{:?}", partition);
                }
            }
        }
    }
}

/// Adds one measurement to each partition. It has the number of requests from nodes 1, 2 and so on.
fn measured(cluster: Given, requests: &[u64]) -> Given {
    let counts = (1..).map(NodeId).zip(requests.iter().copied()).collect();
    let partitions = vec![(); cluster.view.partitions.len()];
    cluster.with(&partitions, |stats, ()| stats.origins.add(Some(&counts)))
}

#[test]
fn leader_moves_to_a_zone_that_sends_over_twice_the_requests_of_its_own() {
    let moves = |requests: &[u64]| measured(given("abcb", "123"), requests).moves();
    assert_eq!(moves(&[0, 4]), ["lead 1 2 Origin"]);
    assert_eq!(moves(&[100, 110, 205, 110]), ["lead 1 2 Origin"], "the nodes of a zone count together");
    assert_eq!([moves(&[0, 3]), moves(&[100, 200, 200])], [NONE, NONE]);
}

#[test]
fn leader_follows_its_clients_after_two_measurements_and_stays_while_there_are_none() {
    let mut cluster = measured(measured(given("abc", "123 123 123"), &[9_000]), &[9_000]);
    for requests in [&[][..], &[], &[0, 0, 1], &[0, 20]] {
        cluster = measured(cluster, requests);
        assert!(!cluster.all_moves().contains(&"lead 1 2 Origin".to_owned()));
    }
    assert_eq!(measured(cluster, &[0, 20]).all_moves()[0], "lead 1 2 Origin");
}

#[test]
fn leaders_are_spread_only_over_the_zones_that_send_their_requests() {
    for reads in [0.0, 1_000.0] {
        let moves =
            |requests: &[u64]| measured(given("abc", "123 123 123"), requests).with_reads(&[reads; 3]).all_moves();
        assert_eq!(moves(&[100, 10, 10]), NONE);
        assert_eq!([moves(&[100, 90, 10]).len(), moves(&[100, 90, 90]).len()], [1, 2]);
    }
    let mut near_again = measured(given("abc", "123 123"), &[100]);
    near_again.stats(1).origins.add(None);
    assert_eq!(near_again.all_moves(), ["lead 1 2 Count"]);
}

#[test]
fn leadership_follows_a_moved_replica_before_it_follows_the_requests() {
    let mut cluster = measured(given("abc", "123"), &[100]);
    cluster.stats(1).next_leader = Some(NodeId(3));
    assert_eq!(cluster.moves(), ["lead 1 3 Follow"]);
}
