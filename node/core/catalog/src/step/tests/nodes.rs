//! Tests nodes joining, restarting and leaving, and the cluster format that all nodes support.

use super::*;

#[test]
fn catalog_rejects_invalid_requests_to_add_restart_or_remove_a_node() {
    let mut catalog = cluster(2);
    let revision = catalog.revision();
    // A node is identified by its data directory.
    assert_eq!(
        done(&mut catalog, Change::AddNode { node: node(2, 1), token: None }),
        Outcome::Node(NodeId(2)),
        "a retried join gets the same id"
    );
    assert_eq!(catalog.nodes().len(), 2);
    assert!(catalog.revision() >= revision);

    let restart = |id: u64, number: u64, starts: u64| Change::UpdateNode { id: NodeId(id), node: node(number, starts) };
    assert_eq!(done(&mut catalog, restart(2, 2, 5)), Outcome::Done);
    assert_eq!(done(&mut catalog, restart(2, 2, 5)), Outcome::Unchanged);
    assert_eq!(
        refused(&mut catalog, restart(2, 2, 4)),
        CatalogRefusal::DirectoryRolledBack { id: NodeId(2), known: 5, reported: 4 }
    );
    let mut copied = node(2, 5);
    copied.peer_address = "127.0.0.1:9".into();
    assert!(matches!(
        refused(&mut catalog, Change::UpdateNode { id: NodeId(2), node: copied }),
        CatalogRefusal::DirectoryRolledBack { .. }
    ));
    assert_eq!(refused(&mut catalog, restart(2, 3, 6)), CatalogRefusal::DirectoryMismatch(NodeId(2)));
    assert_eq!(refused(&mut catalog, restart(9, 9, 1)), CatalogRefusal::NoSuchNode(NodeId(9)));

    // Node 1 cannot be removed, because it is the catalog's only voter.
    let only_voter = CatalogRefusal::OnlyVoter { node: NodeId(1), partition: PartitionId::CATALOG };
    assert_eq!(refused(&mut catalog, Change::RemoveNode { id: NodeId(1) }), only_voter);
    assert_eq!(done(&mut catalog, Change::RemoveNode { id: NodeId(2) }), Outcome::Done);
    assert_eq!(done(&mut catalog, Change::RemoveNode { id: NodeId(2) }), Outcome::Unchanged);
    assert_eq!(refused(&mut catalog, restart(2, 2, 9)), CatalogRefusal::NoSuchNode(NodeId(2)));
    assert_eq!(refused(&mut catalog, Change::RemoveNode { id: NodeId(1) }), CatalogRefusal::LastNode(NodeId(1)));
    assert_eq!(done(&mut catalog, Change::AddNode { node: node(3, 1), token: None }), Outcome::Node(NodeId(3)));
}

#[test]
fn last_voter_cannot_be_removed_in_any_removal_order() {
    for [first, second, last] in [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|order| order.map(NodeId)) {
        // The fourth node has no replica, and no replica is moved during the test.
        let (mut catalog, partition) = (cluster(4), PartitionId::CATALOG);
        let keep = catalog.partition(partition).expect("the catalog partition exists").members.clone();
        let add = vec![(NodeId(2), Role::Voter), (NodeId(3), Role::Voter)];
        let plan = Change::PlanMembers(MembershipProposal { partition, epoch: 1, keep, add });
        let Outcome::Planned(planned) = done(&mut catalog, plan) else { panic!("expected a membership plan") };
        done(&mut catalog, Change::MembersChanged { partition, epoch: 2, members: planned.members });
        for id in [first, second] {
            assert_eq!(done(&mut catalog, Change::RemoveNode { id }), Outcome::Done);
        }
        let only_voter = CatalogRefusal::OnlyVoter { node: last, partition };
        assert_eq!(refused(&mut catalog, Change::RemoveNode { id: last }), only_voter);
    }
}

#[test]
fn join_token_is_valid_until_it_expires_or_is_removed() {
    let mut catalog = cluster(1);
    let (good, other) = (JoinTokenHash([1; 32]), JoinTokenHash([2; 32]));
    done(&mut catalog, Change::AddJoinToken { token: good, expires_ms: 2_000, nodes_max: None });
    let join = |number: u64, token: JoinTokenHash| Change::AddNode { node: node(number, 1), token: Some(token) };
    assert!(catalog.admits(2, &good, 1_999) && !catalog.admits(2, &good, 2_000) && !catalog.admits(2, &other, 0));
    assert_eq!(refused(&mut catalog, join(2, other)), CatalogRefusal::BadJoinToken);
    assert_eq!(done(&mut catalog, join(2, good)), Outcome::Node(NodeId(2)));
    assert_eq!(catalog.step(join(3, good), &Stamp { now_ms: 2_000 }), Err(CatalogRefusal::BadJoinToken));
    assert_eq!(done(&mut catalog, Change::RemoveJoinToken { token: good }), Outcome::Done);
    assert_eq!(refused(&mut catalog, join(3, good)), CatalogRefusal::BadJoinToken);
}

#[test]
fn join_token_admits_at_most_its_maximum_number_of_nodes() {
    let mut catalog = cluster(1);
    let token = JoinTokenHash([1; 32]);
    let add = Change::AddJoinToken { token, expires_ms: 2_000, nodes_max: Some(1) };
    done(&mut catalog, add.clone());
    let join = |number: u64| Change::AddNode { node: node(number, 0), token: Some(token) };
    assert_eq!(done(&mut catalog, join(2)), Outcome::Node(NodeId(2)));
    assert_eq!(done(&mut catalog, join(2)), Outcome::Node(NodeId(2)), "a retry after a lost reply succeeds");
    assert_eq!(refused(&mut catalog, join(3)), CatalogRefusal::BadJoinToken);
    assert_eq!(done(&mut catalog, add), Outcome::Unchanged);
    assert_eq!(
        refused(&mut catalog, join(3)),
        CatalogRefusal::BadJoinToken,
        "adding the token again does not reset its use count"
    );
    let known: Vec<_> = catalog.join_tokens().map(|(_, token)| token.nodes.clone()).collect();
    assert_eq!(known, [[NodeId(2)]]);
}

#[test]
fn join_token_limit_counts_only_unexpired_tokens() {
    let mut catalog = cluster(1);
    let add = |number: usize| {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&number.to_be_bytes());
        Change::AddJoinToken { token: JoinTokenHash(hash), expires_ms: 2_000, nodes_max: None }
    };
    fill_up(&mut catalog, (0..JOIN_TOKENS_MAX).map(add));
    let full = CatalogRefusal::JoinTokensMax { max: JOIN_TOKENS_MAX };
    assert_eq!(refused(&mut catalog, add(JOIN_TOKENS_MAX)), full);
    assert_eq!(catalog.step(add(JOIN_TOKENS_MAX), &Stamp { now_ms: 2_000 }), Ok(Outcome::Done));
    assert_eq!(catalog.join_tokens().len(), 1);
}

#[test]
fn cluster_format_is_the_newest_that_all_nodes_support_and_never_decreases() {
    let mut catalog = cluster(1);
    let starting = |number, starts, format| NodeInfo { format, ..node(number, starts) };
    let update = |id, starts, format| Change::UpdateNode { id: NodeId(id), node: starting(id, starts, format) };
    assert_eq!(catalog.format(), 1);
    done(&mut catalog, Change::AddNode { node: starting(2, 0, 1), token: None });
    done(&mut catalog, update(1, 10, 2));
    assert_eq!(catalog.format(), 1, "one node still runs the older release");
    done(&mut catalog, update(2, 10, 2));
    assert_eq!(catalog.format(), 2);
    let old = CatalogRefusal::ReleaseTooOld { reads: 1, needed: 2 };
    assert_eq!(refused(&mut catalog, update(2, 11, 1)), old);
    assert_eq!(refused(&mut catalog, Change::AddNode { node: starting(3, 0, 1), token: None }), old);
    assert_eq!(Catalog::decode(&catalog.encode()).map(|catalog| catalog.format()), Ok(2));
}

#[test]
fn node_that_joins_again_keeps_its_id_but_still_needs_a_valid_join_token() {
    let mut catalog = cluster(2);
    let [spent, fresh] = [1, 2].map(|byte| JoinTokenHash([byte; 32]));
    let join = |number, starts, token| Change::AddNode { node: node(number, starts), token: Some(token) };
    for token in [spent, fresh] {
        done(&mut catalog, Change::AddJoinToken { token, expires_ms: 2_000, nodes_max: Some(1) });
    }
    step(&mut catalog, 1_500, join(3, 1, spent)).expect("the token is unused");
    assert_eq!(
        refused(&mut catalog, join(2, 2, spent)),
        CatalogRefusal::BadJoinToken,
        "another node has used up the token"
    );
    assert_eq!(step(&mut catalog, 2_000, join(3, 2, spent)), Err(CatalogRefusal::BadJoinToken));
    assert_eq!(done(&mut catalog, join(3, 2, fresh)), Outcome::Node(NodeId(3)));
    let expected = NodeDescription { id: NodeId(3), info: node(3, 2), state: NodeState::Joined, joined_ms: 1_500 };
    assert_eq!(catalog.node(NodeId(3)), Some(&expected));
    assert!(matches!(refused(&mut catalog, join(3, 1, fresh)), CatalogRefusal::DirectoryRolledBack { .. }));
    done(&mut catalog, Change::RemoveNode { id: NodeId(3) });
    assert_eq!(refused(&mut catalog, join(3, 3, fresh)), CatalogRefusal::NoSuchNode(NodeId(3)));
    done(&mut catalog, Change::RemoveJoinToken { token: spent });
    assert_eq!(done(&mut catalog, Change::RemoveJoinToken { token: spent }), Outcome::Unchanged);
    let unused = JoinToken { created_ms: 1_000, expires_ms: 2_000, nodes_max: Some(1), nodes: Vec::new() };
    assert_eq!(catalog.join_tokens().collect::<Vec<_>>(), [(&fresh, &unused)]);
}

#[test]
fn cluster_format_is_raised_when_the_last_old_node_is_removed() {
    let dead = Change::Decommission(Decommission { node: NodeId(2), alive: [NodeId(1)].into() });
    for removal in [Change::RemoveNode { id: NodeId(2) }, dead] {
        let mut catalog = cluster(2);
        done(&mut catalog, Change::UpdateNode { id: NodeId(1), node: NodeInfo { format: 3, ..node(1, 2) } });
        done(&mut catalog, removal);
        assert_eq!(catalog.format(), 3);
    }
}

#[test]
fn node_limit_includes_removed_nodes() {
    let mut catalog = cluster(1);
    let removed = NodeDescription { state: NodeState::Removed, ..catalog.membership.nodes[&FIRST_NODE].clone() };
    catalog
        .membership
        .nodes
        .extend((2..NODES_MAX as u64).map(|number| (NodeId(NODES_MAX as u64 + number), removed.clone())));
    let join = |number| Change::AddNode { node: node(number, 1), token: None };
    fill_up(&mut catalog, [join(2), join(2)]);
    assert_eq!(refused(&mut catalog, join(3)), CatalogRefusal::NodesMax { max: NODES_MAX });
}
