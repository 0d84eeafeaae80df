//! What the workloads' readers of streams never ask for: other views, other places to begin, and waiting for a record.

use super::{
    Played,
    asking::{becomes, done, make_streamed, number, unequal, unrefused, with},
    stage::{AMPLE, HOLDERS, Stage, play},
};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_cluster::{Consistency, RECORD_WAIT_MAX};
use stator_item::Token;
use stator_jobs::AllSettings;
use stator_partition::streams::{ReadShard, ShowShards};
use std::time::Duration;
use tokio::time::sleep;

/// Each table is named by its view, and has whether that shows the old and the new image.
const VIEWS: [(&str, bool, bool); 4] = [
    ("KEYS_ONLY", false, false),
    ("OLD_IMAGE", true, false),
    ("NEW_IMAGE", false, true),
    ("NEW_AND_OLD_IMAGES", true, true),
];

fn one_partition() -> AllSettings {
    let mut settings = AllSettings::default();
    settings.cluster.partitions_of_new_table = Some(1);
    settings
}

/// Gives the stream's ARN and its shard, as members of a request.
async fn make_shard(stage: &mut Stage, view: &str) -> Json {
    let stream = json!({"StreamArn": make_streamed(stage, view, view).await["LatestStreamArn"]});
    let shard = |described: &Json| described["StreamDescription"]["Shards"][0]["ShardId"].clone();
    let described = becomes(stage, Operation::DescribeStream, stream.clone(), |answer| shard(answer).is_string()).await;
    with(stream, json!({"ShardId": shard(&described)}))
}

fn item(v: usize) -> Json {
    json!({"pk": {"S": "a"}, "v": number(v)})
}

async fn put(stage: &Stage, table: &str, v: usize) {
    done(stage, Operation::PutItem, json!({"TableName": table, "Item": item(v)})).await;
}

async fn iterator(stage: &Stage, shard: &Json, kind: &str, more: Json) -> Json {
    let asked = with(with(shard.clone(), more), json!({"ShardIteratorType": kind}));
    done(stage, Operation::GetShardIterator, asked).await
}

async fn changes(stage: &Stage, iterator: Json) -> Vec<Json> {
    let answer = done(stage, Operation::GetRecords, iterator).await;
    answer["Records"].as_array().into_iter().flatten().map(|record| record["dynamodb"].clone()).collect()
}

pub(super) fn places_in_a_stream(seed: u64) -> Played {
    play(seed, one_partition(), async |stage| {
        let mut played = Played::default();
        let (view, has_old, has_new) = VIEWS[seed as usize % 3];
        let shard = make_shard(stage, view).await;
        let mut times_ms = Vec::new();
        for v in 0..5 {
            sleep(Duration::from_secs(2)).await;
            times_ms.push(stage.cluster.node(HOLDERS[0]).expect("it runs").environment().clock.wall_ms() - 1_000);
            put(stage, view, v).await;
        }
        let latest = iterator(stage, &shard, "LATEST", json!({})).await;
        // Who answers has seen none of these places handed out.
        stage.crash_leader("a").await;
        put(stage, view, 5).await;
        let all = changes(stage, iterator(stage, &shard, "TRIM_HORIZON", json!({})).await).await;
        let images: Vec<_> =
            all.iter().map(|change| (change.get("OldImage").cloned(), change.get("NewImage").cloned())).collect();
        let expected = (0..6).map(|v| ((has_old && v > 0).then(|| item(v - 1)), has_new.then(|| item(v))));
        played.note(unequal(view, images, expected.collect()));
        played.note(unequal("LATEST", &changes(stage, latest).await[..], &all[5..]));
        for (at, ms) in times_ms.into_iter().enumerate() {
            let sequence = json!({"SequenceNumber": all[at]["SequenceNumber"]});
            for (kind, place, first) in [
                ("AT_SEQUENCE_NUMBER", sequence.clone(), at),
                ("AFTER_SEQUENCE_NUMBER", sequence, at + 1),
                ("AT_TIMESTAMP", json!({"Timestamp": ms as f64 / 1e3}), at),
            ] {
                let found = changes(stage, iterator(stage, &shard, kind, place).await).await;
                played.note(unequal(kind, &found[..], &all[first..]));
            }
        }
        let last: u128 = all[5]["SequenceNumber"].as_str().and_then(|text| text.parse().ok()).expect("a number");
        let beyond = json!({"ShardIteratorType": "AT_SEQUENCE_NUMBER", "SequenceNumber": (last + 1).to_string()});
        played.note(unrefused(stage, Operation::GetShardIterator, with(shard, beyond), "not in the shard").await);
        played
    })
}

pub(super) fn waiting_reader(seed: u64) -> Played {
    play(seed, one_partition(), async |stage| {
        let (mut played, (view, ..)) = (Played::default(), VIEWS[3]);
        make_shard(stage, view).await;
        // Leaders spread, and a reader is answered at once when its leader goes.
        sleep(Duration::from_secs(10)).await;
        let node = stage.cluster.node(HOLDERS[seed as usize % 3]).expect("it runs");
        let (door, place) = (node.door(), (stage.table, Token(0)));
        let catalog = stage.cluster.newest_catalog().expect("a node is up");
        let stream = catalog.table(view).and_then(|table| table.stream()).expect("it has a stream").label;
        let shards = ShowShards { stream, after: None, shards_max: 1 };
        let shard = door.ask(place, shards, Consistency::Strong, node.deadline(AMPLE)).await.expect("shards").remove(0);
        let wait_ms = RECORD_WAIT_MAX.as_millis() as u64;
        let read = ReadShard { stream, shard: shard.id, from: shard.starting, records_max: 10, wait_ms };
        let stage = &*stage;
        let timed = async || {
            let asked = stage.now();
            let answer = door.ask(place, read.clone(), Consistency::Strong, node.deadline(AMPLE)).await;
            (answer.map(|read| read.records.len()), stage.now() - asked >= RECORD_WAIT_MAX)
        };
        played.note(unequal("records, and whether it has waited to the end", timed().await, (Ok(0), true)));
        let writing = async {
            sleep(RECORD_WAIT_MAX / 2).await;
            put(stage, view, 0).await;
        };
        played.note(unequal("the same with a write", tokio::join!(timed(), writing).0, (Ok(1), false)));
        played
    })
}
