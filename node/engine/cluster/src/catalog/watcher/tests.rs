use super::*;
use crate::{
    catalog::{Answer, Message},
    testing::*,
};

#[test]
fn catalog_is_fetched_from_next_node_if_first_node_fails() {
    let answer = |bytes| Delivery::answer(ms(500), &Answer::Catalog(bytes));
    for delivery in [Delivery::Lost, answer(None), answer(Some(vec![255]))] {
        run_test(async |cluster| {
            cluster.add(&[1, 2, 3]).await;
            cluster
                .network
                .rule(move |call| ((call.from, call.to) == (3, 1) && call.is_watch()).then(|| delivery.clone()));
            sleep(3 * SECOND).await;
            cluster.admit(&[4]).await;
            wait_until("node 3 has the new catalog", || cluster.node(3).catalog() == cluster.catalog()).await;
        });
    }
}

#[test]
fn node_without_active_catalog_replica_receives_changes_immediately() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        cluster.plan(CATALOG, &[1, 2]).await;
        wait_until("the planned replica is open", || cluster.replica(2, CATALOG).is_some()).await;
        for id in 4..7 {
            cluster.network.take(Some);
            sleep(ms(1_300)).await;
            let watches = cluster.network.take(|call| call.is_watch().then_some(()));
            assert!(watches.len() <= 4, "a long poll should block until the catalog changes");
            cluster.admit(&[id]).await;
            sleep(ms(20)).await;
            assert_eq!([cluster.node(2).catalog(), cluster.node(3).catalog()], [cluster.catalog(), cluster.catalog()]);
        }
    });
}

#[test]
fn moved_catalog_replica_is_deleted_and_not_reopened_by_stale_catalog() {
    for (leaves, staying) in [(1, [2, 3]), (3, [1, 2])] {
        run_test(async |cluster| {
            cluster.add_voters(&[1, 2, 3]).await;
            let old = cluster.catalog();
            cluster.move_to(CATALOG, &staying).await;
            let (rows, log) = (cluster.machines[&leaves].rows.clone(), cluster.machines[&leaves].log.clone());
            wait_until("the moved replica's log is deleted", || log.replicas().is_empty()).await;
            assert!(cluster.node(leaves).host.deps.groups.groups().is_empty());
            assert!(cluster.node(leaves).locator().group(CATALOG).is_none());
            cluster.kill(leaves);
            assert!(crate::stored_catalog(&*rows).unwrap().is_none());

            cluster.start_with_catalog(leaves, &old).await;
            assert_eq!(
                (cluster.replica(leaves, CATALOG), CatalogStateMachine::own_replica(&*rows).unwrap()),
                (None, None)
            );
            cluster.network.heal();
            cluster.move_to(CATALOG, &[1, 2, 3]).await;
        });
    }
}

#[test]
fn reconnected_node_starts_an_empty_catalog_replica_if_its_old_one_was_replaced() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        cluster.network.isolate(3);
        cluster.move_to(CATALOG, &[1, 2]).await;
        let new = cluster.plan(CATALOG, &[1, 2, 3]).await.members[2].replica;
        cluster.network.heal();
        wait_until("the new replica is open", || cluster.replica(3, CATALOG).is_some_and(|own| own.replica == new))
            .await;
        assert_eq!(cluster.replica(3, CATALOG).unwrap().applied_index, 0);
        assert_eq!(cluster.machines[&3].log.replicas(), []);
    });
}

#[test]
fn catalog_voter_restarted_after_all_nodes_crashed_waits_for_a_majority() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        let replicas = |cluster: &TestCluster| [2, 3].map(|id| cluster.replica(id, CATALOG).unwrap().replica);
        let before = replicas(cluster);
        (1..=3).for_each(|id| cluster.kill(id));
        let mut started = cluster.launch(2).await;
        sleep(25 * SECOND).await;
        assert!(started.try_recv().is_err(), "the start must wait, because one of three voters is not a majority");
        cluster.start(3).await.unwrap();
        started.await.unwrap().unwrap();
        assert_eq!(replicas(cluster), before);
    });
}

#[test]
fn sole_catalog_voter_without_log_fails_to_start_even_with_a_learner() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let (keep, add) =
            (cluster.catalog().partition(CATALOG).unwrap().members.clone(), vec![(NodeId(2), Role::Learner)]);
        let proposal = stator_catalog::MembershipProposal { partition: CATALOG, epoch: 1, keep, add };
        let Outcome::Planned(plan) = cluster.change(Change::PlanMembers(proposal)).await else {
            panic!("expected a membership plan")
        };
        cluster.execute_plan(CATALOG, &plan).await;
        let members = cluster.node(1).locator().group(CATALOG).unwrap().members();
        assert_eq!((members.voters.len(), members.learners.len()), (1, 1));
        cluster.report_plan(CATALOG, plan).await;
        cluster.stop(1);
        cluster.machines[&1].log.wipe();
        assert!(matches!(cluster.start(1).await, Err(ClusterError::LogGone)));
    });
}

#[test]
fn restarted_node_that_finds_no_catalog_leader_polls_other_nodes_for_the_new_catalog() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        cluster.stop(3);
        cluster.admit(&[4]).await;
        cluster.network.isolate(3);
        cluster.network.set_watch_delivery(3, Delivery::Late(ms(1)));
        let is_watch = |message: &Message| matches!(message, Message::Watch { .. } | Message::WatchChanges { .. });
        cluster.network.answer(1, move |message| is_watch(message).then_some(Answer::Catalog(None)));
        drop(cluster.launch(3).await);
        sleep(ms(10)).await;
        wait_until("node 3 has the new catalog", || cluster.node(3).catalog() == cluster.catalog()).await;
    });
}

#[test]
fn quiescent_catalog_group_detects_that_its_leader_restarted_without_a_raft_log() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        wait_until("the group is quiescent", || (1..=3).all(|id| cluster.replica(id, CATALOG).unwrap().quiescent))
            .await;
        sleep(5 * SECOND).await;
        cluster.stop(1);
        cluster.machines[&1].log.wipe();
        drop(cluster.launch(1).await);
        wait_until("the replica is reported as lost", || cluster.catalog().is_lost(FIRST_REPLICA)).await;
    });
}
