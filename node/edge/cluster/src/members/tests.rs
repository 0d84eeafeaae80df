use super::*;
use crate::{NoMajority, catalog::Message, testing::*};

#[test]
fn a_group_changes_only_to_what_the_leader_of_the_catalog_confirms() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        let (partition, node) = (bench.partitions(bench.table(spec("t"), 1).await)[0], bench.node(2));
        let voters = || node.places().group(partition).unwrap().members().voters.len();
        let plan = bench.plan(partition, &[1, 2]).await;
        sleep(SECOND).await;
        bench.wires.rule(|call| matches!(call.said, Said::Catalog(Message::Revision)).then_some(Fate::Lost));
        assert!(node.change_members(partition, &plan.members).await.is_err() && voters() == 1);

        bench.wires.mend();
        bench.wires.watches_of(2, Fate::Late(ms(300)));
        sleep(3 * SECOND).await;
        bench.change(Change::ReversePlan { partition, epoch: plan.epoch }).await;
        assert!(node.change_members(partition, &plan.members).await.is_err() && voters() == 1);

        bench.change(Change::ReversePlan { partition, epoch: plan.epoch + 1 }).await;
        let change = || node.change_members(partition, &plan.members);
        let (first, second) = tokio::join!(biased; change(), change());
        assert_eq!((first, second.is_ok(), voters()), (Ok(()), false, 2), "one change at a time");
    });
}

#[test]
fn change_that_waits_for_a_dead_member_ends_when_its_plan_is_reversed() {
    play(async |bench| {
        bench.add(&[1, 2, 3]).await;
        let (node, before) = (bench.node(1), bench.catalog().partition(CATALOG).unwrap().members.clone());
        let plan = bench.plan(CATALOG, &[1, 2, 3]).await;
        bench.kill(3);
        let reverse = async {
            sleep(2 * SECOND).await;
            bench.change(Change::ReversePlan { partition: CATALOG, epoch: plan.epoch }).await;
            sleep(SECOND).await;
            node.change_members(CATALOG, &before).await
        };
        let (forward, back) = tokio::join!(biased; node.change_members(CATALOG, &plan.members), reverse);
        assert_eq!((forward, back), (Err("the plan was reversed".to_owned()), Ok(())));
    });
}

#[test]
fn a_plan_finds_a_leader_that_is_only_planned_behind_a_node_that_is_cut_off() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        let partition = bench.partitions(bench.table(spec("t"), 1).await)[0];
        bench.add(&[3, 4]).await;
        let plan = bench.plan(partition, &[2, 3, 4]).await;
        bench.follow(partition, &plan).await;
        sleep(2 * SECOND).await;
        bench.lead_on(partition, 4).await;
        bench.wires.isolate(2);
        let (node, begun) = (bench.node(1), Instant::now());
        assert_eq!(node.change_members(partition, &plan.members).await, Ok(()));
        assert!(begun.elapsed() < 3 * SECOND);
        for (partition, from, to) in
            [(partition, 3, 3), (partition, 4, 1), (partition, 1, 3), (partition, 4, 2), (CATALOG, 3, 4)]
        {
            assert!(!node.hand_over(partition, NodeId(from), NodeId(to)).await, "from {from} to {to}");
        }
    });
}

#[test]
fn a_plan_has_failed_only_if_no_member_carries_it_out() {
    play(async |bench| {
        bench.add(&[1]).await;
        bench.admit(&[2, 3, 4]).await;
        let (partition, node) = (bench.partitions(bench.listed_table(spec("t"), 1).await.id)[0], bench.node(1));
        bench.wires.answer(2, |_| Some(Answer::Failed("deposed".to_owned())));
        bench.wires.answer(3, |_| Some(Answer::NotLeader { leader: None }));
        (2..=4).for_each(|id| bench.beat(id, 0, &[]));
        sleep(SECOND).await;
        assert_eq!(node.change_members(partition, &[]).await, Err("deposed".to_owned()));
        bench.wires.answer(4, |_| Some(Answer::Done));
        assert_eq!(node.change_members(partition, &[]).await, Ok(()));
    });
}

#[test]
fn a_leadership_goes_to_a_named_node_that_can_take_it() {
    for (dead, named, leader) in [(2, &[1, 2, 3][..], 3), (3, &[1, 2, 3], 2), (2, &[2], 1), (3, &[], 1)] {
        play(async |bench| {
            bench.add_voters(&[1, 2, 3]).await;
            bench.kill(dead);
            hand_over_to_any(bench.node(1).places().group(CATALOG).unwrap(), &nodes(named)).await;
            sleep(ms(20)).await;
            assert_eq!(bench.leader(CATALOG), Some(leader));
        });
    }
}

#[test]
fn a_group_needs_the_majority_of_its_plan_once_it_has_begun_to_follow_it() {
    for is_begun in [false, true] {
        play(async |bench| {
            bench.add(&[1, 2, 3]).await;
            bench.admit(&[4]).await;
            let plan = bench.plan(CATALOG, &[1, 2, 3]).await;
            if is_begun {
                bench.follow(CATALOG, &plan).await;
            }
            let far = bench.partitions(bench.listed_table(spec("t"), 1).await.id)[0];
            let node = bench.node(1);
            sleep(2 * SECOND).await;
            assert_eq!(NoMajority::seen_by(&node), None);
            bench.kill(2);
            bench.kill(3);
            sleep(2 * SECOND).await;
            let groups = [far].into_iter().chain(is_begun.then_some(CATALOG)).collect();
            assert_eq!(NoMajority::seen_by(&node), Some(NoMajority { groups, silent: nodes(&[2, 3, 4]) }));
            let of_catalog = is_begun.then(|| NoMajority { groups: [CATALOG].into(), silent: nodes(&[2, 3]) });
            assert_eq!(NoMajority::of(&node, |group| group.id == CATALOG), of_catalog);
        });
    }
}

#[test]
fn a_group_needs_the_majority_of_its_plan_in_the_midst_of_the_change() {
    play(async |bench| {
        bench.add_voters(&[1, 2]).await;
        bench.add(&[3]).await;
        let (plan, node) = (bench.plan(CATALOG, &[1, 3]).await, bench.node(1));
        let group = node.places().group(CATALOG).unwrap();
        bench.wires.rule(move |call| {
            (group.members().voters.len() == 3 && (call.from == 3 || call.to == 3)).then_some(Fate::Lost)
        });
        tokio::time::timeout(5 * SECOND, bench.follow(CATALOG, &plan)).await.unwrap_err();
        assert_eq!(NoMajority::seen_by(&node), Some(NoMajority { groups: [CATALOG].into(), silent: nodes(&[3]) }));
    });
}
