//! A node that keeps items answers with none that was written since, however late it hears of that.

use super::{
    Played,
    stage::{HOLDERS, READ_MAX, Stage, WRITE_MAX, never_quiescent, play, play_on},
};
use crate::{network::Moment, run::accelerate};
use stator_catalog::Promise;
use stator_environment::Service;
use stator_item::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Notify, time::sleep};

const PK: &str = "key 0";
/// Restarts with one cluster, as not each is fast enough.
const ROUNDS: usize = 6;

/// Has a node that does not lead the key's partition keep its item. Returns the leader, and that node.
async fn warm(stage: &Stage) -> (NodeId, NodeId) {
    accelerate(&stage.cluster, Stage::TABLE.to_owned(), Promise::Strong).await.expect("the table is there");
    for _ in 0..20 {
        for node in stage.cluster.nodes() {
            stage.read(node, PK, WRITE_MAX).await;
        }
        sleep(Duration::from_millis(100)).await;
    }
    let leader = stage.leadership(stage.partition_of(PK)).await.expect("it has answered").leader;
    (leader, stage.others(leader)[0])
}

/// Asks a node for the item whose write was acknowledged last.
async fn judge(stage: &Stage, keeper: NodeId) -> Played {
    let written = stage.last();
    let stale = stage.read(keeper, PK, READ_MAX).await.filter(|read| *read < written);
    let mut played = Played::default();
    played.note(stale.map(|read| format!("node {keeper} answered {read}, {written} had been acknowledged")));
    played
}

pub(super) fn late_loan(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        stage.settled(PK).await;
        let (leader, keeper) = warm(stage).await;
        let (cluster, paused) = (stage.cluster.clone(), Arc::new(Notify::new()));
        let tell = paused.clone();
        stage.cluster.wires.watch(Some(Arc::new(move |from, to, service, moment| {
            if (from, to, service, moment) == (keeper, leader, Service::Caches, Moment::Answered) {
                cluster.pause(keeper);
                tell.notify_one();
            }
        })));
        let is_paused = tokio::time::timeout(WRITE_MAX, paused.notified()).await.is_ok();
        stage.cluster.wires.watch(None);
        // The answer that is under way arrives; the next question, which would bring the news, does not.
        stage.cluster.wires.cut(keeper, leader);
        if !is_paused || !stage.put_next(leader, PK, WRITE_MAX).await {
            return Played::default();
        }
        stage.cluster.resume(keeper);
        sleep(Duration::from_millis(10)).await;
        judge(stage, keeper).await
    })
}

/// Of two nodes one has all votes.
pub(super) fn restarted_lender(seed: u64) -> Played {
    play_on(&HOLDERS[..2], seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        for _ in 0..ROUNDS {
            let (leader, keeper) = warm(stage).await;
            // What it is lent lasts as long as it may.
            stage.cluster.set_clock_rate(keeper, 0.5);
            sleep(Duration::from_secs(1)).await;
            stage.isolate(keeper);
            // A question that the dying process has in hand would tell the keeper of its end.
            sleep(Duration::from_millis(55)).await;
            stage.cluster.kill(leader);
            // A node that starts waits for the others' clocks, and the loan would end meanwhile. The keeper's question stays lost.
            stage.cluster.wires.mend_all();
            if stage.bring_back(leader, &mut played).await && stage.put_next(leader, PK, 5 * WRITE_MAX).await {
                played.note(judge(stage, keeper).await.broken.pop());
            }
        }
        played
    })
}

pub(super) fn missing_item(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let (leader, keeper) = warm(stage).await;
        if stage.put_next(leader, PK, WRITE_MAX).await { judge(stage, keeper).await } else { Played::default() }
    })
}
