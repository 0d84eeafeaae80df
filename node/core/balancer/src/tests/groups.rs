//! Tests of the placement decisions for one Raft group, for each state of its members and their nodes.
//!
//! Each node is written as one character: `+` is alive, `-` is unresponsive, `l` is leaving, `g` is presumed lost, and
//! `G` is presumed lost but responsive. Members are written like `1v 2l 3v!`: the node id, `v` for voter or `l` for
//! learner, and `!` if the replica is lost.

use super::{
    repair::{decommission, joined, three_node_cluster},
    *,
};
use stator_catalog::decommission::{groups_count, is_leaving};

const GROUP: PartitionId = PartitionId(1);

fn members(catalog: &Catalog) -> Vec<Member> {
    catalog.partition(GROUP).expect("the partition exists").members.clone()
}

/// Builds a cluster from the given node states, the members of the catalog's Raft group, and the members of one table
/// partition.
fn given(nodes: &str, of_catalog: &str, of_group: &str) -> (Catalog, ClusterView) {
    let mut catalog = cluster(1);
    done(&mut catalog, create(spec("t")));
    for number in 2..=nodes.len() as u64 {
        done(&mut catalog, Change::AddNode { node: node(number, 1), token: None });
    }
    for (id, text) in [(PartitionId::CATALOG, of_catalog), (GROUP, of_group)] {
        let replica = |word: &str| {
            let role = if word.contains('v') { Role::Voter } else { Role::Learner };
            (NodeId(word[..1].parse().expect("a member starts with a node id")), role, word.ends_with('!'))
        };
        testing::set_members(&mut catalog, id, &text.split(' ').map(replica).collect::<Vec<_>>());
    }
    let those = |letters: &str| {
        (1..).zip(nodes.chars()).filter(|(_, letter)| letters.contains(*letter)).map(|(id, _)| NodeId(id)).collect()
    };
    testing::set_leaving(&mut catalog, those("l"));
    (catalog, ClusterView { alive: those("+lG"), presumed_lost: those("gG"), ..ClusterView::default() })
}

/// Plans a membership change that keeps the Raft group's first `kept` members and adds voters on the nodes in `add`.
fn plan(catalog: &mut Catalog, kept: usize, add: &[u64]) -> Vec<Member> {
    let keep = members(catalog)[..kept].to_vec();
    let add = add.iter().map(|node| (NodeId(*node), Role::Voter)).collect();
    done(catalog, Change::PlanMembers(MembershipProposal { partition: GROUP, epoch: 1, keep, add }));
    catalog.plan(GROUP).expect("the plan exists").members.clone()
}

/// Formats the membership that placement proposes for a partition, marking new members with `+`.
fn proposed(catalog: &Catalog, view: &ClusterView, partition: PartitionId) -> Option<String> {
    let proposal = moves(catalog, view).into_iter().find_map(|planned| match planned {
        Move::Members(proposal) if proposal.partition == partition => Some(proposal),
        _ => None,
    })?;
    let kept = proposal.keep.iter().map(|member| (member.node, member.role, ""));
    let all = kept.chain(proposal.add.iter().map(|(node, role)| (*node, *role, "+")));
    let mut words: Vec<_> =
        all.map(|(node, role, new)| format!("{node}{}{new}", if role == Role::Voter { 'v' } else { 'l' })).collect();
    words.sort();
    Some(words.join(" "))
}

#[test]
fn placement_proposes_the_expected_raft_members_for_each_combination_of_node_states() {
    for (nodes, of_catalog, of_group, expected) in [
        ("+++", "1v", "1v", Some("1v 2v+ 3v+")),
        ("++-", "1v", "1v", Some("1v 2l+")),
        ("++-", "1v 2v 3v", "1v 2l", None),
        ("+++", "1v", "1v 2l", Some("1v 2v 3v+")),
        ("++", "1v", "1v 2l!", Some("1v 2l+")),
        // A voter is removed only if the Raft group keeps a live majority and still has the target number of replicas
        // for a cluster of this size.
        ("++g+", "1v", "1v 2v 3v", Some("1v 2v 4v+")),
        ("++gG+", "1v", "1v 2v 3v", Some("1v 2v 5v+")),
        ("++g-", "1v", "1v 2v 3v", None),
        ("++-", "1v", "1v 2v 3v!", None),
        ("+++", "1v", "1v 2v! 3v!", None),
        ("++l", "1v", "1v 2v 3v", Some("1v 2v")),
        ("+-l", "1v", "1v 2v 3v", None),
        ("+-l+", "1v", "1v 2v 3v", Some("1v 2v 4v+")),
        ("+l+", "1v", "1v 2v", Some("1v 3v+")),
        ("-++++", "2v", "1v 2v 3v 4v", Some("2v 3v 4v")),
        // If all voters are on nodes being decommissioned, one of them stays so that it can lead the membership change.
        ("lll+++", "1v", "1v 2v 3v", Some("1v 4v+ 5v+ 6v+")),
        ("gll+++", "2v", "1v 2v 3v", Some("2v 4v+ 5v+ 6v+")),
        ("lll+++", "1v", "1v! 2v 3v", Some("2v 4v+ 5v+ 6v+")),
        ("l+", "1v", "1v 2l", Some("1v 2v")),
        // In a two-node cluster, both nodes vote only if the cluster used to be larger.
        ("++", "1v 2l", "1v 2l", None),
        ("++", "1v 2l", "1v 2v", None),
        ("++", "1v 2v", "1v 2l", Some("1v 2v")),
        ("++", "1v 2v", "1v", Some("1v 2v+")),
        ("+-", "1v 2v", "1v 2l", None),
    ] {
        let (catalog, view) = given(nodes, of_catalog, of_group);
        assert_eq!(proposed(&catalog, &view, GROUP).as_deref(), expected, "{nodes}, {of_catalog}, {of_group}");
    }
    let (catalog, view) = given("++++g-", "1v 2v 3v 4v 5v", "1v");
    assert_eq!(
        proposed(&catalog, &view, PartitionId::CATALOG).as_deref(),
        Some("1v 2v 3v 4v"),
        "the catalog may drop a voter without a replacement if at least three remain"
    );
}

#[test]
fn partitions_of_tables_and_indexes_being_deleted_are_not_moved() {
    let (mut catalog, view) = (cluster(1), view(1..=2));
    let (name, hash) = ("i".to_owned(), vec![spec("t").key.hash]);
    let (range, vector, projection, capacity) = (Vec::new(), None, IndexProjection::All, CapacityUpdate::default());
    let index = GlobalIndexSpec { name: name.clone(), hash, range, vector, projection, capacity };
    let Outcome::Table(table) = done(&mut catalog, create(TableSpec { global_indexes: vec![index], ..spec("t") }))
    else {
        panic!("CreateTable should return the table")
    };
    done(&mut catalog, Change::TableReady { id: table.id, version: 1 });
    done(&mut catalog, Change::AddNode { node: node(2, 1), token: None });
    let update = Box::new(TableUpdate { indexes: vec![IndexUpdate::Delete { name }], ..TableUpdate::default() });
    for (change, expected) in [
        (Change::UpdateTable { name: "t".into(), update, partitions: None, avoid: Vec::new() }, [true, false]),
        (Change::DeleteTable { name: "t".into() }, [false, false]),
    ] {
        let mut catalog = catalog.clone();
        done(&mut catalog, change);
        assert_eq!([1, 2].map(|id| proposed(&catalog, &view, PartitionId(id)).is_some()), expected);
    }
}

#[test]
fn decommission_requires_a_majority_both_with_and_without_the_node() {
    for (nodes, of_group, node, may) in [
        ("+-+", "1v 2v 3l", 3, true),
        ("+-", "1v 2v", 2, false),
        ("+++", "1v 2v! 3v", 3, false),
        ("++++-", "1v 2v 3v 4v 5v", 2, true),
        ("l+l+-", "1v 2v 3v 4v 5v", 2, false),
        ("++", "1v 2l", 1, true),
        ("+-", "1v 2l", 1, false),
    ] {
        let (catalog, ClusterView { alive, .. }) = given(nodes, "1v", of_group);
        let checked = Decommission { node: NodeId(node), alive }.check(&catalog);
        assert_eq!(checked.is_ok(), may, "node {node} of {nodes}, {of_group}: {checked:?}");
    }
}

#[test]
fn decommissioned_node_is_not_removed_while_a_pending_membership_change_includes_it() {
    let (mut catalog, _) = given("+++", "1v", "1v");
    let former = members(&catalog);
    plan(&mut catalog, 1, &[2, 3]);
    assert!(matches!(refused(&mut catalog, decommission(3, [1, 3])), CatalogRefusal::NoMajorityLeft { .. }));
    for node in [2, 3] {
        assert_eq!(done(&mut catalog, decommission(node, 1..=3)), Outcome::Done);
    }
    assert_eq!([1, 2].map(|node| groups_count(&catalog, NodeId(node))), [2, 1]);
    done(&mut catalog, Change::ReversePlan { partition: GROUP, epoch: 1 });
    assert_eq!(joined(&catalog), [1, 2, 3]);
    done(&mut catalog, Change::MembersChanged { partition: GROUP, epoch: 3, members: former });
    assert_eq!(joined(&catalog), [1]);
}

#[test]
fn second_decommission_request_removes_the_node_immediately_if_it_has_died() {
    let mut catalog = three_node_cluster();
    assert_eq!(refused(&mut catalog, decommission(9, 1..=3)), CatalogRefusal::NoSuchNode(NodeId(9)));
    for (alive, outcome, leaves) in [
        (3, Outcome::Done, true),
        (3, Outcome::Unchanged, true),
        (2, Outcome::Done, false),
        (3, Outcome::Unchanged, false),
    ] {
        assert_eq!(done(&mut catalog, decommission(3, 1..=alive)), outcome);
        assert_eq!((is_leaving(&catalog, NodeId(3)), joined(&catalog).contains(&3)), (leaves, leaves));
    }
}

#[test]
fn membership_change_naming_an_unknown_replica_or_node_is_rejected() {
    let (mut catalog, _) = given("++++", "1v", "1v 2l");
    let alone = CatalogRefusal::OnlyVoter { node: FIRST_NODE, partition: GROUP };
    assert_eq!(refused(&mut given("++", "1v 2v", "1v 2l").0, Change::RemoveNode { id: FIRST_NODE }), alone);
    done(&mut catalog, Change::RemoveNode { id: NodeId(4) });
    let [voter, learner] = members(&catalog)[..] else { panic!("expected two members") };
    let propose = |epoch, keep: &[Member], add: &[u64]| {
        let add = add.iter().map(|node| (NodeId(*node), Role::Voter)).collect();
        Change::PlanMembers(MembershipProposal { partition: GROUP, epoch, keep: keep.to_vec(), add })
    };
    let moved = Member { node: NodeId(3), ..learner };
    for change in [propose(1, &[voter, moved], &[]), propose(1, &[voter], &[3, 4]), propose(1, &[voter], &[3, 3])] {
        assert_eq!(refused(&mut catalog, change), CatalogRefusal::BadPlan(GROUP));
    }
    done(&mut catalog, propose(1, &[learner], &[3]));
}

#[test]
fn looking_up_the_replica_on_a_node_finds_planned_members_and_skips_lost_ones() {
    let (mut catalog, view) = given("+++++", "1v", "1v 2v 3v!");
    let former = members(&catalog);
    assert_eq!(catalog.member_on(GROUP, NodeId(3)), None);
    let planned = plan(&mut catalog, 1, &[3, 4]);
    assert_eq!(proposed(&catalog, &view, GROUP), None, "a group must have at most one membership plan at a time");
    let found = [1, 2, 3, 4, 5].map(|node| catalog.member_on(GROUP, NodeId(node)));
    assert_eq!(found, [Some(former[0]), Some(former[1]), Some(planned[1]), Some(planned[2]), None]);
    for replica in [former[2].replica, ReplicaId(99)] {
        assert_eq!(done(&mut catalog, Change::ReplicaLost { replica }), Outcome::Unchanged);
    }
}

#[test]
fn stalled_membership_change_is_reversed_if_it_waits_for_a_dead_node() {
    for (nodes, of_group, kept, add, age_s, is_reversed) in [
        ("++-+", "1v 2v 3v", 3, &[4][..], 30, false),
        ("+++-+", "1v 2v 3v", 1, &[4, 5], 30, true),
        ("+-+", "1v 2v 3v", 2, &[], 0, true),
        ("++-", "1v 2v 3v!", 2, &[3], 30, true),
    ] {
        let (mut catalog, mut view) = given(nodes, "1v", of_group);
        plan(&mut catalog, kept, add);
        let reverse = Move::Reverse { partition: GROUP };
        assert!(
            !moves(&catalog, &view).contains(&reverse),
            "a plan must not be reversed while its stall time is unknown"
        );
        view.stalled_for.insert(GROUP, Duration::from_secs(age_s));
        assert_eq!(moves(&catalog, &view).contains(&reverse), is_reversed, "{nodes}, {of_group}");
    }
}

#[test]
fn leadership_is_transferred_only_to_a_healthy_voter_and_not_during_a_membership_change() {
    let to = |(catalog, view): &(Catalog, ClusterView)| {
        let leaders = [(PartitionId::CATALOG, FIRST_NODE), (GROUP, FIRST_NODE)].into();
        moves(catalog, &ClusterView { leaders, ..view.clone() }).into_iter().find_map(|step| match step {
            Move::Leader { partition: GROUP, to, .. } => Some(to.0),
            _ => None,
        })
    };
    // The first node is the only voter of the catalog's group, so that group's leadership cannot move.
    for (nodes, of_group, expected) in [
        ("+++", "1v 2v 3v", Some(2)),
        ("++", "1v 2l", None),
        ("+++-", "1v 2v! 4v", None),
        ("+-+", "1v 2v 3v", Some(3)),
        // The Raft group gets a membership change instead.
        ("+++", "1v 2v! 3v", None),
    ] {
        assert_eq!(to(&given(nodes, "1v", of_group)), expected, "{nodes}, {of_group}");
    }
    let mut cluster = given("+++", "1v", "1v 2v 3v");
    cluster.1.impaired.insert(NodeId(2));
    assert_eq!(to(&cluster), Some(3));
    plan(&mut cluster.0, 3, &[]);
    assert_eq!(to(&cluster), None);
}

#[test]
fn balancing_leader_counts_does_not_transfer_the_catalogs_leadership() {
    let (catalog, view) = given("+++", "1v 2v 3v", "1v 2v 3v");
    let leaders = [(PartitionId::CATALOG, FIRST_NODE), (GROUP, FIRST_NODE)].into();
    let moves = moves(&catalog, &ClusterView { leaders, ..view });
    assert!(matches!(moves[..], [Move::Leader { partition: GROUP, .. }]), "{moves:?}");
}

#[test]
fn shrinking_the_catalogs_group_keeps_its_leader() {
    let (catalog, view) = given("+g+++", "1v 2v 3v 4v 5v", "1v 3v 4v");
    let view = ClusterView { leaders: [(PartitionId::CATALOG, NodeId(5))].into(), ..view };
    assert_eq!(proposed(&catalog, &view, PartitionId::CATALOG).as_deref(), Some("1v 3v 5v"));
}

#[test]
fn placing_a_new_partition_counts_replicas_that_pending_membership_changes_will_add() {
    let placed = |mut catalog: Catalog, avoid: &[u64]| {
        let (table, avoid) = (Box::new(spec("u")), avoid.iter().copied().map(NodeId).collect());
        done(&mut catalog, Change::CreateTable { table, partitions: Some(1), tables_max: None, avoid });
        format_members(&catalog, 2)
    };
    let (mut catalog, _) = given("+++++", "1v", "1v 4v 5v");
    plan(&mut catalog, 1, &[2]);
    assert_eq!(placed(catalog.clone(), &[]), "3v 4v 5v");
    assert_eq!(
        placed(catalog, &[1, 2, 3]),
        "3v 4v 5v",
        "an avoided node must be used if too few other nodes are responsive"
    );
    // In a two-node cluster, a new partition's only voter is placed on the node with the catalog's voter, because that
    // node must be up anyway.
    assert_eq!(placed(given("++", "1l 2v", "2v").0, &[]), "2v");
    assert_eq!(placed(given("l++", "1v", "1v").0, &[2]), "3v");
}
