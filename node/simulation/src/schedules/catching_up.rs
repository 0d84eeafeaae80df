//! Replicas that are behind, are being filled, or are gone.

use super::{
    Played,
    asking::{done, number, unequal},
    stage::{AMPLE, ELECTED_WITHIN, Stage, key, never_quiescent, number_in, play},
};
use crate::{client::NODE_WAIT, clock::right_wall_ms};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_item::NodeId;
use stator_jobs::AllSettings;
use std::time::Duration;
use tokio::time::sleep;

const PK: &str = "key 0";

/// A snapshot takes some twenty seconds, and logs keep nothing that is flushed.
fn slow_snapshots() -> AllSettings {
    let mut settings = never_quiescent();
    settings.consensus.log_bytes_max = 0;
    settings.consensus.purge_every_ms = 500;
    settings.consensus.snapshot_piece_bytes = 512;
    settings.consensus.snapshot_bytes_per_second = 512;
    settings
}

fn eventual_get() -> Json {
    json!({"TableName": Stage::TABLE, "Key": key(PK)})
}

/// A follower is down while much is written, and starts again. Returns its node, and another one.
async fn fall_behind(stage: &mut Stage) -> (NodeId, NodeId) {
    let leader = stage.settled(PK).await.leader;
    let behind = stage.others(leader)[0];
    // Else it would not know the table before it has caught up.
    stage.cluster.rows(behind).expect("it has a disk").flush().expect("flushed");
    stage.cluster.kill(behind);
    for _ in 0..200 {
        assert_eq!(stage.unserved(leader, PK, ELECTED_WITHIN).await, None);
    }
    sleep(Duration::from_secs(7)).await;
    assert_eq!(stage.cluster.start(behind).await, Ok(()));
    (behind, leader)
}

fn is_installing(stage: &Stage, node: NodeId) -> bool {
    let replica = stage.cluster.node(node).and_then(|node| node.places().replica(stage.partition_of(PK)));
    replica.is_some_and(|replica| replica.applied(|_| ()).is_none())
}

pub(super) fn snapshot_under_writes(seed: u64) -> Played {
    play(seed, slow_snapshots(), async |stage| {
        let mut played = Played::default();
        let (behind, other) = fall_behind(stage).await;
        if !stage.comes(ELECTED_WITHIN, |stage| is_installing(stage, behind)).await {
            return played;
        }
        let (by, mut writes_since) = (stage.now() + AMPLE, 0);
        while writes_since < 50 && stage.now() < by {
            assert_eq!(stage.unserved(other, PK, NODE_WAIT).await, None);
            sleep(Duration::from_millis(100)).await;
            writes_since += u32::from(!is_installing(stage, behind));
        }
        let reports = stage.reports(stage.partition_of(PK)).await;
        let ends: Vec<u64> = reports.iter().map(|(_, replica)| replica.last_index).collect();
        played.note((ends != [ends[0]; 3]).then(|| format!("node {behind} does not catch up: logs end at {ends:?}")));
        played
    })
}

pub(super) fn voter_without_state(seed: u64) -> Played {
    play(seed, slow_snapshots(), async |stage| {
        let mut played = Played::default();
        let (behind, _) = fall_behind(stage).await;
        if !stage.comes(ELECTED_WITHIN, |stage| is_installing(stage, behind)).await {
            return played;
        }
        let (leadership, written) = (stage.leadership(stage.partition_of(PK)).await, stage.last());
        stage.cluster.destroy(leadership.expect("somebody sends the snapshot").leader);
        if seed.is_multiple_of(2) {
            stage.cluster.crash(behind);
            stage.bring_back(behind, &mut played).await;
        }
        played.note(stage.unserved(behind, &stage.pk(1, true), AMPLE).await);
        let read = stage.read(behind, PK, NODE_WAIT).await;
        played.note((read != Some(written)).then(|| format!("{written} was acknowledged, and there is {read:?}")));
        played
    })
}

pub(super) fn returning_reader(seed: u64) -> Played {
    let mut settings = never_quiescent();
    // One entry at a time.
    settings.consensus.append_bytes_max = 1;
    play(seed, settings, async |stage| {
        let mut played = Played::default();
        let (behind, _) = fall_behind(stage).await;
        for _ in 0..20 {
            let read = stage.ask(behind, Operation::GetItem, eventual_get(), NODE_WAIT).await.and_then(number_in);
            played.note(
                (read != Some(stage.last()))
                    .then(|| format!("{} was written long ago, and {read:?} is read", stage.last())),
            );
            sleep(Duration::from_millis(50)).await;
        }
        played
    })
}

pub(super) fn slow_move(seed: u64) -> Played {
    const STALL_TIMEOUT: Duration = Duration::from_secs(5);
    let mut settings = slow_snapshots();
    settings.controllers.move_stall_timeout = STALL_TIMEOUT;
    // A plan is reversed only between two attempts to carry it out.
    settings.cluster.move_max = Duration::from_secs(3);
    play(seed, settings, async |stage| {
        let mut played = Played::default();
        let leader = stage.settled(PK).await.leader;
        for _ in 0..200 {
            assert_eq!(stage.unserved(leader, PK, ELECTED_WITHIN).await, None);
        }
        assert_eq!(stage.cluster.add(1.0).await, Ok(NodeId(4)));
        // The log is purged meanwhile, so the new replica needs a snapshot.
        sleep(Duration::from_secs(7)).await;
        let leader = stage.settled(PK).await.leader;
        let (partition, begun) = (stage.partition_of(PK), stage.now());
        let plan = stage.plan_move(PK, [leader.0, leader.0 % 3 + 1, 4]).await;
        let catalog = |stage: &Stage| stage.cluster.node(leader).expect("it runs").catalog();
        let is_moved =
            |stage: &Stage| catalog(stage).partition(partition).is_some_and(|now| now.members == plan.members);
        let has_moved = stage.comes(AMPLE, is_moved).await;
        played.note((!has_moved).then(|| "a move was reversed although its snapshot made progress".to_owned()));
        assert!(stage.now() > begun + 2 * STALL_TIMEOUT, "the snapshot is too fast to test the timeout");
        played
    })
}

pub(super) fn dropped_replica(seed: u64) -> Played {
    // The fourth node has no replica of the catalog.
    let (unaware, dropping) = (NodeId(1), NodeId(4));
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        assert_eq!(stage.cluster.add(1.0).await, Ok(dropping));
        stage.move_to(PK, [2, 1, 4]).await;
        stage.settled(PK).await;
        stage.isolate(unaware);
        let ((), missed) = tokio::join!(stage.move_to(PK, [2, 1, 3]), read_until_dropped(stage, dropping));
        played.note(missed);

        // These two are a majority of the former members.
        stage.cluster.kill(dropping);
        stage.isolate(dropping);
        stage.cluster.wires.mend(unaware, dropping);
        stage.cluster.wires.mend(dropping, unaware);
        let _waits_for_the_catalog = stage.cluster.launch(dropping);
        let is_served = stage.unserved(unaware, PK, 2 * ELECTED_WITHIN).await.is_none();
        played.note(is_served.then(|| "a node that is cut off from its group acknowledged a write".to_owned()));
        played
    })
}

/// Keeps reads waiting for the node's disk for as long as it has the replica. What is broken if one of them misses the item.
async fn read_until_dropped(stage: &Stage, id: NodeId) -> Option<String> {
    let (node, life, rows) = (stage.cluster.node(id)?, stage.cluster.world.life(id)?, stage.cluster.rows(id)?);
    let (by, mut reads) = (stage.now() + AMPLE, Vec::new());
    while node.places().replica(stage.partition_of(PK)).is_some() && stage.now() < by {
        // After a flush no row is in memory.
        rows.flush().expect("flushed");
        life.set_blocking_time(Some(Duration::from_millis(450)));
        reads.extend(stage.begin(id, Operation::GetItem, eventual_get()));
        sleep(Duration::from_millis(1)).await;
        life.set_blocking_time(None);
        sleep(Duration::from_millis(100)).await;
    }
    sleep(Duration::from_secs(1)).await;
    for read in reads {
        if stage.end(read, NODE_WAIT).await.and_then(number_in) == Some(0) {
            return Some("a read did not find an item that is there".to_owned());
        }
    }
    None
}

/// What the node has worked out as a leader, such as when the next item expires, is of a state that the snapshot has replaced.
pub(super) fn rebuilt_leader(seed: u64) -> Played {
    play(seed, slow_snapshots(), async |stage| {
        let (mut played, expiring, partition) = (Played::default(), stage.pk(1, true), stage.partition_of(PK));
        let specification = json!({"Enabled": true, "AttributeName": "expires"});
        done(
            stage,
            Operation::UpdateTimeToLive,
            json!({"TableName": Stage::TABLE, "TimeToLiveSpecification": specification}),
        )
        .await;
        let put = async |stage: &Stage, pk: &str, within_s: u64| {
            let expires = number(right_wall_ms(stage.now()) / 1_000 + within_s);
            let item = json!({"pk": {"S": pk}, "n": number(1), "expires": expires});
            done(stage, Operation::PutItem, json!({"TableName": Stage::TABLE, "Item": item})).await;
        };
        put(stage, &stage.pk(2, true), 86_400).await;
        sleep(Duration::from_secs(10)).await;
        let former = stage.settled(PK).await.leader;
        stage.isolate(former);
        let other = stage.others(former)[0];
        assert_eq!(stage.unserved(other, PK, AMPLE).await, None);
        put(stage, &expiring, AMPLE.as_secs()).await;
        sleep(Duration::from_secs(10)).await;
        stage.cluster.wires.mend_all();
        if !stage.comes(AMPLE, |stage| is_installing(stage, former)).await {
            return played;
        }
        let (node, by) = (stage.cluster.node(former).expect("it runs"), stage.now() + AMPLE);
        // Nothing is written any more that would remind it. Others may be given the partition again: it is taken back.
        while stage.now() < by {
            if let Some(leadership) = stage.leadership(partition).await.filter(|now| now.leader != former) {
                node.hand_over(partition, leadership.leader, former).await;
            }
            sleep(Duration::from_millis(100)).await;
        }
        played.note(unequal("an item that has expired", stage.read(other, &expiring, AMPLE).await, Some(0)));
        played
    })
}
