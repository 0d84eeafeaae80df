//! An operator removes nodes, and recovers a cluster that has lost too many.

use super::{
    Played,
    asking::unequal,
    stage::{AMPLE, ELECTED_WITHIN, HOLDERS, Stage, play},
};
use crate::{
    client::{NODE_WAIT, create_table},
    cluster::Cluster,
    network::{Weather, Wires},
    run::runtime,
    world::World,
};
use stator_catalog::{Catalog, Change, MembershipProposal, PartitionDescription, Recovery, Role, recovery::recoveries};
use stator_cluster::NoMajority;
use stator_cluster::recovery::{Plan, RecoveryError};
use stator_item::{NodeId, PartitionId};
use stator_jobs::AllSettings;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;

const PK: &str = "key 0";

pub(super) fn has_three_everywhere(catalog: &Catalog) -> bool {
    catalog.joined_nodes().count() == 3 && catalog.partitions().all(|partition| partition.members.len() == 3)
}

pub(super) fn hasty_operator(seed: u64) -> Played {
    play(seed, AllSettings::default(), async |stage| {
        let mut played = Played::default();
        stage.grow_to_five().await;
        stage.settled(PK).await;
        // Two of the three nodes that hold the table.
        let staying = HOLDERS[seed as usize % 3];
        for node in HOLDERS.into_iter().filter(|node| *node != staying) {
            assert_eq!(stage.cluster.remove(node).await, Ok(()));
        }
        let by = stage.now() + AMPLE;
        while stage.cluster.nodes().len() > 3 && stage.now() < by {
            let answer = stage.put(staying, PK, NODE_WAIT).await;
            assert!(matches!(answer, Some((200, _))), "a write failed while nodes left: {answer:?}");
            sleep(Duration::from_millis(50)).await;
        }
        stage.catalog_becomes("groups of three", has_three_everywhere).await;

        stage.cluster.kill(staying);
        played.note(create_table(&stage.cluster, NodeId(4), "another").await.err());
        let removed = stage.cluster.remove(NodeId(5)).await;
        let is_refused = removed.as_ref().is_err_and(|said| said.contains("no majority"));
        played.note((!is_refused).then(|| format!("one of two living nodes was to be removed: {removed:?}")));
        played.note(stage.unserved(NodeId(4), PK, ELECTED_WITHIN).await);
        played
    })
}

pub(super) fn death_while_leaving(seed: u64) -> Played {
    play(seed, AllSettings::default(), async |stage| {
        let mut played = Played::default();
        stage.settled(PK).await;
        let [stays, leaves, dies] = [0, 1, 2].map(|at| HOLDERS[(seed as usize + at) % 3]);
        assert_eq!(stage.cluster.remove(leaves).await, Ok(()));
        // If a change has begun, it needs the dead node, whatever is done.
        if stage.cluster.newest_catalog().is_some_and(|catalog| catalog.plans().len() > 0) {
            return played;
        }
        stage.cluster.kill(dies);
        sleep(2 * ELECTED_WITHIN).await;
        played.note(stage.unserved(stays, PK, ELECTED_WITHIN).await);
        played.note(create_table(&stage.cluster, stays, "another").await.err());
        played.note(stage.cluster.remove(dies).await.err());
        played
    })
}

pub(super) fn forgotten_cluster(seed: u64) -> Played {
    let unfold = async |cluster: Arc<Cluster>| {
        let founder = cluster.add(1.0).await?;
        let rows = cluster.rows(founder).ok_or("it has a disk")?;
        rows.flush().map_err(|error| error.to_string())?;
        // So soon that its rows are not flushed again.
        for _ in 0..5 {
            cluster.add(1.0).await?;
        }
        let other = cluster.node(NodeId(2)).ok_or("it has started")?;
        let is_calm = |catalog: &Catalog| catalog.plans().len() == 0 && of_catalog(catalog).members.len() == 5;
        other.catalog_becomes(is_calm, other.deadline(AMPLE)).await;
        cluster.disk(founder, |disk| disk.rows.crash(|_| 0));
        cluster.kill(founder);
        let catalog = other.catalog();
        let keep = of_catalog(&catalog).members.iter().filter(|member| member.node != founder).copied().collect();
        let seatless =
            cluster.nodes().into_iter().filter(|node| catalog.member_on(PartitionId::CATALOG, *node).is_none());
        let add = seatless.map(|node| (node, Role::Voter)).collect();
        let plan = MembershipProposal { partition: PartitionId::CATALOG, epoch: of_catalog(&catalog).epoch, keep, add };
        other.change(Change::PlanMembers(plan), other.deadline(AMPLE)).await.map_err(|error| error.to_string())?;
        other.catalog_becomes(is_calm, other.deadline(AMPLE)).await;
        cluster.start(founder).await
    };
    let whole = async {
        let world = World::new(seed, false);
        let wires = Wires::new(world.clone(), Weather::default());
        let cluster = Cluster::with_flushes(world, wires, AllSettings::default(), Duration::from_secs(36_000));
        let outcome = unfold(cluster.clone()).await;
        cluster.dissolve();
        outcome
    };
    Played { moments: 1, broken: runtime(seed).block_on(whole).err().into_iter().collect() }
}

fn of_catalog(catalog: &Catalog) -> &PartitionDescription {
    catalog.partition(PartitionId::CATALOG).expect("the cluster is made")
}

/// Destroys machines, and does what `stator recover` does on another one. Then new nodes join until there are three.
async fn lose(stage: &Stage, lost: BTreeSet<NodeId>, asked: NodeId) -> Recovery {
    let node = stage.cluster.node(asked).expect("it runs");
    assert!(matches!(Plan::make(&node).await, Err(RecoveryError::NotNeeded)), "{asked} would recover a sound cluster");
    lost.iter().for_each(|node| stage.cluster.destroy(*node));
    let recover = async |named: &BTreeSet<NodeId>| Plan::make(&node).await?.carry_out(&node, named).await;
    let refused = recover(&lost.iter().copied().skip(1).collect()).await;
    assert!(matches!(refused, Err(RecoveryError::OthersSilent(_))), "a silent node was not named: {refused:?}");
    recover(&lost).await.expect("a recovery");
    while stage.cluster.nodes().len() < 3 {
        stage.cluster.add(1.0).await.expect("a new node");
    }
    stage.catalog_becomes("three replicas again", has_three_everywhere).await;
    recoveries(&node.catalog()).last().cloned().expect("it leaves a record")
}

pub(super) fn no_majority(seed: u64) -> Played {
    play(seed, AllSettings::default(), async |stage| {
        let (mut played, survivor) = (Played::default(), HOLDERS[seed as usize % 3]);
        let (node, others) = (stage.cluster.node(survivor).expect("it runs"), stage.others(survivor));
        let told = || NoMajority::seen_by(&node).map(|lacking| lacking.to_string());
        stage.cluster.kill(others[0]);
        assert!(stage.comes(AMPLE, |_| !node.alive().contains(&others[0])).await, "a dead node counts as alive");
        played.note(unequal("with two of three nodes", told(), None));
        stage.cluster.kill(others[1]);
        stage.comes(AMPLE, |_| told().is_some()).await;
        let expected = format!("no majority: nodes {} and {} do not answer", others[0], others[1]);
        played.note(unequal("with one", told(), Some(expected)));
        stage.bring_back(others[0], &mut played).await;
        stage.comes(AMPLE, |_| told().is_none()).await;
        played.note(unequal("with two again", (told(), node.is_ready()), (None, true)));
        played
    })
}

pub(super) fn lost_majority(seed: u64) -> Played {
    play(seed, AllSettings::default(), async |stage| {
        let mut played = Played::default();
        stage.settled(PK).await;
        let (survivor, written) = (HOLDERS[seed as usize % 3], stage.last());
        let record = lose(stage, stage.others(survivor).into_iter().collect(), survivor).await;
        assert_eq!((record.of_catalog, record.losses[Stage::TABLE].restarted), (true, 2));
        // The new nodes alone have it all.
        stage.cluster.destroy(survivor);
        played.note(stage.unserved(NodeId(4), &stage.pk(1, true), ELECTED_WITHIN).await);
        let read = stage.read(NodeId(4), PK, NODE_WAIT).await;
        played.note((read != Some(written)).then(|| format!("the survivor had {written}, and now there is {read:?}")));
        played
    })
}

pub(super) fn lost_partition(seed: u64) -> Played {
    play(seed, AllSettings::default(), async |stage| {
        let mut played = Played::default();
        let kept = stage.pk(0, false);
        stage.grow_to_five().await;
        stage.move_to(PK, [3, 4, 5]).await;
        stage.settled(PK).await;
        stage.settled(&kept).await;
        let written = stage.last();
        let record = lose(stage, [3, 4, 5].map(NodeId).into(), NodeId(1)).await;
        assert_eq!((record.losses[Stage::TABLE].restarted, record.losses[Stage::TABLE].emptied), (0, 1));
        let read = [stage.read(NodeId(2), &kept, NODE_WAIT).await, stage.read(NodeId(2), PK, NODE_WAIT).await];
        played.note(
            (read != [Some(written), Some(0)])
                .then(|| format!("{written} and nothing were left, and there is {read:?}")),
        );
        played.note(stage.unserved(NodeId(2), PK, ELECTED_WITHIN).await);
        played
    })
}
