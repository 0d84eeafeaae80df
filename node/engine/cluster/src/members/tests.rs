use super::*;
use crate::{NoMajority, catalog::Message, testing::*};

#[test]
fn membership_change_requires_confirmation_by_catalog_leader() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let (partition, node) = (cluster.partitions(cluster.table(spec("t"), 1).await)[0], cluster.node(2));
        let voters = || node.locator().group(partition).unwrap().members().voters.len();
        let plan = cluster.plan(partition, &[1, 2]).await;
        sleep(SECOND).await;
        cluster
            .network
            .rule(|call| matches!(call.payload, Payload::Catalog(Message::Revision)).then_some(Delivery::Lost));
        assert!(node.change_members(partition, &plan.members).await.is_err() && voters() == 1);

        cluster.network.heal();
        cluster.network.set_watch_delivery(2, Delivery::Late(ms(300)));
        sleep(3 * SECOND).await;
        cluster.change(Change::ReversePlan { partition, epoch: plan.epoch }).await;
        assert!(node.change_members(partition, &plan.members).await.is_err() && voters() == 1);

        cluster.change(Change::ReversePlan { partition, epoch: plan.epoch + 1 }).await;
        let change = || node.change_members(partition, &plan.members);
        let (first, second) = tokio::join!(biased; change(), change());
        assert_eq!(
            (first, second.is_ok(), voters()),
            (Ok(()), false, 2),
            "only one membership change may run at a time"
        );
    });
}

#[test]
fn membership_change_waiting_for_a_dead_node_is_aborted_when_the_catalog_reverses_it() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        let (node, before) = (cluster.node(1), cluster.catalog().partition(CATALOG).unwrap().members.clone());
        let plan = cluster.plan(CATALOG, &[1, 2, 3]).await;
        cluster.kill(3);
        let reverse = async {
            sleep(2 * SECOND).await;
            cluster.change(Change::ReversePlan { partition: CATALOG, epoch: plan.epoch }).await;
            sleep(SECOND).await;
            node.change_members(CATALOG, &before).await
        };
        let (forward, back) = tokio::join!(biased; node.change_members(CATALOG, &plan.members), reverse);
        assert_eq!((forward, back), (Err("the plan was reversed".to_owned()), Ok(())));
    });
}

#[test]
fn membership_change_request_skips_isolated_node_and_finds_leader_among_new_members() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let partition = cluster.partitions(cluster.table(spec("t"), 1).await)[0];
        cluster.add(&[3, 4]).await;
        let plan = cluster.plan(partition, &[2, 3, 4]).await;
        cluster.execute_plan(partition, &plan).await;
        sleep(2 * SECOND).await;
        cluster.move_leader(partition, 4).await;
        cluster.network.isolate(2);
        let (node, started) = (cluster.node(1), Instant::now());
        assert_eq!(node.change_members(partition, &plan.members).await, Ok(()));
        assert!(started.elapsed() < 3 * SECOND);
        for (partition, from, to) in
            [(partition, 3, 3), (partition, 4, 1), (partition, 1, 3), (partition, 4, 2), (CATALOG, 3, 4)]
        {
            assert!(!node.transfer_leadership(partition, NodeId(from), NodeId(to)).await, "from {from} to {to}");
        }
    });
}

#[test]
fn membership_change_request_is_tried_on_each_member_and_fails_only_if_all_fail() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        cluster.admit(&[2, 3, 4]).await;
        let (partition, node) =
            (cluster.partitions(cluster.catalog_only_table(spec("t"), 1).await.id)[0], cluster.node(1));
        cluster.network.answer(2, |_| Some(Answer::Failed("deposed".to_owned())));
        cluster.network.answer(3, |_| Some(Answer::NotLeader { leader: None }));
        (2..=4).for_each(|id| cluster.fake_heartbeats(id, 0, &[]));
        sleep(SECOND).await;
        assert_eq!(node.change_members(partition, &[]).await, Err("deposed".to_owned()));
        cluster.network.answer(4, |_| Some(Answer::Done));
        assert_eq!(node.change_members(partition, &[]).await, Ok(()));
    });
}

#[test]
fn leadership_is_transferred_only_to_a_live_candidate() {
    for (dead, named, leader) in [(2, &[1, 2, 3][..], 3), (3, &[1, 2, 3], 2), (2, &[2], 1), (3, &[], 1)] {
        run_test(async |cluster| {
            cluster.add_voters(&[1, 2, 3]).await;
            cluster.kill(dead);
            transfer_leadership_to_any(cluster.node(1).locator().group(CATALOG).unwrap(), &nodes(named)).await;
            sleep(ms(20)).await;
            assert_eq!(cluster.leader(CATALOG), Some(leader));
        });
    }
}

#[test]
fn planned_member_counts_toward_the_quorum_only_after_the_membership_change_starts() {
    for is_started in [false, true] {
        run_test(async |cluster| {
            cluster.add(&[1, 2, 3]).await;
            cluster.admit(&[4]).await;
            let plan = cluster.plan(CATALOG, &[1, 2, 3]).await;
            if is_started {
                cluster.execute_plan(CATALOG, &plan).await;
            }
            let remote = cluster.partitions(cluster.catalog_only_table(spec("t"), 1).await.id)[0];
            let node = cluster.node(1);
            sleep(2 * SECOND).await;
            assert_eq!(NoMajority::seen_by(&node), None);
            cluster.kill(2);
            cluster.kill(3);
            sleep(2 * SECOND).await;
            let groups = [remote].into_iter().chain(is_started.then_some(CATALOG)).collect();
            assert_eq!(NoMajority::seen_by(&node), Some(NoMajority { groups, unresponsive: nodes(&[2, 3, 4]) }));
            let of_catalog = is_started.then(|| NoMajority { groups: [CATALOG].into(), unresponsive: nodes(&[2, 3]) });
            assert_eq!(NoMajority::of(&node, |group| group.id == CATALOG), of_catalog);
        });
    }
}

#[test]
fn quorum_loss_is_reported_if_a_membership_change_stalls_on_an_unreachable_new_voter() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2]).await;
        cluster.add(&[3]).await;
        let (plan, node) = (cluster.plan(CATALOG, &[1, 3]).await, cluster.node(1));
        let group = node.locator().group(CATALOG).unwrap();
        cluster.network.rule(move |call| {
            let is_voter = group.members().voters.values().any(|node| node.0 == 3);
            (is_voter && (call.from == 3 || call.to == 3)).then_some(Delivery::Lost)
        });
        tokio::time::timeout(5 * SECOND, cluster.execute_plan(CATALOG, &plan)).await.unwrap_err();
        assert_eq!(
            NoMajority::seen_by(&node),
            Some(NoMajority { groups: [CATALOG].into(), unresponsive: nodes(&[3]) })
        );
    });
}
