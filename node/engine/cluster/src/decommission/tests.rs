use super::*;
use crate::testing::*;
use stator_catalog::{NodeState, decommission::is_leaving};

#[test]
fn decommissioning_a_node_is_rejected_if_a_partition_would_lose_its_majority() {
    // Each case: which of the table's hosts (nodes 2 to 4) respond, and node 2's expected state as
    // (is leaving, is removed), or `None` if the request is rejected.
    for (alive, expected) in [(&[2, 3, 4][..], Some((true, false))), (&[3, 4], Some((false, true))), (&[2, 3], None)] {
        run_test(async |cluster| {
            cluster.add(&[1]).await;
            cluster.admit(&[2, 3, 4]).await;
            cluster.catalog_only_table(spec("t"), 1).await;
            sleep(ms(300)).await;
            alive.iter().for_each(|id| cluster.fake_heartbeats(*id, 0, &[]));
            let node = cluster.node(1);
            for _ in 0..2 {
                let done = decommission(&node, NodeId(2), node.deadline(LONG_TIMEOUT)).await;
                let catalog = node.catalog();
                let state =
                    (is_leaving(&catalog, NodeId(2)), catalog.node(NodeId(2)).unwrap().state == NodeState::Removed);
                assert_eq!(done.ok().map(|()| state), expected, "{alive:?}");
                // Repeating the request for a removed node succeeds even if the other nodes no longer respond.
                if state.1 {
                    cluster.network.heal();
                }
            }
        });
    }
}

#[test]
fn decommission_in_small_cluster_is_rejected_if_a_remaining_disk_is_full() {
    const FULL: &[Impairment] = &[Impairment::DiskFull];
    // Each case: the storage nodes besides node 1, the nodes with a full disk, the node to remove, whether that node
    // responds, and whether the request is accepted. The id after the last storage node belongs to a node that only
    // serves DAX clients.
    for (others, full, id, answers, is_accepted) in [
        (&[2, 3][..], &[3][..], 2, true, false),
        (&[2, 3], &[3], 2, false, true),
        (&[2, 3], &[3], 3, true, true),
        (&[2, 3], &[2, 3], 2, true, true),
        (&[2, 3], &[4], 2, true, true),
        (&[2], &[2], 3, true, true),
        (&[2, 3, 4], &[3], 2, true, true),
    ] {
        run_test(async |cluster| {
            cluster.add(&[1]).await;
            cluster.admit(others).await;
            let last = others.len() as u64 + 2;
            cluster.admit_accelerator(last).await;
            for other in (2..=last).filter(|other| answers || *other != id) {
                cluster.fake_heartbeats(other, 0, if full.contains(&other) { FULL } else { &[] });
            }
            sleep(SECOND).await;
            let node = cluster.node(1);
            let done = decommission(&node, NodeId(id), node.deadline(LONG_TIMEOUT)).await;
            assert_eq!(done.is_ok(), is_accepted, "{others:?}, {full:?} full, node {id}: {done:?}");
        });
    }
}

#[test]
fn decommission_without_catalog_majority_fails_with_no_majority_error() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        cluster.kill(2);
        cluster.kill(3);
        let node = cluster.node(1);
        let refused = decommission(&node, NodeId(2), node.deadline(LONG_TIMEOUT)).await;
        assert!(matches!(refused, Err(ChangeError::Refused(CatalogRefusal::NoMajorityLeft { .. }))), "{refused:?}");
    });
}

#[test]
fn decommission_does_not_treat_nodes_missing_from_stale_catalog_as_dead() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        cluster.network.set_watch_delivery(2, Delivery::Late(ms(300)));
        sleep(3 * SECOND).await;
        cluster.admit(&[3, 4]).await;
        cluster.catalog_only_table(spec("t"), 1).await;
        (3..=4).for_each(|id| cluster.fake_heartbeats(id, 0, &[]));
        let node = cluster.node(2);
        decommission(&node, NodeId(3), node.deadline(LONG_TIMEOUT)).await.unwrap();
        assert!(is_leaving(&node.catalog(), NodeId(3)));
    });
}
