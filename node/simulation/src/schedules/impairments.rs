//! A node or a partition is ill, and the others must not become so.

use super::{
    Played,
    stage::{ELECTED_WITHIN, HOLDERS, Stage, key, never_quiescent, play},
    sweep::{abandon, place, unfinished},
};
use crate::{
    client::NODE_WAIT,
    clock::right_wall_ms,
    disk::HANGS,
    faults::{MONTH_MS, heal},
};
use serde_json::json;
use stator_api::Operation;
use stator_item::NodeId;
use stator_jobs::AllSettings;
use std::time::Duration;
use tokio::time::sleep;

const PK: &str = "key 0";
/// No write takes longer because of one node's illness.
const SERVED_WITHIN: Duration = Duration::from_secs(3);

/// Writes through each node, so many times, with a second in between.
async fn write_everywhere(stage: &mut Stage, rounds: u32) {
    for _ in 0..rounds {
        for node in HOLDERS {
            let answer = stage.put(node, PK, SERVED_WITHIN).await;
            assert!(matches!(answer, Some((200, _))), "node {node} answered a write with {answer:?}");
        }
        sleep(Duration::from_secs(1)).await;
    }
}

fn still_leads(stage: &Stage, id: NodeId) -> Option<String> {
    let node = stage.cluster.node(id).expect("it runs");
    let leads = node.leads_catalog() || node.replicas().iter().any(|replica| replica.leadership().leads);
    leads.then(|| format!("node {id} still leads"))
}

pub(super) fn stalled_disk(seed: u64) -> Played {
    play(seed, AllSettings::default(), async |stage| {
        let mut played = Played::default();
        let ill = stage.settled(PK).await.leader;
        let waiting = |stage: &Stage| stage.cluster.disk(ill, |disk| disk.log.waiting()).unwrap_or(0);
        stage.cluster.set_disk_speed(ill, HANGS);
        write_everywhere(stage, 3).await;
        played.note(still_leads(stage, ill));
        let before = waiting(stage);
        write_everywhere(stage, 120).await;
        let more = waiting(stage) - before;
        played.note((more > 10).then(|| format!("{more} more writes wait for a disk that hangs")));
        stage.cluster.set_disk_speed(ill, Duration::from_millis(5));
        stage.settled(PK).await;
        played
    })
}

pub(super) fn full_disks(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        stage.settled(PK).await;
        for (full_count, refusing_count) in [(1, 1), (2, 3), (3, 3), (0, 0)] {
            for node in HOLDERS {
                stage.cluster.disk(node, |disk| disk.rows.set_nearly_full(node.0 <= full_count));
            }
            sleep(Duration::from_secs(2)).await;
            if full_count == 1 {
                let removed = stage.cluster.remove(NodeId(2)).await;
                let is_refused = removed.as_ref().is_err_and(|said| said.contains("disk of node 1"));
                played
                    .note((!is_refused).then(|| format!("one of two nodes with room was to be removed: {removed:?}")));
            }
            for node in HOLDERS {
                let delete = json!({"TableName": Stage::TABLE, "Key": key(PK)});
                let deletes = json!({"TransactItems": [{"Delete": delete}], "ClientRequestToken": format!("{node}-{full_count}")});
                for (operation, body, adds) in [
                    (Operation::PutItem, json!({"TableName": Stage::TABLE, "Item": key(PK)}), true),
                    (Operation::TransactWriteItems, Stage::put_and_delete(PK, &stage.pk(0, false)), true),
                    (Operation::TransactWriteItems, Stage::put_all(&[PK, &stage.pk(0, false)], 1), true),
                    (Operation::DeleteItem, delete, false),
                    (Operation::TransactWriteItems, deletes, false),
                ] {
                    let (status, said) = stage.ask(node, operation, body, NODE_WAIT).await.unwrap_or_default();
                    let is_right = match adds && node.0 <= refusing_count {
                        true => {
                            ["ThrottlingException", "disk of node"].iter().all(|word| said.to_string().contains(word))
                        }
                        false => status == 200,
                    };
                    played.note(
                        (!is_right)
                            .then(|| format!("{full_count} are full; node {node} says to {operation:?}: {said}")),
                    );
                }
            }
        }
        played
    })
}

pub(super) fn wrong_clock(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        for by_ms in [MONTH_MS, -MONTH_MS, 180_000, -180_000] {
            let ill = stage.settled(PK).await.leader;
            stage.cluster.jump(ill, by_ms);
            write_everywhere(stage, 3).await;
            played.note(still_leads(stage, ill));
            stage.cluster.kill(ill);
            stage.bring_back(ill, &mut played).await;
            let node = stage.cluster.node(ill).expect("it is back");
            let off_ms = node.environment().clock.wall_ms().abs_diff(right_wall_ms(stage.now()));
            played.note((off_ms > 5_000).then(|| format!("node {ill} serves by a clock that is {off_ms} ms off")));
            write_everywhere(stage, 3).await;
            let replica = node.places().replica(stage.partition_of(PK)).expect("it holds the table");
            let last_ms = replica.applied(|state| state.last_timestamp().wall_ms).unwrap_or(0);
            let off_ms = last_ms.abs_diff(right_wall_ms(stage.now()));
            played.note((off_ms > 5_000).then(|| format!("the partition's timestamps are {off_ms} ms off")));
            stage.cluster.set_clocks_right();
        }
        played
    })
}

pub(super) fn clocks_set_back(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        let other = stage.pk(0, false);
        stage.settled(PK).await;
        stage.settled(&other).await;
        for node in HOLDERS {
            stage.cluster.kill(node);
            stage.cluster.jump(node, MONTH_MS);
        }
        heal(&stage.cluster);
        sleep(ELECTED_WITHIN).await;
        // The ids from before are old now, so both partitions raise their marks.
        for _ in 0..10 {
            stage.settled(PK).await;
            stage.settled(&other).await;
        }
        stage.cluster.set_clocks_right();
        sleep(ELECTED_WITHIN).await;
        write_everywhere(stage, 10).await;
        for node in HOLDERS {
            let both = Stage::put_all(&[PK, &other], stage.last());
            let answer = stage.ask(node, Operation::TransactWriteItems, both, NODE_WAIT).await;
            let is_done = matches!(answer, Some((200, _)));
            played.note((!is_done).then(|| format!("node {node} answered a transaction with {answer:?}")));
        }
        played
    })
}

pub(super) fn sick_home(seed: u64) -> Played {
    play(seed, never_quiescent(), async |stage| {
        let mut played = Played::default();
        stage.grow_to_five().await;
        stage.move_to(PK, [3, 4, 5]).await;
        stage.cluster.kill(NodeId(4));
        stage.cluster.kill(NodeId(5));
        sleep(ELECTED_WITHIN).await;
        for number in 1..100 {
            abandon(&stage.cluster, place(stage.table, PK), (stage.table, &stage.pk(number, false))).await;
        }
        let pk = stage.pk(0, false);
        abandon(&stage.cluster, place(stage.table, &pk), (stage.table, &pk)).await;
        if !stage.put_next(HOLDERS[0], &pk, NODE_WAIT).await {
            played.note(stage.unserved(HOLDERS[0], &pk, Duration::from_secs(20)).await);
        }
        // Once their home answers again, they are not tried one at a time any more.
        sleep(2 * ELECTED_WITHIN).await;
        stage.bring_back(NodeId(4), &mut played).await;
        let have_ended = stage.comes(2 * ELECTED_WITHIN, |stage| unfinished(stage) == 0).await;
        played.note((!have_ended).then(|| format!("{} transactions still wait for their home", unfinished(stage))));
        played
    })
}

pub(super) fn many_tokens(seed: u64) -> Played {
    let mut settings = AllSettings::default();
    settings.replica.request_tokens_bytes_max = 1;
    play(seed, settings, async |stage| {
        let mut played = Played::default();
        let elsewhere = stage.pk(0, false);
        for (after_s, pk, token, expected) in [
            (0, PK, "first", 200),
            (1, &elsewhere, "second", 400),
            (0, PK, "first", 200),
            (640, &elsewhere, "third", 200),
        ] {
            sleep(Duration::from_secs(after_s)).await;
            let mut body = Stage::put_all(&[pk], 1);
            body["ClientRequestToken"] = token.into();
            let (status, said) =
                stage.ask(HOLDERS[0], Operation::TransactWriteItems, body, NODE_WAIT).await.unwrap_or_default();
            played.note((status != expected).then(|| format!("the {token} token is answered {status}: {said}")));
        }
        played
    })
}
