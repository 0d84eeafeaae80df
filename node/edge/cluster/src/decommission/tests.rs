use super::*;
use crate::testing::*;
use stator_catalog::{NodeState, decommission::is_leaving};

#[test]
fn a_node_that_answers_now_leaves_in_order_and_no_group_loses_its_majority() {
    // Which of the nodes 2 to 4, that have a table, answer; then whether node 2 is leaving, and whether it is removed.
    for (format, alive, expected) in [
        (3, &[2, 3, 4][..], Some((true, false))),
        (3, &[3, 4], Some((false, true))),
        (3, &[2, 3], None),
        (2, &[2, 3, 4], Some((false, true))),
        (2, &[2, 3], None),
    ] {
        play(async |bench| {
            bench.format = format;
            bench.add(&[1]).await;
            bench.admit(&[2, 3, 4]).await;
            bench.listed_table(spec("t"), 1).await;
            sleep(ms(300)).await;
            alive.iter().for_each(|id| bench.beat(*id, 0, &[]));
            let node = bench.node(1);
            for _ in 0..2 {
                let done = decommission(&node, NodeId(2), node.deadline(AMPLE)).await;
                let catalog = node.catalog();
                let state =
                    (is_leaving(&catalog, NodeId(2)), catalog.node(NodeId(2)).unwrap().state == NodeState::Removed);
                assert_eq!(done.ok().map(|()| state), expected, "format {format}, {alive:?}");
                // A node that is removed can be named again, whatever has become of the others.
                if state.1 {
                    bench.wires.mend();
                }
            }
        });
    }
}

#[test]
fn a_small_cluster_does_not_give_up_a_living_disk_with_room_and_keep_a_full_one() {
    const FULL: &[Impairment] = &[Impairment::DiskFull];
    // The nodes that store, beside node 1 and an accelerator after them; which are full; which is named; whether it answers.
    for (others, full, id, answers, is_taken) in [
        (&[2, 3][..], &[3][..], 2, true, false),
        (&[2, 3], &[3], 2, false, true),
        (&[2, 3], &[3], 3, true, true),
        (&[2, 3], &[2, 3], 2, true, true),
        (&[2, 3], &[4], 2, true, true),
        (&[2], &[2], 3, true, true),
        (&[2, 3, 4], &[3], 2, true, true),
    ] {
        play(async |bench| {
            bench.add(&[1]).await;
            bench.admit(others).await;
            let last = others.len() as u64 + 2;
            bench.admit_accelerator(last).await;
            for other in (2..=last).filter(|other| answers || *other != id) {
                bench.beat(other, 0, if full.contains(&other) { FULL } else { &[] });
            }
            sleep(SECOND).await;
            let node = bench.node(1);
            let done = decommission(&node, NodeId(id), node.deadline(AMPLE)).await;
            assert_eq!(done.is_ok(), is_taken, "{others:?}, {full:?} full, node {id}: {done:?}");
        });
    }
}

#[test]
fn a_catalog_without_a_majority_is_given_as_the_reason() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        bench.kill(2);
        bench.kill(3);
        let node = bench.node(1);
        let refused = decommission(&node, NodeId(2), node.deadline(AMPLE)).await;
        assert!(matches!(refused, Err(ChangeError::Refused(CatalogRefusal::NoMajorityLeft { .. }))), "{refused:?}");
    });
}

#[test]
fn nodes_that_the_copy_here_lacks_are_not_taken_for_dead() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        bench.wires.watches_of(2, Fate::Late(ms(300)));
        sleep(3 * SECOND).await;
        bench.admit(&[3, 4]).await;
        bench.listed_table(spec("t"), 1).await;
        (3..=4).for_each(|id| bench.beat(id, 0, &[]));
        let node = bench.node(2);
        decommission(&node, NodeId(3), node.deadline(AMPLE)).await.unwrap();
        assert!(is_leaving(&node.catalog(), NodeId(3)));
    });
}
