//! An operator removes nodes, and recovers a cluster that has lost too many.

use super::{
    Played,
    stage::{AMPLE, ELECTED_WITHIN, HOLDERS, Stage, play},
};
use crate::client::{NODE_WAIT, create_table};
use stator_catalog::{Catalog, Recovery, recovery::recoveries};
use stator_cluster::recovery::{Plan, RecoveryError};
use stator_item::NodeId;
use stator_jobs::AllSettings;
use std::collections::BTreeSet;

const PK: &str = "key 0";

fn has_three_everywhere(catalog: &Catalog) -> bool {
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
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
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
