//! A group changes its members, while requests and reports about that come late.

use super::{
    Played,
    asking::change,
    operators::has_three_everywhere,
    stage::{AMPLE, ELECTED_WITHIN, HOLDERS, Leadership, Stage, never_quiescent, play},
};
use crate::{
    client::NODE_WAIT,
    replicas::{differing_members, other_members},
};
use stator_catalog::{Catalog, Change, Member};
use stator_cluster::Node;
use stator_item::{NodeId, PartitionId};
use stator_jobs::AllSettings;
use std::time::Duration;
use tokio::time::sleep;

const PK: &str = "key 0";

pub(super) fn successor_dropped(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        let Leadership { leader, term } = stage.settled(PK).await;
        let node = stage.cluster.node(leader).expect("it leads");
        let group = node.places().group(stage.partition_of(PK)).expect("it leads");
        let successor =
            group.members().voters.into_keys().find(|voter| *voter != group.replica()).expect("there are three");
        // A transfer waits for the end of what is lent.
        group.lend_lease(Duration::from_millis(100));
        let alone = [(group.replica(), leader)];
        // One of the two has to fail.
        let _ = tokio::join!(group.transfer(successor, NODE_WAIT), group.change_members(term, &alone, &[], NODE_WAIT));
        played.note(stage.unserved(leader, PK, ELECTED_WITHIN).await);
        played
    })
}

pub(super) fn late_plan(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        let (node, partition) = (stage.cluster.node(HOLDERS[0]).expect("it runs"), stage.partition_of(PK));
        assert_eq!(stage.cluster.remove(HOLDERS[2]).await, Ok(()));
        stage.catalog_becomes("two nodes", |catalog| catalog.joined_nodes().count() == 2).await;
        let former = members_of(&node, partition);
        stage.cluster.add(1.0).await.expect("a new node");
        stage.catalog_becomes("groups of three", has_three_everywhere).await;
        stage.settled(PK).await;
        let answer = node.change_members(partition, &former).await;
        let listed = members_of(&node, partition);
        played.note(answer.is_ok().then(|| format!("the group has {former:?}, and the catalog says {listed:?}")));
        played
    })
}

/// The catalog's leader looks so seldom that the schedule can act in its place between two looks.
fn slow_placement() -> AllSettings {
    let mut settings = never_quiescent();
    settings.controllers.look_every = Duration::from_secs(20);
    settings
}

fn members_of(node: &Node, partition: PartitionId) -> Vec<Member> {
    node.catalog().partition(partition).expect("the table has it").members.clone()
}

/// Asks until the group has these members. `false`: the catalog's leader has ended the plan meanwhile.
async fn brings_about(stage: &Stage, node: &Node, partition: PartitionId, members: &[Member]) -> bool {
    let by = stage.now() + AMPLE;
    while node.catalog().plan(partition).is_some() {
        let Err(reason) = node.change_members(partition, members).await else { return true };
        assert!(stage.now() < by, "the group never came to {members:?}: {reason}");
        sleep(Duration::from_millis(50)).await;
    }
    false
}

pub(super) fn late_report(seed: u64) -> Played {
    play(seed, slow_placement(), async |stage| {
        let mut played = Played::default();
        stage.cluster.add(1.0).await.expect("a new node");
        let (node, partition) = (stage.cluster.node(HOLDERS[0]).expect("it runs"), stage.partition_of(PK));
        let (former, plan) = (members_of(&node, partition), stage.plan_move(PK, [1, 2, 4]).await);
        let mut reports = Vec::new();
        // The group goes there and back, and with every other seed there again. The catalog hears of it only then.
        for (epoch, members) in (plan.epoch..plan.epoch + 2 + seed % 2).zip([plan.members, former].iter().cycle()) {
            if epoch > plan.epoch {
                change(&node, Change::ReversePlan { partition, epoch: epoch - 1 }).await;
            }
            if !brings_about(stage, &node, partition, members).await {
                return played;
            }
            reports.push(Change::MembersChanged { partition, epoch: epoch + 1, members: members.clone() });
        }
        // The last but one comes first.
        reports.rotate_right(2);
        for report in reports {
            change(&node, report).await;
        }
        stage.catalog_becomes("the plan's end", |_| true).await;
        played.note(differing_members(&stage.cluster).pop());
        played.note(stage.unserved(HOLDERS[0], PK, ELECTED_WITHIN).await);
        played
    })
}

pub(super) fn deposed_reporter(seed: u64) -> Played {
    play(seed, slow_placement(), async |stage| {
        let mut played = Played::default();
        stage.grow_to_five().await;
        // Members are asked in the order of their nodes.
        let (deposed, asker, partition) = (HOLDERS[0], NodeId(5), stage.partition_of(PK));
        let node = stage.cluster.node(asker).expect("it runs");
        stage.lead_on(PartitionId::CATALOG, asker).await;
        let leadership = stage.lead_on(partition, deposed).await;
        let (former, plan) = (members_of(&node, partition), stage.plan_move(PK, [2, 3, 4]).await);
        // It still reaches the catalog's leader.
        stage.isolate(deposed);
        stage.cluster.wires.mend(deposed, asker);
        stage.cluster.wires.mend(asker, deposed);
        stage.successor(PK, leadership, AMPLE).await.expect("two of three hear each other");
        if !brings_about(stage, &node, partition, &plan.members).await {
            return played;
        }
        change(&node, Change::ReversePlan { partition, epoch: plan.epoch }).await;
        let answer = node.change_members(partition, &former).await;
        played.note(answer.ok().and_then(|()| other_members(&stage.cluster, partition, &former)));
        // The group cannot go back to a member that it does not hear, so it goes on.
        let is_moved =
            |catalog: &Catalog| catalog.partition(partition).is_some_and(|moved| moved.members == plan.members);
        played.note(
            (!node.catalog_becomes(is_moved, node.deadline(3 * AMPLE)).await).then(|| "the plan never ends".to_owned()),
        );
        played
    })
}
