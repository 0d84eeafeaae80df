use super::*;
use crate::testing::*;

#[test]
fn a_node_gets_the_catalog_from_another_one_if_the_first_does_not_give_it() {
    let answer = |bytes| Fate::answer(ms(500), &Answer::Catalog(bytes));
    for fate in [Fate::Lost, answer(None), answer(Some(vec![255]))] {
        play(async |bench| {
            bench.add(&[1, 2, 3]).await;
            bench.wires.rule(move |call| ((call.from, call.to) == (3, 1) && call.is_watch()).then(|| fate.clone()));
            sleep(3 * SECOND).await;
            bench.admit(&[4]).await;
            until("the new catalog", || bench.node(3).catalog() == bench.catalog()).await;
        });
    }
}

#[test]
fn a_node_hears_of_changes_at_once_without_a_replica_and_with_one_that_is_only_planned() {
    play(async |bench| {
        bench.add(&[1, 2, 3]).await;
        bench.plan(CATALOG, &[1, 2]).await;
        until("the planned replica", || bench.replica(2, CATALOG).is_some()).await;
        for id in 4..7 {
            bench.wires.take(Some);
            sleep(ms(1_300)).await;
            let watches = bench.wires.take(|call| call.is_watch().then_some(()));
            assert!(watches.len() <= 4, "a question waits for news");
            bench.admit(&[id]).await;
            sleep(ms(20)).await;
            assert_eq!([bench.node(2).catalog(), bench.node(3).catalog()], [bench.catalog(), bench.catalog()]);
        }
    });
}

#[test]
fn a_replica_that_was_moved_away_leaves_nothing_and_no_old_catalog_brings_it_back() {
    for (leaves, staying) in [(1, [2, 3]), (3, [1, 2])] {
        play(async |bench| {
            bench.add_voters(&[1, 2, 3]).await;
            let old = bench.catalog();
            bench.move_to(CATALOG, &staying).await;
            let (rows, log) = (bench.machines[&leaves].rows.clone(), bench.machines[&leaves].log.clone());
            until("its log is gone", || log.replicas().is_empty()).await;
            assert!(bench.node(leaves).host.parts.groups.groups().is_empty());
            assert!(bench.node(leaves).places().group(CATALOG).is_none());
            bench.kill(leaves);
            assert!(crate::stored_catalog(&*rows).unwrap().is_none());

            bench.start_by(leaves, &old).await;
            assert_eq!((bench.replica(leaves, CATALOG), CatalogMachine::place(&*rows).unwrap()), (None, None));
            bench.wires.mend();
            bench.move_to(CATALOG, &[1, 2, 3]).await;
        });
    }
}

#[test]
fn a_replica_that_is_replaced_while_its_node_hears_nothing_makes_room_for_the_new_one() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        bench.wires.isolate(3);
        bench.move_to(CATALOG, &[1, 2]).await;
        let new = bench.plan(CATALOG, &[1, 2, 3]).await.members[2].replica;
        bench.wires.mend();
        until("the new replica", || bench.replica(3, CATALOG).is_some_and(|own| own.replica == new)).await;
        assert_eq!(bench.replica(3, CATALOG).unwrap().applied_index, 0);
        assert_eq!(bench.machines[&3].log.replicas(), []);
    });
}

#[test]
fn voters_that_have_flushed_no_catalog_know_their_places_and_wait_for_a_majority() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        let replicas = |bench: &Bench| [2, 3].map(|id| bench.replica(id, CATALOG).unwrap().replica);
        let before = replicas(bench);
        (1..=3).for_each(|id| bench.kill(id));
        let mut started = bench.launch(2).await;
        sleep(25 * SECOND).await;
        assert!(started.try_recv().is_err(), "one of three is no majority");
        bench.start(3).await.unwrap();
        started.await.unwrap().unwrap();
        assert_eq!(replicas(bench), before);
    });
}

#[test]
fn the_only_voter_does_not_start_without_its_log_even_if_there_is_a_learner() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        let (keep, add) =
            (bench.catalog().partition(CATALOG).unwrap().members.clone(), vec![(NodeId(2), Role::Learner)]);
        let proposal = stator_catalog::MembershipProposal { partition: CATALOG, epoch: 1, keep, add };
        let Outcome::Planned(plan) = bench.change(Change::PlanMembers(proposal)).await else { panic!("no plan") };
        bench.follow(CATALOG, &plan).await;
        let members = bench.node(1).places().group(CATALOG).unwrap().members();
        assert_eq!((members.voters.len(), members.learners.len()), (1, 1));
        bench.report_plan(CATALOG, plan).await;
        bench.stop(1);
        bench.machines[&1].log.wipe();
        assert!(matches!(bench.start(1).await, Err(ClusterError::LogGone)));
    });
}

#[test]
fn a_replica_without_a_leader_asks_each_node_in_turn_although_it_hears_of_no_newer_catalog() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        bench.stop(3);
        bench.admit(&[4]).await;
        bench.wires.isolate(3);
        bench.wires.watches_of(3, Fate::Late(ms(1)));
        bench.wires.answer(1, |message| matches!(message, Message::Watch { .. }).then_some(Answer::Catalog(None)));
        drop(bench.launch(3).await);
        until("the new catalog", || bench.node(3).catalog() == bench.catalog()).await;
    });
}

#[test]
fn a_sleeping_catalog_finds_out_that_its_leader_has_come_back_without_a_log() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        until("sleep", || (1..=3).all(|id| bench.replica(id, CATALOG).unwrap().asleep)).await;
        sleep(5 * SECOND).await;
        bench.stop(1);
        bench.machines[&1].log.wipe();
        drop(bench.launch(1).await);
        until("it has given up its place", || bench.catalog().is_lost(FIRST_REPLICA)).await;
    });
}
